//! Resolves the addresses in `cluster.join`.
//!
//! Names are resolved at every attempt, since a headless service changes. Unknown names are retried.

use config::{Seed, SeedKind};
use net::dns::DnsResolver;
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// For all names together.
const LOOKUP_MAX: Duration = Duration::from_secs(5);
/// Most addresses from one lookup; a name with more does not belong to a cluster.
const FOUND_MAX: usize = 1024;

/// The lines of `cluster.join`. Cheap to clone.
#[derive(Clone)]
pub(super) struct Seeds {
    lines: Arc<[Seed]>,
    names: DnsResolver,
}

impl Seeds {
    /// `gateway check` has already refused invalid entries.
    pub(super) fn new(join: &[String]) -> Seeds {
        Seeds { lines: join.iter().filter_map(|line| Seed::parse(line).ok()).collect(), names: DnsResolver::uncached() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.lines.is_empty()
    }

    /// The entries that are IP addresses.
    pub(super) fn addresses(&self) -> Vec<IpAddr> {
        self.lines.iter().filter_map(|seed| seed.host.parse().ok()).collect()
    }

    /// All seed addresses that resolve now. `port`: where none is written and DNS names none.
    pub(super) async fn find(self, port: u16) -> BTreeSet<SocketAddr> {
        let mut found = BTreeSet::new();
        let all = async {
            for seed in self.lines.iter() {
                match self.one(seed, port).await {
                    Ok(addresses) => found.extend(addresses),
                    Err(why) => tracing::debug!("cluster.join: {why}"),
                }
            }
        };
        if timeout(LOOKUP_MAX, all).await.is_err() {
            tracing::debug!("cluster.join: DNS did not answer within {} s", LOOKUP_MAX.as_secs());
        }
        found.into_iter().take(FOUND_MAX).collect()
    }

    async fn one(&self, seed: &Seed, port: u16) -> Result<Vec<SocketAddr>, String> {
        let with = |port: u16| move |ip: IpAddr| SocketAddr::new(ip, port);
        if seed.kind != SeedKind::Services {
            let found = self.names.addresses(&seed.host).await;
            if found.is_ok() || seed.kind == SeedKind::Addresses {
                return Ok(found?.into_iter().map(with(seed.port.unwrap_or(port))).collect());
            }
        }
        let mut found = Vec::new();
        for (host, named) in self.names.services(&seed.host).await? {
            found.extend(self.names.addresses(&host).await?.into_iter().map(with(seed.port.unwrap_or(named))));
        }
        Ok(found)
    }
}
