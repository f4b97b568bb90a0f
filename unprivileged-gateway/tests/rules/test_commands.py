"""Checks that the commands and the offered rules report correctly what a stage does."""

import json
from pathlib import Path

import pytest
from testkit.backend import Backend
from testkit.checks import expect
from testkit.net import Json, free_address
from testkit.programs import Gateway, write_json

LOKI = {"url": "http://127.0.0.1:1/loki/api/v1/push"}


@pytest.mark.parametrize(
    ("stage", "attributes"),
    [
        pytest.param({"set": {"user_email": "x"}}, {"user.email": "x"}, id="set"),
        pytest.param({"rename": {"user_email": "who"}}, {"who": "ann"}, id="rename"),
    ],
)
def test_a_stage_finds_another_spelling(bin_dir: Path, directory: Path, stage: Json, attributes: Json) -> None:
    case = {"log": {"line": "a", "attributes": {"user.email": "ann"}}, "expect": {"attributes": attributes}}
    gateway = Gateway(bin_dir / "gateway", directory, local_view={}, process=[{"name": "a", "signal": "logs", **stage}])
    result = gateway.command("test", str(write_json(directory / "tests", {"tests": [{"name": "a", **case}]})))
    expect(result.returncode == 0, result.stdout + result.stderr)


def test_check_warns_about_a_stage_that_skips_edges(bin_dir: Path, directory: Path) -> None:
    receive = {"otlp": {}, "edge": {"listen": free_address(), "join": {}}}
    transform = {"transform": ['delete_key(attributes, "pin")']}
    for keys, count in ((transform, 1), (transform | {"where": {"source": ".*"}}, 0), ({"delete": ["pin"]}, 0)):
        stage = {"name": "a", "signal": "logs", **keys}
        gateway = Gateway(bin_dir / "gateway", directory, local_view={}, receive=receive, process=[stage])
        said = gateway.command("check", "--offline")
        expect(said.returncode == 0 and said.stderr.count("warning:") == count, said.stderr)
        expect(said.stderr.count("`receive.edge` do not pass") == count, said.stderr)


def test_check_warns_about_a_stage_that_hides_a_route(bin_dir: Path, directory: Path) -> None:
    send = {"loki": {"a": LOKI | {"tenant": {"from": ["team"], "default": "shared"}}}}
    for name, count in (("team", 1), ("pin", 0)):
        gateway = Gateway(
            bin_dir / "gateway", directory, send=send, process=[{"name": "a", "signal": "logs", "delete": [name]}]
        )
        said = gateway.command("check", "--offline").stderr
        expect(said.count("by which `send.loki.a` routes") == count, said)


def test_an_offered_rule_says_whether_it_is_in_force(bin_dir: Path, directory: Path) -> None:
    cause = {"action": "sample", "destination": "loki/mock", "signal": "logs", "name": "noise", "service": "shop"}
    with Backend() as backend, Gateway(bin_dir / "gateway", directory, send=backend.send) as gateway:
        offer = gateway.start().wait_ready().get("/api/v1/usage/rule", cause | {"percent": 50}).json()
        (directory / "rule.yaml").write_text(offer["yaml"])
        gateway.stop()
        gateway.flags = ("-c", "rule.yaml")
        gateway.start().wait_ready()
        for percent, note in ((50, "already in force"), (1, "replaces the rule")):
            notes = json.dumps(gateway.get("/api/v1/usage/rule", cause | {"percent": percent}).json())
            expect(note in notes, notes)
