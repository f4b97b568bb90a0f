//! Zero-copy parsers of scraped bodies.
//!
//! [`text`] parses one line at a time and [`protobuf`] one family at a time. Both borrow from the body and reject the
//! same input as Prometheus. State and relabelling are in [`crate::scrape`].
//!
//! The newer formats allow names outside `[a-zA-Z0-9_:]`. These are returned unchanged.

pub mod number;
pub mod protobuf;
pub mod text;

/// The reason why a body cannot be parsed, and the offset of the error. The whole scrape fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ParseError {
    pub what: &'static str,
    pub at: usize,
}

/// The maximum number of bytes of a line that an error message quotes.
const EXCERPT_BYTES: usize = 80;

impl ParseError {
    /// Formats the error for a text body, such as `line 12: a value is missing: "up{job="x"}"`.
    pub fn in_text(self, body: &[u8]) -> String {
        let at = self.at.min(body.len());
        let begin = body[..at].iter().rposition(|byte| *byte == b'\n').map_or(0, |before| before + 1);
        let line = 1 + body[..at].iter().filter(|byte| **byte == b'\n').count();
        let rest = &body[begin..];
        let end = rest.iter().position(|byte| *byte == b'\n').unwrap_or(rest.len());
        let dots = if end > EXCERPT_BYTES { "..." } else { "" };
        let excerpt = String::from_utf8_lossy(&rest[..end.min(EXCERPT_BYTES)]);
        format!("line {line}: {}: {excerpt:?}{dots}", self.what)
    }

    /// Formats the error for a binary body, with the byte offset.
    pub fn in_bytes(self) -> String {
        format!("byte {}: {}", self.at, self.what)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_has_the_line_number_and_an_excerpt() {
        let body = b"a 1\nb{c=\"d\"\ne 1\n";
        let error = ParseError { what: "odd", at: 8 };
        assert_eq!(error.in_text(body), r#"line 2: odd: "b{c=\"d\"""#);
        assert_eq!(ParseError { what: "odd", at: 99 }.in_text(body), r#"line 4: odd: """#);
        let long = "x".repeat(100);
        assert!(error.in_text(long.as_bytes()).ends_with("xxx\"..."));
    }
}
