"""The scenario `log-metrics`: the cost of one counter and one histogram of all log records, beside forwarding alone."""

from argparse import Namespace
from dataclasses import dataclass

from opentelemetry.proto.logs.v1.logs_pb2 import LogRecord
from testkit.checks import wait_for
from testkit.net import HttpServer, Json, Request, Response, free_port
from testkit.otlp import attributes

from .arrival import measure_arrival
from .prepared import BATCH, Record, Sender, plain_record
from .stage import Row, Stage

INPUT = "OTLP logs of 1,000 records"
ROUTES = ["/cart", "/items", "/login", "/order", "/search"]
COMMON = {"dimensions": ["level", "route"], "interval": "1s"}
METRICS = [
    {"name": "log_records", **COMMON},
    {"name": "request_duration", "type": "histogram", "value": "duration", "unit": "s", **COMMON},
]


@dataclass(frozen=True)
class Work:
    title: str
    has_metrics: bool

    @property
    def name(self) -> str:
        return f"log-metrics, {self.title}"


PLAIN = Work("no rules", False)
WORKS = [PLAIN, Work("a counter and a histogram", True)]


def request_record(one: Record, unix_ns: int) -> LogRecord:
    """Returns the usual record with a route and a duration."""
    record, number = plain_record(one, unix_ns), int(one.user[1:])
    record.attributes.extend(attributes({"route": ROUTES[number % len(ROUTES)], "duration": number % 2000 / 1000}))
    return record


def measure(stage: Stage, _: Namespace, work: Work, requests: list[bytes]) -> Row:
    metrics = METRICS if work.has_metrics else []
    missing = {str(metric["name"]) for metric in metrics}

    def respond(request: Request) -> Response:
        missing.difference_update([name for name in missing if name.encode() in request.body])
        return Response(200, b"", "application/x-protobuf")

    addresses = {"logs": stage.start_sink().otlp_http, "metrics": stage.enter_context(HttpServer(respond)).address}
    destinations: Json = {
        signal: {"endpoint": f"http://{address}", "protocol": "http", "compression": "none", "signals": [signal]}
        for signal, address in addresses.items()
    }
    port = free_port()
    stages = [{"name": metric["name"], "signal": "logs", "metric": metric} for metric in metrics]
    receive = {"otlp": {"grpc": "off", "http": f"127.0.0.1:{port}"}}
    stage.start_sut(stage.gateway(receive=receive, process=stages, send={"otlp": destinations}))

    def send() -> int:
        Sender(requests).post(port, "/v1/logs")
        return len(requests) * BATCH

    row = measure_arrival(stage, [stage.sut], send, stage.arrived)
    wait_for("the metrics", lambda: not missing, 15)
    return row | {"input": INPUT, "work": work.title}
