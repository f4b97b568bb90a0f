//! Converts the components that become destinations.

use super::graph::{Component, Graph};
use super::{AlloyConversion, beside, settings};
use crate::conversion::{Conversion, SourceSection, slug};
use crate::derived_sections::SENDING;
use crate::value::{Setting, Value};
use crate::yaml_output::{Map, Yaml};
use crate::{access, external_labels, otlp, relabel};
use std::collections::BTreeSet;

/// Returns the kind of destination that a component becomes.
fn kind_of(kind: &str) -> Option<&'static str> {
    Some(match kind {
        "loki.write" => "loki",
        "prometheus.remote_write" => "remote_write",
        "pyroscope.write" => "pyroscope",
        "otelcol.exporter.otlp" | "otelcol.exporter.otlphttp" => "otlp",
        _ if beside::is_output(kind) => "otlp",
        _ => return None,
    })
}

pub(super) fn is_destination(kind: &str) -> bool {
    kind_of(kind).is_some()
}

/// The path of a destination: `send`, its kind and its name.
pub(super) type DestinationPath = [String; 3];

/// Returns the destinations that the endpoints of each component become. An OTLP exporter is its own only endpoint.
pub(super) fn places(graph: &Graph) -> Vec<Vec<DestinationPath>> {
    let mut taken = BTreeSet::new();
    let mut free = |kind: &str, requests: &[String]| {
        let stem = requests.last().cloned().unwrap_or_default().chars().take(56).collect::<String>();
        let more = (2..10).chain(taken.len() + 1..).map(|n| format!("{stem}-{n}"));
        let name = requests.iter().cloned().chain(more).find(|name| taken.insert((kind.to_owned(), name.clone())));
        ["send".to_owned(), kind.to_owned(), name.unwrap_or(stem)]
    };
    let one = |part: &Component| {
        let Some(kind) = kind_of(&part.kind) else { return Vec::new() };
        let label = slug(&part.label);
        if kind == "otlp" {
            return vec![free(kind, &[label])];
        }
        let endpoints: Vec<&Setting> =
            part.body.0.iter().filter(|entry| entry.name == "endpoint").take(ENDPOINTS_MAX).collect();
        let given = |endpoint: &Setting| match &endpoint.body()?.peek("name")?.value {
            Value::Text(text) => text.plain().filter(|name| !name.is_empty()).map(slug),
            _ => None,
        };
        endpoints
            .into_iter()
            .map(|endpoint| free(kind, &given(endpoint).into_iter().chain([label.clone()]).collect::<Vec<_>>()))
            .collect()
    };
    graph.components.iter().map(one).collect()
}

/// The maximum number of endpoints of one component.
const ENDPOINTS_MAX: usize = 100;

const KEYS: [&str; 9] =
    ["url", "endpoint", "protocol", "signals", "series", "tenant", "line", "native_histograms", "external_labels"];

pub(super) fn convert(alloy: &mut AlloyConversion<'_>, at: usize) {
    let part = alloy.part(at);
    let places = alloy.places[at].clone();
    let Some([_, kind, _]) = places.first() else { return };
    if !alloy.graph.has_source(at) || alloy.beside.components.contains(&at) && alloy.graph.arriving(at).next().is_none()
    {
        return;
    }
    alloy.done.insert(at);
    if kind == "otlp" && alloy.graph.arriving(at).next().is_none() {
        let fix = "add it below `send.otlp` if another source should send to it";
        return alloy.conversion.lose(
            part,
            "it only received data from unsupported components, so it was not converted",
            fix,
        );
    }
    let mut common = Map::default();
    match kind.as_str() {
        "otlp" => {}
        "loki" => external_labels::put(&mut alloy.conversion, part, &mut common),
        _ => alloy.conversion.put_labels(part, "external_labels", &mut common, "external_labels"),
    }
    let endpoints: Vec<SourceSection<'_>> = if kind == "otlp" { vec![part] } else { part.each("endpoint").collect() };
    for (place, endpoint) in places.iter().zip(endpoints) {
        let path = [place[0].as_str(), &place[1], &place[2]];
        let mut out = match alloy.conversion.out.at(&path[..2]).get(path[2]) {
            Some(Yaml::Map(existing)) => existing.clone(),
            _ => Map::default(),
        };
        if let Some(Yaml::Map(labels)) = common.get("external_labels") {
            // Labels that a processing step has set took precedence in Alloy too.
            let mut all = labels.clone();
            all.add(out.at(&["external_labels"]));
            out.put("external_labels", all);
        }
        match kind.as_str() {
            "otlp" => exporter(alloy, at, &mut out),
            "remote_write" => remote_write(&mut alloy.conversion, endpoint, &mut out),
            _ => {
                access::put_address(&mut alloy.conversion, endpoint, "url", &mut out, "url");
                alloy.conversion.put_text(endpoint, "tenant_id", &mut out, "tenant");
                access::put_destination(&mut alloy.conversion, endpoint, &mut out);
            }
        }
        // `name` has already become the destination's name.
        endpoint.body.take("name");
        alloy.conversion.finish(endpoint, &SENDING);
        out.order(&KEYS);
        let all = alloy.conversion.out.at(&path[..2]);
        all.put(path[2], out);
        all.note(path[2], part.id);
        alloy.conversion.kept(part, &place.join("."));
        let path = [kind.clone(), place[2].clone()];
        let is_open = alloy.fed_by_modules.contains(&at);
        alloy.conversion.routes.destinations.push(crate::routes::Destination { at: part.at, path, is_open });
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
    access::put_destination(conversion, part, out);
    let rules: Vec<Yaml> =
        part.each("write_relabel_config").filter_map(|rule| relabel::rule(conversion, rule)).collect();
    if !rules.is_empty() {
        out.extend("write_relabel", rules);
    }
    for name in ["sigv4", "google_iam"] {
        if let Some(block) = part.below(name) {
            block.body.mark_all_read();
            conversion.lost(
                part,
                block.at,
                format!("`{name}` authentication is not supported"),
                "put a signing proxy in front of the backend, or use `oauth2`",
            );
        }
    }
}

fn exporter(alloy: &mut AlloyConversion<'_>, at: usize, out: &mut Map) {
    let part = alloy.part(at);
    let signals = alloy.graph.arriving(at).map(|signal| Yaml::word(signal.word())).collect();
    out.put("signals", Yaml::List(signals));
    out.put_if_set("series", alloy.graph.gets_series(at).then(|| Yaml::word(true)));
    super::processors::put_sampling(alloy, at, out);
    if beside::is_output(&alloy.graph.components[at].kind) {
        return beside::output(alloy, at, out);
    }
    let conversion = &mut alloy.conversion;
    let Some(client) = part.below("client") else {
        return conversion.lost(part, part.at, "it has no `client`", "set `endpoint` to the address of the backend");
    };
    otlp::client(conversion, part, client, alloy.graph.components[at].kind.ends_with("otlphttp"), out);
    if let Some(auth) = client.body.take("auth") {
        match alloy.graph.named_in(&auth.value)[..] {
            [found] => settings::handler(conversion, alloy.graph, found, out),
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
