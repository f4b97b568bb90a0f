//! The totals of a run, which are printed and are also the last line of its ledger.

use hdrhistogram::Histogram;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Latency quantiles in microseconds.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Latency {
    pub calls: u64,
    pub p50: u64,
    pub p90: u64,
    pub p99: u64,
    pub p999: u64,
    pub max: u64,
}

impl Latency {
    pub(crate) fn of(h: &Histogram<u64>) -> Latency {
        let at = |q| h.value_at_quantile(q);
        Latency { calls: h.len(), p50: at(0.5), p90: at(0.9), p99: at(0.99), p999: at(0.999), max: h.max() }
    }
}

/// The records of one second by outcome.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Second {
    pub acked: u64,
    pub refused: u64,
    pub broken: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Summary {
    pub elapsed_s: f64,
    /// The numbers of records by outcome.
    pub acked: u64,
    pub refused: u64,
    pub broken: u64,
    /// The numbers of requests by outcome, and of failed attempts to connect.
    pub calls_acked: u64,
    pub calls_refused: u64,
    pub calls_broken: u64,
    pub connects_failed: u64,
    /// The refused requests whose response had RetryInfo or Retry-After.
    pub refused_with_retry: u64,
    pub refusals_by_code: BTreeMap<u16, u64>,
    pub broken_by_reason: BTreeMap<String, u64>,
    /// The total size of the request bodies after compression.
    pub bytes: u64,
    pub offered_rate: Option<f64>,
    /// The records sent per second, whatever the response.
    pub sent_rate: f64,
    pub acked_rate: f64,
    /// The batches that were due but not sent by the end of the run, because the sender or the receiver was too slow.
    pub late: u64,
    pub acked_latency_us: Latency,
    pub refused_latency_us: Latency,
    pub seconds: Vec<Second>,
}
