"""Adds a stage that hides a secret while records with that secret wait, and looks for it in all that is sent later."""

import hmac
import json
import time
from collections.abc import Iterator
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from signal import SIGKILL

from rig import HASH_KEY, HASHED, POD, Rig, any_value, attributes
from testkit.checks import expect, expect_equal, wait_for
from testkit.net import Json, Request, Response, free_address
from testkit.process import run
from testkit.programs import Gateway, write_json

# It has no repetition, which compression would hide from a search of the files.
SECRET = "hunter2Zq7Wm4x"
HASH = hmac.new(HASH_KEY.read_bytes(), SECRET.encode(), "sha256").hexdigest()[:16]
ALL_SIGNALS = ["logs", "traces", "metrics"]
RETAIN = dict.fromkeys(ALL_SIGNALS, "1h")
HASHING = {"name": "hide", "signal": ALL_SIGNALS, "redact": {"password": ".+"} | HASHED}
DELETING = {"name": "hide", "signal": ALL_SIGNALS, "delete": ["password"]}
LINES = ["pod", "pieces", "file", "push", "otlp"]
RECORDS = [*LINES, "span", "series"]


class Outage(Rig):
    """It responds to everything with `status` while that is set."""

    status = 0

    def respond(self, sent: Request) -> Response:
        if self.status and sent.body:
            return Response(self.status, b"entry for stream '{}' has 16 label names; limit 15")
        return super().respond(sent)

    def destinations(self) -> Json:
        otlp = {"endpoint": f"{self.url}/", "protocol": "http", "signals": ["logs", "traces"]}
        return self.send | {"otlp": {"mock": otlp}, "remote_write": {"mock": {"url": f"{self.url}/write"}}}

    def plant(self, batch: str) -> None:
        def line(source: str) -> str:
            return json.dumps({"msg": f"{batch}_{source}", "password": SECRET})

        self.log_of_pod(line("pod"))
        stamp, long_line = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime()), line("pieces")
        with (self.directory / "pods" / POD / "0.log").open("a") as file:
            file.write(f"{stamp} stdout P {long_line[:-9]}\n{stamp} stdout F {long_line[-9:]}\n")
        self.log_of_file(line("file"))
        self.push({"app": "cart"}, line("push"), {"password": SECRET})
        own = {"attributes": attributes({"password": SECRET})}
        self.send_otlp("logs", {"service.name": "cart"}, own | {"body": any_value(line("otlp"))})
        span = {"traceId": "4b" * 16, "spanId": "f0" * 8, "name": f"{batch}_span", "startTimeUnixNano": time.time_ns()}
        self.send_otlp("traces", {"service.name": "cart"}, own | span)
        self.write({"__name__": f"{batch}_series", "password": SECRET}, {})

    def has_arrived(self, marker: str, paths: list[str]) -> bool:
        return all(self.tenants_of(marker, path) for path in paths)

    def wait_for_batch(self, batch: str) -> None:
        for record in RECORDS:
            paths = ["/loki", "/v1/logs"] if record in LINES else [""]
            wait_for(f"{batch}_{record}", partial(self.has_arrived, f"{batch}_{record}", paths), 60)

    def expect_hidden(self, stage: Json) -> None:
        leaks = [one.path for one in self.pushes if SECRET.encode() in one.plain]
        expect_equal("the requests with the secret", leaks, [])
        values = {json.loads(entry.text).get("password") for entry in self.entries}
        expect_equal("the passwords in lines", values, {HASH if "redact" in stage else None})


def wait_until_stored(gateway: Gateway, batches: int = 1) -> None:
    def has_all() -> bool:
        rows = [row for row in gateway.get("/api/v1/wal/stats").json()["logs"] if row["name"] in ALL_SIGNALS]
        return sum(row["records_ever"] for row in rows) >= batches * len(RECORDS)

    wait_for("the stored records", has_all, 60)


def files_with_secret(directory: Path) -> Iterator[str]:
    return (str(path) for path in directory.rglob("*") if path.is_file() and SECRET.encode() in path.read_bytes())


def purges_all(gateway: Gateway, signal: str) -> bool:
    return gateway.command("wal", "purge", signal, "--yes").returncode == 0


def check_backlog(bin_dir: Path, directory: Path, stage: Json, parse: Json, is_killed: bool) -> None:
    """Records from before and after the stage are delivered, and then purged."""
    storage = {"path": directory / "data", "max": "1GiB", "compress": False, "retain": RETAIN}
    with (
        Outage(bin_dir, directory) as rig,
        rig.running(parse, storage=storage, send=rig.destinations(), scrape=None) as gateway,
    ):
        rig.status = 503
        rig.plant("before")
        wait_until_stored(gateway)
        expect("deleted 0 records" in gateway.command("wal", "purge", "logs", "--yes").stdout, "a backlog was purged")
        gateway.config["process"] = [stage]
        gateway.reload()
        rig.plant("after")
        wait_until_stored(gateway, batches=2)
        if is_killed:
            gateway.stop(SIGKILL)
            gateway.start().wait_ready()
        rig.status = 0
        rig.wait_for_batch("before")
        rig.wait_for_batch("after")
        expect_equal("the replay", gateway.command("wal", "replay", "loki/mock").returncode, 0)
        rig.expect_hidden(stage)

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
        rig.plant("last")
        rig.wait_for_batch("last")
        expect_equal("the repeated lines", rig.tenants_of("before_"), set())


def check_edited_hash(bin_dir: Path, directory: Path) -> None:
    """A stage that is renamed and gets a further field does not hash its hashes."""
    with (
        Outage(bin_dir, directory) as rig,
        rig.running("off", process=[HASHING], send=rig.destinations(), scrape=None) as gateway,
    ):
        rig.status = 503
        rig.plant("before")
        wait_until_stored(gateway)
        gateway.config["process"] = [HASHING | {"name": "new", "redact": {"password": ".+", "pin": ".+"} | HASHED}]
        gateway.reload()
        rig.status = 0
        rig.wait_for_batch("before")
        rig.expect_hidden(HASHING)


def check_quarantine(bin_dir: Path, directory: Path) -> None:
    with Outage(bin_dir, directory) as rig, rig.running("off", send=rig.destinations(), scrape=None) as gateway:
        rig.status = 400
        rig.plant("before")
        for name, records in [("loki/mock", len(LINES)), ("otlp/mock", len(LINES) + 1), ("remote_write/mock", 1)]:
            wait_for(f"the quarantine of {name}", partial(has_quarantined, gateway, name, records), 60)
        gateway.config["process"] = [HASHING]
        gateway.reload()
        rig.status = 0
        expect_equal("the replay", gateway.command("wal", "quarantine", "replay").returncode, 0)
        rig.wait_for_batch("before")
        rig.expect_hidden(HASHING)

        expect(any(files_with_secret(directory / "data/quarantine")), "the quarantine never had the secret")
        wait_for("the purge", partial(purges_all, gateway, "logs"))
        expect_equal("the files with the secret", list(files_with_secret(directory / "data/quarantine")), [])


def check_other_stages(bin_dir: Path, directory: Path, before: list[Json], after: list[Json], secret: str) -> None:
    """The stages that a record has passed, or that are added together with the one that hides, do not keep a secret."""
    with (
        Outage(bin_dir, directory) as rig,
        rig.running("off", process=before, send=rig.destinations(), scrape=None) as gateway,
    ):
        rig.status = 503
        line = json.dumps({"msg": "stored", "password": secret})
        rig.push({"namespace": "shop"}, line, {})
        rig.send_otlp("logs", {"k8s.namespace.name": "shop"}, {"body": any_value(line)})
        gateway.config["process"] = after
        gateway.reload()
        rig.status = 0
        wait_for("the lines", lambda: len(rig.entries) == 2 and rig.has_arrived("stored", ["/v1/logs"]), 60)
        expect_equal(
            "the requests with the secret", [one.path for one in rig.pushes if secret.encode() in one.plain], []
        )


def cases_of_other_stages() -> dict[str, tuple[list[Json], list[Json], str]]:
    def stage(name: str, **keys: Json) -> Json:
        return {"name": name, "signal": "logs", **keys}

    emails = stage("emails", redact={"line": ["email"]} | HASHED)
    parse = stage("parse", parse={"format": "json", "labels": {"pw": "password"}, "metadata": {"copy": "password"}})
    of_shop = stage("hide", where={"namespace": "shop"}, redact={"password": ".+"})
    removals = {
        "line": "alloy_json",
        "rename": {"namespace": "ns"},
        "relabel": [{"action": "labeldrop", "regex": "n.*"}],
    }
    cases = {
        "beside a hash": ([emails], [emails, HASHING], "0123456789abcdef"),
        "in place of a hash": ([emails], [stage("cards", redact={"line": ["card"]} | HASHED)], "4111111111111111"),
        "after parse": ([parse], [parse, DELETING], SECRET),
        "after a new set": ([], [stage("set", set={"team": "a"}), of_shop | {"where": {"team": "a"}}], SECRET),
        "with another group": (
            [stage("hide", redact={"line": "(hunter)(\\w+)", "with": "$1$2"})],
            [stage("hide", redact={"line": "(hunter)(\\w+)", "with": "$1"})],
            SECRET,
        ),
    }
    for action, settings in removals.items():
        later = stage("later", **{action: settings})
        cases[f"before {action}"] = ([later], [of_shop, later], SECRET)
    return cases


def has_quarantined(gateway: Gateway, destination: str, records: int) -> bool:
    # A backend that refuses every request gets them again until an operator steps in.
    gateway.command("wal", "set-aside", destination)
    _, quarantined, waiting = gateway.counts(destination)
    return quarantined >= records and not waiting


def check_release(bin_dir: Path, directory: Path) -> None:
    storage = {"path": directory / "data", "max": "1GiB", "retain": RETAIN}
    with Outage(bin_dir, directory) as rig:
        send = rig.destinations()
        send["loki"]["mock"]["hold_back"] = {"all": {"signal": "logs", "where": {"line": "before"}}}
        send["otlp"]["mock"]["signals"] = ["traces"]
        with rig.running("off", storage=storage, send=send, scrape=None) as gateway:
            rig.plant("before")
            wait_until_stored(gateway)
            wait_for("the held records", lambda: not gateway.counts("loki/mock")[2])
            gateway.config["process"] = [HASHING]
            gateway.reload()
            expect_equal("the release", gateway.command("release", "--rule", "all", "--since", "10m").returncode, 0)
            wait_for("the released lines", lambda: len(rig.entries) == len(LINES))
            expect_equal("the passwords", {json.loads(entry.text)["password"] for entry in rig.entries}, {HASH})


def check_hand_over(bin_dir: Path, directory: Path, own_stages: list[Json], other_stages: list[Json]) -> None:
    """In a roll-out, either member may be the only one that has the stage."""
    addresses = [free_address(), free_address()]

    def cluster(number: int) -> Json:
        return {"listen": addresses[number], "join": addresses, "hand_over_port": 0, "join_timeout": "0s"}

    with Outage(bin_dir, directory) as rig, ExitStack() as stack:
        rig.status = 503
        send = rig.destinations()
        leaving = stack.enter_context(rig.running("off", cluster=cluster(0), send=send, scrape=None))
        rig.plant("before")
        wait_until_stored(leaving)
        leaving.config["process"] = own_stages
        leaving.reload()
        sections = {"node": {"name": "n2"}, "cluster": cluster(1), "send": send, "process": other_stages}
        stack.enter_context(Gateway(bin_dir / "gateway", directory / "n2", **sections)).start().wait_ready()
        wait_for("the other member", lambda: "n2" in leaving.get("/api/v1/cluster").body.decode())
        expect_equal("the hand-over", leaving.command("leave").returncode, 0)
        rig.status = 0
        rig.wait_for_batch("before")
        rig.expect_hidden(HASHING)


def check_preview(bin_dir: Path, directory: Path) -> None:
    """Beside a `drop`, the lines that `redact` changes are still listed as changed, and are no lost errors."""
    storage = {"path": directory / "data", "max": "1GiB", "retain": RETAIN}
    with Rig(bin_dir, directory) as rig, rig.running("off", storage=storage, send=rig.send, scrape=None) as gateway:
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


def check_core(bin_dir: Path, directory: Path) -> None:
    """An edge gets the stage while its core is down. The core's purge reaches the edge."""
    address = free_address()
    with Outage(bin_dir, directory) as rig, ExitStack() as stack:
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
        rig.plant("before")
        wait_until_stored(edge)
        edge.config["process"] = [HASHING | {"redact": {"password": "hunter.*"} | HASHED}]
        edge.reload()
        edge.stop(SIGKILL)
        core.start().wait_ready()
        edge.start().wait_ready()
        rig.wait_for_batch("before")
        rig.expect_hidden(HASHING)
        expect_equal("the core's files with the secret", list(files_with_secret(directory / "core/data")), [])

        def is_purged() -> bool:
            core.command("wal", "purge", "logs", "--yes", "--all-nodes")
            return not any(files_with_secret(directory / "data/logs"))

        wait_for("the purge on the edge", is_purged, 60)
