"""The scenarios `syslog` and `push`: the cost of receiving syslog over TCP, and of receiving Loki pushes.

Every system parses what it receives, and forwards it in the format that suits it: the gateway as Loki pushes, the
OpenTelemetry Collector as OTLP, vlagent in the native format of VictoriaLogs, and rsyslog as syslog.
"""

import socket
import threading
from argparse import Namespace
from collections.abc import Callable
from pathlib import Path

from testkit.net import Json, free_port
from testkit.process import Server
from testkit.rsyslog import Rsyslog, statement

from .arrival import measure_arrival
from .lanes import POD_LINE_BYTES
from .prepared import Sender
from .stage import Row, Stage, System, installed, otelcol_config
from .text_backend import TextBackend
from .vlagent import VlagentBackend

# A slow system gets only the records that it accepts in this time, which keeps a round short.
SEND_SECONDS = 2
# The queue of rsyslog's ruleset. A disk-assisted queue uses its files only when it is nearly full.
RSYSLOG_QUEUES = {"rsyslog, disk queue": "Disk", "rsyslog, disk-assisted queue": "LinkedList"}


def receivers(bin_dir: Path) -> dict[str, list[System]]:
    """Returns the systems of each scenario."""
    both = [
        System("bulkhead", installed(bin_dir, "gateway"), "ours", "synced"),
        System("vlagent", installed(bin_dir, "BENCH_VLAGENT"), "vlagent", "in memory"),
    ]
    rsyslog = installed(bin_dir, "BENCH_RSYSLOG")
    syslog = [
        System("otelcol with syslog", installed(bin_dir, "BENCH_OTELCOL_SYSLOG"), "otelcol", "in memory"),
        System("rsyslog, disk queue", rsyslog, "rsyslog", "written, not synced"),
        System("rsyslog, disk-assisted queue", rsyslog, "rsyslog", "in memory"),
    ]
    return {"syslog": both + syslog, "push": both}


class TcpBackend(TextBackend):
    """Keeps what arrives on one TCP connection."""

    def __init__(self, stage: Stage) -> None:
        super().__init__()
        self.listener = stage.enter_context(socket.create_server(("127.0.0.1", 0)))
        self.listener.settimeout(60)
        threading.Thread(target=self.read, daemon=True).start()

    def read(self) -> None:
        connection, _ = self.listener.accept()
        with connection:
            rest = b""
            while block := connection.recv(1 << 20):
                # An ID must not be split between two blocks.
                lines, _, rest = (rest + block).rpartition(b"\n")
                self.add(lines)


def start_gateway(stage: Stage, receive: Json) -> None:
    sink = stage.start_sink()
    stage.start_sut(stage.gateway(receive=receive, send={"loki": {"sink": {"url": sink.loki_url}}}))


def start_otelcol(stage: Stage, port: int) -> None:
    syslog = {"tcp": {"listen_address": f"127.0.0.1:{port}"}, "protocol": "rfc5424", "enable_octet_counting": True}
    config = otelcol_config(stage.directory, {"syslog": syslog}, stage.start_sink_for_otelcol())
    stage.start_sut(Server(stage.binary, stage.directory, "--config", config, port=port))


def start_rsyslog(stage: Stage, port: int) -> TextBackend:
    backend = TcpBackend(stage)
    queue = {"queue.type": RSYSLOG_QUEUES[stage.system.name], "queue.filename": "queue", "queue.maxFileSize": "64m"}
    # By default, rsyslog drops messages if its queue stays full for 2 s.
    queue |= {"queue.timeoutEnqueue": "60000", "queue.dequeueBatchSize": "1024"}
    target = {"type": "omfwd", "target": "127.0.0.1", "port": backend.listener.getsockname()[1], "protocol": "tcp"}
    statements = [
        statement("module", {"load": "imptcp", "threads": 1}),
        statement("input", {"type": "imptcp", "address": "127.0.0.1", "port": port, "ruleset": "forward"}),
        statement("ruleset", {"name": "forward", **queue}),
        "{" + statement("action", target | {"template": "RSYSLOG_SyslogProtocol23Format"}) + "}",
    ]
    stage.start_sut(Rsyslog(stage.binary, stage.data, *statements, port=port))
    return backend


def start_vlagent(stage: Stage, port: int, *flags: str) -> TextBackend:
    backend = VlagentBackend(stage)
    stage.start_sut(Server(stage.binary, stage.directory, *backend.flags, *flags, port=port))
    return backend


def measure(stage: Stage, send: Callable[[], int], backend: TextBackend | None, mark: bytes) -> Row:
    """Without `backend`, the records go to the sink. `mark` is in each record at `backend`, if it has been parsed."""
    row = measure_arrival(stage, [stage.sut], send, backend.arrived if backend else stage.arrived)
    if backend:
        backend.verify(row["records"], mark)
    else:
        stage.verify_sink(row["records"], row["records"], row["records"] * POD_LINE_BYTES)
    return row


def syslog(stage: Stage, settings: Namespace, batches: list[bytes]) -> Row:
    port, backend, mark = free_port(), None, b""
    match stage.system.kind:
        case "ours":
            start_gateway(stage, {"syslog": {"load": {"tcp": f"127.0.0.1:{port}"}}})
        case "otelcol":
            start_otelcol(stage, port)
        case "rsyslog":
            backend, mark = start_rsyslog(stage, port), b" shop 4711 - - bh:"
        case _:
            flags = f"-syslog.listenAddr.tcp=127.0.0.1:{port}", "-httpListenAddr=127.0.0.1:0"
            backend, mark = start_vlagent(stage, port, *flags), b"facility_keyword"
    return measure(stage, lambda: Sender(batches, SEND_SECONDS).stream(port), backend, mark)


def push(stage: Stage, settings: Namespace, batches: list[bytes]) -> Row:
    port, backend, path = free_port(), None, "/loki/api/v1/push"
    if stage.system.kind == "ours":
        start_gateway(stage, {"loki": {"listen": f"127.0.0.1:{port}"}})
    else:
        # The gateway does not look for JSON in the lines either.
        backend = start_vlagent(stage, port, f"-httpListenAddr=127.0.0.1:{port}", "-loki.disableMessageParsing")
        path = f"/insert{path}"
    return measure(stage, lambda: Sender(batches, SEND_SECONDS).post(port, path), backend, b"user")
