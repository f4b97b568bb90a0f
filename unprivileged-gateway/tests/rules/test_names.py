"""Sends one record from each source, and checks the value of each short name in each place that takes a condition.

The table in docs/reference/conditions.md is made from `SOURCES`.
"""

import json
import os
import re
import time
from dataclasses import dataclass
from pathlib import Path

from testkit.checks import expect, expect_equal, wait_for
from testkit.net import Json
from testkit.programs import Gateway

from .rig import SENDER_TENANT, Labels, Rig, any_value, attributes

MANUAL = Path(__file__).parents[3] / "docs/reference/conditions.md"
TRACE_ID = "4bf92f3577b34da6a3ce929d0e0e4736"
SPAN_ID = "00f067aa0ba902b7"
IDS = {"traceId": TRACE_ID, "spanId": SPAN_ID}
ORIGIN = {"namespace": "shop", "pod": "cart-1", "container": "web", "node": "n1", "hostname": "web1"}
RESOURCE = {f"k8s.{name}.name": ORIGIN[name] for name in ("namespace", "pod", "container", "node")}
RESOURCE |= {"host.name": "web1", "service.name": "cart"}
# Every record also says this of itself, which must never count.
CLAIM = {"namespace": "other"}

# Each name has its value in the test, and where the manual says that it comes from.
Cells = dict[str, tuple[str, str]]
TENANT: Cells = {"sender_tenant": (SENDER_TENANT, "the header")}
OF_RESOURCE: Cells = TENANT | {name: (value, "the resource") for name, value in ORIGIN.items()}
OF_RESOURCE |= {"service": ("cart", "`service.name`")}
OF_LABELS: Cells = {name: (value, "the label") for name, value in ORIGIN.items()}
OF_RECORD: Cells = {"trace_id": (TRACE_ID, "the record"), "span_id": (SPAN_ID, "the record")}
PARSED: Cells = {"trace_id": (TRACE_ID, "`parse`"), "span_id": (SPAN_ID, "`parse`")}
PARSED |= {"level": ("error", "`parse`, or the text"), "line": ("paid", "the line")}
OF_SPAN: Cells = {"name": ("pay", "the span"), "status": ("error", "the span"), "kind": ("server", "the span")}
OF_SPAN |= {"duration": ("250ms", "the span"), "trace_percent": ("100", "the trace ID")}
OF_POD: Cells = {name: (ORIGIN[name], "the path") for name in ("namespace", "pod", "container")}
OF_POD |= {"service": ("web", "`app`, or the container")}


@dataclass(frozen=True)
class Source:
    name: str
    signal: str
    cells: Cells

    @property
    def marker(self) -> str:
        return re.sub(r"\W", "_", f"from_{self.name}_{self.signal}")

    def values(self) -> Labels:
        return {"source": self.name} | {name: value for name, (value, _) in self.cells.items()}


SOURCES = [
    Source(
        "otlp",
        "logs",
        OF_RESOURCE | OF_RECORD | {"level": ("error", "the severity, or the text"), "line": ("paid", "the body")},
    ),
    Source("pods", "logs", OF_POD | PARSED),
    Source("files/audit", "logs", PARSED | {"service": ("audit", "`job`")}),
    Source(
        "loki",
        "logs",
        TENANT
        | OF_LABELS
        | {
            "service": ("cart", "`service_name`, `app` or `job`"),
            "level": ("error", "a label, or the text"),
            "line": ("paid", "the line"),
        },
    ),
    Source(
        "syslog/devices",
        "logs",
        {"service": ("cart", "`app`, or `job`"), "level": ("error", "the priority"), "line": ("paid", "the message")},
    ),
    Source("otlp", "traces", OF_RESOURCE | OF_RECORD | OF_SPAN),
    Source("otlp", "metrics", OF_RESOURCE | {"name": ("orders", "the metric")}),
    Source(
        "remote_write",
        "metrics",
        TENANT | OF_LABELS | {"service": ("cart", "`service_name`, `app` or `job`"), "name": ("orders", "the metric")},
    ),
    Source(
        "scrape",
        "metrics",
        OF_LABELS | {"service": ("cart", "`service_name`, `app` or `job`"), "name": ("orders", "the metric")},
    ),
    Source("otlp", "profiles", TENANT | OF_LABELS | {"service": ("cart", "`service_name`")}),
]
NAMES = list(dict.fromkeys(name for source in SOURCES for name in source.values()))


def send_all(rig: Rig) -> None:
    marker = {(source.name, source.signal): source.marker for source in SOURCES}
    now = time.time_ns()

    def own(signal: str) -> Json:
        return {"attributes": attributes(CLAIM | {"marker": marker["otlp", signal]})}

    def line(source: str, **more: str) -> str:
        fields = {"level": "ERROR", "msg": "paid", "trace_id": TRACE_ID, "span_id": SPAN_ID}
        return json.dumps(fields | {"marker": marker[source, "logs"]} | more)

    rig.send_otlp("logs", RESOURCE, IDS | own("logs") | {"severityNumber": 17, "body": any_value("paid")})
    span = {"name": "pay", "kind": 2, "startTimeUnixNano": now, "endTimeUnixNano": now + 250_000_000}
    rig.send_otlp("traces", RESOURCE, IDS | own("traces") | span | {"status": {"code": 2}})
    point = own("metrics") | {"timeUnixNano": now, "asInt": 1}
    rig.send_otlp("metrics", RESOURCE, {"name": "orders", "gauge": {"dataPoints": [point]}})
    rig.log_of_pod(line("pods", **CLAIM))
    rig.log_of_file(line("files/audit"))
    rig.push(ORIGIN | {"app": "cart"}, line("loki"), CLAIM)
    rig.syslog(f"paid {marker['syslog/devices', 'logs']}")
    rig.write(ORIGIN | {"__name__": "orders", "job": "cart", "marker": marker["remote_write", "metrics"]}, {})
    labels = ORIGIN | {"marker": marker["scrape", "metrics"]}
    rig.page = f"orders{{{','.join(f'{name}={json.dumps(value)}' for name, value in labels.items())}}} 1\n"
    rig.ingest(f"cart{{{','.join(f'{name}={value}' for name, value in ORIGIN.items())}}}", marker["otlp", "profiles"])


def condition(source: Source, name: str, holds: bool) -> Json:
    """Selects the record of a source if the name has its value, or if it has another."""
    value = source.values()[name]
    test = {"duration": {"eq": value}, "trace_percent": {"lt": value}}.get(name, value)
    of_record: Json = {"name": "orders"} if source.name == "scrape" else {}
    return {"all": [{"source": source.name}, of_record, {name: test} if holds else {"not": [{name: test}]}]}


def cells(signal: str = "") -> list[tuple[str, Source, str]]:
    chosen = [source for source in SOURCES if signal in ("", source.signal)]
    return [(f"{source.marker}-{name}", source, name) for source in chosen for name in source.values()]


def stages() -> list[Json]:
    """The stages named `...-yes` must match, and the others must not."""
    found = []
    for title, source, name in (cell for cell in cells() if cell[1].signal != "profiles"):
        for suffix, holds in [("yes", True), ("no", False)]:
            selector = condition(source, name, holds)
            group = {"conditions": selector, "statements": ['set(cache["a"], 1)']}
            actions: Json = {"where": {"where": selector, "sample": "100%"}, "group": {"transform": [group]}}
            actions |= {} if holds else {"drop": {"drop": selector}}
            for place, action in actions.items():
                found.append({"name": f"{title}-{place}-{suffix}", "signal": source.signal, **action})
    return found


def destinations(backend: str) -> Json:
    """A record arrives if `where` holds. Its tenant is `right` if the second rule holds, and the first does not."""
    found: Json = {"otlp": {}, "pyroscope": {}}
    for signal, name in dict.fromkeys((source.signal, name) for _, source, name in cells()):
        sources = [source for source in SOURCES if source.signal == signal and name in source.values()]
        right, wrong = ([condition(source, name, holds) for source in sources] for holds in (True, False))
        rules = [{"where": wrong, "name": "wrong"}, {"where": right, "name": "right"}]
        keys = {"where": right, "tenant": {"rules": rules, "default": "none"}}
        url = f"{backend}/{signal}/{name}/"
        if signal == "profiles":
            found["pyroscope"][name] = keys | {"url": url}
            continue
        keys |= {"endpoint": url, "protocol": "http", "signals": [signal]}
        found["otlp"][f"{signal}-{name}"] = keys | ({"series": True} if signal == "metrics" else {})
    by_namespace = {"tenant": {"from": ["namespace"], "default": "none"}}
    everything = {"signals": ["logs", "traces", "metrics"], "series": True}
    found["otlp"]["from"] = by_namespace | everything | {"endpoint": f"{backend}/from/", "protocol": "http"}
    found["pyroscope"]["from"] = by_namespace | {"url": f"{backend}/from/"}
    return found


def wrong_cells(rig: Rig, gateway: Gateway) -> list[str]:
    rules = gateway.status()["rules"]
    wrong = [rule["name"] for rule in rules if bool(rule["matched"]) != rule["name"].endswith("-yes")]
    for title, source, name in cells():
        if (tenants := rig.tenants_of(source.marker, f"/{source.signal}/{name}/")) != {"right"}:
            wrong.append(f"{title} is at the tenants {tenants}")
    for source in SOURCES:
        if (tenants := rig.tenants_of(source.marker, "/from/")) != {source.values().get("namespace", "none")}:
            wrong.append(f"the namespace of {source.marker} is {tenants}")
    return wrong


def test_each_name_has_one_value_in_every_place(rig: Rig) -> None:
    parse = {"format": "json", "metadata": "all"}
    with rig.running(parse, process=stages(), send=destinations(rig.url)) as gateway:
        send_all(rig)
        try:
            wait_for("all records", lambda: not wrong_cells(rig, gateway), 30)
        finally:
            expect_equal("the wrong values", wrong_cells(rig, gateway), [])
        expect_equal("the number of rules", len(gateway.status()["rules"]), len(stages()))
    print(f"{len(cells())} values")


def table() -> str:
    lines = ["| source | signal | where its names get their values |", "|---|---|---|"]
    for source in SOURCES:
        names_of: dict[str, list[str]] = {}
        for name in (name for name in NAMES if name in source.cells):
            names_of.setdefault(source.cells[name][1], []).append(f"`{name}`")
        text = "; ".join(f"{', '.join(names)}: {origin}" for origin, names in names_of.items())
        lines.append(f"| `{re.sub('/.*', '/NAME', source.name)}` | {source.signal} | {text} |")
    return "".join(f"{line}\n" for line in lines)


def test_the_manual_has_the_table_of_names() -> None:
    stored = MANUAL.read_text()
    current = re.sub(r"(?s)(?<=<!-- generated: sources -->\n).*?(?=<!-- end -->)", table(), stored)
    if "BULKHEAD_REGENERATE" in os.environ:
        MANUAL.write_text(current)
        return
    expect(stored == current, f"{MANUAL.name} is out of date; run with BULKHEAD_REGENERATE=1")
    short_names = stored.split("<!-- generated: short names -->")[1].split("<!-- end -->")[0]
    expect_equal("the names that are tested", set(NAMES), set(re.findall(r"(?m)^\| `(\w+)`", short_names)))
