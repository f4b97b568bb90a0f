//! Converts the labels and the relabelling rules that all labelled sources of Alloy and Promtail have.

use super::{Sources, marks};
use crate::conversion::{Conversion, SourceSection};
use crate::features::relabel;
use crate::features::steps::put;
use crate::graph::{Action, Signal, SourceKind};
use crate::names::{is_identifier, looks_secret};
use crate::value::Text;
use crate::yaml_output::{Map, Yaml};

/// The labels that rules read under another name in the gateway.
const RENAMED: [(&str, &str); 2] = [
    ("__syslog_connection_ip_address", "__syslog_message_sender_address"),
    ("__azure_event_hubs_category", "__meta_kafka_category"),
];

/// The beginnings of the names that only the old programs give to rules.
const MISSING: [&str; 8] = [
    "__meta_kafka_member_id",
    "__meta_kafka_message_offset",
    "__syslog_connection_hostname",
    "__meta_docker_container_network_mode",
    "__meta_docker_container_log_stream",
    "__meta_docker_network_",
    "__meta_docker_port_",
    "__address__",
];

/// Appends rules to `relabel`.
pub(super) fn put_rules(conversion: &mut Conversion, rules: &[SourceSection<'_>], out: &mut Map) {
    for part in rules {
        let Some(Yaml::Map(mut rule)) = relabel::rule(conversion, *part) else { continue };
        if let Some(Yaml::List(names)) = rule.get("source_labels") {
            let is_missing = |name: &&str| MISSING.iter().any(|start| name.starts_with(start));
            if let Some(name) = names.iter().filter_map(Yaml::plain).find(is_missing) {
                let what = format!("a rule is not applied, because it reads `{name}`, which the gateway does not have");
                conversion.lost(*part, part.at, what, "write the rule with another field of the source");
                continue;
            }
            let ours = |name: &Yaml| match RENAMED.iter().find(|(theirs, _)| name.plain() == Some(theirs)) {
                Some((_, ours)) => Yaml::text(*ours),
                None => name.clone(),
            };
            rule.put("source_labels", Yaml::List(names.iter().map(ours).collect()));
        }
        if rule.get("action").and_then(Yaml::plain) == Some("labelmap") {
            let what = "`labelmap` copies the fields that the gateway has for this source, which may be different ones";
            conversion.changed(*part, what, "compare the labels of a few records");
            conversion.has_unknown_labels = true;
        }
        out.extend("relabel", vec![rule.into()]);
    }
}

/// Converts `labels` and the rules, and reports the built-in labels that the old program did not set.
pub(crate) fn put_all(
    conversion: &mut Conversion,
    part: SourceSection<'_>,
    kind: SourceKind,
    rules: &[SourceSection<'_>],
    out: &mut Map,
) {
    conversion.put_labels(part, "labels", out, "labels");
    put_rules(conversion, rules, out);
    let fixed = out.map(&["labels"]).into_iter().flat_map(Map::entries).map(|(name, _)| name);
    let rules = if let Some(Yaml::List(rules)) = out.get("relabel") { &rules[..] } else { &[] };
    let own: Vec<&str> =
        fixed.chain(rules.iter().filter_map(|rule| rule.map()?.get("target_label")?.plain())).collect();
    let built_in = kind.built_in_labels();
    let is_further =
        |name: &&&str| !name.starts_with("__") && (kind != SourceKind::Journal || !built_in.contains(name));
    conversion.line_labels.extend(own.iter().filter(is_further).map(|name| (*name).to_owned()));
    let new: Vec<&str> = built_in.iter().copied().filter(|name| !own.contains(name)).collect();
    if !new.is_empty() {
        let what = format!("its records also get these built-in labels: `{}`", new.join("`, `"));
        conversion.changed(part, what, "check queries that group by all labels");
    }
}

/// Gives the records of these sources a constant attribute. Its name need not be valid for a label.
pub(super) fn constant(
    conversion: &mut Conversion,
    part: SourceSection<'_>,
    sources: &Sources,
    name: &str,
    value: Text,
) {
    if looks_secret(name) || value.opening().contains("EXPR(") {
        let what = format!("`{name}` was not copied, because it is computed or may be a secret");
        conversion.lost(part, part.at, what, "add it with a `set` stage in `process`");
    } else if is_identifier(name) {
        for source in &sources.labelled {
            conversion.graph.sources.entry(source.clone()).set_label(name, Yaml::Text(value.clone()));
        }
    } else if !sources.labelled.is_empty() {
        let scope = vec![marks::marker(&sources.labelled)];
        put(conversion, part, name, Signal::Logs, &scope, &Action::Set(name.to_owned(), value));
    }
}
