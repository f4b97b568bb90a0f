"""Adds a stage after a secret was stored, and looks for that secret in all that people and programs can then read."""

import json
import time
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from signal import SIGKILL

import pytest
from testkit.checks import expect, expect_equal, wait_for
from testkit.net import Json, free_address
from testkit.programs import Gateway

from .hiding import (
    ALL_SIGNALS,
    DELETING,
    HASHING,
    LINES,
    RETAIN,
    SECRET,
    expect_hidden,
    files_with_secret,
    has_quarantined,
    plant,
    purges_all,
    wait_for_batch,
    wait_until_stored,
)
from .rig import OUTAGE, REJECTION, Rig, attributes

ANYWHERE = {"name": "hide", "signal": ALL_SIGNALS, "redact": {"*": "hunter\\w+"}}
ROUTES = ["logs", "stored/logs", "stored/spans", "search/logs", "search/spans", "search/fields"]


def readers_of_secret(gateway: Gateway) -> list[str]:
    texts = {route: gateway.get(f"/api/v1/{route}").text() for route in ROUTES}
    for item in gateway.get("/api/v1/wal/quarantine").json()["items"]:
        texts["quarantine"] = texts.get("quarantine", "") + gateway.get(f"/api/v1/wal/quarantine/{item['id']}").text()
    return [name for name, text in (texts | exports(gateway)).items() if SECRET in text]


def exports(gateway: Gateway) -> dict[str, str]:
    return {f"export {signal}": gateway.command("wal", "export", "--signal", signal).stdout for signal in ALL_SIGNALS}


def test_a_new_stage_hides_from_every_reader(rig: Rig, directory: Path) -> None:
    """Each reader shows the secret before the stage is loaded, which proves that the test would see it."""
    storage = {"path": directory / "data", "max": "1GiB", "retain": RETAIN}
    with rig.running("off", storage=storage, send=rig.destinations(), local_view={}, scrape=None) as gateway:
        rig.refusal = REJECTION
        plant(rig, "before")
        wait_for("the quarantine", partial(has_quarantined, gateway, "loki/mock", len(LINES)), 60)
        everywhere = [*ROUTES, "quarantine", *exports(gateway)]
        wait_for("the secret in every reader", lambda: readers_of_secret(gateway) == everywhere, 30)

        gateway.config["process"] = [ANYWHERE]
        gateway.reload()
        expect_equal("the readers that show the secret", readers_of_secret(gateway), [])
        found = gateway.get("/api/v1/search/logs?q=before_").json()["records"]
        expect_equal("the lines that are still found", len(found), len(LINES))
        expect_equal("the lines with the secret", gateway.get(f"/api/v1/search/logs?q={SECRET}").json()["records"], [])

        gateway.stop()
        stopped = exports(gateway)
        expect(all("before_" in text and SECRET not in text for text in stopped.values()), f"the exports: {stopped}")


@pytest.mark.parametrize("on_edge", [[], [HASHING]], ids=["lacks the stage", "has the stage"])
def test_a_core_hides_for_an_edge_that(rig: Rig, bin_dir: Path, directory: Path, on_edge: list[Json]) -> None:
    """The core hides what its edge has not, and does not hash the edge's hashes."""
    address = free_address()
    with ExitStack() as stack:
        storage = {"path": directory / "core/data", "max": "1GiB", "compress": False, "retain": RETAIN}
        sections = {"receive": {"edge": {"listen": address, "join": {}}}, "storage": storage, "process": [HASHING]}
        core = Gateway(bin_dir / "gateway", directory / "core", send=rig.destinations(), **sections)
        stack.enter_context(core).start().wait_ready()
        token = directory / "token"
        token.write_text(max(core.command("edges", "invite", "n1").stdout.split(), key=len))
        send = {"edge": {"core": {"endpoint": address, "join_token_file": token}}}
        stack.enter_context(rig.running("off", send=send, process=on_edge, scrape=None))

        plant(rig, "new")
        wait_for_batch(rig, "new")
        expect_hidden(rig, HASHING)
        expect_equal("the core's files with the secret", list(files_with_secret(directory / "core/data")), [])


def test_a_purge_removes_routes_and_series(rig: Rig, directory: Path) -> None:
    """The name of a span is also in the figures of its service, and in the labels of span metrics."""
    storage = {"path": directory / "data", "max": "1GiB", "compress": False, "retain": RETAIN}
    sections = {"storage": storage, "send": rig.destinations(), "local_view": {}, "scrape": None}
    with rig.running("off", span_metrics={"interval": "1s"}, **sections) as gateway:
        now = time.time_ns()
        span = {"traceId": "4b" * 16, "spanId": "f0" * 8, "name": f"GET /{SECRET}", "kind": 2}
        resource = {"service.name": "cart", "k8s.namespace.name": SECRET}
        rig.send_otlp("traces", resource, span | {"startTimeUnixNano": now, "endTimeUnixNano": now})
        wait_for("the route", lambda: SECRET in gateway.command("services", "cart").stdout)
        wait_for("the span metrics", lambda: rig.tenants_of(SECRET, "/write"))
        gateway.stop()
        gateway.start().wait_ready()
        rig.send_otlp("traces", resource, span | {"startTimeUnixNano": now, "endTimeUnixNano": now})
        wait_for("the usage", lambda: SECRET in gateway.get("/metrics").text())

        for signal in ["traces", "metrics"]:
            wait_for(f"the purge of {signal}", partial(purges_all, gateway, signal))
        expect(SECRET not in gateway.command("services", "cart").stdout, "the service still has the route")
        wait_for("the last values to be purged", partial(is_gone_after_purge, gateway, directory / "data"))
        expect(SECRET not in gateway.get("/metrics").text(), "the usage still has the sender")


def is_gone_after_purge(gateway: Gateway, storage: Path) -> bool:
    return purges_all(gateway, "metrics") and not any(files_with_secret(storage))


def test_a_purge_names_an_absent_member(bin_dir: Path, directory: Path) -> None:
    addresses = [free_address(), free_address()]
    (directory / "key").write_text("k" * 32)
    with ExitStack() as stack:
        members = []
        for name, listen in zip(["n1", "n2"], addresses, strict=True):
            cluster = {"listen": listen, "join": addresses, "hand_over_port": 0, "key_file": directory / "key"}
            sections = {"node": {"name": name}, "cluster": cluster | {"join_timeout": "0s"}, "local_view": {}}
            members.append(stack.enter_context(Gateway(bin_dir / "gateway", directory / name, **sections)))
            members[-1].start().wait_ready()
        purge = partial(members[0].command, "wal", "purge", "logs", "--all-nodes", "--yes")
        wait_for("a purge on both", lambda: (done := purge()).returncode == 0 and "n2" in done.stdout)

        members[1].stop()
        wait_for("the member to be gone", lambda: len(members[0].get("/api/v0/web/peers").json()) == 1)
        done = purge()
        expect(done.returncode == 1 and "n2" in done.stdout + done.stderr, f"the purge ended with {done}")


def test_a_new_stage_hides_without_its_file(rig: Rig, directory: Path) -> None:
    with rig.running("off", send=rig.destinations(), scrape=None) as gateway:
        rig.refusal = OUTAGE
        plant(rig, "before")
        wait_until_stored(gateway)
        gateway.stop(SIGKILL)
        (directory / "data/hiding.json").write_text('{"logs": [')
        gateway.config["process"] = [DELETING]
        rig.refusal = None
        gateway.start().wait_ready()
        wait_for_batch(rig, "before")
        expect_hidden(rig, DELETING)
        json.loads((directory / "data/hiding.json").read_text())


def test_a_new_stage_knows_the_names_of_labels(rig: Rig) -> None:
    """Remote write has renamed the attributes of a quarantined point."""
    with rig.running("off", send=rig.destinations(), scrape=None) as gateway:
        rig.refusal = REJECTION
        point = {"timeUnixNano": time.time_ns(), "asInt": 1, "attributes": attributes({"user.email": SECRET})}
        resource = {"service.name": "cart", "service.instance.id": SECRET}
        rig.send_otlp("metrics", resource, {"name": "renamed", "gauge": {"dataPoints": [point]}})
        wait_for("the quarantine", partial(has_quarantined, gateway, "remote_write/mock", 1), 60)
        secrets = {"service.instance.id": ".*", "user.email": ".*"}
        gateway.config["process"] = [{"name": "hide", "signal": "metrics", "redact": secrets}]
        gateway.reload()
        rig.refusal = None
        expect_equal("the replay", gateway.command("wal", "quarantine", "replay").returncode, 0)
        expect(rig.tenants_of("renamed") and not rig.tenants_of(SECRET), "the point is missing or has the secret")


def test_a_handed_record_keeps_its_tenant(rig: Rig, bin_dir: Path, directory: Path) -> None:
    """Both members hide the field that chooses the tenant."""
    addresses = [free_address(), free_address()]
    with ExitStack() as stack:
        loki = rig.send["loki"]["mock"] | {"tenant": {"from": ["team"], "default": "shared"}}
        loki["hold_back"] = {"all": {"signal": "logs", "where": {"line": "held"}}}

        def sections(number: int) -> Json:
            cluster = {"listen": addresses[number], "join": addresses, "hand_over_port": 0, "join_timeout": "0s"}
            storage = {"path": directory / f"data{number}", "max": "1GiB", "retain": RETAIN}
            return {"cluster": cluster, "storage": storage, "send": {"loki": {"mock": loki}}}

        leaving = stack.enter_context(rig.running("off", scrape=None, **sections(0)))
        for line in ["held", "sent"]:
            rig.push({"team": "red"}, line, {})
        wait_for("the delivery", lambda: rig.entries and not leaving.counts("loki/mock")[2])
        leaving.config["process"] = stages = [{"name": "hide", "signal": "logs", "delete": ["team"]}]
        leaving.reload()
        other = Gateway(bin_dir / "gateway", directory / "n2", node={"name": "n2"}, process=stages, **sections(1))
        stack.enter_context(other).start().wait_ready()
        wait_for("the other member", lambda: "n2" in leaving.get("/api/v1/cluster").body.decode())
        expect_equal("the hand-over", leaving.command("leave").returncode, 0)

        def released() -> set[str]:
            other.command("release", "--rule", "all", "--since", "10m")
            return rig.tenants_of("held")

        expect_equal("the tenants", wait_for("the released line", released), {"red"})
