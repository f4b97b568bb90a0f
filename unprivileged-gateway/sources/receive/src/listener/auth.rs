//! Authenticates senders, and finds their tenants ([`super::tenants`]).
//!
//! The credential file is read at most once per second. While it is unreadable, requests are refused and senders retry.

use super::errors::RequestError;
use super::refused_senders::RefusedSenders;
use super::tenants::{self, TenantTokens};
use arc_swap::ArcSwapOption;
use config::{Auth, Secret, SecretError};
use http::header::AUTHORIZATION;
use http::{HeaderMap, HeaderValue};
use model::tenant;
use std::hint::black_box;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

/// How long a credential that was read from its file is used before it is read again.
const REREAD: Duration = Duration::from_secs(1);

pub(crate) struct Authorizer {
    section: String,
    auth: Auth,
    tokens: Option<TenantTokens>,
    tenant_header: Option<String>,
    /// The first tenant that a sender has named although none is accepted.
    ignored_tenant: OnceLock<HeaderValue>,
    refused_senders: RefusedSenders,
    cached: ArcSwapOption<CachedCredential>,
}

struct CachedCredential {
    read_at: Instant,
    header: Secret,
}

impl Authorizer {
    pub(crate) fn new(receiver: &config::Receiver<'_>, refused_senders: &RefusedSenders) -> Authorizer {
        let auth = receiver.access.auth.clone();
        let tokens = if let Auth::TenantTokens(path) = &auth { Some(TenantTokens::new(path.clone())) } else { None };
        Authorizer {
            section: receiver.access.section.to_string(),
            tenant_header: receiver.tenant_header.or(tokens.as_ref().map(|_| tenant::HEADER)).map(str::to_owned),
            ignored_tenant: OnceLock::new(),
            refused_senders: refused_senders.clone(),
            auth,
            tokens,
            cached: ArcSwapOption::empty(),
        }
    }

    /// Checks the `Authorization` header, and returns the sender's tenant, which is empty if it has none. Client
    /// certificates were already checked by the handshake.
    pub(crate) fn admit(&self, headers: &HeaderMap) -> Result<String, RequestError> {
        if !matches!(self.auth, Auth::Unset | Auth::Open | Auth::Mtls) {
            let presented = headers.get(AUTHORIZATION).map(|value| normalize_scheme(value.as_bytes()));
            let presented = presented.ok_or(RequestError::Unauthenticated("the Authorization header is missing"))?;
            if let Some(tokens) = &self.tokens {
                return tokens.tenant(&presented, self.named_tenant(headers)?);
            }
            if !constant_time_eq(&presented, self.expected()?.header.expose().as_bytes()) {
                return Err(RequestError::Unauthenticated("invalid credentials in the Authorization header"));
            }
        }
        Ok(self.named_tenant(headers)?.unwrap_or_default().to_owned())
    }

    fn named_tenant<'a>(&self, headers: &'a HeaderMap) -> Result<Option<&'a str>, RequestError> {
        if let Some(header) = &self.tenant_header {
            return tenants::named(headers, header);
        }
        if let Some(named) = headers.get(tenant::HEADER).filter(|named| !named.is_empty()) {
            self.ignore_tenant(named);
        }
        Ok(None)
    }

    /// Many senders name the tenant that the destination has anyway, so only a second one is a problem.
    fn ignore_tenant(&self, named: &HeaderValue) {
        let first = self.ignored_tenant.get_or_init(|| {
            let listener = &self.section;
            let header = tenant::HEADER;
            tracing::warn!(
                listener,
                "ignoring the tenant that a sender names; set `tenant_header: {header}` to keep it"
            );
            // A clone would keep the buffer of the connection.
            HeaderValue::from_bytes(named.as_bytes()).expect("it is the value of a header")
        });
        if first != named {
            self.refused_senders.note_merged_tenants(&self.section, [first, named]);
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
        Auth::Unset | Auth::Open | Auth::Mtls | Auth::TenantTokens(_) => Ok(Secret::new("")),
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
pub(super) fn constant_time_eq(left: &[u8], right: &[u8]) -> bool {
    left.len() == right.len() && black_box(left.iter().zip(right).fold(0, |diff, (a, b)| diff | (a ^ b))) == 0
}
