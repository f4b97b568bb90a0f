"""Converts chains of components, runs the results, and compares whole records with those of an independent oracle.

The connections of the cases form convert/src/verified_connections.txt, and `gateway convert` reports any other as not
verified. A case tolerates a difference only if the report names it. It tries one typical setting of each component, so
it proves nothing about other settings.

The gateway includes the table, so build it again before you run a new case. BULKHEAD_LEFT_OUT=1 runs the chains that
`cases.LEFT_OUT` matches in place of the others.
"""

import json
import os
from pathlib import Path

import pytest
from testkit.backend import Backend
from testkit.net import HttpServer, Response, free_port
from testkit.process import Server
from testkit.programs import write_json

from ..stage import Stage, Trial, requires
from .cases import cases, table
from .chain import Case
from .inputs import PODS, Values, objects
from .run import Different, compare

TABLE = Path(__file__).parents[3] / "convert/src/verified_connections.txt"
# The first case with these words in its name must fail after this replacement in its converted file.
TAMPERED = {
    "loki.source.file > loki.process": ("vault", "nothing"),
    "loki.source.kubernetes > loki.write": ("tenant: shop", "tenant: other"),
    "loki.source.kubernetes > loki.process": ("order1", "other"),
    "prometheus.relabel": ("colour", "nothing"),
    "processor.attributes": ("secret1", "nothing"),
    "prometheus.static_configs": ("north", "south"),
}
with_oracles = requires("otelcol-connections", "prometheus-3")


@pytest.fixture(scope="module")
def shared(stage: Stage) -> Values:
    """Starts the scrape targets, a list of targets and the mock of the Kubernetes API."""
    # The probe drops root, and must still reach its files.
    stage.cleanup.callback(os.umask, os.umask(0o022))
    stage.directory.chmod(0o755)

    directory, port, keep = stage.directory, free_port(), stage.cleanup.enter_context
    values = {pod.name: str(keep(Backend()).server_port) for pod in PODS}
    values |= {"api": f"http://127.0.0.1:{port}", "shared": str(directory)}
    targets = [{"targets": [f"127.0.0.1:{values['cart']}"], "labels": {"team": "ours"}}]
    listed = Response(200, write_json(directory / "targets.json", targets).read_bytes(), "application/json")
    values["list"] = keep(HttpServer(lambda _: listed)).address
    (directory / "objects.yaml").write_text("\n---\n".join(map(json.dumps, objects(values))))
    flags = "kube", f"--listen=127.0.0.1:{port}", "--objects=objects.yaml", "--monitors"
    keep(Server(stage.gateway.with_name("loadgen"), directory, *flags, port=port)).start().wait_ready()
    return values


def test_table() -> None:
    if os.environ.get("BULKHEAD_REGENERATE") == "1":
        TABLE.write_text(table())
    assert TABLE.read_text() == table(), f"{TABLE.name} is out of date; BULKHEAD_REGENERATE=1 rewrites it"


@with_oracles
@pytest.mark.parametrize("case", list(cases(os.environ.get("BULKHEAD_LEFT_OUT") == "1")), ids=lambda case: case.name)
def test_records_are_those_of_the_oracle(trial: Trial, shared: Values, case: Case) -> None:
    compare(trial, case, shared)


@with_oracles
@pytest.mark.parametrize("words", TAMPERED)
def test_a_change_of_the_converted_file_is_noticed(trial: Trial, shared: Values, words: str) -> None:
    with pytest.raises(Different):
        compare(trial, next(case for case in cases() if words in case.name), shared, TAMPERED[words])
