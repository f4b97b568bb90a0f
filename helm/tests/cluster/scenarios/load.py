"""The load test of docs/guides/sizing.md#load-test, at rates that a small machine allows."""

import csv
import json
import re
import subprocess
from contextlib import suppress

import pytest
from testkit.checks import Failed, expect

from ..kube import ROOT, wait_for
from ..release import Release
from ..traffic import Backend, Sender
from ..trial import Row, Trial, scenario

RATES = ["500", "2000", "3000"]
LIMIT = 1000


def publish_cpu_usage(trial: Trial, release: Release) -> None:
    """Does the work of a metrics server, which the local cluster lacks, with the kubelets' figures."""
    for name, pod in release.pods().items():
        # A new pod has no node or no figures yet.
        with suppress(KeyError, StopIteration):
            path = f"/api/v1/nodes/{pod['spec']['nodeName']}/proxy/stats/summary?only_cpu_and_memory=true"
            pods = json.loads(trial.cluster.request("GET", path))["pods"]
            cpu = next(found["cpu"] for found in pods if found["podRef"]["uid"] == pod["metadata"]["uid"])
            containers = [{"name": "gateway", "usage": {"cpu": f"{cpu['usageNanoCores']}n"}}]
            usage = {"timestamp": cpu["time"], "window": "15s", "containers": containers}
            try:
                trial.patch("PodMetrics", name, usage)
            except Failed:
                trial.create("PodMetrics", name, {"labels": pod["metadata"]["labels"]}, **usage)


@scenario(alone=True)
def load_test(trial: Trial) -> None:
    """The autoscaler adds a replica for the CPU usage, and the test's counts equal the backend's."""
    if not trial.cluster.serves("PodMetrics"):
        pytest.skip("the cluster has no metrics API")
    trial.create_namespace()
    backend, release = Backend(trial), Release(trial)
    values = {
        "images": {"loadgen": {"tag": trial.settings.tag}},
        "loadTest": {"senders": 16, "resources": {"requests": {"cpu": "100m"}}},
        # The target is so low that an optimised gateway exceeds it too.
        "gateway": {"autoscaling": {"min": 1, "max": 1, "cpu": 5}},
    }
    release.install("alloy-gateway", values=values)
    release.wait_for_replicas(1)

    def start(out: str, *flags: str, rates: str = ",".join(RATES)) -> subprocess.Popen[bytes]:
        command = [str(ROOT / "scripts/load-test-cluster.sh"), "bulkhead", trial.namespace, rates, "30", out]
        with (trial.directory / "script.log").open("a") as log:
            script = subprocess.Popen(
                [*command, *flags], cwd=trial.directory, env=trial.cluster.env, stdout=log, stderr=log
            )
        trial.cleanup.callback(script.terminate)
        return script

    def check_end(script: subprocess.Popen[bytes], code: int) -> None:
        wait_for("the script to end", lambda: script.poll() is not None)
        expect(script.returncode == code, f"the script exited with {script.returncode}; see script.log")
        left = trial.kubectl("get", "jobs,pods,services,networkpolicies", "-l", "app.kubernetes.io/component=load-test")
        expect(not left, f"the script has left {left}")

    def table(name: str) -> list[dict[str, str]]:
        return list(csv.DictReader((trial.directory / "whole" / name).read_text().splitlines()))

    def has_scaled() -> bool:
        if trial.settings.is_local:
            publish_cpu_usage(trial, release)
        return len(release.pods()) == 2

    check_end(start("failed", "--set=loadTest.destination=loki/missing"), 1)

    script = start("whole")
    wait_for("the first step", lambda: "rounds.csv" in (trial.directory / "whole/job.log").read_text())
    release.limit_autoscaler(1, 2)
    wait_for("the autoscaler to add a replica", has_scaled, 120)
    check_end(script, 0)

    rounds, samples, arrived = table("rounds.csv"), table("samples.csv"), backend.state()["lines"]["bulkhead-load-test"]
    accepted, delivered = (sum(int(row[column]) for row in rounds) for column in ("accepted", "delivered"))
    trial.rows.append(Row("logs", accepted, max(accepted - arrived, 0), max(arrived - accepted, 0)))
    trial.check(accepted == delivered == arrived, f"{accepted} accepted, {delivered} delivered, and {arrived} arrived")
    trial.check([row["rate"] for row in rounds] == RATES, f"the rounds are {rounds}")
    trial.check(all(float(row["cores"]) and float(row["resident_mib"]) for row in rounds), "CPU or memory is missing")
    trial.check({row["rate"] for row in samples} == set(RATES), "a rate has no samples")
    trial.check([samples[0]["replicas"], samples[-1]["replicas"]] == ["1", "2"], "the samples lack the new replica")
    trial.check("| 3,000 |" in (trial.directory / "whole/summary.md").read_text(), "the summary lacks the last rate")
    received = [release.metric(pod, "bulkhead_accepted_records_total", "otlp", "logs") for pod in release.pods()]
    trial.check(all(received), f"the replicas have received {received}")

    # The test must end at the second rate, and an application must not notice it.
    trial.call("backend", "POST", f"/limit/{LIMIT}")
    application = Sender(trial, backend)
    check_end(start("limited", rates=f"{LIMIT // 2},{LIMIT * 4},1M"), 0)
    result = (trial.directory / "limited/summary.md").read_text().splitlines()[-1]
    print(result)
    found = re.fullmatch(r"The ceiling is 4,000 .* and took ([\d,]+) a second\.", result)
    trial.check(found and 0.75 < int(found[1].replace(",", "")) / LIMIT < 1.25, f"the result is: {result}")
    application.finish()
    arrived = backend.state()["lines"]["bulkhead-load-test"]

    script = start("interrupted")
    wait_for("more records", lambda: backend.state()["lines"]["bulkhead-load-test"] > arrived)
    script.terminate()
    check_end(script, 130)
    trial.check(len(json.loads(release.helm("history", "--output=json"))) == 1, "the release was upgraded")
