"""Extracts the files and commands of a page of the manual.

- A `yaml` block whose first line is `# PATH` is that file. With `# Append to PATH` it is added to the file's end.
- In a `console` block, a line after `$ ` is a command, which continues after a backslash or within single quotes.
  The lines up to the next command are its output.
- `sh`, `nix` and `nginx` blocks are not run. They hold what needs root, the internet or another program.

Any other block is an error, so that nothing is left untested by accident.
"""

import re
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from testkit.checks import Failed

DOCS = Path(__file__).resolve().parents[3] / "docs"
BLOCK = re.compile(r"^```(\w*)\n(.*?)^```$", re.M | re.S)
COMMAND = re.compile(r"^\$ ((?:[^'\\\n]|\\[\s\S]|'[^']*')+)\n((?:(?!\$ ).*\n)*)", re.M)
FILE_NAME = re.compile(r"# (Append to )?(\S+\.yaml)\n")


@dataclass(frozen=True)
class File:
    path: str
    text: str
    is_appended: bool


@dataclass(frozen=True)
class Command:
    text: str
    output: str


Step = File | Command


def steps(text: str) -> Iterator[Step]:
    for language, body in BLOCK.findall(text):
        if language == "yaml" and (name := FILE_NAME.match(body)):
            yield File(name[2], body, bool(name[1]))
        elif language == "console" and not COMMAND.sub("", body):
            yield from (Command(command, output) for command, output in COMMAND.findall(body))
        elif language not in ("sh", "nix", "nginx"):
            raise Failed(f"this block is neither a named YAML file nor a console session:\n{body}")


def sections(text: str, level: int = 2) -> dict[str, str]:
    """Returns the text below each heading of a level."""
    parts = re.split(rf"^#{{{level}}} (.*)\n", text, flags=re.M)
    return dict(zip(parts[1::2], parts[2::2]))
