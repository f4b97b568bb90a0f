"""Sends syslog to `receive.syslog` with `logger` and with rsyslog.

Both programs use only the scenario's own sockets and files. `logger` has no TLS, so it reaches that listener through
rsyslog, as it does on a real host.
"""

import signal
import socket
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from itertools import count, product
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Self

from testkit.backend import Backend, Entry
from testkit.checks import Failed, expect, expect_equal, wait_for
from testkit.net import Json, free_port
from testkit.process import Server, certificate, output
from testkit.programs import Gateway
from testkit.rsyslog import Rsyslog, statement

from .records import SECOND, now
from .stage import Trial, scenario, tool

MICROSECOND = 1000
# RFC 3164 has no zone. The gateway is told the senders' zone, which has no daylight saving time, and runs in another.
ZONE = "Asia/Kolkata"
APP, PROCESS_ID, FACILITY = "shop", "4711", "local3"
FIELD_LABELS = {"host": "hostname", "app": "app_name", "pid": "proc_id", "facility": "facility", "severity": "severity"}
# For each priority of `logger`, these are the field `severity`, the level, and a text that could mislead a parser.
MESSAGES = {
    "emerg": ("emergency", "fatal", "the shop is closed"),
    "alert": ("alert", "fatal", "17 orders wait: [cart] [stock]"),
    "crit": ("critical", "critical", "<13>1 is not a second header"),
    "err": ("error", "error", 'Größe "XL" kostet 20 € \\ 支払い'),
    "warning": ("warning", "warn", '{"level":"error","order":17}'),
    "notice": ("notice", "info", "[order@1 id=17] is not structured data"),
    "info": ("informational", "info", "error: the priority decides,  not the text"),
    "debug": ("debug", "debug", "long " + "0123456789" * 80),
}
# rsyslog's built-in templates for forwarding, and the resolution of their times.
TEMPLATES = {
    "rfc3164": ("RSYSLOG_TraditionalForwardFormat", SECOND),
    "rfc3164-iso-time": ("RSYSLOG_ForwardFormat", MICROSECOND),
    "rfc5424": ("RSYSLOG_SyslogProtocol23Format", MICROSECOND),
}
FRAMINGS = ("newline", "octet-counted")
# The kill scenario sends this many messages every 10 ms.
BURST = 20


@dataclass
class Route:
    """One way of sending, with a listener of its own. `name` is also the label `job`."""

    transport: str
    format: str
    framing: str

    def __post_init__(self) -> None:
        self.name, self.port = f"{self.transport}-{self.format}-{self.framing}", free_port()

    def listener(self, certificates: Path) -> Json:
        keys: Json = {"udp" if self.transport == "udp" else "tcp": f"127.0.0.1:{self.port}", "time_zone": ZONE}
        if self.transport == "tls":
            files = {"cert_file": "gateway.pem", "key_file": "gateway.key", "client_ca_file": "ca.pem"}
            keys |= {"tls": {key: certificates / name for key, name in files.items()}, "auth": "mtls"}
        return keys | {"labels": {"job": self.name}, "field_labels": FIELD_LABELS}

    def action(self) -> str:
        """Returns the statement with which rsyslog forwards, from a queue in memory and with unlimited retries."""
        target = {"type": "omfwd", "target": "127.0.0.1", "port": self.port, "template": TEMPLATES[self.format][0]}
        target |= {"queue.type": "LinkedList", "queue.size": 100_000}
        target |= {"action.resumeRetryCount": -1, "action.resumeInterval": 1}
        if self.transport != "udp":
            target |= {"protocol": "tcp", "TCP_Framing": self.framing.replace("newline", "traditional")}
        if self.transport == "tls":
            target |= {"StreamDriver": "ossl", "StreamDriverMode": 1, "StreamDriverAuthMode": "x509/name"}
            target |= {"StreamDriverPermittedPeers": "gateway"}
        return statement("action", target)


def routes(formats: list[str], *streams: str) -> list[Route]:
    datagrams = [Route("udp", format, "datagram") for format in formats]
    return datagrams + [Route(*choice) for choice in product(streams, formats, FRAMINGS)]


def start_gateway(trial: Trial, receiver: Backend, routes: list[Route], **keys: Json) -> Gateway:
    listeners = {route.name: route.listener(trial.directory) | keys for route in routes}
    return trial.gateway(receiver.send, receive={"syslog": listeners})


def start_rsyslog(trial: Trial, routes: list[Route], *statements: str) -> Path:
    """Returns the socket on which rsyslog receives local messages."""
    # The path of a socket is limited to 107 bytes, which the scenario's directory can exceed.
    local = Path(trial.cleanup.enter_context(TemporaryDirectory())) / "log"
    inputs = [
        statement("module", {"load": "imuxsock", "SysSock.Use": "off"}),
        statement("input", {"type": "imuxsock", "Socket": local, "Ruleset": "forward"}),
    ]
    ruleset = ['ruleset(name="forward") {', *(route.action() for route in routes), "}"]
    rsyslog = trial.keep(Rsyslog(trial.program.path, trial.directory / "rsyslog", *statements, *inputs, *ruleset))
    rsyslog.start("env", f"TZ={ZONE}")
    wait_for("rsyslog's socket", lambda: rsyslog.expect_running() and local.exists(), interval=0.01)
    return local


@contextmanager
def paused(gateway: Gateway) -> Iterator[None]:
    """Keeps the gateway from reading, so that the time of receipt is later than every time of sending."""
    gateway.child.send_signal(signal.SIGSTOP)
    try:
        yield
    finally:
        gateway.child.send_signal(signal.SIGCONT)


def log_messages(*flags: object) -> dict[str, range]:
    """Runs `logger` for each priority, and returns the times at which it may have sent each message."""
    times = {}
    for priority, (*_, text) in MESSAGES.items():
        started = now()
        header = ["--priority", f"{FACILITY}.{priority}", "--tag", APP, f"--id={PROCESS_ID}"]
        output("env", f"TZ={ZONE}", tool("logger"), *flags, *header, "--", text)
        times[priority] = range(started, now())
    return times


def differences(route: Route, entries: list[Entry], times: dict[str, range]) -> Iterator[str]:
    if len(entries) != len(MESSAGES):
        yield f"{len(entries)} entries for {len(MESSAGES)} messages"
    resolution, host = TEMPLATES[route.format][1], socket.gethostname().partition(".")[0]
    by_severity = {entry.labels.get("severity"): entry for entry in entries}
    for priority, (severity, level, text) in MESSAGES.items():
        if not (entry := by_severity.get(severity)):
            yield f"no entry has the severity {severity}"
            continue
        labels = {"job": route.name, "host": host, "app": APP, "pid": PROCESS_ID, "facility": FACILITY}
        # Depending on the format, a sender omits the domain of the host.
        found = entry.labels | {"host": entry.labels.get("host", "").partition(".")[0]}
        if found != labels | {"severity": severity}:
            yield f"{priority} has the labels {entry.labels}"
        if entry.text != text:
            yield f"{priority} has the text {entry.text[:70]!r}"
        if entry.metadata.get("detected_level") != level:
            yield f"{priority} has the metadata {entry.metadata}, not the level {level}"
        if not times[priority].start // resolution * resolution <= entry.time <= times[priority].stop:
            yield f"{priority} has the time {entry.time}, not one in {times[priority]}"


def verify(trial: Trial, receiver: Backend, sent: list[tuple[Route, dict[str, range]]]) -> None:
    # After a timeout, the differences show what is missing.
    with suppress(Failed):
        wait_for("all messages", lambda: len(receiver.entries) >= len(sent) * len(MESSAGES), 40)
    found = [f"{one.name}: {text}" for one, at in sent for text in differences(one, receiver.of_job(one.name), at)]
    expect(not found, "\n    ".join([f"{len(found)} differences", *found]))
    print(f"{len(receiver.entries)} messages in {len(sent)} ways had their text, time, level and labels")


@scenario("python", short=True)
def test_syslog_from_logger(trial: Trial) -> None:
    receiver, ways = trial.recorder(), routes(["rfc3164", "rfc5424"], "tcp")
    sent = []
    with paused(start_gateway(trial, receiver, ways)):
        for route in ways:
            flags = ["--server", "127.0.0.1", "--port", route.port, f"--{route.transport}", f"--{route.format}"]
            sent.append((route, log_messages(*flags, *["--octet-count"] * (route.framing == "octet-counted"))))
    verify(trial, receiver, sent)


def certificates_of_rsyslog(trial: Trial) -> str:
    """Makes the certificates of both sides, and returns the statement that gives rsyslog its own."""
    tool("openssl")
    trial.directory.mkdir()
    ca = certificate(trial.directory, "ca")
    _, client = (certificate(trial.directory, name, "ca") for name in ("gateway", "rsyslog"))
    files = {"CAFile": ca, "CertFile": client, "KeyFile": client.with_suffix(".key")}
    return statement("global", {f"DefaultNetstreamDriver{key}": path for key, path in files.items()})


@scenario("rsyslog", short=True)
def test_syslog_from_rsyslog(trial: Trial) -> None:
    receiver, ways = trial.recorder(), routes(list(TEMPLATES), "tcp", "tls")
    tls = certificates_of_rsyslog(trial)
    gateway, local = start_gateway(trial, receiver, ways), start_rsyslog(trial, ways, tls)
    with paused(gateway):
        times = log_messages("--socket", local, "--socket-errors=on")
    verify(trial, receiver, [(route, times) for route in ways])


@scenario("rsyslog")
def test_syslog_behind_haproxy(trial: Trial) -> None:
    """HAProxy connects from 127.0.0.2, so the sender's address can only come from its header."""
    receiver, ways = (
        trial.recorder(),
        [Route(one, "rfc5424", framing) for one in ("tcp", "tls") for framing in FRAMINGS],
    )
    program, tls = tool("haproxy"), certificates_of_rsyslog(trial)
    start_gateway(trial, receiver, ways, proxy_protocol_from=["127.0.0.2"])
    sections = ["defaults\n  mode tcp\n  timeout connect 10s\n  timeout client 1m\n  timeout server 1m"]
    for route, version in zip(ways, ["send-proxy", "send-proxy-v2"] * 2, strict=True):
        target, route.port = f"127.0.0.1:{route.port} source 127.0.0.2 {version}", free_port()
        sections.append(f"listen {route.name}\n  bind 127.0.0.1:{route.port}\n  server gateway {target}")
    balancer = trial.keep(Server(program, trial.directory / "haproxy", "-f", "haproxy.cfg", port=ways[-1].port))
    (balancer.directory / "haproxy.cfg").write_text("\n".join(sections) + "\n")
    balancer.start().wait_ready()
    times = log_messages("--socket", start_rsyslog(trial, ways, tls), "--socket-errors=on")
    verify(trial, receiver, [(route, times) for route in ways])
    expect_equal("the senders", {entry.metadata["sender_address"] for entry in receiver.entries}, {"127.0.0.1"})


def numbered(number: int) -> str:
    return f"order {number} was saved, and this is the end of its message"


class SteadySender(threading.Thread):
    """Writes numbered messages to rsyslog's socket until its `with` block is left."""

    def __init__(self, local: Path) -> None:
        super().__init__()
        self.local, self.count, self.finished = local, 0, threading.Event()

    def run(self) -> None:
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as client:
            client.settimeout(30)
            while not self.finished.wait(0.01):
                for _ in range(BURST):
                    client.sendto(f"<14>{APP}: {numbered(self.count)}".encode(), str(self.local))
                    self.count += 1

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.finished.set()
        self.join()


def restart_under_rsyslog(trial: Trial, how: signal.Signals) -> None:
    """Syslog has no acknowledgements, so a restart may lose what was on its way. This reports how much that is.

    It fails if a message is broken, or is lost although it was sent while the gateway ran undisturbed.
    """
    receiver, route = trial.recorder(), Route("tcp", "rfc3164", "newline")
    # With the time of receipt, only a message that the gateway itself repeats has the same time twice.
    gateway, restarts = start_gateway(trial, receiver, [route], time="receipt"), 1 if trial.stage.short else 10
    with SteadySender(start_rsyslog(trial, [route])) as sender:

        def newest() -> int:
            """Messages keep their order, so the newest entry shows how far delivery has come."""
            return int(receiver.entries[-1].text.split()[1]) if receiver.entries else -1

        def wait_delivered(number: int) -> None:
            wait_for(f"message {number}", lambda: newest() >= number)

        # For each restart, this has the last message delivered before it, and the first one sent after it.
        around: list[tuple[int, int]] = []
        for _ in range(restarts):
            wait_delivered(sender.count + 10 * BURST)
            delivered = newest()
            gateway.stop(how)
            gateway.start().wait_ready()
            around.append((delivered, sender.count))
        wait_delivered(sender.count + 10 * BURST)
    wait_delivered(sender.count - 1)

    texts = {entry.text for entry in receiver.entries}
    stored = len({(entry.text, entry.time) for entry in receiver.entries})
    expect_equal("broken messages", texts - set(map(numbered, range(sender.count))), set())
    lost = {number for number in range(sender.count) if numbered(number) not in texts}
    # rsyslog may notice the broken connection late, so a gap can extend beyond the restart.
    gaps = [lost.intersection(range(last, next(n for n in count(first) if n not in lost))) for last, first in around]
    expect_equal("messages lost apart from the restarts", lost.difference(*gaps), set())
    print(
        f"{restarts} x {how.name} at up to {BURST * 100:,} messages/s: {sender.count:,} sent, {len(lost):,} lost "
        f"({min(map(len, gaps))} to {max(map(len, gaps))} each time), {stored - len(texts):,} repeated by rsyslog, "
        f"{len(receiver.entries) - stored:,} repeated by the gateway"
    )


@scenario("rsyslog", short=True)
def test_syslog_while_killed(trial: Trial) -> None:
    restart_under_rsyslog(trial, signal.SIGKILL)


@scenario("rsyslog")
def test_syslog_while_restarted(trial: Trial) -> None:
    restart_under_rsyslog(trial, signal.SIGTERM)
