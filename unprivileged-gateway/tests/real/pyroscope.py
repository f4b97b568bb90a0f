"""Pyroscope: profiles that it refuses, and the good ones beside them, which count once."""

import json
import subprocess
from pathlib import Path

from harness import Gateway, Json, Target, call, expect, wait_equal, wait_for
from records import HOUR, form, now, pprof
from servers import Pyroscope
from stage import Trial, scenario

DESTINATION = "pyroscope/p"
CPU = "process_cpu:cpu:nanoseconds:cpu:nanoseconds"


def ticks(server: Pyroscope, tenant: str, service: str) -> int:
    """The sum of a program's flame graph, as Grafana requests it. Raises `ValueError` while there is none."""
    query = {"profileTypeID": CPU, "labelSelector": f'{{service_name="{service}"}}'}
    milliseconds = now() // 1_000_000
    body = json.dumps({**query, "start": milliseconds - 1_800_000, "end": milliseconds + 60_000}).encode()
    headers = {"Content-Type": "application/json", "X-Scope-OrgID": tenant}
    answer = call(server.port, "/querier.v1.QuerierService/SelectMergeStacktraces", body, headers)
    if answer.status != 200:
        raise ValueError(f"HTTP {answer.status}: {answer.text()[:200]}")
    return int(answer.json().get("flamegraph", {}).get("total", 0))


def to_pyroscope(trial: Trial, more: Json = None, **sections: Json) -> tuple[Pyroscope, Gateway]:
    server = trial.stage.server(Pyroscope, trial.program)
    own = {"url": f"http://127.0.0.1:{server.port}", "tenant": trial.name}
    return server, trial.gateway({"pyroscope": {"p": {**own, **(more or {})}}}, **sections)


def wait_ticks(server: Pyroscope, trial: Trial, service: str, wanted: int) -> None:
    wait_equal(f"samples of {service}", lambda: ticks(server, trial.name, service), wanted)


@scenario("pyroscope", short=True)
def a_profile_of_an_sdk_is_found(trial: Trial) -> None:
    server, gateway = to_pyroscope(trial)
    gateway.ingest("shop", form(pprof(1_000)))
    wait_ticks(server, trial, "shop", 1_000)


@scenario("pyroscope")
def profiles_that_pyroscope_cannot_take_delay_no_other(trial: Trial) -> None:
    """On this path it answers 422 with the code `unknown` to everything that it refuses."""
    server, gateway = to_pyroscope(trial)
    gateway.ingest("old", form(pprof(1_000, at=now() - 2 * HOUR)))
    gateway.ingest("garbage", form(b"no profile"))
    gateway.ingest("huge", form(pprof(1_000, padding=5_000_000)))
    gateway.ingest("good", form(pprof(1_000)))
    wait_ticks(server, trial, "good", 1_000)
    wait_equal("sent, quarantined, waiting", lambda: gateway.counts(DESTINATION), (1, 3, 0))


@scenario("pyroscope")
def a_profile_above_the_burst_of_pyroscope_delays_no_other(trial: Trial) -> None:
    """Pyroscope answers 429 to it whenever it comes, as it does to a profile that only comes too soon."""
    server, gateway = to_pyroscope(trial)
    gateway.ingest("large", form(pprof(1_000, padding=3_000_000)))
    sent = 0

    def is_suspect() -> bool:
        nonlocal sent
        gateway.ingest("good", form(pprof(1_000)))
        sent += 1
        suspects = gateway.destination(DESTINATION)["suspects"]
        return suspects is not None and suspects["from"] == "large" and suspects["others_accepted"]

    wait_for("the status names the large one", is_suspect)
    wait_ticks(server, trial, "good", sent * 1_000)
    # Without this it happens after some minutes.
    expect("the answer to set-aside", call(gateway.http, f"/api/v1/wal/set-aside/{DESTINATION}", b"").status, 200)
    wait_equal("sent, quarantined, waiting", lambda: gateway.counts(DESTINATION), (sent, 1, 0))


@scenario("pyroscope")
def profiles_pushed_together_with_an_old_one_count_once(trial: Trial) -> None:
    """Pyroscope stores the good part of a push that it refuses."""
    late = Target(lambda _: (pprof(1_000, at=now() - 2 * HOUR), "application/octet-stream"))
    good = Target(lambda _: (pprof(1_000), "application/octet-stream"))
    with late, good:
        static = {"late": {"targets": [late.address]}, "good": {"targets": [good.address]}}
        pull = {"pull": {"interval": "2s", "types": ["cpu"], "static": static}}
        kept = {"path": str(trial.folder / "data"), "max": "1GiB", "retain": {"profiles": "1h"}}
        collecting = trial.gateway({}, storage=kept, profiles=pull, local_view={})
        wait_for("profiles of both", lambda: accepted(collecting) >= 10)
    collecting.end()
    server, gateway = to_pyroscope(trial, {"from": "oldest"}, storage=kept)
    wait_for("all is decided", lambda: (c := gateway.counts(DESTINATION))[2] == 0 and c[0] + c[1] >= 10)
    sent, quarantined, _ = gateway.counts(DESTINATION)
    expect("good and old ones differ by one at most", abs(sent - quarantined) <= 1, True)
    wait_ticks(server, trial, "good", sent * 1_000)


def accepted(gateway: Gateway) -> int:
    count: int = call(gateway.http, "/api/v1/status").json()["signals"]["profiles"]["accepted"]
    return count


@scenario("all", needs=("pyroscope", "sdk"))
def otlp_profiles_arrive_as_pprof_and_as_otlp(trial: Trial) -> None:
    server = trial.stage.server(Pyroscope, trial.programs["pyroscope"])
    url = f"http://127.0.0.1:{server.port}"
    otlp = {
        way: {"endpoint": url, "protocol": way, "signals": ["profiles"], "headers": {"X-Scope-OrgID": way}}
        for way in ("grpc", "http")
    }
    gateway = trial.gateway({"pyroscope": {"p": {"url": url, "tenant": "pprof"}}, "otlp": otlp})
    sender = Path(__file__).parents[1] / "senders/python/profile_once.py"
    subprocess.run([trial.programs["sdk"].path, sender, f"127.0.0.1:{gateway.otlp}"], check=True)
    wait_equal(
        "nanoseconds of each way",
        lambda: [ticks(server, tenant, "shop") for tenant in ("pprof", *otlp)],
        [140_000_000] * 3,
    )
