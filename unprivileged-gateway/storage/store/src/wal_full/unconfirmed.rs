//! Finds the records of a backlog that its destination still needs, and that no other backend has confirmed.
//!
//! Each frame passes a chain of routers. The first keeps what the destination wants, and each of the others removes
//! what the destination has already got or another backend has confirmed. A line of a file belongs to the frame in
//! which it ends.

use crate::Store;
use crate::backlog::exclusion;
use crate::confirmed::{ConfirmedFrames, Scope};
use crate::needed::Backlog;
use crate::reader::BATCH_BYTES;
use crate::reader::file_lines::{self, OTLP_LINE_BYTES};
use crate::reader::progress::{Generation, SourceLabels};
use crate::reader::router::{InvalidRoute, Router, Split};
use crate::recipient::Recipient;
use config::{Config, DestinationRef, Routing};
use logs::chunk::FileLabels;
use logs::chunk::join::LineAssembler;
use process::route::{Recipients, Target};
use std::collections::VecDeque;
use std::error::Error;
use wal::{Frame, ReadError, Reader};

/// A router identifies its parts by [`Target`], so two targets stand for the records that stay and for the others.
const STAYS: Target = Target::Tenant(String::new());
const REMOVED: Target = Target::Unwanted;

/// Keeps the records whose target meets a condition.
struct Keeping<'a>(&'a dyn Fn(&Target) -> bool);

impl Recipients for Keeping<'_> {
    fn redirect(&mut self, target: Target) -> Target {
        if self.0(&target) { STAYS } else { REMOVED }
    }

    fn wants(&mut self, target: &Target) -> bool {
        *target == STAYS
    }
}

fn keep(router: &Router, frames: &[Frame], lines: &mut LineAssembler, stays: &dyn Fn(&Target) -> bool) -> Vec<Frame> {
    let mut split = Split::default();
    for frame in frames {
        router.route(frame, lines, &mut Keeping(stays), &mut split);
    }
    let mut kept = split.parts.remove(&STAYS).unwrap_or_default();
    kept.retain(|part| part.items > 0);
    kept
}

pub(super) fn records_in(parts: &[Frame]) -> u64 {
    parts.iter().map(|part| u64::from(part.items)).sum()
}

/// A frame of the backlog.
pub(super) struct Examined {
    pub(super) seq: u64,
    pub(super) stored_bytes: u64,
    /// The number of its records that the destination still needs.
    pub(super) needed_records: u64,
    /// The unconfirmed ones among them, as frames with whole lines.
    pub(super) unconfirmed: Vec<Frame>,
}

impl Examined {
    /// Returns the size of the unconfirmed records as copies, which are never compressed.
    pub(super) fn unconfirmed_bytes(&self) -> u64 {
        self.unconfirmed.iter().map(|part| u64::from(part.raw_len)).sum()
    }
}

/// Reads a backlog from its beginning.
pub(super) struct Examination {
    reader: Reader,
    frames: VecDeque<Frame>,
    /// The frames before this one are read only for the lines that continue after it.
    start: u64,
    lines: LineAssembler,
    recipient: Recipient,
    wanted: Router,
    /// The progress of the destination's tenants beyond its cursor.
    delivered: Vec<(Generation, Router)>,
    /// There is no router if a scope includes all records of the destination.
    confirmed: Vec<(ConfirmedFrames, Option<Router>)>,
}

impl Examination {
    /// Returns `None` if nothing of the backlog is confirmed.
    pub(super) fn begin(
        store: &Store,
        config: &Config,
        to: DestinationRef<'_>,
        backlog: &Backlog<'_>,
    ) -> Result<Option<Examination>, Box<dyn Error>> {
        let Backlog { shard, ledger } = backlog;
        let Some(cursor) = shard.log.cursor(&ledger.id) else { return Ok(None) };
        let start = backlog.start().max(cursor.sent_upto);
        let files = file_lines::labels(config);
        let scope = Scope::of(to, &files);
        let router = |routing: &Routing, labels: &SourceLabels| -> Result<Router, InvalidRoute> {
            let files = FileLabels { files: labels.clone(), ..FileLabels::clone(&files) };
            let router = Router::new(&ledger.id, routing, &files, shard.signal)?;
            Ok(router.unwrap_or_else(|| Router::assembling(&ledger.id, &files, shard.signal)))
        };

        let mut confirmed = Vec::new();
        for frames in shard.confirmed.since(start) {
            if frames.scope.includes(&scope) {
                confirmed.push((frames, None));
            } else if frames.scope.can_be_tested_for(&scope) {
                let router = router(&frames.scope.routing, &frames.scope.labels)?;
                confirmed.push((frames, Some(router)));
            }
        }
        if confirmed.is_empty() {
            return Ok(None);
        }

        let mut delivered = Vec::new();
        for run in backlog.progress(store)? {
            let router = router(&run.routing, &run.labels)?;
            delivered.push((run, router));
        }
        Ok(Some(Examination {
            reader: shard.log.search_reader(cursor.seq),
            frames: VecDeque::new(),
            start,
            lines: file_lines::assembler(file_lines::open_line_bytes(config), OTLP_LINE_BYTES),
            recipient: Recipient::new(config, &ledger.id),
            wanted: router(&scope.routing, &files.files)?,
            delivered,
            confirmed,
        }))
    }

    /// Returns the next frame of the backlog, or `None` at the end of the WAL.
    pub(super) fn next_frame(&mut self) -> Result<Option<Examined>, ReadError> {
        loop {
            if let Some(frame) = self.frames.pop_front() {
                let (seq, stored_bytes) = (frame.seq, frame.payload.len() as u64);
                let needed = self.needed_parts(frame);
                if seq >= self.start {
                    let needed_records = records_in(&needed);
                    let unconfirmed = self.unconfirmed_parts(seq, needed);
                    return Ok(Some(Examined { seq, stored_bytes, needed_records, unconfirmed }));
                }
                continue;
            }

            let batch = self.reader.read(BATCH_BYTES)?;
            if batch.frames.is_empty() && batch.skipped.is_empty() {
                return Ok(None);
            }
            self.frames = batch.frames.into();
        }
    }

    fn needed_parts(&mut self, mut frame: Frame) -> Vec<Frame> {
        if exclusion(&self.recipient, &mut frame).is_some() {
            return Vec::new();
        }
        let seq = frame.seq;
        let mut parts = keep(&self.wanted, &[frame], &mut self.lines, &|target| *target != Target::Unwanted);
        for (run, router) in &self.delivered {
            let is_unfinished = |target: &Target| !matches!(target, Target::Tenant(name) if run.is_finished(name, seq));
            parts = keep(router, &parts, &mut self.lines.new_empty(), &is_unfinished);
        }
        parts
    }

    fn unconfirmed_parts(&self, seq: u64, mut parts: Vec<Frame>) -> Vec<Frame> {
        for (_, router) in self.confirmed.iter().filter(|(frames, _)| frames.contains(seq)) {
            let Some(router) = router else { return Vec::new() };
            parts = keep(router, &parts, &mut self.lines.new_empty(), &|target| *target == Target::Unwanted);
        }
        parts
    }
}
