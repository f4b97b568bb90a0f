//! Converts the receivers of OTLP and remote write, and the sources of pod logs, log files and the journal.

use super::AlloyConversion;
use super::targets::Origin;
use crate::conversion::slug;
use crate::log_sources::{self, Found};
use crate::otlp;
use crate::value::Value;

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
    for feed in feeds {
        match feed.origin {
            Origin::Fixed => match log_sources::files(conversion, part, feed.part, &feed.rules, &stem) {
                Found::Pods => log_sources::pods(conversion, part),
                Found::Files(set) => {
                    alloy.jobs.entry(at).or_default().push(["logs", "files", &set].map(str::to_owned).to_vec());
                }
                Found::Nothing => {}
            },
            Origin::Part(found) if alloy.graph.components[found].kind == "discovery.kubernetes" => {
                log_sources::picked_pods(conversion, part, feed.part, &feed.rules);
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
    if conversion.flag(part, "tail_from_end") == Some(true) {
        conversion.changed(part, "files that exist at the first start are read from the beginning", "");
    }
    let irrelevant = [
        ("legacy_positions_file", "is not imported, so log files are read again from the beginning"),
        ("file_watch", "is not needed"),
        ("file_match", "is not needed"),
        ("on_positions_file_error", "is not needed"),
    ];
    conversion.finish(part, &irrelevant);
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
}
