//! Divides time into the periods in which the records of services are counted.
//!
//! The live figures have periods of a minute, and cover the current and the previous one, or as many of the last ones
//! as are asked for. The figures of a time range cover all of it, and its periods are as long as they must be to make
//! one curve.

use serde::{Deserialize, Serialize};
use std::ops::Range;

pub(super) const MINUTE_MS: u64 = 60_000;
/// The number of periods in a curve.
pub(super) const POINTS: u64 = 15;
/// The maximum number of periods before a time range that make its baselines.
pub(super) const BASELINE_PERIODS: u64 = 30;
/// SDKs send a batch every 5 s, so rates over shorter times would be inflated.
const MEASURED_MS_MIN: u64 = 5_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Periods {
    origin_ms: u64,
    pub(super) length_ms: u64,
    /// The first period of the time range, or `None` for the live figures.
    first: Option<u64>,
    /// The number of minutes that the live figures cover, if a query has chosen it.
    #[serde(skip)]
    pub(super) minutes: Option<u64>,
}

impl Default for Periods {
    fn default() -> Periods {
        Periods { origin_ms: 0, length_ms: MINUTE_MS, first: None, minutes: None }
    }
}

impl Periods {
    /// Both ends of the range are part of it.
    pub(super) fn of_range(from_ms: u64, to_ms: u64) -> Periods {
        let length_ms = (to_ms.saturating_sub(from_ms) / POINTS + 1).max(MINUTE_MS);
        let first = (from_ms / length_ms).min(BASELINE_PERIODS);
        Periods { origin_ms: from_ms - first * length_ms, length_ms, first: Some(first), minutes: None }
    }

    pub(super) fn is_live(self) -> bool {
        self.first.is_none()
    }

    pub(super) fn number(self, at_ms: u64) -> u64 {
        at_ms.saturating_sub(self.origin_ms) / self.length_ms.max(1)
    }

    pub(super) fn start_ms(self, number: u64) -> u64 {
        self.origin_ms.saturating_add(number.saturating_mul(self.length_ms))
    }

    /// Returns the first period of a time range, or else the previous minute.
    pub(super) fn first_open(self, now_ms: u64) -> u64 {
        self.first.unwrap_or(self.number(now_ms).saturating_sub(1))
    }

    pub(super) fn first_covered(self, now_ms: u64) -> u64 {
        let chosen = self.minutes.map(|minutes| (self.number(now_ms) + 1).saturating_sub(minutes.clamp(2, POINTS)));
        self.first.or(chosen).unwrap_or(self.first_open(now_ms))
    }

    pub(super) fn first_of_curves(self, now_ms: u64) -> u64 {
        (self.number(now_ms) + 1).saturating_sub(POINTS)
    }
}

/// The time of a query, and the time since which a service has been counted.
#[derive(Clone, Copy)]
pub(super) struct Clock {
    pub(super) periods: Periods,
    pub(super) now_ms: u64,
    pub(super) first_ms: u64,
}

impl Clock {
    pub(super) fn first_covered(self) -> u64 {
        self.periods.first_covered(self.now_ms)
    }

    pub(super) fn covered_from_ms(self) -> u64 {
        self.periods.start_ms(self.first_covered())
    }

    /// Returns the periods of a time, as far as the figures cover it.
    pub(super) fn covered(self, time: Range<u64>) -> Range<u64> {
        self.periods.number(time.start).max(self.first_covered())..self.periods.number(time.end.saturating_sub(1)) + 1
    }

    /// Returns the clock of records that become known `delay_ms` after their time, so that the latest are missing.
    pub(super) fn known_after(self, delay_ms: f64) -> Clock {
        let first_covered = Some(self.first_covered());
        let now_ms = self.now_ms.saturating_sub(delay_ms as u64);
        Clock { periods: Periods { first: first_covered, ..self.periods }, now_ms, ..self }
    }

    /// Converts an amount of the covered periods to an amount per second.
    pub(super) fn rate(self, amount: f64) -> f64 {
        let from_ms = self.first_ms.max(self.covered_from_ms());
        amount * 1e3 / self.now_ms.saturating_sub(from_ms).max(MEASURED_MS_MIN) as f64
    }

    /// Returns for how long a period has been counted.
    pub(super) fn counted_ms(self, number: u64) -> u64 {
        let end_ms = self.periods.start_ms(number + 1).min(self.now_ms);
        end_ms.saturating_sub(self.periods.start_ms(number).max(self.first_ms))
    }

    /// Returns the value of each period of a curve, oldest first.
    pub(super) fn curve<T: Default>(self, value: impl Fn(u64) -> T) -> Vec<T> {
        let last = self.periods.number(self.now_ms);
        (0..POINTS).rev().map(|ago| last.checked_sub(ago).map(&value).unwrap_or_default()).collect()
    }
}
