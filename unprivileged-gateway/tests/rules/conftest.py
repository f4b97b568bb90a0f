from collections.abc import Iterator
from pathlib import Path

import pytest

from .rig import Rig


@pytest.fixture
def rig(bin_dir: Path, directory: Path) -> Iterator[Rig]:
    with Rig(bin_dir, directory) as rig:
        yield rig
