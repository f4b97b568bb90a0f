"""One application's logs, traces, metrics and profiles, found in all four backends while everything is killed and started again.

The application uses OpenTelemetry's SDK; its counter is scraped too, and it pushes a profile after each round of orders. Found by the
requests that Grafana makes. Tempo is killed when it has written what it took: it confirms spans that are in its memory only.
What the gateway sent just before its own kill is sent again; Tempo and Pyroscope keep such repeats.
"""

from collections import Counter
from functools import partial

from harness import Application, Failed, Gateway, Process, Target, expect, wait_equal
from loki import query as loki_streams
from pyroscope import ticks
from records import SECOND, form, now, pprof
from servers import Loki, Prometheus, Pyroscope, Tempo
from stage import Trial, scenario
from tempo import spans_of

ORDERS = 200
TENANT = "journey"


class World:
    """Four backends, the gateway in front of them, and the application."""

    def __init__(self, trial: Trial) -> None:
        programs, folder = trial.programs, trial.folder
        self.loki = trial.keep(Loki(programs["loki"].path, folder / "loki"))
        self.tempo = trial.keep(Tempo(programs["tempo"].path, folder / "tempo"))
        self.pyroscope = trial.keep(Pyroscope(programs["pyroscope"].path, folder / "pyroscope"))
        self.prometheus = trial.keep(Prometheus(programs["prometheus"].path, folder / "prometheus"))
        for server in self.backends():
            server.start()
        for server in self.backends():
            server.wait_ready()
        self.served = self.profiles = self.before_kill = 0
        self.target = trial.cleanup.enter_context(Target(self.page))
        header = {"X-Scope-OrgID": TENANT}
        send = {
            "loki": {"l": {"url": self.loki.push_url(), "tenant": TENANT}},
            "otlp": {
                "t": {
                    "endpoint": f"127.0.0.1:{self.tempo.otlp_grpc}",
                    "tls": "off",
                    "signals": ["traces"],
                    "headers": header,
                }
            },
            "remote_write": {"p": {"url": self.prometheus.push_url()}},
            "pyroscope": {"p": {"url": f"http://127.0.0.1:{self.pyroscope.port}", "tenant": TENANT}},
        }
        scrape = {"static": {"checkout": {"targets": [self.target.address], "interval": "1s"}}}
        self.gateway: Gateway = trial.gateway(send, scrape=scrape)
        self.application = trial.cleanup.enter_context(
            Application(f"http://127.0.0.1:{self.gateway.otlp}", programs["sdk"].path, folder / "application.log")
        )

    def backends(self) -> list[Process]:
        return [self.loki, self.tempo, self.pyroscope, self.prometheus]

    def page(self, _: str) -> tuple[bytes, str]:
        text = f"# HELP served_total Orders served.\n# TYPE served_total counter\nserved_total {self.served}\n"
        return text.encode(), "text/plain; version=0.0.4"

    def work(self) -> None:
        """Some orders and a profile, accepted by the gateway when this returns."""
        self.application.begin(ORDERS)
        self.finish()

    def finish(self) -> None:
        self.served = self.application.finish()
        self.gateway.ingest("checkout", form(pprof(1 << self.profiles)))
        self.profiles += 1

    def delivered(self) -> None:
        for name in ("loki/l", "otlp/t", "pyroscope/p"):
            wait_equal(f"waiting for {name}", partial(self.waiting, name), 0, 120)

    def waiting(self, name: str) -> int:
        """Records that wait. None of this application may go to quarantine."""
        _, quarantined, waiting = self.gateway.counts(name)
        if quarantined:
            raise Failed(f"{name} refused {quarantined} records: {self.gateway.quarantine()[0]['text']}")
        return waiting

    def check(self) -> None:
        """Every record of the application is in its backend, once."""
        self.delivered()
        wanted = Counter(f"order {n}" for n in range(self.served))
        wait_equal("lines in Loki", lambda: self.lines() == wanted, True)
        wait_equal("profiles in Pyroscope", self.found_profiles, set(range(self.profiles)))
        wait_equal("orders in Prometheus", lambda: self.last("orders_total"), self.served)
        wait_equal("orders in Prometheus, scraped", lambda: self.last("served_total"), self.served)
        self.check_traces()

    def found_profiles(self) -> set[int]:
        """Each has a bit of the sum. One that the gateway had sent in the last second before it was killed may count twice."""
        total = ticks(self.pyroscope, TENANT, "checkout")
        last = range(self.before_kill - 2, self.before_kill)
        twice = [0, *(1 << number for number in last), sum(1 << number for number in last)]
        total -= next((extra for extra in twice if total - extra == (1 << self.profiles) - 1), 0)
        return {number for number in range(total.bit_length()) if total >> number & 1}

    def lines(self) -> Counter[str]:
        streams = loki_streams(self.loki, TENANT, '{service_name="checkout"}')
        return Counter(value[1] for stream in streams for value in stream["values"])

    def last(self, name: str) -> float:
        """The newest value by the request of a graph."""
        query = {
            "query": f'max({name}{{job="checkout"}})',
            "start": now() / SECOND - 600,
            "end": now() / SECOND,
            "step": 1,
        }
        series = self.prometheus.fetch("/api/v1/query_range", query)["data"]["result"]
        return float(series[0]["values"][-1][1]) if series else -1

    def spans(self, trace: str, order: int) -> Counter[str]:
        """Without one repeat of those that were in flight when the gateway was killed."""
        found = spans_of(self.tempo, TENANT, trace)
        was_in_flight = order >= (self.before_kill - 2) * ORDERS
        return found - Counter(name for name, count in found.items() if was_in_flight and count == 2)

    def check_traces(self) -> None:
        streams = loki_streams(self.loki, TENANT, '{service_name="checkout"}')
        traces = {
            stream["stream"]["trace_id"]: int(value[1].split()[1]) for stream in streams for value in stream["values"]
        }
        expect("trace ids of the lines", len(traces), self.served)
        wanted = Counter({"POST /order": 1, "insert": 1})
        for trace, order in traces.items():
            wait_equal(f"spans of order {order}", partial(self.spans, trace, order), wanted)
        found = self.tempo.fetch("/api/search", {"q": '{ resource.service.name = "checkout" }', "limit": 5}, TENANT)
        expect("traces by search", len(found["traces"]), 5)


@scenario("all", needs=("loki", "tempo", "pyroscope", "prometheus", "sdk"))
def every_record_arrives_once_while_everything_is_killed(trial: Trial) -> None:
    world = World(trial)
    world.work()
    for server in world.backends():
        world.delivered()
        if server is world.tempo:
            wait_equal(
                "spans that only Tempo's memory holds", lambda: world.tempo.metric("tempo_ingester_live_traces"), 0.0
            )
        server.end()
        world.work()  # the gateway accepts while a backend is away
        server.start()
        world.work()
    world.application.begin(ORDERS)
    world.before_kill = world.profiles
    world.gateway.end()
    world.gateway.start().wait_ready()
    world.finish()
    for server in world.backends():
        server.wait_ready()
    world.check()
