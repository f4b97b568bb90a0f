"""The scenarios with logs. Each runs one round and returns its row, or fails if the round is invalid."""

import json
import signal
import time
from argparse import Namespace
from pathlib import Path
from tempfile import TemporaryDirectory

from testkit.checks import expect, wait_for
from testkit.net import Json, free_address
from testkit.process import output
from testkit.programs import Probe

from .reading import Meter, machine_busy, memory, reset_peak, scheduled_seconds
from .stage import SUT_CORE, Row, Stage

# With bodies of 95 to 300 bytes, a decompressed size outside of this range means that the wrong data arrived.
DECODED_BYTES_PER_LINE = (100, 620)
POD_LINE_BYTES = 216
LARGE = "--batch 512 --body-bytes 300 --saturate --compression"
# Each load has a title, the generator's flags and, if the gateway sends OTLP instead of Loki pushes, its compression.
LOADS = {
    "saturation": ("Saturation, {batch:,} records per request", "--batch {batch} --saturate", None),
    "50k": ("50,000 records/s, 100 per request", "--batch 100 --rate 50000 --in-flight 32", None),
    "10k": ("10,000 records/s, 10 per request", "--batch 10 --rate 10000 --in-flight 32", None),
    "traces": ("50,000 spans/s, 100 per request", "--signal traces --batch 100 --rate 50000 --in-flight 32", "none"),
    "gzip": ("Saturation, 512 records of 300 bytes per request, gzip", f"{LARGE} gzip", None),
    "zstd": ("Saturation, 512 records of 300 bytes per request, zstd, OTLP to the sink", f"{LARGE} zstd", "zstd"),
}
STEADY = "--batch 100 --rate 20000 --connections 4 --in-flight 16"


def validate(
    stage: Stage,
    summary: Json,
    verdict: Json,
    may_refuse: bool = False,
    decoded_bytes: tuple[int, int] = DECODED_BYTES_PER_LINE,
) -> Row:
    """Checks the conditions of a valid round, and returns the figures that all scenarios report."""
    expect(not summary["calls_broken"] + summary["connects_failed"], f"requests failed: {summary['broken_by_reason']}")
    expect(may_refuse or not summary["calls_refused"], f"requests were refused: {summary['refusals_by_code']}")
    expect(not verdict["lost"], f"{verdict['lost']} of {verdict['acked']} acknowledged records were lost")
    if stage.system.durability == "synced":
        expect(not verdict["stored_though_refused"], f"{verdict['stored_though_refused']} refused records were stored")
        expect(not verdict["duplicated"], f"{verdict['duplicated']} records arrived twice")
    expect(verdict["unique_at_sink"], "no record arrived")
    listener = next(one for one in stage.sink.get("/report").json()["doors"].values() if one["records"])
    decoded = listener["decoded_bytes"] / listener["records"]
    expect(decoded_bytes[0] <= decoded <= decoded_bytes[1], f"lines have {decoded:.0f} bytes")
    return {
        **verdict,
        **{f"ack_{key}_ms": summary["acked_latency_us"][key] / 1e3 for key in ("p50", "p99", "max")},
        "refused_calls": summary["calls_refused"],
        "decoded_bytes_per_line": round(decoded, 1),
        "kib_per_request": listener["decoded_bytes"] / listener["requests"] / 1024,
        "wire_bytes_per_line": round(listener["wire_bytes"] / listener["records"], 1),
    }


def expect_rate_reached(summary: Json) -> None:
    expect(summary["late"] <= 0.01 * summary["calls_acked"], f"{summary['late']} requests were not sent in time")


def throughput(stage: Stage, settings: Namespace, load_name: str) -> Row:
    _, flags, otlp_compression = LOADS[load_name]
    stage.start_collector(otlp_compression, "traces" if load_name == "traces" else "logs")
    return measure_load(stage, settings, f"{flags.format(batch=settings.batch)} --connections 4")


def measure_load(stage: Stage, settings: Namespace, flags: str) -> Row:
    """Warms up the running system, and measures it under the load of `loadgen run FLAGS`."""
    idle_mib = memory(stage.sut)["VmRSS"]
    warm_up = stage.load(f"{flags} --duration {settings.warmup}")
    warm_up.finish(settings.warmup + 60)
    stage.verify(warm_up, 10)
    stage.sink.post("/reset")
    meter = Meter(stage.sut, stage.sink)
    load = stage.load(f"{flags} --duration {settings.window}")
    summary, verdict = json.loads(load.finish(settings.window + 60)), stage.verify(load, 15)
    row = meter.read() | validate(stage, summary, verdict)
    expect_rate_reached(summary)
    records = verdict["unique_at_sink"]
    rates = {"acked_per_s": summary["acked_rate"], "delivered_per_s": records / row["seconds"]}
    return row | rates | {"idle_mib": idle_mib, "records": records, "cpu_s_per_m": row["cpu_s"] / records * 1e6}


def stall(stage: Stage, settings: Namespace) -> Row:
    stage.start_collector()
    load = stage.load(f"{STEADY} --duration {settings.stall + 6}")
    reset_peak(stage.sut)
    # The load runs undisturbed for 3 s before the stall, and for 3 s after it.
    time.sleep(3)
    stage.sink.fault(stall=True, for_s=settings.stall)
    summary, verdict = json.loads(load.finish(settings.stall + 66)), stage.verify(load, 30)
    expect_rate_reached(summary)
    return memory(stage.sut) | validate(stage, summary, verdict, may_refuse=stage.system.durability != "synced")


def backlog(stage: Stage, settings: Namespace) -> Row:
    """Drains the backlog of an outage at 10,000 records/s while that load continues."""
    rate = 10_000
    stage.start_collector()
    stage.sink.fault(status=503)
    outage = stage.load(f"--batch 1000 --saturate --connections 4 --duration 600 --records {rate * settings.outage}")
    filled = json.loads(outage.finish(660))
    load = stage.load(f"--batch 100 --rate {rate} --in-flight 32 --duration 3600")
    meter = Meter(stage.sut, stage.sink, load)
    stage.sink.fault()
    drained, measured = stage.verify(outage, 30), meter.read()
    load.stop()
    validate(stage, filled, drained)
    row = measured | validate(stage, json.loads(load.finish(60)), stage.verify(load, 15))
    return row | {"records": drained["acked"], "multiple": drained["acked"] / measured["seconds"] / rate}


def small_disk(stage: Stage, settings: Namespace) -> Row:
    stage.start_collector(storage_max=settings.small_max)
    stage.sink.fault(stall=True)
    load = stage.load(f"{STEADY} --duration {settings.small}")
    reset_peak(stage.sut)
    summary = json.loads(load.finish(settings.small + 60))
    stage.sink.fault()
    row = validate(stage, summary, stage.verify(load, 15), may_refuse=True) | memory(stage.sut)
    expect(summary["calls_refused"], "no request was refused, so the storage was not small enough")
    refusals = {"refused_with_retry": summary["refused_with_retry"], "codes": summary["refusals_by_code"]}
    return row | refusals | {"refused_max_ms": summary["refused_latency_us"]["max"] / 1e3}


def kill(stage: Stage, settings: Namespace) -> Row:
    """Counts the records that are lost by a SIGKILL at saturation. The gateway must not lose any."""
    stage.start_collector()
    load = stage.load("--batch 1000 --saturate --connections 4 --duration 4")
    # The system is killed in the middle of the load.
    time.sleep(2)
    stage.sut.stop(signal.SIGKILL)
    killed = time.monotonic()
    stage.start_sut(stage.sut)
    ready_s = round(time.monotonic() - killed, 3)
    summary, verdict = json.loads(load.finish(60)), stage.verify(load, 15)
    expect(not verdict["lost"] or stage.system.kind != "ours", f"{verdict['lost']} acknowledged records were lost")
    return {**verdict, "ready_s": ready_s, "broken_calls": summary["calls_broken"]}


def kill_in_outage(stage: Stage, settings: Namespace) -> Row:
    """Counts the records that are lost by a SIGKILL while the backend is down. The gateway must not lose any."""
    stage.start_collector()
    stage.sink.fault(status=503)
    load = stage.load(f"{STEADY} --duration {settings.window}")
    load.finish(settings.window + 60)
    stage.sut.stop(signal.SIGKILL)
    stage.sink.fault()
    stage.start_sut(stage.sut)
    verdict: Row = stage.verify(load, 15)
    expect(verdict["acked"], "no record was acknowledged")
    expect(not verdict["lost"] or stage.system.kind != "ours", f"{verdict['lost']} acknowledged records were lost")
    return verdict


def pod_logs(stage: Stage, settings: Namespace, rotate_mib: int) -> Row:
    """Reads 100 rotating files of numbered lines, with the probe and the gateway on one core."""
    root = Path(stage.enter_context(TemporaryDirectory(dir=settings.pod_dir)))
    (root / "pods").mkdir()
    probe = stage.start(Probe(stage.binary.with_name("probe"), root, "--no-cpu", "--log-root", root / "pods"), SUT_CORE)
    stage.start_collector(probe={"socket": probe.socket}, logs={"pods": {}})
    wait_for("the probe", lambda: probe.expect_running() and stage.sut.get("/api/v1/probe").json()["connected"], 30)
    to_rotate_every_file = 100 * (rotate_mib << 20) // POD_LINE_BYTES
    lines = 50_000 if settings.short else max(to_rotate_every_file, int(settings.line_rate * settings.window))
    meter = Meter(stage.sut, stage.sink, probe)
    sizes = f"--lines {lines} --line-bytes {POD_LINE_BYTES} --rotate-bytes {rotate_mib << 20}"
    load = stage.generate(f"pod-logs {root}/pods --rate {settings.line_rate} {sizes}")
    written, verdict = json.loads(load.finish(600)), stage.verify(load, 15)
    measured, arrived = meter.read(), stage.sink.get("/report").json()["doors"].get("loki")
    expect(not verdict["lost"] + verdict["duplicated"], f"lines are missing or repeated: {verdict}")
    is_intact = not arrived["unnumbered"] and arrived["line_bytes"] == written["acked"] * POD_LINE_BYTES
    expect(is_intact, f"lines are corrupt: {arrived}")
    cpu_s = measured["cpu_s"] + scheduled_seconds(probe)
    return measured | {
        "rotate_mib": rotate_mib,
        "lines": written["acked"],
        "written_per_s": written["acked_rate"],
        "delivered_per_s": written["acked"] / measured["seconds"],
        "peak_mib": measured["VmHWM"] + memory(probe)["VmHWM"],
        "cpu_s_per_m": cpu_s / written["acked"] * 1e6,
        "core_share": cpu_s / measured["seconds"],
    }


def mutual_tls(stage: Stage) -> tuple[Json, Json]:
    """Creates certificates, and returns the `tls` settings of an edge and of its core."""
    output(stage.loadgen, "certificates", stage.directory, "edge", "core")
    ca = stage.directory / "ca.pem"
    edge, core = ({"cert_file": ca.with_stem(n), "key_file": ca.with_name(f"{n}.key")} for n in ("edge", "core"))
    return {**edge, "ca_file": ca, "server_name": "core"}, {**core, "client_ca_file": ca}


def hop(stage: Stage, settings: Namespace, batch: int) -> Row:
    """Measures the CPU time of moving a backlog from an edge's WAL to its core's, with both on one core.

    This covers reading, QUIC with TLS, and the core's syncs. The core's own destination is a closed port. A backlog is
    sent in full batches, so an edge with little traffic needs more CPU per record.
    """
    (edge_tls, core_tls), address = mutual_tls(stage), free_address()
    edge = stage.gateway("edge", send={"edge": {"core": {"endpoint": address, "tls": edge_tls}}})
    closed_port = {"loki": {"closed_port": {"url": f"http://{free_address()}/loki/api/v1/push"}}}
    core = stage.gateway("core", receive={"edge": {"listen": address, "tls": core_tls}}, send=closed_port)
    stage.start_sut(edge)
    records = 20_000 if settings.short else 2_000_000
    stage.load(f"--batch {batch} --saturate --records {records} --duration 60").finish(90)
    waiting = edge.destination("edge/core")["waiting"]
    before, started, busy = scheduled_seconds(edge), time.monotonic(), machine_busy()
    stage.start_sut(core)
    wait_for("the edge's backlog to drain", lambda: edge.counts("edge/core")[2] == 0, interval=0.02)
    seconds, used = time.monotonic() - started, [scheduled_seconds(edge) - before, scheduled_seconds(core)]
    costs = dict(zip(("edge", "core", "cpu_s_per_m"), (cpu / waiting["records"] * 1e6 for cpu in [*used, sum(used)])))
    foreign_load = max(0, machine_busy() - busy - sum(used)) / seconds
    rates = {"records_per_s": waiting["records"] / seconds, "bytes_per_record": waiting["bytes"] / waiting["records"]}
    return costs | rates | {"batch": batch, "foreign_load": foreign_load}
