"""The scenario `sampling`: the cost of tail sampling, beside that of forwarding every span and that of the Collector.

The load runs for longer than the wait before the measurement begins, so decisions are made at the rate of arrival.
"""

import json
import time
from argparse import Namespace
from pathlib import Path

from testkit.checks import expect
from testkit.net import Json
from testkit.process import Server
from testkit.programs import write_json

from .reading import Meter
from .spans import INPUT, LOAD, Work
from .stage import Row, Stage, System, installed

SPANS_PER_SECOND = 50_000
WAIT_SECONDS = 30
PLAIN, SAMPLED = Work("all sent"), Work("tail sampling", ("tail_sampling",))
WORKS = [PLAIN, SAMPLED]
POLICIES: list[Json] = [
    {"name": "errors", "type": "status_code", "status_code": {"status_codes": ["ERROR"]}},
    {"name": "slow", "type": "latency", "latency": {"threshold_ms": 2000}},
    {"name": "rest", "type": "probabilistic", "probabilistic": {"sampling_percentage": 5}},
]
SETTINGS = {"decision_wait": f"{WAIT_SECONDS}s", "policies": POLICIES}


def otelcol(bin_dir: Path) -> System:
    return System(
        "otelcol with tail_sampling", installed(bin_dir, "BENCH_OTELCOL_TAILSAMPLING"), "otelcol", "in memory"
    )


def start_gateway(stage: Stage, work: Work) -> None:
    to = {"endpoint": f"http://{stage.start_sink().otlp_http}", "compression": "none", "protocol": "http"}
    stage.start_sut(stage.gateway(send={"otlp": {"traces": {**to, **dict.fromkeys(work.sections, SETTINGS)}}}))


def start_otelcol(stage: Stage) -> None:
    pipeline = {"receivers": ["otlp"], "processors": ["tail_sampling", "batch"], "exporters": ["otlphttp"]}
    sections = {
        "receivers": {"otlp": {"protocols": {"grpc": {"endpoint": stage.grpc}}}},
        # With its default it would drop most traces before their decision.
        "processors": {"tail_sampling": SETTINGS | {"num_traces": 600_000}, "batch": {}},
        "exporters": {"otlphttp": stage.start_sink_for_otelcol()},
        "service": {"telemetry": {"metrics": {"level": "none"}}, "pipelines": {"traces": pipeline}},
    }
    config = write_json(stage.directory / "config", sections)
    stage.start_sut(Server(stage.binary, stage.directory, "--config", config, port=stage.grpc_port))


def measure(stage: Stage, settings: Namespace, work: Work) -> Row:
    if stage.system.kind == "ours":
        start_gateway(stage, work)
    else:
        start_otelcol(stage)
    lead = settings.warmup + (WAIT_SECONDS + 5 if work.sections else 0)
    load = stage.load(f"{LOAD} --duration {lead + settings.window + 2}")
    time.sleep(lead)  # The first traces are being decided after this time.
    before, meter = stage.arrived(), Meter(stage.sut, stage.sink)
    time.sleep(settings.window)  # This is the window of the measurement.
    row, sent = meter.read(), stage.arrived() - before
    rate = json.loads(load.finish(60))["acked_rate"]
    expect(rate > 0.97 * SPANS_PER_SECOND, f"only {rate:.0f} spans per second were acknowledged")
    records = rate * row["seconds"]
    share = sent / records
    expect(0.04 < share < 0.25 if work.sections else share > 0.9, f"{share:.1%} of the spans were sent")
    return row | {"input": INPUT, "work": work.title, "share": share, "cpu_s_per_m": row["cpu_s"] / records * 1e6}
