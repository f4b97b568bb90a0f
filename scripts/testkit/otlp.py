"""Writes and reads OTLP requests in protobuf, with the classes of `opentelemetry-proto`."""

from collections.abc import Iterable, Iterator, Mapping, MutableSequence
from typing import Any

from google.protobuf.message import Message
from google.protobuf.unknown_fields import UnknownFieldSet
from opentelemetry.proto.common.v1.common_pb2 import AnyValue, InstrumentationScope, KeyValue
from opentelemetry.proto.logs.v1.logs_pb2 import LogRecord, LogsData
from opentelemetry.proto.metrics.v1 import metrics_pb2
from opentelemetry.proto.metrics.v1.metrics_pb2 import Gauge, Metric, MetricsData, NumberDataPoint, Sum
from opentelemetry.proto.resource.v1.resource_pb2 import Resource
from opentelemetry.proto.trace.v1.trace_pb2 import TracesData

from .net import Json

DELTA, CUMULATIVE = metrics_pb2.AGGREGATION_TEMPORALITY_DELTA, metrics_pb2.AGGREGATION_TEMPORALITY_CUMULATIVE
# Each signal has a message that is encoded like its request, and the fields that lead from there to its records.
SIGNALS: dict[str, tuple[Any, str, str, str]] = {
    "logs": (LogsData, "resource_logs", "scope_logs", "log_records"),
    "traces": (TracesData, "resource_spans", "scope_spans", "spans"),
    "metrics": (MetricsData, "resource_metrics", "scope_metrics", "metrics"),
}
Attributes = Mapping[str, str | int | float]


def attributes(values: Attributes) -> list[KeyValue]:
    def any_value(value: Any) -> AnyValue:
        return AnyValue(**{{str: "string_value", int: "int_value", float: "double_value"}[type(value)]: value})

    return [KeyValue(key=key, value=any_value(value)) for key, value in values.items()]


def pairs(message: Message) -> dict[str, str]:
    """Returns the attributes of a message, whose values must be strings."""
    return {pair.key: pair.value.string_value for pair in message.attributes}


def log_record(body: str, at: int = 0, own: Attributes | None = None, **more: Any) -> LogRecord:
    return LogRecord(time_unix_nano=at, body=AnyValue(string_value=body), attributes=attributes(own or {}), **more)


def point(value: float, at: int, start: int = 0, own: Attributes | None = None) -> NumberDataPoint:
    labels = attributes(own or {})
    return NumberDataPoint(start_time_unix_nano=start, time_unix_nano=at, as_double=value, attributes=labels)


def gauge(name: str, *points: NumberDataPoint, **more: Any) -> Metric:
    return Metric(name=name, gauge=Gauge(data_points=points), **more)


def counter(name: str, temporality: Any, *points: NumberDataPoint, **more: Any) -> Metric:
    return Metric(
        name=name, sum=Sum(data_points=points, aggregation_temporality=temporality, is_monotonic=True), **more
    )


def encode_request(signal: str, resource: Attributes, records: Iterable[Message], scope: Json = None) -> bytes:
    """Returns a request with one resource. Concatenated requests are one request with all their resources."""
    kind, resources, scopes, items = SIGNALS[signal]
    group = {"resource": {"attributes": attributes(resource)}, scopes: [{"scope": scope, items: records}]}
    return bytes(kind(**{resources: [group]}).SerializeToString())


def read_request(signal: str, body: bytes) -> Iterator[tuple[Resource, InstrumentationScope, Message]]:
    """Yields each log record, span or metric, after its resource and its scope."""
    kind, resources, scopes, items = SIGNALS[signal]
    for group in getattr(kind.FromString(body), resources):
        for inner in getattr(group, scopes):
            yield from ((group.resource, inner.scope, record) for record in getattr(inner, items))


def fields(message: Message) -> dict[str, Any]:
    """Returns the fields by their names, and unknown ones by their numbers. A repeated field is a list.

    It omits zeros and empty messages, which an encoder may or may not write.
    """
    found: dict[str, Any] = {}
    for field, value in message.ListFields():
        if value.ByteSize() if isinstance(value, Message) else value or str(value) == "-0.0":
            found[field.name] = list(value) if isinstance(value, MutableSequence) else value
    for unknown in UnknownFieldSet(message):
        found.setdefault(str(unknown.field_number), []).append(unknown.data)
    return found


def as_json(value: Any) -> Json:
    """Converts a message, or the value of a field. Bytes become hexadecimal."""
    if isinstance(value, Message):
        return {name: as_json(inner) for name, inner in fields(value).items()}
    if isinstance(value, list):
        return [as_json(item) for item in value]
    return value.hex() if isinstance(value, bytes) else value
