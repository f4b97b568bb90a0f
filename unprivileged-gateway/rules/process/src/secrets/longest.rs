//! Finds the longest text that may be the value of a key, where the syntax does not say for certain.
//!
//! | form | the value reaches |
//! |---|---|
//! | `key=two words`, `key: two words`, `key[0]=value` | to the next key with the same sign |
//! | `Authorization: a b`, `Cookie: a=b; c=d` | to the end of the line |
//! | `--key value`, `["--key", "value"]` | to the next flag |
//! | `{"name": "KEY", "value": "a"}`, `{KEY a}`, `(b'key', b'a')` | as that of any other key |
//! | a block of YAML, a part of a multipart form | to its last line |
//!
//! A value also ends with the string or the brackets around its key. A rule is tried on this reading and on the shorter
//! ones of [`super::places`]. Limitation: a value before its name, or in another record, is not found.

use super::places::{
    begins_word, connection_value_end, is_escaped, is_in_url, quote_at, quoted, skip_colours, unquoted_len,
};
use super::printed::{form_value_end, is_in_brackets, is_last_quote, of_literal, skip_space};
use memchr::memmem;
use std::ops::Range;

/// The maximum length of a key or of its indexes.
const KEY_BYTES_MAX: usize = 128;

/// What stands between a key and its value.
#[derive(Clone, Copy, PartialEq)]
enum Sign {
    Equals,
    Colon,
    ColonAndSpace,
    Arrow,
    /// The key is a flag, or Go has printed it beside its value.
    Space,
}

/// One occurrence of a name in a text.
pub(super) struct Key<'t> {
    pub(super) text: &'t [u8],
    pub(super) place: Range<usize>,
    /// Whether an open double quote precedes it.
    pub(super) is_in_string: bool,
}

impl Key<'_> {
    /// Whether it names a header whose value has spaces and pairs of its own.
    pub(super) fn is_header(&self) -> bool {
        self.has_word(b"authorization") || self.has_word(b"cookie")
    }

    fn has_word(&self, word: &[u8]) -> bool {
        self.text[self.place.clone()].windows(word.len()).any(|part| part.eq_ignore_ascii_case(word))
    }

    /// Returns the start of the whole key, such as `--db-password` or `user[password]`.
    fn start(&self) -> usize {
        let has_index = self.text[self.place.end..].starts_with(b"]");
        let before = self.text[..self.place.start].iter().rev().take(KEY_BYTES_MAX);
        self.place.start - before.take_while(|byte| is_of_key(byte) || has_index && b"[]".contains(byte)).count()
    }

    /// Returns the position behind the indexes, as in `token[]` or `user[password][first]`.
    fn end(&self) -> usize {
        let mut end = self.place.end;
        if self.text[..self.place.start].ends_with(b"[") && self.text[end..].starts_with(b"]") {
            end += 1;
        }
        while let [b'[', index @ ..] = &self.text[end..]
            && end - self.place.end < KEY_BYTES_MAX
        {
            let len = index.iter().take(KEY_BYTES_MAX).take_while(|it| is_of_key(it) || b"'\"".contains(it)).count();
            // Syslog writes a program with its process ID as `name[7]: message`.
            if !index[len..].starts_with(b"]") || len > 0 && index[len..].starts_with(b"]: ") {
                break;
            }
            end += len + 2;
        }
        end
    }

    /// Returns the range of the value, and subtracts its length from `bytes_left`, which all keys of a text share.
    /// The value that uses up this budget is all the remaining text. That keeps the time linear.
    pub(super) fn longest_value(&self, bytes_left: &mut usize) -> Option<Range<usize>> {
        if *bytes_left == 0 {
            return None;
        }
        let text = self.text;
        // The key's own opening quote was counted in `self.is_in_string`, so the flag is inverted to undo that.
        let has_own_quote = text[..self.start()].ends_with(b"\"") && text[self.end()..].starts_with(b"\"");
        let is_in_string = self.is_in_string != has_own_quote;
        let Range { start, end } = Key { text, place: self.place.clone(), is_in_string }.value()?;

        *bytes_left = bytes_left.saturating_sub(end - start);
        if *bytes_left == 0 {
            return Some(start..text.len());
        }
        if !is_in_string {
            return Some(start..end);
        }
        let string_end = (start..end).find(|at| text[*at] == b'"' && !is_escaped(text, *at));
        Some(start..string_end.unwrap_or(end))
    }

    /// Tries each form of the table in the header.
    fn value(&self) -> Option<Range<usize>> {
        let text = self.text;
        let (start, end) = (self.start(), self.end());
        let dashes = text[start..self.place.end].iter().take_while(|byte| **byte == b'-').count();
        // In a flag, only dashes precede the name.
        let is_flag = dashes > 0 && start + dashes >= self.place.start;
        if !is_flag && !begins_word(text, self.place.start) {
            return None;
        }

        // This is the length of each quote around the key, with its backslashes, or 0 for a key without quotes.
        let quote_len = match quote_at(&text[end..]) {
            Some((quote, backslashes)) if text[..start].ends_with(&[quote]) => backslashes + 1,
            _ => 0,
        };
        let before = &text[..start.saturating_sub(quote_len)];
        let after = skip_colours(text, end + quote_len);

        if let Some((sign, at)) = sign_at(text, after) {
            return self.value_after(sign, at, quote_len > 0);
        }
        if before.ends_with(b"form-data; name=") && text[after..].first().is_some_and(u8::is_ascii_whitespace) {
            return Some(form_part(text, after));
        }

        self.value_without_sign(before, after, is_flag, quote_len > 0)
    }

    /// Reads the forms in which only a comma or white space follows the key. `before` is the text before the key and
    /// its quotes, and `after` is the position behind them.
    fn value_without_sign(
        &self,
        before: &[u8],
        after: usize,
        is_flag: bool,
        is_key_quoted: bool,
    ) -> Option<Range<usize>> {
        let text = self.text;
        let next = skip_separator(text, after);
        if next == after {
            return None;
        }
        // `{"name": "KEY", "value": "a"}`
        if let Some((sign, at)) = after_key_named_value(text, next) {
            return self.value_after(sign, at, quote_at(&text[next..]).is_some());
        }
        // `--key a`, or `{KEY a}`
        let is_flag_with_value = is_flag && !text[next..].starts_with(b"--");
        let is_go_struct = before.ends_with(b"{") && text[after] == b' ';
        if is_flag_with_value || is_go_struct {
            return self.value_after(Sign::Space, next, is_key_quoted);
        }
        // `('key', 'a')`, or `(b'key', b'a')`
        let is_pair = is_key_quoted && (before.ends_with(b"(") || before.ends_with(b"(b"));
        if is_pair { of_literal(text, next) } else { None }
    }

    /// Returns the range of the value that begins at `at`: a string, a list, an object, a block or plain words.
    fn value_after(&self, sign: Sign, at: usize, is_key_quoted: bool) -> Option<Range<usize>> {
        let text = self.text;
        // The string around the key ends here, or this is PHP's `string(5) "value"`, which `printed` reads.
        if self.is_in_string && is_last_quote(&text[at..]) || text[at..].starts_with(b"string(") {
            return None;
        }
        if let Some((value, end)) = quoted(text, at) {
            let rest = &text[end..];
            // A string before a colon is the next key.
            if sign == Sign::Space && rest.starts_with(b":") {
                return None;
            }
            // A shell joins several strings, and Python's `repr` doubles the backslash before a quote.
            let goes_on = continues_word(rest)
                || self.is_header() && rest.starts_with(b"; ")
                || rest.starts_with(br"\''")
                || rest.starts_with(br#""'""#);
            return Some(if goes_on { value.start..line_end(text, end) } else { value });
        }
        if let Some(value) = of_literal(text, at).or_else(|| yaml_block(text, at)) {
            let goes_on = continues_word(&text[value.end..]);
            return Some(if goes_on { value.start..self.bare_end(sign, value.end) } else { value });
        }

        Some(self.plain_words(sign, at, is_key_quoted))
    }

    /// Returns the range of a value without quotes or brackets. The syntax around the key says where it ends.
    fn plain_words(&self, sign: Sign, at: usize, is_key_quoted: bool) -> Range<usize> {
        let text = self.text;
        // `start` mistakes the `u0026` of an escaped `&` for a part of the key, so the start of the name is tried too.
        let is_parameter = is_in_url(&text[..self.start()]) || is_in_url(&text[..self.place.start]);
        let has_index = || self.end() > self.place.end;
        let end = if is_key_quoted {
            at + unquoted_len(&text[at..], 0)
        } else if sign == Sign::Equals && (has_index() || is_parameter) {
            form_value_end(text, at)
        } else {
            connection_value_end(text, self.place.start, at).unwrap_or_else(|| self.bare_end(sign, at))
        };
        at..at + text[at..end].trim_ascii_end().len()
    }

    /// Returns the end of a value without quotes.
    fn bare_end(&self, sign: Sign, start: usize) -> usize {
        let text = self.text;
        let before = &text[..self.start()];
        let is_in_brackets = is_in_brackets(before);
        let is_header = self.is_header();
        let takes_line = is_header && sign == Sign::ColonAndSpace;
        // The first word of such a header is its scheme.
        let mut is_in_scheme = self.has_word(b"authorization") && text.get(start).is_some_and(u8::is_ascii_alphabetic);
        let mut depth = 0;

        for at in start..text.len() {
            match &text[at..] {
                // A line break or a colour code ends the value.
                [b'\n' | b'\r' | 0x1b, ..] => return at,
                [b'\\', b'n' | b'r', ..] if !is_escaped(text, at) => return at,
                // This ends a string of the JSON within a string.
                [b'\\', b'"', b',', b'\\', b'"', ..] | [b'\\', b'"', b'}', ..]
                    if is_in_brackets && depth == 0 && !is_escaped(text, at) =>
                {
                    return at;
                }
                [b',', b'\n', ..] if is_in_brackets => return at,
                // The value ends with the string or the brackets around the key.
                [b'"', ..] if self.is_in_string && !is_escaped(text, at) => return at,
                [b'\'', rest @ ..] if before.ends_with(b"'") && begins_with_separator(rest) => return at,
                [b'{' | b'[' | b'(', ..] => depth += 1,
                [b'}' | b']' | b')', ..] if depth > 0 => depth -= 1,
                [b'}' | b']' | b')', rest @ ..] if is_in_brackets && begins_with_separator(rest) => return at,
                // It ends at the next key, except after a scheme or between the pairs of a header.
                [b'\t', rest @ ..] if begins_with_key(rest, sign) => return at,
                [b',' | b';', b' ', rest @ ..] if !is_header && begins_with_key(rest, sign) => return at,
                [b' ', ..] if is_in_scheme || takes_line || b",;".contains(&text[at - 1]) => is_in_scheme = false,
                [b' ', rest @ ..] if begins_with_key(rest, sign) => return at,
                _ => {}
            }
        }
        text.len()
    }
}

fn is_of_key(byte: &u8) -> bool {
    byte.is_ascii_alphanumeric() || b"_.-".contains(byte)
}

/// Whether the text after a string or a bracket belongs to the same value, as in `{bcrypt}abc`.
fn continues_word(text: &[u8]) -> bool {
    text.first().is_some_and(|byte| byte.is_ascii_alphanumeric() || b"-_!@$*+".contains(byte))
}

fn begins_with_separator(text: &[u8]) -> bool {
    text.first().is_none_or(|byte| b" \t,;)]}\"\\\r\n".contains(byte))
}

/// Returns the sign at a position, and the start of the value behind it.
fn sign_at(text: &[u8], at: usize) -> Option<(Sign, usize)> {
    let sign_start = skip_blanks(text, at);
    let (sign, len) = match text[sign_start..] {
        [b'=', b'=', ..] | [b':', b':', ..] | [b':', b'/', b'/', ..] => return None,
        // In logfmt, this is an empty value.
        [b'=', b' ', ..] if sign_start == at => return None,
        [b'=', b'>', ..] => (Sign::Arrow, 2),
        [b'=', ..] => (Sign::Equals, 1),
        [b':', b' ', ..] => (Sign::ColonAndSpace, 1),
        [b':', ..] => (Sign::Colon, 1),
        _ => return None,
    };
    Some((sign, skip_colours(text, skip_blanks(text, skip_colours(text, sign_start + len)))))
}

fn skip_blanks(text: &[u8], at: usize) -> usize {
    at + text[at..].iter().take_while(|byte| **byte == b' ').count()
}

/// Skips what separates two members of an object, or two items of a list in JSON or YAML.
fn skip_separator(text: &[u8], at: usize) -> usize {
    let next = skip_space(text, at + usize::from(text[at..].starts_with(b",")));
    if next > at && text[next..].starts_with(b"- ") { next + 2 } else { next }
}

/// Returns the sign and the start of the value if the key `value` is at a position.
fn after_key_named_value(text: &[u8], at: usize) -> Option<(Sign, usize)> {
    const NAME: &[u8] = b"value";
    let quote_len = quote_at(&text[at..]).map_or(0, |(_, backslashes)| backslashes + 1);
    let end = at + NAME.len() + 2 * quote_len;
    let name = &text.get(at + quote_len..end)?[..NAME.len()];
    if name.eq_ignore_ascii_case(NAME) { sign_at(text, end) } else { None }
}

/// Whether a text begins with a flag, or with a key that has this sign and a value.
fn begins_with_key(text: &[u8], sign: Sign) -> bool {
    if matches!(text, [b'-', b'-', b'a'..=b'z', ..] | [b'-', b'a'..=b'z' | b'A'..=b'Z', b' ' | b']', ..]) {
        return true;
    }
    let len = text.iter().take(KEY_BYTES_MAX).take_while(|byte| is_of_key(byte) || b"[]@".contains(byte)).count();
    let Some((found, at)) = sign_at(text, len) else { return false };

    // A credential in Base64 may end with `=`.
    let has_value = match quote_at(&text[at..]) {
        Some((quote, backslashes)) => {
            let content = &text[at + backslashes + 1..];
            content.starts_with(&[quote]) || !begins_with_separator(content)
        }
        None => !begins_with_separator(&text[at..]),
    };
    len > 0 && found == sign && has_value
}

fn line_end(text: &[u8], at: usize) -> usize {
    memchr::memchr(b'\n', &text[at..]).map_or(text.len(), |len| at + len)
}

/// Returns a value such as `|` together with the indented lines that follow it.
fn yaml_block(text: &[u8], at: usize) -> Option<Range<usize>> {
    if !matches!(text[at..], [b'|' | b'>', b'\n', ..] | [b'|' | b'>', b'-' | b'+', b'\n', ..]) {
        return None;
    }
    let mut end = line_end(text, at);
    // This includes the line break before the spaces.
    let indent = &text[end..skip_blanks(text, end + 1)];
    while indent.len() > 1 && text[end..].starts_with(indent) || text[end..].starts_with(b"\n\n") {
        end = line_end(text, end + 1);
    }
    Some(at..end)
}

/// Returns the rest of a part of a multipart form, up to the next boundary.
fn form_part(text: &[u8], at: usize) -> Range<usize> {
    let start = skip_space(text, at);
    start..memmem::find(&text[start..], b"\r\n--").map_or(text.len(), |len| start + len)
}
