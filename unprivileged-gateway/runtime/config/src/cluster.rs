//! Settings of the cluster: its listener, the addresses to join, and its key.

use crate::unit::{self, AddressText, DurationText, FreeText, PathText};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

/// The default gossip port, for UDP and TCP.
pub const CLUSTER_PORT: u16 = 7946;
/// The default UDP port for the hand-over from a leaving member.
pub const HAND_OVER_PORT: u16 = 7947;
/// The default `join_timeout`. The DNS of Kubernetes caches a response for up to 30 s.
const JOIN_TIMEOUT: Duration = Duration::from_secs(35);
/// The default `join_timeout` if every entry is an IP address, so that no cache can hide a member.
const JOIN_TIMEOUT_FIXED: Duration = Duration::from_secs(5);

/// A cluster of gateways that distribute scrape targets among themselves.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Cluster {
    /// Whether to join the cluster. If `false`, this gateway runs standalone and scrapes every target.
    pub enabled: bool,
    /// The name of the cluster, at most 64 bytes long. Gateways with a different name are refused, which keeps two
    /// clusters in one network separate.
    #[schemars(with = "FreeText")]
    pub name: String,
    /// The UDP and TCP address for gossip between members. It is ignored with `transport: http`.
    #[serde(with = "unit::address")]
    #[schemars(with = "AddressText")]
    pub listen: SocketAddr,
    /// How members gossip. `udp-tcp` uses `cluster.listen`. `http` uses `http.listen`, for networks in which only that
    /// port is open, and is HTTPS if `http.tls` is set.
    pub transport: Transport,
    /// The UDP (QUIC) port, on the same address, at which this member receives the backlog of a member that leaves
    /// permanently. If it is 0 or in use, a free port is chosen and announced to the other members.
    pub hand_over_port: u16,
    /// The IP address, optionally with a port, at which other members reach this one. `auto` uses the address of
    /// `listen`, then `POD_IP`, then the address of the default route.
    pub advertise: String,
    /// The members to contact first. An entry is `HOST[:PORT]`, `dns+NAME` for all addresses of a name, `dnssrv+NAME`
    /// for its SRV records, or `kubernetes+NAMESPACE/SELECTOR[:PORT]` for matching pods, which requires permission to
    /// list them. Entries are resolved repeatedly, so that a partitioned cluster merges again.
    pub join: Vec<String>,
    /// How long a starting member reports that it is not ready while it has reached none of the members in `join`.
    /// Defaults to 35s, or to 5s if every entry is an IP address. The maximum is 1h.
    #[serde(with = "unit::duration_if_set", skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<DurationText>")]
    pub join_timeout: Option<Duration>,
    /// The file that contains the secret that all members share, at least 16 characters long. It is required unless the
    /// cluster listens on loopback.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<PathText>")]
    pub key_file: Option<PathBuf>,
    /// The number of members that the cluster must have before clustered targets are scraped. This keeps the first
    /// member from scraping all targets alone. 0 disables the wait.
    pub wait_for_size: u32,
    /// How long a member with a backlog must be absent before its WAL is reported as orphaned. Lower values alert
    /// sooner, but may also alert during a slow restart.
    #[serde(with = "unit::duration")]
    #[schemars(with = "DurationText")]
    pub orphaned_after: Duration,
}

/// The transport for gossip between members.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[schemars(inline)]
pub enum Transport {
    #[default]
    UdpTcp,
    Http,
}

impl crate::Config {
    /// Returns the file with the key that all members share, if this gateway is a member and has one.
    pub fn cluster_key_file(&self) -> Option<&std::path::Path> {
        self.cluster.as_ref().filter(|cluster| cluster.enabled)?.key_file.as_deref()
    }
}

impl Default for Cluster {
    fn default() -> Cluster {
        Cluster {
            enabled: true,
            name: String::new(),
            listen: SocketAddr::from((Ipv4Addr::UNSPECIFIED, CLUSTER_PORT)),
            transport: Transport::UdpTcp,
            hand_over_port: HAND_OVER_PORT,
            advertise: "auto".to_owned(),
            join: Vec::new(),
            join_timeout: None,
            key_file: None,
            wait_for_size: 0,
            orphaned_after: Duration::from_secs(300),
        }
    }
}

/// The parsed value of `cluster.advertise`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Advertise {
    Auto,
    /// An address and its port, which defaults to the listening port.
    At(IpAddr, Option<u16>),
}

/// A parsed entry of `cluster.join`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Seed {
    pub kind: SeedKind,
    /// A name or an address, or `NAMESPACE/SELECTOR` for [`SeedKind::Pods`]. It is never empty.
    pub host: String,
    /// The port defaults to that of the SRV record, or else to the port that this member listens on.
    pub port: Option<u16>,
}

/// How an entry is resolved to addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SeedKind {
    /// Uses address records, or SRV records if there are none.
    Either,
    Addresses,
    Services,
    /// Lists pods in the Kubernetes API.
    Pods,
}

impl Cluster {
    /// Returns `join_timeout`, or its default.
    pub fn join_timeout(&self) -> Duration {
        let is_fixed = |seed: Seed| seed.host == "localhost" || seed.host.parse::<IpAddr>().is_ok();
        let all_fixed = self.join.iter().all(|entry| Seed::parse(entry).is_ok_and(is_fixed));
        self.join_timeout.unwrap_or(if all_fixed { JOIN_TIMEOUT_FIXED } else { JOIN_TIMEOUT })
    }

    /// Parses `advertise`. The error is a help text.
    pub fn advertised(&self) -> Result<Advertise, &'static str> {
        let help = "use `auto`, or an IP address such as 10.0.0.5 with an optional port";
        if self.advertise == "auto" {
            return Ok(Advertise::Auto);
        }
        let bare = self.advertise.trim_matches(['[', ']']).parse().map(|ip| (ip, None));
        let whole = self.advertise.parse::<SocketAddr>().map(|at| (at.ip(), Some(at.port())));
        match bare.or(whole) {
            Ok((ip, _)) if ip.is_unspecified() => {
                Err("use this host's IP address, because other members cannot connect to 0.0.0.0")
            }
            Ok((_, Some(0))) | Err(_) => Err(help),
            Ok((ip, port)) => Ok(Advertise::At(ip, port)),
        }
    }
}

impl Seed {
    /// Parses an entry. The error is a help text.
    pub fn parse(text: &str) -> Result<Seed, &'static str> {
        let help = "use HOST:PORT, an IP address, dns+NAME, dnssrv+NAME or kubernetes+NAMESPACE/SELECTOR";
        let (kind, rest) = match text.split_once('+') {
            None => (SeedKind::Either, text),
            Some(("dns", rest)) => (SeedKind::Addresses, rest),
            Some(("dnssrv" | "dnssrvnoa", rest)) => (SeedKind::Services, rest),
            Some(("kubernetes", rest)) => return Seed::parse_pods(rest),
            Some(_) => return Err(help),
        };
        if let Ok(ip) = rest.trim_matches(['[', ']']).parse::<IpAddr>() {
            return Ok(Seed { kind, host: ip.to_string(), port: None });
        }
        let (host, port) = split_port(rest).ok_or(help)?;
        let host = host.trim_matches(['[', ']']);
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
        if host.is_empty() || !(host.chars().all(is_allowed) || host.parse::<IpAddr>().is_ok()) {
            return Err(help);
        }
        Ok(Seed { kind, host: host.to_owned(), port })
    }

    /// The API server validates the selector's syntax. An empty selector is rejected, because it would match every pod.
    fn parse_pods(text: &str) -> Result<Seed, &'static str> {
        let help = "use a namespace and a label selector, such as kubernetes+telemetry/app=gateway";
        let (pods, port) = split_port(text).ok_or(help)?;
        let (namespace, selector) = pods.split_once('/').ok_or(help)?;
        let is_namespace = namespace.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-');
        let is_selector = selector.chars().all(|c| c.is_ascii_alphanumeric() || "-_./=!,() ".contains(c));
        if namespace.is_empty() || selector.trim().is_empty() || !is_namespace || !is_selector {
            return Err(help);
        }
        Ok(Seed { kind: SeedKind::Pods, host: pods.to_owned(), port })
    }

    /// Returns the namespace and the label selector, if this entry selects pods.
    pub fn pods(&self) -> Option<(&str, &str)> {
        self.host.split_once('/').filter(|_| self.kind == SeedKind::Pods)
    }
}

/// Splits off an optional `:port`. Returns `None` if the port is invalid.
fn split_port(text: &str) -> Option<(&str, Option<u16>)> {
    match text.rsplit_once(':') {
        Some((rest, port)) => Some((rest, Some(port.parse().ok().filter(|port| *port != 0)?))),
        None => Some((text, None)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_form_of_a_seed_is_parsed() {
        let seed = |text| Seed::parse(text).map(|seed| (seed.kind, seed.host, seed.port));
        let named = |kind, host: &str, port| Ok((kind, host.to_owned(), port));
        use SeedKind::{Addresses, Either, Services};
        assert_eq!(seed("10.0.0.1"), named(Either, "10.0.0.1", None));
        assert_eq!(seed("10.0.0.1:7000"), named(Either, "10.0.0.1", Some(7000)));
        assert_eq!(seed("[fd00::1]:7000"), named(Either, "fd00::1", Some(7000)));
        assert_eq!(seed("fd00::1"), named(Either, "fd00::1", None));
        assert_eq!(seed("gateway-0:7946"), named(Either, "gateway-0", Some(7946)));
        assert_eq!(seed("dns+a.ns.svc.cluster.local."), named(Addresses, "a.ns.svc.cluster.local.", None));
        assert_eq!(seed("dnssrv+_gossip._tcp.a"), named(Services, "_gossip._tcp.a", None));
        for invalid in ["", "a:", ":1", "a:0", "a:70000", "http://a:1", "srv+a", "dns+", "a b"] {
            assert!(Seed::parse(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn an_entry_for_pods_has_a_namespace_and_a_selector() {
        let seed = Seed::parse("kubernetes+telemetry/app.kubernetes.io/name=gateway,tier in (a, b):7000").unwrap();
        assert_eq!(seed.pods(), Some(("telemetry", "app.kubernetes.io/name=gateway,tier in (a, b)")));
        assert_eq!((seed.port, Seed::parse("kubernetes+a/b").unwrap().port), (Some(7000), None));
        for invalid in ["", "app=gateway", "/app", "a/", "a/ ", "a/b:0", "a/b:c", "../b", "a/b&watch=true", "A/b"] {
            assert!(Seed::parse(&format!("kubernetes+{invalid}")).is_err(), "{invalid}");
        }
    }

    #[test]
    fn addresses_are_awaited_for_less_time_than_names() {
        let of = |join: &[&str], join_timeout| {
            let join = join.iter().map(|entry| (*entry).to_owned()).collect();
            Cluster { join, join_timeout, ..Cluster::default() }.join_timeout().as_secs()
        };
        assert_eq!(of(&["10.0.0.1", "[fd00::1]:7000"], None), 5);
        assert_eq!((of(&["10.0.0.1", "dns+gateways"], None), of(&["kubernetes+a/b"], None)), (35, 35));
        assert_eq!(of(&["10.0.0.1"], Some(Duration::from_secs(90))), 90);
    }

    #[test]
    fn an_advertised_address_is_one_that_can_be_reached() {
        let of = |text: &str| Cluster { advertise: text.to_owned(), ..Cluster::default() }.advertised();
        let ip = IpAddr::from([10, 0, 0, 5]);
        assert_eq!(
            [of("auto"), of("10.0.0.5"), of("10.0.0.5:7")],
            [Ok(Advertise::Auto), Ok(Advertise::At(ip, None)), Ok(Advertise::At(ip, Some(7)))]
        );
        assert!(["0.0.0.0", "eth0", "", "10.0.0.5:0"].into_iter().all(|text| of(text).is_err()));
    }
}
