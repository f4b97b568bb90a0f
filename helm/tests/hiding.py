"""Checks that both workloads hide the same things with the same key, and that collector pods get no token."""

from collections.abc import Iterator

import helm_python as helm
import lookup
import yaml
from testkit.net import Json


def stage(name: str, **keys: Json) -> Json:
    return {"name": name, "signal": "logs", **keys}


def wrong_stages(chart: helm.Chart, release: str, namespace: str) -> Iterator[str]:
    hashing = stage("cards", redact={"line": ["card"], "with": "hash"})
    of_gateway = [hashing, stage("noise", drop={"line": "x"}), stage("same", delete=["a"]), stage("own", delete=["b"])]
    of_collector = [stage("renamed", delete=["a"]), stage("own", delete=["c"]), stage("pins", redact={"pin": ".*"})]
    values = {"gateway": {"config": {"process": of_gateway}}, "collector": {"config": {"process": of_collector}}}
    objects = lookup.objects_in(lookup.render(chart, release, namespace, [], values))
    wanted = {
        release: ["cards", "noise", "same", "own", "pins"],
        f"{release}-collector": ["renamed", "own", "pins", "cards"],
    }
    for name, names in wanted.items():
        data = next(o["data"] for o in objects if o["kind"] == "ConfigMap" and o["metadata"]["name"] == name)
        stages = {it["name"]: it for it in yaml.safe_load(data["10-chart.yaml"])["process"]}
        if list(stages) != names:
            yield f"{name} has the stages {list(stages)}"
        elif stages["cards"]["redact"].get("key_file") != "/etc/bulkhead/secret/hash-key":
            yield f"{name} hashes with {stages['cards']}"


def wrong_keys_of_collectors(chart: helm.Chart, release: str, namespace: str) -> Iterator[str]:
    for values in ({}, {"existingSecret": "keys"}):
        objects = lookup.objects_in(lookup.render(chart, release, namespace, [], values))
        generated = {o["metadata"]["name"]: o["data"] for o in lookup.secrets(objects)}
        volumes = next(o for o in objects if o["kind"] == "DaemonSet")["spec"]["template"]["spec"]["volumes"]
        sources = next(volume for volume in volumes if volume["name"] == "keys")["projected"]["sources"]
        keys = set()
        for secret in (source["secret"] for source in sources):
            keys |= {item["key"] for item in secret["items"]} if "items" in secret else generated[secret["name"]].keys()
        if keys != {"fleet-key", "hash-key"} or not all(keys <= data.keys() for data in generated.values()):
            yield f"with {values}, collector pods get {keys} of {list(generated)}"
