"""The lanes, and the gates a round must pass before its number counts."""

import json
import os
import subprocess
import time

from reading import memory, reset_peak
from stage import SUT_CORE, Invalid, Meter, http

# Bytes a line after decompression at the sink, for bodies of 95 to 300 bytes: below, lines are missing; above, something else was sent.
DECODED_BYTES_A_LINE = (100, 620)


# Lane: its title, the generator's arguments, and the compression of OTLP to the sink where that replaces Loki.
LOADS = {
    "saturation": ("Saturation, {batch:,} records a request", "--batch {batch} --saturate", None),
    "50k": ("50,000 records/s, 100 a request", "--batch 100 --rate 50000 --in-flight 32", None),
    "10k": ("10,000 records/s, 10 a request", "--batch 10 --rate 10000 --in-flight 32", None),
    "gzip": (
        "Saturation, 512 records of 300 bytes a request, gzip",
        "--batch 512 --body-bytes 300 --saturate --compression gzip",
        None,
    ),
    "zstd": (
        "The same with zstd, and OTLP with zstd to the sink",
        "--batch 512 --body-bytes 300 --saturate --compression zstd",
        "zstd",
    ),
}


def gates(stage, summary, verdict, report, *, refusals_allowed=False, duplicates_allowed=0):
    """Checks the conditions that a round must meet before its number counts."""
    durable = stage.system.kind in ("ours", "twin")
    if summary["calls_broken"] or summary["connects_failed"]:
        raise Invalid(f"calls broke: {summary['broken_by_reason']}")
    if summary["calls_refused"] and not refusals_allowed:
        raise Invalid(f"{summary['calls_refused']} calls refused: {summary['refusals_by_code']}")
    if verdict["lost"]:
        raise Invalid(f"{verdict['lost']} of {verdict['acked']} acknowledged records lost")
    if verdict["stored_though_refused"] and durable:
        raise Invalid(f"{verdict['stored_though_refused']} records stored whose calls were refused")
    if verdict["duplicated"] > duplicates_allowed and durable:
        raise Invalid(f"{verdict['duplicated']} records twice")
    if not verdict["unique_at_sink"]:
        raise Invalid("nothing arrived")
    listener = next((d for d in report["doors"].values() if d["records"]), None)
    decoded = listener["decoded_bytes"] / listener["records"]
    if not DECODED_BYTES_A_LINE[0] <= decoded <= DECODED_BYTES_A_LINE[1]:
        raise Invalid(f"{decoded:.0f} decoded bytes a line at the sink")
    return {
        "decoded_bytes_a_line": round(decoded, 1),
        "wire_bytes_a_line": round(listener["wire_bytes"] / listener["records"], 1),
    }


def throughput(stage, settings, arguments):
    idle_mib = memory(stage.sut.pid)["VmRSS"]
    warm = stage.load(*arguments.split(), "--connections", 4, "--duration", settings.warmup)
    warm.wait(settings.warmup + 60)
    stage.verify(warm, 10)
    http(stage.control, "/reset", b"")
    meter = Meter(stage, [stage.sink])
    load = stage.load(*arguments.split(), "--connections", 4, "--duration", settings.window)
    summary = load.wait(settings.window + 60)
    verdict = stage.verify(load, 15)
    measured = meter.read()
    sizes = gates(stage, summary, verdict, stage.report())
    if summary["late"] > 0.01 * summary["calls_acked"]:
        raise Invalid(f"offered rate not reached: {summary['late']} batches did not leave")
    records = verdict["unique_at_sink"]
    return {
        **measured,
        **sizes,
        "idle_mib": idle_mib,
        "records": records,
        "cpu_s_per_m": measured["cpu_s"] / records * 1e6,
        "acked_per_s": summary["acked_rate"],
        "delivered_per_s": records / measured["seconds"],
        "ack_p99_ms": summary["acked_latency_us"]["p99"] / 1e3,
        "verdict": verdict,
    }


def stall(stage, settings):
    rate, before, after = 20_000, 3, 3
    load = stage.load(
        "--batch",
        100,
        "--rate",
        rate,
        "--connections",
        4,
        "--in-flight",
        16,
        "--duration",
        before + settings.stall + after,
    )
    reset_peak(stage.sut.pid)
    time.sleep(before)
    stage.fault(stall=True, for_s=settings.stall)
    summary = load.wait(before + settings.stall + after + 60)
    verdict = stage.verify(load, 30)
    peak = memory(stage.sut.pid)
    sizes = gates(stage, summary, verdict, stage.report(), refusals_allowed=stage.system.kind not in ("ours", "twin"))
    if summary["late"] > 0.01 * summary["calls_acked"]:
        raise Invalid(f"offered rate not reached: {summary['late']} batches did not leave")
    return {
        **peak,
        **sizes,
        "acked": verdict["acked"],
        "lost": verdict["lost"],
        "duplicated": verdict["duplicated"],
        "refused_calls": summary["calls_refused"],
        "ack_p50_ms": summary["acked_latency_us"]["p50"] / 1e3,
        "ack_p99_ms": summary["acked_latency_us"]["p99"] / 1e3,
        "ack_max_ms": summary["acked_latency_us"]["max"] / 1e3,
    }


def backlog(stage, settings):
    """What an outage at 10,000 records/s leaves is drained while that load goes on."""
    rate = 10_000
    stage.fault(status=503)
    outage = stage.load(
        "--batch", 1000, "--saturate", "--connections", 4, "--duration", 600, "--records", rate * settings.outage
    )
    filled = outage.wait(660)
    load = stage.load("--batch", 100, "--rate", rate, "--in-flight", 32, "--duration", 3600)
    try:
        meter = Meter(stage, [stage.sink, load.process])
        stage.fault()
        drained = stage.verify(outage, 30)
        measured = meter.read()
    finally:
        load.process.terminate()
    summary = load.wait(60)
    gates(stage, filled, drained, stage.report())
    gates(stage, summary, stage.verify(load, 15), stage.report())
    return {
        **measured,
        "records": drained["acked"],
        "multiple": drained["acked"] / measured["seconds"] / rate,
        "ack_p99_ms": summary["acked_latency_us"]["p99"] / 1e3,
    }


def small_disk(stage, settings):
    seconds = settings.small
    stage.fault(stall=True)
    load = stage.load("--batch", 100, "--rate", 20_000, "--connections", 4, "--in-flight", 16, "--duration", seconds)
    reset_peak(stage.sut.pid)
    summary = load.wait(seconds + 60)
    stage.fault()
    verdict = stage.verify(load, 15)
    peak = memory(stage.sut.pid)
    gates(stage, summary, verdict, stage.report(), refusals_allowed=True)
    if not summary["calls_refused"]:
        raise Invalid("nothing was refused: the storage was not too small")
    return {
        **peak,
        "acked": verdict["acked"],
        "lost": verdict["lost"],
        "refused_calls": summary["calls_refused"],
        "refused_with_retry": summary["refused_with_retry"],
        "codes": summary["refusals_by_code"],
        "refused_max_ms": summary["refused_latency_us"]["max"] / 1e3,
        "stored_though_refused": verdict["stored_though_refused"],
    }


def kill_gate(stage, settings):
    """What a kill -9 at saturation loses; for the gateway any loss fails the run."""
    load = stage.load("--batch", 1000, "--saturate", "--connections", 4, "--duration", 4)
    time.sleep(2)
    stage.sut.kill()
    stage.sut.wait()
    begun = time.monotonic()
    stage.start_system()
    ready = time.monotonic() - begun
    summary = load.wait(60)
    verdict = stage.verify(load, 15)
    if verdict["lost"] and stage.system.kind == "ours":
        raise Invalid(f"{verdict['lost']} acknowledged records lost through kill -9")
    return {
        "acked": verdict["acked"],
        "lost": verdict["lost"],
        "duplicated": verdict["duplicated"],
        "ready_s": round(ready, 3),
        "broken_calls": summary["calls_broken"],
    }


def parse(bin_dir, settings):
    """A scraped body into a record, beside the naive twin in the same process; the two take turns (benches/src/scrape)."""
    rounds = "3" if settings.short else "101"
    pinned = lambda: os.sched_setaffinity(0, {SUT_CORE})  # noqa: E731
    output = subprocess.run(
        [bin_dir / "scrape-rate", rounds], capture_output=True, text=True, check=True, preexec_fn=pinned
    )
    return json.loads(output.stdout)
