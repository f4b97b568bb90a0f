"""What a source makes of messages, and how it behaves when it cannot keep up."""

import json
import random
import re
import time
import zlib
from pathlib import Path

import cramjam
import pytest
from confluent_kafka import TopicPartition
from testkit.backend import Backend
from testkit.checks import wait_equal, wait_for
from testkit.net import Response
from testkit.otlp import encode_request, log_record
from testkit.programs import Gateway

from .clients import Kafka, new_name
from .gateways import logs_from, reading, texts, wait_for_problem

pytestmark = pytest.mark.xdist_group("kafka-reading")
MIB = 1 << 20


def peak_bytes(gateway: Gateway) -> int:
    (kib,) = re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{gateway.child.pid}/status").read_text())
    return int(kib) << 10


def test_azure_records_become_lines(bin_dir: Path, directory: Path, kafka: Kafka, backend: Backend) -> None:
    topic, second = kafka.topic(), int(time.time()) - 600
    cluster = "/SUBSCRIPTIONS/0/RESOURCEGROUPS/G/PROVIDERS/MICROSOFT.CONTAINERSERVICE/MANAGEDCLUSTERS/PROD"
    shared = {"resourceId": cluster, "time": time.strftime("%FT%T.1234567Z", time.gmtime(second))}
    records = [shared | {"category": name, "properties": {"log": "{}"}} for name in ("kube-apiserver", "kube-audit")]
    kafka.write(topic, [json.dumps({"records": records}).encode()])

    with reading(bin_dir, directory, kafka.broker.settings(**logs_from(topic, "azure_resource_logs")), backend).start():
        wait_equal("the lines", lambda: len(backend.entries), 2)
    for entry, record in zip(sorted(backend.entries, key=lambda entry: entry.text), records):
        assert (json.loads(entry.text), entry.time) == (record, second * 10**9 + 123_456_700)
        labels = {"category": record["category"], "resource": cluster, "topic": topic}
        assert labels.items() <= entry.labels.items()


def test_an_invalid_message_is_quarantined(bin_dir: Path, directory: Path, kafka: Kafka, backend: Backend) -> None:
    topic = kafka.topic()
    before, after = (encode_request("logs", {}, [log_record(text)]) for text in ("before", "after"))
    kafka.write(topic, [before, b"this is no protobuf", after])

    with reading(bin_dir, directory, kafka.broker.settings(**logs_from(topic, "otlp_proto")), backend) as gateway:
        gateway.start().wait_ready()
        wait_equal("the lines", lambda: texts(backend), ["before", "after"])
        wait_for_problem(gateway, f"offset 1 of {topic}")
        (item,) = gateway.quarantine()
        assert f"topic={topic} partition=0 offset=1" in json.dumps(item)
        wait_equal("the lag", lambda: kafka.lag(topic, topic), 0)


def varint(number: int) -> bytes:
    """Kafka writes a signed number as twice its value."""
    groups = [number * 2 >> shift & 0x7F for shift in range(0, (number * 2).bit_length(), 7)]
    return bytes([group | 0x80 for group in groups[:-1]] + groups[-1:])


def compressed_gigabyte(codec: str) -> bytes:
    """Returns a record without a key, whose value has a GiB."""
    start = b"\0\0\0\1" + varint(1024 * MIB)
    parts = [varint(len(start) + 1024 * MIB + 1) + start, *[b"x" * MIB] * 1024, b"\0"]
    if codec == "gzip":
        gzip = zlib.compressobj(wbits=31, strategy=zlib.Z_RLE)
        return b"".join(map(gzip.compress, parts)) + gzip.flush()
    zstd = cramjam.zstd.Compressor()
    for part in parts:
        zstd.compress(part)
    return bytes(zstd.finish())


@pytest.mark.parametrize("codec", ["gzip", "zstd"])
def test_a_gigabyte_is_refused(bin_dir: Path, directory: Path, kafka: Kafka, backend: Backend, codec: str) -> None:
    topic = kafka.topic(max_message_bytes=4 * MIB)
    kafka.write(topic, [b"before"])
    kafka.write_batch(topic, codec, compressed_gigabyte(codec))
    kafka.write(topic, [b"after"])

    with reading(bin_dir, directory, kafka.broker.settings(**logs_from(topic)), backend).start() as gateway:
        wait_equal("the lines", lambda: texts(backend), ["before", "after"])
        (item,) = gateway.quarantine()
        assert "offset=1" in json.dumps(item) and "32 MiB" in json.dumps(item)
        print(f"the peak is {peak_bytes(gateway) // MIB} MiB")
        assert peak_bytes(gateway) < 512 * MIB


def test_many_compressible_batches_arrive_within_bounded_memory(
    bin_dir: Path, directory: Path, kafka: Kafka, backend: Backend
) -> None:
    """One response has all these batches, which expand to 600 MiB. Their unknown field is not delivered."""
    topic = kafka.topic(partitions=2)
    padding = b"\x7a\x80\x80\x80\x03" + bytes(6 * MIB)
    lines = [str(number) for number in range(100)]
    kafka.write(topic, (encode_request("logs", {}, [log_record(line)]) + padding for line in lines), "zstd")

    with reading(bin_dir, directory, kafka.broker.settings(**logs_from(topic, "otlp_proto")), backend) as gateway:
        gateway.start()
        wait_equal("the lines", lambda: sorted(texts(backend)), sorted(lines), 180)
        print(f"the peak is {peak_bytes(gateway) // MIB} MiB")
        assert gateway.quarantine() == [] and peak_bytes(gateway) < 512 * MIB


def test_a_full_wal_pauses_a_member(bin_dir: Path, directory: Path, kafka: Kafka, backend: Backend) -> None:
    topic, noise = kafka.topic(partitions=2), random.Random(1)
    lines = [noise.randbytes(25_000).hex() for _ in range(2_000)]
    kafka.write(topic, map(str.encode, lines))
    backend.refusal = Response(503)

    source = kafka.broker.settings(**logs_from(topic), session_timeout="3s")
    with reading(bin_dir, directory, source, backend) as gateway:
        gateway.config["storage"]["max"] = "64MiB"
        gateway.start().wait_ready()
        members = wait_for("the member", lambda: kafka.members(topic))
        # This problem appears only after several session timeouts.
        wait_for_problem(gateway, "reading is paused")
        assert kafka.members(topic) == members
        assert 0 < kafka.lag(topic, topic) < len(lines)
        assert gateway.metric("bulkhead_kafka_lag_messages", f'topic="{topic}"') > 0

        backend.refusal = None
        wait_equal("the number of lines", lambda: len(backend.entries), len(lines), 180)
        assert sorted(texts(backend)) == sorted(lines)
        wait_equal("the metric", lambda: gateway.metric("bulkhead_kafka_lag_messages"), 0)
        assert "reading is paused" not in gateway.get("/api/v1/problems").text()


def test_expired_offsets_are_a_problem(bin_dir: Path, directory: Path, kafka: Kafka, backend: Backend) -> None:
    topic = kafka.topic()
    kafka.write(topic, [b"read"])
    with reading(bin_dir, directory, kafka.broker.settings(**logs_from(topic)), backend).start() as gateway:
        wait_equal("the lines", lambda: texts(backend), ["read"])
        gateway.child.terminate()
        gateway.finish(60)
        assert kafka.lag(topic, topic) == 0

        kafka.write(topic, [b"deleted", b"deleted", b"kept"])
        (deleted,) = kafka.admin.delete_records([TopicPartition(topic, 0, 3)]).values()
        deleted.result()
        gateway.start().wait_ready()
        wait_for_problem(gateway, "offsets_expired", topic)
        wait_equal("the lines", lambda: texts(backend), ["read", "kept"])


def test_a_regular_expression_must_match_a_topic(
    bin_dir: Path, directory: Path, kafka: Kafka, backend: Backend
) -> None:
    topic = kafka.topic()
    with reading(bin_dir, directory, kafka.broker.settings(**logs_from(f"^{topic[:-1]}.$")), backend) as gateway:
        assert gateway.command("check").returncode == 0
        gateway.config["receive"]["kafka"]["k"]["topics"]["logs"] = ["^misspelled.*"]
        assert "matches no topic" in gateway.command("check").stderr
        wait_for_problem(gateway.start().wait_ready(), "topic_unreadable", "matches no topic")


def test_a_missing_topic_is_read_once_it_exists(bin_dir: Path, directory: Path, kafka: Kafka, backend: Backend) -> None:
    first, missing = kafka.topic(), new_name()
    kafka.write(first, [b"first"])
    with (
        reading(bin_dir, directory, kafka.broker.settings(**logs_from(first)), backend).start().wait_ready() as gateway
    ):
        wait_equal("the lines", lambda: texts(backend), ["first"])
        gateway.config["receive"]["kafka"]["k"]["topics"]["logs"].append(missing)
        gateway.reload()
        wait_for_problem(gateway, "topic_unreadable", missing)

        kafka.write(kafka.topic(missing), [b"second"])
        wait_equal("the lines", lambda: texts(backend), ["first", "second"], 120)
