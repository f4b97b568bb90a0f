"""Reads, writes and administers a broker without Bulkhead."""

import socket
import struct
import time
from collections.abc import Iterable
from uuid import uuid4

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaException, Message, Producer, TopicPartition
from confluent_kafka.admin import AdminClient
from confluent_kafka.admin._acl import AclBinding, AclBindingFilter
from confluent_kafka.cimpl import NewTopic
from testkit.checks import wait_for
from testkit.net import Json

from .broker import Broker

SECONDS = 60
CODECS = {"gzip": 1, "lz4": 3, "zstd": 4}


class Kafka:
    def __init__(self, broker: Broker) -> None:
        self.broker = broker
        self.connection: Json = {"bootstrap.servers": broker.address(), "log_level": 0}
        self.admin = AdminClient(self.connection)
        wait_for("Kafka", lambda: self.admin.list_topics(timeout=1).brokers, 180, retry_on=(KafkaException,))

    def topic(self, name: str = "", partitions: int = 1, **settings: object) -> str:
        """Creates a topic, by default with a new name. In the names of `settings`, `_` stands for `.`."""
        name = name or new_name()
        config = {key.replace("_", "."): str(value) for key, value in settings.items()}
        self.admin.create_topics([NewTopic(name, partitions, 1, config=config)])[name].result(SECONDS)
        wait_for("the topic", lambda: len(self.ends(name)) == partitions, retry_on=(KafkaException,))
        return name

    def set_denied(self, topic: str, user: str, is_denied: bool) -> None:
        rule: Json = ("topic", topic, "literal", f"User:{user}", "*", "all", "deny")
        admin = self.admin
        changes = admin.create_acls([AclBinding(*rule)]) if is_denied else admin.delete_acls([AclBindingFilter(*rule)])
        for change in changes.values():
            change.result(SECONDS)

    def consumer(self, group: str = "test") -> Consumer:
        return Consumer(self.connection | {"group.id": group, "enable.auto.commit": False})

    def ends(self, topic: str) -> list[int]:
        partitions = sorted(self.admin.list_topics(topic, timeout=SECONDS).topics[topic].partitions)
        with self.consumer() as consumer:
            return [consumer.get_watermark_offsets(TopicPartition(topic, one), SECONDS)[1] for one in partitions]

    def lag(self, group: str, topic: str) -> int:
        """Returns the number of messages after the group's committed offsets."""
        ends = self.ends(topic)
        with self.consumer(group) as consumer:
            committed = consumer.committed([TopicPartition(topic, one) for one in range(len(ends))], SECONDS)
        return sum(ends) - sum(max(one.offset, 0) for one in committed)

    def members(self, group: str) -> list[str]:
        """Returns the IDs of the members that have partitions."""
        found = self.admin.describe_consumer_groups([group])[group].result(SECONDS)
        return [member.member_id for member in found.members if member.assignment.topic_partitions]

    def read(self, topic: str) -> list[Message]:
        ends, messages = self.ends(topic), list[Message]()

        def has_all(consumer: Consumer) -> bool:
            messages.extend(consumer.consume(10_000, 0.1))
            return len(messages) >= sum(ends)

        with self.consumer() as consumer:
            consumer.assign([TopicPartition(topic, one, OFFSET_BEGINNING) for one in range(len(ends))])
            wait_for("the messages", lambda: has_all(consumer), interval=0)
        return messages

    def values(self, topic: str) -> list[bytes]:
        return [message.value() or b"" for message in self.read(topic)]

    def write(self, topic: str, values: Iterable[bytes], codec: str = "none") -> None:
        errors: list[object] = []
        limits = {"message.max.bytes": 32 << 20, "sticky.partitioning.linger.ms": 0}
        producer = Producer(self.connection | limits | {"compression.codec": codec, "enable.idempotence": True})
        for value in values:
            producer.produce(topic, value, on_delivery=lambda error, _: errors.append(error))
        assert producer.flush(SECONDS) == 0 and not any(errors)

    def write_batch(self, topic: str, codec: str, compressed_record: bytes) -> None:
        """Writes a batch of one record, which a client would have to hold uncompressed."""
        now = time.time_ns() // 10**6
        checked = struct.pack(">hiqqqhii", CODECS[codec], 0, now, now, -1, -1, -1, 1) + compressed_record
        batch = struct.pack(">qiibI", 0, len(checked) + 9, -1, 2, crc32c(checked)) + checked
        # This is version 7 of Produce, without the IDs of a client and a transaction.
        request = struct.pack(">hhihhhiih", 0, 7, 1, -1, -1, -1, SECONDS * 1000, 1, len(topic)) + topic.encode()
        request += struct.pack(">iii", 1, 0, len(batch)) + batch
        with socket.create_connection(("127.0.0.1", self.broker.port), SECONDS) as connection:
            connection.sendall(len(request).to_bytes(4, "big") + request)
            response = connection.recv(4096)
        assert struct.unpack_from(">h", response, 22 + len(topic)) == (0,)


def new_name() -> str:
    return f"t{uuid4().hex[:8]}"


def crc32c(data: bytes) -> int:
    table = list(range(256))
    for _ in range(8):
        table = [entry >> 1 ^ (0x82F63B78 if entry & 1 else 0) for entry in table]
    crc = 0xFFFFFFFF
    for byte in data:
        crc = table[(crc ^ byte) & 0xFF] ^ crc >> 8
    return crc ^ 0xFFFFFFFF
