"""Sends the same inputs through a real Prometheus 3 and through the gateway, and compares the series.

The gateway runs the output of `gateway convert` for Prometheus' configuration, and writes to that Prometheus with the
label `via`. Every case must give the same series on both sides, unless docs/internals/sources.md lists it, and
every listed case must differ. Only the newest sample of each series is compared, without its timestamp.

test_differential.py runs this module as a program, because the cases of names.py need a process with its own
namespaces. The arguments are GATEWAY PROMETHEUS DIRECTORY [--isolated], and the output is JSON.
"""

import json
import os
import re
import subprocess
import sys
from collections import defaultdict
from collections.abc import Callable, Mapping
from pathlib import Path

from testkit.checks import Failed, wait_for
from testkit.net import JSON_TYPE, Json, fetch, request
from testkit.process import run
from testkit.programs import Gateway, Prometheus, write_json

from . import certificates, names, otlp, pages, responses
from .case import Case

MANUAL = Path(__file__).parents[4] / "docs/internals/sources.md"
# These depend on the moment of the scrape.
NOT_COMPARED = {"scrape_duration_seconds", "scrape_series_added"}
GROUPS: dict[str, Callable[[Path], list[Case]]] = {
    "TLS set-ups": certificates.cases,
    "host names": names.cases,
    "HTTP responses": lambda _: responses.cases(),
    "pages and lists": pages.cases,
    "OTLP requests": lambda _: otlp.cases(),
}

Series = dict[str, Json]


def newest_series(prometheus: Prometheus) -> dict[tuple[str, bool], Series]:
    """Returns the newest values by job, and by whether they came through the gateway."""
    found: dict[tuple[str, bool], Series] = defaultdict(dict)
    for row in prometheus.query('{job!=""}'):
        labels, sample = row["metric"], row.get("value") or row["histogram"]
        name, side = labels.pop("__name__"), (labels.pop("job"), labels.pop("via", None) is not None)
        if name not in NOT_COMPARED:
            found[side][name + json.dumps(labels, sort_keys=True, ensure_ascii=False)] = sample[1]
    return found


def converted(program: Path, directory: Path, config: Json) -> Gateway:
    """Returns a gateway that runs the conversion of a Prometheus configuration."""
    gateway = Gateway(program, directory)
    source = write_json(directory / "prometheus.yml", config)
    result = run(program, "convert", "--from=prometheus", source, "-o", "out.yaml", "--report=report.md", cwd=directory)
    # Exit code 4 reports an unsupported setting. The comparison then shows its effect.
    if result.returncode not in (0, 4):
        raise Failed(f"gateway convert exited with {result.returncode}: {result.stderr}")
    gateway.flags = ("-c", "out.yaml")
    return gateway


def listed_differences() -> set[str]:
    """Returns the names in the last column of the manual's table."""
    section = MANUAL.read_text().partition("\n## Differences from Prometheus\n")[2]
    rows = [line.rstrip(" |").rpartition("|")[2] for line in section.splitlines() if line.startswith("|")]
    return {name for row in rows for name in re.findall(r"`([^`]+)`", row)}


def fault(case: Case, theirs: Series, ours: Series, is_listed: bool) -> str | None:
    up = {value for name, value in theirs.items() if name.startswith("up{")}
    if case.job and up != {str(int(case.is_up))}:
        return f"Prometheus reports up {sorted(up)}, which the case does not expect"
    if not ours or not (theirs or is_listed):
        return f"{'Prometheus' if ours else 'the gateway'} produced no series"
    if is_listed:
        return "the manual lists a difference, but there is none" if theirs == ours else None
    different = [name for name in sorted(theirs | ours) if theirs.get(name) != ours.get(name)]
    lines = [f"\n    {name[:200]}: Prometheus {theirs.get(name)}, gateway {ours.get(name)}" for name in different[:12]]
    return f"{len(different)} series differ:{''.join(lines)}" if different else None


def compare(cases: list[Case], programs: list[Path], directory: Path, listed: set[str]) -> Mapping[str, str]:
    """Returns the error of each case that did not pass in time."""
    jobs = [{"job_name": case.name, **case.job} for case in cases if case.job]
    config: dict[str, Json] = {"global": {"scrape_interval": "3s", "scrape_timeout": "3s"}, "scrape_configs": jobs}
    with Prometheus(programs[1], directory / "prometheus", "--web.enable-otlp-receiver", config=config) as prometheus:
        prometheus.start().wait_ready()
        destination = {"url": prometheus.push_url(), "send_native_histograms": True}
        marked = {"global": {**config["global"], "external_labels": {"via": "gateway"}}, "remote_write": [destination]}
        with converted(programs[0], directory / "gateway", config | marked) as gateway:
            for case in (case for case in cases if case.proxy_password):
                (directory / case.name).write_text(case.proxy_password)
                gateway.config["scrape"] = {"static": {case.name: {"proxy_password_file": str(directory / case.name)}}}
            gateway.start().wait_ready()
            for case in (case for case in cases if case.otlp):
                body = json.dumps(case.otlp).encode()
                fetch(f"{gateway.otlp_url}/v1/metrics", body, JSON_TYPE)
                request(prometheus.url("/api/v1/otlp/v1/metrics"), body, JSON_TYPE)
            faults = {case.name: "it was never queried" for case in cases}

            # A case that has passed is not checked again, because a later scrape may time out on a busy machine.
            def is_settled() -> bool:
                found = newest_series(prometheus)
                for case in (case for case in cases if case.name in faults):
                    del faults[case.name]
                    if error := fault(case, found[case.name, False], found[case.name, True], case.name in listed):
                        faults[case.name] = error
                return not faults

            try:
                wait_for("all cases", is_settled, float(os.environ.get("BULKHEAD_DIFFERENTIAL_SECONDS", "120")))
            except Failed:
                for target in gateway.get("/api/v1/targets").json()["data"]["activeTargets"]:
                    if (name := target["labels"]["job"]) in faults and target["lastError"]:
                        faults[name] += f"\n    the gateway's error: {target['lastError']}"
            return faults


def main(gateway: Path, prometheus: Path, directory: Path, is_isolated: bool) -> Json:
    """Returns the name, the expected `up` and the error of each case, by group."""
    if is_isolated:
        subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    groups = {title: make(directory) if is_isolated or title != "host names" else [] for title, make in GROUPS.items()}
    cases = [case for group in groups.values() for case in group]
    faults = compare(cases, [gateway, prometheus], directory, listed_differences())
    return {title: [(one.name, one.is_up, faults.get(one.name)) for one in group] for title, group in groups.items()}


if __name__ == "__main__":
    print(json.dumps(main(Path(sys.argv[1]), Path(sys.argv[2]), Path(sys.argv[3]), "--isolated" in sys.argv)))
