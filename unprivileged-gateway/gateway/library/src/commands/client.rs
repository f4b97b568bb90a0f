//! The HTTP client with which commands query the running gateway at `http.listen`.
//!
//! It authenticates as `http.auth` requires, by default with the token file. With `http.tls` it accepts only the
//! certificate in `cert_file`. It has no client certificate, so `auth: mtls` is not supported.

use crate::cli::Exit;
use admin::TOKEN_FILE;
use api::ErrorResponse;
use bytes::Bytes;
use config::{Auth, Config, Secret};
use http::{HeaderValue, Method, Request, header};
use net::client_tls::{Alpn, TlsClient, TlsSettings};
use net::http::Exchange;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;
use std::io::{self, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// The gateway is on the same machine, so a short timeout is enough.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The maximum size of a response. A quarantined item or an export page with one 64 MiB frame must fit.
const RESPONSE_BYTES_MAX: usize = 128 << 20;
const TOKEN_BYTES_MAX: u64 = 4096;

#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    #[error("{0}")]
    Impossible(String),
    #[error("cannot reach the gateway at {address}: {why}; pass its configuration with -c, or its address with --http")]
    Unreachable { address: SocketAddr, why: String },
    #[error("the gateway at {address} returned HTTP {status}: {message}")]
    Refused { address: SocketAddr, status: u16, message: String },
}

impl ClientError {
    /// Prints the error and returns its exit code.
    pub(crate) fn report(&self, err: &mut dyn Write) -> io::Result<Exit> {
        writeln!(err, "error: {self}")?;
        Ok(if matches!(self, ClientError::Impossible(_)) { Exit::Failed } else { Exit::Unavailable })
    }
}

/// A response, or a part of one, with its JSON. `--format json` prints that, so it includes a newer gateway's fields.
#[derive(Default)]
pub(crate) struct WithJson<T> {
    pub(crate) body: T,
    pub(crate) json: Value,
}

impl<T: Serialize> WithJson<T> {
    pub(crate) fn new(body: T) -> WithJson<T> {
        WithJson { json: serde_json::to_value(&body).unwrap_or_default(), body }
    }
}

impl<'de, T: DeserializeOwned> Deserialize<'de> for WithJson<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<WithJson<T>, D::Error> {
        let json = Value::deserialize(deserializer)?;
        Ok(WithJson { body: T::deserialize(&json).map_err(D::Error::custom)?, json })
    }
}

/// Percent-encodes a path segment or a query value.
pub(crate) fn encode(text: &str) -> String {
    utf8_percent_encode(text, NON_ALPHANUMERIC).to_string()
}

pub struct Client {
    runtime: tokio::runtime::Runtime,
    address: SocketAddr,
    authorization: Option<HeaderValue>,
    tls: Option<PinnedTls>,
}

impl Client {
    pub(crate) fn new(config: &Config) -> Result<Client, ClientError> {
        let listen = config.http.listen;
        if listen.port() == 0 {
            return Err(ClientError::Impossible(
                "http.listen has port 0, so the gateway's port is unknown; pass its address with --http".into(),
            ));
        }
        let ip = match listen.ip() {
            IpAddr::V4(ip) if ip.is_unspecified() => IpAddr::V4(Ipv4Addr::LOCALHOST),
            IpAddr::V6(ip) if ip.is_unspecified() => IpAddr::V6(Ipv6Addr::LOCALHOST),
            ip => ip,
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        Ok(Client {
            runtime: runtime.map_err(|e| ClientError::Impossible(format!("failed to start the async runtime: {e}")))?,
            address: SocketAddr::new(ip, listen.port()),
            authorization: authorization(config)?,
            tls: tls(config)?,
        })
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    /// Sends a GET request. `path` is relative to `/api/v1/` and may have a query string.
    pub(crate) fn get<T: DeserializeOwned>(&self, path: &str, time_limit: Duration) -> Result<T, ClientError> {
        self.parse(&self.fetch(Method::GET, &format!("/api/v1/{path}"), String::new(), time_limit)?)
    }

    /// Sends a POST request without a body. `path` is relative to `/api/v1/`.
    pub(crate) fn post<T: DeserializeOwned>(&self, path: &str, time_limit: Duration) -> Result<T, ClientError> {
        self.parse(&self.fetch(Method::POST, &format!("/api/v1/{path}"), String::new(), time_limit)?)
    }

    /// Returns the response to a GET request as text. `path` is absolute.
    pub(crate) fn get_text(&self, path: &str, time_limit: Duration) -> Result<String, ClientError> {
        self.fetch(Method::GET, path, String::new(), time_limit).map(|text| String::from_utf8_lossy(&text).into_owned())
    }

    /// Parses a response. It goes through a [`Value`], so that only one deserialiser is compiled for each type.
    pub(crate) fn parse<T: DeserializeOwned>(&self, body: &[u8]) -> Result<T, ClientError> {
        let json: Value = serde_json::from_slice(body)
            .map_err(|_| self.unreachable("the response is not JSON, so another program may be using the port"))?;
        T::deserialize(&json).map_err(|e| self.unreachable(format!("the response has an unexpected format ({e})")))
    }

    pub(crate) fn fetch(
        &self,
        method: Method,
        path: &str,
        body: String,
        time_limit: Duration,
    ) -> Result<Bytes, ClientError> {
        let mut request = Request::new(Bytes::from(body));
        let impossible = |e: &dyn std::fmt::Display| ClientError::Impossible(format!("{path}: {e}"));
        *request.method_mut() = method;
        *request.uri_mut() = path.parse().map_err(|e| impossible(&e))?;
        let host = HeaderValue::from_bytes(self.address.to_string().as_bytes()).map_err(|e| impossible(&e))?;
        request.headers_mut().insert(header::HOST, host);
        if let Some(authorization) = &self.authorization {
            request.headers_mut().insert(header::AUTHORIZATION, authorization.clone());
        }

        self.runtime.block_on(async {
            match timeout(time_limit, self.connect_and_send(request)).await {
                Ok(response) => response,
                Err(_) => Err(self.unreachable(format!("no response within {} s", time_limit.as_secs()))),
            }
        })
    }

    fn unreachable(&self, why: impl ToString) -> ClientError {
        ClientError::Unreachable { address: self.address, why: why.to_string() }
    }

    async fn connect_and_send(&self, request: Request<Bytes>) -> Result<Bytes, ClientError> {
        let socket = match timeout(CONNECT_TIMEOUT, TcpStream::connect(self.address)).await {
            Ok(connected) => connected.map_err(|e| self.unreachable(e))?,
            Err(_) => {
                return Err(self.unreachable(format!("connection timed out after {} s", CONNECT_TIMEOUT.as_secs())));
            }
        };

        let Some(tls) = &self.tls else { return self.exchange(socket, request).await };
        let stream = tls.client.connect(socket, &self.address.ip().to_string(), Alpn::Http1).await;
        let stream = stream.map_err(|e| self.unreachable(format!("https: {e}")))?;
        let presented = stream.ssl().peer_certificate().and_then(|certificate| certificate.to_der().ok());
        if presented.as_ref() != Some(&tls.certificate) {
            return Err(self.unreachable("https: its certificate differs from http.tls.cert_file"));
        }
        self.exchange(stream, request).await
    }

    async fn exchange(
        &self,
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        request: Request<Bytes>,
    ) -> Result<Bytes, ClientError> {
        let is_text = request.uri().path().starts_with("/-/");
        let exchange = Exchange::start(stream, request).await.map_err(|e| self.unreachable(e))?;
        let status = exchange.status();
        let body = exchange.body(RESPONSE_BYTES_MAX).await.map_err(|e| self.unreachable(e))?;
        if status.is_success() {
            return Ok(body);
        }

        // Only the routes below `/api` report errors as JSON.
        let text = || if is_text { String::from_utf8_lossy(&body).into_owned() } else { String::new() };
        let reported = self.parse::<ErrorResponse>(&body).map_or_else(|_| text(), |response| response.error);
        let reported = match status.as_u16() {
            // The HTTP library sends this status without a body.
            414 | 431 => format!("the request exceeds {} KiB; shorten its filters", admin::HEADER_BYTES_MAX >> 10),
            _ if reported.is_empty() => "no error message".to_owned(),
            _ => reported,
        };
        let help = if status == 401 {
            "; pass its configuration with -c, or its storage directory, such as --storage /var/lib/bulkhead; on \
             another machine, set BULKHEAD_SET=http.auth.bearer_file=FILE to a file with its token"
        } else {
            ""
        };
        Err(ClientError::Refused {
            address: self.address,
            status: status.as_u16(),
            message: format!("{reported}{help}"),
        })
    }
}

/// Returns the `Authorization` header that `http.auth` requires.
fn authorization(config: &Config) -> Result<Option<HeaderValue>, ClientError> {
    let bearer = |secret: Secret| Secret::new(format!("Bearer {}", secret.expose()));
    let text = match &config.http.auth {
        Auth::Open => return Ok(None),
        Auth::Mtls => {
            return Err(ClientError::Impossible(
                "the gateway requires a client certificate (http.auth: mtls), which this command does not support"
                    .into(),
            ));
        }
        Auth::Unset | Auth::TenantTokens(_) => match token(config)? {
            Some(token) => bearer(token),
            None => return Ok(None),
        },
        Auth::Bearer(source) => bearer(source.read().map_err(|e| ClientError::Impossible(e.to_string()))?),
        Auth::Basic(basic) => basic.header().map_err(|e| ClientError::Impossible(e.to_string()))?,
    };
    let mut value = HeaderValue::from_bytes(text.expose().as_bytes())
        .map_err(|_| ClientError::Impossible("the credential in http.auth is not a valid HTTP header value".into()))?;
    value.set_sensitive(true);
    Ok(Some(value))
}

/// Reads the token in `storage.path`. Returns `None` if the gateway has not created it yet.
fn token(config: &Config) -> Result<Option<Secret>, ClientError> {
    use std::io::Read;
    let path = config.storage.path.join(TOKEN_FILE);
    let mut text = String::new();
    match std::fs::File::open(&path).and_then(|file| file.take(TOKEN_BYTES_MAX).read_to_string(&mut text)) {
        Ok(_) => Ok(Some(Secret::new(text.trim()))),
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(e) => Err(ClientError::Impossible(format!(
            "cannot read the API token {}: {e}; run this command as the gateway's user",
            path.display()
        ))),
    }
}

fn tls(config: &Config) -> Result<Option<PinnedTls>, ClientError> {
    let Some(files) = &config.http.tls else { return Ok(None) };
    let impossible = |e: &dyn std::fmt::Display| {
        ClientError::Impossible(format!("cannot load the gateway's certificate {}: {e}", files.cert_file.display()))
    };
    let certificate = net::tls::certificates(&files.cert_file).map_err(|e| impossible(&e))?[0].to_vec();
    let client =
        TlsClient::new(TlsSettings { insecure: true, ..TlsSettings::default() }).map_err(|e| impossible(&e))?;
    Ok(Some(PinnedTls { client, certificate }))
}

/// Accepts only the configured certificate, regardless of its names and CA.
struct PinnedTls {
    client: TlsClient,
    certificate: Vec<u8>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::{ServiceChange, ServicesResponse};

    #[test]
    fn a_response_of_another_version_is_read_and_its_json_is_kept() {
        let sent = serde_json::json!({ "services": [{ "name": "cart", "change": "flapping", "added": 1 }] });
        let WithJson::<ServicesResponse> { body, json } = serde_json::from_value(sent.clone()).unwrap();
        assert_eq!((&*body.services[0].name, body.services[0].change, json), ("cart", ServiceChange::None, sent));
    }
}
