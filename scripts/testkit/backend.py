"""A backend for Loki pushes, remote write, OTLP and Pyroscope that keeps what it gets. It is also a scrape target."""

import gzip
import json
import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import cached_property

from google.protobuf.message import Message
from opentelemetry.proto.common.v1.common_pb2 import InstrumentationScope
from opentelemetry.proto.resource.v1.resource_pb2 import Resource

from .messages import LokiPush, RemoteWrite, decode, from_labels, unsnappy
from .net import HttpServer, Json, Request, Response
from .otlp import as_json, read_request

TENANT_HEADER = "X-Scope-OrgID"


@dataclass
class Entry:
    """A line of Loki. `time` is the Unix time in nanoseconds."""

    text: str
    time: int
    labels: dict[str, str]
    metadata: dict[str, str]


def read_push(body: bytes) -> Iterator[Entry]:
    for stream in decode(LokiPush, unsnappy(body)).streams:
        pairs = re.findall(r'(\w+)=("(?:[^"\\]|\\.)*")', stream.labels)
        labels = {name: json.loads(quoted) for name, quoted in pairs}
        for entry in stream.entries:
            yield Entry(entry.line, entry.timestamp.ToNanoseconds(), labels, from_labels(entry.structured_metadata))


@dataclass
class Record:
    """A log record, a span or a metric, with the messages around it."""

    tenant: str | None
    resource: Resource
    scope: InstrumentationScope
    message: Message

    def decoded(self) -> Json:
        return as_json([self.tenant, self.resource, self.scope, self.message])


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
        for series in decode(RemoteWrite, self.plain).timeseries:
            labels = from_labels(series.labels)
            yield from (Series(self.tenant, labels, sample.value, sample.timestamp) for sample in series.samples)

    def records(self) -> Iterator[Record]:
        return (Record(self.tenant, *parts) for parts in read_request(self.path.rpartition("/")[2], self.body))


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
        return [one for push in list(self.pushes) if push.path == path for one in push.records()]
