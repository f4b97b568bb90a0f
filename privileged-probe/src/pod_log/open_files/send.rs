//! Passes chunks to the outbox round-robin.
//!
//! Each pod sends one chunk per turn, as does each file within a pod, so a busy pod cannot starve a quiet one. What
//! does not fit into the outbox stays in the files.
//!
//! To *announce* a file is to send [`Opened`], which begins a *stream* of contiguous bytes. A *hole* is a run of NUL
//! bytes that is skipped. A *group* is the files that have had one name, in reading order.

use super::{Inode, Name, OpenFiles, is_live};
use crate::pod_log::identity::{Head, Id};
use crate::pod_log::log_root::Kind;
use crate::pod_log::names::top_level;
use crate::pod_log::now::Now;
use crate::pod_log::options::DOCKER;
use crate::pod_log::shares::is_hang;
use crate::pod_log::sink::LogSink;
use crate::pod_log::tailed::{Chunk, End, PIECE_BYTES, Stream, TailedFile};
use ipc::{Closed, Mark, Opened, Root, Text};
use std::collections::{HashMap, HashSet, VecDeque};
use std::io::ErrorKind;
use std::os::unix::ffi::OsStringExt;

/// The number of chunks that are sent before other work is done.
const CHUNKS_PER_ROUND: usize = 64;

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
        self.woken.insert(inode);
        if let Some(file) = self.open.get(&inode).filter(|file| file.is_ready() && !self.stalled.contains(&inode)) {
            self.turns.push(inode, file);
        }
    }

    /// Announces a file and continues reading at the position `key`. `tail` is the tail hash at that position.
    pub(super) fn open_stream(&mut self, inode: Inode, key: Id, head: Head, tail: u64, sink: &dyn LogSink) {
        let (Some(file), Some(position)) = (self.open.get_mut(&inode), self.positions.get(&key)) else { return };
        let number = self.next_number;
        let at = position.sent_end;
        self.next_number = self.next_number.wrapping_add(1);

        let place = &self.places[file.place];
        let container = self.descriptions.of(&self.places, file.place, &file.path);
        let of_set =
            |name: &str| (Root::Files { name: name.into() }, place.absolute(&file.path).into_os_string().into_vec());
        let (root, path) = match &place.kind {
            Kind::Files { name, .. } => of_set(name),
            Kind::Docker(_) => of_set(DOCKER),
            Kind::Pods | Kind::Links => (Root::Pods, file.path.clone()),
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
            container: container.clone(),
            text: Text {
                mark: Mark::of(&head.line),
                flushed_at: position.flushes.iter().copied().find(|flush| *flush >= at),
                has_cr_line_ends: head.has_cr_line_ends,
            },
        });

        file.stream = Some(Stream { number, key, head, at, tail, skipped: 0, container });
        self.unacked.opened(number, key, position);
        self.by_key.insert(key, inode);
        self.unresolved.remove(&inode);
        self.wake(inode);
    }

    pub(super) fn close_stream(&mut self, stream: &Stream, reason: &'static str, is_ended: bool, sink: &dyn LogSink) {
        sink.closed(Closed { file: stream.number, end: stream.at - stream.skipped, reason: reason.to_owned() });
        self.unacked.closed(stream.number, is_ended, &mut self.positions);
    }

    pub(in crate::pod_log) fn apply_acks(&mut self, sink: &dyn LogSink) {
        for (number, end) in sink.take_durable() {
            self.unacked.durable(number, end, &mut self.positions);
        }
    }

    /// Sends chunks while the outbox has space. Returns whether there is more to read and space for it.
    pub(super) fn send(&mut self, sink: &dyn LogSink, now: Now) -> bool {
        for _ in 0..CHUNKS_PER_ROUND {
            if !sink.has_log_space(PIECE_BYTES) || sink.stopping() {
                return false;
            }
            let Some(inode) = self.turns.pop() else { return false };
            let Some(file) = self.open.get(&inode) else { continue };
            // Such a file loses its turn. `wake` schedules it again when it can continue.
            if !file.is_ready() || self.is_blocked(inode, file) || self.unsaved.contains(&inode) {
                continue;
            }
            // Withheld bytes do not fill the outbox, so its window would not end this round.
            if self.places[file.place].is_on_request && !sink.wants_pods() {
                continue;
            }

            let group = self.groups.get(&file.group).cloned().unwrap_or_default();
            let end = self.end_of(file, now);
            self.take_turn(inode, end, &group, sink, now);
        }
        true
    }

    /// Returns whether a file is final, has been quiet for long enough to end its last line, or may continue that line.
    fn end_of(&self, file: &TailedFile, now: Now) -> End {
        if self.is_final(file, now) {
            End::Final
        } else if self.has_waited(file, now) {
            End::Quiet
        } else {
            End::Open
        }
    }

    /// Reads and sends one chunk of a file, and then schedules the files of its `group`.
    fn take_turn(&mut self, inode: Inode, end: End, group: &[Inode], sink: &dyn LogSink, now: Now) {
        self.announce_changed_container(inode, sink);
        self.sent_at = now.mono;
        let chunk = match self.open.get_mut(&inode) {
            Some(file) => file.read(end),
            None => Ok(Chunk::Nothing),
        };
        if chunk.is_ok() {
            self.failing.remove(&inode);
        }
        match chunk {
            // `Rest` is text without a newline, after which a file that is not final may continue.
            Ok(Chunk::Rest(bytes)) if end != End::Final => self.flush(inode, bytes, sink),
            Ok(Chunk::Lines(bytes) | Chunk::Rest(bytes)) => self.send_chunk(inode, bytes, false, sink),
            Ok(Chunk::Hole(len)) => *self.dropped.entry("hole").or_default() += len,
            Ok(Chunk::Nothing) => {}
            Ok(Chunk::Rewritten) => {
                self.rewritten(inode, Self::truncation_of(&self.open[&inode], self.previous_round_at, now), sink, now)
            }
            // After a hang or an error, the next poll that succeeds schedules the file again.
            Err(e) if is_hang(&e) => return,
            Err(e) if e.kind() == ErrorKind::WouldBlock => _ = self.stalled.insert(inode),
            Err(e) => {
                self.unreadable(inode, &e, sink, now);
                if self.open.contains_key(&inode) {
                    return;
                }
            }
        }
        // Schedule this file's next chunk, and the later files that may have waited for it.
        for member in group {
            self.wake(*member);
        }
    }

    /// Whether text waits to be read in a file, or in a later one of its container.
    fn has_more_text(&self, inode: Inode) -> bool {
        let Some(file) = self.open.get(&inode).filter(|file| !file.is_hung()) else { return false };
        let group = self.groups.get(&file.group).into_iter().flatten();
        let mut later = group.skip_while(|other| **other != inode).skip(1).filter_map(|other| self.open.get(other));
        // The file's own archive has no further text.
        file.is_ready() || self.is_of_container(file) && later.any(|it| it.len > 0 && !it.states_size(file.len))
    }

    /// Tells the gateway about the files whose text has to wait for its turn, and about those that had no further line
    /// after all. The gateway keeps the last record of a file open while more text waits.
    pub(super) fn announce_more(&mut self, sink: &dyn LogSink) {
        for woken in std::mem::take(&mut self.woken) {
            let Some(file) = self.open.get(&woken) else { continue };
            let first = self.groups.get(&file.group).and_then(|group| group.first());
            // Of the files of a container, only the first has been announced.
            let inode = match first {
                Some(first) if self.is_of_container(file) => *first,
                _ => woken,
            };

            let has_more = self.has_more_text(inode);
            if let Some(TailedFile { stream: Some(stream), announced_more, .. }) = self.open.get_mut(&inode)
                && *announced_more != Some(has_more)
            {
                *announced_more = Some(has_more);
                // An empty chunk carries only the flag. Its offset omits a hole that the gateway has yet to learn of.
                sink.log_bytes(stream.number, stream.at - stream.skipped, Vec::new(), has_more);
            }
        }
    }

    /// Sends text without a newline. Closing the stream makes the gateway treat it as a line, and a new stream
    /// continues after it.
    fn flush(&mut self, inode: Inode, bytes: Vec<u8>, sink: &dyn LogSink) {
        self.send_chunk(inode, bytes, true, sink);
        let Some(stream) = self.open.get_mut(&inode).and_then(|file| file.stream.take()) else { return };
        self.close_stream(&stream, "quiet", false, sink);
        self.open_stream(inode, stream.key, stream.head, stream.tail, sink);
    }

    /// Announces a stream again if the details of its container have changed.
    fn announce_changed_container(&mut self, inode: Inode, sink: &dyn LogSink) {
        let Some(file) = self.open.get_mut(&inode) else { return };
        let current = self.descriptions.of(&self.places, file.place, &file.path);
        // After a hole, the stream is announced again anyway.
        let Some(stream) = file.stream.take_if(|stream| stream.container != current && stream.skipped == 0) else {
            return;
        };
        self.close_stream(&stream, "renamed", false, sink);
        self.open_stream(inode, stream.key, stream.head, stream.tail, sink);
    }

    /// Announces a stream again after a hole, because the bytes of one announcement are contiguous. `len` bytes after
    /// the hole were just read.
    fn announce_after_hole(&mut self, inode: Inode, len: u64, sink: &dyn LogSink) {
        let skipped = self.open.get_mut(&inode).and_then(|file| file.stream.take_if(|stream| stream.skipped > 0));
        let Some(mut stream) = skipped else { return };
        // The new stream must begin before the bytes that were just read, so step back while it is announced.
        stream.at -= len;
        self.close_stream(&stream, "hole", false, sink);
        self.positions.change(&stream.key, |position| position.skipped(stream.at));
        self.open_stream(inode, stream.key, stream.head, stream.tail, sink);
        if let Some(new) = self.open.get_mut(&inode).and_then(|file| file.stream.as_mut()) {
            new.at += len;
        }
    }

    /// Sends the bytes that were just read. `is_flushed` means that they come from [`OpenFiles::flush`].
    fn send_chunk(&mut self, inode: Inode, bytes: Vec<u8>, is_flushed: bool, sink: &dyn LogSink) {
        let len = bytes.len() as u64;
        self.announce_after_hole(inode, len, sink);
        self.update_content(inode);

        let has_more = self.has_more_text(inode);
        let Some(file) = self.open.get_mut(&inode) else { return };
        let Some(stream) = &file.stream else { return };
        file.announced_more = Some(has_more);
        if self.places[file.place].is_plain() {
            self.positions.note_tail(&stream.key, stream.at, stream.tail);
        }

        // A stopping outbox refuses the bytes. They stay unacknowledged and are read again after a restart.
        sink.log_bytes(stream.number, stream.at - len, bytes, has_more);
        self.read_bytes += len;
        self.unacked.sent(stream.number, stream.at);
        self.positions.advance(&stream.key, |position| position.sent(stream.at, stream.tail, is_flushed));
    }
}
