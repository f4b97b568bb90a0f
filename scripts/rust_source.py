"""Reads the project's Rust files for the checks that clippy does not have.

Comments and the contents of literals are replaced by spaces, so a check can match code with regular expressions and
count brackets. Offsets and line numbers are those of the original file. Macros are not expanded.
"""

import re
import subprocess
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
NOT_CODE = re.compile(
    r"""//[^\n]*
    | /\*.*?\*/
    | \bb?r(\#*)".*?"\1
    | "(?:[^"\\]|\\.)*"
    | '(?:[^'\\]|\\.[^']*)'""",
    re.DOTALL | re.VERBOSE,
)
OPENING = "([{"
CLOSING = ")]}"


def files() -> list[Path]:
    """Returns the Rust files that git tracks or would add."""
    command = ["git", "ls-files", "--cached", "--others", "--exclude-standard", "*.rs"]
    names = subprocess.check_output(command, cwd=ROOT, text=True).splitlines()
    return [ROOT / name for name in sorted(set(names)) if (ROOT / name).exists()]


def blank(text: str) -> str:
    return re.sub(r"[^\n]", " ", text)


def code_of(text: str) -> str:
    return NOT_CODE.sub(lambda found: blank(found.group()), text)


def end_of_group(code: str, start: int) -> int:
    """Returns the offset after the bracket that closes the one at `start`."""
    depth = 0
    for offset in range(start, len(code)):
        if code[offset] in OPENING:
            depth += 1
        elif code[offset] in CLOSING:
            depth -= 1
            if depth == 0:
                return offset + 1
    return len(code)


def line_of(code: str, offset: int) -> int:
    return code.count("\n", 0, offset) + 1
