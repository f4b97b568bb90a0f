//! Looks up SRV records, for which `getaddrinfo` has no interface.
//!
//! `/etc/resolv.conf` is read for each lookup, and nothing is cached.

use super::error::{ResolveError, SrvError};
use hickory_resolver::config::{ResolveHosts, ResolverConfig, ResolverOpts};
use hickory_resolver::net::NetError;
use hickory_resolver::net::runtime::TokioRuntimeProvider;
use hickory_resolver::proto::rr::{Name, RData, Record};
use hickory_resolver::{Resolver, system_conf};

pub(super) async fn lookup(name: &str) -> Result<Vec<(String, u16)>, ResolveError> {
    let found = match system_conf::read_system_conf() {
        Ok((servers, options)) => search(name, servers, options).await,
        Err(error) => Err(SrvError::ResolvConf { why: error.to_string() }),
    };
    found.map_err(|error| ResolveError::Srv { name: name.to_owned(), error })
}

pub(super) async fn search(
    name: &str,
    servers: ResolverConfig,
    mut options: ResolverOpts,
) -> Result<Vec<(String, u16)>, SrvError> {
    // Unlike the default conversion, this accepts an underscore within a label.
    let name = Name::from_str_relaxed(name).map_err(|error| SrvError::Failed { why: error.to_string() })?;
    options.use_hosts_file = ResolveHosts::Never;
    let (domain, search, servers) = servers.into_parts();

    // As in the C library, the servers are asked in order, because a later one may not know internal names. A resolver
    // with several servers would spend its whole timeout on a first one that is silent.
    let mut why = String::new();
    for server in servers.iter().cycle().take(servers.len() * options.attempts.max(1)) {
        let config = ResolverConfig::from_parts(domain.clone(), search.clone(), vec![server.clone()]);
        let builder = Resolver::builder_with_config(config, TokioRuntimeProvider::default());
        let lookup = async { builder.with_options(options.clone()).build()?.srv_lookup(name.clone()).await };
        match tokio::time::timeout(options.timeout, lookup).await.unwrap_or(Err(NetError::Timeout)) {
            Ok(found) => return Ok(found.answers().iter().filter_map(host_and_port).collect()),
            Err(error) if error.is_no_records_found() => return Err(SrvError::NoRecord),
            Err(error) => why = format!("the query of the name server {} failed: {error}", server.ip),
        }
    }
    Err(SrvError::Failed { why })
}

fn host_and_port(record: &Record) -> Option<(String, u16)> {
    let RData::SRV(srv) = &record.data else { return None };
    Some((srv.target.to_ascii().trim_end_matches('.').to_owned(), srv.port))
}
