//! Writes a completed graph as the document `gateway.yaml`. It takes no decisions, and reports nothing.

use crate::graph::{Action, Destination, Graph, Section, SourceKind, Step, Test, as_label, exactly, parse_section};
use crate::yaml_output::{Map, Yaml};

const ORDER: [&str; 15] = [
    "storage",
    "memory",
    "http",
    "probe",
    "kubernetes",
    "receive",
    "logs",
    "scrape",
    "profiles",
    "process",
    "span_metrics",
    "service_graph",
    "send",
    "cluster",
    "local_view",
];

/// The keys with which a destination begins.
const DESTINATION_ORDER: [&str; 5] = ["url", "endpoint", "protocol", "signals", "series"];

pub(super) fn document(graph: &Graph) -> Map {
    let mut out = Map::default();
    let sections = [
        ("storage", &graph.storage),
        ("memory", &graph.memory),
        ("http", &graph.http),
        ("probe", &graph.probe),
        ("kubernetes", &graph.kubernetes),
        ("cluster", &graph.cluster),
        ("local_view", &graph.local_view),
    ];
    for (key, section) in sections {
        if let Some(section) = section {
            put_section(&mut out, &[key], section.clone());
        }
    }
    for metadata in &graph.pod_metadata {
        let mut entry = Map::default();
        entry.put("name", Yaml::text(&metadata.name));
        entry.put("from", texts(&metadata.from));
        entry.put("to", Yaml::List(metadata.to.iter().map(Yaml::word).collect()));
        out.at(&["kubernetes"]).extend("metadata", vec![entry.into()]);
    }
    for source in graph.sources.all() {
        put_section(&mut out, &source.id.path(), source.section.clone());
    }
    let has = |section, key| matches!(out.get(section), Some(Yaml::Map(keys)) if keys.get(key).is_some());
    let has_otlp = has("receive", "otlp")
        || graph.sources.has(SourceKind::KafkaOtlp)
        || has("logs", "journal")
        || has("logs", "journals");
    for step in graph.steps.all() {
        out.extend("process", vec![stage(step, has_otlp).into()]);
    }
    for to in graph.destinations.all() {
        put_section(&mut out, &["send", to.id.kind.key(), &to.id.name], destination(to));
    }
    out.order(&ORDER);
    out
}

fn put_section(out: &mut Map, path: &[&str], Section { keys, notes }: Section) {
    let Some((key, above)) = path.split_last() else { return };
    let above = out.at(above);
    above.put(key, keys);
    for note in notes {
        above.note(key, note);
    }
}

fn destination(destination: &Destination) -> Section {
    let mut section = destination.section.clone();
    let keys = &mut section.keys;
    if destination.id.kind.lists_signals() {
        keys.put("signals", Yaml::List(destination.signals.iter().map(Yaml::word).collect()));
        keys.put_if_set("series", destination.has_series.then(|| Yaml::word(true)));
    }
    let mut selection = conditions(&destination.tests);
    if let Some(share) = &destination.trace_percent {
        selection.at(&["trace_percent"]).put("lt", Yaml::word(share));
    }
    keys.put_if_set("where", (!selection.is_empty()).then(|| selection.into()));
    keys.order(&DESTINATION_ORDER);
    section
}

/// Returns the value of a `where`. Each field must have one test at most.
pub(super) fn conditions(tests: &[Test]) -> Map {
    let mut out = Map::default();
    for Test { field, regex, is_negated } in tests {
        if *is_negated {
            out.at(&[field]).put("not", Yaml::text(regex));
        } else {
            out.put(field, Yaml::text(regex));
        }
    }
    out
}

/// Whether `gateway check` may ask for the sources of an action, if some have the form of OTLP.
fn is_about_origin(action: &Action) -> bool {
    match action {
        Action::Set(..) | Action::Rename(..) | Action::DeleteOfSource(_) => {
            ["job", "instance", "exporter", "service_name"].iter().any(|name| action.may_change(name))
        }
        Action::Keep(_) | Action::Delete(_) | Action::Recase(..) | Action::Relabel(_) => true,
        _ => false,
    }
}

fn stage(step: &Step, has_otlp: bool) -> Map {
    let mut out = Map::default();
    out.put("name", Yaml::text(&step.name));
    out.note("name", &step.part);
    out.put("signal", Yaml::word(step.signal));
    let mut selection = conditions(&step.tests);
    // The other conditions have kept it from the records that it is not meant for.
    if has_otlp && selection.get("source").is_none() && is_about_origin(&step.action) {
        selection.put("source", Yaml::text(".*"));
    }
    if let Action::Metric { conditions, .. } = &step.action {
        selection.put_list("any", conditions.iter().cloned());
    }
    out.put_if_set("where", (!selection.is_empty()).then(|| selection.into()));
    put_action(step, &mut out);
    out
}

fn put_action(step: &Step, out: &mut Map) {
    match &step.action {
        Action::Drop(tests) => out.put("drop", conditions(tests)),
        Action::Redact { field, regex, with, hash } => {
            let keys = out.at(&["redact"]);
            keys.put(field, Yaml::text(regex));
            keys.put_if_set("with", with.as_ref().map(Yaml::text).or(hash.then(|| Yaml::word("hash"))));
            keys.put_if_set("key_file", step.key_file.as_ref().map(Yaml::text));
        }
        Action::Set(name, value) => out.at(&["set"]).put(name, Yaml::Text(value.clone())),
        Action::DeleteOfSource(names) => out.put("delete", texts(names)),
        Action::Ottl(keys) => out.add(keys),
        Action::Default(name, label) => {
            let path = format!("log.attributes[\"{name}\"]");
            let statement = format!("set({path}, resource.attributes[\"{label}\"]) where {path} == nil");
            out.put("transform", texts(&[statement]));
        }
        Action::Rename(old, new) => out.at(&["rename"]).put(old, Yaml::text(new)),
        Action::Sample(share) => out.put("sample", Yaml::word(share)),
        Action::Keep(names) => out.put("relabel", label_rule("labelkeep", names.iter().map(|name| exactly(name)))),
        Action::Delete(names) => out.put("relabel", label_rule("labeldrop", names.iter().map(|name| as_label(name)))),
        Action::Recase(name, action) => {
            let mut rule = crate::features::relabel::replace(Some(name), name, None);
            rule.put("action", Yaml::word(action));
            out.put("relabel", Yaml::List(vec![rule.into()]));
        }
        Action::Relabel(rules) => out.put("relabel", Yaml::List(rules.clone())),
        Action::Entries => out.put("line", Yaml::word("alloy_json")),
        Action::Parse { parser, multiline } => {
            let mut keys = parse_section(parser.as_ref());
            keys.put_if_set("multiline", multiline.clone().map(Yaml::Map));
            out.put("parse", keys);
        }
        Action::Metric { metric, .. } => out.put("metric", metric.clone()),
    }
}

/// Returns a list with one rule, which keeps or drops the labels that match any of these expressions.
fn label_rule(action: &str, expressions: impl Iterator<Item = String>) -> Yaml {
    let mut rule = Map::default();
    rule.put("action", Yaml::word(action));
    rule.put("regex", Yaml::text(Vec::from_iter(expressions).join("|")));
    Yaml::List(vec![rule.into()])
}

fn texts(all: &[String]) -> Yaml {
    Yaml::List(all.iter().map(Yaml::text).collect())
}
