"""The fixtures of all Python tests. pyproject.toml loads this module as a plugin of pytest."""

import os
from collections.abc import Generator, Iterator
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

LOG_END_BYTES = 1000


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


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Item) -> Generator[None, None, None]:
    """Adds the ends of the logs in a test's `directory` to its failure."""
    try:
        yield
    except Exception as failure:
        if isinstance(path := getattr(item, "funcargs", {}).get("directory"), Path):
            for log in sorted([*path.glob("*.log"), *path.glob("*/*.log")]):
                if log.is_file() and (end := log.read_bytes()[-LOG_END_BYTES:]):
                    failure.add_note(f"-- the end of {log}:\n{end.decode(errors='replace').rstrip()}")
        raise
