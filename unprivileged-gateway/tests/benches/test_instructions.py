"""Fails if a record takes a fifth more instructions than are recorded here.

Callgrind counts them, which needs no hardware counter and does not depend on the machine's load. The counts are those
of the `ci` profile on x86-64. Another compiler version changes them by a few per cent. The count `installed` is that of
a whole gateway with the package's settings, so it includes the local view and the index. It varies by about a tenth,
because timers decide how much is synced and sent at a time. The counts `pods*` are those of a whole gateway with the
requests and settings of these scenarios, but at a much lower rate.
"""

import json
import platform
import shutil
import signal
import tempfile
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path

import pytest
from testkit.checks import Failed, wait_for
from testkit.net import free_address
from testkit.process import output
from testkit.programs import Gateway, Sink

from .cluster_loads import LOADS, Api, Load, chart_sections, expect_pods_found
from .stage import as_installed

# These are the instructions per record. The first two are those of functions in the example `transcode_bench`.
RECORDED = {"validate": 2893, "transcode": 6708, "installed": 26000}
RECORDED |= {"pods": 74000, "pods-small": 178000, "pods-json": 98000, "pods-spans": 70000}
ALLOWED = 1.2
# Valgrind runs one thread at a time. By default, a thread that polls can keep the others from running.
CALLGRIND = "valgrind", "-q", "--tool=callgrind", "--fair-sched=yes"
# The example runs two warm-up rounds and one more, each with 8 requests of 1,000 records.
RECORDS = 3 * 8 * 1000
# The difference between two runs of the gateway with these numbers of records omits its start and its shutdown.
FEW_RECORDS, MANY_RECORDS = 2_000, 102_000
# With small requests, each pod sends several, so that the cost of connecting is a small part.
POD_RECORDS_MIN = 8_000
WARM_UP_BATCH = 12
# Under Callgrind, a burst of requests overloads delivery, and the work for the refused ones would be counted too.
POD_RECORDS_PER_SECOND = 200
POD_ATTEMPTS = 3
SPAN_PODS = 6
# The status is sampled every second, so its cost depends on the duration and not on the records.
WITHOUT_STATUS = "--toggle-collect=admin::tick::{closure#0}", "--collect-atstart=yes"


def total(profile: Path) -> int:
    return next(int(line.split()[1]) for line in profile.read_text().splitlines() if line.startswith("summary:"))


def count_function(program: Path, function: str) -> float:
    with tempfile.NamedTemporaryFile("r") as profile:
        flags = f"--callgrind-out-file={profile.name}", f"--toggle-collect=transcode_bench::{function}"
        output(*CALLGRIND, *flags, program, 1)
        return total(Path(profile.name)) / RECORDS


def count_gateway(bin_dir: Path, offered: int) -> tuple[int, int]:
    """Returns the instructions and the accepted records of a gateway that receives OTLP logs for Loki."""
    with tempfile.TemporaryDirectory() as name, Sink(bin_dir / "loadgen", Path(name)) as sink:
        directory, grpc = Path(name), free_address()
        sections = {
            "storage": {"path": directory / "data", "max": "128MiB"},
            "receive": {"otlp": {"grpc": grpc, "http": "off"}},
            "send": {"loki": {"sink": {"url": sink.start().wait_ready().loki_url}}},
        }

        with Gateway(bin_dir / "gateway", directory / "gateway", **as_installed(sections)) as gateway:
            gateway.start(*CALLGRIND, f"--callgrind-out-file={directory}/profile")
            gateway.wait_ready(300)
            load = f"run --endpoint grpc://{grpc} --batch 1000 --saturate --in-flight 1 --duration 900"
            result = output(bin_dir / "loadgen", *load.split(), "--records", offered, "--out", directory / "ledger")
            # Under Callgrind delivery can lack CPU time, and the gateway then refuses a request.
            records = int(json.loads(result)["acked"])

            def is_done() -> bool:
                # The index of a segment is written when the next segment begins.
                segments, indexes = (list(directory.glob(f"data/{files}")) for files in ("logs/*.seg", "search/logs-*"))
                has_read_all = all(gateway.counts(reader)[0] >= records for reader in ("loki/sink", "view/local"))
                return has_read_all and len(indexes) >= sum(path.stat().st_size > 2**20 for path in segments) - 1

            wait_for("the delivery and the index", is_done, 600, interval=1)
            gateway.stop(signal.SIGTERM)
        return total(directory / "profile"), records


def count_pods(bin_dir: Path, load: Load) -> float:
    """Counting begins after a small request from each pod has filled the caches, including Valgrind's own."""
    if load.signal == "traces":
        load = replace(load, pods=SPAN_PODS)
    measured = max(POD_RECORDS_MIN, load.pods * load.batch)
    pace = f"--rate {POD_RECORDS_PER_SECOND} --duration {measured // POD_RECORDS_PER_SECOND + 500}"

    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        loadgen, grpc = bin_dir / "loadgen", free_address()
        sink = stack.enter_context(Sink(loadgen, directory)).start().wait_ready()
        api = stack.enter_context(Api(loadgen, directory, load)).start().wait_ready()
        # The number of scrapes would depend on the machine's speed.
        sections = chart_sections(load, directory / "data", grpc, api, sink) | {"scrape": None}
        gateway = stack.enter_context(Gateway(bin_dir / "gateway", directory / "gateway", **sections))
        pipes, profile = f"--vgdb-prefix={directory}/vgdb", f"--callgrind-out-file={directory}/profile"
        gateway.start(*CALLGRIND, *WITHOUT_STATUS, "--instr-atstart=no", pipes, profile).wait_ready(300)
        readers = "view/local", *(f"{kind}/sink" for kind in sections["send"])

        def send(load: Load, offered: int, earlier: int) -> int:
            flags = f"--endpoint grpc://{grpc} {load.flags} {pace} --timeout 500 --records {offered}"
            summary = json.loads(output(loadgen, "run", *flags.split(), "--first-sender", earlier))
            records = int(summary["acked"])

            def is_done() -> bool:
                return all(gateway.counts(reader)[0] >= earlier + records for reader in readers)

            wait_for("the delivery and the view", is_done, 600, interval=2)
            return records

        output("vgdb", pipes, "instrumentation", "on")
        accepted = send(replace(load, batch=WARM_UP_BATCH), WARM_UP_BATCH * load.pods, 0)
        requests = accepted // WARM_UP_BATCH
        for _ in range(POD_ATTEMPTS):
            output("vgdb", pipes, "zero")
            records = send(load, measured, accepted)
            accepted += records
            requests += records // load.batch
            if records >= measured:
                output("vgdb", pipes, "dump")
                expect_pods_found(gateway, requests)
                return total(directory / "profile.1") / records
        raise Failed("the gateway lacked CPU time and refused requests in each attempt; stop other work and try again")


def count(bin_dir: Path, name: str) -> float:
    if name in LOADS:
        return count_pods(bin_dir, LOADS[name])
    if name != "installed":
        return count_function(bin_dir / "examples/transcode_bench", name)

    (many, many_records), (few, few_records) = count_gateway(bin_dir, MANY_RECORDS), count_gateway(bin_dir, FEW_RECORDS)
    return (many - few) / (many_records - few_records)


@pytest.mark.alone
@pytest.mark.skipif(platform.machine() != "x86_64", reason="the instructions are recorded for x86-64 only")
@pytest.mark.skipif(not shutil.which("valgrind"), reason="valgrind is missing")
@pytest.mark.parametrize("name", RECORDED)
def test_instructions(bin_dir: Path, name: str) -> None:
    counted, recorded = count(bin_dir, name), RECORDED[name]
    print(f"{counted:.0f} instructions per record, recorded {recorded}")
    # A much lower count means that work has moved out of the function, or that RECORDED is out of date.
    assert recorded / 2 <= counted <= recorded * ALLOWED, "if that is intended, change RECORDED"
