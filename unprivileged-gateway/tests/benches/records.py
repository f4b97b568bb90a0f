"""The scenario `records`: the cost of parsing and joining the lines of pods.

The files are complete before a system starts, so every system reads the same bytes as fast as it can.
"""

import json
from argparse import Namespace
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory

from testkit.checks import expect, wait_for
from testkit.net import Json
from testkit.process import Process
from testkit.programs import Gateway, Probe

from .arrival import measure_arrival
from .pod_files import PodFiles
from .stage import SUT_CORE, Row, Stage, System, installed, otelcol_config
from .vlagent import PodVlagent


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


def start_bulkhead(stage: Stage, parse: Json, files: PodFiles, destination: Json) -> tuple[Gateway, Probe]:
    """The probe reads nothing until the gateway has connected."""
    own = Path(stage.enter_context(TemporaryDirectory(dir=files.root)))
    probe = Probe(stage.binary.with_name("probe"), own, "--no-cpu", "--log-root", files.root / "pods")
    stage.start(probe, SUT_CORE)
    wait_for("the probe's socket", lambda: probe.expect_running().socket.exists(), interval=0.01)
    logs, send = {"pods": {"parse": parse} if parse else {}}, {"loki": {"sink": destination}}
    return stage.start(stage.gateway(probe={"socket": probe.socket}, logs=logs, send=send), SUT_CORE), probe


def start_otelcol(stage: Stage, files: PodFiles, *sink_flags: str) -> Process:
    paths = {"include": [files.root / "pods/*/*/*.log"], "include_file_path": True}
    filelog = {**paths, "start_at": "beginning", "operators": FILELOG_OPERATORS}
    config = otelcol_config(stage.directory, {"filelog": filelog}, stage.start_sink_for_otelcol(*sink_flags))
    return stage.start(Process(stage.binary, stage.directory, "--config", config), SUT_CORE)


def start_with_sink(stage: Stage, work: Work, files: PodFiles, *sink_flags: str) -> Sequence[Process]:
    if stage.system.kind == "ours":
        return start_bulkhead(stage, work.parse, files, {"url": stage.start_sink(*sink_flags).loki_url})
    return [start_otelcol(stage, files, *sink_flags)]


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
    entries = files.events if work.parse else files.lines
    if stage.system.kind == "vlagent":
        agent = PodVlagent(stage, files)
        process = stage.start(agent.process, SUT_CORE, *agent.environment)
        row = measure_arrival(stage, [process], lambda: entries, agent.backend.arrived, files.lines)
        agent.backend.verify(files.events, b"http.status")
    else:
        row = measure_arrival(stage, start_with_sink(stage, work, files), lambda: entries, stage.arrived, files.lines)
        # Joining puts a newline before every line that does not begin an entry.
        stage.verify_sink(files.events, entries, files.text_bytes + files.lines - entries)
    return row | {"work": work.title, "input": work.input}
