"""What `helm install` renders beside the objects of a cluster."""

import base64

import pytest

from .chart import NAMESPACE, RELEASE, config_of, objects_in
from .lookup import RBAC, install
from .rules import first, of

NOTES = "bulkhead/templates/NOTES.txt"
LOKI = {"url": "http://loki/push"}
OWNER, NAME, INSTANCE = "meta.helm.sh/release-name", "app.kubernetes.io/name", "app.kubernetes.io/instance"


def test_the_gateway_starts_with_the_minimum_of_the_autoscaler():
    assert [o["spec"].get("replicas") for o in of(objects_in(install({})), "StatefulSet")] == [2]


def test_the_key_is_created_once():
    def secrets(existing=()):
        return of(objects_in(install({}, existing)), "Secret")

    created = secrets()
    key, token = (base64.b64decode(created[0]["data"][name]) for name in ("cluster-key", "page-token"))
    assert len(key) >= 32 and key != token
    assert secrets() != created, "two installations got the same key"
    assert secrets(created) == created, "an upgrade changed the key"


def test_both_workloads_hide_the_same_with_the_same_key():
    def stage(name, **keys):
        return {"name": name, "signal": "logs", **keys}

    hashing = stage("cards", redact={"line": ["card"], "with": "hash"})
    of_gateway = [hashing, stage("noise", drop={"line": "x"}), stage("same", delete=["a"]), stage("own", delete=["b"])]
    of_collector = [stage("renamed", delete=["a"]), stage("own", delete=["c"]), stage("pins", redact={"pin": ".*"})]
    values = {"gateway": {"config": {"process": of_gateway}}, "collector": {"config": {"process": of_collector}}}

    objects = objects_in(install(values))

    for workload, names in {
        RELEASE: ["cards", "noise", "same", "own", "pins"],
        f"{RELEASE}-collector": ["renamed", "own", "pins", "cards"],
    }.items():
        stages = {it["name"]: it for it in config_of(objects, workload)["process"]}
        assert list(stages) == names
        assert stages["cards"]["redact"]["key_file"] == "/etc/bulkhead/secret/hash-key"


@pytest.mark.parametrize("values", [{}, {"existingSecret": "keys"}], ids=str)
def test_collector_pods_get_no_token(values):
    objects = objects_in(install(values))
    generated = {o["metadata"]["name"]: o["data"] for o in of(objects, "Secret")}
    volumes = first(objects, "DaemonSet")["spec"]["template"]["spec"]["volumes"]
    sources = next(volume for volume in volumes if volume["name"] == "keys")["projected"]["sources"]

    keys = set()
    for secret in (source["secret"] for source in sources):
        keys |= {item["key"] for item in secret["items"]} if "items" in secret else generated[secret["name"]].keys()
    assert keys == {"fleet-key", "hash-key"}
    assert all(keys <= data.keys() for data in generated.values())


@pytest.mark.parametrize("enabled", ["auto", True, False])
def test_the_notes_say_if_no_alert_is_installed(enabled):
    files = install({"rules": {"enabled": enabled}})
    assert bool(of(objects_in(files), "PrometheusRule")) != ("No alert is installed" in files[NOTES])


def with_own(component, **send):
    return {component: {"config": {"send": send}}}


def route_of_collectors(values):
    """Returns the kinds of destination of the collector pods beside a shared Loki, and the notes."""
    files = install({"send": {"loki": {"a": LOKI}}} | values)
    return list(config_of(objects_in(files), f"{RELEASE}-collector")["send"]), files[NOTES]


@pytest.mark.parametrize(
    "values",
    [
        {},
        with_own("gateway", remote_write={"b": {"url": "http://mimir/push"}}),
        with_own("gateway", otlp={"b": {"endpoint": "http://tempo:4317", "signals": ["traces"]}}),
        with_own("gateway", loki={"b": LOKI | {"where": {"source": "otlp"}}}),
    ],
    ids=["no other destination", "metrics", "traces", "logs of another source"],
)
def test_collector_pods_send_through_the_gateway_pods(values):
    kinds, notes = route_of_collectors(values)
    assert kinds == ["edge"]
    assert "send directly" not in notes


REASONS = {
    "send.loki.b would get their records too": with_own("gateway", loki={"b": LOKI}),
    "send.otlp.b would get their records": with_own("gateway", otlp={"b": {"endpoint": "http://b:4317"}}),
    "replaces the shared destination": with_own("gateway", loki={"a": LOKI | {"tenant": "b"}}),
    "collector.config.send has a backend": with_own("collector", loki={"b": LOKI}),
    "variables whose values differ": {"send": {"loki": {"a": LOKI | {"tenant": "${K8S_NODE_NAME}"}}}},
    "cannot read existingConfigMap": {"gateway": {"existingConfigMap": "a"}},
    "has no gateway pods": {"gateway": {"enabled": False}},
}


@pytest.mark.parametrize("reason", REASONS)
def test_the_notes_say_why_collector_pods_send_directly(reason):
    kinds, notes = route_of_collectors(REASONS[reason])
    assert kinds == ["loki"]
    assert reason in notes


@pytest.mark.parametrize(
    ("metadata", "is_available"),
    [
        pytest.param(None, True, id="no Service"),
        pytest.param({"annotations": {OWNER: RELEASE}}, True, id="this release"),
        pytest.param({"labels": {NAME: "bulkhead", INSTANCE: RELEASE}}, True, id="this release by kubectl"),
        pytest.param({"annotations": {OWNER: "alloy"}}, False, id="another release"),
        pytest.param({"labels": {NAME: "alloy", INSTANCE: RELEASE}}, False, id="another chart by kubectl"),
        pytest.param({}, False, id="no owner"),
    ],
)
def test_a_service_leaves_a_name_to_its_owner(metadata, is_available):
    wanted, defaults = {"alloy", "alloy-node"}, {RELEASE, f"{RELEASE}-collector"}
    values = {
        "gateway": {"service": {"name": "alloy"}},
        "collector": {"service": {"name": "alloy-node"}, "config": {"receive": {"loki": {"auth": "none"}}}},
    }
    names = [] if metadata is None else wanted
    existing = [{"apiVersion": "v1", "kind": "Service", "metadata": {"name": name, **metadata}} for name in names]

    files = install(values, existing)

    services = {o["metadata"]["name"] for o in of(objects_in(files), "Service")}
    assert services - {f"{RELEASE}-cluster"} == (wanted if is_available else defaults)
    assert files[NOTES].count("run `helm upgrade` with the same values") == (0 if is_available else 2)
    assert is_available or not [path for path, text in files.items() if f"alloy.{NAMESPACE}" in text]


@pytest.mark.parametrize(
    ("monitors", "rbac", "wanted"),
    [
        ({}, {}, ["monitoring"]),
        ({"trusted_namespaces": ["infra"]}, {}, ["infra", "monitoring"]),
        ({}, {"controlPlane": False}, []),
        ({}, {"operatorCa": {"enabled": False}}, []),
    ],
    ids=str,
)
def test_the_namespace_of_kube_prometheus_stack_is_trusted(monitors, rbac, wanted):
    existing = [
        {
            "apiVersion": RBAC,
            "kind": "ClusterRoleBinding",
            "metadata": {"name": app, "labels": {"app": app}},
            "subjects": [{"kind": "ServiceAccount", "name": app, "namespace": place}, {"kind": "Group", "name": "g"}],
        }
        for app, place in {"kube-prometheus-stack-operator": "monitoring", "cart": "shop"}.items()
    ]
    values = {"gateway": {"rbac": rbac, "config": {"scrape": {"servicemonitors": monitors}}}}

    config = config_of(objects_in(install(values, existing)), RELEASE)

    assert config["scrape"]["servicemonitors"].get("trusted_namespaces", []) == wanted
