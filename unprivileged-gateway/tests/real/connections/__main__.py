"""Converts chains of components, runs the results, and compares whole records with those of an independent oracle.

The connections of the cases form convert/src/verified_connections.txt, and `gateway convert` reports any other as not
verified. A case tolerates a difference only if the report names it. It tries one typical setting of each component, so
it proves nothing about other settings.

Usage, in the parent directory of this package:

    python3 -m connections --table
    python3 -m connections [--left-out] GATEWAY OTELCOL PROMETHEUS_3 [EXPRESSION]

Both fail if the table is out of date, and BULKHEAD_REGENERATE=1 rewrites it. The gateway includes the table, so build
it again before you run a new case. The expression selects cases by name. The files of a failed case are kept.
"""

import json
import os
import re
import shutil
import sys
import tempfile
from functools import partial
from pathlib import Path

from stage import Program, Stage, Trial
from testkit.checks import Failed, Test, expect, run_tests
from testkit.net import HttpServer, Response, free_port
from testkit.process import Server
from testkit.programs import write_json

from .cases import cases, table
from .chain import Case
from .inputs import PODS, Values, objects
from .run import Different, compare

TABLE = Path(__file__).parents[3] / "convert/src/verified_connections.txt"
JOBS = 12
# The first case with these words in its name must fail after this replacement in its converted file.
TAMPERED = {
    "loki.source.file > loki.process": ("vault", "nothing"),
    "loki.source.kubernetes > loki.write": ("tenant: shop", "tenant: other"),
    "loki.source.kubernetes > loki.process": ("order1", "other"),
    "prometheus.relabel": ("colour", "nothing"),
    "processor.attributes": ("secret1", "nothing"),
    "prometheus.static_configs": ("north", "south"),
}


def start_shared(trial: Trial) -> Values:
    """Starts the scrape targets, a list of targets and the mock of the Kubernetes API."""
    directory, port = trial.stage.directory, free_port()
    values = {pod.name: trial.recorder().address.partition(":")[2] for pod in PODS}
    values |= {"api": f"http://127.0.0.1:{port}", "shared": str(directory)}
    targets = [{"targets": [f"127.0.0.1:{values['cart']}"], "labels": {"team": "ours"}}]
    listed = Response(200, write_json(directory / "targets.json", targets).read_bytes(), "application/json")
    values["list"] = trial.cleanup.enter_context(HttpServer(lambda _: listed)).address
    (directory / "objects.yaml").write_text("\n---\n".join(map(json.dumps, objects(values))))
    flags = "kube", f"--listen=127.0.0.1:{port}", "--objects=objects.yaml", "--monitors"
    trial.keep(Server(trial.stage.gateway.with_name("loadgen"), directory, *flags, port=port)).start().wait_ready()
    return values


def test(common: Trial, shared: Values, number: int, case: Case, tamper: tuple[str, str] | None) -> None:
    trial = Trial(common.stage, common.program, common.programs, str(number))
    try:
        with trial.cleanup:
            compare(trial, case, shared, tamper)
        expect(not tamper, "the change of the converted file was not noticed")
    except Failed as error:
        if not (tamper and isinstance(error, Different)):
            raise Failed(f"{error}; see {trial.directory}") from error
    shutil.rmtree(trial.directory)


def main() -> int:
    arguments = [word for word in sys.argv[1:] if word != "--left-out"]
    if arguments != ["--table"] and len(arguments) not in (3, 4):
        sys.exit(__doc__)
    if os.environ.get("BULKHEAD_REGENERATE") == "1":
        TABLE.write_text(table())
    stale = f"{TABLE.name} is out of date; BULKHEAD_REGENERATE=1 rewrites it"
    tests: dict[str, Test] = {"the table": lambda: expect(TABLE.read_text() == table(), stale)}
    if arguments == ["--table"]:
        return run_tests(tests, 1)

    runs: list[tuple[Case, tuple[str, str] | None]] = [(case, None) for case in cases("--left-out" in sys.argv)]
    runs += [(next(case for case in cases() if words in case.name), change) for words, change in TAMPERED.items()]
    # The probe drops root, and must still reach its files.
    os.umask(0o022)
    directory = Path(tempfile.mkdtemp(prefix="connections-"))
    directory.chmod(0o755)
    names = "gateway", "otelcol", "prometheus"
    programs = {name: Program(name, Path(path).absolute()) for name, path in zip(names, arguments)}
    common = Trial(Stage(programs["gateway"].path, directory, True), programs["gateway"], programs, "shared")
    with common.cleanup:
        shared = start_shared(common)
        for number, (case, tamper) in enumerate(runs):
            name = f"{'tampered ' if tamper else ''}{case.name}"
            expect(name not in tests, f"two cases have the name {name}")
            if re.search("".join(arguments[3:]), name):
                tests[name] = partial(test, common, shared, number, case, tamper)
        code = run_tests(tests, JOBS)
    if not code:
        shutil.rmtree(directory)
    return code


if __name__ == "__main__":
    sys.exit(main())
