"""What Kubernetes checks only when it is too late, as rules over rendered objects.

The schemas check that every object is well formed, these check that they fit each other. A rule is a generator of complaints over all objects of one
rendering. Each comes with a mutation that it must detect; `check.py` applies it to a copy and requires a complaint.
"""

import re

import yaml

GRAPHS = ("Deployment", "StatefulSet", "DaemonSet", "Job")
# The probe's six, and the one of the container that prepares its folders (docs/adr/0005).
CAPABILITIES = {"probe": {"BPF", "PERFMON", "SYS_PTRACE", "SETUID", "SETGID", "SETPCAP"}, "prepare": {"CHOWN"}}
NODE_PATHS = re.compile(r"/var/log/(pods|journal|azure)|/var/lib/bulkhead/[^/]+|/proc/sys/kernel/perf_event_paranoid")
RULES = []


def rule(damage):
    """Registers a rule with the mutation that it must detect."""
    return lambda check: RULES.append((check.__name__.replace("_", " "), check, damage)) or check


def of(objects, *kinds):
    return [o for o in objects if o["kind"] in kinds]


def name(o):
    return f"{o['kind']}/{o['metadata']['name']}"


def pods(objects):
    return [(o, o["spec"]["template"]) for o in of(objects, *GRAPHS)]


def containers(template):
    return template["spec"].get("initContainers", []) + template["spec"]["containers"]


def selected(objects, labels):
    return [t for _, t in pods(objects) if labels.items() <= t["metadata"]["labels"].items()]


def first(objects, *kinds):
    return of(objects, *kinds)[0]


def template(objects, *kinds):
    return first(objects, *kinds)["spec"]["template"]["spec"]


@rule(lambda all: first(all, "Service")["metadata"].update(name="x" * 64))
def every_name_is_short_and_used_once(objects):
    seen = set()
    for o in objects:
        key = (o["kind"], o["metadata"].get("namespace"), o["metadata"]["name"])
        if key in seen:
            yield f"{name(o)} is there twice"
        seen.add(key)
        if len(key[2]) > 63:
            yield f"{name(o)} has {len(key[2])} characters"
        if not re.fullmatch(r"[a-z0-9]([-.a-z0-9]*[a-z0-9])?", key[2]) and "Role" not in o["kind"]:
            yield f"{name(o)} is no name that Kubernetes takes"


@rule(lambda all: first(all, "Service")["spec"]["selector"].update(stray="x"))
def every_selector_finds_pods(objects):
    for o in of(objects, *GRAPHS):
        wanted = o["spec"].get("selector", {}).get("matchLabels", {})
        if not wanted.items() <= o["spec"]["template"]["metadata"]["labels"].items():
            yield f"{name(o)} does not select its own pods"
    for o in of(objects, "Service", "PodDisruptionBudget", "NetworkPolicy", "PodMonitor"):
        spec = o["spec"]
        labels = spec.get("selector", spec.get("podSelector", {}))
        found = selected(objects, labels.get("matchLabels", labels))
        if len(found) != 1:
            yield f"{name(o)} selects {len(found)} workloads"


@rule(lambda all: first(all, "Service")["spec"]["ports"][0].update(targetPort="nowhere"))
def every_port_that_is_named_exists(objects):
    for o in of(objects, "Service", "NetworkPolicy"):
        labels = o["spec"].get("selector") or o["spec"]["podSelector"]["matchLabels"]
        there = {
            (p["name"], p["protocol"])
            for t in selected(objects, labels)
            for c in containers(t)
            for p in c.get("ports", [])
        }
        wanted = [(p["targetPort"], p["protocol"]) for p in o["spec"].get("ports", [])]
        wanted += [(p["port"], p["protocol"]) for i in o["spec"].get("ingress", []) for p in i["ports"]]
        yield from (f"{name(o)} wants port {port}, which no container has" for port in wanted if port not in there)
        yield from (f"{name(o)}: port {port} has a name over 15 characters" for port, _ in wanted if len(port) > 15)


def listeners(config):
    """Where the gateway itself will listen, read from its configuration without the chart's help."""
    otlp = config.get("receive", {}).get("otlp", {})
    cluster = config.get("cluster")
    yield config["http"]["listen"], "TCP"
    yield from ((otlp[listener], "TCP") for listener in ("grpc", "http") if otlp.get(listener, "off") != "off")
    if "remote_write" in config.get("receive", {}):
        yield config["receive"]["remote_write"]["listen"], "TCP"
    if "edge" in config.get("receive", {}):
        yield config["receive"]["edge"].get("listen", ":4319"), "UDP"
    if cluster:
        if cluster.get("transport") != "http":
            yield from ((cluster.get("listen", ":7946"), protocol) for protocol in ("TCP", "UDP"))
        yield f":{cluster.get('hand_over_port', 7947)}", "UDP"


def folders(objects):
    """Workload, and the files that its gateway will find in its folder of configuration."""
    maps = {o["metadata"]["name"]: o.get("data", {}) for o in of(objects, "ConfigMap")}
    for o in of(objects, "Deployment", "StatefulSet", "DaemonSet"):
        config = next(v for v in o["spec"]["template"]["spec"]["volumes"] if v["name"] == "config")
        yield (
            o,
            {file: text for s in config["projected"]["sources"] for file, text in maps[s["configMap"]["name"]].items()},
        )


def configurations(objects):
    """Workload, and what the chart itself wrote for it."""
    yield from ((o, files["10-chart.yaml"]) for o, files in folders(objects))


def gateway(workload):
    return next(c for c in workload["spec"]["template"]["spec"]["containers"] if c["name"] == "gateway")


@rule(lambda all: gateway(first(all, "StatefulSet", "DaemonSet"))["ports"].pop(0))
def the_pod_opens_what_the_gateway_listens_on(objects):
    for o, text in configurations(objects):
        wanted = {(int(address.rsplit(":", 1)[1]), protocol) for address, protocol in listeners(yaml.safe_load(text))}
        there = {(p["containerPort"], p["protocol"]) for p in gateway(o)["ports"] if not p["name"].startswith("extra-")}
        if wanted != there:
            yield f"{name(o)} opens {sorted(there)}, its gateway listens on {sorted(wanted)}"


@rule(lambda all: first(all, "HorizontalPodAutoscaler")["spec"]["scaleTargetRef"].update(name="other"))
def autoscaling_finds_its_workload_and_something_to_measure(objects):
    for o in of(objects, "HorizontalPodAutoscaler"):
        spec, target = o["spec"], o["spec"]["scaleTargetRef"]
        found = [w for w in of(objects, target["kind"]) if w["metadata"]["name"] == target["name"]]
        if not found:
            yield f"{name(o)} scales {target['kind']}/{target['name']}, which is not there"
            continue
        if "replicas" in found[0]["spec"] and "bulkhead/keeps-replicas" not in found[0]["metadata"].get(
            "annotations", {}
        ):
            yield f"{name(found[0])} has a number of replicas, against which {name(o)} would work"
        if spec["minReplicas"] > spec["maxReplicas"]:
            yield f"{name(o)}: {spec['minReplicas']} > {spec['maxReplicas']}"
        for metric in (m for m in spec["metrics"] if m["type"] == "Resource"):
            for c in containers(found[0]["spec"]["template"]):
                if metric["resource"]["name"] not in c["resources"].get("requests", {}):
                    yield f"{name(o)} measures {metric['resource']['name']}, of which {c['name']} requests nothing"


@rule(
    lambda all: template(all, "StatefulSet")["containers"][0]["securityContext"].update(allowPrivilegeEscalation=True)
)
def all_but_the_collector_meet_the_restricted_level(objects):
    """Pod Security Standards, `restricted`, key by key."""
    for o, t in pods(objects):
        if o["kind"] == "DaemonSet":
            continue
        spec = t["spec"]
        if any(spec.get(key) for key in ("hostPID", "hostIPC", "hostNetwork")):
            yield f"{name(o)} shares a namespace with the node"
        kinds = {key for v in spec.get("volumes", []) for key in v if key != "name"}
        if kinds - {
            "configMap",
            "secret",
            "projected",
            "emptyDir",
            "ephemeral",
            "persistentVolumeClaim",
            "downwardAPI",
            "csi",
        }:
            yield f"{name(o)} mounts {sorted(kinds)}"
        for c in containers(t):
            yield from (f"{name(o)}, {c['name']}: {what}" for what in unrestricted(spec.get("securityContext", {}), c))


def unrestricted(pod, container):
    own = container["securityContext"]
    both = {**pod, **own}
    if own.get("privileged") or own.get("allowPrivilegeEscalation") is not False:
        yield "may gain privileges"
    if own.get("capabilities") != {"drop": ["ALL"]}:
        yield "has capabilities"
    if both.get("runAsNonRoot") is not True or both.get("runAsUser") == 0:
        yield "may run as user 0"
    if both.get("seccompProfile", {}).get("type") != "RuntimeDefault":
        yield "has no seccomp profile"
    if own.get("readOnlyRootFilesystem") is not True:
        yield "may write its own programs"
    if any("hostPort" in p for p in container.get("ports", [])):
        yield "takes a port of the node"


@rule(
    lambda all: template(all, "DaemonSet")["containers"][0]["securityContext"]["capabilities"]["add"].append(
        "SYS_ADMIN"
    )
)
def the_collector_has_exactly_what_it_needs(objects):
    for o in of(objects, "DaemonSet"):
        spec = o["spec"]["template"]["spec"]
        for c in containers(o["spec"]["template"]):
            own = c["securityContext"]
            held = own["capabilities"]
            if held["drop"] != ["ALL"] or set(held.get("add", [])) != CAPABILITIES.get(c["name"], set()):
                yield f"{c['name']} has the capabilities {held}"
            if own.get("privileged") or own["allowPrivilegeEscalation"] or not own["readOnlyRootFilesystem"]:
                yield f"{c['name']} is privileged, may become so, or may write its own programs"
        yield from (
            f"the gateway beside the probe {what}" for what in unrestricted(spec["securityContext"], gateway(o))
        )
        paths = [v["hostPath"]["path"] for v in spec["volumes"] if "hostPath" in v]
        yield from (f"{path} of the node is mounted" for path in paths if not NODE_PATHS.fullmatch(path))
        if spec.get("hostNetwork") or spec.get("automountServiceAccountToken") is not False:
            yield "the collector has the node's network, or the probe a token of the API"
        tokens = [
            c["name"] for c in containers(o["spec"]["template"]) if any(m["name"] == "token" for m in c["volumeMounts"])
        ]
        if tokens != ["gateway"]:
            yield f"{tokens} have a token of the API"


@rule(lambda all: template(all, "StatefulSet", "DaemonSet")["containers"][0].update(image="bulkhead-gateway"))
def every_image_names_a_version_and_every_container_its_needs(objects):
    for o, t in pods(objects):
        for c in containers(t):
            who = f"{name(o)}, {c['name']}"
            if not re.search(r"(:[^/:@]+|@sha256:[0-9a-f]{64})$", c["image"]) or c["image"].endswith(":latest"):
                yield f"{who} runs {c['image']}, whatever that is on the day"
            if not {"cpu", "memory"} <= c["resources"]["requests"].keys() or "memory" not in c["resources"]["limits"]:
                yield f"{who} requests or limits nothing"


@rule(lambda all: template(all, "StatefulSet", "DaemonSet")["volumes"].pop())
def every_mount_has_a_volume_and_every_volume_a_mount(objects):
    maps = {o["metadata"]["name"] for o in of(objects, "ConfigMap")} | {"kube-root-ca.crt"}
    for o, t in pods(objects):
        claims = {c["metadata"]["name"] for c in o["spec"].get("volumeClaimTemplates", [])}
        there = {v["name"] for v in t["spec"].get("volumes", [])} | claims
        mounted = {m["name"] for c in containers(t) for m in c.get("volumeMounts", [])}
        if there != mounted:
            yield f"{name(o)}: {sorted(there ^ mounted)} is mounted and not there, or there and not mounted"
        sources = [s for v in t["spec"].get("volumes", []) for s in v.get("projected", {}).get("sources", [])]
        named = {s["configMap"]["name"] for s in sources if "configMap" in s}
        yield from (f"{name(o)} reads ConfigMap {other}, which is not there" for other in named - maps)


@rule(lambda all: first(all, "ClusterRole")["rules"][0].update(resources=["*"]))
def rights_are_few_and_bound_to_an_account(objects):
    accounts = {o["metadata"]["name"] for o in of(objects, "ServiceAccount")}
    for o in of(objects, "ClusterRole", "Role"):
        for right in o["rules"]:
            right = {"apiGroups": [], "resources": [], **right}
            if "*" in right["apiGroups"] + right["resources"] + right["verbs"] or set(right["verbs"]) - {
                "get",
                "list",
                "watch",
            }:
                yield f"{name(o)} allows more than looking: {right}"
            if {"secrets", "configmaps"} & set(right["resources"]) and (
                right["verbs"] != ["get"] or not right.get("resourceNames")
            ):
                yield f"{name(o)} opens more secrets than those it names"
    for o in of(objects, "ClusterRoleBinding", "RoleBinding"):
        if not of(objects, o["roleRef"]["kind"]) or any(s["name"] not in accounts for s in o["subjects"]):
            yield f"{name(o)} binds what is not there"
    yield from (
        f"{name(o)} runs under an account that is not there"
        for o, t in pods(objects)
        if t["spec"].get("serviceAccountName", "") not in accounts and o["kind"] != "Job"
    )


@rule(
    lambda all: next(
        o["spec"] for o in of(all, "Service") if o["spec"].get("ports") and o["spec"].get("clusterIP")
    ).pop("publishNotReadyAddresses")
)
def members_find_each_other_and_see_when_they_are_one_too_many(objects):
    services = {o["metadata"]["name"]: o for o in of(objects, "Service")}
    for o, text in configurations(objects):
        config = yaml.safe_load(text)
        if "cluster" not in config:
            continue
        join = dict(entry.split("+", 1) for entry in config["cluster"]["join"])
        host = join["dns"].split(".")[0]
        labels = dict(pair.split("=") for pair in join["kubernetes"].split("/", 1)[1].split(","))
        if selected(objects, labels) != [o["spec"]["template"]]:
            yield f"{join['kubernetes']} does not select exactly the replicas"
        if not any(
            {"apiGroups": [""], "resources": ["pods"], "verbs": ["list"]} in role["rules"]
            for role in of(objects, "Role")
        ):
            yield "a replica may not list the others"
        spec = services.get(host, {"spec": {}})["spec"]
        if spec.get("clusterIP") != "None" or not spec.get("publishNotReadyAddresses"):
            yield f"{host}, where members look for each other, is no Service that shows each of them immediately"
        if config["node"]["name"] != "${POD_NAME}":
            yield "members share a name"
        own = {
            "apiGroups": ["apps"],
            "resources": ["statefulsets"],
            "resourceNames": [o["metadata"]["name"]],
            "verbs": ["get"],
        }
        if o["kind"] == "StatefulSet" and not any(own in role["rules"] for role in of(objects, "Role")):
            yield f"a replica may not look at {name(o)}"
        if o["kind"] == "StatefulSet" and o["spec"]["serviceName"] != host:
            yield f"{name(o)} has another headless Service than its members"


@rule(lambda all: template(all, "StatefulSet", "DaemonSet").update(terminationGracePeriodSeconds=2))
def what_was_answered_outlives_the_pod_or_is_known_not_to(objects):
    for o, text in configurations(objects):
        spec, config = o["spec"], yaml.safe_load(text)
        receivers = [section for key, section in config.get("receive", {}).items() if key != "edge"]
        delay = max((int(section.get("shutdown_delay", "0s").removesuffix("s")) for section in receivers), default=0)
        if receivers and o["kind"] != "DaemonSet" and not delay:
            yield f"{name(o)} closes its listeners before the Service has dropped it"
        if spec["template"]["spec"]["terminationGracePeriodSeconds"] < 30 + delay:
            yield f"{name(o)} is killed before it has handed over"
        kept = "volumeClaimTemplates" in spec or any(
            "hostPath" in v for v in spec["template"]["spec"]["volumes"] if v["name"] == "state"
        )
        if kept == config["storage"].get("ephemeral", False):
            yield f"{name(o)}: the gateway believes the opposite of what its volume is"
        if "volumeClaimTemplates" in spec and spec["persistentVolumeClaimRetentionPolicy"]["whenScaled"] != "Retain":
            yield f"{name(o)} throws volumes away at a scale-down"


@rule(lambda all: first(all, "ServiceMonitor", "PodMonitor", "PrometheusRule")["spec"].clear())
def objects_of_the_prometheus_operator_hold_together(objects):
    """No schema of them is at hand: the keys that are used, by hand."""
    for o in of(objects, "ServiceMonitor", "PodMonitor"):
        ends = o["spec"].get("endpoints" if o["kind"] == "ServiceMonitor" else "podMetricsEndpoints", [])
        labels = o["spec"].get("selector", {}).get("matchLabels", {})
        found = (
            [s for s in of(objects, "Service") if labels.items() <= s["metadata"]["labels"].items()]
            if o["kind"] == "ServiceMonitor"
            else []
        )
        requested = [p for s in found for p in s["spec"].get("ports", []) if ends and p["name"] == ends[0]["port"]]
        if not ends or o["kind"] == "ServiceMonitor" and len(requested) != 1:
            yield f"{name(o)} scrapes {len(requested)} ports"
    for o in of(objects, "PrometheusRule"):
        rules = [r for g in o["spec"].get("groups", []) for r in g["rules"]]
        if not rules or any("expr" not in r or not {"alert", "record"} & r.keys() for r in rules):
            yield f"{name(o)} holds no rules, or incomplete ones"


def external(objects):
    return [o for o in of(objects, "Service") if o["spec"].get("type", "ClusterIP") != "ClusterIP"]


@rule(lambda all: external(all)[0]["spec"]["ports"].append({"name": "http-metrics"}))
def no_external_service_exposes_the_api(objects):
    yield from (
        f"{name(o)} exposes the API"
        for o in external(objects)
        for p in o["spec"]["ports"]
        if p["name"] == "http-metrics"
    )


@rule(lambda all: external(all)[0]["spec"]["ports"][0].update(appProtocol="http"))
def azure_probes_no_port_with_a_get_request(objects):
    for o in external(objects):
        for p in o["spec"]["ports"]:
            annotation = f"service.beta.kubernetes.io/port_{p['port']}_health-probe_protocol"
            if o["metadata"].get("annotations", {}).get(annotation, p.get("appProtocol", "tcp")).lower() in (
                "http",
                "https",
            ):
                yield f"{name(o)}: port {p['port']} would be probed with GET /"


@rule(lambda all: external(all)[0]["spec"].pop("externalTrafficPolicy"))
def a_policy_by_address_sees_the_sender(objects):
    blocks = {
        p["ipBlock"]["cidr"]
        for o in of(objects, "NetworkPolicy")
        for i in o["spec"]["ingress"]
        for p in i.get("from", [])
        if "ipBlock" in p
    }
    for o in external(objects):
        if blocks and o["spec"].get("externalTrafficPolicy") != "Local":
            yield f"{name(o)} replaces the sender's address"
        yield from (f"the policy blocks {cidr}" for cidr in set(o["spec"].get("loadBalancerSourceRanges", [])) - blocks)


@rule(lambda all: template(all, "Job").update(tolerations=[{"key": "other"}]))
def the_check_runs_where_the_workload_does(objects):
    workload = (of(objects, "StatefulSet", "Deployment") or of(objects, "DaemonSet"))[0]["spec"]["template"]["spec"]
    yield from (
        f"the check has another {key}"
        for key in ("nodeSelector", "tolerations")
        if template(objects, "Job").get(key) != workload.get(key)
    )


@rule(lambda all: gateway(first(all, "DaemonSet", "StatefulSet"))["volumeMounts"].clear())
def every_file_of_the_configuration_is_mounted(objects):
    for o, text in configurations(objects):
        mounts = tuple(m["mountPath"] + "/" for m in gateway(o)["volumeMounts"])
        if o["spec"]["template"]["spec"].get("automountServiceAccountToken", True):
            mounts += ("/var/run/secrets/kubernetes.io/serviceaccount/",)
        yield from (
            f"{name(o)} lacks {path}"
            for path in re.findall(r"(?:_file|directory): (/\S+)", text)
            if not f"{path}/".startswith(mounts)
        )


@rule(lambda all: first(all, "ServiceMonitor")["spec"]["endpoints"][0].pop("scheme"))
def the_monitor_uses_tls_where_the_gateway_does(objects):
    for o in of(objects, "ServiceMonitor"):
        endpoint = o["spec"]["endpoints"][0]
        scheme = gateway(first(objects, "StatefulSet", "Deployment"))["readinessProbe"]["httpGet"]["scheme"].lower()
        if endpoint.get("scheme", "http") != scheme or (scheme == "https") != ("ca" in endpoint.get("tlsConfig", {})):
            yield f"{name(o)} cannot scrape {scheme}"


@rule(lambda all: first(all, "PodDisruptionBudget")["spec"].pop("unhealthyPodEvictionPolicy"))
def a_broken_pod_blocks_no_drain(objects):
    yield from (
        name(o)
        for o in of(objects, "PodDisruptionBudget")
        if o["spec"].get("unhealthyPodEvictionPolicy") != "AlwaysAllow"
    )
