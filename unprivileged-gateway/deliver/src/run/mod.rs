//! The delivery loop of one destination and signal: it [`read`]s frames in order, encodes them, sends what the retry
//! engine of each tenant chooses, and advances the cursor.
//!
//! Invariant: the cursor passes a record only when the backend has stored it, the quarantine has synced it, or an
//! operator's rule has dropped it. The loop decides nothing about retries; [`outcome`] accounts for the engine's
//! results.
//!
//! A line of a file may begin in one frame and end in another. The cursor then stays where the line began and
//! `sent_upto` records how far delivery got. After a restart, the frames in between are read only for unfinished lines.

mod batch_size;
mod deferred;
mod outcome;
mod progress;
mod read;
mod report;

pub(crate) use progress::ProgressFile;

use crate::body::Body;
use crate::encoding::Encoding;
use crate::push::Push;
use crate::remote_write::concurrency_limit::ConcurrencyLimit;
use crate::sender::{Attempt, Sender};
use crate::transform::EncodePosition;
use batch_size::BatchSize;
use config::OnQuarantineFull;
use deferred::Deferred;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use logs::chunk::FileLabels;
use logs::chunk::join::LineAssembler;
use model::signal::Signal;
use outcome::{Exchange, Rejected};
use read::Rereader;
use report::Unreported;
use retry::{TenantName, Tenants, Ticket};
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};
use store::reader::cursor_tracker::{Counts, CursorTracker};
use store::reader::file_lines::IdleLineTimer;
use store::reader::router::Router;
use store::reader::unless_stopped;
use store::release::Recipient;
use store::{Ledger, QuarantineLog, Store};
use telemetry::{Request, now_ns};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use wal::{DestinationId, Frame, Log};

/// The maximum number of unfinished batches.
const TRACKER_MAX: usize = 8_192;
/// How long the remaining pushes of partly sent batches may still be started after the stop signal.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(1_500);
/// The pause after a failed read of the WAL.
const READ_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Everything that one destination needs for one signal.
pub(crate) struct Setup {
    pub(crate) id: DestinationId,
    pub(crate) signal: Signal,
    /// The value of `node.name`.
    pub(crate) node: String,
    pub(crate) log: Log,
    pub(crate) rounds: watch::Receiver<u64>,
    pub(crate) encoding: Encoding,
    pub(crate) sender: Arc<Sender>,
    pub(crate) options: retry::Options,
    /// The adaptive limit, if any, which adjusts the concurrency in `options`.
    pub(crate) concurrency: Option<ConcurrencyLimit>,
    pub(crate) recipient: Recipient,
    pub(crate) router: Option<Router>,
    pub(crate) tenants: Option<TenantSetup>,
    pub(crate) ledger: Arc<Ledger>,
    pub(crate) quarantine: QuarantineLog,
    pub(crate) on_quarantine_full: OnQuarantineFull,
    pub(crate) stop: CancellationToken,
    pub(crate) files: Arc<FileLabels>,
    /// The assembler with the lines that are unfinished between two batches.
    pub(crate) assembler: LineAssembler,
}

/// The settings of a destination that chooses a tenant for each record.
pub(crate) struct TenantSetup {
    pub(crate) patience: Duration,
    /// The tenants that have checkpoints.
    pub(crate) known: Vec<String>,
    pub(crate) encoding_of: TenantEncodings,
    pub(crate) progress: ProgressFile,
    pub(crate) store: Store,
}

/// Opens the encoding of a tenant, if the destination's encoding has state.
type TenantEncodings = Box<dyn Fn(&str) -> Option<Encoding> + Send>;

impl Setup {
    fn default_tenant(&self) -> &str {
        self.router.as_ref().map_or("", Router::default_tenant)
    }
}

/// A finished background operation of the loop.
enum Done {
    Responded(Box<Exchange>),
    /// Rejected records are settled. Each count comes with the batch that waits for it.
    Quarantined(Vec<(u64, Counts)>),
    /// The operation has no result, or the gateway stopped first.
    Nothing,
}

type Work = FuturesUnordered<Pin<Box<dyn Future<Output = Done>>>>;

/// Frames that are being encoded.
struct OpenBatch {
    frames: Vec<Frame>,
    batch: u64,
    position: EncodePosition,
    /// The streams that are omitted now and reread later.
    deferred: BTreeSet<String>,
}

impl OpenBatch {
    fn first_unencoded(&self) -> Option<u64> {
        self.frames.get(self.position.next_frame()).map(|frame| frame.seq)
    }
}

/// What the loop keeps for each tenant besides its engine.
#[derive(Default)]
struct TenantState {
    /// An encoding with state that no other tenant may share. Without one, the tenant uses that of the [`Setup`].
    encoding: Option<Encoding>,
    concurrency: Option<ConcurrencyLimit>,
    open: Option<OpenBatch>,
    deferred: Vec<Deferred>,
    /// While the tenant is behind, these are the unfinished lines at its position and the records after it.
    assembler: Option<LineAssembler>,
    omitted: u64,
    /// The newest batch of which a push was sent.
    last_begun: u64,
    last_error: String,
}

impl TenantState {
    fn encoding<'a>(&'a mut self, setup: &'a mut Setup) -> &'a mut Encoding {
        self.encoding.as_mut().unwrap_or(&mut setup.encoding)
    }
}

impl retry::Encoder for TenantState {
    fn is_encoding(&self) -> bool {
        self.open.is_some()
    }

    fn first_unsent(&self) -> Option<u64> {
        // A deferred stream may have had entries in any round of the open batch.
        let deferred = self.deferred.iter().filter_map(Deferred::first_frame);
        deferred.chain(self.open.as_ref().and_then(OpenBatch::first_unencoded)).min()
    }
}

pub(crate) struct DestinationLoop {
    setup: Setup,
    tracker: CursorTracker,
    tenants: Tenants<Push, TenantState>,
    /// The reader for tenants that are behind, and the time at which it may retry after an error.
    rereader: Option<Rereader>,
    reread_at: Option<Instant>,
    /// The records that wait for the next write to the quarantine, and whether a write is in progress.
    rejected: Vec<Rejected>,
    is_writing_quarantine: bool,
    /// The number of each batch's records that are queued for the quarantine or being written to it.
    quarantining: BTreeMap<u64, u64>,
    failure: Option<Unreported>,
    /// An earlier run has sent the frames below this number.
    sent_upto: u64,
    idle_lines: IdleLineTimer,
    /// Whether the last read found nothing new. `read_at` is the time of the next read.
    is_caught_up: bool,
    read_at: Option<Instant>,
    batch_size: BatchSize,
    reported_at: Option<Instant>,
}

impl DestinationLoop {
    pub(crate) fn new(setup: Setup) -> DestinationLoop {
        let cursor = setup.log.cursor(&setup.id).unwrap_or_default();
        let (patience, saved) =
            setup.tenants.as_ref().map(|tenants| (tenants.patience, tenants.progress.saved())).unzip();
        DestinationLoop {
            tenants: Tenants::new(setup.options, patience, cursor.seq, saved.unwrap_or_default(), fastrand::u64(..)),
            sent_upto: if setup.signal == Signal::Logs { cursor.sent_upto } else { 0 },
            batch_size: BatchSize::new(setup.options.lead_bytes),
            setup,
            tracker: CursorTracker::default(),
            rereader: None,
            reread_at: None,
            rejected: Vec::new(),
            is_writing_quarantine: false,
            quarantining: BTreeMap::new(),
            failure: None,
            idle_lines: IdleLineTimer::default(),
            is_caught_up: false,
            read_at: None,
            reported_at: None,
        }
    }

    /// Runs until `stop` is cancelled. Unfinished records are read again after a restart.
    pub(crate) async fn run(mut self) {
        let cursor = self.tenants.read_upto();
        let known = self.setup.tenants.iter().flat_map(|tenants| tenants.known.clone());
        for name in [self.setup.default_tenant().to_owned()].into_iter().chain(known).collect::<Vec<_>>() {
            self.add_tenant(&name);
        }
        self.resume(cursor);
        let mut reader = self.setup.log.reader(cursor);
        let mut work = Work::new();
        while !self.setup.stop.is_cancelled() {
            self.fill(&mut reader);
            self.read_deferred();
            self.apply_operators_rules();
            let send_at = self.send(&mut work);
            let describe_at = self.send_metadata(&mut work);
            let report_at = self.report(send_at, work.is_empty());
            self.write_quarantine(&mut work);
            self.step();
            self.wait(&reader, &mut work, [send_at, describe_at, report_at]).await;
        }
        self.shut_down(&mut work).await;
    }

    async fn shut_down(&mut self, work: &mut Work) {
        // Records that are proven to fail hold the cursor, so a restart would resend everything after them.
        for (name, settled) in self.withdraw(|tenant| tenant.engine.withdraw_proven(Instant::now())) {
            let text = "the destination accepted other records but kept failing on these until the gateway stopped or \
                reloaded";
            self.reject(&name, &settled.request, "unsettled", text, settled.request.items);
            self.finish(&settled);
        }
        // Partly sent batches are completed, because a restart would resend them in full.
        // Later batches stay unfinished in the tracker, so the cursor stops before them.
        for (_, tenant) in self.tenants.iter_mut() {
            let begun = tenant.state.last_begun;
            let unsent = tenant.engine.withdraw(|push| push.batch > begun).into_iter().map(|it| it.request.seqs.start);
            let unencoded =
                tenant.state.open.take_if(|open| open.batch > begun).and_then(|open| open.first_unencoded());
            if let Some(position) = unsent.chain(unencoded).min() {
                tenant.stop_at(position);
            }
        }
        let until = Instant::now() + DRAIN_TIMEOUT;
        loop {
            let is_up = self.failure.is_none() && self.tenants.iter().any(|(_, tenant)| !tenant.engine.is_down());
            if Instant::now() < until && is_up {
                self.encode();
                self.send(work);
            }
            self.write_quarantine(work);
            // Requests in flight may finish within the grace period, and their responses still move the cursor.
            let Some(done) = work.next().await else { break };
            self.done(done);
        }
        self.step();
        self.save_progress();
        if self.tenants.iter().any(|(_, tenant)| !tenant.engine.is_empty() || tenant.state.open.is_some()) {
            let destination = &self.setup.id;
            let signal = self.setup.signal;
            tracing::info!(%destination, %signal, "stopped during a batch; it will be resent after the restart");
        }
    }

    /// Saves how far each tenant has got. Records that wait for the quarantine are in no engine, so none may wait.
    fn save_progress(&mut self) {
        let is_known = self.rejected.is_empty() && !self.is_writing_quarantine;
        if let Some(tenants) = self.setup.tenants.as_mut().filter(|_| is_known) {
            tenants.progress.save(self.tenants.progress());
        }
    }

    /// Starts the requests that the engines choose, and returns when to poll them again.
    fn send(&mut self, work: &mut Work) -> Option<Instant> {
        loop {
            let (name, ticket) = match self.tenants.next(Instant::now()) {
                Ok(next) => next,
                Err(until) => return until,
            };
            if let Some(tenant) = self.tenants.get_mut(&name) {
                tenant.state.last_begun = tenant.state.last_begun.max(ticket.request().batch);
            }
            work.push(Box::pin(self.exchange(name, ticket)));
        }
    }

    fn exchange(&self, tenant: TenantName, ticket: Ticket<Push>) -> impl Future<Output = Done> + use<> {
        let sender = self.setup.sender.clone();
        let ledger = self.setup.ledger.clone();
        let stop = self.setup.stop.clone();
        async move {
            let push = ticket.request();
            let begun = Instant::now();
            // A retry is compressed here, in case the backend cannot read the sender's compression.
            let original = push.original.clone().filter(|_| ticket.retries() == 0);
            let body = original.map_or_else(|| push.body().into(), Body::Compressed);
            let sending = sender.send(body, &tenant, Attempt { items: push.items, retries: ticket.retries() });
            let Some((response, bytes)) = unless_stopped(&stop, sending).await else { return Done::Nothing };
            let took = begun.elapsed();
            let oldest_ns = push.target_parts().iter().map(|part| part.received_at_ns).min();
            ledger.requested(Request {
                signal: ledger.signal,
                status: response.status_number(),
                seconds: took.as_secs_f64(),
                bytes,
                items: push.items,
                age_s: oldest_ns.map(|at| Duration::from_nanos(now_ns().saturating_sub(at)).as_secs_f64()),
                shard: ledger.shard,
                last_seq: push.seqs.end - 1,
            });
            Done::Responded(Box::new(Exchange { tenant, ticket, response, took }))
        }
    }

    /// Sends metric metadata, and returns when more is due. It is not retried, because it is sent again every minute.
    fn send_metadata(&mut self, work: &mut Work) -> Option<Instant> {
        let Encoding::Series(_) = self.setup.encoding else { return None };
        let mut parts = Vec::new();
        let mut due = None;
        for (name, tenant) in self.tenants.iter_mut().filter(|(_, tenant)| !tenant.engine.is_down()) {
            let Encoding::Series(encoder) = tenant.state.encoding(&mut self.setup) else { continue };
            let (own, at) = encoder.metadata(Instant::now());
            parts.extend(own.into_iter().map(|part| (name.clone(), part)));
            due = due.into_iter().chain(at).min();
        }
        for (tenant, part) in parts {
            let sender = self.setup.sender.clone();
            let ledger = self.setup.ledger.clone();
            let stop = self.setup.stop.clone();
            work.push(Box::pin(async move {
                let body = metrics::remote_write::body([&part].into_iter());
                let remote = &ledger.account().remote;
                remote.entered(part.tally);
                match unless_stopped(&stop, sender.send(Body::Plain(body.into()), &tenant, Attempt::default())).await {
                    Some((response, bytes)) if response.is_plain_success() => remote.described(part.tally, bytes),
                    Some((response, _)) => {
                        tracing::debug!(
                            destination = %ledger.id, error = response.text, "receiver did not accept metric metadata"
                        );
                        remote.failed(part.tally);
                    }
                    None => {}
                }
                Done::Nothing
            }));
        }
        due
    }

    /// Waits for a finished operation, for new records, or for the first of the `timers`.
    async fn wait(&mut self, reader: &wal::Reader, work: &mut Work, timers: [Option<Instant>; 3]) {
        let now = Instant::now();
        let idle_lines = self.idle_lines.due(&self.setup.assembler).filter(|_| self.is_caught_up);
        // Requests that were dropped or moved to the quarantine may have freed capacity since the last read.
        let read_at = self.read_at.or((!self.is_caught_up).then_some(now)).filter(|_| self.can_read(now));
        let due =
            timers.into_iter().chain([read_at, self.reread_at, self.has_work(now).then_some(now)]).flatten().min();
        let timer = async |at: Option<Instant>| match at {
            Some(at) => tokio::time::sleep_until(at.into()).await,
            None => std::future::pending().await,
        };
        let waits_for_more = self.is_caught_up && self.read_at.is_none_or(|at| at > now);
        let setup = &mut self.setup;
        tokio::select! {
            () = setup.stop.cancelled() => {}
            Some(done) = work.next(), if !work.is_empty() => self.done(done),
            () = timer(due) => {}
            () = timer(idle_lines) => self.idle_lines.append(&setup.log, now_ns()),
            _ = setup.rounds.changed(), if waits_for_more => self.schedule_read(reader),
        }
    }

    fn done(&mut self, done: Done) {
        match done {
            Done::Nothing => {}
            Done::Responded(exchange) => self.responded(*exchange),
            Done::Quarantined(counts) => self.quarantined(counts),
        }
    }

    fn step(&mut self) {
        self.tracker.set_omitted_from(self.tenants.first_omitted());
        let Some(step) = self.tracker.step() else { return };
        self.setup.ledger.pass(&self.setup.log, &step);
        for (_, tenant) in self.tenants.iter_mut().filter(|_| step.seq > 0) {
            if let Some(checkpoints) = tenant.state.encoding(&mut self.setup).checkpoints() {
                checkpoints.cursor_moved();
            }
        }
    }
}
