//! Counts the time of a process once, although the probe samples it and its own profiles are pulled or pushed too.
//!
//! The probe's windows always count, because they include the kernel and all threads. Another window counts for the
//! share of its time for which the result has no window of the probe for the same process. Such a window has no PID, so
//! [`Coverage::subject_of`] says what the same process is.

use super::{PROBE_PREFIX, ProfileQuery, Window};
use api::ProfileSource;
use model::envelope::{FrameKind, IntakeMetadata};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::Range;
use std::sync::Arc;

/// A gap of this length between two windows of the probe is only the time that it took to close one.
const GAP_NS_MAX: u64 = 100_000_000;

/// Where a window comes from.
#[derive(Clone, Copy, Debug, Default, serde::Serialize, serde::Deserialize)]
pub(super) struct Provenance {
    /// It is `None` in the windows of an earlier version, which neither replace others nor are replaced.
    pub(super) source: Option<ProfileSource>,
    /// Whether the gateway has pulled or received the window over loopback.
    is_local: bool,
}

impl Provenance {
    pub(super) fn of(intake_meta: &IntakeMetadata) -> Provenance {
        let source = match &*intake_meta.source_name(FrameKind::Pprof) {
            "probe" => ProfileSource::Probe,
            "pull" => ProfileSource::Pull,
            _ => ProfileSource::Push,
        };

        let host = host_of(&intake_meta.peer);
        let is_local = host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.to_canonical().is_loopback());
        Provenance { source: Some(source), is_local }
    }

    /// Whether a window of the probe may replace this one.
    pub(super) fn is_replaceable(self) -> bool {
        matches!(self.source, Some(ProfileSource::Pull | ProfileSource::Push))
    }
}

/// A peer is the address of a sender, or the URL of a target.
fn host_of(peer: &str) -> &str {
    let Some((_, rest)) = peer.split_once("://") else { return peer };
    let authority = rest.split('/').next().unwrap_or_default().rsplit('@').next().unwrap_or_default();
    match authority.strip_prefix('[') {
        Some(bracketed) => bracketed.split(']').next(),
        None => authority.split(':').next(),
    }
    .unwrap_or_default()
}

/// Processes that the probe has sampled.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Subject {
    /// The namespace, the pod, and the container or an empty string for any.
    Container([Arc<str>; 3]),
    Node(Arc<str>),
    /// The name of a service, program or script.
    Named(Arc<str>),
}

/// The times at which the probe has sampled each subject, in Unix nanoseconds.
#[derive(Default)]
pub(super) struct Coverage {
    times: BTreeMap<Subject, Vec<Range<u64>>>,
    nodes: BTreeSet<Arc<str>>,
}

impl Coverage {
    /// Records a window if it is the probe's and the query selects a process of it.
    pub(super) fn add(&mut self, window: &Window, query: &ProfileQuery) {
        if window.provenance.source != Some(ProfileSource::Probe) || window.selected(query).next().is_none() {
            return;
        }

        let labels = &window.labels;
        let mut names = BTreeSet::from([labels.service.trim_start_matches(PROBE_PREFIX), &query.service]);
        names.extend(window.selected(query).flat_map(|process| [&*process.comm, &process.script, &process.service]));
        let mut subjects: Vec<_> = names.into_iter().filter(|name| !name.is_empty()).map(named).collect();
        subjects.push(Subject::Node(window.node.clone()));
        if !labels.pod.is_empty() {
            subjects.extend([labels.container.clone(), Arc::default()].map(|name| container(window, name)));
        }

        self.nodes.insert(window.node.clone());
        for subject in subjects {
            let times = self.times.entry(subject).or_default();
            let new = window.from_ns..window.to_ns;
            match times.last_mut() {
                Some(last) if new.start <= last.end + GAP_NS_MAX && last.start <= new.end + GAP_NS_MAX => {
                    *last = last.start.min(new.start)..last.end.max(new.end);
                }
                _ => times.push(new),
            }
        }
    }

    /// Returns what has to be sampled in order to replace a pulled or pushed window.
    fn subject_of(&self, window: &Window) -> Subject {
        match self.nodes.first() {
            _ if !window.labels.pod.is_empty() => container(window, window.labels.container.clone()),
            // The probe samples every process of its node.
            _ if !window.node.is_empty() => Subject::Node(window.node.clone()),
            Some(only) if window.provenance.is_local && self.nodes.len() == 1 => Subject::Node(only.clone()),
            _ => Subject::Named(window.labels.service.clone()),
        }
    }

    /// Returns the share of a window that counts, from 0 to 1.
    pub(super) fn share_of(&self, window: &Window) -> f64 {
        let sampled = self.times.get(&self.subject_of(window)).filter(|_| window.provenance.is_replaceable());
        // A pushed profile may have no duration.
        let own = window.from_ns..window.to_ns.max(window.from_ns.saturating_add(1));
        let mut overlapping: Vec<_> =
            sampled.into_iter().flatten().filter(|time| time.start < own.end && own.start < time.end).collect();
        overlapping.sort_by_key(|time| time.start);

        let mut covered_ns = 0;
        let mut reached = own.start;
        for time in overlapping {
            let end = time.end.min(own.end).max(reached);
            covered_ns += end - time.start.max(reached);
            reached = end;
        }
        1.0 - covered_ns as f64 / (own.end - own.start).max(1) as f64
    }
}

fn named(name: &str) -> Subject {
    Subject::Named(name.into())
}

fn container(window: &Window, name: Arc<str>) -> Subject {
    Subject::Container([window.labels.namespace.clone(), window.labels.pod.clone(), name])
}

/// Returns the windows for a sum of their summaries. Those that the probe's windows replace are reduced or omitted.
pub(super) fn counted_once(windows: &[Arc<Window>], query: &ProfileQuery) -> Vec<Arc<Window>> {
    let mut coverage = Coverage::default();
    if windows.iter().any(|window| window.provenance.is_replaceable()) {
        for window in windows {
            coverage.add(window, query);
        }
    }

    let reduced = |window: &Arc<Window>| match coverage.share_of(window) {
        1.0.. => Some(window.clone()),
        ..=0.0 => None,
        share => {
            let mut part = Window::clone(window);
            for process in &mut part.processes {
                process.samples = (process.samples as f64 * share).round() as u64;
            }
            part.samples = part.processes.iter().map(|process| process.samples).sum();
            Some(Arc::new(part))
        }
    };
    windows.iter().filter_map(reduced).collect()
}
