//! Converts the receivers of OTLP and remote write, and the sources of logs.

use super::state::AlloyConversion;
use super::targets::TargetOrigin;
use crate::conversion::{SourceSection, slug};
use crate::features::log_files;
use crate::features::log_sources::marks::INDISTINCT;
use crate::features::log_sources::{self, Sources};
use crate::features::{filelog, otlp};
use crate::graph::{FileSelection, POD_FILES};
use crate::pod_sources::{Reader, Selection};
use crate::value::{Body, Value};

/// The maximum number of listeners of one component, each of which gets a copy of its rules.
const LISTENERS_MAX: usize = 100;

pub(super) fn otlp(alloy: &mut AlloyConversion<'_>, at: usize) {
    let part = alloy.part(at);
    let graph = alloy.graph;
    let find = |auth: &Value| match auth {
        Value::Reference(path) => graph.resolve(path).map(|at| (graph.components[at].kind.as_str(), graph.part(at))),
        _ => None,
    };
    otlp::receiver(&mut alloy.conversion, part, part, "0.0.0.0", &find);
    alloy.conversion.finish(part, &[("debug_metrics", "is not needed")]);
}

pub(super) fn remote_write(alloy: &mut AlloyConversion<'_>, at: usize) {
    let part = alloy.part(at);
    crate::features::remote_write_receiver::alloy(&mut alloy.conversion, part);
}

pub(super) fn files(alloy: &mut AlloyConversion<'_>, at: usize) {
    let part = alloy.part(at);
    let (feeds, unclear) = alloy.tracker.feeds(part, "targets");
    let conversion = &mut alloy.conversion;
    for (place, why) in unclear {
        conversion.lost(part, place, format!("its files come from {why}"), "list them below `logs.files`");
    }
    let stem = slug(&alloy.graph.components[at].label);
    let from_end = conversion.flag(part, "tail_from_end") == Some(true);
    let own_match = part.below("file_match");
    let mut sources = Sources::default();
    for feed in feeds {
        let mut matchers = feed.file_match.into_iter().chain(own_match);
        let max_age = matchers.find_map(|matcher| log_files::max_age(conversion, matcher, "ignore_older_than"));
        let selection = FileSelection { from_end, max_age, ..FileSelection::default() };
        match feed.origin {
            TargetOrigin::Fixed => {
                sources.add(&log_files::target(conversion, part, feed.part, &feed.rules, selection, &stem))
            }
            TargetOrigin::Part(found) if alloy.graph.components[found].kind == "discovery.kubernetes" => {
                sources.add(&log_sources::picked_pods(conversion, part, feed.part, &feed.rules, Reader::Files));
                conversion.graph.probe_files.add(POD_FILES, selection);
            }
            TargetOrigin::Part(_) => {
                feed.part.body.mark_all_used();
                conversion.lost(
                    part,
                    feed.part.at,
                    format!("the files of `{}` are not read", feed.part.id),
                    "list them below `logs.files`",
                );
            }
        }
    }
    if sources.has_pods() && !alloy.graph.leads_to(at, |next| decodes_lines(&next.body)) {
        let what = "without `stage.cri`, lines of pods kept the runtime's prefix; now they lose it, and get the label \
            `stream` and the runtime's time, and split lines are joined";
        conversion.changed(part, what, "");
    }
    if !sources.labelled.is_empty() && !sources.has_pods() {
        alloy.jobs.insert(at, sources.ids());
    }
    alloy.log_sources.insert(at, sources);
    let irrelevant = [
        ("legacy_positions_file", log_files::POSITIONS),
        ("file_watch", "is not needed"),
        ("file_match", "is not needed"),
        ("on_positions_file_error", "is not needed"),
    ];
    conversion.finish(part, &irrelevant);
}

fn decodes_lines(body: &Body) -> bool {
    body.0.iter().any(|entry| {
        matches!(entry.name.as_str(), "stage.cri" | "stage.docker") || entry.body().is_some_and(decodes_lines)
    })
}

pub(super) fn file_log(alloy: &mut AlloyConversion<'_>, at: usize) {
    let part = alloy.part(at);
    let name = alloy.name(at);
    alloy.log_sources.insert(at, filelog::files(&mut alloy.conversion, part, &name));
}

/// Converts the operators of every `otelcol.receiver.filelog`. Call it after all sources.
pub(super) fn operators(alloy: &mut AlloyConversion<'_>) {
    for (at, sources) in &alloy.log_sources {
        if alloy.graph.components[*at].kind == "otelcol.receiver.filelog" {
            let part = alloy.part(*at);
            let name = alloy.name(*at);
            let is_own = alloy.log_sources.values().filter(|other| other.overlaps(sources)).nth(1).is_none();
            let pipeline = filelog::pipeline(&mut alloy.conversion, part, name, sources.clone(), is_own);
            let scope = sources.selector(&alloy.conversion).ok_or_else(|| INDISTINCT.to_owned());
            pipeline.write(&mut alloy.conversion, part, &scope);
        }
    }
}

pub(super) fn api_logs(alloy: &mut AlloyConversion<'_>, at: usize) {
    let part = alloy.part(at);
    let (feeds, unclear) = alloy.tracker.feeds(part, "targets");
    let conversion = &mut alloy.conversion;
    for (place, why) in unclear {
        conversion.lost(
            part,
            place,
            format!("its pods come from {why}"),
            "check that reading the logs of all pods on the node is acceptable",
        );
    }
    let mut sources = Sources::default();
    for feed in feeds.iter().filter(|feed| matches!(feed.origin, TargetOrigin::Part(_))) {
        sources.add(&log_sources::picked_pods(conversion, part, feed.part, &feed.rules, Reader::Api));
    }
    if !sources.has_pods() {
        conversion.pod_selection.0.push(Selection::all(part, Reader::Api));
        sources.pods = conversion.pod_selection.latest();
    }
    log_sources::pods(conversion, part);
    alloy.log_sources.insert(at, sources);
    conversion.finish(part, &[("clustering", "is not needed, because each node reads its own pods")]);
    let fix = "run the probe and a gateway on every node; the permission for `pods/log` is no longer needed";
    if !conversion.is_in_chart() {
        conversion.changed(part, "logs are read from the node's files, not through the API server", fix);
    }
}

/// Returns the rules that `relabel_rules` refers to.
pub(super) fn rules<'a>(alloy: &mut AlloyConversion<'a>, part: SourceSection<'a>) -> Vec<SourceSection<'a>> {
    let Some(entry) = part.body.take("relabel_rules") else { return Vec::new() };
    let [found] = alloy.graph.named_in(&entry.value)[..] else {
        let what = "its `relabel_rules` do not refer to one component in these files, so they are not applied";
        alloy.conversion.lost(part, entry.at, what, "add them to `relabel` of the source");
        return Vec::new();
    };
    alloy.tracker.used.insert(found);
    let owner = alloy.graph.part(found);
    // The exported rules do not depend on the targets.
    owner.body.take("targets");
    for target in owner.each("targets") {
        alloy.conversion.without_effect(target, "the exported rules do not depend on targets");
    }
    owner.each("rule").collect()
}

pub(super) fn journal(alloy: &mut AlloyConversion<'_>, at: usize) {
    let part = alloy.part(at);
    let name = alloy.name(at);
    let rules = rules(alloy, part);
    alloy.log_sources.insert(at, log_sources::journal::loki(&mut alloy.conversion, part, &rules, &name, Some(part.id)));
}

pub(super) fn docker(alloy: &mut AlloyConversion<'_>, at: usize) {
    let part = alloy.part(at);
    let (feeds, unclear) = alloy.tracker.feeds(part, "targets");
    let later = rules(alloy, part);
    let conversion = &mut alloy.conversion;
    let mut sources = Sources::default();
    let fix = "add `logs.docker`, with `keep` rules for these containers";
    for (place, why) in unclear {
        conversion.lost(part, place, format!("its containers come from {why}"), fix);
    }
    for feed in feeds {
        match feed.origin {
            TargetOrigin::Part(found) if alloy.graph.components[found].kind == "discovery.docker" => {
                sources.add(&log_sources::docker::convert(conversion, part, feed.part, &feed.rules, &later));
            }
            _ => {
                feed.part.body.mark_all_used();
                conversion.lost(part, feed.part.at, "only the containers of `discovery.docker` are read", fix);
            }
        }
    }
    let socket = "is not needed, because the probe reads files";
    conversion.finish(part, &["host", "refresh_interval", "http_client_config", "client"].map(|key| (key, socket)));
    alloy.log_sources.insert(at, sources);
}

pub(super) fn syslog(alloy: &mut AlloyConversion<'_>, at: usize) {
    let part = alloy.part(at);
    let name = alloy.name(at);
    let rules = rules(alloy, part);
    let mut sources = Sources::default();
    for listener in part.each("listener").take(LISTENERS_MAX) {
        sources.add(&log_sources::syslog::loki(&mut alloy.conversion, listener, &rules, &name));
    }
    alloy.conversion.finish(part, &[]);
    alloy.log_sources.insert(at, sources);
}

pub(super) fn collector_syslog(alloy: &mut AlloyConversion<'_>, at: usize) {
    let part = alloy.part(at);
    let name = alloy.name(at);
    let sources = log_sources::receiver(&mut alloy.conversion, part, "syslog", &name, &|_| None);
    alloy.log_sources.insert(at, sources.unwrap_or_default());
}

pub(super) fn push(alloy: &mut AlloyConversion<'_>, at: usize) {
    let part = alloy.part(at);
    let rules = rules(alloy, part);
    alloy.log_sources.insert(at, log_sources::push::alloy(&mut alloy.conversion, part, &rules));
}

pub(super) fn events(alloy: &mut AlloyConversion<'_>, at: usize) {
    let part = alloy.part(at);
    alloy.log_sources.insert(at, log_sources::events::alloy(&mut alloy.conversion, part));
}
