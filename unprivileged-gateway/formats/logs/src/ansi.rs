//! Strips terminal escape sequences from text that is searched or checked. Lines sent to destinations keep them.

use std::borrow::Cow;

const ESCAPE: u8 = 0x1b;

/// Removes control sequences (`ESC [ 31 m`) and character set selections (`ESC ( B`). Valid UTF-8 stays valid.
pub fn strip(text: &[u8]) -> Cow<'_, [u8]> {
    let Some(first) = memchr::memchr(ESCAPE, text) else { return Cow::Borrowed(text) };
    let mut out = text[..first].to_vec();
    for part in text[first + 1..].split(|byte| *byte == ESCAPE) {
        let parameters = part.iter().skip(1).take_while(|byte| (0x20..0x40).contains(*byte)).count();
        let length = match (part.first(), part.get(1 + parameters)) {
            (Some(b'[' | b'('), Some(0x40..0x7f)) => parameters + 2,
            _ => 0,
        };
        out.extend_from_slice(&part[length..]);
    }
    Cow::Owned(out)
}

#[cfg(test)]
mod tests {
    #[test]
    fn escape_sequences_are_removed_and_text_is_kept() {
        for (text, plain) in
            [("\x1b[35m\x1b[1mGET /\x1b(B\x1b[m ä", "GET / ä"), ("a\x1b[38;5;1mb\x1b[", "ab["), ("\x1b[ä\x1b", "[ä")]
        {
            assert_eq!(super::strip(text.as_bytes()), plain.as_bytes());
        }
    }
}
