//! Converts the ways by which other programs reach the old release: its Service, its host ports and its Ingress.

use super::{OldValues, copy, report_unread};
use crate::conversion::{Conversion, SourceSection};
use crate::graph::{Graph, Source, SourceKind};
use crate::report::Cost;
use crate::tree::{find, list, peek};
use crate::value::{Text, as_text};
use crate::yaml_output::{Map, Yaml};

/// The default ports of Alloy's own server, and of the Faro receiver to which the Ingress of its chart leads.
pub(super) const OWN_PORT: &str = "12345";
const FARO_PORT: &str = "12347";

/// The values below `service` that the old charts copy into its `spec`.
const SPEC_KEYS: [&str; 6] = [
    "type",
    "clusterIP",
    "loadBalancerIP",
    "loadBalancerSourceRanges",
    "externalTrafficPolicy",
    "internalTrafficPolicy",
];
const INTERNAL: &str = "service.beta.kubernetes.io/azure-load-balancer-internal";

pub(super) fn of_collector(conversion: &mut Conversion, old: OldValues<'_>, graph: &Graph, out: &mut Map) {
    if !former(conversion, old, graph, out) {
        return;
    }

    let policy = peek(old.whole.body, "service/internalTrafficPolicy").unwrap_or_else(|| "Cluster".into());
    if policy.plain() == Some("Cluster") && !graph.pod_attributes.is_empty() {
        let keys = out.at(&["config", "kubernetes"]);
        keys.put("node", Yaml::text(""));
        keys.note("node", "the senders may be on any node, so all pods are watched");
    }
    out.at(&["service"]).put("internalTrafficPolicy", Yaml::Text(policy));

    if old.alloy.each("extraPorts").any(|port| port.body.peek("hostPort").is_some()) {
        out.at(&["service"]).put("hostPorts", Yaml::word(true));
        let what = "a collector pod listens on the node's ports, so it starts only when the old DaemonSet is gone";
        conversion.changed(old.alloy, what, "");
    }
}

/// Copies the old Service, so that the new release can take it over as it is. Returns false if nothing is received.
pub(super) fn former(conversion: &mut Conversion, old: OldValues<'_>, graph: &Graph, out: &mut Map) -> bool {
    let whole = old.whole;
    let is_external = peek(whole.body, "service/type").is_some_and(|kind| kind.plain() != Some("ClusterIP"));
    let ports = served_ports(conversion, old.alloy, graph, is_external);
    if !graph.sources.all().iter().any(|source| source.id.kind.is_listener()) {
        return false;
    }

    // No sender has used such a Service, and a copy would open the receivers to new ones.
    if peek(whole.body, "service/enabled") == Some("false".into()) || is_external && ports.is_empty() {
        return true;
    }

    let given = conversion.plain(whole, "fullnameOverride").filter(|name| !name.is_empty());
    let name =
        given.clone().map(Text::from).or_else(|| peek(whole.body, "nameOverride")).unwrap_or_else(|| "alloy".into());
    if given.is_none() {
        let what = format!("the old release is assumed to be named `{}`, like its Service", name.opening());
        let fix = "if `kubectl get service` shows another name, set it as `fullnameOverride`, and convert again";
        conversion.costly(Cost::Missing, whole, what, fix);
    }

    let former = out.at(&["formerService"]);
    former.put("name", Yaml::Text(name));
    let mut spec = Map::default();
    if let Some(service) = whole.below("service") {
        service.body.take("enabled");
        copy(conversion, service, "annotations", former, "annotations");
        for key in SPEC_KEYS {
            copy(conversion, service, key, &mut spec, key);
        }
        if !is_external {
            // The old charts omit it for this type, for which Kubernetes refuses it.
            spec.remove("externalTrafficPolicy");
        } else {
            report_exposure(conversion, service, graph);
        }
        report_unread(conversion, service);
    }
    spec.put_if_set("ports", (!ports.is_empty()).then_some(Yaml::List(ports)));
    former.put_if_set("spec", (!spec.is_empty()).then(|| spec.into()));
    true
}

/// Returns the ports of the old Service that lead to a listener.
fn served_ports(conversion: &mut Conversion, alloy: SourceSection<'_>, graph: &Graph, is_external: bool) -> Vec<Yaml> {
    let mut served = Vec::new();
    for port in alloy.each("extraPorts") {
        let number = peek(port.body, "targetPort").or_else(|| peek(port.body, "port")).unwrap_or_default();
        let is_served = |number: &str| {
            ["4317", "4318"].contains(&number) || graph.sources.all().iter().any(|source| listens_on(source, number))
        };
        let mut ours = Map::default();
        for key in ["name", "port", "targetPort", "protocol", "appProtocol"]
            .into_iter()
            .chain(is_external.then_some("nodePort"))
        {
            // The old charts render a number in quotes as a number.
            let Some(text) = conversion.plain(port, key) else { continue };
            ours.put(key, if text.parse::<u16>().is_ok() { Yaml::word(text) } else { Yaml::text(text) });
        }

        let is_for_profiles = number.plain().is_some() && number.plain() == conversion.profiles_port.as_deref();
        let new_target = otlp_http_port(graph).filter(|_| is_for_profiles);
        ours.put_if_set("targetPort", new_target.map(Yaml::word));
        if (new_target.is_some() || number.plain().is_some_and(is_served)) && ours.has("name") {
            served.push(ours.into());
        }
        port.body.take("hostPort");
        report_unread(conversion, port);
    }
    served
}

fn otlp_http_port(graph: &Graph) -> Option<&str> {
    let address = graph.sources.get(&SourceKind::Otlp.into())?.section.keys.get("http")?.plain()?;
    Some(address.rsplit_once(':')?.1)
}

/// Reports what our chart does not allow for a Service that is reachable from outside the cluster.
fn report_exposure(conversion: &mut Conversion, service: SourceSection<'_>, graph: &Graph) {
    let what = "the web UI and `/metrics` are no longer reachable from outside the cluster";
    conversion.changed(service, what, "use `gateway.ingress` for the web UI");

    let annotation = find(service.body, "annotations").and_then(|all| as_text(&all.body()?.peek(INTERNAL)?.value));
    let is_limited = annotation == Some("true".into()) || !list(service.body, "loadBalancerSourceRanges").is_empty();
    let is_open = |source: &Source| source.section.keys.get("auth").and_then(Yaml::to_text) == Some("none".into());
    let is_load_balancer = peek(service.body, "type") == Some("LoadBalancer".into());
    if !(is_load_balancer && is_limited) && graph.sources.all().iter().any(is_open) {
        let what = "Helm refuses the result, because any client outside the cluster could send data";
        let fix = "set the receiver's `auth`, or list the senders in `networkPolicy.producers`";
        conversion.lost(service, service.at, what, fix);
    }
}

fn listens_on(source: &Source, number: &str) -> bool {
    let mut addresses = source.section.keys.entries().filter_map(|(_, value)| value.plain()?.rsplit_once(':'));
    source.id.kind.is_listener() && addresses.any(|(_, port)| port == number)
}

/// Converts an Ingress that leads to Alloy's own port, which has its web UI.
pub(super) fn ingress(conversion: &mut Conversion, OldValues { whole, alloy, .. }: OldValues<'_>, out: &mut Map) {
    let port = peek(whole.body, "ingress/faroPort").unwrap_or_else(|| FARO_PORT.into());
    let leads_to_ui = port == peek(alloy.body, "listenPort").unwrap_or_else(|| OWN_PORT.into());
    let Some(old): Option<SourceSection<'_>> = whole.below("ingress").filter(|_| leads_to_ui) else { return };
    let first = conversion.texts(old, "hosts").into_iter().next();
    let Some(host) = first.filter(|_| conversion.flag(old, "enabled") == Some(true)) else { return };

    let ours = out.at(&["ingress"]);
    ours.put("enabled", Yaml::word(true));
    ours.put("host", Yaml::Text(host));
    copy(conversion, old, "ingressClassName", ours, "className");
    copy(conversion, old, "annotations", ours, "annotations");
    let secret = list(old.body, "tls").iter().find_map(|entry| peek(entry.value.body()?, "secretName"));
    ours.put_if_set("tlsSecret", secret.map(Yaml::Text));

    for entry in ["faroPort", "tls"].into_iter().filter_map(|key| old.body.peek(key)) {
        entry.mark_all_used();
    }
    report_unread(conversion, old);
}
