"""Scenarios for the profiles that Pyroscope rejects. The valid profiles among them must be counted once."""

import json
from pathlib import Path

from testkit.checks import expect, wait_equal, wait_for
from testkit.net import HttpServer, Json, Response
from testkit.process import output
from testkit.programs import Gateway

from .records import HOUR, ingest, now, pprof
from .servers import Pyroscope
from .stage import Trial, scenario

DESTINATION = "pyroscope/p"
CPU = "process_cpu:cpu:nanoseconds:cpu:nanoseconds"


def ticks(server: Pyroscope, tenant: str, service: str) -> int:
    """Returns the total of a service's flame graph, as Grafana requests it."""
    query = {"profileTypeID": CPU, "labelSelector": f'{{service_name="{service}"}}'}
    milliseconds = now() // 1_000_000
    body = json.dumps({**query, "start": milliseconds - 1_800_000, "end": milliseconds + 60_000}).encode()
    headers = {"Content-Type": "application/json", "X-Scope-OrgID": tenant}
    response = server.post("/querier.v1.QuerierService/SelectMergeStacktraces", body, headers)
    return int(response.json().get("flamegraph", {}).get("total", 0))


def to_pyroscope(trial: Trial, more: Json = None, **sections: Json) -> tuple[Pyroscope, Gateway]:
    server = trial.stage.server(Pyroscope, trial.program)
    own = {"url": server.url(), "tenant": trial.name}
    return server, trial.gateway({"pyroscope": {"p": {**own, **(more or {})}}}, **sections)


def wait_ticks(server: Pyroscope, trial: Trial, service: str, expected: int) -> None:
    wait_equal(f"samples of {service}", lambda: ticks(server, trial.name, service), expected)


@scenario("pyroscope", short=True)
def test_a_profile_of_an_sdk_is_found(trial: Trial) -> None:
    server, gateway = to_pyroscope(trial)
    ingest(gateway, "shop", pprof(1_000))
    wait_ticks(server, trial, "shop", 1_000)


@scenario("pyroscope")
def test_profiles_that_pyroscope_rejects_delay_no_other(trial: Trial) -> None:
    """This endpoint returns 422 with the code `unknown` for every profile that it rejects."""
    server, gateway = to_pyroscope(trial)
    ingest(gateway, "old", pprof(1_000, at=now() - 2 * HOUR))
    ingest(gateway, "garbage", b"no profile")
    ingest(gateway, "huge", pprof(1_000, padding=5_000_000))
    ingest(gateway, "good", pprof(1_000))
    wait_ticks(server, trial, "good", 1_000)
    wait_equal("the sent, quarantined and waiting records", lambda: gateway.counts(DESTINATION), (1, 3, 0))


@scenario("pyroscope")
def test_a_profile_above_the_burst_of_pyroscope_delays_no_other(trial: Trial) -> None:
    """Pyroscope always returns 429 for such a profile, just as it does for an ordinary rate limit."""
    server, gateway = to_pyroscope(trial)
    ingest(gateway, "large", pprof(1_000, padding=3_000_000))
    sent = 0

    def is_suspect() -> bool:
        nonlocal sent
        ingest(gateway, "good", pprof(1_000))
        sent += 1
        suspects = gateway.destination(DESTINATION)["suspects"]
        return suspects is not None and suspects["from"] == "large" and suspects["others_accepted"]

    wait_for("the status to name the large profile", is_suspect)
    wait_ticks(server, trial, "good", sent * 1_000)
    # Otherwise the profile would be quarantined only after several minutes.
    gateway.post(f"/api/v1/wal/set-aside/{DESTINATION}")
    wait_equal("the sent, quarantined and waiting records", lambda: gateway.counts(DESTINATION), (sent, 1, 0))


@scenario("pyroscope")
def test_profiles_pushed_together_with_an_old_one_count_once(trial: Trial) -> None:
    """Pyroscope stores the valid part of a push that it refuses."""
    late = HttpServer(lambda _: Response(200, pprof(1_000, at=now() - 2 * HOUR), "application/octet-stream"))
    good = HttpServer(lambda _: Response(200, pprof(1_000), "application/octet-stream"))
    with late, good:
        static = {"late": {"targets": [late.address]}, "good": {"targets": [good.address]}}
        pull = {"pull": {"interval": "2s", "types": ["cpu"], "static": static}}
        kept = {"path": str(trial.directory / "data"), "max": "1GiB", "retain": {"profiles": "1h"}}
        collecting = trial.gateway({}, storage=kept, profiles=pull, local_view={})
        wait_for("ten profiles", lambda: collecting.status()["signals"]["profiles"]["accepted"] >= 10)
    collecting.stop()
    server, gateway = to_pyroscope(trial, {"from": "oldest"}, storage=kept)
    wait_for("the backlog to drain", lambda: (c := gateway.counts(DESTINATION))[2] == 0 and c[0] + c[1] >= 10)
    sent, quarantined, _ = gateway.counts(DESTINATION)
    expect(abs(sent - quarantined) <= 1, f"{sent} profiles were sent, but {quarantined} were quarantined")
    wait_ticks(server, trial, "good", sent * 1_000)


@scenario("pyroscope", needs=["sdk"])
def test_otlp_profiles_arrive_as_pprof_and_as_otlp(trial: Trial) -> None:
    server = trial.stage.server(Pyroscope, trial.programs["pyroscope"])
    url = server.url()
    otlp = {
        protocol: {
            "endpoint": url,
            "protocol": protocol,
            "signals": ["profiles"],
            "headers": {"X-Scope-OrgID": protocol},
        }
        for protocol in ("grpc", "http")
    }
    gateway = trial.gateway({"pyroscope": {"p": {"url": url, "tenant": "pprof"}}, "otlp": otlp})
    sender = Path(__file__).parents[1] / "senders/python/profile_once.py"
    output(trial.programs["sdk"].path, sender, gateway.otlp_url.removeprefix("http://"))
    for tenant in ("pprof", *otlp):
        wait_equal(f"the nanoseconds sent as {tenant}", lambda: ticks(server, tenant, "shop"), 140_000_000)
