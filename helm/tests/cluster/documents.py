"""Finds the `kubectl` and `helm` commands in Markdown and in the chart's notes.

A command is a line of a code block, with its continuation lines, or a code span of at least three words. A shorter
span, such as `helm upgrade`, only names a command.
"""

import re
import textwrap
from collections.abc import Iterator
from pathlib import Path

from testkit.checks import expect

from .kube import ROOT

GUIDE = "docs/guides/kubernetes.md"
TOOL = re.compile(r"(?:^|[\s(])(?:kubectl|helm) ")
FENCED = re.compile(r"^ *```(\w*)\n(.*?)^ *```$", re.M | re.S)
INDENTED = re.compile(r"(?:^ {4}.*\n)+", re.M)


def manual() -> list[Path]:
    """Returns the pages with single commands. The changelog and the design records describe the past."""
    pages = [*ROOT.glob("*.md"), *ROOT.glob("docs/**/*.md"), *ROOT.glob("helm/**/*.md")]
    others = ROOT / "CHANGELOG.md", ROOT / GUIDE
    return sorted(page for page in pages if page not in others and page.parent.name != "adr")


def code_blocks(text: str) -> list[str]:
    fenced = [body for language, body in FENCED.findall(text) if language in ("", "sh", "bash", "shell", "console")]
    return [textwrap.dedent(block) for block in fenced + INDENTED.findall(FENCED.sub("", text) + "\n")]


def commands(text: str) -> Iterator[str]:
    for block in code_blocks(text):
        lines = re.sub(r"(?:\\|(?<=\|)|(?<=&&))\n\s*", " ", block).splitlines()
        yield from (" ".join(line.split()) for line in lines if TOOL.search(re.sub(r"(^|\s)#.*|`[^`]*`", "", line)))
    for span in re.findall(r"`([^`]+)`", FENCED.sub("", text)):
        if TOOL.match(span) and len(span.split()) >= 3:
            yield " ".join(span.split())


def section(page: str, heading: str) -> str:
    found = re.search(rf"^#+ {re.escape(heading)}\n(.*?)(?=^#+ |\Z)", (ROOT / page).read_text(), re.M | re.S)
    expect(found, f"{page} has no section {heading!r}")
    assert found
    return found[1]


def storage_procedure() -> str:
    return section("helm/bulkhead/README.md", "Storage class and size")
