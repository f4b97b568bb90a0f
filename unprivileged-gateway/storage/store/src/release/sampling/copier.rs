//! Copies the records of chosen traces from the frames of one WAL to its end, addressed to one destination.
//!
//! A destination with tail sampling skips the original spans, which are stored as if they were already delivered to it,
//! and gets these copies instead. Of logs it gets the originals, and copies of the lines that it has held back.
//!
//! A frame is stored with a *done set*, which lists the cursors that skip it, either as *delivered* or as *excluded*
//! by `intake: false`. A [`Chooser`] is called for each record, and returns `None` if it is not to be copied.

use crate::incoming::Refusal;
use crate::reader::file_lines::{self, OTLP_LINE_BYTES};
use crate::recipient::{self, Recipient, is_copy};
use crate::release::search::{Extract, Found, RecordFinder, append_copy, read_frames};
use crate::sampler_cursor::cursor_of;
use crate::{Releases, SCRAPE_SKIPPED_FROM, SignalLog, frame_codec, view_id};
use config::Routing;
use logs::chunk::FileLabels;
use model::envelope::{FrameKind, IntakeMetadata};
use model::signal::Signal;
use process::FrameFields;
use process::release::{Matcher, Selection};
use process::route::Route;
use process::sampling::Chooser;
use sampling::TraceId;
use std::collections::HashMap;
use std::ops::ControlFlow;
use std::sync::Arc;
use telemetry::SteadyClock;
use wal::{Appended, DestinationId, Frame};

/// What a frame is to a sampler.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FrameRole {
    /// The destination gets it directly, or not at all.
    Foreign,
    /// The sampler has to decide which of its records are sent.
    Undecided,
    /// An edge has released it, so all of it is sent.
    Released,
    /// A member that has left has passed it, and has handed it over.
    Inherited,
}

impl FrameRole {
    pub(super) fn is_undecided(self) -> bool {
        matches!(self, FrameRole::Undecided | FrameRole::Released)
    }
}

fn is_excluded(frame: &Frame, cursor: &DestinationId) -> bool {
    frame.is_done(cursor) && !frame.was_delivered(cursor)
}

/// Whether a leaving member has handed the frame over as a retained one that is too old for the local view.
fn is_old_history(frame: &Frame) -> bool {
    frame.is_done(&view_id())
}

/// The copies of one frame.
#[derive(Default)]
pub struct Copied {
    pub seqs: Vec<u64>,
    pub records: u64,
}

pub struct Copier {
    releases: Arc<Releases>,
    signal: Signal,
    shard: usize,
    recipient: Recipient,
    sampler_cursor: DestinationId,
    /// The destination's `where`.
    route: Option<Route>,
    /// The part of `route` that also applies to released records, because `release_ignores` does not name it.
    release_route: Option<Route>,
    files: FileLabels,
    everything: Matcher,
}

impl Copier {
    /// `routing` must be valid, as it is in a checked configuration.
    pub fn new(
        releases: &Arc<Releases>,
        shard: &SignalLog,
        recipient: Recipient,
        routing: &Routing,
        files: &FileLabels,
    ) -> Copier {
        let compile = |settings| Route::new(&settings, shard.signal).ok();
        Copier {
            releases: releases.clone(),
            signal: shard.signal,
            shard: shard.shard,
            sampler_cursor: cursor_of(recipient.id()),
            recipient,
            route: routing.route().and_then(compile),
            release_route: routing.release_route().and_then(compile),
            files: files.for_conditions(),
            everything: Matcher::new(&Selection::default()),
        }
    }

    pub fn shard(&self) -> &SignalLog {
        &self.releases.store.shards(self.signal)[self.shard]
    }

    pub fn clock(&self) -> &SteadyClock {
        self.releases.store.telemetry().clock()
    }

    pub fn destination(&self) -> &DestinationId {
        self.recipient.id()
    }

    pub fn cursor(&self) -> &DestinationId {
        &self.sampler_cursor
    }

    /// Classifies a frame. If the destination was renamed, this also updates the frame's done set to the new name.
    pub fn role(&self, frame: &mut Frame) -> FrameRole {
        self.recipient.follow_rename(frame);
        let is_released = recipient::is_released(frame);
        let bypasses_sampler = match self.signal {
            Signal::Traces => !frame.was_delivered(self.destination()),
            _ => is_released || is_excluded(frame, self.destination()),
        };
        if bypasses_sampler || is_copy(frame) || is_excluded(frame, &self.sampler_cursor) || is_old_history(frame) {
            return FrameRole::Foreign;
        }

        let was_passed_by_other_member = frame.is_done(&self.sampler_cursor);
        if was_passed_by_other_member {
            return if is_released { FrameRole::Foreign } else { FrameRole::Inherited };
        }
        if is_released { FrameRole::Released } else { FrameRole::Undecided }
    }

    /// Whether a frame is a copy for this destination.
    pub fn is_own_copy(&self, frame: &Frame) -> bool {
        is_copy(frame) && !self.recipient.is_foreign(frame)
    }

    /// Returns the chosen records that the destination wants. For logs, `choose` sees only lines that are held back.
    fn extract(&self, frame: &Frame, choose: Chooser<'_>) -> Option<Vec<Extract>> {
        if self.signal == Signal::Logs { self.extract_lines(frame, choose) } else { self.extract_spans(frame, choose) }
    }

    fn extract_lines(&self, frame: &Frame, choose: Chooser<'_>) -> Option<Vec<Extract>> {
        let finder = RecordFinder { matcher: &self.everything, files: &self.files };
        let route = self.route.as_ref()?;
        let release_route = self.release_route.as_ref()?;
        let mut assembler = file_lines::assembler(0, OTLP_LINE_BYTES);
        let only_target = 0..1;
        finder.extract(frame, &mut assembler, only_target, &mut |_, line, is_of_chunk| {
            let Some(id) = line.trace_id() else { return false };
            let is_releasable = !is_of_chunk && !line.is_wanted(route) && line.is_wanted(release_route);
            is_releasable && choose(id, line).is_some()
        })
    }

    fn extract_spans(&self, frame: &Frame, choose: Chooser<'_>) -> Option<Vec<Extract>> {
        let decoded = frame_codec::open(frame).ok().filter(|decoded| decoded.kind == FrameKind::OtlpTraces)?;
        let intake_meta = &decoded.intake_meta;
        let source = intake_meta.source_name(decoded.kind);
        let route = if intake_meta.released.is_some() {
            self.release_route.as_ref().or(self.route.as_ref())
        } else {
            self.route.as_ref()
        };

        let fields = FrameFields::of(&source, intake_meta);
        let part = process::sampling::select(fields, &decoded.raw, intake_meta, &mut |id, span| {
            let choice = choose(id, span)?;
            if route.is_none_or(|route| span.is_wanted(route)) { Some(choice) } else { None }
        });
        let part = part.ok()?;
        if part.items == 0 {
            return Some(Vec::new());
        }

        let intake_meta = IntakeMetadata { resources: part.resources, ..intake_meta.clone() };
        Some(vec![Extract { target: 0, kind: decoded.kind, intake_meta, body: part.body, items: part.items }])
    }

    /// Shows `choose` the records of a frame that a copy could have.
    pub(super) fn visit(&self, frame: &Frame, choose: Chooser<'_>) {
        self.extract(frame, choose);
    }

    /// Returns the traces whose records an earlier member has sent from an inherited frame, if the frame says so. They
    /// are the sorted low halves of their keys.
    pub fn sent_from(&self, frame: &Frame) -> Option<Vec<u32>> {
        if !frame.is_done(&self.sampler_cursor) {
            return None;
        }
        let sent = frame_codec::open(frame).ok()?.intake_meta.sent;
        sent.into_iter().find(|(name, _)| self.recipient.is_named(name)).map(|(_, keys)| keys)
    }

    /// Appends the chosen records of a frame. Returns `None` if the frame cannot be read.
    pub fn copy(&self, frame: &Frame, choose: Chooser<'_>) -> Result<Option<Copied>, Refusal> {
        let Some(extracts) = self.extract(frame, choose) else { return Ok(None) };
        let shard = self.shard();
        let mut copied = Copied::default();
        for extract in extracts {
            // Senders are refused earlier, so that there is room for the copies that free the WAL.
            self.releases.store.check_capacity_below(shard, SCRAPE_SKIPPED_FROM)?;
            copied.records += u64::from(extract.items);
            match append_copy(self.destination(), frame, extract, |copy| shard.log.append_into_reserve(copy)) {
                Ok(Appended::New { seq }) => copied.seqs.push(seq),
                Ok(_) => unreachable!("a frame without an origin is always new"),
                Err(refused) => return Err(self.releases.store.refusal(shard, &refused)),
            }
        }
        Ok(Some(copied))
    }

    /// Counts the keys of the records of some traces that releases have copied since a position. Returns `None` while a
    /// release runs, or if the WAL cannot be read.
    pub fn released(&self, from: u64, is_wanted: &dyn Fn(TraceId) -> bool) -> Option<HashMap<u64, u32>> {
        let log = &self.shard().log;
        let releases = &self.releases;
        let _turn = releases.turn.try_lock()?;
        let mut keys = HashMap::new();
        for range in releases.notes.copies(log).ok()? {
            let read = read_frames(log, range.start.max(from)..range.end, &mut |found| {
                if let Found::Frame(frame) = found
                    && self.is_own_copy(frame)
                {
                    self.count_keys(frame, is_wanted, &mut keys);
                }
                Ok(ControlFlow::Continue(()))
            });
            read.ok()?;
        }
        Some(keys)
    }

    fn count_keys(&self, copy: &Frame, is_wanted: &dyn Fn(TraceId) -> bool, keys: &mut HashMap<u64, u32>) {
        self.visit(copy, &mut |id, record| {
            if is_wanted(id) {
                *keys.entry(record.key()).or_default() += 1;
            }
            None
        });
    }
}
