"""The converted deployment in the surroundings that it has on AKS: system pods, kube-prometheus-stack and nginx."""

import os
import time
from copy import copy

import pytest
from testkit.checks import expect
from testkit.net import Json

from ..kube import wait_for, wait_until_passes
from ..release import Release
from ..traffic import Backend, Sender, Writer
from ..trial import Trial, scenario
from . import converted
from .monitors import ACCOUNT, SECONDS_TO_SCRAPE, STACK, Stack, check_targets, node_addresses

TOKEN_SECRET = f"{STACK}-prometheus-token"
# The settings with which each version of the stack authenticates to the control plane, and verifies it.
ACCESS: dict[int, tuple[Json, Json]] = {
    88: ({"bearerTokenFile": f"{ACCOUNT}/token"}, {"caFile": f"{ACCOUNT}/ca.crt"}),
    90: (
        {"authorization": {"type": "Bearer", "credentials": {"name": TOKEN_SECRET, "key": "token"}}},
        {"ca": {"configMap": {"name": "kube-root-ca.crt", "key": "ca.crt"}}},
    ),
}
# The stack has Services for these components, but AKS runs none of them in a pod with the expected labels.
WITHOUT_PODS = ("kube-controller-manager", "kube-scheduler", "kube-etcd", "kube-proxy")
LASTING_CONNECTIONS = 30
# nginx connects anew for each request, so that they are spread over the replicas. It adds the header of a browser.
NGINX = """
daemon off; pid /tmp/pid; events {}
http {
    access_log off;
    client_body_temp_path /tmp/a; proxy_temp_path /tmp/b; fastcgi_temp_path /tmp/c;
    uwsgi_temp_path /tmp/d; scgi_temp_path /tmp/e;
    server {
        listen 4318;
        location / { proxy_pass http://alloy.monitoring.svc:4318; proxy_set_header Origin https://shop.example; }
    }
}
"""


def create_backends(trial: Trial) -> Backend:
    backend = Backend(trial)
    for name, (port, _) in converted.BACKENDS.items():
        trial.create(
            "Service", name, spec={"selector": {"app": "backend"}, "ports": [{"port": port, "targetPort": 8080}]}
        )
    trial.create_pod("histograms", trial.container("main", "instrumented.py"))
    trial.create("Service", "histograms", spec={"selector": {"app": "histograms"}, "ports": [{"port": 8080}]})
    return backend


def create_token(trial: Trial) -> None:
    """Creates the service account of the stack's Prometheus, and the Secret with its token."""
    account, role = f"{STACK}-prometheus", f"{trial.namespace}-{STACK}"
    trial.create("ServiceAccount", account)
    trial.kubectl(
        "create", "clusterrole", role, "--verb=get", "--resource=nodes/metrics", "--non-resource-url=/metrics"
    )
    trial.kubectl(
        "create", "clusterrolebinding", role, f"--clusterrole={role}", f"--serviceaccount=monitoring:{account}"
    )
    trial.cleanup.callback(trial.kubectl, "delete", "clusterrole,clusterrolebinding", role)
    annotations = {"kubernetes.io/service-account.name": account}
    trial.create("Secret", TOKEN_SECRET, {"annotations": annotations}, type="kubernetes.io/service-account-token")


def create_monitors(trial: Trial, version: int) -> dict[str, int]:
    """Returns the number of targets of each job."""
    token, ca = ACCESS[version]
    stack = Stack(trial)
    nodes = [{"ip": ip, "targetRef": {"kind": "Node", "name": name}} for name, ip in node_addresses(trial).items()]
    kubelet = {**token, "scheme": "https", "tlsConfig": {**ca, "insecureSkipVerify": True}, "interval": "10s"}
    kubelet["relabelings"] = [{"sourceLabels": ["__metrics_path__"], "targetLabel": "metrics_path"}]
    stack.component("kubelet", nodes, 10250, kubelet, kubelet | {"path": "/metrics/cadvisor"})
    stack.api_server({**token, "tlsConfig": {**ca, "serverName": "kubernetes"}, "interval": "10s"})
    control_plane = trial.cluster.get("EndpointSlice", "default", "kubernetes")["endpoints"][0]["addresses"][0]
    stack.component("coredns", [{"ip": control_plane}], 9153, {**token, "interval": "10s"})
    for name in WITHOUT_PODS:
        spec = {"clusterIP": "None", "selector": {"component": name}, "ports": [{"name": "metrics", "port": 10249}]}
        trial.create("Service", name, {"labels": {"jobLabel": name}}, spec=spec)
        stack.monitor(name, [{"port": "metrics", **token}], 0)
    return stack.expected


def delete_monitors(trial: Trial, release: Release) -> None:
    trial.kubectl("delete", "servicemonitors", "--selector=release=trial")
    trial.kubectl("delete", "services", "--selector=jobLabel")
    wait_for("the targets to go", lambda: not any(STACK in target["scrapePool"] for target in release.targets()))


def start_system_writer(trial: Trial) -> Writer:
    system = copy(trial)
    system.namespace = "kube-system"
    system.create("ConfigMap", "programs", data=trial.get("ConfigMap", "programs")["data"])
    trial.cleanup.callback(system.kubectl, "delete", "configmap/programs", "pod/system", "--ignore-not-found")
    writer = Writer(system, "system")
    wait_for("the second link", lambda: trial.on_node(writer.node, "find /var/log/azure/aks/pods -type f -links 2"))
    return writer


def start_nginx(trial: Trial, config: str) -> None:
    trial.create("ConfigMap", "nginx", data={"nginx.conf": config})
    container = trial.container("nginx", image="localhost/nginx:1", command=["/usr/bin/nginx"])
    container["args"] = ["-e", "stderr", "-c", "/etc/nginx/nginx.conf"]
    container["volumeMounts"].append({"name": "nginx", "mountPath": "/etc/nginx"})
    trial.create_pod("nginx", container, volumes=[{"name": "nginx", "configMap": {"name": "nginx"}}])
    trial.create("Service", "nginx", spec={"selector": {"app": "nginx"}, "ports": [{"port": 4318}]})


def check_new_replica(trial: Trial, release: Release) -> None:
    trial.create_pod("lasting", trial.container("main", "lasting.py", "alloy.monitoring.svc", str(LASTING_CONNECTIONS)))
    wait_for("the connections", lambda: trial.log("lasting", "main"))
    release.limit_autoscaler(3, 6)
    release.wait_for_replicas(3)
    ready_at = time.monotonic()
    accepted = ("bulkhead-2", "otelcol_receiver_accepted_log_records_total")
    wait_for("the new replica to get lasting connections", lambda: release.metric(*accepted), 120)
    print(f"a new replica had lasting connections {time.monotonic() - ready_at:.0f} s after it was ready")


@scenario(alone=True)
def aks(trial: Trial) -> None:
    """The stack is upgraded from version 88 to 90 while the release stays as it is."""
    trial.require_local("it runs a pod in kube-system, and the values change a kernel setting of the nodes")
    if not os.environ.get("BULKHEAD_NGINX_BIN"):
        pytest.skip("BULKHEAD_NGINX_BIN is not set")
    values, report = converted.convert(trial)
    trial.check("could read all Secrets" in report, "the report does not mention the Secrets of monitors")
    trial.create_namespace("monitoring", level="privileged")
    backend, writer = create_backends(trial), start_system_writer(trial)
    expected = create_monitors(trial, 88)
    # The backend has no gRPC, and the unoptimised programs would make the autoscaler add replicas.
    settings = ["gateway.config.send.otlp.tempo.protocol=http", "gateway.autoscaling.cpu=100000"]
    release = converted.install(trial, values, *settings, "gateway.autoscaling.memory=0")
    start_nginx(trial, NGINX)
    sender = Sender(trial, backend, service="nginx")

    wait_until_passes("the targets of version 88", lambda: check_targets(release, expected), SECONDS_TO_SCRAPE)
    delete_monitors(trial, release)
    create_token(trial)
    create_monitors(trial, 90)
    wait_until_passes("the targets of version 90", lambda: check_targets(release, expected), SECONDS_TO_SCRAPE)
    print(f"{sum(expected.values())} of {sum(expected.values())} targets are up with both versions")

    sender.finish()
    backend.count({"system lines": {writer.key: writer.stop()}})
    check_new_replica(trial, release)
    listed = release.api("bulkhead-0", "/api/v1/problems")
    expect(not listed["problems"], f"the list of problems is {listed['problems']}")
    print(f"no problems; {', '.join(it['text'] for it in listed['coverage'])}")
