//! Guesses the level of a line that has no known format: the first level key, or a level's name as a separate word.
//!
//! Quoted text, nested objects, URLs and values of other keys are skipped. A name counts only before the sentence of
//! the message has begun. Limitation: in `shop DEBUG mode is on`, the second word is taken for a level.

use super::{Sign, keys};
use crate::level_names::{may_begin_with_name, named, of_value};

/// A bare word is a level only within these bytes or words of the line. Later words belong to the message. Words in
/// brackets are not counted.
const WORD_WITHIN_BYTES: usize = 96;
const WORD_WITHIN_WORDS: usize = 6;
/// The length of the longest name of a level.
const NAME_BYTES_MAX: usize = "informational".len();
/// The kinds of PostgreSQL's lines that have no level. They may hold any SQL.
const WITHOUT_LEVEL: [&[u8]; 5] = [b"STATEMENT", b"DETAIL", b"HINT", b"CONTEXT", b"QUERY"];

/// The bytes that are compared at once.
type Block = [u8; 8];

#[inline]
pub(super) fn guess(line: &[u8]) -> Option<(&'static str, Sign)> {
    may_name_level(line).then(|| scan(line))?
}

/// Whether a level's name stands where [`scan`] could accept it: at the start, in capitals, or after a bracket or a
/// key. This lets most lines without a level skip the scan.
fn may_name_level(line: &[u8]) -> bool {
    let follows = |at: usize| match line[at] {
        b'[' | b'<' | b'(' => starts_with_level(&line[at + 1..]),
        b':' | b'=' => starts_with_level(value(&line[at + 1..])),
        b'A'..=b'Z' => at > 0 && !line[at - 1].is_ascii_uppercase() && starts_with_level(&line[at..]),
        _ => false,
    };
    // The last block overlaps the one before it, and covers the bytes that fill no block.
    let Some(last) = line.last_chunk() else { return starts_with_level(line) || (0..line.len()).any(follows) };
    let in_block = |start: usize, block: &Block| {
        let mut marks = marks(block);
        while marks != 0 {
            if follows(start + marks.trailing_zeros() as usize / 8) {
                return true;
            }
            marks &= marks - 1;
        }
        false
    };
    let mut blocks = line.as_chunks().0.iter().enumerate();
    starts_with_level(line)
        || blocks.any(|(index, block)| in_block(index * block.len(), block))
        || in_block(line.len() - last.len(), last)
}

/// Returns the top bit of each byte that is a capital or a mark which a name may follow. It is also set for
/// `;`, `>`, `?`, `@` and some bytes outside of ASCII.
#[inline]
fn marks(block: &Block) -> u64 {
    let each = |byte: u8| u64::from_le_bytes([byte; 8]);
    let bytes = u64::from_le_bytes(*block) & each(0x7f);
    // Adding to a number of seven bits sets the top bit if the sum reaches 128, and never carries into the next byte.
    let from = |first: u8| bytes + each(0x80 - first);
    let within = |first: u8, last: u8| from(first) & !from(last + 1);
    (within(b':', b'[') | within(b'(', b'(')) & each(0x80)
}

#[inline]
fn starts_with_level(text: &[u8]) -> bool {
    may_begin_with_name(text) && of_value(letters(&text[..text.len().min(NAME_BYTES_MAX + 1)])).is_some()
}

/// Returns the letters at the start of a text.
fn letters(text: &[u8]) -> &[u8] {
    &text[..text.iter().take_while(|byte| byte.is_ascii_alphabetic()).count()]
}

/// Skips the spaces and quotes before the value of a key.
fn value(text: &[u8]) -> &[u8] {
    &text[text.iter().take_while(|byte| matches!(byte, b' ' | b'"' | b'\'')).count()..]
}

fn scan(line: &[u8]) -> Option<(&'static str, Sign)> {
    let mut prose = Prose::default();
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
                found = if is_column {
                    named(text).map(|level| (level, Sign::Word))
                } else {
                    keyed(text, &line[end..]).filter(|_| depth <= 1)
                };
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
                let is_near = end <= WORD_WITHIN_BYTES || words <= WORD_WITHIN_WORDS && is_capital(token);
                if depth == 0 && is_near && !prose.has_begun(before, rest) {
                    found = found.or_else(|| Some((word(before, token, rest)?, Sign::Word)));
                    if brackets == 0 {
                        prose.add(before, token, rest);
                    }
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
fn keyed(key: &[u8], rest: &[u8]) -> Option<(&'static str, Sign)> {
    let [b':' | b'=', after @ ..] = rest.trim_ascii_start() else { return None };
    let value = value(after);
    let name = letters(value);
    keys::position(key).filter(|_| name.len() > 1 && !value[name.len()..].starts_with(b": "))?;
    Some((of_value(name)?, Sign::Key))
}

/// Counts the ordinary words of a line, to tell where its header ends.
#[derive(Clone, Copy, Default)]
struct Prose {
    words: usize,
    /// Whether the last word begins as a sentence does.
    is_capitalised: bool,
}

impl Prose {
    /// Adds a word that stands outside of brackets. `rest` follows it.
    fn add(&mut self, before: Option<u8>, word: &[u8], rest: &[u8]) {
        let is_separate =
            matches!(before, None | Some(b' ' | b'\t')) && matches!(rest, [b' ', next, ..] if !next.is_ascii_digit());
        let is_ordinary = is_separate && word.len() > 1 && word[1..].iter().all(u8::is_ascii_lowercase);
        // A weekday and a month are followed by a number.
        let is_of_date =
            || word.len() == 3 && rest.iter().take(7).any(u8::is_ascii_digit) && word[0].is_ascii_uppercase();
        if is_ordinary && !is_of_date() {
            *self = Prose { words: self.words + 1, is_capitalised: word[0].is_ascii_uppercase() };
        }
    }

    /// Whether a level's name would be a part of the message here. Before a level stand at most the name of a program,
    /// and before one in brackets also that of a host.
    fn has_begun(self, before: Option<u8>, rest: &[u8]) -> bool {
        let is_in_sentence = before == Some(b' ') && matches!(rest, [] | [b' ', b'a'..=b'z', ..]);
        let is_marked = matches!(before, Some(b'[' | b'<' | b'|'));
        self.words > 1 + usize::from(is_marked) || self.is_capitalised && is_in_sentence
    }
}

/// Parses a level in upper case, or in lower case between brackets or before a colon.
fn word(before: Option<u8>, token: &[u8], rest: &[u8]) -> Option<&'static str> {
    let after = rest.first().copied();
    let is_request = token == b"TRACE" && rest.starts_with(b" /");
    if matches!(before, Some(b'/' | b'=' | b'?' | b'&' | b'_' | b'\'' | b'`')) || after == Some(b'=') || is_request {
        return None;
    }
    // Monolog writes `channel.ERROR:`.
    let last = token.rsplit(|b| *b == b'.').find(|part| !part.is_empty())?;
    let is_postgresql = rest.starts_with(b":  ") && token[0].is_ascii_uppercase() && letters(token).len() > 2;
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

    const PARTS: &str = concat!(
        "((ERROR|warn|INFORMATIONAL|trace3|level|FINE|LOG|DEBUG1|E12|Shop|order|of|17|a{40})",
        r#"(| |  |: |:|:  |=|,|\.|"|'|\[|\] |<|>|\(|\)|\{|\})){0,14}"#
    );

    #[test]
    fn a_level_is_found_after_each_mark_at_every_offset() {
        for form in ["[warn] x", "<warn> x", "(warn) x", "level=warn", "level:warn", "WARN"] {
            for offset in 1..=3 * size_of::<Block>() {
                let line = format!("{} {form}", "7".repeat(offset));
                assert_eq!(guess(line.as_bytes()).map(|(level, _)| level), Some("warn"), "{line}");
            }
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(4000))]
        #[test]
        #[ignore = "slow"]
        fn a_line_that_skips_the_scan_has_no_level(line in PARTS) {
            prop_assert_eq!(guess(line.as_bytes()), scan(line.as_bytes()));
        }
    }
}
