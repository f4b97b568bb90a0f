"""The scenarios `pods*` and `waiting`: what a cluster's applications send to a gateway with the chart's settings.

Each pod has its own address and connection, and sends gRPC with gzip. The peers forward OTLP with gzip or snappy, and
neither look up pods nor write JSON. Pods keep their connections for hours, so the measurement is a window within one
steady load, after each pod has sent once. A round is invalid if delivery falls behind, or a record is refused or lost.
"""

import json
import resource
import time
from argparse import Namespace
from dataclasses import dataclass
from pathlib import Path

from testkit.checks import expect, expect_equal
from testkit.net import Json, free_port
from testkit.process import Process, Server
from testkit.programs import Gateway, Sink

from .cgroups import MemoryCgroup
from .cores import CORE_SETS
from .lanes import expect_rate_reached, validate
from .reading import Meter, memory
from .stage import LOAD_CORE, VARIANTS, Row, Stage, otelcol_config, rotel_arguments

NO_WINDOW = "bulkhead, commit_window 0s"
WITH_SNAPPY = "otelcol, snappy"
# The load continues after the window, so that the window excludes the closing of the connections.
TAIL_S = 0.5
# A destination waits up to a second for its batch to fill.
LAG_MAX_S = 1.5
# A line of `alloy_json`, or a request with one record, includes the whole resource.
DECODED_BYTES = (200, 3000)


@dataclass(frozen=True)
class Load:
    """`rate` is in records per second over all pods. With 0, a pod sends again as soon as it has its response."""

    title: str
    pods: int = 200
    batch: int = 100
    rate: int = 20_000
    signal: str = "logs"
    line: str = "body"
    cores: int = 1
    is_sent_as_otlp: bool = False

    @property
    def flags(self) -> str:
        return f"--pods {self.pods} --signal {self.signal} --batch {self.batch} --compression gzip"


LOADS = {
    "pods": Load("200 pods, each with 100 logs a second"),
    "pods-small": Load("200 pods, each with 10 logs a second", batch=10, rate=2_000),
    "pods-json": Load("200 pods, each with 100 logs a second, `line: alloy_json`", line="alloy_json"),
    "pods-otlp": Load("200 pods, each with 100 logs a second, sent on as OTLP", is_sent_as_otlp=True),
    "pods-spans": Load("100 pods, 20,000 spans/s, 512 per request", pods=100, batch=512, signal="traces"),
    "pods-2000": Load("2,000 pods, each with 100 logs every 10 s", pods=2_000),
    "pods-2-cores": Load("200 pods, each with 100 logs a second, two cores (one shared with the load)", cores=2),
}
WAITING = Load("One sender that waits for each response, one log per request", pods=1, batch=1, rate=0)


class Api(Server):
    """A Kubernetes API server that knows the pods of a load."""

    def __init__(self, loadgen: Path, directory: Path, load: Load) -> None:
        port = free_port()
        flags = f"--listen=127.0.0.1:{port}", f"--sending-pods={load.pods}"
        super().__init__(loadgen, directory, "kube", *flags, name="kube", port=port)

    def is_ready(self) -> bool:
        return "ready" in self.stdout.read_text()


def chart_sections(load: Load, data: Path, grpc: str, api: Api, sink: Sink) -> Json:
    """Returns the settings that `helm template` gives the gateway, with local addresses and one destination."""
    retain = {"logs": "6h", "metrics": "90m", "profiles": "6h", "traces": "6h"}
    loki = {"url": sink.loki_url, "line": load.line}
    otlp = {"endpoint": f"http://{sink.otlp_http}", "protocol": "http", "signals": [load.signal]}
    is_for_loki = load.signal == "logs" and not load.is_sent_as_otlp
    return {
        "kubernetes": {"api": api.url()},
        "local_view": {},
        "receive": {"otlp": {"auth": "none", "grpc": grpc, "http": "off"}},
        "scrape": {"self": {}},
        "storage": {"path": data, "max": "9216MiB", "retain": retain},
        "send": {"loki": {"sink": loki}} if is_for_loki else {"otlp": {"sink": otlp}},
    }


def expect_pods_found(gateway: Server, requests: int) -> None:
    found = gateway.metric("bulkhead_receiver_pod_attributions_total", 'result="by_')
    expect_equal("requests that got the attributes of their pod", min(found, requests), requests)


def start(stage: Stage, load: Load) -> MemoryCgroup:
    # The usual limit of 1,024 open files is too low for the generator.
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    server: Server
    if stage.system.kind == "ours":
        api = stage.start(Api(stage.loadgen, stage.directory, load), LOAD_CORE).wait_ready()
        sections = chart_sections(load, stage.data, stage.grpc, api, stage.start_sink())
        sections["storage"] |= VARIANTS.get(stage.system.name, {})
        if stage.system.name == NO_WINDOW:
            sections["storage"]["commit_window"] = "0s"
        server = Gateway(stage.binary, stage.directory / "gateway", **sections)
    elif stage.system.kind == "rotel":
        arguments = rotel_arguments(stage.grpc, stage.start_sink())
        server = Server(stage.binary, stage.directory, *arguments, port=stage.grpc_port)
    else:
        receiver = {"otlp": {"protocols": {"grpc": {"endpoint": stage.grpc}}}}
        compression = "snappy" if stage.system.name == WITH_SNAPPY else "gzip"
        exporter = stage.start_sink_for_otelcol() | {"compression": compression}
        config = otelcol_config(stage.directory, receiver, exporter, signal=load.signal)
        server = Server(stage.binary, stage.directory, "--config", config, port=stage.grpc_port)
    cgroup = stage.enter_context(MemoryCgroup(stage.binary))
    stage.sut = stage.start(server, CORE_SETS[load.cores], *cgroup.wrapper()).wait_ready(30)
    return cgroup


def finish(stage: Stage, generator: Process, seconds: float) -> Row:
    summary = json.loads(generator.finish(seconds + 60))
    row = validate(stage, summary, stage.verify(generator, 15), decoded_bytes=DECODED_BYTES)
    expect_rate_reached(summary)
    if stage.system.kind == "ours":
        expect_pods_found(stage.sut, summary["calls_acked"])
    return row | {"acked_per_s": summary["acked_rate"]}


def measure(stage: Stage, settings: Namespace, load: Load) -> Row:
    cgroup = start(stage, load)
    idle_mib = memory(stage.sut)["VmRSS"]
    warm_up_s = max(settings.warmup, load.pods * load.batch / load.rate + TAIL_S)
    generator = stage.load(f"{load.flags} --rate {load.rate} --duration {warm_up_s + settings.window + TAIL_S}")
    time.sleep(warm_up_s)
    meter = Meter(stage.sut, stage.sink, generator)
    time.sleep(settings.window)
    row = meter.read() | {"working_set_mib": cgroup.working_set_mib(), "idle_mib": idle_mib}
    lag_s = warm_up_s + row["seconds"] - stage.arrived() / load.rate
    row |= finish(stage, generator, TAIL_S)
    cgroup.reclaim()
    row["reclaimed_mib"] = cgroup.working_set_mib()
    expect(settings.short or lag_s <= LAG_MAX_S, f"delivery was {lag_s:.1f} s behind")
    return row | {"load": load.title, "lag_s": lag_s, "cpu_s_per_m": row["cpu_s"] / row["seconds"] / load.rate * 1e6}


def measure_waiting(stage: Stage, settings: Namespace) -> Row:
    start(stage, WAITING)
    meter = Meter(stage.sut, stage.sink)
    generator = stage.load(f"{WAITING.flags} --saturate --duration {settings.window}")
    row = finish(stage, generator, settings.window) | meter.read()
    return row | {"cpu_s_per_m": row["cpu_s"] / row["acked"] * 1e6}
