//! The stream of an outgoing connection, which hides whether it has TLS or runs through a tunnel.

use tokio::io::{AsyncRead, AsyncWrite};

/// A socket, with or without TLS around it.
pub trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> ByteStream for T {}
