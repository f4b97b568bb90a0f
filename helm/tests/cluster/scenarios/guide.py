"""Follows the guide for Kubernetes from its second step to its end, with its values and commands as written.

The images of the first step are already on the nodes. A chart without pods stands in for Alloy's, unless
BULKHEAD_ALLOY_CHART names its directory. The alerts see only the series that arrive by remote write.
"""

import os
import re
from pathlib import Path

import documents
from alerts import INTERVAL
from kube import ROOT, wait_for
from release import Release
from testkit.checks import expect
from testkit.net import Json, fetch
from traffic import Backend, Sender
from trial import Trial, scenario

ALLOY_VALUES = Path(__file__).parents[1] / "alloy-gateway.values.yaml"
ALLOY_CHART = Path(os.environ.get("BULKHEAD_ALLOY_CHART", ALLOY_VALUES.with_name("old-chart")))
INGRESS = "ingress: { enabled: true, className: nginx, host: alloy.example.org }"
TIME = re.compile(r"^\S+Z ", re.M)


class Reader:
    """Runs the blocks of the guide in a directory that has the clone's `helm`, and notes their commands."""

    def __init__(self, trial: Trial) -> None:
        self.trial = trial
        self.commands: set[str] = set()
        (trial.directory / "helm").symlink_to(ROOT / "helm")

    def blocks(self, heading: str, language: str = "sh") -> list[str]:
        found = documents.FENCED.findall(documents.section(documents.GUIDE, heading))
        return [body for its_language, body in found if its_language == language]

    def note(self, block: str) -> None:
        self.commands.update(documents.commands(f"```sh\n{block}\n```"))

    def run(self, block: str) -> str:
        self.note(block)
        script = f"PATH={os.environ['BULKHEAD_BIN_DIR']}:$PATH TMPDIR=$PWD; export TMPDIR\n{block}"
        return self.trial.cluster.run("bash", "-euo", "pipefail", "-c", script, cwd=self.trial.directory)


def install_alloy(trial: Trial) -> None:
    # Helm prefers this directory to a repository of that name.
    (trial.directory / "grafana").mkdir()
    (trial.directory / "grafana/alloy").symlink_to(ALLOY_CHART)
    settings = f"serviceMonitor.interval={INTERVAL},controller.replicas=0,controller.autoscaling.enabled=false"
    # Helm 3 has installed most releases of Alloy, and its fields conflict with a server-side apply.
    flags = f"--values={ALLOY_VALUES}", f"--set={settings}", "--server-side=false"
    trial.cluster.run("helm", "install", "alloy", ALLOY_CHART, "-n", trial.namespace, *flags)
    trial.cleanup.callback(trial.cluster.run, "helm", "uninstall", "alloy", "-n", trial.namespace, "--ignore-not-found")


def write_values(reader: Reader) -> Path:
    """Tries both ways to the values, and keeps those that the guide prints."""
    values, heading = reader.trial.directory / "my-values.yaml", "2. Write the values"
    (conversion,) = reader.blocks(heading)
    reader.run(conversion)
    expect("local_view: null" in values.read_text(), "the converted values lack the lines that the guide deletes")
    expect("## Check first" in values.with_name("report.md").read_text(), "the report has no checks")

    (text,) = reader.blocks(heading, "yaml")
    text = re.sub(r"http://\S+/api/v1/write", reader.trial.alerts.only_receive(), text)
    # The time of the alerts runs faster, so they need more frequent samples.
    own = f"self: {{ interval: {INTERVAL} }}"
    text = text.replace("scrape: {", f"scrape: {{ {own},").replace("gateway:\n", f"gateway:\n  {INGRESS}\n")
    text += f"  config: {{ scrape: {{ {own} }} }}\nmonitoring: {{ enabled: true, interval: {INTERVAL} }}\n"
    text = re.sub(r"[\w.-]+\.svc(:\d+)?", "backend.telemetry.svc:8080", text)
    # The backend has no gRPC.
    values.write_text(text.replace("tls: off", "tls: off, protocol: http"))
    return values


def install(reader: Reader) -> None:
    heading = "3. Install the chart"
    command, rollout = reader.blocks(heading)
    (documented,) = reader.blocks(heading, "text")
    notes = reader.run(command)
    expect(documented in notes, f"the chart's notes differ from those in the guide:\n{notes}")

    reader.run(rollout)


def open_web_ui(reader: Reader) -> None:
    forward, print_url = reader.blocks("4. Open the web UI")
    reader.note(forward)
    reader.trial.cleanup.enter_context(reader.trial.cluster.background("bash", "-c", f"exec {forward}"))
    expect(b"<html" in fetch(reader.run(print_url).strip()).body.lower(), "the printed URL does not open the web UI")


def follow_a_line(reader: Reader, backend: Backend) -> None:
    hello, logs_of_probes = reader.blocks("5. Follow a log line")
    reader.run(hello)
    expect(reader.run(logs_of_probes), "the probes have no logs")

    heading = "6. Search from your own computer"
    token, top = reader.blocks(heading)
    (session,) = reader.blocks(heading, "console")
    search, documented = session.removeprefix("$ ").split("\n", 1)
    wait_for("the pod's line", lambda: TIME.sub("", reader.run(token + search)) == TIME.sub("", documented))
    expect("loki/logs" in reader.run(top), "`gateway top` does not list the destination")

    # The backend keeps only numbered lines.
    reader.trial.create_pod("numbered", reader.trial.container("numbered", "-c", "print('record guide 0;')"))
    backend.count({"pod logs": {"loki/guide": [0]}})
    backend.check_labels("loki/guide", {"namespace": "telemetry", "pod": "numbered", "collector": "bulkhead"})


def check_owner(trial: Trial, release: str, first: Json) -> None:
    """The Service is still the `first` one. It leads to the pods of the release, which also has the only Ingress."""
    service = trial.get("Service", "alloy")
    expect(service["metadata"]["uid"] == first["metadata"]["uid"], "the Service was replaced")
    expect(service["spec"]["clusterIP"] == first["spec"]["clusterIP"], "the Service has another address")
    for labels in service["metadata"]["labels"], service["spec"]["selector"]:
        expect(labels["app.kubernetes.io/instance"] == release, f"the Service has {labels}")
    ingresses = [ingress["metadata"]["name"] for ingress in trial.get("Ingress")["items"]]
    expect(ingresses == [release], f"the Ingresses are {ingresses}")


def switch_over(reader: Reader, backend: Backend, values: Path) -> None:
    trial = reader.trial
    keep, patch, remove = reader.blocks("7. Switch the senders over")
    reader.run(keep + patch)
    sender = Sender(trial, backend)
    # The guide has no Mimir, which the count of metrics expects.
    sender.signals.remove("metrics")
    # This job ends with the old release, which must not fire an alert.
    wait_for("Alloy's monitor to find the replicas", lambda: trial.alerts.query('cluster_node_info{job="alloy"}'))

    values.write_text(re.sub(r".*# only while Alloy.*\n", "", values.read_text()))
    reader.run(remove)
    Release(trial).wait_for_replicas(2)
    sender.finish()
    wait_for("the old job to end", lambda: not trial.alerts.query('cluster_node_info{job="alloy"}'))
    trial.problems += trial.alerts.problems()


@scenario(alone=True)
def guide(trial: Trial) -> None:
    trial.require_local("the commands name the namespace telemetry")
    trial.create_namespace("telemetry", level="baseline")
    reader, backend = Reader(trial), Backend(trial)
    install_alloy(trial)
    Release(trial).uninstall_at_the_end()

    values = write_values(reader)
    service = trial.get("Service", "alloy")
    install(reader)
    check_owner(trial, "alloy", service)
    open_web_ui(reader)
    follow_a_line(reader, backend)
    switch_over(reader, backend, values)
    check_owner(trial, "bulkhead", service)

    reader.run("".join(reader.blocks("Going back to Alloy")))
    trial.alerts.allow("ReplicasAbsent")
    Release(trial).check_all_accounted()
    Release(trial).helm("uninstall", "--wait")
    check_owner(trial, "alloy", service)

    # The scenario `manual` runs the commands that other pages have too.
    elsewhere = {command for page in documents.manual() for command in documents.commands(page.read_text())}
    untried = set(documents.commands((ROOT / documents.GUIDE).read_text())) - reader.commands - elsewhere
    trial.check(not untried, f"these commands of the guide were not run: {untried}")
