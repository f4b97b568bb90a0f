//! Numbers the accepted connections, so that a request can be matched to the process that the probe sees at the other
//! end (ADR 30).
//!
//! A number is random, so it stays unique across restarts and among the gateways that send to one core. The probe
//! reports a connection up to a minute late, so the last [`CLOSED_MAX`] closed ones are remembered too.

use parking_lot::Mutex;
use std::collections::{HashMap, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

const CLOSED_MAX: usize = 4096;

/// The sender's address and port, and the port of the listener.
type Ends = (IpAddr, u16, u16);

/// The number of a request's connection, as an extension of the request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ConnectionNumber(pub(crate) u64);

/// Clones share the state.
#[derive(Clone, Default)]
pub struct ConnectionNumbers(Arc<Mutex<NumberTable>>);

#[derive(Default)]
struct NumberTable {
    by_ends: HashMap<Ends, u64>,
    closed: VecDeque<(Ends, u64)>,
}

/// An open connection. It counts as closed once this is dropped.
pub(super) struct Numbered {
    pub(super) number: ConnectionNumber,
    ends: Ends,
    all: ConnectionNumbers,
}

fn ends(sender: SocketAddr, port: u16) -> Ends {
    (sender.ip().to_canonical(), sender.port(), port)
}

impl ConnectionNumbers {
    pub(super) fn add(&self, sender: SocketAddr, port: u16) -> Numbered {
        let ends = ends(sender, port);
        let number = fastrand::u64(..);
        self.0.lock().by_ends.insert(ends, number);
        Numbered { number: ConnectionNumber(number), ends, all: self.clone() }
    }

    /// Returns the number of the latest connection from `sender` to the listener on `port`.
    pub(crate) fn find(&self, sender: SocketAddr, port: u16) -> Option<u64> {
        self.0.lock().by_ends.get(&ends(sender, port)).copied()
    }
}

impl Drop for Numbered {
    fn drop(&mut self) {
        let NumberTable { by_ends, closed } = &mut *self.all.0.lock();
        closed.push_back((self.ends, self.number.0));
        if closed.len() > CLOSED_MAX
            && let Some((ends, number)) = closed.pop_front()
            && by_ends.get(&ends) == Some(&number)
        {
            by_ends.remove(&ends);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn open_and_recently_closed_connections_are_found() {
        let numbers = ConnectionNumbers::default();
        let sender = |port| SocketAddr::from(([127, 0, 0, 1], port));
        drop([1, 2].map(|port| numbers.add(sender(port), 4317)));
        let reused = numbers.add("[::ffff:127.0.0.1]:1".parse().unwrap(), 4317);
        assert!(numbers.find(sender(2), 4317).is_some() && numbers.find(sender(2), 5432).is_none());
        for n in 0..CLOSED_MAX as u16 {
            drop(numbers.add(sender(100 + n), 4317));
        }
        assert_eq!([1, 2].map(|port| numbers.find(sender(port), 4317)), [Some(reused.number.0), None]);
    }
}
