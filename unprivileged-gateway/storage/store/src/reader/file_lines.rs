//! Reads frames as the records of log files: chunks through [`logs::chunk::join`], and stored records as they are.
//!
//! Every frame's receive time closes lines that have been open for too long. When no frame comes, [`IdleLineTimer`]
//! appends an empty one, so the result depends on the WAL alone.

use crate::frame_codec::{self, DecodedFrame};
use bytes::Bytes;
use config::Config;
use logs::chunk::FileLabels;
use logs::chunk::join::{self, FileChunk, LineAssembler, OPEN_NS};
use logs::file::LogFileInfo;
use logs::record::{Line, stored};
use model::Malformed;
use model::envelope::{self, FrameKind, IntakeMetadata};
use std::sync::Arc;
use std::time::{Duration, Instant};
use wal::{Codec, Frame, FrameOrigin, Log, NewFrame};

/// The maximum length of a line sent to an OTLP destination. Longer lines are truncated.
pub const OTLP_LINE_BYTES: usize = 1 << 20;
/// Lines are assembled to slightly more than the destination's limit, so that the encoder can detect truncation.
const BEYOND_LIMIT_BYTES: usize = 8;
/// The unfinished lines of one reader may use the memory budget divided by this number.
const OPEN_BUDGET_DIVISOR: u64 = 8;
/// The minimum memory for one destination's unfinished lines.
const OPEN_BYTES_MIN: u64 = 256 << 10;
/// The [`clock_id`] of the frames that this gateway has received itself.
const OWN_CLOCK: u64 = 0;

/// Returns the memory for the unfinished lines of one reader.
pub fn open_line_bytes(config: &Config) -> usize {
    usize::try_from((config.memory.budget / OPEN_BUDGET_DIVISOR).max(OPEN_BYTES_MIN)).unwrap_or(usize::MAX)
}

/// Returns an assembler for a reader that limits lines to `line_bytes`.
pub fn assembler(open_line_bytes: usize, line_bytes: usize) -> LineAssembler {
    LineAssembler::new(line_bytes.saturating_add(BEYOND_LIMIT_BYTES), open_line_bytes)
}

pub fn labels(config: &Config) -> Arc<FileLabels> {
    let logs = config.logs.clone().unwrap_or_default();
    Arc::new(FileLabels {
        pods: logs.pods.map(|pods| pods.labels).unwrap_or_default(),
        files: logs.files.into_iter().map(|(name, files)| (name, files.labels)).collect(),
        has_all_pod_labels: false,
    })
}

/// How far a frame has been read.
#[derive(Clone, Debug)]
pub enum Place {
    Lines(join::Walk),
    /// The offset of the next record.
    Records(usize),
}

/// A decoded frame of the logs WAL.
pub struct Chunk<'a> {
    frame: &'a Frame,
    pub decoded: DecodedFrame,
}

impl<'a> Chunk<'a> {
    pub fn read(frame: &'a Frame) -> Result<Chunk<'a>, Malformed> {
        Chunk::read_payload(frame, &frame_codec::payload(frame.codec, frame.raw_len, &frame.payload)?)
    }

    /// Like [`Chunk::read`], for a frame whose payload is already decompressed.
    pub(crate) fn read_payload(frame: &'a Frame, payload: &Bytes) -> Result<Chunk<'a>, Malformed> {
        let decoded = frame_codec::decode(payload)?;
        if decoded.kind == FrameKind::LogRecords {
            stored::check(&decoded.raw)?;
        }
        Ok(Chunk { frame, decoded })
    }

    /// Returns `None` if the frame cannot be decoded.
    pub fn open(frame: &'a Frame) -> Option<Chunk<'a>> {
        Chunk::read(frame).ok()
    }

    /// Empties its mark if it may close lines of earlier frames, which may have passed fewer stages. The metadata of
    /// those lines is made from its own.
    pub(crate) fn before_lines_of(mut self, assembler: &LineAssembler) -> Chunk<'a> {
        if assembler.first_needed_frame().is_some() {
            self.decoded.intake_meta.hidden = Some(Vec::new());
        }
        self
    }

    /// Returns the payload if it is an OTLP request.
    pub fn otlp(&self) -> Option<&Bytes> {
        (self.decoded.kind == FrameKind::OtlpLogs).then_some(&self.decoded.raw)
    }

    /// Whether its records are lines of a file, which are counted differently once they are assembled.
    pub fn has_lines(&self) -> bool {
        matches!(self.decoded.kind, FrameKind::LogChunk | FrameKind::LogRecords)
    }

    /// Passes lines to `take` until it returns `false`. Returns `true` if lines may remain; then call again with the
    /// same `place`, which is `None` at the first call.
    pub fn walk(
        &self,
        assembler: &mut LineAssembler,
        place: &mut Option<Place>,
        take: &mut dyn FnMut(Line<'_>) -> bool,
    ) -> bool {
        let file = match (self.decoded.kind, &self.decoded.intake_meta.file) {
            (FrameKind::LogChunk, Some(file)) => file,
            (FrameKind::LogRecords, _) => return self.close_overdue(assembler, take) || self.walk_records(place, take),
            _ => return self.close_overdue(assembler, take),
        };

        let chunk = FileChunk {
            seq: self.frame.seq,
            received_at: self.decoded.intake_meta.received_at,
            clock_id: clock_id(self.frame),
            file,
            enrichment: &self.decoded.intake_meta.enrichment,
            raw: &self.decoded.raw,
        };
        let Place::Lines(walk) = place.get_or_insert_with(|| Place::Lines(assembler.begin(&chunk))) else {
            return false;
        };
        while let Some(line) = assembler.next(&chunk, walk) {
            if !take(line) {
                return true;
            }
        }
        false
    }

    /// Passes only the lines of earlier frames that this frame's time closes. Returns `true` if some may remain.
    pub(crate) fn close_overdue(&self, assembler: &mut LineAssembler, take: &mut dyn FnMut(Line<'_>) -> bool) -> bool {
        let intake_meta = &self.decoded.intake_meta;
        let clock = clock_id(self.frame);
        // This gateway's idle marker applies to all open lines, and any other frame only to those of its clock.
        let only_clock = if is_idle_marker(&self.decoded) && clock == OWN_CLOCK { None } else { Some(clock) };
        assembler.advance_time(self.frame.seq, intake_meta.received_at, only_clock);

        while let Some(line) = assembler.closed() {
            if !take(line) {
                return true;
            }
        }
        false
    }

    fn walk_records(&self, place: &mut Option<Place>, take: &mut dyn FnMut(Line<'_>) -> bool) -> bool {
        let Place::Records(at) = place.get_or_insert(Place::Records(0)) else { return false };
        let file = self.decoded.intake_meta.file.clone().unwrap_or_default();
        let source = Arc::new(LogFileInfo::new(&file, &self.decoded.intake_meta.enrichment));
        let mut rest = self.decoded.raw.get(*at..).unwrap_or_default();
        while let Some(record) = stored::read(&mut rest) {
            *at = self.decoded.raw.len() - rest.len();
            if !take(Line { source: source.clone(), record }) {
                return true;
            }
        }
        false
    }

    /// Reads the chunk only to track the lines that are unfinished after it.
    pub fn read_open_lines(&self, assembler: &mut LineAssembler) {
        self.walk(assembler, &mut None, &mut |_| true);
    }
}

/// Identifies the clock of a frame's receive time: 0 for this gateway, otherwise a hash of the forwarding node's id.
fn clock_id(frame: &Frame) -> u64 {
    match &frame.origin {
        Some(FrameOrigin::Gateway { node, .. }) => xxhash_rust::xxh3::xxh3_64(&node.0).max(1),
        _ => OWN_CLOCK,
    }
}

/// Closes lines that stay unfinished while no frames arrive.
#[derive(Default)]
pub struct IdleLineTimer {
    /// The receive time of the oldest unfinished line in Unix nanoseconds, and when it was first seen unfinished.
    since: Option<(u64, Instant)>,
}

impl IdleLineTimer {
    /// Returns when the next idle marker is due, if any.
    pub fn due(&mut self, assembler: &LineAssembler) -> Option<Instant> {
        let oldest = assembler.oldest();
        if self.since.map(|(at, _)| at) != oldest {
            self.since = oldest.map(|at| (at, telemetry::now()));
        }
        self.since.map(|(_, seen)| seen + Duration::from_nanos(OPEN_NS))
    }

    /// Appends an empty chunk with the current time, which every reader of the WAL sees.
    pub fn append(&mut self, log: &Log, now: u64) {
        let Some((oldest, _)) = self.since else { return };
        // The time must close the oldest line even if that line came with a clock that is ahead of this one.
        append_idle_marker(log, "", now.max(oldest.saturating_add(OPEN_NS)));
        self.since = Some((oldest, telemetry::now()));
    }
}

pub(super) fn is_idle_marker(decoded: &DecodedFrame) -> bool {
    decoded.kind == FrameKind::LogChunk && decoded.intake_meta.file.is_none()
}

/// Appends an empty chunk with a time. If that fails, the caller's timer retries it.
pub fn append_idle_marker(log: &Log, peer: &str, received_at: u64) {
    let intake_meta = IntakeMetadata { received_at, peer: peer.to_owned(), ..IntakeMetadata::default() };
    let payload = Bytes::from(envelope::header(FrameKind::LogChunk, &intake_meta));
    let frame = NewFrame {
        parts: &[&payload],
        codec: Codec::Raw,
        raw_len: u32::try_from(payload.len()).unwrap_or(u32::MAX),
        appended_at: received_at,
        ..NewFrame::default()
    };
    if let Err(e) = log.append(frame) {
        tracing::debug!(error = %e, "failed to append the idle marker");
    }
}
