"""Reads the files of the last release from the repository's history."""

from pathlib import Path

import pytest

from .process import run

ROOT = Path(__file__).resolve().parents[2]


def release_commit() -> str:
    """Returns the commit of the last release, and skips the test if this clone lacks it."""
    commit = (ROOT / "scripts/last-release.txt").read_text().strip()
    if run("git", "cat-file", "-e", f"{commit}^{{commit}}", cwd=ROOT).returncode:
        pytest.skip(f"the last release: this clone lacks its commit {commit:.8}; run `git fetch --unshallow`")
    return commit
