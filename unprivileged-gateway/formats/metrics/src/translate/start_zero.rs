//! Writes the sample of 0 with which a counter, histogram or summary begins.
//!
//! `increase()` sees only differences between samples, so without the zero the first increase of a series is invisible,
//! and so is a restart after which the counter is already higher than before.
//!
//! Invariant: a zero is later than the last sample that this translator knows of its series, and earlier than its
//! point. The receiver may know more, for example from another gateway, so zeros are sent in separate requests.

use super::StartZeros;
use super::point::{Common, Family};
use super::series_state::Before;
use super::series_writer::TimeSeriesWriter;

/// A zero is at most this much older than its point, because receivers reject old samples.
pub(super) const RECENT_MS: i64 = 600_000;

#[derive(Clone, Copy, Debug)]
pub(super) struct StartZero {
    at_ms: i64,
    /// The output has an earlier sample of the series, so the zero cannot go before all others.
    stays_in_place: bool,
}

impl StartZero {
    /// Returns the zero of a running sum that starts with this delta. Such a sum is 0 at any earlier time.
    pub(super) fn of_delta(
        setting: StartZeros,
        family: &Family<'_>,
        point: &Common<'_>,
        before: Option<Before>,
    ) -> Option<StartZero> {
        let start_ms = point.start_ms.filter(|start_ms| *start_ms < point.at_ms).unwrap_or(point.at_ms - 1);
        let after_last_ms = before.map_or(0, |before| before.last_ms + 1);
        let at_ms = start_ms.max(point.at_ms - RECENT_MS).max(after_last_ms);
        StartZero::new(at_ms, family, point, before).filter(|_| setting != StartZeros::Off)
    }

    /// Returns the zero of a cumulative point, which is only correct at the point's start time.
    pub(super) fn of_cumulative(
        setting: StartZeros,
        family: &Family<'_>,
        point: &Common<'_>,
        before: Option<Before>,
        received_ms: i64,
    ) -> Option<StartZero> {
        let start_ms = point.start_ms.filter(|start_ms| *start_ms >= point.at_ms.max(received_ms) - RECENT_MS)?;
        let is_wanted = match before {
            Some(before) => setting != StartZeros::Off && start_ms > before.last_ms,
            None => setting == StartZeros::All,
        };
        StartZero::new(start_ms, family, point, before).filter(|_| is_wanted)
    }

    fn new(at_ms: i64, family: &Family<'_>, point: &Common<'_>, before: Option<Before>) -> Option<StartZero> {
        let stays_in_place = before.is_some_and(|before| before.is_in_round);
        (family.only_grows && !point.ended && at_ms < point.at_ms).then_some(StartZero { at_ms, stays_in_place })
    }

    /// Lets `put` write the series of the zero, and moves them to their place in the output.
    pub(super) fn write<T>(
        self,
        writer: &mut TimeSeriesWriter<'_, '_>,
        put: impl FnOnce(&mut TimeSeriesWriter<'_, '_>, &Common<'_>) -> T,
    ) -> T {
        let from = writer.out.len();
        let result = put(writer, &Common { at_ms: self.at_ms, ..Common::default() });
        if !self.stays_in_place {
            writer.zeros.extend(writer.out.drain(from..));
        }
        result
    }
}
