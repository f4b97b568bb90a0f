#!/usr/bin/env python3
"""`make vm`: runs the scenarios on Debian guests and prints a table. `make vm TEST=smoke` runs one.

The scenarios run one at a time, each on fresh disks, because two emulated guests already saturate two CPUs.
"""

import argparse
import pathlib
import shutil
import signal
import sys
import tempfile
import time

import architectures
import container
import driver
import image

SCENARIOS = image.HERE.parent
# These need a virtual machine, because a container has no disk of its own to fill and no power to cut.
NEEDS_VM = {"disk-full", "power-cut"}


def scenario(name, architecture, work, kernel, stripped, light, keep):
    """Runs one scenario and returns the names of its subtests. Raises an exception at the first failure."""
    nodes = image.nodes(name)
    # The path of a Unix socket must be short.
    directory = pathlib.Path(tempfile.mkdtemp(prefix="bulkhead-vm-"))
    hosts = ",".join(f"{node}:192.168.1.{i}" for i, node in enumerate(nodes, 1))
    machines, network = [], None
    try:
        if len(nodes) > 1:
            network = container.Network() if light else driver.Cable(directory, nodes)
        for i, (node, described) in enumerate(nodes.items(), 1):
            root, address = directory / f"{node}.root", f"192.168.1.{i}"
            image.tree(work, described, stripped, root)
            if light:
                machines.append(container.Container(node, root, directory / node, address, hosts, network))
            else:
                disk = directory / f"{node}.img"
                image.disk(root, disk)
                cable = network.end(node) if network else None
                memory = described["memory"]
                machines.append(
                    driver.Machine(node, architecture, disk, kernel, directory / node, address, hosts, memory, cable)
                )
        return driver.run_scenario(SCENARIOS / f"{name}.py", machines)
    except Exception:
        for machine in machines:
            if machine.process and machine.has_shell:
                journal = machine.execute(
                    "journalctl -b --no-pager -o short-monotonic -n 60 -u 'bulkhead-*' -u backends 2>&1 || true"
                )[1]
                print(f"-- journal of {machine.name}\n{journal}", file=sys.stderr)
        raise
    finally:
        for machine in machines:
            machine.crash()
        if network:
            network.close()
        if keep:
            print(f"disks and consoles are in {directory}", file=sys.stderr)
        else:
            shutil.rmtree(directory)


def main():
    arguments = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    arguments.add_argument("scenarios", nargs="*", help="the scenarios to run (default: all)")
    arguments.add_argument("--work", required=True, type=pathlib.Path, help="directory for the cached base system")
    arguments.add_argument(
        "--binaries", required=True, type=pathlib.Path, help="directory with gateway, probe and loadgen"
    )
    arguments.add_argument("--arch", choices=architectures.BY_NAME, default="amd64", help="the guests' architecture")
    arguments.add_argument("--light", action="store_true", help="use containers instead of virtual machines")
    arguments.add_argument("--keep", action="store_true", help="keep the disks and console logs")
    options = arguments.parse_args()
    known = sorted(path.stem for path in SCENARIOS.glob("*.py"))
    unknown = set(options.scenarios) - set(known)
    if unknown:
        raise SystemExit(f"error: unknown scenario {', '.join(sorted(unknown))}; available: {', '.join(known)}")
    # Turn SIGTERM into an exception, so that the guests are stopped too.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    options.work.mkdir(parents=True, exist_ok=True)
    work, rows = options.work.resolve(), []
    architecture = architectures.BY_NAME[options.arch]
    _, kernel = image.base(work, architecture)
    stripped = image.programs(work, options.binaries, architecture)
    for name in options.scenarios or known:
        if options.light and name in NEEDS_VM:
            print(f"SKIP {name}: it needs a virtual machine")
            continue
        begin = time.monotonic()
        try:
            subtests = scenario(name, architecture, work, kernel, stripped, options.light, options.keep)
            result = f"ok, subtests: {len(subtests)}"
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
