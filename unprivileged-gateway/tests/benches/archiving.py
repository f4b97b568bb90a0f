"""The scenarios `archive-*`: writing the loads of `pods` and `pods-spans` to S3, draining a backlog, and searching.

The store is SeaweedFS on the load's core. A round lasts from the first record until the last is stored, and is invalid
unless the objects have as many records as were acknowledged. The gateway closes its objects after one window instead
of five minutes, which costs it more, not less. The Collector's `awss3` writes protobuf with gzip.
"""

import gzip
import json
import random
import time
from argparse import Namespace
from collections.abc import Iterator
from pathlib import Path

from archive import stores
from archive.stores import Store
from testkit.checks import expect_equal, wait_for
from testkit.net import Json, fetch
from testkit.otlp import encode_request, log_record, read_request
from testkit.process import Server, output
from testkit.programs import Gateway, Sink, write_json

from . import cluster_loads
from .arrival import on_load_core
from .cluster_loads import Load
from .reading import Meter, memory, scheduled_seconds
from .stage import LOAD_CORE, SUT_CORE, Row, Stage, System, installed

LOADS = {f"archive-{name}": cluster_loads.LOADS[name] for name in ("pods", "pods-spans")}
ARCHIVE = "archive/year"
DAYS = 30
REQUEST_LINES, TRACE_LINES = 2_000, 5
QUIET_S, QUIET_CPU_S = 3, 0.005
DRAIN_SECONDS_MAX = 1_800


def otelcol(bin_dir: Path) -> System:
    return System("otelcol, awss3", installed(bin_dir, "BENCH_OTELCOL_AWSS3"), "otelcol", "in memory")


def start_store(stage: Stage) -> Store:
    stage.data.mkdir()
    with on_load_core():
        store = stage.enter_context(stores.seaweedfs(stage.data))
    # SeaweedFS takes seconds for the first object of a bucket, which must not count for either system.
    output(stores.program("rclone"), "copyto", stage.loadgen, f"{store.remote}/first")
    return store


def start_otelcol(stage: Stage, store: Store, signal: str) -> None:
    place = {"s3_bucket": stores.BUCKET, "s3_prefix": stores.PREFIX, "endpoint": store.settings["endpoint"]}
    key = {"access_key": stores.KEY_ID, "secret_key": stores.KEY_SECRET}
    uploader = place | key | {"s3_force_path_style": True, "compression": "gzip"}
    pipeline = {"receivers": ["otlp"], "processors": ["batch"], "exporters": ["awss3"]}
    config = {
        "receivers": {"otlp": {"protocols": {"grpc": {"endpoint": stage.grpc}}}},
        "processors": {"batch": {}},
        "exporters": {"awss3": {"marshaler": "otlp_proto", "timeout": "60s", "s3uploader": uploader}},
        "service": {"telemetry": {"metrics": {"level": "none"}}, "pipelines": {signal: pipeline}},
    }
    arguments = "--config", write_json(stage.directory / "config", config)
    collector = Server(stage.binary, stage.directory, *arguments, port=stage.grpc_port)
    stage.sut = stage.start(collector, SUT_CORE, "env", "AWS_EC2_METADATA_DISABLED=true").wait_ready(30)


def start_gateway(stage: Stage, load: Load, archive: Json) -> Gateway:
    api = stage.start(cluster_loads.Api(stage.loadgen, stage.directory, load), LOAD_CORE).wait_ready()
    unused = Sink(stage.loadgen, stage.directory)
    sections = cluster_loads.chart_sections(load, stage.data / "gateway", stage.grpc, api, unused)
    gateway = Gateway(stage.binary, stage.directory / "gateway", **sections | {"send": {"archive": {"year": archive}}})
    stage.start_sut(gateway)
    return gateway


def wait_until_archived(gateway: Gateway) -> None:
    wait_for("the archive", lambda: gateway.counts(ARCHIVE)[2] == 0, DRAIN_SECONDS_MAX, interval=1)


def wait_until_idle(collector: Server) -> None:
    """The Collector has no counter of its backlog."""
    while True:
        before = scheduled_seconds(collector)
        time.sleep(QUIET_S)
        if scheduled_seconds(collector) - before < QUIET_CPU_S:
            return


def objects_of(store: Store) -> list[Path]:
    return [file for file in store.files.rglob("*") if file.is_file()]


def measure(stage: Stage, settings: Namespace, load: Load) -> Row:
    store, gateway = start_store(stage), None
    if stage.system.kind == "ours":
        gateway = start_gateway(stage, load, store.settings | {"close_after": f"{settings.window + 1:.0f}s"})
    else:
        start_otelcol(stage, store, load.signal)

    meter = Meter(stage.sut)
    generator = stage.load(f"{load.flags} --rate {load.rate} --duration {settings.window}")
    records = json.loads(generator.finish(settings.window + 60))["acked"]
    before_mib = memory(stage.sut)["VmRSS"]
    if gateway:
        wait_until_archived(gateway)
    else:
        wait_until_idle(stage.sut)
    row = meter.read()

    if gateway:
        ((stored,),) = store.query(load.signal, "count(*)")
    else:
        store.download()
        stored = sum(1 for file in objects_of(store) for _ in read_request(load.signal, unpacked(file)))
    expect_equal("the stored records", stored, records)
    sizes = [file.stat().st_size for file in objects_of(store)]
    figures = {"cpu_s_per_m": row["cpu_s"] / records * 1e6, "stored_per_record": sum(sizes) / records}
    # The store and the generator are the only other processes, and they have a core of their own.
    return row | figures | {"load": load.title, "objects": len(sizes), "before_mib": before_mib, "foreign_load": 0}


def unpacked(file: Path) -> bytes:
    return gzip.decompress(file.read_bytes())


def to_directory(stage: Stage, settings: Namespace, load: Load) -> Row:
    """Needs no other program, so that it can train an optimised build."""
    stage.data.mkdir()
    gateway = start_gateway(stage, load, stores.in_directory(stage.data).settings | {"close_after": "1s"})
    meter = Meter(gateway)
    generator = stage.load(f"{load.flags} --rate {load.rate} --duration {settings.window}")
    records = json.loads(generator.finish(settings.window + 60))["acked"]
    wait_until_archived(gateway)
    expect_equal("the archived records", gateway.counts(ARCHIVE), (records, 0, 0))
    row = meter.read()
    return row | {"load": load.title, "cpu_s_per_m": row["cpu_s"] / records * 1e6, "foreign_load": 0}


def backlog(stage: Stage, settings: Namespace) -> Row:
    """Fills the WAL while the bucket cannot be reached, and lets a new process drain it."""
    store, load = start_store(stage), LOADS["archive-pods"]
    gateway = start_gateway(stage, load, store.settings | {"endpoint": "http://127.0.0.1:1", "close_after": "5s"})
    before_mib = memory(gateway)["VmRSS"]
    generator = stage.load("--batch 1000 --saturate --connections 4 --duration 3600")

    def waiting() -> Json:
        return gateway.destination(ARCHIVE)["waiting"]

    wait_for("the backlog", lambda: waiting()["bytes"] >= settings.archive_gib * 2**30, DRAIN_SECONDS_MAX, interval=0.5)
    generator.stop()
    gateway.stop()
    gateway.config["send"]["archive"]["year"]["endpoint"] = store.settings["endpoint"]
    stage.start_sut(gateway)
    meter, filled = Meter(gateway), waiting()
    wait_until_archived(gateway)
    row = meter.read()

    expect_equal("the stored records", store.query("logs", "count(*)"), [(filled["records"],)])
    largest_mib = max(file.stat().st_size for file in objects_of(store)) / 2**20
    figures = {"records": filled["records"], "gib": filled["bytes"] / 2**30, "largest_mib": largest_mib}
    return row | figures | {"before_mib": before_mib, "foreign_load": 0}


def trace_of(number: int) -> bytes:
    return random.Random(number).randbytes(16)


def requests(lines: int, start_ns: int) -> Iterator[bytes]:
    """Yields lines of 20 services that are evenly spread over `DAYS`, and of which a few share each trace."""
    step_ns, choose = DAYS * 86_400 * 10**9 // lines, random.Random(1)
    texts = ["GET /cart/{} returned 200 in {} ms", "order {} was paid after {} attempts", "cache miss for user {}: {}"]
    for first in range(0, lines, REQUEST_LINES):
        records = []
        for number in range(first, first + REQUEST_LINES, TRACE_LINES):
            ids: Json = {
                "trace_id": trace_of(number // TRACE_LINES),
                "span_id": choose.randbytes(8),
                "severity_number": 9,
            }
            for at in range(number, number + TRACE_LINES):
                text = choose.choice(texts).format(choose.getrandbits(24), choose.getrandbits(9))
                records.append(log_record(text, start_ns + at * step_ns + choose.getrandbits(20), **ids))
        yield encode_request("logs", {"service.name": f"service-{choose.randrange(20)}"}, records)


def search(stage: Stage, settings: Namespace) -> Row:
    """Finds one trace in a directory, with a new gateway whose disk is empty. The files are in the page cache."""
    stage.data.mkdir()
    store, lines = stores.in_directory(stage.data), settings.archive_lines
    send = {"archive": {"year": store.settings}}

    def start(name: str) -> Gateway:
        storage = {"path": stage.data / name, "max": "4GiB"}
        gateway = Gateway(stage.binary, stage.directory / name, send=send, storage=storage)
        stage.start_sut(gateway)
        return gateway

    writer, start_ns = start("writer"), time.time_ns() - (DAYS + 1) * 86_400 * 10**9
    for body in requests(lines, start_ns):
        fetch(f"{writer.otlp_url}/v1/logs", body, {"Content-Type": "application/x-protobuf"})
    send["archive"]["year"] = store.settings | {"close_after": "1s"}
    writer.reload()
    wait_until_archived(writer)
    writer.stop()

    # This also leaves DuckDB's start out of its time.
    expect_equal("the stored lines", store.query("logs", "count(*)"), [(lines,)])
    reader, trace = start("reader"), trace_of(lines // TRACE_LINES // 3).hex()
    page: Json = {"next": "", "searched": {"has_more": True}}
    found, started = 0, time.monotonic()
    while page["searched"]["has_more"]:
        page = reader.get("/api/v1/search/logs", {"archive": "year", "trace_id": trace, "cursor": page["next"]}).json()
        found += len(page["records"])
    seconds, started = time.monotonic() - started, time.monotonic()
    of_duckdb = len(store.query("logs", "Body", f"where TraceId = '{trace}'"))
    duckdb_s = time.monotonic() - started

    expect_equal("the lines of the trace", (found, of_duckdb), (TRACE_LINES, TRACE_LINES))
    sizes = [file.stat().st_size for file in objects_of(store)]
    read = {"share": page["searched"]["archive"]["bytes"] / sum(sizes), "seconds": seconds, "duckdb_s": duckdb_s}
    return read | {"lines": lines, "objects": len(sizes), "mib": sum(sizes) / 2**20, **memory(reader)}
