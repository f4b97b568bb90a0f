//! Replaces parts of a text. Invariant: a text that is valid JSON stays so, unless it is replaced as a whole.

use expression::VALUE_BYTES_MAX;
use expression::functions::is_json;
use model::any_value::json_string;
use model::sort::CompactSort;
use std::collections::BTreeSet;
use std::ops::Range;

/// What stands for a secret where the configured replacement cannot.
pub(crate) const MASK: &[u8] = b"***";

#[derive(Debug)]
pub(crate) struct TooLarge;

/// The replacements in one text. They may overlap.
#[derive(Default)]
pub(crate) struct Edits {
    edits: Vec<Edit>,
    bytes: usize,
}

struct Edit {
    range: Range<usize>,
    with: Vec<u8>,
}

impl Edit {
    /// A rule may keep a part of its value, in which another rule has found a secret.
    fn may_keep(&self, secret: &[u8]) -> bool {
        const SEARCHED_BYTES_MAX: usize = 4 << 10;
        self.with.len() > SEARCHED_BYTES_MAX || !secret.is_empty() && memchr::memmem::find(&self.with, secret).is_some()
    }
}

impl Edits {
    pub(crate) fn add(&mut self, range: Range<usize>, with: Vec<u8>) -> Result<(), TooLarge> {
        self.bytes += with.len() + size_of::<Edit>();
        if self.bytes > VALUE_BYTES_MAX {
            return Err(TooLarge);
        }
        self.edits.push(Edit { range, with });
        Ok(())
    }

    /// Adds the replacements in a part of the text that begins at `offset`.
    pub(crate) fn add_all(&mut self, part: Edits, offset: usize) -> Result<(), TooLarge> {
        for Edit { range, with } in part.edits {
            self.add(offset + range.start..offset + range.end, with)?;
        }
        Ok(())
    }

    /// Whether a part that is replaced contains a quote.
    pub(crate) fn has_quote(&self, text: &[u8]) -> bool {
        self.edits.iter().any(|edit| text[edit.range.clone()].contains(&b'"'))
    }

    /// Adds other replacements, each in place of those that begin where it does.
    pub(crate) fn prefer(&mut self, others: Edits) -> Result<(), TooLarge> {
        let starts: BTreeSet<usize> = others.edits.iter().map(|edit| edit.range.start).collect();
        self.edits.retain(|edit| !starts.contains(&edit.range.start));
        self.add_all(others, 0)
    }

    /// Returns `None` if nothing changes. Of overlapping replacements, the first covers them all.
    pub(crate) fn apply(mut self, text: &[u8]) -> Option<Vec<u8>> {
        self.edits.first()?;
        self.edits.compact_sort_by_key(|edit| (edit.range.start, usize::MAX - edit.range.end));
        self.edits.dedup_by(|later, earlier| {
            let overlaps = later.range.start < earlier.range.end;
            if overlaps {
                if later.range.start > earlier.range.start && earlier.may_keep(&text[later.range.clone()]) {
                    earlier.with = MASK.to_vec();
                }
                earlier.range.end = earlier.range.end.max(later.range.end);
            }
            overlaps
        });
        let edited = spliced(text, 0..text.len(), self.edits.iter().map(|edit| (edit.range.clone(), &edit.with[..])));
        let is_whole = self.edits[0].range.len() >= text.trim_ascii().len();
        let breaks_json = !is_whole && !is_json(&edited) && is_json(text);
        Some(if breaks_json { within_values(text, &self.edits) } else { edited }).filter(|edited| edited != text)
    }
}

/// Returns a part of a text with replacements, which must be in order and within it.
fn spliced<'w>(text: &[u8], part: Range<usize>, edits: impl Iterator<Item = (Range<usize>, &'w [u8])>) -> Vec<u8> {
    let mut out = Vec::with_capacity(part.len());
    let mut copied = part.start;
    for (range, with) in edits {
        out.extend_from_slice(&text[copied..range.start.max(copied)]);
        out.extend_from_slice(with);
        copied = range.end.max(copied);
    }
    out.extend_from_slice(&text[copied..part.end]);
    out
}

/// Applies each replacement to the strings, numbers and literals of valid JSON that it overlaps. What has changed is
/// written as a string. A key changes only if a replacement lies within it.
fn within_values(json: &[u8], mut edits: &[Edit]) -> Vec<u8> {
    let mut changed = Vec::new();
    for Token { content, is_string, is_key } in tokens(json) {
        edits = &edits[edits.partition_point(|edit| edit.range.end <= content.start)..];
        let is_within = |edit: &Edit| content.start <= edit.range.start && edit.range.end <= content.end;
        let own =
            edits.iter().take_while(|edit| edit.range.start < content.end).filter(|edit| !is_key || is_within(edit));
        let mut own = own.peekable();
        if own.peek().is_none() {
            continue;
        }
        let mut written = Vec::new();
        let mut at = content.start;
        for edit in own {
            let with = if is_within(edit) || !edit.with.contains(&b'"') { &edit.with } else { MASK };
            while at < content.end && at + escape_len(&json[at..]) <= edit.range.start {
                let len = escape_len(&json[at..]);
                written.extend_from_slice(&json[at..at + len]);
                at += len;
            }
            let mut quoted = Vec::new();
            json_string(&mut quoted, with, false);
            written.extend_from_slice(&quoted[1..quoted.len() - 1]);
            while at < content.end.min(edit.range.end) {
                at += escape_len(&json[at..]);
            }
        }
        written.extend_from_slice(&json[at.min(content.end)..content.end]);
        changed.push((content, if is_string { written } else { [b"\"", &written[..], b"\""].concat() }));
    }
    spliced(json, 0..json.len(), changed.iter().map(|(range, with)| (range.clone(), &with[..])))
}

/// Returns the length of the escape or the single byte at the start of a string's content.
fn escape_len(text: &[u8]) -> usize {
    match text {
        [b'\\', b'u', digits @ ..] if digits.len() >= 4 && digits[..4].iter().all(u8::is_ascii_hexdigit) => 6,
        [b'\\', _, ..] => 2,
        _ => 1,
    }
}

/// Returns the end of the escape within which this position lies, or else the position.
pub(crate) fn after_escape(text: &[u8], at: usize) -> usize {
    /// `\uXXXX` is the longest escape.
    const ESCAPE_BYTES_MAX: usize = 6;
    let Some(start) = (at.saturating_sub(ESCAPE_BYTES_MAX - 1)..at).rfind(|start| text[*start] == b'\\') else {
        return at;
    };
    let is_escaped = text[..start].iter().rev().take_while(|byte| **byte == b'\\').count() % 2 == 1;
    if is_escaped { at } else { at.max(start + escape_len(&text[start..])) }
}

/// Returns the contents of the strings of valid JSON that are no keys.
pub(crate) fn string_values(json: &[u8]) -> impl Iterator<Item = Range<usize>> {
    tokens(json).filter(|token| token.is_string && !token.is_key).map(|token| token.content)
}

/// A string without its quotes, a number or a literal.
struct Token {
    content: Range<usize>,
    is_string: bool,
    is_key: bool,
}

fn tokens(json: &[u8]) -> impl Iterator<Item = Token> {
    let is_between = |byte: &u8| b"{}[],:".contains(byte) || byte.is_ascii_whitespace();
    let mut at = 0;
    std::iter::from_fn(move || {
        at += json[at..].iter().position(|byte| !is_between(byte))?;
        let is_string = json[at] == b'"';
        let start = at + usize::from(is_string);
        let mut rest = &json[start..];
        let len =
            if is_string { logs::json::string(&mut rest)?.raw().len() } else { rest.iter().position(is_between)? };
        at = start + len + usize::from(is_string);
        Some(Token { content: start..start + len, is_string, is_key: json[at..].trim_ascii_start().starts_with(b":") })
    })
}
