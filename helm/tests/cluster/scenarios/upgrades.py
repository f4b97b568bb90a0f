"""Upgrades, rollbacks and the change of storage class, all while the backends are down."""

import re
from pathlib import Path

import pytest
from testkit.checks import expect
from testkit.last_release import release_commit

from .. import documents
from ..kube import ROOT, is_ready, wait_for
from ..release import CHART, TIMEOUT, Release
from ..traffic import Backend, Sender, Writer
from ..trial import Trial, scenario


def earlier_chart(trial: Trial) -> Path:
    archive = trial.directory / "earlier.tar"
    trial.cluster.run("git", "archive", f"--output={archive}", release_commit(), "helm/bulkhead", cwd=ROOT)
    trial.cluster.run("tar", "-xf", archive, "-C", trial.directory)
    return trial.directory / "helm/bulkhead"


def upgrade_from_earlier(trial: Trial, *flags: str) -> tuple[Release, Backend]:
    """Installs the chart and the programs of the last release, and scales it from two replicas to three."""
    chart = earlier_chart(trial)
    trial.create_namespace(level="privileged" if flags else "restricted")
    backend, release = Backend(trial, is_up=False), Release(trial)
    release.install("alloy-gateway", *flags, chart=chart)
    release.wait_for_replicas(2)
    trial.kubectl("scale", "statefulset/bulkhead", "--replicas=3")
    release.wait_for_replicas(3)
    return release, backend


def upgrade_image(release: Release, replicas: int) -> None:
    pods = release.uids()
    release.upgrade(f"images.gateway.tag={release.trial.settings.tag}")
    release.wait_for_replicas(replicas)
    expect(not pods & release.uids(), "a replica was not replaced")


@scenario()
def upgrade(trial: Trial) -> None:
    """An installation of the last release keeps its records and its number of replicas through an upgrade."""
    release, backend = upgrade_from_earlier(trial)
    sender = Sender(trial, backend)
    upgrade_image(release, 3)
    trial.kubectl("scale", "statefulset/bulkhead", "--replicas=2")
    release.wait_for_replicas(2)
    sender.finish()


@scenario()
def mixed_versions(trial: Trial) -> None:
    """Old and new replicas hand their backlogs to each other, and the collectors are upgraded with theirs."""
    collectors = "--set=collector.enabled=true,collector.probe.hz=0,collector.reportToGateway=true"
    release, backend = upgrade_from_earlier(trial, collectors)
    sender, writer = Sender(trial, backend), Writer(trial, "writer")
    # Replicas before version 0.8 have no fleet key, and refuse the configuration that names it.
    trial.alerts.allow("CollectorDown", "NodeLostWithBacklog", "ReloadFailed")
    trial.patch("StatefulSet", "bulkhead", {"spec": {"updateStrategy": {"type": "OnDelete", "rollingUpdate": None}}})
    release.upgrade(f"images.gateway.tag={trial.settings.tag},images.probe.tag={trial.settings.tag}")

    def scale(replicas: int) -> None:
        sender.send_more()
        trial.kubectl("scale", "statefulset/bulkhead", f"--replicas={replicas}")
        wait_for(f"{replicas} replicas", lambda: [*map(is_ready, release.pods().values())] == [True] * replicas)

    # A new replica leaves the old ones, and then an old one leaves the new ones.
    scale(4)
    scale(3)
    for pod in ("bulkhead-0", "bulkhead-1"):
        release.replace(pod)
    scale(2)
    release.wait_for_replicas(2)
    trial.kubectl("rollout", "status", "daemonset/bulkhead-collector", TIMEOUT)
    written = writer.stop()
    sender.finish()
    backend.count({"pod logs": {writer.key: written}})


@scenario()
def rollback(trial: Trial) -> None:
    """The last release delivers the records that this one has acknowledged."""
    release, backend = upgrade_from_earlier(trial)
    upgrade_image(release, 3)
    sender, pods = Sender(trial, backend), release.uids()
    # These are the flags of the manual. They also restore the number of replicas that the revision was installed with.
    release.helm("rollback", "1", "--force-conflicts", "--wait", TIMEOUT)
    release.wait_for_replicas(2)
    expect(not pods & release.uids(), "a replica was not replaced")
    sender.finish()


def keep_replicas(trial: Trial, *flags: str) -> None:
    """No upgrade changes the number of replicas: at the autoscaler's minimum, above it, or when it is switched."""
    trial.create_namespace()
    release = Release(trial)
    Backend(trial)
    release.install("alloy-gateway", *flags)

    def upgrade_keeps(count: int, settings: str, *more: str) -> None:
        release.wait_for_replicas(count)
        pods = release.uids()
        release.upgrade(settings, *more)
        replicas = trial.get("StatefulSet", "bulkhead")["spec"]["replicas"]
        expect(replicas == count and release.uids() == pods, f"{settings} changed {count} replicas to {replicas}")

    upgrade_keeps(2, "gateway.autoscaling.max=5")
    # The autoscaler may enforce a new minimum during the upgrade, and any other number would then be a conflict.
    planned = release.plan("gateway.autoscaling.min=4")
    expect("\n  replicas: 4\n" in planned, "an upgrade would apply fewer replicas than the new minimum")
    release.limit_autoscaler(3, 5)
    release.wait_for_replicas(3)
    release.limit_autoscaler(2, 5)
    upgrade_keeps(3, "gateway.autoscaling.min=2")
    upgrade_keeps(3, "gateway.autoscaling.max=6")
    upgrade_keeps(3, "gateway.autoscaling.enabled=false,gateway.replicas=3")
    upgrade_keeps(3, "gateway.autoscaling.enabled=true")
    upgrade_keeps(3, "gateway.autoscaling.max=5")


@scenario()
def autoscaler(trial: Trial) -> None:
    keep_replicas(trial)


@scenario()
def autoscaler_helm_3(trial: Trial) -> None:
    """Helm 3 computes its patches on the client, which Helm 4 does with this flag."""
    keep_replicas(trial, "--server-side=false")


@scenario()
def storage_class(trial: Trial) -> None:
    """The commands of the chart's README, without pauses. Only the namespace and the class are replaced."""
    if len(trial.settings.storage_classes) < 2:
        pytest.skip("BULKHEAD_CLUSTER_STORAGE_CLASSES names only one class")
    wanted = trial.settings.storage_classes[1]
    script = "".join(documents.code_blocks(documents.storage_procedure()))
    trial.create_namespace()
    script = script.replace("-n telemetry", f"-n {trial.namespace}").replace("managed-csi-premium", wanted)
    for command in documents.commands(documents.storage_procedure()):
        expect("-n telemetry" in command, f"`{command}` does not name its namespace")
    backend, release = Backend(trial, is_up=False), Release(trial)
    release.install("alloy-gateway")
    release.wait_for_replicas(2)
    sender = Sender(trial, backend)
    advice = re.findall(r"run `(kubectl [^`]+)`", release.refusal(f"gateway.storage.className={wanted}"))
    expect(advice and advice[0] in script, f"the chart's refusal advises {advice}, which the manual does not have")
    trial.cluster.run("bash", "-euo", "pipefail", "-c", script, cwd=CHART.parents[1])
    release.wait_for_replicas(2)
    classes = [claim["spec"]["storageClassName"] for claim in trial.get("PersistentVolumeClaim")["items"]]
    trial.check(classes == [wanted] * 2, f"the claims have the classes {classes}")
    sender.finish()
