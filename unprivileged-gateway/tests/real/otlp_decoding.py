"""Decodes OTLP requests so that equal records compare equal, whatever the order of their fields and attributes."""

import struct
from collections.abc import Iterator

from testkit.net import Json
from testkit.wire import read_varint

# For each message, the fields that hold messages. `pairs` are attributes.
MESSAGES: dict[str, dict[int, str]] = {
    "logs": {1: "resource", 2: "scope logs"},
    "traces": {1: "resource", 2: "scope spans"},
    "metrics": {1: "resource", 2: "scope metrics"},
    "resource": {1: "pairs"},
    "scope": {3: "pairs"},
    "scope logs": {1: "scope", 2: "log"},
    "scope spans": {1: "scope", 2: "span"},
    "scope metrics": {1: "scope", 2: "metric"},
    "log": {5: "any", 6: "pairs"},
    "span": {9: "pairs", 11: "event", 13: "link", 15: "status"},
    "event": {3: "pairs"},
    "link": {4: "pairs"},
    "status": {},
    "metric": {5: "numbers", 7: "numbers", 9: "histograms", 12: "pairs"},
    "numbers": {1: "number"},
    "number": {7: "pairs"},
    "histograms": {1: "histogram"},
    "histogram": {9: "pairs"},
}


def wire_fields(message: bytes) -> Iterator[tuple[int, bytes | int]]:
    at = 0
    while at < len(message):
        key, at = read_varint(message, at)
        if key & 7 == 0:
            value, at = read_varint(message, at)
            yield key >> 3, value
            continue
        length, at = read_varint(message, at) if key & 7 == 2 else ({1: 8, 5: 4}[key & 7], at)
        content = message[at : at + length]
        at += length
        yield key >> 3, content if key & 7 == 2 else int.from_bytes(content, "little")


def any_value(message: bytes) -> Json:
    """Returns a double as a tuple, so that it differs from an equal integer."""
    for number, value in wire_fields(message):
        if isinstance(value, int):
            as_bytes = value.to_bytes(8, "little")
            return {2: bool(value), 3: struct.unpack("<q", as_bytes)[0], 4: ("double", *struct.unpack("<d", as_bytes))}[
                number
            ]
        if number not in (5, 6):
            return value.decode(errors="replace") if number == 1 else value
        inner = [item for _, item in wire_fields(value) if isinstance(item, bytes)]
        return [any_value(item) for item in inner] if number == 5 else dict(map(pair, inner))
    return None


def pair(message: bytes) -> tuple[str, Json]:
    parts = {number: value for number, value in wire_fields(message) if isinstance(value, bytes)}
    return parts.get(1, b"").decode(errors="replace"), any_value(parts.get(2, b""))


def flattened(message: bytes, kind: str, path: str = "") -> dict[str, Json]:
    """Returns each value that is not a default under a path such as `/scope logs0/log0/word`."""
    found: dict[str, Json] = {}
    seen: list[int] = []
    for number, value in wire_fields(message):
        inner = MESSAGES[kind].get(number)
        if isinstance(value, int) or inner is None:
            found |= {f"{path}/{number}": value} if value else {}
        elif inner == "pairs":
            key, content = pair(value)
            found[f"{path}/{key}"] = content
        elif inner == "any":
            found |= {f"{path}/body": any_value(value)} if value else {}
        else:
            found |= flattened(value, inner, f"{path}/{inner}.{number}.{seen.count(number)}")
            seen.append(number)
    return found
