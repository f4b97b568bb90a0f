"""The objects of the mock cluster, and the records that enter the chains.

Every input has records that some step drops, and others that pass all steps. All addresses are those of the test's own
servers, and all files are below its own directory.
"""

import hashlib
import json
import os
import socket
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path

from google.protobuf.message import Message
from testkit.checks import expect_equal
from testkit.net import JSON_TYPE, Json, fetch, request
from testkit.otlp import CUMULATIVE, attributes, counter, encode_request, gauge, point
from testkit.process import output

from ..records import PROTOBUF_TYPE, SECOND, Line, Span

Values = Mapping[str, str]

# Records carry this time, which differs from the time at which they are read.
PAST = (int(time.time()) - 120) * SECOND
STAMP = time.strftime("%Y-%m-%dT%H:%M:%S.000000000Z", time.gmtime(PAST // SECOND))
LINES = (
    "area1=till area2=door order=7 pin=12 paid",
    "noise1",
    "noise2",
    "area1=lab area2=lab level=warn tried",
    "für 倉庫",
)
CONTAINERS = {"cart": "ab" * 32, "vault": "cd" * 32}


@dataclass(frozen=True)
class Pod:
    """A pod with the container `main`, whose port is `@NAME@`."""

    namespace: str
    name: str
    uid: str
    labels: Values

    @property
    def log(self) -> str:
        return f"pods/{self.namespace}_{self.name}_{self.uid}/main/0.log"


PODS = [
    Pod("shop", "cart", "11111111-1111-4111-8111-111111111111", {"app": "basket", "team": "sales"}),
    Pod("shop", "bare", "22222222-2222-4222-8222-222222222222", {}),
    Pod("vault", "vault", "33333333-3333-4333-8333-333333333333", {"app": "safe"}),
]


def objects(values: Values) -> list[Json]:
    """The events come first, so that their resource versions count from 6, as they do in a new mock. The last
    one is about a node.
    """
    found: list[Json] = []

    def add(version: str, kind: str, name: str, metadata: Json = None, **rest: Json) -> None:
        metadata = {"name": name, "namespace": "shop", "creationTimestamp": "2026-03-01T00:30:00Z"} | (metadata or {})
        found.append({"apiVersion": version, "kind": kind, "metadata": metadata, **rest})

    cart = {"kind": "Pod", "name": "cart", "namespace": "shop"}
    event: Json = {"reason": "Seen", "type": "Warning", "count": 2, "lastTimestamp": STAMP[:19] + "Z"}
    for at, line in enumerate(LINES):
        add("v1", "Event", f"e{at}", involvedObject=cart, message=line, **event)
    node = {"kind": "Node", "name": "cellar"}
    add("v1", "Event", "node", {"namespace": "default"}, involvedObject=node, message="full", **event)
    for pod in PODS:
        ports = [{"name": "web", "containerPort": int(values[pod.name]), "protocol": "TCP"}]
        spec = {"nodeName": "cellar", "containers": [{"name": "main", "image": "shop:1", "ports": ports}]}
        status = {"phase": "Running", "podIP": "127.0.0.1", "conditions": [{"type": "Ready", "status": "True"}]}
        add("v1", "Pod", pod.name, vars(pod), spec=spec, status=status)
    ports = [{"name": "web", "port": int(values["cart"]), "protocol": "TCP"}]
    add("v1", "Service", "front", {"labels": {"app": "basket"}}, spec={"ports": ports})
    owner = {"labels": {"kubernetes.io/service-name": "front"}}
    ends = [{"addresses": ["127.0.0.1"], "conditions": {"ready": True}, "targetRef": cart}]
    add("discovery.k8s.io/v1", "EndpointSlice", "front", owner, addressType="IPv4", ports=ports, endpoints=ends)
    for kind, key in ("ServiceMonitor", "endpoints"), ("PodMonitor", "podMetricsEndpoints"):
        monitor = {"selector": {"matchLabels": {"app": "basket"}}, key: [{"port": "web", "interval": "2s"}]}
        add("monitoring.coreos.com/v1", kind, "watch", spec=monitor)
    return found


def append(values: Values, name: str, *lines: str) -> None:
    path = Path(values["logs"], name)
    path.parent.mkdir(parents=True, exist_ok=True)
    with path.open("a") as file:
        file.write("".join(f"{line}\n" for line in lines))


def pods(values: Values) -> None:
    """Each file begins with another line, because the Collector takes files with the same beginning for copies."""
    for at, pod in enumerate(PODS):
        append(values, pod.log, *(f"{STAMP} stderr F {line}" for line in LINES[at:] + LINES[:at]))


def files(values: Values) -> None:
    for name in "main.log", "other.txt":
        append(values, name, *LINES)


def docker(values: Values) -> None:
    lines = [
        json.dumps({"log": f"{line}\n", "stream": "stderr", "time": STAMP}, separators=(",", ":")) for line in LINES
    ]
    for name, id in CONTAINERS.items():
        if not Path(values["logs"], config := f"containers/{id}/config.v2.json").exists():
            append(values, config, json.dumps({"Name": f"/{name}", "Config": {"Image": "shop:1", "Labels": {}}}))
        append(values, f"containers/{id}/{id}-json.log", *lines)


def journal(values: Values) -> None:
    for at, (unit, line) in enumerate((unit, line) for unit in ("vault", "cart") for line in LINES):
        head = f"__REALTIME_TIMESTAMP={PAST // 1000}", f"__MONOTONIC_TIMESTAMP={at + 1}", f"_BOOT_ID={'ab' * 16}"
        append(values, "export", *head, f"_SYSTEMD_UNIT={unit}", "_HOSTNAME=cellar", "PRIORITY=4", f"MESSAGE={line}\n")
    libraries = f"LD_LIBRARY_PATH={os.environ.get('BULKHEAD_JOURNAL_REMOTE_LIBS', '')}"
    paths = f"--output={values['logs']}/a.journal", f"{values['logs']}/export"
    output("env", libraries, os.environ["BULKHEAD_JOURNAL_REMOTE"], *paths)


def syslog(values: Values) -> None:
    lines = (f"<12>1 {STAMP[:19]}Z {host} weigh 7 - - {line}\n" for host in ("vault", "cart") for line in LINES)
    with socket.create_connection(("127.0.0.1", int(values["port"]))) as connection:
        connection.sendall("".join(lines).encode())


def push(values: Values) -> None:
    streams = [{"stream": {"sender": name}, "values": [[str(PAST), line] for line in LINES]} for name in CONTAINERS]
    url, body = f"http://127.0.0.1:{values['port']}/loki/api/v1/push", json.dumps({"streams": streams}).encode()
    expect_equal("the status of a push", request(url, body, JSON_TYPE).status, 204)


def otlp_record(signal: str, pod: Pod, at: int) -> Message:
    trace = hashlib.sha256(f"{pod.name}{at}".encode()).digest()[:16]
    own = {"who": f"c{at}", "secret1": "a", "secret2": "b", "pay.method": "card"} if at else {}
    if signal == "logs":
        return Line(LINES[at % len(LINES)], PAST, own, trace, b"spanspan").message()
    if signal == "traces":
        return Span("pay", trace, b"spanspan", PAST).message(attributes=attributes(own), status={"code": 1 + at % 2})
    name, sample = f"tills.n{at}", point(at + 0.5, PAST, PAST - SECOND, own)
    return counter(name, CUMULATIVE, sample) if at % 2 else gauge(name, sample)


def otlp(values: Values, has_instance: bool = True) -> None:
    for signal in values["signals"].split():
        body = b""
        for pod in PODS:
            resource = {"service.name": pod.name, "k8s.pod.uid": pod.uid}
            resource |= {"service.namespace": "store"} if pod.labels else {}
            resource |= {"service.instance.id": "one"} if has_instance else {}
            records = [otlp_record(signal, pod, at) for at in range(6)]
            body += encode_request(signal, resource, records, {"name": "till", "version": "1.2"})
        fetch(f"http://127.0.0.1:{values['port']}/v1/{signal}", body, PROTOBUF_TYPE)


def anonymous(values: Values) -> None:
    otlp(values, has_instance=False)


# These are written before a program starts, and the others are sent when it is ready.
WRITTEN: dict[str, Callable[[Values], None]] = {feed.__name__: feed for feed in (pods, files, docker, journal)}
SENT: dict[str, Callable[[Values], None]] = {"syslog": syslog, "push": push, "otlp": otlp, "anonymous": anonymous}
