//! Reads frames as lines of log files, using [`model::chunk::join`].
//!
//! Every frame's receive time closes lines that have been open for too long. When no frame comes, [`IdleLineTimer`] appends an empty
//! one, so the result depends on the WAL alone.

use crate::destinations_of;
use crate::frame_codec::{self, DecodedFrame};
use bytes::Bytes;
use config::Config;
use model::Malformed;
use model::chunk::FileLabels;
use model::chunk::join::{self, FileChunk, Line, LineAssembler, OPEN_NS};
use model::envelope::{self, IntakeMetadata, Kind};
use model::signal::Signal;
use std::sync::Arc;
use std::time::{Duration, Instant};
use wal::{Codec, Frame, Log, NewFrame, Origin};

/// Longer lines are cut on their way to an OTLP destination: what the log keeps whole. Unit: bytes.
pub const OTLP_LINE_BYTES: usize = 1 << 20;
/// A line is joined to a little more than its destination takes, so that the encoder that cuts it sees that there was more. Unit: bytes.
const BEYOND_LIMIT_BYTES: usize = 8;
/// Share of the memory budget for lines that are open, of all destinations together. Unit: 1/n.
const OPEN_SHARE: u64 = 8;
/// Minimum memory for a destination's open lines. Unit: bytes.
const OPEN_BYTES_MIN: u64 = 256 << 10;

/// An assembler for a destination whose lines end at `line_bytes`.
pub fn joiner(config: &Config, line_bytes: usize) -> LineAssembler {
    let readers = destinations_of(config, Signal::Logs).len();
    let space = (config.memory.budget / OPEN_SHARE / readers.max(1) as u64).max(OPEN_BYTES_MIN);
    LineAssembler::new(line_bytes.saturating_add(BEYOND_LIMIT_BYTES), usize::try_from(space).unwrap_or(usize::MAX))
}

/// Labels of files as configured.
pub fn labels(config: &Config) -> Arc<FileLabels> {
    let logs = config.logs.clone().unwrap_or_default();
    Arc::new(FileLabels {
        pods: logs.pods.map(|pods| pods.labels).unwrap_or_default(),
        files: logs.files.into_iter().map(|(name, files)| (name, files.labels)).collect(),
    })
}

/// A decoded frame of the logs WAL.
pub struct Chunk<'a> {
    frame: &'a Frame,
    kind: Kind,
    pub intake_meta: IntakeMetadata,
    raw: Bytes,
}

impl<'a> Chunk<'a> {
    pub fn read(frame: &'a Frame) -> Result<Chunk<'a>, Malformed> {
        let DecodedFrame { kind, intake_meta, raw } = frame_codec::open(frame)?;
        Ok(Chunk { frame, kind, intake_meta, raw })
    }

    /// None: it cannot be read.
    pub fn open(frame: &'a Frame) -> Option<Chunk<'a>> {
        Chunk::read(frame).ok()
    }

    /// An OTLP request, if it is one.
    pub fn otlp(&self) -> Option<&Bytes> {
        (self.kind == Kind::OtlpLogs).then_some(&self.raw)
    }

    /// Gives lines to `take` until it has enough (false). True: there is more; call again with the same `place`.
    pub fn walk(
        &self,
        joiner: &mut LineAssembler,
        place: &mut Option<join::Walk>,
        take: &mut dyn FnMut(Line<'_>) -> bool,
    ) -> bool {
        let file = self.intake_meta.file.as_ref().filter(|_| self.kind == Kind::LogChunk);
        let (seq, received_at) = (self.frame.seq, self.intake_meta.received_at);
        let whose = clock_id(self.frame);
        let Some(file) = file else {
            // The idle marker applies to all open lines.
            let is_closing = self.kind == Kind::LogChunk && whose == 0;
            joiner.advance_time(seq, received_at, (!is_closing).then_some(whose));
            while let Some(line) = joiner.closed() {
                if !take(line) {
                    return true;
                }
            }
            return false;
        };
        let piece = FileChunk {
            seq,
            received_at,
            clock_id: whose,
            file,
            enrichment: &self.intake_meta.enrichment,
            raw: &self.raw,
        };
        let walk = place.get_or_insert_with(|| joiner.begin(&piece));
        while let Some(line) = joiner.next(&piece, walk) {
            if !take(line) {
                return true;
            }
        }
        false
    }

    /// Reads it only to track the lines that stay open after it.
    pub fn read_open_lines(&self, joiner: &mut LineAssembler) {
        self.walk(joiner, &mut None, &mut |_| true);
    }
}

/// By whose clock a frame was received: 0 for this gateway, else a number of the one that sent it on.
fn clock_id(frame: &Frame) -> u64 {
    match &frame.origin {
        Some(Origin::Gateway { node, .. }) => xxhash_rust::xxh3::xxh3_64(&node.0).max(1),
        _ => 0,
    }
}

/// Watches for a line that stays open while the log is silent.
#[derive(Default)]
pub struct IdleLineTimer {
    /// When the oldest open line came in (unix ns), and when we first saw it open.
    since: Option<(u64, Instant)>,
}

impl IdleLineTimer {
    /// When the next idle marker is due, if any.
    pub fn due(&mut self, joiner: &LineAssembler) -> Option<Instant> {
        let oldest = joiner.oldest();
        if self.since.map(|(at, _)| at) != oldest {
            self.since = oldest.map(|at| (at, Instant::now()));
        }
        self.since.map(|(_, seen)| seen + Duration::from_nanos(OPEN_NS))
    }

    /// Appends an empty chunk that carries the current time. It holds no record; every reader of the log sees it.
    pub fn append(&mut self, log: &Log, now: u64) {
        let Some((oldest, _)) = self.since else { return };
        let received_at = now.max(oldest.saturating_add(OPEN_NS));
        let payload =
            Bytes::from(envelope::header(Kind::LogChunk, &IntakeMetadata { received_at, ..IntakeMetadata::default() }));
        let frame = NewFrame {
            parts: &[&payload],
            codec: Codec::Raw,
            raw_len: u32::try_from(payload.len()).unwrap_or(u32::MAX),
            appended_at: received_at,
            ..NewFrame::default()
        };
        // If the append fails, it is retried after another timeout.
        if let Err(e) = log.append(frame) {
            tracing::debug!(error = %e, "idle marker for an open line not appended");
        }
        self.since = Some((oldest, Instant::now()));
    }
}
