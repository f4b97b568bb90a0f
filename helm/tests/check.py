#!/usr/bin/env python3
"""Renders the chart with Helm's library, and runs every check that needs no cluster.

Usage: check.py GATEWAY [--update]

GATEWAY validates the rendered configurations, unless it is empty. `--update` rewrites the golden files.

The defaults and each file in ci/ must pass strict lint, the schemas of the oldest and the newest Kubernetes version,
rules.py and `gateway check --offline`. So must values that were converted from Alloy. The cases of WITH_GOLDEN_FILE
must also match their golden file. refused.yaml lists values that must be rejected, rights.yaml lists the expected
permissions, egress.yaml the expected egress rules, and lookup.py checks the generated key and the names of Services.
The Helm 3 in BULKHEAD_HELM_3 must render the converted values to the same objects. The `helm` on the PATH runs the
README's `helm template` command.
"""

import copy
import difflib
import json
import os
import pathlib
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
from functools import cache, partial

import helm_python as helm
import kubernetes_validate
import hiding
import lookup
import rules
import yaml
from testkit.checks import Skipped, expect, run_tests
from testkit.schema import receiver_addresses

HERE = pathlib.Path(__file__).resolve().parent
CHART = HERE.parent / "bulkhead"
CONVERTED = HERE.parents[1] / "unprivileged-gateway/convert/tests/alloy"
RELEASE, NAMESPACE = "bulkhead", "telemetry"
# Without a cluster the chart generates no key, so converted values get this Secret, as their report says.
KEYS = "bulkhead-keys"
WITH_GOLDEN_FILE = ("default", "aks", "alloy-gateway", "alloy-collector")
KUBERNETES = ("1.30", "1.36")
# rules.py checks these; the scenario `examples` of `make cluster` can validate them against their definitions.
CUSTOM = ("ServiceMonitor", "PodMonitor", "PrometheusRule", "ScaledObject", "HTTPRoute")
IMMUTABLE = {
    "Job": ("template",),
    "DaemonSet": ("selector",),
    "StatefulSet": ("selector", "serviceName", "podManagementPolicy", "volumeClaimTemplates"),
}
# The kubelet would set these variables in the pod.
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
    """Rejects duplicate keys, of which Kubernetes would silently use the last."""

    def construct_mapping(self, node, deep=False):
        keys = [self.construct_object(key, deep=True) for key, _ in node.value]
        if duplicates := {str(key) for key in keys if keys.count(key) > 1}:
            raise yaml.YAMLError(f"duplicate keys {sorted(duplicates)} at {node.start_mark}")
        return super().construct_mapping(node, deep)


def render(chart, values):
    """Returns the rendered files by path, and the objects in them."""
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


def differences_in_helm_3(program, values, objects):
    """Yields the objects that Helm 3 renders differently from a file of values. Each rendering has a new key."""
    command = [program, "template", RELEASE, CHART, "-n", NAMESPACE, "-f", values, "--kube-version", KUBERNETES[-1]]
    done = subprocess.run([*command, f"--set=existingSecret={KEYS}"], capture_output=True, text=True, check=False)
    if done.returncode:
        yield done.stderr
        return
    theirs = [o for o in yaml.load_all(done.stdout, Strict) if o]
    for one in [*objects, *theirs]:
        if one["kind"] != "Secret" and (one not in objects or one not in theirs):
            yield f"{one['kind']} {one['metadata']['name']} differs"


def schema_errors(objects):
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


def config_errors(gateway, objects):
    """Yields the errors of `gateway check` for the rendered configurations."""
    for workload, files in rules.config_files(objects):
        with tempfile.TemporaryDirectory() as directory:
            for file, text in files.items():
                (pathlib.Path(directory) / file).write_text(text)
            result = subprocess.run(
                [gateway, "check", "--offline", "-c", directory], env=POD, capture_output=True, text=True
            )
            if result.returncode:
                yield f"{rules.name(workload)}, exit {result.returncode}:\n{result.stdout}{result.stderr}"


def refused(chart, refusal):
    try:
        render(chart, refusal["values"])
        yield "the values were accepted"
    except helm.HelmError as e:
        if refusal["says"] not in str(e):
            yield f"the error has an unexpected text: {e}"


def wrong_rights(chart, case):
    """Compares the permissions of each service account with those that a case of rights.yaml lists."""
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


def wrong_egress(chart, case):
    config = {key: value for key, value in case.items() if key != "rules"}
    _, objects = render(chart, {"existingSecret": "keys", "egress": {"enabled": True}, "gateway": {"config": config}})
    policy = next(o for o in objects if rules.name(o) == f"NetworkPolicy/{RELEASE}-gateway-egress")
    if (derived := policy["spec"]["egress"][3:]) != case["rules"]:
        yield f"the rules are {derived}"


def wrong_collector_service(chart):
    """Checks the defaults of `collector.service`, its other settings, and the values of a chart that lacked it."""
    config = {"receive": {"remote_write": {"auth": "none"}, "syslog": {"a": {"udp": "0.0.0.0:514", "auth": "none"}}}}
    changed = {"name": "agent", "internalTrafficPolicy": "Cluster", "hostPorts": True}
    default = (f"{RELEASE}-collector", "Local", None, [])
    for values, wanted in (({}, default), (None, default), (changed, ("agent", "Cluster", "ClientIP", [9201, 514]))):
        _, objects = render(chart, {"gateway": {"enabled": False}, "collector": {"config": config, "service": values}})
        service, ports = rules.first(objects, "Service"), rules.gateway(rules.first(objects, "DaemonSet"))["ports"]
        policy, affinity = service["spec"]["internalTrafficPolicy"], service["spec"].get("sessionAffinity")
        found = (service["metadata"]["name"], policy, affinity, [p["hostPort"] for p in ports if "hostPort" in p])
        if found != wanted:
            yield f"{values} gives {found}"
        yield from schema_errors(objects)


def needless_privileges(chart):
    for values in ({"probe": {"hz": 0}}, {"config": {"profiles": {"cpu": None}}}):
        pod = str(rules.first(render(chart, {"collector": values})[1], "DaemonSet"))
        for right in ("hostPID", "BPF", "PERFMON", "SYS_PTRACE", "Unconfined"):
            if right in pod:
                yield f"{values} has {right}"


def settings_of(node):
    """Yields the name and the schema of every key in a schema."""
    if isinstance(node, dict):
        yield from node.get("properties", {}).items()
        node = [*node.get("properties", {}).values(), *(value for key, value in node.items() if key != "properties")]
    for child in node if isinstance(node, list) else []:
        yield from settings_of(child)


def accepts_off(setting, definitions):
    if "$ref" in setting:
        setting = definitions[setting["$ref"].rpartition("/")[2]]
    forms = [form for keyword in ("anyOf", "oneOf", "allOf") for form in setting.get(keyword, [])]
    return setting.get("type") == ["string", "boolean"] or any(accepts_off(form, definitions) for form in forms)


def wrong_keys_with_off():
    """Helm reads an unquoted `off` as false. The template restores it for a list of keys, which must be complete."""
    definitions = json.loads((CHART / "values.schema.json").read_text())["definitions"]
    accepted = {key for key, setting in settings_of(definitions) if accepts_off(setting, definitions)}
    template = (CHART / "templates/_config.tpl").read_text()
    restored = set(re.search(r"([a-z_|]+)\)\): false", template)[1].split("|"))
    yield from (f"`{key}: off` is rendered as false" for key in sorted(accepted - restored))
    yield from (f"`{key}` does not accept `off`" for key in sorted(restored - accepted))


def wrong_expected_collectors(chart):
    """The replicas may expect only collectors that report to them, and all nodes only if none is left out."""
    everywhere = {"namespace": NAMESPACE, "daemon_set": f"{RELEASE}-collector", "on_all_nodes": True}
    terms = {"nodeSelectorTerms": [{"matchExpressions": [{"key": "pool", "operator": "Exists"}]}]}
    affinity = {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": terms}}
    for values, wanted in (
        ({}, everywhere),
        ({"nodeSelector": {"pool": "a"}}, everywhere | {"on_all_nodes": False}),
        ({"affinity": affinity}, everywhere | {"on_all_nodes": False}),
        ({"enabled": False}, None),
        ({"reportToGateway": False}, None),
        ({"existingConfigMap": "a"}, None),
        ({"config": {"node": {"name": "${POD_NAME}"}}}, None),
    ):
        _, objects = render(chart, {"existingSecret": KEYS, "collector": values})
        text = next(o for o in objects if rules.name(o) == f"ConfigMap/{RELEASE}")["data"]["10-chart.yaml"]
        if (found := yaml.safe_load(text)["kubernetes"].get("collectors")) != wanted:
            yield f"{values} gives {found}"


def wrong_receivers():
    """The chart's table must have each address that the schema has below `receive`."""
    table = yaml.safe_load((CHART / "templates/_receivers.tpl").read_text().split("-}}\n")[1].split("{{-")[0])
    known = {(row["key"], bool(row.get("isNamed")), port["key"]) for row in table for port in row["ports"]}
    yield from (f"{address} is in only one of them" for address in sorted(known ^ receiver_addresses()))


def wrong_shared_destinations(chart):
    """Earlier conversions gave each workload its own copy of a destination, which must get each record once."""
    loki = {"url": "http://loki/loki/api/v1/push"}
    values = {
        "existingSecret": KEYS,
        "gateway": {"config": {"send": {"loki": {"a": loki | {"line": "alloy_json", "attribute_labels": {}}}}}},
        "collector": {"sendThroughGateway": True, "edgeSecret": "edge", "config": {"send": {"loki": {"b": loki}}}},
    }
    _, objects = render(chart, values)
    text = next(o for o in objects if rules.name(o) == f"ConfigMap/{RELEASE}-collector")["data"]["10-chart.yaml"]
    if (kinds := list(yaml.safe_load(text)["send"])) != ["edge"]:
        yield f"the collector pods send to {kinds}"


def wrong_load_test(chart):
    def rendered(**values):
        return render(chart, values)[0].get("templates/load-test.yaml")

    if rendered():
        yield "it runs without a request"
    if "port: otlp-grpc" in rendered(loadTest={"enabled": True}, gateway={"networkPolicy": {"enabled": False}}):
        yield "its policy shuts out all other senders"


def without_each_section(defaults):
    """Yields values that each leave one section of the defaults empty, which YAML reads as null."""
    for key, default in defaults.items():
        if not isinstance(default, dict) or not default:
            continue
        yield {key: None}
        if key != "config":
            yield from ({key: values} for values in without_each_section(default))


def unclear_errors_of_empty_sections(chart):
    """An empty section is accepted, or rejected with a message of the chart instead of a template's stack trace."""
    for values in without_each_section(yaml.safe_load((CHART / "values.yaml").read_text())):
        try:
            render(chart, {"existingSecret": KEYS, **values})
        except helm.HelmError as e:
            if "execution error at" not in str(e):
                yield f"{values} gives {e}"


def refused_identities(chart):
    """Checks that every way to give a workload its identity is accepted, and that no other workload needs one."""

    def send(**azuread):
        return {"send": {"loki": {"a": {"url": "https://loki", "azuread": azuread}}}}

    shared, variable = send(workload_identity={}), {"extraEnv": [{"name": "AZURE_CLIENT_ID", "value": "a"}]}
    sources = [
        variable,
        {"serviceAccount": {"annotations": {"azure.workload.identity/client-id": "a"}}},
        {"serviceAccount": {"create": False, "name": "a"}},
        {"envFrom": [{"secretRef": {"name": "a"}}]},
        {"existingConfigMap": "a"},
    ]
    for values in (
        *({**shared, "gateway": source, "collector": source} for source in sources),
        send(workload_identity={"client_id": "a"}),
        send(managed_identity={}),
        {"gateway": {**variable, "config": shared}},
        {**shared, "gateway": variable, "collector": {"enabled": False}},
        {**shared, "gateway": variable, "collector": {"sendThroughGateway": True, "edgeSecret": "a"}},
    ):
        try:
            render(chart, values)
        except helm.HelmError as e:
            yield f"{values}: {e}"


def wrong_keda_triggers(chart, aks):
    """The add-on of AKS needs the trigger `prometheus`. Without a URL, KEDA reads the replicas directly."""
    _, direct = render(chart, {"gateway": {"autoscaling": {"backlog": {"source": "keda"}}}})
    for objects, wanted in ((aks, ("prometheus", {"name": "azure-monitor"})), (direct, ("metrics-api", None))):
        trigger = rules.first(objects, "ScaledObject")["spec"]["triggers"][0]
        if (trigger["type"], trigger.get("authenticationRef")) != wanted:
            yield f"the trigger is {trigger}"


def missing_objects():
    """Checks that each file with rules or a dashboard becomes an object, including two that are added here."""
    with tempfile.TemporaryDirectory() as directory:
        copy_of_chart = pathlib.Path(shutil.copytree(CHART, f"{directory}/bulkhead"))
        files = {"rules/sample.yaml": RULES, "dashboards/sample.json": '{"title": "{{ sample }}"}'}
        for path, text in files.items():
            (copy_of_chart / "files" / path).parent.mkdir(parents=True, exist_ok=True)
            (copy_of_chart / "files" / path).write_text(text)
        with helm.Chart.load(str(copy_of_chart)) as chart:
            _, objects = render(chart, {"rules": {"enabled": True, "incidents": True}, "dashboards": {"enabled": True}})
        names = {rules.name(o) for o in objects}
        for kind, found in (("PrometheusRule", "rules/*.yaml"), ("ConfigMap", "dashboards/*.json")):
            wanted = {f"{kind}/{RELEASE}-{f.stem}" for f in (copy_of_chart / "files").glob(found)}
            yield from (f"there is no {missing}" for missing in sorted(wanted - names))
        yield from schema_errors(objects)
        for _, check, _ in rules.RULES:
            yield from check(objects)
        shown = next(o["data"]["sample.json"] for o in objects if "sample.json" in o.get("data", {}))
        if shown != files["dashboards/sample.json"]:
            yield f"rendering changed the dashboard: {shown}"


def problems_of_helm_template():
    """Runs the README's command for an installation and an upgrade, both of which `kubectl apply` has to accept."""
    if not shutil.which("helm"):
        raise Skipped("helm is missing")
    readme = (CHART / "README.md").read_text()
    command = shlex.split(re.search(r"^    (helm template .*)", readme.replace("\\\n", ""), re.M)[1])
    renderings = []
    with tempfile.TemporaryDirectory() as directory:
        pathlib.Path(directory, "helm").symlink_to(CHART.parent)
        pathlib.Path(directory, "my-values.yaml").write_text(re.search(r"# my-values.yaml\n[^`]*", readme)[0])
        for flags in ([], ["--set=images.gateway.tag=9.9.9,gateway.extraEnv[0].name=SITE"]):
            done = subprocess.run(command + flags, cwd=directory, capture_output=True, text=True, check=False)
            if done.returncode:
                yield done.stderr
                return
            renderings.append({rules.name(o): o for o in yaml.load_all(done.stdout, Strict) if o})
    installed, upgraded = renderings
    usual = {f"PrometheusRule/{RELEASE}-bulkhead", f"ConfigMap/{RELEASE}-overview"}
    yield from (f"there is no {missing}" for missing in sorted(usual - installed.keys()))
    for name, o in installed.items():
        for field in IMMUTABLE.get(o["kind"], ()):
            if o["spec"][field] != upgraded[name]["spec"][field]:
                yield f"the upgrade changes the immutable {field} of {name}"


def values_of_the_guides():
    """Yields the name and the content of each block `# my-values.yaml` in the guides."""
    for page in sorted((CHART.parents[1] / "docs/guides").glob("*.md")):
        for block in re.findall(r"^# my-values.yaml\n[^`]*", page.read_text(), re.M):
            yield page.stem, helm.values_from_yaml(block)


def undetected_mutations(rendered):
    """Checks that every rule detects its mutation, in every rendering to which the mutation applies."""
    for what, check, mutate in rules.RULES:
        seen = 0
        for objects in rendered:
            mutated = copy.deepcopy(objects)
            try:
                mutate(mutated)
            except (IndexError, KeyError, StopIteration):
                continue
            if mutated != objects:
                seen += 1
                if not list(check(mutated)):
                    yield f"{what}: the rule does not detect its mutation"
        if not seen:
            yield f"{what}: its mutation applies to no case"


def lint_errors(values):
    lint = helm.lint(str(CHART), values, strict=True, namespace=NAMESPACE)
    return lint.get("errors") or [message for message in lint["messages"] if message["severity"] > 1]


def checks_of_renderings(chart, gateway, update):
    """Returns the checks of the defaults, the files in ci/, the converted values and the guides."""
    cases = {"default": {}}
    for file in sorted(CHART.glob("ci/*-values.yaml")):
        cases[file.name.removesuffix("-values.yaml")] = helm.values_from_yaml(file.read_text())
    converted = {}
    for file in sorted(CONVERTED.glob("*-values.gateway.yaml")):
        case = "from " + file.name.removesuffix("-values.gateway.yaml")
        cases[case] = helm.values_from_yaml(file.read_text()) | {"existingSecret": KEYS}
        converted[case] = file
    checks = [(f"{case}: lint", partial(lint_errors, values)) for case, values in cases.items()]
    for number, (guide, values) in enumerate(values_of_the_guides(), 1):
        cases[f"{guide} (example {number})"] = values | {"existingSecret": KEYS}

    @cache
    def rendering(case):
        return render(chart, cases[case])

    @cache
    def objects(case):
        return lookup.install(chart, RELEASE, NAMESPACE) if case == "helm install" else rendering(case)[1]

    def differences_from_golden_file(case):
        return against_golden(case, rendering(case)[0], update)

    def differences_of_helm_3():
        if not (helm_3 := os.environ.get("BULKHEAD_HELM_3")):
            raise Skipped("`make test-all` installs it")
        return [found for case in converted for found in differences_in_helm_3(helm_3, converted[case], objects(case))]

    def problems_of(check, case):
        return check(objects(case))

    for case in WITH_GOLDEN_FILE:
        checks.append((f"{case}: golden file (`make chart` updates it)", partial(differences_from_golden_file, case)))
    common = [("valid", schema_errors), *((what, check) for what, check, _ in rules.RULES)]
    if gateway:
        common.append(("gateway check", partial(config_errors, gateway)))
    all_cases = [*cases, "helm install"]
    for case in all_cases:
        checks += [(f"{case}: {what}", partial(problems_of, check, case)) for what, check in common]
    return checks + [
        ("converted values with Helm 3", differences_of_helm_3),
        ("every rule detects its mutation", lambda: undetected_mutations([objects(case) for case in all_cases])),
        ("KEDA's triggers", lambda: wrong_keda_triggers(chart, objects("aks"))),
    ]


def checks_of_tables(chart):
    checks = []
    for file, check in [("refused.yaml", refused), ("rights.yaml", wrong_rights), ("egress.yaml", wrong_egress)]:
        for number, case in enumerate(yaml.safe_load((HERE / file).read_text()), 1):
            subject = case.get("name") or case.get("says")
            checks.append((f"{file}, case {number}{f' ({subject})' if subject else ''}", partial(check, chart, case)))
    return checks


def other_checks(chart):
    installed = (chart, RELEASE, NAMESPACE)
    return [
        ("rules and dashboards become objects", missing_objects),
        ("lookups create the key once", partial(lookup.problems, *installed)),
        ("both workloads hide the same", partial(hiding.wrong_stages, *installed)),
        ("collector pods get no token", partial(hiding.wrong_keys_of_collectors, *installed)),
        ("the notes say if no alert is installed", partial(lookup.wrong_notes_on_alerts, *installed)),
        ("collector pods use the gateway pods if they can", partial(lookup.wrong_routes_of_collectors, *installed)),
        ("a Service leaves a name to its owner", partial(lookup.wrong_service_names, *installed)),
        ("the namespace of kube-prometheus-stack is trusted", partial(lookup.wrong_trusted_namespaces, *installed)),
        ("the collector's Service and host ports", partial(wrong_collector_service, chart)),
        ("a collector without profiles has none of their privileges", partial(needless_privileges, chart)),
        ("the collectors that the replicas expect", partial(wrong_expected_collectors, chart)),
        ("an unquoted `off` reaches the gateway", wrong_keys_with_off),
        ("an empty section gives no stack trace", partial(unclear_errors_of_empty_sections, chart)),
        ("the table of receivers", wrong_receivers),
        ("the collector pods leave shared destinations to the replicas", partial(wrong_shared_destinations, chart)),
        ("the load test", partial(wrong_load_test, chart)),
        ("every source of an Azure identity is accepted", partial(refused_identities, chart)),
        ("the README's `helm template` can be applied twice", problems_of_helm_template),
    ]


def expect_no_problem(check):
    problems = [str(problem) for problem in check()]
    expect(not problems, "\n  " + "\n  ".join(problems))


def main():
    gateway, update = sys.argv[1], "--update" in sys.argv
    print(f"Helm {helm.helm_sdk_version()}, Kubernetes {' and '.join(KUBERNETES)}")
    with helm.Chart.load(str(CHART)) as chart:
        checks = checks_of_renderings(chart, gateway, update) + checks_of_tables(chart) + other_checks(chart)
        tests = {name: partial(expect_no_problem, check) for name, check in checks}
        expect(len(tests) == len(checks), "two checks have the same name")
        sys.exit(run_tests(tests, jobs=1))


if __name__ == "__main__":
    main()
