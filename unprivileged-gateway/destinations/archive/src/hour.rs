//! The directories of an archive: one for each signal and hour, named as Hive names partitions.

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use model::signal::Signal;
use serde::{Deserialize, Serialize};
use std::ops::RangeInclusive;

pub(crate) const HOUR_NS: u64 = 3_600_000_000_000;
/// The names of the levels of directories below that of a signal.
pub(crate) const LEVELS: [&str; 4] = ["year", "month", "day", "hour"];

/// The directory of the records that begin in one hour of UTC.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Hour {
    /// It has records of any time, for a batch with more hours than it may have objects. All its numbers are 0.
    Mixed,
    SinceEpoch(u64),
}

impl Hour {
    #[inline]
    pub(crate) fn of(unix_ns: u64) -> Hour {
        Hour::SinceEpoch(unix_ns / HOUR_NS)
    }

    /// Returns the hour with these numbers of the [`LEVELS`], if there is one.
    pub(crate) fn of_numbers(numbers: [u16; 4]) -> Option<Hour> {
        let [year, month, day, hour] = numbers;
        if numbers == [0; 4] {
            return Some(Hour::Mixed);
        }
        let small = |number: u16| i8::try_from(number).ok();
        let start = DateTime::new(year.try_into().ok()?, small(month)?, small(day)?, small(hour)?, 0, 0, 0).ok()?;
        Some(Hour::of(TimeZone::UTC.to_timestamp(start).ok()?.as_nanosecond().try_into().ok()?))
    }

    /// Returns the numbers of its [`LEVELS`].
    pub(crate) fn numbers(self) -> [u16; 4] {
        let Hour::SinceEpoch(hours) = self else { return [0; 4] };
        let start = TimeZone::UTC.to_datetime(Timestamp::from_second(hours as i64 * 3600).unwrap_or_default());
        [start.year() as u16, start.month() as u16, start.day() as u16, start.hour() as u16]
    }

    /// Returns the times at which its records begin, in Unix nanoseconds.
    pub fn times(self) -> RangeInclusive<u64> {
        match self {
            Hour::Mixed => 0..=u64::MAX,
            Hour::SinceEpoch(hours) => hours * HOUR_NS..=(hours * HOUR_NS).saturating_add(HOUR_NS - 1),
        }
    }

    pub(crate) fn directory(self, signal: Signal) -> String {
        directory(signal, &self.numbers())
    }
}

/// Returns the directory with these numbers of the first [`LEVELS`].
pub(crate) fn directory(signal: Signal, numbers: &[u16]) -> String {
    let mut path = signal.name().to_owned();
    for (level, number) in LEVELS.iter().zip(numbers) {
        // With a leading zero in one year, DuckDB would take all years for texts.
        let digits = if *level == LEVELS[0] { 1 } else { 2 };
        path += &format!("/{level}={number:0digits$}");
    }
    path
}

/// Returns the number in the name of a directory, if that is one of this level.
pub(crate) fn number_in(name: &str, level: usize) -> Option<u16> {
    name.strip_prefix(LEVELS.get(level)?)?.strip_prefix('=')?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_hour_is_found_by_the_name_of_its_directory() {
        let hour = Hour::of(1_772_334_000_000_000_000 + HOUR_NS - 1);
        assert_eq!(hour.directory(Signal::Logs), "logs/year=2026/month=03/day=01/hour=03");
        assert_eq!(*hour.times().start(), 1_772_334_000_000_000_000);
        assert_eq!(Hour::Mixed.directory(Signal::Traces), "traces/year=0/month=00/day=00/hour=00");

        for hour in [hour, Hour::Mixed, Hour::of(0), Hour::of(u64::MAX)] {
            assert_eq!(Hour::of_numbers(hour.numbers()), Some(hour));
        }
        assert_eq!([[2026, 2, 30, 0], [1969, 12, 31, 23], [9999, 1, 1, 0]].map(Hour::of_numbers), [None; 3]);
    }
}
