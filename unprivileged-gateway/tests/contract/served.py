"""Lists the routes, response fields, metrics and exit codes that need a running gateway."""

import json
import re
import signal
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from backends import Backends
from full_gateway import full_gateway
from senders import TRACE, logs, post_otlp, send_to_all_receivers
from testkit.checks import wait_equal, wait_for
from testkit.net import Json, request
from testkit.programs import Gateway

# An entry for a field of a response begins with this word.
FIELD = "answer"
ROUNDS_MAX = 60
# The keys below these fields are data, such as label names, and are not part of the interface.
DATA_FIELDS = "labels discoveredLabels attributes resource metadata damage enrichment meta ends reasons by_rule".split()
# These requests change the gateway's state, so they are sent last, once and in this order.
FINAL_REQUESTS = (
    "/release?",
    "/quarantine/purge",
    "/wal/replay/",
    "/quarantine/replay",
    "/wal/forget/",
    "/wal/purge",
    "/wal/set-aside/",
    "/leave",
)
BODIES: dict[str, Json] = {
    "/api/v1/config/diff": {"files": [["new.yaml", "receive: { otlp: {} }\nlocal_view: {}\n"]], "variables": {}},
    "/api/v1/config/sample": {"text": '{"level": "error", "user": "ann"}', "parse": "{ format: json, metadata: all }"},
    "/api/v1/fleet/{trace}": {"name": "b", "version": "0.1.0", "lag_ms": 1, "last_error": "error", "error_age_ms": 1},
    "/api/v1/release/alertmanager?dry_run=true": {"alerts": [{"status": "firing", "labels": {"trace_id": TRACE}}]},
}
COMMANDS = (
    "services",
    "services contract",
    "services --calls",
    "logs",
    "logs --grep absent",
    "logs --namespace shop --pod web-0",
    "logs --local --since 1h --details",
    "traces",
    "top --by service",
    "metrics",
    "usage",
    "sampling",
    "diff",
    "reload",
    f"release --dry-run --trace {TRACE}",
    "wal quarantine purge loki/routed",
)


def fields(value: Json, path: str = "") -> Iterator[str]:
    """Yields a path such as `.data.activeTargets[].health` for every field of a JSON document."""
    if isinstance(value, dict):
        for key, child in value.items():
            yield f"{path}.{key}"
            if key not in DATA_FIELDS:
                yield from fields(child, f"{path}.{key}")
    elif isinstance(value, list):
        for child in value:
            yield from fields(child, f"{path}[]")


def metric_entries(exposition: str) -> Iterator[str]:
    for name, labels in re.findall(r"^([a-zA-Z_:][\w:]*)(?:\{(.*?)\})? ", exposition, re.M):
        yield f"metric {name}"
        yield from (f"metric {name}{{{label}}}" for label in re.findall(r'(\w+)="(?:[^"\\]|\\.)*"', labels))


def route_entries(gateway: Gateway, route: str, placeholders: Json) -> Iterator[str]:
    """Requests a route such as `GET /metrics`, and yields the status and the fields or metrics of the response."""
    method, path = route.split()
    body = json.dumps(BODIES[path]).encode() if path in BODIES else b"" if method == "POST" else None
    response = request(gateway.url(path.format(**placeholders)), body)
    yield f"http {route} {response.status}"
    with suppress(ValueError):
        yield from (f"{FIELD} {route.partition('?')[0]} {field}" for field in fields(response.json()))
    if path == "/metrics":
        yield from metric_entries(response.text())


def wait_quarantined(gateway: Gateway, destination: str) -> Json:
    def first_item() -> Json:
        return next((item for item in gateway.quarantine() if item["destination"] == destination), None)

    return wait_for(f"a quarantined record of {destination}", first_item)


def wait_scraped(gateway: Gateway) -> Json:
    def scraped_target() -> Json:
        targets = gateway.get("/api/v1/targets").json()["data"]["activeTargets"]
        return next((one for one in targets if one["scrapeUrl"].endswith("/page") and one["health"] == "up"), None)

    return wait_for("the first scrape", scraped_target)


def wait_placeholders(gateway: Gateway) -> Json:
    """Returns the values of the words in braces in the recorded routes."""
    item = wait_quarantined(gateway, "loki/contract")
    target = wait_scraped(gateway)
    lines = wait_for("a log line", lambda: gateway.get("/api/v1/logs?limit=1").json()["lines"])
    return {
        "trace": TRACE,
        "held": item["id"],
        "piece": 999_999,
        "pool": target["scrapePool"],
        "key": target["key"],
        "line": lines[0]["id"],
    }


def wait_failing_tenant(gateway: Gateway) -> None:
    def has_failing_tenant() -> bool:
        # A tenant counts as failing only if the backend accepts the records of another one in the meantime.
        post_otlp(gateway, "logs", logs([9]))
        return bool(gateway.destination("loki/routed").get("failing_tenants"))

    wait_for("a failing tenant", has_failing_tenant, interval=0.25)


def polled_entries(gateway: Gateway, routes: list[str], placeholders: Json, recorded: set[str]) -> set[str]:
    """Repeats the requests, because some fields and metrics appear only after a few scrapes."""
    prefixes = ("metric ", *(f"{FIELD} {route.partition('?')[0]} " for route in routes))
    awaited = {entry for entry in recorded if entry.startswith(prefixes)}
    found: set[str] = set()

    # Some fields need a second round, which a limit on the time could prevent on a busy machine. The test of the
    # interface reports the entries that never appear.
    for _ in range(ROUNDS_MAX):
        for route in routes:
            found.update(route_entries(gateway, route, placeholders))
        if awaited <= found:
            break
        time.sleep(0.5)  # This is the polling interval.
    return found


def command_entries(gateway: Gateway) -> Iterator[str]:
    wait_for("the service to be known", lambda: gateway.get("/api/v1/service?name=contract"))
    for command in COMMANDS:
        yield f"exit gateway {command}, a gateway runs: {gateway.command(*command.split()).returncode}"


def prometheus_entry(gateway: Gateway) -> str:
    address = gateway.config["send"]["prometheus"]["contract"]["listen"]
    return f"http GET /metrics {request(f'http://{address}/metrics').status} (send.prometheus)"


def api_entries(gateway: Gateway, backends: Backends, recorded: set[str]) -> Iterator[str]:
    """Yields the entries for the commands that call the gateway's API, and for the recorded routes."""
    routes = sorted({match[1] for entry in recorded if (match := re.fullmatch(r"http (\w+ \S+) \d+", entry))})
    final = [route for part in FINAL_REQUESTS for route in routes if part in route]
    placeholders = wait_placeholders(gateway)
    # The commands run first, because one route adds a node to the fleet that `gateway release` cannot query.
    yield from command_entries(gateway)
    yield from polled_entries(gateway, [route for route in routes if route not in final], placeholders, recorded)
    backends.refusals.clear()
    for route in final:
        # A gateway that leaves with a backlog spends 25 s looking for a member that takes it over.
        wait_equal("the backlog of loki/routed", lambda: gateway.destination("loki/routed")["waiting"]["records"], 0)
        yield from route_entries(gateway, route, placeholders)


def served_entries(program: Path, directory: Path, recorded: set[str]) -> Iterator[str]:
    with (
        Backends(rejected="id-logs-00001", refusals={"routed/red": 429}) as backends,
        full_gateway(program, directory, backends.address) as gateway,
    ):
        gateway.start().wait_ready()
        yield from send_to_all_receivers(gateway)
        wait_quarantined(gateway, "loki/routed")
        wait_failing_tenant(gateway)
        wait_for("a sampled trace", lambda: backends.received("sampled"))
        yield prometheus_entry(gateway)
        yield from api_entries(gateway, backends, recorded)
        yield f"exit gateway run, SIGTERM: {gateway.stop(signal.SIGTERM)}"
