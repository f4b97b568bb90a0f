"""Three members write to a topic and read it again, through kills and a restart of the broker. No record is lost."""

import random
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from itertools import count
from pathlib import Path
from threading import Event

import pytest
from testkit.backend import Backend
from testkit.checks import wait_equal, wait_for
from testkit.programs import Gateway

from .clients import Kafka
from .event_hubs import REQUEST_BYTES_MAX, EventHubs
from .gateways import lines_of, logs_from, logs_to, send_lines, texts, wait_until_sent

KILLS = 50


class Sender:
    """Sends numbered lines, and never repeats a request."""

    def __init__(self) -> None:
        self.numbers, self.random = count(), random.Random(1)
        self.acknowledged: set[str] = set()

    def send(self, gateway: Gateway, records: int = 20, padding: int = 0) -> None:
        lines = [f"{next(self.numbers)}{'x' * padding}" for _ in range(records)]
        send_lines(gateway, lines)
        self.acknowledged.update(lines)

    def send_until(self, members: list[Gateway], is_done: Event) -> None:
        while not is_done.wait(0.04):
            with suppress(OSError):
                self.send(self.random.choice(members))


@pytest.mark.parametrize("is_event_hubs", [False, True], ids=["kafka", "event_hubs"])
def test_no_record_is_lost_in_either_direction(
    bin_dir: Path, directory: Path, own_kafka: Kafka, backend: Backend, is_event_hubs: bool
) -> None:
    kafka, proxy = own_kafka, EventHubs(own_kafka.broker)
    topic, settings = kafka.topic(partitions=6), proxy.settings if is_event_hubs else kafka.broker.settings
    source = settings(**logs_from(topic, "otlp_proto"), session_timeout="2s")
    send = {
        "kafka": {"k": settings(**logs_to(topic), where={"source": {"not": "kafka/k"}})},
        "loki": {"mock": backend.send["loki"]["mock"] | {"where": {"source": "kafka/k"}}},
    }
    members = [Gateway(bin_dir / "gateway", directory / f"n{number}", send=send) for number in range(3)]
    sender, is_done, chance = Sender(), Event(), random.Random(2)

    with proxy, ExitStack() as running, ThreadPoolExecutor() as threads:
        for member in members:
            member.config["receive"]["kafka"] = {"k": source}
            running.enter_context(member).start().wait_ready()
        wait_equal("the members of the group", lambda: len(kafka.members(topic)), 3)
        sender.send(members[0], records=600, padding=5_000)

        sending = threads.submit(sender.send_until, members, is_done)
        try:
            for kill in range(KILLS):
                # Half of the kills come during the rebalance after another kill.
                if kill % 2 == 0:
                    arrived = len(backend.entries)
                    wait_for("further lines", lambda: len(backend.entries) > arrived + 100, 180)
                if kill == KILLS // 2:
                    kafka.broker.stop()
                    kafka.broker.start()
                time.sleep(chance.uniform(0, 0.5))
                victim = chance.choice(members)
                victim.stop()
                victim.start().wait_ready()
        finally:
            is_done.set()
        sending.result()

        for member in members:
            wait_until_sent(member)
        wait_equal("the lag", lambda: kafka.lag(topic, topic), 0, 180)
        for member in members:
            wait_until_sent(member, "loki/mock")
            assert member.quarantine() == []

    written, read = lines_of(kafka.values(topic)), texts(backend)
    assert sender.acknowledged - set(written) == set()
    assert set(written) == set(read)
    if is_event_hubs:
        assert proxy.refused == [] and proxy.largest_request > REQUEST_BYTES_MAX // 2
    unique = len(set(written))
    print(f"{unique} records; repeats: {len(written) - unique} in writing, {len(read) - len(written)} in reading")
