"""A long and bad link between two gateways: the edge protocol over QUIC beside OTLP gRPC over TCP, both with the same congestion controller.

Edge and core live in network namespaces of their own; `loadgen emulate-link` carries the frames between them, late and with losses. The edge's log
fills with log records faster than the link takes them, and a few spans a second travel beside them: how many records get through, and how
long do the spans take, whose signal is not the one that recovers? Needs root.

With `--beside` a competing transfer uses the same link (TCP with CUBIC, as fast as it can): what does the edge protocol leave it?

Two times are taken of each span: until the core has it in its log, which is the edge protocol, and until the core has passed it on, which adds the
core's own linger time (200 ms at most) and is the same for both.

Limitation: one seed a round, and losses are random; more rounds give a better estimate.
"""

import contextlib
import json
import os
import shutil
import statistics
import subprocess
import sys
import time

from stage import LOAD_CORE, SUT_CORE, Invalid, spawn, stop, tail

EDGE, CORE = "10.77.1.1", "10.77.1.2"
HOP, GRPC, PAGE, LOKI, TEMPO, CONTROL, SPANS, OTHERS = 4319, 4317, 12345, 3100, 4417, 9009, 9010, 5001
# Queried from inside the namespace, whose loopback nothing else reaches.
QUERY = "import sys, urllib.request as r; sys.stdout.buffer.write(r.urlopen(sys.argv[1], timeout=10).read())"

# A competing transfer, from both its ends; what has arrived is in a file.
TAKE = """import os, socket, sys
taker, total = socket.create_server((sys.argv[1], int(sys.argv[2]))).accept()[0], 0
while piece := taker.recv(1 << 16):
    total += len(piece)
    os.pwrite(1, b"%20d" % total, 0)
"""
GIVE = """import socket, sys
giver = socket.create_connection((sys.argv[1], int(sys.argv[2])))
while True:
    giver.sendall(bytes(1 << 16))
"""


def ip(*words):
    output = subprocess.run(["ip", *map(str, words)], capture_output=True, text=True)
    if output.returncode:
        raise Invalid(f"ip {' '.join(map(str, words))}: {output.stderr.strip()}")


class Network:
    """Network namespaces for the edge and the core, linked through a third that runs the link emulation."""

    def __init__(self, folder, loadgen):
        self.namespaces = {name: f"bench{os.getpid()}{name}" for name in ("edge", "core", "link")}
        self.folder, self.loadgen, self.emulator = folder, loadgen, None

    def __enter__(self):
        try:
            for netns_name in self.namespaces.values():
                ip("netns", "add", netns_name)
                ip("-n", netns_name, "link", "set", "lo", "up")
            for name in self.namespaces:
                # IPv6's own traffic would be forwarded, too.
                self.run(name, ["sh", "-c", "echo 1 > /proc/sys/net/ipv6/conf/all/disable_ipv6"])
            for name, address in (("edge", EDGE), ("core", CORE)):
                netns_name = self.namespaces[name]
                ip(
                    "link",
                    "add",
                    "name",
                    "way",
                    "netns",
                    netns_name,
                    "type",
                    "veth",
                    "peer",
                    "name",
                    name,
                    "netns",
                    self.namespaces["link"],
                )
                ip("-n", netns_name, "addr", "add", f"{address}/24", "dev", "way")
                # One packet a frame: the link emulation takes no others.
                ip("-n", netns_name, "link", "set", "dev", "way", "gso_max_segs", 1)
                ip("-n", netns_name, "link", "set", "dev", "way", "up")
                ip("-n", self.namespaces["link"], "link", "set", "dev", name, "up")
            return self
        except BaseException:
            self.__exit__()
            raise

    def __exit__(self, *_):
        stop(self.emulator)
        for netns_name in self.namespaces.values():
            subprocess.run(["ip", "netns", "del", netns_name], capture_output=True)

    def inside(self, role, command):
        return ["ip", "netns", "exec", self.namespaces[role], *map(str, command)]

    def run(self, role, command):
        return subprocess.run(self.inside(role, command), capture_output=True)

    def query(self, role, port, path):
        output = self.run(role, [sys.executable, "-c", QUERY, f"http://127.0.0.1:{port}{path}"])
        if output.returncode:
            raise OSError(output.stderr.decode(errors="replace")[-200:])
        return json.loads(output.stdout)

    def controller(self, name):
        """Of all TCP between the two; QUIC's is part of the edge's configuration."""
        for role in ("edge", "core"):
            ip("-n", self.namespaces[role], "route", "replace", "10.77.1.0/24", "dev", "way", "congctl", name)

    def conditions(self, *words):
        stop(self.emulator)
        log = self.folder / "link.log"
        self.emulator = spawn(
            self.inside("link", [self.loadgen, "emulate-link", "edge", "core", *words]), LOAD_CORE, log
        )
        time.sleep(0.2)
        if self.emulator.poll() is not None:
            raise Invalid(tail(log))

    def stop_emulation(self):
        """Ends the link emulation and returns its report."""
        stop(self.emulator)
        log = (self.folder / "link.log").read_text()
        self.emulator = None
        try:
            return json.loads(log[log.rindex('{\n  "back"') :])
        except ValueError:
            raise Invalid(f"the link emulation reported: {log[-300:]}") from None


def configure(folder, kind, controller):
    tls = "cert_file: {0}/tls/{1}.pem, key_file: {0}/tls/{1}.key".format
    ca = f"{folder}/tls/ca.pem"
    if kind == "hop":
        send = (
            f'edge: {{ far: {{ endpoint: "{CORE}:{HOP}", signals: [ logs, traces ], congestion: {controller}, '
            f"tls: {{ {tls(folder, 'edge')}, ca_file: {ca}, server_name: core }} }} }}"
        )
        receive = f'edge: {{ listen: "{CORE}:{HOP}", tls: {{ {tls(folder, "core")}, client_ca_file: {ca} }} }}'
    else:
        send = (
            f'otlp: {{ far: {{ endpoint: "https://{CORE}:{GRPC}", signals: [ logs, traces ], protocol: grpc, compression: gzip, '
            f"tls: {{ {tls(folder, 'edge')}, ca_file: {ca}, server_name: core }} }} }}"
        )
        receive = f'otlp: {{ grpc: "{CORE}:{GRPC}", http: off, auth: mtls, tls: {{ {tls(folder, "core")}, client_ca_file: {ca} }} }}'
    common = 'http: {{ listen: "127.0.0.1:%d", auth: none }}\nstorage: {{ path: {}/{}, max: 4GiB }}\n' % PAGE
    (folder / "edge.yaml").write_text(
        common.format(folder, "edge-data")
        + f'receive: {{ otlp: {{ grpc: "127.0.0.1:{GRPC}", http: off }} }}\nsend: {{ {send} }}\n'
    )
    (folder / "core.yaml").write_text(
        common.format(folder, "core-data") + f"receive: {{ {receive} }}\n"
        f'send: {{ loki: {{ sink: {{ url: "http://127.0.0.1:{LOKI}/loki/api/v1/push" }} }}, '
        f'otlp: {{ sink: {{ endpoint: "127.0.0.1:{TEMPO}", signals: [ traces ], tls: off, compression: none }} }} }}\n'
    )


def ready(network, role, process, log, limit=20):
    end = time.monotonic() + limit
    while time.monotonic() < end:
        if process.poll() is not None:
            raise Invalid(f"{role} ended with {process.returncode}: {tail(log)}")
        with contextlib.suppress(OSError):
            network.query(role, PAGE, "/api/v1/status")
            return
        time.sleep(0.1)
    raise Invalid(f"{role} is not ready: {tail(log)}")


def far(gateway, loadgen, folder, kind, controller, s, seed):
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir(parents=True)
    made = spawn([loadgen, "certificates", folder / "tls", "edge", "core"], LOAD_CORE, folder / "tls.log")
    if made.wait(10):
        raise Invalid(tail(folder / "tls.log"))
    configure(folder, kind, controller)
    started = []

    def start(role, core, name, *command):
        started.append(spawn(network.inside(role, command), core, folder / f"{name}.log"))
        return started[-1]

    with Network(folder, loadgen) as network:
        try:
            network.controller("cubic" if s.beside else controller)
            network.conditions(
                "--delay-ms", s.rtt / 2, "--loss", s.loss, "--rate-mbit", s.rate, "--queue-ms", s.rtt, "--seed", seed
            )
            unlimited = ["--settings", '{"accept_all":true}']
            start(
                "core",
                LOAD_CORE,
                "sink",
                loadgen,
                "sink",
                "--loki",
                f"127.0.0.1:{LOKI}",
                "--control",
                f"127.0.0.1:{CONTROL}",
                *unlimited,
            )
            # Separately: what is kept of spans would be pushed out by the logs.
            start(
                "core",
                LOAD_CORE,
                "spans-sink",
                loadgen,
                "sink",
                "--otlp-grpc",
                f"127.0.0.1:{TEMPO}",
                "--control",
                f"127.0.0.1:{SPANS}",
                "--keep",
                100_000,
                *unlimited,
            )
            for role in ("core", "edge"):
                ready(
                    network,
                    role,
                    start(role, SUT_CORE, role, gateway, "run", "-c", folder / f"{role}.yaml"),
                    folder / f"{role}.log",
                )
            send = [loadgen, "run", "--endpoint", f"grpc://127.0.0.1:{GRPC}", "--duration", s.settle + s.window]
            start("edge", LOAD_CORE, "logs", *send, "--batch", 100, "--rate", s.fill, "--first-sender", 100)
            start(
                "edge",
                LOAD_CORE,
                "spans",
                *send,
                "--signal",
                "traces",
                "--batch",
                1,
                "--rate",
                50,
                "--connections",
                1,
                "--first-sender",
                200,
            )
            if s.beside:
                start("core", LOAD_CORE, "taken", sys.executable, "-c", TAKE, CORE, OTHERS)
                time.sleep(0.5)
                start("edge", LOAD_CORE, "given", sys.executable, "-c", GIVE, CORE, OTHERS)
            taken = lambda: int((folder / "taken.log").read_text()[-20:] or 0) if s.beside else 0  # noqa: E731
            time.sleep(s.settle)
            count = lambda: network.query("core", CONTROL, "/report")["doors"].get("loki", {}).get("records", 0)  # noqa: E731
            begun, before, since_ms, others = time.monotonic(), count(), time.time() * 1e3, taken()
            time.sleep(s.window)
            rate, others, seconds = count() - before, taken() - others, time.monotonic() - begun
            waits = [
                d["waiting"]["records"]
                for d in network.query("edge", PAGE, "/api/v1/status")["destinations"]
                if d["name"] == "far"
            ]
            # Nothing piles up: the generator was the limit, and the link takes more than this.
            took_all = sum(waits) < s.fill / 10
            passed_on = delays_of(network.query("core", SPANS, "/recent?limit=100000"), since_ms)
        finally:
            for process in reversed(started):
                stop(process)
            conditions = network.stop_emulation()
    delays = delays_of(logged(gateway, folder), since_ms)
    for name in ("edge-data", "core-data"):
        shutil.rmtree(folder / name, ignore_errors=True)
    if min(len(delays), len(passed_on)) < 10:
        raise Invalid(f"only {len(delays)} spans arrived, and {len(passed_on)} were passed on")
    cut, later = (statistics.quantiles(waits, n=100) for waits in (delays, passed_on))
    return {
        "kind": kind,
        "controller": controller,
        "took_all": took_all,
        "records_per_s": rate / seconds,
        "others_mbit": others * 8e-6 / seconds,
        "spans": len(delays),
        "span_p50_ms": cut[49],
        "span_p99_ms": cut[98],
        "passed_on_p50_ms": later[49],
        "passed_on_p99_ms": later[98],
        "weather": conditions,
    }


def logged(gateway, folder):
    """What the core's log holds of spans, each with the time at which it was written there. It deletes by whole segments: all are left."""
    output = subprocess.run(
        [gateway, "wal", "-c", folder / "core.yaml", "export", "--signal", "traces"], capture_output=True, text=True
    )
    if output.returncode:
        raise Invalid(f"the core's log: {output.stderr[-300:]}")
    for line in map(json.loads, output.stdout.splitlines()):
        yield {"lane": "otlp_traces", "at_ms": int(line["appended_at"]) / 1e6, "request": line["payload"]["value"]}


def delays_of(kept, since_ms):
    """From the time written in each span to its arrival. Unit: milliseconds."""
    spans = [
        (entry["at_ms"], int(span["startTimeUnixNano"]) / 1e6)
        for entry in kept
        if entry["lane"] == "otlp_traces"
        for resource in entry["request"]["resourceSpans"]
        for scope in resource["scopeSpans"]
        for span in scope["spans"]
    ]
    return [at - begun for at, begun in spans if begun >= since_ms]


def table(rows, s):
    if not rows:
        return []
    lines = [
        "",
        f"## Edge -> core with {s.rtt:g} ms there and back, {s.loss:.1%} of all packets lost, {s.rate:g} Mbit/s",
        "",
        "| | controller | log records/s | of TCP | a span is in the core's log after, p50 / p99 ms | of TCP | and passed on after | of TCP |",
        "|---|---|---|---|---|---|---|---|",
    ]
    mid = lambda kind, controller, key: statistics.median(
        r[key] for r in rows if (r["kind"], r["controller"]) == (kind, controller)
    )  # noqa: E731
    for kind, controller in sorted({(r["kind"], r["controller"]) for r in rows}, key=lambda pair: pair[::-1]):
        value = lambda key, kind=kind: mid(kind, controller, key)  # noqa: B023, E731
        has_both = any((r["kind"], r["controller"]) == ("otlp", controller) for r in rows)
        ratio = lambda key: f"{value(key) / mid('otlp', controller, key):.2f}x" if has_both else ""  # noqa: B023, E731
        more = (
            "at least "
            if any(r["took_all"] for r in rows if (r["kind"], r["controller"]) == (kind, controller))
            else ""
        )
        name = "hop over QUIC" if kind == "hop" else "OTLP gRPC over TCP"
        lines.append(
            f"| {name} | {controller} | {more}{value('records_per_s'):,.0f} | {ratio('records_per_s')} |"
            f" {value('span_p50_ms'):.0f} / {value('span_p99_ms'):.0f} | {ratio('span_p99_ms')} |"
            f" {value('passed_on_p50_ms'):.0f} / {value('passed_on_p99_ms'):.0f} | {ratio('passed_on_p99_ms')} |"
        )
    if s.beside:
        left = [f"{r['others_mbit']:.1f} ({r['kind']}, {r['controller']})" for r in rows]
        lines += ["", f"A competing transfer beside them got, Mbit/s: {', '.join(left)}."]
    ways = [way for r in rows for way in r["weather"].values()]
    lines += [
        "",
        f"The link emulation could carry {min(way['ceiling'] for way in ways):,} packets a second each way and was at most"
        f" {max(way['late_p99_us'] for way in ways) / 1e3:.1f} ms late for 99 of 100.",
    ]
    return lines
