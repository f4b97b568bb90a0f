"""The first install, and restarts of a running release."""

from testkit.checks import expect

from ..kube import is_ready
from ..release import CHART, Release
from ..traffic import Backend, Sender
from ..trial import Trial, scenario


@scenario(short=True)
def install(trial: Trial) -> None:
    """The gateway runs at the Pod Security level `restricted`, and the check stops a wrong value before any change."""
    trial.create_namespace()
    backend, release = Backend(trial), Release(trial)
    release.install("alloy-gateway")
    ready = sum(map(is_ready, release.pods().values()))
    trial.check(ready == 2, f"`helm install --wait` returned with {ready} of 2 replicas")
    release.wait_for_replicas(2)
    release.check_log()
    sender, pods = Sender(trial, backend), release.uids()
    refusal = release.refusal("gateway.config.memory.budget=1B")
    expect("pre-upgrade hooks failed" in refusal, refusal)
    expect(release.uids() == pods, "a refused upgrade replaced a replica")
    sender.finish()


@scenario(short=True)
def roll_out(trial: Trial) -> None:
    """No request fails while the replicas are replaced, although the sender never retries."""
    trial.create_namespace()
    backend, release = Backend(trial), Release(trial)
    release.install("alloy-gateway")
    release.wait_for_replicas(2)
    sender = Sender(trial, backend)
    for restart in (
        lambda: trial.kubectl("rollout", "restart", "statefulset/bulkhead"),
        lambda: release.upgrade("gateway.config.scrape.self.interval=20s"),
    ):
        pods = release.uids()
        restart()
        release.wait_for_replicas(2)
        expect(not pods & release.uids(), "a replica was not replaced")
    sender.finish()


@scenario()
def examples(trial: Trial) -> None:
    """The API server accepts the objects that are rendered from each file of ci/."""
    trial.require_local("it needs the definitions of KEDA and the Gateway API")
    trial.create_namespace("shop", level="privileged")
    for values in sorted(CHART.glob("ci/*.yaml")):
        settings = "--set=monitoring.apiGroup=monitoring.coreos.com,rules.enabled=true"
        objects = Release(trial).helm("template", CHART, f"--values={values}", settings)
        # Without `-n`, an object that does not name its namespace would go to `default`.
        command = ["kubectl", "create", "--dry-run=server", "--validate=strict", "-f-"]
        created = trial.cluster.run(*command, "-o", "jsonpath={.metadata.namespace} ", stdin=objects)
        trial.check("default" not in created or "extraObjects" in values.read_text(), f"{values.name} uses `default`")
