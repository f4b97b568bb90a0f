"""The scenario `ottl`: the cost of five usual statements of OTTL, beside that of the OpenTelemetry Collector.

Both systems receive OTLP with JSON in each body, run the same statements, and forward the result as OTLP. The filter
drops one record in a hundred, and works only if the statements before it have.
"""

import json
from argparse import Namespace
from pathlib import Path

from opentelemetry.proto.logs.v1.logs_pb2 import LogRecord
from testkit.checks import expect_equal
from testkit.net import free_port
from testkit.otlp import log_record
from testkit.process import Server
from testkit.programs import write_json

from .arrival import measure_arrival
from .pod_files import ROUTED_LEVELS
from .prepared import BATCH, Record, Sender
from .stage import Row, Stage, System, installed

STATEMENTS = [
    'merge_maps(log.cache, ParseJSON(log.body), "upsert") where IsMatch(log.body, "^\\\\{")',
    'set(log.severity_text, log.cache["level"])',
    'set(log.attributes["user"], log.cache["user"])',
    'delete_matching_keys(log.attributes, "^debug\\\\.")',
]
FILTER = 'log.severity_text == "debug"'


def otelcol(bin_dir: Path) -> System:
    return System("otelcol with transform", installed(bin_dir, "BENCH_OTELCOL_TRANSFORM"), "otelcol", "in memory")


def json_record(one: Record, unix_ns: int) -> LogRecord:
    """Returns a body of about 300 bytes, and three attributes of which the statements delete one."""
    fields = {"level": one.level, "method": "GET", "http": {"status": 200, "ms": 12}, "user": one.user, "msg": one.text}
    attributes = {"thread.name": "worker-1", "code.function": "handle", "debug.step": "3"}
    return log_record(json.dumps(fields, separators=(",", ":")), unix_ns, attributes)


def start_gateway(stage: Stage, port: int) -> None:
    sink = {"endpoint": f"http://{stage.start_sink().otlp_http}", "protocol": "http", "compression": "none"}
    stages = [
        {"name": "statements", "signal": "logs", "transform": STATEMENTS},
        {"name": "filter", "signal": "logs", "drop": FILTER},
    ]
    receive = {"otlp": {"grpc": "off", "http": f"127.0.0.1:{port}"}}
    stage.start_sut(stage.gateway(receive=receive, process=stages, send={"otlp": {"sink": sink}}))


def start_otelcol(stage: Stage, port: int) -> None:
    processors = {"transform": {"log_statements": STATEMENTS}, "filter": {"log_conditions": [FILTER]}, "batch": {}}
    pipeline = {"receivers": ["otlp"], "processors": [*processors], "exporters": ["otlphttp"]}
    sections = {
        "receivers": {"otlp": {"protocols": {"http": {"endpoint": f"127.0.0.1:{port}"}}}},
        "processors": processors,
        "exporters": {"otlphttp": stage.start_sink_for_otelcol()},
        "service": {"telemetry": {"metrics": {"level": "none"}}, "pipelines": {"logs": pipeline}},
    }
    config = write_json(stage.directory / "config", sections)
    stage.start_sut(Server(stage.binary, stage.directory, "--config", config, port=port))


def measure(stage: Stage, settings: Namespace, requests: list[bytes]) -> Row:
    port = free_port()
    (start_gateway if stage.system.kind == "ours" else start_otelcol)(stage, port)
    records = len(requests) * BATCH
    kept = records - records // len(ROUTED_LEVELS)

    def send() -> int:
        Sender(requests).post(port, "/v1/logs")
        return kept

    row = measure_arrival(stage, [stage.sut], send, stage.arrived, records)
    # A system sends all that it holds before it exits. Without the filter, that would be another hundredth.
    stage.sut.stop()
    expect_equal("the records at the sink", stage.arrived(), kept)
    return row
