from collections.abc import Iterator
from pathlib import Path

import pytest
from testkit.backend import Backend

from .broker import Broker
from .clients import Kafka


def started(directory: Path) -> Iterator[Kafka]:
    with Broker(directory) as broker:
        # The optimising compiler would cost more than it saves.
        broker.flags = ("-XX:TieredStopAtLevel=1",)
        yield Kafka(broker.start().wait_ready())


@pytest.fixture(scope="session")
def kafka(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Kafka]:
    """The tests of one worker share it, so each has topics and groups of its own."""
    yield from started(tmp_path_factory.mktemp("kafka"))


@pytest.fixture
def own_kafka(directory: Path) -> Iterator[Kafka]:
    yield from started(directory / "kafka")


@pytest.fixture
def backend() -> Iterator[Backend]:
    with Backend() as backend:
        yield backend
