//! The remote-write loop: reads records, cuts them into parts, persists `sent_upto`, sends, and advances the cursor.

use super::circuit_breaker::CircuitBreaker;
use super::concurrency_limit::ConcurrencyLimit;
use super::delivery::{Delivered, Sender};
use super::delta_to_cumulative::DeltaToCumulative;
use super::rejected::RejectedSeries;
use super::send_intent::SendIntent;
use super::series::{RecordSplitter, SplitResult, UnsupportedPoints};
use super::target_queues::{QueuedPart, TargetQueues};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use http::{HeaderMap, HeaderValue};
use model::remote_write::Protocol;
use net::http::{HttpClient, SetupError};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::future::Future;
use std::ops::Range;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};
use store::reader::cursor_tracker::{Counts, CursorTracker};
use store::reader::quarantine_until_synced;
use store::{AT_MOST, Ledger, QuarantineItem, QuarantineLog, frame_codec};
use tokio::sync::{Notify, watch};
use wal::{DestinationId, Frame, Log, Reader};

/// Compressed parts that are read ahead. Unit: bytes.
pub(super) const AHEAD_BYTES: usize = 4 << 20;
/// Bytes of the log that may have been sent behind an unfinished record: what a start after a crash sends again at most.
const SENT_AHEAD_BYTES: usize = 64 << 20;
/// Stored bytes that are read at a time.
const READ_BYTES: usize = 256 << 10;
/// How long a small load waits for more samples.
const LINGER: Duration = Duration::from_millis(250);
/// Failing requests that may be in flight in addition to the limit.
const FAILING_MAX: usize = 16;
/// Delay before metric metadata is first sent, and the interval from then on.
const DESCRIBE_FIRST: Duration = Duration::from_secs(2);
const DESCRIBE_EVERY: Duration = Duration::from_secs(60);
/// How often active series are counted, and after how long without a record a target's are stale: Prometheus' lookback.
const COUNT_EVERY: Duration = Duration::from_secs(5);
const SILENT_NS: u64 = 300_000_000_000;
/// Pause after a failed read of the log.
const READ_AGAIN: Duration = Duration::from_secs(1);

/// Everything the loop needs.
pub struct Setup {
    id: DestinationId,
    log: Log,
    rounds: watch::Receiver<u64>,
    splitter: RecordSplitter,
    client: HttpClient,
    ledger: Arc<Ledger>,
    quarantine: QuarantineLog,
    stop: watch::Receiver<bool>,
    limits: config::RemoteWriteLimits,
    /// The checkpoint of running sums: records from here to the cursor are read for them again.
    sums_from: u64,
}

/// The WAL, the ledger and the channels of a destination.
pub struct SenderContext {
    pub log: Log,
    pub rounds: watch::Receiver<u64>,
    pub ledger: Arc<Ledger>,
    pub quarantine: QuarantineLog,
    pub stop: watch::Receiver<bool>,
    /// For running sums of metrics that come as deltas; made when there are any.
    pub sums: PathBuf,
}

impl Setup {
    /// Errors: certificates, headers or rules that cannot be used.
    pub fn new(name: &str, to: &config::RemoteWrite, context: SenderContext) -> Result<Setup, SetupError> {
        let SenderContext { log, rounds, ledger, quarantine, stop, sums } = context;
        let id = ledger.id.clone();
        let (sums, sums_from) = DeltaToCumulative::open(sums, &log, log.cursor(&id).unwrap_or_default().seq);
        let splitter = RecordSplitter::new(name, to, sums)?;
        let client = HttpClient::new(id.as_str(), &to.url, headers(&id, to, splitter.protocol())?, &to.common)?;
        ledger.account().remote.limits(to.limits.samples, to.limits.requests);
        Ok(Setup { id, log, rounds, splitter, client, ledger, quarantine, stop, limits: to.limits, sums_from })
    }
}

pub(super) fn headers(
    id: &DestinationId,
    to: &config::RemoteWrite,
    protocol: Protocol,
) -> Result<HeaderMap, SetupError> {
    let (content, version) = match protocol {
        Protocol::One => ("application/x-protobuf", "0.1.0"),
        Protocol::Two => ("application/x-protobuf;proto=io.prometheus.write.v2.Request", "2.0.0"),
    };
    let mut headers = HeaderMap::new();
    headers.insert(http::header::CONTENT_TYPE, HeaderValue::from_static(content));
    headers.insert(http::header::CONTENT_ENCODING, HeaderValue::from_static("snappy"));
    headers.insert("x-prometheus-remote-write-version", HeaderValue::from_static(version));
    if let Some(tenant) = &to.tenant {
        let value = HeaderValue::from_str(tenant)
            .map_err(|e| SetupError::Other { destination: id.to_string(), why: format!("tenant: {e}") })?;
        headers.insert("x-scope-orgid", value);
    }
    Ok(headers)
}

type InFlight<'a> = FuturesUnordered<Pin<Box<dyn Future<Output = Delivered> + 'a>>>;

struct Runner {
    id: DestinationId,
    log: Log,
    ledger: Arc<Ledger>,
    splitter: RecordSplitter,
    limits: config::RemoteWriteLimits,
    reader: Reader,
    tracker: CursorTracker,
    /// Stored bytes of each record in the cursor tracker, with the number behind it.
    held: VecDeque<(u64, usize)>,
    held_bytes: usize,
    lanes: TargetQueues,
    claim: SendIntent,
    throttle: ConcurrencyLimit,
    /// Records below it may have been sent by an earlier run.
    again_below: u64,
    /// When waiting samples are sent, however few.
    due: Option<Instant>,
    /// Series of each target's last record, and when that came (unix nanoseconds).
    active: HashMap<u64, (u32, u64)>,
    counted: Instant,
    /// Records that no receiver will take, on their way to quarantine.
    bad: Vec<(u64, QuarantineItem)>,
    rejected: Arc<RejectedSeries>,
    /// Records below it are dropped.
    floor: u64,
    /// When the metric metadata read so far is sent; none: there is none.
    describe_at: Option<Instant>,
    described_at: Option<Instant>,
}

/// Restores the state at the cursor.
fn resume(setup: Setup) -> (Sender, Runner) {
    let Setup { id, log, mut splitter, client, ledger, quarantine, stop, limits, sums_from, .. } = setup;
    let cursor = log.cursor(&id).unwrap_or_default();
    rebuild_sums(&mut splitter, &log, sums_from..cursor.seq, &stop);
    let rejected = splitter.rejected();
    let sender = Sender {
        client,
        protocol: splitter.protocol(),
        ledger: ledger.clone(),
        quarantine,
        stop: stop.clone(),
        patience: limits.patience,
        breaker: CircuitBreaker::default(),
        rejected: rejected.clone(),
        failures: Cell::new(0),
        failing: RefCell::new(BTreeMap::new()),
        set_aside: Cell::new(0),
        good: RefCell::new(None),
        loads: Cell::new(0),
        released: RefCell::new(Vec::new()),
        outlasted: Cell::new(0),
        is_released: Notify::new(),
    };
    let runner = Runner {
        // Records appended since this start have never been sent, however far ahead `sent_upto` was.
        again_below: cursor.sent_upto.min(log.stats().next_seq),
        reader: log.reader(cursor.seq),
        tracker: CursorTracker::default(),
        held: VecDeque::new(),
        held_bytes: 0,
        lanes: TargetQueues::default(),
        claim: SendIntent::default(),
        throttle: ConcurrencyLimit::new(limits.requests),
        due: None,
        active: HashMap::new(),
        counted: Instant::now(),
        bad: Vec::new(),
        rejected,
        floor: 0,
        describe_at: None,
        described_at: None,
        id,
        log,
        ledger,
        splitter,
        limits,
    };
    (sender, runner)
}

/// Runs until `stop` turns true. Whatever was not finished is read again by the next start.
pub async fn run(setup: Setup) {
    let (mut rounds, mut stop) = (setup.rounds.clone(), setup.stop.clone());
    let (sender, mut runner) = resume(setup);
    let mut in_flight: InFlight<'_> = FuturesUnordered::new();
    while !*stop.borrow() {
        let more = match runner.read() {
            Ok(more) => more,
            Err(text) => {
                runner.ledger.failed(text, READ_AGAIN);
                tokio::select! { _ = stop.changed() => {} () = tokio::time::sleep(READ_AGAIN) => {} }
                continue;
            }
        };
        for (batch, item) in std::mem::take(&mut runner.bad) {
            in_flight.push(Box::pin(quarantine_item(&sender, batch, item)));
        }
        runner.lanes.release(&sender.released.take());
        runner.drop_old();
        runner.describe(&sender, &mut in_flight);
        let waits = runner.send(&sender, &mut in_flight);
        runner.step();
        if in_flight.is_empty() && runner.lanes.is_empty() {
            runner.ledger.idle();
        }
        if more && !waits && runner.has_capacity() {
            continue;
        }
        // Once it has passed, something else is waited for.
        let now = Instant::now();
        let due = [runner.due, runner.describe_at].into_iter().flatten().filter(|at| *at > now).min();
        let linger = async {
            match due {
                Some(at) => tokio::time::sleep_until(at.into()).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            _ = stop.changed() => {}
            Some(done) = in_flight.next(), if !in_flight.is_empty() => runner.on_finished(&sender, done),
            // New records, or a newly synced `sent_upto`.
            _ = rounds.changed() => {}
            () = sender.is_released.notified() => {}
            () = linger => {}
        }
    }
    // Each of them ends within its grace; its answer still moves the cursor.
    while let Some(done) = in_flight.next().await {
        runner.on_finished(&sender, done);
    }
    runner.step();
}

/// Reads what was sent by earlier runs for its running sums.
fn rebuild_sums(splitter: &mut RecordSplitter, log: &Log, seqs: Range<u64>, stop: &watch::Receiver<bool>) {
    let mut reader = log.reader(seqs.start);
    while reader.position() < seqs.end && !*stop.borrow() {
        let Ok(batch) = reader.read(READ_BYTES) else { return };
        if batch.frames.is_empty() && batch.skipped.is_empty() {
            return;
        }
        batch
            .frames
            .iter()
            .filter(|frame| seqs.contains(&frame.seq))
            .for_each(|frame| splitter.update_sums(log, frame));
    }
}

/// Keeps a record that cannot be sent.
async fn quarantine_item(sender: &Sender, batch: u64, item: QuarantineItem) -> Delivered {
    let counts = Counts::quarantined(item.reason, item.items, item.bytes());
    sender.ledger.rejected(item.reason, item.items, item.text(), "");
    let kept = quarantine_until_synced(&sender.quarantine, &sender.ledger, &sender.stop, &item).await;
    Delivered { lanes: Vec::new(), settled: kept.then(|| vec![(batch, counts)]), took: None }
}

impl Runner {
    fn has_capacity(&self) -> bool {
        self.lanes.bytes() < AHEAD_BYTES && self.held_bytes < SENT_AHEAD_BYTES
    }

    /// Reads ahead as far as there is capacity. True: there may be more. Errors: a message; the position is unchanged.
    fn read(&mut self) -> Result<bool, String> {
        while self.has_capacity() {
            let batch = self.reader.read(READ_BYTES).map_err(|e| {
                tracing::error!(destination = %self.id, error = %e, "reading the log failed; trying again");
                format!("reading the log: {e}")
            })?;
            for gap in &batch.skipped {
                tracing::error!(destination = %self.id, from = gap.from, to = gap.to, "unreadable records skipped");
                let id = self.tracker.add_batch(gap.to, gap.items);
                self.tracker.finish(id, Counts::damaged(gap.items));
            }
            if batch.frames.is_empty() {
                if batch.skipped.is_empty() {
                    return Ok(false);
                }
                continue;
            }
            batch.frames.iter().for_each(|frame| self.take(frame));
        }
        Ok(true)
    }

    /// Puts one record in the cursor tracker and its parts into their lane.
    fn take(&mut self, frame: &Frame) {
        let batch = self.tracker.add_batch(frame.seq + 1, frame.items.into());
        self.ledger.account().remote.read();
        self.claim.add_record(frame.payload.len());
        self.held.push_back((frame.seq + 1, frame.payload.len()));
        self.held_bytes += frame.payload.len();
        if frame.seq < self.floor {
            self.splitter.update_sums(&self.log, frame);
            return self.tracker.finish(batch, Counts::dropped(AT_MOST, frame.items.into()));
        }
        if frame.is_done(&self.id) {
            self.splitter.update_sums(&self.log, frame);
            // What another gateway has sent before it left counts as sent.
            let left_out = if frame.was_delivered(&self.id) { 0 } else { frame.items.into() };
            return self.tracker.finish(batch, Counts::dropped("intake_off", left_out));
        }
        let (id, signal) = (&self.id, self.ledger.signal);
        let aside = |reason, why: &str, format, payload, items| {
            QuarantineItem::new(id, signal, frame.seq, reason, why, format).with_payload(payload, items)
        };
        match self.splitter.sort(&self.log, frame) {
            Ok(SplitResult { lane, received_at, cuts, unfit, restarted }) => {
                self.ledger.account().remote.restarted(restarted);
                // A large scrape is several frames with one time.
                let before =
                    self.active.get(&lane).filter(|(_, at)| *at == received_at).map_or(0, |(series, _)| *series);
                let series = cuts.parts.iter().map(|part| part.tally.items()).fold(before, u32::saturating_add);
                self.active.insert(lane, (series, received_at));
                if let Some(UnsupportedPoints { why, points, request }) = unfit {
                    self.tracker.hold(batch);
                    self.bad.push((batch, aside("no_series", why, "otlp", request, points.into())));
                }
                for (rule, count) in cuts.dropped {
                    self.ledger.account().remote.dropped(rule, count);
                    self.tracker.count(batch, Counts::dropped(rule, count.into()));
                }
                let again = frame.seq < self.again_below;
                cuts.parts.iter().for_each(|part| self.ledger.account().remote.entered(part.tally));
                for part in cuts.parts {
                    self.tracker.hold(batch);
                    // A late sample that was refused before is refused again, and one that was taken is taken again.
                    let again = again && part.doubt.is_none();
                    self.lanes.push(QueuedPart {
                        batch,
                        seq: frame.seq,
                        lane,
                        part,
                        received_at,
                        possibly_sent: again,
                    });
                }
                self.tracker.finish(batch, Counts::default());
            }
            Err(e) => {
                let item =
                    aside("malformed", &e.to_string(), "frame", frame_codec::raw_payload(frame), frame.items.into());
                self.bad.push((batch, item));
            }
        }
    }

    /// Starts the requests that are allowed. True: nothing more can be done before the next event.
    fn send<'a>(&mut self, sender: &'a Sender, in_flight: &mut InFlight<'a>) -> bool {
        let below = self.claim.extend(&self.log, &self.id, self.reader.position());
        if self.lanes.is_empty() {
            self.due = None;
            return false;
        }
        let due = *self.due.get_or_insert_with(|| Instant::now() + LINGER);
        if self.lanes.samples() < self.limits.samples.into() && due > Instant::now() {
            return true;
        }
        // Failing requests do not count against the limit, or a few of them could block all others.
        while in_flight.len() < self.throttle.limit() + sender.failing.borrow().len().min(FAILING_MAX) {
            let joined = sender.protocol == Protocol::One;
            let Some(load) = self.lanes.next(below, self.limits.samples, joined) else { return true };
            in_flight.push(Box::pin(sender.deliver(load)));
            if self.lanes.is_empty() {
                self.due = None;
                return false;
            }
        }
        true
    }

    /// Handles a finished request.
    fn on_finished(&mut self, sender: &Sender, done: Delivered) {
        self.lanes.release(&done.lanes);
        for (batch, counts) in done.settled.into_iter().flatten() {
            self.tracker.finish(batch, counts);
        }
        (0..sender.failures.take()).for_each(|_| self.throttle.failed());
        if let Some((took, samples)) = done.took {
            self.throttle.answered(took, samples, !self.lanes.is_empty());
        }
        self.ledger.account().remote.parallel(self.throttle.limit(), self.throttle.wanted());
    }

    /// The backlog exceeds its limit: drops the oldest records.
    fn drop_old(&mut self) {
        let floor = self.ledger.floor();
        if floor <= self.floor {
            return;
        }
        self.floor = floor;
        for item in self.lanes.drop_below(floor) {
            self.tracker.finish(item.batch, Counts::dropped(AT_MOST, item.part.tally.items().into()));
        }
    }

    /// About once a minute: sends the metadata of the families read since the last time.
    fn describe<'a>(&mut self, sender: &'a Sender, in_flight: &mut InFlight<'a>) {
        if !self.splitter.has_families() {
            return;
        }
        let now = Instant::now();
        let soon = now + DESCRIBE_FIRST;
        let at = *self.describe_at.get_or_insert(self.described_at.map_or(soon, |at| soon.max(at + DESCRIBE_EVERY)));
        if at > now {
            return;
        }
        (self.describe_at, self.described_at) = (None, Some(now));
        for part in self.splitter.families() {
            self.ledger.account().remote.entered(part.tally);
            in_flight.push(Box::pin(sender.describe(part)));
        }
    }

    /// Periodically counts the active series, by the last record of each target.
    fn count(&mut self) {
        if self.counted.elapsed() < COUNT_EVERY {
            return;
        }
        self.counted = Instant::now();
        self.rejected.tidy();
        let newest = self.active.values().map(|(_, at)| *at).max().unwrap_or(0);
        self.active.retain(|_, (_, at)| *at + SILENT_NS >= newest);
        self.ledger.account().remote.active(self.active.values().map(|(series, _)| u64::from(*series)).sum());
    }

    fn step(&mut self) {
        self.count();
        let Some(step) = self.tracker.step() else { return };
        while let Some((_, bytes)) = self.held.pop_front_if(|(end, _)| *end <= step.seq) {
            self.held_bytes -= bytes;
        }
        self.ledger.pass(&self.log, &step);
        self.splitter.passed(self.log.cursor_synced(&self.id).unwrap_or_default().seq);
    }
}
