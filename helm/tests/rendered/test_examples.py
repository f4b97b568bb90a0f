"""The defaults, the files in ci/, values converted from Alloy, and the values in the manual give valid objects."""

import copy
import os
import re
import shlex
import shutil
import subprocess
from functools import cache

import helm_python as helm
import pytest
from testkit.process import output

from . import lookup, rules
from .chart import CHART, EXAMPLES, KEYS, KUBERNETES, NAMESPACE, RELEASE, ROOT, objects_in, parse, render, schema_errors

MY_VALUES = re.compile(r"^# my-values.yaml\n[^`]*", re.M)
CONVERTED = {
    "from " + file.name.removesuffix("-values.gateway.yaml"): file
    for file in sorted(ROOT.glob("unprivileged-gateway/convert/tests/alloy/*-values.gateway.yaml"))
}
FILES = EXAMPLES | {case: helm.values_from_yaml(file.read_text()) | KEYS for case, file in CONVERTED.items()}
VALUES = FILES | {
    f"{page.stem} (example {number})": helm.values_from_yaml(block) | KEYS
    for page in sorted(ROOT.glob("docs/guides/*.md"))
    for number, block in enumerate(MY_VALUES.findall(page.read_text()), 1)
}
CASES = [*VALUES, "helm install"]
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


@cache
def objects_of(case):
    return render(VALUES[case]) if case in VALUES else objects_in(lookup.install({}))


@pytest.mark.parametrize("case", FILES)
def test_strict_lint(case):
    lint = helm.lint(str(CHART), FILES[case], strict=True, namespace=NAMESPACE)
    assert not lint.get("errors")
    assert not [message for message in lint["messages"] if message["severity"] > 1]


@pytest.mark.parametrize("case", CASES)
def test_schemas_of_kubernetes(case):
    assert not list(schema_errors(objects_of(case)))


@pytest.mark.parametrize("rule", rules.RULES, ids=lambda rule: rule.__name__)
@pytest.mark.parametrize("case", CASES)
def test_rule(case, rule):
    assert not list(rule(objects_of(case)))


@pytest.mark.parametrize("rule", rules.RULES, ids=lambda rule: rule.__name__)
def test_rule_detects_its_mutation(rule):
    is_detected = {}
    for case in CASES:
        mutated = copy.deepcopy(objects_of(case))
        try:
            rules.RULES[rule](mutated)
        except LookupError, StopIteration:
            continue
        if mutated != objects_of(case):
            is_detected[case] = bool(list(rule(mutated)))

    assert is_detected, "the mutation applies to no case"
    assert is_detected == dict.fromkeys(is_detected, True)


@pytest.mark.skipif(not os.environ.get("BULKHEAD_BIN_DIR"), reason="BULKHEAD_BIN_DIR is not set")
@pytest.mark.parametrize("case", CASES)
def test_gateway_check(case, bin_dir, tmp_path_factory):
    for workload, files in rules.config_files(objects_of(case)):
        directory = tmp_path_factory.mktemp("config")
        for file, text in files.items():
            (directory / file).write_text(text)
        command = [bin_dir / "gateway", "check", "--offline", "-c", directory]
        assert subprocess.run(command, env=POD).returncode == 0, rules.name(workload)


@pytest.mark.skipif(not os.environ.get("BULKHEAD_HELM_3"), reason="`make test-all` installs it")
def test_converted_values_with_helm_3():
    def without_secrets(objects):
        """Each rendering has a new key."""
        return sorted(
            (o for o in objects if o["kind"] != "Secret"),
            key=lambda o: (rules.name(o), o["metadata"].get("namespace", "")),
        )

    command = [os.environ["BULKHEAD_HELM_3"], "template", RELEASE, CHART, "-n", NAMESPACE]
    command += ["--kube-version", KUBERNETES[-1], f"--set=existingSecret={KEYS['existingSecret']}"]
    for case, file in CONVERTED.items():
        theirs, ours = parse(output(*command, "-f", file)), objects_of(case)
        assert without_secrets(theirs) == without_secrets(ours), case


@pytest.mark.skipif(not shutil.which("helm"), reason="helm is missing")
def test_helm_template_of_the_readme_can_be_applied_twice(tmp_path):
    readme = (CHART / "README.md").read_text()
    command = shlex.split(re.search(r"^    (helm template .*)", readme.replace("\\\n", ""), re.M)[1])
    (tmp_path / "helm").symlink_to(CHART.parent)
    (tmp_path / "my-values.yaml").write_text(re.search(r"# my-values.yaml\n[^`]*", readme)[0])

    installed, upgraded = (
        {rules.name(o): o for o in parse(output(*command, *flags, cwd=tmp_path))}
        for flags in ([], ["--set=images.gateway.tag=9.9.9,gateway.extraEnv[0].name=SITE"])
    )

    assert {f"PrometheusRule/{RELEASE}-bulkhead", f"ConfigMap/{RELEASE}-overview"} <= installed.keys()
    for name, o in installed.items():
        for field in IMMUTABLE.get(o["kind"], ()):
            assert o["spec"][field] == upgraded[name]["spec"][field], f"the upgrade changes {field} of {name}"
