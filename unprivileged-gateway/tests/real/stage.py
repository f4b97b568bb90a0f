"""The programs and servers that the scenarios use.

scripts/real.sh sets `VARIABLES` for the programs that it installs. The scenarios of other programs are skipped.
"""

import gzip
import os
import re
import shutil
import subprocess
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from functools import cache, cached_property
from itertools import count
from pathlib import Path
from typing import Self, TypeVar

import pytest
from testkit.backend import Backend
from testkit.checks import Failed, expect
from testkit.net import Json
from testkit.process import ENVIRONMENT, Process, run
from testkit.programs import Gateway

from .servers import Tenants

S = TypeVar("S", bound=Tenants)
P = TypeVar("P", bound=Process)

VARIABLES = {
    "loki": ["BULKHEAD_LOKI_BIN"],
    "tempo": ["BULKHEAD_TEMPO_BIN"],
    "pyroscope": ["BULKHEAD_PYROSCOPE_BIN"],
    "prometheus": ["BULKHEAD_PROMETHEUS_BIN", "BULKHEAD_PROMETHEUS"],
    "prometheus-3": ["BULKHEAD_PROMETHEUS_3"],
    "victoriametrics": ["BULKHEAD_VICTORIAMETRICS_BIN"],
    "victorialogs": ["BULKHEAD_VICTORIALOGS_BIN"],
    "jaeger": ["BULKHEAD_JAEGER_BIN"],
    "otelcol": ["BULKHEAD_OTELCOL_BIN"],
    "otelcol-connections": ["BULKHEAD_OTELCOL_CONNECTIONS_BIN"],
    "otelcol-converted": ["BULKHEAD_OTELCOL_CONVERTED_BIN"],
    "otelcol-tailsampling": ["BULKHEAD_OTELCOL_TAILSAMPLING_BIN"],
    "otelcol-transform": ["BULKHEAD_OTELCOL_TRANSFORM_BIN"],
    "nginx": ["BULKHEAD_NGINX_BIN"],
    "rsyslog": ["BULKHEAD_RSYSLOG_BIN"],
    "python": ["BULKHEAD_PYTHON_BIN"],
    "sdk": ["BULKHEAD_SDK_PYTHON"],
}


def tool(name: str) -> str:
    if path := shutil.which(name):
        return path
    pytest.skip(f"{name} is not installed")


def download(*command: object, cwd: Path) -> None:
    if (result := run(*command, cwd=cwd)).returncode:
        pytest.skip(f"{command[0]} failed: {' '.join((result.stdout + result.stderr).split())[-300:]}")


@dataclass(frozen=True)
class Program:
    """A backend's executable."""

    server: str
    path: Path

    @cached_property
    def version(self) -> str:
        argument = {"nginx": "-v", "rsyslog": "-v", "jaeger": "version"}.get(self.server, "--version")
        output = run(self.path, argument)
        printed = output.stdout + output.stderr
        # Debian's VictoriaMetrics prints no version, but the changelog of its package begins with it.
        changelog = self.path.parent.parent / "share/doc" / self.path.name / "changelog.Debian.gz"
        if not printed.strip() and changelog.exists():
            printed = gzip.decompress(changelog.read_bytes()).decode(errors="replace")
        found = re.search(r"\d+\.\d+\.\d+", printed)
        return found[0] if found else "?"

    def is_at_least(self, version: tuple[int, int]) -> bool:
        return self.version == "?" or tuple(map(int, self.version.split("."))) >= version


@cache
def installed(server: str) -> list[Program]:
    """Returns the executables that the environment names."""
    paths = [Path(os.environ[name]).absolute() for name in VARIABLES[server] if os.environ.get(name)]
    for path in paths:
        expect(os.access(path, os.X_OK), f"{path}, named by {' or '.join(VARIABLES[server])}, is not executable")
    return [Program(server, path) for path in paths]


def requires(*servers: str) -> pytest.MarkDecorator:
    missing = [VARIABLES[server][0] for server in servers if not installed(server)]
    return pytest.mark.skipif(bool(missing), reason=f"{', '.join(missing)} is not set")


def scenario(
    *servers: str, since: tuple[int, int] = (0, 0), short: bool = False, needs: Sequence[str] = ()
) -> pytest.MarkDecorator:
    """Runs a test with each installed version of each server as `trial.program`. `needs` names further programs."""
    cases = []
    for server in servers:
        marks = [requires(server, *needs), *[pytest.mark.short] * short]
        programs = {program.version: program for program in installed(server) if program.is_at_least(since)}
        cases += [pytest.param(program, id=f"{server}-{program.version}", marks=marks) for program in programs.values()]
        if not programs:
            too_old = pytest.mark.skipif(True, reason="the scenario is for another version")
            cases.append(pytest.param(None, id=server, marks=[*marks, too_old]))
    return pytest.mark.parametrize("trial", cases, indirect=True)


class Stage:
    """The state that the scenarios of one process share.

    With BULKHEAD_SHORT=1, faults last only until the gateway has reported them.
    """

    def __init__(self, gateway: Path, directory: Path) -> None:
        self.gateway, self.directory, self.short = gateway, directory, os.environ.get("BULKHEAD_SHORT") == "1"
        self.cleanup = ExitStack()
        self.shared: dict[Path, Tenants] = {}
        self.numbers = count()

    def server(self, kind: type[S], program: Program) -> S:
        """Returns the process that the scenarios share for this program."""
        if program.path not in self.shared:
            server = kind(program.path, self.directory / program.server)
            self.shared[program.path] = self.cleanup.enter_context(server).start()
        known = self.shared[program.path]
        assert isinstance(known, kind)
        return known.wait_ready()


class Trial:
    """One run of a scenario. `name` is also its tenant."""

    def __init__(self, stage: Stage, program: Program, name: str) -> None:
        self.stage, self.program, self.name = stage, program, name
        self.programs = {server: installed(server)[0] for server in VARIABLES if installed(server)}
        self.directory = stage.directory / str(next(stage.numbers))
        self.cleanup = ExitStack()

    def keep(self, process: P) -> P:
        """Stops the process when the scenario finishes."""
        self.cleanup.enter_context(process)
        return process

    def recorder(self) -> Backend:
        return self.cleanup.enter_context(Backend())

    def gateway(self, send: Mapping[str, Json], **more: Json) -> Gateway:
        """Starts a gateway for this scenario. `more` holds further sections of its configuration."""
        number = sum(1 for _ in self.directory.glob("gateway*"))
        gateway = Gateway(self.stage.gateway, self.directory / f"gateway{number}", send=send, **more)
        return self.keep(gateway).start().wait_ready()


class Application:
    """Runs `application.py`. Without `periodic`, it exports metrics only at the end of each round."""

    def __init__(self, endpoint: str, python: Path, log: Path, periodic: bool = True) -> None:
        script = Path(__file__).with_name("application.py")
        command = [str(python), str(script), endpoint, "1000" if periodic else "inf"]
        with log.open("wb") as errors:
            self.child = subprocess.Popen(
                command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=errors, text=True, env=ENVIRONMENT
            )

    def begin(self, orders: int) -> None:
        assert self.child.stdin is not None
        self.child.stdin.write(f"{orders}\n")
        self.child.stdin.flush()

    def finish(self) -> int:
        """Waits until the gateway has accepted all records, and returns the total number of orders."""
        assert self.child.stdout is not None
        output = self.child.stdout.readline().split()
        if len(output) != 2 or output[1] != "True":
            raise Failed(f"the SDK failed to export its records: {output}")
        return int(output[0])

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.child.kill()
        self.child.wait()
