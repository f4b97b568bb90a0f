"""Runs scenarios with the chart on a Kubernetes cluster, and prints a table of missing and repeated records.

scripts/cluster.sh starts it, and helm/README.md describes the scenarios and variables.
"""

import argparse
import os
import shutil
import signal
import sys
import tempfile
import time
import traceback
from functools import partial
from pathlib import Path

import scenarios  # noqa: F401 - registers them
from kube import Cluster
from testkit.checks import Failed, Skipped, expect, interrupted, run_tests
from trial import SCENARIOS, Scenario, Settings, Trial


def settings_of(is_local: bool) -> Settings:
    if is_local:
        return Settings(
            True, "example.azurecr.io", "", "earlier", "localhost/python:1", ["managed-csi", "managed-csi-premium"]
        )
    if not (registry := os.environ.get("BULKHEAD_CLUSTER_REGISTRY")):
        sys.exit("error: set BULKHEAD_CLUSTER_REGISTRY to the registry that has bulkhead-gateway and bulkhead-probe")
    return Settings(
        is_local=False,
        registry=registry,
        tag=os.environ.get("BULKHEAD_CLUSTER_TAG", ""),
        earlier_tag=os.environ.get("BULKHEAD_CLUSTER_EARLIER_TAG", ""),
        python_image=os.environ.get("BULKHEAD_CLUSTER_PYTHON_IMAGE", "python:3.13-slim"),
        storage_classes=os.environ.get("BULKHEAD_CLUSTER_STORAGE_CLASSES", "managed-csi,managed-csi-premium").split(
            ","
        ),
    )


def run_scenario(scenario: Scenario, trial: Trial) -> str:
    """Runs one scenario, and returns its duration and its notes."""
    if interrupted.is_set():
        raise Skipped("the run was interrupted")
    started = time.monotonic()
    shutil.rmtree(trial.directory, ignore_errors=True)
    trial.directory.mkdir(parents=True)
    try:
        with trial.cleanup:
            trial.watch_alerts(Path(os.environ["BULKHEAD_PROMETHEUS"]))
            try:
                scenario.test(trial)
                trial.problems += trial.alerts.problems()
            except Skipped:
                raise
            except Exception as error:
                trial.problems.append(str(error) if isinstance(error, Failed) else traceback.format_exc())
            trial.note_alerts()
            if trial.problems:
                trial.save_diagnostics()
    except (Failed, OSError) as error:
        trial.problems.append(f"the namespace {trial.namespace} could not be cleaned up: {error}")
    lines = [f"{time.monotonic() - started:.0f} s", *trial.notes, *trial.problems]
    if trial.problems:
        raise Failed("\n  ".join([*lines, f"the logs are in {trial.directory}"]))
    return "\n  ".join(lines)


def print_table(trials: list[Trial]) -> None:
    line = "{:22}{:12}{:>8}{:>9}{:>10}{:>17}"
    print("\n" + line.format("scenario", "records", "sent", "missing", "repeated", "failed requests"))
    for trial in trials:
        for row in trial.rows:
            failed = "" if row.failed_requests is None else row.failed_requests
            print(line.format(trial.name, row.records, row.sent, row.missing, row.repeated, failed).rstrip())


def main() -> None:
    known = [scenario.name for scenario in SCENARIOS]
    parser = argparse.ArgumentParser(prog="scripts/cluster.sh", description=__doc__)
    parser.add_argument("names", nargs="*", metavar="SCENARIO", help=f"any of {', '.join(known)}")
    parser.add_argument("--short", action="store_true", help="run only the quick scenarios")
    parser.add_argument("--jobs", type=int, default=4, help="number of scenarios that run in parallel")
    parser.add_argument("--list", action="store_true", help="print the selected scenarios and exit")
    parser.add_argument("--kubeconfig", type=Path, help=argparse.SUPPRESS)
    parser.add_argument("--local", action="store_true", help=argparse.SUPPRESS)
    parser.add_argument("--out", type=Path, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if unknown := [name for name in options.names if name not in known]:
        parser.error(f"there is no scenario {', '.join(unknown)}; choose from {', '.join(known)}")
    names = options.names or [s.name for s in SCENARIOS if not s.must_be_named]
    chosen = [s for s in SCENARIOS if s.name in names and (s.is_short or not options.short)]
    if not chosen or options.jobs < 1:
        parser.error("nothing would run: --short runs only the quick scenarios, and --jobs must be at least 1")
    if options.list:
        return print(*(scenario.name for scenario in chosen))
    expect(os.environ.get("BULKHEAD_PROMETHEUS"), "Prometheus is missing: set BULKHEAD_PROMETHEUS to its program")
    settings = settings_of(options.local)
    # Each scenario stops at its next wait and removes its release and namespace.
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda *_: interrupted.set())
    with tempfile.TemporaryDirectory() as private:
        cluster = Cluster(options.kubeconfig.absolute(), Path(private))
        trials = {s.name: Trial(s.name, cluster, settings, options.out.absolute() / s.name) for s in chosen}
        print(f"running {len(chosen)} scenarios in the context {cluster.context}", flush=True)
        tests = {s.name: partial(run_scenario, s, trials[s.name]) for s in chosen}
        with cluster.connected():
            code = run_tests(tests, options.jobs, alone=[s.name for s in chosen if s.runs_alone])
    print_table(list(trials.values()))
    sys.exit(code or interrupted.is_set())


try:
    main()
except Failed as failure:
    sys.exit(f"error: {failure}")
