"""Checks the alerts, the dashboards and the PromQL in docs/ against the list of metrics, the runbook and promtool.

`docs/reference/metrics.md` is the list of metrics. A test of the gateway compares it with a live registry, so every
name in it exists. BULKHEAD_PROMTOOL names promtool.
"""

import json
import os
import re
import subprocess
from pathlib import Path

import pytest

from . import boards

ROOT = Path(__file__).resolve().parents[2]
RULE_FILES = sorted(ROOT.glob("helm/bulkhead/files/rules/*.yaml"))
RULES = "".join(file.read_text() for file in RULE_FILES)
# An alert may occur twice, with different severities.
ALERTS = set(re.findall(r"- alert: (\w+)", RULES))
TESTS = ROOT / "helm/monitoring/alerts.test.yaml"
DASHBOARDS = boards.generated()
METRIC = re.compile(r"\b(?:bulkhead|alloy|cluster|otelcol|prometheus|loki|pyroscope|rpc|http)_[a-z0-9_]+\b")
# This label name and this kind of problem would otherwise match METRIC.
NOT_METRICS = {"cluster_name", "cluster_incomplete"}


def unknown_metrics(texts) -> set[str]:
    # The metrics of nodes that report are in a list, and all others in the table.
    entry = r"^(?:\| `|- `(?=bulkhead_(?:fleet|edge)_))([a-z0-9_]+)`"
    listed = set(re.findall(entry, (ROOT / "docs/reference/metrics.md").read_text(), re.M))
    others = set(METRIC.findall("\n".join(texts))) - NOT_METRICS - listed
    return {name for name in others if re.sub(r"_(bucket|sum|count)$", "", name) not in listed}


def promtool(*arguments: Path | str) -> None:
    if not (program := os.environ.get("BULKHEAD_PROMTOOL")):
        pytest.skip("promtool is missing (Debian package prometheus)")
    subprocess.run([program, *arguments], check=True)


def check_queries(queries: list[str], file: Path) -> None:
    """promtool checks a query only as part of a rule."""
    assert queries, "no query was found"
    rules = [{"record": f"query:{number}", "expr": query} for number, query in enumerate(queries)]
    file.write_text(json.dumps({"groups": [{"name": "queries", "rules": rules}]}))
    promtool("check", "rules", file)


def test_rules_use_known_metrics():
    lines = (line for line in RULES.splitlines() if not line.lstrip().startswith(("#", "- name:", "summary:")))
    assert not unknown_metrics(lines)


def test_each_alert_links_to_its_section_of_the_runbook():
    assert ALERTS == set(re.findall(r"^### (\w+)$", (ROOT / "docs/alerts.md").read_text(), re.M))
    assert not [name for name in ALERTS if f"runbook: docs/alerts.md#{name.lower()}\n" not in RULES]


def test_each_alert_fires():
    assert int(re.search(r"value: (\d+)", TESTS.read_text())[1]) == len(ALERTS), f"update the number in {TESTS.name}"
    promtool("check", "rules", *RULE_FILES)
    promtool("test", "rules", TESTS)


@pytest.mark.parametrize("path", DASHBOARDS, ids=lambda path: path.stem)
def test_dashboard_is_current_and_uses_known_metrics(path):
    assert path.read_text().split("\n") == DASHBOARDS[path].split("\n"), "run helm/monitoring/boards.py"
    panels = json.loads(DASHBOARDS[path])["panels"]
    assert not unknown_metrics(target["expr"] for panel in panels for target in panel["targets"])


def test_queries_of_the_dashboards(tmp_path):
    panels = (panel for _, panels in boards.BOARDS.values() for panel in panels)
    texts = {
        boards.expand(text).replace("$__rate_interval", "5m") for _, _, queries, _ in panels for text, _ in queries
    }
    check_queries([re.sub(r"\$(cluster|namespace|job|instance)\b", ".*", text) for text in texts], tmp_path / "rules")


def test_queries_of_the_manual(tmp_path):
    """Each line of a code block is one query."""
    pages = (page.read_text() for page in sorted(ROOT.glob("docs/**/*.md")))
    blocks = (block for page in pages for block in re.findall(r"^```promql\n(.*?)^```$", page, re.M | re.S))
    check_queries([line for block in blocks for line in block.splitlines() if line.strip()], tmp_path / "rules")
