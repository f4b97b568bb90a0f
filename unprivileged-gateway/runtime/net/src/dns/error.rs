//! The errors of DNS lookups. They can be cloned, because all callers that wait for a name share one result.

use super::{LookupError, QUEUE_MAX};
use config::IpFamily;

/// A name cannot be resolved.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ResolveError {
    #[error("{host} cannot be resolved: {}", explain(.error, *.family))]
    Lookup { host: String, family: Option<IpFamily>, error: LookupError },
    #[error("{host} cannot be resolved: {QUEUE_MAX} other lookups are waiting; check the name servers")]
    QueueFull { host: String },
    #[error("{host} cannot be resolved: failed to spawn a resolver thread: {why}")]
    NoThread { host: String, why: String },
    #[error("the DNS lookup panicked")]
    Panicked,
    #[error("{name} cannot be resolved: {error}")]
    Srv { name: String, error: SrvError },
}

/// Why a name gave no SRV record. Each `why` is a message of the system or of the DNS library.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SrvError {
    #[error("cannot use /etc/resolv.conf: {why}")]
    ResolvConf { why: String },
    #[error("{why}")]
    Failed { why: String },
    #[error("DNS has no SRV record for it; check the name")]
    NoRecord,
}

impl ResolveError {
    pub(super) fn lookup(host: &str, family: Option<IpFamily>, error: LookupError) -> ResolveError {
        ResolveError::Lookup { host: host.to_owned(), family, error }
    }
}

fn explain(error: &LookupError, family: Option<IpFamily>) -> &str {
    match (error, family) {
        (LookupError::Unknown, None) => "it is not known to DNS or /etc/hosts; check the name",
        (LookupError::Unknown, Some(IpFamily::Ipv4)) => "it has no IPv4 address; check the name and the IP family",
        (LookupError::Unknown, Some(IpFamily::Ipv6)) => "it has no IPv6 address; check the name and the IP family",
        (LookupError::NoResponse, _) => "no name server responded; check /etc/resolv.conf and the network",
        (LookupError::Failed(why), _) => why,
    }
}
