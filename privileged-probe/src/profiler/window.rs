//! Aggregates the samples of one window. Identical stacks are stored once, with a count.
//!
//! The window is bounded. Once it is full, new stacks are dropped and counted in [`Window::dropped`].

use ebpf_abi::{ConnectionRecord, HEADER_BYTES, SampleHeader, UserFrame};
use ipc::Connection;
use ipc::stacks::UnwindEnd;
use std::collections::HashMap;

/// The maximum number of distinct stacks per window.
const STACKS_MAX: usize = 65_536;
/// The maximum total size of the stacks in a window.
const BYTES_MAX: usize = 16 << 20;
/// The maximum number of distinct processes per window.
const PROCESSES_MAX: usize = 16_384;
/// The maximum number of connections per process and window, and of those to one port. The second limit keeps a pool of
/// database connections from displacing the one to the gateway.
const CONNECTIONS_MAX: usize = 64;
const CONNECTIONS_TO_A_PORT_MAX: usize = 8;

/// The process ID and address space, which together identify a program.
pub(super) type ProcessKey = (u32, u64);

/// The details of a process that its samples carry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ProcessInfo {
    /// The process name.
    pub(super) comm: String,
    /// The inode of the process's cgroup.
    pub(super) cgroup: u64,
    /// The process of which this one is a fork, if it was sampled before its own scan.
    pub(super) parent: Option<ProcessKey>,
    /// One connection for each local address.
    pub(super) connections: Vec<Connection>,
}

/// A stack whose addresses have not been resolved to names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct RawStack {
    pub(super) process_key: ProcessKey,
    /// The reason why unwinding stopped.
    pub(super) end: UnwindEnd,
    /// Kernel frames, leaf first.
    pub(super) kernel: Vec<u64>,
    /// User frames, leaf first.
    pub(super) user: Vec<UserFrame>,
    pub(super) count: u32,
}

#[derive(Debug, Default)]
pub(super) struct Window {
    /// The count of each stack. The key encodes the process, the end reason, the number of kernel frames and the
    /// frames.
    stacks: HashMap<Box<[u8]>, u32>,
    bytes: usize,
    /// The processes that have samples in this window.
    pub(super) seen: HashMap<ProcessKey, ProcessInfo>,
    /// The number of samples that were dropped because the window was full.
    pub(super) dropped: u64,
    /// The number of samples received, including dropped ones.
    pub(super) samples: u64,
    scratch: Vec<u8>,
}

/// The size of a key before its frames: tgid (4 bytes), space (8), end (2) and kernel frames (2).
const KEY_HEAD: usize = 16;

impl Window {
    /// Counts one sample `weight` times. `frames` is the slice returned by [`SampleHeader::parse`].
    pub(super) fn add(&mut self, header: &SampleHeader, frames: &[u8], weight: u32) {
        debug_assert_eq!(HEADER_BYTES % 8, 0);
        let mut key = std::mem::take(&mut self.scratch);
        key.clear();
        key.extend_from_slice(&header.tgid.to_ne_bytes());
        key.extend_from_slice(&header.space.to_ne_bytes());
        key.extend_from_slice(&header.end.to_ne_bytes());
        key.extend_from_slice(&header.kernel_frames.to_ne_bytes());
        key.extend_from_slice(frames);
        self.samples += 1;
        if let Some(count) = self.stacks.get_mut(&key[..]) {
            *count = count.saturating_add(weight);
        } else if self.stacks.len() < STACKS_MAX && self.bytes + key.len() <= BYTES_MAX && self.see(header) {
            self.bytes += key.len();
            self.stacks.insert(key[..].into(), weight);
        } else {
            self.dropped += 1;
        }
        self.scratch = key;
    }

    /// Records a connection of a process that has a sample in this window.
    pub(super) fn add_connection(&mut self, &ConnectionRecord { tgid, space, local, remote_port }: &ConnectionRecord) {
        let Some(ProcessInfo { connections, .. }) = self.seen.get_mut(&(tgid, space)) else { return };
        let to_this_port = connections.iter().filter(|known| known.remote_port == remote_port).count();
        if connections.len() < CONNECTIONS_MAX
            && to_this_port < CONNECTIONS_TO_A_PORT_MAX
            && connections.iter().all(|known| known.local != local)
        {
            connections.push(Connection { tgid, local, remote_port });
        }
    }

    fn see(&mut self, header: &SampleHeader) -> bool {
        let process_key = (header.tgid, header.space);
        if self.seen.contains_key(&process_key) {
            return true;
        }
        if self.seen.len() >= PROCESSES_MAX {
            return false;
        }
        let end = header.comm.iter().position(|b| *b == 0).unwrap_or(header.comm.len());
        let comm = String::from_utf8_lossy(header.comm.get(..end).unwrap_or_default()).into_owned();
        self.seen.insert(
            process_key,
            ProcessInfo { comm, cgroup: header.cgroup, parent: header.parent, connections: Vec::new() },
        );
        true
    }

    pub(super) fn stacks(&self) -> impl Iterator<Item = RawStack> + '_ {
        self.stacks.iter().filter_map(|(key, count)| raw(key, *count))
    }
}

fn raw(key: &[u8], count: u32) -> Option<RawStack> {
    let (head, frames) = key.split_at_checked(KEY_HEAD)?;
    let number = |at: usize| Some(u16::from_ne_bytes(head.get(at..at + 2)?.try_into().ok()?));
    let tgid = u32::from_ne_bytes(head.get(..4)?.try_into().ok()?);
    let space = u64::from_ne_bytes(head.get(4..12)?.try_into().ok()?);
    let end = UnwindEnd::from_number(u8::try_from(number(12)?).ok()?)?;
    let words: Vec<u64> = frames.as_chunks::<8>().0.iter().map(|w| u64::from_ne_bytes(*w)).collect();
    let (kernel, user) = words.split_at_checked(usize::from(number(14)?))?;
    Some(RawStack {
        process_key: (tgid, space),
        end,
        kernel: kernel.to_vec(),
        user: super::frames::user_frames(user, end),
        count,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header(tgid: u32, kernel: u16, user: u16) -> SampleHeader {
        SampleHeader {
            tgid,
            tid: tgid,
            space: 5,
            cgroup: 6,
            kernel_frames: kernel,
            user_frames: user,
            end: UnwindEnd::Gap as u16,
            comm: *b"name\0rubbish....",
            ..SampleHeader::default()
        }
    }

    fn bytes(frames: &[u64]) -> Vec<u8> {
        frames.iter().flat_map(|f| f.to_ne_bytes()).collect()
    }

    #[test]
    fn only_identical_stacks_are_merged() {
        let mut window = Window::default();
        window.add(&header(1, 1, 2), &bytes(&[9, 8, 7]), 1);
        window.add(&header(1, 1, 2), &bytes(&[9, 8, 7]), 1);
        window.add(&header(1, 2, 1), &bytes(&[9, 8, 7]), 1);
        window.add(&header(2, 1, 2), &bytes(&[9, 8, 7]), 1);
        let mut got: Vec<RawStack> = window.stacks().collect();
        got.sort_by_key(|r| (r.process_key, r.kernel.len()));
        assert_eq!(got.len(), 3);
        let first = RawStack {
            process_key: (1, 5),
            end: UnwindEnd::Gap,
            kernel: vec![9],
            user: vec![8.into(), 6.into()],
            count: 2,
        };
        assert_eq!(got[0], first);
        assert_eq!(
            window.seen[&(1, 5)],
            ProcessInfo { comm: "name".into(), cgroup: 6, parent: None, connections: vec![] }
        );
        assert_eq!((window.samples, window.dropped), (4, 0));
    }

    #[test]
    fn clients_and_pools_do_not_displace_another_connection() {
        let mut window = Window::default();
        window.add(&header(1, 0, 1), &bytes(&[9]), 1);
        let clients = (0..500).map(|n| (8080, 40_000 + n));
        let pool = (0..500).map(|n| (50_000 + n, 5432));
        for (port, remote_port) in clients.chain(pool).chain([(60_000, 4317)]) {
            let local = ([127, 0, 0, 1], port).into();
            window.add_connection(&ConnectionRecord { tgid: 1, space: 5, local, remote_port });
        }
        let connections = &window.seen[&(1, 5)].connections;
        assert_eq!((connections.len(), connections.last().map(|last| last.remote_port)), (10, Some(4317)));
    }

    #[test]
    fn a_full_window_drops_new_stacks_and_still_counts_known_ones() {
        let mut window = Window::default();
        for i in 0..STACKS_MAX as u64 + 10 {
            window.add(&header(1, 0, 1), &bytes(&[i]), 1);
        }
        assert_eq!(window.dropped, 10);
        window.add(&header(1, 0, 1), &bytes(&[3]), 1);
        assert_eq!(window.dropped, 10);
        assert_eq!(window.stacks().map(|r| u64::from(r.count)).sum::<u64>() + window.dropped, window.samples);
    }
}
