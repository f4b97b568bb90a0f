//! Keeps the index of every segment: its table in memory, and its filters in a file.
//!
//! Only segments that stay on the disk get filters, so a gateway that deletes what it has delivered spends nothing on
//! them. In a WAL that retains records they are filled while the segment grows, by [`super::follower`]. A search makes
//! the tables that are missing, and reads every block of a segment without filters.
//!
//! Filters begin with the keys alone. A segment is read again for its texts only after it has been searched for one
//! (ADR 44).

use super::file::{self, Filters};
use super::table::{self, Extent, Table, TableWriter};
use super::walk::{Visitor, Walker};
use super::worker::{Stopped, Turn};
use bloom::{Detail, Selected, Wanted};
use config::Config;
use logs::chunk::FileLabels;
use metrics::spans::CallSettings;
use model::signal::Signal;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;
use store::{Outlet, Store};
use wal::{Log, SegmentInfo};

/// The directory of the files, next to those of the WALs.
const DIRECTORY: &str = "search";
/// Increase this number when a change of the code gives a record another time, key or word.
const VERSION: u32 = 8;
/// A segment that is smaller than this fraction of a block is read in less time than its filters would be.
const FILTERED_DIVISOR: u64 = 2;
/// A WAL without `retain` is indexed only where it has stayed for this long, for delivery or for the local view.
const BACKLOG_NS: u64 = 60_000_000_000;
/// A WAL keeps this many segments although they have been delivered.
const ALWAYS_KEPT: usize = 2;
/// The texts of a segment are indexed this long after a search has first asked for them. Most have ended by then.
const TEXTS_DELAY_NS: u64 = 3_000_000_000;

/// The WALs that can be searched.
#[derive(Clone, Default)]
pub struct Storage {
    pub(crate) directory: PathBuf,
    pub(crate) logs: Vec<(Signal, Log)>,
    pub(crate) outlet: Outlet,
    pub(crate) labels: Arc<FileLabels>,
    /// How the callee of a span is named.
    pub(crate) calls: CallSettings,
    /// Whether it includes the segments that another member has taken over, which that one cannot release.
    pub(crate) has_handed_over: bool,
}

impl Storage {
    pub fn of(store: &Store, config: &Config) -> Storage {
        let shards = store.logs().filter(|shard| shard.signal != Signal::Metrics);
        Storage {
            directory: store.directory().path().join(DIRECTORY),
            logs: shards.map(|shard| (shard.signal, shard.log.clone())).collect(),
            outlet: store.outlet().clone(),
            labels: store::reader::file_lines::labels(config),
            calls: config.span_settings("").calls,
            has_handed_over: false,
        }
    }

    /// Returns the WALs of a signal, in the order of their shards.
    pub(crate) fn shards(&self, signal: Signal) -> impl Iterator<Item = &Log> {
        self.logs.iter().filter(move |(of, _)| *of == signal).map(|(_, log)| log)
    }

    pub(super) fn walker(&self) -> Walker {
        Walker::new(self.outlet.clone(), self.labels.clone())
    }

    /// Hashes what the indexes depend on, other than their segments. The labels of a file source name its service.
    pub(super) fn stamp(&self) -> u64 {
        let hidden = [Signal::Logs, Signal::Traces].map(|signal| self.outlet.stamp(signal));
        let text = format!("{VERSION} {} {:?} {hidden:?}", env!("CARGO_PKG_VERSION"), self.labels);
        xxhash_rust::xxh3::xxh3_64(text.as_bytes())
    }
}

/// The index of one segment.
pub(super) struct Entry {
    pub(super) table: Table,
    filters: Option<Filters>,
    /// The stamp of the storage for which it was made.
    stamp: u64,
    /// Whether the filters could not be written. That is not retried, since it would fail on a full disk each time.
    is_unwritable: bool,
}

impl Entry {
    fn without_filters(table: Table, stamp: u64) -> Entry {
        Entry { table, filters: None, stamp, is_unwritable: false }
    }

    /// A follower that has started after the beginning of a line does not know that the line is unfinished.
    fn continues(&self, before: Option<&Entry>) -> bool {
        before.is_none_or(|before| self.table.continues(&before.table))
    }

    /// Whether both were made of the same prepared records.
    fn is_like(&self, other: &Entry) -> bool {
        self.stamp == other.stamp && self.table.unset_boot() == other.table.unset_boot()
    }

    fn detail(&self) -> Option<Detail> {
        self.filters.as_ref().map(Filters::detail)
    }
}

/// A segment with its index.
pub(super) struct Indexed {
    pub(super) log: Log,
    pub(super) segment: SegmentInfo,
    /// This is `None` if the segment cannot be opened.
    pub(super) entry: Option<Arc<Entry>>,
}

#[derive(Default)]
pub(super) struct Catalog {
    /// The entries by the name of their file.
    entries: Mutex<BTreeMap<String, Arc<Entry>>>,
    /// The first segment that a follower will index, by the name of the WAL.
    followed: Mutex<BTreeMap<String, u64>>,
    /// The time at which a search first lacked the texts of a segment, by the name of its file.
    texts_wanted_at: Mutex<BTreeMap<String, u64>>,
}

fn file_name(log: &Log, segment: &SegmentInfo) -> String {
    format!("{}-{:016x}.index", log.name(), segment.number)
}

fn is_small(log: &Log, segment: &SegmentInfo) -> bool {
    segment.offsets.end.saturating_sub(segment.offsets.start) < table::block_bytes(log) / FILTERED_DIVISOR
}

/// Returns the table of a segment of which nothing has been read. `before` is the entry of the previous segment.
fn empty_table(segment: &SegmentInfo, before: Option<&Entry>) -> Table {
    Table::begin(segment, before.and_then(|entry| entry.table.read_from))
}

impl Indexed {
    /// Walks the records of an extent, and returns the number of those that are unreadable.
    pub(super) fn read(&self, extent: &Extent, walker: &mut Walker, visitor: &mut impl Visitor) -> u64 {
        let mut unread = extent.items.end.saturating_sub(extent.items.start);
        let mut reader = match self.log.read_segment(&self.segment, extent.offsets.clone()) {
            Ok(reader) => reader,
            Err(error) => return if error.kind() == io::ErrorKind::NotFound { 0 } else { unread },
        };
        walker.seek(&self.log, extent.read_from, extent.first_seq);
        let mut has_damage = false;
        for read in &mut reader {
            let Ok((_, frame)) = read else { return unread };
            if walker.walk(&self.log, &frame, visitor) {
                unread = unread.saturating_sub(frame.items.into());
            } else {
                has_damage = true;
            }
        }
        if has_damage || reader.take_damage() { unread } else { 0 }
    }
}

impl Catalog {
    /// Returns the segments of a signal with their indexes, or `None` if tables are still missing at `deadline`.
    pub(super) fn segments(
        &self,
        storage: &Storage,
        signal: Signal,
        deadline: Instant,
        turn: &mut Turn<'_>,
    ) -> Result<Option<Vec<Indexed>>, Stopped> {
        let mut all = Vec::new();
        let mut maker = Maker::new(storage);
        for log in storage.shards(signal) {
            let mut before = None;
            for segment in log.segments() {
                let name = file_name(log, &segment);
                let known = self.get(&name, maker.stamp).filter(|entry| maker.has_right_times(&entry.table));
                let entry = match known {
                    Some(entry) if entry.table.end() >= segment.offsets.end => Some(entry),
                    // The newest segment always has more to read, so it must not be a reason to return nothing.
                    _ if segment.sealed_at.is_some() && maker.has_worked && Instant::now() > deadline => {
                        return Ok(None);
                    }
                    known => match maker.table(log, &segment, known, before.as_deref(), turn)? {
                        Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                        made => made.ok().map(|entry| self.insert(name, entry)),
                    },
                };
                before.clone_from(&entry);
                if storage.has_handed_over || !log.is_handed_over(segment.seqs.end - 1) {
                    all.push(Indexed { log: log.clone(), segment, entry });
                }
            }
        }
        Ok(Some(all))
    }

    fn get(&self, name: &str, stamp: u64) -> Option<Arc<Entry>> {
        self.entries.lock().get(name).filter(|entry| entry.stamp == stamp).cloned()
    }

    /// Keeps the entry, unless another thread has made one with more detail meanwhile.
    fn insert(&self, name: String, entry: Entry) -> Arc<Entry> {
        let mut entries = self.entries.lock();
        match entries.get(&name) {
            Some(known) if known.is_like(&entry) && known.detail() > entry.detail() && !entry.is_unwritable => {
                known.clone()
            }
            _ => entries.entry(name).insert_entry(Arc::new(entry)).get().clone(),
        }
    }

    /// Returns the sections of a segment that may have a match. Damaged filters are removed, to be made again.
    pub(super) fn select(&self, indexed: &Indexed, wanted: &Wanted) -> Option<Selected> {
        let detail = wanted.useful_detail()?;
        let entry = indexed.entry.as_ref()?;
        let name = file_name(&indexed.log, &indexed.segment);
        if detail == Detail::Texts && entry.detail() < Some(Detail::Texts) {
            self.texts_wanted_at.lock().entry(name.clone()).or_insert_with(telemetry::now_ns);
        }

        let filters = entry.filters.as_ref()?;
        let selected = filters.select(wanted);
        // If the entry has been replaced since the search began, the file is not damaged, but belongs to the new one.
        if selected.is_none() && self.get(&name, entry.stamp).is_some_and(|current| Arc::ptr_eq(&current, entry)) {
            self.entries.lock().insert(name, Arc::new(Entry::without_filters(entry.table.clone(), entry.stamp)));
            if std::fs::remove_file(&filters.path).is_ok() {
                tracing::warn!(path = %filters.path.display(), "a search index is damaged and will be rebuilt");
            }
        }
        selected
    }

    /// Makes the filters that are missing, and removes the indexes of deleted segments. `now` is in Unix nanoseconds.
    pub(super) fn update(&self, storage: &Storage, now: u64, turn: &mut Turn<'_>) -> Result<(), Stopped> {
        let logs: Vec<_> = storage.logs.iter().map(|(_, log)| (log, log.segments())).collect();
        self.remove_unused(storage);

        let mut maker = Maker::new(storage);
        for (log, segments) in &logs {
            let old = |segment: &&SegmentInfo| segment.sealed_at.is_some_and(|at| at.saturating_add(BACKLOG_NS) < now);
            let staying = if log.retains() {
                let followed = self.followed.lock().get(log.name()).copied().unwrap_or(u64::MAX);
                segments.iter().take_while(|segment| segment.sealed_at.is_some() && segment.number < followed).count()
            } else {
                segments.iter().rev().skip(ALWAYS_KEPT).rev().take_while(old).count()
            };
            let mut before: Option<Arc<Entry>> = None;
            for segment in &segments[..staying] {
                let name = file_name(log, segment);
                let detail = self.due_detail(&name, now);
                let is_final = |entry: &Entry| {
                    let has_detail = is_small(log, segment) || entry.is_unwritable || entry.detail() >= Some(detail);
                    has_detail && entry.continues(before.as_deref())
                };

                before = match self.get(&name, maker.stamp).filter(|entry| maker.has_right_times(&entry.table)) {
                    Some(entry) if entry.table.end() == segment.offsets.end && is_final(&entry) => Some(entry),
                    _ => {
                        let made = maker.filters(log, segment, before.as_deref(), detail, turn)?;
                        made.ok().map(|entry| self.insert(name, entry))
                    }
                };
            }
        }
        Ok(())
    }

    fn due_detail(&self, name: &str, now: u64) -> Detail {
        match self.texts_wanted_at.lock().get(name) {
            Some(wanted_at) if now.saturating_sub(*wanted_at) >= TEXTS_DELAY_NS => Detail::Texts,
            _ => Detail::Keys,
        }
    }

    #[cfg(test)]
    pub(super) fn want_all_texts(&self, storage: &Storage) {
        for (_, log) in &storage.logs {
            self.texts_wanted_at.lock().extend(log.segments().iter().map(|segment| (file_name(log, segment), 0)));
        }
    }

    /// Notes the number of the first segment that a follower will index, or that the WAL has no follower any more.
    pub(super) fn follow_from(&self, log: &Log, segment: Option<u64>) {
        let mut followed = self.followed.lock();
        match segment {
            Some(number) => followed.insert(log.name().to_owned(), number),
            None => followed.remove(log.name()),
        };
    }

    /// Keeps the table of the first blocks of a growing segment.
    pub(super) fn insert_unfinished(&self, stamp: u64, log: &Log, segment: &SegmentInfo, table: Table) {
        self.insert(file_name(log, segment), Entry::without_filters(table, stamp));
    }

    /// Saves the index of a sealed segment. `read_from` is that of the walker after its last frame.
    pub(super) fn insert_finished(
        &self,
        storage: &Storage,
        log: &Log,
        segment: &SegmentInfo,
        writer: TableWriter,
        read_from: Option<u64>,
    ) {
        self.insert(file_name(log, segment), Maker::new(storage).save(log, segment, writer, read_from));
    }

    /// Removes the indexes of deleted segments.
    pub(super) fn remove_unused(&self, storage: &Storage) {
        let mut names = BTreeSet::new();
        for (_, log) in &storage.logs {
            names.extend(log.segments().iter().map(|segment| file_name(log, segment)));
        }
        self.entries.lock().retain(|name, _| names.contains(name));
        self.texts_wanted_at.lock().retain(|name, _| names.contains(name));

        for file in std::fs::read_dir(&storage.directory).into_iter().flatten().flatten() {
            // A follower may be writing the file of a segment under its temporary name.
            let is_unused = |name: &str| name.contains(".index") && !names.contains(name.trim_end_matches(".new"));
            if file.file_name().to_str().is_some_and(is_unused) {
                // A file that cannot be removed is retried with the next update.
                let _ = std::fs::remove_file(file.path());
            }
        }
    }
}

/// Reads or makes the entries of segments. It is given the segments of a WAL in their order.
struct Maker<'a> {
    storage: &'a Storage,
    stamp: u64,
    /// The walker, and the name of the WAL that it has last read.
    walker: (Walker, String),
    has_worked: bool,
}

type Made = Result<io::Result<Entry>, Stopped>;

impl Maker<'_> {
    fn new(storage: &Storage) -> Maker<'_> {
        let walker = (storage.walker(), String::new());
        Maker { storage, stamp: storage.stamp(), walker, has_worked: false }
    }

    fn walker(&mut self, log: &Log) -> &mut Walker {
        if self.walker.1 != log.name() {
            self.walker = (self.storage.walker(), log.name().to_owned());
        }
        &mut self.walker.0
    }

    /// The times of a table that was made while the clock was unset hold only as long as it stays so.
    fn has_right_times(&self, table: &Table) -> bool {
        table.unset_boot().is_none_or(|boot| Some(boot) == self.storage.outlet.unset_boot())
    }

    /// Returns the path of a segment's file, and the stamp that ties the file to the segment.
    fn file(&self, log: &Log, segment: &SegmentInfo) -> (PathBuf, u64) {
        let identity = format!("{:?}", (segment.nonce, &segment.offsets, &segment.seqs));
        let stamp = xxhash_rust::xxh3::xxh3_64_with_seed(identity.as_bytes(), self.stamp);
        (self.storage.directory.join(file_name(log, segment)), stamp)
    }

    fn read(&mut self, log: &Log, segment: &SegmentInfo) -> Option<Entry> {
        self.has_worked = true;
        let (path, stamp) = self.file(log, segment);
        let (table, filters) = file::read(&path, stamp).filter(|(table, _)| self.has_right_times(table))?;
        Some(Entry { table, filters: Some(filters), stamp: self.stamp, is_unwritable: false })
    }

    /// Returns an entry that has at least a complete table.
    fn table(
        &mut self,
        log: &Log,
        segment: &SegmentInfo,
        known: Option<Arc<Entry>>,
        before: Option<&Entry>,
        turn: &mut Turn<'_>,
    ) -> Made {
        if let Some(entry) = self.read(log, segment) {
            return Ok(Ok(entry));
        }

        let begun = known.map_or_else(|| empty_table(segment, before), |known| known.table.clone());
        self.complete(log, segment, TableWriter::new(log, begun, segment, None), turn)
    }

    /// Returns the entry of a sealed segment, which has filters of at least this detail unless the segment is small.
    fn filters(
        &mut self,
        log: &Log,
        segment: &SegmentInfo,
        before: Option<&Entry>,
        detail: Detail,
        turn: &mut Turn<'_>,
    ) -> Made {
        if is_small(log, segment) {
            return self.table(log, segment, None, before, turn);
        }
        let detail = match self.read(log, segment) {
            Some(entry) if entry.detail() >= Some(detail) && entry.continues(before) => return Ok(Ok(entry)),
            saved => saved.and_then(|entry| entry.detail()).unwrap_or(detail).max(detail),
        };

        self.complete(log, segment, TableWriter::new(log, empty_table(segment, before), segment, Some(detail)), turn)
    }

    /// Reads the rest of a segment, and saves its index.
    fn complete(&mut self, log: &Log, segment: &SegmentInfo, mut writer: TableWriter, turn: &mut Turn<'_>) -> Made {
        let walker = self.walker(log);
        let read = writer.read(log, segment, walker, turn)?;

        let read_from = walker.read_from();
        Ok(read.map(|()| self.save(log, segment, writer, read_from)))
    }

    /// Finishes an index, and writes its file if it has filters that are worth their space.
    fn save(&self, log: &Log, segment: &SegmentInfo, writer: TableWriter, read_from: Option<u64>) -> Entry {
        let (table, filters) = writer.finish(segment, read_from);
        let Some(filters) = filters.filter(|_| !is_small(log, segment)) else {
            return Entry::without_filters(table, self.stamp);
        };
        let (path, stamp) = self.file(log, segment);
        // If the directory is still missing, writing the file fails and reports it.
        let _ = std::fs::DirBuilder::new().mode(0o700).create(&self.storage.directory);
        let filters = file::write(&path, stamp, &table, &filters).inspect_err(|error| {
            tracing::warn!(path = %path.display(), %error, "failed to write a search index; searches are slower");
        });

        // If there is no space for the texts, the file with the keys is still valid.
        let is_unwritable = filters.is_err();
        let earlier = || file::read(&path, stamp).filter(|(indexed, _)| indexed.end() == table.end());
        let filters = filters.ok().or_else(|| Some(earlier()?.1));
        Entry { table, is_unwritable, filters, stamp: self.stamp }
    }
}
