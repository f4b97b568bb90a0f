"""Takes every kind of destination through an outage, a crash, a rejection and a replay, and looks for its secret.

The kinds come from the configuration's schema, so the test fails until a new kind has a case. `edge` and
`prometheus` have no backend that speaks HTTP and no replay, so they take the other steps in their own way.
"""

import json
import random
import signal
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import pytest
from testkit.checks import expect, expect_equal, wait_equal, wait_for
from testkit.net import Json, fetch, free_address
from testkit.process import certificate, output
from testkit.programs import Gateway, Sink

SECRET = "hunter2hunter2"


def export(gateway: Gateway, name: str, records: Json) -> None:
    suffix = name.capitalize()
    body = json.dumps({f"resource{suffix}": [{f"scope{suffix}": [records]}]}).encode()
    fetch(f"{gateway.otlp_url}/v1/{name}", body, {"Content-Type": "application/json"})


def send_line(gateway: Gateway, text: str = "sold") -> None:
    export(gateway, "logs", {"logRecords": [{"timeUnixNano": time.time_ns(), "body": {"stringValue": text}}]})


def send_sample(gateway: Gateway, name: str = "sold") -> None:
    point = {"timeUnixNano": time.time_ns(), "asDouble": 1}
    export(gateway, "metrics", {"metrics": [{"name": name, "gauge": {"dataPoints": [point]}}]})


def send_profile(gateway: Gateway) -> None:
    fetch(f"{gateway.otlp_url}/ingest?name=shop&format=folded", b"main;sell 1\n")


@dataclass(frozen=True)
class Case:
    kind: str
    # The name of the sink's listener.
    listener: str
    settings: Callable[[Backends], Json]
    send_record: Callable[[Gateway], None]
    # The status and the text with which the backend rejects a record.
    rejection: tuple[int, str]


class Backends(Sink):
    def __init__(self, bin_dir: Path, directory: Path) -> None:
        self.pyroscope = free_address()
        super().__init__(bin_dir / "loadgen", directory, f"--pyroscope={self.pyroscope}")

    def stored(self, listener: str) -> int:
        return int(self.get("/report").json()["doors"].get(listener, {}).get("records", 0))


CASES = [
    Case("loki", "loki", lambda sink: {"url": sink.loki_url}, send_line, (500, "label name is empty")),
    Case(
        "otlp",
        "otlp/grpc",
        lambda sink: {"endpoint": f"http://{sink.otlp_grpc}"},
        send_line,
        (400, "invalid traceid length"),
    ),
    Case(
        "otlp",
        "otlp/http",
        lambda sink: {"endpoint": f"http://{sink.otlp_http}", "protocol": "http"},
        send_line,
        (400, "invalid traceid length"),
    ),
    Case(
        "pyroscope", "pyroscope", lambda sink: {"url": f"http://{sink.pyroscope}"}, send_profile, (400, "size exceeds")
    ),
    Case(
        "remote_write",
        "remote_write",
        lambda sink: {"url": sink.remote_write_url},
        send_sample,
        (400, "out of order sample"),
    ),
]


def wait_for_counts(gateway: Gateway, kind: str, what: str, sent: int, quarantined: int, waiting: int) -> None:
    wait_equal(what, lambda: gateway.counts(f"{kind}/backend"), (sent, quarantined, waiting))


def crash(gateway: Gateway) -> None:
    gateway.stop(signal.SIGKILL)
    gateway.start().wait_ready()


def expect_hidden(gateway: Gateway, secret: str, *earlier_output: str) -> None:
    shown = [*earlier_output, json.dumps(gateway.status()), gateway.get("/metrics").text()]
    shown += [gateway.command("config", "print").stdout, gateway.log.read_text()]
    expect_equal("the lines with the secret", [line for line in "\n".join(shown).splitlines() if secret in line], [])


@pytest.fixture
def sink(bin_dir: Path, directory: Path) -> Iterator[Backends]:
    with Backends(bin_dir, directory) as sink:
        yield sink.start().wait_ready()


@pytest.fixture
def gateway(bin_dir: Path, directory: Path, case: Case, sink: Backends) -> Iterator[Gateway]:
    send = {case.kind: {"backend": case.settings(sink) | {"bearer": SECRET}}}
    with Gateway(bin_dir / "gateway", directory, send=send) as gateway:
        yield gateway.start().wait_ready()


@pytest.mark.parametrize("case", CASES, ids=lambda case: case.listener)
def test_a_destination_survives_each_fault(case: Case, sink: Backends, gateway: Gateway) -> None:
    name = f"{case.kind}/backend"
    expect_counts = partial(wait_for_counts, gateway, case.kind)

    sink.fault(status=503, text=f"overloaded by {SECRET}")
    case.send_record(gateway)
    wait_for("the report of the outage", lambda: "overloaded by" in json.dumps(gateway.destination(name)))
    expect_counts("the backlog", sent=0, quarantined=0, waiting=1)
    shown = [json.dumps(gateway.status())]

    crash(gateway)
    sink.fault()
    expect_counts("the delivery after the crash", sent=1, quarantined=0, waiting=0)
    # Remote write adds the series `target_info`.
    stored = sink.stored(case.listener)
    expect_equal("the stored records", stored, 2 if case.kind == "remote_write" else 1)

    status, text = case.rejection
    sink.fault(status=status, text=f"{text} from {SECRET}")
    case.send_record(gateway)
    expect_counts("the rejection", sent=1, quarantined=1, waiting=0)
    shown.append(json.dumps(gateway.quarantine()))
    expect(text in shown[-1], f"the quarantine does not show the backend's text: {shown[-1]}")

    sink.fault()
    gateway.post("/api/v1/wal/quarantine/replay")
    wait_for("the replay", lambda: sink.stored(case.listener) > stored)
    expect_hidden(gateway, SECRET, *shown)


def test_an_edge_survives_each_fault(bin_dir: Path, directory: Path) -> None:
    ca = certificate(directory, "ca")
    key = directory / "node.key"
    tls = {"cert_file": certificate(directory, "node", "ca"), "key_file": key}
    address = free_address()
    send = {"edge": {"backend": {"endpoint": address, "signals": ["logs"], "tls": tls | {"ca_file": ca}}}}
    core_sections = {
        "receive": {"edge": {"listen": address, "tls": tls | {"client_ca_file": ca}}},
        "send": {"loki": {"backend": {"url": f"http://{free_address()}/loki/api/v1/push"}}},
        "memory": {"budget": "1MiB"},
    }

    with Gateway(bin_dir / "gateway", directory / "edge", send=send) as gateway:
        send_line(gateway.start().wait_ready())
        wait_for_counts(gateway, "edge", "the backlog", sent=0, quarantined=0, waiting=1)
        crash(gateway)

        with Gateway(bin_dir / "gateway", directory / "core", **core_sections) as core:
            core.start().wait_ready()
            wait_for_counts(gateway, "edge", "the delivery after the crash", sent=1, quarantined=0, waiting=0)

            # Even when it is compressed, this line exceeds the core's memory.
            send_line(gateway, random.Random(1).randbytes(1_200_000).hex())
            send_line(gateway)
            wait_for_counts(gateway, "edge", "the rejection", sent=2, quarantined=1, waiting=0)
            wait_for_counts(core, "loki", "the core's records", sent=0, quarantined=0, waiting=2)
        expect_hidden(gateway, key.read_text().splitlines()[1], json.dumps(gateway.quarantine()))


def test_a_page_for_prometheus_survives_each_fault(bin_dir: Path, directory: Path) -> None:
    address = free_address()
    send = {"prometheus": {"backend": {"listen": address, "auth": {"bearer": SECRET}, "max_series": 2}}}

    def scrape() -> str:
        return fetch(f"http://{address}/metrics", None, {"Authorization": f"Bearer {SECRET}"}).text()

    with Gateway(bin_dir / "gateway", directory, send=send) as gateway:
        # Nothing waits for a scraper that is down.
        send_sample(gateway.start().wait_ready())
        wait_for_counts(gateway, "prometheus", "the outage", sent=1, quarantined=0, waiting=0)

        # The page is saved only at an orderly stop, so after a crash a series returns with its next sample.
        crash(gateway)
        send_sample(gateway)
        wait_for("the series after the crash", lambda: "sold" in scrape())

        # With `target_info`, the page is full.
        send_sample(gateway, "returned")
        wait_for("the count of the rejection", lambda: "prometheus_max_series" in gateway.get("/metrics").text())
        expect("returned" not in scrape(), "the page has more series than `max_series`")
        expect_hidden(gateway, SECRET)


def test_every_kind_has_a_case(bin_dir: Path) -> None:
    schema = json.loads(output(bin_dir / "gateway", "config", "schema"))
    kinds = set(schema["$defs"]["Destinations"]["properties"])
    # These have no backend that speaks HTTP. The tests of `kafka` are in ../brokers, and the others have their own too.
    expect_equal("the kinds", {case.kind for case in CASES} | {"archive", "edge", "kafka", "prometheus"}, kinds)
