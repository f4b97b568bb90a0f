"""Runs scenarios with real backends and prints the results. `make real` starts it; see docs/tested.md.

Environment variables such as BULKHEAD_LOKI_BIN name the programs, and BULKHEAD_PROMETHEUS names an older Prometheus.
scripts/real.sh sets them for the programs that it installs. The scenarios of other programs are skipped.
"""

import argparse
import os
import shutil
import sys
import tempfile
from functools import partial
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
from stage import SCENARIOS, Program, Scenario, Stage, Trial
from testkit.checks import Failed, Skipped, Test, run_tests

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


def run_scenario(stage: Stage, scenario: Scenario, program: Program, all_programs: dict[str, Program]) -> str:
    """Runs a scenario, and returns its figures."""
    trial = Trial(stage, program, all_programs, scenario.name)
    try:
        with trial.cleanup:
            scenario.run(trial)
    except Failed as failure:
        raise Failed("\n  ".join([str(failure), *trial.figures])) from failure
    for server in sorted(trial.missing):
        print(f"SKIP {scenario.name} with {server}: {VARIABLES[server][0]} is not set", flush=True)
    return "".join(f"\n  {figure}" for figure in trial.figures)


def skip(reason: str) -> None:
    raise Skipped(reason)


def tests_of(stage: Stage, scenarios: list[Scenario], found: dict[str, list[Program]]) -> dict[str, Test]:
    """Returns a test for each scenario and each version of its server."""
    first = {server: known[0] for server, known in found.items() if known}
    tests: dict[str, Test] = {}
    for scenario in scenarios:
        name = f"{scenario.server} {scenario.name}"
        needed = scenario.needs or (scenario.server,)
        missing = [VARIABLES[server][0] for server in needed if not found[server]]
        if missing:
            tests[name] = partial(skip, f"{', '.join(missing)} is not set")
            continue
        applicable = [program for program in found[needed[0]] if scenario.applies_to(program.version)]
        if not applicable:
            tests[name] = partial(skip, "the scenario is for another version")
        for program in applicable:
            tests[f"{name} ({needed[0]} {program.version})"] = partial(run_scenario, stage, scenario, program, first)
    return tests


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
        if not selected:
            parser.error(f"no scenario matches {' or '.join(patterns)}")
        stage = Stage(gateway, directory, options.short)
        with stage.cleanup:
            return run_tests(tests_of(stage, selected, found), options.jobs)
    finally:
        if options.keep:
            print(f"logs: {directory}")
        else:
            shutil.rmtree(directory, ignore_errors=True)


if __name__ == "__main__":
    sys.exit(main())
