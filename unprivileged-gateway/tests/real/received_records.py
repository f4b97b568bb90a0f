"""A backend for Loki pushes, remote write and OTLP that keeps what it gets. It is also a scrape target."""

import gzip
import struct
from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from stage import Trial
from testkit.loki_push import Entry, read_push
from testkit.net import HttpServer, Json, Request, Response
from testkit.wire import fields, read_text, unsnappy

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
    tenant: str | None
    labels: dict[str, str]
    value: float


class Backend:
    def __init__(self, trial: Trial) -> None:
        self.requests: list[Request] = []
        self.address = trial.cleanup.enter_context(HttpServer(self.respond)).address

    def respond(self, request: Request) -> Response:
        if not request.body:
            path, _, query = request.path.partition("?")
            labels = f'path="{path}",query="{"&".join(sorted(query.split("&")))}",team="theirs",colour="red"'
            return Response(200, f"doors_open{{{labels}}} 3\ndoors_shut 4\n".encode())
        # The body is incomplete if its sender was killed.
        if len(request.body) == int(request.headers["Content-Length"]):
            self.requests.append(request)
        return Response(200, content_type="application/x-protobuf") if "/v1/" in request.path else Response(204)

    def bodies(self, path: str) -> Iterator[tuple[str | None, bytes]]:
        """Yields the tenant and the body of each request for a path."""
        for request in [request for request in self.requests if request.path == path]:
            is_gzipped = request.headers["Content-Encoding"] == "gzip"
            yield request.headers["X-Scope-OrgID"], gzip.decompress(request.body) if is_gzipped else request.body

    def entries(self, path: str) -> list[tuple[str | None, Entry]]:
        return [(tenant, entry) for tenant, body in self.bodies(path) for entry in read_push(body)]

    def series(self, path: str) -> list[Series]:
        found = []
        for tenant, body in self.bodies(path):
            for series in fields(unsnappy(body), 1):
                labels = {read_text(label, 1): read_text(label, 2) for label in fields(series, 1)}
                values = (struct.unpack("<d", next(fields(sample, 1), bytes(8)))[0] for sample in fields(series, 2))
                found += [Series(tenant, labels, value) for value in values]
        return found

    def records(self, path: str) -> list[Record]:
        return [
            Record(path, tenant, next(fields(resource, 1), b""), next(fields(scope, 1), b""), message)
            for tenant, body in self.bodies(path)
            for resource in fields(body, 1)
            for scope in fields(resource, 2)
            for message in fields(scope, 2)
        ]
