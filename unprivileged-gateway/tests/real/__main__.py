"""Runs scenarios with real backends and prints the results. `make real` starts it; see docs/tested.md.

Environment variables such as BULKHEAD_LOKI_BIN name the programs, and BULKHEAD_PROMETHEUS names an older Prometheus.
scripts/real.sh sets them for the programs that it installs. The scenarios of other programs are skipped.
"""

import argparse
import os
import shutil
import sys
import tempfile
import time
import traceback
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import cost  # noqa: F401 - registers its scenarios
import deltas  # noqa: F401
import derived_metrics  # noqa: F401
import journey  # noqa: F401
import log_events  # noqa: F401
import loki  # noqa: F401
import migration  # noqa: F401
import misconfiguration  # noqa: F401
import offered_metrics  # noqa: F401
import ottl  # noqa: F401
import prometheus  # noqa: F401
import push_senders  # noqa: F401
import pyroscope  # noqa: F401
import sdks  # noqa: F401
import secrets_in_logs  # noqa: F401
import span_metrics  # noqa: F401
import standstill
import syslog_senders  # noqa: F401
import tail_sampling  # noqa: F401
import tempo  # noqa: F401
import work
from stage import SCENARIOS, Program, Result, Scenario, Stage, Trial, Unavailable
from testkit.checks import Failed

VARIABLES = {
    "loki": ["BULKHEAD_LOKI_BIN"],
    "tempo": ["BULKHEAD_TEMPO_BIN"],
    "pyroscope": ["BULKHEAD_PYROSCOPE_BIN"],
    "prometheus": ["BULKHEAD_PROMETHEUS_BIN", "BULKHEAD_PROMETHEUS"],
    "victoriametrics": ["BULKHEAD_VICTORIAMETRICS_BIN"],
    "victorialogs": ["BULKHEAD_VICTORIALOGS_BIN"],
    "jaeger": ["BULKHEAD_JAEGER_BIN"],
    "otelcol": ["BULKHEAD_OTELCOL_BIN"],
    "otelcol-converted": ["BULKHEAD_OTELCOL_CONVERTED_BIN"],
    "otelcol-tailsampling": ["BULKHEAD_OTELCOL_TAILSAMPLING_BIN"],
    "otelcol-transform": ["BULKHEAD_OTELCOL_TRANSFORM_BIN"],
    "nginx": ["BULKHEAD_NGINX_BIN"],
    "rsyslog": ["BULKHEAD_RSYSLOG_BIN"],
    "python": ["BULKHEAD_PYTHON_BIN"],
    "sdk": ["BULKHEAD_SDK_PYTHON"],
}


def programs() -> dict[str, list[Program]]:
    """Returns the executables that the environment names, by server."""
    found: dict[str, list[Program]] = {}
    for server, variables in VARIABLES.items():
        paths = dict.fromkeys(Path(os.environ[name]).absolute() for name in variables if os.environ.get(name))
        for path in paths:
            if not os.access(path, os.X_OK):
                sys.exit(f"{path}, named by {' or '.join(variables)}, is not an executable file")
        found[server] = [Program(server, path) for path in paths]
    return found


def run_scenario(stage: Stage, scenario: Scenario, program: Program, all_programs: dict[str, Program]) -> Result:
    result = Result(scenario, "-" if scenario.server == "all" else program.version)
    started = time.monotonic()
    trial = Trial(stage, program, all_programs, scenario.name)
    try:
        with trial.cleanup:
            scenario.run(trial)
    except Unavailable as reason:
        result.skipped = f"{scenario.name}: {reason}"
    except Failed as failure:
        result.error = str(failure)
    except Exception:  # A broken scenario must not stop the others.
        result.error = traceback.format_exc(limit=-3)
    result.seconds = time.monotonic() - started
    result.figures, result.missing = trial.figures, trial.missing
    print(f"{result.outcome:7} {scenario.server} {result.version} {scenario.name}", flush=True)
    return result


def run_all(stage: Stage, scenarios: list[Scenario], found: dict[str, list[Program]], jobs: int) -> list[Result]:
    first = {server: known[0] for server, known in found.items() if known}
    results: list[Result] = []
    selected: list[tuple[Scenario, Program]] = []
    for scenario in scenarios:
        needed = scenario.needs or (scenario.server,)
        missing = [VARIABLES[server][0] for server in needed if not found[server]]
        if missing:
            results.append(Result(scenario, "-", skipped=f"{', '.join(missing)} is not set"))
            continue
        applicable = [program for program in found[needed[0]] if scenario.applies_to(program.version)]
        if not applicable:
            results.append(Result(scenario, "-", skipped="the scenario is for another version"))
        selected += [(scenario, program) for program in applicable]
    with ThreadPoolExecutor(jobs) as pool:
        return results + list(pool.map(lambda trial: run_scenario(stage, trial[0], trial[1], first), selected))


def show(results: list[Result]) -> None:
    width = max((len(result.scenario.name) for result in results), default=0)
    print(f"\n{'server':22}{'version':9}{'scenario':{width + 2}}{'result':9}seconds")
    for result in sorted(results, key=lambda result: (result.scenario.server, result.version, result.scenario.name)):
        seconds = "" if result.skipped else f"{result.seconds:7.1f}"
        name = f"{result.scenario.server:22}{result.version:9}{result.scenario.name:{width + 2}}"
        print(f"{name}{result.outcome:9}{seconds}")
    for result in results:
        if lines := result.figures + ([f"FAILED: {result.error}"] if result.error else []):
            print(f"\n{result.scenario.server} {result.version} {result.scenario.name}:", *lines, sep="\n  ")
    print()
    reasons = {f"{result.scenario.server}: {result.skipped}" for result in results if result.skipped}
    reasons |= {f"{server}: {VARIABLES[server][0]} is not set" for result in results for server in result.missing}
    for reason in sorted(reasons):
        print(f"SKIP real backends, {reason}")
    failed = sum(bool(result.error) for result in results)
    passed = sum(not result.error and not result.skipped for result in results)
    print(f"{passed} passed, {failed} failed")


def main() -> int:
    parser = argparse.ArgumentParser(prog="make real", description=__doc__)
    parser.add_argument("--gateway", type=Path, required=True, help="path of the gateway")
    parser.add_argument("--short", action="store_true", help="run only the main scenarios, with short faults")
    parser.add_argument("--jobs", type=int, default=4, help="number of scenarios that run in parallel")
    parser.add_argument("--keep", action="store_true", help="keep the directory with all logs")
    parser.add_argument(
        "scenarios",
        nargs=argparse.REMAINDER,
        help="parts of scenario or server names, or `work` or `standstill` and their options, which measure with Loki",
    )
    options = parser.parse_args()
    gateway: Path = options.gateway.absolute()
    if not os.access(gateway, os.X_OK):
        sys.exit(f"{gateway} is not an executable file: build it, or name its directory in BULKHEAD_BIN_DIR")
    directory = Path(tempfile.mkdtemp(prefix="bulkhead-real-"))
    found = programs()
    try:
        if options.scenarios[:1] in (["work"], ["standstill"]):
            if not found["loki"]:
                sys.exit("BULKHEAD_LOKI_BIN is not set")
            measure = work.main if options.scenarios[0] == "work" else standstill.main
            measure(found["loki"][0].path, gateway, directory, options.scenarios[1:])
            return 0
        patterns = options.scenarios or [""]
        selected = [one for one in SCENARIOS if any(part in f"{one.server} {one.name}" for part in patterns)]
        selected = [one for one in selected if one.short or not options.short]
        stage = Stage(gateway, directory, options.short)
        with stage.cleanup:
            results = run_all(stage, selected, found, options.jobs)
        show(results)
        return 1 if any(result.error for result in results) else 0
    finally:
        if options.keep:
            print(f"logs: {directory}")
        else:
            shutil.rmtree(directory, ignore_errors=True)


if __name__ == "__main__":
    sys.exit(main())
