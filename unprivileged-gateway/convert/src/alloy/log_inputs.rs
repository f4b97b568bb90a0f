//! Converts the receivers of OTLP and remote write, and the sources of pod logs, log files and the journal.

use super::AlloyConversion;
use super::targets::Origin;
use crate::conversion::slug;
use crate::log_files::{self, Selection};
use crate::log_sources::{self, Sources};
use crate::value::Value;
use crate::{filelog, otlp};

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
    crate::remote_write_receiver::alloy(&mut alloy.conversion, part);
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
        let selection = Selection { from_end, max_age, ..Selection::default() };
        match feed.origin {
            Origin::Fixed => {
                sources.add(&log_files::target(conversion, part, feed.part, &feed.rules, selection, &stem))
            }
            Origin::Part(found) if alloy.graph.components[found].kind == "discovery.kubernetes" => {
                log_sources::picked_pods(conversion, part, feed.part, &feed.rules);
                selection.report(conversion, part, part.at, "pods");
                sources.pods = true;
            }
            Origin::Part(_) => {
                feed.part.body.mark_all_read();
                conversion.lost(
                    part,
                    feed.part.at,
                    format!("the files of `{}` are not read", feed.part.id),
                    "list them below `logs.files`",
                );
            }
        }
    }
    if !sources.sets.is_empty() {
        let path = |set: &String| ["logs", "files", set].map(str::to_owned).to_vec();
        alloy.jobs.insert(at, sources.sets.iter().map(path).collect());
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

pub(super) fn file_log(alloy: &mut AlloyConversion<'_>, at: usize) {
    let (part, name) = (alloy.part(at), alloy.name(at));
    alloy.log_sources.insert(at, filelog::files(&mut alloy.conversion, part, &name));
}

/// Converts the operators of every `otelcol.receiver.filelog`. Call it after all sources.
pub(super) fn operators(alloy: &mut AlloyConversion<'_>) {
    for (at, sources) in &alloy.log_sources {
        if alloy.graph.components[*at].kind == "otelcol.receiver.filelog" {
            let (part, name) = (alloy.part(*at), alloy.name(*at));
            let is_own = alloy.log_sources.values().filter(|other| other.overlaps(sources)).nth(1).is_none();
            let pipeline = filelog::pipeline(&mut alloy.conversion, part, name, sources.clone(), is_own);
            let scope = sources.mark(&alloy.conversion).ok_or_else(|| log_sources::INDISTINCT.to_owned());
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
    for feed in feeds.iter().filter(|feed| matches!(feed.origin, Origin::Part(_))) {
        log_sources::picked_pods(conversion, part, feed.part, &feed.rules);
    }
    log_sources::pods(conversion, part);
    alloy.log_sources.insert(at, Sources { pods: true, ..Sources::default() });
    for name in ["clustering", "client"] {
        part.below(name).iter().for_each(|inner| inner.body.mark_all_read());
    }
    conversion.finish(part, &[]);
    let fix = "run the probe and a gateway on every node; the permission for `pods/log` is no longer needed";
    conversion.changed(part, "logs are read from the node's files, not through the API server", fix);
}

pub(super) fn journal(alloy: &mut AlloyConversion<'_>, at: usize) {
    let part = alloy.part(at);
    let mut rules = Vec::new();
    if let Some(Value::Reference(path)) = part.body.take("relabel_rules").map(|entry| &entry.value)
        && let Some(found) = alloy.graph.resolve(path)
    {
        alloy.tracker.used.insert(found);
        rules = alloy.graph.part(found).each("rule").collect();
    }
    log_sources::journal(&mut alloy.conversion, part, &rules);
    alloy.log_sources.insert(at, Sources { journal: true, ..Sources::default() });
}
