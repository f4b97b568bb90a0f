//! Shows a text as a person reads it, so that escapes and colour codes cannot hide a secret from an expression.
//!
//! The escapes are those of JSON at any depth of quoting, `\xHH`, and the `%HH` of URLs.
//!
//! The *written* text `a%3Db` has the *readable* text `a=b`. [`Origins`] maps a match in the latter back to the former,
//! for example the `=` at `1..2` to `1..4`.

use model::hex;
use std::ops::Range;

const ESCAPE: u8 = 0x1b;

/// What a colour code becomes. It may stand within a secret, or be all that separates one from a word.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Colours {
    Removed,
    AsSpaces,
}

/// Returns the ways in which a text can be read besides as it is.
pub(crate) fn readings(text: &[u8]) -> &'static [Colours] {
    let has_colours = || (0..text.len()).any(|at| colour_len(&text[at..]) > 0);
    match memchr::memchr3(b'\\', b'%', ESCAPE, text) {
        None => &[],
        Some(_) if memchr::memchr(b'[', text).is_some() && has_colours() => &[Colours::Removed, Colours::AsSpaces],
        Some(_) => &[Colours::Removed],
    }
}

pub(crate) fn read(text: &[u8], colours: Colours) -> Vec<u8> {
    let mut readable = Vec::with_capacity(text.len());
    walk(text, colours, |bytes, _| readable.extend_from_slice(bytes));
    readable
}

/// Maps places in the result of [`read`] to places in the text.
pub(crate) struct Origins(Vec<Origin>);

/// A part of the readable text, which begins at `start` there.
struct Origin {
    start: usize,
    written: Range<usize>,
    is_escape: bool,
}

impl Origins {
    pub(crate) fn new(text: &[u8], colours: Colours) -> Origins {
        let mut origins = Vec::new();
        let mut start = 0;
        walk(text, colours, |bytes, written| {
            origins.push(Origin { start, is_escape: bytes.len() != written.len(), written });
            start += bytes.len();
        });
        Origins(origins)
    }

    /// Returns where a range of the readable text is written. An escape belongs to the result wholly or not at all.
    pub(crate) fn written(&self, range: Range<usize>) -> Range<usize> {
        if range.is_empty() { 0..0 } else { self.of_byte(range.start).start..self.of_byte(range.end - 1).end }
    }

    fn of_byte(&self, at: usize) -> Range<usize> {
        let origin = &self.0[self.0.partition_point(|origin| origin.start <= at) - 1];
        if origin.is_escape {
            return origin.written.clone();
        }
        let position = origin.written.start + at - origin.start;
        position..position + 1
    }
}

/// Calls `part` with each part of the readable text that is not empty, and the place where it is written.
fn walk(text: &[u8], colours: Colours, mut part: impl FnMut(&[u8], Range<usize>)) {
    let mut at = 0;
    while at < text.len() {
        let rest = &text[at..];
        let mut buffer = [0; 4];
        let (bytes, len) = first_part(rest, colours, &mut buffer);
        if !bytes.is_empty() {
            part(bytes, at..at + len);
        }
        at += len;
    }
}

/// Reads the plain text, colour code or escape at the start of a text. Returns its readable bytes and its written
/// length. `buffer` holds the bytes of a decoded escape.
#[inline]
fn first_part<'a>(text: &'a [u8], colours: Colours, buffer: &'a mut [u8; 4]) -> (&'a [u8], usize) {
    let plain_len = memchr::memchr3(b'\\', b'%', ESCAPE, text).unwrap_or(text.len());
    if plain_len > 0 {
        return (&text[..plain_len], plain_len);
    }

    let code_len = colour_len(text);
    if code_len > 0 {
        let replacement = if colours == Colours::Removed { "" } else { " " };
        return (replacement.as_bytes(), code_len);
    }

    let (decoded, len) = escape(text);
    match decoded {
        Decoded::Character(character) => (character.encode_utf8(buffer).as_bytes(), len),
        Decoded::Byte(byte) => {
            buffer[0] = byte;
            (&buffer[..1], len)
        }
        Decoded::NoEscape => (&text[..len], len),
    }
}

enum Decoded {
    Character(char),
    Byte(u8),
    NoEscape,
}

/// Returns the meaning of the escape at the start of a text, and the number of bytes that were read.
fn escape(text: &[u8]) -> (Decoded, usize) {
    let backslashes = text.iter().take_while(|byte| **byte == b'\\').count();
    let decoded = if backslashes == 0 { percent_escape(text) } else { after_backslashes(&text[backslashes..]) };
    match decoded {
        Some((decoded, len)) => (decoded, backslashes + len),
        None => (Decoded::NoEscape, backslashes.max(1)),
    }
}

fn percent_escape(text: &[u8]) -> Option<(Decoded, usize)> {
    let digits = text.strip_prefix(b"%")?.get(..2)?;
    Some((Decoded::Byte(u8::from_be_bytes(hex::decode_to_array(digits).ok()?)), 3))
}

fn after_backslashes(text: &[u8]) -> Option<(Decoded, usize)> {
    Some(match *text.first()? {
        b'x' => (Decoded::Byte(u8::from_be_bytes(hex::decode_to_array(text.get(1..3)?).ok()?)), 3),
        b'u' => (
            Decoded::Character(char::from_u32(u16::from_be_bytes(hex::decode_to_array(text.get(1..5)?).ok()?).into())?),
            5,
        ),
        b'n' => (Decoded::Byte(b'\n'), 1),
        b'r' => (Decoded::Byte(b'\r'), 1),
        b't' => (Decoded::Byte(b'\t'), 1),
        b'b' => (Decoded::Byte(0x08), 1),
        b'f' => (Decoded::Byte(0x0c), 1),
        byte @ (b'"' | b'\'' | b'/') => (Decoded::Byte(byte), 1),
        _ => return None,
    })
}

/// Returns the length of the colour code at the start of a text, which is 0 if there is none.
pub(crate) fn colour_len(text: &[u8]) -> usize {
    /// Eight backslashes are three levels of quoting.
    const BACKSLASHES_MAX: usize = 8;
    const PARAMETER_BYTES_MAX: usize = 64;
    let backslashes = text.iter().take(BACKSLASHES_MAX).take_while(|byte| **byte == b'\\').count();
    let spellings: &[&[u8]] =
        if backslashes == 0 { &[&[ESCAPE]] } else { &[b"u001b", b"u001B", b"x1b", b"x1B", b"033", b"e"] };
    let rest = spellings.iter().find_map(|spelling| text[backslashes..].strip_prefix(*spelling)?.strip_prefix(b"["));
    let Some(rest) = rest else { return 0 };

    // After `ESC[` come parameters such as `1;31`, and one letter.
    let parameters = rest.iter().take(PARAMETER_BYTES_MAX).take_while(|byte| (0x30..0x40).contains(*byte)).count();
    if rest.get(parameters).is_some_and(u8::is_ascii_alphabetic) { text.len() - rest.len() + parameters + 1 } else { 0 }
}
