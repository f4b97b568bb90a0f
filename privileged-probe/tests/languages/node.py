"""The built probe and gateway on this kernel, and the stacks that they report."""

import contextlib
import json
import os
import re
import subprocess
import tempfile
import time
import urllib.error
import urllib.request
from pathlib import Path

# Emulated machines are slow.
TIMEOUT_S = 240


def until(what, look):
    deadline = time.monotonic() + TIMEOUT_S
    while (began := time.monotonic()) < deadline:
        if found := look():
            return found
        # Looking must leave the processors to the programs.
        time.sleep(0.5 + 4 * (time.monotonic() - began))
    raise AssertionError(f"not within {TIMEOUT_S} s: {what}")


@contextlib.contextmanager
def running(command, **options):
    with subprocess.Popen(command, stdin=subprocess.DEVNULL, **options) as process:
        try:
            yield process
        finally:
            process.kill()


class Node(contextlib.ExitStack):
    def __init__(self, binaries, *flags, before=()):
        super().__init__()
        folder = Path(self.enter_context(tempfile.TemporaryDirectory(dir="/var/tmp")))
        folder.chmod(0o755)
        own, socket = folder / "probe", folder / "probe/socket"
        own.mkdir()
        own.chmod(0o777)
        probe = [
            *before,
            binaries / "probe",
            "--socket",
            socket,
            "--state",
            own,
            "--peer-uid",
            "0",
            "--no-logs",
            *flags,
        ]
        self.probe = self.enter_context(running(probe, stderr=self.enter_context(open(folder / "log", "w"))))
        gateway = [
            binaries / "gateway",
            "--storage",
            folder / "data",
            "--log-level=error",
            *(f"--{name}=127.0.0.1:0" for name in ("http", "otlp-grpc", "otlp-http")),
        ]
        output = self.enter_context(
            running(
                gateway, stdout=subprocess.PIPE, text=True, env={"BULKHEAD_PROBE_SOCKET": str(socket), "PATH": str(own)}
            )
        ).stdout
        self.url, self.token = next(
            filter(None, (re.search(r"(http://\S+)/\?token=(\w+)", line) for line in output))
        ).groups()
        self.log = (folder / "log").read_text

    def get(self, path):
        request = urllib.request.Request(f"{self.url}/api/v1/{path}", headers={"Authorization": f"Bearer {self.token}"})
        return urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request).read().decode()

    def report(self, part="status"):
        assert self.probe.poll() is None, self.log()
        return json.loads(self.get("probe"))[part]

    def counts(self, name):
        return {count["name"]: count["value"] for count in self.report().get(name, []) if count["value"]}

    def stacks(self, pid, since=0, kind="cpu"):
        """Folded stacks with their counts."""
        try:
            text = self.get(f"profile?format=folded&lines=1&pid={pid}&from_ms={int(since * 1000)}&kind={kind}")
        except urllib.error.HTTPError as error:
            assert error.code == 404, error.read()
            return []
        return [(stack, int(count)) for stack, _, count in (line.rpartition(" ") for line in text.splitlines())]

    def usage(self):
        """CPU seconds and MiB of the probe and its parsers, with all that the kernel holds for their maps."""
        seconds, maps = 0, {}
        for info in Path(f"/proc/{self.probe.pid}/fdinfo").iterdir():
            with contextlib.suppress(OSError):
                maps.update(
                    (number, int(size))
                    for size, number in re.findall(r"memlock:\s+(\d+)\nmap_id:\s+(\d+)", info.read_text())
                )
        mib = sum(maps.values()) / 2**20
        for stat in Path("/proc").glob("[0-9]*/stat"):
            with contextlib.suppress(OSError):
                fields = stat.read_text().rpartition(")")[2].split()
                if str(self.probe.pid) in (stat.parent.name, fields[1]):
                    seconds += sum(map(int, fields[11:15])) / os.sysconf("SC_CLK_TCK")
                    mappings = re.findall(r"(.*)\nSize:(?s:.*?)\nPss: +(\d+)", (stat.parent / "smaps").read_text())
                    mib += sum(int(kib) for name, kib in mappings if "bpf-map" not in name) / 1024
        return seconds, mib
