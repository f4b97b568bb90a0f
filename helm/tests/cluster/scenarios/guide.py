"""Follows the guide for Kubernetes from its second step to its end, with its values and commands as written.

The images of the first step are already on the nodes. A chart that has only a Service stands in for Alloy's, and the
scenario's backend for all backends.
"""

import os
import re
from pathlib import Path

import documents
from kube import ROOT, wait_for
from release import Release
from testkit.checks import expect
from testkit.net import fetch
from traffic import Backend, Sender
from trial import Trial, scenario

ALLOY_VALUES = Path(__file__).parents[1] / "alloy-gateway.values.yaml"
ALLOY_SERVICE = """
apiVersion: v1
kind: Service
metadata: { name: alloy }
spec:
  selector: { app.kubernetes.io/name: alloy, app.kubernetes.io/instance: alloy }
  ports: [ { name: otlp-http, port: 4318 } ]
"""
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
    chart = trial.directory / "alloy"
    (chart / "templates").mkdir(parents=True)
    (chart / "Chart.yaml").write_text("{ apiVersion: v2, name: alloy, version: 1.0.0 }")
    (chart / "templates/service.yaml").write_text(ALLOY_SERVICE)
    trial.cluster.run("helm", "install", "alloy", chart, "-n", trial.namespace, "-f", ALLOY_VALUES)


def write_values(reader: Reader) -> Path:
    """Tries both ways to the values, and keeps those that the guide prints."""
    values, heading = reader.trial.directory / "my-values.yaml", "2. Write the values"
    (conversion,) = reader.blocks(heading)
    reader.run(conversion)
    expect("local_view: null" in values.read_text(), "the converted values lack the lines that the guide deletes")
    expect("## Check first" in values.with_name("report.md").read_text(), "the report has no checks")

    (text,) = reader.blocks(heading, "yaml")
    text = re.sub(r"[\w.-]+\.svc(:\d+)?", "backend.telemetry.svc:8080", text)
    # The backend has no gRPC.
    values.write_text(text.replace("tls: off", "tls: off, protocol: http"))
    return values


def install(reader: Reader) -> str:
    """Returns the command that has installed the chart."""
    heading = "3. Install the chart"
    command, rollout = reader.blocks(heading)
    (documented,) = reader.blocks(heading, "text")
    notes = reader.run(command)
    expect(documented in notes, f"the chart's notes differ from those in the guide:\n{notes}")

    reader.run(rollout)
    return command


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


def switch_over(reader: Reader, backend: Backend, values: Path, install_command: str) -> None:
    trial = reader.trial
    (patch,) = reader.blocks("7. Switch the senders over")
    reader.run(patch)
    sender = Sender(trial, backend)
    # The guide has no Mimir, which the count of metrics expects.
    sender.signals.remove("metrics")
    sender.finish()

    lasting = re.sub(r".*# only while Alloy.*\n", "", values.read_text()).replace("collector:\n", "")
    values.write_text(lasting.replace("gateway:\n", "gateway:\n  service: { name: alloy }\n"))
    trial.cluster.run("helm", "uninstall", "alloy", "-n", trial.namespace, "--wait")
    trial.cluster.run("bash", "-c", install_command.replace(" install ", " upgrade "), cwd=trial.directory)
    Release(trial).wait_for_replicas(2)
    wait_for("the chart's Service alloy to have endpoints", lambda: trial.get("Endpoints", "alloy").get("subsets"))


@scenario(alone=True)
def guide(trial: Trial) -> None:
    trial.require_local("the commands name the namespace telemetry")
    trial.create_namespace("telemetry", level="baseline")
    reader, backend = Reader(trial), Backend(trial)
    install_alloy(trial)
    Release(trial).uninstall_at_the_end()

    values = write_values(reader)
    install_command = install(reader)
    open_web_ui(reader)
    follow_a_line(reader, backend)
    switch_over(reader, backend, values, install_command)

    # The scenario `manual` runs the commands that other pages have too.
    elsewhere = {command for page in documents.manual() for command in documents.commands(page.read_text())}
    untried = set(documents.commands((ROOT / documents.GUIDE).read_text())) - reader.commands - elsewhere
    trial.check(not untried, f"these commands of the guide were not run: {untried}")
