//! The state of span metrics and of the service graph, and how the journal restores it.
//!
//! Invariant: the same requests and steps in the same order give the same series. A step that exports precedes its
//! points in the WAL, so after a crash between the two, those points are written again.
//!
//! A *step* is any change other than a request. The *halves* of a call are its client span and its server span.

use super::Derived;
use super::Schedule;
use super::journal::{Entries, Entry, Positions, SpanInput, SpanStep};
use crate::frame_codec;
use metrics::spans::{Analyzer, CallSettings, Export, Input};
use model::counted::Counted;
use model::signal::Signal;
use telemetry::now_ns;
use wal::ReadError;

pub(super) struct SpanState {
    pub(super) analyzer: Analyzer,
    /// How `analyzer` recognises calls.
    pub(super) calls: CallSettings,
    /// A schedule is `None` if its metrics are not configured.
    pub(super) span_metrics_schedule: Option<Schedule>,
    pub(super) graph_schedule: Option<Schedule>,
    /// The exported points that are not in the WAL yet.
    pub(super) unwritten: Vec<Export>,
    /// Whether anything may have been counted since the last forced export.
    pub(super) has_changed: bool,
}

impl SpanState {
    pub(super) fn new(has_view: bool) -> SpanState {
        SpanState {
            analyzer: Analyzer::new(fastrand::u64(..), has_view),
            calls: CallSettings::default(),
            span_metrics_schedule: None,
            graph_schedule: None,
            unwritten: Vec::new(),
            has_changed: false,
        }
    }

    pub(super) fn apply(&mut self, step: &SpanStep, at: u64) {
        let SpanState { analyzer, unwritten, .. } = self;
        if !step.received.is_empty() {
            analyzer.receive(&step.received, at);
        }
        if !step.sent_traces.is_empty() {
            // These halves have already been sent, so they are taken for an arbitrary member and discarded.
            let owner = |trace| if step.sent_traces.binary_search(&trace).is_ok() { Some(0) } else { None };
            analyzer.take_foreign(owner, usize::MAX, at);
        }

        if step.expires_all {
            analyzer.expire_all(at);
        } else if step.expires {
            analyzer.expire(at);
        }

        if step.exports_span_metrics {
            analyzer.export_span_metrics(at, unwritten);
        }
        if step.exports_graph {
            analyzer.export_graph(at, unwritten);
        }
        if step.has_written {
            unwritten.clear();
        }
    }

    fn count_again(&mut self, input: &SpanInput, at: u64) {
        let Ok(frame) = frame_codec::decode(&input.payload) else { return };
        let mut counted = Counted::default();
        if input.is_in_span_metrics {
            counted = counted.with(Counted::SPAN_METRICS);
        }
        if input.is_in_graph {
            counted = counted.with(Counted::SERVICE_GRAPH);
        }

        // The journal does not say which spans were dropped, so none counts as stored.
        let stored: Option<&[u8]> = if input.has_dropped { Some(&[]) } else { None };
        self.analyzer.read(&Input { request: &frame.raw, intake_meta: &frame.intake_meta, stored, counted }, at);
    }

    /// Counts the requests before these positions, or all that are left.
    fn count_until(&mut self, inputs: &mut [Entries], until: Option<&Positions>) -> Result<(), ReadError> {
        for entries in inputs {
            let until = entries.end_seq(until);
            while let Some(entry) = entries.next_before(until)? {
                if let Some(input) = &entry.spans {
                    self.count_again(input, entry.at);
                }
            }
        }
        Ok(())
    }
}

impl Derived {
    /// Applies the requests from the positions `counted` on, and the steps from `positions` on.
    pub(super) fn replay_spans(&self, counted: &Positions, positions: &Positions) -> Result<(), ReadError> {
        let mut inputs: Vec<Entries> =
            self.store.logs().filter_map(|shard| Entries::new(&shard.log, counted)).collect();
        let mut steps = self.store.log(Signal::Metrics).and_then(|shard| Entries::new(&shard.log, positions));

        let state = &mut *self.spans.state.lock();
        while let Some(steps) = &mut steps
            && let Some(entry) = steps.next_before(u64::MAX)?
        {
            if let Entry { span_step: Some(step), positions, at, .. } = &entry {
                // The step must see exactly the requests that had been counted when it first ran.
                state.count_until(&mut inputs, Some(positions))?;
                state.apply(step, *at);
            }
        }
        state.count_until(&mut inputs, None)?;
        state.analyzer.resume(now_ns());
        state.has_changed = true;
        Ok(())
    }
}
