"""Scenes, and what they play on: the programs under test and the servers that several scenes share."""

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
        said = subprocess.run([self.path, "--version"], capture_output=True, text=True, timeout=60, check=False)
        found = re.search(r"version (\d+\.\d+\.\d+)", said.stdout + said.stderr)
        return found[1] if found else "?"


class Stage:
    """Everything that outlives one scene."""

    def __init__(self, gateway: Path, folder: Path) -> None:
        self.gateway, self.folder = gateway, folder
        self.cleanup = ExitStack()
        self.shared: dict[Path, Tenants] = {}
        self.lock = threading.Lock()

    def server(self, kind: type[S], program: Program) -> S:
        """One process for all scenes with this program."""
        with self.lock:
            known = self.shared.get(program.path)
            if known is None:
                known = self.cleanup.enter_context(kind(program.path, self.folder / kind.name)).start()
                self.shared[program.path] = known
        assert isinstance(known, kind)
        known.wait_ready()
        return known


class Play:
    """One performance of a scene. `name` is also the tenant that it has for itself."""

    def __init__(self, stage: Stage, program: Program, programs: Mapping[str, Program], name: str) -> None:
        self.stage, self.program, self.programs, self.name = stage, program, programs, name
        self.folder = stage.folder / f"{name}-{program.version()}"
        self.cleanup = ExitStack()

    def keep(self, process: P) -> P:
        """Ends the process with the scene."""
        self.cleanup.enter_context(process)
        return process

    def gateway(self, send: Mapping[str, Json], **more: Json) -> Gateway:
        """A gateway of this scene's own; `more` is further sections of its configuration."""
        number = sum(1 for _ in self.folder.glob("gateway*"))
        return self.keep(Gateway(self.stage.gateway, self.folder / f"gateway{number}", send, more)).start().wait_ready()


@dataclass(frozen=True)
class Scene:
    """What is played with a server. `since` and `before` limit it to some versions."""

    server: str
    run: Callable[[Play], None]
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


SCENES: list[Scene] = []


def scene(
    server: str, since: tuple[int, int] = (0, 0), before: tuple[int, int] = (99, 0), short: bool = False, needs: tuple[str, ...] = ()
) -> Callable[[Callable[[Play], None]], Callable[[Play], None]]:
    """Registers a function as a scene. `needs`: servers that it uses in addition."""

    def register(run: Callable[[Play], None]) -> Callable[[Play], None]:
        SCENES.append(Scene(server, run, since, before, short, needs))
        return run

    return register


@dataclass
class Result:
    scene: Scene
    version: str
    error: str = ""
    seconds: float = 0.0
    skipped: str = ""
    begun: float = field(default_factory=time.monotonic)
