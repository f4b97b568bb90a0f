"""Gateways that write to Kafka or read from it. Their source and their destination are named `k`."""

from collections.abc import Iterable
from pathlib import Path

from google.protobuf.message import Message
from testkit.backend import Backend
from testkit.checks import wait_equal, wait_for
from testkit.net import Json, fetch
from testkit.otlp import encode_request, log_record, read_request
from testkit.programs import Gateway

DESTINATION = "kafka/k"
PROTOBUF = {"Content-Type": "application/x-protobuf"}


def writing(bin_dir: Path, directory: Path, to: Json, name: str = "writer") -> Gateway:
    return Gateway(bin_dir / "gateway", directory / name, send={"kafka": {"k": to}})


def reading(bin_dir: Path, directory: Path, source: Json, backend: Backend, **sections: Json) -> Gateway:
    sections = {"receive": {"kafka": {"k": source}}, "send": backend.send} | sections
    return Gateway(bin_dir / "gateway", directory / "reader", **sections)


def logs_to(topic: str) -> Json:
    return {"signals": ["logs"], "topics": {"logs": topic}}


def logs_from(topic: str, encoding: str = "lines") -> Json:
    """The group has the name of the topic."""
    return {"topics": {"logs": [topic]}, "group": topic, "encoding": encoding}


def send(gateway: Gateway, signal: str, records: Iterable[Message]) -> None:
    fetch(f"{gateway.otlp_url}/v1/{signal}", encode_request(signal, {"service.name": "cart"}, records), PROTOBUF)


def send_lines(gateway: Gateway, lines: Iterable[str]) -> None:
    send(gateway, "logs", map(log_record, lines))


def lines_of(requests: Iterable[bytes]) -> list[str]:
    return [record.body.string_value for request in requests for _, _, record in read_request("logs", request)]


def texts(backend: Backend) -> list[str]:
    return [entry.text for entry in backend.entries]


def wait_until_sent(gateway: Gateway, destination: str = DESTINATION) -> None:
    wait_equal(f"the backlog of {destination}", lambda: gateway.counts(destination)[2], 0, 180)


def wait_for_problem(gateway: Gateway, *parts: str) -> str:
    """Returns the list of problems, once it has all the texts."""

    def listed() -> str:
        text = gateway.get("/api/v1/problems").text()
        if not all(part in text for part in parts):
            raise ValueError(text)
        return text

    return wait_for(f"a problem with {parts}", listed, 120)
