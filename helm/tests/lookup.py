"""A minimal API server, for the chart's `lookup`.

Implements enough of the API to answer what Helm requests when a template looks something up. The first rendering finds no
Secret and must make one, the second finds it and must not touch it. Limitation: it authorizes every request.
"""

import base64
import http.server
import json
import threading

import helm_python as helm
import yaml

KINDS = {
    "kind": "APIResourceList",
    "groupVersion": "v1",
    "resources": [
        {"name": "namespaces", "singularName": "", "namespaced": False, "kind": "Namespace", "verbs": ["get"]},
        {"name": "secrets", "singularName": "", "namespaced": True, "kind": "Secret", "verbs": ["get"]},
    ],
}
APPS = {
    "kind": "APIResourceList",
    "groupVersion": "apps/v1",
    "resources": [
        {"name": "statefulsets", "singularName": "", "namespaced": True, "kind": "StatefulSet", "verbs": ["get"]}
    ],
}


class Cluster(http.server.ThreadingHTTPServer):
    """Objects by path, on a free port of loopback."""

    def __init__(self, namespace):
        super().__init__(("127.0.0.1", 0), Answer)
        system = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "kube-system"}}
        self.objects = {"/api/v1": KINDS, "/apis/apps/v1": APPS, "/api/v1/namespaces/kube-system": system}
        self.objects[f"/apis/apps/v1/namespaces/{namespace}/statefulsets"] = {
            "apiVersion": "apps/v1",
            "kind": "StatefulSetList",
            "items": [],
        }
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def kubeconfig(self):
        server = f"http://127.0.0.1:{self.server_port}"
        return json.dumps(
            {
                "apiVersion": "v1",
                "kind": "Config",
                "current-context": "c",
                "clusters": [{"name": "c", "cluster": {"server": server}}],
                "users": [{"name": "u", "user": {}}],
                "contexts": [{"name": "c", "context": {"cluster": "c", "user": "u"}}],
            }
        )


class Answer(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        found = self.server.objects.get(self.path.split("?")[0])
        body = json.dumps(
            found or {"apiVersion": "v1", "kind": "Status", "status": "Failure", "reason": "NotFound", "code": 404}
        ).encode()
        self.send_response(200 if found else 404)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


def install(chart, release, namespace, there=()):
    """The defaults as `helm install` renders them, where `there` are the namespace's Secrets."""
    cluster = Cluster(namespace)
    cluster.objects |= {f"/api/v1/namespaces/{namespace}/secrets/{s['metadata']['name']}": s for s in there}
    try:
        with helm.Config(kubeconfig_content=cluster.kubeconfig(), namespace=namespace) as config:
            files = config.render(chart, {}, name=release, namespace=namespace)
        return [
            o for path, text in sorted(files.items()) if path.endswith(".yaml") for o in yaml.safe_load_all(text) if o
        ]
    finally:
        cluster.shutdown()
        cluster.server_close()


def secrets(objects):
    return [o for o in objects if o["kind"] == "Secret"]


def complaints(chart, release, namespace):
    objects = install(chart, release, namespace)
    if [o["spec"].get("replicas") for o in objects if o["kind"] == "StatefulSet"] != [2]:
        yield "the gateway does not start with the autoscaler's minimum"
    made = secrets(objects)
    if not made:
        yield "no Secret was made"
        return
    key, token = (base64.b64decode(made[0]["data"][name]) for name in ("cluster-key", "page-token"))
    if len(key) < 32 or key == token:
        yield "the key is short, or the page's token as well"
    if secrets(install(chart, release, namespace)) == made:
        yield "two clusters got one key"
    if secrets(install(chart, release, namespace, there=made)) != made:
        yield "an upgrade changed the key"
