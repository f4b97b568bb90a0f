//! Divides the frames of a read among the tenants, and finds the records that need not be sent.
//!
//! Invariant: the result depends only on the frames and on the [`Position`] before them, so a second read finds
//! the same records as the first. A destination without a route has one tenant with an empty name, which gets the
//! frames as they are stored.
//!
//! A *run* lasts from one start or reload to the next. An earlier run may have finished records beyond the cursor.
//! Those get [`Outcome::Earlier`], so that they are neither sent nor counted again.
//!
//! A record is *finished* once it has an outcome. A finished frame that an encoder needs for its state is marked as
//! *done* and stays in its part. What happens to a frame depends on the first of these that applies:
//!
//! 1. It is before [`Slicer::cursor`]. It only restores the state of the encoders, and gets no outcome.
//! 2. It was never in this destination's backlog. It gets the outcome that [`exclusion`] gives it.
//! 3. It is before [`Slicer::sent_upto`]. It only restores the unfinished lines and the counts of repeats.
//! 4. Its repeats are merged, the records that earlier runs have finished are removed, and the rest is routed.
//!
//! Routes see the stored records. A stage that was added after their receipt is applied to the parts.

use logs::chunk::join::LineAssembler;
use process::route::{Recipients, Target};
use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use store::Outcome;
use store::backlog::{Backlog, Purpose, exclusion};
use store::reader::file_lines::Chunk;
use store::reader::progress::Generation;
use store::reader::repeats::{Merged, Repeats, Window};
use store::reader::router::{Parts, Router, Split};
use store::release::Recipient;
use wal::Frame;

/// A place in the WAL from which reading can continue.
#[derive(Clone)]
pub(super) struct Position {
    pub(super) seq: u64,
    /// The lines of files that are unfinished before it.
    pub(super) lines: Rc<LineAssembler>,
    /// The records whose repeats are being counted.
    pub(super) window: Rc<Window>,
}

impl Position {
    /// Returns the frame from which its lines and its window can be read again, if it has any.
    pub(super) fn first_needed_frame(&self) -> Option<u64> {
        self.lines.first_needed_frame().into_iter().chain(self.window.first_needed_frame()).min()
    }
}

/// The frames of one read, by their targets.
#[derive(Default)]
pub(super) struct Slice {
    /// A frame that is marked as done has its outcome already, and only updates the state of an encoder.
    pub(super) parts: Parts,
    /// The outcomes of the records that are in no part, or that are done.
    pub(super) finished: Vec<(Outcome, u64)>,
    /// The number of further records that the destination's conditions do not select.
    pub(super) filtered: u64,
    /// The number of records after routing minus that in the frames. They differ because a line may have several
    /// pieces in the WAL, and may end in a later frame.
    pub(super) surplus: i64,
    /// The frames that are before the cursor, or were never in this destination's backlog.
    pub(super) excluded: Vec<u64>,
}

impl Slice {
    fn finish(&mut self, outcome: Outcome, frame: &Frame) {
        self.count(outcome, frame.items.into());
    }

    fn count(&mut self, outcome: Outcome, items: u64) {
        match self.finished.iter_mut().find(|(known, _)| *known == outcome) {
            Some((_, records)) => *records += items,
            None => self.finished.push((outcome, items)),
        }
    }
}

pub(super) struct Slicer {
    pub(super) backlog: Backlog,
    pub(super) recipient: Recipient,
    pub(super) router: Option<Arc<Router>>,
    /// A destination that has this also has a router.
    pub(super) repeats: Option<Arc<Repeats>>,
    /// The progress of earlier runs, each with the router of its time.
    pub(super) history: Vec<(Generation, Router)>,
    /// The cursor when this run began. The frames before it are read only for the state of the encoders.
    pub(super) cursor: u64,
    /// An earlier run has sent the lines that end before this position.
    pub(super) sent_upto: u64,
    /// An earlier run has counted the excluded and the merged records up to this position.
    pub(super) counted_upto: u64,
    /// Before this position, a stage may have changed records after they were routed.
    pub(super) hidden_upto: Cell<u64>,
    /// Whether the encoder depends on earlier frames, and so needs the finished ones too.
    pub(super) is_stateful: bool,
}

impl Slicer {
    pub(super) fn default_tenant(&self) -> &str {
        self.router.as_deref().map_or("", Router::default_tenant)
    }

    /// Returns how its frames must be read.
    pub(super) fn purpose(&self) -> Purpose {
        if self.router.is_some() || !self.history.is_empty() { Purpose::Route } else { Purpose::Send }
    }

    /// Divides the frames from `start` to `end` by target. Also returns the position at `end`. Without a router its
    /// lines are those of `start`, because the encoder of the parts assembles the lines.
    pub(super) fn slice(
        &self,
        frames: Vec<Frame>,
        start: &Position,
        end: u64,
        recipients: &mut dyn Recipients,
    ) -> (Slice, Position) {
        let mut lines = LineAssembler::clone(&start.lines);
        let mut window = Window::clone(&start.window);
        let mut slice = Slice::default();
        let mut split = Split::default();
        for frame in frames {
            for part in self.needed_parts(frame, &mut lines, &mut window, &mut slice) {
                match &self.router {
                    Some(router) => router.route(&part, &mut lines, recipients, &mut split),
                    None => {
                        split.parts.entry(recipients.redirect(Target::Tenant(String::new()))).or_default().push(part)
                    }
                }
            }
        }

        let unwanted = split.parts.remove(&Target::Unwanted).unwrap_or_default();
        slice.filtered = self.records(&unwanted);
        if self.purpose() == Purpose::Route {
            let first_seq = start.first_needed_frame().unwrap_or(start.seq);
            for part in split.parts.values_mut().flatten() {
                if self.backlog.prepare_part(first_seq, part) {
                    self.hidden_upto.update(|upto| upto.max(end));
                }
            }
        }
        slice.parts = split.parts;
        slice.surplus += split.surplus;
        (slice, Position { seq: end, lines: Rc::new(lines), window: Rc::new(window) })
    }

    pub(super) fn is_done(&self, frame: &Frame) -> bool {
        frame.is_done(self.recipient.id())
    }

    /// Returns the number of the records that are not done.
    pub(super) fn records(&self, frames: &[Frame]) -> u64 {
        frames.iter().filter(|frame| !self.is_done(frame)).map(|frame| u64::from(frame.items)).sum()
    }

    /// Returns `outcome`, or [`Outcome::Earlier`] if an earlier run has already counted the frame.
    fn unless_counted(&self, outcome: Outcome, frame: &Frame) -> Outcome {
        if frame.seq < self.counted_upto { Outcome::Earlier } else { outcome }
    }

    /// Marks a finished frame as done, and returns it if the encoder needs it for its state.
    fn for_state(&self, mut frame: Frame) -> Option<Frame> {
        frame.done.push(self.recipient.id().delivered().to_string());
        if self.is_stateful { Some(frame) } else { None }
    }

    /// Returns what is left of a frame for its tenants, and notes the outcomes of the rest.
    fn needed_parts(
        &self,
        mut frame: Frame,
        lines: &mut LineAssembler,
        window: &mut Window,
        slice: &mut Slice,
    ) -> Vec<Frame> {
        // This also adapts the frame to a renamed destination, so every frame needs the call.
        let excluded_as = exclusion(&self.recipient, &mut frame);
        if frame.seq < self.cursor || excluded_as.is_some() {
            slice.excluded.push(frame.seq);
        }
        if frame.seq < self.cursor {
            return self.for_state_unless_foreign(frame);
        }
        if let Some(outcome) = excluded_as {
            slice.finish(self.unless_counted(outcome, &frame), &frame);
            return self.for_state_unless_foreign(frame);
        }
        if frame.seq < self.sent_upto {
            slice.finish(Outcome::Earlier, &frame);
            self.restore_lines_and_repeats(frame, lines, window);
            return Vec::new();
        }

        let Some(repeats) = &self.repeats else { return self.apply_history(frame, lines, slice) };
        let outcome_of_repeats = self.unless_counted(Outcome::Unwanted, &frame);
        let Merged { frames, repeats: merged_records, surplus } = repeats.merge(frame, lines, window);
        slice.count(outcome_of_repeats, merged_records);
        slice.surplus += surplus;
        frames.into_iter().flat_map(|frame| self.apply_history(frame, lines, slice)).collect()
    }

    /// A foreign frame is a copy for another destination, which must not change this encoder's state.
    fn for_state_unless_foreign(&self, frame: Frame) -> Vec<Frame> {
        if self.recipient.is_foreign(&frame) { Vec::new() } else { Vec::from_iter(self.for_state(frame)) }
    }

    /// Reads a frame that was sent, only for the unfinished lines and the repeats that later frames continue.
    fn restore_lines_and_repeats(&self, frame: Frame, lines: &mut LineAssembler, window: &mut Window) {
        if let Some(repeats) = &self.repeats {
            repeats.merge(frame, lines, window);
        } else if let Some(chunk) = Chunk::open(&frame) {
            chunk.read_open_lines(lines);
        }
    }

    /// Removes the records that were finished under the rules of their time, whichever tenant they have now.
    fn apply_history(&self, frame: Frame, lines: &mut LineAssembler, slice: &mut Slice) -> Vec<Frame> {
        let seq = frame.seq;
        let mut unfinished = vec![frame];
        let mut needed = Vec::new();
        for (generation, router) in self.history.iter().filter(|(generation, _)| seq < generation.upto) {
            let mut by_progress = ByProgress { generation, seq, wants_finished: self.is_stateful };
            let mut split = Split::default();
            for part in &unfinished {
                router.route(part, lines, &mut by_progress, &mut split);
            }
            slice.surplus += split.surplus;
            unfinished = split.parts.remove(&UNFINISHED_PART).unwrap_or_default();
            for part in split.parts.into_values().flatten() {
                slice.finish(Outcome::Earlier, &part);
                if let Some(part) = self.for_state(part) {
                    needed.push(part);
                }
            }
        }
        needed.append(&mut unfinished);
        needed
    }
}

/// A router identifies parts by [`Target`], so two targets serve as the keys of the parts that [`ByProgress`] makes.
/// They do not have their usual meaning here.
const UNFINISHED_PART: Target = Target::Tenant(String::new());
const FINISHED_PART: Target = Target::Unwanted;

/// Separates the records of one frame that an earlier run has finished.
struct ByProgress<'a> {
    generation: &'a Generation,
    seq: u64,
    wants_finished: bool,
}

impl ByProgress<'_> {
    /// Whether the earlier run has finished the records that its rules gave to `target`.
    fn was_finished(&self, target: &Target) -> bool {
        match target {
            Target::Tenant(name) => self.generation.is_finished(name, self.seq),
            // That run has quarantined these records.
            Target::InvalidTenant(_) | Target::ExcessTenant(_) => true,
            // That run has not sent these records, and the current `where` may select them.
            Target::Unwanted => false,
        }
    }
}

impl Recipients for ByProgress<'_> {
    fn redirect(&mut self, target: Target) -> Target {
        if self.was_finished(&target) { FINISHED_PART } else { UNFINISHED_PART }
    }

    fn wants(&mut self, target: &Target) -> bool {
        self.wants_finished || *target == UNFINISHED_PART
    }
}
