//! Masks secrets in lines that are shown in error messages.
//!
//! Known secrets are masked by position. In a text that could not be parsed, only keys and the values of keys that
//! never hold a secret stay readable.

use crate::schema;
use crate::secret::MASK;

/// A value is treated as a secret if its key contains one of these words, even if the key is unknown.
const SECRET_WORDS: [&str; 8] =
    ["password", "passwd", "pasword", "secret", "token", "bearer", "authorization", "api-key"];

/// Longer text in the position of a key is not treated as a key.
const KEY_CHARS_MAX: usize = 40;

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

/// Returns the range of a comment that seems to contain a secret. Comments are not part of the tree.
pub(super) fn comment_cut(line: &[char]) -> Option<Cut> {
    let at = line.windows(2).position(|pair| pair == [' ', '#'])? + 1;
    let comment: String = line[at..].iter().collect();
    let lower = comment.to_ascii_lowercase();
    (SECRET_WORDS.iter().any(|word| lower.contains(word)) || may_hold_credential(&comment)).then_some((at, line.len()))
}

/// Returns the ranges to mask in a line of a text that could not be parsed. `path` is true if the line begins with
/// `a.b.c=`.
pub(super) fn unparsed_line_cuts(line: &[char], path: bool) -> Vec<Cut> {
    let mut scanner = LineScanner { cuts: Vec::new(), key: None, at_key: true };
    let mut at = 0;
    if path && let Some(equals) = line.iter().position(|c| *c == '=') {
        let keys: String = line[..equals].iter().collect();
        scanner.key = keys.rsplit('.').next().map(str::to_owned);
        scanner.at_key = false;
        at = equals + 1;
    }
    while at < line.len() {
        let end = (at..line.len()).find(|at| is_structure(line[*at]) || is_separator(line, *at)).unwrap_or(line.len());
        if end > at {
            scanner.run(line, at, end);
            at = end;
        } else {
            match line[at] {
                '{' | ',' => {
                    scanner.key = None;
                    scanner.at_key = true;
                }
                '}' | ']' => {
                    scanner.key = None;
                    scanner.at_key = false;
                }
                '#' => {
                    scanner.cuts.push((at, line.len()));
                    break;
                }
                _ => {}
            }
            at += 1;
        }
    }
    scanner.cuts
}

fn is_structure(c: char) -> bool {
    matches!(c, '{' | '}' | '[' | ']' | ',' | '"' | '\'' | '#')
}

/// Returns whether this is a colon that YAML treats as a separator, or one that a no-break space follows by mistake.
fn is_separator(line: &[char], at: usize) -> bool {
    line[at] == ':' && line.get(at + 1).is_none_or(|next| matches!(next, ' ' | '\u{a0}'))
}

struct LineScanner {
    cuts: Vec<Cut>,
    /// The key whose value comes next, while that is certain.
    key: Option<String>,
    /// Whether a key may begin here, which is at the start of the line and after `{` or `,`.
    at_key: bool,
}

impl LineScanner {
    /// Handles one run of text without structure: a key, a value, or neither.
    fn run(&mut self, line: &[char], from: usize, to: usize) {
        let text: String = line[from..to].iter().collect();
        let text = text.trim().trim_start_matches("- ");
        if !text.contains(char::is_alphanumeric) {
            return;
        }
        let after = line[to..].iter().position(|c| !matches!(c, '"' | '\'')).map(|skip| to + skip);
        let is_key = after.is_some_and(|after| is_separator(line, after));
        let harmless_word = |c: char| c.is_ascii_alphanumeric() || "-_. ".contains(c);
        if is_key && self.at_key && text.len() <= KEY_CHARS_MAX && text.chars().all(harmless_word) {
            self.key = Some(text.to_owned());
            self.at_key = false;
            return;
        }
        // A separator before the value is not part of it.
        let from = from + line[from..to].iter().take_while(|c| matches!(c, ':' | ' ')).count();
        let shown = self.key.as_deref().is_some_and(schema::is_harmless_key) && !is_key && !may_hold_credential(text);
        if !shown {
            self.cuts.push((from, to));
        }
        if is_key {
            self.key = None;
        }
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(line: &str, path: bool) -> String {
        let chars: Vec<char> = line.chars().collect();
        mask(&chars, &unparsed_line_cuts(&chars, path), 0).0
    }

    #[test]
    fn unparsed_text_shows_only_keys_and_harmless_values() {
        for (line, expected) in [
            ("    grpc: 127.0.0.1:4317", "    grpc: 127.0.0.1:4317"),
            ("  x: { endpoint: \"a:1\", tls: off", "  x: { endpoint: \"a:1\", tls: off"),
            ("basic: { user: u, password: \"x y }", "basic: { user: u, password: \"(secret)}"),
            ("auth: { 'earer: x }", "auth: { 'earer: (secret)}"),
            ("timeout: 5s bearer: x", "timeout: (secret): (secret)"),
            ("url: http://u:p@h/ # x", "url: (secret)"),
            ("    grpc:\u{a0}127.0.0.1:4317", "    grpc:\u{a0}127.0.0.1:4317"),
            ("bearer:\u{a0}x", "bearer:(secret)"),
            ("bearer x", "(secret)"),
            ("  - x", "  (secret)"),
        ] {
            assert_eq!(shown(line, false), expected);
        }
        assert_eq!(shown("send.loki.x={ url: 1, bearer: x", true), "send.loki.x={ url: 1, bearer: (secret)");
        assert_eq!(shown("send.loki.x.bearer='x", true), "send.loki.x.bearer='(secret)");
    }
}
