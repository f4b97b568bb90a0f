//! Looks up SRV records, for which `getaddrinfo` has no interface.
//!
//! `/etc/resolv.conf` is read for each lookup, and nothing is cached.

use super::error::{ResolveError, SrvError};
use hickory_resolver::config::{ResolveHosts, ResolverConfig, ResolverOpts, ServerOrderingStrategy};
use hickory_resolver::net::NetError;
use hickory_resolver::net::runtime::TokioRuntimeProvider;
use hickory_resolver::proto::rr::{RData, Record};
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
    // The C library asks one server at a time, in the order of the file. A later one may not know internal names.
    options.server_ordering_strategy = ServerOrderingStrategy::UserProvidedOrder;
    options.num_concurrent_reqs = 1;
    options.use_hosts_file = ResolveHosts::Never;

    let builder = Resolver::builder_with_config(servers, TokioRuntimeProvider::default()).with_options(options);
    let found = builder.build().map_err(failure)?.srv_lookup(name).await.map_err(failure)?;
    Ok(found.answers().iter().filter_map(host_and_port).collect())
}

fn host_and_port(record: &Record) -> Option<(String, u16)> {
    let RData::SRV(srv) = &record.data else { return None };
    Some((srv.target.to_ascii().trim_end_matches('.').to_owned(), srv.port))
}

fn failure(error: NetError) -> SrvError {
    if error.is_no_records_found() { SrvError::NoRecord } else { SrvError::Failed { why: error.to_string() } }
}
