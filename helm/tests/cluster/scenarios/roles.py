"""Discovery by role, compared with a real Prometheus 3 that watches the same objects."""

import os
from collections import Counter
from pathlib import Path

import pytest
from testkit.checks import expect
from testkit.net import Json
from testkit.programs import Prometheus

from ..kube import wait_for, wait_until_passes
from ..release import Release
from ..traffic import Backend
from ..trial import Trial, scenario

ROLES = ("node", "pod", "service", "endpoints", "endpointslice", "ingress")
# Both sides read these rules, whose keys are the same in both configurations.
RULES = [
    {"source_labels": ["__meta_kubernetes_pod_container_port_name"], "regex": "admin", "action": "drop"},
    {"regex": "__meta_kubernetes_(?:node|pod|service|ingress)_label_(.+)", "action": "labelmap"},
    {"source_labels": ["__meta_kubernetes_namespace"], "target_label": "namespace"},
]
# Targets with equal final labels are merged, and which one's discovered labels remain is arbitrary. This rule keeps all
# of them apart. The jobs named `ROLE-merged` lack it, and only their final labels are compared.
KEEP_APART = {"regex": "__meta_kubernetes_(.+)", "action": "labelmap"}
# Prometheus also lists these settings of a job among the discovered labels. The gateway does not have them per target.
OPTIONS = {
    "__scrape_native_histograms__",
    "__always_scrape_classic_histograms__",
    "__convert_classic_histograms_to_nhcb__",
}
METADATA = {
    "labels": {"app": "shop", "example.org/team": "a-b"},
    "annotations": {"example.org/note": "x y", "empty": ""},
}

# A target is its state, and its discovered and final labels as sorted pairs.
Target = tuple[str, tuple[tuple[str, str], ...], tuple[tuple[str, str], ...]]


def create_pods(trial: Trial) -> str:
    """Creates pods in every state that discovery distinguishes, and returns the address of a running one."""

    def idle(name: str, *ports: Json, **more: Json) -> Json:
        return trial.container(name, "-c", "import signal; signal.pause()", ports=list(ports), **more)

    web = {"name": "web", "containerPort": 8080}
    main = trial.container("main", "exporter.py", ports=[web, {"name": "admin", "containerPort": 8081}])
    sidecar = idle("sidecar", {"name": "sidecar", "containerPort": 9100}, restartPolicy="Always")
    containers = [main, idle("no-ports"), idle("dns", {"containerPort": 5353, "protocol": "UDP"})]
    owner = trial.get("ConfigMap", "programs")["metadata"]
    owners = [{"apiVersion": "v1", "kind": "ConfigMap", "name": owner["name"], "uid": owner["uid"], "controller": True}]
    trial.create_pod(
        "full",
        main,
        METADATA | {"ownerReferences": owners},
        containers=containers,
        hostname="one",
        subdomain="headless",
        initContainers=[trial.container("init", "-c", "pass"), sidecar],
    )
    trial.create_pod("unready", idle("main", web, readinessProbe={"tcpSocket": {"port": 8080}}), METADATA)
    trial.create_pod("pending", main, METADATA, nodeSelector={"agentpool": "none"})
    trial.create_pod("ended", trial.container("main", "-c", "pass", ports=[web]), METADATA)
    # Python as a container's first process ignores SIGTERM, so this pod stays in the state Terminating.
    trial.create_pod("terminating", main, METADATA, terminationGracePeriodSeconds=3600)
    for name, phase in (("unready", "Running"), ("ended", "Succeeded"), ("terminating", "Running")):
        trial.wait_for_phase(name, phase)
    trial.cluster.request("DELETE", trial.path("Pod", "terminating"))
    # The deletion of the namespace would wait for the grace period.
    trial.cleanup.callback(trial.cluster.request, "DELETE", trial.path("Pod", "terminating") + "?gracePeriodSeconds=0")
    return str(trial.wait_for_phase("full", "Running")["status"]["podIP"])


def create_services(trial: Trial, address: str) -> None:
    ports = [{"name": "web", "port": 80, "targetPort": "web", "appProtocol": "http"}]
    ports.append({"name": "sidecar", "port": 9100, "targetPort": "sidecar"})
    selected = {"selector": {"app": "shop"}, "ports": ports}
    backend = f"backend.{trial.namespace}.svc.cluster.local"
    specs: dict[str, Json] = {
        "plain": selected,
        "headless": selected | {"clusterIP": "None", "publishNotReadyAddresses": True},
        "external": {"type": "ExternalName", "externalName": backend, "ports": [{"port": 8080}]},
        "empty": {"selector": {"app": "none"}, "ports": [{"port": 80}]},
        "manual": {"ports": [{"port": 8080}]},
    }
    if trial.settings.is_local:
        # Elsewhere this would create a real load balancer.
        specs["balanced"] = selected | {"type": "LoadBalancer", "loadBalancerIP": address}
    for name, spec in specs.items():
        trial.create("Service", name, METADATA, spec=spec)
    node = trial.get("Pod", "full")["spec"]["nodeName"]
    addresses = [{"ip": address, "hostname": "one", "targetRef": {"kind": "Node", "name": node}}]
    trial.create("Endpoints", "manual", METADATA, subsets=[{"addresses": addresses, "ports": [{"port": 8080}]}])
    endpoint = {"addresses": [backend], "zone": "z1", "conditions": {"ready": True}}
    trial.create("EndpointSlice", "by-name", METADATA, addressType="FQDN", endpoints=[endpoint], ports=[{"port": 8080}])


def create_ingresses(trial: Trial) -> None:
    """No controller has their class, and their hosts are below `.invalid`, which never resolves."""
    backend = {"service": {"name": "plain", "port": {"name": "web"}}}
    paths = {"paths": [{"path": path, "pathType": "Prefix", "backend": backend} for path in ("/", "/cart")]}
    rules = [{"host": host, "http": paths} for host in ("a.shop.invalid", "a.b.shop.invalid", "plain.invalid")]
    spec = {
        "ingressClassName": "none",
        "tls": [{"hosts": ["*.shop.invalid"]}],
        "rules": [*rules, {"host": "bare.invalid"}],
    }
    trial.create("Ingress", "shop", METADATA, spec=spec)


def jobs(namespace: str) -> dict[str, Json]:
    """Returns three jobs for each role: a plain one, one with merged targets, and one with metadata and selectors."""
    found: dict[str, Json] = {}
    for role in ROLES:
        found[role] = {"role": role} | ({} if role == "node" else {"namespaces": [namespace]})
        found[f"{role}-merged"] = found[role]
        label = "kubernetes.io/os=linux" if role == "node" else "example.org/team in (a-b)"
        attached = {"node": role in ("pod", "endpoints", "endpointslice"), "namespace": role != "node"}
        found[f"{role}-selected"] = found[role] | {
            "selectors": [{"role": role, "label": label}],
            "attach_metadata": attached,
        }
    return found


def rules(job: str) -> list[Json]:
    return RULES if job.endswith("-merged") else [*RULES, KEEP_APART]


def start_prometheus(trial: Trial, program: str) -> Prometheus:
    prometheus = Prometheus(Path(program), trial.directory / "prometheus")
    configs = []
    for name, job in jobs(trial.namespace).items():
        discovery = job | {"kubeconfig_file": str(trial.cluster.kubeconfig)}
        if "namespaces" in job:
            discovery["namespaces"] = {"names": job["namespaces"]}
        # It is its own proxy, so that it never sends a scrape to a pod's address outside of the cluster.
        config = {"job_name": name, "kubernetes_sd_configs": [discovery], "proxy_url": prometheus.url()}
        configs.append(config | {"relabel_configs": rules(name), "scrape_interval": "1h"})
    prometheus.config = {"scrape_configs": configs}
    return trial.cleanup.enter_context(prometheus).start().wait_ready()


def targets_by_job(response: Json) -> dict[str, Counter[Target]]:
    found: dict[str, Counter[Target]] = {}
    for state in ("active", "dropped"):
        for target in response["data"][f"{state}Targets"]:
            job = target["scrapePool"].removeprefix("kubernetes/")
            final = tuple(sorted(target.get("labels", {}).items()))
            discovered = tuple(pair for pair in sorted(target["discoveredLabels"].items()) if pair[0] not in OPTIONS)
            found.setdefault(job, Counter())[state, () if job.endswith("-merged") else discovered, final] += 1
    return found


def differences(ours: Counter[Target], theirs: Counter[Target]) -> set[str]:
    """Describes each target that only one side has, by how it differs from the other side's most similar one."""

    def pairs(target: Target) -> set[str]:
        return {target[0], *(f"{k}={v!r}" for k, v in target[1]), *(f"final {k}={v!r}" for k, v in target[2])}

    only_ours, found = [pairs(target) for target in (ours - theirs).elements()], set()
    for wanted in map(pairs, (theirs - ours).elements()):
        nearest = min(only_ours, key=lambda candidate: len(candidate ^ wanted), default=set())
        if nearest:
            only_ours.remove(nearest)
        found.add(f"only Prometheus has {sorted(wanted - nearest)}, only the gateway has {sorted(nearest - wanted)}")
    return found | {f"only the gateway has {sorted(extra)}" for extra in only_ours}


@scenario()
def roles(trial: Trial) -> None:
    """For each role, the active and dropped targets are equal, with their discovered and their final labels."""
    if not (program := os.environ.get("BULKHEAD_PROMETHEUS_BIN")):
        pytest.skip("Prometheus 3 cannot be compiled, and BULKHEAD_PROMETHEUS_BIN is not set")
    trial.create_namespace()
    Backend(trial)
    create_services(trial, create_pods(trial))
    create_ingresses(trial)
    configured = {name: job | {"relabel": rules(name), "interval": "1h"} for name, job in jobs(trial.namespace).items()}
    scrape = {"kubernetes": configured, "servicemonitors": None, "annotated_pods": None}
    release = Release(trial)
    values = {"gateway": {"replicas": 1, "autoscaling": {"enabled": False}, "config": {"scrape": scrape}}}
    release.install("alloy-gateway", values=values)
    prometheus = start_prometheus(trial, program)
    counts: dict[str, int] = {}

    def compare() -> None:
        theirs = targets_by_job(prometheus.get("/api/v1/targets").json())
        ours = targets_by_job(release.api("bulkhead-0", "/api/v1/targets"))
        expect(set(theirs) == set(configured), f"Prometheus has targets only for {sorted(theirs)}")
        found = [
            f"{job}: {one}" for job in configured for one in sorted(differences(ours.get(job, Counter()), theirs[job]))
        ]
        (trial.directory / "differences.txt").write_text("\n".join(found))
        expect(not found, f"{len(found)} differences are in differences.txt, such as {''.join(found[:1])[:600]}")
        counts.update({job: targets.total() for job, targets in theirs.items()})

    wait_until_passes("equal targets", compare, 90)
    # Both sides must also follow changes. The ended pod is in no slice, because Prometheus does not update the
    # targets of a slice when only a pod's labels change.
    for kind, name in (("Pod", "ended"), ("Service", "plain"), ("Ingress", "shop")):
        trial.patch(kind, name, {"metadata": {"labels": {"version": "2"}}})
    trial.cluster.request("DELETE", trial.path("Pod", "unready"))
    trial.cluster.request("DELETE", trial.path("Service", "external"))
    wait_for("Prometheus to see the change", lambda: b'"unready"' not in prometheus.get("/api/v1/targets").body)
    before = dict(counts)
    wait_until_passes("equal targets after a change", compare, 90)
    release.check_log()
    equal = (f"{role} {before[role]}" for role in ROLES)
    print(f"targets that are equal to Prometheus': {', '.join(equal)}")
