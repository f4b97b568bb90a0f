//! Chooses ports for servers that bind them later.
//!
//! The ports are below the kernel's ephemeral range, so no outgoing connection or listener on port 0 takes one. Test
//! processes claim them in blocks, each with an abstract socket that lasts until the process exits.
//! `scripts/testkit/net.py` uses the same blocks and claims.

use std::net::{SocketAddr, TcpListener};
use std::ops::Range;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{self, UnixDatagram};
use std::sync::{Mutex, PoisonError};

const PORTS: Range<u16> = 20_000..32_768;
const BLOCK_PORTS: u16 = 32;

struct ClaimedPorts {
    claims: Vec<UnixDatagram>,
    unassigned: Range<u16>,
}

impl ClaimedPorts {
    const fn new() -> ClaimedPorts {
        ClaimedPorts { claims: Vec::new(), unassigned: 0..0 }
    }

    fn claim_block(&mut self) -> Option<()> {
        let (first, claim) = PORTS.step_by(BLOCK_PORTS.into()).find_map(|first| {
            let name = net::SocketAddr::from_abstract_name(format!("bulkhead-test-ports-{first}")).ok()?;
            Some((first, UnixDatagram::bind_addr(&name).ok()?))
        })?;

        self.claims.push(claim);
        self.unassigned = first..first + BLOCK_PORTS;
        Some(())
    }
}

impl Iterator for ClaimedPorts {
    type Item = u16;

    fn next(&mut self) -> Option<u16> {
        if self.unassigned.is_empty() {
            self.claim_block()?;
        }
        self.unassigned.next()
    }
}

/// Returns a port that is free, and that no test has been given or will be given while this process runs.
pub fn free_port() -> u16 {
    static CLAIMED: Mutex<ClaimedPorts> = Mutex::new(ClaimedPorts::new());

    let mut claimed = CLAIMED.lock().unwrap_or_else(PoisonError::into_inner);
    let port = claimed.find(|port| TcpListener::bind(local(*port)).is_ok());
    port.unwrap_or_else(|| panic!("no port is free in {PORTS:?}"))
}

pub fn local(port: u16) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], port))
}

pub fn free_address() -> SocketAddr {
    local(free_port())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn two_users_never_get_the_same_port() {
        let mut users = [ClaimedPorts::new(), ClaimedPorts::new()];
        let ports: BTreeSet<u16> = (0..200).filter_map(|turn| users[turn % 2].next()).collect();
        assert_eq!(ports.len(), 200);
    }
}
