//! Makes the disks of the members fail, and tells the oracle which records that destroys.

use super::World;
use crate::hung_commit::HungCommit;
use crate::records::{Form, find_markers, marker};
use wal::simulated_disk::{Outage, SimulatedDisk};
use wal::{Codec, Disk, NewFrame, Refused};

/// A sync that takes this long closes nothing, and one that takes longer than the second time must.
const SLOW_SECONDS: u64 = 25;
const HUNG_SECONDS: u64 = 32;
const SECTOR_BYTES: usize = 4096;
/// The layout of a record is in docs/wire.md.
const HEADER_BYTES: usize = 104;
const RECORD_MAGIC: &[u8] = b"BHr1";

/// Returns the records of the frames that have a byte in a sector of a segment.
fn records_in_sector(segment: &[u8], sector: usize) -> Vec<usize> {
    let mut ids = Vec::new();
    for start in memchr::memmem::find_iter(segment, RECORD_MAGIC) {
        let Some(header) = segment.get(start..start + HEADER_BYTES) else { break };
        let number = |at: usize| u32::from_le_bytes(header[at..at + 4].try_into().unwrap());
        let payload_at = start + HEADER_BYTES + number(12) as usize;
        let end = payload_at + number(8) as usize;
        // Without the first sector, a small segment has no copy of the nonce, so no checksum can be verified.
        let is_lost = sector == 0 || (start < (sector + 1) * SECTOR_BYTES && end > sector * SECTOR_BYTES);
        if is_lost && let Some(payload) = segment.get(payload_at..end) {
            let codec = if header[6] == 0 { Codec::Raw } else { Codec::Lz4 };
            let raw = store::frame_codec::payload(codec, number(52), &payload.to_vec().into());
            ids.extend(raw.iter().flat_map(|raw| find_markers(raw)));
        }
    }
    ids
}

impl World<'_> {
    pub(super) fn disk_fails(&mut self) {
        let mut oracle = self.oracle.lock();
        oracle.all_have_failed();
        oracle.may_reset_sums = true;
    }

    pub(super) fn set_disk_full(&self, member: usize, is_full: bool) {
        for disk in self.members[member].volume.disks() {
            disk.set_capacity(is_full.then(|| disk.used()));
        }
    }

    pub(super) fn begin_outage(&mut self, member: usize, outage: Outage, seconds: u64) {
        self.oracle.lock().all_have_failed();
        if outage == Outage::Everything {
            self.disk_fails();
        }
        self.members[member].outage_until = self.second() + seconds;
        self.members[member].volume.set_outage(Some(outage));
    }

    pub(super) fn fail_some_reads(&mut self, member: usize) {
        self.oracle.lock().all_have_failed();
        for disk in self.members[member].volume.disks() {
            disk.fail_next_reads(self.rng.u64(..8), self.rng.u64(1..8));
        }
    }

    pub(super) fn hang_sync(&mut self, member: usize, seconds: u64) {
        self.oracle.lock().all_have_failed();
        let form = self.scenario.load.forms[self.rng.usize(..self.scenario.load.forms.len())];
        let disk = self.members[member].volume.directory(form.signal().name());
        let seconds = self.second()..self.second() + seconds;
        let Some(process) = &mut self.members[member].process else { return };
        let Some(shard) = process.storage.store.log(form.signal()).filter(|it| !it.log.is_closed()) else { return };
        process.hung_commit = HungCommit::begin(&shard.log, &disk, seconds);
    }

    /// Checks that a WAL is closed exactly while its sync has hung for long, and ends the hang when it is due.
    pub(super) fn check_hang(&mut self, member: usize) {
        let second = self.second();
        let Some(process) = &mut self.members[member].process else { return };
        process.storage.store.check_for_hangs();
        let Some(HungCommit { log, seconds, .. }) = &process.hung_commit else { return };
        let (log, hung_for) = (log.clone(), second - seconds.start);

        let mut oracle = self.oracle.lock();
        if hung_for <= SLOW_SECONDS && log.is_closed() {
            oracle.violate(format!("the intake is closed after a sync of {hung_for} s"));
        }
        if hung_for >= HUNG_SECONDS {
            self.totals.hung_seconds += 1;
            if log.stats().closed.is_none() || !matches!(log.append(NewFrame::default()), Err(Refused::Closed { .. })) {
                oracle.violate(format!("the intake is open although a sync has hung for {hung_for} s"));
            }
        }
        if second >= seconds.end {
            process.hung_commit = None;
            if log.is_closed() && log.is_writable() && self.full_until[member] == 0 {
                oracle.violate("the intake stays closed although the sync has returned".into());
            }
        }
    }

    /// Most events wait for the commits that are running.
    pub(super) fn end_hangs(&mut self) {
        for process in self.members.iter_mut().flat_map(|member| &mut member.process) {
            process.hung_commit = None;
        }
    }

    /// Returns a segment of the first shard of a WAL, with its name and its content.
    fn choose_segment(&mut self, member: usize) -> Option<(SimulatedDisk, String, Vec<u8>)> {
        let form = self.scenario.load.forms[self.rng.usize(..self.scenario.load.forms.len())];
        let disk = self.members[member].volume.directory(form.signal().name());
        let mut names = disk.list().unwrap_or_default();
        names.retain(|name| name.ends_with(".seg"));
        // A recovery takes damage in the newest segment for a write that was interrupted.
        names.pop();
        let name = self.rng.choice(names)?;
        let content = disk.content(&name)?;
        Some((disk, name, content))
    }

    /// Changes a bit of a record.
    pub(super) fn damage(&mut self, member: usize) {
        let segment = self.choose_segment(member).filter(|_| !self.settings.compresses);
        let Some((disk, name, content)) = segment else { return };
        let Some(id) = self.rng.choice(find_markers(&content)) else { return };
        let mut oracle = self.oracle.lock();
        if oracle.record(id).form != Form::FileLines {
            disk.flip(&name, memchr::memmem::find(&content, marker(id).as_bytes()).unwrap(), 1);
            oracle.trace(|| format!("record {id} is damaged"));
            oracle.damage(id);
        }
    }

    pub(super) fn break_sector(&mut self, member: usize) {
        // A line of a file may have a piece without a marker in the sector.
        if self.scenario.load.forms.contains(&Form::FileLines) {
            return;
        }
        let Some((disk, name, content)) = self.choose_segment(member) else { return };
        let sector = self.rng.usize(..content.len().div_ceil(SECTOR_BYTES).max(1));
        let mut oracle = self.oracle.lock();
        let ids = records_in_sector(&content, sector);
        oracle.trace(|| format!("sector {sector} of {name} is bad, with the records {ids:?}"));
        disk.fail_reads(&name, sector);
        oracle.all_have_failed();
        for id in ids {
            oracle.damage(id);
        }
    }
}
