"""The scenario `records`: the cost of parsing and joining the lines of pods.

The files are complete before a system starts, so every system reads the same bytes as fast as it can.
"""

import json
import os
import time
from argparse import Namespace
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory

from pod_files import PodFiles
from reading import Meter
from stage import LOAD_CORE, SUT_CORE, Row, Stage, System, installed, otelcol_config
from testkit.checks import expect, wait_for
from testkit.net import Json
from testkit.process import Process
from testkit.programs import Probe
from vlagent import Vlagent

# The last batch, and the last record of each file, wait for more lines. The rate is measured until this share arrives.
RATE_SHARE = 0.9


@dataclass(frozen=True)
class Work:
    """`parse` is the gateway's `logs.pods.parse`. The other systems take part only in `FIELDS`."""

    name: str
    title: str
    input: str
    parse: Json = None


JOIN = {"format": "none", "multiline": "auto"}
EXTRACT = {"format": "json", "labels": {"method": "method"}, "metadata": {"status": "http.status", "user": "user"}}
FIELDS = Work("json-fields", "three fields, time and level", "JSON", EXTRACT)
WORKS = [
    Work("json-plain", "no rules", "JSON"),
    FIELDS,
    Work("json-multiline", "`multiline: auto`", "JSON", JOIN),
    Work("text-plain", "no rules", "text"),
    Work("text-multiline", "`multiline: auto`", "text", JOIN),
]
FILELOG_OPERATORS = [
    {"type": "container", "format": "containerd"},
    {
        "type": "json_parser",
        "timestamp": {"parse_from": "attributes.time", "layout_type": "gotime", "layout": "2006-01-02T15:04:05Z07:00"},
        "severity": {"parse_from": "attributes.level"},
    },
    {"type": "retain", "fields": ["attributes.method", "attributes.http.status", "attributes.user"]},
]


def file_readers(bin_dir: Path) -> list[System]:
    return [
        System("bulkhead", installed(bin_dir, "gateway"), "ours", "synced"),
        System("otelcol with filelog", installed(bin_dir, "BENCH_OTELCOL_FILELOG"), "otelcol", "in memory"),
        System("vlagent", installed(bin_dir, "BENCH_VLAGENT"), "vlagent", "in memory"),
    ]


def start_bulkhead(stage: Stage, work: Work, files: PodFiles) -> list[Process]:
    """The probe reads nothing until the gateway has connected."""
    own = Path(stage.enter_context(TemporaryDirectory(dir=files.root)))
    probe = Probe(stage.binary.with_name("probe"), own, "--no-cpu", "--log-root", files.root / "pods")
    stage.start(probe, SUT_CORE)
    wait_for("the probe's socket", lambda: probe.expect_running().socket.exists(), interval=0.01)
    pods = {"parse": work.parse} if work.parse else {}
    send = {"loki": {"sink": {"url": stage.sink.loki_url}}}
    return [stage.start(stage.gateway(probe={"socket": probe.socket}, logs={"pods": pods}, send=send), SUT_CORE), probe]


def start_otelcol(stage: Stage, files: PodFiles) -> list[Process]:
    paths = {"include": [files.root / "pods/*/*/*.log"], "include_file_path": True}
    filelog = {**paths, "start_at": "beginning", "operators": FILELOG_OPERATORS}
    # By default, the collector drops lines when it reads faster than it sends.
    queue = {"block_on_overflow": True}
    otlp = {"endpoint": f"http://{stage.sink.otlp_http}", "compression": "none", "sending_queue": queue}
    config = otelcol_config(stage.directory, {"filelog": filelog}, otlp)
    return [stage.start(Process(stage.binary, stage.directory, "--config", config), SUT_CORE)]


def start_with_sink(stage: Stage, work: Work, files: PodFiles, *sink_flags: str) -> list[Process]:
    stage.start_sink(*sink_flags)
    return start_bulkhead(stage, work, files) if stage.system.kind == "ours" else start_otelcol(stage, files)


def verify_sink(stage: Stage, work: Work, files: PodFiles) -> None:
    entries = files.events if work.parse else files.lines
    report = stage.sink.get("/report").json()
    (listener,) = report["doors"].values()
    found = report["unique"], report["duplicates"], listener["records"]
    expect(found == (files.events, 0, entries), f"unique, repeated and all entries are {found}, for {files}")
    # Joining puts a newline before every line that does not begin an entry. The sink counts only Loki's bytes.
    size = files.text_bytes + files.lines - entries if stage.system.kind == "ours" else 0
    expect(listener["line_bytes"] == size, f"{listener['line_bytes']} bytes of text arrived instead of {size}")


def expect_fields(stage: Stage, files: PodFiles) -> None:
    """Checks on a few lines that a system extracts the fields. A sink that keeps records would slow a round."""
    running = start_with_sink(stage, FIELDS, files, "--keep=1")
    wait_for("a record", lambda: running[0].expect_running() and stage.sink.get("/recent").json())
    (kept,) = stage.sink.get("/recent").json()
    if stage.system.kind == "ours":
        line, fields, nanoseconds = json.loads(kept["line"]), dict(kept["metadata"]), kept["ts_ns"]
        method = kept["labels"].partition('method="')[2].partition('"')[0]
        found = [method, fields.get("status"), fields.get("user"), fields.get("detected_level")]
    else:
        record = kept["request"]["resourceLogs"][0]["scopeLogs"][0]["logRecords"][0]
        line, nanoseconds = json.loads(record["body"]["stringValue"]), record["timeUnixNano"]
        fields = {pair["key"]: next(iter(pair["value"].values())) for pair in record["attributes"]}
        status = fields["http"]["values"][0]["value"]["doubleValue"]
        found = [fields["method"], f"{status:.0f}", fields["user"], record["severityText"].lower()]
    expected = [line["method"], str(line["http"]["status"]), line["user"], line["level"], files.first_second]
    expect([*found, int(nanoseconds) // 10**9] == expected, f"the fields, time or level of {kept} are not {expected}")


def measure(stage: Stage, settings: Namespace, work: Work, files: PodFiles, sample: PodFiles) -> Row:
    if work is FIELDS and stage.system.kind != "vlagent":
        with Stage(stage.system, stage.directory / "sample", stage.loadgen) as trial:
            expect_fields(trial, sample)
    # This script polls, and is vlagent's backend, so it must stay off the measured core.
    stage.callback(os.sched_setaffinity, 0, os.sched_getaffinity(0))
    os.sched_setaffinity(0, {LOAD_CORE})
    agent = Vlagent(stage, files) if stage.system.kind == "vlagent" else None
    if agent:
        running, helpers = [stage.start(agent.process, SUT_CORE, *agent.environment)], []
    else:
        running, helpers = start_with_sink(stage, work, files), [stage.sink]
    meters = [Meter(one, *helpers, *(other for other in running if other is not one)) for one in running]

    def arrived() -> int:
        for process in running:
            process.expect_running()
        if agent:
            return agent.arrived()
        return sum(listener["records"] for listener in stage.sink.get("/report").json()["doors"].values())

    started, entries = time.monotonic(), files.events if work.parse else files.lines
    wait_for("the lines", lambda: arrived() >= RATE_SHARE * entries, 300, interval=0.02)
    seconds = time.monotonic() - started
    wait_for("the last lines", lambda: arrived() >= entries, 30)
    readings = [meter.read() for meter in meters]
    if agent:
        agent.verify(files)
    else:
        verify_sink(stage, work, files)
    return {
        "work": work.title,
        "input": work.input,
        "lines": files.lines,
        "lines_per_s": RATE_SHARE * files.lines / seconds,
        "cpu_s_per_m": sum(reading["cpu_s"] for reading in readings) / files.lines * 1e6,
        "peak_mib": sum(reading["VmHWM"] for reading in readings),
        "foreign_load": readings[0]["foreign_load"],
    }
