"""The generated files are current. BULKHEAD_REGENERATE=1 rewrites them, which is what `make chart` does."""

import os

import pytest

from . import generate
from .chart import CHART, EXAMPLES, TESTS, render_files


def check_current(path, text):
    if os.environ.get("BULKHEAD_REGENERATE") == "1":
        path.write_text(text)
    assert path.read_text().split("\n") == text.split("\n"), f"{path.name} is out of date; run `make chart`"


# This test comes first, because rendering reads the schema.
def test_schema():
    check_current(CHART / "values.schema.json", generate.schema_file())


def test_table_of_values():
    check_current(CHART / "README.md", generate.readme())


@pytest.mark.parametrize("example", ["default", "aks", "alloy-gateway", "alloy-collector"])
def test_golden_file(example):
    files = render_files(EXAMPLES[example])
    rendered = "".join(f"---\n# {path}\n{text.strip()}\n" for path, text in files.items())
    check_current(TESTS / f"golden/{example}.yaml", rendered)
