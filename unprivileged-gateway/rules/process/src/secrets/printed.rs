//! Finds the value of a key in the forms in which programs print their objects.
//!
//! | form | printed by |
//! |---|---|
//! | `key: 'value'`, `key = "value"`, `key => value` | Node.js, YAML, Ruby, configuration files |
//! | `{Key:value}`, `map[key:[value]]` | Go |
//! | `[key] => value`, `["key"]=> string(5) "value"`, `"key";s:5:"value"` | PHP |
//! | `user[key]=value` | forms of PHP and Rails |
//! | `('key', 'value')`, `['key', 'value']` | Python, Node.js |
//! | `Name[key=two words, other=1]` | Java |
//! | `<key>value</key>` | XML |
//!
//! A value without quotes has no clear end. Within brackets or at the start of a line it reaches to the
//! next key, and in a sentence it is one word. [`super::longest`] adds a longer reading.

use super::places::{quote_at, quoted, skip_colours, unquoted_len};
use memchr::memmem;
use std::ops::Range;

/// The maximum distance at which the bracket of an object, or the end of a tag, is looked for.
const NEAR_BYTES: usize = 512;
/// After these words, even the shortest reading has the credential, so that its hash differs from those of others.
const SCHEMES: [&[u8]; 3] = [b"Bearer ", b"Basic ", b"Token "];

/// How far a value without quotes reaches.
#[derive(Clone, Copy, PartialEq)]
enum Reach {
    Word,
    /// It ends at the next key, at a closing bracket or at the end of the line.
    Member,
    Line,
}

/// Returns the place of the value if the text at `key` is a key. `is_in_string` says that an open quote precedes it.
pub(super) fn value(text: &[u8], key: Range<usize>, is_in_string: bool) -> Option<Range<usize>> {
    let before = &text[..key.start];
    if let Some(value) = in_element(text, key.clone()) {
        return Some(value);
    }

    let mut at = skip_colours(text, key.end);
    // PHP serializes a private property with its class and a NUL before its name.
    let quote = quote_at(&text[at..]).filter(|(quote, _)| before.ends_with(&[*quote]) || before.ends_with(b"\0"));
    if let Some((_, backslashes)) = quote {
        at += backslashes + 1;
        let bracket = before[..before.len() - 1].trim_ascii_end().last();
        // `('key', 'value')` or `['key', 'value']`
        if matches!(bracket, Some(b'(' | b'[')) && text[at..].starts_with(b",") {
            let start = skip_space(text, at + 1);
            return if bracket == Some(&b'(') { of_literal(text, start) } else { last_of_two_items(text, start) };
        }
        // `"key";s:5:"value"`
        if let Some(length) = text[at..].strip_prefix(b";s:") {
            let digits = length.iter().take_while(|it| it.is_ascii_digit()).count();
            return of_literal(text, at + ";s:".len() + digits + ":".len());
        }
    }

    value_after_key(text, before, at, is_in_string)
}

/// Reads the forms that have `=`, `=>` or `:` after `key` or `[key]`. `before` is the text before the key, and `at` is
/// the position behind the key and any closing quote.
fn value_after_key(text: &[u8], before: &[u8], at: usize, is_in_string: bool) -> Option<Range<usize>> {
    let opening = before.iter().rev().find(|byte| !b"\"'\\".contains(byte));
    let after_index = if opening == Some(&b'[') { index_end(text, at) } else { None };
    let key_end = after_index.unwrap_or(at);
    let sign = key_end + text[key_end..].iter().take_while(|byte| **byte == b' ').count();

    match &text[sign..] {
        [b'=', b'>', ..] => value_after_sign(text, skip_php_type(text, sign + 2)?, Reach::Member, is_in_string),
        [b'=', b'=', ..] | [b':', b':', ..] | [b':', b'/', b'/', ..] => None,
        // `user[key]=value`
        [b'=', ..] if after_index == Some(sign) => Some(sign + 1..form_value_end(text, sign + 1)),
        [b'=' | b':', ..] => value_after_sign(text, sign + 1, reach_after(before), is_in_string),
        _ => None,
    }
}

/// Skips the type in PHP's `=> string(5) "value"`, if there is one. Returns `None` if its bracket is not closed.
fn skip_php_type(text: &[u8], at: usize) -> Option<usize> {
    if !text[skip_space(text, at)..].starts_with(b"string(") {
        return Some(at);
    }
    let bracket = text[at..].iter().take(NEAR_BYTES).position(|byte| *byte == b')')?;
    Some(at + bracket + 1)
}

/// Returns the value that follows `at` and any blanks, unless it is empty.
fn value_after_sign(text: &[u8], at: usize, reach: Reach, is_in_string: bool) -> Option<Range<usize>> {
    let start = skip_colours(text, at + text[at..].iter().take_while(|byte| b" \t".contains(byte)).count());
    if is_in_string && is_last_quote(&text[start..]) {
        return None;
    }
    let value = of_literal(text, start).unwrap_or_else(|| start..bare_end(text, start, reach, is_in_string));
    if value.is_empty() { None } else { Some(value) }
}

/// Returns the value of `['key', 'value']`, which begins at `start`. A longer list is more likely one of names.
fn last_of_two_items(text: &[u8], start: usize) -> Option<Range<usize>> {
    // A result that may be discarded must not cost a scan of the whole text.
    let is_nested = matches!(text.get(start), Some(b'[' | b'{'));
    let near = if is_nested { &text[..text.len().min(start + NEAR_BYTES)] } else { text };
    let value = of_literal(near, start)?;
    let ends_list = text.get(skip_space(text, value.end + 1)) == Some(&b']');
    if ends_list { Some(value) } else { None }
}

/// Returns the end of the value of `key=value` if that is a member of an object, or one of several such lines.
pub(super) fn member_end(text: &[u8], key_start: usize, start: usize, is_in_string: bool) -> Option<usize> {
    let mut near = &text[key_start.saturating_sub(NEAR_BYTES)..key_start];
    // Brackets outside the string around the key do not count.
    if is_in_string && let Some(quote) = memchr::memrchr(b'"', near) {
        near = &near[quote + 1..];
    }
    let is_member = matches!(near, [.., b'{' | b'[' | b'('] | [.., b',', b' ']) && reach_after(near) == Reach::Member;
    if !is_member && key_start > 0 && !near.ends_with(b"\n") {
        return None;
    }

    let text = &text[..text.len().min(start + NEAR_BYTES)];
    if is_member && text[start..].starts_with(b"[") {
        return of_literal(text, start).map(|list| list.end);
    }
    let end = bare_end(text, start, if is_member { Reach::Member } else { Reach::Line }, is_in_string);
    // A key at the very start may begin a line of logfmt, so it counts only if the next line has a key too.
    let has_next_line = text[end..].starts_with(b"\n") && begins_with_key(&text[end + 1..]);
    (is_member || key_start > 0 || has_next_line).then_some(end)
}

/// Returns a string in single quotes together with those that continue it on the next lines, as in Python's `pprint`.
pub(super) fn continued(text: &[u8], (mut value, mut end): (Range<usize>, usize)) -> (Range<usize>, usize) {
    while text[..end].ends_with(b"'")
        && text[end..].starts_with(b"\n ")
        && let Some((more, more_end)) = quoted(text, skip_space(text, end))
        && !text[more_end..].starts_with(b":")
    {
        (value.end, end) = (more.end, more_end);
    }
    (value, end)
}

/// Skips spaces and line breaks, also escaped ones.
pub(super) fn skip_space(text: &[u8], mut at: usize) -> usize {
    loop {
        at += match text.get(at..).unwrap_or_default() {
            [b'\\', b'n', ..] => 2,
            [byte, ..] if byte.is_ascii_whitespace() => 1,
            _ => return at,
        };
    }
}

/// Returns the position behind the last `]` of `[key]`, `[key][]` or `[key:User:private]`. The key ends at `at`.
fn index_end(text: &[u8], at: usize) -> Option<usize> {
    let rest = &text[at..];
    let bracket = rest.iter().take(NEAR_BYTES).position(|byte| *byte == b']')?;
    if bracket > 0 && !rest[..bracket].ends_with(b":private") && !rest[..bracket].ends_with(b":protected") {
        return None;
    }

    let end = at + bracket + 1;
    Some(if text[end..].starts_with(b"[]") { end + 2 } else { end })
}

pub(super) fn is_in_brackets(before: &[u8]) -> bool {
    let near = &before[before.len().saturating_sub(NEAR_BYTES)..];
    let [opened, closed] = [b"{[(", b"}])"].map(|wanted| near.iter().filter(|byte| wanted.contains(byte)).count());
    opened > closed
}

/// Returns how far a value reaches, judged by the text before its key.
fn reach_after(before: &[u8]) -> Reach {
    let near = &before[before.len().saturating_sub(NEAR_BYTES)..];
    // This is `None` if only indentation or YAML's dashes precede the key.
    let before_indent = near.iter().rev().position(|byte| !b" \t-".contains(byte)).map(|it| &near[..near.len() - it]);

    if is_in_brackets(near) {
        Reach::Member
    } else if before_indent.is_none_or(|rest| rest.ends_with(b"\n") || rest.ends_with(b"\\n")) {
        Reach::Line
    } else {
        Reach::Word
    }
}

/// Whether a text begins with the quote that ends the string around it.
pub(super) fn is_last_quote(text: &[u8]) -> bool {
    matches!(text, [b'"'] | [b'"', b',' | b'}' | b']' | b' ', ..])
}

/// Returns the content of a string, a list or an object that begins at `at`.
pub(super) fn of_literal(text: &[u8], at: usize) -> Option<Range<usize>> {
    match text.get(at..)? {
        // Go may print the type of a list before it.
        rest if rest.starts_with(b"[]string{") => Some(at..at + 8 + unquoted_len(&rest[8..], 0)),
        [b'`', rest @ ..] => Some(at + 1..at + 1 + memchr::memchr(b'`', rest).unwrap_or(rest.len())),
        [b'b' | b'u', b'\'' | b'"', ..] => quoted(text, at + 1).map(|(value, _)| value),
        [b'{' | b'[', ..] => Some(at..at + unquoted_len(&text[at..], 0)),
        _ => quoted(text, at).map(|(value, _)| value),
    }
}

/// Returns the end of a value in a query or a form: a space, a control character, `&`, a quote, `\u` or `\n`.
pub(super) fn form_value_end(text: &[u8], start: usize) -> usize {
    let ends = |rest: &[u8]| matches!(rest, [..=b' ' | b'&' | b'"', ..] | [b'\\', b'"' | b'u' | b'n', ..]);
    (start..text.len()).find(|at| ends(&text[*at..])).unwrap_or(text.len())
}

/// Returns the end of a value without quotes.
fn bare_end(text: &[u8], start: usize, reach: Reach, is_in_string: bool) -> usize {
    let scheme = SCHEMES.into_iter().find(|scheme| text[start..].starts_with(scheme)).map_or(0, <[u8]>::len);
    let is_separator = |byte: &u8| b" ,;)]}\"\\\r\n".contains(byte);

    let ends = |at: &usize| match &text[*at..] {
        [b'\n' | b'\r' | 0x1b, ..] | [b'\\', b'n' | b'r', ..] => true,
        [b'"', ..] => is_in_string && text[*at - 1] != b'\\',
        [b' ' | b'\t', ..] if reach == Reach::Word => true,
        [b',' | b';', b' ', rest @ ..] | [b' ', rest @ ..] if begins_with_key(rest) => true,
        [b' ', b'}' | b')', rest @ ..] | [b'}' | b']' | b')', rest @ ..] if reach == Reach::Member => {
            rest.first().is_none_or(is_separator)
        }
        [b',', b'\n', ..] => reach == Reach::Member,
        _ => false,
    };
    (start + scheme..text.len()).find(ends).unwrap_or(text.len())
}

/// Whether a text begins with `name:`, `name=` or `[name] =>`.
fn begins_with_key(text: &[u8]) -> bool {
    const KEY_BYTES_MAX: usize = 64;
    let name = text.strip_prefix(b"[").unwrap_or(text);
    let length =
        name.iter().take(KEY_BYTES_MAX).take_while(|it| it.is_ascii_alphanumeric() || b"_.-".contains(it)).count();

    name.first().is_some_and(u8::is_ascii_alphabetic)
        && matches!(name[length..], [b':' | b'=', ..] | [b']', b' ', b'=', ..])
}

/// Returns the content of the XML element that has the key as its name, with or without a namespace.
fn in_element(text: &[u8], key: Range<usize>) -> Option<Range<usize>> {
    let before = &text[..key.start];
    let prefix = match before.strip_suffix(b":") {
        Some(rest) => 1 + rest.iter().rev().take(NEAR_BYTES).take_while(|byte| byte.is_ascii_alphanumeric()).count(),
        None => 0,
    };
    if !before[..before.len() - prefix].ends_with(b"<") || !matches!(text.get(key.end), Some(b'>' | b' ')) {
        return None;
    }

    let start = key.end + text[key.end..].iter().take(NEAR_BYTES).position(|byte| *byte == b'>')? + 1;
    // `<key/>` has no content.
    if text[start - 2] == b'/' {
        return None;
    }
    // Without its end tag the text is more likely a usage such as `login <password> [-v]`, unless it was cut off.
    let name = &text[key.start - prefix..key.end];
    let near = &text[start..text.len().min(start + 16 * NEAR_BYTES)];
    match memmem::find(near, &[b"/", name, b">"].concat()) {
        Some(end) => Some(start..start + memchr::memrchr(b'<', &near[..end])?),
        None if near.first().is_some_and(|byte| !byte.is_ascii_whitespace() && !b"@<".contains(byte)) => {
            Some(start..start + near.iter().position(|byte| b"<\"\n".contains(byte)).unwrap_or(near.len()))
        }
        None => None,
    }
}
