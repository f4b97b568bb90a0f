"""The list of problems is empty during everyday operations, and names the faults that are planted afterwards."""

import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from testkit.checks import Failed, expect
from testkit.net import Json

from ..kube import wait_for
from ..release import Release
from ..traffic import Backend, Writer
from ..trial import Trial, scenario

JOBS = 100
POLL_SECONDS = 2


@contextmanager
def watched(release: Release) -> Iterator[list[Json]]:
    """Yields the responses that the replicas give while the block runs."""
    responses: list[Json] = []
    has_ended = threading.Event()

    def poll() -> None:
        while not has_ended.wait(POLL_SECONDS):
            for pod in release.pods():
                # A replica that starts or stops does not respond.
                with suppress(Failed, OSError, ValueError):
                    responses.append(release.api(pod, "/api/v1/problems"))

    poller = threading.Thread(target=poll)
    poller.start()
    try:
        yield responses
    finally:
        has_ended.set()
        poller.join()


def run_jobs(trial: Trial) -> None:
    container = trial.container("job", "-c", "print(1)", resources={})
    security = {"runAsNonRoot": True, "runAsUser": 1000}
    volumes = [{"name": "programs", "configMap": {"name": "programs"}}]
    pod = {"containers": [container], "restartPolicy": "Never", "securityContext": security, "volumes": volumes}
    for first in range(0, JOBS, 10):
        for number in range(first, first + 10):
            trial.create("Job", f"short-{number}", spec={"ttlSecondsAfterFinished": 0, "template": {"spec": pod}})
        wait_for("the Jobs to end", lambda: all("short-" not in name for name in trial.kubectl("get", "jobs").split()))


def wait_for_problem(release: Release, kind: str, subject: str) -> None:
    def is_listed() -> bool:
        problems = release.api("bulkhead-0", "/api/v1/problems")["problems"]
        expect(any(it["kind"] == kind and subject in it["subject"] for it in problems), f"the list is {problems}")
        return True

    wait_for(f"{kind} for {subject}", is_listed)


@scenario(alone=True)
def problems(trial: Trial) -> None:
    trial.require_local("it changes a file on a node")
    trial.create_namespace(level="privileged")
    Backend(trial)
    release = Release(trial)
    scrape = {"servicemonitors": {"namespaces": [trial.namespace]}}
    gateway = {"replicas": 2, "autoscaling": {"enabled": False}, "config": {"scrape": scrape}}
    release.install("alloy-gateway", values={"gateway": gateway, "collector": {"enabled": True}})
    writer = Writer(trial, "writer")

    with watched(release) as responses:
        for replicas in (4, 2):
            release.upgrade(f"gateway.replicas={replicas}")
            release.wait_for_replicas(replicas)
        trial.kubectl("rollout", "restart", "statefulset/bulkhead", "daemonset/bulkhead-collector")
        release.wait_for_replicas(2)
        release.wait_for_collectors()
        run_jobs(trial)
    listed = {f"{it['subject']}: {it['text']}" for response in responses for it in response.get("problems", [])}
    trial.check(responses and not listed, f"{len(responses)} responses have listed {sorted(listed)}")
    print(f"{len(responses)} responses; {', '.join(it['text'] for it in responses[-1]['coverage'])}")

    trial.on_node(writer.node, f"chmod 0700 /var/log/pods/{trial.namespace}_writer_*")
    token = {"credentials": {"name": "absent", "key": "token"}}
    monitor = {"selector": {}, "endpoints": [{"port": "http-metrics", "authorization": token}]}
    trial.create("ServiceMonitor", "unusable", spec=monitor)
    wait_for_problem(release, "file_skipped", "_writer_")
    wait_for_problem(release, "job_unusable", "/unusable/")
    trial.alerts.require("CollectionIncomplete", job="collector", kind="file_skipped")
    trial.alerts.require("CollectionIncomplete", job="gateway", kind="job_unusable")
