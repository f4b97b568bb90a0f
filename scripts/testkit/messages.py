"""The protobuf messages of the protocols other than OTLP, with only the fields that the tests use, and Snappy.

The classes are only declarations. The functions work with protobuf's own classes behind them, which are much faster,
and take a nested message as a dictionary.
"""

# proto-plus has no type hints.
# mypy: allow-subclassing-any

import io
from collections.abc import Mapping
from typing import Any

import cramjam
from google.protobuf.proto import serialize_length_prefixed
from google.protobuf.timestamp_pb2 import Timestamp
from proto import BYTES, DOUBLE, INT32, INT64, SINT32, SINT64, STRING, UINT32, UINT64, Field, Message, RepeatedField


def encode(kind: type[Message], **fields: Any) -> bytes:
    return bytes(kind.pb()(**fields).SerializeToString())


def encode_with_length(kind: type[Message], **fields: Any) -> bytes:
    serialize_length_prefixed(kind.pb()(**fields), out := io.BytesIO())
    return out.getvalue()


def decode(kind: type[Message], body: bytes) -> Any:
    return kind.pb().FromString(body)


def snappy(plain: bytes) -> bytes:
    return bytes(cramjam.snappy.compress_raw(plain))


def unsnappy(block: bytes) -> bytes:
    return bytes(cramjam.snappy.decompress_raw(block))


def timestamp(unix_ns: int) -> Timestamp:
    return Timestamp(seconds=unix_ns // 10**9, nanos=unix_ns % 10**9)


def to_labels(pairs: Mapping[str, str]) -> list[dict[str, str]]:
    """Sorts the labels, as remote write requires."""
    return [{"name": name, "value": value} for name, value in sorted(pairs.items())]


def from_labels(labels: Any) -> dict[str, str]:
    return {label.name: label.value for label in labels}


class Label(Message):
    name = Field(STRING, number=1)
    value = Field(STRING, number=2)


class LokiPush(Message):
    """`logproto.PushRequest`."""

    class Entry(Message):
        timestamp = Field(Timestamp, number=1)
        line = Field(STRING, number=2)
        structured_metadata = RepeatedField(Label, number=3)

    class Stream(Message):
        labels = Field(STRING, number=1)
        entries = RepeatedField("LokiPush.Entry", number=2)

    streams = RepeatedField(Stream, number=1)


class RemoteWrite(Message):
    """`prometheus.WriteRequest`, of protocol 1."""

    class Sample(Message):
        value = Field(DOUBLE, number=1)
        timestamp = Field(INT64, number=2)

    class Exemplar(Message):
        labels = RepeatedField(Label, number=1)
        value = Field(DOUBLE, number=2)
        timestamp = Field(INT64, number=3)

    class Series(Message):
        labels = RepeatedField(Label, number=1)
        samples = RepeatedField("RemoteWrite.Sample", number=2)
        exemplars = RepeatedField("RemoteWrite.Exemplar", number=3)

    class Metadata(Message):
        type = Field(INT32, number=1)
        metric_family_name = Field(STRING, number=2)

    timeseries = RepeatedField(Series, number=1)
    metadata = RepeatedField(Metadata, number=3)


class MetricFamily(Message):
    """`io.prometheus.client.MetricFamily`. It is proto2, whose writers do not omit a zero, hence `optional`."""

    COUNTER, GAUGE, HISTOGRAM = 0, 1, 4

    class Value(Message):
        """A gauge or a counter."""

        value = Field(DOUBLE, number=1)
        created_timestamp = Field(Timestamp, number=3)

    class Exemplar(Message):
        label = RepeatedField(Label, number=1)
        value = Field(DOUBLE, number=2)
        timestamp = Field(Timestamp, number=3)

    class BucketSpan(Message):
        offset = Field(SINT32, number=1, optional=True)
        length = Field(UINT32, number=2)

    class Histogram(Message):
        sample_count = Field(UINT64, number=1)
        sample_sum = Field(DOUBLE, number=2)
        schema = Field(SINT32, number=5, optional=True)
        zero_threshold = Field(DOUBLE, number=6)
        zero_count = Field(UINT64, number=7, optional=True)
        positive_span = RepeatedField("MetricFamily.BucketSpan", number=12)
        # The tests have one bucket. A repeated field would be packed, unlike in proto2.
        positive_delta = Field(SINT64, number=13)
        exemplars = RepeatedField("MetricFamily.Exemplar", number=16)

    class Metric(Message):
        label = RepeatedField(Label, number=1)
        gauge = Field("MetricFamily.Value", number=2)
        counter = Field("MetricFamily.Value", number=3)
        histogram = Field("MetricFamily.Histogram", number=7)

    name = Field(STRING, number=1)
    type = Field(INT32, number=3, optional=True)
    metric = RepeatedField(Metric, number=4)


class Profile(Message):
    """`perftools.profiles.Profile`, of pprof. A name, a type and a unit are positions in `string_table`."""

    class ValueType(Message):
        type = Field(INT64, number=1)
        unit = Field(INT64, number=2)

    class Sample(Message):
        location_id = RepeatedField(UINT64, number=1)
        value = RepeatedField(INT64, number=2)

    class Line(Message):
        function_id = Field(UINT64, number=1)
        line = Field(INT64, number=2)

    class Location(Message):
        id = Field(UINT64, number=1)
        line = RepeatedField("Profile.Line", number=4)

    class Function(Message):
        id = Field(UINT64, number=1)
        name = Field(INT64, number=2)
        system_name = Field(INT64, number=3)
        filename = Field(INT64, number=4)

    sample_type = RepeatedField(ValueType, number=1)
    sample = RepeatedField(Sample, number=2)
    location = RepeatedField(Location, number=4)
    function = RepeatedField(Function, number=5)
    string_table = RepeatedField(STRING, number=6)
    time_nanos = Field(INT64, number=9)
    duration_nanos = Field(INT64, number=10)
    period_type = Field(ValueType, number=11)
    period = Field(INT64, number=12)


class PyroscopePush(Message):
    """`push.v1.PushRequest`."""

    class Sample(Message):
        raw_profile = Field(BYTES, number=1)

    class Series(Message):
        labels = RepeatedField(Label, number=1)
        samples = RepeatedField("PyroscopePush.Sample", number=2)

    series = RepeatedField(Series, number=1)
