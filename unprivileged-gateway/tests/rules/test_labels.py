"""Sends records with the same labels from a pod's file, as a Loki push and as OTLP, through stages that write labels.

Each must arrive with the labels that a plain map has after those stages, or be dropped as the map is.
"""

import random
import re
import time
from collections import Counter
from pathlib import Path

import pytest
from testkit.checks import expect, expect_equal, wait_for
from testkit.net import Json
from testkit.programs import Gateway

from .rig import SEEDS, Labels, Rig, any_value, attributes

START = {"namespace": "shop", "pod": "web-1", "stream": "stderr"}
NAMES = [*START, "team", "channel"]
VALUES = [*START.values(), "blue"]
SOURCES = ["pods", "loki", "otlp"]
RANDOM_CASES = 150

KNOWN_CASES: list[list[Json]] = [
    [{"relabel": [{"action": "keep", "source_labels": ["namespace"], "regex": "shop"}]}],
    [{"relabel": [{"action": "drop", "source_labels": ["namespace"], "regex": "shop"}]}],
    [{"drop": {"namespace": "shop"}}],
    [{"relabel": [{"source_labels": ["namespace"], "target_label": "team"}]}],
    [{"relabel": [{"action": "labeldrop", "regex": "pod"}]}],
    [{"delete": ["stream"]}],
    [{"relabel": [{"action": "labeldrop", "regex": "stream"}]}],
    [{"rename": {"stream": "channel"}}],
    [{"relabel": [{"source_labels": ["stream"], "target_label": "channel"}]}],
    [{"rename": {"namespace": "pod", "pod": "team"}}],
]


def random_stage(rng: random.Random) -> Json:
    first, second, third = rng.sample(NAMES, 3)
    value = rng.choice(VALUES)
    rules = [
        {"source_labels": [first], "target_label": second},
        {"source_labels": [first, third], "target_label": second, "regex": "(.+);(.+)", "replacement": "$2"},
        {"target_label": first, "replacement": value},
        {"action": "labeldrop", "regex": f"{first}|{second}"},
        {"action": "labelmap", "regex": first, "replacement": second},
        {"action": "keep", "source_labels": [first], "regex": f"{value}|shop|web-1|"},
        {"action": "drop", "source_labels": [first], "regex": value},
    ]
    stages: list[Json] = [
        {"set": {first: value}},
        {"delete": [first]},
        {"rename": {first: second}},
        {"rename": {first: second, second: rng.choice([first, third])}},
        {"drop": {first: value}},
        {"relabel": rng.sample(rules, 1)},
        {"relabel": rng.sample(rules, 2)},
    ]
    return rng.choice(stages)


def relabelled(labels: Labels, rule: Json) -> Labels | None:
    action, regex = rule.get("action", "replace"), rule.get("regex", "(.*)")
    if action == "labeldrop":
        return {name: value for name, value in labels.items() if not re.fullmatch(regex, name)}
    if action == "labelmap":
        return labels | {rule["replacement"]: value for name, value in labels.items() if re.fullmatch(regex, name)}
    match = re.fullmatch(regex, ";".join(labels.get(name, "") for name in rule.get("source_labels", [])))
    if action != "replace":
        return labels if bool(match) == (action == "keep") else None
    if match:
        labels = labels | {rule["target_label"]: match.expand(rule.get("replacement", "$1").replace("$", "\\"))}
    return {name: value for name, value in labels.items() if value}


def model(stages: list[Json]) -> Labels | None:
    """Returns the labels after the stages, or `None` if the record is dropped."""
    labels = dict(START)
    for stage in stages:
        if any(labels.get(name) == value for name, value in stage.get("drop", {}).items()):
            return None
        moved = {new: labels[old] for old, new in stage.get("rename", {}).items() if old in labels}
        removed = [*stage.get("delete", []), *stage.get("rename", {})]
        labels = {name: value for name, value in labels.items() if name not in removed} | moved | stage.get("set", {})
        for rule in stage.get("relabel", []):
            result = relabelled(labels, rule)
            if result is None:
                return None
            labels = result
    return labels


def send(rig: Rig, container: str) -> None:
    directory = rig.directory / "pods/shop_web-1_0d1c2b3a-0000-4000-8000-00000000abcd" / container
    directory.mkdir(parents=True)
    (directory / "0.log").write_text(
        f"{time.strftime('%Y-%m-%dT%H:%M:%SZ', time.gmtime())} stderr F {container} pods\n"
    )
    rig.push(START | {"container": container}, f"{container} loki", {})
    resource = {"k8s.namespace.name": "shop", "k8s.pod.name": "web-1", "k8s.container.name": container}
    record = {"body": any_value(f"{container} otlp"), "attributes": attributes({"stream": "stderr"})}
    rig.send_otlp("logs", resource, record)


@pytest.mark.parametrize("seed", SEEDS)
def test_every_source_gets_the_same_labels(rig: Rig, seed: int) -> None:
    rng = random.Random(seed)
    cases = KNOWN_CASES + [[random_stage(rng) for _ in range(rng.randint(1, 4))] for _ in range(RANDOM_CASES)]
    process = []
    for number, stages in enumerate(cases):
        for at, stage in enumerate(stages):
            # The first condition is decided once for a file, and the second for each line.
            by_line = stages not in KNOWN_CASES and rng.random() < 0.3
            where = {"line": f"^c{number} "} if by_line else {"container": f"c{number}"}
            process.append({"name": f"c{number}-{at}", "signal": "logs", "where": where, **stage})

    with rig.running("off", process=process, send=rig.send) as gateway:
        for number in range(len(cases)):
            send(rig, f"c{number}")

        def is_settled() -> bool:
            dropped: int = gateway.destination("loki/mock")["dropped"]
            return len(rig.entries) + dropped == len(cases) * len(SOURCES)

        wait_for("all records", is_settled, 60)

    arrived = {entry.text: entry.metadata | entry.labels for entry in rig.entries}
    wrong = []
    for number, stages in enumerate(cases):
        for source in SOURCES:
            labels = arrived.get(f"c{number} {source}")
            found = labels and {name: value for name, value in labels.items() if name in NAMES and value}
            if found != model(stages):
                wrong.append(f"{source}: {stages} gives {found}, not {model(stages)}")
    expect_equal(f"the first of {len(wrong)} wrong results", wrong[:8], [])
    print(f"{len(cases)} lists of stages")


def test_stages_keep_the_other_layer(rig: Rig) -> None:
    """A stage that writes an attribute of the record does not remove one of the resource."""
    rules = [{"source_labels": ["k8s_pod_name"], "target_label": "pod"}, {"action": "labeldrop", "regex": "k8s_.*"}]
    process = [
        {"name": "rename", "signal": "logs", "rename": {"svc": "service.name"}},
        {"name": "short", "signal": "logs", "relabel": rules},
    ]
    with rig.running("off", process=process, send=rig.send):
        record = {"body": any_value("line"), "attributes": attributes({"svc": "other"})}
        rig.send_otlp("logs", {"service.name": "cart", "k8s.pod.name": "web-1"}, record)
        wait_for("the line", lambda: rig.entries)
    expect_equal("the labels", [rig.entries[0].labels.get(name) for name in ("service_name", "pod")], ["cart", "web-1"])


def test_the_own_series_get_their_labels(rig: Rig) -> None:
    scrape = {"self": {"interval": "1s", "labels": {"namespace": "telemetry"}}}
    with rig.running("off", scrape=scrape, send={"remote_write": {"mock": {"url": f"{rig.url}/write"}}}):
        wait_for("a scrape", lambda: any(one.labels["__name__"] == "up" for one in rig.series("/write")))
    expect_equal("the namespaces", {one.labels.get("namespace") for one in rig.series("/write")}, {"telemetry"})


def test_check_warns_about_labels_of_otlp(bin_dir: Path, directory: Path) -> None:
    """`gateway check` names the stages whose change OTLP cannot take."""
    process = [
        {"name": "derived", "signal": ["metrics", "traces"], "set": {"job": "shop"}},
        {"name": "chosen", "signal": "metrics", "where": {"source": "scrape"}, "set": {"job": "shop"}},
        {"name": "plain", "signal": "logs", "relabel": [{"action": "labeldrop", "regex": "team"}]},
    ]
    result = Gateway(bin_dir / "gateway", directory, process=process, local_view={}).command("check", "--offline")
    expect_equal("the warnings", re.findall(r"warning: stage `(\w+)`", result.stdout + result.stderr), ["derived"])


def test_sample_keeps_histograms_whole(rig: Rig) -> None:
    parts = ['_bucket{le="1",', '_bucket{le="2",', '_bucket{le="+Inf",', "_sum{", "_count{", '{quantile="0.5",']
    process = [{"name": "half", "signal": "metrics", "where": {"name": "wait.*"}, "sample": "50%"}]
    rig.page = "".join(f'wait{part}id="{number}"}} 1\n' for number in range(40) for part in parts) + "last 1\n"
    with rig.running("off", process=process, send={"remote_write": {"mock": {"url": f"{rig.url}/write"}}}):
        wait_for("a scrape", lambda: any(one.labels["__name__"] == "last" for one in rig.series("/write")))
    distinct = {str(one.labels): one.labels["id"] for one in rig.series("/write") if "id" in one.labels}
    counts = Counter(distinct.values())
    expect(5 < len(counts) < 35, f"{len(counts)} of 40 histograms have arrived")
    expect_equal("the numbers of series of a histogram", set(counts.values()), {len(parts)})
