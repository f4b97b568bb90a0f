//! Parses the status line and the headers of a response.
//!
//! As in Go, the first of several headers with one name is used. A space before the colon is part of the name, so
//! `Content-Length : 2` does not set the length of the body.

use super::{LINE_BYTES_KEPT, Reader, Remaining, malformed, number};
use http::StatusCode;
use std::io;
use tokio::io::AsyncRead;

/// The parts of a response's head that a scrape needs. A missing header is an empty string.
pub(in crate::client) struct Head {
    pub(in crate::client) status: StatusCode,
    pub(in crate::client) content_type: String,
    pub(in crate::client) content_encoding: String,
    pub(in crate::client) location: String,
    pub(super) body: Remaining,
    pub(super) stays_open: bool,
}

/// Reads the head of the final response, after any informational ones.
pub(super) async fn read<S: AsyncRead + Unpin>(reader: &mut Reader<S>) -> io::Result<Head> {
    loop {
        let line = reader.line().await?;
        if line.is_empty() {
            continue;
        }
        let (version, status) = status_line(line).ok_or_else(|| match line {
            [0x15, 0x03, ..] => malformed("the target responds with TLS; set `scheme: https`"),
            _ => malformed(format!("the response does not begin with an HTTP status line: {}", quoted(line))),
        })?;
        let headers = Headers::read(reader).await?;
        if !status.is_informational() || status == StatusCode::SWITCHING_PROTOCOLS {
            return headers.into_head(version, status);
        }
    }
}

fn quoted(line: &[u8]) -> String {
    format!("{:?}", String::from_utf8_lossy(line))
}

/// Returns the two digits of the version, and the status.
fn status_line(line: &[u8]) -> Option<([u8; 2], StatusCode)> {
    let mut words = line.split(|byte| *byte == b' ').filter(|word| !word.is_empty());
    let [major @ b'0'..=b'9', b'.', minor @ b'0'..=b'9'] = words.next()?.strip_prefix(b"HTTP/")? else { return None };
    Some(([major - b'0', minor - b'0'], StatusCode::from_bytes(words.next()?).ok()?))
}

#[derive(Clone, Copy)]
enum Name {
    ContentType,
    ContentEncoding,
    Location,
    ContentLength,
    TransferEncoding,
    Connection,
}

impl Name {
    fn of(name: &[u8]) -> Option<Name> {
        let known = [
            ("content-type", Name::ContentType),
            ("content-encoding", Name::ContentEncoding),
            ("location", Name::Location),
            ("content-length", Name::ContentLength),
            ("transfer-encoding", Name::TransferEncoding),
            ("connection", Name::Connection),
        ];
        known.into_iter().find(|(text, _)| name.eq_ignore_ascii_case(text.as_bytes())).map(|(_, name)| name)
    }
}

#[derive(Default)]
struct Headers {
    content_type: Option<String>,
    content_encoding: Option<String>,
    location: Option<String>,
    length: Option<u64>,
    is_chunked: bool,
    has_close: bool,
    has_keep_alive: bool,
}

impl Headers {
    async fn read<S: AsyncRead + Unpin>(reader: &mut Reader<S>) -> io::Result<Headers> {
        // A header is complete only when the next line does not continue it.
        let mut headers = Headers::default();
        let mut name = None;
        let mut value = Vec::new();
        loop {
            let line = reader.line().await?;
            if let [b' ' | b'\t', ..] = line {
                if name.is_some() && value.len() < LINE_BYTES_KEPT {
                    value.push(b' ');
                    value.extend_from_slice(line.trim_ascii());
                }
                continue;
            }
            if let Some(name) = name.take() {
                headers.add(name, value.trim_ascii())?;
            }
            if line.is_empty() {
                return Ok(headers);
            }
            let colon = line.iter().position(|byte| *byte == b':');
            // The colon of a very long name is not among the bytes that were kept.
            if colon.is_none() && line.len() < LINE_BYTES_KEPT {
                return Err(malformed(format!("a header has no colon: {}", quoted(line))));
            }
            if let Some((known, at)) = colon.and_then(|at| Some((Name::of(&line[..at])?, at))) {
                name = Some(known);
                line[at + 1..].clone_into(&mut value);
            }
        }
    }

    fn add(&mut self, name: Name, value: &[u8]) -> io::Result<()> {
        let text = || String::from_utf8_lossy(value).into_owned();
        let mut words = value.split(|byte| *byte == b',').map(<[u8]>::trim_ascii);
        match name {
            Name::ContentType => _ = self.content_type.get_or_insert_with(text),
            Name::ContentEncoding => _ = self.content_encoding.get_or_insert_with(text),
            Name::Location => _ = self.location.get_or_insert_with(text),
            Name::ContentLength => {
                for word in words {
                    let length = number(word, 10).filter(|length| self.length.is_none_or(|known| known == *length));
                    let invalid = || {
                        malformed(format!(
                            "`Content-Length` is not a number or differs from an earlier one: {}",
                            quoted(value)
                        ))
                    };
                    self.length = Some(length.ok_or_else(invalid)?);
                }
            }
            Name::TransferEncoding => {
                self.is_chunked = words.next_back().is_some_and(|word| word.eq_ignore_ascii_case(b"chunked"));
            }
            Name::Connection => {
                self.has_close |= words.clone().any(|word| word.eq_ignore_ascii_case(b"close"));
                self.has_keep_alive |= words.any(|word| word.eq_ignore_ascii_case(b"keep-alive"));
            }
        }
        Ok(())
    }

    fn into_head(self, version: [u8; 2], status: StatusCode) -> io::Result<Head> {
        let is_http_1_1 = version >= [1, 1];
        let body = match self.length {
            _ if matches!(status.as_u16(), 101 | 204 | 304) => Remaining::Bytes(0),
            // HTTP/1.0 has no chunked encoding, regardless of the headers.
            _ if self.is_chunked && is_http_1_1 => Remaining::FirstChunk,
            Some(length) => Remaining::Bytes(length),
            None => Remaining::UntilClose,
        };
        let location = self.location.unwrap_or_default();
        if status.is_redirection() && location.len() > LINE_BYTES_KEPT / 2 {
            return Err(malformed(format!("`Location` is longer than {} KiB", LINE_BYTES_KEPT >> 11)));
        }
        Ok(Head {
            status,
            content_type: self.content_type.unwrap_or_default(),
            content_encoding: self.content_encoding.unwrap_or_default(),
            location,
            body,
            stays_open: !self.has_close && (is_http_1_1 || self.has_keep_alive) && !status.is_informational(),
        })
    }
}
