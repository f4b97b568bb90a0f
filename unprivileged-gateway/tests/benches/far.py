"""Compares the edge protocol over QUIC with OTLP/gRPC over TCP on a slow, lossy link. It needs root.

The edge and the core run in their own network namespaces, and `loadgen emulate-link` forwards the packets between them.
The edge receives log records faster than the link can carry them, and 50 spans per second. The results are the
throughput of the logs and two latencies of the spans: until they are in the core's WAL, and until the core has
delivered them, which adds its batching delay of up to 200 ms. With `--beside`, a TCP transfer with CUBIC competes for
the link. Packet loss is random, with one seed per round.
"""

import json
import os
import statistics
import sys
import time
from argparse import Namespace
from collections.abc import Iterable

from testkit.checks import expect, wait_for
from testkit.net import Json
from testkit.process import Process, Server, output, run
from testkit.programs import Sink

from .lanes import mutual_tls
from .stage import LOAD_CORE, SUT_CORE, Row, Stage

ADDRESSES = {"edge": "10.77.1.1", "core": "10.77.1.2"}
CORE = ADDRESSES["core"]
# A server's loopback address can only be reached from inside its namespace.
FETCH = "import sys, urllib.request as r; sys.stdout.buffer.write(r.urlopen(sys.argv[1], timeout=10).read())"
# These are the two ends of the competing transfer. The receiver keeps the number of bytes in its standard output.
RECEIVER = f"""import os, socket
listener, total = socket.create_server(("{CORE}", 5001)), 0
print(total, flush=True)
connection = listener.accept()[0]
while data := connection.recv(1 << 16):
    total += len(data)
    os.pwrite(1, b"%20d" % total, 0)
"""
SENDER = f"""import socket
connection = socket.create_connection(("{CORE}", 5001))
while True:
    connection.sendall(bytes(1 << 16))
"""


def namespace(role: str) -> str:
    return f"bench{os.getpid()}{role}"


def inside(role: str) -> list[str]:
    return ["ip", "netns", "exec", namespace(role)]


def ip(role: str, command: str) -> None:
    output("ip", "-n", namespace(role), *command.split())


def get(role: str, server: Server, path: str) -> Json:
    result = run(*inside(role), sys.executable, "-c", FETCH, server.expect_running().url(path))
    if result.returncode:
        raise OSError(result.stderr[-200:])
    return json.loads(result.stdout)


def create_network(stage: Stage, tcp_controller: str) -> None:
    """Creates the namespaces of the edge and the core, and connects both to a third for the link emulation."""
    for role in ("link", *ADDRESSES):
        output("ip", "netns", "add", namespace(role))
        stage.callback(run, "ip", "netns", "del", namespace(role))
        ip(role, "link set lo up")
        # Otherwise IPv6's control traffic would use the link too.
        run(*inside(role), "sh", "-c", "echo 1 > /proc/sys/net/ipv6/conf/all/disable_ipv6")
    for role, address in ADDRESSES.items():
        ip(role, f"link add name wan type veth peer name {role} netns {namespace('link')}")
        ip(role, f"addr add {address}/24 dev wan")
        # The link emulation requires one packet per frame.
        ip(role, "link set dev wan gso_max_segs 1 up")
        ip("link", f"link set dev {role} up")
        ip(role, f"route replace 10.77.1.0/24 dev wan congctl {tcp_controller}")


def latencies_ms(requests: Iterable[tuple[float, Json]], since_ms: float) -> list[float]:
    """Returns the percentiles of the time from a span's start to the arrival of its request."""
    latencies = [
        arrival_ms - start_ms
        for arrival_ms, request in requests
        for resource in request["resourceSpans"]
        for scope in resource["scopeSpans"]
        for span in scope["spans"]
        if (start_ms := int(span["startTimeUnixNano"]) / 1e6) >= since_ms
    ]
    expect(len(latencies) >= 10, f"only {len(latencies)} spans arrived")
    return statistics.quantiles(latencies, n=100)


def far(stage: Stage, settings: Namespace, kind: str, controller: str, seed: int) -> Row:
    create_network(stage, "cubic" if settings.beside else controller)
    conditions = f"--delay-ms {settings.rtt / 2} --loss {settings.loss} --rate-mbit {settings.rate}"
    flags = f"emulate-link edge core {conditions} --queue-ms {settings.rtt} --seed {seed}".split()
    link = stage.start(Process(stage.loadgen, stage.directory, *flags, name="link"), LOAD_CORE, *inside("link"))
    log_sink = stage.start(Sink(stage.loadgen, stage.directory), LOAD_CORE, *inside("core"))
    # The spans have their own sink, because the logs would displace them from the kept records.
    span_sink = stage.start(
        Sink(stage.loadgen, stage.directory, "--keep=100000", name="spans"), LOAD_CORE, *inside("core")
    )
    edge_tls, core_tls = mutual_tls(stage)
    sending = {"signals": ["logs", "traces"], "tls": edge_tls}
    if kind == "hop":
        send = {"edge": {"far": {"endpoint": f"{CORE}:4319", "congestion": controller, **sending}}}
        receive = {"edge": {"listen": f"{CORE}:4319", "tls": core_tls}}
    else:
        otlp = {"endpoint": f"https://{CORE}:4317", "protocol": "grpc", "compression": "gzip"}
        send = {"otlp": {"far": otlp | sending}}
        receive = {"otlp": {"grpc": f"{CORE}:4317", "http": "off", "auth": "mtls", "tls": core_tls}}
    spans = {"endpoint": span_sink.otlp_grpc, "signals": ["traces"], "tls": "off", "compression": "none"}
    sinks = {"loki": {"sink": {"url": log_sink.loki_url}}, "otlp": {"sink": spans}}
    core, edge = stage.gateway("core", "4GiB", receive=receive, send=sinks), stage.gateway("edge", "4GiB", send=send)
    for role, gateway in (("core", core), ("edge", edge)):
        stage.start(gateway, SUT_CORE, *inside(role))
        wait_for(f"the {role} to be ready", lambda: get(role, gateway, "/api/v1/status"), 20)
    link.expect_running()
    for load in (f"--batch 100 --rate {settings.fill}", "--signal traces --batch 1 --rate 50 --connections 1"):
        stage.load(f"{load} --duration {settings.settle + settings.window}", *inside("edge"))
    receiver = Process(sys.executable, stage.directory, "-c", RECEIVER, name="receiver")
    if settings.beside:
        stage.start(receiver, LOAD_CORE, *inside("core"))
        wait_for("the competing transfer's receiver", receiver.stdout.read_text)
        stage.start(Process(sys.executable, stage.directory, "-c", SENDER, name="sender"), LOAD_CORE, *inside("edge"))

    def counters() -> tuple[float, int, int]:
        records = get("core", log_sink, "/report")["doors"].get("loki", {}).get("records", 0)
        return time.monotonic(), records, int(receiver.stdout.read_text()) if settings.beside else 0

    # The congestion controllers settle during the first sleep, and the second is the measurement window.
    time.sleep(settings.settle)
    before, since_ms = counters(), time.time() * 1e3
    time.sleep(settings.window)
    seconds, records, competing_bytes = (now - then for now, then in zip(counters(), before))
    backlog = sum(row["waiting"]["records"] for row in get("edge", edge, "/api/v1/status")["destinations"])
    recent = get("core", span_sink, "/recent")
    delivered = latencies_ms(((entry["at_ms"], entry["request"]) for entry in recent), since_ms)
    for process in (edge, core, link):
        process.stop()
    # The WAL deletes only whole segments, so it still has all spans.
    exported = output(core.program, "wal", "-c", core.write_config(), "export", "--signal", "traces").splitlines()
    frames = map(json.loads, exported)
    stored = latencies_ms(((int(one["appended_at"]) / 1e6, one["payload"]["value"]) for one in frames), since_ms)
    return {
        "kind": kind,
        "controller": controller,
        # Without a backlog the generator was the limit, so the link could carry more.
        "is_lower_bound": backlog < settings.fill / 10,
        "records_per_s": records / seconds,
        "competing_mbit": competing_bytes * 8e-6 / seconds,
        "stored_p50_ms": stored[49],
        "stored_p99_ms": stored[98],
        "delivered_p50_ms": delivered[49],
        "delivered_p99_ms": delivered[98],
        "link": json.loads(link.finish(1)),
    }
