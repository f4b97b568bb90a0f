#!/usr/bin/env python3
"""Runs every case of cases.json through a real Prometheus, and writes its results there.

    apt-get download prometheus && dpkg-deb -x prometheus_*.deb /tmp/prometheus
    ./regenerate.py /tmp/prometheus/usr/bin

To add a case, write a line with `name`, `rules` and `labels`, and run this. The answer is one of `result` (the labels afterwards),
`"result": null` (dropped) and `error` (the rules are refused). A line with `ours` holds what we answer instead, and `why`; it stays.

promtool says which rules are refused. The others become one job each, with one target that carries the labels; /api/v1/targets shows
what is left of them. Rules around those of the case take away what Prometheus adds itself, and give back afterwards what a target needs.
Prometheus 2 compiles `^(?:EXPRESSION)$`, Prometheus 3 `^(?s:EXPRESSION)$`; the expressions are handed over as `(?s:EXPRESSION)`, so that
either answers like the newer one.
"""

import concurrent.futures
import json
import pathlib
import socket
import subprocess
import sys
import tempfile
import time
import urllib.request

ADDRESS = "needed.by.every.target:1"
CASES = pathlib.Path(__file__).with_name("cases.json")


def job(number, case):
    rules = [dict(rule) for rule in case["rules"]]
    for rule in rules:
        if "regex" in rule or rule.get("action") not in ("keepequal", "dropequal"):
            rule["regex"] = "(?s:%s)" % rule.get("regex", "(.*)")
    first = [{"action": "labeldrop", "regex": "job|__.*"}]
    last = [{"target_label": "__address__", "replacement": ADDRESS}]
    last += [{"target_label": "__scrape_%s__" % name, "replacement": "1d"} for name in ("interval", "timeout")]
    return {
        "job_name": str(number),
        "relabel_configs": first + rules + last,
        "static_configs": [{"targets": [ADDRESS], "labels": case["labels"]}],
    }


def config(folder, name, jobs):
    path = pathlib.Path(folder, name)
    usual = {"scrape_interval": "1d", "scrape_timeout": "1d"}
    path.write_text(json.dumps({"global": usual, "scrape_configs": jobs}, ensure_ascii=False))
    return path


def refusal(tools, folder, number, case):
    """promtool's error for the rules, or None."""
    path = config(folder, "%d.json" % number, [job(number, case)])
    done = subprocess.run([tools / "promtool", "check", "config", path], capture_output=True, text=True)
    if done.returncode == 0:
        return None
    output = done.stderr.strip().splitlines()[-1].split("%s: " % path)[-1]
    return output.replace("^(?:(?s:", "").replace("))$", "")


def answers(tools, folder, cases):
    """Labels after relabelling by the number of the case; a target that is missing was dropped."""
    with socket.socket() as free:
        free.bind(("127.0.0.1", 0))
        address = "127.0.0.1:%d" % free.getsockname()[1]
    path = config(folder, "all.json", [job(number, case) for number, case in cases.items()])
    command = [tools / "prometheus", "--config.file", path, "--storage.tsdb.path", folder + "/data"]
    with open(folder + "/log", "w") as log:
        server = subprocess.Popen(command + ["--web.listen-address", address], stderr=log)
    try:
        while True:
            time.sleep(0.5)
            if server.poll() is not None:
                sys.exit(pathlib.Path(folder, "log").read_text()[-2000:])
            try:
                with urllib.request.urlopen("http://%s/api/v1/targets" % address) as answer:
                    targets = json.load(answer)["data"]
            except OSError:
                continue
            if len(targets["activeTargets"]) + len(targets["droppedTargets"]) == len(cases):
                return {int(target["scrapePool"]): target["labels"] for target in targets["activeTargets"]}
    finally:
        server.terminate()
        server.wait()


def main():
    tools = pathlib.Path(sys.argv[1])
    cases = json.loads(CASES.read_text())
    for case in cases:
        case.pop("result", None), case.pop("error", None)
    with tempfile.TemporaryDirectory() as folder, concurrent.futures.ThreadPoolExecutor(4) as pool:
        refused = list(pool.map(lambda at: refusal(tools, folder, at, cases[at]), range(len(cases))))
        good = {at: case for at, case in enumerate(cases) if refused[at] is None}
        kept = answers(tools, folder, good)
    for at, case in enumerate(cases):
        if refused[at] is not None:
            case["error"] = refused[at]
        else:
            labels = kept.get(at)
            case["result"] = labels and {k: v for k, v in labels.items() if (k, v) != ("instance", ADDRESS)}
    CASES.write_text("[\n" + ",\n".join(json.dumps(case, ensure_ascii=False) for case in cases) + "\n]\n")
    print("%d cases: %d refused, %d dropped" % (len(cases), len(cases) - len(good), len(good) - len(kept)))


main()
