//! Looks up SRV records, for which `getaddrinfo` has no interface.
//!
//! The servers and the search list are used by the rules of `resolv.conf(5)`. The file is read for each lookup, and
//! nothing is cached.

use super::error::{ResolveError, SrvError};
use super::srv_query::{self, QueryOptions};
use simple_dns::Name;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

const DNS_PORT: u16 = 53;
const INVALID_NAME: &str = "it is not a valid DNS name; a name has at most 255 bytes, and a label at most 63";

/// The settings of `/etc/resolv.conf` that a lookup uses.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ResolverSettings {
    /// There is at least one.
    pub(super) servers: Vec<SocketAddr>,
    /// The domains that are appended to a relative name.
    pub(super) domains: Vec<String>,
    /// A name with at least this many dots is first tried without a domain.
    pub(super) ndots: usize,
    /// How often each server is tried for one name.
    pub(super) attempts: usize,
    pub(super) query: QueryOptions,
}

impl ResolverSettings {
    pub(super) fn parse(text: &[u8]) -> Result<ResolverSettings, SrvError> {
        // The C library skips the lines that it does not understand, too.
        let (file, errors) = resolv_conf::Config::parse_with_errors(text);
        for error in errors {
            tracing::warn!(%error, "a line of /etc/resolv.conf is ignored");
        }
        let servers: Vec<_> = file.nameservers.iter().map(|ip| SocketAddr::new(IpAddr::from(ip), DNS_PORT)).collect();
        if servers.is_empty() {
            return Err(SrvError::ResolvConf { why: "no nameservers found in config".to_owned() });
        }
        let mut domains: Vec<String> = file.get_last_search_or_domain().cloned().collect();
        // Some network managers write `--` for an empty search list.
        domains.retain(|domain| domain != "--");
        if domains.is_empty() {
            domains.extend(file.get_system_domain());
        }
        Ok(ResolverSettings {
            servers,
            domains,
            ndots: file.ndots as usize,
            attempts: (file.attempts as usize).max(1),
            query: QueryOptions { timeout: Duration::from_secs(file.timeout.into()), uses_edns: file.edns0 },
        })
    }
}

pub(super) async fn lookup(name: &str) -> Result<Vec<(String, u16)>, ResolveError> {
    let found = async {
        let text = std::fs::read("/etc/resolv.conf").map_err(|e| SrvError::ResolvConf { why: e.to_string() })?;
        search(name, &ResolverSettings::parse(&text)?).await
    };
    found.await.map_err(|error| ResolveError::Srv { name: name.to_owned(), error })
}

pub(super) async fn search(name: &str, settings: &ResolverSettings) -> Result<Vec<(String, u16)>, SrvError> {
    let mut servers = settings.servers.clone();
    let mut failure = None;
    for candidate in candidates(name, settings)? {
        for _ in 0..settings.attempts * servers.len() {
            match srv_query::query(servers[0], &candidate, settings.query).await {
                Ok(found) if !found.is_empty() => return Ok(found),
                Ok(_) => break,
                Err(error) => {
                    failure = Some(SrvError::ServerFailed { server: servers[0].ip(), why: error.to_string() });
                    // The remaining candidates begin with the next server too, so that they do not wait again.
                    servers.rotate_left(1);
                }
            }
        }
    }
    Err(failure.unwrap_or(SrvError::NoRecord))
}

/// Returns the complete names to try, in order.
fn candidates(name: &str, settings: &ResolverSettings) -> Result<Vec<Name<'static>>, SrvError> {
    let plain = parse_name(name)?;
    if name.ends_with('.') {
        return Ok(vec![plain]);
    }
    // A domain with which the name would be too long is skipped.
    let with_domain = |domain: &String| parse_name(&format!("{name}.{}", domain.trim_matches('.'))).ok();
    let mut names: Vec<Name> = settings.domains.iter().filter_map(with_domain).collect();
    let is_tried_first = name.matches('.').count() >= settings.ndots;
    names.insert(if is_tried_first { 0 } else { names.len() }, plain);
    Ok(names)
}

/// Converts an international name to its ASCII form, and checks the lengths of the name and its labels.
fn parse_name(name: &str) -> Result<Name<'static>, SrvError> {
    let invalid = |why: String| SrvError::InvalidName { why };
    let ascii = if name.is_ascii() {
        name.to_owned()
    } else {
        url::Host::parse(name).map_err(|e| invalid(e.to_string()))?.to_string()
    };
    Name::new(&ascii).map(Name::into_owned).map_err(|_| invalid(INVALID_NAME.to_owned()))
}
