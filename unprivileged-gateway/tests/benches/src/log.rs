//! A WAL in 64 MiB files. Each group of records takes one write and one sync, and stays in memory for the reader.
//!
//! A record is its length (u32), the CRC32C of its payload (u32), its time (u64) and the payload, all little-endian.
//! Delivered files are deleted. Unlike the gateway's WAL, it always starts empty and has no recovery.

use bytes::{Buf, Bytes};
use crc32c::crc32c_append;
use std::collections::VecDeque;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

const HEADER_BYTES: usize = 16;
/// A new file is started once the current one has reached this size.
const SEGMENT_BYTES: u64 = 64 << 20;
/// The total size of the groups that are kept in memory for a reader that keeps up.
const TAIL_BYTES: usize = 6 << 20;

#[derive(Default)]
struct LogContents {
    /// The start positions of the existing files, oldest first.
    segments: VecDeque<u64>,
    /// Groups in memory with the position of their first byte, oldest first.
    tail: VecDeque<(u64, Bytes)>,
    tail_bytes: usize,
    synced: u64,
}

struct SharedLog {
    directory: PathBuf,
    state: Mutex<LogContents>,
    grown: Condvar,
}

impl SharedLog {
    fn state(&self) -> MutexGuard<'_, LogContents> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn path(&self, start: u64) -> PathBuf {
        self.directory.join(format!("{start:016x}.seg"))
    }
}

pub(crate) struct Writer {
    shared: Arc<SharedLog>,
    file: File,
    start: u64,
    end: u64,
    group: Vec<u8>,
}

pub(crate) struct Reader {
    shared: Arc<SharedLog>,
    file: Option<(u64, File)>,
    pub(crate) position: u64,
}

/// Creates an empty WAL, and deletes any previous content of `directory`.
pub(crate) fn create(directory: &Path) -> io::Result<(Writer, Reader)> {
    let _ = fs::remove_dir_all(directory);
    fs::create_dir_all(directory)?;
    let shared =
        Arc::new(SharedLog { directory: directory.to_owned(), state: Mutex::default(), grown: Condvar::new() });
    let file = new_segment(&shared, 0)?;
    let reader = Reader { shared: shared.clone(), file: None, position: 0 };
    Ok((Writer { shared, file, start: 0, end: 0, group: Vec::new() }, reader))
}

fn new_segment(shared: &SharedLog, start: u64) -> io::Result<File> {
    let file = File::create(shared.path(start))?;
    // The directory is synced so that the file's name survives a crash.
    File::open(&shared.directory)?.sync_all()?;
    shared.state().segments.push_back(start);
    Ok(file)
}

impl Writer {
    pub(crate) fn append(&mut self, parts: &[Bytes], length: usize) {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |d| d.as_nanos() as u64);
        let crc = parts.iter().fold(0, |crc, part| crc32c_append(crc, part));
        self.group.extend_from_slice(&(length as u32).to_le_bytes());
        self.group.extend_from_slice(&crc.to_le_bytes());
        self.group.extend_from_slice(&now.to_le_bytes());
        for part in parts {
            self.group.extend_from_slice(part);
        }
    }

    pub(crate) fn pending(&self) -> usize {
        self.group.len()
    }

    /// Writes and syncs the group. Its requests may be acknowledged once this returns.
    pub(crate) fn commit(&mut self) -> io::Result<()> {
        if self.group.is_empty() {
            return Ok(());
        }
        if self.end - self.start >= SEGMENT_BYTES {
            self.file = new_segment(&self.shared, self.end)?;
            self.start = self.end;
        }
        self.file.write_all_at(&self.group, self.end - self.start)?;
        self.file.sync_data()?;
        let capacity = self.group.len();
        let group = Bytes::from(std::mem::replace(&mut self.group, Vec::with_capacity(capacity)));
        let mut state = self.shared.state();
        state.tail_bytes += group.len();
        state.tail.push_back((self.end, group));
        while state.tail_bytes > TAIL_BYTES && state.tail.len() > 1 {
            state.tail_bytes -= state.tail.pop_front().map_or(0, |g| g.1.len());
        }
        self.end += capacity as u64;
        state.synced = self.end;
        drop(state);
        self.shared.grown.notify_one();
        Ok(())
    }
}

impl Reader {
    /// Waits for any synced bytes, and then up to `linger` for `enough` of them. Returns how many are unread.
    pub(crate) fn wait(&self, enough: u64, linger: Duration) -> u64 {
        let state = self.shared.state();
        let waited = self.shared.grown.wait_while(state, |s| s.synced == self.position);
        let state = waited.unwrap_or_else(PoisonError::into_inner);
        let short = |s: &mut LogContents| s.synced - self.position < enough;
        let waited = self.shared.grown.wait_timeout_while(state, linger, short);
        waited.unwrap_or_else(PoisonError::into_inner).0.synced - self.position
    }

    /// Passes whole records to `each`, up to about `limit` bytes or the end of a contiguous range.
    pub(crate) fn read(&mut self, limit: u64, mut each: impl FnMut(&[u8], u64)) -> io::Result<()> {
        let mut chunk = self.chunk(limit)?;
        while chunk.len() >= HEADER_BYTES {
            let (length, crc, at) = {
                let mut head = &chunk[..HEADER_BYTES];
                (head.get_u32_le() as usize, head.get_u32_le(), head.get_u64_le())
            };
            let Some(payload) = chunk.get(HEADER_BYTES..HEADER_BYTES + length) else { break };
            if crc32c_append(0, payload) != crc {
                return Err(io::Error::other("a record does not match its checksum"));
            }
            each(payload, at);
            chunk.advance(HEADER_BYTES + length);
            self.position += (HEADER_BYTES + length) as u64;
        }
        Ok(())
    }

    /// Returns synced bytes from the current position. They come from memory, or from the file if the reader is behind.
    fn chunk(&mut self, limit: u64) -> io::Result<Bytes> {
        let (start, end) = {
            let state = self.shared.state();
            let at = state.tail.partition_point(|g| g.0 <= self.position);
            if let Some((from, group)) = at.checked_sub(1).and_then(|i| state.tail.get(i))
                && self.position < from + group.len() as u64
            {
                return Ok(group.slice((self.position - from) as usize..));
            }
            let next = state.segments.partition_point(|s| *s <= self.position);
            (state.segments[next - 1], state.segments.get(next).copied().unwrap_or(state.synced).min(state.synced))
        };
        if self.file.as_ref().is_none_or(|f| f.0 != start) {
            self.file = Some((start, File::open(self.shared.path(start))?));
        }
        let Some((_, file)) = &self.file else { return Ok(Bytes::new()) };
        let mut length = (end - self.position).min(limit.max(HEADER_BYTES as u64)) as usize;
        loop {
            let mut bytes = vec![0; length];
            file.read_exact_at(&mut bytes, self.position - start)?;
            let whole = HEADER_BYTES + (&bytes[..]).get_u32_le() as usize;
            if whole <= length {
                return Ok(bytes.into());
            }
            length = whole; // the first record alone is longer than the limit
        }
    }

    /// Deletes the files that end before the current position, since the receiver has accepted their records.
    pub(crate) fn delivered(&mut self) {
        let mut state = self.shared.state();
        while state.segments.get(1).is_some_and(|next| *next <= self.position) {
            if let Some(old) = state.segments.pop_front() {
                let _ = fs::remove_file(self.shared.path(old));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_come_back_in_order_from_memory_and_from_disk_across_files() {
        let directory = std::env::temp_dir().join(format!("floor-twin-{}", std::process::id()));
        let (mut writer, mut reader) = create(&directory).expect("failed to create the WAL");
        let payload = |i: u32| Bytes::from(vec![i as u8; 100_000 + i as usize]);
        for i in 0..1_500u32 {
            writer.append(&[payload(i).slice(..7), payload(i).slice(7..)], 100_000 + i as usize);
            if i % 3 == 0 {
                writer.commit().expect("failed to commit");
            }
        }
        writer.commit().expect("failed to commit");
        let mut seen = 0;
        while seen < 1_500 {
            reader.wait(1, Duration::ZERO);
            let read = reader.read(1 << 20, |p, _| {
                assert!(p == payload(seen), "record {seen} differs");
                seen += 1;
            });
            read.expect("failed to read records");
            reader.delivered();
        }
        let files = fs::read_dir(&directory).expect("failed to list the directory").count();
        assert_eq!(files, 1, "delivered files must be deleted");
        fs::remove_dir_all(&directory).expect("failed to remove the directory");
    }
}
