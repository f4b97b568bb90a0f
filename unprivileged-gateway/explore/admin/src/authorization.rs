//! Authorises requests to port 12345 (ADR 10).
//!
//! Three checks run in order: the Host header, to prevent DNS rebinding; the Origin header, for requests that change
//! state; and the credentials (token, bearer, basic or client certificate), except for health checks and metrics. The
//! token of `http.read_token_file` allows only requests that change nothing. Every other credential allows all.

use arc_swap::ArcSwapOption;
use config::{Auth, Http, Secret, SecretError, SecretSource};
use http::{HeaderMap, Method, StatusCode, Uri, header};
use peers::cluster::{EXCHANGE_PATH, PACKET_PATH};
use std::hint::black_box;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// Paths that need no credential: health checks, metrics, and the cluster endpoints, which the cluster key protects.
const OPEN_PATHS: [&str; 6] = ["/-/ready", "/-/healthy", "/-/live", "/metrics", PACKET_PATH, EXCHANGE_PATH];
/// Alloy's peer lists need no credential on loopback.
const OPEN_ON_LOOPBACK: &str = "/api/v0/web/";
/// A loopback client needs no credential for this path, because a local process could also send SIGHUP.
pub(super) const RELOAD_PATH: &str = "/-/reload";
/// How long a credential from a file is cached.
const CREDENTIAL_CACHE_TTL: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug)]
pub(super) struct Connection {
    pub(super) local: SocketAddr,
    pub(super) peer: SocketAddr,
    pub(super) tls: bool,
    /// Whether the client presented a valid certificate.
    pub(super) certified: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Decision {
    Pass,
    /// The token was in the URL of the web UI. It is stored in a cookie, and the client is redirected to the URL
    /// without it.
    SetCookie {
        cookie: String,
        to: String,
    },
    Refuse {
        status: StatusCode,
        message: String,
        challenge: Option<&'static str>,
    },
}

impl Decision {
    fn refuse(status: StatusCode, message: impl Into<String>) -> Decision {
        Decision::Refuse { status, message: message.into(), challenge: None }
    }
}

pub(super) struct Authorizer {
    auth: Auth,
    /// The token that is required when `auth` is unset.
    token: Secret,
    /// The entries of `http.hosts`, in lower case.
    hosts: Vec<String>,
    known: CachedSecret,
    read_token: Option<(SecretSource, CachedSecret)>,
    /// The error has been logged, and is not logged again until the file has been readable.
    is_read_token_missing: AtomicBool,
}

/// A secret whose file is read at most once per [`CREDENTIAL_CACHE_TTL`].
#[derive(Default)]
struct CachedSecret(ArcSwapOption<(Instant, Secret)>);

impl CachedSecret {
    fn get(&self, read: impl FnOnce() -> Result<Secret, SecretError>) -> Result<Secret, SecretError> {
        if let Some(known) = self.0.load_full().filter(|known| known.0.elapsed() < CREDENTIAL_CACHE_TTL) {
            return Ok(known.1.clone());
        }
        let secret = read()?;
        self.0.store(Some(Arc::new((Instant::now(), secret.clone()))));
        Ok(secret)
    }
}

impl Authorizer {
    pub(super) fn new(http: &Http, token: Secret) -> Authorizer {
        let read_token = http.read_token_file.clone().map(|path| (SecretSource::File(path), CachedSecret::default()));
        let hosts = http.hosts.iter().map(|host| host.to_ascii_lowercase()).collect();
        Authorizer {
            auth: http.auth.clone(),
            token,
            hosts,
            known: CachedSecret::default(),
            read_token,
            is_read_token_missing: AtomicBool::new(false),
        }
    }

    pub(super) fn authorize(
        &self,
        method: &Method,
        uri: &Uri,
        headers: &HeaderMap,
        connection: Connection,
    ) -> Decision {
        if let Some(refused) = self.host_not_allowed(uri, headers, connection) {
            return refused;
        }
        if !matches!(*method, Method::GET | Method::HEAD)
            && let Some(refused) = reject_cross_origin(headers)
        {
            return refused;
        }
        let path = uri.path();
        let loopback = connection.local.ip().to_canonical().is_loopback();
        if OPEN_PATHS.contains(&path) || (loopback && path.starts_with(OPEN_ON_LOOPBACK)) {
            return Decision::Pass;
        }
        if path == RELOAD_PATH && connection.peer.ip().to_canonical().is_loopback() {
            return Decision::Pass;
        }

        let full = match &self.auth {
            Auth::Open => Decision::Pass,
            Auth::Mtls if connection.certified => Decision::Pass,
            Auth::Mtls => {
                Decision::refuse(StatusCode::UNAUTHORIZED, "a client certificate is required (http.auth: mtls)")
            }
            Auth::Basic(_) => self.basic(headers),
            Auth::Unset | Auth::Bearer(_) | Auth::TenantTokens(_) => match self.expected() {
                Ok(expected) => self.check_token(&expected, method, uri, headers, connection),
                Err(error) => credentials_unavailable(&error),
            },
        };
        match full {
            Decision::Refuse { .. } => self.check_read_token(method, uri, headers, connection).unwrap_or(full),
            _ => full,
        }
    }

    /// Returns `None` unless the request has the token of `http.read_token_file`.
    fn check_read_token(
        &self,
        method: &Method,
        uri: &Uri,
        headers: &HeaderMap,
        connection: Connection,
    ) -> Option<Decision> {
        let (source, cached) = self.read_token.as_ref()?;
        let expected = cached.get(|| source.read());
        let was_readable = !self.is_read_token_missing.swap(expected.is_err(), Ordering::Relaxed);
        if let Some(error) = expected.as_ref().err().filter(|_| was_readable) {
            tracing::error!(%error, "cannot read http.read_token_file");
        }
        let expected = expected.ok()?;

        // A collector upgrades its connection in order to respond to queries.
        let only_reads = matches!(*method, Method::GET | Method::HEAD)
            && uri.path() != RELOAD_PATH
            && !headers.contains_key(header::UPGRADE);
        match self.check_token(&expected, method, uri, headers, connection) {
            Decision::Refuse { .. } => None,
            allowed if only_reads => Some(allowed),
            _ => Some(Decision::refuse(
                StatusCode::FORBIDDEN,
                "this token allows only reading (http.read_token_file); use the credential of http.auth",
            )),
        }
    }

    /// Rejects a request unless its Host header, and the host of an absolute URL, are allowed.
    fn host_not_allowed(&self, uri: &Uri, headers: &HeaderMap, connection: Connection) -> Option<Decision> {
        let mut named = headers.get_all(header::HOST).iter().map(|value| value.to_str().unwrap_or("?"));
        let host = named.next().unwrap_or_default();
        if host.is_empty() || named.next().is_some() {
            return Some(Decision::refuse(StatusCode::BAD_REQUEST, "the request must have exactly one Host header"));
        }
        let authority = uri.authority().map(|authority| authority.as_str());
        let disallowed =
            [Some(host), authority].into_iter().flatten().find(|name| !self.is_allowed_host(name, connection))?;
        let shown: String = disallowed.chars().filter(|c| !c.is_control()).take(100).collect();
        let message = format!(
            "host \"{shown}\" is not allowed; use localhost or the gateway's IP address, or add the name to http.hosts"
        );
        Some(Decision::refuse(StatusCode::FORBIDDEN, message))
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

    fn basic(&self, headers: &HeaderMap) -> Decision {
        let shown =
            headers.get(header::AUTHORIZATION).map(|value| value.as_bytes()).and_then(|v| strip_scheme(v, "Basic "));
        match self.expected() {
            Ok(expected) if shown.is_some_and(|shown| constant_time_eq(shown, expected.expose().as_bytes())) => {
                Decision::Pass
            }
            Ok(_) => Decision::Refuse {
                status: StatusCode::UNAUTHORIZED,
                message: "a user name and password are required (http.auth: basic)".to_owned(),
                challenge: Some("Basic realm=\"bulkhead\", charset=\"UTF-8\""),
            },
            Err(error) => credentials_unavailable(&error),
        }
    }

    /// Checks the token or bearer secret, which may be in a header, a cookie or the URL.
    fn check_token(
        &self,
        expected: &Secret,
        method: &Method,
        uri: &Uri,
        headers: &HeaderMap,
        connection: Connection,
    ) -> Decision {
        let is_valid = |shown: &[u8]| constant_time_eq(shown, expected.expose().as_bytes());
        let bearer = headers.get(header::AUTHORIZATION).and_then(|value| strip_scheme(value.as_bytes(), "Bearer "));
        if bearer.is_some_and(is_valid) {
            return Decision::Pass;
        }
        let mut parameters = form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes());
        let in_url =
            parameters.find(|(name, _)| name == "token").is_some_and(|(_, token)| is_valid(token.trim().as_bytes()));
        let is_web_ui = !uri.path().starts_with("/api/");
        let cookie =
            cookie(headers, &cookie_name(connection)).and_then(|value| unhex(&value)).is_some_and(|v| is_valid(&v));
        match (in_url, is_web_ui && matches!(*method, Method::GET | Method::HEAD), cookie) {
            (true, true, _) => Decision::SetCookie { cookie: set_cookie(expected, connection), to: without_token(uri) },
            (true, false, _) | (false, _, true) => Decision::Pass,
            (false, _, false) => Decision::Refuse {
                status: StatusCode::UNAUTHORIZED,
                message: self.missing_token_message().to_owned(),
                challenge: Some("Bearer"),
            },
        }
    }

    fn missing_token_message(&self) -> &'static str {
        match self.auth {
            Auth::Unset => {
                "a token is required: send the contents of the file \"token\" in storage.path in an Authorization: \
                 Bearer header"
            }
            _ => "a bearer token is required: send it in an Authorization: Bearer header (http.auth: bearer_file)",
        }
    }

    /// Returns the secret of `http.auth`.
    fn expected(&self) -> Result<Secret, SecretError> {
        match &self.auth {
            Auth::Bearer(source) => self.known.get(|| source.read()),
            Auth::Basic(basic) => self.known.get(|| {
                let header = basic.header()?;
                Ok(Secret::new(header.expose().strip_prefix("Basic ").unwrap_or_default()))
            }),
            Auth::Unset | Auth::Open | Auth::Mtls | Auth::TenantTokens(_) => Ok(self.token.clone()),
        }
    }
}

/// Rejects the request. The cause is only logged, because it may reveal file paths.
fn credentials_unavailable(error: &SecretError) -> Decision {
    tracing::error!(%error, "cannot read the credential in http.auth; rejecting requests that need it");
    Decision::refuse(
        StatusCode::SERVICE_UNAVAILABLE,
        "the gateway cannot check credentials at the moment; see its process log",
    )
}

/// Rejects a request whose Origin header does not match its Host header.
fn reject_cross_origin(headers: &HeaderMap) -> Option<Decision> {
    let origin = headers.get(header::ORIGIN)?.to_str().unwrap_or("?");
    let host = headers.get(header::HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
    let origin_host = origin.strip_prefix("http://").or_else(|| origin.strip_prefix("https://"));
    if origin_host.is_some_and(|origin_host| origin_host.eq_ignore_ascii_case(host)) {
        return None;
    }
    let message = "cross-origin request rejected; a request that changes state must come from this gateway's web UI \
        or have no Origin header";
    Some(Decision::refuse(StatusCode::FORBIDDEN, message))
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

/// The name includes the port because browsers share cookies between ports, and one machine may run two gateways.
fn cookie_name(connection: Connection) -> String {
    format!("bulkhead_{}", connection.local.port())
}

fn set_cookie(token: &Secret, connection: Connection) -> String {
    let value: String = token.expose().bytes().map(|byte| format!("{byte:02x}")).collect();
    let secure = if connection.tls { "; Secure" } else { "" };
    let name = cookie_name(connection);
    format!("{name}={value}; Path=/; HttpOnly; SameSite=Strict; Max-Age=31536000{secure}")
}

fn cookie(headers: &HeaderMap, name: &str) -> Option<String> {
    let all = headers.get_all(header::COOKIE).iter().filter_map(|value| value.to_str().ok());
    let mut pairs = all.flat_map(|value| value.split(';')).filter_map(|pair| pair.trim().split_once('='));
    pairs.find(|(key, _)| *key == name).map(|(_, value)| value.to_owned())
}

fn unhex(text: &str) -> Option<Vec<u8>> {
    if !text.bytes().all(|byte| byte.is_ascii_hexdigit()) || !text.len().is_multiple_of(2) {
        return None;
    }
    (0..text.len()).step_by(2).map(|at| u8::from_str_radix(&text[at..at + 2], 16).ok()).collect()
}

/// Returns the path and query without `token`. The result has one leading slash, so it cannot redirect to another site.
fn without_token(uri: &Uri) -> String {
    let path = format!("/{}", uri.path().trim_start_matches(['/', '\\']));
    let rest =
        uri.query().unwrap_or_default().split('&').filter(|pair| !pair.is_empty() && !pair.starts_with("token="));
    let rest: Vec<&str> = rest.collect();
    if rest.is_empty() { path } else { format!("{path}?{}", rest.join("&")) }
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
    fn the_redirect_stays_on_this_site_and_drops_only_the_token() {
        let to = |uri: &str| without_token(&uri.parse().unwrap());
        assert_eq!(to("/?token=x"), "/");
        assert_eq!(to("/?a=1&token=x&b=2"), "/?a=1&b=2");
        assert_eq!(to("//evil.example/?token=x"), "/evil.example/");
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
        assert_eq!(unhex("616"), None);
        assert_eq!(unhex("é1"), None);
        assert_eq!(unhex("+161"), None);
    }
}
