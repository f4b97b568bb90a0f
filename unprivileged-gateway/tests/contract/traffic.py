"""Sends numbered records to a gateway, and remembers those that it has acknowledged."""

import json
import secrets
import threading
import time
from contextlib import suppress
from http.client import HTTPException
from itertools import count
from typing import Self

from testkit.backend import Backend
from testkit.checks import expect, wait_for
from testkit.net import JSON_TYPE, Json, fetch
from testkit.programs import Gateway

from .ids import wait_delivered

SIGNALS = ("logs", "traces", "metrics")
# Each period has one request of each signal.
PERIOD_SECONDS, RECORDS_PER_REQUEST = 0.4, 2
# This outlasts the longest pause between two retries.
DELIVERY_SECONDS = 120


def attributes(values: dict[str, str]) -> Json:
    return {"attributes": [{"key": key, "value": {"stringValue": value}} for key, value in values.items()]}


def otlp_request(signal: str, service: str, ids: list[str], fields: Json) -> Json:
    """Returns a request with one record for each ID. `fields` are set in each record."""
    now = str(time.time_ns())
    resource = {"resource": attributes({"service.name": service})}
    if signal == "logs":
        lines = [{"timeUnixNano": now, "severityNumber": 9, "body": {"stringValue": id}, **fields} for id in ids]
        return {"resourceLogs": [{**resource, "scopeLogs": [{"logRecords": lines}]}]}
    if signal == "traces":
        span = {"name": "GET /", "kind": 2, "startTimeUnixNano": now, "endTimeUnixNano": now, **fields}
        spans = [
            {"traceId": secrets.token_hex(16), "spanId": secrets.token_hex(8), **attributes({"id": id}), **span}
            for id in ids
        ]
        return {"resourceSpans": [{**resource, "scopeSpans": [{"spans": spans}]}]}
    points = [{"timeUnixNano": now, "asDouble": 1, **attributes({"id": id}), **fields} for id in ids]
    gauge = {"name": "numbered", "gauge": {"dataPoints": points}}
    return {"resourceMetrics": [{**resource, "scopeMetrics": [{"metrics": [gauge]}]}]}


class Traffic:
    """Sends all signals until its `with` block is left. Its service has the name of the gateway's node.

    It never repeats a request, so a record that arrives twice was repeated by a gateway. The backend of each signal
    has the signal's name.
    """

    def __init__(self, gateway: Gateway) -> None:
        self.url, self.service = gateway.otlp_url, gateway.config["node"]["name"]
        self.acknowledged: dict[str, list[str]] = {signal: [] for signal in SIGNALS}
        self.numbers, self.stopped = count(), threading.Event()
        self.thread = threading.Thread(target=self.run)

    def send(self, signal: str, records: int = 1, **fields: Json) -> list[str]:
        """Sends one request, and returns its IDs. They are not added to `acknowledged`."""
        ids = [f"id-{self.service}-{next(self.numbers):05}" for _ in range(records)]
        body = json.dumps(otlp_request(signal, self.service, ids, fields)).encode()
        fetch(f"{self.url}/v1/{signal}", body, JSON_TYPE)
        return ids

    def run(self) -> None:
        while not self.stopped.wait(PERIOD_SECONDS):
            for signal in SIGNALS:
                with suppress(OSError, HTTPException):
                    self.acknowledged[signal] += self.send(signal, RECORDS_PER_REQUEST)

    def wait_for_more(self) -> None:
        """Waits until several further requests of each signal are acknowledged."""
        goals = {signal: len(ids) + 3 * RECORDS_PER_REQUEST for signal, ids in self.acknowledged.items()}
        wait_for(
            f"{self.service} to accept records",
            lambda: all(len(self.acknowledged[signal]) >= goal for signal, goal in goals.items()),
        )

    def wait_delivered(self, backend: Backend) -> None:
        """Waits for the records that have been acknowledged so far."""
        for signal, ids in {signal: ids.copy() for signal, ids in self.acknowledged.items()}.items():
            expect(ids, f"{self.service} has acknowledged no {signal}")
            wait_delivered(backend, signal, ids, DELIVERY_SECONDS)

    def stop(self) -> None:
        self.stopped.set()
        self.thread.join()

    def __enter__(self) -> Self:
        self.thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()
