"""The scenarios `kafka-*`: the loads of `pods` and `pods-spans` pass a writer, a topic with zstd, and a reader.

The system under test is either the writer or the reader. The other is a gateway, which shares the load's core with a
real Kafka. The reader sends uncompressed OTLP to the sink. A round is invalid if a record is lost or delivery falls
behind.
"""

import json
import time
from argparse import Namespace
from dataclasses import dataclass
from pathlib import Path

from brokers.broker import Broker, Collector
from testkit.checks import expect, wait_for
from testkit.net import Json
from testkit.process import Server
from testkit.programs import Gateway

from . import cluster_loads
from .cluster_loads import DECODED_BYTES, TAIL_S, Load
from .lanes import expect_rate_reached, validate
from .reading import Meter, memory
from .stage import LOAD_CORE, SUT_CORE, Row, Stage, System, installed

TOPIC, PARTITIONS = "telemetry", 3
# The Collector drops a batch that exceeds the limit of a message, so its batches must be this small.
BATCH_RECORDS = 1_024
# The writer and the reader each wait up to a second for a batch to fill.
LAG_MAX_S = 3


@dataclass(frozen=True)
class Work:
    load: Load
    is_reading: bool


WORKS = {
    f"kafka-{side}-{name}": Work(cluster_loads.LOADS[name], side == "read")
    for side in ("write", "read")
    for name in ("pods", "pods-spans")
}


def otelcol(bin_dir: Path) -> System:
    return System("otelcol, kafka", installed(bin_dir, "BENCH_OTELCOL_KAFKA"), "otelcol", "in memory")


def gateway_with(stage: Stage, load: Load, name: str, **sections: Json) -> Gateway:
    api = stage.start(cluster_loads.Api(stage.loadgen, stage.directory / name, load), LOAD_CORE).wait_ready()
    of_chart = cluster_loads.chart_sections(load, stage.data / name, stage.grpc, api, stage.sink)
    program = stage.binary if stage.system.kind == "ours" else stage.loadgen.with_name("gateway")
    return Gateway(program, stage.directory / name, **of_chart | sections)


def writer(stage: Stage, load: Load, broker: Broker, is_ours: bool) -> Server:
    if is_ours:
        to = broker.settings(signals=[load.signal], topics={load.signal: TOPIC}, compression="zstd")
        return gateway_with(stage, load, "writer", send={"kafka": {"topic": to}})

    exporter = {"brokers": [broker.address()], load.signal: {"topic": TOPIC}}
    exporter |= {"producer": {"compression": "zstd", "required_acks": -1}, "sending_queue": {"block_on_overflow": True}}
    config = {
        "receivers": {"otlp": {"protocols": {"grpc": {"endpoint": stage.grpc}}}},
        "processors": {"batch": {"send_batch_size": BATCH_RECORDS, "send_batch_max_size": BATCH_RECORDS}},
        "exporters": {"kafka": exporter},
    }
    return Collector(stage.binary, stage.directory, config, [load.signal])


def reader(stage: Stage, load: Load, broker: Broker, is_ours: bool) -> Server:
    sink = {"endpoint": f"http://{stage.sink.otlp_http}", "compression": "none"}
    if is_ours:
        receive = {"kafka": {"topic": broker.settings(topics={load.signal: [TOPIC]})}}
        send = {"otlp": {"sink": sink | {"protocol": "http", "signals": [load.signal]}}}
        return gateway_with(stage, load, "reader", receive=receive, send=send)

    receiver = {"brokers": [broker.address()], load.signal: {"topics": [TOPIC]}, "initial_offset": "earliest"}
    exporter = sink | {"sending_queue": {"block_on_overflow": True}}
    config = {"receivers": {"kafka": receiver}, "exporters": {"otlp_http": exporter}}
    return Collector(stage.binary, stage.directory, config, [load.signal])


def measure(stage: Stage, settings: Namespace, work: Work) -> Row:
    load, is_ours = work.load, stage.system.kind == "ours"
    broker = Broker(stage.data / "kafka", {"auto.create.topics.enable": "true", "num.partitions": PARTITIONS})
    stage.start(broker, LOAD_CORE).wait_ready()
    stage.start_sink()

    def start(server: Server, is_measured: bool) -> Server:
        return stage.start(server, SUT_CORE if is_measured else LOAD_CORE).wait_ready(30)

    def topic_files() -> list[Path]:
        return list(broker.directory.glob(f"data/{TOPIC}-*/*.log"))

    writing = start(writer(stage, load, broker, is_ours or work.is_reading), not work.is_reading)
    # The first messages create the topic, and make Java compile the broker.
    warm_up = stage.load(f"{load.flags} --rate {load.rate} --duration {settings.warmup}")
    earlier = json.loads(warm_up.finish(settings.warmup + 60))["acked"]
    wait_for("the topic", topic_files)
    reading = start(reader(stage, load, broker, is_ours or not work.is_reading), work.is_reading)
    stage.sut = reading if work.is_reading else writing
    wait_for("the first records", lambda: stage.arrived() >= earlier, interval=0.5)
    stage.sink.post("/reset")

    generator = stage.load(f"{load.flags} --rate {load.rate} --duration {settings.warmup + settings.window + TAIL_S}")
    time.sleep(settings.warmup)
    meter = Meter(stage.sut, stage.sink, generator, broker, writing if work.is_reading else reading)
    time.sleep(settings.window)
    row = meter.read() | memory(stage.sut)
    lag_s = settings.warmup + row["seconds"] - stage.arrived() / load.rate

    summary = json.loads(generator.finish(TAIL_S + 60))
    row |= validate(stage, summary, stage.verify(generator, 15), decoded_bytes=DECODED_BYTES)
    expect_rate_reached(summary)
    expect(settings.short or lag_s <= LAG_MAX_S, f"delivery was {lag_s:.1f} s behind")
    stored = sum(file.stat().st_size for file in topic_files()) / (earlier + summary["acked"])
    figures = {"cpu_s_per_m": row["cpu_s"] / row["seconds"] / load.rate * 1e6, "stored_per_record": stored}
    return row | figures | {"load": load.title, "side": "reading" if work.is_reading else "writing"}
