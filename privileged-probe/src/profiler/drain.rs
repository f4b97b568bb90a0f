//! The thread that empties the ring buffer.
//!
//! It adds samples to the window and requests scans of unknown processes. It must do no other work: building tables on
//! this thread loses one sample in eight.

use super::Options;
use super::shared::{ProfilerState, ScanRequest};
use super::table::Table;
use crate::outbox::Outbox;
use aya::maps::{MapData, RingBuf};
use ebpf_abi::page::MissingPage;
use ebpf_abi::table::CELL_GENERATION;
use ebpf_abi::{ConnectionRecord, SampleHeader, SymbolRecord, WakeUp};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use std::os::fd::AsFd;
use std::sync::atomic::Ordering;
use std::sync::mpsc::SyncSender;
use std::time::Instant;

const READ_INTERVAL_MS: u16 = 50;
/// The interval while few samples arrive and all are from known processes. A wake-up costs more than the read.
const QUIET_READ_INTERVAL_MS: u16 = 200;
/// A read of fewer bytes counts as quiet. The value is an eighth of the smallest ring.
const QUIET_BYTES: usize = 128 << 10;
/// The maximum number of consecutive early wake-ups; each full wait allows one more. A sample of an unknown process
/// wakes the thread, so that the process is scanned before it exits.
const WAKE_UPS_MAX: u32 = 8;

/// Runs until the outbox stops.
pub(super) fn run(
    mut ring: RingBuf<MapData>,
    options: &Options,
    shared: &ProfilerState,
    table: &Table,
    missing_pages: &SyncSender<MissingPage>,
    outbox: &Outbox,
) {
    let mut wake_ups_left = WAKE_UPS_MAX;
    // Off-CPU sampling or a higher rate could fill the ring within the longer interval.
    let can_burst = options.off_cpu.is_some() || options.hz > super::HZ;

    while !outbox.stopping() {
        let is_quiet = drain_ring(&mut ring, shared, missing_pages);
        table.set(CELL_GENERATION, shared.symbols().generation);

        let can_wake_early = wake_ups_left > 0;
        let interval_ms =
            if is_quiet && !can_burst && can_wake_early { QUIET_READ_INTERVAL_MS } else { READ_INTERVAL_MS };
        let mut fds = [outbox.stop_fd(), ring.as_fd()].map(|fd| PollFd::new(fd, PollFlags::POLLIN));
        let watched_fds = if can_wake_early { &mut fds[..] } else { &mut fds[..1] };
        let wait_started = Instant::now();
        // The ring is read regardless of why `poll` returned.
        let _ = poll(watched_fds, PollTimeout::from(interval_ms));

        let woke_early = wait_started.elapsed().as_millis() < READ_INTERVAL_MS.into();
        wake_ups_left = if woke_early { wake_ups_left.saturating_sub(1) } else { WAKE_UPS_MAX.min(wake_ups_left + 1) };
    }

    drain_ring(&mut ring, shared, missing_pages);
}

/// Drains the ring. Returns whether it held few samples, all from known processes.
fn drain_ring(ring: &mut RingBuf<MapData>, shared: &ProfilerState, missing_pages: &SyncSender<MissingPage>) -> bool {
    let mut window = shared.window();
    let mut bytes = 0;
    let mut are_all_known = true;

    while let Some(record) = ring.next() {
        bytes += record.len();

        if let Some(woken) = WakeUp::parse(&record) {
            shared.sleeps().end(woken);
            continue;
        }
        if let Some(connection) = ConnectionRecord::parse(&record) {
            window.add_connection(&connection);
            continue;
        }
        if let Some(page) = MissingPage::parse(&record) {
            // The BPF program repeats a request that does not fit into the queue.
            let _ = missing_pages.try_send(page);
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

        if header.needs_scan {
            shared.request_scan(header.tgid, ScanRequest { space: header.space, cgroup: header.cgroup });
            // A server that only forks is rarely sampled, but its next children need its table.
            if let Some((parent, space)) = header.parent {
                shared.request_scan(parent, ScanRequest { space, cgroup: header.cgroup });
            }
            are_all_known = false;
        }
    }

    are_all_known && bytes < QUIET_BYTES
}
