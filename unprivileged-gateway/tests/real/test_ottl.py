"""Compares the stages `transform` and `drop` with the Collector's processors `transform` and `filter`.

Both programs get the same statements and the same records, and must send equal records. docs/reference/conditions.md
lists the deliberate differences.
"""

import json
import os
import re

from testkit.checks import expect, wait_for
from testkit.net import JSON_TYPE, Json, fetch, free_port
from testkit.process import Server
from testkit.programs import write_json

from .otlp_decoding import flat_resources
from .ottl_statements import Case, all_cases, request
from .stage import Trial, scenario

SIGNALS = {"logs": "log", "traces": "trace", "metrics": "metric"}
# The expressions of all cases together would exceed the memory that one configuration may use for them.
CASES_PER_RUN = 400
# No rule selects this resource. It is sent last, so all others have arrived when it has.
LAST = -1
CASE_PATH = "/resource/attributes/case"
# The deliberate differences. Each has an expression for what `difference` reports, and is listed in
# docs/reference/conditions.md.
DELIBERATE = [
    r"^append\(.*: \w+ is \[.*(\{|, \[)",
    r"""^set\(log.attributes\["out"\], \{"a": log.attributes\["rows"\].*, not 'nothing'$""",
    r"datapoint.bucket_counts.*: buckets is \[1, 2, 3\], not None$",
    r"spanevent.event_index.*: index is 0, not 'nothing'",
    r"URL\(.*, not \{.*'url.original': '[^']*%",
]


def selected(number: int) -> str:
    return f'resource.attributes["case"] == {number}'


def groups(cases: list[Case], signal: str) -> list[Json]:
    numbered = [(number, case) for number, case in enumerate(cases) if case.signal == signal and case.statements]
    return [{"conditions": [selected(number)], "statements": case.statements} for number, case in numbered]


def conditions(cases: list[Case], signal: str) -> list[str]:
    numbered = [(number, case) for number, case in enumerate(cases) if case.signal == signal and case.condition]
    return [f"{selected(number)} and ({case.condition})" for number, case in numbered]


def start_gateway(trial: Trial, cases: list[Case], backend: str) -> str:
    stages = []
    for signal in SIGNALS:
        for action, rules in [("transform", groups(cases, signal)), ("drop", conditions(cases, signal))]:
            stages += [{"name": f"{action}-{signal}", "signal": signal, action: rules}] if rules else []
    destination = {"endpoint": backend, "protocol": "http", "compression": "none", "signals": [*SIGNALS]}
    return trial.gateway({"otlp": {"out": destination}}, process=stages).otlp_url


def start_collector(trial: Trial, cases: list[Case], backend: str) -> str:
    port = free_port()
    processors = {
        "transform": {f"{noun}_statements": groups(cases, signal) for signal, noun in SIGNALS.items()},
        "filter": {f"{noun}_conditions": conditions(cases, signal) for signal, noun in SIGNALS.items()},
    }
    pipeline = {"receivers": ["otlp"], "processors": [*processors], "exporters": ["otlphttp"]}
    sections = {
        "receivers": {"otlp": {"protocols": {"http": {"endpoint": f"127.0.0.1:{port}"}}}},
        "processors": {name: rules | {"error_mode": "silent"} for name, rules in processors.items()},
        "exporters": {"otlphttp": {"endpoint": backend, "compression": "none", "sending_queue": {"enabled": False}}},
        "service": {"telemetry": {"metrics": {"level": "none"}}, "pipelines": dict.fromkeys(SIGNALS, pipeline)},
    }
    directory = trial.directory / f"otelcol{port}"
    directory.mkdir(parents=True)
    config = write_json(directory / "config.yaml", sections)
    collector = trial.keep(Server(trial.program.path, directory, "--config", config, port=port))
    return collector.start().wait_ready().url()


def results(trial: Trial, cases: list[Case], is_gateway: bool) -> dict[tuple[str, int], dict[str, Json]]:
    """Returns the record that arrives for each signal and number of a case."""
    backend = trial.recorder()
    url = (start_gateway if is_gateway else start_collector)(trial, cases, backend.url)
    for signal in SIGNALS:
        numbers = [number for number, case in enumerate(cases) if case.signal == signal]
        fetch(f"{url}/v1/{signal}", json.dumps(request(signal, [*numbers, LAST])).encode(), JSON_TYPE)

    def records() -> dict[tuple[str, int], dict[str, Json]]:
        bodies = ((signal, body) for signal in SIGNALS for _, body in backend.bodies(f"/v1/{signal}"))
        groups = ((signal, group) for signal, body in bodies for group in flat_resources(signal, body))
        return {(signal, group[CASE_PATH]): group for signal, group in groups}

    wait_for("the last records", lambda: records().keys() >= {(signal, LAST) for signal in SIGNALS}, idle_factor=4)
    return records()


def difference(ours: dict[str, Json], theirs: dict[str, Json]) -> str:
    paths = sorted(path for path in {*ours, *theirs} if ours.get(path, "nothing") != theirs.get(path, "nothing"))
    shown = [(path, ours.get(path, "nothing"), theirs.get(path, "nothing")) for path in paths[:2]]
    return "; ".join(f"{re.sub('.*/', '', path)} is {one!r:.150}, not {other!r:.150}" for path, one, other in shown)


@scenario("otelcol-transform", short=True)
def test_statements_give_the_records_of_the_collector(trial: Trial) -> None:
    cases = list(dict.fromkeys(all_cases(int(os.environ.get("BULKHEAD_SEED", "1")), rounds=20)))
    wrong = []
    changed = 0
    for start in range(0, len(cases), CASES_PER_RUN):
        part = cases[start : start + CASES_PER_RUN]
        ours = results(trial, part, is_gateway=True)
        theirs = results(trial, part, is_gateway=False)
        for number, case in enumerate(part):
            expected = theirs.get((case.signal, number), {})
            unchanged = theirs[case.signal, LAST] | {CASE_PATH: number}
            changed += expected != unchanged
            if found := difference(ours.get((case.signal, number), {}), expected):
                wrong.append(f"{' ; '.join(case.statements) or case.condition}: {found}")
    deliberate = [one for one in wrong if any(re.search(pattern, one) for pattern in DELIBERATE)]
    wrong = [one for one in wrong if one not in deliberate]
    statements = sum(len(case.statements) or 1 for case in cases)
    print(f"{statements} statements and conditions in {len(cases)} cases; {changed} change their records")
    print(f"{len(deliberate)} cases differ deliberately")
    expect(not wrong, f"{len(wrong)} cases differ:\n" + "\n".join(sorted(wrong)))
