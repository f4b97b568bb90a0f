//! Turns the start of a metrics page that is too large for memory into a valid body.

use super::Format;
use model::wire;

/// Removes the incomplete line or family at the end of `page`, and appends the terminator that its format requires.
pub fn finish_truncated_response(page: &mut Vec<u8>, format: Format) {
    let length = match format {
        Format::Text | Format::OpenMetrics => memchr::memrchr(b'\n', page).map_or(0, |at| at + 1),
        Format::Protobuf => {
            let mut rest = &page[..];
            let mut length = 0;
            while wire::bytes(&mut rest).is_ok() {
                length = page.len() - rest.len();
            }
            length
        }
    };
    page.truncate(length);
    if format == Format::OpenMetrics {
        page.extend_from_slice(b"# EOF\n");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncated_body_ends_after_its_last_complete_line_or_family() {
        let table: [(Format, &[u8], &[u8]); 4] = [
            (Format::Text, b"a 1\nb 12", b"a 1\n"),
            (Format::Text, b"a 1", b""),
            (Format::OpenMetrics, b"a 1\n# EO", b"a 1\n# EOF\n"),
            (Format::Protobuf, b"\x01a\x02bc\x03de", b"\x01a\x02bc"),
        ];
        for (format, cut, whole) in table {
            let mut page = cut.to_vec();
            finish_truncated_response(&mut page, format);
            assert_eq!(page, whole);
        }
    }
}
