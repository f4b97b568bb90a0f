//! Authenticates senders.
//!
//! The credential file is read at most once per second. While it is unreadable, requests are refused and senders retry.

use super::errors::RequestError;
use arc_swap::ArcSwapOption;
use config::{Auth, Secret, SecretError};
use http::HeaderMap;
use http::header::AUTHORIZATION;
use std::hint::black_box;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long a credential that was read from its file is used before it is read again.
const REREAD: Duration = Duration::from_secs(1);

pub(crate) struct Authorizer {
    auth: Auth,
    cached: ArcSwapOption<CachedCredential>,
}

struct CachedCredential {
    read_at: Instant,
    header: Secret,
}

impl Authorizer {
    pub(crate) fn new(auth: Auth) -> Authorizer {
        Authorizer { auth, cached: ArcSwapOption::empty() }
    }

    /// Compares the `Authorization` header; client certificates were already checked by the handshake.
    pub(crate) fn admit(&self, headers: &HeaderMap) -> Result<(), RequestError> {
        if matches!(self.auth, Auth::Unset | Auth::Open | Auth::Mtls) {
            return Ok(());
        }
        let presented = headers.get(AUTHORIZATION).map(|value| value.as_bytes());
        let presented = presented.ok_or(RequestError::Unauthenticated("the Authorization header is missing"))?;
        let cached = self.expected()?;
        match constant_time_eq(&normalize_scheme(presented), cached.header.expose().as_bytes()) {
            true => Ok(()),
            false => Err(RequestError::Unauthenticated("invalid credentials in the Authorization header")),
        }
    }

    /// Returns the value of the `WWW-Authenticate` header.
    pub(crate) fn scheme(&self) -> &'static str {
        if let Auth::Basic(_) = self.auth { "Basic" } else { "Bearer" }
    }

    fn expected(&self) -> Result<Arc<CachedCredential>, RequestError> {
        if let Some(cached) = self.cached.load_full().filter(|cached| cached.read_at.elapsed() < REREAD) {
            return Ok(cached);
        }
        let header = read(&self.auth).map_err(|error| {
            tracing::error!(%error, "cannot read the credential of a listener; refusing all requests");
            RequestError::Unready("this receiver is temporarily unable to check credentials".into())
        })?;
        let cached = Arc::new(CachedCredential { read_at: Instant::now(), header });
        self.cached.store(Some(cached.clone()));
        Ok(cached)
    }
}

fn read(auth: &Auth) -> Result<Secret, SecretError> {
    match auth {
        Auth::Bearer(source) => source.read().map(|token| Secret::new(format!("Bearer {}", token.expose()))),
        Auth::Basic(basic) => basic.header(),
        Auth::Unset | Auth::Open | Auth::Mtls => Ok(Secret::new("")),
    }
}

/// Normalises the scheme's name, which is case-insensitive (RFC 9110, 11.1).
fn normalize_scheme(presented: &[u8]) -> Vec<u8> {
    for scheme in ["Bearer ", "Basic "] {
        if presented.len() >= scheme.len() && presented[..scheme.len()].eq_ignore_ascii_case(scheme.as_bytes()) {
            return [scheme.as_bytes(), presented[scheme.len()..].trim_ascii()].concat();
        }
    }
    presented.to_vec()
}

/// Compares in constant time, so that timing reveals only the length of the credential.
fn constant_time_eq(left: &[u8], right: &[u8]) -> bool {
    left.len() == right.len() && black_box(left.iter().zip(right).fold(0, |diff, (a, b)| diff | (a ^ b))) == 0
}
