"""OTLP requests in JSON. The name of a case is also its service name, and therefore the job of its series."""

import time
from collections.abc import Mapping

from testkit.net import Json

from .case import Case

NOW_NS = time.time_ns() // 1_000_000 * 1_000_000
# With a start time this old, neither side adds an initial sample of zero.
START_NS = NOW_NS - 7200 * 10**9
CUMULATIVE = 2
DEFAULT_RESOURCE = {"service.instance.id": "a", "host.name": "web-1"}
UNITS = "s ms By KiBy MBy B KB MB GB TB 1 % Cel Hz By/s m/h 1/s {request} {packet}/s furlong".split()
UNITS += ["[degF]", "m/s²", "°C", "1/{x}", "/s", "By/[in_i]", "total", "square foot"]


def attributes(values: Mapping[str, Json]) -> Json:
    kinds = {str: "stringValue", bool: "boolValue", int: "intValue", float: "doubleValue"}
    return [{"key": key, "value": {kinds[type(value)]: value}} for key, value in values.items()]


def point(labels: Mapping[str, Json] | None = None, **fields: Json) -> Json:
    times = {"startTimeUnixNano": str(START_NS), "timeUnixNano": str(NOW_NS)}
    return {**times, "attributes": attributes(labels or {}), **(fields or {"asDouble": 1})}


def gauge(name: str, *points: Json, unit: str = "") -> Json:
    return {"name": name, "unit": unit, "gauge": {"dataPoints": points or [point()]}}


def counter(name: str, unit: str = "", is_monotonic: bool = True) -> Json:
    data = {"aggregationTemporality": CUMULATIVE, "isMonotonic": is_monotonic, "dataPoints": [point()]}
    return {"name": name, "unit": unit, "sum": data}


def case(name: str, metrics: list[Json], *resources: Mapping[str, Json]) -> Case:
    def entry(resource: Mapping[str, Json]) -> Json:
        return {
            "resource": {"attributes": attributes({"service.name": f"otlp-{name}", **resource})},
            "scopeMetrics": [{"metrics": metrics}],
        }

    return Case(
        f"otlp-{name}", otlp={"resourceMetrics": [entry(resource) for resource in resources or [DEFAULT_RESOURCE]]}
    )


def cases() -> list[Case]:
    histogram = point(count="3", sum=4.5, bucketCounts=["1", "2", "0"], explicitBounds=[0.5, 10])
    exponential = point(
        count="4", sum=9.0, scale=1, zeroCount="1", positive={"offset": 1, "bucketCounts": ["1", "0", "2"]}
    )
    summary = point(
        count="3", sum=4.5, quantileValues=[{"quantile": 0.5, "value": 1.0}, {"quantile": 1.0, "value": 2.5}]
    )
    kinds = [
        {"name": "wait", "unit": "s", "histogram": {"aggregationTemporality": CUMULATIVE, "dataPoints": [histogram]}},
        {"name": "size", "exponentialHistogram": {"aggregationTemporality": CUMULATIVE, "dataPoints": [exponential]}},
        {"name": "pause", "summary": {"dataPoints": [summary]}},
        counter("queue.length", is_monotonic=False),
    ]
    names = [counter("http.requests"), counter("sent_total", "By"), gauge("wait.seconds", unit="s")]
    units = [make(f"{make.__name__}{n}", unit=unit) for n, unit in enumerate(UNITS) for make in (gauge, counter)]
    values = {"text": "ä", "flag": True, "number": 7, "ratio": 0.25, "empty": "", "1st": "a"}
    colliding = [point({"peer.name": name, "peer_name": "b"}) for name in "ac"]
    started = point(startTimeUnixNano=str(NOW_NS - 10**9), asDouble=5)
    return [
        case("units", units),
        case("names", [*names, gauge("9lives"), gauge("a..b:c")]),
        case("utf-8-names", [gauge("größe.der.ware", point({"lager.straße": "Köln"})), counter("注文.count", "By")]),
        case("recent-start", [{"name": "x", "sum": {**counter("x")["sum"], "dataPoints": [started]}}]),
        case("kinds", kinds),
        case("values", [gauge("x", point(values))]),
        case("colliding-attributes", [gauge("x", *colliding)]),
        case("no-latin-letters", [gauge("x", point({"город": "a", "улица": "b"}))]),
        case("point-has-instance", [gauge("x", point({"instance": "own"}))]),
        case("bare-resource", [gauge("x")], {"service.instance.id": "a"}),
        case("long-resource-value", [gauge("x")], {**DEFAULT_RESOURCE, "process.command_line": "c" * 18_000}),
        case("processes", [gauge("x")], *({"host.name": "web-1", "process.pid": pid} for pid in (1, 2))),
    ]
