//! Forwards frames between two network devices with seeded delay, loss, reordering and a rate limit.
//!
//! Each direction has a thread with packet sockets at both ends. Frames above [`FRAME_MAX`] are dropped, so the devices
//! must not merge packets (`gso_max_segs 1`).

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

/// The maximum size of a frame, including its Ethernet header.
const FRAME_MAX: usize = 1514;
const STOP_CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// The maximum number of frames that are read before due frames are sent.
const BURST: usize = 32;
const SOCKET_BYTES: usize = 32 << 20;

/// The conditions that apply in each direction.
#[derive(Clone, Copy, Debug)]
pub struct LinkConditions {
    /// The one-way delay.
    pub delay: Duration,
    /// The fraction of frames that are dropped.
    pub loss: f64,
    /// The fraction of frames that get 1.5 times the delay, so that later frames overtake them.
    pub reorder: f64,
    /// The rate limit in bytes per second. 0 means no limit.
    pub rate: f64,
    /// The maximum time that a frame is queued by the rate limit. Frames that would wait longer are dropped.
    pub queue: Duration,
    pub seed: u64,
}

/// The counters of one direction.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Report {
    pub carried: u64,
    pub lost: u64,
    pub reordered: u64,
    /// The frames that were dropped because the queue was full.
    pub overflowed: u64,
    pub too_long: u64,
    /// The time by which frames were sent later than they were due.
    pub late_p99_us: u64,
    pub late_max_us: u64,
    /// The estimated number of frames per second that one CPU could forward.
    pub ceiling: u64,
}

/// Forwards frames both ways until `stop` is set. Fails if a device does not exist, or without root privileges.
pub fn forward_frames(near: &str, far: &str, conditions: LinkConditions, stop: &AtomicBool) -> io::Result<[Report; 2]> {
    let ends = [open(near)?, open(far)?];
    let [near, far] = &ends;
    std::thread::scope(|threads| {
        let back = threads
            .spawn(|| one_way(far, near, LinkConditions { seed: conditions.seed ^ u64::MAX, ..conditions }, stop));
        let forth = one_way(near, far, conditions, stop);
        Ok([forth?, back.join().map_err(|_| io::Error::other("the thread of the reverse direction panicked"))??])
    })
}

fn open(device: &str) -> io::Result<OwnedFd> {
    let unknown = || io::Error::new(io::ErrorKind::NotFound, format!("the network device {device} does not exist"));
    let address = getifaddrs()?
        .filter(|entry| entry.interface_name == device)
        .find_map(|entry| entry.address?.as_link_addr().copied())
        .ok_or_else(unknown)?;
    let flags = SockFlag::SOCK_NONBLOCK | SockFlag::SOCK_CLOEXEC;
    let fd = socket(AddressFamily::Packet, SockType::Raw, flags, SockProtocol::EthAll)?;
    bind(fd.as_raw_fd(), &address)?;
    setsockopt(&fd, sockopt::RcvBufForce, &SOCKET_BYTES)?;
    // Discard the frames that the socket received from all devices before it was bound.
    while recv(fd.as_raw_fd(), &mut [0; 1], MsgFlags::empty()).is_ok() {}
    Ok(fd)
}

/// Frames ordered by their due time, and then by arrival.
type DelayQueue = BinaryHeap<Reverse<(Instant, u64, Vec<u8>)>>;

fn one_way(from: &OwnedFd, to: &OwnedFd, conditions: LinkConditions, stop: &AtomicBool) -> io::Result<Report> {
    let mut delayed = DelayQueue::new();
    let mut report = Report::default();
    let mut rng = Rng::with_seed(conditions.seed);
    let mut number = 0;
    let mut late = Histogram::<u64>::new(3).map_err(io::Error::other)?;
    let mut link_free_at = Instant::now();
    let mut buffer = [0; FRAME_MAX + 1];
    while !stop.load(Relaxed) {
        let mut wait = STOP_CHECK_INTERVAL;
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
            link_free_at = link_free_at.max(now);
            if conditions.rate > 0.0 {
                if link_free_at - now > conditions.queue {
                    report.overflowed += 1;
                    continue;
                }
                link_free_at += Duration::from_secs_f64(length as f64 / conditions.rate);
            }
            let mut due = link_free_at + conditions.delay;
            if rng.f64() < conditions.reorder {
                report.reordered += 1;
                due += conditions.delay / 2;
            }
            let mut frame = buffer[..length].to_vec();
            write_checksum(&mut frame);
            number += 1;
            delayed.push(Reverse((due, number, frame)));
        }
    }
    let spent = getrusage(UsageWho::RUSAGE_THREAD)?;
    let spent = (spent.user_time() + spent.system_time()).num_microseconds().max(1) as f64 / 1e6;
    report.late_p99_us = late.value_at_quantile(0.99);
    report.late_max_us = late.max();
    report.ceiling = (report.carried as f64 / spent) as u64;
    Ok(report)
}

/// Writes the checksum of TCP and UDP over IPv4. The kernel offloads it to hardware, which virtual devices lack.
fn write_checksum(frame: &mut [u8]) {
    const ETHERNET: usize = 14;
    let Some(packet) = frame.get_mut(ETHERNET..).filter(|p| p.len() >= 20) else { return };
    let head = usize::from(packet[0] & 15) * 4;
    let total = usize::from(u16::from_be_bytes([packet[2], packet[3]]));
    let checksum_offset = match packet[9] {
        6 => 16,
        17 => 6,
        _ => return,
    };
    let is_fragment = u16::from_be_bytes([packet[6], packet[7]]) & 0x3fff != 0;
    if packet[0] >> 4 != 4 || is_fragment || head + checksum_offset + 2 > total || total > packet.len() {
        return;
    }
    packet[head + checksum_offset..][..2].fill(0);
    let pairs = |bytes: &[u8]| -> u64 {
        bytes.chunks(2).map(|pair| u64::from(u16::from_be_bytes([pair[0], pair.get(1).copied().unwrap_or(0)]))).sum()
    };
    let mut sum = pairs(&packet[12..20]) + u64::from(packet[9]) + (total - head) as u64 + pairs(&packet[head..total]);
    while sum > 0xffff {
        sum = (sum & 0xffff) + (sum >> 16);
    }
    // In UDP, 0 would mean that there is no checksum.
    let sum = if sum == 0xffff && packet[9] == 17 { 0xffff } else { !(sum as u16) };
    packet[head + checksum_offset..][..2].copy_from_slice(&sum.to_be_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A datagram from 10.0.0.1:1000 to 10.0.0.2:2000 with the payload "abc".
    #[test]
    fn only_the_checksum_is_changed() {
        let mut frame = vec![0; 14];
        frame.extend([0x45, 0, 0, 31, 0, 0, 0, 0, 64, 17, 0, 0, 10, 0, 0, 1, 10, 0, 0, 2]);
        frame.extend([0x03, 0xe8, 0x07, 0xd0, 0, 11, 0xaa, 0xaa, b'a', b'b', b'c']);
        let before = frame.clone();
        write_checksum(&mut frame);
        // 0a00 + 0001 + 0a00 + 0002 + 0011 + 000b + 03e8 + 07d0 + 000b + 6162 + 6300 = e444
        assert_eq!(frame[40..42], (!0xe444_u16).to_be_bytes());
        frame[40..42].copy_from_slice(&before[40..42]);
        assert_eq!(frame, before);
        for length in 0..before.len() {
            write_checksum(&mut before[..length].to_vec());
        }
    }
}
