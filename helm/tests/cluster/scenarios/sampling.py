"""Tail sampling through scaling and a kill, with Jaeger as the backend. The Collector's two tiers get the same test."""

import json
import os
import threading
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest
from testkit.checks import Failed
from testkit.net import Json
from testkit.programs import Jaeger

from ..kube import is_ready, wait_for
from ..release import Release
from ..traffic import Backend
from ..trial import Row, Trial, scenario

# These two equal those of pods/tracer.py.
SPANS = 4
FAILED_ONE_IN = 5
WAIT = "10s"
# Each step lasts for this many traces, which take longer than the wait for a decision.
STEP_TRACES = 250
# Traces count as missing if they have not arrived this long after the last one was sent.
ARRIVAL_SECONDS = 120
POLICIES = [{"name": "errors", "type": "status_code", "status_code": {"status_codes": ["ERROR"]}}]
RUN_COLLECTOR = """import os, sys, urllib.request
urllib.request.urlretrieve(sys.argv[1], "/scratch/otelcol")
os.chmod("/scratch/otelcol", 0o755)
os.execv("/scratch/otelcol", ["otelcol", "--config", "yaml:" + sys.argv[2]])"""


def program(variable: str) -> Path:
    if not (path := os.environ.get(variable)):
        pytest.skip(f"a program cannot be compiled, and {variable} is not set")
    return Path(path)


def start_jaeger(trial: Trial) -> Jaeger:
    """Starts Jaeger beside the API server, where pods can reach it."""
    trial.require_local("pods send to a program on this machine")
    endpoints = json.loads(trial.cluster.request("GET", "/api/v1/namespaces/default/endpoints/kubernetes"))
    jaeger = Jaeger(program("BULKHEAD_JAEGER_BIN"), trial.directory, endpoints["subsets"][0]["addresses"][0]["ip"])
    trial.cleanup.enter_context(jaeger).start()
    return jaeger


def send_through_faults(trial: Trial, host: str, scale: Callable[[int], None], kill: Callable[[], None]) -> int:
    """Begins with three replicas, and returns the number of acknowledged traces."""
    trial.create_pod("tracer", trial.container("tracer", "tracer.py", host, trial.namespace))

    def sent() -> int:
        return int(json.loads(trial.call("tracer", "GET", "/state"))["traces"])

    def send_more() -> None:
        goal = wait_for("the first trace", sent) + STEP_TRACES
        wait_for("traces to be acknowledged", lambda: sent() >= goal)

    send_more()
    for step in (kill, partial(scale, 2), partial(scale, 4), partial(scale, 2)):
        step()
        send_more()
    return int(json.loads(trial.call("tracer", "POST", "/stop"))["traces"])


def count(trial: Trial, jaeger: Jaeger, traces: int) -> tuple[Row, set[int]]:
    """Adds a row for the failed traces, of which a partial one is missing. Also returns the others that arrived."""
    failed = set(range(FAILED_ONE_IN, traces + 1, FAILED_ONE_IN))
    arrived: dict[int, list[str]] = {}

    def missing() -> set[int]:
        found = jaeger.traces("tracer")
        arrived.update({int(trace["traceID"], 16): [span["spanID"] for span in trace["spans"]] for trace in found})
        return {number for number in failed if len(set(arrived.get(number, []))) < SPANS}

    with suppress(Failed):
        wait_for("the failed traces", lambda: not missing(), ARRIVAL_SECONDS)
    lost = missing()
    row = Row("failed traces", len(failed), len(lost), sum(len(ids) > len(set(ids)) for ids in arrived.values()))
    others = arrived.keys() - failed
    print(
        f"of {len(failed)} failed traces, {len(lost - arrived.keys())} are absent and {len(lost & arrived.keys())} are"
        f" partial; {len(others)} of {traces - len(failed)} others have arrived"
    )
    return row, others


@scenario()
def tail_sampling(trial: Trial) -> None:
    """Jaeger gets every failed trace whole and no other, and Loki gets the debug lines of exactly those."""
    jaeger = start_jaeger(trial)
    trial.create_namespace(level="privileged")
    backend, release = Backend(trial), Release(trial)
    tempo = {"endpoint": jaeger.otlp_url(), "tail_sampling": {"decision_wait": WAIT, "policies": POLICIES}}
    values = {
        "send": {"otlp": {"tempo": tempo}},
        "gateway": {"replicas": 3, "autoscaling": {"enabled": False}},
        "collector": {"probe": {"hz": 0}},
    }
    release.install("sampling", values=values)

    def scale(replicas: int) -> None:
        release.upgrade(f"gateway.replicas={replicas}")
        release.wait_for_replicas(replicas)

    def kill() -> None:
        release.signal(release.pods()["bulkhead-1"], "gateway", "SIGKILL")

    traces = send_through_faults(trial, f"bulkhead.{trial.namespace}.svc", scale, kill)
    row, others = count(trial, jaeger, traces)
    trial.rows.append(row)
    trial.check(not row.missing, f"{row.missing} failed traces are missing or partial")
    trial.check(not others, f"{len(others)} traces have arrived without a policy")
    key = f"loki/{trial.namespace}"
    backend.count({"debug lines": {key: range(FAILED_ONE_IN, traces + 1, FAILED_ONE_IN)}})
    unwanted = {number for number in backend.state()["numbers"].get(key, []) if number % FAILED_ONE_IN} - others
    trial.check(not unwanted, f"{len(unwanted)} debug lines have arrived without their traces")
    release.check_log()
    release.check_log("collector")


class QuietFiles(SimpleHTTPRequestHandler):
    def log_message(self, format: str, *args: object) -> None:
        pass


def serve_directory(trial: Trial, directory: Path, host: str) -> str:
    server = ThreadingHTTPServer((host, 0), partial(QuietFiles, directory=str(directory)))
    threading.Thread(target=server.serve_forever, daemon=True).start()
    trial.cleanup.callback(server.shutdown)
    return f"http://{host}:{server.server_port}"


def create_collector(trial: Trial, name: str, tier: str, url: str, parts: Json) -> None:
    """Creates a pod of the Collector, whose one pipeline has all the `parts`."""
    protocols = {"grpc": {"endpoint": "0.0.0.0:4317"}, "http": {"endpoint": "0.0.0.0:4318"}}
    parts = {"receivers": {"otlp": {"protocols": protocols}}, **parts}
    config = parts | {"service": {"pipelines": {"traces": {kind: list(names) for kind, names in parts.items()}}}}
    mounts = [{"name": "programs", "mountPath": "/programs"}, {"name": "scratch", "mountPath": "/scratch"}]
    ready = {"tcpSocket": {"port": 4317}, "periodSeconds": 1}
    container = trial.container(
        "collector", "-c", RUN_COLLECTOR, url, json.dumps(config), volumeMounts=mounts, readinessProbe=ready
    )
    spec = {"restartPolicy": "Always", "terminationGracePeriodSeconds": 30}
    trial.create_pod(name, container, {"labels": {"app": tier}}, volumes=[{"name": "scratch", "emptyDir": {}}], **spec)
    wait_for(f"{name} to be ready", lambda: is_ready(trial.get("Pod", name)))


@scenario(by_name=True)
def collector_tiers(trial: Trial) -> None:
    """Counts the failed traces that the Collector's load balancer and samplers lose in the test of `tail-sampling`."""
    collector, jaeger = program("BULKHEAD_OTELCOL_TAILSAMPLING_BIN"), start_jaeger(trial)
    trial.create_namespace()
    url = f"{serve_directory(trial, collector.parent, jaeger.host)}/{collector.name}"
    trial.create("Service", "samplers", spec={"selector": {"app": "sampler"}, "clusterIP": "None"})
    trial.create("Service", "balancer", spec={"selector": {"app": "balancer"}, "ports": [{"port": 4318}]})
    sampling = {
        "processors": {"tail_sampling": {"decision_wait": WAIT, "policies": POLICIES}},
        "exporters": {"otlp_http": {"endpoint": jaeger.otlp_url()}},
    }
    balancing = {
        "resolver": {"dns": {"hostname": f"samplers.{trial.namespace}.svc"}},
        "protocol": {"otlp": {"tls": {"insecure": True}}},
        "retry_on_failure": {"enabled": True},
        "sending_queue": {"enabled": True},
    }
    samplers: list[str] = []

    def scale(replicas: int) -> None:
        while len(samplers) > replicas:
            trial.kubectl("delete", "pod", samplers.pop())
        while len(samplers) < replicas:
            samplers.append(f"sampler-{len(samplers)}")
            create_collector(trial, samplers[-1], "sampler", url, sampling)

    def kill() -> None:
        Release(trial).signal(trial.get("Pod", "sampler-1"), "collector", "SIGKILL")

    scale(3)
    create_collector(trial, "balancer", "balancer", url, {"exporters": {"load_balancing": balancing}})
    row, _ = count(trial, jaeger, send_through_faults(trial, f"balancer.{trial.namespace}.svc", scale, kill))
    trial.check(row.missing < row.sent, "no trace has arrived, so the Collectors do not work")
