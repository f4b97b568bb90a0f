"""Alerts, dashboards and the documents' PromQL against what there is: metrics, runbook pages, promtool.

`docs/metrics.md` is the list of metrics; a test of the gateway holds it against a live registry. So a name that is in there exists.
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
RULES = ROOT / "helm/bulkhead/files/rules/bulkhead.yaml"
TESTS = ROOT / "helm/monitoring/alerts.test.yaml"
METRIC = re.compile(r"\b(?:bulkhead|alloy|cluster|otelcol|prometheus|loki|pyroscope|rpc|http)_[a-z0-9_]+\b")
# Labels and drop-down lists look like metrics.
NOT_METRICS = {"cluster_name"}


def main() -> list[str]:
    listed = set(re.findall(r"^\| `([a-z0-9_]+)`", (ROOT / "docs/metrics.md").read_text(), re.M))
    wrong = []

    def verify(where: str, text: str) -> None:
        for name in set(METRIC.findall(text)) - NOT_METRICS:
            if name not in listed and re.sub(r"_(bucket|sum|count)$", "", name) not in listed:
                wrong.append(f"{where}: docs/metrics.md has no metric {name}")

    rules = RULES.read_text()
    verify(
        RULES.name,
        "\n".join(line for line in rules.splitlines() if not line.lstrip().startswith(("#", "- name:", "summary:"))),
    )
    # One may occur twice, with another severity.
    alerts = set(re.findall(r"- alert: (\w+)", rules))
    pages = {page.stem for page in (ROOT / "docs/runbook").glob("*.md")}
    wrong += [f"{name} points to no page" for name in alerts if f"runbook: docs/runbook/{name}.md" not in rules]
    wrong += [f"docs/runbook/{name}.md is missing" for name in alerts if name not in pages]
    wrong += [f"docs/runbook/{name}.md is about no alert" for name in pages - alerts]
    index = (ROOT / "docs/alerts.md").read_text()
    wrong += [f"docs/alerts.md lacks {name}" for name in alerts if f"(runbook/{name}.md)" not in index]
    for page in (ROOT / "docs/runbook").glob("*.md"):
        wrong += [
            f"{page.name} points to {link}"
            for link in re.findall(r"\]\((\w+)\.md\)", page.read_text())
            if link not in pages
        ]
    fired = re.search(r"value: (\d+)", TESTS.read_text())
    if not fired or int(fired[1]) != len(alerts):
        wrong.append(f"{TESTS.name} has {fired and fired[1]} alerts fire, and there are {len(alerts)}")

    panels = 0
    for path, text in boards.made().items():
        if not path.exists() or path.read_text() != text:
            wrong.append(f"{path.name} is not current: run helm/monitoring/boards.py")
        for panel in json.loads(text)["panels"]:
            panels += 1
            for target in panel["targets"]:
                verify(f"{path.stem}, {panel['title']}", target["expr"])
    if not documented():
        wrong.append("docs/ has no question in PromQL any more: is the block's language gone?")
    print(
        f"{len(alerts)} alerts, each with a page; {len(boards.BOARDS)} dashboards with {panels} panels; {len(listed)} metrics are known"
    )
    return wrong


def documented() -> list[str]:
    """PromQL queries of the documents, one a line."""
    blocks = [
        block
        for page in sorted((ROOT / "docs").rglob("*.md"))
        for block in re.findall(r"^```promql\n(.*?)^```$", page.read_text(), re.M | re.S)
    ]
    return [line for block in blocks for line in block.splitlines() if line.strip()]


def as_rules() -> dict:
    """The dashboards' and documents' questions as recording rules, which promtool can read: what Grafana puts in is there already."""
    texts = {
        boards.fetch(text)
        for _, panels in boards.BOARDS.values()
        for _, _, questions, _ in panels
        for text, _ in questions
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
    mistakes = main()
    for mistake in mistakes:
        print(mistake)
    if len(sys.argv) > 1 and sys.argv[1]:
        with tempfile.NamedTemporaryFile("w", suffix=".json") as questions:
            json.dump(as_rules(), questions)
            questions.flush()
            for arguments in (
                ["check", "rules", questions.name],
                ["check", "rules", str(RULES)],
                ["test", "rules", str(TESTS)],
            ):
                if subprocess.run([sys.argv[1], *arguments], check=False).returncode:
                    mistakes.append("promtool")
    else:
        print("SKIP monitoring: promtool is missing (Debian package prometheus); the rules were not run")
    sys.exit(1 if mistakes else 0)
