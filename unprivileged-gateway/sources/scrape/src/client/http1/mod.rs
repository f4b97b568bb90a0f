//! An HTTP/1 client that accepts every response that Go's client accepts.
//!
//! Embedded devices send status lines, headers and framing that hyper refuses with any of its options, so this is our
//! own reader. A connection carries one request at a time and is kept only if its response ended exactly, so leniency
//! cannot mix up two responses. The [`head`] is parsed line by line and only three values are kept, so memory is a
//! few times [`LINE_BYTES_KEPT`] whatever the response holds.

mod head;
#[cfg(test)]
mod tests;

use bytes::{Buf, Bytes, BytesMut};
use head::Head;
use http::Request;
use std::io::{self, ErrorKind};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// The size of a read, which grows with the body.
const READ_BYTES_MIN: u64 = 8 << 10;
const READ_BYTES_MAX: u64 = 64 << 10;
/// Any part of a line beyond this length is skipped.
const LINE_BYTES_KEPT: usize = 64 << 10;
/// The maximum size of all heads of a response, and of the lines between two chunks. It equals Go's limit for a head.
const HEAD_BYTES_MAX: usize = 10 << 20;

/// The unread part of a body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Remaining {
    Bytes(u64),
    UntilClose,
    FirstChunk,
    /// The bytes that remain of the current chunk.
    Chunk(u64),
}

/// A response whose head has been read.
pub(super) struct Response<S> {
    pub(super) head: Head,
    reader: Reader<S>,
}

/// Sends a request without a body, and reads the head of the final response.
pub(super) async fn send<S>(mut stream: S, request: &Request<()>) -> io::Result<Response<S>>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    stream.write_all(&encode(request)).await?;
    stream.flush().await?;
    let mut reader = Reader { stream, buffer: BytesMut::new(), received: 0, line: Vec::new(), line_bytes: 0 };
    let head = head::read(&mut reader).await?;
    Ok(Response { head, reader })
}

/// Writes header names capitalised as Go does, because some devices compare them byte by byte.
fn encode(request: &Request<()>) -> Vec<u8> {
    let mut out = Vec::with_capacity(512);
    out.extend_from_slice(format!("GET {} HTTP/1.1\r\n", request.uri()).as_bytes());
    for (name, value) in request.headers() {
        let mut is_first = true;
        out.extend(
            name.as_str().bytes().map(|byte| {
                if std::mem::replace(&mut is_first, byte == b'-') { byte.to_ascii_uppercase() } else { byte }
            }),
        );
        for part in &[b": ", value.as_bytes(), b"\r\n"] {
            out.extend_from_slice(part);
        }
    }
    out.extend_from_slice(b"\r\n");
    out
}

fn malformed(text: impl Into<String>) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, text.into())
}

impl<S: AsyncRead + Unpin> Response<S> {
    /// Returns the announced size of the rest of the body, or 0.
    pub(super) fn announced(&self) -> u64 {
        if let Remaining::Bytes(bytes) = self.head.body { bytes } else { 0 }
    }

    pub(super) fn has_ended(&self) -> bool {
        self.head.body == Remaining::Bytes(0)
    }

    /// Returns the next piece of the body, which is never empty, or `None` at its end.
    pub(super) async fn data(&mut self) -> io::Result<Option<Bytes>> {
        if let Remaining::FirstChunk | Remaining::Chunk(0) = self.head.body {
            self.head.body = self.next_chunk().await?;
        }
        let body = &mut self.head.body;
        let reader = &mut self.reader;
        match body {
            Remaining::Bytes(0) => Ok(None),
            Remaining::Bytes(left) | Remaining::Chunk(left) => {
                reader.fill_or_fail(*left).await?;
                let length = (*left).min(reader.buffer.len() as u64);
                *left -= length;
                Ok(Some(reader.buffer.split_to(length as usize).freeze()))
            }
            Remaining::UntilClose | Remaining::FirstChunk => {
                Ok(reader.fill(0).await?.then(|| reader.buffer.split().freeze()))
            }
        }
    }

    /// Reads up to the data of the next chunk, or through the trailers after the last one.
    async fn next_chunk(&mut self) -> io::Result<Remaining> {
        self.reader.line_bytes = 0;
        if self.head.body != Remaining::FirstChunk && !self.reader.line().await?.is_empty() {
            return Err(malformed("a chunk is longer than its size field"));
        }
        let digits = self.reader.line().await?.split(|byte| *byte == b';').next().unwrap_or_default();
        match number(digits, 16).ok_or_else(|| malformed("the size of a chunk is not a hexadecimal number"))? {
            0 => {
                while !self.reader.line().await?.is_empty() {}
                Ok(Remaining::Bytes(0))
            }
            size => Ok(Remaining::Chunk(size)),
        }
    }

    /// Returns the connection if it can carry another request.
    pub(super) fn into_idle(self) -> Option<S> {
        (self.head.stays_open && self.has_ended() && self.reader.buffer.is_empty()).then_some(self.reader.stream)
    }
}

/// Parses a number with optional surrounding whitespace.
fn number(text: &[u8], radix: u32) -> Option<u64> {
    let digits = std::str::from_utf8(text.trim_ascii()).ok().filter(|digits| !digits.starts_with('+'))?;
    u64::from_str_radix(digits, radix).ok()
}

struct Reader<S> {
    stream: S,
    buffer: BytesMut,
    received: u64,
    /// The line that was read last.
    line: Vec<u8>,
    /// The size of the lines so far, for [`HEAD_BYTES_MAX`].
    line_bytes: usize,
}

impl<S: AsyncRead + Unpin> Reader<S> {
    /// Reads more if the buffer is empty. Returns false at the end of the stream.
    async fn fill(&mut self, expected: u64) -> io::Result<bool> {
        if self.buffer.is_empty() {
            self.buffer.reserve(expected.max(self.received).clamp(READ_BYTES_MIN, READ_BYTES_MAX) as usize);
            self.received += self.stream.read_buf(&mut self.buffer).await? as u64;
        }
        Ok(!self.buffer.is_empty())
    }

    async fn fill_or_fail(&mut self, expected: u64) -> io::Result<()> {
        if self.fill(expected).await? {
            Ok(())
        } else if self.received == 0 {
            Err(io::Error::other("the connection was closed without a response"))
        } else {
            Err(io::Error::other("the connection was closed before the end of the response"))
        }
    }

    /// Returns the beginning of the next line without its end, which is LF or CR LF.
    async fn line(&mut self) -> io::Result<&[u8]> {
        self.line.clear();
        loop {
            self.fill_or_fail(0).await?;
            let end = self.buffer.iter().position(|byte| *byte == b'\n');
            let length = end.map_or(self.buffer.len(), |at| at + 1);
            self.line_bytes += length;
            if self.line_bytes > HEAD_BYTES_MAX {
                return Err(malformed(format!("the headers are larger than {} MiB", HEAD_BYTES_MAX >> 20)));
            }
            let kept = end.unwrap_or(length).min(LINE_BYTES_KEPT - self.line.len());
            self.line.extend_from_slice(&self.buffer[..kept]);
            self.buffer.advance(length);
            if end.is_some() {
                return Ok(self.line.strip_suffix(b"\r").unwrap_or(&self.line));
            }
        }
    }
}
