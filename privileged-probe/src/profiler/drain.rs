//! The thread that empties the ring buffer every 50 ms.
//!
//! It adds samples to the window and requests scans of unknown processes. It does no other work: building tables here lost one sample
//! in eight.

use super::shared::{ScanRequest, Shared};
use super::table::Table;
use crate::outbox::Outbox;
use aya::maps::{MapData, RingBuf};
use ebpf_abi::table::CELL_GENERATION;
use ebpf_abi::{SampleHeader, SymbolRecord, WakeUp};
use ipc::stacks::UnwindEnd;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use std::os::fd::AsFd;
use std::sync::atomic::Ordering;
use std::time::Instant;

/// How often the ring is looked at, milliseconds.
const LOOK_EVERY_MS: u16 = 50;
/// A sample of an unknown process ends the wait, so that it is scanned while it still runs. This many times in a row; then once for each full wait.
const WAKE_UPS_MAX: u32 = 8;

/// Runs until the outbox stops.
pub(super) fn run(mut ring: RingBuf<MapData>, shared: &Shared, table: &Table, outbox: &Outbox) {
    let mut wake_ups = WAKE_UPS_MAX;
    while !outbox.stopping() {
        empty(&mut ring, shared);
        table.set(CELL_GENERATION, shared.symbols().generation);
        let mut fds = [outbox.stop_fd(), ring.as_fd()].map(|fd| PollFd::new(fd, PollFlags::POLLIN));
        let (began, watched) = (Instant::now(), if wake_ups > 0 { 2 } else { 1 });
        // Whatever ends the wait, the ring is read.
        let _ = poll(&mut fds[..watched], PollTimeout::from(LOOK_EVERY_MS));
        let was_woken = began.elapsed().as_millis() < LOOK_EVERY_MS.into();
        wake_ups = if was_woken { wake_ups.saturating_sub(1) } else { WAKE_UPS_MAX.min(wake_ups + 1) };
    }
    empty(&mut ring, shared);
}

fn empty(ring: &mut RingBuf<MapData>, shared: &Shared) {
    let mut window = shared.window();
    while let Some(record) = ring.next() {
        if let Some(woken) = WakeUp::parse(&record) {
            shared.sleeps().end(woken);
            continue;
        }
        if let Some(symbol) = SymbolRecord::parse(&record) {
            shared.symbols().add(&symbol);
            continue;
        }
        let Some((header, frames)) = SampleHeader::parse(&record) else {
            shared.malformed.fetch_add(1, Ordering::Relaxed);
            continue;
        };
        if header.sleeps > 0 {
            shared.sleeps().begin(header, frames);
        } else {
            window.add(&header, frames, 1);
            shared.count_end(header.end);
        }
        if header.end == UnwindEnd::NoTable as u16 || header.end == UnwindEnd::NoMapping as u16 {
            shared.request_scan(header.tgid, ScanRequest { space: header.space, cgroup: header.cgroup });
        }
    }
}
