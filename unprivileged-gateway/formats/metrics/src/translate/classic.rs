//! Translates histograms with explicit bounds from OpenTelemetry's per-bucket counts to Prometheus' cumulative buckets.

use super::point::Common;
use super::series_writer::TimeSeriesWriter;
use model::any_value::EncodeError;
use model::wire::{self, Value, WireError};
use serde::{Deserialize, Serialize};

/// The maximum number of bounds of one point.
pub(super) const BOUNDS_MAX: usize = 16 << 10;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct ExplicitHistogram {
    pub(super) count: u64,
    pub(super) sum: Option<f64>,
    /// The inclusive upper bounds, in ascending order.
    pub(super) bounds: Vec<f64>,
    /// The count of each bucket, which is not cumulative. The last bucket has no bound.
    pub(super) counts: Vec<u64>,
}

impl ExplicitHistogram {
    pub(super) fn clear(&mut self) {
        self.count = 0;
        self.sum = None;
        self.bounds.clear();
        self.counts.clear();
    }

    /// Returns a histogram with the same series and no observations.
    pub(super) fn zeroed(&self) -> ExplicitHistogram {
        let bounds = self.bounds.clone();
        let counts = vec![0; self.counts.len()];
        ExplicitHistogram { count: 0, sum: self.sum.map(|_| 0.0), bounds, counts }
    }

    pub(super) fn has_bounds_of(&self, other: &ExplicitHistogram) -> bool {
        self.bounds == other.bounds && self.counts.len() == other.counts.len()
    }

    /// Adds another histogram with the same bounds.
    pub(super) fn add(&mut self, other: &ExplicitHistogram) {
        self.count = self.count.saturating_add(other.count);
        self.sum = match (self.sum, other.sum) {
            (Some(a), Some(b)) => Some(a + b),
            (a, b) => a.or(b),
        };
        for (own, more) in self.counts.iter_mut().zip(&other.counts) {
            *own = own.saturating_add(*more);
        }
    }

    /// Writes `_bucket`, `_count` and `_sum`. An exemplar goes with the lowest bucket that counts its value.
    pub(super) fn put(
        &self,
        writer: &mut TimeSeriesWriter<'_, '_>,
        name: &str,
        point: &Common<'_>,
    ) -> Result<(), EncodeError> {
        let mut floor = f64::NEG_INFINITY;
        let mut below = 0_u64;
        for (bound, count) in self.bounds.iter().zip(&self.counts) {
            below = below.saturating_add(*count);
            // A duplicate or unordered bound would duplicate a series. `+Inf` is always written below.
            if *bound > floor && bound.is_finite() {
                let le = bound.to_string();
                bucket(writer, name, &le, below, point, floor, *bound)?;
                floor = *bound;
            }
        }
        bucket(writer, name, "+Inf", self.count, point, floor, f64::INFINITY)?;
        writer.totals(name, self.count, self.sum, point);
        Ok(())
    }
}

fn bucket(
    writer: &mut TimeSeriesWriter<'_, '_>,
    name: &str,
    le: &str,
    count: u64,
    point: &Common<'_>,
    above: f64,
    up_to: f64,
) -> Result<(), EncodeError> {
    let series = writer.begin((name, "_bucket"), Some(("le", le)));
    writer.value(point.unless_ended(count as f64), point.at_ms);
    writer.exemplars(point, |value| value > above && value <= up_to)?;
    writer.end(series);
    Ok(())
}

/// Appends the values of a repeated 64-bit field, packed or unpacked. Returns `false` if they exceed [`BOUNDS_MAX`].
pub(super) fn numbers<T>(list: &mut Vec<T>, value: Value<'_>, of: impl Fn(u64) -> T) -> Result<bool, WireError> {
    let mut packed = match value {
        Value::Fixed64(one) => {
            list.push(of(one));
            return Ok(list.len() <= BOUNDS_MAX + 1);
        }
        Value::Bytes(packed) => packed,
        _ => return Err(WireError::Type),
    };
    if list.len() + packed.len() / 8 > BOUNDS_MAX + 1 {
        return Ok(false);
    }
    while !packed.is_empty() {
        list.push(of(wire::fixed64(&mut packed)?));
    }
    Ok(true)
}
