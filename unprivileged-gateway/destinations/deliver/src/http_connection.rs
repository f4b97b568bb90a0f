//! The connection of every backend that is reached over HTTP or gRPC. It adds the tenant and the credentials to the
//! requests of an [`HttpProtocol`], and masks secrets in the responses.

use crate::body::Body;
use crate::connection::{Attempt, CheckError, Checked, Connection};
use crate::destination::ConnectContext;
use crate::http_protocol::{HttpProtocol, HttpRequest};
use crate::response::Response;
use crate::transport::Transport;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::{HeaderName, HeaderValue};
use net::client_tls::Alpn;
use net::credentials::{Authorization, Credentials};
use net::http::{ClientOptions, HttpClient, NoReply, SetupError, Stage, destination_settings};
use retry::{Failure, Meaning, Status};
use std::sync::Arc;

/// Loki and Pyroscope refuse an empty request with these phrases, which shows that it has reached them.
const EMPTY_PHRASES: [&str; 2] = ["at least one valid stream is required", "no profiles received"];
const TENANT: HeaderName = HeaderName::from_static("x-scope-orgid");
/// Status codes of gRPC.
const PERMISSION_DENIED: u8 = 7;
const UNAVAILABLE: u8 = 14;
const UNAUTHENTICATED: u8 = 16;

fn tenant_header(name: &str) -> Result<(HeaderName, HeaderValue), String> {
    match HeaderValue::from_bytes(name.as_bytes()) {
        Ok(value) if model::tenant::is_valid(name) => Ok((TENANT, value)),
        _ => Err(format!("the tenant {name:?} is not {}", model::tenant::SYNTAX)),
    }
}

/// Where a request has gone, and its size as it was sent.
struct Transmission {
    url: String,
    bytes: u64,
}

struct HttpConnection {
    url: String,
    tenant: Option<String>,
    credentials: Credentials,
    client: Arc<dyn Transport>,
    protocol: Box<dyn HttpProtocol>,
    success_texts: Vec<String>,
}

pub(crate) fn connect(
    context: ConnectContext<'_>,
    url: String,
    protocol: Box<dyn HttpProtocol>,
) -> Result<Arc<dyn Connection>, SetupError> {
    let common = context.to.common();
    let version = if protocol.is_grpc() { Alpn::Http2 } else { Alpn::Http1 };
    let options = ClientOptions { protocol: version, ..ClientOptions::with_timeout(common.timeout) };
    let client = HttpClient::new(destination_settings(common), options).ready_for(&url);
    let client = client.map_err(|source| SetupError::Tls { destination: context.id.to_owned(), source })?;

    Ok(Arc::new(HttpConnection {
        credentials: Credentials::new(context.id, &url, common)?,
        url,
        tenant: context.to.tenant().map(str::to_owned),
        client: context.transport.cloned().unwrap_or_else(|| Arc::new(client)),
        protocol,
        success_texts: common.success_texts.clone(),
    }))
}

impl Connection for HttpConnection {
    fn send<'a>(&'a self, body: Body, tenant: &'a str, attempt: Attempt) -> BoxFuture<'a, (Response, u64)> {
        Box::pin(self.send_authorized(body, tenant, attempt))
    }

    fn check(&self) -> BoxFuture<'_, Result<Checked, CheckError>> {
        Box::pin(self.send_empty())
    }

    fn describe(&self, response: &mut Response) {
        response.describe(&self.url, &self.credentials.mask(&self.url, None));
    }

    fn reconnect(&self) {
        self.client.reconnect();
    }
}

impl HttpConnection {
    /// Returns the response and the size of the request. An empty `tenant` stands for the configured one, if any.
    async fn send_authorized(&self, body: Body, tenant: &str, attempt: Attempt) -> (Response, u64) {
        let mut transmission = Transmission { url: self.url.clone(), bytes: body.bytes().len() as u64 };
        let authorization = match self.credentials.read().await {
            Ok(authorization) => authorization,
            Err(failure) => {
                let mut response = Response::none(failure);
                self.explain(&mut response, &transmission.url, tenant, None);
                return (response, transmission.bytes);
            }
        };

        let result = self.exchange(&mut transmission, body, tenant, attempt, &authorization).await;
        let mut response = result.unwrap_or_else(Response::none);
        if matches!(response.status, Status::Http(401) | Status::WebPage(401) | Status::Grpc(UNAUTHENTICATED)) {
            self.credentials.invalidate(&authorization).await;
        }

        self.explain(&mut response, &transmission.url, tenant, Some(&authorization));
        (response, transmission.bytes)
    }

    /// Writes the text that users see for a response other than a plain success, with secrets masked.
    fn explain(&self, response: &mut Response, url: &str, tenant: &str, authorization: Option<&Authorization>) {
        if !response.is_plain_success() || response.is_warning {
            response.describe(url, &self.credentials.mask(&self.url, authorization));
        }
        let is_forbidden =
            matches!(response.status, Status::Http(403) | Status::WebPage(403) | Status::Grpc(PERMISSION_DENIED));
        if let Some(advice) = self.credentials.advice_when_forbidden()
            && is_forbidden
        {
            response.text = format!("{}; {advice}", response.text);
        }
        if !tenant.is_empty() && !response.is_plain_success() {
            response.text = format!("{} (tenant {tenant})", response.text);
        }
    }

    /// Sends one request. Except for gRPC, it sets `transmission` to the final URL and the size after compression.
    async fn exchange(
        &self,
        transmission: &mut Transmission,
        given: Body,
        tenant: &str,
        attempt: Attempt,
        authorization: &Authorization,
    ) -> Result<Response, NoReply> {
        let tenant = if tenant.is_empty() { self.tenant.as_deref() } else { Some(tenant) };
        let tenant = tenant.map(tenant_header).transpose().map_err(NoReply::not_sent)?;

        let HttpRequest { url, mut headers, body } = self.protocol.request(given, attempt)?;
        let url = url.as_ref().unwrap_or(&self.url);
        headers.extend(tenant);
        if self.protocol.is_grpc() {
            // The headers of the protocol replace configured ones of the same name.
            let own = std::mem::replace(&mut headers, authorization.headers.clone());
            headers.extend(own);
        } else {
            for (name, value) in &authorization.headers {
                headers.append(name, value.clone());
            }
            transmission.url.clone_from(url);
            transmission.bytes = body.len() as u64;
        }

        let reply = self.client.post(url, headers, body).await?;
        Ok(self.protocol.response(&reply, attempt.items, &self.success_texts))
    }

    async fn send_empty(&self) -> Result<Checked, CheckError> {
        // A failure here is not the backend's, so it gets no hint.
        self.credentials.read().await.map_err(CheckError::Credentials)?;

        let body = Bytes::from_static(self.protocol.empty_body());
        let (response, _) = self.send(body.into(), "", Attempt::default()).await;
        let is_reached = EMPTY_PHRASES.iter().any(|phrase| response.message.contains(phrase));
        if is_reached || matches!(response.meaning, Meaning::Success | Meaning::Failed(Failure::Limited)) {
            return Ok(Checked::Reached(config::mask_url(&self.url)));
        }

        let hint = hint(&response, &self.protocol.url_advice());
        Err(CheckError::Refused { response: response.text, hint })
    }
}

fn hint(response: &Response, url_advice: &str) -> String {
    match response.status {
        // These errors already include advice.
        _ if response.stage == Stage::Handshake => String::new(),
        Status::Http(200..=399) | Status::WebPage(300..=399) => String::new(),
        Status::NotSent if response.stage == Stage::Unreachable => "; is the backend running?".to_owned(),
        Status::NotSent | Status::Other => String::new(),
        Status::Http(401 | 403 | 407)
        | Status::WebPage(401 | 403 | 407)
        | Status::Grpc(PERMISSION_DENIED | UNAUTHENTICATED) => "; check the credentials and the tenant".to_owned(),
        Status::Http(500..) | Status::WebPage(500..) | Status::Grpc(UNAVAILABLE) => {
            "; check the backend's logs".to_owned()
        }
        Status::Http(_) | Status::WebPage(_) | Status::Grpc(_) | Status::NoResponse => format!("; check {url_advice}"),
    }
}
