"""Follows the guide for Kubernetes from its second step to its end, with its values and commands as written.

The images of the first step are already on the nodes. The values are converted from those of the deployment's two
releases, and are not edited. A chart with pods/old_collector.py stands in for Alloy's.
"""

import json
import os
import re
import shutil
from copy import copy
from pathlib import Path

from testkit.checks import Failed, expect
from testkit.net import Json, fetch

from .. import documents
from ..kube import ROOT, wait_for, wait_until_passes
from ..release import Release
from ..traffic import Backend, Sender, Writer
from ..trial import Trial, scenario
from .converted import VALUES, create_services

OLD_RELEASES = dict(zip(["alloy", "alloy-collector"], VALUES))
CHECKS_MAX = 8
TIME = re.compile(r"^\S+Z ", re.M)


class Reader:
    """Runs the blocks of the guide in a directory with the clone's `helm` and `scripts`, and notes the commands."""

    def __init__(self, trial: Trial) -> None:
        self.trial = trial
        self.commands: set[str] = set()
        for name in "helm", "scripts":
            (trial.directory / name).symlink_to(ROOT / name)

    def blocks(self, heading: str, language: str = "sh") -> list[str]:
        found = documents.FENCED.findall(documents.section(documents.GUIDE, heading))
        return [body for its_language, body in found if its_language == language]

    def note(self, block: str) -> None:
        self.commands.update(documents.commands(f"```sh\n{block}\n```"))

    def run(self, block: str) -> str:
        self.note(block)
        script = f"PATH={os.environ['BULKHEAD_BIN_DIR']}:$PATH TMPDIR=$PWD; export TMPDIR\n{block}"
        return self.trial.cluster.run("bash", "-euo", "pipefail", "-c", script, cwd=self.trial.directory)

    def error_of(self, block: str) -> str:
        """Runs a block that has to fail."""
        try:
            self.run(block)
        except Failed as error:
            return str(error)
        raise Failed(f"these commands have succeeded: {block}")


def install_alloy(trial: Trial) -> None:
    # Helm prefers this directory to a repository of that name.
    chart = shutil.copytree(Path(__file__).parents[1] / "old-chart", trial.directory / "grafana/alloy")
    container = trial.container("alloy", "old_collector.py", ports=[{"name": "http-metrics", "containerPort": 12345}])
    with (chart / "values.yaml").open("a") as defaults:
        defaults.write(f"container: {json.dumps(container)}\n")

    for release, values in OLD_RELEASES.items():
        # Helm 3 has installed most releases of Alloy, and its fields conflict with a server-side apply.
        flags = "-n", trial.namespace, f"--values={values}", "--server-side=false", "--wait"
        trial.cluster.run("helm", "install", release, chart, *flags)
        uninstall = "helm", "uninstall", release, "-n", trial.namespace, "--ignore-not-found"
        trial.cleanup.callback(trial.cluster.run, *uninstall)


def write_values(reader: Reader) -> None:
    """The API server must accept the values that the guide prints, which the conversion then replaces."""
    trial = reader.trial
    for name, text in zip(["my-values.yaml", "trial.yaml"], reader.blocks("Without a conversion", "yaml"), strict=True):
        (trial.directory / name).write_text(text)
    reader.run(reader.blocks("3. Install the chart")[0].rstrip() + " --dry-run=server")

    (conversion,) = reader.blocks("2. Write the values")
    reader.run(conversion)
    checks = (trial.directory / "report.md").read_text().split("## Commands")[0].count("\n- ")
    trial.check(0 < checks <= CHECKS_MAX, f"the report has {checks} items to check")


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
    expect("loki/default" in reader.run(top), "`gateway top` does not list the destination")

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


def switch_over(reader: Reader, backend: Backend) -> None:
    trial = reader.trial
    keep, patch, remove, last_checks = reader.blocks("7. Switch the senders over")
    reader.run(keep + patch)
    sender = Sender(trial, backend)

    for release in OLD_RELEASES:
        pod = trial.kubectl("get", "pods", "-l", f"app.kubernetes.io/instance={release}", "-o", "name").split()[-1]
        pod = pod.removeprefix("pod/")
        trial.call(pod, "POST", "/848")
        expect(f"{pod} still has records" in reader.error_of(remove), f"the queue of {pod} is not named")
        trial.call(pod, "POST", "/0")
    expect("alloy-collector" in reader.error_of(last_checks), "the last check does not name the old releases")

    reader.run(remove)
    Release(trial).wait_for_replicas(2)
    Release(trial).wait_for_collectors()
    sender.finish()
    writer = Writer(trial, "writer")
    backend.count({"pod logs after the switch": {writer.key: writer.stop()}})
    trial.check(not any("collector" in labels for labels in backend.labels(writer.key)), "the trial's label remains")
    trial.check(not any(row.repeated for row in trial.rows), "records have arrived twice")
    wait_until_passes("the last checks", lambda: expect(reader.run(last_checks), "nothing is printed"), 120)
    trial.problems += trial.alerts.problems()


@scenario(alone=True)
def guide(trial: Trial) -> None:
    trial.require_local("the commands name the namespace telemetry")
    monitoring = copy(trial)
    monitoring.create_namespace("monitoring")
    backend = Backend(monitoring)
    create_services(monitoring, "backend")
    trial.create_namespace("telemetry", level="baseline")
    reader = Reader(trial)
    install_alloy(trial)
    Release(trial).uninstall_at_the_end()

    write_values(reader)
    service = trial.get("Service", "alloy")
    install(reader)
    check_owner(trial, "alloy", service)
    open_web_ui(reader)
    follow_a_line(reader, backend)
    switch_over(reader, backend)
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
