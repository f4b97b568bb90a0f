//! Looks up the addresses behind `cluster.join`, in DNS and in the Kubernetes API.
//!
//! Nothing is cached, because pods come and go. The entries are looked up concurrently, so that one that times out does
//! not hide the others.

use super::address;
use config::{Config, Kubernetes, Seed, SeedKind};
use discovery::kubernetes::replicas::list_peer_pods;
use futures_util::future::join_all;
use net::dns::{DnsResolver, ResolveError};
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

const LOOKUP_MAX: Duration = Duration::from_secs(5);
/// The maximum number of addresses from one entry. A name with more does not belong to a cluster.
const FOUND_MAX: usize = 1024;

/// The entries of `cluster.join`. It is cheap to clone.
#[derive(Clone)]
pub(super) struct Seeds {
    entries: Arc<[Seed]>,
    names: DnsResolver,
    kubernetes: Arc<Kubernetes>,
}

/// The result of one lookup of all entries, without this member's own addresses.
#[derive(Debug, Default)]
pub(super) struct Lookup {
    /// All addresses at which a member may be running.
    pub(super) addresses: BTreeSet<SocketAddr>,
    /// The addresses at which a member is expected. If the API has responded, these are its running pods, because DNS
    /// may be stale.
    pub(super) expected: BTreeSet<SocketAddr>,
    /// An entry could not be resolved and no other source replaces it, so more members may exist.
    pub(super) is_incomplete: bool,
    /// The API lists no other pod, and one that is created later will find this one.
    pub(super) is_only_pod: bool,
    /// The error of the Kubernetes API.
    pub(super) api_error: Option<String>,
}

impl Lookup {
    /// Adds the addresses of one name. A host with IPv4 and IPv6 is one member, which is expected at the address of the
    /// same family as `advertised`.
    fn add_name(&mut self, addresses: &[SocketAddr], advertised: SocketAddr) {
        self.addresses.extend(addresses);

        let is_same_family = |address: &SocketAddr| address.is_ipv4() == advertised.is_ipv4();
        if addresses.iter().any(is_same_family) {
            self.expected.extend(addresses.iter().copied().filter(is_same_family));
        } else {
            self.expected.extend(addresses);
        }
    }
}

impl Seeds {
    /// Skips invalid entries, which validation of the configuration has already rejected.
    pub(super) fn new(config: &Config) -> Seeds {
        let join = config.cluster.iter().flat_map(|cluster| &cluster.join);
        Seeds {
            entries: join.filter_map(|line| Seed::parse(line).ok()).collect(),
            names: DnsResolver::system(),
            kubernetes: Arc::new(config.kubernetes.clone().unwrap_or_default()),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Returns the entries that are IP addresses.
    pub(super) fn addresses(&self) -> Vec<IpAddr> {
        self.entries.iter().filter_map(|seed| seed.host.parse().ok()).collect()
    }

    /// Looks up all entries. This member listens on `bound` and is known as `advertised`. Its port is the default for
    /// entries without one.
    pub(super) async fn find(self, bound: SocketAddr, advertised: SocketAddr) -> Lookup {
        let (pods, names) = tokio::join!(self.find_pods(bound.port()), self.find_names(bound.port(), advertised));
        let mut lookup = match pods {
            Ok(Some(mut pods)) => {
                pods.is_only_pod &= names.addresses.iter().all(|at| address::is_own(*at, bound, advertised));
                pods.addresses.extend(names.addresses);
                pods
            }
            Ok(None) => names,
            Err(why) => {
                let is_incomplete = names.is_incomplete || names.addresses.is_empty();
                Lookup { is_incomplete, api_error: Some(why), ..names }
            }
        };
        lookup.addresses.retain(|at| !address::is_own(*at, bound, advertised));
        lookup.expected.retain(|at| lookup.addresses.contains(at));
        lookup
    }

    /// Returns `None` if no entry selects pods.
    async fn find_pods(&self, port: u16) -> Result<Option<Lookup>, String> {
        let list = |(seed, (namespace, selector)): (&Seed, (&str, &str))| {
            let port = seed.port.unwrap_or(port);
            let namespace = namespace.to_owned();
            let selector = selector.to_owned();
            async move {
                let pods = timeout(LOOKUP_MAX, list_peer_pods(&self.kubernetes, &namespace, &selector)).await;
                let late = |_| format!("the Kubernetes API did not respond within {} s", LOOKUP_MAX.as_secs());
                Ok::<_, String>((port, pods.map_err(late)?.map_err(|e| e.to_string())?))
            }
        };
        let queries: Vec<_> = self.entries.iter().filter_map(|seed| Some(list((seed, seed.pods()?)))).collect();
        if queries.is_empty() {
            return Ok(None);
        }
        let mut lookup = Lookup { is_only_pod: true, ..Lookup::default() };
        for result in join_all(queries).await {
            let (port, pods) = result?;
            lookup.is_only_pod &= pods.is_empty();
            for pod in pods {
                let at = pod.address.map(|ip| SocketAddr::new(ip, port));
                lookup.addresses.extend(at);
                lookup.expected.extend(at.filter(|_| pod.is_running));
            }
        }
        Ok(Some(lookup))
    }

    /// Resolves the DNS entries. A name that does not exist yields no addresses.
    async fn find_names(&self, port: u16, advertised: SocketAddr) -> Lookup {
        let mut queries = Vec::new();
        for seed in self.entries.iter().filter(|seed| seed.kind != SeedKind::Pods) {
            queries.push(timeout(LOOKUP_MAX, self.resolve(seed, port)));
        }
        let mut lookup = Lookup::default();
        for result in join_all(queries).await {
            match result {
                Ok(Ok(addresses)) => lookup.add_name(&addresses[..addresses.len().min(FOUND_MAX)], advertised),
                Ok(Err(why)) => tracing::debug!("cluster.join: {why}"),
                Err(_) => {
                    tracing::debug!("cluster.join: DNS did not respond within {} s", LOOKUP_MAX.as_secs());
                    lookup.is_incomplete = true;
                }
            }
        }
        lookup
    }

    async fn resolve(&self, seed: &Seed, port: u16) -> Result<Vec<SocketAddr>, ResolveError> {
        let with = |port: u16| move |ip: IpAddr| SocketAddr::new(ip, port);
        if seed.kind != SeedKind::Services {
            let found = self.names.addresses(&seed.host, None).await;
            if found.is_ok() || seed.kind == SeedKind::Addresses {
                return Ok(found?.into_iter().map(with(seed.port.unwrap_or(port))).collect());
            }
        }
        let mut found = Vec::new();
        for (host, named) in self.names.services(&seed.host).await? {
            found.extend(self.names.addresses(&host, None).await?.into_iter().map(with(seed.port.unwrap_or(named))));
        }
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_with_both_address_families_is_expected_once() {
        let [own, both_v4, both_v6, only_v6] =
            ["192.0.2.1:1", "192.0.2.2:1", "[2001:db8::2]:1", "[2001:db8::3]:1"].map(|text| text.parse().unwrap());
        let mut lookup = Lookup::default();

        lookup.add_name(&[both_v6, both_v4], own);
        lookup.add_name(&[only_v6], own);

        assert_eq!(lookup.addresses, [both_v4, both_v6, only_v6].into());
        assert_eq!(lookup.expected, [both_v4, only_v6].into());
    }
}
