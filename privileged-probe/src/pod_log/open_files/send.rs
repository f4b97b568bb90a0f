//! Passes chunks to the outbox round-robin, and advances positions when the gateway acknowledges them.
//!
//! Each pod sends one chunk per turn, as does each file within a pod, so a busy pod cannot starve a quiet one. At most
//! [`UNACKED_BYTES_MAX`] bytes are unacknowledged; the rest stays in the files.

use super::{Inode, Name, OpenFiles, is_live};
use crate::pod_log::identity::{Head, Id};
use crate::pod_log::names::top_level;
use crate::pod_log::tailed::{Chunk, PIECE_BYTES, Stream, TailedFile};
use crate::pod_log::{LogSink, Now};
use ipc::{Closed, Mark, Opened, Root, Text};
use std::collections::{HashMap, HashSet, VecDeque};
use std::io::ErrorKind;
use std::os::unix::ffi::OsStringExt;

/// The number of bytes that the outbox accepts without blocking.
const UNACKED_BYTES_MAX: u64 = 4 << 20;
/// The number of chunks that are sent before other work is done.
const CHUNKS_PER_ROUND: usize = 64;

/// A stream that is open or has unacknowledged bytes.
pub(super) struct Unacked {
    pub(super) key: Id,
    /// The ID and generation. The key may belong to another stream by the time the acknowledgement arrives.
    stream: (Id, u32),
    sent_offset: u64,
    acked_offset: u64,
    is_closed: bool,
    pub(super) is_ended: bool,
}

/// Files with something to read, round robin by pod.
#[derive(Default)]
pub(super) struct Turns {
    pods: VecDeque<Name>,
    files: HashMap<Name, VecDeque<Inode>>,
    queued: HashSet<Inode>,
}

impl Turns {
    fn push(&mut self, inode: Inode, file: &TailedFile) {
        if !self.queued.insert(inode) {
            return;
        }
        let pod = (file.place, top_level(&file.path).to_vec());
        if !self.files.contains_key(&pod) {
            self.pods.push_back(pod.clone());
        }
        self.files.entry(pod).or_default().push_back(inode);
    }

    fn pop(&mut self) -> Option<Inode> {
        let pod = self.pods.pop_front()?;
        let files = self.files.get_mut(&pod)?;
        let inode = files.pop_front()?;
        if files.is_empty() {
            self.files.remove(&pod);
        } else {
            self.pods.push_back(pod);
        }
        self.queued.remove(&inode);
        Some(inode)
    }
}

impl OpenFiles {
    /// Schedules a file if it has something to read.
    pub(super) fn wake(&mut self, inode: Inode) {
        if let Some(file) = self.open.get(&inode).filter(|file| file.is_ready() && !self.stalled.contains(&inode)) {
            self.turns.push(inode, file);
        }
    }

    /// Announces a file and continues reading at the position `key`. `tail` is the tail hash at that position.
    pub(super) fn open_stream(&mut self, inode: Inode, key: Id, head: Head, tail: u64, sink: &dyn LogSink) {
        let (Some(file), Some(position)) = (self.open.get_mut(&inode), self.positions.get(&key)) else { return };
        let (number, at, stream) = (self.next_number, position.sent_end, (position.id, position.generation));
        self.next_number = self.next_number.wrapping_add(1);
        let place = &self.places[file.place];
        let (root, path) = match &place.name {
            None => (Root::Pods, file.path.clone()),
            Some(name) => (Root::Files { name: name.clone() }, place.absolute(&file.path).into_os_string().into_vec()),
        };
        sink.opened(Opened {
            file: number,
            root,
            path,
            id: position.id,
            generation: position.generation,
            device: file.location.device,
            inode: file.location.inode,
            length: file.size(),
            position: at,
            rotated: !is_live(file),
            text: Text { mark: Mark::of(&head.line), flushed_at: position.is_flushed.then_some(position.highest_read) },
        });
        file.stream = Some(Stream { number, key, head, at, tail });
        self.unacked.insert(
            number,
            Unacked { key, stream, sent_offset: at, acked_offset: at, is_closed: false, is_ended: false },
        );
        self.by_key.insert(key, inode);
        self.unresolved.remove(&inode);
        self.wake(inode);
    }

    pub(super) fn close_stream(&mut self, stream: &Stream, reason: &'static str, is_ended: bool, sink: &dyn LogSink) {
        sink.closed(Closed { file: stream.number, end: stream.at, reason: reason.to_owned() });
        let Some(mut unacked) = self.unacked.remove(&stream.number) else { return };
        (unacked.is_closed, unacked.is_ended) = (true, is_ended);
        if unacked.acked_offset < unacked.sent_offset {
            self.unacked.insert(stream.number, unacked);
        } else if is_ended {
            // Bytes of an earlier announcement may still be unacknowledged.
            self.positions.change(&stream.key, |position| position.ended = position.end >= stream.at);
        }
    }

    pub(in crate::pod_log) fn apply_acks(&mut self, sink: &dyn LogSink) {
        for (number, end) in sink.take_durable() {
            let Some(unacked) = self.unacked.get_mut(&number) else { continue };
            let end = end.clamp(unacked.acked_offset, unacked.sent_offset);
            self.unacked_bytes -= end - unacked.acked_offset;
            unacked.acked_offset = end;
            let is_done = unacked.is_closed && end == unacked.sent_offset;
            self.positions.change(&unacked.key, |position| {
                if (position.id, position.generation) == unacked.stream {
                    position.end = position.end.max(end);
                    position.ended |= is_done && unacked.is_ended;
                }
            });
            if is_done {
                self.unacked.remove(&number);
            }
        }
    }

    /// Sends chunks while the outbox has space. Returns whether there is more to read and space for it.
    pub(super) fn send(&mut self, sink: &dyn LogSink, now: Now) -> bool {
        for _ in 0..CHUNKS_PER_ROUND {
            if self.unacked_bytes + PIECE_BYTES as u64 > UNACKED_BYTES_MAX || sink.stopping() {
                return false;
            }
            let Some(inode) = self.turns.pop() else { return false };
            let Some(file) = self.open.get(&inode).filter(|file| file.is_ready() && !self.is_blocked(inode, file))
            else {
                continue;
            };
            let group = self.groups.get(&file.group).cloned().unwrap_or_default();
            let (can_flush, is_final) = (self.can_flush(file, now), self.is_final(file, now));
            match self.open.get_mut(&inode).map_or(Ok(Chunk::Nothing), |file| file.read(can_flush)) {
                Ok(Chunk::Rest(bytes)) if !is_final => self.flush(inode, bytes, sink),
                Ok(Chunk::Lines(bytes) | Chunk::Rest(bytes)) => self.send_chunk(inode, bytes, false, sink),
                Ok(Chunk::Nothing) => {}
                Ok(Chunk::Rewritten) => self.rewritten(inode, sink, now),
                Err(e) if e.kind() == ErrorKind::WouldBlock => _ = self.stalled.insert(inode),
                Err(e) => self.unreadable(inode, &e, sink, now),
            }
            group.into_iter().for_each(|inode| self.wake(inode));
        }
        true
    }

    /// Sends text without a newline. Closing the stream makes the gateway treat it as a line, and a new stream
    /// continues after it.
    fn flush(&mut self, inode: Inode, bytes: Vec<u8>, sink: &dyn LogSink) {
        self.send_chunk(inode, bytes, true, sink);
        let Some(stream) = self.open.get_mut(&inode).and_then(|file| file.stream.take()) else { return };
        self.close_stream(&stream, "quiet", false, sink);
        self.open_stream(inode, stream.key, stream.head, stream.tail, sink);
    }

    /// Sends the bytes that were just read.
    fn send_chunk(&mut self, inode: Inode, bytes: Vec<u8>, is_flushed: bool, sink: &dyn LogSink) {
        let Some(stream) = self.open.get(&inode).and_then(|file| file.stream.as_ref()) else { return };
        let len = bytes.len() as u64;
        // A stopping outbox refuses the bytes. They stay unacknowledged and are read again after a restart.
        sink.log_bytes(stream.number, stream.at - len, bytes);
        self.read_bytes += len;
        self.unacked_bytes += len;
        if let Some(unacked) = self.unacked.get_mut(&stream.number) {
            unacked.sent_offset = stream.at;
        }
        self.positions.change(&stream.key, |position| {
            position.sent_end = stream.at;
            if stream.at >= position.highest_read {
                (position.highest_read, position.tail, position.is_flushed) =
                    (stream.at, Some(stream.tail), is_flushed);
            }
        });
    }
}
