"""Runs every `kubectl` and `helm` command of the manual, the chart's notes and its refusals, as written.

The commands are taken from the files, so a new one is run without a change here. It has to work against the release
`bulkhead` in the namespace `telemetry`, and exit with 0. The scenarios `storage-class` and `guide` run their own
procedures.
"""

import re
import tarfile

from testkit.checks import Failed, expect
from testkit.net import fetch

from .. import documents
from ..alerts import OF_OUTAGE
from ..kube import ROOT, wait_for
from ..release import CHART, TIMEOUT, Release
from ..trial import Trial, scenario


def documented_commands() -> list[str]:
    pages = (page.read_text().replace(documents.storage_procedure(), "") for page in documents.manual())
    return list(dict.fromkeys(command for page in pages for command in documents.commands(page)))


def shell(trial: Trial, command: str) -> str:
    return trial.cluster.run("bash", "-euo", "pipefail", "-c", command, cwd=trial.directory)


def prepare(trial: Trial) -> None:
    """Creates the clone and the values file that the manual assumes."""
    (trial.directory / "helm").symlink_to(ROOT / "helm")
    values = [
        body for _, body in documents.FENCED.findall((CHART / "README.md").read_text()) if "my-values.yaml" in body
    ]
    (trial.directory / "my-values.yaml").write_text(values[0])
    trial.namespace = "telemetry"
    expect("telemetry" not in trial.cluster.run("kubectl", "get", "namespaces"), "the namespace telemetry exists")
    trial.cleanup.callback(trial.kubectl, "delete", "namespace", "telemetry", "--ignore-not-found")
    Release(trial).uninstall_at_the_end()


def check_refusal(trial: Trial, commands: list[str]) -> None:
    """The command in the refusal of a cluster without a key is the README's."""
    try:
        Release(trial).helm("template", CHART, "--set=gateway.cluster.enabled=true")
    except Failed as refusal:
        advice = [command for command in documents.commands(str(refusal)) if command.startswith("kubectl")]
        trial.check(advice and advice[0] in commands, f"the chart's refusal advises {advice}, which the manual lacks")
    else:
        raise Failed("a cluster without a key was rendered")


def check_effect(trial: Trial, command: str, output: str) -> None:
    """Some commands can exit with 0 without doing what the manual says."""
    if "#token=" in command:
        url, _, token = output.strip().partition("#token=")
        page = fetch(url, headers={"Authorization": f"Bearer {token}"})
        expect(b"<html" in page.body.lower(), "the printed link does not open the web UI")
    elif "logs job/" in command:
        expect("memory.budget" in output, f"the check's log does not name the wrong key: {output}")
    elif found := re.search(r"gateway support.*> *(\S+)", command):
        expect(tarfile.is_tarfile(trial.directory / found[1]), f"{found[1]} is not an archive")


@scenario(alone=True)
def manual(trial: Trial) -> None:
    trial.require_local("the commands name the namespace telemetry")
    prepare(trial)
    # The manual's backends do not exist, and its last commands remove the release.
    trial.alerts.allow(*OF_OUTAGE, "ReplicasAbsent")
    release, commands = Release(trial), documented_commands()
    check_refusal(trial, commands)
    installs = [command for command in commands if command.startswith("helm upgrade --install")]
    expect(len(installs) == 1, f"the manual should have one way to install: {installs}")
    notes = list(documents.commands(shell(trial, installs[0])))
    expect(notes, "the chart's notes have no commands")
    release.wait_for_replicas(2)
    trial.kubectl("rollout", "status", "daemonset/bulkhead-collector", TIMEOUT)
    release.check_log()
    release.check_log("collector")
    # These are the situations that some commands are for: an enforced level, a failed check, and other objects.
    trial.kubectl("label", "namespace", "telemetry", "pod-security.kubernetes.io/enforce=restricted")
    release.refusal("gateway.config.memory.budget=1B")
    trial.create("ConfigMap", "k8s-monitoring-alloy-metrics", data={"config.alloy": ""})
    wait_for("the lease for events", lambda: "bulkhead-events" in trial.kubectl("get", "leases"))

    remaining = [command for command in dict.fromkeys(notes + commands) if command not in installs]
    removal = list(documents.commands(documents.section("docs/guides/installing.md", "Removing")))
    # Commands that change the release come last, because they remove the failed check and end a forward.
    remaining.sort(key=lambda command: (command in removal, bool(re.match(r"helm (up|roll)", command))))
    for command in remaining:
        try:
            if " port-forward " in command:
                trial.cleanup.enter_context(trial.cluster.background("bash", "-c", f"exec {command}"))
            elif " wal forget " in command:
                # No destination has been removed here, so the command only reports that it has asked the nodes.
                output = shell(trial, f"{command} 2>&1 || true")
                expect("no node has removed" in output and "bulkhead-1: done" in output, output)
            elif command.endswith("gateway problems"):
                # It exits with 1, because the backends do not exist.
                wait_for("the list of problems", lambda: "it is down" in shell(trial, f"! {command}"))
            else:
                check_effect(trial, command, shell(trial, command))
        except (Failed, OSError) as error:
            trial.problems.append(f"`{command}`: {error}")
    trial.check("storage-" not in trial.kubectl("get", "pvc"), "the commands for removing have left volume claims")
    (trial.directory / "commands.txt").write_text("\n".join(installs + remaining) + "\n")
    print(f"{len(installs + remaining)} commands were run; they are listed in {trial.directory}/commands.txt")
