#!/usr/bin/env python3
"""Runs every case of cases.json through a real Prometheus, and writes the results into that file.

Usage: PYTHONPATH=scripts unprivileged-gateway/formats/metrics/tests/it/relabel/regenerate.py PROMETHEUS_BIN_DIR

To add a case, write a line with `name`, `rules` and `labels`, and run this script. It adds `result` (the final labels,
or null for a dropped target) or `error` (the rules are invalid). It keeps `ours` and `why`, which describe an intended
difference of the gateway.

promtool finds the invalid rules. Each other case becomes a job with one target, whose final labels are read from
/api/v1/targets. Additional rules remove the labels that Prometheus adds, and restore those that a target requires.
Expressions are wrapped in `(?s:...)`, so that Prometheus 2 matches them as Prometheus 3 does.
"""

import json
import sys
import tempfile
from pathlib import Path

from testkit.checks import wait_for
from testkit.net import Json
from testkit.process import run
from testkit.programs import Prometheus, write_json

ADDRESS = "needed.by.every.target:1"
CASES = Path(__file__).with_name("cases.json")


def job(number: int, case: Json) -> Json:
    rules = [dict(rule) for rule in case["rules"]]
    for rule in rules:
        if "regex" in rule or rule.get("action") not in ("keepequal", "dropequal"):
            rule["regex"] = f"(?s:{rule.get('regex', '(.*)')})"
    first = [{"action": "labeldrop", "regex": "job|__.*"}]
    last = [{"target_label": "__address__", "replacement": ADDRESS}]
    last += [{"target_label": f"__scrape_{name}__", "replacement": "1d"} for name in ("interval", "timeout")]
    targets = [{"targets": [ADDRESS], "labels": case["labels"]}]
    return {"job_name": str(number), "relabel_configs": first + rules + last, "static_configs": targets}


def config(cases: dict[int, Json]) -> Json:
    jobs = [job(number, case) for number, case in cases.items()]
    return {"global": {"scrape_interval": "1d", "scrape_timeout": "1d"}, "scrape_configs": jobs}


def final_labels(prometheus: Prometheus, count: int) -> dict[int, Json]:
    """Returns the labels of each target that was not dropped, by the number of its case."""

    def all_targets() -> Json:
        targets = prometheus.get("/api/v1/targets").json()["data"]
        return len(targets["activeTargets"]) + len(targets["droppedTargets"]) == count and targets

    return {int(one["scrapePool"]): one["labels"] for one in wait_for("all targets", all_targets)["activeTargets"]}


def main(tools: Path, directory: Path) -> None:
    cases, valid = json.loads(CASES.read_text()), {}
    for number, case in enumerate(cases):
        case.pop("result", None), case.pop("error", None)
        path = write_json(directory / "case.json", config({number: case}))
        if (result := run(tools / "promtool", "check", "config", path)).returncode == 0:
            valid[number] = case
        else:
            error = result.stderr.strip().splitlines()[-1].split(f"{path}: ")[-1]
            case["error"] = error.replace("^(?:(?s:", "").replace("))$", "")
    with Prometheus(tools / "prometheus", directory, config=config(valid)).start() as prometheus:
        kept = final_labels(prometheus.wait_ready(), len(valid))
    for number, case in valid.items():
        labels = kept.get(number)
        case["result"] = labels and {k: v for k, v in labels.items() if (k, v) != ("instance", ADDRESS)}
    CASES.write_text("[\n" + ",\n".join(json.dumps(case, ensure_ascii=False) for case in cases) + "\n]\n")
    print(f"{len(cases)} cases: {len(cases) - len(valid)} invalid, {len(valid) - len(kept)} dropped")


with tempfile.TemporaryDirectory() as scratch:
    main(Path(sys.argv[1]), Path(scratch))
