//! Connects to the first address that accepts, as in RFC 8305 (Happy Eyeballs).
//!
//! Attempts overlap, so an unresponsive address costs only [`ATTEMPT_DELAY`], and a slow one can still win.

use super::{Progress, Step, describe_io_error};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::sleep;

const ATTEMPT_DELAY: Duration = Duration::from_millis(200);
/// The maximum number of sockets that one connection uses at a time.
const ATTEMPTS_MAX: usize = 8;
/// The maximum number of addresses that an error names.
const NAMED_MAX: usize = 2;

pub(super) async fn connect(
    addresses: &[SocketAddr],
    report: &mut (dyn FnMut(Progress) + Send),
) -> Result<(TcpStream, SocketAddr), String> {
    let order = alternate_families(addresses);
    let mut attempts = FuturesUnordered::new();
    let mut started = 0;
    let mut failures = Vec::new();
    if let Some(first) = order.first() {
        report(Progress::Began(Step::Connect, *first));
    }
    while failures.len() < order.len() {
        if attempts.len() < ATTEMPTS_MAX
            && let Some(&address) = order.get(started)
        {
            attempts.push(async move { (started, TcpStream::connect(address).await) });
            started += 1;
        }
        let finished = tokio::select! {
            Some(finished) = attempts.next() => finished,
            () = sleep(ATTEMPT_DELAY), if started < order.len() => {
                report(Progress::Skipped(order[started - 1]));
                continue;
            }
        };
        match finished {
            (index, Ok(socket)) => {
                // Without TCP_NODELAY a request's last packet may wait for an ACK. A failure here is harmless.
                let _ = socket.set_nodelay(true);
                report(Progress::Began(Step::Connect, order[index]));
                return Ok((socket, order[index]));
            }
            (index, Err(error)) => {
                report(Progress::Skipped(order[index]));
                failures.push(format!("{}: {}", order[index], describe_io_error(&error)));
            }
        }
    }
    // The text must not depend on the order, or each failure would look like a new one.
    failures.sort_unstable();
    let more = match failures.len().saturating_sub(NAMED_MAX) {
        0 => String::new(),
        more => format!(" (and {more} more)"),
    };
    failures.truncate(NAMED_MAX);
    Err(format!("cannot connect to {}{more}", failures.join("; ")))
}

/// Alternates between IPv4 and IPv6, beginning with the first address, so that a broken family costs one delay.
fn alternate_families(addresses: &[SocketAddr]) -> Vec<SocketAddr> {
    let (first, mut other): (VecDeque<_>, VecDeque<_>) =
        addresses.iter().copied().partition(|address| address.is_ipv4() == addresses[0].is_ipv4());
    let mut order: Vec<_> =
        first.into_iter().flat_map(|address| [Some(address), other.pop_front()]).flatten().collect();
    order.extend(other);
    order
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_families_take_turns() {
        let parse = |list: &str| list.split(' ').map(|address| address.parse().expect(address)).collect::<Vec<_>>();
        let order = alternate_families(&parse("[::1]:1 [::2]:1 127.0.0.1:1 127.0.0.2:1 127.0.0.3:1"));
        assert_eq!(order, parse("[::1]:1 127.0.0.1:1 [::2]:1 127.0.0.2:1 127.0.0.3:1"));
    }
}
