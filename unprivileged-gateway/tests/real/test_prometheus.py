"""Scenarios for the samples that Prometheus rejects, and for the rest of their request. Versions differ in this."""

import signal
import threading

from testkit.checks import expect, expect_equal, wait_equal, wait_for
from testkit.messages import MetricFamily, encode_with_length, to_labels
from testkit.net import HttpServer, Json, Request, Response, free_port
from testkit.programs import Gateway, Prometheus

from .records import HOUR, SECOND, accept, gauges, now
from .servers import VictoriaMetrics
from .stage import Trial, scenario

DESTINATION = "remote_write/p"
WINDOW = {"tsdb": {"out_of_order_time_window": "30m"}}
PROTOBUF = "application/vnd.google.protobuf; proto=io.prometheus.client.MetricFamily; encoding=delimited"
LEVELS = list(range(20))


def job(name: str, target: HttpServer) -> Json:
    return {"static": {name: {"targets": [target.address], "interval": "1s"}}}


class Shop:
    """The scenario's own Prometheus, and a gateway that sends to it."""

    def __init__(self, trial: Trial, storage: Json = None, more: Json = None, **sections: Json) -> None:
        self.server = Prometheus(trial.program.path, trial.directory / "prometheus", config={"storage": storage or {}})
        trial.keep(self.server).start().wait_ready()
        send = {"remote_write": {"p": {"url": self.server.push_url(), **(more or {})}}}
        self.gateway = trial.gateway(send, **sections)

    def send(self, *values: tuple[str, float, int]) -> None:
        accept(self.gateway, "metrics", gauges("web", values))

    def samples(self, name: str) -> list[float]:
        return self.server.samples(name)

    def wait_samples(self, name: str, expected: list[float]) -> None:
        wait_equal(f"samples of {name}", lambda: self.samples(name), expected)


@scenario("prometheus", short=True)
def test_a_scraped_target_and_otlp_metrics_are_found(trial: Trial) -> None:
    page = b"# HELP orders_total Orders.\n# TYPE orders_total counter\norders_total 7\n"
    with HttpServer(lambda _: Response(200, page)) as target:
        shop = Shop(trial, scrape=job("shop", target))
        shop.send(("queue_length", 3.0, now()))
        shop.wait_samples("queue_length", [3.0])
        wait_for("three scrapes", lambda: len(shop.samples('orders_total{job="shop"}')) >= 3)
        expect_equal("up", set(shop.samples('up{job="shop"}')), {1.0})


@scenario("prometheus")
def test_a_sample_that_is_too_old_delays_no_other(trial: Trial) -> None:
    """With an out-of-order window, Prometheus before 2.50 returns 500 and stores nothing of the request."""
    old = f"# TYPE old gauge\nold 1 {(now() - 3 * HOUR) // 1_000_000}\n# TYPE good gauge\ngood 1\n".encode()
    with HttpServer(lambda _: Response(200, old)) as target:
        shop = Shop(trial, WINDOW, scrape=job("shop", target))
        shop.send(("a", 1.0, now()), ("b", 2.0, now() - 3 * HOUR), ("c", 3.0, now()))
        shop.wait_samples("a", [1.0])
        shop.wait_samples("c", [3.0])
        wait_for("ten scrapes of the other target", lambda: len(shop.samples("good")) >= 10)
        shop.send(("last", 4.0, now()))
        shop.wait_samples("last", [4.0])
        wait_for("the old samples to be quarantined", lambda: shop.gateway.counts(DESTINATION)[1] >= 2)


@scenario("prometheus")
def test_a_late_sample_is_left_to_the_receiver(trial: Trial) -> None:
    shop = Shop(trial, WINDOW)
    shop.send(("late", 2.0, now()))
    shop.wait_samples("late", [2.0])
    shop.send(("late", 1.0, now() - 60 * SECOND))
    shop.wait_samples("late", [1.0, 2.0])


@scenario("prometheus")
def test_a_future_sample_does_not_block_current_samples(trial: Trial) -> None:
    """Prometheus 2 would accept the sample, and then reject all current ones."""
    shop = Shop(trial)
    shop.send(("future", 1.0, now() + 2 * HOUR))
    for n in range(3):
        shop.send(("present", float(n), now()))
        shop.wait_samples("present", [float(i) for i in range(n + 1)])
    expect_equal("future samples", shop.samples("future"), [])


@scenario("prometheus")
def test_a_series_that_is_always_refused_costs_little(trial: Trial) -> None:
    series = "".join(f'stock{{item="{n}"}} 1\n' for n in range(1_000))

    def page(_: Request) -> Response:
        old = f"old 1 {(now() - 3 * HOUR) // 1_000_000}"
        return Response(200, f"# TYPE stock gauge\n{series}# TYPE old gauge\n{old}\n".encode())

    refused = ("prometheus_http_requests_total", 'code="400"', "/api/v1/write")
    with HttpServer(page) as target:
        shop = Shop(trial, scrape=job("shop", target))
        wait_for("three scrapes", lambda: len(shop.samples('stock{item="7"}')) >= 3)
        before, scrapes = shop.server.metric(*refused), len(shop.samples('stock{item="7"}'))
        wait_for("ten more scrapes", lambda: len(shop.samples('stock{item="7"}')) >= scrapes + 10)
        each = (shop.server.metric(*refused) - before) / 10
        expect(each <= 2, f"{each} requests were refused per scrape; the maximum is 2")
        wait_for("the rejected samples in quarantine", lambda: shop.gateway.counts(DESTINATION)[1] >= scrapes + 10)
        status = shop.gateway.destination(DESTINATION)
        expect_equal("dropped samples", status["dropped"], 0)
        pages = len(shop.samples("up"))
        expect(status["quarantined"] <= pages + 1, f"more than one sample per scrape was quarantined: {status}")


def histogram_page() -> bytes:
    """Returns a native histogram with an exemplar, in the protobuf format that Prometheus scrapes."""
    exemplar = {"label": to_labels({"trace_id": "ab"}), "value": 0.1, "timestamp": {"seconds": now() // SECOND}}
    native: Json = {"sample_count": 1, "sample_sum": 0.1, "schema": 0, "zero_threshold": 1e-9, "zero_count": 0}
    native |= {"positive_span": [{"offset": 0, "length": 1}], "positive_delta": 1, "exemplars": [exemplar]}
    families = [
        {"name": "lat_seconds", "type": MetricFamily.HISTOGRAM, "metric": [{"histogram": native}]},
        {"name": "plain", "type": MetricFamily.GAUGE, "metric": [{"gauge": {"value": 1}}]},
    ]
    return b"".join(encode_with_length(MetricFamily, **family) for family in families)


@scenario("prometheus", since=(3, 0))
def test_omitted_histograms_leave_no_exemplars(trial: Trial) -> None:
    """With protocol 2, Prometheus rejects a series that has only exemplars."""
    with HttpServer(lambda _: Response(200, histogram_page(), PROTOBUF)) as target:
        shop = Shop(trial, more={"protocol": 2, "native_histograms": False}, scrape=job("shop", target))
        wait_for("five scrapes", lambda: len(shop.samples("plain")) >= 5)
        expect_equal(
            "refused requests", shop.server.metric("prometheus_http_requests_total", 'code="400"', "/api/v1/write"), 0.0
        )
        expect_equal("quarantine", shop.gateway.quarantine(), [])


@scenario("prometheus", short=True)
def test_a_backlog_behind_newer_samples_is_replayed(trial: Trial) -> None:
    backlog_behind_newer_samples(trial, restart=False)


@scenario("prometheus")
def test_a_backlog_behind_newer_samples_is_replayed_after_a_restart(trial: Trial) -> None:
    """The gateway cannot know whether it sent these samples before, and must not assume that it did."""
    backlog_behind_newer_samples(trial, restart=True)


def backlog_behind_newer_samples(trial: Trial, restart: bool) -> None:
    """After scaling during an outage, one replica has a backlog for a target and another has sent newer samples."""
    items, scrapes, newer = 50, 10, 1_000
    # Each scrape consumes one value. An empty page proves that the scrape before it is complete.
    values = list(range(scrapes))
    exhausted = threading.Event()
    other_scrapes = 0

    def page(_: Request) -> Response:
        if not values:
            exhausted.set()
            return Response(200, b"")
        value = values.pop(0)
        return Response(200, "".join(f'stock{{item="{item}"}} {value}\n' for item in range(items)).encode())

    def other_page(_: Request) -> Response:
        nonlocal other_scrapes
        other_scrapes += 1
        return Response(200, b"fresh 1\n")

    def send() -> Json:
        return {"remote_write": {"p": {"url": server.push_url()}}}

    server = trial.keep(Prometheus(trial.program.path, trial.directory / "prometheus"))
    with HttpServer(page) as moving, HttpServer(other_page) as staying:
        behind = trial.gateway(send(), scrape=job("shop", moving))
        wait_for("all scrapes during the outage", exhausted.is_set)
        behind.config["scrape"] = job("other", staying)
        behind.reload()
        # The removed target's series are marked as stale, which must not collide with the second replica's scrape.
        wait_for("three scrapes of the other target", lambda: other_scrapes >= 3)

        # Prometheus starts on another port, so that the second replica reaches it first.
        port, server.port = server.port, free_port()
        server.start().wait_ready()
        values.append(newer)
        ahead = trial.gateway(send(), scrape=job("shop", moving))
        wait_equal("the newer samples", lambda: server.samples("stock"), [newer] * items)
        ahead.stop(signal.SIGTERM)
        server.stop(signal.SIGTERM)

        if restart:
            behind.stop(signal.SIGTERM)
            behind.start().wait_ready()
        server.port = port
        server.start().wait_ready()
        wait_for("samples of the other target", lambda: len(server.samples("fresh")) >= 3)
        wait_equal("the backlog to drain", lambda: behind.counts(DESTINATION)[2], 0)
        status = behind.destination(DESTINATION)
        expect_equal("dropped samples", status["dropped"], 0)
        expect_equal("stored samples", server.samples("stock"), [newer] * items)
        expect(status["quarantined"] >= items * scrapes, f"not all older samples were quarantined: {status}")

        server.stop(signal.SIGTERM)
        server.config = {"storage": WINDOW}
        server.start().wait_ready()
        replay = behind.command("wal", "quarantine", "replay")
        expect_equal(f"the exit code of the replay ({replay.stdout}{replay.stderr})", replay.returncode, 0)
        expect_equal("samples after the replay", server.samples("stock"), [*range(scrapes), newer] * items)
        print(f"{status['quarantined']} samples were quarantined and replayed")


def only_protocol(number: int) -> tuple[str, ...]:
    """Returns the flag that limits Prometheus 3 to one version of remote write."""
    message = "io.prometheus.write.v2.Request" if number == 2 else "prometheus.WriteRequest"
    return (f"--web.remote-write-receiver.accepted-protobuf-messages={message}",)


@scenario("prometheus", since=(3, 0))
def test_samples_arrive_by_protocol_2(trial: Trial) -> None:
    server = trial.keep(Prometheus(trial.program.path, trial.directory / "prometheus", *only_protocol(2)))
    server.start().wait_ready()
    gateway = trial.gateway({"remote_write": {"p": {"url": server.push_url(), "protocol": 2}}})
    check = gateway.command("check")
    expect_equal(f"the exit code of `check` ({check.stdout}{check.stderr})", check.returncode, 0)
    send_series(gateway)
    wait_equal("samples", lambda: server.samples("level"), LEVELS)
    wait_equal("the sent, quarantined and waiting records", lambda: gateway.counts(DESTINATION), (len(LEVELS), 0, 0))


def send_series(gateway: Gateway) -> None:
    begin = now() - len(LEVELS) * SECOND
    for value in LEVELS:
        accept(gateway, "metrics", gauges("web", [("level", value, begin + value * SECOND)]))


@scenario("prometheus", "victoriametrics")
def test_protocol_2_to_a_receiver_of_protocol_1_loses_nothing(trial: Trial) -> None:
    """Prometheus 3 returns 415. Prometheus 2 and VictoriaMetrics return 204 and store nothing."""
    path, directory = trial.program.path, trial.directory / "receiver"
    is_prometheus = trial.program.server == "prometheus"
    flags = () if trial.program.version.startswith("2.") else only_protocol(1)
    server = Prometheus(path, directory, *flags) if is_prometheus else VictoriaMetrics(path, directory)
    trial.keep(server).start().wait_ready()
    settings = {"url": server.url("/api/v1/write"), "protocol": 2}
    gateway = trial.gateway({"remote_write": {"p": settings}})
    send_series(gateway)

    def names_the_cause() -> bool:
        error = gateway.destination(DESTINATION)["last_error"]
        return error is not None and any(word in error["text"] for word in ("protocol", "HTTP 415"))

    wait_for("the status to name the cause", names_the_cause)
    expect_equal("the sent, quarantined and waiting records", gateway.counts(DESTINATION), (0, 0, len(LEVELS)))
    settings["protocol"] = 1
    gateway.reload()
    wait_equal("samples", lambda: server.samples("level"), LEVELS)
    wait_equal("the sent, quarantined and waiting records", lambda: gateway.counts(DESTINATION), (len(LEVELS), 0, 0))
