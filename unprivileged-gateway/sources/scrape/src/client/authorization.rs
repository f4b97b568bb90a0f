//! Builds a target's `Authorization` header, from the current files or from a token that is fetched on demand.

use super::{FetchError, secret_header};
use config::SecretError;
use discovery::{Access, Credential};
use http::HeaderValue;
use metrics::scrape::FailureReason;
use model::base64;
use net::oauth2::TokenSource;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::{Arc, Weak};

/// The token sources of all OAuth 2.0 jobs, by the address of their settings.
#[derive(Default)]
pub(super) struct AuthHeaders(Mutex<HashMap<usize, CachedTokenSource>>);

/// A token source with the settings that it belongs to, because another job may reuse their address.
type CachedTokenSource = (Weak<Access>, Arc<TokenSource>);

impl AuthHeaders {
    /// Returns the header's value, marked as sensitive, or `None` if the job has no credential.
    pub(super) async fn header(&self, access: &Arc<Access>) -> Result<Option<HeaderValue>, FetchError> {
        let read_error = |e: SecretError| FetchError::new(FailureReason::Credential, e.to_string());
        let text = match &access.credential {
            Credential::None => return Ok(None),
            Credential::Basic { user, password } => {
                format!(
                    "Basic {}",
                    base64::encode(format!("{user}:{}", password.read().map_err(read_error)?.expose()).as_bytes())
                )
            }
            Credential::Token { scheme, token } => format!("{scheme} {}", token.read().map_err(read_error)?.expose()),
            Credential::OAuth2(_) => {
                let token = self
                    .tokens(access)?
                    .token()
                    .await
                    .map_err(|why| FetchError::new(FailureReason::Credential, why.to_string()))?;
                format!("Bearer {}", token.expose())
            }
        };
        secret_header(&text).map(Some)
    }

    /// Invalidates a fetched token that the target has rejected, so that the next scrape fetches a new one.
    pub(super) async fn refused(&self, access: &Arc<Access>) {
        if let (Credential::OAuth2(_), Ok(tokens)) = (&access.credential, self.tokens(access))
            && let Ok(token) = tokens.token().await
        {
            tokens.invalidate(&token).await;
        }
    }

    fn tokens(&self, access: &Arc<Access>) -> Result<Arc<TokenSource>, FetchError> {
        let Credential::OAuth2(oauth2) = &access.credential else {
            return Err(FetchError::new(FailureReason::Credential, "the job does not use OAuth 2.0"));
        };
        let mut known = self.0.lock();
        let address = Arc::as_ptr(access) as usize;
        if let Some((owner, tokens)) = known.get(&address)
            && std::ptr::eq(owner.as_ptr(), Arc::as_ptr(access))
        {
            return Ok(tokens.clone());
        }
        let tokens = TokenSource::new((**oauth2).clone());
        let tokens = Arc::new(tokens.map_err(|e| FetchError::new(FailureReason::Credential, e.to_string()))?);
        known.retain(|_, (owner, _)| owner.strong_count() > 0);
        known.insert(address, (Arc::downgrade(access), tokens.clone()));
        Ok(tokens)
    }
}
