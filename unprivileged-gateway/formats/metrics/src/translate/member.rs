//! Keeps the running sums of a cluster's members apart.
//!
//! A sender's deltas reach different members, and each adds up only its own share. So each sum has the label
//! [`LABEL`], and the total is the sum of those series.
//!
//! Such a series has no samples while the sender uses other members, and `rate()` misses the increase across that
//! *gap* unless its range covers all of it. When the sender returns, the gap is therefore filled with the unchanged sum
//! at the sender's interval. These samples are sent like the zeros of [`super::start_zero`].

use super::StartZeros;
use super::generations::LabelsHash;
use super::point::Common;
use super::series_state::CumulativeSum;
use super::series_writer::TimeSeriesWriter;
use super::start_zero::RECENT_MS;
use super::walk::Walk;
use model::any_value::EncodeError;

/// The label form of [`crate::derived::INSTANCE`].
pub(super) const LABEL: &str = "collector_instance_id";
/// The maximum number of samples in one gap. At the SDKs' default interval they cover [`RECENT_MS`].
const GAP_SAMPLES_MAX: i64 = 10;

/// Returns the times of the samples that a sum lacks between its sample at `previous_ms` and its next delta.
fn gap_times(previous_ms: i64, delta: &Common<'_>) -> Vec<i64> {
    let Some(start_ms) = delta.start_ms.filter(|start_ms| *start_ms < delta.at_ms && !delta.ended) else {
        return Vec::new();
    };
    let interval_ms = delta.at_ms - start_ms;
    let earliest_ms = previous_ms.saturating_add(1 + interval_ms / 2).max(delta.at_ms - RECENT_MS);
    let times = (0..GAP_SAMPLES_MAX).rev().map(|intervals| start_ms - intervals * interval_ms);
    times.filter(|at_ms| *at_ms >= earliest_ms).collect()
}

impl Walk<'_, '_> {
    /// Fills the gap before a delta, if there is one. `put` writes the series of the sum, unless the delta restarts it.
    pub(super) fn fill_gap(
        &mut self,
        key: LabelsHash,
        delta: &Common<'_>,
        put: impl FnOnce(&mut TimeSeriesWriter<'_, '_>, &CumulativeSum) -> Result<(), EncodeError>,
    ) -> Result<(), EncodeError> {
        if self.options.member.is_none() || self.options.start_zeros == StartZeros::Off {
            return Ok(());
        }
        let Some((previous_ms, sum)) = self.series_state.sum_of_earlier_round(key) else { return Ok(()) };
        self.writer.gap_times = gap_times(previous_ms, delta);
        if self.writer.gap_times.is_empty() {
            return Ok(());
        }

        let from = self.writer.out.len();
        let result = put(&mut self.writer, sum);
        self.writer.gap_times.clear();
        self.writer.zeros.extend(self.writer.out.drain(from..));
        result
    }
}
