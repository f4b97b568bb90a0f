"""DuckDB finds each acknowledged record in the archive once, in the columns of ClickHouse's tables."""

import random
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from itertools import count
from pathlib import Path
from threading import Event

import pytest
from opentelemetry.proto.trace.v1.trace_pb2 import Status
from testkit.checks import wait_for
from testkit.net import Json, free_address
from testkit.otlp import attributes, log_record
from testkit.programs import Gateway

from .gateways import HOUR_NS, THEN_NS, YEAR, archives, archiving, send, span, wait_until_sent
from .stores import Store

KILLS = 50
PART_BYTES = 5 << 20


class Sender:
    """Sends numbered lines and spans of three hours, and never repeats a request."""

    def __init__(self) -> None:
        self.numbers, self.random = count(), random.Random(1)
        self.acknowledged: dict[str, set[str]] = {"logs": set(), "traces": set()}

    def send(self, gateway: Gateway, signal: str, records: int = 20, noise_bytes: int = 0) -> None:
        names = [str(next(self.numbers)) for _ in range(records)]
        times = [THEN_NS + (0 if noise_bytes else self.random.randrange(3 * HOUR_NS)) for _ in names]
        if signal == "logs":
            noise = ({"noise": self.random.randbytes(noise_bytes).hex()} for _ in names)
            send(gateway, signal, map(log_record, names, times, noise))
        else:
            send(gateway, signal, map(span, names, times))
        self.acknowledged[signal].update(names)

    def send_until(self, gateway: Gateway, is_done: Event) -> None:
        while not is_done.wait(0.02):
            with suppress(OSError):
                self.send(gateway, self.random.choice(list(self.acknowledged)))

    def send_several_parts(self, gateway: Gateway) -> None:
        for _ in range(4):
            self.send(gateway, "logs", 40, PART_BYTES // 100)

    def expect_once(self, store: Store) -> None:
        for signal, column in [("logs", "Body"), ("traces", "SpanName")]:
            found = Counter(name for (name,) in store.query(signal, column))
            assert len(self.acknowledged[signal]) > 0
            assert self.acknowledged[signal] - found.keys() == set(), f"{signal} are missing"
            assert [name for name, times in found.items() if times > 1] == [], f"{signal} are repeated"


def leave(member: Gateway) -> None:
    assert member.command("leave").returncode == 0
    member.finish(60)


def test_each_record_is_there_once_after_kills_and_a_scale_down(bin_dir: Path, directory: Path, store: Store) -> None:
    addresses = [free_address(), free_address()]

    def member(number: int) -> Gateway:
        cluster = {"listen": addresses[number], "join": addresses, "hand_over_port": 0, "join_timeout": "0s"}
        return archiving(bin_dir, directory, store, f"n{number}", cluster=cluster)

    sender, is_done, pauses = Sender(), Event(), random.Random(2)
    with member(0) as leaving, member(1) as staying, ThreadPoolExecutor() as threads:
        leaving.start().wait_ready()
        sending = threads.submit(sender.send_until, leaving, is_done)
        try:
            for kill in range(KILLS):
                if kill % 10 == 5:
                    sender.send_several_parts(leaving)
                # Half of the kills come just after a start, which finds a batch that is due or in doubt.
                time.sleep(pauses.uniform(0, 1.2 if kill % 2 else 0.15))
                leaving.stop()
                leaving.start().wait_ready()

            staying.start().wait_ready()
            wait_for("the other member", lambda: "n1" in leaving.get("/api/v1/cluster").text())
            sender.send(staying, "logs")
            sender.send_several_parts(leaving)
            leave(leaving)
        finally:
            is_done.set()
        sending.result()
        wait_until_sent(staying)

    sender.expect_once(store)
    assert max(file.stat().st_size for file in store.files.rglob("*.parquet")) > PART_BYTES


def test_the_successor_writes_what_a_member_could_not(bin_dir: Path, directory: Path, local: Store) -> None:
    addresses = [free_address(), free_address()]

    def member(number: int, **more: Json) -> Gateway:
        cluster = {"listen": addresses[number], "join": addresses, "hand_over_port": 0, "join_timeout": "0s"}
        return archiving(bin_dir, directory, local, f"n{number}", cluster=cluster, send=archives(local, **more))

    sender = Sender()
    with member(0, url=f"file://{directory}/unmounted") as leaving, member(1) as staying:
        leaving.start().wait_ready()
        staying.start().wait_ready()
        sender.send(leaving, "logs")
        sender.send(leaving, "traces")
        wait_for("the other member", lambda: "n1" in leaving.get("/api/v1/cluster").text())
        leave(leaving)
        wait_until_sent(staying)
    sender.expect_once(local)


def test_columns_have_the_route_the_tenant_and_no_secret(bin_dir: Path, directory: Path, local: Store) -> None:
    tenant = {"rules": [{"where": {"service": "bank"}, "name": "money"}], "default": "rest"}
    to = archives(local, tenant=tenant, where={"service": {"not": "noise"}})
    hiding = [{"name": "cards", "signal": ["logs", "traces"], "delete": ["card"]}]
    with archiving(bin_dir, directory, local, send=to, process=hiding).start().wait_ready() as gateway:
        line = log_record("paid", THEN_NS + 5, {"card": "4111", "items": 3}, severity_number=17, trace_id=b"t" * 16)
        for service in ("bank", "cart", "noise"):
            send(gateway, "logs", [line], service)
        failed = span("pay", THEN_NS)
        failed.status.code = Status.STATUS_CODE_ERROR
        failed.events.add(name="retry", attributes=attributes({"attempt": 2}))
        send(gateway, "traces", [failed])
        wait_until_sent(gateway)
        assert (gateway.destination(YEAR)["accepted"], gateway.counts(YEAR)) == (4, (3, 0, 0))

    columns = "ServiceName, Tenant, ResourceAttributes['service.name'], Body, LogAttributes, SeverityNumber, TraceId"
    expected = [
        (service, name, service, "paid", {"items": "3"}, 17, "74" * 16)
        for service, name in [("bank", "money"), ("cart", "rest")]
    ]
    assert local.query("logs", columns, "order by 1") == expected
    columns = "hour::int, epoch_us(Timestamp::timestamptz), SpanName, Duration, StatusCode"
    columns += ", Events[1].Name, Events[1].Attributes"
    hour = THEN_NS // HOUR_NS % 24
    assert local.query("traces", columns) == [(hour, THEN_NS // 1000, "pay", 10**6, "Error", "retry", {"attempt": "2"})]


def test_records_wait_in_the_wal_without_being_a_problem(bin_dir: Path, directory: Path, local: Store) -> None:
    """With the default of five minutes, only a stop writes them this early."""
    with archiving(bin_dir, directory, local, send={"archive": {"year": local.settings}}) as gateway:
        send(gateway.start().wait_ready(), "logs", [log_record("kept", THEN_NS)])
        assert gateway.counts(YEAR) == (0, 0, 1)
        assert gateway.command("problems").returncode == 0
        assert list(local.files.rglob("*.parquet")) == []
        gateway.child.terminate()
        assert gateway.child.wait(60) == 0
    assert local.query("logs", "Body") == [("kept",)]
    assert [file.stat().st_mode & 0o007 for file in local.files.rglob("*.parquet")] == [0]


def test_a_request_with_very_many_hours_keeps_the_year_a_number(bin_dir: Path, directory: Path, local: Store) -> None:
    with archiving(bin_dir, directory, local).start().wait_ready() as gateway:
        send(gateway, "logs", (log_record("line", THEN_NS + hour * HOUR_NS) for hour in range(1_030)))
        wait_until_sent(gateway)
        assert gateway.command("logs", "--archive", "year", "--since", "100d").stdout.count("line") == 1_030
    assert local.query("logs", "year > 2000, count(*)", "group by 1 order by 1") == [(False, 6), (True, 1_024)]


def test_clickhouse_reads_the_same_files(bin_dir: Path, directory: Path, local: Store) -> None:
    chdb = pytest.importorskip("chdb", reason="ClickHouse has 500 MB, so only `make test-all STEP=archive` installs it")
    with archiving(bin_dir, directory, local).start().wait_ready() as gateway:
        send(gateway, "logs", [log_record("paid", THEN_NS + 5, {"items": 3})])
        send(gateway, "traces", [span("pay", THEN_NS)])
        wait_until_sent(gateway)

    for signal, columns, expected in [
        ("logs", "toUnixTimestamp64Nano(Timestamp), Body, LogAttributes['items']", f"{THEN_NS + 5}\tpaid\t3"),
        ("traces", "SpanName, Duration, TraceId", f"pay\t1000000\t{'74' * 16}"),
    ]:
        query = f"select ServiceName, {columns} from file('{local.files}/{signal}/**/*.parquet')"
        assert str(chdb.query(query, "TSV")).strip() == f"cart\t{expected}"
