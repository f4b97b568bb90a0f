//! Authorises requests to port 12345 (ADR 10).
//!
//! Three checks run in order: the Host header, to prevent DNS rebinding; the Origin header, for requests that change
//! state; and the credentials (token, session, basic or client certificate), except for health checks and metrics. The
//! token of `http.read_token_file` and its sessions allow only requests that change nothing.
//!
//! Invariant: no credential is read from a URL, because proxies log URLs.

use crate::ApiError;
use crate::connection::Connection;
use crate::session::{Session, SignedOut};
use crate::token::GeneratedToken;
use arc_swap::ArcSwapOption;
use config::{Auth, Http, Secret, SecretSource};
use http::request::Parts;
use http::{HeaderMap, Method, StatusCode, header};
use peers::cluster::{EXCHANGE_PATH, PACKET_PATH};
use peers::fleet::key::FleetKey;
use std::fmt::Display;
use std::hint::black_box;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use telemetry::unix_ms;
use tokio::time::Instant;

/// Paths that need no credential: health checks, metrics, and the cluster endpoints, which the cluster key protects.
const OPEN_PATHS: [&str; 6] = ["/-/ready", "/-/healthy", "/-/live", "/metrics", PACKET_PATH, EXCHANGE_PATH];
/// Alloy's peer lists need no credential on loopback.
const OPEN_ON_LOOPBACK: &str = "/api/v0/web/";
/// A program on this machine needs no credential for this path, because it could also send SIGHUP.
pub(super) const RELOAD_PATH: &str = "/-/reload";
/// How long a credential from a file is cached.
const CREDENTIAL_CACHE_TTL: Duration = Duration::from_secs(1);

/// What a valid credential allows.
#[derive(Clone, Copy, Debug)]
pub(super) struct Grant {
    may_change: bool,
    pub(super) session: Option<Session>,
}

/// Why a request is refused.
#[derive(Clone, Debug)]
pub(super) struct Denial {
    pub(super) status: StatusCode,
    pub(super) message: String,
    /// The header `WWW-Authenticate`.
    pub(super) challenge: Option<&'static str>,
}

impl Denial {
    pub(super) fn new(status: StatusCode, message: impl Into<String>) -> Denial {
        Denial { status, message: message.into(), challenge: None }
    }

    fn asking_for(challenge: &'static str, message: &str) -> Denial {
        Denial { challenge: Some(challenge), ..Denial::new(StatusCode::UNAUTHORIZED, message) }
    }
}

pub(super) struct Authorizer {
    auth: Auth,
    /// The token that is required when `auth` is unset.
    generated: Arc<GeneratedToken>,
    signed_out: Arc<SignedOut>,
    /// The entries of `http.hosts`, in lower case.
    hosts: Vec<String>,
    known: Cached<Secret>,
    fleet_key: Option<(PathBuf, Cached<FleetKey>)>,
    read_token: Option<(SecretSource, Cached<Secret>)>,
}

/// A credential whose file is read at most once per [`CREDENTIAL_CACHE_TTL`].
struct Cached<T> {
    known: ArcSwapOption<(Instant, T)>,
    is_failing: AtomicBool,
}

impl<T: Clone> Cached<T> {
    fn new() -> Cached<T> {
        Cached { known: ArcSwapOption::empty(), is_failing: AtomicBool::new(false) }
    }

    /// Logs the error of a read, and no further one until a read has succeeded.
    fn log_first_error(&self, read: &Result<T, impl Display>, key: &str) {
        let was_failing = self.is_failing.swap(read.is_err(), Ordering::Relaxed);
        if let Some(error) = read.as_ref().err().filter(|_| !was_failing) {
            tracing::error!(%error, "cannot read {key}");
        }
    }

    /// `read` gets the previous value.
    fn get<E>(&self, read: impl FnOnce(Option<T>) -> Result<T, E>) -> Result<T, E> {
        let known = self.known.load_full();
        if let Some(known) = known.as_ref().filter(|known| known.0.elapsed() < CREDENTIAL_CACHE_TTL) {
            return Ok(known.1.clone());
        }
        let value = read(known.map(|known| known.1.clone()))?;
        self.known.store(Some(Arc::new((Instant::now(), value.clone()))));
        Ok(value)
    }
}

impl Authorizer {
    pub(super) fn new(http: &Http, generated: Arc<GeneratedToken>, signed_out: Arc<SignedOut>) -> Authorizer {
        let read_token = http.read_token_file.clone().map(|path| (SecretSource::File(path), Cached::new()));
        Authorizer {
            auth: http.auth.clone(),
            generated,
            signed_out,
            hosts: http.hosts.iter().map(|host| host.to_ascii_lowercase()).collect(),
            known: Cached::new(),
            fleet_key: http.fleet_key_file.clone().map(|path| (path, Cached::new())),
            read_token,
        }
    }

    /// Returns an authorizer for other settings, under which sessions stay signed out.
    pub(super) fn with(&self, http: &Http) -> Authorizer {
        Authorizer::new(http, self.generated.clone(), self.signed_out.clone())
    }

    /// Checks a request that has passed [`Authorizer::check_host`]. Returns `None` if it needs no credential.
    pub(super) fn authorize(&self, head: &Parts, connection: Connection) -> Result<Option<Grant>, Denial> {
        let only_reads = matches!(head.method, Method::GET | Method::HEAD);
        if !only_reads {
            check_origin(&head.headers)?;
        }
        let path = head.uri.path();
        let loopback = connection.local.ip().to_canonical().is_loopback();
        if OPEN_PATHS.contains(&path) || (loopback && path.starts_with(OPEN_ON_LOOPBACK)) {
            return Ok(None);
        }

        match self.identify(&head.headers, connection) {
            Ok(grant) if grant.may_change || only_reads => Ok(Some(grant)),
            Ok(_) => Err(Denial::new(
                StatusCode::FORBIDDEN,
                "this token allows only reading (http.read_token_file); use the credential of http.auth",
            )),
            Err(_) if path == RELOAD_PATH && is_local_program(&head.headers, connection) => Ok(None),
            Err(denial) => Err(denial),
        }
    }

    /// Returns what the credential of a request allows.
    pub(super) fn identify(&self, headers: &HeaderMap, connection: Connection) -> Result<Grant, Denial> {
        let full = Grant { may_change: true, session: None };
        let denial = match (&self.auth, self.secret()) {
            (_, Err(denial)) => denial,
            (Auth::Open, _) => return Ok(full),
            (Auth::Mtls, _) if connection.certified => return Ok(full),
            (Auth::Basic(_), Ok(Some(pair))) if has_credential(headers, "Basic ", &pair) => return Ok(full),
            (Auth::Basic(_), _) | (_, Ok(None)) => self.missing_credential(),
            (_, Ok(Some(token))) => match self.grant_of(&token, headers, connection) {
                Some(grant) => return Ok(Grant { may_change: true, ..grant }),
                None => self.missing_credential(),
            },
        };
        self.read_token().and_then(|token| self.grant_of(&token, headers, connection)).ok_or(denial)
    }

    /// Allows reading if a request has `token`, or a session of it.
    fn grant_of(&self, token: &Secret, headers: &HeaderMap, connection: Connection) -> Option<Grant> {
        if has_credential(headers, "Bearer ", token) {
            return Some(Grant { may_change: false, session: None });
        }
        let session = Session::of(headers, connection, token, unix_ms() / 1000)?;
        (!self.signed_out.contains(session)).then_some(Grant { may_change: false, session: Some(session) })
    }

    /// Returns the token that someone has entered to sign in.
    pub(super) fn find_token(&self, shown: &str) -> Result<Secret, Denial> {
        let is_shown = |token: &Secret| constant_time_eq(shown.as_bytes(), token.expose().as_bytes());
        if let Some(token) = self.read_token().filter(is_shown) {
            return Ok(token);
        }
        let full = self.secret()?.filter(|_| !matches!(self.auth, Auth::Basic(_)));
        full.filter(is_shown).ok_or_else(|| self.missing_credential())
    }

    /// Ends the session of a request.
    pub(super) fn sign_out(&self, headers: &HeaderMap, connection: Connection) -> Result<(), Denial> {
        if let Some(session) = self.identify(headers, connection)?.session {
            self.signed_out.add(session);
        }
        Ok(())
    }

    /// Rejects a request unless its Host header, and the host of an absolute URL, are allowed.
    pub(super) fn check_host(&self, head: &Parts, connection: Connection) -> Result<(), Denial> {
        let mut named = head.headers.get_all(header::HOST).iter().map(|value| value.to_str().unwrap_or("?"));
        let host = named.next().unwrap_or_default();
        if host.is_empty() || named.next().is_some() {
            return Err(Denial::new(StatusCode::BAD_REQUEST, "the request must have exactly one Host header"));
        }
        let mut names = [host].into_iter().chain(head.uri.authority().map(|authority| authority.as_str()));
        let Some(disallowed) = names.find(|name| !self.is_allowed_host(name, connection)) else { return Ok(()) };
        let shown: String = disallowed.chars().filter(|c| !c.is_control()).take(100).collect();
        let message = format!(
            "host \"{shown}\" is not allowed; use localhost or the gateway's IP address, or add the name to http.hosts"
        );
        Err(Denial::new(StatusCode::FORBIDDEN, message))
    }

    fn is_allowed_host(&self, authority: &str, connection: Connection) -> bool {
        let name = host_of(authority).to_ascii_lowercase();
        if name == "localhost" || self.hosts.iter().any(|host| *host == name || *host == authority.to_ascii_lowercase())
        {
            return true;
        }
        let bare = name.trim_start_matches('[').trim_end_matches(']');
        let local = connection.local.ip().to_canonical();
        // DNS rebinding cannot affect an IP address, so the connection's local address and loopback are safe.
        bare.parse::<IpAddr>().is_ok_and(|ip| ip.to_canonical() == local || (local.is_loopback() && ip.is_loopback()))
    }

    fn missing_credential(&self) -> Denial {
        match self.auth {
            Auth::Mtls => Denial::new(StatusCode::UNAUTHORIZED, "a client certificate is required (http.auth: mtls)"),
            Auth::Basic(_) => Denial::asking_for(
                "Basic realm=\"bulkhead\", charset=\"UTF-8\"",
                "a user name and password are required (http.auth: basic)",
            ),
            Auth::Unset => Denial::asking_for(
                "Bearer",
                "a token is required: send the contents of the file \"token\" in storage.path in an Authorization: \
                 Bearer header",
            ),
            _ => Denial::asking_for(
                "Bearer",
                "a bearer token is required: send it in an Authorization: Bearer header (http.auth: bearer_file)",
            ),
        }
    }

    /// Returns the secret of `http.auth`, if its kind has one.
    fn secret(&self) -> Result<Option<Secret>, Denial> {
        let read = |_| match &self.auth {
            Auth::Bearer(source) => source.read().map_err(unavailable),
            Auth::Basic(basic) => {
                let header = basic.header().map_err(unavailable)?;
                Ok(Secret::new(header.expose().strip_prefix("Basic ").unwrap_or_default()))
            }
            _ => self.generated.current().map_err(unavailable),
        };
        if matches!(self.auth, Auth::Open | Auth::Mtls) { Ok(None) } else { self.known.get(read).map(Some) }
    }

    /// Returns the key of `http.fleet_key_file`. Anybody may see the error, so it has no path.
    pub(super) fn fleet_key(&self) -> Result<FleetKey, ApiError> {
        let unset = || ApiError::new(StatusCode::FORBIDDEN, "this gateway has no http.fleet_key_file");
        let (path, cached) = self.fleet_key.as_ref().ok_or_else(unset)?;
        let key = cached.get(|known| FleetKey::read(path, known));
        cached.log_first_error(&key, "http.fleet_key_file");
        key.map_err(|_| ApiError::busy("this gateway cannot use its http.fleet_key_file; see its process log"))
    }

    /// Returns the token of `http.read_token_file`, unless the key is unset or the file cannot be read.
    fn read_token(&self) -> Option<Secret> {
        let (source, cached) = self.read_token.as_ref()?;
        let token = cached.get(|_| source.read());
        cached.log_first_error(&token, "http.read_token_file");
        token.ok()
    }
}

/// Rejects the request. The cause is only logged, because it may reveal file paths.
fn unavailable(error: impl Display) -> Denial {
    tracing::error!(%error, "cannot read the credential in http.auth; rejecting requests that need it");
    Denial::new(
        StatusCode::SERVICE_UNAVAILABLE,
        "the gateway cannot check credentials at the moment; see its process log",
    )
}

fn has_credential(headers: &HeaderMap, scheme: &str, expected: &Secret) -> bool {
    let shown = headers.get(header::AUTHORIZATION).and_then(|value| strip_scheme(value.as_bytes(), scheme));
    shown.is_some_and(|shown| constant_time_eq(shown, expected.expose().as_bytes()))
}

/// A proxy on the same machine passes on the requests of anyone.
pub(super) fn is_proxied(headers: &HeaderMap) -> bool {
    ["forwarded", "x-forwarded-for", "x-real-ip"].iter().any(|name| headers.contains_key(*name))
}

/// Browsers send an Origin header with every request that changes state.
fn is_local_program(headers: &HeaderMap, connection: Connection) -> bool {
    connection.peer.ip().to_canonical().is_loopback() && !is_proxied(headers) && !headers.contains_key(header::ORIGIN)
}

/// Rejects a request whose Origin header does not match its Host header.
fn check_origin(headers: &HeaderMap) -> Result<(), Denial> {
    let Some(origin) = headers.get(header::ORIGIN) else { return Ok(()) };
    let origin = origin.to_str().unwrap_or("?");
    let host = headers.get(header::HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
    let origin_host = origin.strip_prefix("http://").or_else(|| origin.strip_prefix("https://"));
    if origin_host.is_some_and(|origin_host| origin_host.eq_ignore_ascii_case(host)) {
        return Ok(());
    }
    let message = "cross-origin request rejected; a request that changes state must come from this gateway's web UI \
        or have no Origin header";
    Err(Denial::new(StatusCode::FORBIDDEN, message))
}

/// Removes the port from `host:port`, `[v6]:port` or `host`.
fn host_of(authority: &str) -> &str {
    let end = match authority.find(']') {
        Some(bracket) if authority.starts_with('[') => bracket + 1,
        _ => authority.find(':').unwrap_or(authority.len()),
    };
    &authority[..end]
}

/// Returns the credential that follows the scheme, which is case-insensitive (RFC 9110, 11.1).
fn strip_scheme<'a>(value: &'a [u8], scheme: &str) -> Option<&'a [u8]> {
    let (head, tail) = value.split_at_checked(scheme.len())?;
    head.eq_ignore_ascii_case(scheme.as_bytes()).then(|| tail.trim_ascii())
}

/// Compares in constant time, so that timing reveals only the length.
fn constant_time_eq(left: &[u8], right: &[u8]) -> bool {
    left.len() == right.len() && black_box(left.iter().zip(right).fold(0, |diff, (a, b)| diff | (a ^ b))) == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_are_read_with_and_without_port_and_brackets() {
        assert_eq!(
            ["a:1", "a", "[::1]:2", "[::1]", "", ":", "a]b:1"].map(host_of),
            ["a", "a", "[::1]", "[::1]", "", "", "a]b"]
        );
    }

    #[test]
    fn comparison_is_by_content() {
        assert!(
            constant_time_eq(b"abc", b"abc")
                && !constant_time_eq(b"abc", b"abd")
                && !constant_time_eq(b"abc", b"ab")
                && constant_time_eq(b"", b"")
        );
        assert_eq!(strip_scheme(b"bEARER  x ", "Bearer "), Some(b"x".as_slice()));
    }
}
