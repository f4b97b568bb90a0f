"""The edge protocol: what a million log records cost from one gateway's disk to another's.

An edge takes the records while no core is there. Then the core starts, and CPU of both is counted until the edge has delivered the last
record: reading, QUIC with TLS on both sides, the core's log with its syncs, and nothing else; the core's own destination is a closed port.
Both share one core, so their sum is what the edge protocol costs.

Limitation: records leave a backlog in full batches; a quiet edge pays more for each.
"""

import json
import shutil
import time

from reading import cpu, machine_busy
from stage import LOAD_CORE, SUT_CORE, Invalid, free_port, http, spawn, stop, tail, wait_port

LIMIT_S = 60


class Link:
    """Two gateways in a folder, and the load that fills the first."""

    def __init__(self, gateway, loadgen, folder):
        self.gateway, self.loadgen, self.folder = gateway, loadgen, folder
        shutil.rmtree(folder, ignore_errors=True)
        folder.mkdir(parents=True)
        self.hop, self.grpc, self.closed_port = free_port(), free_port(), free_port()
        self.pages = {"edge": free_port(), "core": free_port()}
        self.processes = {}

    def __enter__(self):
        made = spawn(
            [self.loadgen, "certificates", self.folder / "tls", "edge", "core"], LOAD_CORE, self.folder / "tls.log"
        )
        if made.wait(10):
            raise Invalid(tail(self.folder / "tls.log"))
        return self

    def __exit__(self, *_):
        for process in self.processes.values():
            stop(process)
        for name in self.pages:
            shutil.rmtree(self.folder / name, ignore_errors=True)

    def start(self, name):
        tls = f"cert_file: {self.folder}/tls/{name}.pem, key_file: {self.folder}/tls/{name}.key"
        ca = f"{self.folder}/tls/ca.pem"
        parts = {
            "edge": f'receive: {{ otlp: {{ grpc: "127.0.0.1:{self.grpc}", http: off }} }}\n'
            f'send: {{ edge: {{ core: {{ endpoint: "127.0.0.1:{self.hop}", tls: {{ {tls}, ca_file: {ca} }} }} }} }}\n',
            "core": f'receive: {{ edge: {{ listen: "127.0.0.1:{self.hop}", tls: {{ {tls}, client_ca_file: {ca} }} }} }}\n'
            f'send: {{ loki: {{ closed_port: {{ url: "http://127.0.0.1:{self.closed_port}/loki/api/v1/push" }} }} }}\n',
        }
        config = self.folder / f"{name}.yaml"
        config.write_text(
            f"storage: {{ path: {self.folder}/{name}, max: 16GiB }}\n"
            f'http: {{ listen: "127.0.0.1:{self.pages[name]}", auth: none }}\n{parts[name]}'
        )
        log = self.folder / f"{name}.log"
        self.processes[name] = spawn([self.gateway, "run", "-c", config], SUT_CORE, log)
        wait_port(self.pages[name], self.processes[name], log)

    def ledger(self):
        rows = json.loads(http(self.pages["edge"], "/api/v1/status"))["destinations"]
        return next(row for row in rows if row["kind"] == "edge")

    def fill(self, records, batch):
        command = [
            self.loadgen,
            "run",
            "--endpoint",
            f"grpc://127.0.0.1:{self.grpc}",
            "--batch",
            batch,
            "--saturate",
            "--records",
            records,
            "--duration",
            LIMIT_S,
        ]
        if spawn(command, LOAD_CORE, self.folder / "load.log").wait(LIMIT_S + 30):
            raise Invalid(tail(self.folder / "load.log"))


def hop(gateway, loadgen, folder, records, batch):
    with Link(gateway, loadgen, folder) as link:
        link.start("edge")
        link.fill(records, batch)
        waiting = link.ledger()["waiting"]
        spent = lambda: {name: cpu(process.pid).ns for name, process in link.processes.items()}  # noqa: E731
        before, begun, busy = {**spent(), "core": 0}, time.monotonic(), machine_busy()
        link.start("core")
        while link.ledger()["waiting"]["records"]:
            if time.monotonic() - begun > LIMIT_S:
                raise Invalid(f"{link.ledger()} after {LIMIT_S} s")
            time.sleep(0.02)
        seconds, after = time.monotonic() - begun, spent()
        moved = waiting["records"]
        cost = {name: (after[name] - before[name]) / moved * 1e6 for name in after}
        others = machine_busy() - busy - sum(after[name] - before[name] for name in after)
        return {
            "records": moved,
            "seconds": seconds,
            "foreign_load": max(0, others) / seconds,
            "edge": cost["edge"],
            "core": cost["core"],
            "cpu_s_per_m": cost["edge"] + cost["core"],
            "bytes": waiting["bytes"],
            "batch": batch,
        }


def table(rows):
    if not rows:
        return []
    lines = [
        "",
        "## Edge -> core over QUIC, from disk to disk",
        "",
        "| records a request | CPU-s a million records | edge + core | records/s | bytes a record in the log |",
        "|---|---|---|---|---|",
    ]
    for r in rows:
        lines.append(
            f"| {r['batch']:,} | {r['cpu_s_per_m']:.3f} | {r['edge']:.3f} + {r['core']:.3f} | {r['records'] / r['seconds']:,.0f} |"
            f" {r['bytes'] / r['records']:.0f} |"
        )
    return lines
