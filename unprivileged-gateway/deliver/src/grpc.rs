//! Unary gRPC calls with messages that are already encoded.
//!
//! The WAL holds OTLP requests as their senders wrote them, so nothing is decoded or encoded on the way to a backend.

use crate::otlp;
use crate::response::Response;
use crate::sender::Backend;
use bytes::{Buf, BufMut, Bytes};
use config::{Compression, OtlpDestination};
use http::uri::PathAndQuery;
use http_body_util::{BodyExt, Limited};
use hyper_util::rt::TokioIo;
use net::client_tls::client_config;
use net::http::{NoReply, RESPONSE_BYTES_MAX, Reply, client_tls};
use net::renewed::Renewed;
use retry::{Failure, Meaning, Status};
use std::error::Error;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tonic::codec::{Codec, CompressionEncoding, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::transport::{Channel, Endpoint};
use tower::ServiceExt;

pub(crate) struct GrpcClient {
    /// The channel is made at its first use, because that needs the destination's event loop.
    channel: Renewed<Arc<OnceLock<Channel>>>,
    endpoint: Endpoint,
    tls: Option<tokio_rustls::TlsConnector>,
    path: &'static str,
    compression: Compression,
    timeout: Duration,
}

impl GrpcClient {
    pub(crate) fn new(url: &str, path: &'static str, to: &OtlpDestination) -> Result<GrpcClient, String> {
        let unusable = |e: &dyn std::fmt::Display| format!("endpoint {}: {e}", config::mask_url(url));
        // The library refuses an https address unless it does the TLS itself. Ours is done by `dial`, and requests name
        // the true origin.
        let dialled = url.strip_prefix("https://").map(|rest| format!("http://{rest}"));
        let mut endpoint = Endpoint::from_shared(dialled.clone().unwrap_or_else(|| url.to_owned()))
            .map_err(|e| unusable(&e))?
            .connect_timeout(Duration::from_secs(5))
            .tcp_nodelay(true)
            .http2_keep_alive_interval(Duration::from_secs(30))
            .user_agent(concat!("bulkhead/", env!("CARGO_PKG_VERSION")))
            .map_err(|e| unusable(&e))?;
        let mut tls = None;
        if dialled.is_some() {
            tls = Some(Arc::new(client_config(&client_tls(&to.common), &[b"h2"]).map_err(|e| e.to_string())?).into());
            endpoint = endpoint.origin(url.parse().map_err(|e| unusable(&e))?);
        }
        let channel = Renewed::new(|| Ok(Arc::default()))?;
        Ok(GrpcClient { channel, endpoint, tls, path, compression: to.compression, timeout: to.common.timeout })
    }

    pub(crate) fn reconnect(&self) {
        self.channel.renew();
    }

    fn channel(&self) -> Channel {
        let connect = || match self.tls.clone() {
            Some(tls) => {
                self.endpoint.connect_with_connector_lazy(tower::service_fn(move |uri| dial(uri, tls.clone())))
            }
            None => self.endpoint.connect_lazy(),
        };
        self.channel.get().get_or_init(connect).clone()
    }

    pub(crate) async fn call(
        &self,
        headers: http::HeaderMap,
        body: Bytes,
        backend: &Backend,
    ) -> Result<Response, NoReply> {
        let (channel, foreign) = (self.channel(), Arc::new(OnceLock::new()));
        let slot = foreign.clone();
        let service = tower::service_fn(move |request| Box::pin(exchange(channel.clone(), request, slot.clone())));
        // Servers respond in the encoding of the request.
        let client = tonic::client::Grpc::new(service)
            .max_decoding_message_size(DECODED_BYTES_MAX)
            .accept_compressed(CompressionEncoding::Gzip)
            .accept_compressed(CompressionEncoding::Zstd);
        let mut client = match self.compression {
            Compression::None => client,
            Compression::Gzip => client.send_compressed(CompressionEncoding::Gzip),
            Compression::Zstd => client.send_compressed(CompressionEncoding::Zstd),
        };
        let mut request = tonic::Request::new(body);
        *request.metadata_mut() = tonic::metadata::MetadataMap::from_headers(headers);
        let call = client.unary(request, PathAndQuery::from_static(self.path), RawCodec);
        let timed_out = |_| NoReply::new(&tonic::TimeoutExpired(()), false);
        let status = match tokio::time::timeout(self.timeout, call).await.map_err(timed_out)? {
            Ok(reply) => {
                let mut response = Response::new(Status::Grpc(0), b"", &[]);
                otlp::read_partial_success(&mut response, reply.get_ref());
                return Ok(response);
            }
            Err(status) => status,
        };
        if let Some(reply) = foreign.get() {
            let mut response = Response::http(reply, None, &[]);
            if response.meaning == Meaning::Success {
                response.refuse("the response is not gRPC; write `protocol: http`, or name the port for gRPC");
            }
            return Ok(response);
        }
        // A status that the server has sent has no source.
        if let Some(cause) = status.source() {
            let mut causes = std::iter::successors(Some(cause), |cause| (*cause).source());
            return Err(NoReply::new(cause, causes.any(|cause| cause.is::<tonic::ConnectError>())));
        }
        let mut response =
            Response::new(Status::Grpc(status.code() as u8), status.message().as_bytes(), &backend.overrides());
        if status.message().contains(&format!("the limit is: {DECODED_BYTES_MAX} ")) {
            // It is the response that was too large, not the request.
            response.meaning = Meaning::Failed(Failure::ServerError);
        }
        Ok(Response { retry_after: otlp::retry_info(status.details()), ..response })
    }
}

/// It differs from the default limit of servers, so that the error of our own decoder can be told from theirs.
const DECODED_BYTES_MAX: usize = RESPONSE_BYTES_MAX + 1;

/// Passes a request on. A response that is not gRPC, such as a proxy's error page, is put into `foreign`.
async fn exchange(
    channel: Channel,
    request: http::Request<tonic::body::Body>,
    foreign: Arc<OnceLock<Reply>>,
) -> Result<http::Response<tonic::body::Body>, Box<dyn Error + Send + Sync>> {
    let response = channel.oneshot(request).await?;
    let content_type = response.headers().get(http::header::CONTENT_TYPE).map(http::HeaderValue::as_bytes);
    if content_type.is_some_and(|kind| kind.starts_with(b"application/grpc"))
        || response.headers().contains_key("grpc-status")
    {
        return Ok(response);
    }
    let (head, body) = response.into_parts();
    let body = Limited::new(body, RESPONSE_BYTES_MAX).collect().await.map(|body| body.to_bytes().into());
    foreign.get_or_init(|| Reply {
        status: head.status.as_u16(),
        headers: head.headers,
        body: body.unwrap_or_default(),
    });
    Err("the response is not gRPC".into())
}

/// Connects with TCP, and then with TLS for the host of the URL.
async fn dial(
    uri: http::Uri,
    tls: tokio_rustls::TlsConnector,
) -> std::io::Result<TokioIo<tokio_rustls::client::TlsStream<tokio::net::TcpStream>>> {
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']).to_owned();
    let socket = tokio::net::TcpStream::connect((host.as_str(), uri.port_u16().unwrap_or(443))).await?;
    socket.set_nodelay(true)?;
    let name = rustls::pki_types::ServerName::try_from(host).map_err(std::io::Error::other)?;
    Ok(TokioIo::new(tls.connect(name, socket).await?))
}

/// Passes the bytes of messages through unchanged.
struct RawCodec;

impl Codec for RawCodec {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = RawCodec;
    type Decoder = RawCodec;

    fn encoder(&mut self) -> RawCodec {
        RawCodec
    }

    fn decoder(&mut self) -> RawCodec {
        RawCodec
    }
}

impl Encoder for RawCodec {
    type Item = Bytes;
    type Error = tonic::Status;

    fn encode(&mut self, message: Bytes, out: &mut EncodeBuf<'_>) -> Result<(), tonic::Status> {
        out.put(message);
        Ok(())
    }
}

impl Decoder for RawCodec {
    type Item = Bytes;
    type Error = tonic::Status;

    fn decode(&mut self, src: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, tonic::Status> {
        Ok(Some(src.copy_to_bytes(src.remaining())))
    }
}
