//! Keeps the count and the sum of a native histogram for a destination that accepts no native histograms.
//!
//! The histogram becomes the series that it has in the text format: `_count`, `_sum` and the bucket `+Inf`. That is
//! not done if the record already has its classic series. Records of remote write are left alone, because their classic
//! series may be in another request.

use super::{labels_end, read_label};
use crate::series::{Histogram, STALE, put_label, put_sample, put_sample_with_start};
use model::edit::all;
use model::labels::NAME;
use model::proto::remote_write::{time_series, write_request};
use model::wire::{self, WireError};
use std::cell::OnceCell;
use std::collections::HashSet;
use xxhash_rust::xxh3::xxh3_64_with_seed;

const COUNT: &str = "_count";
const SUM: &str = "_sum";

/// Converts the native histograms of one record.
pub(super) struct Totals<'a> {
    record: &'a [u8],
    /// The hashes of the histograms whose `_count` is in the record. Most records never need them.
    classic: OnceCell<HashSet<u64>>,
}

impl<'a> Totals<'a> {
    pub(super) fn of(record: &'a [u8]) -> Totals<'a> {
        Totals { record, classic: OnceCell::new() }
    }

    /// Returns the series that replace a series of native histograms, as a `prometheus.WriteRequest`.
    pub(super) fn replace(&self, series: &[u8]) -> Result<Vec<u8>, WireError> {
        let labels = labels_of(series)?;
        let mut out = Vec::new();
        let classic = self.classic.get_or_init(|| classic_histograms(self.record));
        if identity(&labels, "").is_none_or(|hash| classic.contains(&hash)) {
            return Ok(out);
        }

        let histograms: Result<Vec<_>, _> = all(series, time_series::HISTOGRAMS).map(Histogram::read).collect();
        let histograms = histograms.map_err(|_| WireError::Type)?;
        for (suffix, bound) in [(COUNT, None), (SUM, None), ("_bucket", Some(("le", "+Inf")))] {
            let at = wire::open(&mut out, write_request::TIMESERIES);
            put_labels(&mut out, &labels, suffix, bound);
            for histogram in &histograms {
                let has_ended = histogram.sum.to_bits() == STALE;
                let value = if suffix == SUM || has_ended { histogram.sum } else { histogram.count.value() };
                match histogram.began_ms {
                    Some(began_ms) => put_sample_with_start(&mut out, histogram.at_ms, value, began_ms),
                    None => put_sample(&mut out, histogram.at_ms, value),
                }
            }
            wire::close(&mut out, at);
        }
        Ok(out)
    }
}

fn labels_of(series: &[u8]) -> Result<Vec<(&str, &str)>, WireError> {
    all(&series[..labels_end(series)], time_series::LABELS).map(read_label).collect()
}

fn classic_histograms(record: &[u8]) -> HashSet<u64> {
    let all_series = all(record, write_request::TIMESERIES);
    all_series.filter_map(|series| identity(&labels_of(series).ok()?, COUNT)).collect()
}

/// Hashes labels without the suffix of their metric's name. Returns `None` if the name lacks that suffix.
fn identity(labels: &[(&str, &str)], suffix: &str) -> Option<u64> {
    let mut hash = 0;
    for (name, value) in labels {
        let value = if *name == NAME { value.strip_suffix(suffix)? } else { value };
        hash = xxh3_64_with_seed(value.as_bytes(), xxh3_64_with_seed(name.as_bytes(), hash));
    }
    Some(hash)
}

fn put_labels(out: &mut Vec<u8>, labels: &[(&str, &str)], suffix: &str, bound: Option<(&str, &str)>) {
    let mut labels = labels.to_vec();
    if let Some(bound) = bound {
        labels.retain(|(name, _)| *name != bound.0);
        labels.push(bound);
        labels.sort_unstable();
    }
    for (name, value) in labels {
        if name == NAME {
            put_label(out, name, &format!("{value}{suffix}"));
        } else {
            put_label(out, name, value);
        }
    }
}
