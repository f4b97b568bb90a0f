"""One application's logs, traces, metrics and profiles reach four backends while each process is killed in turn.

The application uses the OpenTelemetry SDK, is also scraped, and pushes a profile after each round of orders. Records
are queried as Grafana queries them. Tempo is killed only after it has flushed its spans, because it acknowledges spans
that are only in memory. A killed gateway resends its last requests, and Tempo and Pyroscope keep these duplicates.
"""

from collections import Counter
from functools import partial

from testkit.checks import Failed, expect_equal, wait_equal
from testkit.net import HttpServer, Request, Response
from testkit.process import Process
from testkit.programs import Gateway, Prometheus

from .records import SECOND, ingest, now, pprof
from .servers import Loki, Pyroscope, Tempo
from .stage import Application, Trial, scenario
from .test_loki import query as loki_streams
from .test_pyroscope import ticks
from .test_tempo import spans_of

ORDERS = 200
TENANT = "journey"


class Deployment:
    """Four backends, the gateway in front of them, and the application."""

    def __init__(self, trial: Trial) -> None:
        programs, directory = trial.programs, trial.directory
        self.loki = trial.keep(Loki(programs["loki"].path, directory / "loki"))
        self.tempo = trial.keep(Tempo(programs["tempo"].path, directory / "tempo"))
        self.pyroscope = trial.keep(Pyroscope(programs["pyroscope"].path, directory / "pyroscope"))
        self.prometheus = trial.keep(Prometheus(programs["prometheus"].path, directory / "prometheus"))
        for server in self.backends():
            server.start()
        for server in self.backends():
            server.wait_ready()
        self.served = self.profiles = self.before_kill = 0
        self.target = trial.cleanup.enter_context(HttpServer(self.metrics))
        tempo = {"endpoint": f"127.0.0.1:{self.tempo.otlp_grpc}", "tls": "off", "signals": ["traces"]}
        send = {
            "loki": {"l": {"url": self.loki.push_url(), "tenant": TENANT}},
            "otlp": {"t": {**tempo, "headers": {"X-Scope-OrgID": TENANT}}},
            "remote_write": {"p": {"url": self.prometheus.push_url()}},
            "pyroscope": {"p": {"url": self.pyroscope.url(), "tenant": TENANT}},
        }
        scrape = {"static": {"checkout": {"targets": [self.target.address], "interval": "1s"}}}
        self.gateway: Gateway = trial.gateway(send, scrape=scrape)
        self.application = trial.cleanup.enter_context(
            Application(self.gateway.otlp_url, programs["sdk"].path, directory / "application.log")
        )

    def backends(self) -> list[Process]:
        return [self.loki, self.tempo, self.pyroscope, self.prometheus]

    def metrics(self, _: Request) -> Response:
        text = f"# HELP served_total Orders served.\n# TYPE served_total counter\nserved_total {self.served}\n"
        return Response(200, text.encode())

    def work(self) -> None:
        """Serves a round of orders and pushes a profile. Returns when the gateway has accepted them."""
        self.application.begin(ORDERS)
        self.finish()

    def finish(self) -> None:
        self.served = self.application.finish()
        ingest(self.gateway, "checkout", pprof(1 << self.profiles))
        self.profiles += 1

    def wait_delivered(self) -> None:
        for name in ("loki/l", "otlp/t", "pyroscope/p"):
            wait_equal(f"the backlog of {name} to drain", partial(self.waiting, name), 0, 120)

    def waiting(self, name: str) -> int:
        """Returns a destination's backlog, and fails if a record was quarantined."""
        _, quarantined, waiting = self.gateway.counts(name)
        if quarantined:
            raise Failed(f"{name} rejected {quarantined} records: {self.gateway.quarantine()[0]['text']}")
        return waiting

    def check(self) -> None:
        """Checks that every record of the application is stored exactly once."""
        self.wait_delivered()
        expected = Counter(f"order {n}" for n in range(self.served))
        wait_equal("lines in Loki", lambda: self.lines() == expected, True)
        wait_equal("profiles in Pyroscope", self.found_profiles, set(range(self.profiles)))
        wait_equal("orders in Prometheus", lambda: self.last("orders_total"), self.served)
        wait_equal("scraped orders in Prometheus", lambda: self.last("served_total"), self.served)
        self.check_traces()

    def found_profiles(self) -> set[int]:
        """Each profile is one bit of the sum. The last two before the gateway was killed may count twice."""
        total = ticks(self.pyroscope, TENANT, "checkout")
        last = range(self.before_kill - 2, self.before_kill)
        twice = [0, *(1 << number for number in last), sum(1 << number for number in last)]
        total -= next((extra for extra in twice if total - extra == (1 << self.profiles) - 1), 0)
        return {number for number in range(total.bit_length()) if total >> number & 1}

    def lines(self) -> Counter[str]:
        streams = loki_streams(self.loki, TENANT, '{service_name="checkout"}')
        return Counter(value[1] for stream in streams for value in stream["values"])

    def last(self, name: str) -> float:
        """Returns the newest value of a range query."""
        end = now() / SECOND
        query = {"query": f'max({name}{{job="checkout"}})', "start": end - 600, "end": end, "step": 1}
        series = self.prometheus.get("/api/v1/query_range", query).json()["data"]["result"]
        return float(series[0]["values"][-1][1]) if series else -1

    def spans(self, trace: str, order: int) -> Counter[str]:
        """Returns a trace's spans, ignoring one duplicate if they were in flight when the gateway was killed."""
        found = spans_of(self.tempo, TENANT, trace)
        was_in_flight = order >= (self.before_kill - 2) * ORDERS
        return found - Counter(name for name, count in found.items() if was_in_flight and count == 2)

    def check_traces(self) -> None:
        streams = loki_streams(self.loki, TENANT, '{service_name="checkout"}')
        traces = {
            stream["stream"]["trace_id"]: int(value[1].split()[1]) for stream in streams for value in stream["values"]
        }
        expect_equal("the number of trace IDs in the lines", len(traces), self.served)
        expected = Counter({"POST /order": 1, "insert": 1})
        for trace, order in traces.items():
            wait_equal(f"spans of order {order}", partial(self.spans, trace, order), expected)
        found = self.tempo.fetch("/api/search", {"q": '{ resource.service.name = "checkout" }', "limit": 5}, TENANT)
        expect_equal("the number of traces that a search finds", len(found["traces"]), 5)


@scenario("loki", needs=["tempo", "pyroscope", "prometheus", "sdk"])
def test_every_record_arrives_once_while_everything_is_killed(trial: Trial) -> None:
    deployment = Deployment(trial)
    deployment.work()
    for server in deployment.backends():
        deployment.wait_delivered()
        if server is deployment.tempo:
            wait_equal("Tempo to flush its spans", lambda: deployment.tempo.metric("tempo_ingester_live_traces"), 0.0)
        server.stop()
        deployment.work()  # The gateway must accept records while a backend is down.
        server.start()
        deployment.work()
    deployment.application.begin(ORDERS)
    deployment.before_kill = deployment.profiles
    deployment.gateway.stop()
    deployment.gateway.start().wait_ready()
    deployment.finish()
    for server in deployment.backends():
        server.wait_ready()
    deployment.check()
