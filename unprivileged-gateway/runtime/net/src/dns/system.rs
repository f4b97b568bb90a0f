//! Makes one blocking lookup with `getaddrinfo`, which follows `nsswitch.conf`, `hosts` and `resolv.conf`.

use config::IpFamily;
use dns_lookup::{AddrFamily, AddrInfoHints, LookupErrorKind, SockType, getaddrinfo};
use std::collections::HashSet;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

/// Why a lookup gave no address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LookupError {
    /// The name does not exist, or has no address of the requested family.
    Unknown,
    /// The name servers did not respond, or failed.
    NoResponse,
    Failed(String),
}

pub(super) fn lookup(host: &str, family: Option<IpFamily>) -> Result<Vec<SocketAddr>, LookupError> {
    // The C library does not encode international names unless the process has a locale.
    let encoded = if host.is_ascii() { None } else { url::Host::parse(host).ok().map(|host| host.to_string()) };
    let address = family.map_or(0, |family| match family {
        IpFamily::Ipv4 => AddrFamily::Inet.into(),
        IpFamily::Ipv6 => AddrFamily::Inet6.into(),
    });
    let hints = AddrInfoHints { address, socktype: SockType::Stream.into(), ..AddrInfoHints::default() };
    match getaddrinfo(Some(encoded.as_deref().unwrap_or(host)), None, Some(hints)) {
        Ok(found) => {
            let mut seen = HashSet::new();
            Ok(found.flatten().map(|found| found.sockaddr).filter(|address| seen.insert(*address)).collect())
        }
        // RFC 6761 reserves these names for this machine, also where no file lists them.
        Err(_) if host.trim_end_matches('.').rsplit('.').next() == Some("localhost") => Ok(vec![match family {
            Some(IpFamily::Ipv6) => (Ipv6Addr::LOCALHOST, 0).into(),
            Some(IpFamily::Ipv4) | None => (Ipv4Addr::LOCALHOST, 0).into(),
        }]),
        Err(error) => Err(match error.kind() {
            LookupErrorKind::NoName | LookupErrorKind::NoData => LookupError::Unknown,
            LookupErrorKind::Again => LookupError::NoResponse,
            _ => LookupError::Failed(error.to_string()),
        }),
    }
}
