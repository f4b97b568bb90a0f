"""The effects of single values."""

import json
import re
import shutil

import helm_python as helm
import pytest
import yaml
from testkit.schema import receiver_addresses

from . import rules
from .chart import (
    CHART,
    EXAMPLES,
    KEYS,
    NAMESPACE,
    RELEASE,
    TESTS,
    config_of,
    named,
    render,
    render_files,
    schema_errors,
)

SAMPLE_RULES = """
groups:
  - name: sample
    rules: [ { alert: Down, expr: up == 0, annotations: { summary: "{{ $labels.pod }} is down" } } ]
"""


def cases_in(file):
    return [
        pytest.param(case, id=f"{number} {case.get('name') or case.get('says', '')}".strip())
        for number, case in enumerate(yaml.safe_load((TESTS / file).read_text()), 1)
    ]


@pytest.mark.parametrize("case", cases_in("refused.yaml"))
def test_refused(case):
    with pytest.raises(helm.HelmError, match=re.escape(case["says"])):
        render(case["values"])


@pytest.mark.parametrize("case", cases_in("rights.yaml"))
def test_permissions_of_each_service_account(case):
    objects = render({"existingSecret": "keys", **case["values"]})
    for account in case.keys() - {"name", "values"}:
        granted = {}
        for role in rules.of(objects, "ClusterRole", "Role"):
            if role["metadata"]["name"] == f"{NAMESPACE}:{account}":
                names = granted.setdefault(role["metadata"].get("namespace", "*"), set())
                for rule in role["rules"]:
                    resources = rule.get("resources", rule.get("nonResourceURLs"))
                    names.update([f"{resources[0]}/{name}" for name in rule.get("resourceNames", [])] or resources)
        assert granted == {scope: set(names) for scope, names in case[account].items()}, account


@pytest.mark.parametrize("case", cases_in("egress.yaml"))
def test_egress_rules(case):
    config = {key: value for key, value in case.items() if key != "rules"}
    objects = render({"existingSecret": "keys", "egress": {"enabled": True}, "gateway": {"config": config}})
    assert named(objects, f"NetworkPolicy/{RELEASE}-gateway-egress")["spec"]["egress"][3:] == case["rules"]


@pytest.mark.parametrize(
    ("values", "wanted"),
    [
        ({}, (f"{RELEASE}-collector", "Local", None, [])),
        (None, (f"{RELEASE}-collector", "Local", None, [])),
        (
            {"name": "agent", "internalTrafficPolicy": "Cluster", "hostPorts": True},
            ("agent", "Cluster", "ClientIP", [9201, 514]),
        ),
    ],
    ids=["defaults", "no section", "other settings"],
)
def test_service_and_host_ports_of_the_collector(values, wanted):
    config = {"receive": {"remote_write": {"auth": "none"}, "syslog": {"a": {"udp": "0.0.0.0:514", "auth": "none"}}}}
    objects = render({"gateway": {"enabled": False}, "collector": {"config": config, "service": values}})

    service, ports = rules.first(objects, "Service"), rules.gateway(rules.first(objects, "DaemonSet"))["ports"]
    policy, affinity = service["spec"]["internalTrafficPolicy"], service["spec"].get("sessionAffinity")
    assert (service["metadata"]["name"], policy, affinity, [p["hostPort"] for p in ports if "hostPort" in p]) == wanted
    assert not list(schema_errors(objects))


@pytest.mark.parametrize("values", [{"probe": {"hz": 0}}, {"config": {"profiles": {"cpu": None}}}], ids=str)
def test_a_collector_without_profiles_has_none_of_their_privileges(values):
    pod = str(rules.first(render({"collector": values}), "DaemonSet"))
    assert not [right for right in ("hostPID", "BPF", "PERFMON", "SYS_PTRACE", "Unconfined") if right in pod]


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


def test_an_unquoted_off_reaches_the_gateway():
    """Helm reads an unquoted `off` as false. The template restores it for a list of keys, which must be complete."""
    definitions = json.loads((CHART / "values.schema.json").read_text())["definitions"]
    accepted = {key for key, setting in settings_of(definitions) if accepts_off(setting, definitions)}
    template = (CHART / "templates/_config.tpl").read_text()
    assert set(re.search(r"([a-z_|]+)\)\): false", template)[1].split("|")) == accepted


EVERYWHERE = {"namespace": NAMESPACE, "daemon_set": f"{RELEASE}-collector", "on_all_nodes": True}
TERMS = {"nodeSelectorTerms": [{"matchExpressions": [{"key": "pool", "operator": "Exists"}]}]}
AFFINITY = {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": TERMS}}


@pytest.mark.parametrize(
    ("values", "wanted"),
    [
        pytest.param({}, EVERYWHERE, id="defaults"),
        pytest.param({"nodeSelector": {"pool": "a"}}, EVERYWHERE | {"on_all_nodes": False}, id="selector"),
        pytest.param({"affinity": AFFINITY}, EVERYWHERE | {"on_all_nodes": False}, id="affinity"),
        pytest.param({"enabled": False}, None, id="disabled"),
        pytest.param({"reportToGateway": False}, None, id="no reports"),
        pytest.param({"existingConfigMap": "a"}, None, id="own ConfigMap"),
        pytest.param({"config": {"node": {"name": "${POD_NAME}"}}}, None, id="own names"),
    ],
)
def test_the_collectors_that_the_replicas_expect(values, wanted):
    """The replicas may expect only collectors that report to them, and all nodes only if none is left out."""
    assert config_of(render(KEYS | {"collector": values}), RELEASE)["kubernetes"].get("collectors") == wanted


def test_the_table_of_receivers_has_each_address_of_the_schema():
    table = yaml.safe_load((CHART / "templates/_receivers.tpl").read_text().split("-}}\n")[1].split("{{-")[0])
    known = {(row["key"], bool(row.get("isNamed")), port["key"]) for row in table for port in row["ports"]}
    assert known == receiver_addresses()


def test_collector_pods_leave_shared_destinations_to_the_replicas():
    """Earlier conversions gave each workload its own copy of a destination, which must get each record once."""
    loki = {"url": "http://loki/loki/api/v1/push"}
    values = {
        "gateway": {"config": {"send": {"loki": {"a": loki | {"line": "alloy_json", "attribute_labels": {}}}}}},
        "collector": {"sendThroughGateway": True, "edgeSecret": "edge", "config": {"send": {"loki": {"b": loki}}}},
    }
    assert list(config_of(render(KEYS | values), f"{RELEASE}-collector")["send"]) == ["edge"]


def test_the_load_test_runs_only_on_request():
    assert "templates/load-test.yaml" not in render_files({})


def test_the_policy_of_the_load_test_shuts_out_no_other_sender():
    files = render_files({"loadTest": {"enabled": True}, "gateway": {"networkPolicy": {"enabled": False}}})
    assert "port: otlp-grpc" not in files["templates/load-test.yaml"]


def without_each_section(defaults):
    """Yields values that each leave one section of the defaults empty, which YAML reads as null."""
    for key, default in defaults.items():
        if not isinstance(default, dict) or not default:
            continue
        yield {key: None}
        if key != "config":
            yield from ({key: values} for values in without_each_section(default))


@pytest.mark.parametrize(
    "values", list(without_each_section(yaml.safe_load((CHART / "values.yaml").read_text()))), ids=str
)
def test_an_empty_section_gives_no_stack_trace(values):
    """It is accepted, or rejected with a message of the chart."""
    try:
        render(KEYS | values)
    except helm.HelmError as e:
        assert "execution error at" in str(e)


def test_every_source_of_an_azure_identity_is_accepted():
    """No other workload needs one."""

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
        render(values)


def test_triggers_of_keda():
    """The add-on of AKS needs the trigger `prometheus`. Without a URL, KEDA reads the replicas directly."""

    def trigger(values):
        first = rules.first(render(values), "ScaledObject")["spec"]["triggers"][0]
        return first["type"], first.get("authenticationRef")

    assert trigger(EXAMPLES["aks"]) == ("prometheus", {"name": "azure-monitor"})
    assert trigger({"gateway": {"autoscaling": {"backlog": {"source": "keda"}}}}) == ("metrics-api", None)


def test_rules_and_dashboards_become_objects(tmp_path):
    chart, dashboard = shutil.copytree(CHART, tmp_path / "bulkhead"), '{"title": "{{ sample }}"}'
    (chart / "files/rules/sample.yaml").write_text(SAMPLE_RULES)
    (chart / "files/dashboards/sample.json").write_text(dashboard)

    objects = render({"rules": {"enabled": True, "incidents": True}, "dashboards": {"enabled": True}}, chart)

    for kind, files in (("PrometheusRule", "files/rules/*.yaml"), ("ConfigMap", "files/dashboards/*.json")):
        assert {f"{kind}/{RELEASE}-{file.stem}" for file in chart.glob(files)} <= set(map(rules.name, objects))
    assert not [problem for check in (schema_errors, *rules.RULES) for problem in check(objects)]
    assert named(objects, f"ConfigMap/{RELEASE}-sample")["data"]["sample.json"] == dashboard
