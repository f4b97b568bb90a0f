"""A release from an archive gives a backend what direct delivery has given it, also across a kill."""

import os
import shutil
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from rules.rig import Rig
from testkit.backend import Backend
from testkit.checks import wait_equal, wait_for
from testkit.net import Json
from testkit.otlp import log_record
from testkit.process import Process
from testkit.programs import Gateway

from .gateways import HOUR_NS, THEN_NS, YEAR, archives, archiving, send, wait_until_sent
from .stores import Store

SOURCES = ["otlp", "pod", "file", "syslog", "push", "journal"]
LINES, LINES_PER_HOUR = 10_000, 20
JOB = "data/archive-release.json"
ALL_OF_CART = ["--archive", "year", "--service", "cart", "--since", "100d"]


def write_journal(directory: Path, message: str) -> None:
    program = os.environ.get("BULKHEAD_JOURNAL_REMOTE") or pytest.skip("BULKHEAD_JOURNAL_REMOTE is not set")
    times = f"__REALTIME_TIMESTAMP={time.time_ns() // 1000}\n__MONOTONIC_TIMESTAMP=1\n_BOOT_ID={'a' * 32}"
    entry = f"{times}\n_SYSTEMD_UNIT=cart.service\nPRIORITY=3\nMESSAGE={message}\n\n"
    directory.mkdir()
    libraries = {"LD_LIBRARY_PATH": os.environ.get("BULKHEAD_JOURNAL_REMOTE_LIBS", "")}
    command = [program, "--output", str(directory / "a.journal"), "-"]
    subprocess.run(command, input=entry.encode(), env=libraries, check=True, capture_output=True)


def backends(backend: Backend, path: str) -> Json:
    """Returns one destination of each form, whose tenant is the sender's."""
    tenant = {"tenant": {"from": ["sender_tenant"], "default": "none"}}
    otlp = {"endpoint": f"{backend.url}/{path}", "protocol": "http", "signals": ["logs", "traces"]}
    lines = {
        line: {"url": f"{backend.url}/{path}/{line}/push", "line": line, **tenant} for line in ("body", "alloy_json")
    }
    return {"loki": lines, "otlp": {"all": otlp | tenant}}


def received(backend: Backend, path: str) -> list[str]:
    """Returns each record with all that was sent about it. Only the division into requests is left out."""
    entries = [
        (line, *entry) for line in ("body", "alloy_json") for entry in backend.entries_at(f"/{path}/{line}/push")
    ]
    records = [
        (record.tenant, [part.SerializeToString() for part in (record.resource, record.scope, record.message)])
        for signal in ("logs", "traces")
        for record in backend.records(f"/{path}/v1/{signal}")
    ]
    return sorted(map(repr, [*entries, *records]))


def send_from_every_source(rig: Rig) -> None:
    now, ids = time.time_ns(), {"traceId": "ab" * 16, "spanId": "cd" * 8}
    typed = [{"intValue": "7"}, {"doubleValue": 1.0}, {"boolValue": False}, {"bytesValue": "AP8="}, {}]
    own = [{"key": "same", "value": value} for value in typed]
    body = {"kvlistValue": {"values": [{"key": "text", "value": {"stringValue": "marked otlp"}}, *own]}}
    resource, scope = {"service.name": "cart", "zones": ["a", "b"]}, {"name": "lib", "attributes": own}
    rig.send_otlp("logs", resource, {"timeUnixNano": now, "body": body, "attributes": own, **ids}, scope)
    events = [{"name": "retry", "timeUnixNano": now + 1, "attributes": own, "droppedAttributesCount": 2}]
    times = {"startTimeUnixNano": now, "endTimeUnixNano": now + 5}
    span = {"name": "marked", "kind": 2, "flags": 257, "events": events, "links": [ids], "attributes": own}
    rig.send_otlp("traces", resource, span | times | ids, scope)
    rig.log_of_pod(f'{{"level":"warn","msg":"marked pod","trace_id":"{"ab" * 16}","user":7}}')
    rig.log_of_file("level=error marked file")
    rig.syslog("marked syslog", '[origin ip="10.0.0.1"]')
    rig.push({"job": "cart", "zone": "a"}, "marked push", {"user": "7"})


@pytest.mark.parametrize("parse", ["off", "auto"])
def test_a_release_equals_direct_delivery(bin_dir: Path, directory: Path, store: Store, parse: str) -> None:
    write_journal(directory / "journal", "marked journal")
    logs = {"pods": {"parse": parse}, "files": {"audit": {"parse": parse}}}
    with Rig(bin_dir, directory) as rig:
        journal = {"journal": {"directory": directory / "journal"}}
        with rig.running(
            parse, send=archives(store) | backends(rig, "direct"), logs=logs | journal, scrape=None
        ) as first:
            send_from_every_source(rig)
            records = len(SOURCES) + 1
            wait_equal("the archived records", lambda: first.counts(YEAR), (records, 0, 0))
            wait_equal("the direct records", lambda: len(received(rig, "direct")), records + 2 * len(SOURCES))
        bodies = store.query("logs", "Body")
        assert [source for source in SOURCES if not any(f"marked {source}" in body for (body,) in bodies)] == []

        to = archives(store) | backends(rig, "later")
        sections = {"node": {"name": "n1"}, "send": to, "logs": logs, "probe": {"socket": directory / "none"}}
        with archiving(bin_dir, directory, store, "empty", **sections).start().wait_ready() as later:
            for destination in ("loki/body", "loki/alloy_json", "otlp/all"):
                flags = ["--archive", "year", "--search", "marked", "--since", "1h", "--destination", destination]
                result = later.command("release", *flags)
                assert result.returncode == 0, result.stderr
                wait_until_sent(later, destination)
            assert received(rig, "later") == received(rig, "direct")
            wait_until_sent(later)
        assert store.query("logs", "Body") == bodies, "released records are not archived again"


def holding_back(bin_dir: Path, directory: Path, local: Store, backend: Backend, **loki: Json) -> Gateway:
    held = {"hold_back": {"all": {"signal": "logs", "where": {"service": "cart"}}}}
    to = {"loki": {"mock": backend.send["loki"]["mock"] | held | loki}}
    return archiving(bin_dir, directory, local, send=archives(local) | to)


def test_a_release_says_beforehand_that_lines_are_too_old(bin_dir: Path, directory: Path, local: Store) -> None:
    with Backend() as backend, holding_back(bin_dir, directory, local, backend).start().wait_ready() as gateway:
        send(gateway, "logs", [log_record("password=hunter2", THEN_NS)])
        wait_until_sent(gateway)
        dry_run = gateway.command("release", *ALL_OF_CART, "--dry-run")
        assert "would release 1 log line" in dry_run.stdout
        assert "limits.age" in dry_run.stderr
        refused = gateway.command("release", *ALL_OF_CART)
        assert refused.returncode != 0
        assert "limits.age" in refused.stderr

        gateway.config["send"]["loki"]["mock"]["limits"] = {"age": "365d"}
        gateway.config["process"] = [{"name": "passwords", "signal": "logs", "redact": {"*password*": ".*"}}]
        gateway.reload()
        assert gateway.command("release", *ALL_OF_CART).returncode == 0
        wait_until_sent(gateway, "loki/mock")
        (entry,) = backend.entries
        assert entry.text.startswith("password=")
        assert "hunter2" not in entry.text


def test_the_lines_of_a_rule_can_go_to_another_destination(bin_dir: Path, directory: Path, local: Store) -> None:
    with Backend() as backend, holding_back(bin_dir, directory, local, backend) as gateway:
        old = {"url": f"{backend.url}/old/push", "intake": False, "limits": {"age": "365d"}}
        gateway.config["send"]["loki"]["old"] = old
        send(gateway.start().wait_ready(), "logs", [log_record("held", THEN_NS)])
        send(gateway, "logs", [log_record("sent", THEN_NS)], "bank")
        wait_until_sent(gateway)
        flags = ["--archive", "year", "--rule", "all", "--since", "100d", "--destination", "loki/old"]
        assert gateway.command("release", *flags).returncode == 0
        wait_until_sent(gateway, "loki/old")
        assert [entry.text for _, entry in backend.entries_at("/old/push")] == ["held"]


@contextmanager
def releasing(bin_dir: Path, directory: Path, local: Store) -> Iterator[tuple[Gateway, Backend, Process]]:
    """Starts the release of many objects, and returns at its first lines."""
    times = (THEN_NS + number * HOUR_NS // LINES_PER_HOUR for number in range(LINES))
    with Backend() as backend, holding_back(bin_dir, directory, local, backend, limits={"age": "365d"}) as gateway:
        send(gateway.start().wait_ready(), "logs", map(log_record, map(str, range(LINES)), times))
        wait_until_sent(gateway)
        config = shutil.copy(gateway.write_config(), directory / "client.yaml")
        with Process(gateway.program, directory, "release", *ALL_OF_CART, "-c", config).start() as command:
            wait_for("the first lines", lambda: backend.entries, interval=0.001)
            yield gateway, backend, command


def test_a_release_continues_after_a_kill(bin_dir: Path, directory: Path, local: Store) -> None:
    with releasing(bin_dir, directory, local) as (gateway, backend, _):
        gateway.stop()
        assert (gateway.directory / JOB).exists(), "the release has ended before the kill"
        arrived_before = len(backend.entries)

        gateway.start().wait_ready()
        wait_equal("the released lines", lambda: len({entry.text for entry in backend.entries}), LINES, 180)
        wait_for("the end of the release", lambda: not (gateway.directory / JOB).exists())
        # Delivery also repeats what it had sent since it last saved its cursor.
        assert len(backend.entries) - arrived_before < 1.25 * LINES


def test_a_release_ends_when_its_destination_is_removed(bin_dir: Path, directory: Path, local: Store) -> None:
    with releasing(bin_dir, directory, local) as (gateway, _, command):
        gateway.config["send"] = archives(local)
        gateway.reload()
        assert command.child.wait(60) == 1
        assert "no destination holds records back" in command.log.read_text()
        assert not (gateway.directory / JOB).exists()
