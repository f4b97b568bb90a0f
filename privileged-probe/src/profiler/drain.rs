//! The thread that empties the ring buffer every 50 ms.
//!
//! It adds samples to the window and requests scans of unknown processes. It does no other work: building tables here lost one sample
//! in eight.

use super::shared::{ScanRequest, Shared};
use crate::outbox::Outbox;
use aya::maps::{MapData, RingBuf};
use ebpf_abi::SampleHeader;
use ipc::stacks::UnwindEnd;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use std::sync::atomic::Ordering;

/// How often the ring is looked at, milliseconds.
const LOOK_EVERY_MS: u16 = 50;

/// Runs until the outbox stops.
pub(super) fn run(mut ring: RingBuf<MapData>, shared: &Shared, outbox: &Outbox) {
    while !outbox.stopping() {
        empty(&mut ring, shared);
        let mut fds = [PollFd::new(outbox.stop_fd(), PollFlags::POLLIN)];
        // Stopped, interrupted or time: the ring is looked at.
        let _ = poll(&mut fds, PollTimeout::from(LOOK_EVERY_MS));
    }
    empty(&mut ring, shared);
}

fn empty(ring: &mut RingBuf<MapData>, shared: &Shared) {
    let mut window = shared.window();
    while let Some(record) = ring.next() {
        let Some((header, frames)) = SampleHeader::parse(&record) else {
            shared.malformed.fetch_add(1, Ordering::Relaxed);
            continue;
        };
        window.add(&header, frames);
        shared.count_end(header.end);
        if header.end == UnwindEnd::NoTable as u16 || header.end == UnwindEnd::NoMapping as u16 {
            shared.request_scan(header.tgid, ScanRequest { space: header.space, cgroup: header.cgroup });
        }
    }
}
