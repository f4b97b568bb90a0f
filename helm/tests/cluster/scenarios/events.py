"""Events of a real API server arrive once, although the replica that reads them changes."""

from datetime import UTC, datetime

from testkit.net import Json

from ..kube import wait_for
from ..release import Release
from ..traffic import Backend
from ..trial import Trial, scenario

LEASE = "events-test"
# The backend counts only numbered records, so this stage makes one of the scheduler's event about the pod `pending`.
NUMBER_SCHEDULER = {
    "name": "number",
    "signal": "logs",
    "where": {"line": ".*name=pending .*reason=FailedScheduling.*"},
    "redact": {"line": "reason=FailedScheduling", "with": "record scheduler 0;"},
}


def reader(trial: Trial) -> str:
    """Returns the pod that holds the Lease, or an empty string."""
    return str(trial.get("Lease", LEASE)["spec"].get("holderIdentity", "")).partition("_")[0]


@scenario(short=True)
def events(trial: Trial) -> None:
    """Events arrive once while their reader is replaced, and one is the scheduler's."""
    trial.create_namespace()
    backend, release = Backend(trial), Release(trial)
    logs = {"events": {"namespaces": [trial.namespace], "lease": LEASE}}
    release.install("alloy-gateway", values={"gateway": {"config": {"logs": logs, "process": [NUMBER_SCHEDULER]}}})
    release.wait_for_replicas(2)
    sent = 0

    def emit(count: int) -> None:
        nonlocal sent
        for number in range(sent, sent + count):
            now = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
            subject: Json = {"kind": "Pod", "name": "backend", "namespace": trial.namespace}
            message = f"record events {number};"
            trial.create("Event", f"test-{number}", involvedObject=subject, lastTimestamp=now, message=message)
        sent += count

    emit(10)
    trial.create_pod("pending", trial.container("main", "-c", "pass"), nodeSelector={"agentpool": "none"})
    readers = set()
    for _ in range(2):
        pod = wait_for("a reader", lambda: reader(trial))
        readers.add(pod)
        emit(10)
        trial.kubectl("delete", "pod", pod, "--wait=false")
        while reader(trial) in (pod, ""):
            emit(1)
        release.wait_for_replicas(2)
    emit(10)
    trial.check(len(readers) == 2, f"both replicas should have read events, not only {readers}")
    backend.count({"events": {"loki/events": range(sent)}})
    trial.check(not trial.rows[-1].repeated, f"{trial.rows[-1].repeated} events were repeated")
    wait_for("the scheduler's event", lambda: backend.labels("loki/scheduler"))
    for key in ("loki/events", "loki/scheduler"):
        backend.check_labels(key, {"job": "kubernetes-events", "namespace": trial.namespace})
