"""Sends the same inputs through a real Prometheus 3 and through the gateway, and compares the series.

The gateway's configuration is what `gateway convert` makes of Prometheus' own. The gateway writes to that Prometheus,
with the label `via`. Every case must give the same series on both sides, unless docs/prometheus-differences.md lists
it, and every listed case must differ. Only the newest sample of each series is compared, without its time.

Usage, in the directory above this package: python3 -m differential GATEWAY PROMETHEUS
"""

import json
import os
import re
import subprocess
import sys
import tempfile
from collections import defaultdict
from collections.abc import Mapping
from pathlib import Path

from harness import ENVIRONMENT, Failed, Gateway, Json, call, expect, wait_for
from servers import Prometheus

from . import certificates, names, otlp, pages, responses
from .case import Case

MANUAL = Path(__file__).parents[4] / "docs/prometheus-differences.md"
# These depend on the moment of the scrape.
NOT_COMPARED = {"scrape_duration_seconds", "scrape_series_added"}
ISOLATED = "BULKHEAD_IN_NAMESPACES"

Series = dict[str, Json]


class Scraper(Prometheus):
    """A Prometheus with scrape jobs and both receivers."""

    def __init__(self, program: Path, folder: Path, config: Json) -> None:
        super().__init__(program, folder, ("--web.enable-otlp-receiver",))
        self.config = config

    def arguments(self) -> list[str]:
        arguments = super().arguments()
        (self.folder / "prometheus.yaml").write_text(json.dumps(self.config))
        return arguments

    def series(self) -> dict[tuple[str, bool], Series]:
        """Returns the newest values by job, and by whether they came through the gateway."""
        found: dict[tuple[str, bool], Series] = defaultdict(dict)
        for row in self.fetch("/api/v1/query", {"query": '{job!=""}'})["data"]["result"]:
            labels = row["metric"]
            name, side = labels.pop("__name__"), (labels.pop("job"), labels.pop("via", None) is not None)
            if name not in NOT_COMPARED:
                found[side][name + json.dumps(labels, sort_keys=True, ensure_ascii=False)] = (
                    row.get("value") or row["histogram"]
                )[1]
        return found


class Converted(Gateway):
    """A gateway that runs the conversion of a Prometheus configuration."""

    def __init__(self, program: Path, folder: Path, config: Json) -> None:
        super().__init__(program, folder, {})
        del self.config["send"]
        (folder / "prometheus.yml").write_text(json.dumps(config, indent=1))
        command = [
            str(program),
            "convert",
            "--from",
            "prometheus",
            "prometheus.yml",
            "-o",
            "converted.yaml",
            "--report",
            "report.md",
        ]
        result = subprocess.run(command, cwd=folder, capture_output=True, text=True, check=False)
        # With 4 it reports a lost setting, whose effect the comparison then shows.
        if result.returncode not in (0, 4):
            raise Failed(f"gateway convert exited with {result.returncode}: {result.stderr}")

    def arguments(self) -> list[str]:
        return ["run", "-c", "converted.yaml", "-c", self.write_config()]


def listed_differences() -> set[str]:
    """Returns the names in the last column of the manual's table."""
    rows = [line.rstrip(" |").rpartition("|")[2] for line in MANUAL.read_text().splitlines() if line.startswith("|")]
    return {name for row in rows for name in re.findall(r"`([^`]+)`", row)}


def fault(case: Case, theirs: Series, ours: Series, is_listed: bool) -> str | None:
    up = {value for name, value in theirs.items() if name.startswith("up{")}
    if case.job and up != {str(int(case.is_up))}:
        return f"Prometheus reports up {sorted(up)}, which the case does not expect"
    if not ours or not (theirs or is_listed):
        return f"{'Prometheus' if ours else 'the gateway'} has made no series"
    if is_listed:
        return "the manual lists a difference, but there is none" if theirs == ours else None
    different = [name for name in sorted(theirs | ours) if theirs.get(name) != ours.get(name)]
    lines = [f"\n    {name[:200]}: Prometheus {theirs.get(name)}, gateway {ours.get(name)}" for name in different[:12]]
    return f"{len(different)} series differ:{''.join(lines)}" if different else None


def compare(cases: list[Case], programs: list[Path], folder: Path, listed: set[str]) -> Mapping[str, str]:
    """Returns what is wrong with each case that has not settled in time."""
    jobs = [{"job_name": case.name, **case.job} for case in cases if case.job]
    config: dict[str, Json] = {"global": {"scrape_interval": "3s", "scrape_timeout": "3s"}, "scrape_configs": jobs}
    with Scraper(programs[1], folder / "prometheus", config) as prometheus:
        prometheus.start().wait_ready()
        destination = {"url": prometheus.push_url(), "send_native_histograms": True}
        marked = {"global": {**config["global"], "external_labels": {"via": "gateway"}}, "remote_write": [destination]}
        with Converted(programs[0], folder / "gateway", config | marked) as gateway:
            for case in (case for case in cases if case.proxy_password):
                (folder / case.name).write_text(case.proxy_password)
                gateway.config["scrape"] = {"static": {case.name: {"proxy_password_file": str(folder / case.name)}}}
            gateway.start().wait_ready()
            for case in (case for case in cases if case.otlp):
                body, headers = json.dumps(case.otlp).encode(), {"Content-Type": "application/json"}
                expect(
                    f"the gateway's response to {case.name}",
                    call(gateway.otlp, "/v1/metrics", body, headers).status,
                    200,
                )
                call(prometheus.port, "/api/v1/otlp/v1/metrics", body, headers)
            faults = {case.name: "it was never queried" for case in cases}

            # A case that has been right once stays so, because a busy machine may time a later scrape out.
            def is_settled() -> bool:
                found = prometheus.series()
                for case in (case for case in cases if case.name in faults):
                    faults[case.name] = (
                        fault(case, found[case.name, False], found[case.name, True], case.name in listed) or ""
                    )
                    if not faults[case.name]:
                        del faults[case.name]
                return not faults

            try:
                wait_for("all cases", is_settled, float(os.environ.get("BULKHEAD_DIFFERENTIAL_SECONDS", "120")))
            except Failed:
                for target in call(gateway.http, "/api/v1/targets").json()["data"]["activeTargets"]:
                    if (name := target["labels"]["job"]) in faults and target["lastError"]:
                        faults[name] += f"\n    the gateway's error: {target['lastError']}"
            return faults


def isolate() -> bool:
    """Starts this program again in namespaces of its own. Returns whether it runs in them."""
    if os.environ.get(ISOLATED):
        subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
        return True
    unshare = ["unshare", "--net", "--mount", "--uts", *([] if os.geteuid() == 0 else ["--map-root-user"])]
    if subprocess.run([*unshare, "ip", "link", "set", "lo", "up"], capture_output=True, check=False).returncode == 0:
        os.execvpe(
            "unshare",
            [*unshare, sys.executable, "-B", "-m", "differential", *sys.argv[1:]],
            {**ENVIRONMENT, ISOLATED: "1"},
        )
    print("SKIP differential test, host names: no network and mount namespace can be made")
    return False


def main() -> int:
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    is_isolated, listed = isolate(), listed_differences()
    with tempfile.TemporaryDirectory(prefix="bulkhead-differential-") as name:
        folder = Path(name)
        groups = {
            "TLS set-ups": certificates.cases(folder),
            "host names": names.cases(folder) if is_isolated else [],
            "HTTP responses": responses.cases(),
            "pages and lists": pages.cases(folder),
            "OTLP requests": otlp.cases(),
        }
        cases = [case for group in groups.values() for case in group]
        faults = dict(compare(cases, [Path(path).absolute() for path in sys.argv[1:]], folder, listed))
    if is_isolated:
        faults |= dict.fromkeys(
            listed - {case.name for case in cases}, "the manual lists it, but there is no such case"
        )
    for name, why in faults.items():
        print(f"FAILED {name}: {why}")
    for title, group in groups.items():
        accepted, refused = ([case.name for case in group if case.is_up == is_up] for is_up in (True, False))
        same = [sum(name not in listed and name not in faults for name in part) for part in (accepted, refused)]
        print(
            f"{title}: the same series for {same[0]} of {len(accepted)} that Prometheus accepts and {same[1]} of {len(refused)} that it refuses"
        )
    print(f"test result: {'FAILED' if faults else 'ok'}. {len(cases) - len(faults)} passed; {len(faults)} failed")
    return 1 if faults else 0


if __name__ == "__main__":
    sys.exit(main())
