import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from .stage import Program, Stage, Trial


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "short: `--short` of scripts/real.sh selects it")


@pytest.fixture(scope="session")
def stage(request: pytest.FixtureRequest, bin_dir: Path) -> Iterator[Stage]:
    stage = Stage(bin_dir / "gateway", Path(tempfile.mkdtemp(prefix="bulkhead-real-", dir="/var/tmp")))
    with stage.cleanup:
        yield stage
    if not request.session.testsfailed:
        shutil.rmtree(stage.directory, ignore_errors=True)


@pytest.fixture
def trial(request: pytest.FixtureRequest, stage: Stage) -> Iterator[Trial]:
    """The files of a failed test are kept. Without `scenario`, the trial's program is the gateway."""
    program, failures = getattr(request, "param", Program("gateway", stage.gateway)), request.session.testsfailed
    trial = Trial(stage, program, request.function.__name__.removeprefix("test_"))
    with trial.cleanup:
        yield trial
    if request.session.testsfailed > failures:
        print(f"the files are in {trial.directory}")
    else:
        shutil.rmtree(trial.directory, ignore_errors=True)
