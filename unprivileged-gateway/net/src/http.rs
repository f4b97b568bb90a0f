//! The HTTP side of every destination: one client a destination, with its TLS, credentials and limits.
//!
//! Redirects are not followed (a backend must not send our data elsewhere), and responses are read with a cap, because they are untrusted input.

use crate::client_tls::{ClientTlsError, client_config, without_roots};
use crate::oauth2::TokenSource;
use crate::proxy::{is_here, proxy_of};
use bytes::Bytes;
use config::{ClientTls, Common, DestinationTls};
use std::time::Duration;

/// How much of an answer is read. Unit: bytes.
const ANSWER_MAX: usize = 64 << 10;
/// How long a connection may take to be made.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// A destination that cannot be set up at all. The message names it and what to fix.
#[derive(Debug, thiserror::Error)]
pub enum SetupError {
    #[error("{destination}: {source}")]
    Tls { destination: String, source: ClientTlsError },
    #[error("{destination}: {why}")]
    Other { destination: String, why: String },
}

/// The certificates to use; plain text needs none, and a scheme without `tls` trusts the system.
pub fn client_tls(common: &Common) -> ClientTls {
    match &common.tls {
        Some(DestinationTls::On(tls)) => tls.clone(),
        Some(DestinationTls::Off) | None => ClientTls::default(),
    }
}

/// A response.
pub struct Reply {
    pub status: u16,
    pub headers: http::HeaderMap,
    pub body: Vec<u8>,
}

/// A client for one destination's URL.
pub struct HttpClient {
    client: reqwest::Client,
    url: String,
    headers: http::HeaderMap,
    common: Common,
    tokens: Option<Box<TokenSource>>,
    /// Named in errors that may be its own.
    proxy: Option<String>,
}

impl HttpClient {
    pub fn new(
        destination: &str,
        url: &str,
        headers: http::HeaderMap,
        common: &Common,
    ) -> Result<HttpClient, SetupError> {
        let client = builder(url, &client_tls(common))
            .map_err(|source| SetupError::Tls { destination: destination.into(), source })?
            .redirect(reqwest::redirect::Policy::none())
            .connect_timeout(CONNECT_TIMEOUT)
            .timeout(common.timeout)
            .tcp_nodelay(true)
            .pool_max_idle_per_host(8)
            .user_agent(concat!("bulkhead/", env!("CARGO_PKG_VERSION")))
            .build()
            .map_err(|e| SetupError::Other { destination: destination.into(), why: format!("no HTTP client: {e}") })?;
        let tokens = tokens(common).map_err(|source| SetupError::Tls { destination: destination.into(), source })?;
        Ok(HttpClient { client, url: url.into(), headers, common: common.clone(), tokens, proxy: proxy_of(url) })
    }

    /// One POST. `Err` holds the text of what went wrong below HTTP (refused, timeout, TLS): always a reason to try again.
    pub async fn post(&self, body: Bytes) -> Result<Reply, String> {
        self.post_with(body, http::HeaderMap::new()).await
    }

    /// The same with more headers.
    pub async fn post_with(&self, body: Bytes, more: http::HeaderMap) -> Result<Reply, String> {
        let mut headers = self.headers.clone();
        headers.extend(more);
        self.post_to(&self.url, headers, body).await
    }

    /// The same to another address of the same host, with these headers in place of the usual ones.
    pub async fn post_to(&self, url: &str, headers: http::HeaderMap, body: Bytes) -> Result<Reply, String> {
        let mut request = self.client.post(url).headers(headers).body(body);
        for (name, value) in &self.common.headers {
            request = request.header(name, value.read().map_err(|e| e.to_string())?.expose());
        }
        if let Some(value) = self.common.authorization().map_err(|e| e.to_string())? {
            request = request.header(http::header::AUTHORIZATION, value.expose());
        }
        let token = match &self.tokens {
            Some(tokens) => Some(tokens.token().await?),
            None => None,
        };
        if let Some(token) = &token {
            request = request.bearer_auth(token.expose());
        }
        let through = |text: String| match &self.proxy {
            Some(proxy) => format!("through the proxy {proxy}: {text}"),
            None => text,
        };
        let mut response = request.send().await.map_err(|e| through(chain(&e)))?;
        let (status, headers) = (response.status().as_u16(), response.headers().clone());
        if let (401, Some(tokens), Some(token)) = (status, &self.tokens, &token) {
            tokens.invalidate(token).await;
        }
        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(|e| chain(&e))? {
            let space = ANSWER_MAX - body.len();
            body.extend_from_slice(&chunk[..chunk.len().min(space)]);
            if body.len() >= ANSWER_MAX {
                break; // the connection is not used again after an oversized response
            }
        }
        if matches!(status, 407 | 502..=504) && self.proxy.is_some() {
            body = through(String::from_utf8_lossy(&body).into_owned()).into_bytes();
        }
        Ok(Reply { status, headers, body })
    }
}

/// The destination's tokens, if it has any. They are fetched with its own certificates.
pub fn tokens(common: &Common) -> Result<Option<Box<TokenSource>>, ClientTlsError> {
    let tokens = common.oauth2.as_ref().map(|who| TokenSource::new(who.into(), &client_tls(common)));
    Ok(tokens.transpose()?.map(Box::new))
}

/// A client builder with our TLS. Plain text must work where there are no root certificates at all.
pub fn builder(url: &str, tls: &ClientTls) -> Result<reqwest::ClientBuilder, ClientTlsError> {
    let config = if url.starts_with("https://") { client_config(tls, &[b"http/1.1"])? } else { without_roots()? };
    let builder = reqwest::Client::builder().use_preconfigured_tls(config);
    Ok(if is_here(url) { builder.no_proxy() } else { builder })
}

/// An error and its causes on one line: reqwest's own text stops at "error sending request".
pub fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(c) = cause {
        let next = c.to_string();
        if !text.contains(&next) {
            text.push_str(": ");
            text.push_str(&next);
        }
        cause = c.source();
    }
    one_line(text.as_bytes())
}

/// The longest piece of a backend's text that is kept, shown and logged. Unit: bytes.
pub const TEXT_MAX: usize = 1024;

/// A backend's untrusted response as one line of bounded length.
pub fn one_line(body: &[u8]) -> String {
    let text = String::from_utf8_lossy(&body[..body.len().min(TEXT_MAX)]);
    let text: String = text.trim().chars().map(|c| if c.is_control() { ' ' } else { c }).collect();
    if text.is_empty() { "(no text)".into() } else { text }
}
