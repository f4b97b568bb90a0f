//! Parses a line in the CRI log format: `<time> <stream> <tag> <content>`.
//!
//! [`crate::chunk::split`] joins partial records.
//!
//! The rules are those of Alloy's `stage.cri`: the time can be any word, the tag is optional, and a line in another
//! format is a plain line. Limitation: a plain line of the form `x stdout y` is mistaken for a record.

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Stream {
    Stdout,
    Stderr,
}

impl Stream {
    pub const fn name(self) -> &'static str {
        match self {
            Stream::Stdout => "stdout",
            Stream::Stderr => "stderr",
        }
    }

    pub fn named(name: &[u8]) -> Option<Stream> {
        [Stream::Stdout, Stream::Stderr].into_iter().find(|stream| stream.name().as_bytes() == name)
    }
}

/// One line of the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Record<'a> {
    /// The time in Unix nanoseconds, or `None` if the first word is not a timestamp.
    pub at: Option<u64>,
    pub stream: Stream,
    /// More of the same line follows in the next record of this stream.
    pub partial: bool,
    pub content: &'a [u8],
}

/// Parses a line without its line feed. Returns `None` if it is not a CRI record. Never panics.
#[inline]
pub fn parse(line: &[u8]) -> Option<Record<'_>> {
    // Nearly every record has a time of this length and a plain tag.
    if let Some((time, rest)) = line.split_first_chunk::<30>()
        && let [b' ', b's', b't', b'd', a, b, c, b' ', tag @ (b'F' | b'P'), b' ', content @ ..] = rest
        && let stream @ (b"out" | b"err") = &[*a, *b, *c]
        && let Some(at) = time_ns(time)
    {
        let stream = if stream == b"out" { Stream::Stdout } else { Stream::Stderr };
        return Some(Record { at: Some(at), stream, partial: *tag == b'P', content });
    }
    parse_any(line)
}

fn parse_any(line: &[u8]) -> Option<Record<'_>> {
    let (time, rest) = word(line)?;
    let (stream, rest) = match rest {
        b"stdout" => (Stream::Stdout, &b""[..]),
        b"stderr" => (Stream::Stderr, &b""[..]),
        _ => {
            let (stream, rest) = word(rest)?;
            let stream = match stream {
                b"stdout" => Stream::Stdout,
                b"stderr" => Stream::Stderr,
                _ => return None,
            };
            (stream, rest)
        }
    };
    let (tag, content) = word(rest).unwrap_or((rest, b""));
    // Tags may be chained with colons; the first one shows whether the line continues.
    let (partial, content) = match tag.split(|&b| b == b':').next() {
        Some(b"P") => (true, content),
        Some(b"F") => (false, content),
        _ => (false, rest),
    };
    Some(Record { at: time_ns(time), stream, partial, content })
}

/// Splits at the first space. Returns `None` if there is no space or nothing precedes it.
fn word(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let at = bytes.iter().position(|&b| b == b' ').filter(|&at| at > 0)?;
    Some((bytes.get(..at)?, bytes.get(at + 1..)?))
}

const DAY_S: i64 = 86_400;

/// Parses an RFC 3339 timestamp from 1970 onwards, with up to nine fractional digits, into Unix nanoseconds.
pub fn time_ns(text: &[u8]) -> Option<u64> {
    let (head, mut rest) = text.split_first_chunk::<19>()?;
    let (b'-', b'-', b'T' | b't', b':', b':') = (head[4], head[7], head[10], head[13], head[16]) else { return None };
    let mut is_valid = true;
    let [century, year, month, day, hour, minute, second] = [0, 2, 5, 8, 11, 14, 17].map(|at| {
        let tens = head[at].wrapping_sub(b'0');
        let ones = head[at + 1].wrapping_sub(b'0');
        is_valid &= (tens < 10) & (ones < 10);
        i64::from(tens) * 10 + i64::from(ones)
    });
    let year = is_valid.then_some(century * 100 + year)?;
    // A leap second is written as 60.
    if !(1..=12).contains(&month) || !(1..=31).contains(&day) || hour > 23 || minute > 59 || second > 60 {
        return None;
    }
    let mut nanoseconds = 0;
    if let Some(fraction) = rest.strip_prefix(b".") {
        let mut digits = 0;
        while let Some(digit @ b'0'..=b'9') = fraction.get(digits).filter(|_| digits < 9) {
            nanoseconds = nanoseconds * 10 + u64::from(digit - b'0');
            digits += 1;
        }
        nanoseconds *= 10_u64.pow(9 - digits as u32);
        rest = fraction.get(digits..).filter(|_| digits > 0)?;
    }
    let zone = match rest {
        b"Z" | b"z" => 0,
        &[sign @ (b'+' | b'-'), a, b, b':', c, d] if [a, b, c, d].iter().all(u8::is_ascii_digit) => {
            let two = |tens: u8, ones: u8| i64::from(tens - b'0') * 10 + i64::from(ones - b'0');
            let seconds = two(a, b) * 3600 + two(c, d) * 60;
            if sign == b'+' { seconds } else { -seconds }
        }
        _ => return None,
    };
    let seconds = days(year, month, day) * DAY_S + hour * 3600 + minute * 60 + second - zone;
    u64::try_from(seconds).ok()?.checked_mul(1_000_000_000)?.checked_add(nanoseconds)
}

/// Formats Unix nanoseconds as RFC 3339 in UTC, with as many fractional digits as needed.
pub fn time_text(at: u64) -> impl std::fmt::Display {
    // Every u64 is within the range of a timestamp.
    jiff::Timestamp::from_nanosecond(at.into()).unwrap_or_default()
}

/// Returns the days since 1970-01-01. Years are taken to begin in March, so that a leap day is the last day of a year.
#[inline]
pub(crate) fn days(year: i64, month: i64, day: i64) -> i64 {
    let year = if month <= 2 { year - 1 } else { year };
    let era = year.div_euclid(400);
    let of_era = year.rem_euclid(400);
    let of_year = (153 * ((month + 9) % 12) + 2) / 5 + day - 1;
    era * 146_097 + of_era * 365 + of_era / 4 - of_era / 100 + of_year - 719_468
}

/// Whether the last record of either stream in some lines is partial.
pub fn ends_in_piece(lines: &[u8]) -> bool {
    // Few logs have any partial record, and this search is much faster than parsing.
    if memchr::memmem::find(lines, b" P ").is_none() {
        return false;
    }
    let mut records = lines.rsplit(|byte| *byte == b'\n').filter_map(parse);
    let Some(last) = records.next() else { return false };
    last.partial || records.find(|record| record.stream != last.stream).is_some_and(|record| record.partial)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn records_are_read_as_the_runtime_writes_them() {
        let line = b"2016-10-06T00:17:09.669794202Z stdout P log content 1";
        let at = Some(1_475_713_029_669_794_202);
        assert_eq!(parse(line), Some(Record { at, stream: Stream::Stdout, partial: true, content: b"log content 1" }));
        let table: [(&[u8], bool, &[u8]); 7] = [
            (b"2016-10-06T00:17:09.669794202Z stderr F ", false, b""),
            (b"2016-10-06T00:17:09.669794202Z stderr F", false, b""),
            (b"2016-10-06T00:17:09.669794202Z stderr", false, b""),
            (b"2016-10-06T00:17:09.669794202Z stderr P:x  two blanks", true, b" two blanks"),
            (b"2016-10-06T00:17:09.669794202Z stderr F:x y", false, b"y"),
            (b"2016-10-06T00:17:09.669794202Z stderr no tag at all", false, b"no tag at all"),
            (b"2016-10-06T00:17:09.669794202Z stderr F \xff\0 \r", false, b"\xff\0 \r"),
        ];
        for (line, partial, content) in table {
            assert_eq!(parse(line), Some(Record { at, stream: Stream::Stderr, partial, content }), "{line:?}");
        }
    }

    #[test]
    fn malformed_record_is_a_plain_line() {
        for line in [&b""[..], b" ", b"x", b"x y z", b"2016-10-06T00:17:09Z stdin F x", b" stdout F x", b"{\"a\": 1}"] {
            assert_eq!(parse(line), None, "{line:?}");
        }
        assert_eq!(parse(b"yesterday stdout F x").map(|r| r.at), Some(None), "the word need not be a time");
    }

    #[test]
    fn times_are_read_to_the_nanosecond_in_any_zone() {
        let table: [(&str, Option<u64>); 14] = [
            ("1970-01-01T00:00:00Z", Some(0)),
            ("1970-01-01T00:00:00.000000001Z", Some(1)),
            ("2024-02-29T12:00:00.5Z", Some(1_709_208_000_500_000_000)),
            ("2024-02-29T14:30:00.5+02:30", Some(1_709_208_000_500_000_000)),
            ("2024-02-29T04:00:00.500-08:00", Some(1_709_208_000_500_000_000)),
            ("2100-03-01T00:00:00Z", Some(4_107_542_400_000_000_000)),
            ("1969-12-31T23:59:59Z", None),
            ("9999-12-31T23:59:59Z", None),
            ("2024-13-01T00:00:00Z", None),
            ("2024-02-29T12:00:00", None),
            ("2024-02-29T12:00:00.Z", None),
            ("2024-02-29T12:00:00.1234567890Z", None),
            ("2024-02-29 12:00:00Z", None),
            ("2024-02-29T12:00:00+2:00", None),
        ];
        for (text, expected) in table {
            assert_eq!(time_ns(text.as_bytes()), expected, "{text}");
        }
    }

    proptest! {
            #![proptest_config(ProptestConfig::with_cases(4096))]

            #[test]
            fn reading_anything_never_panics(bytes in prop::collection::vec(any::<u8>(), 0..80)) {
                let _ = (parse(&bytes), time_ns(&bytes));
            }

            #[test]
            #[ignore = "slow"]
            fn malformed_records_never_panic(line in "[0-9TZ:.+-]{0,40} ?(stdout|stderr|x)? ?[PF:]{0,3} ?.{0,10}") {
                let _ = (parse(line.as_bytes()), time_ns(line.as_bytes()));
            }

            #[test]
            fn records_round_trip(
                seconds in 0_u64..4_000_000_000, nanoseconds in 0_u64..1_000_000_000,
                partial in any::<bool>(), content in prop::collection::vec(any::<u8>(), 0..40),
            ) {
                let day = seconds / 86_400;
    let of_day = seconds % 86_400;
                // The reference counts forward day by day.
                let mut year = 1970;
    let mut month = 1;
    let mut left = day;
                let length = |year: u64, month: u64| match month {
                    2 if year.is_multiple_of(4) && (!year.is_multiple_of(100) || year.is_multiple_of(400)) => 29,
                    2 => 28,
                    4 | 6 | 9 | 11 => 30,
                    _ => 31,
                };
                while left >= length(year, month) {
                    left -= length(year, month);
                    (year, month) = if month == 12 { (year + 1, 1) } else { (year, month + 1) };
                }
                let time = format!(
                    "{year:04}-{month:02}-{:02}T{:02}:{:02}:{:02}.{nanoseconds:09}Z",
                    left + 1, of_day / 3600, of_day / 60 % 60, of_day % 60
                );
                let mut line = format!("{time} stdout {} ", if partial { "P" } else { "F" }).into_bytes();
                line.extend_from_slice(&content);
                let at = Some(seconds * 1_000_000_000 + nanoseconds);
                prop_assert_eq!(parse(&line), Some(Record { at, stream: Stream::Stdout, partial, content: &content }));
            }
        }
}
