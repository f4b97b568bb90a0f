"""Checks the alerts, the dashboards and the PromQL in docs/ against the list of metrics, the runbook and promtool.

`docs/reference/metrics.md` is the list of metrics. A test of the gateway compares it with a live registry, so every
name in it exists.

Usage: check.py [PROMTOOL]
"""

import json
import re
import subprocess
import sys
import tempfile
from pathlib import Path

import boards

ROOT = Path(__file__).parent.parent.parent
RULES = sorted(ROOT.glob("helm/bulkhead/files/rules/*.yaml"))
TESTS = ROOT / "helm/monitoring/alerts.test.yaml"
METRIC = re.compile(r"\b(?:bulkhead|alloy|cluster|otelcol|prometheus|loki|pyroscope|rpc|http)_[a-z0-9_]+\b")
# This label name and this kind of problem would otherwise match METRIC.
NOT_METRICS = {"cluster_name", "cluster_incomplete"}


def main() -> list[str]:
    # The metrics of nodes that report are in a list, and all others in the table.
    entry = r"^(?:\| `|- `(?=bulkhead_(?:fleet|edge)_))([a-z0-9_]+)`"
    listed = set(re.findall(entry, (ROOT / "docs/reference/metrics.md").read_text(), re.M))
    problems = []

    def verify(where: str, text: str) -> None:
        for name in set(METRIC.findall(text)) - NOT_METRICS:
            if name not in listed and re.sub(r"_(bucket|sum|count)$", "", name) not in listed:
                problems.append(f"{where}: docs/reference/metrics.md has no metric {name}")

    rules = "".join(file.read_text() for file in RULES)
    verify(
        "the rules",
        "\n".join(line for line in rules.splitlines() if not line.lstrip().startswith(("#", "- name:", "summary:"))),
    )
    # An alert may occur twice, with different severities.
    alerts = set(re.findall(r"- alert: (\w+)", rules))
    sections = set(re.findall(r"^### (\w+)$", (ROOT / "docs/alerts.md").read_text(), re.M))
    for name in alerts:
        if f"runbook: docs/alerts.md#{name.lower()}\n" not in rules:
            problems.append(f"{name} does not link to its section of docs/alerts.md")
    problems += [f"docs/alerts.md has no section {name}" for name in alerts - sections]
    problems += [f"the section {name} of docs/alerts.md has no matching alert" for name in sections - alerts]
    fired = re.search(r"value: (\d+)", TESTS.read_text())
    if not fired or int(fired[1]) != len(alerts):
        problems.append(f"{TESTS.name} expects {fired and fired[1]} alerts to fire, but there are {len(alerts)}")

    panels = 0
    for path, text in boards.generated().items():
        if not path.exists() or path.read_text() != text:
            problems.append(f"{path.name} is out of date: run helm/monitoring/boards.py")
        for panel in json.loads(text)["panels"]:
            panels += 1
            for target in panel["targets"]:
                verify(f"{path.stem}, {panel['title']}", target["expr"])
    if not documented():
        problems.append("no PromQL queries were found in docs/; check that the code blocks are marked as promql")
    print(
        f"{len(alerts)} alerts, each with a section of the manual; "
        f"{len(boards.BOARDS)} dashboards with {panels} panels; {len(listed)} known metrics"
    )
    return problems


def documented() -> list[str]:
    """Returns the PromQL queries in docs/. Each line of a code block is one query."""
    blocks = [
        block
        for page in sorted((ROOT / "docs").rglob("*.md"))
        for block in re.findall(r"^```promql\n(.*?)^```$", page.read_text(), re.M | re.S)
    ]
    return [line for block in blocks for line in block.splitlines() if line.strip()]


def as_rules() -> dict:
    """Returns all queries as recording rules that promtool can check, with Grafana's variables substituted."""
    texts = {
        boards.expand(text)
        for _, panels in boards.BOARDS.values()
        for _, _, queries, _ in panels
        for text, _ in queries
    }
    filled = sorted(
        re.sub(r"\$(cluster|namespace|job|instance)\b", ".*", text.replace("$__rate_interval", "5m")) for text in texts
    )
    groups = {"boards": filled, "documents": documented()}
    return {
        "groups": [
            {"name": name, "rules": [{"record": f"{name}:{n}", "expr": text} for n, text in enumerate(texts)]}
            for name, texts in groups.items()
        ]
    }


if __name__ == "__main__":
    errors = main()
    for error in errors:
        print(error)
    if len(sys.argv) > 1 and sys.argv[1]:
        with tempfile.NamedTemporaryFile("w", suffix=".json") as queries:
            json.dump(as_rules(), queries)
            queries.flush()
            for arguments in (
                ["check", "rules", queries.name],
                ["check", "rules", *map(str, RULES)],
                ["test", "rules", str(TESTS)],
            ):
                if subprocess.run([sys.argv[1], *arguments], check=False).returncode:
                    errors.append("promtool")
        print("0 passed, 1 failed" if errors else "1 passed, 0 failed")
    else:
        print("SKIP monitoring: promtool is missing (Debian package prometheus); the rules were not run")
    sys.exit(1 if errors else 0)
