//! An in-memory disk on which unsynced data and names may be lost, whole or by sector, in any order.
//!
//! Written data is readable immediately (the page cache); synced data survives [`power_cut`]. Of the rest a power cut
//! keeps any 512-byte sector in any version it has had, any file length, and any of the pending changes to names. A
//! failed sync leaves bytes that read back correctly, that a second sync claims to have written, and that the next
//! power cut loses. Faults are injected at a counted operation, so a seed reproduces a run. Reads can fail for a while
//! or in one block for good, and a sync can hang. Limitation: sectors are lost, but never written to the wrong place.
//!
//! [`power_cut`]: SimulatedDisk::power_cut

use crate::disk::{Disk, DiskFile};
use parking_lot::{Condvar, Mutex};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::sync::Arc;

/// The unit that a power cut keeps or loses.
pub const SECTOR_BYTES: usize = 512;

/// A fault that is injected at an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The process dies: this operation and all later ones fail, until [`SimulatedDisk::restart_process`] or a power
    /// cut. A write may be partly applied.
    Crash,
    /// The operation fails. A write is partly applied; a sync makes some bytes durable and leaves the rest in the cache
    /// only.
    Fail,
}

/// The calls that fail while a disk is unavailable. No stored byte changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outage {
    /// The contents of files cannot be read.
    Reads,
    /// Nothing can be listed, opened, read or written.
    Everything,
}

/// A sync that does not return until [`Hang::end`] is called.
#[derive(Default)]
pub struct Hang {
    state: Mutex<HangState>,
    changed: Condvar,
}

#[derive(Clone, Copy, Default, PartialEq)]
enum HangState {
    #[default]
    Armed,
    Hanging,
    Ended,
}

impl Hang {
    /// Blocks until a thread hangs in the sync, or the hang has ended. Returns whether one hangs.
    pub fn wait_until_reached(&self) -> bool {
        let mut state = self.state.lock();
        self.changed.wait_while(&mut state, |state| *state == HangState::Armed);
        *state == HangState::Hanging
    }

    pub fn end(&self) {
        *self.state.lock() = HangState::Ended;
        self.changed.notify_all();
    }

    fn block(&self) {
        let mut state = self.state.lock();
        if *state == HangState::Armed {
            *state = HangState::Hanging;
            self.changed.notify_all();
            self.changed.wait_while(&mut state, |state| *state == HangState::Hanging);
        }
    }
}

#[derive(Clone, Default)]
struct Inode {
    /// The contents as read, page cache included.
    now: Vec<u8>,
    /// The durable contents.
    durable: Vec<u8>,
    /// Sectors written since the last sync, with every version they have had.
    dirty: BTreeMap<usize, Vec<Vec<u8>>>,
    /// Every length that the file has had since the last sync.
    lengths: BTreeSet<usize>,
    lost_by_failed_sync: bool,
    /// Allocated bytes; they count against the capacity and need no memory here.
    reserved: u64,
}

#[derive(Clone)]
enum NameOp {
    Link(String, u64),
    Unlink(String),
    Rename(String, String, u64),
}

#[derive(Clone, Default)]
struct DiskState {
    nodes: BTreeMap<u64, Inode>,
    names: BTreeMap<String, u64>,
    durable_names: BTreeMap<String, u64>,
    /// The changes to names since the last sync of the directory.
    pending: Vec<NameOp>,
    next_node: u64,
    ops: u64,
    /// Each armed fault, with the value of `ops` at which it occurs.
    faults: Vec<(u64, Fault)>,
    random: u64,
    dead: bool,
    capacity: Option<u64>,
    read_only: bool,
    /// The inode and the index of each 4 KiB block that cannot be read.
    bad_reads: BTreeSet<(u64, usize)>,
    /// The number of reads so far, and the numbers of those that fail.
    reads: u64,
    failing_reads: Range<u64>,
    outage: Option<Outage>,
    hang: Option<Arc<Hang>>,
    unopenable: Option<String>,
    block_bytes: Option<usize>,
    direct_writes: u64,
}

/// A [`Disk`] in memory, with fault injection and power cuts.
#[derive(Clone, Default)]
pub struct SimulatedDisk(Arc<Mutex<DiskState>>);

impl SimulatedDisk {
    /// Creates an empty disk whose random choices are determined by `seed`.
    pub fn new(seed: u64) -> SimulatedDisk {
        let disk = SimulatedDisk::default();
        disk.0.lock().random = seed | 1;
        disk
    }

    /// Returns an independent copy, including the page cache.
    pub fn fork(&self) -> SimulatedDisk {
        SimulatedDisk(Arc::new(Mutex::new(self.0.lock().clone())))
    }

    /// The number of writing operations so far.
    pub fn ops(&self) -> u64 {
        self.0.lock().ops
    }

    /// Injects a fault at the `after`-th writing operation from now (0: the next one). Several may be armed.
    pub fn arm(&self, after: u64, fault: Fault) {
        let mut state = self.0.lock();
        let at = state.ops + after;
        state.faults.push((at, fault));
    }

    /// Cancels faults that have not occurred.
    pub fn disarm(&self) {
        let mut state = self.0.lock();
        state.faults.clear();
        state.failing_reads = 0..0;
    }

    /// Whether a crash has occurred.
    pub fn is_dead(&self) -> bool {
        self.0.lock().dead
    }

    /// Starts a new process on the same machine, which keeps the page cache.
    pub fn restart_process(&self) {
        let mut state = self.0.lock();
        state.dead = false;
        state.faults.clear();
    }

    /// Limits the total size of all files. `None` removes the limit.
    pub fn set_capacity(&self, bytes: Option<u64>) {
        self.0.lock().capacity = bytes;
    }

    /// The total size of all files, including allocated bytes.
    pub fn used(&self) -> u64 {
        self.0.lock().used()
    }

    /// Offers direct I/O with blocks of this size.
    pub fn set_block_bytes(&self, bytes: usize) {
        self.0.lock().block_bytes = Some(bytes);
    }

    /// The number of writes that have used direct I/O.
    pub fn direct_writes(&self) -> u64 {
        self.0.lock().direct_writes
    }

    /// Makes every writing operation fail, or succeed again.
    pub fn set_read_only(&self, read_only: bool) {
        self.0.lock().read_only = read_only;
    }

    /// Loses a random part of the unsynced data, then restarts the machine.
    pub fn power_cut(&self) {
        let mut state = self.0.lock();
        let pending = std::mem::take(&mut state.pending);
        for op in pending {
            if state.random_bool() {
                op.apply(&mut state.durable_names);
            }
        }
        state.names = state.durable_names.clone();
        let held: BTreeSet<u64> = state.names.values().copied().collect();
        state.nodes.retain(|n, _| held.contains(n));
        let numbers: Vec<u64> = state.nodes.keys().copied().collect();
        for n in numbers {
            let mut node = state.nodes.remove(&n).unwrap_or_default();
            node.cut(&mut state);
            state.nodes.insert(n, node);
        }
        state.dead = false;
        state.read_only = false;
        state.faults.clear();
    }

    /// Flips one bit of a file, on disk and in the cache. Returns false if there is no such byte.
    pub fn flip(&self, name: &str, offset: usize, bit: u8) -> bool {
        let mut state = self.0.lock();
        let Some(node) = state.names.get(name).copied().and_then(|n| state.nodes.get_mut(&n)) else { return false };
        for bytes in [&mut node.now, &mut node.durable] {
            if let Some(b) = bytes.get_mut(offset) {
                *b ^= 1 << (bit % 8);
            }
        }
        offset < node.now.len()
    }

    /// Makes opening one file fail, as it does while the process has too many open files. `None` ends that.
    pub fn fail_opens(&self, name: Option<&str>) {
        self.0.lock().unopenable = name.map(str::to_owned);
    }

    /// Makes all further reads of this 4 KiB block fail.
    pub fn fail_reads(&self, name: &str, block: usize) {
        let mut state = self.0.lock();
        if let Some(n) = state.names.get(name).copied() {
            state.bad_reads.insert((n, block));
        }
    }

    /// Lets `after` reads succeed, and the `count` that follow fail.
    pub fn fail_next_reads(&self, after: u64, count: u64) {
        let mut state = self.0.lock();
        let first = state.reads + after;
        state.failing_reads = first..first + count;
    }

    /// Begins an outage, or ends it with `None`. It outlasts a power cut.
    pub fn set_outage(&self, outage: Option<Outage>) {
        self.0.lock().outage = outage;
    }

    /// Makes the next sync of a file hang.
    pub fn hang_next_sync(&self) -> Arc<Hang> {
        self.0.lock().hang.insert(Arc::default()).clone()
    }

    /// Returns the current contents of a file, including unsynced data.
    pub fn content(&self, name: &str) -> Option<Vec<u8>> {
        let state = self.0.lock();
        state.names.get(name).and_then(|n| state.nodes.get(n)).map(|n| n.now.clone())
    }

    /// Creates a file that is durable immediately.
    pub fn write_durable(&self, name: &str, bytes: &[u8]) {
        let mut state = self.0.lock();
        let n = state.new_node();
        state.nodes.insert(n, Inode { now: bytes.into(), durable: bytes.into(), ..Inode::default() });
        state.names.insert(name.into(), n);
        state.durable_names.insert(name.into(), n);
    }

    fn node_of(&self, name: &str) -> io::Result<u64> {
        self.0.lock().names.get(name).copied().ok_or_else(|| io::ErrorKind::NotFound.into())
    }
}

impl NameOp {
    fn apply(&self, names: &mut BTreeMap<String, u64>) {
        match self {
            NameOp::Link(name, node) => {
                names.insert(name.clone(), *node);
            }
            NameOp::Unlink(name) => {
                names.remove(name);
            }
            NameOp::Rename(from, to, node) => {
                names.remove(from);
                names.insert(to.clone(), *node);
            }
        }
    }
}

impl Inode {
    fn size(&self) -> u64 {
        (self.now.len() as u64).max(self.reserved)
    }

    /// Simulates a power cut: picks one of the file's lengths, and for each dirty sector one version or none.
    fn cut(&mut self, state: &mut DiskState) {
        let mut lengths: Vec<usize> = self.lengths.iter().copied().collect();
        lengths.push(self.durable.len());
        let length = lengths[state.random_below(lengths.len())];
        let mut bytes = std::mem::take(&mut self.durable);
        let whole = bytes.len().max(length).next_multiple_of(SECTOR_BYTES);
        bytes.resize(whole, 0);
        for (sector, versions) in &self.dirty {
            // The extra choice is that the sector keeps its durable contents.
            let pick = state.random_below(versions.len() + 1);
            let at = sector * SECTOR_BYTES;
            if let Some(v) = versions.get(pick)
                && at < bytes.len()
            {
                let to = (at + v.len()).min(bytes.len());
                bytes[at..to].copy_from_slice(&v[..to - at]);
            }
        }
        bytes.truncate(length);
        *self = Inode { now: bytes.clone(), durable: bytes, reserved: self.reserved, ..Inode::default() };
    }

    fn write(&mut self, bytes: &[u8], at: usize) {
        let end = at + bytes.len();
        if self.now.len() < end {
            self.now.resize(end, 0);
        }
        self.now[at..end].copy_from_slice(bytes);
        self.lengths.insert(self.now.len());
        for sector in at / SECTOR_BYTES..end.div_ceil(SECTOR_BYTES) {
            let from = sector * SECTOR_BYTES;
            let to = (from + SECTOR_BYTES).min(self.now.len());
            self.dirty.entry(sector).or_default().push(self.now[from..to].to_vec());
        }
    }

    /// Makes the dirty sectors durable.
    fn sync(&mut self) {
        if self.lost_by_failed_sync {
            // The failed sectors are clean in the cache but were never written, so a later sync ignores them.
            let dirty = std::mem::take(&mut self.dirty);
            self.durable.resize(self.durable.len().max(self.now.len()), 0);
            for sector in dirty.keys() {
                self.persist(*sector);
            }
        } else {
            self.durable.clone_from(&self.now);
        }
        self.mark_clean();
    }

    /// Makes only a random part of the dirty sectors durable, but marks all of them as clean.
    fn fail_sync(&mut self, state: &mut DiskState) {
        self.lost_by_failed_sync = true;
        let sectors: Vec<usize> = self.dirty.keys().copied().collect();
        if state.random_bool() {
            self.durable.resize(self.durable.len().max(self.now.len()), 0);
            for sector in sectors {
                if state.random_bool() {
                    self.persist(sector);
                }
            }
        }
        self.mark_clean();
    }

    fn mark_clean(&mut self) {
        self.dirty.clear();
        self.lengths.clear();
    }

    fn persist(&mut self, sector: usize) {
        let from = sector * SECTOR_BYTES;
        let to = (from + SECTOR_BYTES).min(self.now.len());
        self.durable[from..to].copy_from_slice(&self.now[from..to]);
    }
}

impl DiskState {
    fn new_node(&mut self) -> u64 {
        self.next_node += 1;
        self.next_node
    }

    /// Returns a random number below `n`.
    fn random_below(&mut self, n: usize) -> usize {
        // xorshift64*.
        self.random ^= self.random >> 12;
        self.random ^= self.random << 25;
        self.random ^= self.random >> 27;
        (self.random.wrapping_mul(0x2545_f491_4f6c_dd1d) >> 33) as usize % n.max(1)
    }

    fn random_bool(&mut self) -> bool {
        self.random_below(2) == 0
    }

    /// Counts a writing operation, and returns the fault that it must simulate.
    fn count_op(&mut self) -> Result<(), Fault> {
        if self.dead || self.rejects_writes() {
            return Err(if self.dead { Fault::Crash } else { Fault::Fail });
        }
        let op = self.ops;
        self.ops += 1;
        let Some(i) = self.faults.iter().position(|(at, _)| *at <= op) else { return Ok(()) };
        let (_, fault) = self.faults.remove(i);
        self.dead = fault == Fault::Crash;
        Err(fault)
    }

    fn rejects_writes(&self) -> bool {
        self.read_only || self.outage == Some(Outage::Everything)
    }

    fn check_available(&self) -> io::Result<()> {
        if self.outage == Some(Outage::Everything) { Err(fault_error(Fault::Fail)) } else { Ok(()) }
    }

    fn count_op_or_fail(&mut self) -> io::Result<()> {
        self.count_op().map_err(fault_error)
    }

    fn used(&self) -> u64 {
        self.names.values().filter_map(|n| self.nodes.get(n)).map(Inode::size).sum()
    }
}

fn fault_error(fault: Fault) -> io::Error {
    io::Error::other(match fault {
        Fault::Crash => "the process has crashed",
        Fault::Fail => "input/output error (injected)",
    })
}

struct SimulatedFile {
    disk: SimulatedDisk,
    node: u64,
}

impl Disk for SimulatedDisk {
    fn list(&self) -> io::Result<Vec<String>> {
        let state = self.0.lock();
        state.check_available()?;
        Ok(state.names.keys().cloned().collect())
    }

    fn create(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        let mut state = self.0.lock();
        state.count_op_or_fail()?;
        let node = state.new_node();
        state.nodes.insert(node, Inode::default());
        state.names.insert(name.into(), node);
        state.pending.push(NameOp::Link(name.into(), node));
        Ok(Arc::new(SimulatedFile { disk: self.clone(), node }))
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        self.0.lock().check_available()?;
        if self.0.lock().unopenable.as_deref() == Some(name) {
            return Err(io::Error::other("too many open files"));
        }
        Ok(Arc::new(SimulatedFile { disk: self.clone(), node: self.node_of(name)? }))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut state = self.0.lock();
        state.count_op_or_fail()?;
        let node = state.names.remove(from).ok_or(io::ErrorKind::NotFound)?;
        state.names.insert(to.into(), node);
        state.pending.push(NameOp::Rename(from.into(), to.into(), node));
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let mut state = self.0.lock();
        state.count_op_or_fail()?;
        state.names.remove(name).ok_or(io::ErrorKind::NotFound)?;
        state.pending.push(NameOp::Unlink(name.into()));
        Ok(())
    }

    fn sync_dir(&self) -> io::Result<()> {
        let mut state = self.0.lock();
        state.count_op_or_fail()?;
        for op in std::mem::take(&mut state.pending) {
            op.apply(&mut state.durable_names);
        }
        Ok(())
    }
}

impl SimulatedFile {
    fn with<T>(&self, f: impl FnOnce(&mut Inode, &mut DiskState) -> io::Result<T>) -> io::Result<T> {
        let mut state = self.disk.0.lock();
        // An unlinked file stays readable through its handle, as on any Unix; a power cut discards it.
        let mut node = state.nodes.remove(&self.node).ok_or(io::ErrorKind::NotFound)?;
        let result = f(&mut node, &mut state);
        state.nodes.insert(self.node, node);
        result
    }
}

impl DiskFile for SimulatedFile {
    fn block_bytes(&self) -> Option<usize> {
        self.disk.0.lock().block_bytes
    }

    fn write_blocks_at(&self, blocks: &[u8], offset: u64) -> io::Result<()> {
        let is_aligned = |block| [blocks.as_ptr().addr(), blocks.len(), offset as usize].iter().all(|n| n % block == 0);
        assert!(self.block_bytes().is_some_and(is_aligned), "direct I/O needs aligned blocks");
        self.disk.0.lock().direct_writes += 1;
        // The drive has a cache too, so the blocks are no more durable than other unsynced data.
        self.write_all_at(blocks, offset)
    }

    fn read_at(&self, into: &mut [u8], offset: u64) -> io::Result<usize> {
        self.with(|node, state| {
            let is_failing = state.outage.is_some() || state.failing_reads.contains(&state.reads);
            state.reads += 1;
            if is_failing {
                return Err(fault_error(Fault::Fail));
            }
            let from = (offset as usize).min(node.now.len());
            let to = (from + into.len()).min(node.now.len());
            if (from / 4096..to.div_ceil(4096)).any(|b| state.bad_reads.contains(&(self.node, b))) {
                return Err(io::Error::other("input/output error (bad block)"));
            }
            into[..to - from].copy_from_slice(&node.now[from..to]);
            Ok(to - from)
        })
    }

    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.with(|node, state| {
            let was_dead = state.dead;
            if let Err(fault) = state.count_op() {
                if !state.rejects_writes() && !was_dead {
                    let part = state.random_below(bytes.len() + 1);
                    node.write(&bytes[..part], offset as usize);
                }
                return Err(fault_error(fault));
            }
            let grows = (offset + bytes.len() as u64).saturating_sub(node.now.len() as u64);
            // `node` is taken out of the table while it is written, so its own bytes are added here.
            let used = state.used() + node.now.len() as u64;
            if state.capacity.is_some_and(|c| used + grows > c) {
                let space = (state.capacity.unwrap_or(0).saturating_sub(used) as usize).min(bytes.len());
                node.write(&bytes[..space], offset as usize);
                return Err(io::ErrorKind::StorageFull.into());
            }
            node.write(bytes, offset as usize);
            Ok(())
        })
    }

    fn sync_data(&self) -> io::Result<()> {
        let hang = self.disk.0.lock().hang.take();
        if let Some(hang) = hang {
            hang.block();
        }
        self.with(|node, state| match state.count_op() {
            Ok(()) => {
                node.sync();
                Ok(())
            }
            Err(Fault::Fail) if !state.rejects_writes() => {
                node.fail_sync(state);
                Err(fault_error(Fault::Fail))
            }
            Err(fault) => Err(fault_error(fault)),
        })
    }

    fn len(&self) -> io::Result<u64> {
        self.with(|node, _| Ok(node.size()))
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        self.with(|node, state| {
            state.count_op_or_fail()?;
            if state.capacity.is_some_and(|c| state.used() + node.size().max(len) > c) {
                return Err(io::ErrorKind::StorageFull.into());
            }
            node.reserved = node.reserved.max(len);
            Ok(())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_power_cut_keeps_synced_data_and_may_lose_the_rest() {
        let mut kept = 0;
        let mut lost = 0;
        for seed in 1..200 {
            let disk = SimulatedDisk::new(seed);
            let file = disk.create("a").unwrap();
            file.write_all_at(&[1; 1000], 0).unwrap();
            file.sync_data().unwrap();
            disk.sync_dir().unwrap();
            file.write_all_at(&[2; 1000], 1000).unwrap();
            disk.power_cut();
            let now = disk.content("a").unwrap();
            assert_eq!(now[..1000], [1; 1000]);
            if now.len() == 2000 && now[1000..] == [2; 1000] {
                kept += 1;
            } else {
                lost += 1;
            }
        }
        assert!(kept > 0 && lost > 0, "{kept} kept, {lost} lost");
    }

    #[test]
    fn a_name_without_a_directory_sync_may_vanish() {
        let gone = (1..100).filter(|seed| {
            let disk = SimulatedDisk::new(*seed);
            let file = disk.create("a").unwrap();
            file.write_all_at(b"x", 0).unwrap();
            file.sync_data().unwrap();
            disk.power_cut();
            disk.content("a").is_none()
        });
        assert!((1..99).contains(&gone.count()));
    }

    #[test]
    fn a_second_sync_does_not_save_the_bytes_of_a_failed_one() {
        let lost = (1..100).filter(|seed| {
            let disk = SimulatedDisk::new(*seed);
            let file = disk.create("a").unwrap();
            disk.sync_dir().unwrap();
            file.write_all_at(b"hello", 0).unwrap();
            disk.arm(0, Fault::Fail);
            assert!(file.sync_data().is_err());
            file.sync_data().unwrap();
            assert_eq!(disk.content("a").unwrap(), b"hello");
            disk.power_cut();
            disk.content("a").unwrap() != b"hello"
        });
        assert!(lost.count() > 20);
    }
}
