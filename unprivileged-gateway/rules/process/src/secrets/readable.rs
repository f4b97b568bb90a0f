//! Shows a text as a person reads it, so that escapes and colour codes cannot hide a secret from an expression.
//!
//! The escapes are those of JSON at any depth of quoting, `\xHH`, and the `%HH` of URLs.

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

    /// An escape belongs to the result wholly or not at all.
    pub(crate) fn written(&self, range: Range<usize>) -> Range<usize> {
        let of_byte = |at: usize| {
            let Origin { start, written, is_escape } = &self.0[self.0.partition_point(|origin| origin.start <= at) - 1];
            if *is_escape { written.clone() } else { written.start + at - start..written.start + at - start + 1 }
        };
        if range.is_empty() { 0..0 } else { of_byte(range.start).start..of_byte(range.end - 1).end }
    }
}

/// Calls `part` with each part of the readable text that is not empty, and the place where it is written.
fn walk(text: &[u8], colours: Colours, mut part: impl FnMut(&[u8], Range<usize>)) {
    let mut at = 0;
    while at < text.len() {
        let rest = &text[at..];
        let mut buffer = [0; 4];
        let (bytes, len): (&[u8], usize) = match (memchr::memchr3(b'\\', b'%', ESCAPE, rest), colour_len(rest)) {
            (None, _) => (rest, rest.len()),
            (Some(plain @ 1..), _) => (&rest[..plain], plain),
            (_, len @ 1..) => (if colours == Colours::Removed { b"" } else { b" " }, len),
            _ => match escape(rest) {
                Ok((character, len)) => (character.encode_utf8(&mut buffer).as_bytes(), len),
                Err((Some(byte), len)) => (&[byte], len),
                Err((None, len)) => (&rest[..len], len),
            },
        };
        if !bytes.is_empty() {
            part(bytes, at..at + len);
        }
        at += len;
    }
}

/// Returns the character of the escape at the start and its length. The error has a single byte, or else the length
/// of a text that is no escape.
fn escape(text: &[u8]) -> Result<(char, usize), (Option<u8>, usize)> {
    let backslashes = text.iter().take_while(|byte| **byte == b'\\').count();
    let rest = &text[backslashes..];
    let byte = |digits: Option<&[u8]>, len| {
        digits.and_then(hex::number).map_or((None, backslashes.max(1)), |byte| (Some(byte as u8), len))
    };
    match rest.first() {
        Some(b'%') if backslashes == 0 => Err(byte(rest.get(1..3), 3)),
        _ if backslashes == 0 => Err((None, 1)),
        Some(b'x') => Err(byte(rest.get(1..3), backslashes + 3)),
        Some(b'u') => rest
            .get(1..5)
            .and_then(hex::number)
            .and_then(char::from_u32)
            .map(|character| (character, backslashes + 5))
            .ok_or((None, backslashes)),
        letter => match b"nrtbf\"'/".iter().position(|known| Some(known) == letter) {
            Some(at) => Ok((char::from(b"\n\r\t\x08\x0c\"'/"[at]), backslashes + 1)),
            None => Err((None, backslashes)),
        },
    }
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
    let parameters = rest.iter().take(PARAMETER_BYTES_MAX).take_while(|byte| (0x30..0x40).contains(*byte)).count();
    if rest.get(parameters).is_some_and(u8::is_ascii_alphabetic) { text.len() - rest.len() + parameters + 1 } else { 0 }
}
