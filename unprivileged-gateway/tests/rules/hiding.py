"""Plants one secret in a record from each source, for the tests that add a stage to hide it afterwards."""

import hmac
import json
import time
from collections.abc import Iterator
from functools import partial
from pathlib import Path

from testkit.checks import expect_equal, wait_for
from testkit.net import Json
from testkit.programs import Gateway

from .rig import HASH_KEY, HASHED, POD, Rig, any_value, attributes

# It has no repetition, which compression would hide from a search of the files.
SECRET = "hunter2Zq7Wm4x"
HASH = hmac.new(HASH_KEY.read_bytes(), SECRET.encode(), "sha256").hexdigest()[:16]
ALL_SIGNALS = ["logs", "traces", "metrics"]
RETAIN = dict.fromkeys(ALL_SIGNALS, "1h")
HASHING = {"name": "hide", "signal": ALL_SIGNALS, "redact": {"password": ".+"} | HASHED}
DELETING = {"name": "hide", "signal": ALL_SIGNALS, "delete": ["password"]}
LINES = ["pod", "pieces", "file", "push", "otlp"]
RECORDS = [*LINES, "span", "series"]


def plant(rig: Rig, batch: str) -> None:
    def line(source: str) -> str:
        return json.dumps({"msg": f"{batch}_{source}", "password": SECRET})

    rig.log_of_pod(line("pod"))
    stamp, long_line = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime()), line("pieces")
    with (rig.directory / "pods" / POD / "0.log").open("a") as file:
        file.write(f"{stamp} stdout P {long_line[:-9]}\n{stamp} stdout F {long_line[-9:]}\n")
    rig.log_of_file(line("file"))
    rig.push({"app": "cart"}, line("push"), {"password": SECRET})
    own = {"attributes": attributes({"password": SECRET})}
    rig.send_otlp("logs", {"service.name": "cart"}, own | {"body": any_value(line("otlp"))})
    span = {"traceId": "4b" * 16, "spanId": "f0" * 8, "name": f"{batch}_span", "startTimeUnixNano": time.time_ns()}
    rig.send_otlp("traces", {"service.name": "cart"}, own | span)
    rig.write({"__name__": f"{batch}_series", "password": SECRET}, {})


def has_arrived(rig: Rig, marker: str, paths: list[str]) -> bool:
    return all(rig.tenants_of(marker, path) for path in paths)


def wait_for_batch(rig: Rig, batch: str) -> None:
    for record in RECORDS:
        paths = ["/loki", "/v1/logs"] if record in LINES else [""]
        wait_for(f"{batch}_{record}", partial(has_arrived, rig, f"{batch}_{record}", paths), 60)


def expect_hidden(rig: Rig, stage: Json) -> None:
    leaks = [one.path for one in rig.pushes if SECRET.encode() in one.plain]
    expect_equal("the requests with the secret", leaks, [])
    values = {json.loads(entry.text).get("password") for entry in rig.entries}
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


def has_quarantined(gateway: Gateway, destination: str, records: int) -> bool:
    # A backend that refuses every request gets them again until an operator steps in.
    gateway.command("wal", "set-aside", destination)
    _, quarantined, waiting = gateway.counts(destination)
    return quarantined >= records and not waiting
