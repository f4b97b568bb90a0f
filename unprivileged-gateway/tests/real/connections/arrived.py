"""Turns everything that a backend has got into flat records.

Only what depends on the moment is left out: times after the start of the test, and two values about each scrape.
Attributes have no order. Of remote write, only the tenant, the labels and the values are read.
"""

from collections.abc import Iterator
from functools import cache

from google.protobuf.message import Message
from testkit.backend import Backend, Push, read_push
from testkit.net import Json
from testkit.otlp import as_json, fields

from .chain import Record
from .inputs import PAST

# A field of OTLP has the key `MESSAGE/FIELD`, unless it has another one here.
TIMES = {"start_time_unix_nano": "start", "time_unix_nano": "@time"}
KEYS = {
    "resource": {"attributes": "resource"},
    "scope": {"attributes": "scope/attribute"},
    "logs": TIMES | {"severity_text": "@severity", "body": "@line", "observed_time_unix_nano": "@observed"},
    "traces": {"trace_state": "@state", "name": "@name"},
    "metrics": {"name": "@name", "unit": "@unit", "metadata": "metadata"},
    "point": TIMES | {"as_double": "@value", "as_int": "@value"},
    "buckets": TIMES,
}
# The messages in these fields are flattened too, and have these names.
INNER = {"metrics/gauge": "gauge", "metrics/sum": "sum", "metrics/histogram": "histogram"}
INNER |= {"gauge/data_points": "point", "sum/data_points": "point", "histogram/data_points": "buckets"}
MOMENTARY = ("scrape_duration_seconds", "scrape_series_added")


def scalar(value: Message) -> Json:
    return value.int_value if value.HasField("int_value") else value.string_value or f"encoded {value}"


def flatten(message: Message, name: str) -> list[Record]:
    """Returns one record, or one for each point of a metric."""
    own: Record = {}
    inner: list[Record] = []
    for field, value in fields(message).items():
        key = KEYS.get(name, {}).get(field, "attribute" if field == "attributes" else f"{name}/{field}")
        if key in INNER:
            for part in value if isinstance(value, list) else [value]:
                inner += flatten(part, INNER[key])
        elif field in ("attributes", "metadata"):
            for full, found in ((f"{key}/{pair.key}", scalar(pair.value)) for pair in value):
                own[full] = [own[full], found] if full in own else found
        elif key in ("start", "@time", "@observed") and value > PAST:
            own[key] = "now"
        else:
            own[key] = scalar(value) if field == "body" else as_json(value)
    return [own | one for one in inner or [{}]]


@cache
def otlp_records(push: Push) -> list[Record]:
    signal, found = push.path.removeprefix("/v1/"), []
    for record in push.records():
        around = flatten(record.resource, "resource")[0] | flatten(record.scope, "scope")[0]
        around |= {"@signal": signal, "@tenant": around.pop("resource/relayed.tenant", record.tenant)}
        found += [around | one for one in flatten(record.message, signal)]
    return found


def arrived(backend: Backend) -> Iterator[Record]:
    for push in list(backend.pushes):
        if push.path == "/push":
            for entry in read_push(push.body):
                own = {"@tenant": push.tenant, "@line": entry.text, "@time": "now" if entry.time > PAST else entry.time}
                yield entry.labels | own | {f"metadata/{key}": value for key, value in entry.metadata.items()}
        elif push.path == "/write":
            yield from (one.labels | {"@tenant": one.tenant, "@value": one.value} for one in push.series())
        else:
            yield from map(dict, otlp_records(push))
