//! Decides whether a host is reached directly although there is a proxy.
//!
//! The `Matcher` of `hyper-util` cannot do this, because it ignores the entries `HOST:PORT` that the manual allows.

use ipnet::IpNet;
use std::net::IpAddr;

/// A list in the form of the variable `NO_PROXY`. An entry is a name with its subdomains, an IP address, a CIDR range
/// or `*`. It may be limited to one port. Names are not resolved for the comparison.
#[derive(Default)]
pub(super) struct Exemptions(Vec<(Hosts, Option<u16>)>);

enum Hosts {
    All,
    Network(IpNet),
    Domain(String),
}

impl Exemptions {
    pub(super) fn parse(list: &str) -> Exemptions {
        let entries = list.split([',', ' ', '\n']).filter(|entry| !entry.is_empty()).filter_map(|entry| {
            let (host, port) = match entry.rsplit_once(':') {
                // Without brackets, several colons are those of an IPv6 address.
                Some((host, port)) if host.ends_with(']') || !host.contains(':') => (host, Some(port.parse().ok()?)),
                _ => (entry, None),
            };
            let host = host.trim_matches(['[', ']']);
            let hosts = match model::network::parse_or_address(host) {
                Some(network) => Hosts::Network(network),
                None if host == "*" => Hosts::All,
                None => Hosts::Domain(host.trim_start_matches("*.").trim_matches('.').to_ascii_lowercase()),
            };
            Some((hosts, port))
        });
        Exemptions(entries.collect())
    }

    pub(super) fn contain(&self, host: &str, port: u16) -> bool {
        let ip = host.parse::<IpAddr>().ok();
        let name = host.trim_end_matches('.').to_ascii_lowercase();
        self.0.iter().filter(|(_, only)| only.is_none_or(|only| only == port)).any(|(hosts, _)| match (hosts, ip) {
            (Hosts::All, _) => true,
            (Hosts::Network(network), Some(ip)) => network.contains(&ip),
            (Hosts::Domain(domain), None) => {
                name.strip_suffix(domain).is_some_and(|start| start.is_empty() || start.ends_with('.'))
            }
            _ => false,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_name_hosts_domains_ranges_and_ports() {
        let list = Exemptions::parse("10.0.0.0/8, .svc,*.example.org,DB:5432,192.168.0.1,fd00::/8,[::1]:9100");
        for host in ["10.1.2.3", "a.shop.svc", "a.SVC.", "x.example.org", "example.org", "192.168.0.1", "fd00::5"] {
            assert!(list.contain(host, 80), "{host}");
        }
        for host in ["11.0.0.1", "notsvc", "badexample.org", "db", "::1", "fe80::1"] {
            assert!(!list.contain(host, 80), "{host}");
        }
        assert!(list.contain("db", 5432) && list.contain("::1", 9100));
        assert!(Exemptions::parse("*").contain("10.0.0.1", 80) && !Exemptions::parse("").contain("a", 80));
        assert!(Exemptions::parse("192.168.010.0/24").contain("192.168.10.7", 80));
    }
}
