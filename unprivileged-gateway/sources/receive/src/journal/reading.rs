//! Reads the entries of one boot from a journalctl, and appends them to the WAL in batches.
//!
//! Lines and their pieces are joined by [`Writers`], and the stored position is always one at which no record is partly
//! joined. So a reading can be dropped at any time, and the next one continues without a gap or a repetition.

use super::cursor::{self, Place};
use super::entry::{self, Entry};
use super::export::Fields;
use super::journalctl::{Entries, Process};
use super::labels::EntryLabels;
use super::position::Position;
use super::reader::{Reader, backoff};
use crate::reading_clock::ReadingClock;
use logs::multiline::Writers;
use model::envelope::{FrameKind, IntakeMetadata};
use model::signal::Signal;
use prost::Message;
use std::collections::BTreeMap;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::{Duration, Instant};
use store::SubmitResult;
use store::intake::IncomingFrame;
use telemetry::now_ns;
use telemetry::problems::{EVENT_LIFETIME, Finding, Kind, Unit};
use telemetry::source::Source;
use telemetry::steady_clock::STEP_NS_MIN;

/// A batch is appended when it reaches this size or count, or its first entry has waited for the store's next sync.
const BATCH_BYTES: usize = 512 << 10;
const BATCH_ENTRIES: usize = 1_000;
/// The capacity of the channel between the reader and the writer, which bounds memory use.
const ENTRIES_WAITING: usize = 8;
/// How often the stop signal is checked while no entry arrives.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// After this time without an entry, the reader polls less often.
const QUIET_AFTER: Duration = Duration::from_secs(10);
const QUIET_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The complete records that are gathered for the next append.
#[derive(Default)]
struct Batch {
    entries: Vec<Entry>,
    estimated_bytes: usize,
    first_added_at: Option<Instant>,
    /// The position in the journal up to which all entries are in this batch or stored.
    cursor: String,
}

impl Batch {
    /// Moves the records that are complete from `writers` into the batch.
    fn take_from(&mut self, writers: &mut Writers<u128, Entry, String>) {
        let first_new = self.entries.len();
        if let Some(cursor) = writers.take(&mut self.entries) {
            self.cursor = cursor;
        }
        for entry in &self.entries[first_new..] {
            self.estimated_bytes += entry.estimated_size();
            self.first_added_at.get_or_insert_with(Instant::now);
        }
    }

    fn is_full(&self) -> bool {
        self.estimated_bytes >= BATCH_BYTES || self.entries.len() >= BATCH_ENTRIES
    }

    /// Removes the entries, and keeps the cursor.
    fn clear(&mut self) {
        self.entries.clear();
        self.estimated_bytes = 0;
        self.first_added_at = None;
    }
}

/// Leaves out the entries at the beginning of journalctl's output that are stored already.
pub(super) struct Unread {
    /// This is `Beginning` from the first unread entry on.
    position: Position,
    /// Whether the output lacks the entry of the position.
    pub(super) has_gap: bool,
}

impl Unread {
    pub(super) fn new(position: Position) -> Unread {
        Unread { position, has_gap: false }
    }

    /// Whether the next entry of the output is unread.
    pub(super) fn has(&mut self, entry: &str) -> bool {
        let (Position::At(given) | Position::After(given)) = &self.position else { return true };
        let place = cursor::place(entry, given);
        if place == Place::Before {
            return false;
        }
        self.has_gap = place == Place::After;
        let position = std::mem::replace(&mut self.position, Position::Beginning);
        self.has_gap || matches!(position, Position::At(_))
    }
}

pub(super) struct Reading<'a> {
    reader: &'a Reader,
    boot: &'a str,
    /// This is `None` after the end of the output.
    process: Option<Process>,
    received: Receiver<Fields>,
    unread: Unread,
    /// Holds the entries of each process until they are joined to complete records.
    writers: Writers<u128, Entry, String>,
    batch: Batch,
    clock: ReadingClock,
    last_entry_at: Instant,
    /// Whether these entries have the times of this machine's clock in this boot, and those are to be corrected.
    corrects_times: bool,
    /// The clock's offset for all entries that are not stored yet, unless their times are right.
    clock_offset: Option<i64>,
    /// The cursor of the last unread entry, which is empty if there was none.
    pub(super) last_cursor: String,
}

impl<'a> Reading<'a> {
    /// Only the running boot is followed.
    pub(super) fn start(reader: &'a Reader, boot: &'a str, should_follow: bool) -> Result<Reading<'a>, String> {
        let position = reader.positions.of(boot);
        let (process, entries) = reader.journalctl.entries(boot, position.range(), &reader.wanted, should_follow)?;
        let (sender, received) = sync_channel(ENTRIES_WAITING);
        let thread = std::thread::Builder::new().name("journal-lines".into());
        thread.spawn(move || forward(entries, &sender)).map_err(|error| format!("cannot start a thread: {error}"))?;

        let can_resume = true;
        let now = Instant::now();
        Ok(Reading {
            reader,
            boot,
            process: Some(process),
            received,
            unread: Unread::new(position),
            writers: Writers::new(can_resume),
            batch: Batch::default(),
            clock: ReadingClock::new(now),
            last_entry_at: now,
            corrects_times: should_follow && reader.intake.store().unset_clock().is_enabled(),
            clock_offset: None,
            last_cursor: String::new(),
        })
    }

    pub(super) fn has_ended(&self) -> bool {
        self.process.is_none()
    }

    /// Whether a record waits for further lines or pieces.
    pub(super) fn has_open_record(&self) -> bool {
        !self.writers.is_empty()
    }

    /// Waits a short time for an entry, and appends the batch if it is due. After an error, a new reading must start.
    pub(super) fn step(&mut self, labels: &mut EntryLabels) -> Result<(), String> {
        let wait = self.max_wait();
        let next = self.received.recv_timeout(wait);
        let clock = self.clock.tick(Instant::now(), wait);
        let has_output_ended = matches!(next, Err(RecvTimeoutError::Disconnected));
        if let Ok(fields) = next {
            self.add(&fields, labels, clock)?;
        }
        self.writers.expire(clock);
        self.batch.take_from(&mut self.writers);

        let is_due = self.deadline().is_some_and(|deadline| Instant::now() >= deadline);
        if has_output_ended || is_due || self.batch.is_full() {
            self.store()?;
        }
        match self.process.take_if(|_| has_output_ended) {
            Some(process) => process.wait(),
            None => Ok(()),
        }
    }

    /// Stores the records that wait for further lines as they are.
    pub(super) fn complete(&mut self) -> Result<(), String> {
        self.writers.flush();
        self.batch.take_from(&mut self.writers);
        self.store()
    }

    fn add(&mut self, fields: &Fields, labels: &mut EntryLabels, clock: u64) -> Result<(), String> {
        self.last_entry_at = Instant::now();
        // A match of the source's own for `_BOOT_ID` selects that boot in every reading.
        if cursor::boot(cursor::of(fields)) != self.boot || !self.unread.has(cursor::of(fields)) {
            return Ok(());
        }
        if self.corrects_times {
            self.follow_clock(cursor::of(fields))?;
        }
        if std::mem::take(&mut self.unread.has_gap) {
            self.report_gap();
        }
        match Entry::parse(fields, labels) {
            Ok(mut entry) => {
                let cursor = std::mem::take(&mut entry.cursor);
                self.last_cursor.clone_from(&cursor);
                self.writers.add(Entry::writer, entry, cursor, self.reader.multiline.as_ref(), clock);
            }
            Err(why) => self.report_unreadable(why),
        }
        Ok(())
    }

    /// Stores the earlier entries if the clock has stepped before this one, because a frame has only one mark.
    fn follow_clock(&mut self, entry: &str) -> Result<(), String> {
        let offset = self.clock_offset_of(entry);
        let is_same = match (offset, self.clock_offset) {
            (Some(offset), Some(earlier)) => offset.abs_diff(earlier) < STEP_NS_MIN,
            (offset, earlier) => offset == earlier,
        };
        if !is_same {
            self.complete()?;
            self.clock_offset = offset;
        }
        Ok(())
    }

    fn clock_offset_of(&self, entry: &str) -> Option<i64> {
        let written_at = Duration::from_micros(cursor::monotonic_time(entry)?);
        let age = telemetry::clock::monotonic_uptime()?.checked_sub(written_at)?;
        self.reader.intake.store().unset_clock().offset_of_entry(cursor::time(entry)?.checked_mul(1_000)?, age)
    }

    /// Returns when the batch has to be appended, or `None` if it is empty.
    fn deadline(&self) -> Option<Instant> {
        self.batch.first_added_at.map(|at| self.reader.intake.store().schedule().deadline(at))
    }

    /// Returns how long to wait for the next entry: until the batch is due, or the stop signal has to be checked.
    fn max_wait(&self) -> Duration {
        let poll = if self.last_entry_at.elapsed() < QUIET_AFTER { POLL_INTERVAL } else { QUIET_POLL_INTERVAL };
        match self.deadline() {
            Some(deadline) => deadline.saturating_duration_since(Instant::now()).min(poll),
            None => poll,
        }
    }

    fn report_gap(&self) {
        let journal = &self.reader.journalctl.journal;
        // A filter may not select the entry of the position, although the journal has it.
        if !journal.units.is_empty() || !journal.matches.is_empty() {
            return;
        }
        let text = "the journal has deleted the last entry that was read, and possibly later ones";
        let path = &self.reader.journalctl.path;
        tracing::warn!(source = path, boot = self.boot, "{text}");
        let remedy = "Let the journal keep more, with SystemMaxUse or RuntimeMaxUse in journald.conf.";
        let finding = Finding::new(Kind::JournalUnreadable, path, text, remedy).caused_by(format!("gap in {path}"));
        self.reader.telemetry.problems().note(finding, EVENT_LIFETIME);
    }

    fn report_unreadable(&self, why: &str) {
        let Reader { telemetry, journalctl, .. } = self.reader;
        telemetry.refused(Source::Journal, Signal::Logs, "unreadable", 1);
        tracing::warn!("skipping a journal entry: {why}; it remains in the journal");
        let text = format!("an entry was skipped: {why}");
        let finding = Finding::new(Kind::JournalUnreadable, &journalctl.path, text, "Read it with journalctl.");
        let finding = finding.caused_by(format!("entries of {}", journalctl.path)).costing(1, Unit::RecordsAffected);
        telemetry.problems().note(finding, EVENT_LIFETIME);
    }

    /// Counts the dropped entries. In place of labels, each has the key of the setting that has dropped it.
    fn count_drops(&self) {
        let mut dropped: BTreeMap<&str, u64> = BTreeMap::new();
        for key in self.batch.entries.iter().filter_map(|entry| entry.labels.as_ref().err()) {
            *dropped.entry(key).or_default() += 1;
        }
        for (key, count) in dropped {
            self.reader.telemetry.processed(Signal::Logs, &format!("{}.{key}", self.reader.journalctl.path), count);
        }
    }

    /// Retries the batch until it is accepted, and reads nothing meanwhile. Fails if the WAL holds an unexpected
    /// position, or if the gateway stops first.
    fn store(&mut self) -> Result<(), String> {
        let Reader { telemetry, intake, positions, stop, .. } = self.reader;
        let entries = &self.batch.entries;
        if entries.is_empty() {
            return Ok(());
        }
        let (request, labels) = entry::request(entries, self.clock_offset.is_some());
        let body: bytes::Bytes = request.encode_to_vec().into();
        let items = entries.iter().filter(|entry| entry.labels.is_ok()).count() as u32;
        let position = Position::After(self.batch.cursor.clone());

        let mut backoff = backoff();
        loop {
            let frame = IncomingFrame {
                signal: Signal::Logs,
                kind: FrameKind::OtlpLogs,
                items,
                intake_meta: IntakeMetadata {
                    received_at: now_ns(),
                    peer: model::envelope::JOURNAL_PEER.into(),
                    labels: labels.clone(),
                    source: self.reader.stored_name.clone(),
                    clock: self.clock_offset.and_then(|offset| intake.store().unset_clock().mark_of_entries(offset)),
                    ..IntakeMetadata::default()
                },
                body: vec![body.clone()],
                source: Source::Journal,
                origin: Some(positions.next_origin(self.boot, &position)),
            };
            let refusal = match positions.runtime.block_on(intake.append_and_sync(frame)) {
                Ok(SubmitResult::New) => break,
                Ok(other) => {
                    return Err(format!("the WAL holds a different journal position ({other:?}); resuming from there"));
                }
                Err(refusal) => refusal,
            };
            telemetry.refused(Source::Journal, Signal::Logs, refusal.reason.name(), u64::from(items));
            let pause = backoff.pause();
            tracing::warn!(again_in_s = pause.as_secs(), "cannot store journal entries; retrying: {refusal}");
            self.reader.sleep(refusal.retry_after.unwrap_or(pause));
            if stop.is_cancelled() {
                return Err(format!("its entries cannot be stored: {refusal}"));
            }
        }

        telemetry.accepted(Source::Journal, Signal::Logs, entries.len() as u64, body.len() as u64);
        self.count_drops();
        self.batch.clear();
        Ok(())
    }
}

/// Forwards entries until the output ends or the receiver is dropped.
fn forward(entries: Entries, sender: &SyncSender<Fields>) {
    for fields in entries {
        if sender.send(fields).is_err() {
            return;
        }
    }
}
