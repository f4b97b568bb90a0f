"""Runs commands and background processes. A background process is stopped when its `with` block is left."""

import os
import signal
import socket
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Self
from urllib.parse import urlencode

from .checks import Failed, expect, wait_for
from .net import Headers, Response, fetch, free_port, metric_sum, request

ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.lower().endswith("_proxy")}


def run(*command: object, cwd: Path | None = None) -> subprocess.CompletedProcess[str]:
    words, no_input = list(map(str, command)), subprocess.DEVNULL
    return subprocess.run(words, cwd=cwd, env=ENVIRONMENT, stdin=no_input, capture_output=True, text=True, timeout=600)


def output(*command: object, cwd: Path | None = None) -> str:
    """Returns the standard output of a command that must succeed."""
    result = run(*command, cwd=cwd)
    expect(result.returncode == 0, f"`{' '.join(result.args)}` exited with {result.returncode}: {result.stderr[-600:]}")
    return result.stdout


def cpu_seconds(pid: int) -> tuple[float, float]:
    """Returns the user and the system time of a process, including its children that have exited."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    user, system, child_user, child_system = (int(ticks) / os.sysconf("SC_CLK_TCK") for ticks in fields[11:15])
    return user + child_user, system + child_system


def certificate(directory: Path, name: str, ca: str = "") -> Path:
    """Writes NAME.pem and NAME.key: a new CA or, if `ca` names one, a certificate for NAME and 127.0.0.1."""
    options = "-days 2 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
    if ca:
        options += f" -CA {ca}.pem -CAkey {ca}.key -addext basicConstraints=critical,CA:FALSE"
        options += f" -addext subjectAltName=DNS:{name},IP:127.0.0.1"
    output(*f"openssl req -x509 -subj /CN={name} -keyout {name}.key -out {name}.pem {options}".split(), cwd=directory)
    return directory / f"{name}.pem"


class Process:
    """A background process that can be restarted. It runs in `directory`, and writes NAME.out and NAME.log there."""

    stop_signal = signal.SIGKILL
    child: subprocess.Popen[bytes]

    def __init__(self, program: Path | str, directory: Path, *flags: object, name: str = "") -> None:
        self.program = program.absolute() if isinstance(program, Path) else program
        self.directory, self.flags, self.name = directory, flags, name or Path(program).name
        self.stdout, self.log = directory / f"{self.name}.out", directory / f"{self.name}.log"
        directory.mkdir(parents=True, exist_ok=True)

    def arguments(self) -> Sequence[object]:
        """Is called at each start, so that a subclass can write its configuration here."""
        return self.flags

    def is_ready(self) -> bool:
        return True

    def start(self, *wrapper: object) -> Self:
        """`wrapper` is a command that executes the program, such as `taskset -c 0`."""
        command = list(map(str, [*wrapper, self.program, *self.arguments()]))
        with self.stdout.open("wb") as stdout, self.log.open("ab") as log:
            self.child = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=stdout, stderr=log, cwd=self.directory, env=ENVIRONMENT
            )
        return self

    def exit_error(self) -> Failed:
        text = self.stdout.read_text(errors="replace") + self.log.read_text(errors="replace")
        return Failed(f"{self.name} exited with {self.child.returncode}: {text[-600:].strip()}")

    def expect_running(self) -> Self:
        if self.child.poll() is not None:
            raise self.exit_error()
        return self

    def wait_ready(self, seconds: float = 180) -> Self:
        wait_for(f"{self.name} to be ready", lambda: self.expect_running().is_ready(), seconds, interval=0.02)
        return self

    def finish(self, seconds: float) -> str:
        """Waits until the process exits with 0, and returns its standard output."""
        wait_for(f"{self.name} to exit", lambda: self.child.poll() is not None, seconds, interval=0.02)
        if self.child.returncode:
            raise self.exit_error()
        return self.stdout.read_text()

    def stop(self, how: signal.Signals | None = None) -> int:
        """Returns the exit code. A process that ignores the signal for a minute is killed."""
        self.child.send_signal(how or self.stop_signal)
        try:
            return self.child.wait(60)
        except subprocess.TimeoutExpired:
            return self.stop(signal.SIGKILL)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        if hasattr(self, "child"):
            self.stop()


class Server(Process):
    """A process that listens on `port`. It is ready when `ready_path` returns 200 or, without one, the port is open."""

    ready_path = ""

    def __init__(self, program: Path | str, directory: Path, *flags: object, name: str = "", port: int = 0) -> None:
        super().__init__(program, directory, *flags, name=name)
        self.port = port or free_port()

    def url(self, path: str = "") -> str:
        return f"http://127.0.0.1:{self.port}{path}"

    def is_ready(self) -> bool:
        if self.ready_path:
            return request(self.url(self.ready_path)).status == 200
        with socket.create_connection(("127.0.0.1", self.port)):
            return True

    def get(self, path: str, query: Mapping[str, object] | None = None, headers: Headers = None) -> Response:
        return fetch(self.url(f"{path}?{urlencode(query)}" if query else path), None, headers)

    def post(self, path: str, body: bytes = b"", headers: Headers = None) -> Response:
        return fetch(self.url(path), body, headers)

    def metric(self, name: str, *labels: str) -> float:
        return metric_sum(self.get("/metrics").text(), name, *labels)
