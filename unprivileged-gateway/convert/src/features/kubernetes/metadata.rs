//! Collects the entries of `kubernetes.metadata`: the labels and annotations that are added to the records of pods.
//!
//! An entry that `gateway check` would reject is reported as lost, so the limits here follow those of the
//! configuration.

use crate::conversion::{Conversion, SourceSection};
use crate::graph::{Graph, PodMetadata, Signal, as_label};
use model::pod_metadata::{APP_ATTRIBUTE, BUILT_IN};
use std::collections::BTreeSet;

const ENTRIES_MAX: usize = 32;
const NAME_BYTES_MAX: usize = 128;
/// These names identify a pod or a series, in addition to [`BUILT_IN`].
const RESERVED: [&str; 8] =
    ["namespace", "pod", "container", "instance", "k8s.pod.ip", "container.id", "le", "quantile"];

/// The values of `to`.
pub(crate) type Targets = BTreeSet<&'static str>;
pub(crate) const POD_LOGS: &str = "pod_logs";
pub(crate) const SCRAPES: &str = "scrapes";

/// Returns the value of `to` for OTLP records of a signal.
pub(crate) fn otlp_target(signal: Signal) -> &'static str {
    match signal {
        Signal::Logs => "otlp_logs",
        Signal::Traces => "otlp_traces",
        Signal::Metrics => "otlp_metrics",
        Signal::Profiles => "profiles",
    }
}

/// Returns whether the logs of pods get a label of this name.
pub(crate) fn is_log_label(graph: &Graph, name: &str) -> bool {
    graph.pod_metadata.iter().any(|entry| entry.name == name && entry.to.contains(POD_LOGS))
}

fn insert(all: &mut Vec<PodMetadata>, name: &str, from: Vec<String>, to: &Targets) -> Result<(), &'static str> {
    let is_key = |text: &str| text.chars().all(|c| c.is_ascii_alphanumeric() || "_.-/".contains(c));
    let is_same = |entry: &PodMetadata| entry.name == name && entry.from == from;
    let collides =
        |entry: &PodMetadata| !is_same(entry) && as_label(&entry.name) == as_label(name) && !entry.to.is_disjoint(to);
    if !is_key(name) || !name.starts_with(|c: char| c.is_ascii_alphabetic()) || name.len() > NAME_BYTES_MAX {
        return Err("the name is invalid");
    } else if !from.iter().all(|source| is_key(source)) {
        return Err("its key is not a valid label or annotation key");
    } else if RESERVED.iter().chain(&BUILT_IN).any(|it| as_label(it) == as_label(name) && *it != APP_ATTRIBUTE) {
        return Err("that name is reserved, because it identifies a pod or a series");
    } else if all.iter().any(collides) {
        return Err("another component reads it from a different source, and that one applies to all pods");
    }
    match all.iter().position(is_same) {
        Some(at) => all[at].to.extend(to),
        None if all.len() == ENTRIES_MAX => return Err("`kubernetes.metadata` is full"),
        None => all.push(PodMetadata { name: name.to_owned(), from, to: to.clone() }),
    }
    Ok(())
}

/// Adds the value `name` to the records in `to`. It comes from the first source in `from` that has one.
pub(super) fn add(conversion: &mut Conversion, part: SourceSection<'_>, name: &str, from: Vec<String>, to: &Targets) {
    match insert(&mut conversion.graph.pod_metadata, name, from, to) {
        Ok(()) => conversion.kept(part, &format!("kubernetes.metadata ({name})")),
        Err(why) => {
            let fix = "add it to `kubernetes.metadata` under another name, if possible (docs/guides/kubernetes.md)";
            conversion.lost(part, part.at, format!("`{name}` is not added: {why}"), fix);
        }
    }
}
