"""A Prometheus that evaluates the chart's alerts on the metrics of one scenario's gateways.

Scenarios last minutes, so its time runs `SPEED` times as fast: every `for`, range and offset of the rules is divided by
that factor, and so are the usual intervals. The ranges have to shrink too, because a rule such as
`rate(x[5m]) > 0` with `for: 15m` ignores a single event only while its range is shorter than its `for`.
"""

import json
import re
from collections.abc import Callable, Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import Self

from testkit.checks import Failed, expect
from testkit.net import HttpServer, Json, Request, Response, fetch
from testkit.programs import Prometheus

from .kube import ROOT, Cluster, is_ready, wait_for

RULES = [ROOT / "helm/bulkhead/files/rules/bulkhead.yaml"]
PORT = 12345
SPEED = 10
INTERVAL = f"{30 // SPEED}s"
LOOKBACK = f"{300 // SPEED}s"
DURATION = re.compile(r"(\bfor: |\[| offset )(\d+)([smhd])\b")
SECONDS = {"s": 1, "m": 60, "h": 3600, "d": 86400}

# A scenario whose backends are down for long enough causes these.
OF_OUTAGE = ("DestinationBehind", "RemoteWriteBehind")

Labels = dict[str, str]


def sped_up(rules: str) -> str:
    return DURATION.sub(lambda found: f"{found[1]}{int(found[2]) * SECONDS[found[3]] * 1000 // SPEED}ms", rules)


def component_of(pod: Json) -> str:
    return str(pod["metadata"].get("labels", {}).get("app.kubernetes.io/component", ""))


def describe(alert: Labels) -> str:
    labels = (f"{name}={value}" for name, value in alert.items() if name in ("job", "instance", "node", "destination"))
    return f"{alert['alertname']} ({', '.join(labels)})"


class Receiver(Prometheus):
    """A Prometheus that listens on `host`."""

    host = "127.0.0.1"

    def arguments(self) -> Sequence[object]:
        return [str(word).replace("address=127.0.0.1", f"address={self.host}") for word in super().arguments()]


class Alerts:
    """`namespace` returns the scenario's namespace, which is empty until the scenario has created it."""

    def __init__(
        self, cluster: Cluster, program: Path, directory: Path, namespace: Callable[[], str], is_local: bool
    ) -> None:
        self.cluster, self.namespace, self.is_local = cluster, namespace, is_local
        self.prometheus = Receiver(program, directory, f"--query.lookback-delta={LOOKBACK}")
        self.allowed: set[str] = set()
        self.is_scraping = True

    def __enter__(self) -> Self:
        self.server = HttpServer(self.respond)
        for file in RULES:
            (self.prometheus.directory / file.name).write_text(sped_up(file.read_text()))
        discovery = {"url": f"http://{self.server.address}/targets", "refresh_interval": INTERVAL}
        self.prometheus.config = {
            "global": {"scrape_interval": INTERVAL, "evaluation_interval": INTERVAL},
            "rule_files": [file.name for file in RULES],
            "scrape_configs": [{"job_name": "pods", "honor_labels": True, "http_sd_configs": [discovery]}],
            "storage": {"tsdb": {"out_of_order_time_window": "1h"}},
        }
        self.prometheus.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.prometheus.stop()
        self.server.__exit__()

    def gateways(self) -> dict[str, Json]:
        namespace = self.namespace()
        pods = self.cluster.get("Pod", namespace)["items"] if namespace else []
        running = (pod for pod in pods if pod["status"]["phase"] == "Running" and "podIP" in pod["status"])
        return {pod["metadata"]["name"]: pod for pod in running if component_of(pod) in ("gateway", "collector")}

    def target(self, name: str, pod: Json) -> Json:
        labels = {"job": component_of(pod), "namespace": self.namespace(), "pod": name, "instance": name}
        if self.is_local:
            return {"targets": [f"{pod['status']['podIP']}:{PORT}"], "labels": labels}
        return {"targets": [self.server.address], "labels": labels | {"__metrics_path__": f"/pods/{name}"}}

    def respond(self, request: Request) -> Response:
        """Serves the targets to Prometheus, and the metrics of pods to which this machine has no route."""
        try:
            if request.path == "/targets":
                targets = [self.target(name, pod) for name, pod in self.gateways().items() if self.is_scraping]
                return Response(200, json.dumps(targets).encode(), "application/json")
            with self.cluster.forwarded(self.namespace(), f"pod/{request.path.removeprefix('/pods/')}", PORT) as url:
                return Response(200, fetch(f"{url}/metrics").body)
        except (Failed, OSError) as error:
            return Response(502, str(error).encode())

    def open_to_pods(self) -> Json:
        """Returns a `remote_write` destination for the series of `scrape.self`. It is only for the local cluster."""
        self.prometheus.stop()
        # The local cluster's network has no link to the machine's.
        self.prometheus.host = "0.0.0.0"
        self.prometheus.start().wait_ready()
        host = self.cluster.get("Endpoints", "default", "kubernetes")["subsets"][0]["addresses"][0]["ip"]
        own_series = {"source_labels": ["job"], "regex": "bulkhead", "action": "keep"}
        return {"url": f"http://{host}:{self.prometheus.port}/api/v1/write", "write_relabel": [own_series]}

    def only_receive(self) -> str:
        """Stops scraping, so that the alerts see only the series that the gateways write to the returned URL."""
        self.is_scraping = False
        return str(self.open_to_pods()["url"])

    def query(self, expression: str) -> list[Labels]:
        return [row["metric"] for row in self.prometheus.query(expression)]

    def fired(self) -> list[Labels]:
        """Returns every alert that has fired since the start."""
        return self.query('last_over_time(ALERTS{alertstate="firing"}[1d])')

    def summary(self) -> str:
        """Names the alerts that have fired, and those that were only pending."""
        fired = {alert["alertname"] for alert in self.fired()}
        pending = {alert["alertname"] for alert in self.query("last_over_time(ALERTS[1d])")} - fired
        states = {"fired": fired, "only pending": pending}
        return "; ".join(f"{state}: {', '.join(sorted(names))}" for state, names in states.items() if names)

    def allow(self, *names: str) -> None:
        """Declares alerts that the scenario's faults may cause."""
        known = {name for file in RULES for name in re.findall(r"- alert: (\w+)", file.read_text())}
        expect(known.issuperset(names), f"the chart has no alert {set(names) - known}")
        self.allowed.update(names)

    def require(self, name: str, **labels: str) -> None:
        """Waits until the alert has fired with these labels."""
        self.allow(name)
        wanted = {"alertname": name, **labels}
        wait_for(f"the alert {wanted}", lambda: any(wanted.items() <= alert.items() for alert in self.fired()), 300)

    def wait_for_scrapes(self) -> None:
        """Waits until each ready gateway has been scraped, and the rules have been evaluated after that."""

        def are_scraped() -> bool:
            scraped = {labels.get("pod") for labels in self.query("max_over_time(up[1d]) == 1")}
            missing = [name for name, pod in self.gateways().items() if is_ready(pod) and name not in scraped]
            expect(not missing, f"it has no metrics of {missing}")
            return True

        wait_for("Prometheus to scrape the gateways", are_scraped, 90)
        since = datetime.now(UTC)

        def are_evaluated() -> bool:
            groups = self.prometheus.get("/api/v1/rules").json()["data"]["groups"]
            return min(datetime.fromisoformat(group["lastEvaluation"]) for group in groups) > since

        wait_for("Prometheus to evaluate the alerts", are_evaluated)

    def problems(self) -> list[str]:
        """Describes the alerts that have fired without being declared. It first waits for those that are pending."""
        self.prometheus.wait_ready()
        self.wait_for_scrapes()

        def is_decided() -> bool:
            pending = [
                alert for alert in self.query('ALERTS{alertstate="pending"}') if alert["alertname"] not in self.allowed
            ]
            expect(not pending, ", ".join(map(describe, pending)))
            return True

        wait_for("the pending alerts to fire or end", is_decided)
        failures = self.prometheus.metric("prometheus_rule_evaluation_failures_total")
        problems = [f"{failures:.0f} evaluations of alerts have failed; see {self.prometheus.log}"] if failures else []
        unexpected = [alert for alert in self.fired() if alert["alertname"] not in self.allowed]
        return problems + [f"the alert {text} has fired" for text in sorted(set(map(describe, unexpected)))]
