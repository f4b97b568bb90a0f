//! Reads the parts of a date and a time from the front of a text, and the usual forms that consist of them.

use super::Civil;
use super::zones::Zone;

pub(super) const MONTHS: [&str; 12] = [
    "January",
    "February",
    "March",
    "April",
    "May",
    "June",
    "July",
    "August",
    "September",
    "October",
    "November",
    "December",
];
pub(super) const WEEKDAYS: [&str; 7] = ["Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday", "Sunday"];

/// The text that is left. A method that returns `None` may have consumed a part of it; see [`Cursor::attempt`].
#[derive(Clone, Copy)]
pub(super) struct Cursor<'a>(pub(super) &'a [u8]);

impl<'a> Cursor<'a> {
    /// Calls `read`, and restores the position if it fails.
    #[inline]
    pub(super) fn attempt<T>(&mut self, read: impl FnOnce(&mut Self) -> Option<T>) -> Option<T> {
        let mut copy = *self;
        let found = read(&mut copy)?;
        *self = copy;
        Some(found)
    }

    #[inline]
    pub(super) fn one_of(&mut self, bytes: &[u8]) -> Option<u8> {
        let (first, rest) = self.0.split_first().filter(|(first, _)| bytes.iter().any(|byte| byte == *first))?;
        self.0 = rest;
        Some(*first)
    }

    pub(super) fn spaces(&mut self) -> Option<()> {
        self.one_of(b" ")?;
        while self.one_of(b" ").is_some() {}
        Some(())
    }

    #[inline]
    pub(super) fn number(&mut self, min_digits: usize, max_digits: usize) -> Option<u32> {
        let mut number = 0;
        let mut digits = 0;
        while let Some(digit @ b'0'..=b'9') = self.0.get(digits).filter(|_| digits < max_digits) {
            number = number * 10 + u32::from(digit - b'0');
            digits += 1;
        }
        self.0 = &self.0[digits..];
        (digits >= min_digits).then_some(number)
    }

    /// Reads the digits of a fraction as nanoseconds.
    #[inline]
    pub(super) fn fraction_digits(&mut self) -> Option<u32> {
        let before = self.0.len();
        let nanoseconds = self.number(1, 9)? * 10_u32.pow(9 - (before - self.0.len()) as u32);
        while self.number(1, 9).is_some() {}
        Some(nanoseconds)
    }

    /// Reads a fraction with its point or comma, if there is one.
    #[inline]
    pub(super) fn fraction(&mut self) -> Option<u32> {
        self.attempt(|cursor| cursor.one_of(b".,").and_then(|_| cursor.fraction_digits()))
    }

    /// Reads one of the names or its first three letters, and returns its number, counted from 1.
    fn name(&mut self, names: &[&str]) -> Option<u32> {
        let [first, second, third] = *self.0.first_chunk()?;
        let short = [first & !0x20, second | 0x20, third | 0x20];
        let index = names.iter().position(|name| name.as_bytes().first_chunk() == Some(&short))?;
        let name = names[index].as_bytes();
        let is_whole = self.0.get(..name.len()).is_some_and(|found| found.eq_ignore_ascii_case(name));
        self.0 = &self.0[if is_whole { name.len() } else { 3 }..];
        Some(index as u32 + 1)
    }

    pub(super) fn month(&mut self) -> Option<u32> {
        self.name(&MONTHS)
    }

    pub(super) fn weekday(&mut self) -> Option<u32> {
        self.name(&WEEKDAYS)
    }

    /// Reads `AM`, `PM` or `p.m.`, and returns the hour of the day.
    pub(super) fn half_of_day(&mut self, hour: u32) -> Option<u32> {
        let half = self.one_of(b"AaPp")?;
        let has_points = self.one_of(b".").is_some();
        self.one_of(b"Mm")?;
        self.one_of(if has_points { b"." } else { b"" });
        Some(hour % 12 + if half.eq_ignore_ascii_case(&b'p') { 12 } else { 0 })
    }

    /// Reads `Z`, `+01`, `+0100` or `+01:00` as seconds.
    #[inline]
    pub(super) fn offset(&mut self) -> Option<i32> {
        let sign = match self.one_of(b"Z+-")? {
            b'Z' => 0,
            b'+' => 1,
            _ => -1,
        };
        let mut minutes = 0;
        if sign != 0 {
            let hours = self.number(2, 2).filter(|hours| *hours <= 14)?;
            let rest = self.attempt(|cursor| {
                cursor.one_of(b":");
                cursor.number(2, 2).filter(|minutes| *minutes < 60)
            });
            minutes = hours * 60 + rest.unwrap_or(0);
        }
        self.is_at_word_end().then_some(sign * 60 * minutes as i32)
    }

    /// Reads a zone as a layout expects it: an offset, a name or an abbreviation, which may be an unknown one.
    pub(super) fn zone(&mut self) -> Option<Zone> {
        let known = self.attempt(Cursor::offset).map(Zone::Offset).or_else(|| self.attempt(Cursor::zone_name));
        known.or_else(|| (3..=5).contains(&self.take_while(u8::is_ascii_uppercase).len()).then_some(Zone::Unstated))
    }

    /// Reads `CET`, `GMT-03:00`, `UTC+8` or `Europe/Berlin`.
    fn zone_name(&mut self) -> Option<Zone> {
        self.0.first().filter(|first| first.is_ascii_uppercase())?;
        let start = self.0;
        let word = self.take_while(u8::is_ascii_alphabetic);
        match (word, self.0.first()) {
            (b"GMT" | b"UTC", Some(b'+' | b'-')) => self.attempt(Cursor::short_offset).map(Zone::Offset),
            (_, Some(b'/')) => {
                let rest = self.take_while(|byte| byte.is_ascii_alphanumeric() || b"/_+-".contains(byte));
                Zone::named(&start[..word.len() + rest.len()])
            }
            (_, Some(b'0'..=b'9' | b'_')) => None,
            _ => Zone::abbreviated(word),
        }
    }

    /// Reads an offset whose hours may have one digit, as in `+8` and `+5:30`.
    fn short_offset(&mut self) -> Option<i32> {
        self.attempt(Cursor::offset).or_else(|| {
            let sign = if self.one_of(b"+-")? == b'+' { 1 } else { -1 };
            let hours = self.number(1, 1)?;
            let minutes = self.attempt(|cursor| cursor.one_of(b":").and_then(|_| cursor.number(2, 2))).unwrap_or(0);
            self.is_at_word_end().then_some(sign * 60 * (hours * 60 + minutes) as i32)
        })
    }

    /// Reads an offset after a blank. There, a number of two digits is more likely the start of the message, unless
    /// nothing, a year or a bracket follows it, as in PostgreSQL's lines.
    fn separate_offset(&mut self) -> Option<i32> {
        let before = self.0.len();
        let seconds = self.offset().filter(|seconds| seconds % 900 == 0)?;
        let has_only_hours = before - self.0.len() == 3;
        (!has_only_hours
            || matches!(
                self.0,
                [] | [b']' | b'\t', ..]
                    | [b' ' | b':', b'[', ..]
                    | [b' ', b'2', b'0', _, _]
                    | [b' ', b'2', b'0', _, _, b' ', ..]
            ))
        .then_some(seconds)
    }

    fn take_while(&mut self, is_taken: impl Fn(&u8) -> bool) -> &'a [u8] {
        let (taken, rest) = self.0.split_at(self.0.iter().take_while(|byte| is_taken(byte)).count());
        self.0 = rest;
        taken
    }

    fn is_at_word_end(&self) -> bool {
        self.0.first().is_none_or(|next| !next.is_ascii_alphanumeric())
    }

    /// Reads a date and a time in one of the usual forms.
    #[inline]
    pub(super) fn civil(&mut self) -> Option<Civil> {
        self.attempt(Cursor::year_first).or_else(|| {
            self.attempt(|cursor| {
                cursor.weekday()?;
                cursor.one_of(b",");
                cursor.spaces()
            });
            self.attempt(Cursor::day_first).or_else(|| self.month_first())
        })
    }

    /// Reads `2026-03-01T10:00:00Z`, `2026/03/01 10:00:00` and their variants.
    #[inline]
    fn year_first(&mut self) -> Option<Civil> {
        let year = Some(self.number(4, 4)?);
        let separator = [self.one_of(b"-/.:")?];
        let month = self.number(1, 2)?;
        self.one_of(&separator)?;
        let day = self.number(1, 2)?;
        // MariaDB pads the hour with a blank.
        self.one_of(if separator == *b":" { b"- " } else { b"T _" })?;
        self.one_of(b" ");
        self.clock(Civil { year, month, day, ..Civil::default() })
    }

    /// Reads `01/Mar/2026:10:00:00 +0100`, `01-Mar-2026 10:00:00.123`, `01 Mar 2026 10:00:00 GMT` and
    /// `01.03.2026 10:00:00`. With other separators, two numbers could be a day and a month in either order.
    fn day_first(&mut self) -> Option<Civil> {
        let day = self.number(1, 2)?;
        let separator = [self.one_of(b"/- .")?];
        let month = if separator == *b"." { self.number(1, 2)? } else { self.month()? };
        self.one_of(&separator)?;
        let year = Some(self.number(4, 4)?);
        self.one_of(b": ")?;
        self.clock(Civil { year, month, day, ..Civil::default() })
    }

    /// Reads `Mar  1 10:00:00`, `Mar 01 10:00:00.123456 2026` and `Mar 01, 2026 10:00:00 AM`.
    fn month_first(&mut self) -> Option<Civil> {
        let month = self.month()?;
        self.spaces()?;
        let day = self.number(1, 2)?;
        self.one_of(b",");
        let year = |cursor: &mut Self| {
            cursor.spaces()?;
            let year = cursor.number(4, 5).filter(|year| (1970..2200).contains(year))?;
            matches!(cursor.0, [] | [b' ' | b']' | b':' | b',' | b'\t', ..]).then_some(year)
        };
        let early = self.attempt(year);
        self.spaces()?;
        let civil = self.clock(Civil { month, day, ..Civil::default() })?;
        Some(Civil { year: early.or_else(|| self.attempt(year)), ..civil })
    }

    /// Reads klog's `0301 10:00:00.123456`.
    pub(super) fn klog(&mut self) -> Option<Civil> {
        let month = self.number(2, 2)?;
        let day = self.number(2, 2)?;
        self.one_of(b" ")?;
        self.clock(Civil { month, day, ..Civil::default() })
    }

    /// Reads the time of day, and the zone if one follows.
    #[inline]
    fn clock(&mut self, mut civil: Civil) -> Option<Civil> {
        civil.hour = self.number(1, 2)?;
        self.one_of(b":")?;
        civil.minute = self.number(2, 2)?;
        self.one_of(b":")?;
        civil.second = self.number(2, 2)?;
        civil.nanosecond = self.fraction().or_else(|| self.attempt(Cursor::milliseconds_after_colon)).unwrap_or(0);
        if let Some(offset) = self.attempt(Cursor::offset) {
            return Some(Civil { zone: Zone::Offset(offset), ..civil });
        }
        let half = self.attempt(|cursor| {
            cursor.one_of(b" ")?;
            cursor.half_of_day(civil.hour).filter(|_| cursor.is_at_word_end())
        });
        let zone = self.attempt(|cursor| {
            cursor.one_of(b" ");
            if cursor.one_of(b"(").is_some() {
                return cursor.zone_name().filter(|_| cursor.one_of(b")").is_some());
            }
            cursor.attempt(Cursor::separate_offset).map(Zone::Offset).or_else(|| cursor.zone_name())
        });
        Some(Civil { hour: half.unwrap_or(civil.hour), zone: zone.unwrap_or_default(), ..civil })
    }

    fn milliseconds_after_colon(&mut self) -> Option<u32> {
        self.one_of(b":")?;
        self.number(3, 3).filter(|_| self.is_at_word_end()).map(|milliseconds| milliseconds * 1_000_000)
    }
}
