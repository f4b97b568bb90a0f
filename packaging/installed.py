#!/usr/bin/env python3
"""installed.py WORK: the lifecycle of the .deb on a whole Debian 12 in a container: installed, used, installed again, removed, purged.

Between the first two it runs `vm-tests/smoke.py`, so that the package carries all four signals, as the NixOS modules do. WORK is the folder
in which `scripts/vm.sh --light` keeps its Debian and the programs; that runs first. Limitation: containers share the kernel below them.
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
    """gateway.yaml of the package, as an operator would change it: uncommented, and with their own addresses."""
    text = re.sub(r"^#(?=[a-z]|  )", "", (ROOT / "packaging/deb/gateway.yaml").read_text(), flags=re.M)
    for example, here in {"loki": 3100, "prometheus": 9090, "tempo": 14317, "pyroscope": 4040}.items():
        text = re.sub(rf"{example}\.example:\d+", f"127.0.0.1:{here}", text)
    return text


def lifecycle(machine):
    machine.succeed("dpkg --install /root/bulkhead.deb")
    machine.succeed(f"systemctl is-active {UNITS}", f"systemctl is-enabled {UNITS}")
    machine.wait_until_succeeds("curl -sf http://127.0.0.1:12345/-/ready", timeout=60)

    machine.succeed("cp /root/gateway.yaml /etc/bulkhead/gateway.yaml && systemctl restart bulkhead-gateway")
    held = driver.run_scenario(ROOT / "vm-tests/smoke.py", [machine])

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
        raise driver.Failed(f"a purge leaves this behind:\n{left}")
    return [
        *held,
        "installed again it continues as it was set up",
        "removed it stops and keeps its data",
        "purged it leaves nothing",
    ]


def main(work):
    folder = Path(tempfile.mkdtemp(prefix="bulkhead-deb-"))
    (node,) = image.nodes("smoke").values()
    # Of the modules' machine only the destinations.
    ours = {
        kind: {path: what for path, what in node[kind].items() if re.search("backends|loadgen|systemd$", path)}
        for kind in ["files", "links", "programs"]
    }
    root = folder / "root"
    image.tree(work, ours, work / "programs", root)
    subprocess.run([ROOT / "packaging/deb.sh", work / "programs", folder, "-Zgzip", "-z1"], check=True)
    (deb,) = folder.glob("*.deb")
    shutil.move(deb, root / "root/bulkhead.deb")
    (root / "root/gateway.yaml").write_text(with_destinations())
    machine = container.Container("machine", root, folder / "machine", "192.168.1.1", "machine:192.168.1.1", None)
    try:
        machine.start()
        for what in lifecycle(machine):
            print(f"ok: {what}")
    except driver.Failed as e:
        print(machine.execute("journalctl -b --no-pager -o short-monotonic -n 60 -u 'bulkhead-*' 2>&1 || true", 60)[1])
        raise SystemExit(f"error: the package on a whole Debian: {e}") from None
    finally:
        machine.crash()
        shutil.rmtree(folder)


main(Path(sys.argv[1]).resolve())
