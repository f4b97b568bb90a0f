//! Sends OTLP over gRPC or HTTP.
//!
//! The WAL holds requests unchanged, and concatenated requests are a valid request, so a batch is a list of slices.

use crate::raw_codec::RawCodec;
use crate::response::{SendResult, classify_otlp_grpc, classify_otlp_http, partial_success};
use bytes::Bytes;
use config::destination::url_of;
use config::{Compression, Protocol};
use http::uri::PathAndQuery;
use http::{HeaderMap, HeaderValue};
use hyper_util::rt::TokioIo;
use model::signal::Signal;
use net::client_tls::client_config;
use net::http::{HttpClient, SetupError, chain, client_tls, tokens};
use net::oauth2::TokenSource;
use std::io::Write;
use std::str::FromStr;
use std::time::Duration;
use tonic::codec::CompressionEncoding;
use tonic::metadata::{AsciiMetadataKey, AsciiMetadataValue, MetadataMap};
use tonic::transport::{Channel, Endpoint};

/// Largest request that is put together from several records: gRPC receivers refuse more than 4 MiB by default.
pub const REQUEST_BYTES: usize = 3 << 20;
/// Largest answer that is read. Unit: bytes.
const ANSWER_MAX: usize = 64 << 10;

/// One OTLP backend for one signal.
pub struct OtlpExporter {
    transport: Transport,
    compression: Compression,
    request_bytes: usize,
}

enum Transport {
    Grpc {
        client: Box<tonic::client::Grpc<Channel>>,
        path: PathAndQuery,
        common: Box<config::Common>,
        tokens: Option<Box<TokenSource>>,
    },
    Http(Box<HttpClient>),
}

impl OtlpExporter {
    pub fn new(name: &str, config: &config::OtlpDestination, signal: Signal) -> Result<OtlpExporter, SetupError> {
        let other = |why: String| SetupError::Other { destination: format!("otlp/{name}"), why };
        let url = url_of(config);
        let transport = match config.protocol {
            Protocol::Grpc => {
                let path = match signal {
                    Signal::Traces => "/opentelemetry.proto.collector.trace.v1.TraceService/Export",
                    Signal::Metrics => "/opentelemetry.proto.collector.metrics.v1.MetricsService/Export",
                    Signal::Profiles => "/opentelemetry.proto.collector.profiles.v1development.ProfilesService/Export",
                    Signal::Logs => "/opentelemetry.proto.collector.logs.v1.LogsService/Export",
                };
                let channel = channel(&url, &config.common).map_err(other)?;
                // Servers answer in the encoding of the request.
                let mut client = tonic::client::Grpc::new(channel)
                    .max_decoding_message_size(ANSWER_MAX)
                    .accept_compressed(CompressionEncoding::Gzip)
                    .accept_compressed(CompressionEncoding::Zstd);
                client = match config.compression {
                    Compression::None => client,
                    Compression::Gzip => client.send_compressed(CompressionEncoding::Gzip),
                    Compression::Zstd => client.send_compressed(CompressionEncoding::Zstd),
                };
                Transport::Grpc {
                    client: Box::new(client),
                    path: PathAndQuery::from_static(path),
                    common: Box::new(config.common.clone()),
                    tokens: tokens(&config.common).map_err(|e| other(e.to_string()))?,
                }
            }
            Protocol::Http => {
                let mut headers = HeaderMap::new();
                headers.insert(http::header::CONTENT_TYPE, HeaderValue::from_static("application/x-protobuf"));
                match config.compression {
                    Compression::None => {}
                    Compression::Gzip => {
                        drop(headers.insert(http::header::CONTENT_ENCODING, HeaderValue::from_static("gzip")))
                    }
                    Compression::Zstd => {
                        drop(headers.insert(http::header::CONTENT_ENCODING, HeaderValue::from_static("zstd")))
                    }
                }
                let version = if signal == Signal::Profiles { "v1development" } else { "v1" };
                let url = format!("{}/{version}/{}", url.trim_end_matches('/'), signal.name());
                Transport::Http(Box::new(HttpClient::new(&format!("otlp/{name}"), &url, headers, &config.common)?))
            }
        };
        let request_bytes = usize::try_from(config.limits.request).unwrap_or(usize::MAX);
        Ok(OtlpExporter { transport, compression: config.compression, request_bytes })
    }

    /// Largest request that this backend takes, as configured.
    pub(super) fn request_bytes(&self) -> usize {
        self.request_bytes
    }

    /// Sends one request. Returns the answer and the bytes put on the wire (before TLS).
    pub async fn send(&self, request: Bytes) -> (SendResult, u64) {
        let raw = request.len() as u64;
        match &self.transport {
            Transport::Grpc { client, path, common, tokens } => {
                let mut client = (**client).clone();
                (grpc(&mut client, path.clone(), common, tokens.as_deref(), request).await, raw)
            }
            Transport::Http(client) => {
                let body = match compress(self.compression, request) {
                    Ok(body) => body,
                    Err(e) => {
                        return (
                            SendResult::Retry {
                                status: -1,
                                after: None,
                                text: format!("compressing the request failed: {e}"),
                            },
                            0,
                        );
                    }
                };
                let bytes = body.len() as u64;
                match client.post(body).await {
                    Ok(r) => (classify_otlp_http(r.status, &r.headers, &r.body), bytes),
                    Err(text) => (SendResult::Retry { status: -1, after: None, text }, bytes),
                }
            }
        }
    }
}

fn channel(url: &str, common: &config::Common) -> Result<Channel, String> {
    let unusable = |e: &dyn std::fmt::Display| format!("endpoint {url}: {e}");
    // The library refuses an https address unless it does the TLS itself; ours is done by `dial`, and requests name the true origin.
    let dialled = url.strip_prefix("https://").map(|rest| format!("http://{rest}"));
    let endpoint = Endpoint::from_shared(dialled.unwrap_or_else(|| url.to_owned())).map_err(|e| unusable(&e))?;
    let endpoint = endpoint
        .connect_timeout(Duration::from_secs(5))
        .timeout(common.timeout)
        .tcp_nodelay(true)
        .http2_keep_alive_interval(Duration::from_secs(30))
        .user_agent(concat!("bulkhead/", env!("CARGO_PKG_VERSION")))
        .map_err(|e| e.to_string())?;
    if !url.starts_with("https://") {
        return Ok(endpoint.connect_lazy());
    }
    let tls = client_config(&client_tls(common), &[b"h2"]).map_err(|e| e.to_string())?;
    let connector = tokio_rustls::TlsConnector::from(std::sync::Arc::new(tls));
    let endpoint = endpoint.origin(url.parse().map_err(|e| unusable(&e))?);
    Ok(endpoint.connect_with_connector_lazy(tower::service_fn(move |uri: http::Uri| dial(uri, connector.clone()))))
}

/// TCP, then TLS for the host of the URL.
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

async fn grpc(
    client: &mut tonic::client::Grpc<Channel>,
    path: PathAndQuery,
    common: &config::Common,
    tokens: Option<&TokenSource>,
    request: Bytes,
) -> SendResult {
    let mut request = tonic::Request::new(vec![request]);
    if let Err(text) = metadata(common, request.metadata_mut()) {
        return SendResult::Retry { status: -1, after: None, text };
    }
    let token = match tokens {
        Some(tokens) => match tokens.token().await {
            Ok(token) => Some(token),
            Err(text) => return SendResult::Retry { status: -1, after: None, text },
        },
        None => None,
    };
    let header = token.as_ref().map(|token| AsciiMetadataValue::from_str(&format!("Bearer {}", token.expose())));
    match header {
        Some(Ok(value)) => drop(request.metadata_mut().insert("authorization", value)),
        Some(Err(_)) => {
            return SendResult::Retry { status: -1, after: None, text: "the token is not visible ASCII".into() };
        }
        None => {}
    }
    if let Err(e) = client.ready().await {
        return SendResult::Retry { status: -1, after: None, text: chain(&e) };
    }
    match client.unary(request, path, RawCodec).await {
        Ok(response) => partial_success(&response.into_inner()),
        Err(status) => {
            if let (tonic::Code::Unauthenticated, Some(tokens), Some(token)) = (status.code(), tokens, &token) {
                tokens.invalidate(token).await;
            }
            classify_otlp_grpc(&status)
        }
    }
}

/// Headers and credentials, read now.
fn metadata(common: &config::Common, to: &mut MetadataMap) -> Result<(), String> {
    for (name, value) in &common.headers {
        let value = value.read().map_err(|e| e.to_string())?;
        let key = AsciiMetadataKey::from_str(name).map_err(|_| format!("header {name} is no gRPC metadata name"))?;
        let value =
            AsciiMetadataValue::from_str(value.expose()).map_err(|_| format!("header {name} is not visible ASCII"))?;
        to.insert(key, value);
    }
    if let Some(value) = common.authorization().map_err(|e| e.to_string())? {
        let value = AsciiMetadataValue::from_str(value.expose()).map_err(|_| "the credential is not visible ASCII")?;
        to.insert("authorization", value);
    }
    Ok(())
}

fn compress(how: Compression, request: Bytes) -> std::io::Result<Bytes> {
    match how {
        Compression::None => Ok(request),
        Compression::Gzip => {
            let mut out =
                flate2::write::GzEncoder::new(Vec::with_capacity(request.len() / 4), flate2::Compression::fast());
            out.write_all(&request)?;
            Ok(out.finish()?.into())
        }
        Compression::Zstd => Ok(zstd::bulk::compress(&request, 1)?.into_boxed_slice().into()),
    }
}
