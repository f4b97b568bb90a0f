"""Starts the current programs on a directory that an earlier release has stored. manifest.py checks the results."""

import json
import os
import re
import signal
import time
from contextlib import ExitStack
from datetime import datetime
from pathlib import Path

import pytest
from testkit.backend import Backend
from testkit.checks import expect, expect_equal, wait_equal
from testkit.net import Json, free_address
from testkit.process import Process, certificate, output
from testkit.programs import Gateway

from .manifest import check_received, check_stored

PROBE_USER = 62474
# Unreadable positions cause only a warning, which names the probe's state directory.
LOGGED_ERROR = r".*(?:ERROR|panicked|cannot be read|WARN.*probe-state).*"
ARCHIVES = [
    pytest.param(manifests.with_name(f"{name}.tar.zst"), manifest, id=f"{manifests.parents[1].name}-{name}")
    for manifests in sorted(Path(__file__).parent.glob("*/storage/manifest.json"))
    for name, manifest in json.loads(manifests.read_text()).items()
]


def unpack(archive: Path, manifest: Json, directory: Path) -> None:
    output("tar", "--zstd", "-xf", archive, "-C", directory)
    if "road" in manifest:
        certificate(directory, "ca")
        certificate(directory, "core", "ca")
        certificate(directory, "edge", "ca")


def fill_in(manifest: Json, directory: Path, backend: Backend) -> Json:
    """Replaces the placeholders, and the addresses of the recording, whose ports may be in use now."""
    text = json.dumps(manifest)
    values = {address: free_address() for address in re.findall(r"127\.0\.0\.1:[1-9]\d*", text)}
    values |= {"{folder}": str(directory), "{backends}": backend.address, "{receive}": free_address()}
    pattern = "|".join(map(re.escape, values))
    return json.loads(re.sub(pattern, lambda match: values[match[0]], text))


def clock_wrapper(manifest: Json) -> list[str]:
    """Returns the command that starts a program at the manifest's `clock`, if it has one."""
    if "clock" not in manifest:
        return []
    library = os.environ.get("BULKHEAD_LIBFAKETIME")
    if not library:
        pytest.skip("BULKHEAD_LIBFAKETIME is not set; `make test-slow` unpacks Debian's libfaketime")
    offset = datetime.fromisoformat(manifest["clock"]).timestamp() - time.time()
    return ["env", f"LD_PRELOAD={library}", f"FAKETIME={offset:+.0f}", "FAKETIME_DONT_FAKE_MONOTONIC=1"]


def start_probe(program: Path, directory: Path, arguments: list[str]) -> Process:
    """Starts the probe as its systemd unit does, with its own user and three capabilities."""
    directory.chmod(0o755)
    (directory / "door").mkdir(exist_ok=True)
    output("chown", "-R", PROBE_USER, "door", "probe-state", cwd=directory)
    user = f"--reuid={PROBE_USER} --regid={PROBE_USER} --groups=0 --no-new-privs".split()
    capabilities = (f"--{kind}=-all,+bpf,+perfmon,+sys_ptrace" for kind in ("bounding-set", "inh-caps", "ambient-caps"))
    return Process(program, directory / "probe-logs", *arguments).start("setpriv", *user, *capabilities)


def append_lines(path: Path) -> list[str]:
    """Adds lines to a file that the earlier probe has read, and returns their IDs."""
    ids = [f"id-lines-{number}" for number in range(90000, 90020)]
    with path.open("a") as file:
        file.writelines(f"{id}\n" for id in ids)
    return ids


def drain_and_stop(gateway: Gateway) -> None:
    def backlogs() -> list[Json]:
        return [row for row in gateway.status()["destinations"] if row["waiting"]["records"]]

    wait_equal("the backlogs to drain", backlogs, [])
    expect_equal("the gateway's exit code", gateway.stop(signal.SIGTERM), 0)


def check_log(process: Process) -> None:
    errors = re.findall(LOGGED_ERROR, process.log.read_text(errors="replace"))
    expect(not errors, f"{process.name} has logged errors: {errors[:3]}")


@pytest.mark.parametrize(("archive", "manifest"), ARCHIVES)
def test_stored_records_are_delivered(archive: Path, manifest: Json, bin_dir: Path, directory: Path) -> None:
    if "probe" in manifest and os.geteuid():
        pytest.skip("the probe needs root")
    wrapper = clock_wrapper(manifest)
    unpack(archive, manifest, directory)
    probes: list[Process] = []
    gateways: list[Gateway] = []
    with ExitStack() as stack:
        backend = stack.enter_context(Backend())
        manifest = fill_in(manifest, directory, backend)
        if "probe" in manifest:
            probes.append(stack.enter_context(start_probe(bin_dir / "probe", directory, manifest["probe"])))
            manifest["waiting"]["loki"] += append_lines(directory / "files/0.log")
        for name, config in manifest["configurations"].items():
            gateway = Gateway(bin_dir / "gateway", directory / f"{name}-logs", **{"receive": None, **config})
            gateways.append(stack.enter_context(gateway).start(*wrapper).wait_ready())
        check_stored(gateways[-1], backend, manifest)
        # An edge is listed after its core, and has to drain first.
        for gateway in reversed(gateways):
            drain_and_stop(gateway)
    check_received(backend, manifest)
    for process in [*probes, *gateways]:
        check_log(process)
