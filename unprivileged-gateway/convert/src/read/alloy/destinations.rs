//! Converts the components that become destinations.

use super::graph::{Component, ComponentGraph, KAFKA_EXPORTER, destination_kind, is_output};
use super::state::AlloyConversion;
use super::{beside, settings};
use crate::conversion::{Conversion, SourceSection, slug};
use crate::features::access::SENDING;
use crate::features::{access, kafka, otlp, relabel};
use crate::graph::{Destination, DestinationId, DestinationKind};
use crate::names::free_name;
use crate::value::{Setting, Value};
use crate::yaml_output::{Map, Yaml};
use std::collections::BTreeSet;

/// Returns the destinations that the endpoints of each component become. An OTLP exporter is its own only endpoint.
pub(super) fn places(graph: &ComponentGraph) -> Vec<Vec<DestinationId>> {
    let mut taken = BTreeSet::new();
    let mut free = |kind: DestinationKind, given: Option<String>, label: &str| {
        let is_taken = |name: &str| taken.contains(&DestinationId { kind, name: name.to_owned() });
        let name = given.filter(|name| !is_taken(name)).unwrap_or_else(|| free_name(label, taken.len(), is_taken));
        taken.insert(DestinationId { kind, name: name.clone() });
        DestinationId { kind, name }
    };
    let one = |part: &Component| {
        let Some(kind) = destination_kind(&part.kind) else { return Vec::new() };
        let label = slug(&part.label);
        if kind == DestinationKind::Otlp {
            return vec![free(kind, None, &label)];
        }
        let endpoints: Vec<&Setting> =
            part.body.0.iter().filter(|entry| entry.name == "endpoint").take(ENDPOINTS_MAX).collect();
        let given = |endpoint: &Setting| match &endpoint.body()?.peek("name")?.value {
            Value::Text(text) => text.plain().filter(|name| !name.is_empty()).map(slug),
            _ => None,
        };
        endpoints.into_iter().map(|endpoint| free(kind, given(endpoint), &label)).collect()
    };
    graph.components.iter().map(one).collect()
}

/// The maximum number of endpoints of one component.
const ENDPOINTS_MAX: usize = 100;

const KEYS: [&str; 4] = ["tenant", "line", "native_histograms", "external_labels"];

pub(super) fn convert(alloy: &mut AlloyConversion<'_>, at: usize) {
    let part = alloy.part(at);
    let places = alloy.places[at].clone();
    let Some(kind) = places.first().map(|place| place.kind) else { return };
    if !alloy.graph.has_source(at) || alloy.beside.components.contains(&at) && alloy.graph.arriving(at).next().is_none()
    {
        return;
    }
    alloy.done.insert(at);
    if kind == DestinationKind::Otlp && alloy.graph.arriving(at).next().is_none() {
        let fix = "add it below `send.otlp` if another source should send to it";
        return alloy.conversion.lose(
            part,
            "it only received data from unsupported components, so it was not converted",
            fix,
        );
    }
    let mut common = Map::default();
    match kind {
        DestinationKind::Otlp => {}
        DestinationKind::Loki => access::put_external_labels(&mut alloy.conversion, part, &mut common),
        _ => alloy.conversion.put_labels(part, "external_labels", &mut common, "external_labels"),
    }
    let endpoints: Vec<SourceSection<'_>> =
        if kind == DestinationKind::Otlp { vec![part] } else { part.each("endpoint").collect() };
    for (place, endpoint) in places.iter().zip(endpoints) {
        let mut out = alloy.moved.remove(place).unwrap_or_default();
        if let Some(Yaml::Map(labels)) = common.get("external_labels") {
            // Labels that a processing step has set took precedence in Alloy too.
            let mut all = labels.clone();
            all.add(out.at(&["external_labels"]));
            out.put("external_labels", all);
        }
        let is_open = alloy.fed_by_modules.contains(&at);
        let mut to = Destination { is_open, ..Destination::new(kind, &place.name, part.at, out) };
        match kind {
            DestinationKind::Otlp => exporter(alloy, at, &mut to),
            DestinationKind::RemoteWrite => remote_write(&mut alloy.conversion, endpoint, to.keys()),
            _ => {
                access::put_address(&mut alloy.conversion, endpoint, "url", to.keys(), "url");
                alloy.conversion.put_text(endpoint, "tenant_id", to.keys(), "tenant");
                access::put_destination(&mut alloy.conversion, endpoint, to.keys());
            }
        }
        // `name` has already become the destination's name.
        endpoint.body.take("name");
        alloy.conversion.finish(endpoint, &SENDING);
        to.keys().order(&KEYS);
        to.section.note(part.id);
        alloy.conversion.add_destination(part, to);
    }
    alloy.conversion.finish(part, &SENDING);
}

/// Alloy adds external labels after the rules of `prometheus.relabel`, and the gateway before them. This appends rules
/// that restore the labels if a rule may remove them.
fn restore_external_labels(out: &mut Map) {
    let (Some(Yaml::List(rules)), Some(Yaml::Map(labels))) = (out.get("write_relabel"), out.get("external_labels"))
    else {
        return;
    };
    let removes =
        |rule: &Map| ["labelkeep", "labeldrop"].iter().any(|action| rule.get("action") == Some(&Yaml::text(*action)));
    if !rules.iter().any(|rule| matches!(rule, Yaml::Map(rule) if removes(rule))) {
        return;
    }
    let restore = |(name, value): (&str, &Yaml)| {
        let mut rule = Map::default();
        rule.put("source_labels", Yaml::List(vec![Yaml::text(name)]));
        rule.note("source_labels", "restores an external label that the rules above may have removed");
        rule.put("regex", Yaml::text("^$"));
        rule.put("target_label", Yaml::text(name));
        rule.put("replacement", value.clone());
        rule.into()
    };
    let rules = labels.entries().map(restore).collect();
    out.extend("write_relabel", rules);
}

fn remote_write(conversion: &mut Conversion, part: SourceSection<'_>, out: &mut Map) {
    restore_external_labels(out);
    access::put_address(conversion, part, "url", out, "url");
    if let Some(message) = conversion.plain(part, "protobuf_message")
        && message.contains("v2")
    {
        out.put("protocol", Yaml::word(2));
    }
    // Alloy does not send native histograms by default.
    let native = conversion.flag(part, "send_native_histograms").unwrap_or(false);
    out.put("native_histograms", Yaml::word(native));
    out.put("timeout", Yaml::word(access::LONG_TIMEOUT));
    access::put_destination(conversion, part, out);
    let rules: Vec<Yaml> =
        part.each("write_relabel_config").filter_map(|rule| relabel::rule(conversion, rule)).collect();
    if !rules.is_empty() {
        out.extend("write_relabel", rules);
    }
    for name in ["sigv4", "google_iam"] {
        if let Some(block) = part.below(name) {
            block.body.mark_all_used();
            conversion.lost(
                part,
                block.at,
                format!("`{name}` authentication is not supported"),
                "put a signing proxy in front of the backend, or use `oauth2`",
            );
        }
    }
}

fn exporter(alloy: &mut AlloyConversion<'_>, at: usize, to: &mut Destination) {
    let part = alloy.part(at);
    to.signals = alloy.graph.arriving(at).collect();
    to.has_series = alloy.graph.gets_series(at);
    super::processors::put_sampling(alloy, at, to);
    if is_output(&alloy.graph.components[at]) {
        return beside::output(alloy, at, to.keys());
    }
    if alloy.graph.components[at].kind == KAFKA_EXPORTER {
        return kafka::otel::exporter(&mut alloy.conversion, part, to);
    }
    let conversion = &mut alloy.conversion;
    let Some(client) = part.below("client") else {
        return conversion.lost(part, part.at, "it has no `client`", "set `endpoint` to the address of the backend");
    };
    otlp::client(conversion, part, client, alloy.graph.components[at].kind.ends_with("otlphttp"), to);
    if let Some(auth) = client.body.take("auth") {
        match alloy.graph.named_in(&auth.value)[..] {
            [found] => settings::handler(conversion, alloy.graph, found, to.keys()),
            _ => conversion.lost(
                part,
                auth.at,
                "its `auth` does not refer to a component in these files",
                "add the credentials manually",
            ),
        }
    }
    conversion.finish(client, &SENDING);
}
