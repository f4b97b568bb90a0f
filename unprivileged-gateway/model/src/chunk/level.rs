//! Finds the level of a log line in its first bytes.
//!
//! The first match is used: klog's letter, a logfmt key, a field of the outermost JSON object, or a level name as a
//! separate word. Quoted text, nested objects, URLs and values of other keys are skipped. Limitation: the word ERROR
//! near the start of a message is mistaken for a level.

/// The number of bytes that are searched at the start of a line.
const SCAN_BYTES: usize = 512;
/// A bare word is a level only this early in the line. Later words belong to the message.
const WORD_WITHIN_BYTES: usize = 96;

/// Keys are compared in lower case without punctuation, so `log.level`, `@level` and `SeverityText` match.
const KEYS: [&[u8]; 8] =
    [b"level", b"lvl", b"severity", b"loglevel", b"levelname", b"severitytext", b"detectedlevel", b"l"];

const NAMES: [(&str, &[&str]); 7] = [
    ("info", &["info", "information", "inf", "notice"]),
    ("warn", &["warn", "warning", "wrn"]),
    ("error", &["error", "err"]),
    ("debug", &["debug", "dbg"]),
    ("trace", &["trace", "trc"]),
    ("fatal", &["fatal", "panic"]),
    ("critical", &["critical", "crit", "emerg", "alert"]),
];

/// Returns Loki's canonical name for the line's level, if it has one. Never panics.
pub fn detect(line: &[u8]) -> Option<&'static str> {
    let line = crate::ansi::strip(line.get(..SCAN_BYTES).unwrap_or(line));
    // Docker's files wrap the line in an object.
    if let Some(inner) = line.strip_prefix(br#"{"log":""#) {
        let inner = &inner[..quoted_len(inner, b'"')];
        return detect(&inner.iter().copied().filter(|byte| *byte != b'\\').collect::<Vec<u8>>());
    }
    klog(&line).or_else(|| may_name_level(&line).then(|| scan(&line))?)
}

/// Whether the first three letters of any level occur. This lets most lines without a level skip the scan. A block is
/// checked without branches, so the compiler vectorises it.
fn may_name_level(line: &[u8]) -> bool {
    const STARTS: [&[u8; 3]; 14] = [
        b"inf", b"not", b"war", b"wrn", b"err", b"deb", b"dbg", b"tra", b"trc", b"fat", b"pan", b"cri", b"eme", b"ale",
    ];
    const BLOCK: usize = 32;
    let has_start = |block: &[u8; BLOCK + 2]| {
        let mut found = false;
        for i in 0..BLOCK {
            let (a, b, c) = (block[i] | 0x20, block[i + 1] | 0x20, block[i + 2] | 0x20);
            found |= STARTS.iter().fold(false, |is, start| is | (a == start[0]) & (b == start[1]) & (c == start[2]));
        }
        found
    };
    let Some(last) = line.last_chunk() else { return true };
    line.array_windows().step_by(BLOCK).any(has_start) || has_start(last)
}

/// Returns Loki's canonical name for a level name, ignoring case.
pub fn named(name: &[u8]) -> Option<&'static str> {
    let is = |known: &&str| name.eq_ignore_ascii_case(known.as_bytes());
    NAMES.iter().find(|(_, names)| names.iter().any(is)).map(|(level, _)| *level)
}

fn scan(line: &[u8]) -> Option<&'static str> {
    let (mut at, mut depth) = (0, 0_u32);
    while let Some(&byte) = line.get(at) {
        let (before, mut end) = (at.checked_sub(1).map(|at| line[at]), at + 1);
        let mut found = None;
        match byte {
            // Elastic's schema has the level in an object `log`.
            b'{' => depth += u32::from(!line[..at].ends_with(br#""log":"#)),
            b'}' => depth = if depth > 1 || line.get(end) != Some(&b',') { depth.saturating_sub(1) } else { depth },
            b'"' | b'\'' if byte == b'"' || depth > 0 || before == Some(b'=') => {
                let text = &line[end..end + quoted_len(&line[end..], byte)];
                end = (end + text.len() + 1).min(line.len());
                let is_column = depth == 0 && matches!(before, None | Some(b',' | b';' | b'\t')) && is_capital(text);
                found = if is_column { named(text) } else { keyed(text, &line[end..]).filter(|_| depth <= 1) };
            }
            _ if byte.is_ascii_alphabetic() => {
                end += line[end..].iter().take_while(|b| b.is_ascii_alphanumeric() || matches!(b, b'_' | b'.')).count();
                let (token, rest) = (&line[at..end], &line[end..]);
                if depth <= 1 && matches!(before, None | Some(b' ' | b'\t' | b',' | b'|' | b'[' | b'{')) {
                    found = keyed(token, rest);
                }
                if depth == 0 && end <= WORD_WITHIN_BYTES {
                    found = found.or_else(|| word(before, token, rest.first().copied()));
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
    let level = named(&value[..value.iter().take_while(|b| b.is_ascii_alphabetic()).count()])?;
    let letters = || key.iter().filter(|b| b.is_ascii_alphanumeric()).map(u8::to_ascii_lowercase);
    // `LOG_LEVEL=debug` is an environment variable.
    let is_variable = key.contains(&b'_') && !key.iter().any(u8::is_ascii_lowercase);
    (!is_variable && KEYS.iter().any(|known| letters().eq(known.iter().copied()))).then_some(level)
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
fn word(before: Option<u8>, token: &[u8], after: Option<u8>) -> Option<&'static str> {
    if matches!(before, Some(b'/' | b'=' | b'?' | b'&' | b'_')) || after == Some(b'=') {
        return None;
    }
    // Monolog writes `channel.ERROR:`.
    let last = token.rsplit(|b| *b == b'.').find(|part| !part.is_empty())?;
    match (before, after) {
        _ if is_capital(last) => named(last),
        (Some(b'[' | b'<' | b'('), Some(b']' | b'>' | b')' | b' ' | b':')) | (None, Some(b':')) => named(token),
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
        let table = [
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
            assert_eq!(detect(line.as_bytes()), expected, "{line}");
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
