//! Visits the members of a JSON object without building a tree, and without decoding what the caller does not ask for.
//!
//! The reader is tolerant, because lines are kept whatever they hold: any unquoted word is a value, and a nested value
//! that is skipped only needs balanced brackets. It takes linear time and does not recurse.

use std::borrow::Cow;

/// A value as it is written.
#[derive(Clone, Copy, Debug)]
pub struct Value<'a> {
    /// The text of the value. For a string it is the text between the quotes.
    raw: &'a [u8],
    kind: Kind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    String,
    EscapedString,
    /// A number, `true`, `false` or `null`.
    Word,
    Object,
    Array,
}

impl<'a> Value<'a> {
    /// Returns a value that needs no decoding.
    pub(crate) fn plain(raw: &'a [u8]) -> Value<'a> {
        Value { raw, kind: Kind::String }
    }

    /// Returns the content of a string, the JSON text of any other value, or nothing for `null`.
    #[inline]
    pub fn text(self) -> Cow<'a, [u8]> {
        match self.kind {
            Kind::EscapedString => Cow::Owned(unescape(self.raw)),
            Kind::Word if self.raw == b"null" => Cow::Borrowed(&[]),
            _ => Cow::Borrowed(self.raw),
        }
    }

    #[inline]
    pub(crate) fn is_nested(self) -> bool {
        matches!(self.kind, Kind::Object | Kind::Array)
    }

    pub fn is_object(self) -> bool {
        self.kind == Kind::Object
    }

    pub fn is_array(self) -> bool {
        self.kind == Kind::Array
    }

    pub fn is_null(self) -> bool {
        self.kind == Kind::Word && self.raw == b"null"
    }

    /// Whether it has no quotes, and neither is a literal of JSON nor begins as a number.
    pub(crate) fn is_invalid_word(self) -> bool {
        self.kind == Kind::Word && !matches!(self.raw, b"true" | b"false" | b"null" | [b'-' | b'0'..=b'9', ..])
    }

    /// Returns the text of the value without decoding it.
    pub fn raw(self) -> &'a [u8] {
        self.raw
    }

    /// Visits the members of an object, or the elements of an array with their indexes as keys.
    pub fn children(self, mut visit: impl FnMut(&[u8], Value<'a>)) {
        if self.kind == Kind::Object {
            members(self.raw, visit);
        } else if self.kind == Kind::Array {
            let mut rest = &self.raw[1..];
            let mut index = 0_usize;
            while let Some(element) = value(&mut rest) {
                visit(itoa::Buffer::new().format(index).as_bytes(), element);
                index += 1;
                if next(&mut rest) != Some(b',') {
                    return;
                }
            }
        }
    }
}

/// Visits every member. Returns whether the text is one object; if not, some members may have been visited.
#[inline]
pub fn members<'a>(text: &'a [u8], mut visit: impl FnMut(&[u8], Value<'a>)) -> bool {
    let never = |key: &[u8], value| {
        visit(key, value);
        None::<()>
    };
    find(text, never).is_ok()
}

/// The text is not a JSON object.
#[derive(Debug)]
pub(crate) struct NotAnObject;

/// Visits members until `visit` returns a result. The text after that member is not read.
#[inline]
pub(crate) fn find<'a, T>(
    mut rest: &'a [u8],
    mut visit: impl FnMut(&[u8], Value<'a>) -> Option<T>,
) -> Result<Option<T>, NotAnObject> {
    let expect = |rest: &mut &[u8], byte: u8| (next(rest) == Some(byte)).then_some(()).ok_or(NotAnObject);
    expect(&mut rest, b'{')?;
    let mut token = next(&mut rest);
    while token == Some(b'"') {
        let key = string(&mut rest).ok_or(NotAnObject)?;
        expect(&mut rest, b':')?;
        let value = value(&mut rest).ok_or(NotAnObject)?;
        if let Some(found) = visit(&key.text(), value) {
            return Ok(Some(found));
        }
        token = next(&mut rest);
        if token != Some(b',') {
            break;
        }
        token = next(&mut rest);
    }
    if token == Some(b'}') && next(&mut rest).is_none() { Ok(None) } else { Err(NotAnObject) }
}

/// Removes and returns the next byte that is not white space.
#[inline(always)]
fn next(rest: &mut &[u8]) -> Option<u8> {
    loop {
        let (&byte, after) = rest.split_first()?;
        *rest = after;
        if byte > b' ' {
            return Some(byte);
        }
    }
}

#[inline(always)]
fn value<'a>(rest: &mut &'a [u8]) -> Option<Value<'a>> {
    let start = rest.trim_ascii_start();
    let (kind, len) = match *start.first()? {
        b'"' => {
            *rest = &start[1..];
            return string(rest);
        }
        b'{' => (Kind::Object, nested_len(start)?),
        b'[' => (Kind::Array, nested_len(start)?),
        _ => {
            let len = start.iter().position(|byte| matches!(byte, b',' | b'}' | b']' | ..=b' '));
            (Kind::Word, len.filter(|len| *len > 0)?)
        }
    };
    *rest = &start[len..];
    Some(Value { raw: &start[..len], kind })
}

/// Reads a string whose opening quote has been removed.
#[inline(always)]
pub fn string<'a>(rest: &mut &'a [u8]) -> Option<Value<'a>> {
    let text = *rest;
    let mut at = 0;
    let mut kind = Kind::String;
    loop {
        at += quote_or_backslash(text.get(at..)?)?;
        if text[at] == b'"' {
            *rest = &text[at + 1..];
            return Some(Value { raw: &text[..at], kind });
        }
        at += 2;
        kind = Kind::EscapedString;
    }
}

/// Searches the first bytes eight at a time, because most strings are too short to pay for a call of `memchr`.
#[inline(always)]
fn quote_or_backslash(text: &[u8]) -> Option<usize> {
    const ONES: u64 = u64::from_le_bytes([1; 8]);
    let mut at = 0;
    for word in text.as_chunks::<8>().0.iter().take(4) {
        let equal = |byte: u8| {
            let differences = u64::from_le_bytes(*word) ^ (ONES * u64::from(byte));
            differences.wrapping_sub(ONES) & !differences & (ONES << 7)
        };
        match equal(b'"') | equal(b'\\') {
            0 => at += 8,
            found => return Some(at + found.trailing_zeros() as usize / 8),
        }
    }
    memchr::memchr2(b'"', b'\\', &text[at..]).map(|found| at + found)
}

/// Returns the length of the object or array at the start of `text`.
fn nested_len(text: &[u8]) -> Option<usize> {
    let mut rest = text;
    let mut depth = 0_usize;
    loop {
        match next(&mut rest)? {
            b'"' => _ = string(&mut rest)?,
            b'{' | b'[' => depth += 1,
            b'}' | b']' if depth == 1 => return Some(text.len() - rest.len()),
            b'}' | b']' => depth -= 1,
            _ => {}
        }
    }
}

/// Decodes the escapes of a string. One that is invalid stays as it is written.
fn unescape(mut rest: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(rest.len());
    while let Some(at) = memchr::memchr(b'\\', rest) {
        out.extend_from_slice(&rest[..at]);
        rest = &rest[at..];
        let (character, len) = match rest.get(1) {
            Some(b'n') => ('\n', 2),
            Some(b't') => ('\t', 2),
            Some(b'r') => ('\r', 2),
            Some(b'b') => ('\x08', 2),
            Some(b'f') => ('\x0c', 2),
            Some(&same @ (b'"' | b'\\' | b'/')) => (char::from(same), 2),
            _ => unicode_escape(rest).unwrap_or(('\\', 1)),
        };
        out.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
        rest = &rest[len..];
    }
    out.extend_from_slice(rest);
    out
}

/// Decodes `\uXXXX` or a surrogate pair, and returns the character and the length of its escape.
fn unicode_escape(text: &[u8]) -> Option<(char, usize)> {
    let unit = |at: usize| {
        let digits = text.get(at..at + 6)?.strip_prefix(b"\\u")?;
        model::hex::decode_to_array(digits).ok().map(u16::from_be_bytes)
    };
    let character = char::decode_utf16([unit(0)?].into_iter().chain(unit(6))).next()?;
    let character = character.unwrap_or(char::REPLACEMENT_CHARACTER);
    Some((character, 6 * character.len_utf16()))
}

/// Docker's json-file driver always writes this key first.
pub(crate) const DOCKER_START: &[u8] = br#"{"log":""#;

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use serde_json::Value as Json;

    fn any_json() -> impl Strategy<Value = Json> {
        let text = "[a\"\\\\{}\\[\\],: \n\u{1}é😀]{0,40}";
        let leaf = prop_oneof![text.prop_map(Json::from), any::<i64>().prop_map(Json::from), Just(Json::Bool(true))];
        leaf.prop_recursive(3, 20, 4, move |inner| {
            prop_oneof![
                prop::collection::vec(inner.clone(), 0..4).prop_map(Json::from),
                prop::collection::btree_map(text, inner, 0..4).prop_map(|map| map.into_iter().collect()),
            ]
        })
    }

    fn rebuilt(value: Value<'_>) -> Json {
        let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
        let mut children = Vec::new();
        value.children(|key, child| children.push((text(key), rebuilt(child))));
        match value.kind {
            Kind::Object => children.into_iter().collect(),
            Kind::Array => children.into_iter().map(|(_, child)| child).collect(),
            Kind::Word => serde_json::from_slice(value.raw).unwrap(),
            Kind::String | Kind::EscapedString => text(&value.text()).into(),
        }
    }

    #[test]
    fn escapes_are_decoded_and_invalid_ones_are_kept() {
        let decoded = unescape(br"\ud83d\ude00 \u00e9\/ \ud83d! \x \u12 \");
        assert_eq!(String::from_utf8(decoded).unwrap(), "😀 é/ \u{fffd}! \\x \\u12 \\");
    }

    #[test]
    fn text_that_is_not_one_object_is_refused() {
        for text in ["", "[]", "{", r#"{"a"}"#, r#"{"a":}"#, r#"{"a":1} x"#, r#"{"a":"b}"#, r#"{"a":[1}"#, "{'a':1}"] {
            assert!(!members(text.as_bytes(), |_, _| {}), "{text}");
        }
    }

    proptest! {
        #[test]
        fn every_value_is_read_as_serde_json_reads_it(json in any_json(), is_indented in any::<bool>()) {
            let object = serde_json::json!({ "key": json });
            let text = if is_indented { format!("{object:#}") } else { object.to_string() };
            let mut read = None;
            let is_object = members(text.as_bytes(), |_, value| read = Some(rebuilt(value)));
            prop_assert!(is_object);
            prop_assert_eq!(read, Some(json));
        }

        #[test]
        fn malformed_text_never_panics(text in "\\{[\"\\\\{}\\[\\],:u0a ]{0,40}") {
            members(text.as_bytes(), |_, value| value.children(|_, child| _ = child.text()));
        }
    }
}
