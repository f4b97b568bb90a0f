"""The collector on every node: pod logs, profiles, the probe's privileges, and the optional sources."""

import json
import os
import subprocess
import time

import pytest
from testkit.checks import expect
from testkit.net import Json

from ..kube import wait_for
from ..release import METADATA, METADATA_LABELS, TIMEOUT, Release
from ..traffic import Backend
from ..trial import Trial, scenario


def wait_for_rotation(trial: Trial, pod: str) -> None:
    """`kubectl logs` shows only the current file, so its first line changes with each rotation."""

    def first_line() -> str:
        return trial.cluster.request("GET", f"{trial.path('Pod', pod)}/log?limitBytes=30&timestamps=true")

    before = wait_for(f"a line of {pod}", first_line)
    wait_for(f"a rotation of {pod}'s log", lambda: first_line() not in ("", before))


@scenario(short=True)
def pod_logs(trial: Trial) -> None:
    """Every line arrives with its pod's names, through rotations and a restart of the collectors."""
    trial.create_namespace(level="privileged")
    backend, release = Backend(trial), Release(trial)
    release.install("alloy-collector", "--set=collector.probe.hz=0", values={"metadata": METADATA})
    release.check_log("collector")
    # The local kubelets rotate at 100 KiB, and others at 10 to 50 MiB.
    line_bytes, writers = "1000" if trial.settings.is_local else "30000", ["writer-a", "writer-b"]
    for name in writers:
        trial.create_pod(name, trial.container("writer", "writer.py", name, line_bytes))
    for name in writers:
        wait_for_rotation(trial, name)
    trial.kubectl("rollout", "restart", "daemonset/bulkhead-collector")
    trial.kubectl("rollout", "status", "daemonset/bulkhead-collector", TIMEOUT)
    for name in writers:
        wait_for_rotation(trial, name)
    written = {f"loki/{name}": range(json.loads(trial.call(name, "POST", "/stop"))["written"]) for name in writers}
    backend.count({"pod logs": written})
    for name in writers:
        backend.check_labels(
            f"loki/{name}", {"namespace": trial.namespace, "pod": name, "container": "writer", **METADATA_LABELS}
        )


def probe_status(trial: Trial, pod: Json) -> list[str]:
    """Returns the user and the permitted capabilities of a collector's probe, as its node sees them."""
    container = next(status for status in pod["status"]["containerStatuses"] if status["name"] == "probe")
    task = container["containerID"].removeprefix("containerd://")
    script = f"cat /proc/$(ctr -n k8s.io tasks list | awk '/{task}/ {{ print $2 }}')/status"
    lines = trial.on_node(pod["spec"]["nodeName"], script).splitlines()
    return [line.split()[1] for line in lines if line.startswith(("Uid", "CapPrm"))]


@scenario(short=True)
def profiles(trial: Trial) -> None:
    """The chart's capabilities suffice, the probe drops all but one, and profiles have their pod's names."""
    trial.require_local("it changes a kernel setting of the nodes and inspects their processes")
    trial.create_namespace(level="privileged")
    backend, release = Backend(trial), Release(trial)
    release.install("alloy-collector", "--set=collector.config.profiles.cpu.window=5s")
    for name, pod in release.pods("collector").items():
        setting = trial.on_node(pod["spec"]["nodeName"], "cat /proc/sys/kernel/perf_event_paranoid").strip()
        trial.check(setting == "2", f"the node's perf_event_paranoid is {setting}")
        features = wait_for("the probe", lambda: release.api(name, "/api/v1/probe").get("hello"))["features"]
        if off := [feature["reason"] for feature in features if feature["name"] == "cpu" and not feature["on"]]:
            pytest.skip(f"the probe cannot sample on this machine: {off[0]}")
        status = probe_status(trial, pod)
        trial.check(status == ["62474", f"{1 << 19:016x}"], f"the probe's user and capabilities are {status}")
    trial.create_pod("busy", trial.container("loop", "-c", "while True: pass", resources={"limits": {"cpu": "100m"}}))

    def has_profile() -> bool:
        wanted = {"namespace": trial.namespace, "pod": "busy", "container": "loop", "has_whole_stacks": "True"}
        return any(wanted.items() <= labels.items() for labels in backend.labels("pyroscope/process_cpu"))

    wait_for("a profile of the pod busy with whole stacks", has_profile, 180)
    trial.kubectl("exec", "daemonset/bulkhead-collector", "-c", "probe", "--", "probe", "doctor")


def write_journal(trial: Trial, node: str) -> bool:
    """Writes a journal that only the group `adm` may read into a node's file system, if the tools exist."""
    writer = os.environ.get("BULKHEAD_JOURNAL_REMOTE")
    if not writer or not os.path.exists("/usr/bin/journalctl"):
        return False
    journal = trial.cluster.kubeconfig.parent / f"nodes/{node}/root/var/log/journal/system.journal"
    entry = f"__REALTIME_TIMESTAMP={time.time_ns() // 1000}\n__MONOTONIC_TIMESTAMP=1\n_BOOT_ID={'1' * 32}\n"
    env = {"LD_LIBRARY_PATH": os.environ.get("BULKHEAD_JOURNAL_REMOTE_LIBS", "")}
    message = f"{entry}MESSAGE=record journal-{node} 0;\n\n"
    subprocess.run([writer, "-o", journal, "-"], input=message, text=True, env=env, check=True, capture_output=True)
    os.chown(journal, 0, 4)
    journal.chmod(0o640)
    return True


@scenario(short=True)
def node_sources(trial: Trial) -> None:
    """The collector of ci/extras-values.yaml runs as another user, and reads the journal, plain files and OTLP."""
    trial.require_local("it writes files on the nodes")
    trial.create_namespace(level="privileged")
    backend, release, sources = Backend(trial), Release(trial), ["job"]
    for node in (item["metadata"]["name"] for item in trial.cluster.get("Node")["items"]):
        trial.on_node(
            node, f"cd /var/log; rm -rf journal; mkdir -p journal azure; echo 'record file-{node} 0;' >azure/a.log"
        )
        sources += [f"file-{node}", f"journal-{node}"] if write_journal(trial, node) else [f"file-{node}"]
    if not any(source.startswith("journal") for source in sources):
        print("SKIP cluster, the collector's journal: journalctl or systemd-journal-remote is missing")
    send = {"loki": {"logs": {"url": f"http://backend.{trial.namespace}.svc:8080/loki/api/v1/push"}}}
    release.install("extras", "--set=gateway.enabled=false,collector.probe.hz=0", values={"send": send})
    expect(release.pods("collector"), "no collector runs")
    trial.create_pod(
        "job", trial.container("job", "job.py", "bulkhead-collector", "job", "1"), restartPolicy="OnFailure"
    )
    trial.wait_for_phase("job", "Succeeded")
    backend.count({"logs": {f"loki/{source}": [0] for source in sources}})
