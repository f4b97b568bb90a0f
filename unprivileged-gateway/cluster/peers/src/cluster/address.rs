//! Finds the address that this member advertises.
//!
//! Connecting a UDP socket sends nothing, but makes the kernel choose the source address. Behind NAT, the address must
//! be configured.

use super::OpenError;
use config::Advertise;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

/// The environment variable in which Kubernetes' downward API provides the pod's address.
const POD_IP: &str = "POD_IP";
/// Documentation addresses (RFC 5737, RFC 3849), which are unassigned but covered by the default route.
const ANYWHERE: [IpAddr; 2] =
    [IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1)), IpAddr::V6(Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1))];

/// `bound` is the listening address, and `peers` are the IP addresses in `cluster.join`.
pub(super) fn advertised(
    config: &config::Cluster,
    bound: SocketAddr,
    peers: &[IpAddr],
) -> Result<SocketAddr, OpenError> {
    let address = match config.advertised().map_err(|help| OpenError::Address(help.to_owned()))? {
        Advertise::At(ip, port) => SocketAddr::new(ip, port.unwrap_or(bound.port())),
        Advertise::Auto if !bound.ip().is_unspecified() => bound,
        Advertise::Auto => {
            let pod = std::env::var(POD_IP).ok().and_then(|ip| ip.parse().ok());
            let targets = peers.iter().chain(&ANYWHERE).filter(|ip| bound.is_ipv6() || ip.is_ipv4());
            let ip = pod.or_else(|| targets.copied().find_map(source_address_for));
            let none = || OpenError::Address("this machine has only loopback addresses".to_owned());
            SocketAddr::new(ip.ok_or_else(none)?, bound.port())
        }
    };
    Ok(address)
}

/// Returns whether `at` reaches this member, which listens on `bound` and is known as `advertised`.
pub(super) fn is_own(at: SocketAddr, bound: SocketAddr, advertised: SocketAddr) -> bool {
    let is_local = |ip: IpAddr| ip.is_loopback() || source_address_for(ip) == Some(ip);
    at == advertised || at == bound || (at.port() == bound.port() && bound.ip().is_unspecified() && is_local(at.ip()))
}

/// Returns the source address of packets to `target`.
fn source_address_for(target: IpAddr) -> Option<IpAddr> {
    let any: IpAddr = if target.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect((target, 9)).ok()?;
    socket.local_addr().ok().map(|at| at.ip()).filter(|ip| !ip.is_unspecified())
}

#[cfg(test)]
mod tests {
    use super::*;
    use config::Cluster;

    #[test]
    fn a_member_that_listens_everywhere_owns_every_local_address() {
        let own = |at: &str, bound: &str| {
            is_own(at.parse().unwrap(), bound.parse().unwrap(), "127.0.0.5:7946".parse().unwrap())
        };
        assert!(own("127.0.0.5:7946", "127.0.0.6:1") && own("127.0.1.1:7946", "0.0.0.0:7946"));
        assert!(!own("127.0.1.1:7000", "0.0.0.0:7946") && !own("127.0.1.1:7946", "127.0.0.5:7946"));
    }

    #[test]
    fn a_configured_address_overrides_the_detected_one() {
        let address = |advertise: &str, bound: &str, peers: &[IpAddr]| {
            let config = Cluster { advertise: advertise.to_owned(), ..Cluster::default() };
            advertised(&config, bound.parse().unwrap(), peers).map(|at| at.to_string()).unwrap_or_default()
        };
        assert_eq!(address("10.0.0.5", "0.0.0.0:7946", &[]), "10.0.0.5:7946");
        assert_eq!(address("10.0.0.5:1", "0.0.0.0:7946", &[]), "10.0.0.5:1");
        assert_eq!(address("auto", "10.0.0.6:7946", &[]), "10.0.0.6:7946");
        assert_eq!(address("auto", "0.0.0.0:7946", &[Ipv4Addr::LOCALHOST.into()]), "127.0.0.1:7946");
    }
}
