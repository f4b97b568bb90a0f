//! A disposable index in sled. It holds an offset for every MiB of each segment (ADR 13).
//!
//! Invariant: an offset is used only if the record there has the expected sequence number. Any error, panic or mismatch
//! discards the index, which is rebuilt from the segments. Without it a reader scans up to one segment.

use crate::group::FramePosition;
use crate::segment::Segment;
use crate::wire::{Put, Take};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::*;

const CACHE_BYTES: u64 = 4 << 20;
/// After this many rebuilds in one process the index stays disabled.
const REBUILDS_MAX: u64 = 8;

/// The kind of key whose numbers are a segment, its nonce and a sequence number. The value is that frame's position.
const POSITION: u8 = b'p';
/// The kind of key whose numbers are a segment and its nonce. It exists once the whole segment is indexed.
const WALKED: u8 = b's';

/// The index of all WALs in a storage directory.
pub struct Index {
    path: PathBuf,
    db: Mutex<Option<sled::Db>>,
    rebuilds: AtomicU64,
    /// The offset up to which positions are indexed, by WAL and segment.
    indexed_up_to: Mutex<BTreeMap<(String, u64), u64>>,
}

impl Index {
    /// Opens the index, or creates a new one if it is missing or unusable. If that fails too, the index is disabled.
    pub fn open(path: &Path) -> Arc<Index> {
        let index = Index {
            path: path.into(),
            db: Mutex::new(None),
            rebuilds: AtomicU64::new(0),
            indexed_up_to: Mutex::default(),
        };
        let opened = open_db(path).or_else(|| {
            remove_files(path);
            open_db(path)
        });
        *index.db.lock() = opened;
        Arc::new(index)
    }

    /// Deletes the index and starts an empty one.
    pub fn discard(&self, why: &str) {
        let mut db = self.db.lock();
        let n = self.rebuilds.fetch_add(1, AcqRel);
        tracing::warn!(
            path = %self.path.display(), why, "discarding the WAL index and rebuilding it from the segments"
        );
        // sled's threads may still hold its files, and its destructor may panic too.
        let old = db.take();
        let _ = catch_unwind(AssertUnwindSafe(|| drop(old)));
        remove_files(&self.path);
        self.indexed_up_to.lock().clear();
        *db = if n < REBUILDS_MAX { open_db(&self.path) } else { None };
    }

    /// Returns a position at or before `seq` in a segment. The caller must verify it.
    pub(crate) fn position_before(&self, log: &str, segment: u64, nonce: u64, seq: u64) -> Option<FramePosition> {
        let first = key(POSITION, log, &[segment, nonce, 0]);
        let last = key(POSITION, log, &[segment, nonce, seq]);
        let (k, v) = self.with(|db| db.range(first..=last).next_back().transpose())??;
        let mut t = Take(verified_value(&k, &v)?);
        Some(FramePosition {
            seq: last_number(&k)?,
            offset: t.u64()?,
            items_before: t.u64()?,
            bytes_before: t.u64()?,
            appended_at: t.u64()?,
        })
    }

    /// Whether [`Index::update`] has read this segment to its end.
    pub(crate) fn is_walked(&self, log: &str, segment: u64, nonce: u64) -> bool {
        let k = key(WALKED, log, &[segment, nonce]);
        self.with(|db| db.get(&k)).flatten().is_some_and(|v| verified_value(&k, &v).is_some())
    }

    /// Records that all positions of this segment are indexed.
    pub(crate) fn set_walked(&self, log: &str, segment: u64, nonce: u64) {
        let k = key(WALKED, log, &[segment, nonce]);
        self.with(|db| db.insert(&k, with_checksum(&k, &[])));
    }

    /// Stores those of a segment's frame positions that are not indexed yet.
    pub(crate) fn write_points(&self, log: &str, s: &Segment, nonce: u64, points: &[FramePosition]) {
        let indexed_end = self.indexed_up_to.lock().get(&(log.to_string(), s.n)).copied().unwrap_or(0);
        let mut batch = sled::Batch::default();
        let mut last = None;
        for p in points.iter().filter(|p| p.offset >= indexed_end) {
            let k = key(POSITION, log, &[s.n, nonce, p.seq]);
            let mut v = Vec::new();
            for n in [p.offset, p.items_before, p.bytes_before, p.appended_at] {
                v.u64(n);
            }
            batch.insert(k.clone(), with_checksum(&k, &v));
            last = Some(p.offset + 1);
        }
        if let Some(upto) = last
            && self.with(|db| db.apply_batch(batch)).is_some()
        {
            self.indexed_up_to.lock().insert((log.to_string(), s.n), upto);
        }
    }

    /// Removes the keys of the segments before number `oldest`.
    pub(crate) fn forget_deleted(&self, log: &str, oldest: u64) {
        self.indexed_up_to.lock().retain(|(name, segment), _| name != log || *segment >= oldest);
        for kind in [WALKED, POSITION] {
            let first = key(kind, log, &[0]);
            let last = key(kind, log, &[oldest]);
            self.with(|db| {
                for k in db.range(first..last).keys() {
                    db.remove(k?)?;
                }
                Ok(())
            });
        }
    }

    /// Every call to sled goes through here. A panic or an error discards the index and does not reach the caller.
    fn with<T>(&self, f: impl FnOnce(&sled::Db) -> sled::Result<T>) -> Option<T> {
        let db = self.db.lock().clone()?;
        match catch_unwind(AssertUnwindSafe(|| f(&db))) {
            Ok(Ok(v)) => return Some(v),
            Ok(Err(e)) => {
                drop(db);
                self.discard(&e.to_string());
            }
            Err(_) => {
                drop(db);
                self.discard("sled panicked");
            }
        }
        None
    }
}

fn open_db(path: &Path) -> Option<sled::Db> {
    let config = sled::Config::new().path(path).cache_capacity(CACHE_BYTES).flush_every_ms(None);
    match catch_unwind(AssertUnwindSafe(|| config.mode(sled::Mode::LowSpace).open())) {
        Ok(Ok(db)) => Some(db),
        Ok(Err(error)) => {
            tracing::warn!(path = %path.display(), %error, "failed to open the WAL index");
            None
        }
        Err(_) => None,
    }
}

fn remove_files(path: &Path) {
    let removed = if path.is_dir() { std::fs::remove_dir_all(path) } else { std::fs::remove_file(path) };
    if let Err(error) = removed
        && path.exists()
    {
        tracing::warn!(path = %path.display(), %error, "failed to remove the old WAL index");
    }
}

/// Builds a key from the kind, the WAL's name, a zero byte and the numbers. They are big-endian, so keys sort
/// numerically.
fn key(kind: u8, log: &str, numbers: &[u64]) -> Vec<u8> {
    let mut k = vec![kind];
    k.extend_from_slice(log.as_bytes());
    k.push(0);
    for n in numbers {
        k.extend_from_slice(&n.to_be_bytes());
    }
    k
}

fn last_number(key: &[u8]) -> Option<u64> {
    Some(u64::from_be_bytes(*key.last_chunk()?))
}

/// Appends a checksum over key and value, because sled has none that survives its own recovery.
fn with_checksum(key: &[u8], value: &[u8]) -> Vec<u8> {
    let mut v = value.to_vec();
    v.u32(crc32c::crc32c_append(crc32c::crc32c(key), value));
    v
}

fn verified_value<'a>(key: &[u8], with_crc: &'a [u8]) -> Option<&'a [u8]> {
    let (value, sum) = with_crc.split_last_chunk::<4>()?;
    (crc32c::crc32c_append(crc32c::crc32c(key), value).to_le_bytes() == *sum).then_some(value)
}
