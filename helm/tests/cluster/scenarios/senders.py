"""Records that pods send over OTLP get the names of those pods."""

import ipaddress

from testkit.checks import Failed
from testkit.net import Json

from ..release import METADATA, METADATA_LABELS, Release
from ..traffic import Backend, Sender
from ..trial import Trial, scenario


def start_job(trial: Trial, name: str, count: int, **spec: Json) -> None:
    trial.create_pod(name, trial.container("job", "job.py", f"alloy.{trial.namespace}.svc", name, str(count)), **spec)


def reuse_address(trial: Trial, ended: str, counts: dict[str, int]) -> None:
    """Makes the node's address plugin give a new pod the address of one that has exited."""
    for attempt in range(10):
        pod, name = trial.get("Pod", ended), f"successor-{attempt}"
        node, address = pod["spec"]["nodeName"], pod["status"]["podIP"]
        trial.on_node(
            node, f"printf {ipaddress.ip_address(address) - 1} >/var/lib/cni/networks/pods/last_reserved_ip.0"
        )
        counts[name] = 3
        start_job(trial, name, 3, nodeName=node)
        # Another scenario's pod may get the address first.
        if trial.wait_for_phase(name, "Succeeded")["status"]["podIP"] == address:
            return
        ended = name
    raise Failed("no pod got the address of an earlier one")


@scenario(short=True)
def otlp_from_pods(trial: Trial) -> None:
    """Pods send immediately after their start, and some exit at once. Every record has its pod's names."""
    trial.create_namespace()
    backend, release = Backend(trial), Release(trial)
    release.install("alloy-gateway", values={"metadata": METADATA})
    release.wait_for_replicas(2)
    sender = Sender(trial, backend)
    counts = {"once-a": 1, "once-b": 1, "once-c": 1, "longer-a": 8, "longer-b": 8}
    for name, count in counts.items():
        start_job(trial, name, count)
    for name in counts:
        trial.wait_for_phase(name, "Succeeded")
    if trial.settings.is_local:
        reuse_address(trial, "longer-a", counts)
    sender.finish()
    backend.count({"first logs": {f"loki/{name}": range(count) for name, count in counts.items()}})
    for source, pod in ({name: name for name in counts} | {"connecting": "sender", "keep-alive": "sender"}).items():
        backend.check_labels(f"loki/{source}", {"namespace": trial.namespace, "pod": pod, **METADATA_LABELS})
