//! Reads the system journal: a journalctl child follows it, and a thread appends its output to the WAL.
//!
//! journalctl decodes the journal's files. The journal's cursor is stored in the same WAL record as the entries
//! ([`wal::Origin::Journal`]), so reading resumes exactly after the stored entries. The first start begins with the
//! newest [`FIRST_ENTRIES`] entries.
//!
//! Limitation: if the cursor's entry has been vacuumed, journalctl resumes at the nearest remaining entry.

mod entry;
mod export;
mod join;

use config::{Config, Journal, Logs};
use entry::{Entry, FIELDS};
use export::Fields;
use join::EntryJoiner;
use model::envelope::{FrameKind, IntakeMetadata};
use model::loki::JOURNAL_LABELS;
use model::parse::Parser;
use model::record::multiline::Multiline;
use model::signal::Signal;
use prost::Message;
use retry::Backoff;
use std::io::{BufReader, Read};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use store::intake::IncomingFrame;
use store::{Store, SubmitResult};
use telemetry::source::Source;
use telemetry::{Telemetry, now_ns};
use tokio_util::sync::CancellationToken;
use wal::{Origin, Stream};

/// The number of existing entries that are read when no cursor is stored yet.
const FIRST_ENTRIES: &str = "1000";
/// A batch is appended when it reaches this size or count, or its first entry has waited this long.
const BATCH_BYTES: usize = 512 << 10;
const BATCH_ENTRIES: usize = 1_000;
const LINGER: Duration = Duration::from_millis(200);
/// The capacity of the channel between the reader and the writer, which bounds memory use.
const ENTRIES_WAITING: usize = 8;
/// The delay before journalctl is restarted or an append is retried. It doubles after each failure.
const RETRY_FIRST: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(60);
/// How often the stop signal is checked while no entry arrives.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The maximum number of bytes of journalctl's standard error that are logged.
const STDERR_BYTES_MAX: u64 = 2_048;

/// Starts the reader if `logs.journal` is set and logs have a WAL. Fails if the thread cannot be started.
pub fn start(
    config: &Config,
    store: &Store,
    telemetry: &Telemetry,
    stop: &CancellationToken,
) -> std::io::Result<Option<JoinHandle<()>>> {
    let journal = config.logs.as_ref().and_then(|logs| logs.journal.clone());
    let Some(journal) = journal.filter(|_| store.log(Signal::Logs).is_some()) else { return Ok(None) };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let stream = stream(&journal);
    let (store, telemetry, stop) = (store.clone(), telemetry.clone(), stop.clone());
    let settings = config.logs.as_ref().and_then(Logs::journal_parser);
    let parser = settings.and_then(|settings| Parser::new("", &settings, &[], &mut Default::default()).ok());
    let multiline = parser.and_then(|parser| parser.multiline().cloned());
    let reader = JournalReader { multiline, journal, stream, store, telemetry, stop, runtime };
    std::thread::Builder::new().name("journal".into()).spawn(move || reader.run()).map(Some)
}

/// Returns the ID under which the cursor is stored. Another directory or set of units gets its own cursor.
fn stream(journal: &Journal) -> [u8; 16] {
    let name = format!("{:?} {:?}", journal.directory, journal.units);
    xxhash_rust::xxh3::xxh3_128(name.as_bytes()).to_le_bytes()
}

struct JournalReader {
    multiline: Option<Multiline>,
    journal: Journal,
    stream: [u8; 16],
    store: Store,
    telemetry: Telemetry,
    stop: CancellationToken,
    runtime: tokio::runtime::Runtime,
}

impl JournalReader {
    fn run(self) {
        let mut backoff = Backoff::new(RETRY_FIRST, RETRY_MAX);
        while !self.stop.is_cancelled() {
            let began = Instant::now();
            let why = match self.spawn() {
                Ok(child) => self.follow(child),
                Err(e) if e.kind() == std::io::ErrorKind::NotFound => {
                    "journalctl was not found; install systemd's tools, or remove `logs.journal`".to_owned()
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
            tracing::warn!(again_in_s = pause.as_secs(), "cannot read the journal: {why}");
            self.sleep(pause);
        }
    }

    /// Sleeps for `how_long`, or until the stop signal.
    fn sleep(&self, how_long: Duration) {
        let _ = self.runtime.block_on(async { tokio::time::timeout(how_long, self.stop.cancelled()).await });
    }

    fn spawn(&self) -> std::io::Result<Child> {
        let mut command = Command::new("journalctl");
        command.args(["--all", "--output=export", "--follow", "--quiet"]);
        command.arg(format!("--output-fields={}", FIELDS.join(",")));
        let mark = self.store.synced_watermark(Signal::Logs, &Stream::Journal(self.stream)).map(|m| m.text);
        match mark.filter(|cursor| !cursor.is_empty()) {
            Some(cursor) => command.arg("--no-tail").arg(format!("--after-cursor={cursor}")),
            None => command.arg(format!("--lines={FIRST_ENTRIES}")),
        };
        if let Some(directory) = &self.journal.directory {
            command.arg("--directory").arg(directory);
        }
        command.args(self.journal.units.iter().map(|unit| format!("--unit={unit}")));
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()
    }

    /// Reads until journalctl exits or the gateway stops, and returns the reason. The child is always reaped.
    fn follow(&self, mut child: Child) -> String {
        let (Some(out), Some(err)) = (child.stdout.take(), child.stderr.take()) else {
            return "the output pipes of journalctl are missing".into();
        };
        let (entries, received) = sync_channel(ENTRIES_WAITING);
        let reader = std::thread::Builder::new().name("journal-lines".into()).spawn(move || read(out, &entries));
        let stderr_reader = std::thread::Builder::new().name("journal-errors".into()).spawn(move || {
            let mut text = String::new();
            let _ = err.take(STDERR_BYTES_MAX).read_to_string(&mut text);
            text
        });
        let ended = self.append_entries(&received);
        drop(received);
        // It may have exited already; it is reaped in any case.
        let _ = child.kill();
        let status = child.wait();
        for thread in reader.into_iter() {
            let _ = thread.join();
        }
        let reported = stderr_reader.ok().and_then(|thread| thread.join().ok()).unwrap_or_default();
        if let Err(why) = ended {
            return why;
        }
        let hint = if reported.contains("ermission") || reported.contains("not seeing messages") {
            "; add the gateway's user to the group systemd-journal (usermod -aG systemd-journal USER) and restart the \
             gateway"
        } else {
            ""
        };
        let status = status.map_or_else(|e| e.to_string(), |s| s.to_string());
        format!("journalctl exited ({status}): {}{hint}", reported.trim())
    }

    /// Appends entries to the WAL in batches until the child's output ends or the gateway stops. After an error,
    /// journalctl must be restarted.
    fn append_entries(&self, received: &Receiver<Fields>) -> Result<(), String> {
        let (mut batch, mut bytes, mut first): (Vec<Entry>, usize, Option<Instant>) = (Vec::new(), 0, None);
        let (mut joiner, mut last_entry) = (EntryJoiner::new(self.multiline.as_ref()), Instant::now());
        loop {
            let known = batch.len();
            let wait = first.map_or(POLL_INTERVAL, |at| LINGER.saturating_sub(at.elapsed()));
            let ended = match received.recv_timeout(wait) {
                Ok(fields) => {
                    match Entry::parse(&fields) {
                        Ok(entry) => joiner.add(entry, &mut batch),
                        Err(why) => self.unreadable(why),
                    }
                    last_entry = Instant::now();
                    false
                }
                Err(RecvTimeoutError::Timeout) => {
                    joiner.expire(last_entry.elapsed(), &mut batch);
                    false
                }
                Err(RecvTimeoutError::Disconnected) => true,
            };
            for entry in &batch[known..] {
                bytes += entry.estimated_size();
                first.get_or_insert_with(Instant::now);
            }
            let due = first.is_some_and(|at| at.elapsed() >= LINGER);
            if !batch.is_empty() && (ended || due || bytes >= BATCH_BYTES || batch.len() >= BATCH_ENTRIES) {
                let storing = Instant::now();
                self.store(&batch)?;
                batch.clear();
                (bytes, first, last_entry) = (0, None, last_entry + storing.elapsed());
            }
            if ended || self.stop.is_cancelled() {
                return Ok(());
            }
        }
    }

    fn unreadable(&self, why: &str) {
        self.telemetry.refused(Source::Journal, Signal::Logs, "unreadable", 1);
        tracing::warn!("skipping a journal entry: {why}; it remains in the journal");
    }

    /// Retries a batch until it is accepted, and reads nothing meanwhile. Fails if the WAL holds an unexpected
    /// position.
    fn store(&self, batch: &[Entry]) -> Result<(), String> {
        let body: bytes::Bytes = entry::request(batch).encode_to_vec().into();
        let (items, len) = (batch.len() as u32, body.len() as u64);
        let cursor = batch.last().map(|entry| entry.cursor.clone()).unwrap_or_default();
        let mut backoff = Backoff::new(RETRY_FIRST, RETRY_MAX);
        loop {
            let mark = self.store.synced_watermark(Signal::Logs, &Stream::Journal(self.stream));
            let seq = mark.and_then(|m| m.contiguous_end()).unwrap_or(0);
            let frame = IncomingFrame {
                signal: Signal::Logs,
                kind: FrameKind::OtlpLogs,
                items,
                intake_meta: IntakeMetadata {
                    received_at: now_ns(),
                    peer: "journal".into(),
                    labels: JOURNAL_LABELS.map(|(attribute, label)| (attribute.into(), label.into())).into(),
                    ..IntakeMetadata::default()
                },
                body: vec![body.clone()],
                source: Source::Journal,
                origin: Some(Origin::Journal { journal: self.stream, seq, cursor: cursor.clone() }),
            };
            match self.runtime.block_on(self.store.append_and_sync(frame)) {
                Ok(SubmitResult::New) => {
                    self.telemetry.accepted(Source::Journal, Signal::Logs, u64::from(items), len);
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

/// Forwards entries until the output ends or the receiver is dropped. A truncated entry is read again after journalctl
/// restarts.
fn read(out: ChildStdout, entries: &SyncSender<Fields>) {
    let mut out = BufReader::new(out);
    while export::next_entry(&mut out, &FIELDS).is_ok_and(|fields| entries.send(fields).is_ok()) {}
}

#[cfg(test)]
mod tests;
