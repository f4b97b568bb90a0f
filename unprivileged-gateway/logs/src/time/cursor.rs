//! Reads the parts of a date and a time from the front of a text, and the usual forms that consist of them.

use super::Civil;

const MONTHS: [&str; 12] = [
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
const WEEKDAYS: [&str; 7] = ["Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday", "Sunday"];
/// Abbreviations with their offsets in half hours. Those with several meanings, such as CST and IST, are absent, so
/// the configured zone applies to them.
const ZONES: [(&str, i32); 32] = [
    ("UTC", 0),
    ("GMT", 0),
    ("WET", 0),
    ("WEST", 2),
    ("BST", 2),
    ("CET", 2),
    ("CEST", 4),
    ("EET", 4),
    ("EEST", 6),
    ("MSK", 6),
    ("WAT", 2),
    ("SAST", 4),
    ("EAT", 6),
    ("PKT", 10),
    ("WIB", 14),
    ("HKT", 16),
    ("AWST", 16),
    ("JST", 18),
    ("KST", 18),
    ("ACST", 19),
    ("ACDT", 21),
    ("AEST", 20),
    ("AEDT", 22),
    ("NZST", 24),
    ("NZDT", 26),
    ("EST", -10),
    ("EDT", -8),
    ("CDT", -10),
    ("MST", -14),
    ("MDT", -12),
    ("PST", -16),
    ("PDT", -14),
];

/// The text that is left. A method that returns `None` may have consumed a part of it; see [`Cursor::attempt`].
#[derive(Clone, Copy)]
pub(super) struct Cursor<'a>(pub(super) &'a [u8]);

impl Cursor<'_> {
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
        let begins =
            |text: &str| self.0.get(..text.len()).is_some_and(|found| found.eq_ignore_ascii_case(text.as_bytes()));
        let index = names.iter().position(|name| begins(&name[..3]))?;
        self.0 = &self.0[if begins(names[index]) { names[index].len() } else { 3 }..];
        Some(index as u32 + 1)
    }

    pub(super) fn month(&mut self) -> Option<u32> {
        self.name(&MONTHS)
    }

    pub(super) fn weekday(&mut self) -> Option<u32> {
        self.name(&WEEKDAYS)
    }

    /// Reads `AM` or `PM`, and returns the hour of the day.
    pub(super) fn half_of_day(&mut self, hour: u32) -> Option<u32> {
        let half = self.one_of(b"AaPp")?;
        self.one_of(b"Mm")?;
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
        self.0.first().is_none_or(|next| !next.is_ascii_alphanumeric()).then_some(sign * 60 * minutes as i32)
    }

    /// Reads a word in capitals, and returns its offset in seconds if it is the abbreviation of only one zone.
    pub(super) fn abbreviation(&mut self) -> Option<Option<i32>> {
        let (word, rest) = self.0.split_at(self.0.iter().take_while(|byte| byte.is_ascii_uppercase()).count());
        self.0 = rest;
        let known = ZONES.iter().find(|(name, _)| name.as_bytes() == word);
        (3..=5).contains(&word.len()).then(|| known.map(|(_, half_hours)| half_hours * 1800))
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
        let separator = [self.one_of(b"-/.")?];
        let month = self.number(2, 2)?;
        self.one_of(&separator)?;
        let day = self.number(2, 2)?;
        self.one_of(b"T _")?;
        self.clock(Civil { year, month, day, ..Civil::default() })
    }

    /// Reads `01/Mar/2026:10:00:00 +0100`, `01-Mar-2026 10:00:00.123` and `01 Mar 2026 10:00:00 GMT`.
    fn day_first(&mut self) -> Option<Civil> {
        let day = self.number(1, 2)?;
        let separator = [self.one_of(b"/- ")?];
        let month = self.month()?;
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
            matches!(cursor.0, [] | [b' ' | b']' | b':', ..]).then_some(year)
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
        civil.nanosecond = self.fraction().unwrap_or(0);
        civil.offset = self.attempt(Cursor::offset);
        if civil.offset.is_none() {
            let after_space = |cursor: &mut Self| cursor.one_of(b" ");
            let is_word_end = |cursor: &Self| cursor.0.first().is_none_or(|next| !next.is_ascii_alphanumeric());
            let half =
                self.attempt(|c| after_space(c).and_then(|_| c.half_of_day(civil.hour)).filter(|_| is_word_end(c)));
            civil.hour = half.unwrap_or(civil.hour);
            civil.offset = self.attempt(|cursor| {
                after_space(cursor)?;
                cursor.attempt(Cursor::offset).or_else(|| cursor.abbreviation()?)
            });
        }
        Some(civil)
    }
}
