"""The scenario `spans`: the cost of span metrics, beside that of only forwarding the spans and that of the Collector.

Every system forwards all spans as OTLP. Its metrics go to a second server, so that the sink counts only spans.
"""

from argparse import Namespace
from dataclasses import dataclass
from pathlib import Path

from testkit.checks import wait_for
from testkit.net import HttpServer, Json, Request, Response
from testkit.process import Server
from testkit.programs import write_json

from .lanes import measure_load
from .stage import Row, Stage, System, installed

INPUT = "50,000 spans/s, 100 per request"
LOAD = "--signal traces --calls --batch 100 --rate 50000 --in-flight 32 --connections 4"
INTERVAL, DIMENSION = "5s", "http.method"
METRICS = {"span_metrics": b"traces.span.metrics.duration", "service_graph": b"traces_service_graph_request_total"}


@dataclass(frozen=True)
class Work:
    """The sections that are enabled. The Collector's connector has the same name as its section."""

    title: str
    sections: tuple[str, ...] = ()

    @property
    def name(self) -> str:
        return f"spans, {self.title}"


PLAIN, SPAN_METRICS = Work("no rules"), Work("span metrics", ("span_metrics",))
WORKS = [PLAIN, SPAN_METRICS, Work("span metrics and service graph", tuple(METRICS))]


def otelcol(bin_dir: Path) -> System:
    return System("otelcol with spanmetrics", installed(bin_dir, "BENCH_OTELCOL_SPANMETRICS"), "otelcol", "in memory")


def start_gateway(stage: Stage, work: Work, metrics: Json) -> None:
    traces = {"endpoint": f"http://{stage.start_sink().otlp_http}", "compression": "none"}
    destinations = {"traces": traces, "metrics": metrics}
    send = {"otlp": {name: {**keys, "protocol": "http", "signals": [name]} for name, keys in destinations.items()}}
    settings: Json = {"span_metrics": {"dimensions": [DIMENSION]}, "service_graph": {}}
    sections: Json = {name: {"interval": INTERVAL, **settings[name]} for name in work.sections}
    stage.start_sut(stage.gateway(send=send, **sections))


def start_otelcol(stage: Stage, metrics: Json) -> None:
    connector = {
        "metrics_flush_interval": INTERVAL,
        "dimensions": [{"name": DIMENSION}],
        "exemplars": {"enabled": True},
    }
    pipelines = {
        "traces": {"receivers": ["otlp"], "processors": ["batch"], "exporters": ["otlphttp", "span_metrics"]},
        "metrics": {"receivers": ["span_metrics"], "exporters": ["otlphttp/metrics"]},
    }
    sections = {
        "receivers": {"otlp": {"protocols": {"grpc": {"endpoint": stage.grpc}}}},
        "processors": {"batch": {}},
        "connectors": {"span_metrics": connector},
        "exporters": {"otlphttp": stage.start_sink_for_otelcol(), "otlphttp/metrics": metrics},
        "service": {"telemetry": {"metrics": {"level": "none"}}, "pipelines": pipelines},
    }
    config = write_json(stage.directory / "config", sections)
    stage.start_sut(Server(stage.binary, stage.directory, "--config", config, port=stage.grpc_port))


def measure(stage: Stage, settings: Namespace, work: Work) -> Row:
    seen: set[str] = set()

    def respond(request: Request) -> Response:
        seen.update(section for section, name in METRICS.items() if name in request.body)
        return Response(200, b"", "application/x-protobuf")

    metrics = {"endpoint": f"http://{stage.enter_context(HttpServer(respond)).address}", "compression": "none"}
    if stage.system.kind == "ours":
        start_gateway(stage, work, metrics)
    else:
        start_otelcol(stage, metrics)
    row = measure_load(stage, settings, LOAD)
    wait_for(f"the metrics of {work.title}", lambda: seen == set(work.sections), 15)
    return row | {"input": INPUT, "work": work.title}
