"""Prometheus: samples that it refuses, and what happens to the rest of their request. Old and new versions answer differently."""

from harness import Json, Target, expect, wait_equal, wait_for
from records import HOUR, SECOND, gauges, now
from servers import Prometheus
from stage import Trial, scenario
from wire import blob, double, sint, text, uint, varint

DESTINATION = "remote_write/p"
WINDOW = {"tsdb": {"out_of_order_time_window": "30m"}}
PROTOBUF = "application/vnd.google.protobuf; proto=io.prometheus.client.MetricFamily; encoding=delimited"


class Shop:
    """A Prometheus of the scenario's own, and a gateway that sends to it."""

    def __init__(self, trial: Trial, storage: Json = None, more: Json = None, **sections: Json) -> None:
        self.server = trial.keep(Prometheus(trial.program.path, trial.folder / "prometheus", storage=storage)).start().wait_ready()
        send = {"remote_write": {"p": {"url": self.server.push_url(), **(more or {})}}}
        self.gateway = trial.gateway(send, **sections)

    def send(self, *values: tuple[str, float, int]) -> None:
        self.gateway.accept("metrics", gauges("web", values))

    def samples(self, name: str) -> list[float]:
        """Values of the last hours in the order of their time, as the table view of Grafana reads them."""
        query = {"query": f"{name}[5h]", "time": now() / SECOND + 3 * 3600}
        series = self.server.fetch("/api/v1/query", query)["data"]["result"]
        return [float(value) for one in series for _, value in one["values"]]

    def wait_samples(self, name: str, wanted: list[float]) -> None:
        wait_equal(f"samples of {name}", lambda: self.samples(name), wanted)


@scenario("prometheus", short=True)
def a_scraped_target_and_otlp_metrics_are_found(trial: Trial) -> None:
    page = b"# HELP orders_total Orders.\n# TYPE orders_total counter\norders_total 7\n"
    with Target(lambda _: (page, "text/plain; version=0.0.4")) as target:
        shop = Shop(trial, scrape={"static": {"shop": {"targets": [target.address], "interval": "1s"}}})
        shop.send(("queue_length", 3.0, now()))
        shop.wait_samples("queue_length", [3.0])
        wait_for("three scrapes", lambda: len(shop.samples('orders_total{job="shop"}')) >= 3)
        expect("up", set(shop.samples('up{job="shop"}')), {1.0})


@scenario("prometheus")
def a_sample_that_is_too_old_delays_no_other(trial: Trial) -> None:
    """Prometheus before 2.50 answers 500 to it where it has a window for late samples, and keeps nothing of the request."""
    old = f"# TYPE old gauge\nold 1 {(now() - 3 * HOUR) // 1_000_000}\n# TYPE good gauge\ngood 1\n".encode()
    with Target(lambda _: (old, "text/plain; version=0.0.4")) as target:
        shop = Shop(trial, WINDOW, scrape={"static": {"shop": {"targets": [target.address], "interval": "1s"}}})
        shop.send(("a", 1.0, now()), ("b", 2.0, now() - 3 * HOUR), ("c", 3.0, now()))
        shop.wait_samples("a", [1.0])
        shop.wait_samples("c", [3.0])
        wait_for("ten scrapes of the other target", lambda: len(shop.samples("good")) >= 10)
        shop.send(("last", 4.0, now()))
        shop.wait_samples("last", [4.0])
        wait_for("the old ones are in quarantine", lambda: shop.gateway.counts(DESTINATION)[1] >= 2)


@scenario("prometheus")
def a_late_sample_is_left_to_the_receiver(trial: Trial) -> None:
    shop = Shop(trial, WINDOW)
    shop.send(("late", 2.0, now()))
    shop.wait_samples("late", [2.0])
    shop.send(("late", 1.0, now() - 60 * SECOND))
    shop.wait_samples("late", [1.0, 2.0])


@scenario("prometheus")
def a_sample_of_the_future_does_not_close_the_receiver(trial: Trial) -> None:
    """Prometheus 2 takes it, and refuses what is of now from then on."""
    shop = Shop(trial)
    shop.send(("future", 1.0, now() + 2 * HOUR))
    for n in range(3):
        shop.send(("present", float(n), now()))
        shop.wait_samples("present", [float(i) for i in range(n + 1)])
    expect("samples of the future", shop.samples("future"), [])


@scenario("prometheus")
def a_series_that_is_always_refused_costs_little(trial: Trial) -> None:
    series = "".join(f'stock{{item="{n}"}} 1\n' for n in range(1_000))

    def page(_: str) -> tuple[bytes, str]:
        old = f"old 1 {(now() - 3 * HOUR) // 1_000_000}"
        return f"# TYPE stock gauge\n{series}# TYPE old gauge\n{old}\n".encode(), "text/plain; version=0.0.4"

    refused = ("prometheus_http_requests_total", 'code="400"', "/api/v1/write")
    with Target(page) as target:
        shop = Shop(trial, scrape={"static": {"shop": {"targets": [target.address], "interval": "1s"}}})
        wait_for("three scrapes", lambda: len(shop.samples('stock{item="7"}')) >= 3)
        before, scrapes = shop.server.metric(*refused), len(shop.samples('stock{item="7"}'))
        wait_for("ten more", lambda: len(shop.samples('stock{item="7"}')) >= scrapes + 10)
        each = (shop.server.metric(*refused) - before) / 10
        expect(f"at most two refused requests for each scrape ({each})", each <= 2, True)
        expect("entries in quarantine are few", len(shop.gateway.quarantine()) <= 5, True)


def histogram_page() -> bytes:
    """A native histogram with an exemplar, in the protobuf form that Prometheus requests."""
    exemplar = blob(1, text(1, "trace_id") + text(2, "ab")) + double(2, 0.1) + blob(3, uint(1, now() // SECOND))
    buckets = blob(12, sint(1, 0) + uint(2, 1)) + sint(13, 1)
    native = uint(1, 1) + double(2, 0.1) + sint(5, 0) + double(6, 1e-9) + uint(7, 0) + buckets + blob(16, exemplar)
    family = text(1, "lat_seconds") + uint(3, 4) + blob(4, blob(7, native))
    plain = text(1, "plain") + uint(3, 1) + blob(4, blob(2, double(1, 1.0)))
    return b"".join(varint(len(message)) + message for message in (family, plain))


@scenario("prometheus", since=(3, 0))
def histograms_that_are_left_out_leave_no_exemplars(trial: Trial) -> None:
    """By protocol 2 Prometheus refuses a series that has exemplars alone."""
    with Target(lambda _: (histogram_page(), PROTOBUF)) as target:
        scrape = {"static": {"shop": {"targets": [target.address], "interval": "1s"}}}
        shop = Shop(trial, more={"protocol": 2, "native_histograms": False}, scrape=scrape)
        wait_for("five scrapes", lambda: len(shop.samples("plain")) >= 5)
        expect("refused requests", shop.server.metric("prometheus_http_requests_total", 'code="400"', "/api/v1/write"), 0.0)
        expect("quarantine", shop.gateway.quarantine(), [])
