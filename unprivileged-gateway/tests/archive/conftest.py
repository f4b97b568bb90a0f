from collections.abc import Iterator
from pathlib import Path

import pytest

from .stores import KINDS, Store, in_directory, started


@pytest.fixture(params=KINDS)
def store(request: pytest.FixtureRequest, directory: Path) -> Iterator[Store]:
    with started(request.param, directory) as store:
        yield store


@pytest.fixture
def local(directory: Path) -> Store:
    return in_directory(directory)
