"""What a destination writes, and what becomes of the records that a topic does not take."""

import json
import random
from pathlib import Path

import pytest
from testkit.checks import wait_equal
from testkit.otlp import log_record

from .clients import Kafka, new_name
from .gateways import DESTINATION, lines_of, logs_to, send, send_lines, wait_for_problem, wait_until_sent, writing

pytestmark = pytest.mark.xdist_group("kafka-writing")


@pytest.mark.parametrize("compression", ["none", "gzip", "snappy", "lz4", "zstd"])
def test_json_has_one_object_for_each_line(bin_dir: Path, directory: Path, kafka: Kafka, compression: str) -> None:
    topic = kafka.topic()
    to = kafka.broker.settings(**logs_to(topic), encoding="json", compression=compression)
    with writing(bin_dir, directory, to) as gateway:
        gateway.config["process"] = [{"name": "cards", "signal": ["logs"], "delete": ["card"]}]
        lines = [log_record(f'"{number}"', 1_700_000_000 * 10**9, {"card": "4111", "n": 1}) for number in range(3)]
        send(gateway.start().wait_ready(), "logs", lines)
        wait_equal("the counts", lambda: gateway.counts(DESTINATION), (3, 0, 0))

    shared = {"time": "2023-11-14T22:13:20.000000000Z", "attributes": {"n": 1}, "resource": {"service.name": "cart"}}
    assert list(map(json.loads, kafka.values(topic))) == [shared | {"body": f'"{number}"'} for number in range(3)]


@pytest.mark.parametrize("encoding", ["otlp_proto", "json"])
def test_only_a_record_that_cannot_fit_is_quarantined(
    bin_dir: Path, directory: Path, kafka: Kafka, encoding: str
) -> None:
    """The limit of this topic is below the destination's, so the broker refuses the first messages."""
    topic, noise = kafka.topic(max_message_bytes=100_000), random.Random(1)
    fitting = [noise.randbytes(5_000).hex() for _ in range(100)]
    too_large = [noise.randbytes(size).hex() for size in (200_000, 600_000)]
    to = kafka.broker.settings(**logs_to(topic), encoding=encoding)
    with writing(bin_dir, directory, to).start().wait_ready() as gateway:
        send_lines(gateway, [*fitting[:50], *too_large, *fitting[50:]])
        wait_equal("the counts", lambda: gateway.counts(DESTINATION), (100, 2, 0), 120)
        assert all("max.message.bytes" in json.dumps(item) for item in gateway.quarantine())
    values = kafka.values(topic)
    written = [json.loads(value)["body"] for value in values] if encoding == "json" else lines_of(values)
    assert set(written) == set(fitting)


def test_a_large_record_does_not_hide_an_outage(bin_dir: Path, directory: Path) -> None:
    to = {"brokers": ["127.0.0.1:1"], "tls": "off", "timeout": "1s", "signals": ["logs"]}
    with writing(bin_dir, directory, to).start().wait_ready() as gateway:
        send_lines(gateway, [*map(str, range(50)), "x" * 1_100_000, "last"])
        assert "records_failing" not in wait_for_problem(gateway, "destination_down")
        assert gateway.counts(DESTINATION) == (0, 0, 52)


def test_records_wait_for_their_topic(bin_dir: Path, directory: Path, kafka: Kafka) -> None:
    topic = new_name()
    with writing(bin_dir, directory, kafka.broker.settings(**logs_to(topic))).start().wait_ready() as gateway:
        send_lines(gateway, ["waits"])
        wait_for_problem(gateway, topic, "create the topic")
        assert gateway.counts(DESTINATION) == (0, 0, 1)
        kafka.topic(topic)
        wait_until_sent(gateway)
    assert lines_of(kafka.values(topic)) == ["waits"]


def test_a_gateway_has_threads_for_kafka_only_while_it_uses_it(bin_dir: Path, directory: Path, kafka: Kafka) -> None:
    with writing(bin_dir, directory, kafka.broker.settings(**logs_to(kafka.topic()))) as gateway:

        def has_threads() -> bool:
            names = (file.read_text() for file in Path(f"/proc/{gateway.child.pid}/task").glob("*/comm"))
            return any(name.startswith(("rdk:", "kafka", "producer")) for name in names)

        with_kafka, without = gateway.config["send"], {"loki": {"a": {"url": "http://127.0.0.1:1/loki/api/v1/push"}}}
        gateway.config["send"] = without
        gateway.start().wait_ready()
        assert not has_threads()

        gateway.config["send"] = with_kafka
        gateway.reload()
        send_lines(gateway, ["line"])
        wait_until_sent(gateway)
        assert has_threads()

        gateway.config["send"] = without
        gateway.reload()
        wait_equal("the threads", has_threads, False)
