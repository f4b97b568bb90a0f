//! Finds the tenant of a sender: from a header that the configuration names, or from a token that belongs to it.
//!
//! The tokens are the files of one directory, each named after its tenant, as Kubernetes mounts a Secret. A token that
//! is in several files may write for each of those tenants. The directory is read again while the gateway runs, so a
//! new tenant needs no reload.

use super::auth::constant_time_eq;
use super::errors::RequestError;
use config::{Secret, SecretSource};
use http::HeaderMap;
use model::{base64, tenant};
use parking_lot::Mutex;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// The directory is read again after this time, so a removed token works for at most this long.
const REREAD: Duration = Duration::from_secs(5);
/// An unknown token has the directory read again after this time.
const REREAD_FOR_UNKNOWN: Duration = Duration::from_millis(500);

/// Returns the tenant that a request names in `header`, or `None` if the header is missing or empty.
pub(super) fn named<'a>(headers: &'a HeaderMap, header: &str) -> Result<Option<&'a str>, RequestError> {
    let mut values = headers.get_all(header).iter().filter(|value| !value.is_empty());
    let Some(value) = values.next() else { return Ok(None) };
    match value.to_str() {
        Ok(name) if tenant::is_valid(name) && values.all(|other| other == value) => Ok(Some(name)),
        _ => Err(RequestError::Malformed(format!("the header {header} must name one tenant, with {}", tenant::SYNTAX))),
    }
}

pub(super) struct TenantTokens {
    directory: PathBuf,
    known: Mutex<Known>,
}

#[derive(Default)]
struct Known {
    read_at: Option<Instant>,
    /// Pairs of a tenant and its token.
    tokens: Vec<(String, Secret)>,
    /// The problems of the last read, so that they are logged only when they change.
    ignored: Vec<String>,
}

impl Known {
    fn tenants_of(&self, token: &[u8]) -> Vec<String> {
        let matching = self.tokens.iter().filter(|(_, known)| constant_time_eq(known.expose().as_bytes(), token));
        matching.map(|(name, _)| name.clone()).collect()
    }
}

impl TenantTokens {
    pub(super) fn new(directory: PathBuf) -> TenantTokens {
        TenantTokens { directory, known: Mutex::default() }
    }

    /// Returns the tenant of a sender. `authorization` is its header with a normalised scheme, and `named` is the
    /// tenant that it asks for.
    pub(super) fn tenant(&self, authorization: &[u8], named: Option<&str>) -> Result<String, RequestError> {
        let basic_credentials = decode_basic(authorization);
        let (user, token) = match basic_credentials.as_deref().and_then(|pair| pair.split_once(':')) {
            Some((user, password)) => (Some(user), password.as_bytes()),
            None => (None, authorization.strip_prefix(b"Bearer ").unwrap_or_default()),
        };
        let allowed = self.tenants_of(token)?;
        let is_allowed = |name: &str| allowed.iter().any(|tenant| tenant == name);

        // Without a header, the user name of basic authentication may choose among the token's tenants.
        let requested = named.or(user.filter(|user| is_allowed(user)));
        match (requested, &allowed[..]) {
            (_, []) => Err(RequestError::Unauthenticated("invalid credentials in the Authorization header")),
            (Some(name), _) if is_allowed(name) => Ok(name.to_owned()),
            (Some(name), _) => Err(RequestError::Forbidden(format!("this token is not one of the tenant {name}"))),
            (None, [only]) => Ok(only.clone()),
            (None, _) => {
                Err(RequestError::Forbidden("this token has several tenants; name one in the tenant's header".into()))
            }
        }
    }

    fn tenants_of(&self, token: &[u8]) -> Result<Vec<String>, RequestError> {
        let mut known = self.known.lock();
        let found = known.tenants_of(token);
        let max_age = if found.is_empty() { REREAD_FOR_UNKNOWN } else { REREAD };
        if known.read_at.is_some_and(|at| at.elapsed() < max_age) {
            return Ok(found);
        }

        let read = read(&self.directory).map_err(|error| {
            let directory = self.directory.display();
            tracing::error!(%directory, %error, "cannot read the tokens of the tenants; refusing all requests");
            RequestError::Unready("this receiver is temporarily unable to check credentials".into())
        })?;
        for why in read.ignored.iter().filter(|why| !known.ignored.contains(why)) {
            tracing::warn!(directory = %self.directory.display(), why, "ignoring a file among the tenants' tokens");
        }
        *known = read;
        Ok(known.tenants_of(token))
    }
}

/// Returns the `USER:PASSWORD` of basic authentication, or `None` for another scheme or an invalid encoding.
fn decode_basic(authorization: &[u8]) -> Option<String> {
    let encoded = str::from_utf8(authorization.strip_prefix(b"Basic ")?).ok()?;
    String::from_utf8(base64::decode(encoded)?).ok()
}

fn read(directory: &Path) -> std::io::Result<Known> {
    let mut known = Known { read_at: Some(Instant::now()), ..Known::default() };
    for path in config::slow_file::list(directory, usize::MAX, |_| true)? {
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        // Kubernetes keeps the versions of a Secret in hidden directories.
        if name.starts_with('.') {
            continue;
        }
        match SecretSource::File(path).read() {
            _ if !tenant::is_valid(&name) => known.ignored.push(format!("{name:?} is not {}", tenant::SYNTAX)),
            Ok(token) if token.expose().is_empty() => known.ignored.push(format!("{name} is empty")),
            Ok(token) => known.tokens.push((name, token)),
            Err(error) => known.ignored.push(error.to_string()),
        }
    }
    Ok(known)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_writes_only_for_the_tenants_whose_files_hold_it() {
        let directory = tempfile::tempdir().unwrap();
        for (name, token) in [("a", "one\n"), ("b", "two"), ("c", "two"), ("empty", ""), ("d e", "three")] {
            std::fs::write(directory.path().join(name), token).unwrap();
        }
        let tokens = TenantTokens::new(directory.path().into());
        let basic = |pair: &str| format!("Basic {}", base64::encode(pair.as_bytes()));
        let table = [
            ("Bearer one", None, "a"),
            ("Bearer one", Some("a"), "a"),
            ("Bearer one", Some("b"), "forbidden"),
            ("Bearer two", Some("c"), "c"),
            ("Bearer two", None, "forbidden"),
            (&basic("b:two"), None, "b"),
            (&basic("b:one"), None, "a"),
            ("Bearer three", None, "unknown"),
            ("Bearer ", Some("empty"), "unknown"),
            ("one", None, "unknown"),
        ];
        for (authorization, named, expected) in table {
            let found = match tokens.tenant(authorization.as_bytes(), named) {
                Ok(name) => name,
                Err(RequestError::Forbidden(_)) => "forbidden".into(),
                Err(RequestError::Unauthenticated(_)) => "unknown".into(),
                Err(other) => panic!("{other:?}"),
            };
            assert_eq!(found, expected, "{authorization} for {named:?}");
        }
    }

    #[test]
    fn a_header_must_name_exactly_one_valid_tenant() {
        let read = |values: &[&'static str]| {
            let mut headers = HeaderMap::new();
            for value in values {
                headers.append("x-scope-orgid", value.parse().unwrap());
            }
            named(&headers, tenant::HEADER).map(|name| name.map(str::to_owned)).ok()
        };
        assert_eq!([read(&[]), read(&[""]), read(&["a", "a"])], [Some(None), Some(None), Some(Some("a".into()))]);
        assert_eq!([read(&["a", "b"]), read(&["a|b"]), read(&["../a"])], [None, None, None]);
    }
}
