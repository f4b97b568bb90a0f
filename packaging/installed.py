#!/usr/bin/env python3
"""Installs, uses, reinstalls, removes and purges the .deb on Debian 12 in a container.

Usage: installed.py WORK NODE_EXPORTER

After the installation it runs `vm-tests/smoke.py` and `vm-tests/reboot.py`, and compares the state of the machine with
what Debian's node_exporter reports. WORK is the directory in which an earlier `scripts/vm.sh --light` has stored its
Debian and the programs.
"""

import math
import re
import shutil
import subprocess
import sys
import tempfile
import time
from datetime import timedelta
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
sys.path.insert(0, str(ROOT / "vm-tests/runner"))
import container
import driver
import image

UNITS = "bulkhead-gateway.service bulkhead-probe.service bulkhead-probe.socket"
DATA = "/var/lib/private/bulkhead/identity"


def with_destinations():
    """Returns the package's gateway.yaml with its destinations uncommented and pointed at the mock backends."""
    text = re.sub(r"^#(?=[a-z]|  )", "", (ROOT / "packaging/deb/gateway.yaml").read_text(), flags=re.M)
    for example, port in {"loki": 3100, "prometheus": 9090, "tempo": 14317, "pyroscope": 4040}.items():
        text = re.sub(rf"{example}\.example:\d+", f"127.0.0.1:{port}", text)
    for old, new in {
        "receive:\n": 'receive:\n  syslog: { devices: { tcp: "127.0.0.1:1514" } }\n  loki: { }\n',
        "  pods: { }\n": "  pods: { }\n  files: { shop: { } }\n",
        "  host: { }\n": "  host: { systemd: true, timex: true, interval: 1s }\n",
        "\nsend:\n": '\nsend:\n  prometheus: { offered: { listen: "127.0.0.1:9464" } }\n',
    }.items():
        if text.count(old) != 1:
            raise SystemExit(f"error: the package's gateway.yaml should have the line {old.strip()!r} once")
        text = text.replace(old, new)
    return text


def state_of_machine(machine: container.Container, port: int) -> dict[str, float]:
    """Returns the series of systemd and of the clock that are offered at a port, without the labels of the target."""
    values = {}
    for line in machine.succeed(f"curl -sf http://127.0.0.1:{port}/metrics").splitlines():
        found = re.match(r"(node_(?:systemd|timex)_\w+)(?:\{(.*)\})? (\S+)", line)
        if found:
            pairs = re.findall(r'(\w+)="((?:[^"\\]|\\.)+)"', found[2] or "")
            labels = sorted((name, value) for name, value in pairs if name not in ("job", "instance"))
            values[f"{found[1]}{labels}"] = float(found[3])
    return values


def compare_with_node_exporter(machine: container.Container) -> None:
    machine.fail("systemd-run --wait --unit=broken false")
    machine.succeed("systemd-run --unit=exporter /root/node-exporter --web.listen-address=127.0.0.1:9100")
    machine.wait_until_succeeds("curl -sf http://127.0.0.1:9100/metrics >/dev/null", timeout=timedelta(seconds=60))
    failed = f"node_systemd_unit_state{[('name', 'broken.service'), ('state', 'failed'), ('type', 'simple')]}"
    # Units change their states and the clock's errors grow, so the two agree only in a quiet second.
    deadline = time.monotonic() + 60
    while True:
        ours, theirs = state_of_machine(machine, 9464), state_of_machine(machine, 9100)
        different = [
            f"{name}: {ours.get(name)}, but node_exporter has {theirs.get(name)}"
            for name in sorted(ours | theirs)
            if not math.isclose(ours.get(name, math.nan), theirs.get(name, math.nan), rel_tol=1e-12, abs_tol=0.002)
        ]
        if not different and ours.get(failed) == 1 and "node_timex_sync_status[]" in ours:
            print(f"{len(ours)} series are equal")
            break
        if time.monotonic() > deadline:
            raise driver.Failed(f"{len(ours)} series were compared:\n" + "\n".join(different))
        time.sleep(0.5)
    machine.succeed("systemctl stop exporter && systemctl reset-failed")


def check_own_sysctl_wins(machine: container.Container) -> None:
    """The kernel is the host's, so the setting is covered with a file, which shows what the package writes."""
    setting = "/proc/sys/kernel/perf_event_paranoid"
    machine.succeed(f"touch /root/setting && mount --bind /root/setting {setting}")
    for own_value, expected in (("", "2"), ("kernel.perf_event_paranoid = 3", "3")):
        machine.succeed(f"echo '{own_value}' >/etc/sysctl.d/99-own.conf", "dpkg --install /root/bulkhead.deb")
        machine.succeed(f"grep -x {expected} {setting}")
    machine.succeed(f"rm /etc/sysctl.d/99-own.conf && umount {setting}")


def lifecycle(machine):
    machine.succeed("dpkg --install /root/bulkhead.deb")
    machine.succeed(f"systemctl is-active {UNITS}", f"systemctl is-enabled {UNITS}")
    machine.wait_until_succeeds("curl -sf http://127.0.0.1:12345/-/ready", timeout=timedelta(seconds=60))
    # The longest delay of a problem is 30 s.
    machine.succeed("for i in $(seq 40); do gateway problems || exit 1; sleep 1; done")

    machine.succeed(
        "touch /var/log/shop.log",
        "sed -i 's|files: { }|files: { shop: [ /var/log/shop.log ] }|' /etc/bulkhead/probe.yaml",
        "cp /root/gateway.yaml /etc/bulkhead/gateway.yaml && systemctl restart bulkhead-gateway bulkhead-probe",
    )
    passed = driver.run_scenario(ROOT / "vm-tests/smoke.py", [machine])
    compare_with_node_exporter(machine)
    passed += driver.run_scenario(ROOT / "vm-tests/reboot.py", [machine])
    check_own_sysctl_wins(machine)

    before = machine.succeed("systemctl show -P MainPID bulkhead-gateway")
    machine.succeed(
        "dpkg --install /root/bulkhead.deb",
        f"systemctl is-active {UNITS}",
        "cmp /root/gateway.yaml /etc/bulkhead/gateway.yaml",
    )
    machine.succeed(f"[ $(systemctl show -P MainPID bulkhead-gateway) != {before.strip()} ]")

    machine.succeed("dpkg --remove bulkhead", f"test -e {DATA}", "cmp /root/gateway.yaml /etc/bulkhead/gateway.yaml")
    machine.fail(f"systemctl is-active {UNITS}")
    machine.succeed("dpkg --purge bulkhead")
    left = machine.succeed("find /etc /usr /var/lib -name '*bulkhead*' -not -path '/var/lib/dpkg/*'")
    if left:
        raise driver.Failed(f"files remain after the purge:\n{left}")
    return [
        "a fresh installation lists no problem",
        *passed,
        "the series of systemd and of the clock are those of node_exporter",
        "an administrator's perf_event_paranoid wins",
        "a reinstallation restarts the services and keeps the configuration",
        "a removal stops the services and keeps the data",
        "a purge leaves no files",
    ]


def main(work, exporter):
    directory = Path(tempfile.mkdtemp(prefix="bulkhead-deb-"))
    (node,) = image.nodes("smoke").values()
    # Use only the mock backends from the NixOS node.
    ours = {
        kind: {path: what for path, what in node[kind].items() if re.search("backends|loadgen|systemd$", path)}
        for kind in ["files", "links", "programs"]
    }
    root = directory / "root"
    image.tree(work, ours, work / "programs", root)
    subprocess.run([ROOT / "packaging/deb.sh", work / "programs", directory, "-Zgzip", "-z1"], check=True)
    (deb,) = directory.glob("*.deb")
    shutil.move(deb, root / "root/bulkhead.deb")
    shutil.copy(exporter, root / "root/node-exporter")
    (root / "root/gateway.yaml").write_text(with_destinations())
    machine = container.Container("machine", root, directory / "machine", "192.168.1.1", "machine:192.168.1.1", None)
    try:
        machine.start()
        for what in lifecycle(machine):
            print(f"ok: {what}")
    except driver.Failed as e:
        print(machine.execute("journalctl -b --no-pager -o short-monotonic -n 60 -u 'bulkhead-*' 2>&1 || true", 60)[1])
        raise SystemExit(f"error: the package's installation test failed: {e}") from None
    finally:
        machine.crash()
        shutil.rmtree(directory)


main(Path(sys.argv[1]).resolve(), sys.argv[2])
