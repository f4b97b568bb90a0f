//! Reads a time by a layout: a name, a strftime layout or a Go layout.
//!
//! Both kinds of layout are translated to one list of items. As in Go, a fraction may follow the seconds although the
//! layout has none. Text after the last item is ignored, so a layout can also read the start of a line. A
//! layout may lack the year, or the whole date.

use super::cursor::{Cursor, MONTHS, WEEKDAYS};
use super::{Civil, Written, in_field, unix, zones};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Layout(Kind);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Kind {
    Usual,
    /// A number since 1970, in a unit of this many nanoseconds.
    Unix(u64),
    Items(Vec<Item>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Item {
    Literal(u8),
    Year,
    ShortYear,
    Month,
    MonthName,
    Day,
    Weekday,
    Hour,
    HalfOfDay,
    Minute,
    Second,
    /// The digits of a fraction, whose separator is a literal.
    FractionDigits,
    /// A fraction with its separator, which may be absent.
    Fraction,
    Zone,
}

use Item::{
    Day, Fraction, FractionDigits, HalfOfDay, Hour, Literal, Minute, Month, MonthName, Second, ShortYear, Weekday,
    Year, Zone,
};

/// The first entry that matches is used, so longer ones come first.
const GO: [(&str, &[Item]); 26] = [
    ("January", &[MonthName]),
    ("Jan", &[MonthName]),
    ("Monday", &[Weekday]),
    ("Mon", &[Weekday]),
    ("MST", &[Zone]),
    ("Z07:00", &[Zone]),
    ("Z0700", &[Zone]),
    ("Z07", &[Zone]),
    ("-07:00", &[Zone]),
    ("-0700", &[Zone]),
    ("-07", &[Zone]),
    ("2006", &[Year]),
    ("06", &[ShortYear]),
    ("01", &[Month]),
    ("02", &[Day]),
    ("_2", &[Day]),
    ("15", &[Hour]),
    ("03", &[Hour]),
    ("04", &[Minute]),
    ("05", &[Second]),
    ("PM", &[HalfOfDay]),
    ("pm", &[HalfOfDay]),
    ("1", &[Month]),
    ("2", &[Day]),
    ("3", &[Hour]),
    ("4", &[Minute]),
];

/// The letters of the directives. `L`, `g`, `q`, `l`, `o` and `j` are the OpenTelemetry Collector's.
const STRFTIME: [(&str, &[Item]); 17] = [
    ("Y", &[Year]),
    ("y", &[ShortYear]),
    ("moq", &[Month]),
    ("bBh", &[MonthName]),
    ("deg", &[Day]),
    ("aA", &[Weekday]),
    ("HIkl", &[Hour]),
    ("pP", &[HalfOfDay]),
    ("M", &[Minute]),
    ("S", &[Second]),
    ("fLN", &[FractionDigits]),
    ("zZj", &[Zone]),
    ("F", &[Year, Literal(b'-'), Month, Literal(b'-'), Day]),
    ("D", &[Month, Literal(b'/'), Day, Literal(b'/'), ShortYear]),
    ("TX", &[Hour, Literal(b':'), Minute, Literal(b':'), Second]),
    ("R", &[Hour, Literal(b':'), Minute]),
    ("%", &[Literal(b'%')]),
];

impl Layout {
    /// Compiles a layout. The error is phrased to follow the layout, as in `has ...`.
    pub(crate) fn new(text: &str) -> Result<Layout, String> {
        let items = match text.to_ascii_lowercase().as_str() {
            "auto" | "rfc3339" | "rfc3339nano" => return Ok(Layout(Kind::Usual)),
            "unix" | "%s" | "%s.%f" | "%s.%l" | "%s.%n" | "%s.%3f" | "%s%.f" if !text.contains('S') => {
                return Ok(Layout(Kind::Unix(1_000_000_000)));
            }
            "unix_ms" => return Ok(Layout(Kind::Unix(1_000_000))),
            "unix_us" => return Ok(Layout(Kind::Unix(1_000))),
            "unix_ns" => return Ok(Layout(Kind::Unix(1))),
            _ if text.contains('%') => strftime(text.as_bytes())?,
            _ => go(text.as_bytes()),
        };
        let is_time_of_day =
            !items.iter().any(|item| item.is_of_date()) && items.contains(&Hour) && items.contains(&Minute);
        if !has_date(&items) && !is_time_of_day {
            return Err("has no month or no day".to_owned());
        }
        Ok(Layout(Kind::Items(items)))
    }

    /// Whether a part of the date occurs twice. That is the case if an arbitrary date is given as a Go layout.
    pub(crate) fn repeats_date(&self) -> bool {
        let Kind::Items(items) = &self.0 else { return false };
        [Day, Month].iter().any(|part| items.iter().filter(|item| *item == part).count() > 1)
    }

    /// Whether a text in this layout can begin with this byte.
    pub(crate) fn can_begin(&self, byte: u8) -> bool {
        let is_initial = |name: &&str| name.as_bytes()[0] == byte.to_ascii_uppercase();
        match &self.0 {
            Kind::Items(items) if items.starts_with(&[MonthName]) => MONTHS.iter().any(is_initial),
            Kind::Items(items) if items.starts_with(&[Weekday]) => WEEKDAYS.iter().any(is_initial),
            _ => byte.is_ascii_digit(),
        }
    }

    /// Reads the time at the start of a text whose format is only assumed, and returns the rest of the text.
    pub(crate) fn split<'a>(&self, text: &'a [u8]) -> Option<(Written, &'a [u8])> {
        let Kind::Items(items) = &self.0 else {
            let len = text.iter().take_while(|byte| byte.is_ascii_digit() || b".e+".contains(byte)).count();
            return Some((unix(&text[..len], None)?, &text[len..]));
        };
        let mut cursor = Cursor(text);
        let civil = read_items(items, &mut cursor)?;
        let is_order_assumed = items.starts_with(&[ShortYear, Literal(b'/')]);
        Some((Written::Civil(Civil { is_order_assumed, ..civil }), cursor.0))
    }

    /// Compiles a layout of OTTL. Its `%s` is a fraction, and its `%D` has a year of four digits.
    pub fn of_collector(text: &str) -> Result<Layout, String> {
        if !text.contains('%') {
            return Err("has no directive such as %Y".to_owned());
        }
        let expansions = [
            ("%s", "%f"),
            ("%D", "%m/%d/%Y"),
            ("%x", "%m/%d/%Y"),
            ("%c", "%a %b %d %T %Y"),
            ("%r", "%T %p"),
            ("%i", "%z"),
            ("%k", "%z"),
            ("%w", "%z"),
            ("%n", "\n"),
            ("%t", "\t"),
        ];
        let expanded = expansions.into_iter().fold(text.to_owned(), |text, (short, long)| text.replace(short, long));
        let layout = Layout::new(&expanded)?;
        if matches!(&layout.0, Kind::Items(items) if has_date(items)) {
            Ok(layout)
        } else {
            Err("has no month or no day".to_owned())
        }
    }

    /// Reads a text that holds nothing but the time.
    pub fn read_whole(&self, text: &[u8]) -> Option<Civil> {
        let Kind::Items(items) = &self.0 else { return None };
        let mut cursor = Cursor(text);
        read_items(items, &mut cursor).filter(|_| cursor.0.is_empty())
    }

    pub(crate) fn read(&self, text: &[u8]) -> Option<Written> {
        match &self.0 {
            Kind::Usual => in_field(text),
            Kind::Unix(unit_ns) => unix(text.split(u8::is_ascii_whitespace).next()?, Some(*unit_ns)),
            Kind::Items(items) => read_items(items, &mut Cursor(text)).map(Written::Civil),
        }
    }
}

impl Item {
    fn is_of_date(self) -> bool {
        matches!(self, Year | ShortYear | Month | MonthName | Day)
    }
}

fn has_date(items: &[Item]) -> bool {
    items.contains(&Day) && (items.contains(&Month) || items.contains(&MonthName))
}

fn go(mut rest: &[u8]) -> Vec<Item> {
    let mut items = Vec::new();
    while let Some(&first) = rest.first() {
        let zeros = rest[1..].iter().take_while(|byte| b"09".contains(byte)).count();
        let is_fraction = b".,".contains(&first) && zeros > 0 && !rest.get(1 + zeros).is_some_and(u8::is_ascii_digit);
        let (len, found): (usize, &[Item]) = match GO.iter().find(|(text, _)| rest.starts_with(text.as_bytes())) {
            _ if is_fraction => (1 + zeros, &[Fraction]),
            // Go has no such fraction, but it is what people write for one after a colon.
            _ if first == b':' && zeros >= 3 && items.last() == Some(&Second) => {
                (1 + zeros, &[Literal(b':'), FractionDigits])
            }
            // This is an underscore and a year, not a day.
            _ if rest.starts_with(b"_2006") => (1, &[Literal(b'_')]),
            Some((text, found)) => (text.len(), found),
            None if first == b'5' => (1, &[Second]),
            None => (1, &[Literal(first)]),
        };
        items.extend_from_slice(found);
        rest = &rest[len..];
    }
    items
}

fn strftime(mut rest: &[u8]) -> Result<Vec<Item>, String> {
    let mut items = Vec::new();
    while let Some((&first, after)) = rest.split_first() {
        rest = after;
        if first != b'%' {
            items.push(Literal(first));
            continue;
        }
        // Padding and widths do not matter for reading.
        let (flags, after) = rest.split_at(rest.iter().take_while(|byte| b"-_:.0369".contains(byte)).count());
        let Some((letter, after)) = after.split_first() else { return Err("ends within a directive".to_owned()) };
        match STRFTIME.iter().find(|(letters, _)| letters.as_bytes().contains(letter)) {
            Some((_, [FractionDigits])) if flags.contains(&b'.') => items.push(Fraction),
            Some((_, found)) => items.extend_from_slice(found),
            None => return Err(format!("has the unsupported directive `%{}`", letter.escape_ascii())),
        }
        rest = after;
    }
    Ok(items)
}

fn read_items(items: &[Item], cursor: &mut Cursor<'_>) -> Option<Civil> {
    let mut civil = Civil { is_dateless: true, ..Civil::default() };
    for (index, item) in items.iter().enumerate() {
        if matches!(item, Day | Hour | Month) {
            cursor.spaces();
        }
        match *item {
            // Several spaces count as one.
            Literal(b' ') if index > 0 && items[index - 1] == *item => {}
            Literal(b' ') => cursor.spaces()?,
            Literal(b'Z') if index + 1 == items.len() && civil.zone == zones::Zone::Unstated => {
                civil.zone = cursor.one_of(b"Z").map(|_| zones::Zone::UtcByDefault)?;
            }
            Literal(byte) => _ = cursor.one_of(&[byte])?,
            Year => civil.year = Some(cursor.number(4, 4)?),
            ShortYear => {
                let year = cursor.number(2, 2)?;
                civil.year = Some(year + if year < 69 { 2000 } else { 1900 });
            }
            Month => civil.month = cursor.number(1, 2)?,
            MonthName => civil.month = cursor.month()?,
            Day => {
                civil.day = cursor.number(1, 2)?;
                civil.is_dateless = false;
            }
            Weekday => _ = cursor.weekday()?,
            Hour => civil.hour = cursor.number(1, 2)?,
            HalfOfDay => civil.hour = cursor.half_of_day(civil.hour)?,
            Minute => civil.minute = cursor.number(1, 2)?,
            Second => {
                civil.second = cursor.number(1, 2)?;
                if !matches!(items.get(index + 1), Some(Literal(b'.' | b','))) {
                    civil.nanosecond = cursor.fraction().unwrap_or(0);
                }
            }
            FractionDigits => civil.nanosecond = cursor.fraction_digits()?,
            Fraction => civil.nanosecond = cursor.fraction().unwrap_or(civil.nanosecond),
            Zone => {
                let zone = cursor.zone()?;
                if !matches!(civil.zone, zones::Zone::Offset(_)) {
                    civil.zone = zone;
                }
            }
        }
    }
    Some(civil)
}
