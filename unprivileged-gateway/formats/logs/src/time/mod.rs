//! Reads the time of a record, in the usual forms or by a [`layout`], and gives a file's records distinct times
//! ([`timeline`]).
//!
//! A time without a zone, a year or a date is completed from the settings and from the time of receipt.

mod cursor;
pub mod layout;
pub mod timeline;
mod zones;

use cursor::Cursor;
use jiff::civil::DateTime;
use jiff::tz::{AmbiguousOffset, Offset};
use model::otlp::{AHEAD_NS_MAX, EARLIEST_NS};
use zones::Zone;

pub use jiff::tz::TimeZone;

const SECOND_NS: i128 = 1_000_000_000;
const MINUTE_NS: i128 = 60 * SECOND_NS;
const HOUR_NS: i128 = 60 * MINUTE_NS;
const DAY_NS: i128 = 24 * HOUR_NS;

/// A time as it is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Written {
    /// Unix nanoseconds.
    Unix(u64),
    Civil(Civil),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Civil {
    year: Option<u32>,
    month: u32,
    day: u32,
    hour: u32,
    minute: u32,
    second: u32,
    nanosecond: u32,
    zone: Zone,
    /// Whether only the time of day is written.
    is_dateless: bool,
    /// Whether the date is three numbers of two digits, whose order is only assumed.
    is_order_assumed: bool,
}

/// The time with which a written one is completed and compared.
#[derive(Clone, Copy, Debug, Default)]
pub struct Reference {
    /// The time in Unix nanoseconds.
    pub at: u64,
    /// Whether it was taken when the record was written, as a container runtime does, and not when it was read.
    pub is_of_writing: bool,
    /// The time of receipt. A written time may not be much later than both.
    pub received_at: u64,
    /// Whether `at` only stands in for the time of writing, as in a test of the rules.
    pub is_placeholder: bool,
    /// The time of the record before this one, or 0. It decides in the hour that occurs twice.
    pub previous: u64,
}

impl Reference {
    /// Returns the reference for a record of which only the time of receipt is known.
    pub fn of_receipt(now: u64) -> Reference {
        Reference { at: now, received_at: now, ..Reference::default() }
    }

    fn latest(self) -> i128 {
        i128::from(self.at.max(self.received_at)) + i128::from(AHEAD_NS_MAX)
    }
}

/// Returns the zone with an IANA name or an offset such as `+01:00`.
pub fn zone(name: &str) -> Option<TimeZone> {
    let mut cursor = Cursor(name.as_bytes());
    if let Some(seconds) = cursor.offset().filter(|_| cursor.0.is_empty()) {
        return Offset::from_seconds(seconds).ok().map(TimeZone::fixed);
    }
    zones::load(name)
}

/// Reads a field that holds a time in one of the usual forms.
#[inline]
pub fn in_field(text: &[u8]) -> Option<Written> {
    // Most fields hold RFC 3339, for which there is a faster reader.
    if let Some(at) = crate::cri::time_ns(text) {
        return Some(Written::Unix(at));
    }
    let civil = Cursor(text.strip_prefix(b"[").unwrap_or(text)).civil().or_else(|| Cursor(text).klog());
    civil.map(Written::Civil).or_else(|| unix(text, None))
}

/// Reads a date and a time in one of the usual forms from the front of a text, and returns the rest of the text.
#[inline]
pub fn split_leading(text: &[u8]) -> Option<(Written, &[u8])> {
    let mut cursor = Cursor(text);
    cursor.civil().map(|civil| (Written::Civil(civil), cursor.0))
}

/// Finds the time at the start of a line. It may be in brackets, or follow one word without small letters.
pub(crate) fn in_text(line: &[u8]) -> Option<Written> {
    let inner = if let [b'[' | b'(', inner @ ..] = line { inner } else { line };
    if let Some(civil) = Cursor(inner).civil() {
        return Some(Written::Civil(civil));
    }
    let (first, rest) = line.split_at(line.iter().take(24).position(|byte| b" \t".contains(byte))?);
    let word = first.strip_prefix(b"[").unwrap_or(first);
    let word = &word[..word.len() - word.iter().rev().take_while(|byte| b"]:,".contains(byte)).count()];
    // Squid and Redis's monitor begin with seconds and a fraction. A whole number is more likely something else.
    if word.get(10) == Some(&b'.') {
        return unix(word, None);
    }
    let is_prefix = !word.iter().any(u8::is_ascii_lowercase) && Zone::abbreviated(word).is_none();
    let rest = is_prefix.then_some(rest.trim_ascii_start())?;
    Cursor(rest.strip_prefix(b"[").unwrap_or(rest)).civil().map(Written::Civil)
}

/// Reads a number of seconds, milliseconds, microseconds or nanoseconds since 1970, with any fraction or exponent.
/// Without `unit_ns` the unit follows from the number of digits.
pub fn unix(text: &[u8], unit_ns: Option<u64>) -> Option<Written> {
    let mut parts = text.splitn(2, |byte| b"eE".contains(byte));
    let number = parts.next()?;
    let exponent = parts.next();
    let exponent = exponent.map_or(Some(0), |digits| str::from_utf8(digits).ok()?.parse::<u8>().ok())?;
    let whole = number.iter().take_while(|byte| byte.is_ascii_digit()).count();
    let fraction = if whole == number.len() { &[] } else { number[whole..].strip_prefix(b".")? };
    let digits = whole + usize::from(exponent);
    let unit_digits = match (unit_ns, digits) {
        (Some(unit), 1..=19) => unit.ilog10() as usize,
        (None, 9 | 10) => 9,
        (None, 12 | 13) => 6,
        (None, 15 | 16) => 3,
        (None, 18 | 19) => 0,
        _ => return None,
    };
    let mut all = number[..whole].iter().chain(fraction).chain(std::iter::repeat(&b'0')).take(digits + unit_digits);
    let at =
        all.try_fold(0_u64, |sum, digit| sum.checked_mul(10)?.checked_add(char::from(*digit).to_digit(10)?.into()))?;
    (unit_ns.is_some() || at >= EARLIEST_NS).then_some(Written::Unix(at))
}

impl Written {
    pub fn has_year(self) -> bool {
        !matches!(self, Written::Civil(Civil { year: None, .. }))
    }

    /// Whether the text says in which zone the time is.
    pub fn has_zone(self) -> bool {
        !matches!(self, Written::Civil(Civil { zone: Zone::Unstated, .. }))
    }

    /// Returns Unix nanoseconds, or `None` for a date that does not exist, a zone whose meaning is unclear, or a time
    /// that is still to come. `zone` is the configured zone and `local` the machine's.
    #[inline]
    pub fn resolve(self, zone: Option<&TimeZone>, local: &TimeZone, reference: Reference) -> Option<u64> {
        let at = match self {
            Written::Unix(at) => i128::from(at),
            Written::Civil(civil) => civil.resolve(zone, local, reference)?,
        };
        u64::try_from(at).ok().filter(|_| at > 0 && at <= reference.latest())
    }

    /// Reads a zone with several meanings in its usual one, if the time is more than a year old. An error of hours
    /// matters little then, and the time of reading would be wrong by years.
    pub(crate) fn resolve_roughly(self, reference: Reference) -> Option<u64> {
        let Written::Civil(civil @ Civil { zone: Zone::Ambiguous(index), year: Some(_), .. }) = self else {
            return None;
        };
        let zone = Zone::Offset(zones::meanings(index).1.next()?);
        let at = Civil { zone, ..civil }.resolve(None, &TimeZone::UTC, reference)?;
        u64::try_from(at).ok().filter(|_| at < i128::from(reference.at) - 365 * DAY_NS)
    }
}

impl Civil {
    pub fn has_year(self) -> bool {
        self.year.is_some()
    }

    /// Returns Unix nanoseconds and the offset from UTC in seconds, however far the time is from `now`. A time without
    /// a year is in the last one in which it is less than a week ahead. This follows OTTL, in which an abbreviation
    /// with several meanings stands for `zone`.
    pub fn exact(self, zone: &TimeZone, now: u64) -> Option<(i64, i32)> {
        let civil = if matches!(self.zone, Zone::Ambiguous(_)) { Civil { zone: Zone::Unstated, ..self } } else { self };
        let in_year = |year| civil.in_year(year, Some(zone), zone, Reference::of_receipt(now));
        let this_year = u32::try_from(in_utc(now.into())?.year()).ok()?;
        let at = match self.year {
            Some(year) => in_year(year)?,
            None => {
                (this_year - 4..=this_year).rev().filter_map(in_year).find(|at| *at < i128::from(now) + 7 * DAY_NS)?
            }
        };
        let offset = match self.zone {
            Zone::Offset(offset) => offset,
            _ => zone.to_offset(jiff::Timestamp::from_nanosecond(at).ok()?).seconds(),
        };
        Some((at.try_into().ok()?, offset))
    }

    #[inline]
    fn resolve(self, zone: Option<&TimeZone>, local: &TimeZone, reference: Reference) -> Option<i128> {
        if let Some(year) = self.year {
            if self.is_order_assumed && self.has_year_as_day(reference) {
                return None;
            }
            return self.in_year(year, zone, local, reference);
        }
        let now = i128::from(reference.at);
        if self.is_dateless {
            let on_day = |days: i128| {
                let date = in_utc(now + days * DAY_NS)?;
                let civil = Civil { month: date.month() as u32, day: date.day() as u32, ..self };
                civil.in_year(date.year() as u32, zone, local, reference)
            };
            return (-2..=1).rev().filter_map(on_day).find(|at| *at <= now + i128::from(AHEAD_NS_MAX));
        }
        // The latest year is chosen in which the time is less than a day ahead, so that a wrong zone does not move it
        // by a year. The range reaches back to the last leap day.
        let year = u32::try_from(in_utc(now)?.year()).ok()?;
        let mut times = (year - 4..=year + 1).rev().filter_map(|year| self.in_year(year, zone, local, reference));
        times.find(|at| *at < now + DAY_NS)
    }

    /// Whether the day would be a recent year, while the year is not.
    fn has_year_as_day(self, reference: Reference) -> bool {
        let this_year = in_utc(reference.at.into()).map_or(0, |now| now.year() as u32);
        let is_recent = |year: u32| (year..=year + 1).contains(&this_year);
        is_recent(2000 + self.day) && !self.year.is_some_and(is_recent)
    }

    #[inline]
    fn in_year(self, year: u32, zone: Option<&TimeZone>, local: &TimeZone, reference: Reference) -> Option<i128> {
        let Civil { month, day, hour, minute, second, nanosecond, .. } = self;
        let small = |number: u32| i8::try_from(number).ok();
        let date = (i16::try_from(year).ok()?, small(month)?, small(day)?);
        // A leap second is written as 60.
        let seconds = small(second - u32::from(second == 60))?;
        let civil = DateTime::new(date.0, date.1, date.2, small(hour)?, small(minute)?, seconds, 0).ok()?;
        let days = crate::cri::days(year.into(), month.into(), day.into());
        let seconds = days * 86_400 + i64::from(hour * 3600 + minute * 60 + second);
        let clock = WallClock { civil, as_utc: i128::from(seconds) * SECOND_NS + i128::from(nanosecond), reference };
        match (self.zone, zone) {
            (Zone::Offset(offset), _) => Some(clock.with_offset(offset)),
            (Zone::Named(index), _) => Some(clock.in_zone(zones::rules(index)?)),
            (Zone::Ambiguous(index), _) => clock.in_ambiguous_zone(index, zone.unwrap_or(local)),
            (Zone::Unstated | Zone::UtcByDefault, Some(zone)) => Some(clock.in_zone(zone)),
            (Zone::UtcByDefault, None) => Some(clock.as_utc),
            (Zone::Unstated, None) => Some(clock.in_zone_of_writer().unwrap_or_else(|| clock.in_zone(local))),
        }
    }
}

fn in_utc(at: i128) -> Option<DateTime> {
    jiff::Timestamp::from_nanosecond(at).ok().map(|at| Offset::UTC.to_datetime(at))
}

/// A date and a time whose zone is still to be applied.
struct WallClock {
    civil: DateTime,
    /// The Unix nanoseconds that it would be in UTC.
    as_utc: i128,
    reference: Reference,
}

impl WallClock {
    fn with_offset(&self, seconds: i32) -> i128 {
        self.as_utc - i128::from(seconds) * SECOND_NS
    }

    fn is_current(&self, at: i128) -> bool {
        (at - i128::from(self.reference.at)).abs() < 30 * MINUTE_NS
    }

    /// Each container may have its own zone, which shows in the difference to the runtime's time.
    fn in_zone_of_writer(&self) -> Option<i128> {
        let now = self.reference.is_of_writing.then_some(i128::from(self.reference.at))?;
        let step = 15 * MINUTE_NS;
        let offset = (self.as_utc - now + step / 2).div_euclid(step) * step;
        let at = self.as_utc - offset;
        (offset.abs() <= 14 * HOUR_NS && (at - now).abs() < MINUTE_NS).then_some(at)
    }

    fn in_zone(&self, zone: &TimeZone) -> i128 {
        match zone.to_ambiguous_timestamp(self.civil).offset() {
            AmbiguousOffset::Unambiguous { offset } | AmbiguousOffset::Gap { before: offset, .. } => {
                self.with_offset(offset.seconds())
            }
            // When the clocks go back, an hour occurs twice. The second one is meant if it is the current one, or if
            // the first one would be well before the previous record.
            AmbiguousOffset::Fold { before, after } => {
                let first = self.with_offset(before.seconds());
                let second = self.with_offset(after.seconds());
                let goes_back = first < i128::from(self.reference.previous) - MINUTE_NS;
                if self.is_current(second) || goes_back { second } else { first }
            }
        }
    }

    /// An abbreviation such as CST stands for `zone` if that uses it, or else for the meaning with which the time is
    /// the current one.
    fn in_ambiguous_zone(&self, index: u8, zone: &TimeZone) -> Option<i128> {
        let (abbreviation, offsets) = zones::meanings(index);
        let in_zone = self.in_zone(zone);
        if zone.to_offset_info(jiff::Timestamp::from_nanosecond(in_zone).ok()?).abbreviation() == abbreviation {
            return Some(in_zone);
        }
        offsets.map(|offset| self.with_offset(offset)).find(|at| self.is_current(*at))
    }
}

#[cfg(test)]
mod tests;
