//! Converts the ways by which other programs reach the old release: its Service, its host ports and its Ingress.

use super::{OldValues, copy, report_unread};
use crate::conversion::{Conversion, SourceSection, as_text};
use crate::graph::{Graph, Source};
use crate::read::wrapped::{find, list};
use crate::value::{Body, Text};
use crate::yaml_output::{Map, Yaml};

/// The default ports of Alloy's own server, and of the Faro receiver to which the Ingress of its chart leads.
const OWN_PORT: &str = "12345";
const FARO_PORT: &str = "12347";

fn peek(body: &Body, path: &str) -> Option<Text> {
    as_text(&find(body, path)?.value).filter(|text| !text.is_empty())
}

pub(super) fn of_gateway(conversion: &mut Conversion, old: OldValues<'_>, graph: &Graph, out: &mut Map) {
    keep_name(conversion, old, graph, out);
    if let Some(service) = old.whole.below("service") {
        conversion.put_text(service, "type", out.at(&["service"]), "type");
        copy(service, "annotations", out.at(&["service"]), "annotations");
        report_unread(conversion, service);
    }
}

pub(super) fn of_collector(conversion: &mut Conversion, old: OldValues<'_>, graph: &Graph, out: &mut Map) {
    if !keep_name(conversion, old, graph, out) {
        return;
    }

    let policy = old.whole.below("service").and_then(|service| conversion.plain(service, "internalTrafficPolicy"));
    let policy = policy.unwrap_or_else(|| "Cluster".to_owned());
    if policy == "Cluster" && !graph.pod_attributes.is_empty() {
        let keys = out.at(&["config", "kubernetes"]);
        keys.put("node", Yaml::text(""));
        keys.note("node", "the senders may be on any node, so all pods are watched");
    }
    out.at(&["service"]).put("internalTrafficPolicy", Yaml::word(policy));

    if old.alloy.each("extraPorts").any(|port| port.body.peek("hostPort").is_some()) {
        out.at(&["service"]).put("hostPorts", Yaml::word(true));
        let what = "a node agent listens on the node's ports, so it starts only when the old DaemonSet is gone";
        conversion.changed(old.alloy, what, "");
    }
}

/// Gives the Service its old name, and reports the ports that it loses. Returns false if nothing is received.
fn keep_name(
    conversion: &mut Conversion,
    OldValues { whole, alloy, .. }: OldValues<'_>,
    graph: &Graph,
    out: &mut Map,
) -> bool {
    for port in alloy.each("extraPorts") {
        let number = peek(port.body, "targetPort").or_else(|| peek(port.body, "port")).unwrap_or_default();
        port.body.take("port");
        port.body.pass_over();
        let is_served = |number: &str| {
            ["4317", "4318"].contains(&number) || graph.sources.all().iter().any(|source| listens_on(source, number))
        };
        if !number.plain().is_some_and(is_served) {
            let what = "the Service exposes only the ports on which the gateway listens";
            conversion.lost(alloy, port.at, what, "add another Service in `extraObjects` if this port is used");
        }
    }
    if !graph.sources.all().iter().any(|source| source.id.kind.is_listener()) {
        return false;
    }

    let given = conversion.plain(whole, "fullnameOverride").filter(|name| !name.is_empty());
    let name =
        given.clone().map(Text::from).or_else(|| peek(whole.body, "nameOverride")).unwrap_or_else(|| "alloy".into());
    if given.is_none() {
        let what = format!("the old release is assumed to be named `{}`, like its Service", name.opening());
        conversion.changed(whole, what, "if `kubectl get service` shows another name, correct `service.name`");
    }
    let what = "the new Service gets its name only when the old one is gone";
    conversion.changed(whole, what, "to move the senders, uninstall the old release and run `helm upgrade`");
    out.at(&["service"]).put("name", Yaml::Text(name));
    true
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
    let mut hosts = conversion.texts(old, "hosts").into_iter();
    let Some(host) = hosts.next().filter(|_| conversion.flag(old, "enabled") == Some(true)) else { return };

    let ours = out.at(&["ingress"]);
    ours.put("enabled", Yaml::word(true));
    ours.put("host", Yaml::Text(host));
    copy(old, "ingressClassName", ours, "className");
    copy(old, "annotations", ours, "annotations");
    let secret = list(old.body, "tls").iter().find_map(|entry| peek(entry.value.body()?, "secretName"));
    ours.put_if_set("tlsSecret", secret.map(Yaml::Text));

    conversion.changed(old, "the web UI behind the Ingress asks for a token", "Helm's notes say how to get it");
    if hosts.next().is_some() {
        conversion.lost(
            old,
            old.at,
            "the Ingress has only the first of its hosts",
            "add another one in `extraObjects`",
        );
    }
    for entry in ["faroPort", "tls"].into_iter().filter_map(|key| old.body.peek(key)) {
        entry.mark_all_used();
    }
    report_unread(conversion, old);
}
