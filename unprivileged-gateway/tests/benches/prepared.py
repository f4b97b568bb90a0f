"""Encodes numbered records as syslog, Loki pushes and OTLP before a measurement, and sends them.

Sending only copies bytes, so it costs little compared with the system under test. A batch has `BATCH` records with one
time. Its records have IDs as `loadgen` writes them, and its texts repeat after `VARIANTS` batches.
"""

import random
import socket
import struct
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import cache
from http.client import HTTPConnection

from opentelemetry.proto.logs.v1.logs_pb2 import LogRecord
from testkit.checks import expect
from testkit.messages import LokiPush, encode, snappy, timestamp, to_labels
from testkit.net import Json
from testkit.otlp import encode_request, log_record

from .pod_files import NAMESPACES, ROUTED_LEVELS, namespace, padded

SECOND = 1_000_000_000
BATCH, SOURCES_PER_BATCH = 1000, 4
VARIANTS = NAMESPACES // SOURCES_PER_BATCH
SYSLOG_CONNECTIONS = 4
# An HTTP connection has one request at a time, and the gateway responds only after a sync.
HTTP_CONNECTIONS = 32
# The number of the batch replaces these digits of each ID.
BLANK_BATCH = "N" * 9
# Each level has a severity in syslog, and one in OTLP.
SEVERITIES = {"debug": (7, 5), "info": (6, 9), "warn": (4, 13), "error": (3, 17)}


@dataclass
class Record:
    text: str
    level: str
    user: str


@cache
def sources(variant: int) -> dict[str, list[Record]]:
    """Returns the records of a batch by the namespace of their source."""
    rng = random.Random(variant)
    levels = ROUTED_LEVELS * (BATCH // len(ROUTED_LEVELS))
    rng.shuffle(levels)
    records = [
        Record(padded(rng, f"bh:00000000:{BLANK_BATCH}{index:03x}"), level, f"u{rng.randrange(10**6)}")
        for index, level in enumerate(levels)
    ]
    first = variant * SOURCES_PER_BATCH
    return {namespace(first + n): records[n::SOURCES_PER_BATCH] for n in range(SOURCES_PER_BATCH)}


def batches(records: int, encode_time: Callable[[int], bytes], write: Callable[[int, int], bytes]) -> list[bytes]:
    """Writes each variant once for each length of an encoded time, and fills in a copy for each batch.

    `write` takes a variant and a time. The number of records is rounded up, so that every variant occurs equally often.
    """
    started = time.time_ns() - 60 * SECOND
    between_times: dict[tuple[int, int], list[bytes]] = {}

    def batch(number: int) -> bytes:
        variant, unix_ns = number % VARIANTS, started + number * SECOND // 1000
        stamp = encode_time(unix_ns)
        if (key := (variant, len(stamp))) not in between_times:
            between_times[key] = write(variant, unix_ns).split(stamp)
        return stamp.join(between_times[key]).replace(BLANK_BATCH.encode(), b"%09x" % number)

    return [batch(number) for number in range(-(-records // (BATCH * VARIANTS)) * VARIANTS)]


def syslog(records: int) -> list[bytes]:
    """Returns RFC 5424 messages with octet counting, from 200 hosts."""

    def encode_time(unix_ns: int) -> bytes:
        return f"{datetime.fromtimestamp(unix_ns / SECOND, UTC):%Y-%m-%dT%H:%M:%S.%fZ}".encode()

    def write(variant: int, unix_ns: int) -> bytes:
        stamp = encode_time(unix_ns)
        # The hosts take turns with each message, as they do behind a relay.
        messages = (
            b"<%d>1 %b %b" % (128 + SEVERITIES[one.level][0], stamp, f"{host} shop 4711 - - {one.text}".encode())
            for turn in zip(*sources(variant).values())
            for host, one in zip(sources(variant), turn)
        )
        return b"".join(b"%d %b" % (len(message), message) for message in messages)

    return batches(records, encode_time, write)


def pushes(records: int) -> list[bytes]:
    """Returns pushes with streams of three labels, and entries with one pair of structured metadata."""

    def write(variant: int, unix_ns: int) -> bytes:
        def entry(one: Record) -> Json:
            return {"timestamp": stamp, "line": one.text, "structured_metadata": to_labels({"user": one.user})}

        stamp = timestamp(unix_ns)
        streams = [
            {"labels": f'{{app="shop", job="load", namespace="{name}"}}', "entries": map(entry, own)}
            for name, own in sources(variant).items()
        ]
        return encode(LokiPush, streams=streams)

    return [snappy(push) for push in batches(records, lambda at: timestamp(at).SerializeToString(), write)]


def plain_record(one: Record, unix_ns: int) -> LogRecord:
    """Returns a record with a severity, the text as the body, and one attribute."""
    severity, name = SEVERITIES[one.level][1], one.level.upper()
    return log_record(one.text, unix_ns, {"user": one.user}, severity_number=severity, severity_text=name)


def otlp(records: int, convert: Callable[[Record, int], LogRecord] = plain_record) -> list[bytes]:
    """Returns export requests whose resources have a service and a namespace."""

    def write(variant: int, unix_ns: int) -> bytes:
        def group(name: str, own: list[Record]) -> bytes:
            resource = {"service.name": "shop", "k8s.namespace.name": name}
            return encode_request("logs", resource, [convert(one, unix_ns) for one in own])

        return b"".join(group(name, own) for name, own in sources(variant).items())

    return batches(records, struct.Struct("<Q").pack, write)


class Sender:
    """Sends batches as fast as they are accepted, until all are sent or `seconds` have passed."""

    def __init__(self, batches: list[bytes], seconds: float = float("inf")) -> None:
        self.unsent, self.seconds, self.records = batches[::-1], seconds, len(batches) * BATCH

    def run(self, connections: int, send: Callable[[Iterator[bytes]], None]) -> int:
        """Returns the number of records that were sent."""
        deadline = time.monotonic() + self.seconds

        def next_batch() -> bytes | None:
            try:
                return self.unsent.pop() if time.monotonic() < deadline else None
            except IndexError:
                return None

        with ThreadPoolExecutor(connections) as pool:
            list(pool.map(send, [iter(next_batch, None) for _ in range(connections)]))
        return self.records - len(self.unsent) * BATCH

    def stream(self, port: int) -> int:
        def send(batches: Iterator[bytes]) -> None:
            with socket.create_connection(("127.0.0.1", port), timeout=60) as connection:
                for batch in batches:
                    connection.sendall(batch)

        return self.run(SYSLOG_CONNECTIONS, send)

    def post(self, port: int, path: str) -> int:
        def send(batches: Iterator[bytes]) -> None:
            connection = HTTPConnection("127.0.0.1", port, timeout=60)
            for batch in batches:
                connection.request("POST", path, batch, {"Content-Type": "application/x-protobuf"})
                response = connection.getresponse()
                reason = response.read()
                expect(response.status in (200, 204), f"a request got HTTP {response.status}: {reason[:200]!r}")
            connection.close()

        return self.run(HTTP_CONNECTIONS, send)
