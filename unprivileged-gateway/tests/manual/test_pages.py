"""Follows the tutorial and the guides, and checks the pages that are generated or list others."""

import os
import re
from pathlib import Path

import pytest

from . import commands
from .page import DOCS, sections
from .shell import Shell

SIGNALS = ("logs", "metrics", "traces", "profiles")


def test_the_tutorial_works(programs: list[Path], directory: Path) -> None:
    if not (prometheus := os.environ.get("BULKHEAD_PROMETHEUS")):
        pytest.skip("BULKHEAD_PROMETHEUS does not name a Prometheus")
    with Shell(directory, [*programs, Path(prometheus).absolute().parent]) as shell:
        shell.follow_page((DOCS / "guides/tutorial.md").read_text())


@pytest.mark.parametrize("guide", [*(f"collecting-{signal}" for signal in SIGNALS), "changing-records", "backends"])
def test_a_guide_works(shell: Shell, guide: str) -> None:
    shell.follow_page((DOCS / f"guides/{guide}.md").read_text())


@pytest.mark.parametrize("has_own_ca", [False, True], ids=["with a token", "with an own CA"])
def test_the_guide_for_edges_works(shell: Shell, has_own_ca: bool) -> None:
    parts = sections((DOCS / "guides/edge.md").read_text())
    own_ca = parts.pop("Using your own CA")
    shell.follow_page(own_ca if has_own_ca else "".join(parts.values()))


def test_the_command_reference_has_the_current_help(bin_dir: Path) -> None:
    current = commands.render(bin_dir)
    if os.environ.get("BULKHEAD_REGENERATE") == "1":
        commands.PAGE.write_text(current)
    assert commands.PAGE.read_text() == current, "the page is out of date; BULKHEAD_REGENERATE=1 rewrites it"


def test_the_index_lists_every_page() -> None:
    def index_of(page: Path) -> Path:
        own = page.with_name("README.md")
        return own if own.exists() and own != page else DOCS / "README.md"

    def is_listed(page: Path) -> bool:
        index = index_of(page)
        return page == index or str(page.relative_to(index.parent)) in re.findall(r"\]\(([^)#]+)", index.read_text())

    missing = [page for page in sorted(DOCS.rglob("*.md")) if not is_listed(page)]
    assert not missing, "\n".join(f"{index_of(page).relative_to(DOCS.parent)} lacks {page.name}" for page in missing)
