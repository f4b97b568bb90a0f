"""The registry of scenarios, and the programs and servers that they use."""

import gzip
import re
import shutil
import subprocess
import threading
from collections.abc import Callable, Mapping
from contextlib import ExitStack
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import Self, TypeVar

from servers import Tenants
from testkit.backend import Backend
from testkit.checks import Failed, Skipped
from testkit.net import Json
from testkit.process import ENVIRONMENT, Process, run
from testkit.programs import Gateway

S = TypeVar("S", bound=Tenants)
P = TypeVar("P", bound=Process)


def tool(name: str) -> str:
    if path := shutil.which(name):
        return path
    raise Skipped(f"{name} is not installed")


def download(*command: object, cwd: Path) -> None:
    if (result := run(*command, cwd=cwd)).returncode:
        raise Skipped(f"{command[0]} failed: {' '.join((result.stdout + result.stderr).split())[-300:]}")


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


class Stage:
    """The state that all scenarios share. With `short`, faults last only until the gateway has reported them."""

    def __init__(self, gateway: Path, directory: Path, short: bool) -> None:
        self.gateway, self.directory, self.short = gateway, directory, short
        self.cleanup = ExitStack()
        self.shared: dict[Path, Tenants] = {}
        self.lock = threading.Lock()

    def server(self, kind: type[S], program: Program) -> S:
        """Returns the process that all scenarios share for this program."""
        with self.lock:
            known = self.shared.get(program.path)
            if known is None:
                known = self.cleanup.enter_context(kind(program.path, self.directory / program.server)).start()
                self.shared[program.path] = known
        assert isinstance(known, kind)
        known.wait_ready()
        return known


class Trial:
    """One run of a scenario. `name` is also its tenant."""

    def __init__(self, stage: Stage, program: Program, programs: Mapping[str, Program], name: str) -> None:
        self.stage, self.program, self.programs, self.name = stage, program, programs, name
        self.directory = stage.directory / f"{name}-{program.server}-{program.version}"
        self.cleanup = ExitStack()
        # These measurements are printed with the result.
        self.figures: list[str] = []
        # The scenario ran without these servers, which are reported as skipped.
        self.missing: set[str] = set()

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


@dataclass(frozen=True)
class Scenario:
    """A test of one server. `since` and `before` limit it to a range of versions."""

    server: str
    run: Callable[[Trial], None]
    since: tuple[int, int] = (0, 0)
    before: tuple[int, int] = (99, 0)
    short: bool = False
    needs: tuple[str, ...] = ()

    @property
    def name(self) -> str:
        return self.run.__name__

    def applies_to(self, version: str) -> bool:
        number = tuple(int(part) for part in re.findall(r"\d+", version)[:2])
        return not number or self.since <= number < self.before


SCENARIOS: list[Scenario] = []


def scenario(
    server: str,
    since: tuple[int, int] = (0, 0),
    before: tuple[int, int] = (99, 0),
    short: bool = False,
    needs: tuple[str, ...] = (),
) -> Callable[[Callable[[Trial], None]], Callable[[Trial], None]]:
    """Registers a function as a scenario. `needs` lists the programs that it requires; the default is `server`."""

    def register(test: Callable[[Trial], None]) -> Callable[[Trial], None]:
        SCENARIOS.append(Scenario(server, test, since, before, short, needs))
        return test

    return register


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
