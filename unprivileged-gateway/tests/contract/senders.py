"""Sends test data to each receiver of a gateway, and yields the entries for the statuses of the responses."""

import json
import socket
import time
from collections.abc import Iterable, Iterator

from backends import TENANT_HEADER
from testkit import wire
from testkit.net import JSON_TYPE, Json, request
from testkit.programs import Gateway

TRACE = f"{1:032x}"
LOKI_PUSH = "/loki/api/v1/push"
LOKI_PATHS = (LOKI_PUSH, "/api/prom/push", "/api/v1/push", "/loki/api/v1/raw", "/promtail/api/v1/raw", "/api/v1/raw")


def attributes(values: dict[str, str]) -> Json:
    return {"attributes": [{"key": key, "value": {"stringValue": value}} for key, value in values.items()]}


def resource(extra: dict[str, str] | None = None) -> Json:
    return {"resource": attributes({"service.name": "contract", **(extra or {})})}


def logs(numbers: Iterable[int], extra: dict[str, str] | None = None, **fields: Json) -> Json:
    """Returns an OTLP/JSON request. `extra` holds attributes of the resource, and `fields` are set in each record."""
    record = {"timeUnixNano": str(time.time_ns()), "severityNumber": 9, **fields}
    records = [{**record, "body": {"stringValue": f"id-logs-{number:05}"}} for number in numbers]
    return {"resourceLogs": [{**resource(extra), "scopeLogs": [{"logRecords": records}]}]}


def traces(numbers: Iterable[int]) -> Json:
    now = str(time.time_ns())
    span = {"name": "id-traces-00000", "kind": 2, "startTimeUnixNano": now, "endTimeUnixNano": now}
    spans = [{"traceId": f"{number + 1:032x}", "spanId": f"{number + 1:016x}", **span} for number in numbers]
    return {"resourceSpans": [{**resource(), "scopeSpans": [{"spans": spans}]}]}


def metrics(numbers: Iterable[int]) -> Json:
    point = {"timeUnixNano": str(time.time_ns()), "asDouble": 1}
    points = [{**point, **attributes({"number": str(number)})} for number in numbers]
    gauge = {"name": "contract", "gauge": {"dataPoints": points}}
    return {"resourceMetrics": [{**resource(), "scopeMetrics": [{"metrics": [gauge]}]}]}


def post_otlp(gateway: Gateway, signal: str, body: Json, tenant: str = "") -> str:
    headers = JSON_TYPE | {TENANT_HEADER: tenant} if tenant else JSON_TYPE
    status = request(f"{gateway.otlp_url}/v1/{signal}", json.dumps(body).encode(), headers).status
    return f"http POST /v1/{signal} {status} (OTLP over HTTP, JSON)"


def send_otlp(gateway: Gateway) -> Iterator[str]:
    yield post_otlp(gateway, "logs", logs(range(5)))
    yield post_otlp(gateway, "traces", traces(range(5)))
    yield post_otlp(gateway, "metrics", metrics(range(5)))
    yield post_otlp(gateway, "logs", logs([5], {"k8s.namespace.name": "shop", "k8s.pod.name": "web-0"}), "blue")
    # The backend refuses this tenant, so it is reported as failing.
    yield post_otlp(gateway, "logs", logs([6]), "red")
    # This is not a valid name of a tenant, so the record is quarantined and can be purged.
    yield post_otlp(gateway, "logs", logs([7], {"team": "no name"}))
    # A debug line is held back from `loki/routed` until its trace is released.
    yield post_otlp(gateway, "logs", logs([8], severityNumber=5, traceId=TRACE))


def loki_body(app: str, line: str) -> bytes:
    stream = {"stream": {"app": app}, "values": [[str(time.time_ns()), line]]}
    return json.dumps({"streams": [stream]}).encode()


def send_loki(address: str) -> Iterator[str]:
    def post(path: str, body: bytes) -> str:
        return f"http POST {path} {request(f'http://{address}{path}', body, JSON_TYPE).status}"

    yield f"http GET /ready {request(f'http://{address}/ready').status} (receive.loki)"
    for path in LOKI_PATHS:
        yield f"{post(path, loki_body('shop', 'a line that is not JSON'))} (receive.loki)"
    yield f"{post(LOKI_PUSH, b'{')} (receive.loki, unreadable)"
    # The first requests use up the quota, so only the status of the last one is recorded.
    loud = [post(LOKI_PUSH, loki_body("loud", "x" * 30_000)) for _ in range(3)]
    yield f"{loud[-1]} (receive.loki, above a quota)"


def send_remote_write(address: str) -> Iterator[str]:
    label = wire.text(1, "__name__") + wire.text(2, "pushed")
    sample = wire.double(1, 1) + wire.uint(2, time.time_ns() // 1_000_000)
    message = wire.blob(1, wire.blob(1, label) + wire.blob(2, sample))
    # This snappy block has a single literal, whose tag can describe up to 60 bytes.
    body = wire.varint(len(message)) + bytes([(len(message) - 1) << 2]) + message
    headers = {"Content-Type": "application/x-protobuf", "Content-Encoding": "snappy"}
    status = request(f"http://{address}/api/v1/write", body, headers).status
    yield f"http POST /api/v1/write {status} (receive.remote_write)"


def send_syslog(address: str) -> None:
    host, _, port = address.partition(":")
    with socket.create_connection((host, int(port))) as connection:
        connection.sendall(b"<165>1 - web1 shop 812 ID47 - paid\nno priority\n")


def send_to_all_receivers(gateway: Gateway) -> Iterator[str]:
    receive = gateway.config["receive"]
    yield from send_otlp(gateway)
    yield from send_loki(receive["loki"]["listen"])
    yield from send_remote_write(receive["remote_write"]["listen"])
    send_syslog(receive["syslog"]["devices"]["tcp"])
