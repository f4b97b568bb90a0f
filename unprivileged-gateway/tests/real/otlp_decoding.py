"""Decodes OTLP requests so that equal records compare equal, whatever the order of their fields and attributes."""

from google.protobuf.descriptor_pb2 import FileDescriptorProto
from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.message import Message
from google.protobuf.message_factory import GetMessageClass
from opentelemetry.proto.common.v1 import common_pb2
from opentelemetry.proto.logs.v1 import logs_pb2
from opentelemetry.proto.metrics.v1 import metrics_pb2
from opentelemetry.proto.resource.v1 import resource_pb2
from opentelemetry.proto.trace.v1 import trace_pb2
from testkit.net import Json
from testkit.otlp import SIGNALS, fields


def with_bytes_for_strings() -> DescriptorPool:
    """Returns a copy of OTLP's messages that accepts invalid UTF-8, which the Collector sends after some statements."""
    pool = DescriptorPool()
    for module in common_pb2, resource_pb2, logs_pb2, metrics_pb2, trace_pb2:
        file = FileDescriptorProto.FromString(module.DESCRIPTOR.serialized_pb)
        for field in (field for message in file.message_type for field in message.field):
            if field.type == field.TYPE_STRING:
                field.type = field.TYPE_BYTES
        pool.Add(file)
    return pool


LENIENT = with_bytes_for_strings()


def any_value(value: Message) -> Json:
    """Returns a double as a tuple, so that it differs from an equal integer."""
    match kind := value.WhichOneof("value"):
        case "string_value":
            return value.string_value.decode(errors="replace")
        case "double_value":
            return "double", value.double_value
        case "array_value":
            return [any_value(item) for item in value.array_value.values]
        case "kvlist_value":
            return pairs(value.kvlist_value.values)
    return kind and getattr(value, kind)


def pairs(attributes: list[Message]) -> dict[str, Json]:
    return {pair.key.decode(errors="replace"): any_value(pair.value) for pair in attributes}


def flattened(value: Json, path: str = "") -> dict[str, Json]:
    """Returns each value that is not a default under a path such as `/scope_logs/0/log_records/0/attributes/word`."""
    if path.endswith(("/attributes", "/metadata")):
        return {f"{path}/{key}": content for key, content in pairs(value).items()}
    if path.endswith("/body"):
        return {path: any_value(value)}
    if not isinstance(value, Message | list):
        return {path: value}

    parts = enumerate(value) if isinstance(value, list) else fields(value).items()
    return {key: leaf for name, part in parts for key, leaf in flattened(part, f"{path}/{name}").items()}


def flat_resources(signal: str, body: bytes) -> list[dict[str, Json]]:
    """Returns each resource of a request, with its records."""
    kind, resources, *_ = SIGNALS[signal]
    request = GetMessageClass(LENIENT.FindMessageTypeByName(kind.DESCRIPTOR.full_name)).FromString(body)
    return [flattened(group) for group in getattr(request, resources)]
