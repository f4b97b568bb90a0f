//! A member's identity: its address, its start, and the session that seals its messages.

use std::convert::Infallible;
use std::net::SocketAddr;

use rand_core::TryRng;

use crate::bytes::{Put, Reader};

/// One incarnation of one node. If two have the same address, the later start is the live one.
///
/// `start` increases by one when a node that was wrongly declared dead rejoins. `session` stays the same for the
/// lifetime of the process, so that members that still know the old identity can read the new one's messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Id {
    pub(crate) addr: SocketAddr,
    /// The start time in Unix milliseconds. It has 48 bits, which last until the year 10889.
    pub(crate) start: u64,
    pub(crate) session: u64,
}

pub(crate) const START_MAX: u64 = (1 << 48) - 1;

impl Id {
    pub(crate) fn read(r: &mut Reader<'_>) -> Option<Id> {
        Some(Id { addr: r.addr()?, start: r.u48()?, session: r.u64()? })
    }

    pub(crate) fn write(self, out: &mut Vec<u8>) {
        out.addr(self.addr);
        out.u48(self.start);
        out.bytes(&self.session.to_le_bytes());
    }

    pub(crate) fn renewed_after(self, start: u64) -> Id {
        Id { start: (start + 1).min(START_MAX), ..self }
    }
}

impl foca::Identity for Id {
    type Addr = SocketAddr;

    fn renew(&self) -> Option<Id> {
        Some(self.renewed_after(self.start))
    }

    fn addr(&self) -> SocketAddr {
        self.addr
    }

    fn win_addr_conflict(&self, adversary: &Id) -> bool {
        (self.start, self.session) > (adversary.start, adversary.session)
    }
}

/// A SplitMix64 generator for choices that need not be secret.
#[derive(Clone)]
pub(crate) struct Prng(pub(crate) u64);

impl Prng {
    pub(crate) fn next_u64(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let z = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    /// Returns up to `wanted` random items of `all`, in random order.
    pub(crate) fn sample<T>(&mut self, mut all: Vec<T>, wanted: usize) -> Vec<T> {
        for at in 0..wanted.min(all.len()) {
            let other = at + (self.next_u64() % (all.len() - at) as u64) as usize;
            all.swap(at, other);
        }
        all.truncate(wanted);
        all
    }
}

impl TryRng for Prng {
    type Error = Infallible;

    fn try_next_u32(&mut self) -> Result<u32, Infallible> {
        Ok((self.next_u64() >> 32) as u32)
    }

    fn try_next_u64(&mut self) -> Result<u64, Infallible> {
        Ok(self.next_u64())
    }

    fn try_fill_bytes(&mut self, out: &mut [u8]) -> Result<(), Infallible> {
        for chunk in out.chunks_mut(8) {
            chunk.copy_from_slice(&self.next_u64().to_le_bytes()[..chunk.len()]);
        }
        Ok(())
    }
}
