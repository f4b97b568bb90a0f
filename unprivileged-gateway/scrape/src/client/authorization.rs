//! What a target is shown: the header `Authorization`, from files as they are now, or with a token that is fetched when it is needed.

use super::{FetchError, secret_header};
use config::{ClientTls, SecretError};
use discovery::{Access, Credential};
use http::HeaderValue;
use model::base64;
use net::oauth2::TokenSource;
use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};

/// The tickets of every job that has OAuth 2.0, by the place of its settings in memory.
#[derive(Default)]
pub(super) struct AuthHeaders(Mutex<HashMap<usize, Owned>>);

/// Tickets, and the settings they were fetched for: another job may come to lie in the same place.
type Owned = (Weak<Access>, Arc<TokenSource>);

impl AuthHeaders {
    /// The header's value, never printed. None: the job shows nothing.
    pub(super) async fn header(&self, access: &Arc<Access>) -> Result<Option<HeaderValue>, FetchError> {
        let unread = |e: SecretError| FetchError::new("credential", e.to_string());
        let text = match &access.credential {
            Credential::None => return Ok(None),
            Credential::Basic { user, password } => {
                format!(
                    "Basic {}",
                    base64::encode(format!("{user}:{}", password.read().map_err(unread)?.expose()).as_bytes())
                )
            }
            Credential::Token { scheme, token } => format!("{scheme} {}", token.read().map_err(unread)?.expose()),
            Credential::OAuth2(_) => {
                let token = self.tickets(access)?.token().await.map_err(|why| FetchError::new("credential", why))?;
                format!("Bearer {}", token.expose())
            }
        };
        secret_header(&text).map(Some)
    }

    /// The target did not take it: a fetched token is fetched again next time.
    pub(super) async fn refused(&self, access: &Arc<Access>) {
        if let (Credential::OAuth2(_), Ok(tickets)) = (&access.credential, self.tickets(access))
            && let Ok(token) = tickets.token().await
        {
            tickets.invalidate(&token).await;
        }
    }

    fn tickets(&self, access: &Arc<Access>) -> Result<Arc<TokenSource>, FetchError> {
        let Credential::OAuth2(who) = &access.credential else {
            return Err(FetchError::new("credential", "this job has no OAuth 2.0"));
        };
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let place = Arc::as_ptr(access) as usize;
        if let Some((owner, tickets)) = known.get(&place)
            && std::ptr::eq(owner.as_ptr(), Arc::as_ptr(access))
        {
            return Ok(tickets.clone());
        }
        let tickets = TokenSource::new((**who).clone(), &ClientTls::default());
        let tickets = Arc::new(tickets.map_err(|e| FetchError::new("credential", e.to_string()))?);
        known.retain(|_, (owner, _)| owner.strong_count() > 0);
        known.insert(place, (Arc::downgrade(access), tickets.clone()));
        Ok(tickets)
    }
}
