//! Read-only inspection of a WAL.
//!
//! [`Inspection`] opens a storage directory that no process has locked, and [`LogView::live`] inspects a WAL that this
//! process has open. Neither increments the epoch, copies the tail or removes a temporary file. The recovery code
//! computes the state on a read-only disk. [`Walk`] then reads and checks every record, one segment at a time, so that
//! memory does not grow with the backlog.
//!
//! Limitation: the lock is tested but not held, so a process that starts meanwhile may change the directory.
//! [`Inspection::still_free`] detects that.

mod verify;
mod walk;

pub use verify::{RANGES_MAX, SegmentCheck, Verified};
pub use walk::{Entry, Found, LocatedRecord, Unreadable, Walk};

use crate::bad_sectors::SegmentFiles;
use crate::directory::{self, Directory};
use crate::disk::{Disk, DiskFile, RealDisk, RealFile};
use crate::group::FramePosition;
use crate::index::Index;
use crate::log::Log;
use crate::origin::{Epoch, NodeId, read_epoch};
use crate::recover::{self, RecoveredLog, SegmentFile, StateFound};
use crate::segment::{self, Compatibility};
use crate::state::{Cursor, DestinationId, OnRemove, RegisteredDestination};
use crate::stats::Waiting;
use crate::wire::Take;
use nix::errno::Errno;
use nix::fcntl::{Flock, FlockArg};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

/// The reason why a storage directory cannot be inspected. The directory is unchanged.
#[derive(Debug, thiserror::Error)]
pub enum InspectError {
    /// A process holds the lock.
    #[error("storage directory {} is in use by process {}; query that process, or stop it first", path.display(),
        holder_pid.map_or("(unknown)".to_string(), |p| p.to_string()))]
    InUse {
        path: PathBuf,
        /// The PID in the lock file.
        holder_pid: Option<u32>,
    },
    #[error("storage directory {} does not exist; check storage.path or --storage", path.display())]
    Missing { path: PathBuf },
    /// The directory or a file in it cannot be read.
    #[error("cannot read {}: {source}; {}", path.display(), remedy(source))]
    Unreadable { path: PathBuf, source: io::Error },
}

fn remedy(error: &io::Error) -> &'static str {
    if crate::may_be_temporary(error) {
        "check the disk, and try again"
    } else {
        "run this with sudo, or as the user that runs the gateway"
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockHolder {
    /// The lock is free.
    NoObserver,
    /// A process holds the lock. The PID is the one in the lock file.
    Process(Option<u32>),
}

/// Takes the lock and releases it immediately. A process that starts in that instant may find that the directory is in
/// use.
pub fn holder(path: &Path) -> Result<LockHolder, InspectError> {
    let name = path.join("lock");
    let file = match File::open(&name) {
        Ok(file) => file,
        Err(e) if e.kind() == io::ErrorKind::NotFound && path.is_dir() => return Ok(LockHolder::NoObserver),
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Err(InspectError::Missing { path: path.into() }),
        Err(source) => return Err(InspectError::Unreadable { path: name, source }),
    };
    match Flock::lock(file, FlockArg::LockSharedNonblock) {
        Ok(_) => Ok(LockHolder::NoObserver),
        Err((file, Errno::EWOULDBLOCK)) => {
            let mut text = String::new();
            let _ = file.take(32).read_to_string(&mut text);
            Ok(LockHolder::Process(text.trim().parse().ok()))
        }
        Err((_, e)) => Err(InspectError::Unreadable { path: name, source: e.into() }),
    }
}

/// A storage directory that no other process has locked.
#[derive(Clone, Debug)]
pub struct Inspection {
    pub path: PathBuf,
    /// The node ID, or `None` if its file is missing or damaged. Damage is reported in `problems`.
    pub node: Option<NodeId>,
    /// The epoch of the last start.
    pub epoch: Option<Epoch>,
    /// One message for each problem with a file outside the WALs.
    pub problems: Vec<String>,
    /// The names of the WALs, with the signals first and the quarantine last.
    pub logs: Vec<String>,
}

impl Inspection {
    /// Lists the directory. Fails if it is locked, missing or unreadable.
    pub fn open(path: &Path) -> Result<Inspection, InspectError> {
        match holder(path)? {
            LockHolder::NoObserver => Inspection::list_directory(path),
            LockHolder::Process(holder_pid) => Err(InspectError::InUse { path: path.into(), holder_pid }),
        }
    }

    /// Lists a directory that this process has locked, to inspect WALs that it has not opened. Use [`LogView::live`]
    /// for open ones.
    pub fn of_open_directory(directory: &Directory) -> Result<Inspection, InspectError> {
        Inspection::list_directory(directory.path())
    }

    fn list_directory(path: &Path) -> Result<Inspection, InspectError> {
        let mut inspection =
            Inspection { path: path.into(), node: None, epoch: None, problems: Vec::new(), logs: Vec::new() };
        inspection.node = inspection.load_or_report("identity", directory::IDENTITY_MAGIC).map(NodeId);
        let epoch = inspection.load_or_report("epoch", directory::EPOCH_MAGIC);
        inspection.epoch = epoch.and_then(|bytes| read_epoch(&mut Take(&bytes)));
        inspection.logs = logs_in(path).map_err(|source| InspectError::Unreadable { path: path.into(), source })?;
        Ok(inspection)
    }

    /// Reads one of the directory's own files, and adds an error to `problems`.
    fn load_or_report(&mut self, name: &'static str, magic: [u8; 4]) -> Option<[u8; 16]> {
        match directory::load(&self.path, name, magic) {
            Ok(bytes) => bytes,
            Err(error) => {
                self.problems.push(error.to_string());
                None
            }
        }
    }

    /// Checks that no process has locked the directory since it was listed.
    pub fn still_free(&self) -> Result<(), InspectError> {
        match holder(&self.path)? {
            LockHolder::NoObserver => Ok(()),
            LockHolder::Process(holder_pid) => Err(InspectError::InUse { path: self.path.clone(), holder_pid }),
        }
    }

    /// Opens one of [`Inspection::logs`]. This reads the segment headers and the last segment; [`LogView::walk`] reads
    /// the rest.
    pub fn log(&self, name: &str) -> Result<LogView, InspectError> {
        let path = self.path.join(name);
        let disk = Arc::new(ReadOnlyDisk { path: path.clone() });
        LogView::of_directory(name, disk).map_err(|source| InspectError::Unreadable { path, source })
    }
}

/// Returns the subdirectories that contain segments.
fn logs_in(path: &Path) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in std::fs::read_dir(path)? {
        let entry = entry?;
        let Ok(name) = entry.file_name().into_string() else { continue };
        if !entry.file_type()?.is_dir() {
            continue;
        }
        let has_segments =
            ReadOnlyDisk { path: entry.path() }.list()?.iter().any(|file| segment::number(file).is_some());
        if has_segments {
            names.push(name);
        }
    }
    names.sort_by(|a, b| sort_key(a).cmp(&sort_key(b)).then(a.cmp(b)));
    Ok(names)
}

/// Orders the signals first and the quarantine last, and the shards of each by their number.
fn sort_key(name: &str) -> (usize, usize) {
    const SIGNALS: [&str; 4] = ["logs", "traces", "metrics", "profiles"];
    let (log, shard) = crate::split_shard_name(name);
    let other = if name == crate::space::QUARANTINE { SIGNALS.len() + 1 } else { SIGNALS.len() };
    (SIGNALS.iter().position(|signal| *signal == log).unwrap_or(other), shard)
}

/// A directory that opens its files read-only and rejects every change.
struct ReadOnlyDisk {
    path: PathBuf,
}

fn read_only_error() -> io::Error {
    io::Error::new(io::ErrorKind::ReadOnlyFilesystem, "the WAL is opened read-only for inspection")
}

impl Disk for ReadOnlyDisk {
    fn list(&self) -> io::Result<Vec<String>> {
        RealDisk { path: self.path.clone() }.list()
    }
    fn create(&self, _: &str) -> io::Result<Arc<dyn DiskFile>> {
        Err(read_only_error())
    }
    fn open(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        Ok(Arc::new(RealFile::new(File::open(self.path.join(name))?)))
    }
    fn rename(&self, _: &str, _: &str) -> io::Result<()> {
        Err(read_only_error())
    }
    fn remove(&self, _: &str) -> io::Result<()> {
        Err(read_only_error())
    }
    fn sync_dir(&self) -> io::Result<()> {
        Err(read_only_error())
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HeaderCondition {
    /// The header is intact.
    Whole,
    /// The header is unreadable, but a sync marker makes the rest of the segment readable.
    Lost,
    /// Neither the header nor a sync marker is readable, so nothing in the segment can be read.
    Unknown,
    /// A later version wrote the segment, and its header forbids reading it.
    Later,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentInfo {
    /// The file name within the WAL's directory.
    pub file: String,
    /// The size of the file.
    pub bytes: u64,
    /// The offset at which readers stop. Bytes beyond it were left by a failed write and are never read.
    pub end: u64,
    /// The offset below which everything was synced, according to this file or its successors.
    pub synced: u64,
    /// The condition of the segment header.
    pub cover: HeaderCondition,
    /// The epoch that created it.
    pub epoch: Option<Epoch>,
    /// The node that wrote it.
    pub node: Option<NodeId>,
    /// The first frame has at least this number.
    pub first_seq: u64,
    /// The creation time, in Unix nanoseconds.
    pub first_time: u64,
    /// The number of records ever appended before this segment.
    pub items_before: u64,
}

/// A registered destination, as stored on disk.
#[derive(Clone, Debug, PartialEq)]
pub struct DestinationView {
    pub id: DestinationId,
    /// The time of the first registration, in Unix nanoseconds.
    pub registered_at: u64,
    pub on_remove: OnRemove,
    pub cursor: Cursor,
    pub waiting: Waiting,
}

/// A read-only view of one WAL.
pub struct LogView {
    pub name: String,
    pub state: StateFound,
    /// The number that the next frame would get.
    pub next_seq: u64,
    /// The number of records ever appended.
    pub items: u64,
    /// The payload bytes of all frames ever appended.
    pub payload_bytes: u64,
    /// Deleted files that reappeared after a power cut. They are never read, and the next start removes them.
    pub stale_segments: Vec<String>,
    /// The reason why the WAL accepts no frames, now or at the next start.
    pub frozen: Option<String>,
    files: Arc<SegmentFiles>,
    segments: Vec<SegmentRange>,
    registered: Vec<RegisteredDestination>,
    /// The WAL, if this process has it open. Its cursors may move and its segments may be deleted during an inspection.
    live: Option<Log>,
    /// Shortens a walk that begins inside a segment; an offset is used only if the record is found there.
    index: Option<Arc<Index>>,
    read: AtomicU64,
}

/// The part of a segment that a walk reads.
struct SegmentRange {
    n: u64,
    nonce: Option<u64>,
    data_at: u64,
    /// The exclusive upper bound of the segment's sequence numbers.
    upper: u64,
    /// The known frame positions in the segment.
    points: Vec<FramePosition>,
    info: SegmentInfo,
}

impl LogView {
    fn of_directory(name: &str, disk: Arc<dyn Disk>) -> io::Result<LogView> {
        // The temporary file that recovery would remove stays, because this disk is read-only.
        let files = SegmentFiles::for_inspection(disk);
        let recovered = recover::run(&files)?;
        // A header states where earlier segments end. Opening a file adds that to `ends`, so all are opened first.
        let mut ends = BTreeMap::new();
        let mut segments = Vec::new();
        let mut segment_files = Vec::new();
        for s in &recovered.segments {
            segment_files.push(recover::open_segment_file(&files, s.n, &mut ends)?);
        }
        for (segment_file, s) in segment_files.iter().zip(&recovered.segments) {
            // If a later segment states where this one ends, everything up to there was synced.
            let stated = ends.get(&segment_file.n).copied();
            let end = stated.unwrap_or(segment_file.bytes);
            let synced = if stated.is_some() { end } else { s.end.min(end) };
            segments.push(SegmentRange::new(segment_file, s, end, synced));
        }

        let RecoveredLog { state, report, stale_numbers, frozen, .. } = recovered;
        Ok(LogView {
            name: name.into(),
            state: report.state,
            next_seq: state.next_seq,
            items: state.items,
            payload_bytes: state.bytes,
            stale_segments: stale_numbers.into_iter().map(segment::name).collect(),
            frozen,
            files,
            segments,
            registered: state.destinations.into_values().collect(),
            live: None,
            index: None,
            read: AtomicU64::default(),
        })
    }

    /// Returns a view of the synced part of a WAL that this process has open. Segments that are deleted meanwhile are
    /// skipped.
    pub fn live(log: &Log) -> io::Result<LogView> {
        let inner = &*log.0;
        let registered = inner.registry.lock().by_uid.values().cloned().collect();
        let (segment_table, totals, closed) = {
            let visible = inner.visible.lock();
            (visible.segments.clone(), visible.totals, visible.closed.clone())
        };
        let mut segments = Vec::new();
        let mut ends = BTreeMap::new();
        for s in &segment_table {
            match recover::open_segment_file(&inner.files, s.n, &mut ends) {
                Ok(segment_file) => segments.push(SegmentRange::new(&segment_file, s, s.end, s.end)),
                Err(e) if e.kind() == io::ErrorKind::NotFound => {}
                Err(e) => return Err(e),
            }
        }
        Ok(LogView {
            name: inner.name.clone(),
            state: StateFound::Whole,
            next_seq: totals.next_seq,
            items: totals.items,
            payload_bytes: totals.bytes,
            stale_segments: Vec::new(),
            frozen: closed,
            files: inner.files.clone(),
            segments,
            registered,
            live: Some(log.clone()),
            index: inner.index.lock().clone(),
            read: AtomicU64::default(),
        })
    }

    /// The segment files, oldest first.
    pub fn segments(&self) -> impl Iterator<Item = &SegmentInfo> {
        self.segments.iter().map(|s| &s.info)
    }

    /// Returns all registered destinations. Reads one frame for each to find the age of its backlog.
    pub fn destinations(&self) -> Vec<DestinationView> {
        let view = |r: &RegisteredDestination| DestinationView {
            id: r.id(),
            registered_at: r.registered_at,
            on_remove: r.on_remove,
            cursor: r.cursor,
            waiting: self.waiting(&r.cursor),
        };
        self.registered.iter().map(view).collect()
    }

    fn waiting(&self, cursor: &Cursor) -> Waiting {
        if cursor.seq >= self.next_seq {
            return Waiting::default();
        }
        let items = self.items.saturating_sub(cursor.items);
        let bytes = self.payload_bytes.saturating_sub(cursor.bytes);
        if items == 0 && bytes == 0 {
            return Waiting::default();
        }

        let oldest_appended_at = self.walk(cursor.seq).find_map(|found| match found {
            Found::Record(LocatedRecord { entry: Entry::Frame(frame), .. }) => Some(frame.appended_at),
            _ => None,
        });
        Waiting { items, bytes, oldest_appended_at }
    }

    /// Returns a destination's cursor without reading the disk, or `None` if it is not registered.
    pub fn cursor(&self, id: &DestinationId) -> Option<Cursor> {
        self.registered.iter().find(|r| r.id() == *id).map(|r| r.cursor)
    }

    /// The size of all records that walks have read so far, including skipped ones.
    pub fn bytes_read(&self) -> u64 {
        self.read.load(Relaxed)
    }

    /// Iterates over the records, starting at the last known position before frame `from`, or else at the beginning of
    /// its segment. Frames below `from` are skipped. If `from` is 0, every record is read.
    pub fn walk(&self, from: u64) -> Walk<'_> {
        Walk::new(self, from)
    }
}

impl SegmentRange {
    fn new(segment_file: &SegmentFile, s: &segment::Segment, end: u64, synced: u64) -> SegmentRange {
        let cover = match (&segment_file.header, segment_file.nonce) {
            (Some(h), _) if h.understood() == Compatibility::Not => HeaderCondition::Later,
            (Some(_), _) => HeaderCondition::Whole,
            (None, Some(_)) => HeaderCondition::Lost,
            (None, None) => HeaderCondition::Unknown,
        };
        let info = SegmentInfo {
            file: segment::name(segment_file.n),
            bytes: segment_file.bytes,
            end,
            synced,
            cover,
            epoch: segment_file.header.as_ref().map(|h| h.epoch),
            node: segment_file.header.as_ref().map(|h| h.node),
            first_seq: s.first_seq,
            first_time: s.first_time,
            items_before: s.items_before,
        };
        SegmentRange {
            n: segment_file.n,
            nonce: segment_file.nonce,
            data_at: segment_file.data_at,
            upper: s.upper,
            points: s.points.clone(),
            info,
        }
    }
}

impl Default for SegmentInfo {
    fn default() -> SegmentInfo {
        SegmentInfo {
            file: String::new(),
            bytes: 0,
            end: 0,
            synced: 0,
            cover: HeaderCondition::Unknown,
            epoch: None,
            node: None,
            first_seq: 0,
            first_time: 0,
            items_before: 0,
        }
    }
}
