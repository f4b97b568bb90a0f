//! Carries the windows that a search has found from the node that holds them to the one that sums them up.
//!
//! Windows travel instead of sums, so that one that lies on two nodes is counted once. The holder selects the
//! processes, because only it knows their services.

use super::sources::{Provenance, counted_once};
use super::{MergedProfile, ProfileLabels, ProfileMerger, ProfileQuery, Window, processes, timeline};
use api::{CoveredRange, Instance, ProcessSamples, ProcessesResponse, Replica};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use std::sync::Arc;
use store::frame_codec::DecodedFrame;

/// The maximum size of the summaries of the windows in a sum.
const SUMMARIES_BYTES_MAX: usize = 32 << 20;

/// A window with only the processes that a query selects.
#[derive(Serialize, Deserialize)]
pub(crate) struct ShownWindow {
    from_ns: u64,
    to_ns: u64,
    period_ns: u64,
    labels: ProfileLabels,
    #[serde(default)]
    node: Arc<str>,
    #[serde(default)]
    provenance: Provenance,
    processes: Vec<ProcessSamples>,
    /// The gzipped pprof in base64, or an empty string.
    stacks: String,
}

impl ShownWindow {
    pub(crate) fn new(
        frame: &DecodedFrame,
        query: &ProfileQuery,
        services: &BTreeMap<Instance, String>,
        with_stacks: bool,
    ) -> Option<ShownWindow> {
        let window = Window::read(&frame.intake_meta, &frame.raw).ok()?;
        let named = |process: &ProcessSamples| ProcessSamples {
            service: window.labels.service_of(process.pid, services).unwrap_or_default(),
            ..process.clone()
        };
        let processes = window.selected(query).map(named).collect();
        let stacks = if with_stacks { model::base64::encode(&window.gzip) } else { String::new() };
        let Window { from_ns, to_ns, period_ns, labels, node, provenance, .. } = window;
        Some(ShownWindow { from_ns, to_ns, period_ns, labels, node, provenance, processes, stacks })
    }
}

/// The sum of the windows of all pages of a search.
pub struct ProfileSum {
    /// The query without its selection, which the holders have applied.
    query: ProfileQuery,
    merger: ProfileMerger,
    covers: CoveredRange,
    /// The windows without their stacks, and their size.
    summaries: Vec<Arc<Window>>,
    bytes: usize,
}

impl ProfileSum {
    pub fn new(query: &ProfileQuery) -> ProfileSum {
        let query = ProfileQuery { service: String::new(), pid: None, pod: String::new(), ..query.clone() };
        ProfileSum {
            query,
            merger: ProfileMerger::default(),
            covers: CoveredRange::default(),
            summaries: Vec::new(),
            bytes: 0,
        }
    }

    /// Adds a record of a page. `with_summary` must be set if processes or a timeline are wanted.
    pub fn add(&mut self, record: &RawValue, with_summary: bool) {
        let Ok(shown) = serde_json::from_str::<ShownWindow>(record.get()) else { return };
        let window = Window {
            received_at: 0,
            from_ns: shown.from_ns,
            to_ns: shown.to_ns.clamp(shown.from_ns, shown.from_ns.saturating_add(super::WINDOW_NS_MAX)),
            period_ns: shown.period_ns,
            off_cpu: self.query.off_cpu,
            labels: shown.labels,
            node: shown.node,
            provenance: shown.provenance,
            samples: shown.processes.iter().fold(0, |sum, process| process.samples.saturating_add(sum)),
            processes: shown.processes.into(),
            senders: Vec::new(),
            gzip: model::base64::decode(&shown.stacks).unwrap_or_default().into(),
            bytes: size_of::<Window>() + 2 * (record.get().len() - shown.stacks.len()),
        };
        let covers = &mut self.covers;
        let from_ms = window.from_ns / 1_000_000;
        let to_ms = window.to_ns / 1_000_000;
        let from_ms = if covers.to_ms == 0 { from_ms } else { from_ms.min(covers.from_ms) };
        *covers = CoveredRange { from_ms, to_ms: to_ms.max(covers.to_ms), evicted: 0 };
        if !window.gzip.is_empty() {
            self.merger.add(&window, &self.query);
        }
        if with_summary {
            self.bytes += window.bytes;
            self.summaries.push(Arc::new(Window { gzip: Box::default(), ..window }));
        }
    }

    /// Whether the sum has used its memory, so that no further page should be added.
    pub fn is_full(&self) -> bool {
        self.bytes > SUMMARIES_BYTES_MAX
    }

    pub fn profile(self) -> MergedProfile {
        let mut merged = self.merger.finish(&self.query);
        merged.covers = self.covers;
        merged.timeline = self.query.with_timeline.then(|| timeline(&self.summaries, &self.query));
        merged
    }

    /// Returns the pods and processes that have run in a time range, which the query must have selected.
    pub fn replicas(&mut self, from_ms: u64, to_ms: u64) -> Vec<Replica> {
        self.summaries.sort_by_key(|window| window.from_ns);
        super::replicas::of(&counted_once(&self.summaries, &self.query), from_ms..to_ms)
    }

    pub fn processes(mut self) -> ProcessesResponse {
        self.summaries.sort_by_key(|window| window.from_ns);
        processes(&self.summaries, &self.query, self.covers, &BTreeMap::new())
    }
}
