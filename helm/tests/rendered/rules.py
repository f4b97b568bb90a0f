"""Consistency rules for rendered objects, which find errors that Kubernetes would show only at run time.

The schemas check each object, and these rules check that the objects match each other. A rule yields the problems of
one rendering. Each has a mutation that it must detect, which a test applies to a copy of the objects.
"""

import re

import yaml

WORKLOADS = ("Deployment", "StatefulSet", "DaemonSet", "Job")
# `prepare` is the init container that creates the probe's directories (docs/adr/0005).
CAPABILITIES = {"probe": {"BPF", "PERFMON", "SYS_PTRACE", "SETUID", "SETGID", "SETPCAP"}, "prepare": {"CHOWN"}}
NODE_PATHS = re.compile(
    r"/var/log/(pods|journal|azure)|/var/lib/bulkhead/[^/]+|/proc/sys/kernel/perf_event_paranoid"
    r"|/var/lib/docker/containers"
)
RESTRICTED_VOLUMES = set("configMap secret projected emptyDir ephemeral persistentVolumeClaim downwardAPI csi".split())
# Maps each rule to its mutation.
RULES = {}


def rule(mutation):
    """Registers a rule with the mutation that it must detect."""
    return lambda check: RULES.update({check: mutation}) or check


def of(objects, *kinds):
    return [o for o in objects if o["kind"] in kinds]


def name(o):
    return f"{o['kind']}/{o['metadata']['name']}"


def pods(objects):
    return [(o, o["spec"]["template"]) for o in of(objects, *WORKLOADS)]


def containers(template):
    return template["spec"].get("initContainers", []) + template["spec"]["containers"]


def selected(objects, labels):
    # The controller of a Job adds this label to each pod.
    labels = {key: value for key, value in labels.items() if key != "batch.kubernetes.io/job-completion-index"}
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
            yield f"{name(o)} is rendered twice"
        seen.add(key)
        if len(key[2]) > 63:
            yield f"{name(o)} has {len(key[2])} characters"
        if not re.fullmatch(r"[a-z0-9]([-.a-z0-9]*[a-z0-9])?", key[2]) and "Role" not in o["kind"]:
            yield f"{name(o)} has an invalid name"


@rule(lambda all: first(all, "Service")["metadata"].pop("namespace"))
def every_object_names_its_namespace(objects):
    for o in objects:
        # A user's own objects are rendered as they are written.
        is_ours = "helm.sh/chart" in o["metadata"].get("labels", {})
        if is_ours and ("namespace" in o["metadata"]) == o["kind"].startswith("Cluster"):
            yield f"{name(o)} has the namespace {o['metadata'].get('namespace')}"


@rule(lambda all: first(all, "Service")["spec"]["selector"].update(stray="x"))
def every_selector_finds_pods(objects):
    for o in of(objects, *WORKLOADS):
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
def every_named_port_exists(objects):
    for o in of(objects, "Service", "NetworkPolicy"):
        labels = o["spec"].get("selector") or o["spec"]["podSelector"]["matchLabels"]
        present = {
            (str(p[key]), p["protocol"])
            for t in selected(objects, labels)
            for c in containers(t)
            for p in c.get("ports", [])
            for key in ("name", "containerPort")
        }
        wanted = [(str(p["targetPort"]), p["protocol"]) for p in o["spec"].get("ports", [])]
        wanted += [(p["port"], p["protocol"]) for i in o["spec"].get("ingress", []) for p in i.get("ports", [])]
        yield from (
            f"{name(o)} refers to port {port}, which no container has" for port in wanted if port not in present
        )
        yield from (f"{name(o)}: port {port} has a name over 15 characters" for port, _ in wanted if len(port) > 15)


def listeners(config):
    """Yields the gateway's listen addresses, derived from its configuration independently of the chart."""
    otlp = config.get("receive", {}).get("otlp", {})
    cluster = config.get("cluster")
    yield config["http"]["listen"], "TCP"
    yield from ((otlp[listener], "TCP") for listener in ("grpc", "http") if otlp.get(listener, "off") != "off")
    for key in config.get("receive", {}).keys() & {"remote_write", "loki"}:
        yield config["receive"][key]["listen"], "TCP"
    for listener in config.get("receive", {}).get("syslog", {}).values():
        yield from ((listener[key], key.upper()) for key in ("tcp", "udp") if listener.get(key, "off") != "off")
    if "edge" in config.get("receive", {}):
        yield config["receive"]["edge"].get("listen", ":4319"), "UDP"
        if address := config["receive"]["edge"].get("listen_tcp"):
            yield address, "TCP"
    if cluster:
        if cluster.get("transport") != "http":
            yield from ((cluster.get("listen", ":7946"), protocol) for protocol in ("TCP", "UDP"))
        yield f":{cluster.get('hand_over_port', 7947)}", "UDP"


def config_files(objects):
    """Yields each workload with the files of its gateway's configuration directory."""
    maps = {o["metadata"]["name"]: o.get("data", {}) for o in of(objects, "ConfigMap")}
    for o in of(objects, "Deployment", "StatefulSet", "DaemonSet"):
        config = next(v for v in o["spec"]["template"]["spec"]["volumes"] if v["name"] == "config")
        yield (
            o,
            {file: text for s in config["projected"]["sources"] for file, text in maps[s["configMap"]["name"]].items()},
        )


def configurations(objects):
    """Yields each workload with the configuration file that the chart generates."""
    yield from ((o, files["10-chart.yaml"]) for o, files in config_files(objects))


def gateway(workload):
    return next(c for c in workload["spec"]["template"]["spec"]["containers"] if c["name"] == "gateway")


@rule(lambda all: gateway(first(all, "StatefulSet", "DaemonSet"))["ports"].pop(0))
def the_pod_opens_what_the_gateway_listens_on(objects):
    for o, text in configurations(objects):
        wanted = {(int(address.rsplit(":", 1)[1]), protocol) for address, protocol in listeners(yaml.safe_load(text))}
        present = {
            (p["containerPort"], p["protocol"]) for p in gateway(o)["ports"] if not p["name"].startswith("extra-")
        }
        if wanted != present:
            yield f"{name(o)} opens {sorted(present)}, its gateway listens on {sorted(wanted)}"


@rule(lambda all: template(all, "StatefulSet")["securityContext"].pop("sysctls"))
def the_gateway_may_open_its_ports(objects):
    for o, _ in configurations(objects):
        sysctls = {s["name"]: s["value"] for s in o["spec"]["template"]["spec"]["securityContext"].get("sysctls", [])}
        start = int(sysctls.get("net.ipv4.ip_unprivileged_port_start", 1024))
        yield from (f"{name(o)} may not open {p['name']}" for p in gateway(o)["ports"] if p["containerPort"] < start)


@rule(lambda all: next(o for o in of(all, "Role") if o["metadata"]["name"].endswith("-events"))["rules"].pop())
def the_reader_of_events_may_hold_its_lease(objects):
    rights = [right for role in of(objects, "Role") for right in role["rules"] if right["resources"] == ["leases"]]
    granted = {(verb, *right.get("resourceNames", [])) for right in rights for verb in right["verbs"]}
    for o, text in configurations(objects):
        if events := yaml.safe_load(text).get("logs", {}).get("events"):
            needed = {("create",), ("get", events["lease"]), ("update", events["lease"])}
            yield from (f"{name(o)} lacks the permission {missing}" for missing in needed - granted)


@rule(lambda all: first(all, "HorizontalPodAutoscaler")["spec"]["scaleTargetRef"].update(name="other"))
def autoscaling_finds_its_workload_and_something_to_measure(objects):
    for o in of(objects, "HorizontalPodAutoscaler"):
        spec, target = o["spec"], o["spec"]["scaleTargetRef"]
        found = [w for w in of(objects, target["kind"]) if w["metadata"]["name"] == target["name"]]
        if not found:
            yield f"{name(o)} scales {target['kind']}/{target['name']}, which does not exist"
            continue
        if "replicas" in found[0]["spec"] and "bulkhead/keeps-replicas" not in found[0]["metadata"].get(
            "annotations", {}
        ):
            yield f"{name(found[0])} sets replicas, which conflicts with {name(o)}"
        if spec["minReplicas"] > spec["maxReplicas"]:
            yield f"{name(o)}: minReplicas exceeds maxReplicas"
        for metric in (m for m in spec["metrics"] if m["type"] == "Resource"):
            for c in containers(found[0]["spec"]["template"]):
                if metric["resource"]["name"] not in c["resources"].get("requests", {}):
                    yield f"{name(o)} measures {metric['resource']['name']}, which {c['name']} does not request"


@rule(
    lambda all: template(all, "StatefulSet")["containers"][0]["securityContext"].update(allowPrivilegeEscalation=True)
)
def all_but_the_collector_meet_the_restricted_level(objects):
    """Checks the level `restricted` of the Pod Security Standards."""
    for o, t in pods(objects):
        if o["kind"] == "DaemonSet":
            continue
        spec = t["spec"]
        if any(spec.get(key) for key in ("hostPID", "hostIPC", "hostNetwork")):
            yield f"{name(o)} shares a namespace with the node"
        kinds = {key for v in spec.get("volumes", []) for key in v if key != "name"}
        if kinds - RESTRICTED_VOLUMES:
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
        yield "has a writable root file system"
    if any("hostPort" in p for p in container.get("ports", [])):
        yield "uses a hostPort"


@rule(
    lambda all: template(all, "DaemonSet")["containers"][0]["securityContext"]["capabilities"]["add"].append(
        "SYS_ADMIN"
    )
)
def the_collector_has_only_the_privileges_that_it_needs(objects):
    for o in of(objects, "DaemonSet"):
        spec = o["spec"]["template"]["spec"]
        for c in containers(o["spec"]["template"]):
            own = c["securityContext"]
            added, dropped = own["capabilities"].get("add", []), own["capabilities"]["drop"]
            if dropped != ["ALL"] or set(added) != CAPABILITIES.get(c["name"], set()):
                yield f"{c['name']} has the capabilities {own['capabilities']}"
            if own.get("privileged") or own["allowPrivilegeEscalation"] or not own["readOnlyRootFilesystem"]:
                yield f"{c['name']} is privileged, may become so, or has a writable root file system"
        yield from (
            f"the gateway beside the probe {what}" for what in unrestricted(spec["securityContext"], gateway(o))
        )
        paths = [v["hostPath"]["path"] for v in spec["volumes"] if "hostPath" in v]
        yield from (f"{path} of the node is mounted" for path in paths if not NODE_PATHS.fullmatch(path))
        if spec.get("hostNetwork") or spec.get("automountServiceAccountToken") is not False:
            yield "the collector uses the host network, or mounts the API token into the probe"
        tokens = [
            c["name"] for c in containers(o["spec"]["template"]) if any(m["name"] == "token" for m in c["volumeMounts"])
        ]
        if tokens != ["gateway"]:
            yield f"{tokens} mount the API token, which only the gateway needs"


@rule(lambda all: template(all, "StatefulSet", "DaemonSet")["containers"][0].update(image="bulkhead-gateway"))
def every_container_has_a_pinned_image_and_resources(objects):
    for o, t in pods(objects):
        for c in containers(t):
            label = f"{name(o)}, {c['name']}"
            if not re.search(r"(:[^/:@]+|@sha256:[0-9a-f]{64})$", c["image"]) or c["image"].endswith(":latest"):
                yield f"{label} runs {c['image']}, which has no fixed version"
            if not {"cpu", "memory"} <= c["resources"]["requests"].keys() or "memory" not in c["resources"]["limits"]:
                yield f"{label} lacks resource requests or a memory limit"


@rule(lambda all: template(all, "StatefulSet", "DaemonSet")["volumes"].pop())
def every_mount_has_a_volume_and_every_volume_a_mount(objects):
    maps = {o["metadata"]["name"] for o in of(objects, "ConfigMap")} | {"kube-root-ca.crt"}
    for o, t in pods(objects):
        claims = {c["metadata"]["name"] for c in o["spec"].get("volumeClaimTemplates", [])}
        present = {v["name"] for v in t["spec"].get("volumes", [])} | claims
        mounted = {m["name"] for c in containers(t) for m in c.get("volumeMounts", [])}
        if present != mounted:
            yield f"{name(o)}: volumes and mounts differ in {sorted(present ^ mounted)}"
        sources = [s for v in t["spec"].get("volumes", []) for s in v.get("projected", {}).get("sources", [])]
        named = {s["configMap"]["name"] for s in sources if "configMap" in s}
        yield from (f"{name(o)} reads ConfigMap {other}, which does not exist" for other in named - maps)


@rule(lambda all: first(all, "ClusterRole")["rules"][0].update(resources=["*"]))
def permissions_are_minimal_and_bound_to_an_account(objects):
    accounts = {o["metadata"]["name"] for o in of(objects, "ServiceAccount")}
    for o in of(objects, "ClusterRole", "Role"):
        for right in o["rules"]:
            right = {"apiGroups": [], "resources": [], **right}
            allowed = {"get", "list", "watch"}
            if right["resources"] == ["leases"] and o["kind"] == "Role":
                allowed = {"get", "update"} if right.get("resourceNames") else {"create"}
            if "*" in right["apiGroups"] + right["resources"] or set(right["verbs"]) - allowed:
                yield f"{name(o)} grants more than read access: {right}"
            if {"secrets", "configmaps"} & set(right["resources"]) and (
                right["verbs"] != ["get"] or not right.get("resourceNames")
            ):
                yield f"{name(o)} grants access to Secrets or ConfigMaps beyond `get` by name"
    for o in of(objects, "ClusterRoleBinding", "RoleBinding"):
        if not of(objects, o["roleRef"]["kind"]) or any(s["name"] not in accounts for s in o["subjects"]):
            yield f"{name(o)} binds a missing role or service account"
    yield from (
        f"{name(o)} uses a missing service account"
        for o, t in pods(objects)
        if t["spec"].get("serviceAccountName", "") not in accounts and o["kind"] != "Job"
    )


@rule(
    lambda all: next(
        o["spec"] for o in of(all, "Service") if o["spec"].get("ports") and o["spec"].get("clusterIP")
    ).pop("publishNotReadyAddresses")
)
def members_can_discover_each_other_and_detect_a_scale_down(objects):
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
            yield "a replica may not list the other replicas"
        spec = services.get(host, {"spec": {}})["spec"]
        if spec.get("clusterIP") != "None" or not spec.get("publishNotReadyAddresses"):
            yield f"{host} is not a headless Service that publishes unready addresses"
        if config["node"]["name"] != "${POD_NAME}":
            yield "members share a name"
        own = {
            "apiGroups": ["apps"],
            "resources": ["statefulsets"],
            "resourceNames": [o["metadata"]["name"]],
            "verbs": ["get"],
        }
        if o["kind"] == "StatefulSet" and not any(own in role["rules"] for role in of(objects, "Role")):
            yield f"a replica may not read {name(o)}"
        if o["kind"] == "StatefulSet" and o["spec"]["serviceName"] != host:
            yield f"{name(o)} has a serviceName that differs from the Service in `join`"


@rule(lambda all: template(all, "StatefulSet", "DaemonSet").update(terminationGracePeriodSeconds=2))
def acknowledged_records_survive_the_pod(objects):
    for o, text in configurations(objects):
        spec, config = o["spec"], yaml.safe_load(text)
        sections = config.get("receive", {})
        receivers = [section for key, section in sections.items() if key not in ("edge", "kafka", "syslog")]
        receivers += [it for it in sections.get("syslog", {}).values() if "udp" in it]
        delay = max((int(section.get("shutdown_delay", "0s").removesuffix("s")) for section in receivers), default=0)
        if receivers and o["kind"] != "DaemonSet" and not delay:
            yield f"{name(o)} closes its listeners before the Service has dropped it"
        if spec["template"]["spec"]["terminationGracePeriodSeconds"] < 30 + delay:
            yield f"{name(o)} has too short a grace period for the hand-over"
        kept = "volumeClaimTemplates" in spec or any(
            "hostPath" in v for v in spec["template"]["spec"]["volumes"] if v["name"] == "state"
        )
        if kept == config["storage"].get("ephemeral", False):
            yield f"{name(o)}: `storage.ephemeral` does not match the volume"
        if "volumeClaimTemplates" in spec and spec["persistentVolumeClaimRetentionPolicy"]["whenScaled"] != "Retain":
            yield f"{name(o)} deletes volumes at a scale-down"


@rule(lambda all: first(all, "ServiceMonitor", "PodMonitor", "PrometheusRule")["spec"].clear())
def objects_of_the_prometheus_operator_are_consistent(objects):
    """Their schemas are not available here, so the fields that the chart uses are checked directly."""
    for o in of(objects, "ServiceMonitor", "PodMonitor"):
        endpoints = o["spec"].get("endpoints" if o["kind"] == "ServiceMonitor" else "podMetricsEndpoints", [])
        labels = o["spec"].get("selector", {}).get("matchLabels", {})
        found = (
            [s for s in of(objects, "Service") if labels.items() <= s["metadata"]["labels"].items()]
            if o["kind"] == "ServiceMonitor"
            else []
        )
        requested = [
            p for s in found for p in s["spec"].get("ports", []) if endpoints and p["name"] == endpoints[0]["port"]
        ]
        if not endpoints or o["kind"] == "ServiceMonitor" and len(requested) != 1:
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
            protocol = o["metadata"].get("annotations", {}).get(annotation, p.get("appProtocol", "tcp"))
            if protocol.lower() in ("http", "https"):
                yield f"{name(o)}: port {p['port']} would be probed with GET /"


@rule(lambda all: external(all)[0]["spec"].pop("externalTrafficPolicy"))
def a_policy_by_address_sees_the_sender(objects):
    blocks = {
        p["ipBlock"]["cidr"]
        for o in of(objects, "NetworkPolicy")
        for i in o["spec"].get("ingress", [])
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
        f"the {key} of the check differs from that of the workload"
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
            for path in re.findall(r"(?:_file|directory|tenant_tokens): (/\S+)", text)
            if not f"{path}/".startswith(mounts)
        )


def secret_mounts(objects):
    for _, t in pods(objects):
        secrets = {v["name"] for v in t["spec"].get("volumes", []) if "secret" in v or v["name"] == "keys"}
        yield from (m for c in containers(t) for m in c.get("volumeMounts", []) if m["name"] in secrets)


@rule(lambda all: next(secret_mounts(all)).update(subPath="page-token"))
def a_rotated_secret_reaches_the_running_pods(objects):
    """The kubelet does not update a mount that has a `subPath`."""
    yield from (f"{m['mountPath']} has a subPath" for m in secret_mounts(objects) if "subPath" in m)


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
