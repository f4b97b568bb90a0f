//! Appends frames to the *open group*, which is the buffer that the next commit writes and syncs.
//!
//! A *frame* is the payload of one request, and `items` are the telemetry records in it. Its *origin* is its position
//! in a numbered source, such as a file or another gateway. `marks` list the stored ranges of each such source, so that
//! a frame that is sent twice is stored once. `ext` is the part of a WAL record between its header and its payload.
//!
//! Appends are serialised by the `intake` lock, and never wait for the disk.

use crate::group::CommitGroup;
use crate::log::{AppendState, Inner, Log};
use crate::origin::{FrameOrigin, ReceivedRange};
use crate::record::{self, Codec, Header, PAYLOAD_BYTES_MAX, kind};
use crate::state::DestinationId;
use bytes::Bytes;
use std::sync::atomic::Ordering::Release;
use xxhash_rust::xxh3::{Xxh3Default, xxh3_128};

/// The maximum size of the frames that are appended but not yet committed. Further frames are refused.
pub const PENDING_BYTES_MAX: usize = 2 * PAYLOAD_BYTES_MAX;

#[derive(Clone, Copy, Debug, Default)]
pub struct NewFrame<'a> {
    /// The payload as it is stored. The parts are concatenated.
    pub parts: &'a [&'a [u8]],
    /// The number of records in the payload.
    pub items: u32,
    pub codec: Codec,
    /// The length of the payload after decompression.
    pub raw_len: u32,
    /// The number of gateways that the frame has passed.
    pub hops: u8,
    /// The frame's position in its source, if the source is numbered.
    pub origin: Option<&'a FrameOrigin>,
    /// The destinations that no longer need the frame.
    pub done: &'a [DestinationId],
    /// The time in Unix nanoseconds.
    pub appended_at: u64,
    /// The source's previous frame, or 0. If that one was refused, this one is refused too, which preserves order.
    pub after: u64,
    /// Whether a frame of another gateway may be stored before that gateway's earlier ones.
    pub may_overtake: bool,
    /// The data in the form in which it arrived. It is not written, so only readers that keep up get it.
    pub original: Option<&'a [u8]>,
}

/// The space that an append may use.
#[derive(Clone, Copy, PartialEq)]
enum Room {
    /// Only the WAL's share of `storage.max`.
    Share,
    /// Any free space on the disk.
    BeyondShare,
    /// Also the space that was set aside for a full disk.
    Reserve,
}

/// The result of an append that was not refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Appended {
    /// The frame was added to the open group. Acknowledge it when `seq` is synced.
    New { seq: u64 },
    /// The frame is already stored. Acknowledge it when `seq` is synced, or immediately if `seq` is 0.
    Duplicate { seq: u64 },
    /// Earlier frames are missing. The sender must resend from `to`, the end of the contiguous range, or declare a gap.
    Rewind { to: u64 },
    /// Part of the frame is already stored. Append only the source bytes `[from, to)`, then the bytes that follow.
    Trim { from: u64, to: u64 },
}

/// The reason why a frame was refused. The sender still has it.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum Refused {
    /// The WAL has used its share of the size limit.
    #[error("the {log} WAL is full ({:.0} % of its share of storage.max); waiting for the backlog to be \
        delivered", fraction * 100.0)]
    Full {
        log: String,
        /// The used fraction of the WAL's capacity; see [`crate::Pressure`].
        fraction: f64,
    },
    #[error("the {log} WAL does not accept writes: {why}")]
    Closed { log: String, why: String },
    /// The source's previous frame ([`NewFrame::after`]) was refused.
    #[error("the {log} WAL refused the preceding frame {after}; the sender must resend that frame first")]
    Overtakes { log: String, after: u64 },
    #[error("a frame of {bytes} bytes is too large for the {log} WAL (maximum {max}); send smaller batches")]
    TooLarge { log: String, bytes: usize, max: usize },
}

/// The length and the hash of a payload.
#[derive(Clone, Copy)]
struct Digest {
    len: usize,
    hash: u128,
}

impl Log {
    /// Appends a frame to the open group. It copies the payload once and never waits for the disk.
    pub fn append(&self, frame: NewFrame<'_>) -> Result<Appended, Refused> {
        self.0.append_frame(frame, None, Room::Share)
    }

    /// Appends a frame regardless of the WAL's share of the space. The caller bounds the excess.
    pub fn append_beyond_cap(&self, frame: NewFrame<'_>) -> Result<Appended, Refused> {
        self.0.append_frame(frame, None, Room::BeyondShare)
    }

    /// Like [`Log::append_beyond_cap`], but on a full disk it may also use the space of the released reserve. It is for
    /// a frame that must be stored before a larger one can be deleted.
    pub fn append_into_reserve(&self, frame: NewFrame<'_>) -> Result<Appended, Refused> {
        self.0.append_frame(frame, None, Room::Reserve)
    }

    /// Appends a frame and, if that is new, a companion without records. One sync covers both or neither.
    pub fn append_with(&self, frame: NewFrame<'_>, companion: &[u8]) -> Result<Appended, Refused> {
        self.0.append_frame(frame, Some(companion), Room::Share)
    }
}

impl Inner {
    fn append_frame(&self, frame: NewFrame<'_>, companion: Option<&[u8]>, room: Room) -> Result<Appended, Refused> {
        let payload_len: usize = frame.parts.iter().map(|part| part.len()).sum();
        self.check_sizes(&frame, payload_len, companion, room)?;

        // Hashing happens outside the lock, which all receiving threads share.
        let companion = companion.map(|payload| (payload, xxh3_128(payload)));
        let digest = Digest { len: payload_len, hash: hash_of(frame.parts) };
        let original = frame.original.map(Bytes::copy_from_slice);

        let mut intake = self.intake.lock();
        self.check_accepting(&intake, &frame, room)?;
        if let Some(response) = self.check_origin(&intake, &frame) {
            return Ok(response);
        }
        let ext = self.encode_ext(&frame)?;
        let companion_cost = companion.map_or(0, |(payload, _)| CommitGroup::cost(0, payload.len()));
        self.check_capacity(&intake, CommitGroup::cost(ext.len(), payload_len) + companion_cost, room)?;

        let seq = intake.totals.next_seq;
        self.push_frame(&mut intake, &frame, &ext, digest);
        if let Some(original) = original {
            intake.group.originals.push((seq, original));
        }
        if let Some((payload, hash)) = companion {
            self.push_companion(&mut intake, &frame, payload, hash);
        }
        Ok(Appended::New { seq })
    }

    fn check_sizes(
        &self,
        frame: &NewFrame<'_>,
        payload_len: usize,
        companion: Option<&[u8]>,
        room: Room,
    ) -> Result<(), Refused> {
        let max = if room == Room::Share { self.payload_max } else { PAYLOAD_BYTES_MAX };
        if payload_len > max || frame.parts.len() > u16::MAX as usize {
            return Err(Refused::TooLarge { log: self.name.clone(), bytes: payload_len, max });
        }
        if let Some(companion) = companion
            && companion.len() > max
        {
            return Err(Refused::TooLarge { log: self.name.clone(), bytes: companion.len(), max });
        }
        Ok(())
    }

    /// Fails if the intake is closed, or has refused the source's previous frame.
    fn check_accepting(&self, intake: &AppendState, frame: &NewFrame<'_>, room: Room) -> Result<(), Refused> {
        let may_use_reserve = room == Room::Reserve && intake.lacks_only_reserve;
        if let Some(why) = &intake.closed
            && !may_use_reserve
        {
            return Err(Refused::Closed { log: self.name.clone(), why: why.clone() });
        }
        if let Some(why) = self.committer.hang_reason() {
            return Err(Refused::Closed { log: self.name.clone(), why });
        }
        // This is checked under the intake's lock, which `close` also holds while it refuses frames, so no refusal is
        // missed.
        if frame.after > 0 && self.visible.lock().has_refused(frame.after) {
            return Err(Refused::Overtakes { log: self.name.clone(), after: frame.after });
        }
        Ok(())
    }

    /// Compares a frame's origin with the stored ranges. Returns `None` if the frame must be stored as it is.
    fn check_origin(&self, intake: &AppendState, frame: &NewFrame<'_>) -> Option<Appended> {
        let origin = frame.origin?;
        let (stream, from, to) = origin.range();
        let mark = intake.marks.get(&stream)?;
        if mark.covers(from, to) {
            // The frame is acknowledged with the open group, or immediately if it is already synced.
            let is_synced = self.visible.lock().marks.get(&stream).is_some_and(|synced| synced.covers(from, to));
            let seq = if is_synced { 0 } else { intake.totals.next_seq.saturating_sub(1) };
            return Some(Appended::Duplicate { seq });
        }

        match origin {
            FrameOrigin::Gateway { .. } => {
                let expected = mark.contiguous_end()?;
                if from > expected && !frame.may_overtake { Some(Appended::Rewind { to: expected }) } else { None }
            }
            FrameOrigin::LogBytes { .. } => {
                let (new_from, new_to) = mark.trim(from, to);
                let is_all_new = new_from == from && new_to == to;
                if is_all_new { None } else { Some(Appended::Trim { from: new_from, to: new_to }) }
            }
            FrameOrigin::Stack { .. } | FrameOrigin::Journal { .. } => None,
        }
    }

    fn encode_ext(&self, frame: &NewFrame<'_>) -> Result<Vec<u8>, Refused> {
        let ext = record::write_ext(frame.origin, frame.done);
        if ext.len() > u16::MAX as usize {
            return Err(Refused::TooLarge { log: self.name.clone(), bytes: ext.len(), max: u16::MAX as usize });
        }
        Ok(ext)
    }

    /// Fails if `cost` more bytes exceed the limit of the open group, or the space that `room` allows.
    fn check_capacity(&self, intake: &AppendState, cost: u64, room: Room) -> Result<(), Refused> {
        let pending_bytes = intake.group.buf.len();
        if pending_bytes + cost as usize > PENDING_BYTES_MAX {
            let why = format!("the disk is slower than the senders; {pending_bytes} bytes are waiting to be written");
            return Err(Refused::Closed { log: self.name.clone(), why });
        }
        if room != Room::Share || self.space.fits(&self.name, pending_bytes as u64 + cost) {
            return Ok(());
        }
        self.out_of_space.store(true, Release);
        let fraction = self.space.pressure_with(&self.name, pending_bytes as u64).fraction;
        Err(Refused::Full { log: self.name.clone(), fraction })
    }

    /// Adds a frame to the open group under the next sequence number, and notes its origin as stored.
    fn push_frame(&self, intake: &mut AppendState, frame: &NewFrame<'_>, ext: &[u8], digest: Digest) {
        let totals = intake.totals;
        let header = Header {
            kind: kind::FRAME,
            version: record::VERSION,
            codec: frame.codec,
            hops: frame.hops,
            payload_len: digest.len as u32,
            ext_len: ext.len() as u16,
            // The group fills in `synced` and `payload_crc`.
            synced: 0,
            seq: totals.next_seq,
            epoch: self.epoch,
            items: frame.items,
            raw_len: frame.raw_len,
            appended_at: frame.appended_at,
            items_before: totals.items,
            bytes_before: totals.bytes,
            hash: digest.hash,
            payload_crc: 0,
        };
        let rehash = false;
        intake.group.push(&header, ext, frame.parts, &totals, rehash);

        if let Some(origin) = frame.origin {
            let seen = ReceivedRange::of(origin, frame.appended_at);
            seen.apply(&mut intake.marks);
            intake.group.seen.push(seen);
        }
        intake.totals.next_seq += 1;
        intake.totals.items += u64::from(frame.items);
        intake.totals.bytes += digest.len as u64;
    }

    /// Adds the companion of `frame`, which is uncompressed, and has no records and no origin.
    fn push_companion(&self, intake: &mut AppendState, frame: &NewFrame<'_>, payload: &[u8], hash: u128) {
        let parts = [payload];
        let companion = NewFrame {
            parts: &parts,
            raw_len: payload.len() as u32,
            hops: frame.hops,
            appended_at: frame.appended_at,
            ..NewFrame::default()
        };
        self.push_frame(intake, &companion, &[], Digest { len: payload.len(), hash });
    }
}

fn hash_of(parts: &[&[u8]]) -> u128 {
    let mut hasher = Xxh3Default::new();
    for part in parts {
        hasher.update(part);
    }
    hasher.digest128()
}
