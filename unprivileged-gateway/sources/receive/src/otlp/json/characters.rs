//! Repairs JSON text whose strings are not valid Unicode.

/// Removes a byte order mark, and replaces invalid UTF-8 and escapes of unpaired surrogates with U+FFFD. Returns `None`
/// if the result is longer than `max`.
pub(super) fn replace_invalid(text: &[u8], max: usize) -> Option<Vec<u8>> {
    let mut out = Vec::with_capacity(text.len());
    for chunk in text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(text).utf8_chunks() {
        out.extend_from_slice(chunk.valid().as_bytes());
        if !chunk.invalid().is_empty() {
            out.extend_from_slice("\u{fffd}".as_bytes());
        }
        if out.len() > max {
            return None;
        }
    }

    // A `\uXXXX` escape has six bytes. A high surrogate is valid only before a low one, and any other is replaced.
    let mut at = 0;
    while let Some(next) = out.get(at..).and_then(|rest| rest.iter().position(|byte| *byte == b'\\')) {
        at += next;
        match (escape(&out, at), escape(&out, at + 6)) {
            (Some(0xd800..0xdc00), Some(0xdc00..0xe000)) => at += 6,
            (Some(0xd800..0xe000), _) => out[at + 2..at + 6].copy_from_slice(b"fffd"),
            _ => {}
        }
        // Skip the backslash and the escaped character, which may be a backslash too.
        at += 2;
    }
    Some(out)
}

/// Returns the value of the `\uXXXX` escape at an offset.
fn escape(text: &[u8], at: usize) -> Option<u16> {
    u16::from_str_radix(str::from_utf8(text.get(at..at + 6)?.strip_prefix(b"\\u")?).ok()?, 16).ok()
}
