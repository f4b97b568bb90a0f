//! The delivery loop of one destination and signal.
//!
//! ```text
//!  read, reread -> slice -> portion -> retry engine -> send -> outcome -> tracker -> cursor
//!                  (by tenant)          (of each tenant)          '-> quarantine -^
//! ```
//!
//! [`read`] follows the WAL, and [`mod@slice`] divides each batch among the [`tenants`]. A [`tenant`] that cannot take
//! its part falls behind, and gets it from [`reread`] later. Each part becomes a [`portion`], which is encoded as
//! pushes. The retry engines decide what to [`send`] and when, and [`outcome`] counts what they return.
//!
//! Invariant: the cursor passes a record only when the [`tracker`] has its outcome: the backend has confirmed it, the
//! quarantine has synced it, or a rule has dropped it.
//!
//! A line of a file may begin in one frame and end in another. The cursor then stays where the line began and
//! `sent_upto` records how far delivery got. After a restart, the frames in between are read only for unfinished lines.
//! The same holds for the window in which repeats are counted.
//!
//! A *review* is the periodic work that visits all tenants. A loop is *current* until another one has replaced it.

mod batch_size;
pub(crate) mod concurrency_limit;
mod cpu_share;
mod disk_share;
mod give_up;
mod index;
mod outcome;
mod overtaking;
mod portion;
mod progress;
mod quarantine;
mod read;
mod report;
mod reread;
mod roster;
mod send;
mod slice;
mod tenant;
mod tenants;
mod tracker;

pub(crate) use progress::SavedProgress;
pub(crate) use roster::Roster;

use crate::connection::Connection;
use crate::response::Response;
use batch_size::BatchSize;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use logs::chunk::FileLabels;
use logs::chunk::join::LineAssembler;
use model::signal::Signal;
use read::ReadSchedule;
use slice::{Position, Slicer};
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};
use store::Committer;
use store::backlog::Backlog;
use store::budget::DeliveryMemory;
use store::quarantine::ItemFormat;
use store::reader::file_lines::IdleLineTimer;
use store::reader::rate_limit::RateLimit;
use store::reader::repeats::{Repeats, WindowTimer};
use store::reader::router::Router;
use store::release::Recipient;
use store::{Ledger, QuarantineItem, Reading, SignalLog, Store};
use telemetry::now_ns;
use tenant::{Attempts, SLOW_AFTER, TenantName};
use tenants::Tenants;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tracker::CursorTracker;
use wal::{DestinationId, Log};

/// How long the remaining pushes of partly sent portions may still be started after the stop signal.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(1_500);
/// The interval of the work that concerns all tenants, while there is any work and while there is none.
const REVIEW_EVERY: Duration = Duration::from_secs(1);
const IDLE_REVIEW_EVERY: Duration = Duration::from_secs(60);

/// What one destination needs for one signal, and what does not change while it runs.
pub(crate) struct Setup {
    pub(crate) id: DestinationId,
    pub(crate) signal: Signal,
    pub(crate) store: Store,
    pub(crate) log: Log,
    pub(crate) rounds: watch::Receiver<u64>,
    pub(crate) connection: Arc<dyn Connection>,
    /// The format of a rejected request in the quarantine.
    pub(crate) request_format: ItemFormat,
    pub(crate) rate_limit: Option<RateLimit>,
    /// See [`crate::DeliverySettings::unconfirmed_bytes`].
    pub(crate) unconfirmed_bytes: u64,
    pub(crate) recipient: Recipient,
    pub(crate) router: Option<Arc<Router>>,
    pub(crate) repeats: Option<Arc<Repeats>>,
    pub(crate) ledger: Arc<Ledger>,
    pub(crate) backlog: Backlog,
    pub(crate) stop: CancellationToken,
    pub(crate) files: Arc<FileLabels>,
    /// An empty assembler with the destination's limits.
    pub(crate) assembler: LineAssembler,
}

impl Setup {
    fn shard(&self) -> &SignalLog {
        &self.store.shards(self.signal)[self.ledger.shard]
    }

    /// Tells the ledger that the loop is working, so that it does not count as stalled.
    fn note_activity(&self) {
        self.ledger.acts_in(Duration::ZERO);
    }
}

/// A finished background operation of the loop.
enum Done {
    Responded(Box<outcome::Exchange>),
    Quarantined(Vec<QuarantineItem>),
    /// A request with metric metadata has ended.
    Described,
    /// A tenant that is refused has been tried.
    Sampled(TenantName, Box<Response>),
    /// The gateway stopped first.
    Nothing,
}

/// Which commits to the WAL wake the loop, so that it schedules its next read.
#[derive(Clone, Copy, PartialEq, Eq)]
enum AwaitedCommit {
    None,
    Any,
    /// Only a commit that completes [`Committer::BATCH_BYTES`] of new frames.
    FullBatch,
}

type Work = FuturesUnordered<Pin<Box<dyn Future<Output = Done>>>>;

pub(crate) struct DestinationLoop {
    setup: Setup,
    roster: Roster,
    saved: SavedProgress,
    memory: DeliveryMemory,
    reading: Reading,
    slicer: Slicer,
    tracker: CursorTracker,
    tenants: Tenants,
    main: read::MainReader,
    rereads: reread::Rereads,
    rejected: quarantine::Rejected,
    metadata: send::Metadata,
    outages: give_up::Outages,
    disk_shares: disk_share::DiskShares,
    reports: report::Reports,
    idle_lines: IdleLineTimer,
    window_timer: WindowTimer,
    batch_size: BatchSize,
    cpu_share: cpu_share::CpuShare,
    /// The frames before this one existed when the loop began, so an earlier loop may have delivered them.
    first_new_frame: u64,
    portions_made: u64,
    review_at: Instant,
}

impl DestinationLoop {
    pub(crate) fn new(setup: Setup, roster: Roster, saved: SavedProgress, memory: DeliveryMemory) -> DestinationLoop {
        let reading = setup.ledger.begin_reading();
        let cursor = setup.log.cursor(&setup.id).unwrap_or_default();
        // An earlier loop may have made the intake refuse some tenants. This one decides anew.
        setup.shard().refuse_no_tenant(&setup.id);

        let slicer = Slicer {
            backlog: setup.backlog.clone(),
            recipient: setup.recipient.clone(),
            router: setup.router.clone(),
            repeats: setup.repeats.clone(),
            history: saved.history(&setup, cursor.seq),
            cursor: cursor.seq,
            sent_upto: if setup.signal == Signal::Logs { cursor.sent_upto } else { 0 },
            counted_upto: reading.counted().upto,
            hidden_upto: Default::default(),
            is_stateful: roster.encoders.have_state(),
        };

        let mut tenants = Tenants::new(roster.options, roster.has_tenants());
        for name in roster.encoders.saved_tenants.iter().cloned().chain([slicer.default_tenant().to_owned()]) {
            if tenants.get(&name).is_none() {
                roster.add(&mut tenants, &name.into());
            }
        }

        // A checkpoint that cannot be read is replaced by an older one, which needs more of the WAL.
        let restored = tenants.iter().filter_map(|(_, it)| Some(it.encoder.borrow_mut().checkpoints()?.resumes_at()));
        let seq = restored.fold(roster.encoders.resume_at(), u64::min);
        let start = Position { seq, lines: setup.assembler.clone().into(), window: Default::default() };

        DestinationLoop {
            tracker: CursorTracker::new(start.seq),
            main: read::MainReader::new(&setup.log, start),
            batch_size: BatchSize::new(roster.options.lead_bytes),
            cpu_share: cpu_share::CpuShare::new(telemetry::now()),
            rereads: Default::default(),
            rejected: Default::default(),
            metadata: Default::default(),
            outages: Default::default(),
            disk_shares: Default::default(),
            reports: Default::default(),
            idle_lines: IdleLineTimer::default(),
            window_timer: WindowTimer::default(),
            first_new_frame: setup.log.end().0,
            portions_made: 0,
            review_at: telemetry::now() + REVIEW_EVERY,
            setup,
            roster,
            saved,
            memory,
            reading,
            slicer,
            tenants,
        }
    }

    async fn deliver(mut self) {
        let mut work = Work::new();
        self.charge_memory();

        while !self.setup.stop.is_cancelled() && self.reading.is_current() && !self.roster.encoders.have_failed() {
            self.tenants.wake(telemetry::now());

            // Frames are encoded before more are read, because a read depends on the memory that the tenants hold.
            self.encode();
            self.read_new();
            self.encode();
            self.read_again();
            self.encode();
            self.send(&mut work);

            self.evict();
            self.charge_memory();
            self.advance_cursor();

            self.review(&mut work);
            self.send_metadata(&mut work);
            self.write_quarantine(&mut work);
            self.wait(&mut work).await;
        }

        // A loop that has hung and was replaced must send nothing more.
        if self.reading.is_current() {
            self.shut_down(&mut work).await;
        }
    }

    /// Reports the memory that the loop holds to the shared budget, and gives the tenants the resulting limit.
    fn charge_memory(&mut self) {
        let held = self.tenants.held_bytes() + self.rejected.unowned_bytes();
        let limit = self.memory.update(held, self.outages.was_read || self.tenants.any_works());
        self.tenants.set_memory(limit);
    }

    fn advance_cursor(&mut self) {
        // All records below this have been given to their tenants. There is no limit if none is left to read again.
        let given_upto = self.tenants.first_omitted().unwrap_or(u64::MAX);
        self.find_unaccounted(given_upto);
        self.reading.note_unfinished(self.tracker.first_unfinished().min(given_upto));
        if let Some(step) = self.tracker.step(given_upto) {
            self.setup.backlog.note_confirmed(&step);
            self.reading.pass(&step, self.main.position.seq);
        }
    }

    /// Reports a new failure or its end immediately, and does the work that concerns all tenants when it is due.
    fn review(&mut self, work: &mut Work) {
        let now = telemetry::now();
        let has_failed = self.report_failure();
        let is_finished = self.tenants.are_finished() && work.is_empty();
        if is_finished {
            self.setup.ledger.idle();
        }

        if now < self.review_at {
            self.report_between_reviews(has_failed, is_finished, now);
            self.review_at = self.review_at.min(now + REVIEW_EVERY);
            return;
        }

        self.save_progress_if_cursor_lags(now);
        self.pass_segment();
        self.apply_operators_rules();
        self.tidy_tenants(now);
        self.check_disk_shares(work, now);
        self.report_problems(now);

        let metadata_at = self.collect_metadata(now);
        let is_idle = is_finished && self.tracker.is_empty() && !self.reports.has_problems;
        let earliest = now + REVIEW_EVERY;
        let latest = now + IDLE_REVIEW_EVERY;
        self.review_at = if is_idle { metadata_at.unwrap_or(latest).clamp(earliest, latest) } else { earliest };
    }

    /// Reports only the first problem, and the end of all problems.
    fn report_between_reviews(&mut self, has_failed: bool, is_finished: bool, now: Instant) {
        let problems_begin = !self.reports.has_problems && has_failed;
        let problems_end = self.reports.has_problems && is_finished && self.disk_shares.refused.is_empty();
        if problems_begin || problems_end {
            self.tidy_tenants(now);
            self.report_problems(now);
        }
    }

    /// Progress is worth saving only if the cursor has stayed at the oldest batch for a while.
    fn save_progress_if_cursor_lags(&mut self, now: Instant) {
        // Frame 0 selects the oldest batch.
        if self.tracker.read_at(0).is_some_and(|at| now >= at + REVIEW_EVERY) {
            self.save_progress();
        }
    }

    /// Frees what the tenants no longer need.
    fn tidy_tenants(&mut self, now: Instant) {
        let is_shared = self.roster.has_tenants();
        let is_quiet = |tenant: &tenant::Tenant| is_shared && now >= tenant.active_at + SLOW_AFTER;
        for name in self.tenants.names_where(|it| !it.limited.is_empty() || is_quiet(it) && it.engine.can_shrink()) {
            let Some(tenant) = self.tenants.get_mut(&name) else { continue };
            tenant.end_limits();
            if is_quiet(tenant) {
                tenant.engine.shrink();
            }
        }

        if self.slicer.is_stateful {
            for (_, tenant) in self.tenants.iter() {
                if let Some(checkpoints) = tenant.encoder.borrow_mut().checkpoints() {
                    checkpoints.remove_obsolete();
                }
            }
        }

        self.roster.retire(&mut self.tenants, now);
    }

    /// Returns the time at which the loop has work even if no event arrives.
    fn next_action_at(&mut self, now: Instant) -> Instant {
        let has_work = self.tenants.next_to_encode().is_some();
        let send_at = if self.tenants.has_turn() { Some(self.blocked_until(now).unwrap_or(now)) } else { None };
        let timers = [send_at, self.poll_read_schedule(now), self.next_reread_at(now), self.tenants.wake_at()];
        if has_work { now } else { timers.into_iter().flatten().fold(self.review_at, Instant::min) }
    }

    fn awaited_commit(&mut self, now: Instant) -> AwaitedCommit {
        match self.main.schedule {
            ReadSchedule::Idle => AwaitedCommit::Any,
            ReadSchedule::LingerUntil(at) if at > now => {
                // Once a read is scheduled, only a larger amount of new frames can make it due earlier.
                if self.enough_bytes() >= Committer::BATCH_BYTES {
                    AwaitedCommit::FullBatch
                } else {
                    AwaitedCommit::Any
                }
            }
            ReadSchedule::LingerUntil(_) | ReadSchedule::Continue | ReadSchedule::ContinueAt(_) => AwaitedCommit::None,
        }
    }

    /// Waits for a finished operation, for new records, or for the next timer.
    async fn wait(&mut self, work: &mut Work) {
        let now = telemetry::now();
        let due = self.next_action_at(now);
        let mut idle_lines = self.idle_lines.due(&self.main.position.lines);
        let mut window_ends = self.window_timer.due(&self.main.position.window);
        // Unread frames may still complete the open lines and the window.
        if !self.main.schedule.is_caught_up() {
            idle_lines = None;
            window_ends = None;
        }

        let awaited = self.awaited_commit(now);
        let mut batches = self.setup.shard().committer.batches();
        let ledger = self.setup.ledger.clone();
        let setup = &mut self.setup;
        tokio::select! {
            biased;
            () = setup.stop.cancelled() => {}
            _ = setup.rounds.changed(), if awaited == AwaitedCommit::Any => self.schedule_read(),
            _ = batches.changed(), if awaited == AwaitedCommit::FullBatch => self.schedule_read(),
            () = timer(idle_lines, now) => {
                setup.note_activity();
                self.idle_lines.append(&setup.log, now_ns());
            }
            () = timer(window_ends, now) => self.window_timer.append(setup.shard()),
            () = ledger.save_requested() => self.pass_segment(),
            Some(done) = work.next(), if !work.is_empty() => self.done(done),
            () = timer(Some(due), now) => {}
        }

        while let Some(Some(done)) = work.next().now_or_never() {
            self.done(done);
        }
    }

    fn done(&mut self, done: Done) {
        match done {
            Done::Nothing => {}
            Done::Responded(exchange) => self.responded(*exchange),
            Done::Quarantined(items) => self.quarantined(&items),
            Done::Described => self.metadata.in_flight -= 1,
            Done::Sampled(name, response) => self.sampled(&name, &response),
        }
    }

    /// Leaves a tenant only the requests whose completion saves a restart from sending records twice.
    fn withdraw_before_stop(&mut self, name: &TenantName) {
        // Records that are proven to fail hold the cursor, so a restart would resend everything after them.
        for settled in self.withdraw(name, |engine| engine.withdraw_proven(telemetry::now())) {
            let text = "the destination accepted other records but kept failing on these until the gateway stopped \
                    or reloaded";
            self.reject(name, &settled.request, "unsettled", text, settled.request.items);
            self.finish(name, &settled);
        }

        // Partly sent portions are completed, because a restart would resend them in full. The later ones stay
        // unfinished, so the cursor and the progress stop before them.
        let Some(tenant) = self.tenants.get_mut(name) else { return };
        let mut begun = tenant.portions.iter().filter(|(_, portion)| portion.attempts > Attempts::None);
        let last_begun = begun.next_back().map_or(0, |(id, _)| *id).max(tenant.last_finished_portion);
        tenant.engine.withdraw(|push| push.portion > last_begun);
        tenant.open.take_if(|open| open.id > last_begun);
    }

    async fn shut_down(&mut self, work: &mut Work) {
        for name in self.tenants.names_where(|tenant| !tenant.portions.is_empty()) {
            self.withdraw_before_stop(&name);
        }

        let until = telemetry::now() + DRAIN_TIMEOUT;
        loop {
            let is_up = self.reports.failure.is_none() && self.tenants.iter().any(|(_, it)| !it.engine.is_down());
            if telemetry::now() < until && is_up {
                self.encode();
                self.send(work);
            }
            self.write_quarantine(work);

            // Requests in flight may finish within the grace period, and their responses still move the cursor.
            let Some(done) = work.next().await else { break };
            self.done(done);
        }

        // The next start may delete a segment that has just ended, before its records are translated again.
        self.pass_segment();
        self.advance_cursor();
        self.save_progress();
        if self.tenants.iter().any(|(_, tenant)| !tenant.engine.is_empty() || tenant.open.is_some()) {
            let destination = &self.setup.id;
            let signal = self.setup.signal;
            tracing::info!(%destination, %signal, "stopped during a batch; it will be resent after the restart");
        }
    }
}

/// Waits until `at`, or forever if it is `None`. Other tasks get a turn even if the time has passed.
async fn timer(at: Option<Instant>, now: Instant) {
    match at {
        Some(at) if at <= now => tokio::task::yield_now().await,
        Some(at) => tokio::time::sleep_until(at.into()).await,
        None => std::future::pending().await,
    }
}
