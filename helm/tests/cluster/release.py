"""The release `bulkhead` in a scenario's namespace, with the values of the Alloy deployment that the chart replaces."""

import base64
import json
import re
import secrets
from contextlib import suppress
from pathlib import Path

from testkit.checks import Failed, expect
from testkit.net import Json, fetch, metric_sum

from .kube import ROOT, TIMEOUT_SECONDS, is_ready, wait_for
from .trial import Trial

CHART = ROOT / "helm/bulkhead"
# With these values, each record gets a label of its namespace and one of its node.
METADATA = [
    {"name": "creator", "from": ["namespace.label.app.kubernetes.io/created-by"]},
    {"name": "os", "from": ["node.label.kubernetes.io/os"]},
]
METADATA_LABELS = {"creator": "bulkhead-tests", "os": "linux"}
TIMEOUT = f"--timeout={TIMEOUT_SECONDS}s"


class Release:
    def __init__(self, trial: Trial) -> None:
        self.trial = trial

    def helm(self, command: str, *arguments: str | Path) -> str:
        return self.trial.cluster.run("helm", command, "bulkhead", *arguments, "-n", self.trial.namespace)

    def install(self, case: str, *flags: str, values: Json = None, chart: Path = CHART) -> None:
        """Installs ci/CASE-values.yaml, then the overrides for the test cluster, then `values` and `flags`."""
        trial = self.trial
        text = (chart / f"ci/{case}-values.yaml").read_text()
        # Every backend becomes the scenario's, so that nothing reaches a real one of that name in a user's cluster.
        text = re.sub(r"[\w.-]+\.svc(:\d+)?", f"backend.{trial.namespace}.svc:8080", text)
        text = text.replace("credentials: { shop:", f"credentials: {{ {trial.namespace}:")
        text = text.replace("namespaces: [ shop ]", f"namespaces: [ {trial.namespace} ]")
        files = []
        for number, content in enumerate([text, json.dumps(self.overrides(text, chart)), json.dumps(values or {})]):
            files.append(trial.directory / f"values-{number}.yaml")
            files[-1].write_text(content)
        keys = {"cluster-key": secrets.token_hex(32), "page-token": secrets.token_hex(32)}
        trial.create("Secret", "bulkhead-keys", stringData=keys)
        self.uninstall_at_the_end()
        self.helm("install", chart, *(f"--values={file}" for file in files), "--wait", TIMEOUT, *flags)

    def overrides(self, text: str, chart: Path) -> Json:
        settings = self.trial.settings
        image = {"tag": settings.tag if chart == CHART else settings.earlier_tag}
        values: Json = {
            "global": {"imageRegistry": settings.registry},
            "images": {"gateway": image, "probe": image},
            "monitoring": {"enabled": self.trial.cluster.serves("ServiceMonitor")},
            "gateway": {
                # Many replicas have to fit on two nodes, and only the scenario may change their number.
                "resources": {"requests": {"cpu": "100m", "memory": "128Mi"}},
                "autoscaling": {"cpu": 100_000, "memory": 0},
                "storage": {"className": settings.storage_classes[0]},
            },
        }
        if "tempo:" in text:
            # The backend has no gRPC.
            values["send"] = {"otlp": {"tempo": {"protocol": "http"}}}
        if not settings.is_local:
            # A user's workloads are neither scraped nor profiled, and no setting of a node is changed.
            monitors = {"namespaces": [self.trial.namespace]} if "servicemonitors" in text else None
            values["gateway"]["config"] = {
                "scrape": {"servicemonitors": monitors, "annotated_pods": None},
                "profiles": None,
            }
            values["collector"] = {"perfEventParanoid": None, "probe": {"hz": 0}}
        return values

    def uninstall_at_the_end(self) -> None:
        # Deleting the namespace would leave the release's ClusterRoles behind.
        self.trial.cleanup.callback(self.helm, "uninstall", "--ignore-not-found")
        self.trial.cleanup.callback(self.check_all_accounted)

    def check_all_accounted(self) -> None:
        """No gateway may have lost the outcome of a record, in any scenario."""
        for pod in [*self.pods("gateway"), *self.pods("collector")]:
            # A pod that is pending or has just gone has no log.
            with suppress(Failed):
                is_accounted = "records have no outcome" not in self.trial.log(pod, "gateway")
                self.trial.check(is_accounted, f"{pod} has unaccounted records")

    def upgrade(self, settings: str, *flags: str) -> None:
        self.helm("upgrade", CHART, "--reset-then-reuse-values", "--set", settings, TIMEOUT, "--history-max=0", *flags)

    def plan(self, settings: str) -> str:
        """Returns the manifests that an upgrade would apply."""
        return self.helm("upgrade", CHART, "--reset-then-reuse-values", "--set", settings, TIMEOUT, "--dry-run=server")

    def limit_autoscaler(self, minimum: int, maximum: int) -> None:
        """Changes the limits without Helm, which would scale the workload before the autoscaler does."""
        change = json.dumps({"spec": {"minReplicas": minimum, "maxReplicas": maximum}})
        self.trial.kubectl("patch", "horizontalpodautoscaler", "bulkhead", "--patch", change)

    def refusal(self, settings: str) -> str:
        """Returns the error of an upgrade that has to fail."""
        try:
            self.upgrade(settings)
        except Failed as error:
            return str(error)
        raise Failed(f"an upgrade with {settings} was accepted")

    def pods(self, component: str = "gateway") -> dict[str, Json]:
        return {
            pod["metadata"]["name"]: pod
            for pod in self.trial.get("Pod")["items"]
            if pod["metadata"].get("labels", {}).get("app.kubernetes.io/component") == component
        }

    def uids(self) -> set[str]:
        return {pod["metadata"]["uid"] for pod in self.pods().values()}

    def wait_for_replicas(self, count: int) -> None:
        """Waits until exactly that many replicas exist, all ready and of the newest revision."""

        def is_rolled_out() -> bool:
            live, pods = self.trial.get("StatefulSet", "bulkhead"), self.pods().values()
            revision = live["status"].get("updateRevision")
            current = [
                is_ready(pod) and pod["metadata"]["labels"]["controller-revision-hash"] == revision for pod in pods
            ]
            expect(current == [True] * count, f"{sum(current)} of {len(pods)} are ready and up to date")
            return bool(live["status"]["observedGeneration"] == live["metadata"]["generation"])

        wait_for(f"{count} replicas", is_rolled_out)

    def replace(self, pod: str) -> None:
        """Deletes a replica, and returns as soon as its replacement is ready."""
        self.trial.kubectl("delete", "pod", pod)
        wait_for(f"{pod} to be ready", lambda: is_ready(self.trial.get("Pod", pod)))

    def update_volumes(self, *pods: str) -> None:
        """Makes the kubelets update these pods' Secrets and ConfigMaps now, instead of within a minute or two."""
        for pod in pods:
            self.trial.patch("Pod", pod, {"metadata": {"annotations": {"updated": secrets.token_hex(4)}}})

    def wait_for_collectors(self) -> None:
        self.trial.kubectl("rollout", "status", "daemonset/bulkhead-collector", TIMEOUT)

    def signal(self, pod: Json, container: str, signal: str) -> None:
        """Sends a signal to the first process of a container, from its node."""
        status = next(status for status in pod["status"]["containerStatuses"] if status["name"] == container)
        task = status["containerID"].removeprefix("containerd://")
        self.trial.on_node(pod["spec"]["nodeName"], f"ctr -n k8s.io tasks kill --signal {signal} {task}")

    def metric(self, pod: str, name: str, *labels: str) -> float:
        return metric_sum(self.get(pod, "/metrics"), name, *labels)

    def api(self, pod: str, path: str) -> Json:
        return json.loads(self.get(pod, path))

    def token(self) -> str:
        containers = next(iter((self.pods() or self.pods("collector")).values()))["spec"]["containers"]
        variables = [variable for container in containers for variable in container.get("env", [])]
        secret = next((it["value"] for it in variables if it["name"] == "TOKEN_SECRET"), "bulkhead-keys")
        return base64.b64decode(self.trial.get("Secret", secret)["data"]["page-token"]).decode()

    def get(self, pod: str, path: str) -> str:
        with self.trial.cluster.forwarded(self.trial.namespace, pod, 12345) as url:
            return fetch(url + path, None, {"Authorization": f"Bearer {self.token()}"}).text()

    def targets(self) -> list[Json]:
        """Returns the active targets of all replicas."""
        return [target for pod in self.pods() for target in self.api(pod, "/api/v1/targets")["data"]["activeTargets"]]

    def check_log(self, component: str = "gateway") -> None:
        """The chart's configuration must cause no warning, and need only rights that the chart grants."""
        for pod in self.pods(component):
            lines = self.trial.log(pod, "gateway").splitlines()
            # The file is named on the line after the warning.
            warnings = [text for text, place in zip(lines, lines[1:]) if "10-chart.yaml" in place]
            warnings += [line for line in lines if "is forbidden" in line]
            self.trial.check(not warnings, f"{pod} warns about the chart's configuration or rights: {warnings}")
