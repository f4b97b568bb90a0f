"""The lane of pod logs: 100 files of numbered 216-byte lines, rotated, with probe and gateway together on one core."""

import argparse
import os
import shutil
import subprocess
import tempfile
import time
from pathlib import Path

from reading import cpu, memory
from stage import SUT_CORE, Invalid, Meter, Stage, http, spawn, stop, tail

LINE_BYTES = 216


class Node(Stage):
    probe: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        # The probe gives up root, and may not reach the project's folder then.
        self.root = Path(tempfile.mkdtemp(dir="/var/tmp"))
        self.root.chmod(0o755)
        state, log = self.root / "probe", self.folder / "probe.log"
        (self.root / "pods").mkdir()
        state.mkdir()
        state.chmod(0o777)
        self.probe = spawn(
            [
                self.system.binary.with_name("probe"),
                "--no-cpu",
                "--log-root",
                self.root / "pods",
                "--state",
                state,
                "--socket",
                state / "socket",
                "--peer-uid",
                os.getuid(),
            ],
            SUT_CORE,
            log,
        )
        super().start()
        deadline = time.monotonic() + 30
        while b'"connected":true' not in http(self.http, "/api/v1/probe"):
            if time.monotonic() > deadline:
                raise Invalid(f"the probe is not connected: {tail(log)}")
            time.sleep(0.05)

    def command(self) -> list[str | Path]:
        return self.ours_command(f"probe: {{ socket: {self.root}/probe/socket }}\nlogs: {{ pods: {{}} }}\n")

    def __exit__(self, *_: object) -> None:
        super().__exit__()
        stop(self.probe)
        shutil.rmtree(self.root)


def pod_logs(node: Node, settings: argparse.Namespace, rotate_mib: int) -> dict[str, float]:
    assert node.probe
    # Enough for every file to be rotated.
    lines = (
        50_000
        if settings.short
        else max(100 * (rotate_mib << 20) // LINE_BYTES, int(settings.line_rate * settings.window))
    )
    meter = Meter(node, [node.sink, node.probe])
    load = node.generate(
        "pod-logs",
        node.root / "pods",
        "--rate",
        settings.line_rate,
        "--lines",
        lines,
        "--line-bytes",
        LINE_BYTES,
        "--rotate-bytes",
        rotate_mib << 20,
    )
    written, verdict = load.wait(600), node.verify(load, 15)
    measured, arrived = meter.read(), node.report()["doors"].get("loki")
    if (
        verdict["lost"]
        or verdict["duplicated"]
        or arrived["unnumbered"]
        or arrived["line_bytes"] != written["acked"] * LINE_BYTES
    ):
        raise Invalid(f"lines are missing, repeated or broken: {verdict}, {arrived}")
    return {
        **measured,
        "rotate_mib": rotate_mib,
        "lines": written["acked"],
        "written_per_s": written["acked_rate"],
        "delivered_per_s": written["acked"] / measured["seconds"],
        "peak_mib": measured["VmHWM"] + memory(node.probe.pid)["VmHWM"],
        "cpu_s_per_m": (measured["cpu_s"] + cpu(node.probe.pid).ns) / written["acked"] * 1e6,
    }


def table(rows: list[dict[str, float]]) -> list[str]:
    head = [
        "",
        "## Pod logs, probe and gateway on one core; nothing missing, repeated or broken",
        "",
        "| rotation MiB | lines | written/s | delivered/s | CPU-s/M | peak MiB |",
        "|---|---|---|---|---|---|",
    ]
    row = "| {rotate_mib} | {lines:,} | {written_per_s:,.0f} | {delivered_per_s:,.0f} | {cpu_s_per_m:.2f} | {peak_mib:.0f} |"
    return head + [row.format(**one) for one in rows] if rows else []
