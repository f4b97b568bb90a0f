"""Replicas are added and removed while the backends are down, so every acknowledged record is on some volume."""

from testkit.checks import expect

from ..kube import wait_for
from ..release import Release
from ..traffic import Backend, Sender
from ..trial import Trial, scenario

WAITING_LOGS = ("bulkhead_waiting_records", 'destination="loki/logs"')


def fill_every_replica(release: Release, sender: Sender) -> None:
    sender.send_more()
    wait_for("a backlog on every replica", lambda: all(release.metric(pod, *WAITING_LOGS) for pod in release.pods()))


@scenario(short=True)
def scaling(trial: Trial) -> None:
    """The autoscaler goes from 2 to 6 replicas and back. Its limits drive it, so four replicas leave at once."""
    trial.create_namespace()
    backend, release = Backend(trial, is_up=False), Release(trial)
    release.install("alloy-gateway")
    release.wait_for_replicas(2)
    sender = Sender(trial, backend)
    release.limit_autoscaler(6, 6)
    release.wait_for_replicas(6)
    fill_every_replica(release, sender)
    release.limit_autoscaler(2, 2)
    release.wait_for_replicas(2)
    sender.finish()


@scenario()
def quick_restarts(trial: Trial) -> None:
    """Replicas without a persistent volume are replaced faster than the DNS cache learns their addresses."""
    trial.create_namespace()
    backend, release = Backend(trial, is_up=False), Release(trial)
    release.install("alloy-gateway", "--set=gateway.storage.type=emptyDir,gateway.storage.acceptLoss=true")
    release.wait_for_replicas(2)
    sender = Sender(trial, backend)
    fill_every_replica(release, sender)
    for pod in ("bulkhead-1", "bulkhead-0", "bulkhead-0", "bulkhead-1"):
        release.replace(pod)
    sender.finish()


@scenario()
def pending_replica(trial: Trial) -> None:
    """A replica is scaled away while it is Pending. The others report its backlog, which arrives when it returns."""
    trial.create_namespace()
    backend, release = Backend(trial, is_up=False), Release(trial)
    fixed = "--set=gateway.autoscaling.enabled=false,gateway.replicas=3"
    release.install("alloy-gateway", fixed, "--set=gateway.config.cluster.orphaned_after=10s")
    sender = Sender(trial, backend)
    fill_every_replica(release, sender)

    def orphaned() -> float:
        return max(release.metric(f"bulkhead-{n}", "bulkhead_orphaned_wal_records", '"bulkhead-2"') for n in (0, 1))

    def change(replicas: int, pool: str | None) -> None:
        # A node selector that matches nothing does what cordoning would, without touching a node.
        template = {"spec": {"nodeSelector": {"agentpool": pool}}}
        strategy = {"type": "OnDelete", "rollingUpdate": None}
        spec = {"replicas": replicas, "updateStrategy": strategy, "template": template}
        trial.patch("StatefulSet", "bulkhead", {"spec": spec})

    change(3, "none")
    trial.kubectl("delete", "pod", "bulkhead-2")
    expect("nodeName" not in trial.wait_for_phase("bulkhead-2", "Pending")["spec"], "the replica was scheduled")
    change(2, "none")
    wait_for("the Pending replica to be removed", lambda: len(release.pods()) == 2)
    backend.start()
    print(f"{wait_for('a report of orphaned records', orphaned, 120):.0f} records were reported as orphaned")
    trial.alerts.require("OrphanedWal", node="bulkhead-2")
    change(3, None)
    sender.finish()
    wait_for("the report to be withdrawn", lambda: not orphaned(), 120)
