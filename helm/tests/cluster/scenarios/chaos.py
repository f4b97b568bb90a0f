"""Random disturbances for an hour, with numbered records of all four signals. It runs only if it is named.

BULKHEAD_CHAOS_SEED repeats the actions of a run, and BULKHEAD_CHAOS_STEPS changes their number. With an odd seed, the
collectors send through the replicas.
"""

import os
import random
import time
from collections import Counter
from contextlib import suppress

from testkit.checks import Failed

from .. import network, teams
from ..release import TIMEOUT, Release
from ..traffic import Backend, Sender, Writer
from ..trial import Trial, scenario

STEP_SECONDS = 120
API_OUTAGE_SECONDS = 60
REPLICAS_MAX = 5
# The actions cause these for a while. The alerts for dropped, damaged and rejected records must not fire.
ALERTS = (
    "PodsUnknown",
    "CollectionIncomplete",
    "OrphanedWal",
    "CollectorDown",
    "NodeLostWithBacklog",
    "ProbeDown",
    "ReplicasAbsent",
    "ClusterConfigurationDrift",
    "TargetsUnowned",
    "TargetsDoubleOwned",
)


class Actions:
    """Each action returns a description when it has begun. A roll-out may still run when the next one begins."""

    def __init__(self, release: Release, backend: Backend, seed: int) -> None:
        self.trial, self.release, self.backend = release.trial, release, backend
        self.random = random.Random(seed)
        self.revision = 1
        self.is_backend_up = True

    def change(self, settings: str) -> str:
        self.release.upgrade(settings)
        self.revision += 1
        return settings

    def upgrade(self) -> str:
        interval = f"config.scrape.self.interval={10 + self.revision}s"
        return self.change(f"gateway.{interval},collector.{interval}")

    def rollback(self) -> str:
        revision = self.random.randint(1, self.revision)
        self.release.helm("rollback", str(revision), TIMEOUT, "--history-max=0")
        self.revision += 1
        return f"to revision {revision}"

    def scale(self) -> str:
        return self.change(f"gateway.replicas={self.random.randint(2, REPLICAS_MAX)}")

    def drain(self) -> str:
        node = self.random.choice(["node1", "node2"])
        replicas = "--pod-selector=app.kubernetes.io/component=gateway"
        try:
            # A volume ties its replica to the node, so the disruption budget lets only one of them go.
            with suppress(Failed):
                self.trial.kubectl("drain", node, replicas, "--ignore-daemonsets", "--timeout=40s")
        finally:
            self.trial.kubectl("uncordon", node)
        return node

    def kill(self) -> str:
        component, container = self.random.choice(
            [("gateway", "gateway"), ("collector", "gateway"), ("collector", "probe")]
        )
        pods = list(self.release.pods(component).values())
        pod = pods[self.random.randrange(1000) % len(pods)]
        # The container may be restarting.
        with suppress(Failed, KeyError):
            self.release.signal(pod, container, "SIGKILL")
        return f"{container} of {pod['metadata']['name']}"

    def api_outage(self) -> str:
        with network.filtered(self.trial, network.api_outage()):
            self.trial.kubectl("delete", "pod", "--wait=false", "bulkhead-1", *self.release.pods("collector"))
            time.sleep(API_OUTAGE_SECONDS)
        return "a replica and the collectors have started meanwhile"

    def backend_outage(self) -> str:
        self.is_backend_up = not self.is_backend_up
        (self.backend.start if self.is_backend_up else self.backend.stop)()
        return "ends" if self.is_backend_up else "begins"


def check_accounts(trial: Trial, release: Release) -> None:
    for pod in [*release.pods(), *release.pods("collector")]:
        # A pod that is starting or stopping does not respond.
        with suppress(Failed, OSError, IndexError):
            unaccounted = release.metric(pod, "bulkhead_destination_unaccounted_records_total")
            trial.check(not unaccounted, f"{pod} has {unaccounted} unaccounted records")


@scenario(alone=True, by_name=True)
def chaos(trial: Trial) -> None:
    """No acknowledged record is missing, has the wrong tenant, or keeps its secret."""
    trial.require_local("it drains nodes, kills processes and filters packets")
    seed = int(os.environ.get("BULKHEAD_CHAOS_SEED") or random.randrange(1_000_000))
    steps = int(os.environ.get("BULKHEAD_CHAOS_STEPS") or 30)
    print(f"the seed is {seed}")
    trial.create_namespace(level="privileged")
    backend, release = Backend(trial), Release(trial)
    trial.alerts.allow(*ALERTS)
    values = teams.values()
    values["gateway"]["autoscaling"] = {"enabled": False}
    values["collector"]["sendThroughGateway"] = seed % 2 == 1
    release.install("alloy-gateway", values=values)
    sender = Sender(trial, backend, teams.labels("sender"), with_profiles=True)
    writers = [Writer(trial, node, teams.labels(node), nodeName=node) for node in ("node1", "node2")]
    actions = Actions(release, backend, seed)
    kinds = [actions.upgrade, actions.rollback, actions.scale, actions.drain, actions.kill]
    kinds += [actions.api_outage, actions.backend_outage]
    # Every kind occurs equally often, in a random order.
    plan = [kind for _ in range(steps) for kind in actions.random.sample(kinds, len(kinds))][:steps]
    for action in plan:
        started = time.monotonic()
        print(f"{time.strftime('%T')} {action.__name__}: {action()}", flush=True)
        time.sleep(max(started + STEP_SECONDS - time.monotonic(), 0))
        check_accounts(trial, release)
    print(f"the actions were {dict(Counter(action.__name__ for action in plan))}")
    # A replica that was scaled away while it could not hand over has its backlog on its volume.
    actions.change(f"gateway.replicas={REPLICAS_MAX}")
    release.wait_for_replicas(REPLICAS_MAX)
    written = {writer.key: writer.stop() for writer in writers}
    sender.finish(may_fail=True)
    backend.count({"pod logs": written})
    check_accounts(trial, release)
    teams.check_delivery(trial, backend, [*(writer.source for writer in writers), "connecting", "keep-alive"])
