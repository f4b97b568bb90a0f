"""A backend for Loki pushes, remote write, OTLP and Pyroscope that keeps what it gets. It is also a scrape target."""

import gzip
import struct
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from functools import cached_property

from .loki_push import Entry, read_push
from .net import HttpServer, Json, Request, Response
from .wire import fields, read_text, read_varint, unsnappy

# These maps name the fields of a message that are messages themselves.
Schema = Mapping[int, "Schema"]
PAIR: Schema = {2: {}}
RESOURCE: Schema = {1: PAIR}
POINTS: Schema = {1: {7: PAIR}}
RECORDS: dict[str, Schema] = {
    "logs": {5: {}, 6: PAIR},
    "traces": {9: PAIR, 11: {3: PAIR}, 13: {4: PAIR}, 15: {}},
    "metrics": {5: POINTS, 7: POINTS},
}
FIELD_NUMBER_MAX = 16
TENANT_HEADER = "X-Scope-OrgID"


def decode(message: bytes, schema: Schema) -> Json:
    """Returns the values of each field. It omits those with default values, which an encoder may or may not write."""
    found = {}
    for number in range(1, FIELD_NUMBER_MAX + 1):
        inner = schema.get(number)
        values = [
            value.strip(b"\0") and value if inner is None else decode(value, inner) for value in fields(message, number)
        ]
        if any(values):
            found[number] = values
    return found


def pairs(message: bytes, number: int) -> dict[str, str]:
    """Returns the attributes in a field, whose values must be strings."""
    return {read_text(pair, 1): read_text(next(fields(pair, 2)), 1) for pair in fields(message, number)}


@dataclass
class Record:
    """A log record, a span or a metric, with the encoded messages around it."""

    path: str
    tenant: str | None
    resource: bytes
    scope: bytes
    message: bytes

    def decoded(self) -> Json:
        own = decode(self.message, RECORDS[self.path.rpartition("/")[2]])
        return [self.tenant, decode(self.resource, RESOURCE), decode(self.scope, {3: PAIR}), own]


@dataclass
class Series:
    """One sample. `time` is the Unix time in milliseconds."""

    tenant: str | None
    labels: dict[str, str]
    value: float
    time: int


@dataclass(frozen=True)
class Push:
    """Gzip is removed from `body`, and snappy is not."""

    path: str
    tenant: str | None
    body: bytes
    is_snappy: bool

    @cached_property
    def plain(self) -> bytes:
        return unsnappy(self.body) if self.is_snappy else self.body

    def series(self) -> Iterator[Series]:
        for series in fields(self.plain, 1):
            labels = {read_text(label, 1): read_text(label, 2) for label in fields(series, 1)}
            for sample in fields(series, 2):
                (value,) = struct.unpack("<d", next(fields(sample, 1), bytes(8)))
                yield Series(self.tenant, labels, value, read_varint(next(fields(sample, 2), b"\0"), 0)[0])


class Backend(HttpServer):
    """A path of Loki ends with `/push`, and one of remote write with `/write`.

    `entries` has the lines of all paths. `send` is the section of a gateway's configuration that delivers lines here.
    While `refusal` is set, it is the response to every push, and nothing is kept.
    """

    def __init__(self) -> None:
        self.pushes: list[Push] = []
        self.entries: list[Entry] = []
        self.refusal: Response | None = None
        super().__init__(self.respond)
        self.url = f"http://{self.address}"
        self.send: Json = {"loki": {"mock": {"url": f"{self.url}/loki/api/v1/push"}}}

    def respond(self, request: Request) -> Response:
        if not request.body:
            path, _, query = request.path.partition("?")
            labels = f'path="{path}",query="{"&".join(sorted(query.split("&")))}",team="theirs",colour="red"'
            return Response(200, f"doors_open{{{labels}}} 3\ndoors_shut 4\n".encode())
        if refusal := self.refusal:
            return refusal

        encoding = request.headers["Content-Encoding"]
        is_snappy = encoding == "snappy" or request.path.endswith(("/push", "/write"))
        # The body is incomplete if its sender was killed.
        if len(request.body) == int(request.headers["Content-Length"]):
            body = gzip.decompress(request.body) if encoding == "gzip" else request.body
            self.pushes.append(Push(request.path, request.headers[TENANT_HEADER], body, is_snappy))
            if request.path.endswith("/push"):
                self.entries += list(read_push(body))

        content_type = "application/proto" if "/push.v1." in request.path else "application/x-protobuf"
        return Response(204) if is_snappy else Response(200, content_type=content_type)

    def bodies(self, path: str) -> Iterator[tuple[str | None, bytes]]:
        """Yields the tenant and the body of each request for a path."""
        return ((push.tenant, push.body) for push in list(self.pushes) if push.path == path)

    def select(self, is_wanted: Callable[[dict[str, str]], bool]) -> list[Entry]:
        """Returns the entries whose labels are wanted."""
        return [entry for entry in self.entries if is_wanted(entry.labels)]

    def of_job(self, job: str) -> list[Entry]:
        return self.select(lambda labels: labels.get("job") == job)

    def entries_at(self, path: str) -> list[tuple[str | None, Entry]]:
        return [(tenant, entry) for tenant, body in self.bodies(path) for entry in read_push(body)]

    def series(self, path: str) -> list[Series]:
        return [one for push in list(self.pushes) if push.path == path for one in push.series()]

    def records(self, path: str) -> list[Record]:
        return [
            Record(path, tenant, next(fields(resource, 1), b""), next(fields(scope, 1), b""), message)
            for tenant, body in self.bodies(path)
            for resource in fields(body, 1)
            for scope in fields(resource, 2)
            for message in fields(scope, 2)
        ]
