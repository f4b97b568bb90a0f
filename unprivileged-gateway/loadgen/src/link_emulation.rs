//! Forwards frames between two network devices with seeded delay, loss, reordering and a rate limit.
//!
//! One thread a direction, packet sockets at both ends. Frames above [`FRAME_MAX`] are refused, so the devices must not merge packets
//! (`gso_max_segs 1`).

use fastrand::Rng;
use hdrhistogram::Histogram;
use nix::errno::Errno;
use nix::ifaddrs::getifaddrs;
use nix::poll::{PollFd, PollFlags, ppoll};
use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::socket::{
    AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, bind, recv, send, setsockopt, socket, sockopt,
};
use nix::sys::time::{TimeSpec, TimeValLike};
use serde::Serialize;
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// Longest frame: an Ethernet header and what follows it.
const FRAME_MAX: usize = 1514;
/// How often a thread looks whether it is to end.
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// Frames read before due ones are sent again.
const BURST: usize = 32;
const SOCKET_BYTES: usize = 32 << 20;

/// What happens to frames, in each direction.
#[derive(Clone, Copy, Debug)]
pub struct LinkConditions {
    /// One way.
    pub delay: Duration,
    /// Share of frames that never arrive.
    pub loss: f64,
    /// Share of frames that take half as long again, so that those behind them overtake.
    pub reorder: f64,
    /// Bytes a second; 0: as many as come.
    pub rate: f64,
    /// How long a frame may wait for its turn where there is a rate; then it is lost.
    pub queue: Duration,
    pub seed: u64,
}

/// What became of one direction's frames.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Report {
    pub carried: u64,
    pub lost: u64,
    pub reordered: u64,
    /// Lost because the queue was full.
    pub overflowed: u64,
    pub too_long: u64,
    /// Behind the moment at which a frame was due. Unit: microseconds.
    pub late_p99_us: u64,
    pub late_max_us: u64,
    /// Frames that one processor could forward in a second, estimated from this run.
    pub ceiling: u64,
}

/// Carries frames both ways until `stop`. Errors: no such device, or not root.
pub fn forward_frames(near: &str, far: &str, conditions: LinkConditions, stop: &AtomicBool) -> io::Result<[Report; 2]> {
    let ends = [open(near)?, open(far)?];
    let [near, far] = &ends;
    std::thread::scope(|threads| {
        let back = threads
            .spawn(|| one_way(far, near, LinkConditions { seed: conditions.seed ^ u64::MAX, ..conditions }, stop));
        let forth = one_way(near, far, conditions, stop);
        Ok([forth?, back.join().map_err(|_| io::Error::other("the way back has ended in a panic"))??])
    })
}

fn open(device: &str) -> io::Result<OwnedFd> {
    let unknown = || io::Error::new(io::ErrorKind::NotFound, format!("there is no network device {device} here"));
    let address = getifaddrs()?
        .filter(|entry| entry.interface_name == device)
        .find_map(|entry| entry.address?.as_link_addr().copied())
        .ok_or_else(unknown)?;
    let flags = SockFlag::SOCK_NONBLOCK | SockFlag::SOCK_CLOEXEC;
    let fd = socket(AddressFamily::Packet, SockType::Raw, flags, SockProtocol::EthAll)?;
    bind(fd.as_raw_fd(), &address)?;
    setsockopt(&fd, sockopt::RcvBufForce, &SOCKET_BYTES)?;
    // Discards what it received from all devices before it was bound.
    while recv(fd.as_raw_fd(), &mut [0; 1], MsgFlags::empty()).is_ok() {}
    Ok(fd)
}

/// By moment, and of one moment in their order.
type DelayQueue = BinaryHeap<Reverse<(Instant, u64, Vec<u8>)>>;

fn one_way(from: &OwnedFd, to: &OwnedFd, conditions: LinkConditions, stop: &AtomicBool) -> io::Result<Report> {
    let mut delayed = DelayQueue::new();
    let (mut report, mut rng, mut number) = (Report::default(), Rng::with_seed(conditions.seed), 0);
    let mut late = Histogram::<u64>::new(3).map_err(io::Error::other)?;
    let mut free = Instant::now();
    let mut buffer = [0; FRAME_MAX + 1];
    while !stop.load(Relaxed) {
        let mut wait = LOOK_EVERY;
        while let Some(Reverse((due, ..))) = delayed.peek() {
            let now = Instant::now();
            if *due > now {
                wait = wait.min(*due - now);
                break;
            }
            let Some(Reverse((due, _, frame))) = delayed.pop() else { break };
            late.saturating_record((now - due).as_micros() as u64);
            // A device with a full queue drops the frame.
            match send(to.as_raw_fd(), &frame, MsgFlags::empty()) {
                Ok(_) => report.carried += 1,
                Err(_) => report.overflowed += 1,
            }
        }
        let mut readable = [PollFd::new(from.as_fd(), PollFlags::POLLIN)];
        match ppoll(&mut readable, Some(TimeSpec::nanoseconds(wait.as_nanos() as i64)), None) {
            Ok(0) | Err(Errno::EINTR) => continue,
            ready => drop(ready?),
        }
        for _ in 0..BURST {
            let length = match recv(from.as_raw_fd(), &mut buffer, MsgFlags::empty()) {
                Ok(length) => length,
                Err(Errno::EAGAIN) => break,
                Err(e) => return Err(e.into()),
            };
            if length > FRAME_MAX {
                report.too_long += 1;
                continue;
            }
            if rng.f64() < conditions.loss {
                report.lost += 1;
                continue;
            }
            let now = Instant::now();
            free = free.max(now);
            if conditions.rate > 0.0 {
                if free - now > conditions.queue {
                    report.overflowed += 1;
                    continue;
                }
                free += Duration::from_secs_f64(length as f64 / conditions.rate);
            }
            let mut due = free + conditions.delay;
            if rng.f64() < conditions.reorder {
                report.reordered += 1;
                due += conditions.delay / 2;
            }
            let mut frame = buffer[..length].to_vec();
            seal(&mut frame);
            number += 1;
            delayed.push(Reverse((due, number, frame)));
        }
    }
    let spent = getrusage(UsageWho::RUSAGE_THREAD)?;
    let spent = (spent.user_time() + spent.system_time()).num_microseconds().max(1) as f64 / 1e6;
    (report.late_p99_us, report.late_max_us) = (late.value_at_quantile(0.99), late.max());
    report.ceiling = (report.carried as f64 / spent) as u64;
    Ok(report)
}

/// Writes the checksum of TCP and UDP over IPv4: between virtual devices the kernel leaves it to hardware that is not there.
fn seal(frame: &mut [u8]) {
    const ETHERNET: usize = 14;
    let Some(packet) = frame.get_mut(ETHERNET..).filter(|p| p.len() >= 20) else { return };
    let (head, total) = (usize::from(packet[0] & 15) * 4, usize::from(u16::from_be_bytes([packet[2], packet[3]])));
    let place = match packet[9] {
        6 => 16,
        17 => 6,
        _ => return,
    };
    let is_part = u16::from_be_bytes([packet[6], packet[7]]) & 0x3fff != 0;
    if packet[0] >> 4 != 4 || is_part || head + place + 2 > total || total > packet.len() {
        return;
    }
    packet[head + place..][..2].fill(0);
    let pairs = |bytes: &[u8]| -> u64 {
        bytes.chunks(2).map(|pair| u64::from(u16::from_be_bytes([pair[0], pair.get(1).copied().unwrap_or(0)]))).sum()
    };
    let mut sum = pairs(&packet[12..20]) + u64::from(packet[9]) + (total - head) as u64 + pairs(&packet[head..total]);
    while sum > 0xffff {
        sum = (sum & 0xffff) + (sum >> 16);
    }
    // UDP: 0 would mean that there is none.
    let sum = if sum == 0xffff && packet[9] == 17 { 0xffff } else { !(sum as u16) };
    packet[head + place..][..2].copy_from_slice(&sum.to_be_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A datagram from 10.0.0.1:1000 to 10.0.0.2:2000 with the payload "abc", worked out by hand.
    #[test]
    fn checksums_are_written_and_all_else_is_left_alone() {
        let mut frame = vec![0; 14];
        frame.extend([0x45, 0, 0, 31, 0, 0, 0, 0, 64, 17, 0, 0, 10, 0, 0, 1, 10, 0, 0, 2]);
        frame.extend([0x03, 0xe8, 0x07, 0xd0, 0, 11, 0xaa, 0xaa, b'a', b'b', b'c']);
        let before = frame.clone();
        seal(&mut frame);
        // 0a00 + 0001 + 0a00 + 0002 + 0011 + 000b + 03e8 + 07d0 + 000b + 6162 + 6300 = e444
        assert_eq!(frame[40..42], (!0xe444_u16).to_be_bytes());
        frame[40..42].copy_from_slice(&before[40..42]);
        assert_eq!(frame, before);
        for length in 0..before.len() {
            seal(&mut before[..length].to_vec());
        }
    }
}
