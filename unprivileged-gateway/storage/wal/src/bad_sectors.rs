//! Reads segment files, and decides when a sector that cannot be read is given up.
//!
//! A failed read is an error, never damage: the bytes may be intact, so the caller waits and tries again. But one bad
//! sector must not stop a destination for ever. [`SegmentFiles::retry`] therefore reads each failed sector again, and
//! gives it up once it has failed for [`GIVE_UP_AFTER`] while other sectors of the disk could be read. From then on it
//! is read as zeros, so that its frames fail their checksums and are counted as damaged.
//!
//! Invariant: nothing is given up while the whole disk fails, however long that lasts.
//!
//! Limitation: a new process waits again for a sector that the previous one has given up.

use crate::disk::{Disk, DiskFile};
use crate::segment;
use bytes::Bytes;
use parking_lot::Mutex;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// The time for which a sector must fail before it is given up.
pub const GIVE_UP_AFTER: Duration = Duration::from_secs(180);
pub(crate) const SECTOR_BYTES: u64 = 4096;
/// Further sectors are noted when one of these has become readable or has been given up.
const FAILING_MAX: usize = 256;
/// The rest of a segment is searched for further bad sectors in pieces of this size.
const SEARCH_BYTES: usize = 256 << 10;
/// The number of segments that are read in order to find out whether the disk works.
const CONTROL_SEGMENTS: usize = 4;

/// Whether waiting may end an error. Missing files and permissions need an operator.
pub fn may_be_temporary(error: &io::Error) -> bool {
    use io::ErrorKind::*;
    !matches!(error.kind(), NotFound | PermissionDenied | NotADirectory | IsADirectory | InvalidData)
}

/// Adjacent sectors of a segment that cannot be read.
#[derive(Clone)]
struct BadRange {
    segment: u64,
    offsets: Range<u64>,
    /// The time for which its first sector has failed while the disk worked.
    failed_for: Duration,
}

impl BadRange {
    fn contains(&self, segment: u64, offset: u64) -> bool {
        self.segment == segment && self.offsets.contains(&offset)
    }
}

/// The segment files of one WAL, and what is known about their bad sectors.
pub(crate) struct SegmentFiles {
    disk: Arc<dyn Disk>,
    /// Whether a bad sector is given up at its first failure, which is safe if nothing is delivered or deleted.
    gives_up_at_once: bool,
    failing: Mutex<Vec<BadRange>>,
    given_up: Mutex<Vec<BadRange>>,
}

/// An open segment file. It is cheap to clone.
#[derive(Clone)]
pub(crate) struct SegmentHandle {
    pub(crate) number: u64,
    pub(crate) file: Arc<dyn DiskFile>,
    files: Arc<SegmentFiles>,
}

/// The result of [`SegmentFiles::retry`].
#[derive(Clone, Copy, Default)]
pub(crate) struct Retried {
    /// Whether a sector has failed again although the disk works.
    pub(crate) has_bad_sector: bool,
    /// The number of sectors that this call has given up.
    pub(crate) given_up: u64,
}

impl SegmentFiles {
    pub(crate) fn new(disk: Arc<dyn Disk>) -> Arc<SegmentFiles> {
        let (failing, given_up) = Default::default();
        Arc::new(SegmentFiles { disk, gives_up_at_once: false, failing, given_up })
    }

    /// Returns the files of a WAL that is only inspected. A bad sector is skipped without waiting.
    pub(crate) fn for_inspection(disk: Arc<dyn Disk>) -> Arc<SegmentFiles> {
        let (failing, given_up) = Default::default();
        Arc::new(SegmentFiles { disk, gives_up_at_once: true, failing, given_up })
    }

    pub(crate) fn disk(&self) -> &dyn Disk {
        &*self.disk
    }

    pub(crate) fn open(self: &Arc<Self>, number: u64) -> io::Result<SegmentHandle> {
        Ok(SegmentHandle { number, file: self.disk.open(&segment::name(number))?, files: self.clone() })
    }

    /// Whether any of the bytes of a segment are in a sector that has been given up.
    pub(crate) fn has_given_up(&self, segment: u64, offsets: Range<u64>) -> bool {
        let overlaps = |bad: &BadRange| bad.offsets.start < offsets.end && offsets.start < bad.offsets.end;
        self.given_up.lock().iter().any(|bad| bad.segment == segment && overlaps(bad))
    }

    fn note_failure(&self, segment: u64, sector: u64) {
        let bad = BadRange { segment, offsets: sector..sector + SECTOR_BYTES, failed_for: Duration::ZERO };
        if self.gives_up_at_once {
            if self.disk_works() {
                self.given_up.lock().push(bad);
            }
            return;
        }

        let mut failing = self.failing.lock();
        if failing.len() < FAILING_MAX && !failing.iter().any(|known| known.contains(segment, sector)) {
            failing.push(bad);
        }
    }

    /// Reads the failing sectors again. `elapsed` is the time since the previous call. Calls must not overlap.
    pub(crate) fn retry(&self, elapsed: Duration) -> Retried {
        let mut retried = Retried::default();
        // The list is copied, so that no reader waits for these reads.
        let mut before = self.failing.lock().clone();
        let noted = before.len();
        if noted == 0 {
            return retried;
        }

        let disk_works = self.disk_works();
        let mut still_failing = Vec::new();
        if disk_works {
            before.append(&mut self.find_more(&before));
        }
        for mut bad in before.iter().cloned() {
            if !self.fails_again(&mut bad, disk_works, elapsed) {
                continue;
            }
            retried.has_bad_sector |= disk_works;
            if bad.failed_for < GIVE_UP_AFTER {
                still_failing.push(bad);
                continue;
            }

            let Range { start, end } = bad.offsets;
            let file = segment::name(bad.segment);
            tracing::error!(
                file,
                start,
                end,
                "giving up bytes of the WAL that the disk has failed to read for minutes"
            );
            retried.given_up += (end - start) / SECTOR_BYTES;
            self.given_up.lock().push(bad);
        }
        // Readers only add to the end of the list.
        self.failing.lock().splice(..noted, still_failing);
        retried
    }

    /// Returns the other bad sectors of each segment that has its first failure, so that all of them share one wait. A
    /// reader would meet them only one after another.
    fn find_more(&self, known: &[BadRange]) -> Vec<BadRange> {
        let mut found = Vec::new();
        for first in known.iter().filter(|bad| bad.failed_for.is_zero()) {
            let is_other = |bad: &BadRange| bad.segment == first.segment && bad.offsets != first.offsets;
            if known.iter().any(is_other) {
                continue;
            }
            let Ok(file) = self.disk.open(&segment::name(first.segment)) else { continue };
            if is_readable(&*file, first.offsets.start) {
                continue;
            }
            let len = file.len().unwrap_or(0);
            let mut offset = end_of_bad_sectors(&*file, first.offsets.start..len);
            while known.len() + found.len() < FAILING_MAX
                && let Some(start) = next_bad_sector(&*file, offset..len)
            {
                offset = end_of_bad_sectors(&*file, start..len);
                if !self.has_given_up(first.segment, start..offset) {
                    found.push(BadRange { segment: first.segment, offsets: start..offset, failed_for: Duration::ZERO });
                }
            }
        }
        found
    }

    /// Reads a range again, and updates its extent and its time. Returns false if it is readable or deleted.
    fn fails_again(&self, bad: &mut BadRange, disk_works: bool, elapsed: Duration) -> bool {
        let file = match self.disk.open(&segment::name(bad.segment)) {
            Ok(file) => file,
            Err(error) => {
                bad.failed_for = Duration::ZERO;
                return error.kind() != io::ErrorKind::NotFound;
            }
        };
        let start = bad.offsets.start;
        if is_readable(&*file, start) {
            return false;
        }
        if !disk_works {
            bad.failed_for = Duration::ZERO;
            return true;
        }

        // The sectors that follow are read in the first round and in the last, so that they share one wait.
        if bad.failed_for.is_zero() {
            bad.offsets.end = end_of_bad_sectors(&*file, start..file.len().unwrap_or(0));
        }
        bad.failed_for += elapsed;
        if bad.failed_for >= GIVE_UP_AFTER {
            bad.offsets.end = end_of_bad_sectors(&*file, bad.offsets.clone());
        }
        true
    }

    /// Whether the device itself, and not the page cache, supplies the first or the last sector of some segment.
    fn disk_works(&self) -> bool {
        let Ok(mut names) = self.disk.list() else { return false };
        names.retain(|name| segment::number(name).is_some());
        names.sort_unstable();

        let step = names.len().div_ceil(CONTROL_SEGMENTS).max(1);
        for name in names.iter().rev().step_by(step) {
            let Ok(file) = self.disk.open(name) else { continue };
            let last_sector = file.len().unwrap_or(0).saturating_sub(1) / SECTOR_BYTES * SECTOR_BYTES;
            if file.can_read_from_device(0) || file.can_read_from_device(last_sector) {
                return true;
            }
        }
        false
    }
}

fn is_readable(file: &dyn DiskFile, sector: u64) -> bool {
    file.read_at(&mut [0; SECTOR_BYTES as usize], sector).is_ok()
}

fn next_bad_sector(file: &dyn DiskFile, offsets: Range<u64>) -> Option<u64> {
    let mut buffer = vec![0; SEARCH_BYTES];
    for start in offsets.clone().step_by(SEARCH_BYTES) {
        if file.read_at(&mut buffer, start).is_ok() {
            continue;
        }
        let mut sectors = (start..offsets.end.min(start + SEARCH_BYTES as u64)).step_by(SECTOR_BYTES as usize);
        if let Some(sector) = sectors.find(|sector| !is_readable(file, *sector)) {
            return Some(sector);
        }
    }
    None
}

/// Returns the offset of the first readable sector of a range whose first sector has failed, or the end of its last
/// one.
fn end_of_bad_sectors(file: &dyn DiskFile, offsets: Range<u64>) -> u64 {
    let mut end = offsets.start + SECTOR_BYTES;
    while end < offsets.end && !is_readable(file, end) {
        end += SECTOR_BYTES;
    }
    end
}

impl SegmentHandle {
    /// Reads up to `wanted` bytes, and fewer than `needed` only at the end of the file. It fails if one of the needed
    /// bytes is in a sector that cannot be read and has not been given up.
    pub(crate) fn read(&self, at: u64, needed: usize, wanted: usize) -> io::Result<Bytes> {
        let mut bytes = vec![0; wanted];
        let len = match self.file.read_at(&mut bytes, at) {
            Ok(len) => len,
            Err(_) => self.read_by_sector(&mut bytes, at, needed)?,
        };
        bytes.truncate(len);
        Ok(bytes.into())
    }

    /// Fills `into` up to the first sector that fails, and returns the number of bytes.
    fn read_by_sector(&self, into: &mut [u8], at: u64, needed: usize) -> io::Result<usize> {
        let end = self.file.len()?.min(at + into.len() as u64);
        let mut offset = at;
        while offset < end {
            let sector = offset / SECTOR_BYTES * SECTOR_BYTES;
            let piece_end = end.min(sector + SECTOR_BYTES);
            let piece = &mut into[(offset - at) as usize..(piece_end - at) as usize];
            let is_given_up = || self.files.has_given_up(self.number, offset..piece_end);

            if is_given_up() {
                piece.fill(0);
            } else if let Err(error) = self.file.read_at(piece, offset) {
                if offset - at >= needed as u64 {
                    break;
                }
                self.files.note_failure(self.number, sector);
                if !is_given_up() {
                    return Err(error);
                }
                piece.fill(0);
            }
            offset = piece_end;
        }
        Ok((offset - at) as usize)
    }
}
