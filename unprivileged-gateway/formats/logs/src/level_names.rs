//! The names and numbers that loggers have for levels. [`crate::level`] finds them in records, and exports these items.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Loki's names of the levels. Stored records refer to them by index, so the order is fixed.
pub const LEVELS: [&str; 7] = ["trace", "debug", "info", "warn", "error", "fatal", "critical"];

pub(crate) const NAMES: [(&str, &[&str]); 7] = [
    ("info", &["info", "information", "informational", "inf", "notice"]),
    ("warn", &["warn", "warning", "wrn"]),
    ("error", &["error", "err", "erro", "severe"]),
    ("debug", &["debug", "dbg", "debu"]),
    ("trace", &["trace", "trc", "trac", "verbose", "vrb"]),
    ("fatal", &["fatal", "panic", "ftl", "fata", "pani"]),
    ("critical", &["critical", "crit", "emerg", "emergency", "alert"]),
];
/// These names are ordinary words too, so they are levels only in a field and where their logger writes them.
const AMBIGUOUS_NAMES: [(&str, &[&str]); 5] = [
    ("info", &["log", "config", "note", "noti"]),
    ("error", &["fail", "eror"]),
    ("debug", &["dbug", "fine"]),
    ("trace", &["trce", "finer", "finest", "silly"]),
    ("critical", &["dpanic"]),
];
/// A record has this in place of a level if the word in its text must not be taken for one.
pub const NO_LEVEL: &str = "";

/// Returns Loki's canonical name for a word that always means a level, ignoring case.
pub fn named(name: &[u8]) -> Option<&'static str> {
    look_up(&NAMES, name)
}

/// Returns whether a text begins with the first two letters of a name. This is much faster than a lookup.
#[inline]
pub(crate) fn may_begin_with_name(text: &[u8]) -> bool {
    const SECOND_LETTERS: [u32; 32] = with_second_letters(with_second_letters([0; 32], &NAMES), &AMBIGUOUS_NAMES);
    matches!(text, [first, second, ..] if SECOND_LETTERS[usize::from(first % 32)] >> (second % 32) & 1 == 1)
}

/// For the first letter of each name, sets the bit of its second letter. Modulo 32, both cases of a letter are equal.
const fn with_second_letters(mut bits: [u32; 32], mut table: &[(&str, &[&str])]) -> [u32; 32] {
    while let [(_, names), levels @ ..] = table {
        let mut names = *names;
        while let [name, rest @ ..] = names {
            bits[name.as_bytes()[0] as usize % 32] |= 1 << (name.as_bytes()[1] % 32);
            names = rest;
        }
        table = levels;
    }
    bits
}

#[inline]
fn look_up(table: &[(&'static str, &[&str])], name: &[u8]) -> Option<&'static str> {
    let is = |known: &&str| name.eq_ignore_ascii_case(known.as_bytes());
    table.iter().find(|(_, names)| names.iter().any(is)).map(|(level, _)| *level)
}

/// Returns Loki's canonical name for the value of a field that holds a level: a name, a letter or a number.
#[inline]
pub fn of_value(value: &[u8]) -> Option<&'static str> {
    match value {
        b"info" | b"INFO" => return Some("info"),
        b"debug" | b"DEBUG" => return Some("debug"),
        b"warn" | b"WARN" => return Some("warn"),
        b"error" | b"ERROR" => return Some("error"),
        _ => {}
    }
    // PostgreSQL, Apache, MongoDB and Go's slog add a number to some names.
    let (name, number) = value.split_at(value.iter().take_while(|byte| byte.is_ascii_alphabetic()).count());
    match name {
        _ if !number.iter().all(|byte| byte.is_ascii_digit() || b"+-".contains(byte)) => None,
        [] => of_number(number, None),
        [letter] => {
            let index = b"TDIWEFC".iter().position(|known| known.eq_ignore_ascii_case(letter))?;
            Some(LEVELS[index])
        }
        _ => named(name).or_else(|| look_up(&AMBIGUOUS_NAMES, name)),
    }
}

/// A way of numbering levels.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub enum Scale {
    Opentelemetry,
    Syslog,
    Python,
    Pino,
    Monolog,
    Logback,
    Slog,
    Dotnet,
    Google,
}

/// Returns the level of a number. Without a scale, only numbers that one scale usually has are read.
pub(crate) fn of_number(text: &[u8], scale: Option<Scale>) -> Option<&'static str> {
    let number: i32 = str::from_utf8(text).ok()?.parse().ok()?;
    let usual = || match number {
        // Many programs use 0, 1 and 2 for their verbosity.
        3..=7 => Some(Scale::Syslog),
        9 | 13 | 17 | 21 => Some(Scale::Opentelemetry),
        10..=60 if number % 10 == 0 => Some(Scale::Pino),
        100.. => Some(Scale::Monolog),
        _ => None,
    };
    let [trace, debug, info, warn, error, fatal, critical] = LEVELS;
    // For each level, these are the lowest number that has it, and then the end of the scale.
    let (steps, end): (&[(i32, &str)], i32) = match scale.or_else(usual)? {
        Scale::Opentelemetry => (&[(1, trace), (5, debug), (9, info), (13, warn), (17, error), (21, fatal)], 24),
        Scale::Syslog => (&[(0, fatal), (2, critical), (3, error), (4, warn), (5, info), (7, debug)], 7),
        Scale::Python => (&[(1, trace), (10, debug), (20, info), (30, warn), (40, error), (50, critical)], 50),
        Scale::Pino => (&[(10, trace), (20, debug), (30, info), (40, warn), (50, error), (60, fatal)], 60),
        Scale::Dotnet => (&[(0, trace), (1, debug), (2, info), (3, warn), (4, error), (5, critical)], 5),
        Scale::Slog => (&[(-8, trace), (-4, debug), (0, info), (4, warn), (8, error), (12, fatal)], 12),
        Scale::Logback => (
            &[(5000, trace), (10_000, debug), (20_000, info), (30_000, warn), (40_000, error), (50_000, fatal)],
            50_000,
        ),
        Scale::Monolog | Scale::Google if number % 50 != 0 => return None,
        Scale::Monolog => (&[(100, debug), (200, info), (300, warn), (400, error), (500, critical)], 600),
        Scale::Google => (&[(100, debug), (200, info), (400, warn), (500, error), (600, critical)], 800),
    };
    steps.iter().rfind(|(lowest, _)| (*lowest..=end).contains(&number)).map(|(_, level)| *level)
}

/// Returns the position of a level in [`LEVELS`], whose names begin with different letters.
#[inline]
pub fn index(level: &str) -> usize {
    LEVELS.iter().position(|known| known.as_bytes().first() == level.as_bytes().first()).unwrap_or(2)
}

/// Returns the lowest of the level's four OTLP severity numbers.
pub fn severity_number(level: &str) -> u64 {
    match level {
        "trace" => 1,
        "debug" => 5,
        "warn" => 13,
        "error" => 17,
        "fatal" | "critical" => 21,
        _ => 9,
    }
}
