//! Merges the stacks of many windows into one profile.

use super::condense::{self, Condenser};
use super::incomplete::{FrameReasons, Incomplete};
use super::sources::Coverage;
use super::tree::{self, NODES_MAX, Tree};
use super::{ProfileQuery, Window};
use api::{CoveredRange, CpuTimeline, ProfileResponse, ProfileSource, SourceSamples};
use ipc::stacks::UnwindEnd;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use store::profiles::inflate;

/// The maximum size of the windows that wait for the probe's. Windows arrive roughly in the order of their times, so
/// the first one that waits has met all those that overlap it long before this is reached.
const WAITING_BYTES_MAX: usize = 16 << 20;

/// Adds windows in any order. Pulled and pushed ones wait until it is known which of the probe's replace them.
#[derive(Default)]
pub(crate) struct ProfileMerger {
    merged: MergedProfile,
    coverage: Coverage,
    waiting: VecDeque<Window>,
    waiting_bytes: usize,
}

impl ProfileMerger {
    pub(crate) fn add(&mut self, window: &Window, query: &ProfileQuery) {
        if !window.provenance.is_replaceable() {
            self.coverage.add(window, query);
            return self.merged.add(window, query, 1.0);
        }

        self.waiting_bytes += window.bytes + window.gzip.len();
        self.waiting.push_back(window.clone());
        self.add_waiting(query, WAITING_BYTES_MAX);
    }

    pub(crate) fn finish(mut self, query: &ProfileQuery) -> MergedProfile {
        self.add_waiting(query, 0);
        self.merged
    }

    fn add_waiting(&mut self, query: &ProfileQuery, bytes_left: usize) {
        while self.waiting_bytes > bytes_left
            && let Some(window) = self.waiting.pop_front()
        {
            self.waiting_bytes -= window.bytes + window.gzip.len();
            let share = self.coverage.share_of(&window);
            self.merged.replaced_ns += (1.0 - share) * window.used_ns(query).unwrap_or(0.0);
            if share > 0.0 {
                self.merged.add(&window, query, share);
            }
        }
    }
}

/// The merged stacks of many windows. Counts are converted to the sampling period of the first window.
#[derive(Default)]
pub struct MergedProfile {
    pub(super) covers: CoveredRange,
    pub(super) timeline: Option<CpuTimeline>,
    is_condensed: bool,
    pub(super) tree: Tree,
    ends: BTreeMap<&'static str, u64>,
    pub(super) header: pprof::ProfileHeader<'static>,
    idle_samples: u64,
    incomplete: Incomplete,
    sources: BTreeMap<ProfileSource, u64>,
    replaced_ns: f64,
}

impl MergedProfile {
    /// Adds `share` of each of the window's counts.
    fn add(&mut self, window: &Window, query: &ProfileQuery, share: f64) {
        // This cannot fail, because the window was decoded before.
        let Ok(inflated) = inflate(&window.gzip) else { return };
        let Ok(mut profile) = pprof::read(&inflated) else { return };

        self.extend_header(window);
        self.is_condensed = query.is_condensed;

        let factor = share * window.period_ns as f64 / self.header.period_ns as f64;
        let reasons = FrameReasons::of(&profile);
        let steps = self.tree.steps(&profile, query.with_lines);
        let condenser = if query.is_condensed { Some(Condenser::new(&profile, window.off_cpu)) } else { None };
        let pids: BTreeSet<u32> = window.selected(query).map(|process| process.pid).collect();

        // Most counts are 1, so what is rounded off is carried to the next stack.
        let mut remainder = 0.0;
        for sample in profile.samples.iter_mut().filter(|sample| pids.contains(&sample.pid)) {
            let exact = sample.count as f64 * factor + remainder;
            sample.count = exact.round() as u64;
            remainder = exact - exact.round();
            if sample.count == 0 {
                continue;
            }

            if let Some(condenser) = &condenser {
                if condenser.is_idle(&sample.frames) {
                    self.idle_samples = self.idle_samples.saturating_add(sample.count);
                    continue;
                }
                condenser.shorten(&mut sample.frames);
            }

            let end = u8::try_from(sample.end).ok().and_then(UnwindEnd::from_number);
            let of_end = self.ends.entry(end.map_or("unknown", UnwindEnd::name)).or_default();
            let of_source = window.provenance.source.map(|source| self.sources.entry(source).or_default());
            for samples in of_source.into_iter().chain([of_end]) {
                *samples = samples.saturating_add(sample.count);
            }
            self.incomplete.add(&reasons, sample, end);
            self.tree.add(&steps, sample);
        }
    }

    /// Extends the header's time range to cover `window`. The first window also sets the period and the profile type.
    fn extend_header(&mut self, window: &Window) {
        let header = &mut self.header;
        if header.period_ns == 0 {
            header.time_ns = window.from_ns;
            header.period_ns = window.period_ns;
            header.off_cpu = window.off_cpu;
        }

        let end_ns = window.to_ns.max(header.time_ns.saturating_add(header.duration_ns));
        header.time_ns = header.time_ns.min(window.from_ns);
        header.duration_ns = end_ns - header.time_ns;
    }

    pub fn flame_graph(self) -> ProfileResponse {
        let tree::FlameGraph { samples, names, files, nodes, cut } = self.tree.prune(NODES_MAX);
        let (incomplete_samples, incomplete) = self.incomplete.into_parts();
        let mut response = ProfileResponse {
            covers: self.covers,
            samples,
            idle_samples: self.idle_samples,
            replaced_samples: (self.replaced_ns / self.header.period_ns.max(1) as f64).round() as u64,
            sources: self.sources.into_iter().map(|(source, samples)| SourceSamples { source, samples }).collect(),
            incomplete_samples,
            incomplete,
            period_ns: self.header.period_ns,
            ends: self.ends.into_iter().map(|(end, samples)| (end.to_owned(), samples)).collect(),
            names,
            files,
            nodes,
            cut,
            trunk: Vec::new(),
            timeline: self.timeline,
        };

        if self.is_condensed {
            response.trunk = condense::trunk(&response);
        }
        response
    }
}
