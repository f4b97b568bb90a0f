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

impl LookupError {
    pub(super) fn describe(&self, host: &str, family: Option<IpFamily>) -> String {
        let why = match (self, family) {
            (LookupError::Unknown, None) => "it is not known to DNS or /etc/hosts; check the name",
            (LookupError::Unknown, Some(IpFamily::Ipv4)) => "it has no IPv4 address; check the name and the IP family",
            (LookupError::Unknown, Some(IpFamily::Ipv6)) => "it has no IPv6 address; check the name and the IP family",
            (LookupError::NoResponse, _) => "no name server responded; check /etc/resolv.conf and the network",
            (LookupError::Failed(why), _) => why,
        };
        format!("{host} cannot be resolved: {why}")
    }
}

pub(super) fn lookup(host: &str, family: Option<IpFamily>) -> Result<Vec<SocketAddr>, LookupError> {
    // The C library does not encode international names unless the process has a locale.
    let encoded = url::Host::parse(host).ok().filter(|_| !host.is_ascii()).map(|host| host.to_string());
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
