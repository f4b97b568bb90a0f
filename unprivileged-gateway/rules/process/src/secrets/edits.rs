//! Collects edits of a text, each a range of bytes with its replacement, and applies them together.
//!
//! Invariant: a text that is valid JSON stays so, unless it is replaced as a whole. Replacing `1234` in `{"pin":1234}`
//! would give `{"pin":***}`. In such a case the edits are applied to each JSON token instead: `{"pin":"***"}`.

use expression::VALUE_BYTES_MAX;
use expression::functions::is_json;
use model::any_value::json_string;
use std::collections::BTreeSet;
use std::ops::Range;

/// What stands for a secret where the configured replacement cannot.
pub(crate) const MASK: &[u8] = b"***";

/// A text has too many edits, or their replacements are too long.
#[derive(Debug)]
pub(crate) struct TooLarge;

/// The replacements in one text. They may overlap.
#[derive(Default)]
pub(crate) struct Edits {
    edits: Vec<Edit>,
    /// The memory that the edits take, which is limited to [`VALUE_BYTES_MAX`].
    bytes: usize,
}

struct Edit {
    range: Range<usize>,
    with: Vec<u8>,
}

impl Edit {
    fn is_within(&self, range: &Range<usize>) -> bool {
        range.start <= self.range.start && self.range.end <= range.end
    }

    /// Whether the replacement contains the secret, or is too long to be searched for it.
    fn may_reveal(&self, secret: &[u8]) -> bool {
        const SEARCHED_BYTES_MAX: usize = 4 << 10;
        if self.with.len() > SEARCHED_BYTES_MAX {
            return true;
        }
        !secret.is_empty() && memchr::memmem::find(&self.with, secret).is_some()
    }

    /// Extends this edit over a later one that overlaps it.
    fn absorb(&mut self, later: &Edit, text: &[u8]) {
        // A replacement such as `$1***` keeps a part of the text, in which another rule may have found a secret.
        if later.range.start > self.range.start && self.may_reveal(&text[later.range.clone()]) {
            self.with = MASK.to_vec();
        }
        self.range.end = self.range.end.max(later.range.end);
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

    /// Returns the edited text, or `None` if nothing changes.
    pub(crate) fn apply(mut self, text: &[u8]) -> Option<Vec<u8>> {
        if self.edits.is_empty() {
            return None;
        }
        self.merge_overlaps(text);

        let edited = splice(text, &self.edits);
        let replaces_whole_text = self.edits[0].range.len() >= text.trim_ascii().len();
        let breaks_json = !replaces_whole_text && !is_json(&edited) && is_json(text);
        let result = if breaks_json { apply_to_json_tokens(text, &self.edits) } else { edited };
        if result == text { None } else { Some(result) }
    }

    /// Sorts the edits by their start, the longest first, and merges overlapping ones into the first of them.
    fn merge_overlaps(&mut self, text: &[u8]) {
        self.edits.sort_by_key(|edit| (edit.range.start, usize::MAX - edit.range.end));
        self.edits.dedup_by(|later, earlier| {
            let overlaps = later.range.start < earlier.range.end;
            if overlaps {
                earlier.absorb(later, text);
            }
            overlaps
        });
    }
}

/// Applies sorted edits to a text, without regard to its syntax.
fn splice(text: &[u8], edits: &[Edit]) -> Vec<u8> {
    let mut out = Vec::with_capacity(text.len());
    let mut copied = 0;
    for Edit { range, with } in edits {
        out.extend_from_slice(&text[copied..range.start.max(copied)]);
        out.extend_from_slice(with);
        copied = range.end.max(copied);
    }
    out.extend_from_slice(&text[copied..]);
    out
}

/// Applies sorted edits to each token of valid JSON that they overlap, and keeps the punctuation between the tokens.
fn apply_to_json_tokens(json: &[u8], mut edits: &[Edit]) -> Vec<u8> {
    let mut token_edits = Vec::new();
    for token in tokens(json) {
        let ended_before_token = edits.partition_point(|edit| edit.range.end <= token.content.start);
        edits = &edits[ended_before_token..];

        if let Some(content) = edited_content(json, &token, edits) {
            // An edited number or literal becomes a string.
            let with = if token.is_string { content } else { [b"\"", &content[..], b"\""].concat() };
            token_edits.push(Edit { range: token.content, with });
        }
    }
    splice(json, &token_edits)
}

/// Returns the new content of a token, or `None` if no edit applies to it. None of `edits` may end before the token.
fn edited_content(json: &[u8], token: &Token, edits: &[Edit]) -> Option<Vec<u8>> {
    let Range { start, end } = token.content;
    let mut out = Vec::new();
    let mut is_edited = false;
    let mut at = start;

    for edit in edits.iter().take_while(|edit| edit.range.start < end) {
        let exceeds_token = !edit.is_within(&token.content);
        // An edit that spans several members hides their values, and leaves their keys.
        if exceeds_token && token.is_key {
            continue;
        }
        is_edited = true;

        // Copy the text before the edit. Both loops step over whole escapes such as `\n`, so none is cut in two.
        while at < end && at + escape_len(&json[at..]) <= edit.range.start {
            let len = escape_len(&json[at..]);
            out.extend_from_slice(&json[at..at + len]);
            at += len;
        }

        let repeats_json_syntax = exceeds_token && edit.with.contains(&b'"');
        push_json_escaped(&mut out, if repeats_json_syntax { MASK } else { &edit.with });

        // Skip the replaced text.
        while at < end.min(edit.range.end) {
            at += escape_len(&json[at..]);
        }
    }

    if !is_edited {
        return None;
    }
    out.extend_from_slice(&json[at.min(end)..end]);
    Some(out)
}

/// Appends a text as the content of a JSON string, without the quotes around it.
fn push_json_escaped(out: &mut Vec<u8>, text: &[u8]) {
    let mut quoted = Vec::new();
    json_string(&mut quoted, text, false);
    out.extend_from_slice(&quoted[1..quoted.len() - 1]);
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

    // The second backslash of `\\` begins no escape.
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
    let mut at = 0;
    std::iter::from_fn(move || next_token(json, &mut at))
}

/// Reads the first token at or after `at`, and moves `at` past it.
fn next_token(json: &[u8], at: &mut usize) -> Option<Token> {
    let start = *at + json[*at..].iter().position(|byte| !is_between_tokens(byte))?;
    let is_string = json[start] == b'"';
    let content = if is_string {
        let after_quote = start + 1;
        let len = logs::json::string(&mut &json[after_quote..])?.raw().len();
        after_quote..after_quote + len
    } else {
        start..start + json[start..].iter().position(is_between_tokens)?
    };

    *at = if is_string { content.end + 1 } else { content.end };
    let is_key = json[*at..].trim_ascii_start().starts_with(b":");
    Some(Token { content, is_string, is_key })
}

fn is_between_tokens(byte: &u8) -> bool {
    b"{}[],:".contains(byte) || byte.is_ascii_whitespace()
}
