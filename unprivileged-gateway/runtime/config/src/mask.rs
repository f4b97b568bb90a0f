//! Masks secrets in lines that are shown in error messages.
//!
//! Known secrets are masked by position. No line is shown of a text that could not be parsed.

use crate::secret::MASK;

/// A value is treated as a secret if its key contains one of these words, even if the key is unknown.
const SECRET_WORDS: [&str; 9] =
    ["password", "connection-string", "passwd", "pasword", "secret", "token", "bearer", "authorization", "api-key"];

/// The maximum length of a path that a message quotes.
const PATH_CHARS_MAX: usize = 200;

/// A range of characters in a line. The end is exclusive.
pub(super) type Cut = (usize, usize);

/// Returns whether a key's name suggests a secret. Keys that end in `_file` hold a path, which may be shown.
pub fn secret_like(key: &str) -> bool {
    let key = key.to_ascii_lowercase().replace('_', "-");
    !key.ends_with("-file") && SECRET_WORDS.iter().any(|word| key.contains(word))
}

/// Returns whether a value looks like a URL or path with user information or a query.
pub(super) fn may_hold_credential(text: &str) -> bool {
    // In a regular expression a `?` is common, but rarely before `name=`.
    let has_query = |(before, after): (&str, &str)| before.contains("://") || after.find('=').is_some_and(|at| at > 0);
    text.contains('@') || text.split_once('?').is_some_and(has_query)
}

/// Returns a key as it may be shown. A malformed key may contain its intended value, as in `bearer x`.
pub(super) fn safe_key(key: &str) -> String {
    let word = word_of(key);
    if word.len() == key.len() { key.to_owned() } else { format!("{word}...") }
}

/// Returns the leading word of a key or path.
pub(super) fn word_of(key: &str) -> &str {
    let end = key.find(|c: char| !c.is_alphanumeric() && !"_-./".contains(c)).unwrap_or(key.len());
    let end = key.char_indices().nth(PATH_CHARS_MAX).map_or(end, |(at, _)| end.min(at));
    &key[..end]
}

/// Returns the ranges of the comment and the anchors of a line. They are not part of the tree, and an unquoted secret
/// turns into one if it has a `#` or a `&`.
pub(super) fn comment_and_anchor_cuts(line: &[char]) -> Vec<Cut> {
    let ends_token = |c: &char| " ,[]{}".contains(*c);
    // The value of `--set` begins after a `=`.
    let begins_token = |at: &usize| *at == 0 || ends_token(&line[at - 1]) || line[at - 1] == '=';
    let mut cuts = Vec::new();
    for at in (0..line.len()).filter(begins_token) {
        let rest = &line[at..];
        match rest {
            ['#', ..] => cuts.push((at, line.len())),
            // This is the operator of a condition.
            ['&', '&', ' ', ..] => {}
            ['&', ..] => cuts.push((at, at + rest.iter().position(ends_token).unwrap_or(rest.len()))),
            _ => {}
        }
    }
    cuts
}

/// Replaces each range with `(secret)`, merging those that overlap. Returns the line and the new position of `column`.
pub(super) fn mask(chars: &[char], cuts: &[Cut], column: usize) -> (String, usize) {
    let mut line = String::new();
    let mut width = 0;
    let mut at = 0;
    let mut moved = None;
    for (from, to) in cuts.iter().copied() {
        if to <= at {
            continue;
        }
        let joins = from <= at && at > 0 && line.ends_with(MASK);
        let from = from.max(at);
        if moved.is_none() && column <= from {
            moved = Some(width + column.saturating_sub(at));
        }
        line.extend(&chars[at..from]);
        width += from - at;
        if !joins {
            line.push_str(MASK);
            width += MASK.len();
        }
        if moved.is_none() && column < to {
            moved = Some(width - MASK.len());
        }
        at = to;
    }
    line.extend(&chars[at..]);
    let moved = moved.unwrap_or_else(|| width + column.saturating_sub(at).min(chars.len() - at));
    (line, moved)
}
