"""Numbered OTLP records in JSON. Their only resource attribute is `service.name`, so the gateway adds the pod."""

import json
import os
import time
from http.client import HTTPConnection, HTTPException

SIGNALS = ("logs", "traces", "metrics")
# Each line and span has this text, which a scenario may redact.
SECRET = "password=hunter2"


def attribute(key: str, value: str) -> dict[str, object]:
    return {"key": key, "value": {"stringValue": value}}


def request(signal: str, source: str, number: int) -> dict[str, object]:
    now, name = str(time.time_ns()), f"record {source} {number}; {SECRET}"
    resource = {"attributes": [attribute("service.name", source)]}
    if signal == "logs":
        line = {"timeUnixNano": now, "body": {"stringValue": name}}
        return {"resourceLogs": [{"resource": resource, "scopeLogs": [{"logRecords": [line]}]}]}
    if signal == "traces":
        ids = {"traceId": os.urandom(16).hex(), "spanId": os.urandom(8).hex()}
        span = {**ids, "name": name, "startTimeUnixNano": now, "endTimeUnixNano": now}
        return {"resourceSpans": [{"resource": resource, "scopeSpans": [{"spans": [span]}]}]}
    point = {"timeUnixNano": now, "asDouble": number, "attributes": [attribute("source", source)]}
    metric = {"name": "numbered", "gauge": {"dataPoints": [point]}}
    return {"resourceMetrics": [{"resource": resource, "scopeMetrics": [{"metrics": [metric]}]}]}


def send(connection: HTTPConnection, signal: str, source: str, number: int) -> None:
    """Sends one record, without a retry. Raises `OSError` or `HTTPException` unless it is acknowledged."""
    if signal == "profiles":
        now = int(time.time())
        path = f"/ingest?name={source}&from={now - 1}&until={now}&format=folded"
        connection.request("POST", path, f"record {source} {number};main 1\n".encode())
    else:
        body = json.dumps(request(signal, source, number)).encode()
        connection.request("POST", f"/v1/{signal}", body, {"Content-Type": "application/json"})
    response = connection.getresponse()
    response.read()
    if response.status != 200:
        raise HTTPException(f"status {response.status}")
