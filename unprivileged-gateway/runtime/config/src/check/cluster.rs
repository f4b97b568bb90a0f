//! Validates the section `cluster`.

use crate::checker::Checker;
use crate::{Api, Config, Seed, SeedKind, Transport};
use std::time::Duration;

/// The maximum length of `cluster.name`, which is sent in every packet.
const NAME_BYTES_MAX: usize = 64;
/// The maximum `wait_for_size`.
const SIZE_MAX: u32 = 1000;
const JOIN_TIMEOUT_MAX: Duration = Duration::from_secs(3600);

pub(super) fn check(config: &Config, checker: &mut Checker<'_>) {
    let Some(cluster) = config.cluster.as_ref().filter(|cluster| cluster.enabled) else { return };
    if cluster.name.len() > NAME_BYTES_MAX {
        let message = format!("`cluster.name` is {} bytes long; the maximum is {NAME_BYTES_MAX}", cluster.name.len());
        checker.error("cluster.name", message, "use a shorter name, because it is sent in every packet");
    }
    if let Err(help) = cluster.advertised() {
        checker.error(
            "cluster.advertise",
            "`cluster.advertise` is not an address that other members can reach".to_owned(),
            help,
        );
    }
    let is_api_off = config.kubernetes.as_ref().is_some_and(|kubernetes| matches!(kubernetes.api(), Ok(Api::Off)));
    for (at, seed) in cluster.join.iter().enumerate() {
        let path = format!("cluster.join.{at}");
        match Seed::parse(seed) {
            Err(help) => checker.error(&path, format!("`{path}` is not a valid member address"), help),
            Ok(seed) if seed.kind == SeedKind::Pods && is_api_off => {
                let message = format!("`{path}` selects pods, but `kubernetes.api` is off");
                checker.error(&path, message, "remove the entry, or set `kubernetes.api: auto`");
            }
            Ok(_) => {}
        }
    }
    checker.within("cluster.join_timeout", cluster.join_timeout(), Duration::ZERO, JOIN_TIMEOUT_MAX);
    if cluster.wait_for_size > SIZE_MAX {
        let message = format!("`cluster.wait_for_size` is {}; the maximum is {SIZE_MAX}", cluster.wait_for_size);
        checker.error("cluster.wait_for_size", message, "set it to the minimum number of members that you expect");
    }
    let (path, address) = match cluster.transport {
        Transport::UdpTcp => ("cluster.listen", cluster.listen),
        Transport::Http => ("http.listen", config.http.listen),
    };
    if cluster.key_file.is_none() && !address.ip().to_canonical().is_loopback() && !checker.is_tainted(path) {
        let message =
            format!("`{path}` is {address}, which is reachable from other hosts, but `cluster` has no `key_file`");
        let help = "store the same secret (`openssl rand -hex 32`) in a file on every member and set `key_file: PATH`, \
                    or listen on 127.0.0.1";
        checker.error("cluster", message, help);
    }
}
