"""Scenarios, and what they run on: the programs under test and the servers that several scenarios share."""

import gzip
import re
import subprocess
import threading
from collections.abc import Callable, Mapping
from contextlib import ExitStack
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path
from typing import TypeVar

from harness import Gateway, Json, Process
from servers import Tenants

S = TypeVar("S", bound=Tenants)
P = TypeVar("P", bound=Process)


@dataclass(frozen=True)
class Program:
    """A backend's executable."""

    server: str
    path: Path

    @cached_property
    def version(self) -> str:
        argument = {"nginx": "-v", "jaeger": "version"}.get(self.server, "--version")
        output = subprocess.run([self.path, argument], capture_output=True, text=True, timeout=60, check=False)
        printed = output.stdout + output.stderr
        # Debian's VictoriaMetrics prints no version, but the changelog of its package begins with it.
        changelog = self.path.parent.parent / "share/doc" / self.path.name / "changelog.Debian.gz"
        if not printed.strip() and changelog.exists():
            printed = gzip.decompress(changelog.read_bytes()).decode(errors="replace")
        found = re.search(r"\d+\.\d+\.\d+", printed)
        return found[0] if found else "?"


class Stage:
    """Everything that outlives one scenario. With `short`, scenarios wait no longer than they need to."""

    def __init__(self, gateway: Path, folder: Path, short: bool) -> None:
        self.gateway, self.folder, self.short = gateway, folder, short
        self.cleanup = ExitStack()
        self.shared: dict[Path, Tenants] = {}
        self.lock = threading.Lock()

    def server(self, kind: type[S], program: Program) -> S:
        """One process for all scenarios with this program."""
        with self.lock:
            known = self.shared.get(program.path)
            if known is None:
                known = self.cleanup.enter_context(kind(program.path, self.folder / kind.name)).start()
                self.shared[program.path] = known
        assert isinstance(known, kind)
        known.wait_ready()
        return known


class Trial:
    """One run of a scenario. `name` is also the tenant that it has for itself."""

    def __init__(self, stage: Stage, program: Program, programs: Mapping[str, Program], name: str) -> None:
        self.stage, self.program, self.programs, self.name = stage, program, programs, name
        self.folder = stage.folder / f"{name}-{program.server}-{program.version}"
        self.cleanup = ExitStack()
        # What was measured, to be printed with the result.
        self.figures: list[str] = []
        # Servers that the scenario ran without. They are reported as skipped.
        self.missing: set[str] = set()

    def keep(self, process: P) -> P:
        """Ends the process with the scenario."""
        self.cleanup.enter_context(process)
        return process

    def gateway(self, send: Mapping[str, Json], **more: Json) -> Gateway:
        """A gateway of this scenario's own; `more` is further sections of its configuration."""
        number = sum(1 for _ in self.folder.glob("gateway*"))
        return self.keep(Gateway(self.stage.gateway, self.folder / f"gateway{number}", send, more)).start().wait_ready()


@dataclass(frozen=True)
class Scenario:
    """What is run with a server. `since` and `before` limit it to some versions."""

    server: str
    run: Callable[[Trial], None]
    since: tuple[int, int] = (0, 0)
    before: tuple[int, int] = (99, 0)
    short: bool = False
    needs: tuple[str, ...] = ()

    @property
    def name(self) -> str:
        return self.run.__name__

    def fits(self, version: str) -> bool:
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

    def register(run: Callable[[Trial], None]) -> Callable[[Trial], None]:
        SCENARIOS.append(Scenario(server, run, since, before, short, needs))
        return run

    return register


@dataclass
class Result:
    scenario: Scenario
    version: str
    error: str = ""
    seconds: float = 0.0
    skipped: str = ""
    figures: list[str] = field(default_factory=list)
    missing: set[str] = field(default_factory=set)
