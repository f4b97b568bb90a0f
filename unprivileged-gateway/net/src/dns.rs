//! Asynchronous name resolution.
//!
//! `/etc/hosts` first, then the servers of `/etc/resolv.conf` with its search list, answers kept for their TTL. The C library's resolver blocks a
//! thread a question, so that some hundred dead names would stop all others. Limitation: `nsswitch.conf` is not read; names that only mDNS or LDAP
//! know are not found.

use hickory_resolver::TokioResolver;
use hickory_resolver::proto::rr::RData;
use std::net::IpAddr;
use std::sync::Arc;

/// Cheap to clone; clones share their memory of answers.
#[derive(Clone)]
pub struct DnsResolver(Result<Arc<TokioResolver>, Arc<str>>);

impl DnsResolver {
    /// As this machine is set up. Never fails: without a usable set-up every question answers why.
    pub fn system() -> DnsResolver {
        let resolver = TokioResolver::builder_tokio().and_then(|builder| builder.build());
        DnsResolver(resolver.map(Arc::new).map_err(|e| format!("/etc/resolv.conf cannot be used: {e}").into()))
    }

    /// The same, but nothing is remembered: for names whose answer is the current set of pods.
    pub fn uncached() -> DnsResolver {
        let resolver = TokioResolver::builder_tokio().and_then(|mut builder| {
            builder.options_mut().cache_size = 0;
            builder.build()
        });
        DnsResolver(resolver.map(Arc::new).map_err(|e| format!("/etc/resolv.conf cannot be used: {e}").into()))
    }

    /// A given resolver.
    pub fn with(resolver: TokioResolver) -> DnsResolver {
        DnsResolver(Ok(Arc::new(resolver)))
    }

    /// IPv4 and IPv6 addresses of a host, at least one.
    pub async fn addresses(&self, host: &str) -> Result<Vec<IpAddr>, String> {
        if let Ok(ip) = host.trim_matches(['[', ']']).parse() {
            return Ok(vec![ip]);
        }
        let found = self.resolver()?.lookup_ip(host).await.map_err(|e| unknown(host, &e))?;
        let found: Vec<IpAddr> = found.iter().collect();
        if found.is_empty() { Err(format!("{host} has no address")) } else { Ok(found) }
    }

    /// Hosts and ports of an SRV name.
    pub async fn services(&self, name: &str) -> Result<Vec<(String, u16)>, String> {
        let found = self.resolver()?.srv_lookup(name).await.map_err(|e| unknown(name, &e))?;
        let hosts = found.answers().iter().filter_map(|record| match &record.data {
            RData::SRV(srv) => Some((srv.target.to_utf8().trim_end_matches('.').to_owned(), srv.port)),
            _ => None,
        });
        Ok(hosts.collect())
    }

    fn resolver(&self) -> Result<&TokioResolver, String> {
        self.0.as_deref().map_err(|why| why.to_string())
    }
}

fn unknown(name: &str, why: &dyn std::fmt::Display) -> String {
    format!("{name} is not known to DNS: {why}")
}
