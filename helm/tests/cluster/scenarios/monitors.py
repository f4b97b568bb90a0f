"""Scraping with the chart's default rights: kube-prometheus-stack's monitors, the kubelet, and Roles alone."""

from copy import copy
from urllib.parse import urlsplit

import pytest
from testkit.checks import expect
from testkit.net import Json
from testkit.process import certificate

from ..kube import wait_until_passes
from ..release import Release
from ..traffic import Backend
from ..trial import Trial, scenario
from .problems import wait_for_problem

ACCOUNT = "/var/run/secrets/kubernetes.io/serviceaccount"
TOKEN = {"bearerTokenFile": f"{ACCOUNT}/token"}
UNVERIFIED = {**TOKEN, "scheme": "https", "tlsConfig": {"caFile": f"{ACCOUNT}/ca.crt", "insecureSkipVerify": True}}
# The chart does not know this release name, so it has to find the operator's Secret through the monitor.
STACK = "trial-kube-prometheus-stac"
SECONDS_TO_SCRAPE = 180


def node_addresses(trial: Trial) -> dict[str, str]:
    return {
        node["metadata"]["name"]: next(
            one["address"] for one in node["status"]["addresses"] if one["type"] == "InternalIP"
        )
        for node in trial.cluster.get("Node")["items"]
        if node["metadata"]["labels"].get("type") != "virtual-kubelet"
    }


class Stack:
    """Creates Services and monitors, and keeps the number of targets that each endpoint of a monitor should have."""

    def __init__(self, trial: Trial) -> None:
        self.trial = trial
        self.expected: dict[str, int] = {}
        self.stand_ins: list[str] = []

    def monitor(self, name: str, endpoints: list[Json], targets: int, **spec: Json) -> None:
        spec = {"jobLabel": "jobLabel", "selector": {"matchLabels": {"jobLabel": name}}, "endpoints": endpoints} | spec
        labels = {"release": "trial", "app": f"kube-prometheus-stack-{name}"}
        self.trial.create("ServiceMonitor", f"{STACK}-{name}", {"labels": labels}, spec=spec)
        for number in range(len(endpoints)):
            self.expected[f"serviceMonitor/{self.trial.namespace}/{STACK}-{name}/{number}"] = targets

    def component(self, name: str, addresses: list[Json], port: int, *endpoints: Json) -> None:
        """Monitors a real component behind a Service without a selector, like the operator's for the kubelets."""
        metadata, ports = {"labels": {"jobLabel": name}}, [{"name": "metrics", "port": port}]
        self.trial.create("Service", name, metadata, spec={"clusterIP": "None", "ports": ports})
        self.trial.create("Endpoints", name, metadata, subsets=[{"addresses": addresses, "ports": ports}])
        self.monitor(name, [{"port": "metrics", **endpoint} for endpoint in endpoints], len(addresses))

    def stand_in(self, name: str, *endpoints: Json, port: int = 8080) -> None:
        ports = [{"name": one["port"], "port": 9000 + n, "targetPort": port} for n, one in enumerate(endpoints)]
        spec = {"selector": {"app": "exporter"}, "ports": ports}
        self.trial.create("Service", name, {"labels": {"jobLabel": name}}, spec=spec)
        self.monitor(name, list(endpoints), 1)
        self.stand_ins += [name] * len(endpoints)

    def cluster_role_binding(self) -> None:
        """The chart trusts the namespace of this binding's subject. The role does not need to exist."""
        trial, name = self.trial, f"{self.trial.namespace}-operator"
        account = f"--serviceaccount={trial.namespace}:{STACK}-operator"
        trial.kubectl("create", "clusterrolebinding", name, f"--clusterrole={name}", account)
        trial.cleanup.callback(trial.kubectl, "delete", "clusterrolebinding", name)
        trial.kubectl("label", "clusterrolebinding", name, "app=kube-prometheus-stack-operator")

    def operator(self) -> None:
        """The operator serves HTTPS with a certificate whose CA is in the Secret of its admission webhook."""
        trial, name, secret = self.trial, f"{STACK}-operator", f"{STACK}-admission"
        ca, leaf = certificate(trial.directory, "ca"), certificate(trial.directory, name, "ca")
        files = {"ca": ca, "cert": leaf, "key": leaf.with_suffix(".key")}
        trial.create("Secret", secret, stringData={key: path.read_text() for key, path in files.items()})
        container = trial.container("exporter", "exporter.py")
        container["volumeMounts"].append({"name": "tls", "mountPath": "/tls"})
        trial.create_pod("exporter", container, volumes=[{"name": "tls", "secret": {"secretName": secret}}])
        tls = {"serverName": name, "ca": {"secret": {"name": secret, "key": "ca", "optional": False}}}
        endpoint = {"port": "https", "scheme": "https", "honorLabels": True, "tlsConfig": tls}
        self.stand_in("operator", endpoint, port=8443)

    def api_server(self, access: Json) -> None:
        self.monitor(
            "apiserver",
            [{**access, "port": "https", "scheme": "https"}],
            len(self.trial.cluster.get("EndpointSlice", "default", "kubernetes")["endpoints"]),
            jobLabel="component",
            namespaceSelector={"matchNames": ["default"]},
            selector={"matchLabels": {"component": "apiserver", "provider": "kubernetes"}},
        )

    def kubernetes(self) -> None:
        trial = self.trial
        nodes = [{"ip": ip, "targetRef": {"kind": "Node", "name": name}} for name, ip in node_addresses(trial).items()]
        kubelet = {**UNVERIFIED, "honorLabels": True}
        kubelet["relabelings"] = [{"sourceLabels": ["__metrics_path__"], "targetLabel": "metrics_path"}]
        cadvisor = {"path": "/metrics/cadvisor", "interval": "10s", "trackTimestampsStaleness": True}
        self.component("kubelet", nodes, 10250, kubelet, kubelet | cadvisor, kubelet | {"path": "/metrics/probes"})
        self.api_server({**TOKEN, "tlsConfig": {"caFile": f"{ACCOUNT}/ca.crt", "serverName": "kubernetes"}})
        control_plane = [
            {"ip": trial.cluster.get("EndpointSlice", "default", "kubernetes")["endpoints"][0]["addresses"][0]}
        ]
        for name, addresses, port, endpoint in (
            ("kube-controller-manager", control_plane, 10257, UNVERIFIED),
            ("kube-scheduler", control_plane, 10259, UNVERIFIED),
            ("kube-etcd", control_plane, 2381, TOKEN),
            ("coredns", control_plane, 9153, TOKEN),
            ("kube-proxy", nodes, 10249, TOKEN),
        ):
            # Where another cluster runs these, and whether pods can reach them, is not known.
            if trial.settings.is_local:
                self.component(name, addresses, port, endpoint)
            else:
                self.stand_in(name, {"port": "metrics"})


def check_targets(release: Release, expected: dict[str, int]) -> None:
    """Each job has the expected number of targets, each of which is up and scraped by one replica."""
    targets, problems = release.targets(), []
    for job, count in expected.items():
        own = [target for target in targets if target["scrapePool"] == job]
        if [target["health"] for target in own] != ["up"] * count:
            states = [(urlsplit(one["scrapeUrl"]).netloc, one["health"], one["lastError"][:120]) for one in own]
            problems.append(f"{job} should have {count} targets up: {states}")
    expect(not problems, "\n       ".join([f"{len(expected) - len(problems)} of {len(expected)} are up", *problems]))


@scenario(short=True, alone=True)
def monitors(trial: Trial) -> None:
    """All 16 endpoints of kube-prometheus-stack's monitors are up, and the gateway may read no other Secret."""
    if not trial.cluster.serves("ServiceMonitor"):
        pytest.skip("the cluster does not have the Prometheus operator's definitions")
    trial.create_namespace()
    of_stack, of_team = copy(trial), copy(trial)
    of_stack.create_namespace()
    of_team.create_namespace()
    # A team that imitates a monitor of the stack must not be trusted.
    Stack(of_team).monitor("kubelet", [{"port": "metrics", **TOKEN}], 0)
    stack = Stack(of_stack)
    stack.cluster_role_binding()
    stack.operator()
    stack.kubernetes()
    stack.stand_in("kube-state-metrics", {"port": "http", "honorLabels": True})
    stack.stand_in("node-exporter", {"port": "http-metrics", "scheme": "http"})
    stack.stand_in("prometheus", {"port": "http-web"}, {"port": "reloader-web"})
    stack.stand_in("alertmanager", {"port": "http-web", "enableHttp2": True}, {"port": "reloader-web"})
    expect(len(stack.expected) == 16, f"the stack has {len(stack.expected)} endpoints")
    backend, release = Backend(trial), Release(trial)
    release.install("alloy-gateway", "--set=gateway.config.scrape.servicemonitors.interval=15s")
    release.wait_for_replicas(2)
    wait_until_passes("the monitors' targets", lambda: check_targets(release, stack.expected), SECONDS_TO_SCRAPE)

    def check_delivery() -> None:
        series = [labels for labels in backend.labels("prometheus/up") if labels.get("service") != "alloy"]
        jobs = {labels["job"] for labels in series}
        wanted = {job.split("/")[2].removeprefix(f"{STACK}-") for job in stack.expected}
        expect(wanted <= jobs, f"`up` is missing for {wanted - jobs}")

    wait_until_passes("samples at the backend", check_delivery, SECONDS_TO_SCRAPE)
    wait_for_problem(release, "job_unusable", f"/{of_team.namespace}/")
    release.check_log()
    account = f"--as=system:serviceaccount:{trial.namespace}:bulkhead"
    rights = [
        line for line in trial.kubectl("auth", "can-i", "--list", account).splitlines() if line.startswith("secrets")
    ]
    trial.check(all(line.split()[2] != "[]" for line in rights), f"the gateway may read every Secret: {rights}")
    print(f"16 of 16 endpoints are up; {len(stack.stand_ins)} are stand-ins: {', '.join(stack.stand_ins)}")


@scenario()
def kubelet(trial: Trial) -> None:
    """One value scrapes the kubelet and cAdvisor of every node, without a monitor."""
    trial.create_namespace()
    backend, release = Backend(trial), Release(trial)
    values = {"gateway": {"kubelet": {"enabled": True}, "config": {"scrape": {"servicemonitors": None}}}}
    release.install("alloy-gateway", values=values)
    nodes = set(node_addresses(trial))
    expected = {"kubernetes/kubelet": len(nodes), "kubernetes/cadvisor": len(nodes)}
    wait_until_passes("the kubelets", lambda: check_targets(release, expected), SECONDS_TO_SCRAPE)

    def check_delivery() -> None:
        reporting = {labels["node"] for labels in backend.labels("prometheus/kubelet_running_pods")}
        expect(reporting == nodes, f"kubelet_running_pods came from {reporting}")
        wanted = {"job": "kubelet", "metrics_path": "/metrics/cadvisor", "namespace": trial.namespace, "pod": "backend"}
        containers = backend.labels("prometheus/container_cpu_usage_seconds_total")
        expect(any(wanted.items() <= labels.items() for labels in containers), f"no series of cAdvisor has {wanted}")

    wait_until_passes("samples at the backend", check_delivery, SECONDS_TO_SCRAPE)
    release.check_log()

    # The kubelets' certificates are not valid for this name.
    trial.alerts.allow("CollectionIncomplete")
    job = "gateway.config.scrape.kubernetes.kubelet"
    release.upgrade(f"{job}.role=node,{job}.tls.ca_file={ACCOUNT}/ca.crt,{job}.tls.server_name=other.invalid")

    def check_problem() -> None:
        listed = release.api("bulkhead-0", "/api/v1/problems")["problems"]
        expect(any(it["kind"] == "target_down" and "certificate" in it["text"] for it in listed), f"it lists {listed}")

    wait_until_passes("the failed verification", check_problem, 2 * SECONDS_TO_SCRAPE)


@scenario()
def namespaced(trial: Trial) -> None:
    """With Roles alone, the gateway scrapes the operator's objects and a job by role in its namespace."""
    if not all(map(trial.cluster.serves, ("ServiceMonitor", "PodMonitor", "Probe", "ScrapeConfig"))):
        pytest.skip("the cluster does not have the Prometheus operator's definitions")
    trial.create_namespace()
    namespace, selector, team = trial.namespace, {"matchLabels": {"app": "exporter"}}, {"labels": {"team": "shop"}}
    trial.create_pod(
        "exporter", trial.container("exporter", "exporter.py", ports=[{"name": "web", "containerPort": 8080}])
    )
    service = {"selector": {"app": "exporter"}, "ports": [{"name": "web", "port": 8080}]}
    trial.create("Service", "exporter", {"labels": {"app": "exporter"}}, spec=service)
    trial.create("ServiceMonitor", "shop", team, spec={"selector": selector, "endpoints": [{"port": "web"}]})
    trial.create("PodMonitor", "shop", team, spec={"selector": selector, "podMetricsEndpoints": [{"port": "web"}]})
    prober = {"url": f"exporter.{namespace}.svc:8080"}
    trial.create("Probe", "shop", spec={"prober": prober, "targets": {"staticConfig": {"static": ["shop.invalid"]}}})
    selectors = [{"role": "Service", "label": "app=exporter"}]
    discovery = {"role": "Service", "namespaces": {"names": [namespace]}, "selectors": selectors}
    trial.create("ScrapeConfig", "shop", spec={"kubernetesSDConfigs": [discovery]})
    only_exporter = {"source_labels": ["__meta_kubernetes_service_name"], "regex": "exporter", "action": "keep"}
    scrape = {"scrapeconfigs": {"namespaces": [namespace]}, "kubernetes": {"services": {"relabel": [only_exporter]}}}
    release = Release(trial)
    release.install("namespaced", values={"gateway": {"config": {"scrape": scrape}}})
    jobs = [f"serviceMonitor/{namespace}/shop/0", f"podMonitor/{namespace}/shop/0", f"probe/{namespace}/shop"]
    jobs += [f"scrapeConfig/{namespace}/shop", "kubernetes/services"]
    wait_until_passes("the targets", lambda: check_targets(release, dict.fromkeys(jobs, 1)), SECONDS_TO_SCRAPE)
    release.check_log()
    trial.check(
        f"/{namespace}:" not in trial.kubectl("get", "clusterroles", "-o", "name"), "the release has a ClusterRole"
    )
