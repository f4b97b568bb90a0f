//! Finds and fetches the row groups that may have records of a time range or of some traces.
//!
//! Directories exclude hours, the summaries exclude row groups by their times, and one block of a Bloom filter excludes
//! a row group for a trace. An object that cannot be read is skipped and named. A store that fails ends the scan.
//!
//! Limitation: a span is found only if it begins at most [`LOOK_BACK_NS`] before the time range.

use crate::bucket::{Bucket, BucketError, Listed};
use crate::format::{Footer, Frames, GroupSummary, TAIL_BYTES, USUAL_COPY_BYTES, Unreadable, copy_bytes, decode_copy};
use crate::hour::{self, HOUR_NS, Hour, LEVELS};
use api::{ArchiveRead, SkippedObject};
use bytes::Bytes;
use config::Archive;
use futures_util::{StreamExt, TryStreamExt, stream};
use model::generations::Generations;
use model::signal::Signal;
use net::http::SetupError;
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;
use xxhash_rust::xxh3::xxh3_64_with_seed;

const LOOK_BACK_NS: u64 = HOUR_NS;
/// The number of requests that run at once.
const REQUESTS_MAX: usize = 16;
/// The memory of one generation of the summaries that are kept for the next pages of a search.
const SUMMARY_BYTES_MAX: usize = 2 << 20;
/// The row groups of this many objects can alternate without a footer being fetched again.
const FOOTERS_MAX: usize = 8;
/// The maximum number of skipped objects that are named.
const NAMED_MAX: usize = 20;

/// One archive, for any number of scans.
pub struct Reader {
    bucket: Bucket,
    /// An object never changes, so its name and its size identify its summaries.
    summaries: Mutex<Generations<Arc<[GroupSummary]>>>,
}

#[derive(Clone, Debug)]
pub struct Query {
    pub signal: Signal,
    /// The Unix nanoseconds that a record must overlap.
    pub times: RangeInclusive<u64>,
    /// The Unix nanoseconds in which it must begin.
    pub starts: RangeInclusive<u64>,
    /// If it is set, the column `TraceId` must have one of these.
    pub trace_ids: Option<Vec<[u8; 16]>>,
    pub is_newest_first: bool,
}

/// A row group that may have matches.
#[derive(Clone, Debug)]
pub struct RowGroup {
    object: Arc<Listed>,
    pub(crate) index: usize,
    summary: GroupSummary,
}

impl RowGroup {
    /// Returns the times in which its records begin, in Unix nanoseconds.
    pub fn starts(&self) -> RangeInclusive<u64> {
        self.summary.starts.clone()
    }

    pub fn records(&self) -> u64 {
        self.summary.records
    }

    pub(crate) fn object(&self) -> &str {
        &self.object.name
    }
}

/// Why something was not read.
enum Failure {
    Object(Unreadable),
    Store(BucketError),
}

impl From<Unreadable> for Failure {
    fn from(why: Unreadable) -> Failure {
        Failure::Object(why)
    }
}

impl From<BucketError> for Failure {
    fn from(error: BucketError) -> Failure {
        match error {
            _ if error.is_offline() => Failure::Object(Unreadable::Offline),
            _ if error.is_forbidden() => Failure::Object(Unreadable::Forbidden),
            _ if error.is_not_found() => Failure::Object(Unreadable::Deleted),
            _ => Failure::Store(error),
        }
    }
}

impl Reader {
    /// Sends no request.
    pub fn open(id: &str, settings: &Archive) -> Result<Reader, SetupError> {
        Ok(Reader::of(Bucket::open(id, settings)?))
    }

    /// Returns a reader of the objects of a simulation.
    pub fn of_objects(settings: &Archive, objects: Arc<dyn object_store::ObjectStore>) -> Reader {
        Reader::of(Bucket::of_objects(settings, objects))
    }

    fn of(bucket: Bucket) -> Reader {
        Reader { bucket, summaries: Mutex::new(Generations::new(SUMMARY_BYTES_MAX)) }
    }

    pub fn scan(&self, query: Query) -> Scan<'_> {
        Scan {
            fetcher: Fetcher { reader: self, query, read: Mutex::default() },
            directories: vec![Vec::new()],
            listed: VecDeque::new(),
            ready: VecDeque::new(),
            footers: VecDeque::new(),
        }
    }
}

/// Visits the hours of one query in its order, except that [`Hour::Mixed`] always comes first.
pub struct Scan<'a> {
    fetcher: Fetcher<'a>,
    /// The numbers of the directories that are still to be listed. The last is the next.
    directories: Vec<Vec<u16>>,
    listed: VecDeque<(Hour, Vec<Listed>)>,
    ready: VecDeque<(Hour, Vec<RowGroup>)>,
    footers: VecDeque<(Arc<Listed>, Footer)>,
}

impl Scan<'_> {
    /// Returns what has been read and skipped so far.
    pub fn read(&self) -> ArchiveRead {
        self.fetcher.read.lock().clone()
    }

    pub fn bytes_read(&self) -> u64 {
        self.fetcher.read.lock().bytes
    }

    /// Returns the next hour that has objects, with the row groups that may match, in the order of their first times.
    pub async fn next_hour(&mut self) -> Result<Option<(Hour, Vec<RowGroup>)>, BucketError> {
        while self.ready.is_empty() && self.listed.is_empty() {
            let Some(numbers) = self.directories.pop() else { return Ok(None) };
            if numbers.len() + 1 < LEVELS.len() {
                self.list_directories(&numbers).await?;
            } else {
                self.list_day(&numbers).await?;
            }
        }
        if self.ready.is_empty() {
            self.examine_hours().await?;
        }
        Ok(self.ready.pop_front())
    }

    async fn list_directories(&mut self, numbers: &[u16]) -> Result<(), BucketError> {
        let Fetcher { reader, query, .. } = &self.fetcher;
        let (directories, objects) = reader.bucket.children(&hour::directory(query.signal, numbers)).await?;
        for object in objects {
            self.fetcher.skip(&object.name, &Unreadable::Foreign);
        }

        let mut found = Vec::new();
        for name in directories {
            match numbers_in(&name, query.signal).filter(|found| found.len() == numbers.len() + 1) {
                Some(numbers) if query.includes(&numbers) => found.push(numbers),
                Some(_) => {}
                None => self.fetcher.skip(&name, &Unreadable::Foreign),
            }
        }
        found.sort_by(|first, second| query.compare(second, first));
        self.directories.extend(found);
        Ok(())
    }

    async fn list_day(&mut self, numbers: &[u16]) -> Result<(), BucketError> {
        let Fetcher { reader, query, .. } = &self.fetcher;
        let mut hours = BTreeMap::<Hour, Vec<Listed>>::new();
        for object in reader.bucket.descendants(&hour::directory(query.signal, numbers)).await? {
            let directory = object.name.strip_suffix(".parquet").and_then(|name| name.rsplit_once('/'));
            let directory =
                directory.filter(|(_, stem)| stem.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c)));
            let numbers = directory.and_then(|(directory, _)| numbers_in(directory, query.signal));
            match numbers.and_then(|numbers| Hour::of_numbers(numbers.try_into().ok()?)) {
                Some(hour) if query.includes(&hour.numbers()) => hours.entry(hour).or_default().push(object),
                Some(_) => {}
                None => self.fetcher.skip(&object.name, &Unreadable::Foreign),
            }
        }

        let mut hours = Vec::from_iter(hours);
        hours.sort_by(|(first, _), (second, _)| query.compare(&first.numbers(), &second.numbers()));
        self.listed.extend(hours);
        Ok(())
    }

    /// Finds the row groups of as many of the next hours as keep the requests busy.
    async fn examine_hours(&mut self) -> Result<(), BucketError> {
        let mut objects = Vec::new();
        while objects.len() < REQUESTS_MAX
            && let Some((hour, listed)) = self.listed.pop_front()
        {
            objects.extend(listed.into_iter().map(|object| (self.ready.len(), Arc::new(object))));
            self.ready.push_back((hour, Vec::new()));
        }

        let fetcher = &self.fetcher;
        let of_objects = stream::iter(objects).map(async |(hour, object)| {
            Ok::<_, BucketError>(
                stream::iter(fetcher.groups_in_time(object).await?).map(move |group| Ok((hour, group))),
            )
        });
        let in_time: Vec<_> =
            of_objects.buffered(REQUESTS_MAX).try_flatten().map_err(|it: BucketError| it).try_collect().await?;
        let tested =
            stream::iter(in_time).map(async |(hour, group)| (fetcher.may_have_trace(&group).await, hour, group));
        let mut tested = tested.buffered(REQUESTS_MAX);
        while let Some((may_match, hour, group)) = tested.next().await {
            if may_match? {
                self.ready[hour].1.push(group);
            }
        }

        for (_, groups) in &mut self.ready {
            groups.sort_by_cached_key(|group| (fetcher.query.rank_of(group), group.object.name.clone(), group.index));
        }
        Ok(())
    }

    /// Fetches a row group. Returns `None` if it is skipped.
    pub async fn frames(&mut self, group: &RowGroup) -> Result<Option<Frames>, BucketError> {
        let frames = self.fetch_frames(group).await;
        self.fetcher.unless_skipped(&group.object, frames)
    }

    /// Names a row group whose frames have ended with an error.
    pub fn skip(&self, group: &RowGroup, why: &Unreadable) {
        self.fetcher.skip(&group.object.name, why);
    }

    async fn fetch_frames(&mut self, group: &RowGroup) -> Result<Frames, Failure> {
        let RowGroup { object, index, summary } = group;
        let known = self.footers.iter().position(|(known, _)| known == object).and_then(|at| self.footers.remove(at));
        let entry = match known {
            Some(entry) => entry,
            None => (object.clone(), self.fetcher.footer(object).await?),
        };
        if entry.1.groups.get(*index) != Some(summary) {
            return Err(Unreadable::Damaged.into());
        }
        self.footers.truncate(FOOTERS_MAX - 1);
        self.footers.push_front(entry);

        let bytes = self.fetcher.fetch(object, summary.bytes.clone()).await?;
        Ok(Frames::new(self.fetcher.query.signal, &self.footers[0].1, *index, bytes)?)
    }
}

/// Whether a name ends with the random number that a writer gives its objects.
fn has_own_name(name: &str) -> bool {
    let parts = name.strip_suffix(".parquet").and_then(|stem| stem.rsplit_once('-'));
    parts.is_some_and(|(_, number)| number.len() == 16 && u64::from_str_radix(number, 16).is_ok())
}

/// Returns the numbers in the name of a directory, if it is one of the signal's.
fn numbers_in(directory: &str, signal: Signal) -> Option<Vec<u16>> {
    let names = directory.strip_prefix(signal.name())?.strip_prefix('/')?.split('/');
    let numbers: Vec<u16> =
        names.enumerate().map(|(level, name)| hour::number_in(name, level)).collect::<Option<_>>()?;
    (hour::directory(signal, &numbers) == directory).then_some(numbers)
}

impl Query {
    /// Whether the directory with these numbers may have a match.
    fn includes(&self, numbers: &[u16]) -> bool {
        let look_back = if self.signal == Signal::Traces { LOOK_BACK_NS } else { 0 };
        let first = Hour::of(self.times.start().saturating_sub(look_back).max(*self.starts.start())).numbers();
        let last = Hour::of(*self.times.end().min(self.starts.end())).numbers();
        numbers[0] == 0 || (&first[..numbers.len()]..=&last[..numbers.len()]).contains(&numbers)
    }

    /// Orders two directories of one level.
    fn compare(&self, first: &[u16], second: &[u16]) -> std::cmp::Ordering {
        let by_time = if self.is_newest_first { second.cmp(first) } else { first.cmp(second) };
        (first[0] != 0).cmp(&(second[0] != 0)).then(by_time)
    }

    fn may_match(&self, GroupSummary { starts, longest_ns, .. }: &GroupSummary) -> bool {
        starts.start() <= self.times.end().min(self.starts.end())
            && starts.end() >= self.starts.start()
            && starts.end().saturating_add(*longest_ns) >= *self.times.start()
    }

    fn rank_of(&self, group: &RowGroup) -> u64 {
        if self.is_newest_first { !*group.summary.starts.end() } else { *group.summary.starts.start() }
    }
}

/// What the concurrent requests of a scan share.
struct Fetcher<'a> {
    reader: &'a Reader,
    query: Query,
    read: Mutex<ArchiveRead>,
}

impl Fetcher<'_> {
    fn skip(&self, name: &str, why: &Unreadable) {
        let why = if *why == Unreadable::Damaged && !has_own_name(name) { &Unreadable::Foreign } else { why };
        let read = &mut *self.read.lock();
        read.has_gaps |= *why != Unreadable::Foreign;
        if read.skipped.iter().any(|known| known.name == name) {
            return;
        }
        if read.skipped.len() < NAMED_MAX {
            read.skipped.push(SkippedObject { name: name.to_owned(), why: why.to_string() });
        } else {
            read.more_skipped += 1;
        }
    }

    fn unless_skipped<T>(&self, object: &Listed, result: Result<T, Failure>) -> Result<Option<T>, BucketError> {
        match result {
            Ok(found) => return Ok(Some(found)),
            Err(Failure::Store(error)) => return Err(error),
            Err(Failure::Object(why)) => self.skip(&object.name, &why),
        }
        Ok(None)
    }

    async fn fetch(&self, object: &Listed, range: Range<u64>) -> Result<Bytes, Failure> {
        let bytes = self.reader.bucket.read(&object.name, range).await?;
        self.read.lock().bytes += bytes.len() as u64;
        Ok(bytes)
    }

    async fn locate_footer(&self, object: &Listed) -> Result<Range<u64>, Failure> {
        let tail = object.bytes.checked_sub(TAIL_BYTES).ok_or(Unreadable::Damaged)?..object.bytes;
        Ok(Footer::locate(object.bytes, &self.fetch(object, tail).await?)?)
    }

    /// Reads them from their short copy if the object has one, and otherwise from its footer.
    async fn summaries(&self, object: &Listed) -> Result<Arc<[GroupSummary]>, Failure> {
        let footer = self.locate_footer(object).await?;
        if let Some(start) = footer.start.checked_sub(USUAL_COPY_BYTES) {
            let mut bytes = self.fetch(object, start..footer.start).await?;
            if let Some(size) = copy_bytes(&bytes).filter(|size| *size > USUAL_COPY_BYTES) {
                bytes = self.fetch(object, footer.start.saturating_sub(size)..footer.start).await?;
            }
            if let Some(summaries) = decode_copy(object.bytes, &bytes) {
                return Ok(summaries);
            }
        }
        Ok(self.footer_at(object, footer).await?.groups)
    }

    async fn footer(&self, object: &Listed) -> Result<Footer, Failure> {
        self.footer_at(object, self.locate_footer(object).await?).await
    }

    async fn footer_at(&self, object: &Listed, range: Range<u64>) -> Result<Footer, Failure> {
        let bytes = self.fetch(object, range).await?;
        // The library trusts some of the numbers in a footer.
        let decode = std::panic::AssertUnwindSafe(|| Footer::decode(self.query.signal, object.bytes, &bytes));
        Ok(std::panic::catch_unwind(decode).unwrap_or(Err(Unreadable::Damaged))?)
    }

    async fn groups_in_time(&self, object: Arc<Listed>) -> Result<Vec<RowGroup>, BucketError> {
        let key = xxh3_64_with_seed(object.name.as_bytes(), object.bytes);
        let known = self.reader.summaries.lock().get(key);
        let summaries = match known {
            Some(known) => known,
            None => {
                let groups = self.unless_skipped(&object, self.summaries(&object).await)?;
                let Some(groups) = groups else { return Ok(Vec::new()) };
                self.reader.summaries.lock().insert(key, groups.clone(), size_of_val(&*groups) + size_of::<Listed>());
                groups
            }
        };

        let in_time = summaries.iter().enumerate().filter(|(_, summary)| self.query.may_match(summary));
        Ok(in_time
            .map(|(index, summary)| RowGroup { object: object.clone(), index, summary: summary.clone() })
            .collect())
    }

    async fn may_have_trace(&self, RowGroup { object, summary, .. }: &RowGroup) -> Result<bool, BucketError> {
        let Some(ids) = &self.query.trace_ids else { return Ok(true) };
        let Some(range) = summary.traces.bytes_for(ids) else { return Ok(false) };
        let bytes = self.unless_skipped(object, self.fetch(object, range.clone()).await)?;
        Ok(bytes.is_some_and(|bytes| summary.traces.may_have_any(ids, range.start, &bytes)))
    }
}
