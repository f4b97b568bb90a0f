//! The files in which a sampler notes the kept traces, in the order in which it has learnt of them.
//!
//! They restore the decisions after a restart, are the source of what is sent to other nodes, and say which policy has
//! kept a trace. Each file is named by the time at which it was begun, and is never written by a later process.
//!
//! Invariant: a chunk can be read only after it is synced. The rest of a file after a damaged chunk is skipped.

use sampling::message::Chunk;
use sampling::{TraceId, key};
use std::collections::{BTreeMap, HashSet};
use std::io;
use std::sync::Arc;
use wal::{Disk, DiskFile};

const SUFFIX: &str = ".kept";
const FILE_MS: u64 = 60_000;
/// The size of a read, which exceeds that of the largest chunk.
const READ_BYTES: u64 = 512 << 10;

/// The time that names a file, and an offset in it.
pub type JournalPosition = (u64, u64);

pub struct Journal {
    disk: Arc<dyn Disk>,
    /// The synced length of each file.
    files: BTreeMap<u64, u64>,
    /// The last file, if this process has begun it and has had no error since.
    open: Option<Arc<dyn DiskFile>>,
}

fn file_name(begun_ms: u64) -> String {
    format!("{begun_ms:016x}{SUFFIX}")
}

impl Journal {
    pub fn open(disk: Arc<dyn Disk>) -> io::Result<Journal> {
        let mut files = BTreeMap::new();
        for name in disk.list()? {
            let Some(Ok(begun_ms)) = name.strip_suffix(SUFFIX).map(|hex| u64::from_str_radix(hex, 16)) else {
                continue;
            };
            // A running sampler may have removed the file since it was listed.
            if let Some(file) = wal::if_present(disk.open(&name))? {
                files.insert(begun_ms, file.len()?);
            }
        }
        Ok(Journal { disk, files, open: None })
    }

    /// Returns a journal that ignores the existing files.
    pub fn empty(disk: Arc<dyn Disk>) -> Journal {
        Journal { disk, files: BTreeMap::new(), open: None }
    }

    pub fn end(&self) -> JournalPosition {
        self.files.last_key_value().map_or((0, 0), |(begun_ms, length)| (*begun_ms, *length))
    }

    /// Returns a position that is not after any chunk that was written since a time.
    pub fn position_at(&self, at_ms: u64) -> JournalPosition {
        (at_ms.saturating_sub(FILE_MS).min(self.end().0), 0)
    }

    /// Returns the time before which traces may have been kept that the journal no longer has.
    pub fn begun_ms(&self) -> Option<u64> {
        self.files.keys().next().copied()
    }

    pub fn append(&mut self, chunks: &[Chunk], now_ms: u64) -> io::Result<()> {
        let mut bytes = Vec::new();
        for chunk in chunks {
            chunk.write(&mut bytes);
        }

        // The file is put back only after a successful sync, so that the append after an error begins a new one.
        let file = self.take_or_begin_file(now_ms)?;
        let (begun_ms, length) = self.end();
        file.write_all_at(&bytes, length)?;
        file.sync_data()?;
        self.files.insert(begun_ms, length + bytes.len() as u64);
        self.open = Some(file);
        Ok(())
    }

    /// Takes the open file, or begins a new last file if none is open or it has reached the age of [`FILE_MS`].
    fn take_or_begin_file(&mut self, now_ms: u64) -> io::Result<Arc<dyn DiskFile>> {
        let (last_begun_ms, _) = self.end();
        if let Some(file) = self.open.take()
            && now_ms < last_begun_ms + FILE_MS
        {
            return Ok(file);
        }

        let begun_ms = now_ms.max(last_begun_ms + 1);
        let file = self.disk.create(&file_name(begun_ms))?;
        self.files.insert(begun_ms, 0);
        self.disk.sync_dir()?;
        Ok(file)
    }

    /// Returns the next chunks, which are all of one file, and moves the position behind them.
    pub fn read(&self, position: &mut JournalPosition) -> io::Result<Vec<Chunk>> {
        let (first_file, first_offset) = *position;
        for (&begun_ms, &length) in self.files.range(first_file..) {
            let offset = if begun_ms == first_file { first_offset } else { 0 };
            if offset >= length {
                continue;
            }

            let mut bytes = vec![0; (length - offset).min(READ_BYTES) as usize];
            self.disk.open(&file_name(begun_ms))?.read_at(&mut bytes, offset)?;
            let mut rest = &bytes[..];
            let chunks: Vec<Chunk> = std::iter::from_fn(|| Chunk::read(&mut rest)).collect();
            // If no chunk is readable, the rest of the file is skipped.
            let next_offset = if chunks.is_empty() { length } else { offset + (bytes.len() - rest.len()) as u64 };
            *position = (begun_ms, next_offset);
            return Ok(chunks);
        }
        *position = self.end();
        Ok(Vec::new())
    }

    /// Returns the name of the policy that has kept a trace since a time.
    pub fn policy_of(&self, id: TraceId, since_ms: u64) -> io::Result<Option<String>> {
        let mut position = self.position_at(since_ms);
        while position < self.end() {
            let mut groups = self.read(&mut position)?.into_iter().flat_map(|chunk| chunk.groups);
            if let Some(group) = groups.find(|group| group.ids().any(|kept| kept == id)) {
                return Ok(Some(group.policy));
            }
        }
        Ok(None)
    }

    /// Returns the keys of the traces that were kept since a time, and whose earlier spans have all been copied.
    ///
    /// The decision to keep a trace is noted first, and a later chunk reports that the copying has finished.
    pub fn applied_since(&self, since_ms: u64) -> io::Result<HashSet<u64>> {
        let mut applied = HashSet::new();
        let mut unfinished = Vec::new();
        let mut position = self.position_at(since_ms);
        while position < self.end() {
            for chunk in self.read(&mut position)? {
                if chunk.groups.is_empty() || chunk.is_caught_up {
                    applied.extend(unfinished.extract_if(.., |key| chunk.has_finished(*key)));
                }
                unfinished.extend(chunk.groups.iter().flat_map(|group| group.ids()).map(key));
            }
        }
        Ok(applied)
    }

    /// Removes the oldest files. One that has ended since `needed_ms` always stays. One that has ended since
    /// `useful_ms` stays if the whole journal is within `bytes_max`.
    pub fn trim(&mut self, useful_ms: u64, needed_ms: u64, bytes_max: u64) {
        while self.files.len() > 1
            && let Some(begun_ms) = self.begun_ms()
        {
            let ended_ms = begun_ms + FILE_MS;
            let is_needed = ended_ms >= needed_ms;
            let is_useful = ended_ms >= useful_ms;
            if is_needed || (is_useful && self.files.values().sum::<u64>() <= bytes_max) {
                return;
            }
            // A file that cannot be removed is found again at the next start.
            let _ = self.disk.remove(&file_name(begun_ms));
            self.files.remove(&begun_ms);
        }
    }
}
