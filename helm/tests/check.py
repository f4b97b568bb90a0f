#!/usr/bin/env python3
"""The chart, rendered by Helm's own library and looked at from every side that needs no cluster.

usage: check.py GATEWAY [--update]      GATEWAY: the program whose `check` checks every rendered configuration, or an empty word
                                        --update: write the golden files again

For each file in ci/ and for the defaults: strict lint, schema, rendering, Kubernetes' own schemas (oldest and newest version), the rules of rules.py,
the golden file, and `gateway check --offline`; the same, without a golden file, for values that `gateway convert` made of Alloy's, and for what
`helm install` renders. Then what must be refused (refused.yaml), the rights that values lead to (rights.yaml),
and the key that is made in a cluster (lookup.py).
"""

import copy
import difflib
import pathlib
import shutil
import subprocess
import sys
import tempfile

import helm_python as helm
import kubernetes_validate
import yaml

import lookup
import rules

HERE = pathlib.Path(__file__).resolve().parent
CHART = HERE.parent / "bulkhead"
CONVERTED = HERE.parents[1] / "unprivileged-gateway/convert/tests/alloy"
RELEASE, NAMESPACE = "bulkhead", "telemetry"
KUBERNETES = ("1.30", "1.36")
# rules.py checks these; the scenario `examples` of `make cluster` can validate them against their definitions.
CUSTOM = ("ServiceMonitor", "PodMonitor", "PrometheusRule", "ScaledObject", "HTTPRoute")
# What the kubelet would put into the pod's environment.
POD = {
    "POD_NAME": "bulkhead-0",
    "POD_NAMESPACE": NAMESPACE,
    "POD_IP": "10.0.0.5",
    "K8S_NODE_NAME": "n1",
    "SITE": "north",
    "PATH": "/usr/bin:/bin",
}


RULES = """
groups:
  - name: sample
    rules: [ { alert: Down, expr: up == 0, annotations: { summary: "{{ $labels.pod }} is down" } } ]
"""


class Strict(yaml.SafeLoader):
    """A duplicate key is an error; Kubernetes would silently take the last one."""

    def construct_mapping(self, node, deep=False):
        keys = [self.construct_object(key, deep=True) for key, _ in node.value]
        if twice := {str(key) for key in keys if keys.count(key) > 1}:
            raise yaml.YAMLError(f"{sorted(twice)} twice at {node.start_mark}")
        return super().construct_mapping(node, deep)


class Score:
    def __init__(self):
        self.passed, self.failed = 0, []

    def total(self):
        return self.passed + len(self.failed)

    def report(self, what, complaints):
        complaints = [str(c) for c in complaints]
        self.passed += not complaints
        if complaints:
            self.failed.append(what)
            print(f"FAIL {what}\n     " + "\n     ".join(complaints))


def render(chart, values):
    """Files by path, and the objects in them."""
    chart.validate_schema(values)
    files = {
        path.split("/", 1)[1]: text
        for path, text in chart.render(values, name=RELEASE, namespace=NAMESPACE).items()
        if text.strip()
    }
    objects = [
        o for path, text in sorted(files.items()) if not path.endswith(".txt") for o in yaml.load_all(text, Strict) if o
    ]
    return files, objects


def invalid(objects):
    for o in objects:
        if o["kind"] in CUSTOM:
            continue
        for version in KUBERNETES:
            try:
                kubernetes_validate.validate(o, version, strict=True)
            except kubernetes_validate.ValidationError as e:
                yield f"{rules.name(o)} for Kubernetes {version}: {'.'.join(map(str, e.path))}: {e.message}"


def against_golden(case, files, update):
    now = "".join(f"---\n# {path}\n{text.strip()}\n" for path, text in sorted(files.items()))
    golden = HERE / f"golden/{case}.yaml"
    if update:
        golden.parent.mkdir(exist_ok=True)
        golden.write_text(now)
    old = golden.read_text() if golden.exists() else ""
    return list(
        difflib.unified_diff(old.splitlines(), now.splitlines(), f"golden/{case}.yaml", "rendered", lineterm="", n=1)
    )[:40]


def verified(gateway, objects):
    """The findings of `gateway check` for the configurations."""
    for workload, files in rules.folders(objects):
        with tempfile.TemporaryDirectory() as folder:
            for file, text in files.items():
                (pathlib.Path(folder) / file).write_text(text)
            answer = subprocess.run(
                [gateway, "check", "--offline", "-c", folder], env=POD, capture_output=True, text=True
            )
            if answer.returncode:
                yield f"{rules.name(workload)}, exit {answer.returncode}:\n{answer.stdout}{answer.stderr}"


def refused(chart, wrong):
    try:
        render(chart, wrong["values"])
        yield "it was rendered"
    except helm.HelmError as e:
        if wrong["says"] not in str(e):
            yield f"refused with other words: {e}"


def wrong_rights(chart, case):
    """Compares what each service account of a case in rights.yaml is granted with what the case lists."""
    _, objects = render(chart, {"existingSecret": "keys", **case["values"]})
    for account in case.keys() - {"name", "values"}:
        granted = {}
        for role in rules.of(objects, "ClusterRole", "Role"):
            if role["metadata"]["name"] == f"{NAMESPACE}:{account}":
                names = granted.setdefault(role["metadata"].get("namespace", "*"), set())
                for rule in role["rules"]:
                    resources = rule.get("resources", rule.get("nonResourceURLs"))
                    names.update([f"{resources[0]}/{name}" for name in rule.get("resourceNames", [])] or resources)
        if granted != {scope: set(names) for scope, names in case[account].items()}:
            yield f"{account} is granted {granted}"


def picked_up():
    """Each file with rules or a dashboard becomes an object; two are put beside those that the chart has."""
    with tempfile.TemporaryDirectory() as folder:
        copy_of_chart = pathlib.Path(shutil.copytree(CHART, f"{folder}/bulkhead"))
        files = {"rules/sample.yaml": RULES, "dashboards/sample.json": '{"title": "{{ sample }}"}'}
        for path, text in files.items():
            (copy_of_chart / "files" / path).parent.mkdir(parents=True, exist_ok=True)
            (copy_of_chart / "files" / path).write_text(text)
        with helm.Chart.load(str(copy_of_chart)) as chart:
            _, objects = render(chart, {"rules": {"enabled": True}, "dashboards": {"enabled": True}})
        names = {rules.name(o) for o in objects}
        for kind, found in (("PrometheusRule", "rules/*.yaml"), ("ConfigMap", "dashboards/*.json")):
            wanted = {f"{kind}/{RELEASE}-{f.stem}" for f in (copy_of_chart / "files").glob(found)}
            yield from (f"there is no {missing}" for missing in sorted(wanted - names))
        yield from invalid(objects)
        for _, check, _ in rules.RULES:
            yield from check(objects)
        shown = next(o["data"]["sample.json"] for o in objects if "sample.json" in o.get("data", {}))
        if shown != files["dashboards/sample.json"]:
            yield f"the dashboard was changed on its way: {shown}"


def awake(rendered):
    """Every rule complains about the damage that it is for, in every rendering that has what it damages."""
    for what, check, damage in rules.RULES:
        seen = 0
        for objects in rendered:
            damaged = copy.deepcopy(objects)
            try:
                damage(damaged)
            except (IndexError, KeyError, StopIteration):
                continue
            if damaged != objects:
                seen += 1
                if not list(check(damaged)):
                    yield f"{what}: does not see its own damage"
        if not seen:
            yield f"{what}: no case has what it looks at"


def main():
    gateway, update, score = sys.argv[1], "--update" in sys.argv, Score()
    cases = {"default": {}}
    cases |= {
        f.name.removesuffix("-values.yaml"): helm.values_from_yaml(f.read_text())
        for f in sorted(CHART.glob("ci/*-values.yaml"))
    }
    converted = {
        "from " + f.name.removesuffix("-values.gateway.yaml"): f
        for f in sorted(CONVERTED.glob("*-values.gateway.yaml"))
    }
    cases |= {case: helm.values_from_yaml(f.read_text()) for case, f in converted.items()}
    print(
        f"Helm {helm.helm_sdk_version()}, Kubernetes {' and '.join(KUBERNETES)}\n{'case':18}{'objects':>9}{'assertions':>12}"
    )
    rendered = {}

    def verify(case, objects, before):
        """What must hold of any rendering, and its line of the matrix."""
        rendered[case] = objects
        score.report(f"{case}: valid", invalid(objects))
        if gateway:
            score.report(f"{case}: gateway check", verified(gateway, objects))
        for what, check, _ in rules.RULES:
            score.report(f"{case}: {what}", check(objects))
        print(f"{case:18}{len(objects):9}{score.total() - before:12}")

    with helm.Chart.load(str(CHART)) as chart:
        for case, values in cases.items():
            before = score.total()
            lint = helm.lint(str(CHART), values, strict=True, namespace=NAMESPACE)
            score.report(f"{case}: lint", lint.get("errors") or [m for m in lint["messages"] if m["severity"] > 1])
            try:
                files, objects = render(chart, values)
            except (helm.HelmError, yaml.YAMLError) as e:
                score.report(f"{case}: renders", [e])
                continue
            if case not in converted:
                score.report(
                    f"{case}: golden file (after a wanted change: make chart)", against_golden(case, files, update)
                )
            verify(case, objects, before)
        verify("helm install", lookup.install(chart, RELEASE, NAMESPACE), score.total())
        wrongs = yaml.safe_load((HERE / "refused.yaml").read_text())
        for wrong in wrongs:
            score.report(f"refused: {wrong['says']}", refused(chart, wrong))
        print(f"{'refused':18}{'':9}{len(wrongs):12}")
        rights = yaml.safe_load((HERE / "rights.yaml").read_text())
        for case in rights:
            score.report(f"rights: {case['name']}", wrong_rights(chart, case))
        print(f"{'rights':18}{'':9}{len(rights):12}")
        score.report("every rule sees the damage it is for", awake(rendered.values()))
        score.report("rules and dashboards are picked up", picked_up())
        made = list(lookup.complaints(chart, RELEASE, NAMESPACE))
        score.report(
            "where Helm can look into a cluster, the key is made once and the minimum of replicas starts", made
        )
    print(f"{score.passed} passed, {len(score.failed)} failed")
    sys.exit(bool(score.failed))


if __name__ == "__main__":
    main()
