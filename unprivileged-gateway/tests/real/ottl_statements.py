"""The records and the statements with which `test_ottl.py` compares the gateway and the OpenTelemetry Collector."""

import base64
import random
import re
from collections.abc import Iterator
from dataclasses import dataclass

from testkit.net import Json

NOW = 1_767_268_245_123_456_789
TRACE_ID = "4bf92f3577b34da6a3ce929d0e0e4736"
SPAN_ID = "00f067aa0ba902b7"
TEXTS = {
    "word": "Checkout",
    "empty": "",
    "words": "  GET /items/42 took 15ms ",
    "camel": "httpStatusCode2XX",
    "snake": "http_status_code",
    "unicode": "größe 倉庫",
    "number": "42",
    "fraction": "-1.5e2",
    "truth": "true",
    "card": "4111111111111111",
    "json": '{"level":"warn","user":{"id":7,"tags":["a",1.5,null]},"ok":true}',
    "array": '[1,"two",{"three":3}]',
    "pairs": 'user=ann note="two words" n=3',
    "csv": 'ann,"a,b",3',
    "url": "https://ann:pw@shop.example:8443/cart/item.html?id=7&q=a%20b#top",
    "ip": "10.1.2.3",
    "time": "2026-01-01T11:50:45.123Z",
    "period": "1h2m3.5s",
    "encoded": "aGVsbG8=",
}
OTHERS: dict[str, Json] = {
    "int": 503,
    "zero": 0,
    "negative": -7,
    "double": 2.75,
    "whole": 4.0,
    "yes": True,
    "bytes": b"\x01\xfe",
    "texts": ["pear", "apple", "fig"],
    "numbers": [3, 1.5, 2],
    "rows": [{"name": "a", "value": 1}, {"name": "b", "value": 2}],
    "map": {"id": 7, "user": {"name": "ann", "roles": ["admin", "dev"]}, "secret": "hunter2"},
    "flat": {"key": "some value"},
}
VALUES = TEXTS | OTHERS

# `%t` stands for an attribute with text, `%n` for one with a number, and `%a` for any, including a missing one.
CONVERTERS = """
Base64Encode(%a) ; Bool(%a) ; Decode(%t, "base64") ; Double(%a) ; Hex(%a) ; Int(%a) ; String(%a) ; Log(%a) ; Len(%a)
IsBool(%a) ; IsDouble(%a) ; IsInt(%a) ; IsList(%a) ; IsMap(%a) ; IsString(%a) ; IsValidLuhn(%a) ; ParseInt(%t, 16)
IsInCIDR(%t, ["10.0.0.0/8"]) ; Coalesce([%a, %a]) ; ContainsValue(%a, "fig") ; Index(%a, "e") ; Sort(Keys(%a))
Sort(%a) ; Sort(%a, "desc") ; SliceToMap(%a, ["name"], ["value"]) ; ToKeyValueString(%a, ":", ",", true)
FNV(%a) ; MD5(%t) ; SHA1(%t) ; SHA256(%a) ; SHA512(%t) ; Murmur3Hash(%t) ; Murmur3Hash128(%t) ; XXH3(%t) ; XXH128(%t)
ParseJSON(%t) ; ParseKeyValue(%t) ; ParseKeyValue(%t, "=", "&") ; ParseCSV(%t, "a,b,c") ; URL(%t)
ExtractPatterns(%t, "(?P<first>[a-z]+)[^0-9]*(?P<digits>[0-9]+)?") ; IsMatch(%a, "^[0-9a-z]") ; IsMatch(%a, "(?i)E")
Concat([%a, %a], "-") ; Format("%s=%d", [%t, 5]) ; Format("%v", [%n]) ; HasPrefix(%t, "h") ; HasSuffix(%a, "e")
Split(%t, "/") ; Split(%t, "") ; Substring(%t, 1, 3) ; Trim(%t) ; TrimPrefix(%t, "http") ; TrimSuffix(%t, "e")
ConvertCase(%t, "upper") ; ConvertCase(%t, "snake") ; ToCamelCase(%t) ; ToLowerCase(%a) ; ToSnakeCase(%t)
Nanoseconds(Duration(%t)) ; Minutes(Duration(%t)) ; UnixMilli(Time(%t, "%Y-%m-%dT%H:%M:%S.%L%z")) ; UnixNano(Unix(%n))
%n + %n ; %n - %n * 2 ; (%n + 1) / %n ; %a * 1.5 ; [%a, 1] ; {"a": %a, "b": {"c": %t}} ; %a
"""
EDITORS = """
append(%a, %a) ; append(%a, values = [1, "x"]) ; delete_key(%a, "id") ; delete_index(%a, 1) ; flatten(%a)
flatten(%a, "p", 1) ; keep_keys(%a, ["id", "key"]) ; delete_matching_keys(%a, "^(s|k)") ; keep_matching_keys(%a, "e")
merge_maps(%a, %a, "upsert") ; merge_maps(log.attributes, %a, "insert") ; truncate_all(%a, 4) ; set(%a, %a)
replace_pattern(%a, "([a-z])([a-z]+)", "$$2$$1") ; replace_pattern(%t, "[0-9]+", "n$$0", SHA1, "<%s>")
replace_match(%a, "*t*", "gone") ; replace_all_matches(%a, "h*", "x") ; replace_all_patterns(%a, "value", "e", "E")
replace_all_patterns(%a, "key", "^(.)", "k.$$1") ; set(log.body, %a) ; set(%a["user"]["name"], "bob") ; set(%a[1], 0)
"""
CONDITIONS = """
%a == %a ; %a != nil ; %n < %n ; %a >= %a ; %t > "h" and %n <= 4 ; not (%a == "42" or %n == 4) ; IsMatch(%a, "e")
"""

# Statements that are separated by ` ; ` share a record and a cache.
WRITTEN = {
    "logs": r"""
merge_maps(log.cache, ParseJSON(log.body), "upsert") ; set(log.attributes["user"], log.cache["user"]["id"])
set(log.cache, ParseJSON(log.body)) ; set(log.severity_text, log.cache["level"]) ; set(log.body, log.cache)
set(log.body, ParseJSON(log.body)) ; delete_key(log.body, "user") ; set(log.body["added"], 1)
set(log.severity_number, SEVERITY_NUMBER_ERROR) where log.severity_number < SEVERITY_NUMBER_WARN
set(log.severity_text, ParseSeverity(log.attributes["int"], {"error": [{"range": "5xx"}], "info": [{"equals": ["a"]}]}))
set(log.time, Time(log.attributes["time"], "%Y-%m-%dT%H:%M:%S.%LZ", "UTC"))
set(log.time, Time("01/Feb/2026:10:00:00", "%d/%b/%Y:%H:%M:%S", "Europe/Vienna"))
set(log.time, TruncateTime(log.time, Duration("1m"))) ; set(log.observed_time, log.time + Duration("1s"))
set(log.attributes["at"], FormatTime(log.time, "%Y-%m-%d %H:%M:%S.%f %a %b %j"))
set(log.attributes["at"], [Year(log.time), Month(log.time), Day(log.time), Weekday(log.time), Hour(log.time)])
set(log.attributes["at"], [Minute(log.time), Second(log.time), Nanosecond(log.time), UnixSeconds(log.time)])
set(log.attributes["late"], Milliseconds(log.observed_time - log.time)) where log.observed_time > log.time
set(log.attributes["trace"], log.trace_id.string) ; set(log.span_id, SpanID(0x0102030405060708))
set(log.trace_id.string, "0102030405060708090a0b0c0d0e0f10") ; set(log.flags, 1) ; set(log.event_name, "login")
set(log.trace_id, TraceID(0x00000000000000000000000000000000))
set(log.attributes["text"], log.body.string) ; set(log.dropped_attributes_count, 3)
set(log.attributes["service"], resource.attributes["service.name"]) ; set(log.attributes["scope"], scope.name)
set(resource.attributes["user"], log.attributes["word"])
set(resource.attributes["env"], "prod") ; delete_key(resource.attributes, "host.name")
set(scope.version, "2") ; set(scope.attributes["a"], 1)
set(scope.name, "other")
flatten(log.attributes) ; delete_matching_keys(log.attributes, "^(map|rows)\\.")
keep_keys(log.attributes, ["word", "int"]) ; limit(log.attributes, 1, ["int"])
truncate_all(log.attributes, 3)
replace_all_patterns(log.attributes, "key", "^(.+)$$", "app.$$1")
replace_pattern(log.body, "\"id\":\\d+", "\"id\":0")
set(log.attributes["a"]["b"]["c"], 1) ; set(log.attributes["n"], nil)
set(log.attributes["out"], Split(log.attributes["words"], " ")[2])
set(log.attributes[log.attributes["word"]], log.attributes["texts"][log.attributes["zero"]])
set(log.attributes["out"], 7 / 2 + 0.5 * 3 - -1)
set(log.attributes["out"], Substring(target = log.body, start = 2, length = 5))
""",
    "traces": r"""
set(span.name, Concat([span.name, span.kind.string], " ")) ; set(span.attributes["old"], span.kind.deprecated_string)
set(span.status.code, STATUS_CODE_OK) where span.status.code == STATUS_CODE_ERROR and span.kind == SPAN_KIND_SERVER
set(span.status.message, "") ; set(span.kind, SPAN_KIND_CLIENT)
replace_match(span.name, "GET /items/*", "GET /items/{id}")
set(span.attributes["slow"], true) where span.end_time - span.start_time > Duration("100ms")
set(span.attributes["ms"], (span.end_time_unix_nano - span.start_time_unix_nano) / 1000000)
set(span.attributes["root"], IsRootSpan()) ; set(span.attributes["counts"], [Len(span.events), Len(span.links)])
set(span.attributes["vendor"], span.trace_state["vendor"]) ; set(span.trace_state["own"], "x")
set(span.parent_span_id.string, "0102030405060708") ; set(span.attributes["id"], span.span_id.string)
set(spanevent.attributes["span"], span.name) ; set(spanevent.attributes["index"], spanevent.event_index)
set(span.attributes["exception"], spanevent.attributes["exception.type"]) where spanevent.name == "exception"
delete_key(spanevent.attributes, "exception.type") ; set(spanevent.name, ToUpperCase(spanevent.name))
set(spanevent.time, span.start_time)
""",
    "metrics": r"""
set(metric.name, Concat(["app", metric.name], ".")) ; set(metric.unit, "s") ; set(metric.description, metric.unit)
set(metric.description, "a sum") where metric.type == METRIC_DATA_TYPE_SUM and metric.is_monotonic == true
set(metric.aggregation_temporality, AGGREGATION_TEMPORALITY_DELTA)
convert_sum_to_gauge() where metric.name == "requests"
convert_gauge_to_sum("cumulative", false) where metric.name == "load"
set(metric.metadata["a"], Len(metric.data_points))
set(datapoint.attributes["metric"], metric.name) ; delete_key(datapoint.attributes, "route")
set(datapoint.attributes["service"], resource.attributes["service.name"])
set(datapoint.value_double, datapoint.value_double * 100.0) where metric.name == "load"
set(datapoint.value_double, Double(datapoint.value_int)) where metric.name == "requests"
set(datapoint.attributes["buckets"], datapoint.bucket_counts) ; set(datapoint.attributes["sum"], datapoint.sum)
set(datapoint.explicit_bounds, [1.0, 2.0]) ; set(datapoint.count, 9) where datapoint.count == 6
set(datapoint.start_time, datapoint.time) ; set(metric.name, "renamed") where datapoint.attributes["route"] == "/a"
""",
}
WRITTEN_CONDITIONS = {
    "logs": r"""
log.severity_number < SEVERITY_NUMBER_WARN ; IsMatch(log.body, "healthz") ; resource.attributes["host.name"] == "n1"
scope.name == "other" ; log.attributes["map"]["user"]["name"] == "ann" ; ParseJSON(log.attributes["word"])["a"] == 1
""",
    "traces": r"""
span.kind == SPAN_KIND_SERVER and span.status.code != STATUS_CODE_ERROR ; IsRootSpan() ; spanevent.name == "exception"
span.end_time - span.start_time < Duration("1s") ; spanevent.attributes["exception.type"] == nil
""",
    "metrics": r"""
metric.name == "load" ; metric.type == METRIC_DATA_TYPE_HISTOGRAM ; datapoint.attributes["route"] == "/a"
metric.name != "" and HasAttrOnDatapoint("route", "/b") ; datapoint.value_int > 5
""",
}


@dataclass(frozen=True)
class Case:
    """Either statements of `transform`, or one condition of `filter`."""

    signal: str
    statements: tuple[str, ...] = ()
    condition: str = ""


def items(text: str) -> list[str]:
    return re.split(r" ; |\n", text.strip())


def filled(template: str, rng: random.Random) -> str:
    keys = {"t": [*TEXTS], "n": ["int", "zero", "negative", "double", "whole"], "a": [*VALUES, *OTHERS, "missing"]}
    return re.sub(r"%([tna])\b", lambda hole: f'log.attributes["{rng.choice(keys[hole[1]])}"]', template)


def all_cases(seed: int, rounds: int) -> Iterator[Case]:
    for signal, text in WRITTEN.items():
        yield from (Case(signal, tuple(items(line))) for line in text.strip().splitlines())
    for signal, text in WRITTEN_CONDITIONS.items():
        yield from (Case(signal, condition=condition) for condition in items(text))
    rng = random.Random(seed)
    templates = [f'set(log.attributes["out"], {converter})' for converter in items(CONVERTERS)] + items(EDITORS)
    templates += [f'set(log.attributes["out"], 1) where {condition}' for condition in items(CONDITIONS)]
    for _ in range(rounds):
        yield from (Case("logs", (filled(template, rng),)) for template in templates)
        yield from (Case("logs", condition=filled(condition, rng)) for condition in items(CONDITIONS))


def any_value(value: Json) -> Json:
    if isinstance(value, dict):
        return {"kvlistValue": {"values": attributes(value)}}
    if isinstance(value, list):
        return {"arrayValue": {"values": [any_value(item) for item in value]}}
    if isinstance(value, bytes):
        return {"bytesValue": base64.b64encode(value).decode()}
    return {{str: "stringValue", bool: "boolValue", int: "intValue", float: "doubleValue"}[type(value)]: value}


def attributes(values: dict[str, Json]) -> Json:
    return [{"key": key, "value": any_value(value)} for key, value in values.items()]


def log_records() -> Json:
    record = {"timeUnixNano": NOW, "observedTimeUnixNano": NOW + 10**9, "traceId": TRACE_ID, "spanId": SPAN_ID}
    return [record | {"severityNumber": 9, "body": any_value(TEXTS["json"]), "attributes": attributes(VALUES)}]


def spans() -> Json:
    events = [
        {"name": "exception", "timeUnixNano": NOW + 5, "attributes": attributes({"exception.type": "Timeout"})},
        {"name": "retry", "timeUnixNano": NOW + 9},
    ]
    ids = {"traceId": TRACE_ID, "spanId": SPAN_ID}
    common = ids | {"startTimeUnixNano": NOW, "attributes": attributes({"route": "/a"})}
    root = {"name": "GET /items/7", "kind": 2, "endTimeUnixNano": NOW + 2 * 10**9, "traceState": "vendor=1"}
    root |= {"events": events, "links": [ids], "status": {"code": 2, "message": "failed"}}
    return [common | root, common | {"name": "SELECT", "kind": 3, "endTimeUnixNano": NOW + 9, "parentSpanId": SPAN_ID}]


def metrics() -> Json:
    def point(route: str, **value: Json) -> Json:
        return {"startTimeUnixNano": NOW - 60, "timeUnixNano": NOW, "attributes": attributes({"route": route}), **value}

    counter = {"dataPoints": [point("/a", asInt=3), point("/b", asInt=8)], "isMonotonic": True}
    buckets = point("/a", count=6, sum=2.5, bucketCounts=[1, 2, 3], explicitBounds=[0.1, 0.5])
    return [
        {"name": "requests", "unit": "1", "sum": counter | {"aggregationTemporality": 2}},
        {"name": "load", "gauge": {"dataPoints": [point("/c", asDouble=0.25)]}},
        {"name": "latency", "unit": "ms", "histogram": {"dataPoints": [buckets], "aggregationTemporality": 2}},
    ]


def request(signal: str, numbers: list[int]) -> Json:
    """Returns an OTLP request with one resource for each case, which has its number as the attribute `case`."""
    noun, key, records = {
        "logs": ("Logs", "logRecords", log_records),
        "traces": ("Spans", "spans", spans),
        "metrics": ("Metrics", "metrics", metrics),
    }[signal]

    def group(number: int) -> Json:
        resource = {"attributes": attributes({"case": number, "service.name": "shop", "host.name": "n1"})}
        return {"resource": resource, f"scope{noun}": [{"scope": {"name": "library"}, key: records()}]}

    return {f"resource{noun}": [group(number) for number in numbers]}
