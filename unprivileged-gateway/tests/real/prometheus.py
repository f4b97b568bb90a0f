"""Prometheus: samples that it refuses, and what happens to the rest of their request. Old and new versions answer differently."""

import signal
import threading

from harness import Gateway, Json, Target, expect, free_port, wait_equal, wait_for
from records import HOUR, SECOND, gauges, now
from servers import Prometheus, VictoriaMetrics
from stage import Trial, scenario
from wire import blob, double, sint, text, uint, varint

DESTINATION = "remote_write/p"
WINDOW = {"tsdb": {"out_of_order_time_window": "30m"}}
PROTOBUF = "application/vnd.google.protobuf; proto=io.prometheus.client.MetricFamily; encoding=delimited"
TEXT = "text/plain; version=0.0.4"
# The values that `send_series` sends.
SERIES = list(range(20))


class Shop:
    """A Prometheus of the scenario's own, and a gateway that sends to it."""

    def __init__(self, trial: Trial, storage: Json = None, more: Json = None, **sections: Json) -> None:
        self.server = (
            trial.keep(Prometheus(trial.program.path, trial.folder / "prometheus", storage=storage))
            .start()
            .wait_ready()
        )
        send = {"remote_write": {"p": {"url": self.server.push_url(), **(more or {})}}}
        self.gateway = trial.gateway(send, **sections)

    def send(self, *values: tuple[str, float, int]) -> None:
        self.gateway.accept("metrics", gauges("web", values))

    def samples(self, name: str) -> list[float]:
        return self.server.samples(name)

    def wait_samples(self, name: str, wanted: list[float]) -> None:
        wait_equal(f"samples of {name}", lambda: self.samples(name), wanted)


@scenario("prometheus", short=True)
def a_scraped_target_and_otlp_metrics_are_found(trial: Trial) -> None:
    page = b"# HELP orders_total Orders.\n# TYPE orders_total counter\norders_total 7\n"
    with Target(lambda _: (page, TEXT)) as target:
        shop = Shop(trial, scrape={"static": {"shop": {"targets": [target.address], "interval": "1s"}}})
        shop.send(("queue_length", 3.0, now()))
        shop.wait_samples("queue_length", [3.0])
        wait_for("three scrapes", lambda: len(shop.samples('orders_total{job="shop"}')) >= 3)
        expect("up", set(shop.samples('up{job="shop"}')), {1.0})


@scenario("prometheus")
def a_sample_that_is_too_old_delays_no_other(trial: Trial) -> None:
    """Prometheus before 2.50 answers 500 to it where it has a window for late samples, and keeps nothing of the request."""
    old = f"# TYPE old gauge\nold 1 {(now() - 3 * HOUR) // 1_000_000}\n# TYPE good gauge\ngood 1\n".encode()
    with Target(lambda _: (old, TEXT)) as target:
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
        return f"# TYPE stock gauge\n{series}# TYPE old gauge\n{old}\n".encode(), TEXT

    refused = ("prometheus_http_requests_total", 'code="400"', "/api/v1/write")
    with Target(page) as target:
        shop = Shop(trial, scrape={"static": {"shop": {"targets": [target.address], "interval": "1s"}}})
        wait_for("three scrapes", lambda: len(shop.samples('stock{item="7"}')) >= 3)
        before, scrapes = shop.server.metric(*refused), len(shop.samples('stock{item="7"}'))
        wait_for("ten more", lambda: len(shop.samples('stock{item="7"}')) >= scrapes + 10)
        each = (shop.server.metric(*refused) - before) / 10
        expect(f"at most two refused requests for each scrape ({each})", each <= 2, True)
        wait_for("each refused sample is in quarantine", lambda: shop.gateway.counts(DESTINATION)[1] >= scrapes + 10)
        status = shop.gateway.destination(DESTINATION)
        expect("dropped samples", status["dropped"], 0)
        pages = len(shop.samples("up"))
        expect(f"at most one for each of {pages} scrapes ({status})", status["quarantined"] <= pages + 1, True)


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
        expect(
            "refused requests", shop.server.metric("prometheus_http_requests_total", 'code="400"', "/api/v1/write"), 0.0
        )
        expect("quarantine", shop.gateway.quarantine(), [])


@scenario("prometheus", short=True)
def a_backlog_behind_newer_samples_is_replayed(trial: Trial) -> None:
    backlog_behind_newer_samples(trial, restart=False)


@scenario("prometheus")
def a_backlog_behind_newer_samples_is_replayed_after_a_restart(trial: Trial) -> None:
    """The gateway cannot know whether it sent these samples before, and must not assume that it did."""
    backlog_behind_newer_samples(trial, restart=True)


def backlog_behind_newer_samples(trial: Trial, restart: bool) -> None:
    """As after scaling during an outage: one replica has a target's backlog, and another has written newer samples."""
    items, scrapes, newer = 50, 10, 1_000
    # Each scrape consumes one value. An empty page proves that the scrape before it is complete.
    values = list(range(scrapes))
    exhausted = threading.Event()
    other_scrapes = 0

    def page(_: str) -> tuple[bytes, str]:
        if not values:
            exhausted.set()
            return b"", TEXT
        value = values.pop(0)
        return "".join(f'stock{{item="{item}"}} {value}\n' for item in range(items)).encode(), TEXT

    def other_page(_: str) -> tuple[bytes, str]:
        nonlocal other_scrapes
        other_scrapes += 1
        return b"fresh 1\n", TEXT

    def job(name: str, target: Target) -> Json:
        return {"static": {name: {"targets": [target.address], "interval": "1s"}}}

    def send() -> Json:
        return {"remote_write": {"p": {"url": server.push_url()}}}

    server = trial.keep(Prometheus(trial.program.path, trial.folder / "prometheus"))
    with Target(page) as moving, Target(other_page) as staying:
        behind = trial.gateway(send(), scrape=job("shop", moving))
        wait_for("all scrapes during the outage", exhausted.is_set)
        behind.config["scrape"] = job("other", staying)
        behind.reload()
        # The removed target's series are marked as stale, which must not collide with the second replica's scrape.
        wait_for("three scrapes of the other target", lambda: other_scrapes >= 3)

        # On another port, so that the second replica reaches Prometheus first.
        port, server.port = server.port, free_port()
        server.start().wait_ready()
        values.append(newer)
        ahead = trial.gateway(send(), scrape=job("shop", moving))
        wait_equal("the newer samples", lambda: server.samples("stock"), [newer] * items)
        ahead.end(signal.SIGTERM)
        server.end(signal.SIGTERM)

        if restart:
            behind.end(signal.SIGTERM)
            behind.start().wait_ready()
        server.port = port
        server.start().wait_ready()
        wait_for("samples of the other target", lambda: len(server.samples("fresh")) >= 3)
        wait_equal("the backlog", lambda: behind.counts(DESTINATION)[2], 0)
        status = behind.destination(DESTINATION)
        expect("dropped samples", status["dropped"], 0)
        expect("stored samples", server.samples("stock"), [newer] * items)
        expect(f"all of them are in quarantine ({status})", status["quarantined"] >= items * scrapes, True)

        server.end(signal.SIGTERM)
        server.storage = WINDOW
        server.start().wait_ready()
        replay = behind.command("wal", "quarantine", "replay")
        expect(f"the exit code of the replay ({replay.stdout}{replay.stderr})", replay.returncode, 0)
        expect("samples after the replay", server.samples("stock"), [*range(scrapes), newer] * items)
        trial.figures.append(f"{status['quarantined']} samples were quarantined and replayed")


def only_protocol(number: int) -> tuple[str, ...]:
    """The flag that limits Prometheus 3 to one version of remote write."""
    message = "io.prometheus.write.v2.Request" if number == 2 else "prometheus.WriteRequest"
    return (f"--web.remote-write-receiver.accepted-protobuf-messages={message}",)


@scenario("prometheus", since=(3, 0))
def samples_arrive_by_protocol_2(trial: Trial) -> None:
    server = trial.keep(Prometheus(trial.program.path, trial.folder / "prometheus", only_protocol(2)))
    server.start().wait_ready()
    gateway = trial.gateway({"remote_write": {"p": {"url": server.push_url(), "protocol": 2}}})
    check = gateway.command("check")
    expect(f"the exit code of `check` ({check.stdout}{check.stderr})", check.returncode, 0)
    send_series(gateway)
    wait_equal("samples", lambda: server.samples("level"), SERIES)
    wait_equal("sent, quarantined, waiting", lambda: gateway.counts(DESTINATION), (len(SERIES), 0, 0))


def send_series(gateway: Gateway) -> None:
    begin = now() - len(SERIES) * SECOND
    for value in SERIES:
        gateway.accept("metrics", gauges("web", [("level", value, begin + value * SECOND)]))


@scenario("prometheus")
@scenario("victoriametrics")
def protocol_2_to_a_receiver_of_protocol_1_loses_nothing(trial: Trial) -> None:
    """Prometheus 3 answers 415. Prometheus 2 and VictoriaMetrics answer 204 and store nothing."""
    path, folder = trial.program.path, trial.folder / "receiver"
    flags = () if trial.program.version.startswith("2.") else only_protocol(1)
    server = Prometheus(path, folder, flags) if trial.program.server == "prometheus" else VictoriaMetrics(path, folder)
    trial.keep(server).start().wait_ready()
    settings = {"url": f"http://127.0.0.1:{server.port}/api/v1/write", "protocol": 2}
    gateway = trial.gateway({"remote_write": {"p": settings}})
    send_series(gateway)

    def names_the_cause() -> bool:
        error = gateway.destination(DESTINATION)["last_error"]
        return error is not None and any(word in error["text"] for word in ("protocol", "HTTP 415"))

    wait_for("the status names the cause", names_the_cause)
    expect("sent, quarantined, waiting", gateway.counts(DESTINATION), (0, 0, len(SERIES)))
    settings["protocol"] = 1
    gateway.reload()
    wait_equal("samples", lambda: server.samples("level"), SERIES)
    wait_equal("sent, quarantined, waiting", lambda: gateway.counts(DESTINATION), (len(SERIES), 0, 0))
