//! Sends one request to a backend over HTTP or gRPC, and interprets the response with that backend's overrides.

use crate::backend::Backend;
use crate::body::Body;
use crate::grpc::GrpcMethod;
use crate::response::Response;
use crate::transport::Transport;
use crate::{otlp, pyroscope_ingest, remote_write};
use config::{Compression, DestinationRef, Offer, SecretMask};
use http::header::{CONTENT_ENCODING, CONTENT_TYPE};
use http::{HeaderMap, HeaderName, HeaderValue};
use metrics::remote_write::Protocol;
use model::signal::Signal;
use net::client_tls::Alpn;
use net::credentials::{Authorization, Credentials};
use net::http::{ClientOptions, HttpClient, NoReply, SetupError, destination_settings};
use retry::Status;
use std::sync::Arc;

const TENANT: HeaderName = HeaderName::from_static("x-scope-orgid");

fn tenant_header(name: &str) -> Result<(HeaderName, HeaderValue), String> {
    let value = HeaderValue::from_str(name).ok().filter(|_| model::tenant::is_valid(name));
    value.map(|value| (TENANT, value)).ok_or_else(|| format!("the tenant {name:?} is not {}", model::tenant::SYNTAX))
}

/// What a request holds, and how often it has failed. The default is a first request without records.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Attempt {
    pub(crate) items: u64,
    pub(crate) retries: u32,
}

/// Where a request has gone, and its size as it was sent.
struct Transmission {
    url: String,
    bytes: u64,
}

/// One backend, for one signal.
pub(crate) struct Sender {
    url: String,
    headers: HeaderMap,
    tenant: Option<String>,
    credentials: Credentials,
    client: Arc<dyn Transport>,
    grpc: Option<GrpcMethod>,
    backend: Backend,
    success_texts: Vec<String>,
}

impl Sender {
    pub(crate) fn new(id: &str, to: DestinationRef<'_>, signal: Signal) -> Result<Sender, SetupError> {
        let unusable = |why: String| SetupError::Other { destination: id.to_owned(), why };
        let mut headers = HeaderMap::new();
        let mut set = |name: HeaderName, value| drop(headers.insert(name, HeaderValue::from_static(value)));
        set(CONTENT_TYPE, "application/x-protobuf");
        let mut url = to.url();
        let mut grpc = None;
        let backend = match to {
            DestinationRef::Loki(_) => {
                set(CONTENT_ENCODING, "snappy");
                Backend::Loki
            }
            DestinationRef::Otlp(otlp) if otlp.protocol == config::Protocol::Grpc => {
                grpc = Some(GrpcMethod::new(&url, otlp::grpc_path(signal), otlp.compression));
                Backend::Otlp(Compression::None)
            }
            DestinationRef::Otlp(otlp) => {
                url = otlp::http_url(&url, signal);
                match otlp.compression {
                    Compression::None => {}
                    Compression::Gzip => set(CONTENT_ENCODING, "gzip"),
                    Compression::Zstd => set(CONTENT_ENCODING, "zstd"),
                }
                Backend::Otlp(otlp.compression)
            }
            DestinationRef::Pyroscope(pyroscope) => {
                set(CONTENT_TYPE, "application/proto");
                set(HeaderName::from_static("connect-protocol-version"), "1");
                Backend::Pyroscope(pyroscope.url.clone(), pyroscope.external_labels.clone())
            }
            DestinationRef::RemoteWrite(receiver) | DestinationRef::Prometheus(Offer { writer: receiver, .. }) => {
                let protocol = remote_write::protocol(receiver);
                let version = "x-prometheus-remote-write-version";
                set(CONTENT_ENCODING, "snappy");
                set(HeaderName::from_static(version), if protocol == Protocol::Two { "2.0.0" } else { "0.1.0" });
                if protocol == Protocol::Two {
                    set(CONTENT_TYPE, "application/x-protobuf;proto=io.prometheus.write.v2.Request");
                }
                Backend::RemoteWrite(protocol)
            }
            DestinationRef::Edge(_) => {
                return Err(unusable("an edge destination does not accept HTTP requests".into()));
            }
        };
        let protocol = if grpc.is_some() { Alpn::Http2 } else { Alpn::Http1 };
        let options = ClientOptions { protocol, ..ClientOptions::with_timeout(to.common().timeout) };
        let client = HttpClient::new(destination_settings(to.common()), options).ready_for(&url);
        let client = client.map_err(|source| SetupError::Tls { destination: id.to_owned(), source })?;
        let credentials = Credentials::new(id, &url, to.common())?;
        Ok(Sender {
            url,
            headers,
            tenant: to.tenant().map(str::to_owned),
            credentials,
            client: Arc::new(client),
            grpc,
            backend,
            success_texts: to.common().success_texts.clone(),
        })
    }

    /// Replaces the network, if a transport is given.
    pub(crate) fn through(self, transport: Option<Arc<dyn Transport>>) -> Sender {
        Sender { client: transport.unwrap_or(self.client), ..self }
    }

    /// Returns the URL that requests are sent to. It may contain credentials.
    pub(crate) fn url(&self) -> &str {
        &self.url
    }

    /// Returns the mask for a backend's text that is shown apart from [`Response::text`].
    pub(crate) fn mask(&self) -> SecretMask {
        self.credentials.mask(&self.url, None)
    }

    pub(crate) fn credentials(&self) -> &Credentials {
        &self.credentials
    }

    pub(crate) fn reconnect(&self) {
        self.client.reconnect();
    }

    /// Sends a request, and returns the response and the bytes sent. An empty `tenant` stands for the destination's
    /// own.
    pub(crate) async fn send(&self, body: Body, tenant: &str, attempt: Attempt) -> (Response, u64) {
        let mut transmission = Transmission { url: self.url.clone(), bytes: body.bytes().len() as u64 };
        let authorization = self.credentials.read().await;
        let (response, sent) = match authorization {
            Ok(sent) => (self.exchange(&mut transmission, body, tenant, attempt, &sent).await, Some(sent)),
            Err(failure) => (Err(failure), None),
        };
        let mut response = response.unwrap_or_else(Response::none);
        if let (Status::Http(401) | Status::WebPage(401) | Status::Grpc(16), Some(sent)) = (response.status, &sent) {
            self.credentials.invalidate(sent).await;
        }
        if !response.is_plain_success() {
            response.describe(&transmission.url, &self.credentials.mask(&self.url, sent.as_ref()));
        }
        if let (Status::Http(403) | Status::WebPage(403) | Status::Grpc(7), Some(advice)) =
            (response.status, self.credentials.advice_when_forbidden())
        {
            response.text = format!("{}; {advice}", response.text);
        }
        if !tenant.is_empty() && !response.is_plain_success() {
            response.text = format!("{} (tenant {tenant})", response.text);
        }
        (response, transmission.bytes)
    }

    /// Updates `transmission` if the request goes elsewhere or is compressed.
    async fn exchange(
        &self,
        transmission: &mut Transmission,
        given: Body,
        tenant: &str,
        attempt: Attempt,
        authorization: &Authorization,
    ) -> Result<Response, NoReply> {
        let tenant = Some(tenant).filter(|name| !name.is_empty()).or(self.tenant.as_deref());
        let tenant = tenant.map(tenant_header).transpose().map_err(NoReply::not_sent)?;
        if let Some(method) = &self.grpc {
            let mut headers = authorization.headers.clone();
            headers.extend(tenant);
            return method.call(&*self.client, headers, given, &self.backend).await;
        }
        let mut headers = self.headers.clone();
        let mut body = given.bytes().clone();
        match &self.backend {
            Backend::Otlp(compression) => body = otlp::compress(*compression, given).map_err(NoReply::not_sent)?,
            Backend::Pyroscope(base, labels) => {
                if let Some(ingest) = pyroscope_ingest::decode(&body) {
                    transmission.url =
                        pyroscope_ingest::url(base, &ingest.query, labels).map_err(NoReply::not_sent)?.into();
                    headers.clear();
                    headers.extend(HeaderValue::from_str(&ingest.content_type).ok().map(|kind| (CONTENT_TYPE, kind)));
                    body = ingest.body;
                }
            }
            // Receivers count retries by this header.
            Backend::RemoteWrite(_) if attempt.retries > 0 => {
                drop(headers.insert("retry-attempt", attempt.retries.into()))
            }
            Backend::RemoteWrite(_) | Backend::Loki => {}
        }
        headers.extend(tenant);
        for (name, value) in &authorization.headers {
            headers.append(name, value.clone());
        }
        transmission.bytes = body.len() as u64;
        let reply = self.client.post(&transmission.url, headers, body).await?;
        Ok(self.backend.response(&reply, attempt.items, &self.success_texts))
    }
}
