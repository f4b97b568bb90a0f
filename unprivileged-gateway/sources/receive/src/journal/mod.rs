//! Reads the system journal: for each source a journalctl child follows it, and a thread appends its output to the WAL.
//!
//! journalctl decodes the journal's files. The journal's cursor is stored in the same WAL record as the entries
//! ([`wal::FrameOrigin::Journal`]), so reading resumes exactly after the stored entries. The first start begins with
//! the newest [`FIRST_ENTRIES`] entries. Lines and their pieces are joined by [`Writers`], and the stored cursor is
//! always a position at which no record is partly joined.
//!
//! Limitation: if the cursor's entry has been vacuumed, journalctl resumes at the nearest remaining entry.

pub mod access;
mod entry;
mod export;
mod labels;

use crate::reading_clock::ReadingClock;
use component::{Component, PrepareError, Prepared, Role, Task};
use config::{Config, Journal, JournalSource};
use entry::Entry;
use export::{Fields, Wanted};
use labels::EntryLabels;
use logs::multiline::{Multiline, Writers};
use logs::parse::Parser;
use model::envelope::{FrameKind, IntakeMetadata};
use model::signal::Signal;
use prost::Message;
use retry::Backoff;
use std::collections::BTreeMap;
use std::io::{BufReader, Read};
use std::process::{Child, ChildStderr, ChildStdout, Command, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::{Duration, Instant};
use store::intake::IncomingFrame;
use store::{Intake, SubmitResult, destinations_of};
use telemetry::problems::{EVENT_LIFETIME, Finding, Kind, Raised, Unit};
use telemetry::source::Source;
use telemetry::{Telemetry, now_ns};
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use wal::{FrameOrigin, Stream};

/// The number of existing entries that are read when no cursor is stored yet.
const FIRST_ENTRIES: &str = "1000";
/// A batch is appended when it reaches this size or count, or its first entry has waited for the store's next sync.
const BATCH_BYTES: usize = 512 << 10;
const BATCH_ENTRIES: usize = 1_000;
/// The capacity of the channel between the reader and the writer, which bounds memory use.
const ENTRIES_WAITING: usize = 8;
/// The delay before journalctl is restarted or an append is retried. It doubles after each failure.
const RETRY_FIRST: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(60);
/// How often the stop signal is checked while no entry arrives.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// After this time without an entry, the reader polls less often.
const QUIET_AFTER: Duration = Duration::from_secs(10);
const QUIET_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The interval at which the access to the journal's files is checked.
const ACCESS_CHECK_INTERVAL: Duration = Duration::from_secs(20);
/// A journalctl that has run for this long works.
const WORKS_AFTER: Duration = Duration::from_secs(5);
/// The maximum number of bytes of journalctl's standard error that are logged.
const STDERR_BYTES_MAX: u64 = 2_048;

/// All journal sources, which are the keys `journal`, `journals` and `parse` of `logs`.
#[derive(PartialEq)]
pub(crate) struct JournalSettings(Vec<SourceSettings>);

#[derive(PartialEq)]
struct SourceSettings {
    /// The key in `logs.journals`, or `None` for `logs.journal`.
    name: Option<String>,
    journal: Journal,
    parser: Option<logs::parse::Settings>,
}

impl JournalSettings {
    pub(crate) fn of(config: &Config) -> Option<JournalSettings> {
        let logs = config.logs.as_ref()?;
        if destinations_of(config, Signal::Logs).is_empty() {
            return None;
        }
        let settings = |JournalSource { name, settings }| SourceSettings {
            name: name.map(str::to_owned),
            journal: Journal::clone(settings),
            parser: logs.journal_parser(settings),
        };
        let sources: Vec<SourceSettings> = logs.journal_sources().map(settings).collect();
        (!sources.is_empty()).then_some(JournalSettings(sources))
    }
}

impl Component for JournalSettings {
    type Services = Intake;
    const ROLE: Role = Role::Source;

    fn name(&self) -> String {
        "logs.journal".to_owned()
    }

    fn sources(&self) -> Vec<Source> {
        vec![Source::Journal]
    }

    fn prepare(&self, intake: &Intake, stop: &CancellationToken) -> Result<Prepared, PrepareError> {
        let tasks: Result<Vec<Task>, PrepareError> = self.0.iter().map(|source| source.task(intake, stop)).collect();
        Ok(tasks?.into())
    }
}

impl SourceSettings {
    fn task(&self, intake: &Intake, stop: &CancellationToken) -> Result<Task, PrepareError> {
        let source = JournalSource { name: self.name.as_deref(), settings: &self.journal };
        let path = source.path();
        let labels = EntryLabels::new(&self.journal).map_err(|bad| format!("`{path}.relabel`: {}", bad.why))?;
        let parser = self.parser.as_ref().and_then(|it| Parser::new("", it, &[], &mut Default::default()).ok());
        let reader = JournalReader {
            multiline: parser.and_then(|parser| parser.multiline().cloned()),
            wanted: entry::wanted(&labels),
            journal: self.journal.clone(),
            path,
            stored_name: source.stored_name(),
            stream: stream(source),
            intake: intake.clone(),
            telemetry: intake.store().telemetry().clone(),
            stop: stop.clone(),
            runtime: Handle::current(),
        };
        Ok(Task::Blocking { name: "journal".into(), work: Box::new(move || reader.run(labels)) })
    }
}

/// Returns the ID under which the cursor is stored. It depends on the directory and the name, or for `logs.journal` on
/// the directory and the units. No other setting may be added, because the journal would then be read again.
fn stream(JournalSource { name, settings }: JournalSource<'_>) -> [u8; 16] {
    let name = match name {
        Some(name) => format!("{name}={:?}", settings.directory),
        None => format!("{:?} {:?}", settings.directory, settings.units),
    };
    xxhash_rust::xxh3::xxh3_128(name.as_bytes()).to_le_bytes()
}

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

/// What keeps a journal from being read.
#[derive(Default)]
struct Faults {
    /// Why the last journalctl has ended.
    of_child: Option<Raised>,
    of_access: Option<Raised>,
    access_checked_at: Option<Instant>,
}

struct JournalReader {
    multiline: Option<Multiline>,
    /// The fields of an entry that are read.
    wanted: Wanted,
    journal: Journal,
    /// The section of the configuration.
    path: String,
    stored_name: String,
    stream: [u8; 16],
    intake: Intake,
    telemetry: Telemetry,
    stop: CancellationToken,
    runtime: Handle,
}

impl JournalReader {
    fn run(self, mut labels: EntryLabels) {
        let mut backoff = Backoff::new(RETRY_FIRST, RETRY_MAX);
        let mut faults = Faults::default();
        while !self.stop.is_cancelled() {
            let began = Instant::now();
            let mark = self.intake.store().synced_watermark(Signal::Logs, &Stream::Journal(self.stream));
            // The WAL's watermark of this journal holds the cursor of the last synced batch as its text.
            let cursor = mark.map(|mark| mark.text).filter(|cursor| !cursor.is_empty());
            let why = match self.spawn(cursor.as_deref()) {
                Ok(child) => self.follow(child, cursor, &mut labels, &mut faults),
                Err(e) if e.kind() == std::io::ErrorKind::NotFound => {
                    format!("journalctl was not found; install systemd's tools, or remove `{}`", self.path)
                }
                Err(e) => format!("cannot start journalctl: {e}"),
            };
            if self.stop.is_cancelled() {
                return;
            }
            if began.elapsed() > RETRY_MAX {
                backoff.reset();
            }
            let pause = backoff.pause();
            tracing::warn!(again_in_s = pause.as_secs(), source = self.path, "cannot read the journal: {why}");
            let remedy = "Correct this error; reading then resumes by itself.";
            faults.of_child = Some(self.raise(&why, remedy));
            self.sleep(pause);
        }
    }

    fn raise(&self, why: &str, remedy: &str) -> Raised {
        let finding = Finding::new(Kind::JournalUnreadable, &self.path, format!("it is not read: {why}"), remedy);
        self.telemetry.problems().raise(finding.after(WORKS_AFTER).asked_by(&self.path))
    }

    /// Updates the faults while a journalctl runs, which has started at `began`.
    fn update_faults(&self, faults: &mut Faults, began: Instant, now: Instant) {
        if faults.of_child.is_some() && now.duration_since(began) >= WORKS_AFTER {
            faults.of_child = None;
        }
        if faults.access_checked_at.is_none_or(|at| now.duration_since(at) >= ACCESS_CHECK_INTERVAL) {
            faults.access_checked_at = Some(now);
            let error = access::check(&self.journal).err();
            faults.of_access = error.map(|error| self.raise(&error.to_string(), error.remedy()));
        }
    }

    /// Sleeps for `how_long`, or until the stop signal.
    fn sleep(&self, how_long: Duration) {
        let _ = self.runtime.block_on(async { tokio::time::timeout(how_long, self.stop.cancelled()).await });
    }

    fn spawn(&self, cursor: Option<&str>) -> std::io::Result<Child> {
        let mut command = Command::new("journalctl");
        command.args(["--all", "--output=export", "--follow", "--quiet"]);
        if !self.wanted.has_all {
            command.arg(format!("--output-fields={}", Vec::from_iter(self.wanted.named.clone()).join(",")));
        }
        match cursor {
            // `--after-cursor` skips the first matching entry in older releases, even if a changed filter makes that
            // another one than the cursor's. `read` skips the right one.
            Some(cursor) => command.arg("--no-tail").arg(format!("--cursor={cursor}")),
            None => command.arg(format!("--lines={FIRST_ENTRIES}")),
        };
        if let Some(directory) = &self.journal.directory {
            command.arg("--directory").arg(directory);
        }
        command.args(self.journal.units.iter().map(|unit| format!("--unit={unit}")));
        command.args(&self.journal.matches);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()
    }

    /// Reads until journalctl exits or the gateway stops, and returns the reason. The child is always reaped.
    fn follow(
        &self,
        mut child: Child,
        stored: Option<String>,
        labels: &mut EntryLabels,
        faults: &mut Faults,
    ) -> String {
        let (Some(out), Some(err)) = (child.stdout.take(), child.stderr.take()) else {
            return "the output pipes of journalctl are missing".into();
        };
        let (entries, received) = sync_channel(ENTRIES_WAITING);
        let wanted = self.wanted.clone();
        let reader = std::thread::Builder::new().name("journal-lines".into());
        let reader = reader.spawn(move || read(out, &wanted, stored, &entries));
        let stderr_reader = std::thread::Builder::new().name("journal-errors".into()).spawn(move || read_stderr(err));

        let ended = self.append_entries(&received, labels, faults);
        // This ends the reader thread if it is blocked on the full channel.
        drop(received);
        // It may have exited already; it is reaped in any case.
        let _ = child.kill();
        let status = child.wait();
        if let Ok(thread) = reader {
            let _ = thread.join();
        }
        let reported = stderr_reader.ok().and_then(|thread| thread.join().ok()).unwrap_or_default();
        if let Err(why) = ended {
            return why;
        }

        let hint = permission_hint(&reported);
        let status = status.map_or_else(|e| e.to_string(), |s| s.to_string());
        format!("journalctl exited ({status}): {}{hint}", reported.trim())
    }

    /// Appends entries to the WAL in batches until the child's output ends or the gateway stops. After an error,
    /// journalctl must be restarted.
    fn append_entries(
        &self,
        received: &Receiver<Fields>,
        labels: &mut EntryLabels,
        faults: &mut Faults,
    ) -> Result<(), String> {
        let mut batch = Batch::default();
        // `writers` holds the entries of each process until they are joined to complete records.
        let can_resume = true;
        let mut writers = Writers::new(can_resume);
        let began = Instant::now();
        let mut last_entry = began;
        let mut reading_clock = ReadingClock::new(last_entry);
        loop {
            let wait = self.max_wait(&batch, last_entry);
            let next = received.recv_timeout(wait);
            let now = Instant::now();
            let clock = reading_clock.tick(now, wait);
            self.update_faults(faults, began, now);

            let has_output_ended = matches!(next, Err(RecvTimeoutError::Disconnected));
            if let Ok(fields) = next {
                last_entry = Instant::now();
                match Entry::parse(&fields, labels) {
                    Ok(mut entry) => {
                        let entry_cursor = std::mem::take(&mut entry.cursor);
                        writers.add(Entry::writer, entry, entry_cursor, self.multiline.as_ref(), clock);
                    }
                    Err(why) => self.unreadable(why),
                }
            }

            writers.expire(clock);
            batch.take_from(&mut writers);

            let is_due = self.deadline(&batch).is_some_and(|deadline| Instant::now() >= deadline);
            if !batch.entries.is_empty() && (has_output_ended || is_due || batch.is_full()) {
                self.store(&batch.entries, &batch.cursor)?;
                batch.clear();
            }
            if has_output_ended || self.stop.is_cancelled() {
                return Ok(());
            }
        }
    }

    /// Returns when a batch has to be appended, or `None` if it is empty.
    fn deadline(&self, batch: &Batch) -> Option<Instant> {
        batch.first_added_at.map(|at| self.intake.store().schedule().deadline(at))
    }

    /// Returns how long to wait for the next entry: until the batch is due, or the stop signal has to be checked.
    fn max_wait(&self, batch: &Batch, last_entry: Instant) -> Duration {
        let poll = if last_entry.elapsed() < QUIET_AFTER { POLL_INTERVAL } else { QUIET_POLL_INTERVAL };
        match self.deadline(batch) {
            Some(deadline) => deadline.saturating_duration_since(Instant::now()).min(poll),
            None => poll,
        }
    }

    /// Counts the dropped entries. In place of labels, each has the key of the setting that has dropped it.
    fn count_drops(&self, batch: &[Entry]) {
        let mut dropped: BTreeMap<&str, u64> = BTreeMap::new();
        for key in batch.iter().filter_map(|entry| entry.labels.as_ref().err()) {
            *dropped.entry(key).or_default() += 1;
        }
        for (key, count) in dropped {
            self.telemetry.processed(Signal::Logs, &format!("{}.{key}", self.path), count);
        }
    }

    fn unreadable(&self, why: &str) {
        self.telemetry.refused(Source::Journal, Signal::Logs, "unreadable", 1);
        tracing::warn!("skipping a journal entry: {why}; it remains in the journal");
        let text = format!("an entry was skipped: {why}");
        let finding = Finding::new(Kind::JournalUnreadable, &self.path, text, "Read it with journalctl.");
        let finding = finding.caused_by(format!("entries of {}", self.path)).costing(1, Unit::RecordsAffected);
        self.telemetry.problems().note(finding, EVENT_LIFETIME);
    }

    /// Retries a batch until it is accepted, and reads nothing meanwhile. Fails if the WAL holds an unexpected
    /// position.
    fn store(&self, batch: &[Entry], cursor: &str) -> Result<(), String> {
        let (request, labels) = entry::request(batch);
        let body: bytes::Bytes = request.encode_to_vec().into();
        let items = batch.iter().filter(|entry| entry.labels.is_ok()).count() as u32;
        let len = body.len() as u64;
        let mut backoff = Backoff::new(RETRY_FIRST, RETRY_MAX);
        loop {
            let mark = self.intake.store().synced_watermark(Signal::Logs, &Stream::Journal(self.stream));
            // The batches of a journal are numbered from 0, and the watermark ends at the next number.
            let seq = mark.and_then(|m| m.contiguous_end()).unwrap_or(0);
            let frame = IncomingFrame {
                signal: Signal::Logs,
                kind: FrameKind::OtlpLogs,
                items,
                intake_meta: IntakeMetadata {
                    received_at: now_ns(),
                    peer: "journal".into(),
                    labels: labels.clone(),
                    source: self.stored_name.clone(),
                    ..IntakeMetadata::default()
                },
                body: vec![body.clone()],
                source: Source::Journal,
                origin: Some(FrameOrigin::Journal { journal: self.stream, seq, cursor: cursor.to_owned() }),
            };
            match self.runtime.block_on(self.intake.append_and_sync(frame)) {
                Ok(SubmitResult::New) => {
                    self.telemetry.accepted(Source::Journal, Signal::Logs, batch.len() as u64, len);
                    self.count_drops(batch);
                    return Ok(());
                }
                Ok(other) => {
                    return Err(format!("the WAL holds a different journal position ({other:?}); resuming from there"));
                }
                Err(refusal) => {
                    self.telemetry.refused(Source::Journal, Signal::Logs, refusal.reason.name(), u64::from(items));
                    let pause = backoff.pause();
                    tracing::warn!(again_in_s = pause.as_secs(), "cannot store journal entries; retrying: {refusal}");
                    self.sleep(refusal.retry_after.unwrap_or(pause));
                    if self.stop.is_cancelled() {
                        return Ok(());
                    }
                }
            }
        }
    }
}

/// Reads the standard error of journalctl to its end, and returns the beginning.
fn read_stderr(mut err: ChildStderr) -> String {
    let mut text = String::new();
    let _ = err.by_ref().take(STDERR_BYTES_MAX).read_to_string(&mut text);
    // If the pipe were closed, the next warning would end journalctl with SIGPIPE.
    let _ = std::io::copy(&mut err, &mut std::io::sink());
    text
}

/// Returns advice to append to the errors of journalctl, if they show that it lacks a permission.
fn permission_hint(reported: &str) -> &'static str {
    // The first pattern matches both "Permission" and "permission".
    if reported.contains("ermission") || reported.contains("not seeing messages") {
        "; add the gateway's user to the group systemd-journal (usermod -aG systemd-journal USER) and restart the \
         gateway"
    } else {
        ""
    }
}

/// Forwards entries until the output ends or the receiver is dropped, except the one with the cursor `stored`. A
/// truncated entry is read again after journalctl restarts.
fn read(out: ChildStdout, wanted: &Wanted, mut stored: Option<String>, entries: &SyncSender<Fields>) {
    let mut out = BufReader::new(out);
    while let Ok(fields) = export::next_entry(&mut out, wanted) {
        // Only the first entry can be the stored one.
        let is_stored = stored.take().is_some_and(|cursor| fields.get("__CURSOR") == Some(&cursor.into_bytes()));
        if !is_stored && entries.send(fields).is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests;
