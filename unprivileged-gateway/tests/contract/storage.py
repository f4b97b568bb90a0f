"""Starts the current programs on a directory that an earlier release has stored, and checks the deliveries.

- Each record of a backlog arrives exactly once.
- A record that was already delivered arrives again only if the earlier gateway was killed, and at most once.
- Quarantined records are listed, and arrive when they are replayed.
"""

import json
import re
import signal
from collections.abc import Collection
from contextlib import ExitStack
from pathlib import Path

from backends import Backends
from testkit.checks import expect, expect_equal, wait_equal
from testkit.net import Json, free_address
from testkit.process import Process, certificate, output
from testkit.programs import Gateway

PROBE_USER = 62474


def start_probe(program: Path, directory: Path, arguments: list[str]) -> Process:
    """Starts the probe as its systemd unit does, with its own user and three capabilities."""
    directory.chmod(0o755)
    (directory / "door").mkdir(exist_ok=True)
    output("chown", "-R", PROBE_USER, "door", "probe-state", cwd=directory)
    user = f"--reuid={PROBE_USER} --regid={PROBE_USER} --groups=0 --no-new-privs".split()
    capabilities = (f"--{kind}=-all,+bpf,+perfmon,+sys_ptrace" for kind in ("bounding-set", "inh-caps", "ambient-caps"))
    return Process(program, directory / "probe-logs", *arguments).start("setpriv", *user, *capabilities)


def wait_delivered(backends: Backends, name: str, ids: Collection[str]) -> None:
    wait_equal(f"no record to be missing at {name}", lambda: sorted(ids - backends.received(name).keys()), [])


def check_archive(archive: Path, manifest: Json, bin_dir: Path, directory: Path) -> None:
    directory.mkdir()
    output("tar", "--zstd", "-xf", archive, "-C", directory)
    if "road" in manifest:
        certificate(directory, "ca")
        certificate(directory, "core", "ca")
        certificate(directory, "edge", "ca")
    with ExitStack() as stack:
        backends = stack.enter_context(Backends())
        values = {"{folder}": str(directory), "{backends}": backends.address, "{receive}": free_address()}
        text = json.dumps(manifest)
        for placeholder, value in (values | {manifest.get("road", "{road}"): free_address()}).items():
            text = text.replace(placeholder, value)
        manifest = json.loads(text)
        backlogs, delivered, processes = manifest["waiting"], manifest["delivered"], []
        if "probe" in manifest:
            processes.append(stack.enter_context(start_probe(bin_dir / "probe", directory, manifest["probe"])))
            # The unpacked files have new inodes, so the probe may read their old lines again.
            backlogs, delivered = {"loki": [f"id-lines-{number}" for number in range(90000, 90020)]}, {}
            with (directory / "files/0.log").open("a") as file:
                file.writelines(f"{line}\n" for line in backlogs["loki"])
        gateways = []
        for name, config in manifest["configurations"].items():
            gateway = Gateway(bin_dir / "gateway", directory / f"{name}-logs", **{"receive": None, **config})
            gateways.append(stack.enter_context(gateway).start().wait_ready())
        for name, ids in backlogs.items():
            wait_delivered(backends, name, ids)
        for name, ids in manifest.get("quarantined", {}).items():
            listed = gateway.get("/api/v1/wal/quarantine").json()["records"]
            expect_equal("the number of quarantined records", listed, len(ids))
            gateway.post(f"/api/v1/wal/quarantine/replay?destination=loki/{name}")
            wait_delivered(backends, name, ids)
        # No duplicate can arrive after the gateways have drained and exited. An edge is listed after its core.
        for gateway in reversed(gateways):
            wait_equal(
                "the backlogs to drain",
                lambda: [row for row in gateway.status()["destinations"] if row["waiting"]["records"]],
                [],
            )
            expect_equal("the gateway's exit code", gateway.stop(signal.SIGTERM), 0)
    for name, ids in backlogs.items():
        # A scraped series may arrive a second time, as a staleness marker.
        allowed = {id: 2 if id.startswith("id-scrapes") else 1 for id in ids}
        allowed |= dict.fromkeys(delivered.get(name, []), manifest["ended_by"] == "SIGKILL")
        repeated = [id for id, count in backends.received(name).items() if count > allowed.get(id, count)]
        expect(not repeated, f"{name} received {len(repeated)} records too often, such as {repeated[:3]}")
    for process in processes + list(gateways):
        # Unreadable positions cause only a warning, which names the probe's state directory.
        errors = re.findall(r".*(?:ERROR|panicked|WARN.*probe-state).*", process.log.read_text(errors="replace"))
        expect(not errors, f"{process.name} has logged errors: {errors[:3]}")
