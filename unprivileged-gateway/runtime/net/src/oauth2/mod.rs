//! Fetches and renews access tokens, with OAuth 2.0 client credentials or for an Azure identity.
//!
//! [`TokenSource`] caches one token and renews it before it expires or after a rejection, one request at a time. Secret
//! files are read again for each token. No error contains a secret, and redirects are not followed.

mod azure;
mod client_credentials;
mod error;
mod request;
#[cfg(test)]
mod tests;

pub use client_credentials::OAuth2;
pub use error::TokenError;
pub use request::TokenRequestError;

use crate::client_tls::{ClientTlsError, TlsSettings};
use crate::connect::ConnectSettings;
use crate::http::{ClientOptions, HttpClient};
use crate::proxy::{ProxySettings, is_this_machine};
use client_credentials::ClientCredentials;
use config::{AzureAd, AzureIdentity, ProxyChoice, Route, Secret};
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// A token is not used during this time before its expiry.
const EXPIRY_MARGIN: Duration = Duration::from_secs(10);
/// The pause after a failed renewal, while the old token is still valid.
const RENEWAL_PAUSE: Duration = Duration::from_secs(30);
/// The timeout of a token request.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The token cache of one client. It should be shared, because each instance fetches its own token.
pub struct TokenSource {
    client: HttpClient,
    grant: Grant,
    cache: Mutex<Cache>,
}

/// How a token is requested.
enum Grant {
    ClientCredentials(ClientCredentials),
    Azure(AzureAd),
}

#[derive(Default)]
struct Cache {
    token: Option<CachedToken>,
    /// The last failure and its time. Callers that were waiting for that request share it.
    failure: Option<(Instant, TokenError)>,
}

/// A token with its deadlines, which are absent if the server named no lifetime.
struct CachedToken {
    value: Secret,
    renew_at: Option<Instant>,
    usable_until: Option<Instant>,
}

impl TokenSource {
    /// Fails if the certificates cannot be used. Nothing is fetched yet.
    pub fn new(oauth2: OAuth2) -> Result<TokenSource, ClientTlsError> {
        let url = oauth2.token_url.clone();
        let settings = oauth2.connection.clone();
        TokenSource::with(&url, settings, Grant::ClientCredentials(oauth2.into()))
    }

    /// Creates the source for the backend at `url`.
    ///
    /// A token server without `tls` of its own may be public or may run beside the backend. So both the system's CAs
    /// and the backend's are trusted, and the backend's `server_name` and `insecure` apply only on the backend's host.
    pub(crate) fn for_backend(
        configured: &config::OAuth2,
        url: &str,
        backend: &ConnectSettings,
    ) -> Result<TokenSource, ClientTlsError> {
        let mut oauth2 = OAuth2::from(configured);
        if configured.tls.is_none() {
            let is_same_host = host_of(url) == host_of(&oauth2.token_url);
            oauth2.connection.tls = match backend.tls.clone() {
                tls if is_same_host => TlsSettings { adds_system_roots: true, ..tls },
                TlsSettings { ca, cert, key, .. } => {
                    TlsSettings { ca, cert, key, adds_system_roots: true, ..TlsSettings::default() }
                }
            };
        }
        if configured.route.proxy.is_none() {
            inherit_proxy(&mut oauth2.connection.proxy, &oauth2.token_url, &backend.proxy);
        }
        TokenSource::new(oauth2)
    }

    /// Creates the source for the Azure identity of a backend.
    pub(crate) fn azure(azure: AzureAd, backend: &ConnectSettings) -> Result<TokenSource, ClientTlsError> {
        let url = azure.token_url();
        let mut settings = ConnectSettings::new(azure.tls.as_ref(), &Route::default(), ProxyChoice::Environment);
        match azure.identity {
            // A proxy would reach the metadata service of its own machine, and would see the token in clear text.
            AzureIdentity::Managed(_) => settings.proxy = ProxySettings::default(),
            _ => inherit_proxy(&mut settings.proxy, &url, &backend.proxy),
        }
        TokenSource::with(&url, settings, Grant::Azure(azure))
    }

    fn with(url: &str, settings: ConnectSettings, grant: Grant) -> Result<TokenSource, ClientTlsError> {
        // One more byte than the limit shows that a response is too long.
        let response_bytes_max = request::RESPONSE_BYTES_MAX + 1;
        let options =
            ClientOptions { response_bytes_max, connect_timeout: TIMEOUT, ..ClientOptions::with_timeout(TIMEOUT) };
        Ok(TokenSource { client: HttpClient::new(settings, options).ready_for(url)?, grant, cache: Mutex::default() })
    }

    /// Returns a token that is valid now. An error names the server and its response.
    pub async fn token(&self) -> Result<Secret, TokenError> {
        let called = Instant::now();
        let mut cache = self.cache.lock().await;
        let is_ahead = |deadline: Option<Instant>| deadline.is_none_or(|deadline| Instant::now() < deadline);
        match (&cache.token, &cache.failure) {
            (Some(token), _) if is_ahead(token.renew_at) => return Ok(token.value.clone()),
            (None, Some((failed, why))) if *failed > called => return Err(why.clone()),
            _ => {}
        }
        let why = match self.fetch().await {
            Ok(token) => return Ok(cache.token.insert(token).value.clone()),
            Err(why) => why,
        };
        if let Some(token) = cache.token.as_mut().filter(|token| is_ahead(token.usable_until)) {
            tracing::warn!(error = %why, "failed to renew the token; using the current one until it expires");
            token.renew_at = token.usable_until.min(Some(Instant::now() + RENEWAL_PAUSE));
            return Ok(token.value.clone());
        }
        *cache = Cache { token: None, failure: Some((Instant::now(), why.clone())) };
        Err(why)
    }

    /// Fetches a token for a client that renews it by itself. Returns it with its lifetime, if the server names one.
    pub(crate) async fn new_token(&self) -> Result<(Secret, Option<Duration>), TokenError> {
        let token = self.fetch().await?;
        Ok((token.value, token.usable_until.map(|until| until.saturating_duration_since(Instant::now()))))
    }

    /// Discards a token that a server has rejected, so that the next caller gets a new one.
    pub async fn invalidate(&self, token: &Secret) {
        self.cache.lock().await.token.take_if(|cached| cached.value == *token);
    }

    async fn fetch(&self) -> Result<CachedToken, TokenError> {
        let requested = Instant::now();
        let token = match &self.grant {
            Grant::ClientCredentials(grant) => grant.fetch(&self.client).await?,
            Grant::Azure(azure) => azure::fetch(azure, &self.client).await?,
        };
        let after = |time: Option<Duration>| requested.checked_add(time?);
        let usable_until = after(token.lifetime.map(|lifetime| lifetime.saturating_sub(EXPIRY_MARGIN)));
        let renew_at = match self.grant {
            Grant::ClientCredentials(_) => usable_until,
            // Azure's tokens last for hours, so renewing at half-time bridges an outage of the token server.
            Grant::Azure(_) => usable_until.min(after(token.lifetime.map(|lifetime| lifetime / 2))),
        };
        Ok(CachedToken { value: token.value, renew_at, usable_until })
    }
}

/// A backend's own proxy is usually the only way out of the network, so its token server is reached through it too.
/// The backend's `no_proxy` applies in either case.
fn inherit_proxy(own: &mut ProxySettings, token_url: &str, backend: &ProxySettings) {
    if matches!(backend.choice, ProxyChoice::Url(_)) && !is_this_machine(&host_of(token_url)) {
        own.choice = backend.choice.clone();
        own.password_file = backend.password_file.clone();
    }
    own.no_proxy = own.no_proxy.take().or_else(|| backend.no_proxy.clone());
}

fn host_of(url: &str) -> String {
    let url = url::Url::parse(url).ok();
    url.as_ref().and_then(url::Url::host_str).unwrap_or_default().trim_matches(['[', ']']).to_owned()
}
