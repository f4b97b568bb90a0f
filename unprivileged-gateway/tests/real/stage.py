"""Scenarios, and what they run on: the programs under test and the servers that several scenarios share."""

import re
import subprocess
import threading
import time
from collections.abc import Callable, Mapping
from contextlib import ExitStack
from dataclasses import dataclass, field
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

    def version(self) -> str:
        output = subprocess.run([self.path, "--version"], capture_output=True, text=True, timeout=60, check=False)
        found = re.search(r"version (\d+\.\d+\.\d+)", output.stdout + output.stderr)
        return found[1] if found else "?"


class Stage:
    """Everything that outlives one scenario."""

    def __init__(self, gateway: Path, folder: Path) -> None:
        self.gateway, self.folder = gateway, folder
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
        self.folder = stage.folder / f"{name}-{program.version()}"
        self.cleanup = ExitStack()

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
    server: str, since: tuple[int, int] = (0, 0), before: tuple[int, int] = (99, 0), short: bool = False, needs: tuple[str, ...] = ()
) -> Callable[[Callable[[Trial], None]], Callable[[Trial], None]]:
    """Registers a function as a scenario. `needs`: servers that it uses in addition."""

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
    begun: float = field(default_factory=time.monotonic)
