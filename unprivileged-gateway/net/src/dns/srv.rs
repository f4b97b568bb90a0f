//! Looks up SRV records, for which `getaddrinfo` has no interface.
//!
//! The rules are those of `resolv.conf(5)`. The DNS library's own differ, so it is given one server and one complete
//! name at a time. The file is read for each lookup, and nothing is cached.

use super::{ResolveError, SrvError};
use hickory_resolver::TokioResolver;
use hickory_resolver::config::{NameServerConfig, ResolveHosts, ResolverConfig, ResolverOpts};
use hickory_resolver::proto::rr::{Name, RData};
use hickory_resolver::system_conf::parse_resolv_conf;

pub(super) async fn lookup(name: &str) -> Result<Vec<(String, u16)>, ResolveError> {
    let found = async {
        let unusable = |why: String| SrvError::ResolvConf { why };
        let text = std::fs::read("/etc/resolv.conf").map_err(|e| unusable(e.to_string()))?;
        let (config, options) = parse_resolv_conf(text).map_err(|e| unusable(e.to_string()))?;
        search(name, &config, options).await
    };
    found.await.map_err(|error| ResolveError::Srv { name: name.to_owned(), error })
}

pub(super) async fn search(
    name: &str,
    config: &ResolverConfig,
    mut options: ResolverOpts,
) -> Result<Vec<(String, u16)>, SrvError> {
    let rounds = std::mem::take(&mut options.attempts).max(1);
    (options.use_hosts_file, options.cache_size) = (ResolveHosts::Never, 0);
    let mut servers = config.name_servers().to_vec();
    let mut failure = None;
    for candidate in candidates(name, config, options.ndots)? {
        for _ in 0..rounds * servers.len() {
            match query(&servers[0], &options, &candidate).await {
                Ok(found) if !found.is_empty() => return Ok(found),
                Ok(_) => break,
                Err(why) => {
                    failure = Some(SrvError::ServerFailed { server: servers[0].ip, why });
                    // The remaining candidates begin with the next server too, so that they do not wait again.
                    servers.rotate_left(1);
                }
            }
        }
    }
    Err(failure.unwrap_or(SrvError::NoRecord))
}

/// Returns the complete names to try, in order. The host's own domain counts only where there is no search list.
fn candidates(name: &str, config: &ResolverConfig, ndots: usize) -> Result<Vec<Name>, SrvError> {
    let mut plain = Name::from_str_relaxed(name).map_err(|e| SrvError::InvalidName { why: e.to_string() })?;
    if plain.is_fqdn() {
        return Ok(vec![plain]);
    }
    let own = config.domain().filter(|_| config.search().is_empty());
    let domains = config.search().iter().chain(own);
    let mut names: Vec<Name> = domains.filter_map(|domain| plain.clone().append_domain(domain).ok()).collect();
    plain.set_fqdn(true);
    names.insert(if name.matches('.').count() >= ndots { 0 } else { names.len() }, plain);
    Ok(names)
}

/// Returns an empty list if the server reports that there is no record.
async fn query(server: &NameServerConfig, options: &ResolverOpts, name: &Name) -> Result<Vec<(String, u16)>, String> {
    let config = ResolverConfig::from_name_servers(vec![server.clone()]);
    let resolver = TokioResolver::builder_with_config(config, Default::default()).with_options(options.clone());
    let found = match resolver.build().map_err(|e| e.to_string())?.srv_lookup(name.clone()).await {
        Ok(found) => found,
        Err(error) if error.is_no_records_found() => return Ok(Vec::new()),
        Err(error) => return Err(error.to_string()),
    };
    let hosts = found.answers().iter().filter_map(|record| match &record.data {
        RData::SRV(srv) => Some((srv.target.to_utf8().trim_end_matches('.').to_owned(), srv.port)),
        _ => None,
    });
    Ok(hosts.collect())
}
