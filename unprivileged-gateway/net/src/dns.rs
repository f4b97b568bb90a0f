//! Asynchronous name resolution.
//!
//! `/etc/hosts` first, then the servers of `/etc/resolv.conf` with its search list. A change of either file takes effect within [`RECHECK`], so a
//! machine that boots without a network needs no restart. The C library's resolver is avoided because it blocks a thread for each query: some
//! hundred dead names would stop all others. Limitation: `nsswitch.conf` is not read; names that only mDNS or LDAP know are not found.

use hickory_resolver::config::ResolveHosts;
use hickory_resolver::proto::op::Query;
use hickory_resolver::proto::rr::{Name, RData, RecordType};
use hickory_resolver::system_conf::parse_resolv_conf;
use hickory_resolver::{Hosts, TokioResolver};
use std::net::IpAddr;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

const RECHECK: Duration = Duration::from_secs(1);
/// A name that does not exist yet, such as that of a starting Service, is queried again after this time at the latest.
const NEGATIVE_TTL_MAX: Duration = Duration::from_secs(5);

/// Cheap to clone; clones share their cache.
#[derive(Clone)]
pub struct DnsResolver {
    /// The folder of `hosts` and `resolv.conf`.
    etc: Arc<Path>,
    is_cached: bool,
    loaded: Arc<Mutex<Option<Checked>>>,
}

struct Checked {
    at: Instant,
    sources: Arc<Sources>,
}

/// Inode, length and change time. Network managers replace these files, and container runtimes write into them.
type FileVersion = Option<(u64, u64, i64, i64)>;

struct Sources {
    versions: [FileVersion; 2],
    hosts: Hosts,
    dns: Result<TokioResolver, String>,
}

impl DnsResolver {
    /// Caches answers for their TTL. Never fails: without a usable `resolv.conf`, each query returns the reason.
    pub fn system() -> DnsResolver {
        DnsResolver { etc: Path::new("/etc").into(), is_cached: true, loaded: Arc::default() }
    }

    /// For names whose answer is the current set of pods.
    pub fn uncached() -> DnsResolver {
        DnsResolver { is_cached: false, ..DnsResolver::system() }
    }

    /// IPv4 and IPv6 addresses of a host, at least one.
    pub async fn addresses(&self, host: &str) -> Result<Vec<IpAddr>, String> {
        if let Ok(ip) = host.trim_matches(['[', ']']).parse() {
            return Ok(vec![ip]);
        }
        let sources = self.sources(Instant::now());
        let listed = sources.listed(host);
        if !listed.is_empty() {
            return Ok(listed);
        }
        let found = sources.dns(host)?.lookup_ip(host).await.map_err(|e| unknown(host, &e))?;
        let found: Vec<IpAddr> = found.iter().collect();
        if found.is_empty() { Err(format!("{host} has no address")) } else { Ok(found) }
    }

    /// Hosts and ports of an SRV name.
    pub async fn services(&self, name: &str) -> Result<Vec<(String, u16)>, String> {
        let sources = self.sources(Instant::now());
        let found = sources.dns(name)?.srv_lookup(name).await.map_err(|e| unknown(name, &e))?;
        let hosts = found.answers().iter().filter_map(|record| match &record.data {
            RData::SRV(srv) => Some((srv.target.to_utf8().trim_end_matches('.').to_owned(), srv.port)),
            _ => None,
        });
        Ok(hosts.collect())
    }

    fn sources(&self, now: Instant) -> Arc<Sources> {
        let mut loaded = self.loaded.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(checked) = loaded.as_ref().filter(|checked| now.duration_since(checked.at) < RECHECK) {
            return checked.sources.clone();
        }
        let [hosts, resolv_conf] = ["hosts", "resolv.conf"].map(|name| self.etc.join(name));
        let versions = [&hosts, &resolv_conf]
            .map(|path| path.metadata().ok().map(|m| (m.ino(), m.len(), m.ctime(), m.ctime_nsec())));
        let unchanged = loaded
            .take()
            .map(|checked| checked.sources)
            .filter(|sources| sources.versions == versions && sources.dns.is_ok());
        let sources = unchanged.unwrap_or_else(|| {
            let dns = self
                .read_resolv_conf(&resolv_conf)
                .map_err(|e| format!("{} cannot be used: {e}", resolv_conf.display()));
            Arc::new(Sources { versions, hosts: read_hosts(&hosts), dns })
        });
        *loaded = Some(Checked { at: now, sources: sources.clone() });
        sources
    }

    fn read_resolv_conf(&self, path: &Path) -> Result<TokioResolver, Box<dyn std::error::Error>> {
        let (config, mut options) = parse_resolv_conf(std::fs::read(path)?)?;
        options.use_hosts_file = ResolveHosts::Never;
        options.negative_max_ttl = Some(NEGATIVE_TTL_MAX);
        if !self.is_cached {
            options.cache_size = 0;
        }
        Ok(TokioResolver::builder_with_config(config, Default::default()).with_options(options).build()?)
    }
}

/// A file that is missing or unreadable lists no names.
fn read_hosts(path: &Path) -> Hosts {
    let mut hosts = Hosts::default();
    let text = std::fs::read(path).map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    if let Err(error) = text.and_then(|text| hosts.read_hosts_conf(text.as_bytes())) {
        tracing::debug!(%error, path = %path.display(), "hosts file not read");
    }
    hosts
}

impl Sources {
    /// The library would still query DNS for the address family that the file lacks, and wait for a silent server.
    fn listed(&self, host: &str) -> Vec<IpAddr> {
        let Ok(name) = host.parse::<Name>() else { return Vec::new() };
        let found = [RecordType::A, RecordType::AAAA]
            .map(|kind| self.hosts.lookup_static_host(&Query::query(name.clone(), kind)));
        found.iter().flatten().flat_map(|lookup| lookup.answers()).filter_map(|record| record.data.ip_addr()).collect()
    }

    fn dns(&self, name: &str) -> Result<&TokioResolver, String> {
        self.dns.as_ref().map_err(|why| format!("{name} cannot be resolved: {why}"))
    }
}

fn unknown(name: &str, why: &dyn std::fmt::Display) -> String {
    format!("{name} is not known to DNS: {why}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn hosts_answer_without_dns_and_both_files_are_followed() {
        let etc = tempfile::tempdir().unwrap();
        let resolver = DnsResolver { etc: etc.path().into(), ..DnsResolver::system() };
        let mut now = Instant::now();
        let mut write = |name, text: &[u8]| {
            std::fs::write(etc.path().join(name), text).unwrap();
            now += RECHECK;
            resolver.sources(now)
        };
        write("hosts", b"# caf\xe9\n127.0.0.7 db.example db\n");
        assert_eq!(resolver.addresses("DB").await, Ok(vec![IpAddr::from([127, 0, 0, 7])]));
        assert!(resolver.addresses("other").await.unwrap_err().contains("resolv.conf cannot be used"));
        assert!(write("resolv.conf", b"nameserver 127.53.0.1\n").dns.is_ok());
        assert_eq!(write("hosts", b"::2 db\n").listed("db"), ["::2".parse::<IpAddr>().unwrap()]);
    }
}
