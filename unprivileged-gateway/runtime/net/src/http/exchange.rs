//! One HTTP/1 request on a connection that the caller has opened.
//!
//! It serves the callers that cannot use a pool, because they check the certificate themselves or take the connection
//! over. The caller sets the `Host` header and the timeout.

use crate::byte_stream::ByteStream;
use bytes::Bytes;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use tokio::task::JoinSet;

#[derive(Debug, thiserror::Error)]
pub enum BodyError {
    #[error("the response is larger than {} MiB", .bytes_max >> 20)]
    TooLarge { bytes_max: usize },
    #[error(transparent)]
    Broken(Box<dyn std::error::Error + Send + Sync>),
}

/// A request whose response has begun. Dropping it closes the connection.
pub struct Exchange {
    response: Response<Incoming>,
    /// The connection stays open as long as its sender and its task exist.
    _sender: http1::SendRequest<Full<Bytes>>,
    _driver: JoinSet<hyper::Result<()>>,
}

impl Exchange {
    /// Sends the request, and waits for the headers of the response.
    pub async fn start(stream: impl ByteStream + 'static, request: Request<Bytes>) -> hyper::Result<Exchange> {
        // With a box, hyper's client is not compiled again for each type of stream.
        let stream: Box<dyn ByteStream> = Box::new(stream);
        let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
        let mut driver = JoinSet::new();
        driver.spawn(connection.with_upgrades());

        let response = sender.send_request(request.map(Full::new)).await?;
        Ok(Exchange { response, _sender: sender, _driver: driver })
    }

    pub fn status(&self) -> StatusCode {
        self.response.status()
    }

    /// Reads the whole body of the response.
    pub async fn body(mut self, bytes_max: usize) -> Result<Bytes, BodyError> {
        match Limited::new(self.response.body_mut(), bytes_max).collect().await {
            Ok(body) => Ok(body.to_bytes()),
            Err(error) if error.is::<LengthLimitError>() => Err(BodyError::TooLarge { bytes_max }),
            Err(error) => Err(BodyError::Broken(error)),
        }
    }

    /// Takes the connection over after a response with the status 101.
    pub async fn upgrade(mut self) -> hyper::Result<Upgraded> {
        hyper::upgrade::on(&mut self.response).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    async fn answered_with(response: String) -> Exchange {
        let (client, mut server) = tokio::io::duplex(4096);
        tokio::spawn(async move {
            server.read_u8().await?;
            server.write_all(response.as_bytes()).await
        });
        Exchange::start(client, Request::new(Bytes::new())).await.unwrap()
    }

    #[tokio::test]
    async fn a_body_is_read_up_to_its_limit() {
        const MIB: usize = 1 << 20;
        let response = |len: usize| format!("HTTP/1.1 200 OK\r\ncontent-length: {len}\r\n\r\n{}", "x".repeat(len));

        let body = answered_with(response(MIB)).await.body(MIB).await.unwrap();
        assert_eq!(body.len(), MIB);

        let error = answered_with(response(MIB + 1)).await.body(MIB).await.unwrap_err();
        assert_eq!(error.to_string(), "the response is larger than 1 MiB");
    }
}
