//! The converters of times and durations.
//!
//! Limitations: a time lies between the years 1678 and 2261, and one without a zone is in UTC. `Now` is the time at
//! which the gateway has received the record.

use super::call::Arguments;
use super::{Function, INT, Kind, Parameter, Prepared, TEXT, converter, optional, required};
use crate::value::{TIME_OUT_OF_RANGE, zoned};
use crate::{Fault, Time, Type, Value};
use jiff::ZonedDateTime;
use jiff::tz::TimeZone;

const SECOND_NS: i64 = 1_000_000_000;
/// Go counts multiples of a duration from the year 1, which is this many seconds before 1970.
const YEAR_ONE_S: i128 = 62_135_596_800;
const FORMAT_BYTES_MAX: usize = 256;

const TIME: &[Parameter] = &[required("time", Kind::Of(Type::Time))];
const DURATION: &[Parameter] = &[required("duration", Kind::Of(Type::Duration))];

pub(super) const FUNCTIONS: &[Function] = &[
    converter("Day", TIME, Type::Int, |call| part(call, |time| time.day().into())),
    converter("Duration", &[required("duration", TEXT)], Type::Duration, |call| {
        crate::text_test::go_duration_ns(&call.str(0)?)
            .map(Value::Duration)
            .ok_or(Fault::Invalid("the string is not a duration such as 1m30s"))
    }),
    converter("FormatTime", &[required("time", Kind::Of(Type::Time)), required("format", TEXT)], Type::Text, |call| {
        call.new_text(format(call.time(0)?, &call.str(1)?)?)
    })
    .checked(|call| {
        let layout = String::from_utf8_lossy(call.literal_text(1).unwrap_or(b"%Y"));
        format(Time { unix_ns: 0, offset_s: 0 }, &layout)
            .map(drop)
            .map_err(|_| "the format is empty, or has an unknown directive")
    }),
    converter("Hour", TIME, Type::Int, |call| part(call, |time| time.hour().into())),
    converter("Hours", DURATION, Type::Double, |call| in_unit(call, 3_600 * SECOND_NS)),
    converter("Microseconds", DURATION, Type::Int, |call| Ok(Value::Int(call.duration(0)? / 1_000))),
    converter("Milliseconds", DURATION, Type::Int, |call| Ok(Value::Int(call.duration(0)? / 1_000_000))),
    converter("Minute", TIME, Type::Int, |call| part(call, |time| time.minute().into())),
    converter("Minutes", DURATION, Type::Double, |call| in_unit(call, 60 * SECOND_NS)),
    converter("Month", TIME, Type::Int, |call| part(call, |time| time.month().into())),
    converter("Nanosecond", TIME, Type::Int, |call| part(call, |time| time.subsec_nanosecond().into())),
    converter("Nanoseconds", DURATION, Type::Int, |call| call.duration(0).map(Value::Int)),
    converter("Now", &[], Type::Time, |call| call.now().map(Value::utc)),
    converter("Second", TIME, Type::Int, |call| part(call, |time| time.second().into())),
    converter("Seconds", DURATION, Type::Double, |call| in_unit(call, SECOND_NS)),
    converter(
        "Time",
        &[
            required("time", TEXT),
            required("format", Kind::Layout),
            optional("location", Kind::Zone),
            optional("locale", Kind::Choice(&["en", "en-US", "en-GB"])),
        ],
        Type::Time,
        parse_time,
    ),
    converter(
        "TruncateTime",
        &[required("time", Kind::Of(Type::Time)), required("duration", Kind::Of(Type::Duration))],
        Type::Time,
        truncate,
    ),
    converter("Unix", &[required("seconds", INT), optional("nanoseconds", INT)], Type::Time, |call| {
        let nanoseconds = if call.has(1) { call.int(1)? } else { 0 };
        call.int(0)?
            .checked_mul(SECOND_NS)
            .and_then(|ns| ns.checked_add(nanoseconds))
            .map(Value::utc)
            .ok_or(TIME_OUT_OF_RANGE)
    }),
    converter("UnixMicro", TIME, Type::Int, |call| unix(call, 1_000)),
    converter("UnixMilli", TIME, Type::Int, |call| unix(call, 1_000_000)),
    converter("UnixNano", TIME, Type::Int, |call| unix(call, 1)),
    converter("UnixSeconds", TIME, Type::Int, |call| unix(call, SECOND_NS)),
    converter("Weekday", TIME, Type::Int, |call| part(call, |time| time.weekday().to_sunday_zero_offset().into())),
    converter("Year", TIME, Type::Int, |call| part(call, |time| time.year().into())),
];

fn part<'a>(call: &Arguments<'_, 'a>, get: fn(&ZonedDateTime) -> i64) -> Result<Value<'a>, Fault> {
    Ok(Value::Int(get(&zoned(call.time(0)?)?)))
}

fn unix<'a>(call: &Arguments<'_, 'a>, unit_ns: i64) -> Result<Value<'a>, Fault> {
    Ok(Value::Int(call.time(0)?.unix_ns.div_euclid(unit_ns)))
}

fn in_unit<'a>(call: &Arguments<'_, 'a>, unit_ns: i64) -> Result<Value<'a>, Fault> {
    let ns = call.duration(0)?;
    Ok(Value::Double((ns / unit_ns) as f64 + (ns % unit_ns) as f64 / unit_ns as f64))
}

fn truncate<'a>(call: &Arguments<'_, 'a>) -> Result<Value<'a>, Fault> {
    let time = call.time(0)?;
    let since_year_one = i128::from(time.unix_ns) + YEAR_ONE_S * i128::from(SECOND_NS);
    let excess = since_year_one % i128::from(call.duration(1)?.max(1));
    Ok(Value::Time(Time { unix_ns: time.unix_ns.checked_sub(excess as i64).ok_or(TIME_OUT_OF_RANGE)?, ..time }))
}

fn parse_time<'a>(call: &Arguments<'_, 'a>) -> Result<Value<'a>, Fault> {
    const MISMATCH: Fault = Fault::Invalid("the string is not a time in this format");
    let Prepared::Layout(layout) = &*call.prepared(1)? else { return Err(MISMATCH) };
    let zone = match call.has(2).then(|| call.prepared(2)).transpose()?.as_deref() {
        Some(Prepared::Zone(zone)) => zone.clone(),
        _ => TimeZone::UTC,
    };
    let written = layout.read_whole(call.text(0)?).ok_or(MISMATCH)?;
    let now = if written.has_year() { 0 } else { call.now()? };
    let (unix_ns, offset_s) = written.exact(&zone, now as u64).ok_or(MISMATCH)?;
    Ok(Value::Time(Time { unix_ns, offset_s }))
}

/// The directives of the Collector that differ from those of `strftime`.
const DIRECTIVES: [(char, &str); 19] = [
    ('o', "%_m"),
    ('q', "%-m"),
    ('g', "%-d"),
    ('l', "%-I"),
    ('L', "%3f"),
    ('f', "%6f"),
    ('s', "%9f"),
    ('i', "%:::z"),
    ('j', "%:z"),
    ('k', "%::z"),
    ('w', "%z00"),
    ('D', "%m/%d/%Y"),
    ('x', "%m/%d/%Y"),
    ('X', "%T"),
    ('r', "%I:%M:%S %P"),
    ('c', "%a %b %d %T %Y"),
    ('h', "%b"),
    ('Z', "%z"),
    ('%', "%%"),
];

fn format(time: Time, layout: &str) -> Result<String, Fault> {
    const INVALID: Fault = Fault::Invalid("the format is invalid");
    if !(1..=FORMAT_BYTES_MAX).contains(&layout.len()) {
        return Err(INVALID);
    }
    let mut translated = String::new();
    let mut characters = layout.chars();
    while let Some(character) = characters.next() {
        if character != '%' {
            translated.push(character);
            continue;
        }
        let letter = characters.next().ok_or(INVALID)?;
        match DIRECTIVES.iter().find(|(known, _)| *known == letter) {
            Some(('Z', _)) if time.offset_s == 0 => translated += "UTC",
            Some((_, directive)) => translated += directive,
            None if "YymbBdeaAHIpPMSzFTRnt".contains(letter) => translated.extend(['%', letter]),
            None => return Err(INVALID),
        }
    }
    jiff::fmt::strtime::format(&translated, &zoned(time)?).map_err(|_| INVALID)
}
