"""No token or key crosses the network between the nodes, lies in a collector pod, or reaches the log of an ingress."""

import base64
import os
import socket
import threading
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager, suppress

import pytest
from testkit.checks import expect

from ..kube import wait_for, wait_until_passes
from ..release import Release
from ..traffic import Backend, Writer
from ..trial import Trial, scenario
from .aks import start_nginx

# Every report begins with this text, so a capture without it has seen nothing.
REPORT = b"bulkhead-fleet/1"
# This protocol number selects all packets.
ETH_P_ALL = 3
INGRESS = """
daemon off; pid /tmp/pid; events {}
http {
    log_format all '$request $status $http_referer $http_cookie';
    access_log /dev/stderr all;
    client_body_temp_path /tmp/a; proxy_temp_path /tmp/b; fastcgi_temp_path /tmp/c;
    uwsgi_temp_path /tmp/d; scgi_temp_path /tmp/e;
    server { listen 4318; location / { proxy_pass http://REPLICA:12345; } }
}
"""


@contextmanager
def capture(texts: list[bytes]) -> Iterator[set[bytes]]:
    """Yields those of the texts that are in a packet of the local cluster's hub, which connects its nodes."""
    seen: set[bytes] = set()
    has_ended = threading.Event()

    def read(packets: socket.socket) -> None:
        while not has_ended.is_set():
            with suppress(TimeoutError):
                packet, (interface, *_) = packets.recvfrom(1 << 17)
                # The API server reaches etcd over loopback, without TLS.
                if interface != "lo":
                    seen.update(text for text in texts if text in packet)

    with socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(ETH_P_ALL)) as packets:
        packets.settimeout(0.2)
        reader = threading.Thread(target=read, args=[packets])
        reader.start()
        try:
            yield seen
        finally:
            has_ended.set()
            reader.join()


def check_search(release: Release) -> None:
    found = release.api("bulkhead-0", "/api/v1/search/logs?pod=writer")
    count = len(release.pods()) + len(release.pods("collector"))
    expect([node["error"] for node in found["searched"]["nodes"]] == [None] * count, f"it asks {found['searched']}")
    expect(found["records"], "no line of the pod is found")


def check_ingress(trial: Trial, release: Release) -> None:
    start_nginx(trial, INGRESS.replace("REPLICA", release.pods()["bulkhead-0"]["status"]["podIP"]))
    trial.wait_for_phase("nginx", "Running")
    browser = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPCookieProcessor())
    with trial.cluster.forwarded(trial.namespace, "nginx", 4318) as url:
        browser.open(url, f"token={release.token()}".encode()).close()
        browser.open(f"{url}/api/v1/status").close()
    wait_for("the access log", lambda: "/api/v1/status HTTP/1.1 200" in trial.log("nginx", "nginx"))
    log = trial.log("nginx", "nginx")
    trial.check(release.token() not in log and release.token().encode().hex() not in log, "the ingress logs the token")


@scenario(alone=True)
def tokens(trial: Trial) -> None:
    """The Secret is one of version 0.7, so Helm must generate the further keys."""
    trial.require_local("it captures the packets between the nodes")
    if not os.environ.get("BULKHEAD_NGINX_BIN"):
        pytest.skip("BULKHEAD_NGINX_BIN is not set")
    trial.create_namespace(level="privileged")
    Backend(trial)
    release = Release(trial)
    release.install("alloy-gateway", "--set=collector.enabled=true,collector.probe.hz=0")
    release.wait_for_replicas(2)
    encoded = trial.get("Secret", "bulkhead-keys")["data"] | trial.get("Secret", "bulkhead-generated")["data"]
    secrets = {name: base64.b64decode(value) for name, value in encoded.items()}

    with capture([REPORT, *secrets.values()]) as seen:
        writer = Writer(trial, "writer")
        wait_until_passes("a search of all nodes", lambda: check_search(release), 120)
        wait_for("a report", lambda: REPORT in seen)
        writer.stop()
    trial.check(seen == {REPORT}, f"the capture has {[name for name, value in secrets.items() if value in seen]}")

    for name, pod in release.pods("collector").items():
        volume = f"/var/lib/kubelet/pods/{pod['metadata']['uid']}/volumes/kubernetes.io~projected/keys"
        files = trial.on_node(pod["spec"]["nodeName"], f"ls {volume}").split()
        trial.check(files == ["fleet-key", "hash-key"], f"{name} has the keys {files}")
    check_ingress(trial, release)
    release.check_log()
    release.check_log("collector")
