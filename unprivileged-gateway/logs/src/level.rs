//! Finds the level of a log record in its text, and names the levels of common loggers.
//!
//! In a JSON object the level is a field of the outermost object. In other text the first match in the first line is
//! used: klog's letter, a logfmt key, or a level name as a separate word. Quoted text, nested objects, URLs and values
//! of other keys are skipped. Limitation: the word ERROR near the start of a message is mistaken for a level.

use crate::json::{self, DOCKER_START, Value};
use aho_corasick::packed::Searcher;
use memchr::{memchr, memmem};
use std::sync::LazyLock;

/// The number of bytes that are searched at the start of a text that is not JSON.
const SCAN_BYTES: usize = 512;
/// A bare word is a level only within these bytes or words of the line. Later words belong to the message. Words in
/// brackets are not counted.
const WORD_WITHIN_BYTES: usize = 96;
const WORD_WITHIN_WORDS: usize = 6;

/// Loki's names of the levels. Stored records refer to them by index, so the order is fixed.
pub const LEVELS: [&str; 7] = ["trace", "debug", "info", "warn", "error", "fatal", "critical"];

/// Keys are compared in lower case without punctuation, so `log.level`, `@level` and `SeverityText` match.
const KEYS: [&[u8]; 8] =
    [b"level", b"lvl", b"severity", b"loglevel", b"levelname", b"severitytext", b"detectedlevel", b"l"];

const NAMES: [(&str, &[&str]); 7] = [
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
    ("info", &["log", "config"]),
    ("error", &["fail", "eror"]),
    ("debug", &["dbug", "fine"]),
    ("trace", &["trce", "finer", "finest", "silly"]),
    ("critical", &["dpanic"]),
];
/// The kinds of PostgreSQL's lines that have no level. They may hold any SQL.
const WITHOUT_LEVEL: [&[u8]; 5] = [b"STATEMENT", b"DETAIL", b"HINT", b"CONTEXT", b"QUERY"];
/// A record with one of these texts holds a stack trace.
const TRACE_SIGNS: [&str; 6] = ["\n\tat ", "\n    at ", "\n   at ", "\n  File \"", "\n\tfrom ", "\ngoroutine "];

/// Returns Loki's canonical name for the level of a record, if it has one. Never panics.
pub fn detect(text: &[u8]) -> Option<&'static str> {
    if text.starts_with(b"{")
        && let Ok(level) = in_json(text)
    {
        return level;
    }
    let head = &text[..text.len().min(SCAN_BYTES)];
    let Some(end) = memchr(b'\n', head) else { return in_line(head) };
    // `java.util.logging` writes the level at the start of the second line.
    let second = || of_value(&head[end + 1..][..memchr(b':', &head[end + 1..]).filter(|len| *len > 2)?]);
    let has_trace = || TRACE_SIGNS.iter().any(|sign| memmem::find(text, sign.as_bytes()).is_some());
    let is_panic = text.starts_with(b"thread '") && memmem::find(&head[..end], b" panicked at ").is_some();
    in_line(&head[..end]).or_else(second).or_else(|| (is_panic || has_trace()).then_some("error"))
}

fn in_json(text: &[u8]) -> Result<Option<&'static str>, json::NotAnObject> {
    let level = |key: &[u8], value: Value<'_>| is_key(key).then(|| of_value(&value.text()))?;
    json::find(text, |key, value| match key {
        // Docker's files wrap the line in an object.
        b"log" if text.starts_with(DOCKER_START) => {
            let inner = value.text();
            let inner = inner.trim_ascii_end();
            if inner.starts_with(DOCKER_START) { None } else { detect(inner) }
        }
        // Elastic's schema has the level in an object.
        b"log" => json::find(&value.text(), level).ok()?,
        // MongoDB writes a letter.
        b"s" if text.starts_with(br#"{"t":{"$date""#) => of_value(&value.text()),
        _ => level(key, value),
    })
}

fn in_line(line: &[u8]) -> Option<&'static str> {
    let line = crate::ansi::strip(line);
    match &*line {
        // .NET's console begins with four letters.
        [a @ b'a'..=b'z', b, c, d, b':', b' ', ..] if b"fdt".contains(a) && *b != b'i' => of_value(&[*a, *b, *c, *d]),
        line if line.starts_with(b"fatal error: ") => Some("fatal"),
        line => klog(line),
    }
    .or_else(|| may_name_level(&line).then(|| scan(&line))?)
}

/// Whether three letters of any level occur. This lets most lines without a level skip the scan.
fn may_name_level(line: &[u8]) -> bool {
    const IN_CAPITALS: &[&str] = &["LOG", "FIN"];
    // A searcher tells eight patterns apart. With many more, it stops at so many other letters that two are faster.
    const IN_ANY_CASE: [&[&str]; 2] = [
        &["err", "inf", "not", "war", "wrn", "deb", "dbg", "fat", "erb"],
        &["tra", "pan", "cri", "eme", "ale", "sev", "ftl", "vrb", "trc"],
    ];
    // There is no searcher on a CPU without vector instructions.
    static SEARCHERS: LazyLock<[Option<Searcher>; 3]> =
        LazyLock::new(|| [IN_ANY_CASE[0], IN_ANY_CASE[1], IN_CAPITALS].map(Searcher::new));
    let mut buffer = [0; SCAN_BYTES];
    let ([Some(first), Some(second), Some(capitals)], Some(lower)) = (&*SEARCHERS, buffer.get_mut(..line.len())) else {
        return true;
    };
    for (lower, byte) in lower.iter_mut().zip(line) {
        *lower = byte | 0x20;
    }
    first.find(&lower).or_else(|| second.find(&lower)).or_else(|| capitals.find(line)).is_some()
}

/// Returns Loki's canonical name for a word that always means a level, ignoring case.
pub fn named(name: &[u8]) -> Option<&'static str> {
    look_up(&NAMES, name)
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
        [] => numbered(str::from_utf8(number).ok()?.parse().ok()?),
        [letter] => {
            let index = b"TDIWEFC".iter().position(|known| known.eq_ignore_ascii_case(letter))?;
            Some(LEVELS[index])
        }
        _ => named(name).or_else(|| look_up(&AMBIGUOUS_NAMES, name)),
    }
}

/// Syslog counts down from 7, pino and bunyan count in tens, and Monolog counts in hundreds.
fn numbered(number: u16) -> Option<&'static str> {
    match number {
        10..20 => Some("trace"),
        7 | 20..30 | 100 => Some("debug"),
        5 | 6 | 30..40 | 200 | 250 => Some("info"),
        4 | 40..50 | 300 => Some("warn"),
        3 | 50..60 | 400 => Some("error"),
        60 => Some("fatal"),
        500 | 550 | 600 => Some("critical"),
        // Many programs use 0, 1 and 2 for their verbosity.
        _ => None,
    }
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

fn scan(line: &[u8]) -> Option<&'static str> {
    let mut at = 0;
    let mut depth = 0_u32;
    let mut brackets = 0_u32;
    let mut words = 0;
    while let Some(&byte) = line.get(at) {
        let before = at.checked_sub(1).map(|at| line[at]);
        let mut end = at + 1;
        let mut found = None;
        match byte {
            // Elastic's schema has the level in an object `log`.
            b'{' => depth += u32::from(!line[..at].ends_with(br#""log":"#)),
            b'}' => depth = if depth > 1 || line.get(end) != Some(&b',') { depth.saturating_sub(1) } else { depth },
            b'[' => brackets += 1,
            b']' => brackets = brackets.saturating_sub(1),
            b' ' | b'\t' => words += usize::from(brackets == 0 && before != Some(byte)),
            b'"' | b'\'' if byte == b'"' || depth > 0 || before == Some(b'=') => {
                let text = &line[end..end + quoted_len(&line[end..], byte)];
                end = (end + text.len() + 1).min(line.len());
                let is_column = depth == 0 && matches!(before, None | Some(b',' | b';' | b'\t')) && is_capital(text);
                found = if is_column { named(text) } else { keyed(text, &line[end..]).filter(|_| depth <= 1) };
            }
            _ if byte.is_ascii_alphabetic() => {
                end += line[end..].iter().take_while(|b| b.is_ascii_alphanumeric() || matches!(b, b'_' | b'.')).count();
                let token = &line[at..end];
                let rest = &line[end..];
                if depth <= 1 && matches!(before, None | Some(b' ' | b'\t' | b',' | b'|' | b'[' | b'{')) {
                    found = keyed(token, rest);
                }
                if rest.starts_with(b":  ") && WITHOUT_LEVEL.contains(&token) {
                    return None;
                }
                if depth == 0 && (end <= WORD_WITHIN_BYTES || words <= WORD_WITHIN_WORDS && is_capital(token)) {
                    found = found.or_else(|| word(before, token, rest));
                }
            }
            _ => {}
        }
        if found.is_some() {
            return found;
        }
        at = end;
    }
    None
}

/// Returns the length of the text before its closing quote.
fn quoted_len(text: &[u8], quote: u8) -> usize {
    let mut at = 0;
    while text.get(at).is_some_and(|byte| *byte != quote) {
        at += if text[at] == b'\\' { 2 } else { 1 };
    }
    at.min(text.len())
}

/// Returns the level at the start of `rest`, if `key` is a level key.
fn keyed(key: &[u8], rest: &[u8]) -> Option<&'static str> {
    let [b':' | b'=', value @ ..] = rest.trim_ascii_start() else { return None };
    let value = &value[value.iter().take_while(|b| matches!(b, b' ' | b'"' | b'\'')).count()..];
    let name = &value[..value.iter().take_while(|b| b.is_ascii_alphabetic()).count()];
    (name.len() > 1 && is_key(key)).then(|| of_value(name))?
}

#[inline]
fn is_key(key: &[u8]) -> bool {
    // Most keys of an object end here.
    if !key.iter().find(|byte| byte.is_ascii_alphanumeric()).is_some_and(|first| b"lsd".contains(&(first | 0x20))) {
        return false;
    }
    let letters = || key.iter().filter(|b| b.is_ascii_alphanumeric()).map(u8::to_ascii_lowercase);
    // `LOG_LEVEL=debug` is an environment variable.
    let is_variable = || key.contains(&b'_') && !key.iter().any(u8::is_ascii_lowercase);
    key == b"level" || KEYS.iter().any(|known| letters().eq(known.iter().copied())) && !is_variable()
}

/// Parses the level of a klog header such as `I0102 15:04:05.000000`.
fn klog(line: &[u8]) -> Option<&'static str> {
    let (&letter, rest) = line.split_first()?;
    let (digits, rest) = rest.split_at_checked(4)?;
    if !digits.iter().all(u8::is_ascii_digit) || rest.first() != Some(&b' ') {
        return None;
    }
    match letter {
        b'I' => Some("info"),
        b'W' => Some("warn"),
        b'E' => Some("error"),
        b'F' => Some("fatal"),
        _ => None,
    }
}

/// Parses a level in upper case, or in lower case between brackets or before a colon.
fn word(before: Option<u8>, token: &[u8], rest: &[u8]) -> Option<&'static str> {
    let after = rest.first().copied();
    if matches!(before, Some(b'/' | b'=' | b'?' | b'&' | b'_')) || after == Some(b'=') {
        return None;
    }
    // Monolog writes `channel.ERROR:`.
    let last = token.rsplit(|b| *b == b'.').find(|part| !part.is_empty())?;
    let is_postgresql = rest.starts_with(b":  ") && token[0].is_ascii_uppercase() && token.len() > 2;
    let is_java = matches!(token, b"FINE" | b"FINER" | b"FINEST") && (after == Some(b':') || rest.starts_with(b" ["));
    match (before, after) {
        _ if is_java || is_postgresql && !token.iter().any(u8::is_ascii_lowercase) => of_value(token),
        _ if is_capital(last) => named(last),
        (Some(b'[' | b'<' | b'('), Some(b']' | b'>' | b')' | b' ' | b':')) | (None, Some(b':')) => named(token),
        // Apache writes `[module:error]` and `[module:trace3]`.
        (Some(b':'), Some(b']')) => {
            named(&token[..token.len() - usize::from(token.last().is_some_and(u8::is_ascii_digit))])
        }
        _ => None,
    }
}

fn is_capital(word: &[u8]) -> bool {
    word.iter().all(u8::is_ascii_uppercase)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn levels_are_found_where_programs_write_them() {
        let table: &[(&str, Option<&str>)] = &[
            (r#"192.0.2.7 - - "GET /log?level=error HTTP/1.1" 200"#, None),
            ("GET /ERROR/log?a=1&level=error", None),
            (r#"msg="search for \"x\" level=error ERROR" level=info"#, Some("info")),
            (r#"{"filter":{"level":"error"},"level":"info"}"#, Some("info")),
            (r#"{"msg":"ERROR","log":{"level":"warn"}}"#, Some("warn")),
            (r#"{"levelname": "ERROR"}"#, Some("error")),
            ("DEBUG=false LOG_LEVEL=debug battery_level=critical", None),
            ("INFO set level=debug", Some("info")),
            ("[2026-01-01] app.ERROR: x", Some("error")),
            (r#""2026-01-01","WARN","x""#, Some("warn")),
            ("\x1b[31mERROR\x1b[0m x", Some("error")),
            (r#"{"ts":1,"level":"warn","msg":"x"}"#, Some("warn")),
            (r#"{"severity" : "ERROR","message":"level"}"#, Some("error")),
            (r#"{"log":"{\"lvl\":\"dbg\"}"}"#, Some("debug")),
            ("ts=2026-01-01 level=info msg=\"error happened\"", Some("info")),
            ("level=nonsense ERROR x", Some("error")),
            ("I0102 15:04:05.000000       1 main.go:1] hello", Some("info")),
            ("E0102 15:04:05.000000       1 main.go:1] hello", Some("error")),
            ("2026-01-01 10:00:00 WARN  [main] c.e.App - x", Some("warn")),
            ("2026/01/01 10:00:00 [error] 7#7: *1 open() failed", Some("error")),
            ("<critical> x", Some("critical")),
            ("error: no such file", Some("error")),
            ("panic: runtime error", Some("fatal")),
            (r#"{"level":50,"time":1772359200000,"msg":"pino"}"#, Some("error")),
            (r#"{"level":30,"msg":"pino"}"#, Some("info")),
            (r#"{"level":2,"msg":"verbosity"}"#, None),
            (&format!(r#"{{"message":"{}","level":"error"}}"#, "long ".repeat(200)), Some("error")),
            (&format!("2026-03-01 10:00:00.123 [exec-1] [trace={0} span={0}] ERROR x", "a".repeat(32)), Some("error")),
            (&format!("{} ERROR is only a word here", "many words ".repeat(10)), None),
            ("01-Mar-2026 10:00:00.123 SEVERE [main] a listener failed", Some("error")),
            ("01-Mar-2026 10:00:00.123 FINE [main] a listener started", Some("debug")),
            ("Mar 01, 2026 10:00:00 AM shop.Orders take\nWARNING: late", Some("warn")),
            ("fail: Shop.Orders[13]", Some("error")),
            ("dbug: Shop.Orders[13]", Some("debug")),
            ("trce: Shop.Orders[13]", Some("trace")),
            ("FAIL example.org/shop 0.1s, and all is FINE again", None),
            ("[10:00:00 FTL] the host has ended", Some("fatal")),
            ("2026-03-01 10:00:00.123 +01:00 [Verbose] a detail", Some("trace")),
            ("[Sun Mar 01 10:00:00.123456 2026] [php:error] [pid 12] a script failed", Some("error")),
            ("[Sun Mar 01 10:00:00.123456 2026] [ssl:trace3] [pid 12] x", Some("trace")),
            (r#"{"t":{"$date":"2026-03-01T10:00:00.123+00:00"},"s":"E","c":"STORAGE"}"#, Some("error")),
            (r#"{"s":"E"}"#, None),
            ("ERRO[0001] no connection", Some("error")),
            ("2026-03-01 10:00:00.123 UTC [77] LOG:  statement: DELETE FROM a WHERE severity='debug'", Some("info")),
            ("2026-03-01 10:00:00.123 UTC [77] STATEMENT:  DELETE FROM a WHERE severity='debug'", None),
            ("2026-03-01 10:00:00.123 UTC [77] DEBUG2:  checkpoint", Some("debug")),
            ("Traceback (most recent call last):\n  File \"a.py\", line 1\nKeyError: 1", Some("error")),
            ("a list:\n  ERROR codes", None),
            ("an error in prose", None),
            ("MY_ERROR_CODE is 7", None),
            ("TERRORS", None),
            ("levels of water: high", None),
            ("127.0.0.1 - - \"GET / HTTP/1.1\" 200", None),
            ("", None),
            ("I", None),
            ("level", None),
        ];
        for (line, expected) in table {
            assert_eq!(detect(line.as_bytes()), *expected, "{line}");
        }
    }

    #[test]
    fn every_name_is_found_at_every_offset() {
        for (level, name) in NAMES.iter().flat_map(|(level, names)| names.iter().map(move |name| (*level, name))) {
            for (before, after) in (0..80).flat_map(|before| [(before, 0), (before, 50)]) {
                let line = format!("{:before$}{}{:after$}", "", name.to_uppercase(), "");
                assert_eq!(detect(line.as_bytes()), Some(level), "{line:?}");
            }
        }
    }

    proptest! {
        #[test]
        fn arbitrary_lines_never_panic(line in prop::collection::vec(any::<u8>(), 0..700)) {
            let _ = detect(&line);
        }

        #[test]
        fn near_miss_keys_never_panic(line in "[ls]?(level|lvl|severity)?[\":= \\\\]{0,4}[a-z]{0,6}") {
            let _ = detect(line.as_bytes());
        }
    }
}
