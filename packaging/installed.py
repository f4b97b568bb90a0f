#!/usr/bin/env python3
"""Installs, uses, reinstalls, removes and purges the .deb on Debian 12 in a container. Usage: installed.py WORK

After the installation it runs `vm-tests/smoke.py`, to check that the package delivers all four signals. WORK is the
directory in which an earlier `scripts/vm.sh --light` has stored its Debian and the programs.
"""

import re
import shutil
import subprocess
import sys
import tempfile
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
    return text


def lifecycle(machine):
    machine.succeed("dpkg --install /root/bulkhead.deb")
    machine.succeed(f"systemctl is-active {UNITS}", f"systemctl is-enabled {UNITS}")
    machine.wait_until_succeeds("curl -sf http://127.0.0.1:12345/-/ready", timeout=60)
    # The longest delay of a problem is 30 s.
    machine.succeed("for i in $(seq 40); do gateway problems || exit 1; sleep 1; done")

    machine.succeed("cp /root/gateway.yaml /etc/bulkhead/gateway.yaml && systemctl restart bulkhead-gateway")
    passed = driver.run_scenario(ROOT / "vm-tests/smoke.py", [machine])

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
        "a reinstallation restarts the services and keeps the configuration",
        "a removal stops the services and keeps the data",
        "a purge leaves no files",
    ]


def main(work):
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


main(Path(sys.argv[1]).resolve())
