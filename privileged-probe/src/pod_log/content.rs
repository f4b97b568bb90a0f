//! Judges from the beginning of a plain file whether it is text, and whether carriage returns end its lines.
//!
//! Both judgements only count bytes. In doubt a file is text with line feeds.

use ipc::{ByteOrder, Mark};

/// The number of different control characters that no log format uses together.
const CONTROLS_MIN: u32 = 8;
/// A first line of at least this many printable bytes shows that a file is text.
const TEXT_LINE_MIN: usize = 8;

fn is_unusual(byte: u8) -> bool {
    byte < b' ' && !matches!(byte, 0x07..=0x0d | 0x1b)
}

/// Returns whether a file that begins with `head` holds compressed data or records with fields of a fixed size, such as
/// `wtmp`, `lastlog`, a journal or a database. The caller has ruled out UTF-16 with line ends.
pub(super) fn is_binary(head: &[u8]) -> bool {
    let line_end = head.iter().position(|byte| *byte == b'\n');
    let is_text_line = |end: usize| end >= TEXT_LINE_MIN && !head[..end].iter().any(|byte| is_unusual(*byte));
    if Mark::of(head).is_some() || line_end.is_some_and(is_text_line) {
        return false;
    }

    // The mask has one bit for each unusual control character that occurs.
    let controls = head.iter().filter(|byte| is_unusual(**byte)).fold(0u32, |seen, byte| seen | (1 << byte));
    // A character that is cut off at the end of `head` is not invalid.
    let has_invalid_utf8 = std::str::from_utf8(head).is_err_and(|error| error.error_len().is_some());
    let looks_compressed = controls.count_ones() >= CONTROLS_MIN && has_invalid_utf8;

    // A crash leaves NUL bytes between lines. Padding follows other bytes.
    let paddings = head.windows(4).filter(|run| matches!(run, [before, 0, 0, 0] if !b"\0\n".contains(before))).count();
    let paddings_allowed = if line_end.is_some() { 1 } else { 0 };
    let nuls = head.iter().filter(|byte| **byte == 0).count();
    let has_fixed_fields = paddings > paddings_allowed && nuls * 4 >= head.len();

    looks_compressed || has_fixed_fields
}

/// Returns whether carriage returns end the lines of a file that begins with `sample`.
///
/// A progress bar has them too. It is recognised by a line feed after it, by its leading carriage return, or by a
/// percentage in every step while the writer is still at work.
pub(super) fn has_cr_line_ends(utf16: Option<ByteOrder>, sample: &[u8], has_writer: bool) -> bool {
    let Some(end) = ipc::whole_cr_lines(utf16, 0, sample) else { return false };
    let mut steps = sample[..end].split_inclusive(|byte| *byte == b'\r');
    let is_progress = sample.starts_with(b"\r") || (has_writer && steps.all(|step| step.contains(&b'%')));
    ipc::whole_lines(utf16, 0, sample).is_none() && !is_progress
}

#[cfg(test)]
mod tests {
    use super::*;

    fn padded(text: &[u8], len: usize) -> Vec<u8> {
        text.iter().copied().chain(std::iter::repeat(0)).take(len).collect()
    }

    #[test]
    fn records_and_compressed_data_are_binary() {
        let mut rng = fastrand::Rng::with_seed(1);
        let random: Vec<u8> = std::iter::repeat_with(|| rng.u8(..)).take(1024).collect();
        let wtmp = [padded(b"\x07", 4), padded(b"\n\x02", 4), padded(b"pts/0", 36), padded(b"root", 340)].concat();
        for head in [random, wtmp, padded(b"\x10\x32\x54\x66tty1", 292), padded(b"SQLite format 3\0\x10", 1024)] {
            assert!(is_binary(&head), "{head:?}");
        }
    }

    #[test]
    fn text_with_unusual_bytes_is_not_binary() {
        let crashed = [padded(b"up\n", 500), padded(b"up\n", 500)].concat();
        let heads: [&[u8]; 7] = [
            b"",
            b"8=FIX.4.2\x019=65\x0135=A\x01\n",
            b"Ger\xe4t \x1b[31m\x07\x08\n",
            b"o\0k\0 \0s\0o\0 \0f\0a\0r\0",
            b"\x01\0\0\0\0\0\0\x25a line after a header of eight bytes\n",
            &padded(b"a first line\nthe second is cut", 1024),
            &crashed,
        ];
        for head in heads {
            assert!(!is_binary(head), "{head:?}");
        }
    }

    #[test]
    fn carriage_returns_end_lines_unless_they_draw_a_progress_bar() {
        let cases: [(&[u8], bool, bool); 7] = [
            (b"one\rtwo\r", true, true),
            (b"cpu 3%\rcpu 2%\r", false, true),
            (b"one\r\ntwo\r\n", false, false),
            (b"step 1\rstep 2\rdone\n", false, false),
            (b"\rstep 1\rstep 2", false, false),
            (b"10%\r20%\r", true, false),
            (b"no end", false, false),
        ];
        for (sample, has_writer, expected) in cases {
            assert_eq!(has_cr_line_ends(None, sample, has_writer), expected, "{sample:?}");
        }
        assert!(has_cr_line_ends(Some(ByteOrder::Little), b"\xff\xfe\x0a\x4e\r\0", false));
    }
}
