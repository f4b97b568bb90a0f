//! The sizes and losses of span metrics, of the service graph and of the stages `metric`.

use crate::exposition::Family;
use metrics::spans::Statistics;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

/// The sections of the configuration, in the order of the arrays of [`Statistics`].
const SECTIONS: [&str; 2] = ["span_metrics", "service_graph"];

#[derive(Default)]
pub struct SpanMetrics {
    statistics: Mutex<Statistics>,
    /// The label sets and the overflowed records of each stage `metric`.
    stages: Mutex<BTreeMap<String, (u64, u64)>>,
    sent: AtomicU64,
    lost: AtomicU64,
}

impl SpanMetrics {
    /// Replaces the statistics, and logs the first overflow of each section.
    pub fn update(&self, new: Statistics) {
        let old = std::mem::replace(&mut *self.statistics.lock(), new);
        for (at, section) in SECTIONS.into_iter().enumerate() {
            if old.overflowed[at] == 0 && new.overflowed[at] > 0 {
                tracing::warn!(
                    "`{section}` has too many series, so further ones are merged under `otel_metric_overflow`; look \
                     for IDs in span names and dimensions, or raise the limits"
                );
            }
        }
    }

    /// Does the same for the stages.
    pub fn update_stages<'a>(&self, new: impl Iterator<Item = (&'a str, u64, u64)>) {
        let mut stages = self.stages.lock();
        let old = std::mem::take(&mut *stages);
        for (stage, series, overflowed) in new {
            if overflowed > 0 && old.get(stage).is_none_or(|(_, overflowed)| *overflowed == 0) {
                tracing::warn!(
                    stage,
                    "a metric has too many series, so further ones are merged under `otel_metric_overflow`; look for \
                     IDs in its dimensions, or raise `max_series`"
                );
            }
            stages.insert(stage.to_owned(), (series, overflowed));
        }
    }

    /// Counts halves of calls that another member has accepted.
    pub fn sent(&self, halves: u64) {
        self.sent.fetch_add(halves, Ordering::Relaxed);
    }

    /// Counts halves that were sent to a member which did not respond in time.
    pub fn lost(&self, halves: u64) {
        self.lost.fetch_add(halves, Ordering::Relaxed);
    }

    pub(super) fn families(&self) -> [Family; 5] {
        let statistics = *self.statistics.lock();
        let mut series = Family::gauge(
            "bulkhead_span_metrics_series",
            "Label sets of span metrics, of the service graph and of each stage `metric`.",
        );
        let mut overflowed = Family::counter(
            "bulkhead_span_metrics_overflowed",
            "Records and calls that were counted in an overflow series, because a limit of series was reached.",
        );
        for (at, section) in SECTIONS.into_iter().enumerate() {
            series.count(vec![("section", section.to_owned())], statistics.series[at]);
            overflowed.count(vec![("section", section.to_owned())], statistics.overflowed[at]);
        }
        for (stage, (label_sets, records)) in self.stages.lock().iter() {
            series.count(vec![("section", format!("process/{stage}"))], *label_sets);
            overflowed.count(vec![("section", format!("process/{stage}"))], *records);
        }
        let mut skipped = Family::counter(
            "bulkhead_span_metrics_skipped_spans",
            "Spans that are in no metric (no_service), or in no call (unpaired, full, peer_timeout). They are still \
             delivered.",
        );
        let reasons = [
            ("no_service", statistics.without_service),
            ("unpaired", statistics.unpaired),
            ("full", statistics.dropped),
            ("peer_timeout", self.lost.load(Ordering::Relaxed)),
        ];
        for (reason, count) in reasons {
            skipped.count(vec![("reason", reason.to_owned())], count);
        }
        let mut waiting =
            Family::gauge("bulkhead_service_graph_waiting_spans", "Spans that wait for the other half of their call.");
        waiting.count(Vec::new(), statistics.waiting);
        let mut sent = Family::counter(
            "bulkhead_service_graph_sent_spans",
            "Halves of calls that were sent to the member that owns their trace.",
        );
        sent.count(Vec::new(), self.sent.load(Ordering::Relaxed));
        [series, overflowed, skipped, waiting, sent]
    }
}
