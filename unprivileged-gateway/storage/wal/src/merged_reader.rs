//! Reads the shards of a signal as one sequence.
//!
//! Each shard has its own sequence numbers, so only the time of appending orders the frames of different shards.

use crate::frame::Frame;
use crate::reader::{ReadError, Reader, Skipped};
use std::collections::VecDeque;

/// The minimum size of a read from one shard.
const READ_BYTES_MIN: usize = 64 << 10;

/// An item that a [`MergedReader`] read from a shard.
#[derive(Clone, Debug)]
#[expect(clippy::large_enum_variant, reason = "nearly every item is a frame")]
pub enum MergedItem {
    /// The shard's next frame.
    Frame(Frame),
    /// Frames that are missing before its next one.
    Skipped(Skipped),
}

impl MergedItem {
    pub fn frame(&self) -> Option<&Frame> {
        match self {
            MergedItem::Frame(frame) => Some(frame),
            MergedItem::Skipped(_) => None,
        }
    }
}

/// Merges shards into one sequence, oldest frame first. Each shard keeps its own order.
pub struct MergedReader(Vec<Shard>);

struct Shard {
    reader: Reader,
    /// The items that were read, but not yet returned.
    queue: VecDeque<MergedItem>,
}

impl FromIterator<Reader> for MergedReader {
    fn from_iter<I: IntoIterator<Item = Reader>>(readers: I) -> MergedReader {
        MergedReader(readers.into_iter().map(|reader| Shard { reader, queue: VecDeque::new() }).collect())
    }
}

impl MergedReader {
    /// Takes the oldest queued item, with the index of its shard. A skipped range has no time, and so comes first.
    fn pop_oldest(&mut self) -> Option<(usize, MergedItem)> {
        let waiting = self.0.iter_mut().enumerate().filter(|(_, shard)| !shard.queue.is_empty());
        let (index, shard) = waiting.min_by_key(|(_, shard)| shard.queue[0].frame().map(|frame| frame.appended_at))?;
        Some((index, shard.queue.pop_front()?))
    }

    /// Reads about `max_bytes` of payload, and returns each item with the index of its reader. The result is empty if
    /// all readers have caught up. An error loses no items.
    pub fn read(&mut self, max_bytes: usize) -> Result<Vec<(usize, MergedItem)>, ReadError> {
        let each_bytes = (max_bytes / self.0.len().max(1)).max(READ_BYTES_MIN);
        let mut items = Vec::new();
        let mut bytes = 0;
        let mut caught_up = vec![false; self.0.len()];
        while bytes < max_bytes {
            for (Shard { reader, queue }, caught_up) in self.0.iter_mut().zip(&mut caught_up) {
                if !queue.is_empty() || *caught_up {
                    continue;
                }
                let batch = match reader.read(each_bytes) {
                    Ok(batch) => batch,
                    Err(error) if items.is_empty() => return Err(error),
                    Err(_) => return Ok(items),
                };
                queue.extend(batch.skipped.into_iter().map(MergedItem::Skipped));
                queue.extend(batch.frames.into_iter().map(MergedItem::Frame));
                *caught_up = queue.is_empty();
            }

            let Some((shard, item)) = self.pop_oldest() else { break };
            bytes += item.frame().map_or(0, |frame| frame.payload.len()).max(1);
            items.push((shard, item));
        }
        Ok(items)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Epoch, Log, LogOptions, NewFrame, NodeId, RealDisk, Space, shard_name};
    use std::sync::Arc;

    #[test]
    fn shards_are_read_oldest_first_whatever_the_size_of_a_read() {
        let dir = tempfile::tempdir().unwrap();
        let space = Space::new(1 << 30, &["logs"]);
        let times: [&[u64]; 3] = [&[1, 2, 3, 8, 9], &[], &[4, 5, 6, 7, 10]];
        let open = |(shard, times): (usize, &&[u64])| {
            let name = shard_name("logs", shard);
            let epoch = Epoch { counter: 1, random: 1 };
            let options = LogOptions::new(&name, NodeId([1; 16]), epoch, space.clone(), Box::new(|| 5));
            let (log, _) = Log::open(Arc::new(RealDisk::open(&dir.path().join(name)).unwrap()), options, 0).unwrap();
            for &appended_at in *times {
                log.append(NewFrame { parts: &[&[0; 40_000]], items: 1, appended_at, ..NewFrame::default() }).unwrap();
            }
            let _ = log.commit(0).unwrap();
            log
        };
        let logs: Vec<Log> = times.iter().enumerate().map(open).collect();
        assert_eq!(space.used(), logs.iter().map(|log| log.stats().bytes).sum::<u64>());
        for max_bytes in [1, 100_000, usize::MAX] {
            let mut reader: MergedReader = logs.iter().map(|log| log.reader(0)).collect();
            let reads = std::iter::from_fn(|| Some(reader.read(max_bytes).unwrap()).filter(|items| !items.is_empty()));
            let read: Vec<_> =
                reads.flatten().map(|(shard, item)| (item.frame().unwrap().appended_at, shard)).collect();
            assert_eq!(read, [(1, 0), (2, 0), (3, 0), (4, 2), (5, 2), (6, 2), (7, 2), (8, 0), (9, 0), (10, 2)]);
        }
    }
}
