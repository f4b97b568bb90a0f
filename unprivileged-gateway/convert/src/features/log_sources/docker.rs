//! Converts the sources that read containers through Docker's socket to `logs.docker`, which reads their files.
//!
//! Docker's filters become rules that keep containers. Limitation: there is one such section, so a second source is
//! reported as lost.

use super::{Sources, labels, marks};
use crate::conversion::{Conversion, SourceSection};
use crate::features::relabel::Rule;
use crate::features::steps::put;
use crate::graph::{Action, Role, Signal, SourceKind, exactly, within};
use crate::value::Text;
use crate::yaml_output::{Map, Yaml};

const META: &str = "__meta_docker_container_";

const IRRELEVANT: [(&str, &str); 4] = [
    ("refresh_interval", "is not needed, because new containers are found by their files"),
    ("port", "is not needed"),
    ("host_networking_host", "is not needed"),
    ("match_first_network", "is not needed"),
];

/// Converts a source. `found` is its discovery, whose `rules` run before the source's labels and its own `later` rules.
pub(crate) fn convert(
    conversion: &mut Conversion,
    part: SourceSection<'_>,
    found: SourceSection<'_>,
    rules: &[SourceSection<'_>],
    later: &[SourceSection<'_>],
) -> Sources {
    let mut out = Map::default();
    out.put("field_labels", Map::default());
    let host = conversion.text(found, "host").unwrap_or_default();
    if host.plain().is_some_and(|host| !host.starts_with("unix:")) {
        let what = "it reads a Docker daemon over the network, but the probe reads the containers of its own machine";
        conversion.lost(part, found.at, what, "run the probe and a gateway on that machine");
    }
    let flag = if host.opening().contains("podman") { " /var/lib/containers/storage/overlay-containers" } else { "" };
    let what =
        "the probe reads the containers' log files instead of the socket, which needs a log driver that writes files";
    conversion.changed(part, what, "check which log driver the containers use");
    conversion.graph.probe_flags.push(format!("--containers{flag}"));
    for filter in found.each("filter").chain(found.each("filters")) {
        put_filter(conversion, filter, &mut out);
    }
    conversion.finish(found, &IRRELEVANT);
    // The stream belongs to each line, so a stage has to copy it.
    let stream_copy = |rule: &SourceSection<'_>| {
        Rule::read(rule.body).filter(|rule| rule.copies(&[&format!("{META}log_stream")])).map(|rule| rule.target)
    };
    let (copies, all): (Vec<_>, Vec<_>) = rules.iter().chain(later).partition(|rule| stream_copy(rule).is_some());
    labels::put_all(conversion, part, SourceKind::Docker, &all, &mut out);
    for rule in rules.iter().filter_map(|rule| Rule::read(rule.body)) {
        if out.map(&["labels"]).is_some_and(|labels| labels.has(&rule.target)) {
            let what = format!("a rule now overrides `labels.{}`, which took precedence before", rule.target);
            conversion.lost(part, part.at, what, "remove that rule from `logs.docker.relabel`");
        }
    }
    out.order(&["labels"]);
    let sources = super::add(conversion, part, SourceKind::Docker, out);
    for rule in copies {
        crate::features::relabel::mark_read(rule);
        if let Some(label) = stream_copy(&rule).filter(|label| label != "stream" && !sources.labelled.is_empty()) {
            let scope = vec![marks::marker(&sources.labelled)];
            put(conversion, rule, &label, Signal::Logs, &scope, &Action::copy("stream", &Role::Label(label.clone())));
            conversion.line_labels.insert(label);
        }
    }
    sources
}

/// Docker requires all values of a `label` filter, and one value of any other filter.
fn put_filter(conversion: &mut Conversion, filter: SourceSection<'_>, out: &mut Map) {
    let name = conversion.plain(filter, "name").unwrap_or_default();
    let values = conversion.texts(filter, "values");
    let values: Option<Vec<&str>> = values.iter().map(Text::plain).collect();
    let kept: Vec<(String, String)> = match (name.as_str(), values.as_deref()) {
        ("status", Some(["running"])) | (_, Some([])) => Vec::new(),
        ("label", Some(values)) => values.iter().map(|value| label_filter(value)).collect(),
        // Docker matches a name both with and without its slash.
        ("name", Some(values)) => vec![(name.clone(), any(values, |value| format!("/?{}", within(value))))],
        ("id", Some(values)) => vec![(name.clone(), any(values, |value| format!("{}.*", exactly(value))))],
        _ => {
            let what = format!("the filter `{name}` is not applied, so more containers are read");
            return conversion.lost(filter, filter.at, what, "add a `keep` rule to `logs.docker.relabel`");
        }
    };
    for (field, regex) in kept {
        let mut rule = Map::default();
        rule.put_list("source_labels", [Text::from(format!("{META}{field}"))]);
        rule.put("regex", Yaml::text(regex));
        rule.put("action", Yaml::word("keep"));
        out.extend("relabel", vec![rule.into()]);
    }
}

/// Returns the field and the expression for `KEY=VALUE` or `KEY`.
fn label_filter(filter: &str) -> (String, String) {
    let (key, regex) = filter.split_once('=').map_or((filter, ".+".to_owned()), |(key, value)| (key, exactly(value)));
    (format!("label_{}", key.replace(|c: char| !c.is_ascii_alphanumeric(), "_")), regex)
}

fn any(values: &[&str], regex: impl Fn(&str) -> String) -> String {
    Vec::from_iter(values.iter().map(|value| regex(value))).join("|")
}
