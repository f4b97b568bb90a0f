"""Loki: names, sizes and limits that it refuses, and the rest of a push that it refuses with them."""

from collections import Counter

from harness import Json, call, expect, wait_equal, wait_for
from records import HOUR, Line, logs, now
from servers import Loki
from stage import Trial, scenario

DESTINATION = "loki/l"
# A stream that sends more than this is limited.
BUSY = {"per_stream_rate_limit": "100KB", "per_stream_rate_limit_burst": "300KB"}
# Characters of a line that are compared.
SHOWN = 100


def query(loki: Loki, tenant: str, selector: str) -> list[Json]:
    """Streams of the last hours as Grafana reads them."""
    time = {"start": now() - 4 * HOUR, "end": now() + 2 * HOUR, "limit": 100_000, "direction": "backward"}
    found: list[Json] = loki.fetch("/loki/api/v1/query_range", {"query": selector, **time}, tenant)["data"]["result"]
    return found


class Shop:
    """A tenant of the shared Loki with limits of its own, and a gateway that sends to it."""

    def __init__(self, trial: Trial, more: Json = None, **limits: Json) -> None:
        self.tenant = trial.name
        self.loki = trial.stage.server(Loki, trial.program)
        if limits:
            self.loki.limit(self.tenant, **limits)
        send = {"loki": {"l": {"url": self.loki.push_url(), "tenant": self.tenant, **(more or {})}}}
        self.gateway = trial.gateway(send)

    def send(self, service: str, lines: list[Line]) -> None:
        self.gateway.accept("logs", logs(service, lines))

    def streams(self, service: str) -> list[Json]:
        """Of a long line its first characters: an answer of Loki with more than 4 MiB fails."""
        return query(
            self.loki, self.tenant, f'{{service_name="{service}"}} | line_format `{{{{ trunc {SHOWN} __line__ }}}}`'
        )

    def lines(self, service: str) -> Counter[str]:
        """Each line and how often it is there."""
        return Counter(value[1] for stream in self.streams(service) for value in stream["values"])

    def wait_lines(self, service: str, wanted: list[Line], seconds: float = 60) -> None:
        """Each once."""
        once = Counter(line.body[:SHOWN] for line in wanted)

        def missing_and_repeated() -> tuple[int, int]:
            found = self.lines(service)
            return (once - found).total(), (found - once).total()

        wait_equal(f"missing and repeated lines of {service}", missing_and_repeated, (0, 0), seconds)

    def settled(self, sent: int, quarantined: int = 0) -> None:
        wait_equal("sent, quarantined, waiting", lambda: self.gateway.counts(DESTINATION), (sent, quarantined, 0))
        wait_for("the status is idle", lambda: self.gateway.destination(DESTINATION)["state"] == "idle")


@scenario("loki", short=True)
def lines_labels_and_metadata_are_found(trial: Trial) -> None:
    shop = Shop(trial)
    lines = [Line(f"order {n}", attributes={"user.id": f"u{n}"}, trace_id=bytes([n + 1] * 16)) for n in range(50)]
    shop.send("web", lines)
    shop.wait_lines("web", lines)
    found = query(shop.loki, shop.tenant, '{service_name="web"} | user_id="u7"')
    expect("lines with the attribute", [value[1] for stream in found for value in stream["values"]], ["order 7"])
    expect(
        "its trace id and level",
        (found[0]["stream"]["trace_id"], found[0]["stream"]["detected_level"]),
        ("08" * 16, "info"),
    )
    shop.settled(50)


@scenario("loki")
def attributes_without_ascii_letters_are_delivered(trial: Trial) -> None:
    """Loki answers 500 to a name of which its own rule leaves only underscores."""
    shop = Shop(trial)
    odd = [
        Line(f"name {name!r}", attributes={name: "kept"})
        for name in ("é", "日本", "ключ", "_", "__", "-", "", "user.имя")
    ]
    shop.send("odd", odd)
    shop.send("other", [Line("behind it")])
    shop.wait_lines("other", [Line("behind it")])
    shop.wait_lines("odd", odd)
    kept = sum(len(stream["values"]) for stream in shop.streams("odd") if "kept" in stream["stream"].values())
    expect("lines whose attribute is there under some name", kept, len(odd))
    shop.settled(len(odd) + 1)


@scenario("loki")
def one_request_larger_than_lokis_inner_limit_is_delivered(trial: Trial) -> None:
    """Between its own parts Loki passes at most 4 MiB."""
    shop = Shop(trial)
    lines = [Line(f"{n:05} {'x' * 994}") for n in range(9_000)]
    shop.send("large", lines)
    shop.wait_lines("large", lines)
    shop.settled(9_000)


@scenario("loki")
def a_limited_stream_loses_nothing_and_delays_no_other(trial: Trial) -> None:
    """Loki answers 204 although it dropped lines, where the last stream of the push was not limited."""
    shop = Shop(trial, **BUSY, shard_streams={"enabled": False})
    limited_stream(shop)


@scenario("loki")
def a_limited_stream_that_loki_divides_loses_nothing(trial: Trial) -> None:
    limited_stream(Shop(trial, **BUSY))


def limited_stream(shop: Shop) -> None:
    busy = [Line(f"{n:05} {'x' * 194}") for n in range(6_000)]
    quiet = [Line(f"quiet {n}") for n in range(120)]
    for n in range(12):
        shop.send("busy", busy[n * 500 : n * 500 + 500])
        shop.send("quiet", quiet[n * 10 : n * 10 + 10])
    shop.wait_lines("quiet", quiet, 20)
    shop.wait_lines("busy", busy, 120)
    shop.settled(6_120)


@scenario("loki")
def one_request_above_the_burst_of_a_tenant_is_delivered(trial: Trial) -> None:
    shop = Shop(trial, ingestion_rate_mb=0.5, ingestion_burst_size_mb=1)
    lines = [Line(f"{n:05} {'x' * 994}") for n in range(2_500)]
    shop.send("burst", lines)
    shop.send("other", [Line("behind it")])
    shop.wait_lines("burst", lines, 90)
    shop.wait_lines("other", [Line("behind it")])
    shop.settled(2_501)


@scenario("loki")
def a_loki_without_structured_metadata_gets_the_lines(trial: Trial) -> None:
    shop = Shop(trial, allow_structured_metadata=False)
    lines = [Line(f"order {n}", attributes={"user.id": "7"}) for n in range(40)]
    shop.send("web", lines)
    shop.wait_lines("web", lines)
    shop.settled(40)


@scenario("loki")
def a_loki_that_blocks_a_tenant_is_not_taken_for_one_that_stores(trial: Trial) -> None:
    """Its default answer is HTTP 260, a success to most clients. The lines wait until the block ends."""
    shop = Shop(trial, block_ingestion_until="2060-01-01T00:00:00Z")
    lines = [Line(f"order {n}") for n in range(7)]
    shop.send("web", lines)
    wait_for("Loki has discarded them", lambda: shop.loki.metric("loki_discarded_samples_total", shop.tenant) >= 7)
    wait_for("the status says why", lambda: "blocked" in str(shop.gateway.destination(DESTINATION)))
    expect("sent, quarantined, waiting", shop.gateway.counts(DESTINATION), (0, 0, 7))
    shop.loki.limit(shop.tenant, block_ingestion_until="2020-01-01T00:00:00Z")
    shop.wait_lines("web", lines)
    shop.settled(7)


@scenario("loki")
def only_the_line_that_breaks_a_limit_is_quarantined(trial: Trial) -> None:
    shop = Shop(trial, reject_old_samples_max_age="24h")
    good = [Line(f"order {n}") for n in range(10)]
    shop.send("old", [*good, Line("too old", at=now() - 30 * HOUR)])
    shop.send("new", [*good, Line("too new", at=now() + HOUR)])
    shop.send("behind", [Line("newest")])
    shop.wait_lines("behind", [Line("newest")])
    # Loki's queries do not look for lines of more than three hours in what it has not stored yet.
    shop.send("behind", [*good, Line("too far behind", at=now() - 2 * HOUR)])
    # Loki takes the last one beside the stream that it is too late for.
    for service, more in (("old", []), ("new", []), ("behind", [Line("newest"), Line("too far behind")])):
        shop.wait_lines(service, good + more)
    shop.settled(32, 2)


@scenario("loki")
def a_line_is_delivered_from_quarantine_once_loki_takes_it(trial: Trial) -> None:
    shop = Shop(trial, max_line_size="1KB")
    lines = [*(Line(f"order {n}") for n in range(10)), Line("x" * 2_000)]
    shop.send("long", lines)
    shop.wait_lines("long", lines[:10])
    shop.settled(10, 1)
    shop.loki.limit(shop.tenant, max_line_size="1MB")
    answer = call(shop.gateway.http, "/api/v1/wal/quarantine/replay", b"")
    expect(f"the answer ({answer.text()[:200]})", answer.status, 200)
    shop.wait_lines("long", lines)


@scenario("loki")
def otlp_records_beside_one_with_a_broken_id_are_delivered(trial: Trial) -> None:
    """By Loki's own OTLP endpoint, which refuses a whole request for one id of a wrong length."""
    loki = trial.stage.server(Loki, trial.program)
    url = f"http://127.0.0.1:{loki.port}/otlp"
    otlp = {"endpoint": url, "protocol": "http", "signals": ["logs"], "headers": {"X-Scope-OrgID": trial.name}}
    gateway = trial.gateway({"otlp": {"l": otlp}})
    broken = [
        Line("8 bytes", trace_id=b"8 bytes!"),
        Line("20 bytes", trace_id=b"x" * 20),
        Line("4 bytes", span_id=b"four"),
    ]
    for n, line in enumerate(broken):
        gateway.offer("logs", logs("web", [Line(f"good {n}"), line]))
    gateway.accept("logs", logs("web", [Line("last")]))

    def found() -> set[str]:
        streams = query(loki, trial.name, '{service_name="web"}')
        return {value[1] for stream in streams for value in stream["values"]}

    wait_for("the good ones", lambda: {"good 0", "good 1", "good 2", "last"} <= found())
