//! The patterns with which [`super::table`] describes the start of a line.
//!
//! | pattern | matches |
//! |---|---|
//! | blanks | at least as many blanks |
//! | `{time}`, `{time:LAYOUT}` | a time in one of the usual forms, or in this layout |
//! | `{level}` | one of the format's `levels`, or else the name of a level in any case of letters |
//! | `{LEVEL}` | the name of a level in capitals |
//! | `{gap}` | blanks, brackets and other punctuation |
//! | `{NAME:number}` | digits |
//! | `{NAME}` | a word, up to the next character of the pattern |
//! | `{NAME:text}` | any text up to the next character of the pattern, and brackets in pairs |
//! | `{message}` | the rest |
//!
//! Other characters match themselves. No part is matched a second time, so a pattern takes time linear in the line.

use crate::level_names::{NO_LEVEL, named, of_value};
use crate::time::layout::Layout;
use crate::time::{self, Written};

/// Pairs of a format's own name for a level, and the level.
pub(super) type LevelNames = &'static [(&'static str, &'static str)];

const GAP: &[u8] = b" \t-|[]<(:,";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Token {
    Byte(u8),
    Blanks(usize),
    Gap,
    Time(Option<Layout>),
    Level { in_capitals: bool },
    OwnLevel(LevelNames),
    Number,
    Word { until: u8 },
    Text { until: u8 },
}

/// The time and the level that the tokens so far have read.
#[derive(Clone, Copy, Default)]
pub(super) struct Found {
    pub(super) time: Option<Written>,
    pub(super) level: Option<&'static str>,
}

/// Returns the tokens of a pattern, each with the name of its field or an empty one, or `None` if it is invalid.
pub(super) fn compile(pattern: &'static str, levels: LevelNames) -> Option<Vec<(Token, &'static str)>> {
    let mut rest = pattern.strip_suffix("{message}")?;
    let mut tokens = Vec::new();
    while let Some(first) = rest.bytes().next() {
        if first != b'{' {
            let len = if first == b' ' { rest.len() - rest.trim_start_matches(' ').len() } else { 1 };
            tokens.push((if first == b' ' { Token::Blanks(len) } else { Token::Byte(first) }, ""));
            rest = rest.get(len..)?;
            continue;
        }
        let (field, after) = rest[1..].split_once('}')?;
        let until = after.bytes().next().unwrap_or(b' ');
        tokens.push(match field.split_once(':').unwrap_or((field, "")) {
            ("gap", "") => (Token::Gap, ""),
            ("time", "") => (Token::Time(None), "time"),
            ("time", layout) => (Token::Time(Some(Layout::new(layout).ok()?)), "time"),
            ("level", "") if !levels.is_empty() => (Token::OwnLevel(levels), "level"),
            (name @ ("level" | "LEVEL"), "") => (Token::Level { in_capitals: name == "LEVEL" }, "level"),
            (name, "") => (Token::Word { until }, name),
            (name, "text") => (Token::Text { until }, name),
            (name, "number") => (Token::Number, name),
            _ => return None,
        });
        rest = after;
    }
    Some(tokens)
}

impl Token {
    /// Whether a match can begin with this byte. It lets most tokens be skipped.
    pub(super) fn can_begin(&self, byte: u8) -> bool {
        match self {
            Token::Byte(own) => *own == byte,
            Token::Blanks(_) => byte == b' ',
            Token::Gap => GAP.contains(&byte),
            Token::Time(None) => byte.is_ascii_digit() || b"JFMASONDTW".contains(&byte),
            Token::Time(Some(layout)) => layout.can_begin(byte),
            Token::Level { in_capitals } => b"IWEDTFCNSVPA".contains(&if *in_capitals { byte } else { byte & !0x20 }),
            Token::OwnLevel(names) => names.iter().any(|(name, _)| name.as_bytes().first() == Some(&byte)),
            Token::Number => byte.is_ascii_digit(),
            Token::Word { .. } | Token::Text { .. } => true,
        }
    }

    /// Matches the start of a text, and returns the rest.
    #[inline]
    pub(super) fn step<'a>(&self, text: &'a [u8], found: &mut Found) -> Option<&'a [u8]> {
        let len = match *self {
            Token::Byte(byte) => usize::from(text.first() == Some(&byte)),
            Token::Blanks(min) => Some(run(text, |byte| byte == b' ')).filter(|len| *len >= min)?,
            Token::Gap => run(text, |byte| GAP.contains(&byte)),
            Token::Number => run(text, |byte| byte.is_ascii_digit()),
            Token::Word { until } => run(text, |byte| byte != until && byte > b' '),
            Token::Text { until } => text_len(text, until)?,
            Token::Time(ref layout) => {
                let (time, rest) = layout.as_ref().map_or_else(|| time::split_leading(text), |it| it.split(text))?;
                found.time = Some(time);
                return Some(rest);
            }
            Token::Level { in_capitals } => {
                let (level, len) = level_name(text, in_capitals)?;
                found.level = Some(level);
                len
            }
            Token::OwnLevel(names) => {
                let (name, level) = names.iter().find(|(name, _)| text.starts_with(name.as_bytes()))?;
                found.level = Some(named(level.as_bytes()).unwrap_or(NO_LEVEL));
                name.len()
            }
        };
        text.get(len..).filter(|_| len > 0)
    }
}

#[inline]
fn run(text: &[u8], is_in: impl Fn(u8) -> bool) -> usize {
    text.iter().take_while(|byte| is_in(**byte)).count()
}

/// Returns the level of a line that begins with a time and a level in capitals. Most lines do, and every format that
/// fits such a line gives it that level, so a caller that needs no more can skip the search.
#[inline]
pub(crate) fn level_after_time(line: &[u8]) -> Option<&'static str> {
    line.first().filter(|first| first.is_ascii_digit())?;
    let (_, rest) = time::split_leading(line)?;
    let gap = Some(run(rest, |byte| GAP.contains(&byte))).filter(|len| *len > 0)?;
    level_name(&rest[gap..], true).map(|(level, _)| level)
}

fn text_len(text: &[u8], until: u8) -> Option<usize> {
    let mut depth = 0_u32;
    text.iter().position(|byte| {
        let is_end = *byte == until && depth == 0;
        depth = (depth + u32::from(*byte == b'[')).saturating_sub(u32::from(*byte == b']'));
        is_end
    })
}

/// Returns the level whose name is the first word of a text, and the length of that word.
fn level_name(text: &[u8], in_capitals: bool) -> Option<(&'static str, usize)> {
    let (word, rest) = text.split_at(text.iter().take_while(|byte| byte.is_ascii_alphabetic()).count());
    let is_capital = word.iter().all(u8::is_ascii_uppercase);
    if word.len() < 3 || in_capitals && !is_capital {
        return None;
    }
    let level = match word {
        b"INFO" | b"info" | b"WARN" | b"ERROR" | b"DEBUG" | b"FINE" | b"FINER" | b"FINEST" | b"DPANIC" | b"dpanic" => {
            of_value(word)?
        }
        _ => named(word)?,
    };
    match rest {
        // Apache has `trace1` to `trace8`, and OpenSSH has `debug1` to `debug3`.
        [b'1'..=b'8', b']' | b':', ..] => Some((level, word.len() + 1)),
        [b'0'..=b'9' | b'_' | b'=' | b'\'' | 0x80.., ..] | [b'.' | b'-', b'a'..=b'z', ..] => None,
        [b' ', next @ ..] if !is_capital && begins_sentence(word, next) => None,
        [b' ', b'/', ..] if word == b"TRACE" => None,
        _ => Some((level, word.len())),
    }
}

/// Whether a level's name in small letters is rather the first word of the message, or the name of a logger. `rest`
/// follows it after one blank. The lowest levels are doubted more, because rules drop them.
fn begins_sentence(word: &[u8], rest: &[u8]) -> bool {
    let next = rest.split(|byte| *byte == b' ').next().unwrap_or_default();
    let is_doubted =
        matches!(word[0] | 0x20, b'a' | b'n' | b't' | b'd' | b'v') || word.eq_ignore_ascii_case(b"emergency");
    let is_level_next = next.iter().all(u8::is_ascii_uppercase) && named(next).is_some();
    is_doubted && (is_level_next || !next.is_empty() && next.iter().all(u8::is_ascii_lowercase))
}
