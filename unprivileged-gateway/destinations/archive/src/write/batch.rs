//! Reads the frames of one batch, passes the wanted records to its objects, and counts the outcome of each record.
//!
//! The counts take effect only with the step of the cursor, after all objects are committed.
//!
//! A line of a file may end in a later frame than it begins. The cursor must then stay at its beginning, and another
//! member would repeat the frames after that. So a batch reads a little further for a frame that leaves no line open.

use super::WriteError;
use super::objects::Objects;
use crate::format::RecordReader;
use logs::chunk::join::LineAssembler;
use process::route::{Recipients, Target};
use store::backlog::{Backlog, Purpose, exclusion};
use store::reader::BATCH_BYTES;
use store::reader::file_lines::Chunk;
use store::reader::router::{Router, Split};
use store::release::Recipient;
use store::{Counts, Coverage, CursorStep, Ledger, Outcome, QuarantineItem};
use wal::{Frame, Log, Skipped};

/// How far a batch reads beyond its end while a line is open.
const FURTHER_BYTES_MAX: usize = 8 << 20;
/// How much the parts of one frame may repeat of what their records share.
const COPIED_BYTES_MAX: usize = 16 << 20;
/// The tenant of the records beyond that.
const UNDECIDED: &str = "undecided";

/// What a batch reads from.
pub(super) struct Input {
    pub(super) log: Log,
    pub(super) backlog: Backlog,
    pub(super) recipient: Recipient,
    pub(super) ledger: std::sync::Arc<Ledger>,
    /// The tenant of all records, unless the destination chooses one for each.
    pub(super) fixed_tenant: String,
}

/// Where a batch ends.
pub(super) enum End<'a> {
    /// Before this frame.
    Exactly(u64),
    /// Soon after this frame, after an object has this size, or after the function has returned true.
    About { seq: u64, object_bytes: u64, is_late: &'a dyn Fn() -> bool },
}

pub(super) struct Batch<'a> {
    input: &'a Input,
    router: Router,
    records: RecordReader,
    pub(super) objects: Objects<'a>,
    pub(super) lines: LineAssembler,
    pub(super) step: CursorStep,
    /// Frames that cannot be read. They have no outcome until the quarantine has them.
    pub(super) rejected: Vec<QuarantineItem>,
    /// The stored size of its frames.
    pub(super) wal_bytes: u64,
    /// The number of records in the WAL before its end.
    items_before_end: u64,
    /// The records that are in its objects, and those that the route does not select.
    archived: u64,
    filtered: u64,
    /// By how many these two and the rejected records exceed those of their frames, because lines have pieces.
    surplus: i64,
}

impl<'a> Batch<'a> {
    pub(super) fn new(
        input: &'a Input,
        router: Router,
        records: RecordReader,
        objects: Objects<'a>,
        lines: LineAssembler,
    ) -> Batch<'a> {
        let cursor = input.log.cursor(&input.ledger.id).unwrap_or_default();
        Batch {
            input,
            router,
            records,
            objects,
            lines,
            step: CursorStep { seq: cursor.seq, sent_upto: cursor.seq, ..CursorStep::default() },
            rejected: Vec::new(),
            wal_bytes: 0,
            items_before_end: cursor.items,
            archived: 0,
            filtered: 0,
            surplus: 0,
        }
    }

    /// Reads from the cursor on. Returns whether it has ended before all that is in the WAL.
    pub(super) async fn read(&mut self, end: &End<'_>) -> Result<bool, WriteError> {
        let (End::Exactly(end_seq) | End::About { seq: end_seq, .. }) = *end;
        let mut reader = self.input.log.reader(self.step.seq);
        let mut further_bytes = 0;
        let mut is_enough = false;
        loop {
            let Some(read) = self.input.backlog.read(&mut reader, BATCH_BYTES, Purpose::Route) else {
                let may_end = matches!(end, End::About { .. }) && self.step.seq > self.objects.plan.from;
                return if may_end { Ok(false) } else { Err(WriteError::Waiting) };
            };
            if read.frames.is_empty() && read.skipped.is_empty() {
                self.step.extend(self.step.seq.max(reader.position().min(end_seq)), 0);
                return Ok(false);
            }

            for gap in read.skipped.iter().filter(|gap| gap.from < end_seq || matches!(end, End::About { .. })) {
                self.skip(gap);
            }
            for frame in read.frames {
                let may_end = match end {
                    End::Exactly(_) => frame.seq >= end_seq,
                    End::About { .. } => {
                        let is_due = frame.seq >= end_seq || is_enough || !self.rejected.is_empty();
                        further_bytes += if is_due { frame.raw_len as usize } else { 0 };
                        is_due && (self.lines.first_needed_frame().is_none() || further_bytes > FURTHER_BYTES_MAX)
                    }
                };
                if may_end {
                    let seq = if matches!(end, End::Exactly(_)) { self.step.seq.max(end_seq) } else { frame.seq };
                    self.step.extend(seq, 0);
                    return Ok(frame.seq < end_seq);
                }
                self.add(frame);
            }

            self.objects.upload_parts().await?;
            if let End::About { object_bytes, is_late, .. } = end {
                is_enough |=
                    self.step.seq > self.objects.plan.from && (self.objects.is_full(*object_bytes) || is_late());
            }
            self.input.ledger.acts_in(std::time::Duration::ZERO);
            tokio::task::yield_now().await;
        }
    }

    fn skip(&mut self, gap: &Skipped) {
        self.input.backlog.report_gap(gap);
        self.step.extend(gap.to, gap.items);
        self.items_before_end += gap.items;
        let outcome = if gap.to <= self.objects.plan.from { Outcome::Earlier } else { Outcome::Damaged };
        self.step.counts.add(outcome, gap.items, 0);
    }

    fn add(&mut self, mut frame: Frame) {
        let (seq, items) = (frame.seq, u64::from(frame.items));
        self.step.extend(seq + 1, items);
        self.items_before_end = frame.items_before + items;
        self.wal_bytes += frame.payload.len() as u64;
        if !self.objects.is_saved() {
            self.objects.plan.last_frame = (seq, frame.hash as u64);
        }

        let Input { backlog, recipient, .. } = self.input;
        let omitted = exclusion(recipient, &mut frame).or_else(|| backlog.expired(seq));
        if seq < self.objects.plan.from {
            if let (None, Some(chunk)) = (omitted, Chunk::open(&frame)) {
                chunk.read_open_lines(&mut self.lines);
            }
            return self.step.counts.add(Outcome::Earlier, items, 0);
        }
        if let Some(outcome) = omitted {
            return self.step.counts.add(outcome, items, 0);
        }

        let rejected_before = self.rejected.len();
        self.route(&frame);
        if self.rejected.len() == rejected_before {
            self.step.confirm(seq..seq + 1, Coverage::Selected);
        }
    }

    fn route(&mut self, frame: &Frame) {
        let first_seq = self.lines.first_needed_frame().unwrap_or(frame.seq);
        let mut split = Split::default();
        self.router.route(frame, &mut self.lines, &mut AnyTenant::default(), &mut split);
        self.surplus += split.surplus;

        for (target, parts) in split.parts {
            let (Target::Tenant(tenant) | Target::InvalidTenant(tenant) | Target::ExcessTenant(tenant)) = &target
            else {
                self.filtered += parts.iter().map(|part| u64::from(part.items)).sum::<u64>();
                continue;
            };
            for mut part in parts {
                self.input.backlog.prepare_part(first_seq, &mut part);
                self.archive(&part, if tenant.is_empty() { &self.input.fixed_tenant } else { tenant });
            }
        }
    }

    fn archive(&mut self, part: &Frame, tenant: &str) {
        let Batch { records, objects, archived, step, .. } = self;
        let read = records.read(part, tenant, &mut |group, record| {
            objects.add(group, record);
            *archived += 1;
            step.counts.cut += u64::from(record.is_cut());
        });
        if let Err(error) = read {
            let Ledger { id, signal, .. } = &*self.input.ledger;
            self.rejected.push(QuarantineItem::of_frame(id, *signal, part, "malformed", &error.to_string()));
        }
    }

    /// Returns the step of the cursor. The rejected frames must be in the quarantine.
    pub(super) fn finish(&mut self, object_bytes: u64) -> Result<CursorStep, WriteError> {
        let mut step = std::mem::take(&mut self.step);
        for item in &self.rejected {
            step.counts.add(self.input.backlog.outcome_of(item, item.seq()), item.items, item.bytes());
        }
        count_pieces(&mut step.counts, (self.archived, object_bytes), self.filtered, self.surplus);

        let Some(seq) = self.lines.first_needed_frame() else { return Ok(step) };
        let first_needed = self.input.log.search_reader(seq).read(1)?.frames.into_iter().next();
        if let Some(frame) = first_needed.filter(|frame| frame.seq == seq) {
            step.seq = seq;
            step.items = step.items.saturating_sub(self.items_before_end - frame.items_before);
        }
        Ok(step)
    }
}

/// Adds the outcomes of routed records in the unit of the ledger, in which each piece of a line is one record.
fn count_pieces(counts: &mut Counts, (archived, bytes): (u64, u64), filtered: u64, surplus: i64) {
    let pieces = (archived + filtered).saturating_add_signed(-surplus);
    let unwanted = if archived == 0 { pieces } else { filtered.min(pieces) };
    counts.add(Outcome::Unwanted, unwanted, 0);
    counts.add(Outcome::Sent, pieces - unwanted, bytes);
}

/// A tenant is only the value of a column, so every name is good enough, and none fails by itself.
#[derive(Default)]
struct AnyTenant {
    copied_bytes: usize,
    known: std::collections::BTreeSet<Target>,
}

impl Recipients for AnyTenant {
    fn redirect(&mut self, target: Target) -> Target {
        if target == Target::Unwanted || self.known.contains(&target) {
            return target;
        }
        if self.copied_bytes > COPIED_BYTES_MAX {
            return Target::Tenant(UNDECIDED.into());
        }
        self.known.insert(target.clone());
        target
    }

    fn wants(&mut self, target: &Target) -> bool {
        *target != Target::Unwanted
    }

    fn note_copy(&mut self, bytes: usize) {
        self.copied_bytes += bytes;
    }
}
