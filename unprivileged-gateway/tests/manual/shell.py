"""A reader's terminal: one bash, run by an ordinary user in private network and PID namespaces.

The manual's ports are free there, no other host can be reached, and every process exits with the shell. The system
directories that the manual names are replaced by directories in the shell's home, in commands, files and output alike.
"""

import os
import re
import select
import shlex
import subprocess
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Self

from testkit.checks import Failed, wait_for

from .output import matches
from .page import Command, File, Step, steps

# Only a failing test waits this long.
TIMEOUT_SECONDS = float(os.environ.get("BULKHEAD_MANUAL_SECONDS", "120"))
SYSTEM_DIRECTORY = re.compile(
    r"(?<![\w/])(?=/(?:etc/bulkhead|run/(?:bulkhead|credentials)|var/lib/(?:bulkhead|secrets)|var/log)\b)"
)
NAMESPACES = ["unshare", "--map-root-user", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"]
# As on a real machine, process 1 stays more privileged than the user. The probe does not start otherwise.
LOGIN = ["sh", "-c", 'ip link set lo up && unshare --map-user=1000 --map-group=1000 "$@"; exit', "init"]


def has_namespaces() -> bool:
    try:
        return subprocess.run([*NAMESPACES, *LOGIN, "true"], capture_output=True, check=False).returncode == 0
    except FileNotFoundError:
        return False


class Shell:
    def __init__(self, home: Path, programs: Iterable[Path], launcher: Iterable[str] = NAMESPACES) -> None:
        self.home = home
        self.commands_run = 0
        (home / "output").mkdir()
        environment = {"HOME": str(home), "PATH": os.pathsep.join([*map(str, programs), os.environ["PATH"]])}
        # The manual shows what the gateway prints on a terminal.
        environment["BULKHEAD_SHOW_TOKEN"] = "1"
        pipe = subprocess.PIPE
        self.bash = subprocess.Popen(
            [*launcher, *LOGIN, "bash"], cwd=home, env=environment, stdin=pipe, stdout=pipe, bufsize=0
        )

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        # At the end of its input bash exits, and process 1 is reaped only after all others have exited.
        try:
            self.bash.communicate(timeout=10)
        except subprocess.TimeoutExpired:
            self.bash.kill()
            self.bash.wait()

    def start(self, command: str) -> tuple[int, Callable[[], str]]:
        """Returns the exit code, and a function that reads the output, to which a background job may still add."""
        assert self.bash.stdin and self.bash.stdout
        self.commands_run += 1
        output = self.home / "output" / str(self.commands_run)
        relocated = SYSTEM_DIRECTORY.sub(str(self.home), command)
        self.bash.stdin.write(f"{{ {relocated}\n}} </dev/null >{shlex.quote(str(output))} 2>&1; echo $?\n".encode())
        if not select.select([self.bash.stdout], [], [], TIMEOUT_SECONDS)[0]:
            raise Failed(f"`{command}` did not exit within {TIMEOUT_SECONDS:.0f} s")
        if not (code := self.bash.stdout.readline()):
            raise Failed(f"the shell exited at `{command}`")
        return int(code), lambda: output.read_text(errors="replace").replace(str(self.home), "")

    def run(self, command: str) -> None:
        """Runs a command once. It has to succeed without output."""
        code, read = self.start(command)
        if code != 0 or read():
            raise Failed(f"`{command}` should succeed without output, but exited with {code}:\n{read()}")

    def wait_for(self, command: str, is_expected: Callable[[str], bool], expectation: str) -> None:
        """Repeats a command until it succeeds with the expected output. A background job is started only once."""
        job = self.start(command) if command.endswith("&") else None

        def succeeds() -> bool:
            code, read = job or self.start(command)
            if code != 0 or not is_expected(read()):
                raise ValueError(f"it exited with {code}\n-- expected:\n{expectation}\n-- found:\n{read()}")
            return True

        wait_for(f"the output of `{command}`", succeeds, TIMEOUT_SECONDS, interval=0.2)

    def write(self, file: File) -> None:
        directory, redirection = Path(file.path).parent, ">>" if file.is_appended else ">"
        self.run(f"mkdir -p {directory} && cat {redirection} {file.path} <<'END'\n{file.text}END")

    def follow(self, step: Step) -> None:
        match step:
            case File():
                self.write(step)
            case Command(text, "") if jobs := re.fullmatch(r"kill (?:-\w+ )?(.*)", text):
                # A reader types the next command after the job has exited.
                self.run(f"{text} && {{ wait {jobs[1]} || true; }} 2>/dev/null")
            case Command(text, ""):
                self.run(text)
            case Command(text, documented):
                self.wait_for(text, lambda real: matches(text, documented, real), documented)

    def follow_page(self, text: str) -> None:
        found = list(steps(text))
        if not any(isinstance(step, Command) and step.output for step in found):
            raise Failed("there is no command with output to compare")
        for step in found:
            self.follow(step)
