"""Drops packets of pods on the nodes of the local cluster, which has no network plugin that would.

The rules see a packet after its Service has been replaced by a pod, as the policies of a network plugin do.
"""

from collections.abc import Iterator
from contextlib import contextmanager

from testkit.net import Json

from .trial import Trial

PODS = "10.244.0.0/16"
API_PORT = 6443


@contextmanager
def filtered(trial: Trial, rules: list[str]) -> Iterator[None]:
    """Applies rules of nftables to the packets that each node forwards."""
    nodes = [node["metadata"]["name"] for node in trial.cluster.get("Node")["items"]]
    table = f"table ip {trial.namespace}"
    chain = "\n".join(["type filter hook forward priority 10", *rules])
    for node in nodes:
        trial.on_node(node, f"nft -f - <<END\n{table} {{\nchain forwarded {{\n{chain}\n}}\n}}\nEND")
    try:
        yield
    finally:
        for node in nodes:
            trial.on_node(node, f"nft delete {table}")


def api_outage() -> list[str]:
    """No pod reaches the API server, and none gets an error. The kubelets are not affected."""
    return [f"ip saddr {PODS} tcp dport {API_PORT} drop", f"ip daddr {PODS} tcp sport {API_PORT} drop"]


def addresses(trial: Trial, peer: Json) -> list[str]:
    """Returns the networks or the running pods that a peer of a NetworkPolicy selects."""
    if "ipBlock" in peer:
        return [peer["ipBlock"]["cidr"]]
    namespace = trial.namespace
    if "namespaceSelector" in peer:
        namespace = peer["namespaceSelector"].get("matchLabels", {}).get("kubernetes.io/metadata.name", "")
    labels = peer.get("podSelector", {}).get("matchLabels", {}).items()
    pods = trial.cluster.get("Pod", namespace)["items"]
    selected = [pod["status"] for pod in pods if labels <= pod["metadata"].get("labels", {}).items()]
    return [status["podIP"] for status in selected if "podIP" in status]


def egress_rules(trial: Trial) -> list[str]:
    """Translates the namespace's egress policies for the pods that run now."""
    rules = ["ct direction reply accept"]
    for policy in (item["spec"] for item in trial.get("NetworkPolicy")["items"]):
        if "Egress" not in policy["policyTypes"]:
            continue
        source = "ip saddr { " + ", ".join(addresses(trial, policy)) + " }"
        for rule in policy["egress"]:
            peers = rule.get("to", [{"ipBlock": {"cidr": "0.0.0.0/0"}}])
            targets = [address for peer in peers for address in addresses(trial, peer)]
            ports = [f"{port['protocol'].lower()} dport {port['port']}" for port in rule.get("ports", [])]
            rules += [f"{source} ip daddr {target} {port} accept" for target in targets for port in ports or [""]]
        rules.append(f"{source} drop")
    return rules
