"""Runs scenarios with real backends and prints what came of them. `make real` starts it; see docs/backends.md.

The environment names the programs, for example BULKHEAD_LOKI_BIN or BULKHEAD_NGINX_BIN, and an older Prometheus as
BULKHEAD_PROMETHEUS. scripts/real.sh sets the variables of those that it installs. What is not named is skipped.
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

import journey  # noqa: F401 - registers its scenarios
import loki  # noqa: F401
import misconfiguration  # noqa: F401
import prometheus  # noqa: F401
import pyroscope  # noqa: F401
import standstill
import tempo  # noqa: F401
import work
from harness import Failed
from stage import SCENARIOS, Trial, Program, Result, Scenario, Stage

VARIABLES = {
    "loki": ["BULKHEAD_LOKI_BIN"],
    "tempo": ["BULKHEAD_TEMPO_BIN"],
    "pyroscope": ["BULKHEAD_PYROSCOPE_BIN"],
    "prometheus": ["BULKHEAD_PROMETHEUS_BIN", "BULKHEAD_PROMETHEUS"],
    "victoriametrics": ["BULKHEAD_VICTORIAMETRICS_BIN"],
    "victorialogs": ["BULKHEAD_VICTORIALOGS_BIN"],
    "jaeger": ["BULKHEAD_JAEGER_BIN"],
    "nginx": ["BULKHEAD_NGINX_BIN"],
    "sdk": ["BULKHEAD_SDK_PYTHON"],
}


def programs() -> dict[str, list[Program]]:
    """The executables that the environment names, by server."""
    found: dict[str, list[Program]] = {}
    for server, variables in VARIABLES.items():
        paths = dict.fromkeys(Path(os.environ[name]).absolute() for name in variables if os.environ.get(name))
        for path in paths:
            if not os.access(path, os.X_OK):
                sys.exit(f"{path}, named by {' or '.join(variables)}, is not an executable file")
        found[server] = [Program(server, path) for path in paths]
    return found


def perform(stage: Stage, scenario: Scenario, program: Program, all_programs: dict[str, Program]) -> Result:
    result = Result(scenario, "-" if scenario.server == "all" else program.version)
    begun = time.monotonic()
    trial = Trial(stage, program, all_programs, scenario.name)
    try:
        with trial.cleanup:
            scenario.run(trial)
    except Failed as failure:
        result.error = str(failure)
    except Exception:  # noqa: BLE001 - a scenario that breaks must not end the others
        result.error = traceback.format_exc(limit=-3)
    result.seconds = time.monotonic() - begun
    result.figures, result.missing = trial.figures, trial.missing
    print(f"{'FAILED' if result.error else 'ok':6} {scenario.server} {result.version} {scenario.name}", flush=True)
    return result


def run_all(stage: Stage, scenarios: list[Scenario], found: dict[str, list[Program]], jobs: int) -> list[Result]:
    first = {server: known[0] for server, known in found.items() if known}
    results: list[Result] = []
    is_selected: list[tuple[Scenario, Program]] = []
    for scenario in scenarios:
        needed = scenario.needs or (scenario.server,)
        missing = [VARIABLES[server][0] for server in needed if not found[server]]
        if missing:
            results.append(Result(scenario, "-", skipped=f"{', '.join(missing)} is not set"))
            continue
        fitting = [program for program in found[needed[0]] if scenario.fits(program.version)]
        if not fitting:
            results.append(Result(scenario, "-", skipped="for another version"))
        is_selected += [(scenario, program) for program in fitting]
    with ThreadPoolExecutor(jobs) as pool:
        return results + list(pool.map(lambda trial: perform(stage, trial[0], trial[1], first), is_selected))


def show(results: list[Result]) -> None:
    width = max((len(result.scenario.name) for result in results), default=0)
    print(f"\n{'server':17}{'version':9}{'scenario':{width + 2}}{'result':9}seconds")
    for result in sorted(results, key=lambda result: (result.scenario.server, result.version, result.scenario.name)):
        outcome = "skipped" if result.skipped else "FAILED" if result.error else "ok"
        seconds = "" if result.skipped else f"{result.seconds:7.1f}"
        print(f"{result.scenario.server:17}{result.version:9}{result.scenario.name:{width + 2}}{outcome:9}{seconds}")
    for result in results:
        if lines := result.figures + ([f"FAILED: {result.error}"] if result.error else []):
            print(f"\n{result.scenario.server} {result.version} {result.scenario.name}:", *lines, sep="\n  ")
    print()
    reasons = {f"{result.scenario.server}: {result.skipped}" for result in results if result.skipped}
    reasons |= {f"{server}: {VARIABLES[server][0]} is not set" for result in results for server in result.missing}
    for reason in sorted(reasons):
        print(f"SKIP real backends, {reason}")


def main() -> int:
    parser = argparse.ArgumentParser(prog="make real", description=__doc__)
    parser.add_argument("--gateway", type=Path, required=True, help="executable of the gateway")
    parser.add_argument("--short", action="store_true", help="the main scenarios only, with short faults")
    parser.add_argument("--jobs", type=int, default=4, help="scenarios at a time")
    parser.add_argument("--keep", action="store_true", help="leave the folder with all logs")
    parser.add_argument(
        "scenarios",
        nargs=argparse.REMAINDER,
        help="parts of their names or servers; or a measurement with Loki and its options: `work`, `standstill`",
    )
    options = parser.parse_args()
    gateway: Path = options.gateway.absolute()
    if not os.access(gateway, os.X_OK):
        sys.exit(f"{gateway} is not an executable file: build it, or name its folder in BULKHEAD_BIN_DIR")
    folder = Path(tempfile.mkdtemp(prefix="bulkhead-real-"))
    found = programs()
    try:
        if options.scenarios[:1] in (["work"], ["standstill"]):
            if not found["loki"]:
                sys.exit("BULKHEAD_LOKI_BIN is not set")
            measure = work.main if options.scenarios[0] == "work" else standstill.main
            measure(found["loki"][0].path, gateway, folder, options.scenarios[1:])
            return 0
        wanted = [scenario for scenario in SCENARIOS if scenario.short or not options.short]
        if options.scenarios:
            wanted = [
                scenario
                for scenario in wanted
                if any(part in f"{scenario.server} {scenario.name}" for part in options.scenarios)
            ]
        stage = Stage(gateway, folder, options.short)
        with stage.cleanup:
            results = run_all(stage, wanted, found, options.jobs)
        show(results)
        return 1 if any(result.error for result in results) else 0
    finally:
        if options.keep:
            print(f"logs: {folder}")
        else:
            shutil.rmtree(folder, ignore_errors=True)


if __name__ == "__main__":
    sys.exit(main())
