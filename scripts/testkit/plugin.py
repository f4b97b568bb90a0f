"""The fixtures of all Python tests. pyproject.toml loads this module as a plugin of pytest."""

import os
from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest


@pytest.fixture(scope="session")
def bin_dir() -> Path:
    """The directory of the programs under test."""
    if not (path := os.environ.get("BULKHEAD_BIN_DIR")):
        pytest.fail("set BULKHEAD_BIN_DIR to the directory of the programs, such as target/quick", pytrace=False)
    return Path(path).absolute()


@pytest.fixture
def directory() -> Iterator[Path]:
    """An empty directory for the programs' files.

    `tmp_path` does not serve: the gateway refuses storage on tmpfs, and the probe must enter it after it has dropped
    root.
    """
    with TemporaryDirectory(prefix="bulkhead-test-", dir="/var/tmp") as path:
        os.chmod(path, 0o755)
        yield Path(path)
