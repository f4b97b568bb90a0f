"""Scenarios for the names, sizes and rates that Loki rejects, and for the other lines of the same push."""

from collections import Counter

from testkit.checks import expect_equal, wait_equal, wait_for
from testkit.net import Json

from .records import HOUR, Line, accept, export, logs, now
from .servers import Loki
from .stage import Trial, scenario

DESTINATION = "loki/l"
# These limits make Loki throttle a busy stream.
BUSY = {"per_stream_rate_limit": "100KB", "per_stream_rate_limit_burst": "300KB"}
COMPARED_CHARACTERS = 100


def query(loki: Loki, tenant: str, selector: str) -> list[Json]:
    """Returns the streams of the last hours, as Grafana queries them."""
    time = {"start": now() - 4 * HOUR, "end": now() + 2 * HOUR, "limit": 100_000, "direction": "backward"}
    found: list[Json] = loki.fetch("/loki/api/v1/query_range", {"query": selector, **time}, tenant)["data"]["result"]
    return found


class Shop:
    """A tenant of the shared Loki with its own limits, and a gateway that sends to it."""

    def __init__(self, trial: Trial, more: Json = None, **limits: Json) -> None:
        self.tenant = trial.name
        self.loki = trial.stage.server(Loki, trial.program)
        if limits:
            self.loki.limit(self.tenant, **limits)
        send = {"loki": {"l": {"url": self.loki.push_url(), "tenant": self.tenant, **(more or {})}}}
        self.gateway = trial.gateway(send)

    def send(self, service: str, lines: list[Line]) -> None:
        accept(self.gateway, "logs", logs(service, lines))

    def streams(self, service: str) -> list[Json]:
        """Long lines are truncated, because Loki fails to send a response of more than 4 MiB."""
        truncate = f"line_format `{{{{ trunc {COMPARED_CHARACTERS} __line__ }}}}`"
        return query(self.loki, self.tenant, f'{{service_name="{service}"}} | {truncate}')

    def lines(self, service: str) -> Counter[str]:
        return Counter(value[1] for stream in self.streams(service) for value in stream["values"])

    def wait_lines(self, service: str, expected: list[Line], seconds: float = 60) -> None:
        """Waits until each line is stored exactly once."""
        once = Counter(line.body[:COMPARED_CHARACTERS] for line in expected)

        def missing_and_repeated() -> tuple[int, int]:
            found = self.lines(service)
            return (once - found).total(), (found - once).total()

        wait_equal(f"no lines of {service} to be missing or repeated", missing_and_repeated, (0, 0), seconds)

    def wait_idle(self, sent: int, quarantined: int = 0) -> None:
        wait_equal(
            "the sent, quarantined and waiting records",
            lambda: self.gateway.counts(DESTINATION),
            (sent, quarantined, 0),
        )
        wait_for("the destination to be idle", lambda: self.gateway.destination(DESTINATION)["state"] == "idle")


@scenario("loki", short=True)
def test_lines_labels_and_metadata_are_found(trial: Trial) -> None:
    shop = Shop(trial)
    lines = [Line(f"order {n}", attributes={"user.id": f"u{n}"}, trace_id=bytes([n + 1] * 16)) for n in range(50)]
    shop.send("web", lines)
    shop.wait_lines("web", lines)
    found = query(shop.loki, shop.tenant, '{service_name="web"} | user_id="u7"')
    expect_equal("lines with the attribute", [value[1] for stream in found for value in stream["values"]], ["order 7"])
    labels = found[0]["stream"]
    expect_equal("the trace ID and level", (labels["trace_id"], labels["detected_level"]), ("08" * 16, "info"))
    shop.wait_idle(50)


@scenario("loki")
def test_attributes_without_ascii_letters_are_delivered(trial: Trial) -> None:
    """Loki returns 500 for a name that its own normalisation reduces to underscores."""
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
    expect_equal("the number of lines that kept their attribute", kept, len(odd))
    shop.wait_idle(len(odd) + 1)


@scenario("loki")
def test_one_request_larger_than_lokis_inner_limit_is_delivered(trial: Trial) -> None:
    """Messages between Loki's components are limited to 4 MiB."""
    shop = Shop(trial)
    lines = [Line(f"{n:05} {'x' * 994}") for n in range(9_000)]
    shop.send("large", lines)
    shop.wait_lines("large", lines)
    shop.wait_idle(9_000)


@scenario("loki")
def test_a_limited_stream_loses_nothing_and_delays_no_other(trial: Trial) -> None:
    """Loki returns 204 despite dropped lines if the last stream of the push was not rate-limited."""
    shop = Shop(trial, **BUSY, shard_streams={"enabled": False})
    limited_stream(shop)


@scenario("loki")
def test_a_limited_stream_that_loki_shards_loses_nothing(trial: Trial) -> None:
    limited_stream(Shop(trial, **BUSY))


def limited_stream(shop: Shop) -> None:
    busy = [Line(f"{n:05} {'x' * 194}") for n in range(6_000)]
    quiet = [Line(f"quiet {n}") for n in range(120)]
    for n in range(12):
        shop.send("busy", busy[n * 500 : n * 500 + 500])
        shop.send("quiet", quiet[n * 10 : n * 10 + 10])
    shop.wait_lines("quiet", quiet, 20)
    shop.wait_lines("busy", busy, 120)
    shop.wait_idle(6_120)


@scenario("loki")
def test_one_request_above_the_burst_of_a_tenant_is_delivered(trial: Trial) -> None:
    shop = Shop(trial, ingestion_rate_mb=0.5, ingestion_burst_size_mb=1)
    lines = [Line(f"{n:05} {'x' * 994}") for n in range(2_500)]
    shop.send("burst", lines)
    shop.send("other", [Line("behind it")])
    shop.wait_lines("burst", lines, 90)
    shop.wait_lines("other", [Line("behind it")])
    shop.wait_idle(2_501)


@scenario("loki")
def test_a_loki_without_structured_metadata_gets_the_lines(trial: Trial) -> None:
    shop = Shop(trial, allow_structured_metadata=False)
    lines = [Line(f"order {n}", attributes={"user.id": "7"}) for n in range(40)]
    shop.send("web", lines)
    shop.wait_lines("web", lines)
    shop.wait_idle(40)


@scenario("loki")
def test_lines_of_a_blocked_tenant_stay_in_the_backlog(trial: Trial) -> None:
    """By default Loki returns HTTP 260 for a blocked tenant, which most clients treat as success."""
    shop = Shop(trial, block_ingestion_until="2060-01-01T00:00:00Z")
    lines = [Line(f"order {n}") for n in range(7)]
    shop.send("web", lines)
    wait_for("Loki to discard the lines", lambda: shop.loki.metric("loki_discarded_samples_total", shop.tenant) >= 7)
    wait_for("the status to report the block", lambda: "blocked" in str(shop.gateway.destination(DESTINATION)))
    expect_equal("the sent, quarantined and waiting records", shop.gateway.counts(DESTINATION), (0, 0, 7))
    shop.loki.limit(shop.tenant, block_ingestion_until="2020-01-01T00:00:00Z")
    shop.wait_lines("web", lines)
    shop.wait_idle(7)


@scenario("loki")
def test_only_the_line_that_breaks_a_limit_is_quarantined(trial: Trial) -> None:
    shop = Shop(trial, reject_old_samples_max_age="24h")
    good = [Line(f"order {n}") for n in range(10)]
    shop.send("old", [*good, Line("too old", at=now() - 30 * HOUR)])
    shop.send("new", [*good, Line("too new", at=now() + HOUR)])
    shop.send("behind", [Line("newest")])
    shop.wait_lines("behind", [Line("newest")])
    # Loki's queries do not search unflushed chunks for lines that are older than three hours.
    shop.send("behind", [*good, Line("too far behind", at=now() - 2 * HOUR)])
    # The line that is too far behind is delivered in a separate stream.
    for service, more in (("old", []), ("new", []), ("behind", [Line("newest"), Line("too far behind")])):
        shop.wait_lines(service, good + more)
    shop.wait_idle(32, 2)


@scenario("loki")
def test_a_line_is_delivered_from_quarantine_once_loki_accepts_it(trial: Trial) -> None:
    shop = Shop(trial, max_line_size="1KB")
    lines = [*(Line(f"order {n}") for n in range(10)), Line("x" * 2_000)]
    shop.send("long", lines)
    shop.wait_lines("long", lines[:10])
    shop.wait_idle(10, 1)
    shop.loki.limit(shop.tenant, max_line_size="1MB")
    shop.gateway.post("/api/v1/wal/quarantine/replay")
    shop.wait_lines("long", lines)


@scenario("loki")
def test_otlp_records_beside_one_with_an_invalid_id_are_delivered(trial: Trial) -> None:
    """Loki's OTLP endpoint refuses a whole request if one ID has an invalid length."""
    loki = trial.stage.server(Loki, trial.program)
    url = loki.url("/otlp")
    otlp = {"endpoint": url, "protocol": "http", "signals": ["logs"], "headers": {"X-Scope-OrgID": trial.name}}
    gateway = trial.gateway({"otlp": {"l": otlp}})
    broken = [
        Line("8 bytes", trace_id=b"8 bytes!"),
        Line("20 bytes", trace_id=b"x" * 20),
        Line("4 bytes", span_id=b"four"),
    ]
    for n, line in enumerate(broken):
        export(gateway, "logs", logs("web", [Line(f"good {n}"), line]))
    accept(gateway, "logs", logs("web", [Line("last")]))

    def found() -> set[str]:
        streams = query(loki, trial.name, '{service_name="web"}')
        return {value[1] for stream in streams for value in stream["values"]}

    wait_for("the valid records", lambda: {"good 0", "good 1", "good 2", "last"} <= found())
