import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from .shell import Shell, has_namespaces


@pytest.fixture(scope="session")
def programs(bin_dir: Path) -> list[Path]:
    """The directories that a shell searches first. It skips the test if this machine cannot have such a shell."""
    assert not [name for name in ("gateway", "probe", "loadgen") if not (bin_dir / name).exists()]
    if missing := [tool for tool in ("curl", "ip", "openssl") if not shutil.which(tool)]:
        pytest.skip(f"{', '.join(missing)} cannot be found")
    if not has_namespaces():
        pytest.skip("user, network and PID namespaces cannot be created")
    return [bin_dir]


@pytest.fixture
def shell(programs: list[Path], directory: Path) -> Iterator[Shell]:
    with Shell(directory, programs) as shell:
        yield shell
