//! Sends the requests of `object_store` with the gateway's own client, which has its TLS, proxies and DNS.
//!
//! It also does three things that the library leaves out: it limits the size of responses, reads Azure's credential for
//! each request, and lets the last request of an upload fail if the object exists.

use super::listing;
use async_trait::async_trait;
use bytes::Bytes;
use config::SecretSource;
use http::header::{AUTHORIZATION, IF_NONE_MATCH, RANGE};
use http::{HeaderMap, HeaderValue, Method, Request, Response};
use http_body_util::{BodyExt, Limited};
use model::quantity::print_duration;
use net::credentials::{Authorization, Credentials};
use net::http::{HttpClient, NoReply, Stage, chain};
use object_store::azure::{AzureAccessKey, AzureAuthorizer, AzureCredential, split_sas};
use object_store::client::{self, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService};
use serde::Deserialize;
use std::sync::Arc;
use std::time::Duration;

/// The limit of a response that has no bytes of an object. A page of a listing has about 4 MiB at most.
const RESPONSE_BYTES_MAX: usize = 16 << 20;
/// A request may take a second longer than `timeout` for each this many bytes that it sends or asks for.
const SLOWEST_BYTES_PER_S: u64 = 32 << 10;
/// A part is sent this often before its whole object is begun again.
const PART_ATTEMPTS: u32 = 3;
const PART_PAUSE: Duration = Duration::from_secs(1);

#[derive(Debug, thiserror::Error)]
pub(super) enum RequestError {
    #[error(transparent)]
    NoReply(#[from] NoReply),
    #[error("HTTP {status}: {code} {message}")]
    Status { status: u16, code: String, message: String },
}

pub(super) enum AzureSecret {
    Key(SecretSource),
    Signature(SecretSource),
    Identity(Box<Credentials>),
}

/// It is cheap to clone.
#[derive(Clone)]
pub(super) struct Requests {
    pub(super) client: Arc<HttpClient>,
    pub(super) timeout: Duration,
    /// The account and its secret. Requests to S3 are signed already.
    pub(super) azure: Option<Arc<(String, AzureSecret)>>,
}

impl std::fmt::Debug for Requests {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("Requests").finish_non_exhaustive()
    }
}

impl client::HttpConnector for Requests {
    fn connect(&self, _: &object_store::ClientOptions) -> object_store::Result<client::HttpClient> {
        Ok(client::HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for Requests {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let has =
            |parameter| request.uri().query().unwrap_or_default().split('&').any(|pair| is_parameter(pair, parameter));
        let is_part = has("partNumber") || has("comp=block");
        let is_listing = has("list-type") || has("comp=list");
        if has("comp=blocklist") || request.method() == Method::POST && has("uploadId") {
            request.headers_mut().insert(IF_NONE_MATCH, HeaderValue::from_static("*"));
        }

        let mut attempts = if is_part { PART_ATTEMPTS } else { 1 };
        loop {
            attempts -= 1;
            match self.send_authorized(request.clone()).await {
                Ok(response) if is_listing => {
                    return Ok(response.map(|xml| listing::with_valid_names(&String::from_utf8_lossy(&xml)).into()));
                }
                Ok(response) => return Ok(response.map(Into::into)),
                Err(RequestError::NoReply(_) | RequestError::Status { status: 408 | 429 | 500.., .. })
                    if attempts > 0 => {}
                Err(error) => return Err(HttpError::new(HttpErrorKind::Unknown, error)),
            }
            // An overloaded store would refuse an immediate retry too.
            tokio::time::sleep(PART_PAUSE).await;
        }
    }
}

/// `parameter` is a name, or a name with its value.
fn is_parameter(pair: &str, parameter: &str) -> bool {
    pair == parameter || pair.split_once('=').is_some_and(|(name, _)| name == parameter)
}

impl Requests {
    async fn send_authorized(&self, mut request: HttpRequest) -> Result<Response<Bytes>, RequestError> {
        let Some((account, secret)) = self.azure.as_deref() else { return self.send(request).await };
        let (credential, token) = secret.read().await?;
        AzureAuthorizer::new(&credential, account).try_authorize(&mut request).map_err(NoReply::not_sent)?;

        let response = self.send(request).await;
        if let (Err(RequestError::Status { status: 401, .. }), AzureSecret::Identity(tokens), Some(token)) =
            (&response, secret, &token)
        {
            tokens.invalidate(token).await;
        }
        response
    }

    async fn send(&self, request: HttpRequest) -> Result<Response<Bytes>, RequestError> {
        let (head, body) = request.into_parts();
        let body = body.collect().await.map_err(NoReply::not_sent)?.to_bytes();
        let asked_bytes = asked_bytes(&head.headers);
        let timeout =
            self.timeout + Duration::from_secs((body.len() + asked_bytes.unwrap_or(0)) as u64 / SLOWEST_BYTES_PER_S);

        let exchange = async {
            let (head, body) = self.client.stream(Request::from_parts(head, body)).await?.into_parts();
            let limit = asked_bytes.filter(|_| head.status.is_success()).unwrap_or(RESPONSE_BYTES_MAX);
            let body = Limited::new(body, limit).collect().await;
            let broken =
                |error| NoReply { text: format!("the response is broken or too long: {error}"), stage: Stage::Sent };
            Ok::<_, NoReply>(Response::from_parts(head, body.map_err(|error| broken(chain(&*error)))?.to_bytes()))
        };
        let response = tokio::time::timeout(timeout, exchange).await.map_err(|_| {
            self.client.reconnect();
            NoReply { text: format!("timed out after {}", print_duration(timeout)), stage: Stage::Sent }
        })??;
        if response.status().is_success() { Ok(response) } else { Err(refusal(&response)) }
    }
}

impl AzureSecret {
    async fn read(&self) -> Result<(AzureCredential, Option<Authorization>), NoReply> {
        match self {
            AzureSecret::Key(source) => {
                let key = AzureAccessKey::try_new(source.read().map_err(NoReply::not_sent)?.expose());
                let key = key.map_err(|_| NoReply::not_sent("the key of the account is not base64; copy it again"))?;
                Ok((AzureCredential::AccessKey(key), None))
            }
            AzureSecret::Signature(source) => {
                let pairs = split_sas(source.read().map_err(NoReply::not_sent)?.expose()).ok();
                let is_signature = |pairs: &Vec<(String, String)>| {
                    pairs.iter().any(|(name, _)| name == "sig") && pairs.iter().all(|(name, _)| !name.contains('?'))
                };
                let invalid =
                    || NoReply::not_sent("the signature is invalid; use only the query of its URL, as sv=...&sig=...");
                Ok((AzureCredential::SASToken(pairs.filter(is_signature).ok_or_else(invalid)?), None))
            }
            AzureSecret::Identity(tokens) => {
                let authorization = tokens.read().await?;
                let header = authorization.headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok());
                let token = header.and_then(|value| value.strip_prefix("Bearer ")).unwrap_or_default();
                Ok((AzureCredential::BearerToken(token.to_owned()), Some(authorization)))
            }
        }
    }
}

/// Returns the size of the range that a request asks for.
fn asked_bytes(headers: &HeaderMap) -> Option<usize> {
    let (first, last) = headers.get(RANGE)?.to_str().ok()?.strip_prefix("bytes=")?.split_once('-')?;
    Some(last.parse::<usize>().ok()?.checked_sub(first.parse().ok()?)? + 1)
}

fn refusal(response: &Response<Bytes>) -> RequestError {
    /// Both services describe an error in this form. STS encloses it in a further element.
    #[derive(Default, Deserialize)]
    #[serde(default, rename_all = "PascalCase")]
    struct Description {
        code: String,
        message: String,
        error: Option<Box<Description>>,
    }

    let mut found: Description = quick_xml::de::from_reader(&response.body()[..]).unwrap_or_default();
    let Description { code, message, .. } = found.error.take().map_or(found, |inner| *inner);
    // The response to HEAD has no body.
    let in_header = response.headers().get("x-ms-error-code").and_then(|code| code.to_str().ok());
    let fallback = in_header.or(response.status().canonical_reason()).unwrap_or_default();
    RequestError::Status {
        status: response.status().as_u16(),
        code: if code.is_empty() { fallback.to_owned() } else { code },
        // Azure's further lines have the ID and the time of the request.
        message: message.lines().next().unwrap_or_default().to_owned(),
    }
}
