"""A minimal API server for the chart's `lookup` calls. It authorizes every request."""

import json
from collections.abc import Sequence

import helm_python as helm
from testkit.net import HttpServer, Json, Request, Response

from .chart import NAMESPACE, RELEASE, load

RBAC = "rbac.authorization.k8s.io/v1"


def resource_list(group_version: str, **is_namespaced: bool) -> Json:
    resources = [
        {"name": f"{kind.lower()}s", "singularName": "", "namespaced": namespaced, "kind": kind, "verbs": ["get"]}
        for kind, namespaced in is_namespaced.items()
    ]
    return {"kind": "APIResourceList", "groupVersion": group_version, "resources": resources}


def install(values: Json, existing: Sequence[Json] = ()) -> dict[str, str]:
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
        f"/apis/apps/v1/namespaces/{NAMESPACE}/statefulsets": no_statefulsets,
        **{f"/api/v1/namespaces/{NAMESPACE}/{o['kind'].lower()}s/{o['metadata']['name']}": o for o in existing},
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
        with helm.Config(kubeconfig_content=json.dumps(kubeconfig), namespace=NAMESPACE) as config:
            return config.render(load(), values, name=RELEASE, namespace=NAMESPACE)
