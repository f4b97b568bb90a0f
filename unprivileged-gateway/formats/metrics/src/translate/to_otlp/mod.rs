//! Translates Prometheus series (`prometheus.WriteRequest`) to OTLP metrics (`ExportMetricsServiceRequest`).
//!
//! The mapping follows OpenTelemetry's specification "Prometheus and OpenMetrics Compatibility". [`points`] groups the
//! samples of a record into data points, and [`encode`] writes them. [`state`] supplies what a record lacks, namely
//! start times and the types of series that have ended. A series that does not fit its family is sent as a separate
//! metric, although the specification would drop it.
//!
//! As in the other direction, the output depends only on the records read so far, and the three rules for checkpoints
//! in [`super`] apply.
//!
//! Limitation: each round of a record groups the whole record again.

mod distribution;
mod encode;
mod points;
mod record;
mod state;

use super::checkpoint;
use super::walk::messages;
use model::Malformed;
use model::proto::otlp::{
    histogram_data_point, metric, metric_data, metrics_data, resource_metrics, scope_metrics, summary_data_point,
};
use model::wire::{Fields, Value};
use points::Points;
use record::Record;
use state::SeriesMemory;

const CHECKPOINT: &checkpoint::Header = b"bhstart\x01";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SeriesSource {
    /// The record holds complete families with their metadata.
    Scrape,
    /// The record holds an arbitrary selection of series. The rest of a histogram and the `target_info` of a target may
    /// be in other records, so each series is translated separately.
    RemoteWrite,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Round {
    /// An `ExportMetricsServiceRequest`. It is empty if the record has no points.
    pub request: Vec<u8>,
    /// The number of samples that OTLP cannot express. The first round counts those of the whole record.
    pub unfit: u32,
    /// The number of the point with which the next round begins, if there is one.
    pub next: Option<usize>,
}

/// Translates the records of one WAL for one of its readers.
#[derive(Debug, Default)]
pub struct SeriesTranslator(SeriesMemory);

impl SeriesTranslator {
    /// Translates the points of a record from number `from` on, until the request has reached `max_bytes`.
    ///
    /// Fails without changing the state if the record is malformed.
    pub fn round(
        &mut self,
        raw: &[u8],
        origin: SeriesSource,
        received_ms: i64,
        from: usize,
        max_bytes: usize,
    ) -> Result<Round, Malformed> {
        let record = Record::read(raw, origin)?;
        let SeriesMemory { starts, families } = &mut self.0;
        if from == 0 {
            starts.at(received_ms);
            families.learn(&record, received_ms);
        }
        let points = Points::of(&record, families);
        let (request, next) = encode::request(&points, starts, from, max_bytes);
        Ok(Round { request, unfit: if from == 0 { points.unfit } else { 0 }, next })
    }

    /// Serialises all state that later records depend on.
    pub fn checkpoint(&self) -> Vec<u8> {
        checkpoint::write(CHECKPOINT, Some(&self.0).filter(|state| !state.is_empty()))
    }

    /// Restores the state from a checkpoint. Fails if it is damaged or was written by another version.
    pub fn restore(&mut self, checkpoint: &[u8]) -> Result<(), Malformed> {
        self.0 = checkpoint::read(CHECKPOINT, checkpoint)?.unwrap_or_default();
        Ok(())
    }
}

/// Returns the number of samples that the points of a translated request represent. The ledger counts samples.
pub fn samples_in(request: &[u8]) -> u64 {
    let scopes = messages(request, metrics_data::RESOURCE_METRICS)
        .flat_map(|resource| messages(resource, resource_metrics::SCOPE_METRICS));
    let samples_of = |metric| {
        let points = |kind| messages(metric, kind).flat_map(|data| messages(data, metric_data::DATA_POINTS));
        let has_sum =
            |point| Fields(point).any(|field| matches!(field, Ok((histogram_data_point::SUM, Value::Fixed64(_)))));
        let buckets = |point| {
            messages(point, histogram_data_point::BUCKET_COUNTS)
                .map(|counts| counts.len() / size_of::<u64>())
                .sum::<usize>()
        };
        [metric::GAUGE, metric::SUM, metric::EXPONENTIAL_HISTOGRAM].into_iter().flat_map(points).count()
            + points(metric::HISTOGRAM).map(|point| buckets(point) + 1 + usize::from(has_sum(point))).sum::<usize>()
            + points(metric::SUMMARY)
                .map(|point| messages(point, summary_data_point::QUANTILE_VALUES).count() + 2)
                .sum::<usize>()
    };
    scopes.flat_map(|scope| messages(scope, scope_metrics::METRICS)).map(samples_of).sum::<usize>() as u64
}
