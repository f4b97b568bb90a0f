"""Turns everything that a backend has got into flat records.

A field of OTLP that has no name here is kept under its number. Only what depends on the moment is left out: times after
the start of the test, and two values about each scrape. Attributes have no order. Of remote write, only the tenant, the
labels and the values are read.
"""

import struct
from collections.abc import Iterator
from functools import cache

from testkit.backend import FIELD_NUMBER_MAX, Backend
from testkit.net import Json
from testkit.wire import fields, read_text, read_varint

from .chain import Record
from .inputs import PAST

# Each field has a name and a type, which may be another message of this table.
TIMES = {2: "start time", 3: "@time time"}
MESSAGES = {
    "resource": {1: "resource pairs"},
    "scope": {1: "scope/name text", 2: "scope/version text", 3: "scope/attribute pairs"},
    "logs": {1: "@time time", 3: "@severity text", 5: "@line any", 6: "attribute pairs", 11: "@observed time"},
    "traces": {3: "@state text", 5: "@name text", 9: "attribute pairs"},
    "metrics": {1: "@name text", 3: "@unit text", 5: "- gauge", 7: "- sum", 9: "- histogram", 12: "metadata pairs"},
    "gauge": {1: "- point"},
    "sum": {1: "- point"},
    "histogram": {1: "- buckets"},
    "point": TIMES | {4: "@value double", 6: "@value integer", 7: "attribute pairs"},
    "buckets": TIMES | {9: "attribute pairs"},
}
MOMENTARY = ("scrape_duration_seconds", "scrape_series_added")


def scalar(kind: str, value: bytes) -> Json:
    if kind == "any":
        number = next(fields(value, 3), None)
        return read_varint(number, 0)[0] if number else read_text(value, 1) or f"encoded {value.hex()}"
    if kind in ("time", "integer", "double"):
        found = struct.unpack("<d" if kind == "double" else "<q", value)[0]
        return "now" if kind == "time" and found > PAST else found
    return value.decode() if kind == "text" else value.hex()


@cache
def flatten(message: bytes, name: str) -> list[Record]:
    """Returns one record, or one for each point of a metric."""
    own: Record = {}
    inner: list[Record] = []
    for number in range(1, FIELD_NUMBER_MAX + 1):
        key, kind = MESSAGES[name].get(number, f"{name}/{number} bytes").split()
        for value in (value for value in fields(message, number) if value.strip(b"\0")):
            if kind in MESSAGES:
                inner += flatten(value, kind)
                continue
            full = f"{key}/{read_text(value, 1)}" if kind == "pairs" else key
            found = scalar("any", next(fields(value, 2), b"")) if kind == "pairs" else scalar(kind, value)
            own[full] = [own[full], found] if full in own else found
    return [own | one for one in inner or [{}]]


def arrived(backend: Backend) -> Iterator[Record]:
    for path in {push.path for push in list(backend.pushes)}:
        if path == "/push":
            for tenant, entry in backend.entries_at(path):
                own = {"@tenant": tenant, "@line": entry.text, "@time": "now" if entry.time > PAST else entry.time}
                yield entry.labels | own | {f"metadata/{key}": value for key, value in entry.metadata.items()}
        elif path == "/write":
            yield from (one.labels | {"@tenant": one.tenant, "@value": one.value} for one in backend.series(path))
        else:
            for record in backend.records(path):
                signal = path.removeprefix("/v1/")
                around = flatten(record.resource, "resource")[0] | flatten(record.scope, "scope")[0]
                around |= {"@signal": signal, "@tenant": around.pop("resource/relayed.tenant", record.tenant)}
                yield from (around | one for one in flatten(record.message, signal))
