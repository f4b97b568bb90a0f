"""Compares the stage `metric` with the Collector's connector `count`, and the stage `sum` with Prometheus' own sums."""

import math
import random
import time
from collections.abc import Callable

from opentelemetry.proto.logs.v1.logs_pb2 import LogRecord
from testkit.checks import expect, expect_equal, wait_equal, wait_for
from testkit.net import HttpServer, Json, Request, Response, fetch, free_port
from testkit.otlp import encode_request, log_record
from testkit.process import Server
from testkit.programs import Gateway, Prometheus, write_json

from .records import PROTOBUF_TYPE, accept, now
from .stage import Trial, scenario

REQUESTS, RECORDS_PER_REQUEST = 50, 200
# Each metric has a condition in OTTL, and its dimensions.
COUNTS = {
    "records": ("true", []),
    "errors": ("log.severity_number >= SEVERITY_NUMBER_ERROR", ["route"]),
    "timeouts": ('IsMatch(log.body, "timed? ?out") and log.attributes["route"] != "/health"', ["route", "method"]),
}
TARGETS, MEMBERS = 12, 3
BOUNDS = ["0.1", "0.5", "1", "5", "+Inf"]
PHASE_S = 15
TOLERANCE = 0.01
Counts = dict[tuple[str, ...], float]


def random_record(rng: random.Random) -> LogRecord:
    body = rng.choice(["done", "timeout after 3 s", "request timed out", "倉庫 is empty"])
    pairs = {"route": rng.choice(["/items", "/cart", "/health"]), "method": rng.choice(["GET", "PUT"])}
    return log_record(body, now(), pairs, severity_number=rng.choice([5, 9, 13, 17, 21]))


def start_counting_collector(trial: Trial, backend: HttpServer) -> Server:
    port = free_port()
    metrics = {
        name: {"conditions": [condition], "attributes": [{"key": key} for key in keys]}
        for name, (condition, keys) in COUNTS.items()
    }
    exporter = {"endpoint": f"http://{backend.address}", "encoding": "json", "compression": "none"}
    pipelines = {
        "logs": {"receivers": ["otlp"], "exporters": ["count"]},
        "metrics": {"receivers": ["count"], "exporters": ["otlphttp"]},
    }
    sections = {
        "receivers": {"otlp": {"protocols": {"http": {"endpoint": f"127.0.0.1:{port}"}}}},
        "connectors": {"count": {"logs": metrics}},
        "exporters": {"otlphttp": {**exporter, "sending_queue": {"enabled": False}}},
        "service": {"telemetry": {"metrics": {"level": "none"}}, "pipelines": pipelines},
    }
    directory = trial.directory / "otelcol"
    directory.mkdir(parents=True)
    config = write_json(directory / "config.yaml", sections)
    program = trial.programs["otelcol-transform"].path
    return trial.keep(Server(program, directory, "--config", config, port=port)).start().wait_ready()


def add_deltas(request: Json, counts: Counts) -> None:
    for group in request["resourceMetrics"]:
        service = group["resource"]["attributes"][0]["value"]["stringValue"]
        for metric in (metric for scope in group["scopeMetrics"] for metric in scope["metrics"]):
            for point in metric["sum"]["dataPoints"]:
                labels = {pair["key"]: pair["value"]["stringValue"] for pair in point.get("attributes", [])}
                key = (metric["name"], service, labels.get("route", ""), labels.get("method", ""))
                counts[key] = counts.get(key, 0) + int(point["asInt"])


@scenario("prometheus", needs=["otelcol-transform"])
def test_counts_of_logs_equal_the_collectors(trial: Trial) -> None:
    expected: Counts = {}

    def respond(request: Request) -> Response:
        add_deltas(Response(200, request.body).json(), expected)
        return Response(200, b"{}", "application/json")

    collector = start_counting_collector(trial, trial.cleanup.enter_context(HttpServer(respond)))
    prometheus = trial.keep(Prometheus(trial.program.path, trial.directory / "prometheus")).start().wait_ready()
    stages = [
        {"name": name, "signal": "logs", "where": where, "metric": {"name": name, "dimensions": keys, "interval": "1s"}}
        for name, (where, keys) in COUNTS.items()
    ]
    gateway = trial.gateway({"remote_write": {"p": {"url": prometheus.push_url()}}}, process=stages)
    rng = random.Random(1)
    for _ in range(REQUESTS):
        records = [random_record(rng) for _ in range(RECORDS_PER_REQUEST)]
        body = encode_request("logs", {"service.name": rng.choice(["cart", "bücher"])}, records)
        accept(gateway, "logs", body)
        fetch(collector.url("/v1/logs"), body, PROTOBUF_TYPE)

    def found() -> Counts:
        def key(labels: Json) -> tuple[str, ...]:
            name = labels["__name__"].removesuffix("_total")
            return name, labels["job"], labels.get("route", ""), labels.get("method", "")

        return {key(row["metric"]): float(row["value"][1]) for row in prometheus.query('{__name__=~".+_total"}')}

    expect_equal("the Collector's metrics", {key[0] for key in expected}, COUNTS.keys())
    wait_equal("the counts", found, expected)
    print(f"{REQUESTS * RECORDS_PER_REQUEST:,} log records gave {len(expected)} equal series")


class Target:
    """A process whose counter and histogram grow steadily, at rates of its own."""

    def __init__(self, number: int) -> None:
        self.number = number
        self.started = time.time() - 1000

    def restart(self) -> None:
        self.started = time.time()

    def respond(self, _: Request) -> Response:
        seconds = time.time() - self.started
        counts = [int(seconds * (50 + self.number * (at + 1) ** 2 + 40 * at)) for at in range(len(BOUNDS))]
        lines = ["# TYPE work_total counter", f'work_total{{kind="a"}} {counts[0]}', "# TYPE wait_seconds histogram"]
        lines += [f'wait_seconds_bucket{{le="{bound}"}} {count}' for bound, count in zip(BOUNDS, counts, strict=True)]
        lines += [f"wait_seconds_count {counts[-1]}", f"wait_seconds_sum {counts[-1] / 2}", ""]
        return Response(200, "\n".join(lines).encode(), "text/plain; version=0.0.4")


def start_members(trial: Trial, prometheus: Prometheus, addresses: list[str]) -> list[Gateway]:
    key = trial.directory / "key"
    key.write_text("a key that all members know")
    gossip = [f"127.0.0.1:{free_port()}" for _ in range(MEMBERS)]
    selection = {"name": "(work|wait)_.*"}
    stage = {"name": "all", "signal": "metrics", "where": selection, "sum": {"without": ["instance"], "interval": "2s"}}
    return [
        trial.gateway(
            {"remote_write": {"p": {"url": prometheus.push_url()}}},
            node={"name": f"member-{number}"},
            cluster={"listen": address, "join": gossip, "key_file": key, "hand_over_port": 0, "join_timeout": "0s"},
            scrape={"static": {"summed": {"targets": addresses, "interval": "1s"}}},
            process=[stage],
        )
        for number, address in enumerate(gossip)
    ]


@scenario("prometheus")
def test_sums_have_the_rates_and_quantiles_of_their_inputs(trial: Trial) -> None:
    """Prometheus scrapes the originals itself. Every third target restarts twice, and a member leaves between."""
    targets = [Target(number) for number in range(TARGETS)]
    addresses = [trial.cleanup.enter_context(HttpServer(target.respond)).address for target in targets]
    job = {"job_name": "original", "scrape_interval": "1s", "static_configs": [{"targets": addresses}]}
    prometheus = Prometheus(trial.program.path, trial.directory / "prometheus", config={"scrape_configs": [job]})
    trial.keep(prometheus).start().wait_ready()
    members = start_members(trial, prometheus, addresses)
    wait_for("all samples", lambda: len(prometheus.query("work_total")) == TARGETS + 1)

    def restart_targets() -> None:
        for target in targets[::3]:
            target.restart()

    # A rate needs samples over a period, so this scenario follows the clock.
    events: list[Callable[[], object]] = [restart_targets, lambda: members[-1].command("leave"), restart_targets]
    time.sleep(PHASE_S)
    for event in events:
        time.sleep(PHASE_S)
        event()
    time.sleep(PHASE_S)
    end, window = time.time(), f"{(len(events) + 1) * PHASE_S}s"
    expect_equal("the exit code of the member that left", members[-1].child.wait(PHASE_S), 0)
    wait_for("the last sums", lambda: prometheus.query(f'timestamp(work_total{{job="summed"}}) > {end}'))
    rate = f'rate(%s{{job="JOB"}}[{window}])'
    quantile = f"histogram_quantile(0.9, sum by (le) ({rate % 'wait_seconds_bucket'}))"
    for name, expression in {"sum(rate)": f"sum({rate % 'work_total'})", "histogram_quantile": quantile}.items():
        rows = [prometheus.query(expression.replace("JOB", job), time=end) for job in ("summed", "original")]
        ours, theirs = (float(row[0]["value"][1]) for row in rows)
        expect(math.isclose(ours, theirs, rel_tol=TOLERANCE), f"{name} is {ours} for the sums, and {theirs} otherwise")
        print(f"{name} differs by {ours / theirs - 1:+.2%}")
    series = prometheus.query(f'count_over_time(work_total{{job="summed"}}[{window}])', time=end)
    expect_equal("the number of summed series", len(series), 1)
