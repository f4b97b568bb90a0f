"""A minimal API server for the chart's `lookup` calls. It authorizes every request.

The first rendering finds no Secret and must create one. A later rendering finds it and must not change it. A Service
gets the name in the values only if no other owner has it. The namespace of kube-prometheus-stack is trusted.
"""

import base64
import json
from collections.abc import Iterator, Sequence

import helm_python as helm
import yaml
from testkit.net import HttpServer, Json, Request, Response

RBAC = "rbac.authorization.k8s.io/v1"


def resource_list(group_version: str, **is_namespaced: bool) -> Json:
    resources = [
        {"name": f"{kind.lower()}s", "singularName": "", "namespaced": namespaced, "kind": kind, "verbs": ["get"]}
        for kind, namespaced in is_namespaced.items()
    ]
    return {"kind": "APIResourceList", "groupVersion": group_version, "resources": resources}


def render(chart: helm.Chart, release: str, namespace: str, existing: Sequence[Json], values: Json) -> dict[str, str]:
    """Returns the files that `helm install` renders beside the `existing` Secrets, Services and ClusterRoleBindings."""
    bindings = [o for o in existing if o["kind"] == "ClusterRoleBinding"]
    no_statefulsets = {"apiVersion": "apps/v1", "kind": "StatefulSetList", "items": []}
    objects = {
        "/api/v1": resource_list("v1", Namespace=False, Secret=True, Service=True),
        "/apis/apps/v1": resource_list("apps/v1", StatefulSet=True),
        f"/apis/{RBAC}": resource_list(RBAC, ClusterRoleBinding=False),
        f"/apis/{RBAC}/clusterrolebindings": {"apiVersion": RBAC, "kind": "ClusterRoleBindingList", "items": bindings},
        "/api/v1/namespaces/kube-system": {
            "apiVersion": "v1",
            "kind": "Namespace",
            "metadata": {"name": "kube-system"},
        },
        f"/apis/apps/v1/namespaces/{namespace}/statefulsets": no_statefulsets,
        **{f"/api/v1/namespaces/{namespace}/{o['kind'].lower()}s/{o['metadata']['name']}": o for o in existing},
    }
    not_found = {"apiVersion": "v1", "kind": "Status", "status": "Failure", "reason": "NotFound", "code": 404}

    def respond(request: Request) -> Response:
        found = objects.get(request.path.partition("?")[0])
        return Response(200 if found else 404, json.dumps(found or not_found).encode(), "application/json")

    with HttpServer(respond) as server:
        kubeconfig = {
            "apiVersion": "v1",
            "kind": "Config",
            "current-context": "c",
            "clusters": [{"name": "c", "cluster": {"server": f"http://{server.address}"}}],
            "users": [{"name": "u", "user": {}}],
            "contexts": [{"name": "c", "context": {"cluster": "c", "user": "u"}}],
        }
        with helm.Config(kubeconfig_content=json.dumps(kubeconfig), namespace=namespace) as config:
            return config.render(chart, values, name=release, namespace=namespace)


def objects_in(files: dict[str, str]) -> list[Json]:
    return [o for path, text in sorted(files.items()) if path.endswith(".yaml") for o in yaml.safe_load_all(text) if o]


def install(chart: helm.Chart, release: str, namespace: str, existing: Sequence[Json] = ()) -> list[Json]:
    """Returns the objects that `helm install` renders from the default values."""
    return objects_in(render(chart, release, namespace, existing, {}))


def secrets(objects: list[Json]) -> list[Json]:
    return [o for o in objects if o["kind"] == "Secret"]


def problems(chart: helm.Chart, release: str, namespace: str) -> Iterator[str]:
    objects = install(chart, release, namespace)
    if [o["spec"].get("replicas") for o in objects if o["kind"] == "StatefulSet"] != [2]:
        yield "the gateway does not start with the autoscaler's minimum"
    created = secrets(objects)
    if not created:
        yield "no Secret was created"
        return
    key, token = (base64.b64decode(created[0]["data"][name]) for name in ("cluster-key", "page-token"))
    if len(key) < 32 or key == token:
        yield "the cluster key is too short, or equals the web UI's token"
    if secrets(install(chart, release, namespace)) == created:
        yield "two installations got the same key"
    if secrets(install(chart, release, namespace, created)) != created:
        yield "an upgrade changed the key"


def wrong_notes_on_alerts(chart: helm.Chart, release: str, namespace: str) -> Iterator[str]:
    for enabled in ("auto", True, False):
        files = render(chart, release, namespace, [], {"rules": {"enabled": enabled}})
        has_alerts = any(o["kind"] == "PrometheusRule" for o in objects_in(files))
        if has_alerts == ("No alert is installed" in files["bulkhead/templates/NOTES.txt"]):
            yield f"with rules.enabled={enabled}, the notes contradict the objects"


def wrong_routes_of_collectors(chart: helm.Chart, release: str, namespace: str) -> Iterator[str]:
    """Each case has values beside a shared Loki, and the reason in the notes if the collector pods send directly."""
    loki = {"url": "http://loki/push"}

    def with_own(component: str, send: Json) -> Json:
        return {component: {"config": {"send": send}}}

    cases: list[tuple[Json, str | None]] = [
        ({}, None),
        (with_own("gateway", {"remote_write": {"b": {"url": "http://mimir/push"}}}), None),
        (with_own("gateway", {"otlp": {"b": {"endpoint": "http://tempo:4317", "signals": ["traces"]}}}), None),
        (with_own("gateway", {"loki": {"b": loki | {"where": {"source": "otlp"}}}}), None),
        (with_own("gateway", {"loki": {"b": loki}}), "send.loki.b would get their records too"),
        (with_own("gateway", {"otlp": {"b": {"endpoint": "http://b:4317"}}}), "send.otlp.b would get their records"),
        (with_own("gateway", {"loki": {"a": loki | {"tenant": "b"}}}), "replaces the shared destination"),
        (with_own("collector", {"loki": {"b": loki}}), "collector.config.send has a backend"),
        ({"send": {"loki": {"a": loki | {"tenant": "${K8S_NODE_NAME}"}}}}, "variables whose values differ"),
        ({"gateway": {"existingConfigMap": "a"}}, "cannot read existingConfigMap"),
        ({"gateway": {"enabled": False}}, "has no gateway pods"),
    ]
    for values, reason in cases:
        files = render(chart, release, namespace, [], {"send": {"loki": {"a": loki}}} | values)
        maps = {o["metadata"]["name"]: o["data"] for o in objects_in(files) if o["kind"] == "ConfigMap"}
        kinds = list(yaml.safe_load(maps[f"{release}-collector"]["10-chart.yaml"])["send"])
        if kinds != (["loki"] if reason else ["edge"]):
            yield f"{values}: the collector pods send to {kinds}"
        if not reason and "send directly" in files["bulkhead/templates/NOTES.txt"]:
            yield f"{values}: the notes say that they send directly"
        if reason and reason not in files["bulkhead/templates/NOTES.txt"]:
            yield f"{values}: the notes do not say why they send directly"


def wrong_service_names(chart: helm.Chart, release: str, namespace: str) -> Iterator[str]:
    """Installs beside Services that have the wanted names. Each case says whether the release may use those names."""
    wanted, defaults = {"alloy", "alloy-node"}, {release, f"{release}-collector"}
    values = {
        "gateway": {"service": {"name": "alloy"}},
        "collector": {"service": {"name": "alloy-node"}, "config": {"receive": {"loki": {"auth": "none"}}}},
    }
    owner, name, instance = "meta.helm.sh/release-name", "app.kubernetes.io/name", "app.kubernetes.io/instance"
    cases = {
        "no Service": (None, True),
        "this release's": ({"annotations": {owner: release}}, True),
        "this release's, applied by kubectl": ({"labels": {name: "bulkhead", instance: release}}, True),
        "another release's": ({"annotations": {owner: "alloy"}}, False),
        "another chart's, applied by kubectl": ({"labels": {name: "alloy", instance: release}}, False),
        "one without an owner": ({}, False),
    }
    for case, (metadata, is_available) in cases.items():
        names = [] if metadata is None else wanted
        existing = [{"apiVersion": "v1", "kind": "Service", "metadata": {"name": n, **metadata}} for n in names]
        files = render(chart, release, namespace, existing, values)
        services = {o["metadata"]["name"] for o in objects_in(files) if o["kind"] == "Service"}
        if services - {f"{release}-cluster"} != (wanted if is_available else defaults):
            yield f"{case}: the Services are {sorted(services)}"
        notes = files["bulkhead/templates/NOTES.txt"]
        if notes.count("run `helm upgrade` with the same values") != (0 if is_available else 2):
            yield f"{case}: the notes are {notes}"
        if not is_available and any(f"alloy.{namespace}" in text for text in files.values()):
            yield f"{case}: the release refers to the other Service"


def wrong_trusted_namespaces(chart: helm.Chart, release: str, namespace: str) -> Iterator[str]:
    """Installs beside a stack in `monitoring`. Each case has the monitors' section, `gateway.rbac` and the result."""
    existing = [
        {
            "apiVersion": RBAC,
            "kind": "ClusterRoleBinding",
            "metadata": {"name": app, "labels": {"app": app}},
            "subjects": [{"kind": "ServiceAccount", "name": app, "namespace": place}, {"kind": "Group", "name": "g"}],
        }
        for app, place in {"kube-prometheus-stack-operator": "monitoring", "cart": "shop"}.items()
    ]
    cases: list[tuple[Json, Json, list[str]]] = [
        ({}, {}, ["monitoring"]),
        ({"trusted_namespaces": ["infra"]}, {}, ["infra", "monitoring"]),
        ({}, {"controlPlane": False}, []),
        ({}, {"operatorCa": {"enabled": False}}, []),
    ]
    for monitors, rbac, wanted in cases:
        values = {"gateway": {"rbac": rbac, "config": {"scrape": {"servicemonitors": monitors}}}}
        objects = objects_in(render(chart, release, namespace, existing, values))
        data = next(o["data"] for o in objects if o["kind"] == "ConfigMap" and o["metadata"]["name"] == release)
        trusted = yaml.safe_load(data["10-chart.yaml"])["scrape"]["servicemonitors"].get("trusted_namespaces", [])
        if trusted != wanted:
            yield f"with {values}, the trusted namespaces are {trusted}"
