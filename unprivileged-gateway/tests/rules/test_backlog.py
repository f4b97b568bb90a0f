"""Adds a stage that hides a secret while records with that secret wait, and looks for it in all that is sent later."""

import json
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from signal import SIGKILL

import pytest
from testkit.checks import expect, expect_equal, wait_for
from testkit.net import Json, free_address
from testkit.process import run
from testkit.programs import Gateway, write_json

from .hiding import (
    ALL_SIGNALS,
    DELETING,
    HASH,
    HASHING,
    LINES,
    RETAIN,
    SECRET,
    expect_hidden,
    files_with_secret,
    has_arrived,
    has_quarantined,
    plant,
    purges_all,
    wait_for_batch,
    wait_until_stored,
)
from .rig import HASHED, OUTAGE, REJECTION, Rig, any_value


@pytest.mark.parametrize(
    ("stage", "parse", "is_killed"),
    [
        pytest.param(HASHING, "off", True, id="hashes"),
        pytest.param(HASHING, {"format": "json", "metadata": "all"}, False, id="hashes parsed lines"),
        pytest.param(DELETING, "off", False, id="deletes"),
    ],
)
def test_a_new_stage_hides_in_the_backlog(rig: Rig, directory: Path, stage: Json, parse: Json, is_killed: bool) -> None:
    """Records from before and after the stage are delivered, and then purged."""
    storage = {"path": directory / "data", "max": "1GiB", "compress": False, "retain": RETAIN}
    with rig.running(parse, storage=storage, send=rig.destinations(), scrape=None) as gateway:
        rig.refusal = OUTAGE
        plant(rig, "before")
        wait_until_stored(gateway)
        expect("deleted 0 records" in gateway.command("wal", "purge", "logs", "--yes").stdout, "a backlog was purged")
        gateway.config["process"] = [stage]
        gateway.reload()
        plant(rig, "after")
        wait_until_stored(gateway, batches=2)
        if is_killed:
            gateway.stop(SIGKILL)
            gateway.start().wait_ready()
        rig.refusal = None
        wait_for_batch(rig, "before")
        wait_for_batch(rig, "after")
        expect_equal("the replay", gateway.command("wal", "replay", "loki/mock").returncode, 0)
        expect_hidden(rig, stage)

        stored = next(row for row in gateway.get("/api/v1/wal/stats").json()["logs"] if row["name"] == "logs")
        count = f"would delete {stored['records_ever']} records"
        wait_for(f"the text `{count}`", lambda: count in gateway.command("wal", "purge", "logs").stdout)
        expect(any(files_with_secret(directory / "data/logs")), "a purge without --yes has deleted the records")
        for signal in ALL_SIGNALS:
            wait_for(f"the purge of {signal}", partial(purges_all, gateway, signal))
        expect_equal("the files with the secret", list(files_with_secret(directory / "data")), [])

        gateway.stop(SIGKILL)
        gateway.start().wait_ready()
        rig.pushes.clear()
        plant(rig, "last")
        wait_for_batch(rig, "last")
        expect_equal("the repeated lines", rig.tenants_of("before_"), set())


def test_a_new_stage_keeps_earlier_hashes(rig: Rig) -> None:
    """A stage that is renamed and gets a further field does not hash its hashes."""
    with rig.running("off", process=[HASHING], send=rig.destinations(), scrape=None) as gateway:
        rig.refusal = OUTAGE
        plant(rig, "before")
        wait_until_stored(gateway)
        gateway.config["process"] = [HASHING | {"name": "new", "redact": {"password": ".+", "pin": ".+"} | HASHED}]
        gateway.reload()
        rig.refusal = None
        wait_for_batch(rig, "before")
        expect_hidden(rig, HASHING)


def test_a_new_stage_hides_in_the_quarantine(rig: Rig, directory: Path) -> None:
    with rig.running("off", send=rig.destinations(), scrape=None) as gateway:
        rig.refusal = REJECTION
        plant(rig, "before")
        for name, records in [("loki/mock", len(LINES)), ("otlp/mock", len(LINES) + 1), ("remote_write/mock", 1)]:
            wait_for(f"the quarantine of {name}", partial(has_quarantined, gateway, name, records), 60)
        gateway.config["process"] = [HASHING]
        gateway.reload()
        rig.refusal = None
        expect_equal("the replay", gateway.command("wal", "quarantine", "replay").returncode, 0)
        wait_for_batch(rig, "before")
        expect_hidden(rig, HASHING)

        expect(any(files_with_secret(directory / "data/quarantine")), "the quarantine never had the secret")
        wait_for("the purge", partial(purges_all, gateway, "logs"))
        expect_equal("the files with the secret", list(files_with_secret(directory / "data/quarantine")), [])


def named(name: str, **keys: Json) -> Json:
    return {"name": name, "signal": "logs", **keys}


EMAILS = named("emails", redact={"line": ["email"]} | HASHED)
PARSE = named("parse", parse={"format": "json", "labels": {"pw": "password"}, "metadata": {"copy": "password"}})
OF_SHOP = named("hide", where={"namespace": "shop"}, redact={"password": ".+"})
REMOVALS = {
    "line": named("later", line="alloy_json"),
    "rename": named("later", rename={"namespace": "ns"}),
    "relabel": named("later", relabel=[{"action": "labeldrop", "regex": "n.*"}]),
}
OTHER_STAGES = {
    "beside a hash": ([EMAILS], [EMAILS, HASHING], "0123456789abcdef"),
    "in place of a hash": ([EMAILS], [named("cards", redact={"line": ["card"]} | HASHED)], "4111111111111111"),
    "after parse": ([PARSE], [PARSE, DELETING], SECRET),
    "after a new set": ([], [named("set", set={"team": "a"}), OF_SHOP | {"where": {"team": "a"}}], SECRET),
    "with another group": (
        [named("hide", redact={"line": "(hunter)(\\w+)", "with": "$1$2"})],
        [named("hide", redact={"line": "(hunter)(\\w+)", "with": "$1"})],
        SECRET,
    ),
    **{f"before {action}": ([later], [OF_SHOP, later], SECRET) for action, later in REMOVALS.items()},
}


@pytest.mark.parametrize(("before", "after", "secret"), OTHER_STAGES.values(), ids=list(OTHER_STAGES))
def test_a_new_stage_hides_among_others(rig: Rig, before: list[Json], after: list[Json], secret: str) -> None:
    """The stages that a record has passed, or that are added together with the one that hides, do not keep a secret."""
    with rig.running("off", process=before, send=rig.destinations(), scrape=None) as gateway:
        rig.refusal = OUTAGE
        line = json.dumps({"msg": "stored", "password": secret})
        rig.push({"namespace": "shop"}, line, {})
        rig.send_otlp("logs", {"k8s.namespace.name": "shop"}, {"body": any_value(line)})
        gateway.config["process"] = after
        gateway.reload()
        rig.refusal = None
        wait_for("the lines", lambda: len(rig.entries) == 2 and has_arrived(rig, "stored", ["/v1/logs"]), 60)
        expect_equal(
            "the requests with the secret", [one.path for one in rig.pushes if secret.encode() in one.plain], []
        )


def test_a_new_stage_hides_in_a_release(rig: Rig, directory: Path) -> None:
    storage = {"path": directory / "data", "max": "1GiB", "retain": RETAIN}
    send = rig.destinations()
    send["loki"]["mock"]["hold_back"] = {"all": {"signal": "logs", "where": {"line": "before"}}}
    send["otlp"]["mock"]["signals"] = ["traces"]
    with rig.running("off", storage=storage, send=send, scrape=None) as gateway:
        plant(rig, "before")
        wait_until_stored(gateway)
        wait_for("the held records", lambda: not gateway.counts("loki/mock")[2])
        gateway.config["process"] = [HASHING]
        gateway.reload()
        expect_equal("the release", gateway.command("release", "--rule", "all", "--since", "10m").returncode, 0)
        wait_for("the released lines", lambda: len(rig.entries) == len(LINES))
        expect_equal("the passwords", {json.loads(entry.text)["password"] for entry in rig.entries}, {HASH})


@pytest.mark.parametrize(
    ("own_stages", "other_stages"),
    [([HASHING], []), ([], [HASHING]), ([HASHING], [HASHING])],
    ids=["leaves", "takes over", "does both"],
)
def test_a_new_stage_hides_on_the_member_that(
    rig: Rig, bin_dir: Path, directory: Path, own_stages: list[Json], other_stages: list[Json]
) -> None:
    """In a roll-out, either member may be the only one that has the stage."""
    addresses = [free_address(), free_address()]

    def cluster(number: int) -> Json:
        return {"listen": addresses[number], "join": addresses, "hand_over_port": 0, "join_timeout": "0s"}

    with ExitStack() as stack:
        rig.refusal = OUTAGE
        send = rig.destinations()
        leaving = stack.enter_context(rig.running("off", cluster=cluster(0), send=send, scrape=None))
        plant(rig, "before")
        wait_until_stored(leaving)
        leaving.config["process"] = own_stages
        leaving.reload()
        sections = {"node": {"name": "n2"}, "cluster": cluster(1), "send": send, "process": other_stages}
        stack.enter_context(Gateway(bin_dir / "gateway", directory / "n2", **sections)).start().wait_ready()
        wait_for("the other member", lambda: "n2" in leaving.get("/api/v1/cluster").body.decode())
        expect_equal("the hand-over", leaving.command("leave").returncode, 0)
        rig.refusal = None
        wait_for_batch(rig, "before")
        expect_hidden(rig, HASHING)


def test_a_preview_lists_changed_lines(rig: Rig, directory: Path) -> None:
    """Beside a `drop`, the lines that `redact` changes are still listed as changed, and are no lost errors."""
    storage = {"path": directory / "data", "max": "1GiB", "retain": RETAIN}
    with rig.running("off", storage=storage, send=rig.send, scrape=None) as gateway:
        for line in [f"ERROR login with password={SECRET}", "ERROR the cache is cold", "all is well"]:
            rig.log_of_pod(line)
        wait_for("the lines", lambda: len(rig.entries) == 3)
        stages = [{"name": "cold", "signal": "logs", "drop": {"line": "cold"}}, HASHING]
        new = write_json(directory / "new.yaml", gateway.config | {"process": stages})
        effect = json.loads(run(gateway.program, "diff", "-c", new, "--format", "json").stdout)["effect"]

    (flow,) = effect["flows"]
    changed, taken = ([row["message"] for row in flow[key]] for key in ("changed_messages", "messages"))
    expect(len(changed) == 1 and "login" in changed[0], f"the changed messages are {changed}")
    expect(len(taken) == 1 and "cold" in taken[0], f"the messages that are no longer sent are {taken}")
    expect(all("cold" in line for line in flow["error_examples"]), f"the lost errors are {flow['error_examples']}")
    expect("gateway wal purge" in " ".join(effect["notes"]), "no note is about the stored records")


def test_a_new_stage_hides_on_the_way_to_a_core(rig: Rig, bin_dir: Path, directory: Path) -> None:
    """An edge gets the stage while its core is down. The core's purge reaches the edge."""
    address = free_address()
    with ExitStack() as stack:
        receive = {"edge": {"listen": address, "join": {}}}
        core = Gateway(bin_dir / "gateway", directory / "core", receive=receive, send=rig.destinations())
        stack.enter_context(core).start().wait_ready()
        token = directory / "token"
        token.write_text(max(core.command("edges", "invite", "n1").stdout.split(), key=len))
        to_core = {"endpoint": address, "join_token_file": token, "allow_queries": True}
        storage = {"path": directory / "data", "max": "1GiB", "compress": False, "retain": RETAIN}
        edge = stack.enter_context(rig.running("off", storage=storage, send={"edge": {"core": to_core}}, scrape=None))
        rig.push({"app": "cart"}, json.dumps({"msg": "joined", "password": HASH}), {})
        wait_for("the first line", lambda: rig.entries, 60)

        core.stop(SIGKILL)
        plant(rig, "before")
        wait_until_stored(edge)
        edge.config["process"] = [HASHING | {"redact": {"password": "hunter.*"} | HASHED}]
        edge.reload()
        edge.stop(SIGKILL)
        core.start().wait_ready()
        edge.start().wait_ready()
        wait_for_batch(rig, "before")
        expect_hidden(rig, HASHING)
        expect_equal("the core's files with the secret", list(files_with_secret(directory / "core/data")), [])

        def is_purged() -> bool:
            core.command("wal", "purge", "logs", "--yes", "--all-nodes")
            return not any(files_with_secret(directory / "data/logs"))

        wait_for("the purge on the edge", is_purged, 60)
