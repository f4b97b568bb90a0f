//! Turns a chunk of a plain log file into UTF-8 before `process` and the WAL see it.
//!
//! A byte order mark determines the encoding. Without one, the configured encoding or UTF-8 is used. Chunks end at a
//! line boundary, so each is decoded separately. The mark and NUL bytes before a line are removed, and invalid bytes
//! become U+FFFD. In a file whose lines end with a carriage return, that becomes a line feed.

use bytes::Bytes;
use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE};
use ipc::{ByteOrder, Mark, Text};
use std::borrow::Cow;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Decoder {
    encoding: &'static Encoding,
    /// The offset after a line that was sent without its line end. A line end that comes there later is removed.
    flushed_at: Option<u64>,
    has_cr_line_ends: bool,
}

impl Decoder {
    pub(super) fn new(text: Text, configured: Option<&'static Encoding>) -> Decoder {
        let encoding = match text.mark {
            Some(Mark::Utf8) => UTF_8,
            Some(Mark::Utf16(ByteOrder::Little)) => UTF_16LE,
            Some(Mark::Utf16(ByteOrder::Big)) => UTF_16BE,
            None => configured.unwrap_or(UTF_8),
        };
        Decoder { encoding, flushed_at: text.flushed_at, has_cr_line_ends: text.has_cr_line_ends }
    }

    /// Returns the length of the complete lines in the undecoded bytes at `offset`.
    pub(super) fn whole_lines(&self, offset: u64, bytes: &[u8]) -> Option<usize> {
        let rule = if self.has_cr_line_ends { ipc::whole_cr_lines } else { ipc::whole_lines };
        rule(self.utf16(), offset, bytes)
    }

    fn utf16(&self) -> Option<ByteOrder> {
        let orders = [(UTF_16LE, ByteOrder::Little), (UTF_16BE, ByteOrder::Big)];
        orders.into_iter().find(|(encoding, _)| *encoding == self.encoding).map(|(_, order)| order)
    }

    /// Decodes the bytes at `offset`. Also returns whether they seem to have another encoding.
    pub(super) fn decode(&self, offset: u64, bytes: &Bytes) -> (Bytes, bool) {
        // An offset from storage format 1 may fall within a UTF-16 code unit.
        let is_misaligned = self.utf16().is_some() && offset % 2 == 1 && !bytes.is_empty();
        let aligned = if is_misaligned { &bytes[1..] } else { &bytes[..] };
        let (decoded, has_errors) = self.encoding.decode_without_bom_handling(aligned);

        let mut text = decoded.strip_prefix('\u{feff}').unwrap_or(&decoded);
        let with_line_feeds = self.has_cr_line_ends.then(|| text.replace("\r\n", "\n").replace('\r', "\n"));
        text = with_line_feeds.as_deref().unwrap_or(text);
        if self.flushed_at == Some(offset) {
            text = text.strip_prefix("\r\n").or_else(|| text.strip_prefix('\n')).unwrap_or(text);
        }

        if text.contains('\0') {
            let text: String = text.split_inclusive('\n').map(|line| line.trim_start_matches('\0')).collect();
            // UTF-16 that is read as something else has a NUL in every other byte.
            let is_misread = text.matches('\0').count() * 4 > text.len();
            return (text.into(), has_errors || is_misread);
        }
        match decoded {
            Cow::Borrowed(_) if with_line_feeds.is_none() => (bytes.slice_ref(text.as_bytes()), has_errors),
            _ => (Bytes::copy_from_slice(text.as_bytes()), has_errors),
        }
    }

    /// Returns the length of the first line of the undecoded bytes at `offset`, with its line ending.
    pub(super) fn first_line_len(&self, offset: u64, bytes: &[u8]) -> usize {
        // A code unit has `width` bytes. If that is 1, the second byte of these arrays is unused.
        let (line_feed, width) = self.utf16().map_or(([b'\n', 0], 1), |order| (order.newline(), 2));
        let carriage_return = line_feed.map(|byte| if byte == b'\n' { b'\r' } else { byte });
        let has_unit = |at: usize, unit: [u8; 2]| bytes.get(at..at + width) == Some(&unit[..width]);

        let first_unit = offset as usize % width;
        for at in (first_unit..bytes.len()).step_by(width) {
            let next = at + width;
            if has_unit(at, line_feed) {
                return next;
            }
            if self.has_cr_line_ends && has_unit(at, carriage_return) && !has_unit(next, line_feed) {
                return next;
            }
        }
        bytes.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use encoding_rs::WINDOWS_1251;

    fn decoded(text: Text, configured: Option<&'static Encoding>, bytes: &'static [u8]) -> (String, bool) {
        let (text, is_wrong) = Decoder::new(text, configured).decode(0, &Bytes::from_static(bytes));
        (String::from_utf8(text.to_vec()).expect("the text is UTF-8"), is_wrong)
    }

    #[test]
    fn a_byte_order_mark_overrides_the_setting_and_is_removed() {
        let marked = |mark, bytes| decoded(Text { mark: Some(mark), ..Text::default() }, Some(WINDOWS_1251), bytes);
        assert_eq!(marked(Mark::Utf8, b"\xef\xbb\xbf\xc3\xa4\n"), ("ä\n".into(), false));
        assert_eq!(marked(Mark::Utf16(ByteOrder::Little), b"\xff\xfe\x0a\x4e\n\0"), ("上\n".into(), false));
        assert_eq!(marked(Mark::Utf16(ByteOrder::Big), b"\xfe\xff\x4e\x0a\0\n"), ("上\n".into(), false));
        assert_eq!(decoded(Text::default(), Some(WINDOWS_1251), b"\xe4\xe0\n"), ("да\n".into(), false));
    }

    #[test]
    fn another_encoding_is_noticed_and_a_hole_is_not() {
        assert_eq!(decoded(Text::default(), None, b"Ger\xe4t\n"), ("Ger\u{fffd}t\n".into(), true));
        assert!(decoded(Text::default(), None, b"o\0k\0\n\0").1);
        assert_eq!(decoded(Text::default(), None, b"\0a\n\0\0\0\0b\n"), ("a\nb\n".into(), false));
    }

    #[test]
    fn a_carriage_return_ends_a_line_only_in_a_file_with_such_line_ends() {
        let with_cr = Text { has_cr_line_ends: true, ..Text::default() };
        assert_eq!(decoded(with_cr, None, b"a\rb\r\nc\r").0, "a\nb\nc\n");
        assert_eq!(decoded(Text::default(), None, b"10 %\r20 %\n").0, "10 %\r20 %\n");
        let first = |text, encoding, bytes: &[u8]| Decoder::new(text, encoding).first_line_len(0, bytes);
        assert_eq!([b"a\rb\n", b"a\r\nb"].map(|bytes| first(with_cr, None, bytes)), [2, 3]);
        assert_eq!(first(Text::default(), Some(UTF_16BE), b"\x0a\x4e\x4e\x0a\0\n\0x"), 6);
    }

    #[test]
    fn the_newline_of_a_flushed_line_makes_no_empty_one() {
        let flushed = Text { flushed_at: Some(0), ..Text::default() };
        assert_eq!(decoded(flushed, None, b"\r\n\nnext\n").0, "\nnext\n");
    }
}
