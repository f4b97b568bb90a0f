//! Distinguishes HTTP/2 from HTTP/1.1 by the first bytes of a connection, which the protocol then reads again.

use super::header_timeout::HeaderTimer;
use bytes::{Buf, Bytes};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::time::{Instant, timeout_at};

/// The first bytes that an HTTP/2 client sends (RFC 9113, section 3.4).
const PREFACE: &[u8; 24] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// The head of the error response for HTTP/1.1 clients of a listener that requires HTTP/2.
const REFUSAL_HEAD: &str = "HTTP/1.1 400 Bad Request\r\ncontent-type: text/plain\r\nconnection: close\r\n\r\n";

/// Reads until the protocol is known. Returns `None` if the peer disconnects, sends nothing for `idle`, or takes longer
/// than `max_wait` after its first byte.
pub(super) async fn read<S: AsyncRead + Unpin>(
    mut stream: S,
    idle: Duration,
    max_wait: Duration,
) -> Option<Prefixed<S>> {
    let mut got = [0; PREFACE.len()];
    let mut filled = 0;
    let mut deadline = Instant::now() + idle;
    while filled < got.len() && got[..filled] == PREFACE[..filled] {
        match timeout_at(deadline, stream.read(&mut got[filled..])).await {
            Ok(Ok(count)) if count > 0 => filled += count,
            _ => return None,
        }
        deadline = deadline.min(Instant::now() + max_wait);
    }
    Some(Prefixed { front: Bytes::copy_from_slice(&got[..filled]), stream, timer: None })
}

impl<S: AsyncRead + AsyncWrite + Unpin> Prefixed<S> {
    pub(super) fn is_http2(&self) -> bool {
        self.front == PREFACE[..]
    }

    /// Whether the bytes begin with the record of a TLS handshake.
    pub(super) fn is_tls(&self) -> bool {
        self.front.first() == Some(&0x16)
    }

    /// Whether the bytes begin a request that carries no records, such as a health check.
    pub(super) fn is_http1_read(&self) -> bool {
        self.front.starts_with(b"GET") || self.front.starts_with(b"HEAD")
    }

    /// Reports every later read to `timer`.
    pub(super) fn timed(self, timer: Arc<HeaderTimer>) -> Prefixed<S> {
        Prefixed { timer: Some(timer), ..self }
    }

    /// Sends an error to an HTTP/1.1 client of a listener that accepts only HTTP/2.
    pub(super) async fn refuse_http1(mut self, text: &str) -> io::Result<()> {
        if self.front.iter().all(|byte| byte.is_ascii_graphic() || byte.is_ascii_whitespace()) {
            self.write_all(format!("{REFUSAL_HEAD}{text}\n").as_bytes()).await?;
            self.shutdown().await?;
            // Unread bytes would turn the close into a reset, and the client could lose the message.
            tokio::io::copy(&mut self.take(DISCARD_BYTES_MAX), &mut tokio::io::sink()).await?;
        }
        Ok(())
    }
}

/// The maximum number of request bytes that are read and discarded after the error response.
const DISCARD_BYTES_MAX: u64 = 64 << 10;

/// A stream that replays the bytes that were already read from it.
pub(super) struct Prefixed<S> {
    front: Bytes,
    stream: S,
    timer: Option<Arc<HeaderTimer>>,
}

impl<S: AsyncRead + Unpin> AsyncRead for Prefixed<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        let read = if self.front.has_remaining() {
            let length = self.front.len().min(buf.remaining());
            buf.put_slice(&self.front.split_to(length));
            Poll::Ready(Ok(()))
        } else {
            Pin::new(&mut self.stream).poll_read(cx, buf)
        };
        if let Some(timer) = &self.timer
            && buf.filled().len() > before
        {
            timer.on_read();
        }
        read
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Prefixed<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, bufs)
    }
    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}
