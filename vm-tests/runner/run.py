#!/usr/bin/env python3
"""`make vm`: runs the scenarios on Debian guests and prints a table. `make vm TEST=smoke` runs one.

Runs one scenario after the other, each on fresh disks, and at the end the results. Limitation: one at a time,
because two guests under emulation already fill two processors.
"""

import argparse
import pathlib
import shutil
import signal
import sys
import tempfile
import time

import container
import driver
import image

SCENARIOS = image.HERE.parent
# A container has no disk of its own that could be full, and no power that could be cut.
HEAVY = {"disk-full", "power-cut"}


def scenario(name, work, kernel, slim, light, keep):
    """The subtests of one scenario that held; raises what failed."""
    nodes = image.nodes(name)
    # Unix sockets want short paths.
    folder = pathlib.Path(tempfile.mkdtemp(prefix="bulkhead-vm-"))
    hosts = ",".join(f"{node}:192.168.1.{i}" for i, node in enumerate(nodes, 1))
    machines, network = [], None
    try:
        if len(nodes) > 1:
            network = container.Network() if light else driver.Cable(folder, nodes)
        for i, (node, described) in enumerate(nodes.items(), 1):
            root, address = folder / f"{node}.root", f"192.168.1.{i}"
            image.tree(work, described, slim, root)
            if light:
                machines.append(container.Container(node, root, folder / node, address, hosts, network))
            else:
                disk = folder / f"{node}.img"
                image.disk(root, disk)
                cable = network.end(node) if network else None
                machines.append(
                    driver.Machine(node, disk, kernel, folder / node, address, hosts, described["memory"], cable)
                )
        return driver.run_scenario(SCENARIOS / f"{name}.py", machines)
    except Exception:
        for machine in machines:
            if machine.process and machine.talks:
                journal = machine.execute(
                    "journalctl -b --no-pager -o short-monotonic -n 60 -u 'bulkhead-*' -u backends 2>&1 || true", 60
                )[1]
                print(f"-- journal of {machine.name}\n{journal}", file=sys.stderr)
        raise
    finally:
        for machine in machines:
            machine.crash()
        if network:
            network.close()
        if keep:
            print(f"disks and consoles are in {folder}", file=sys.stderr)
        else:
            shutil.rmtree(folder)


def main():
    arguments = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    arguments.add_argument("scenarios", nargs="*", help="names; none: all")
    arguments.add_argument("--work", required=True, type=pathlib.Path, help="folder for what is made once")
    arguments.add_argument(
        "--binaries", required=True, type=pathlib.Path, help="folder with gateway, probe and loadgen"
    )
    arguments.add_argument("--light", action="store_true", help="containers instead of virtual machines")
    arguments.add_argument("--keep", action="store_true", help="leave disks and consoles behind")
    chosen = arguments.parse_args()
    known = sorted(path.stem for path in SCENARIOS.glob("*.py"))
    unknown = set(chosen.scenarios) - set(known)
    if unknown:
        raise SystemExit(f"error: there is no scenario {', '.join(sorted(unknown))}; there are {', '.join(known)}")
    # Guests end with their driver, also when it is signalled to stop.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    chosen.work.mkdir(parents=True, exist_ok=True)
    work, rows = chosen.work.resolve(), []
    _, kernel = image.base(work)
    slim = image.programs(work, chosen.binaries)
    for name in chosen.scenarios or known:
        if chosen.light and name in HEAVY:
            print(f"SKIP {name}: it needs a virtual machine")
            continue
        begin = time.monotonic()
        try:
            held = scenario(name, work, kernel, slim, chosen.light, chosen.keep)
            result = f"ok, {len(held)} held"
        except (Exception, KeyboardInterrupt) as e:
            driver.report(f"FAILED: {e!r}" if not isinstance(e, driver.Failed) else f"FAILED: {e}")
            result = f"FAILED: {str(e).splitlines()[0][:90] if str(e) else type(e).__name__}"
            if isinstance(e, KeyboardInterrupt):
                raise
        rows.append((name, time.monotonic() - begin, result))
    width = max((len(name) for name, *_ in rows), default=0)
    print(f"\n{'scenario':{width}}  seconds  result")
    for name, seconds, result in rows:
        print(f"{name:{width}}  {seconds:7.0f}  {result}")
    failed = [name for name, _, result in rows if not result.startswith("ok")]
    print(f"test result: {'FAILED' if failed else 'ok'}. {len(rows) - len(failed)} passed; {len(failed)} failed")
    sys.exit(1 if failed else 0)


if __name__ == "__main__":
    main()
