//! The WALs of each signal, and the write path into them. [`Storage`] opens the four parts, each of which uses only
//! those below it:
//!
//! - [`Intake`] takes the frames of sources, after [`enrich`], and applies [`process`]. [`budget`] bounds their memory.
//! - [`Derived`] makes metrics of the accepted records.
//! - [`Releases`] sends records that a rule or a sampler has held back.
//! - [`Store`] has the WALs, a [`Ledger`] for each destination, and the [`QuarantineLog`] of rejected records.
//!
//! Invariant: [`Intake::append_and_sync`] succeeds only after the [`commit`] thread has synced the frame.
//!
//! Logs and traces have `storage.shards` WALs, the other signals one. Non-OTLP data goes to the first shard (ADR 23).
//!
//! While a sync hangs, pending bytes are bounded and further requests are refused.
//!
//! # Where to start
//!
//! - `append.rs` appends a frame, and `commit.rs` syncs at the pace of `commit_window.rs`. `incoming.rs` is the
//!   interface of the sources.
//! - `ledger/mod.rs` counts the records of each destination, and `quarantine/resolve.rs` purges rejected ones.
//! - `reader/router.rs` splits frames by tenant, `reader/repeats.rs` merges repeated lines, and `release/search.rs`
//!   finds held-back records.
//! - `wal_full/mod.rs` frees the space of a failing destination's backlog, from what `confirmed.rs` has noted.
//! - `outlet.rs` prepares each frame that leaves the gateway.
//! - `enrich/sender.rs` finds the pod of a sender. `derived/mod.rs` counts records for the metrics that are derived
//!   from them.

mod append;
pub mod backlog;
pub mod budget;
mod clock_file;
mod commit;
mod commit_window;
mod confirmed;
pub mod containers;
mod contribution;
pub mod derived;
pub mod destination_config;
mod disk_size;
pub mod enrich;
pub mod hand_over;
mod handed_frames;
mod handed_rules;
mod hiding;
pub mod history;
mod incoming;
mod indexer;
pub mod intake;
mod intake_pace;
mod ledger;
mod log_ends;
mod marks;
pub mod moved_targets;
pub mod name_label;
mod needed;
pub mod offers;
pub mod operations;
mod outlet;
pub mod private_file;
pub mod process;
pub mod profiles;
mod purge;
pub mod quarantine;
mod read_pause;
pub mod reader;
mod recipient;
mod refused_tenants;
mod relay;
pub mod release;
mod retention;
mod role;
mod sampler_cursor;
pub mod saved_state;
pub mod schedule;
mod sender_counts;
mod storage;
mod unconfigured;
pub mod unset_clock;
mod usage;
mod wal_full;
pub mod watch;

pub use append::{AppendResult, PUSH_REFUSED_FROM, Receipt, SCRAPE_SKIPPED_FROM};
pub use commit::Committer;
pub use confirmed::Scope;
pub use derived::{Derived, spans};
pub use destination_config::destinations_of;
pub use frames::frame_codec;
pub use intake::{Intake, SubmitResult, received};
pub use ledger::{Counted, Counts, Coverage, CursorStep, Floor, Health, Ledger, Outcome, Reading};
pub use outlet::{CannotHide, Outlet};
pub use quarantine::{QuarantineItem, QuarantineLog};
pub use relay::Relayed;
pub use release::{Releases, sampling};
pub use role::{Role, view_id};
pub use storage::Storage;
pub use usage::job_of_scrape;
pub use watch::watch;

use crate::reader::progress::{self, ProgressFiles};
use arc_swap::ArcSwap;
use commit::CommitSettings;
use config::Config;
use log_ends::LogEnds;
use model::drop_rule::DropRule;
use model::signal::Signal;
use parking_lot::Mutex;
use retention::Retention;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use telemetry::{Processed, Telemetry, now_ns};
use wal::QUARANTINE;
use wal::{DestinationId, Directory, DirectoryError, Log, LogOptions, Space};

/// Each WAL keeps at most the memory budget divided by this number in memory.
const TAIL_DIVISOR: u64 = 8;

/// Why the store could not be opened. The exit code is 74 for all of them.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    #[error("cannot open the {log} WAL in {path}: {source}")]
    Open { log: String, path: String, source: wal::OpenError },
    #[error("cannot register the destinations of the {log} WAL: {source}")]
    Register { log: String, source: wal::CommitFailed },
    #[error("cannot use the storage directory {path} (storage.path): {source}")]
    Io { path: String, source: std::io::Error },
}

/// One shard of a signal, with its commit thread and the ledgers of its destinations.
pub struct SignalLog {
    pub signal: Signal,
    pub shard: usize,
    pub log: Log,
    pub committer: Committer,
    pub intake_pace: intake_pace::IntakePace,
    ledgers: ArcSwap<Ledgers>,
    confirmed: Arc<confirmed::Confirmed>,
    wal_full: Mutex<wal_full::LastChecks>,
    /// The destinations of the signal in the active configuration.
    configured: ArcSwap<Vec<wal::Destination>>,
    /// The destinations with `intake: false` or with tail sampling. Every new frame is marked as done for them.
    draining: ArcSwap<Vec<DestinationId>>,
    /// The tenants of each destination that have used up their share of the disk.
    refused_tenants: ArcSwap<BTreeMap<DestinationId, Arc<refused_tenants::RefusedTenants>>>,
    /// Whether the signal has a destination or the local view. If not, the WAL stays open but accepts no frames.
    served: AtomicBool,
    /// Whether `storage.compress` is set, or the frames are forwarded to another gateway as they are stored.
    compresses: AtomicBool,
    /// Whether a destination is another gateway.
    is_forwarded: AtomicBool,
    /// Whether a destination gets compressed OTLP, and so may take a request as its sender has compressed it.
    keeps_originals: AtomicBool,
}

/// The ledgers of all registered destinations, including those that are no longer configured.
pub type Ledgers = BTreeMap<DestinationId, Arc<Ledger>>;

struct Inner {
    directory: Directory,
    space: Arc<Space>,
    /// Each signal has one slot, which is filled when the signal is first served and is never emptied.
    logs: BTreeMap<Signal, OnceLock<Vec<SignalLog>>>,
    /// The value of `storage.shards`. Additional shards from an earlier run are delivered, but get no new frames.
    intake_shards: usize,
    quarantine: QuarantineLog,
    indexer_thread: Option<indexer::Indexer>,
    path: String,
    telemetry: Telemetry,
    clock_file: Mutex<clock_file::ClockFile>,
    unset_clock: Arc<unset_clock::UnsetClock>,
    outlet: Outlet,
    moved_targets: Arc<moved_targets::MovedTargets>,
    /// It tells the local view to forget what it has copied from the records of a signal.
    on_forget: OnceLock<Box<dyn Fn(Signal) + Send + Sync>>,
    measured_backlogs: Mutex<needed::MeasuredBacklogs>,
    commits: CommitSettings,
    /// The size of the newest frames that each WAL keeps in memory for its readers.
    tail_bytes: usize,
    /// The destinations of the last configuration, unless an earlier version or a new directory has none.
    previous_destinations: Mutex<Option<BTreeSet<String>>>,
    /// The time of the last call of [`Store::retry_failed_reads`].
    reads_retried_at: Mutex<std::time::Instant>,
    /// This is locked while destinations are registered, or while those that are not configured lose records.
    reconfiguring: Mutex<()>,
    log_ends: LogEnds,
}

/// A cheaply cloneable handle to the WALs, their ledgers and the quarantine.
#[derive(Clone)]
pub struct Store(Arc<Inner>);

impl Store {
    /// Opens only the quarantine. The WALs of the signals follow with [`Store::open_where`].
    fn open(
        directory: Directory,
        config: &Config,
        commits: CommitSettings,
        telemetry: Telemetry,
    ) -> Result<Store, StoreError> {
        let path = directory.path().display().to_string();
        let io = |source| StoreError::Io { path: path.clone(), source };
        let is_simulated = !commits.has_threads;
        let unset_clock = Arc::new(clock_file::restore(&directory, config, &telemetry, is_simulated));
        let hiding = Arc::new(hiding::Hiding::open(&*directory.volume().disk("")));
        let max = if is_simulated { config.storage.max } else { disk_size::fitting_max(&config.storage) };
        let log_ends = LogEnds::open(directory.volume().disk(""));
        let space = Space::with_later(max, &[QUARANTINE], &Signal::ALL.map(Signal::name));
        let intake_shards = config.storage.shards.into();
        // The reserve of each WAL depends on the number of active ones.
        for signal in Signal::ALL.into_iter().filter(|signal| serves(config, *signal)) {
            space.activate(signal.name(), 1);
        }
        let tail_bytes = wal::TAIL_BYTES.min((config.memory.budget / TAIL_DIVISOR) as usize);
        let location = LogLocation {
            directory: &directory,
            space: &space,
            telemetry: &telemetry,
            commits: &commits,
            tail_bytes,
            log_ends: &log_ends,
            // No frame of the quarantine is pinned.
            pinned_seq: &|_| u64::MAX,
        };

        let log = location.open(QUARANTINE, 0, Retention::default())?;
        log.register(&[QuarantineLog::retaining_destination()], now_ns())
            .map_err(|source| StoreError::Register { log: QUARANTINE.into(), source })?;
        let indexer = commits
            .has_threads
            .then(|| indexer::Indexer::start(directory.path().into(), vec![log.clone()], commits.schedule.clone()));
        // Paused receiving threads wait on `ended`, and a commit of the quarantine is not to wake them.
        let own_commits = CommitSettings { ended: Arc::default(), ..commits.clone() };
        let quarantine = QuarantineLog::with_commits(log, &config.node.name, own_commits, telemetry.clone());

        let moved_targets = match &config.cluster {
            Some(cluster) if cluster.enabled => moved_targets::MovedTargets::of_member(directory.volume().disk("")),
            _ => moved_targets::MovedTargets::default(),
        };

        let store = Store(Arc::new(Inner {
            space,
            log_ends,
            moved_targets: Arc::new(moved_targets),
            outlet: Outlet { hiding, clock: Some(unset_clock.clone()) },
            on_forget: OnceLock::new(),
            unset_clock,
            logs: Signal::ALL.map(|signal| (signal, OnceLock::new())).into(),
            intake_shards,
            quarantine: quarantine.map_err(io)?,
            indexer_thread: indexer.transpose().map_err(io)?,
            path: path.clone(),
            telemetry,
            clock_file: Mutex::default(),
            measured_backlogs: Mutex::default(),
            commits,
            tail_bytes,
            previous_destinations: Mutex::new(unconfigured::read_destinations(&directory)),
            reads_retried_at: Mutex::new(telemetry::now()),
            reconfiguring: Mutex::default(),
            directory,
        }));

        Ok(store)
    }

    /// Opens the wanted WALs that are not open yet. `pinned_seq` gives the first frame that each must keep.
    fn open_where(
        &self,
        config: &Config,
        is_wanted: &dyn Fn(Signal) -> bool,
        pinned_seq: &dyn Fn(&str) -> u64,
    ) -> Result<(), StoreError> {
        let Inner { directory, space, logs, telemetry, commits, indexer_thread, intake_shards, log_ends, .. } =
            &*self.0;
        let location =
            LogLocation { directory, space, telemetry, commits, tail_bytes: self.0.tail_bytes, log_ends, pinned_seq };
        for (signal, slot) in logs.iter().filter(|(signal, slot)| slot.get().is_none() && is_wanted(**signal)) {
            let shards = location.open_shards(*signal, *intake_shards, Retention::of(config, *signal))?;
            if let Some(indexer) = indexer_thread {
                for shard in &shards {
                    indexer.add(shard.log.clone());
                }
            }
            let _ = slot.set(shards);
        }
        Ok(())
    }

    /// Gives each destination of `config` its cursors and ledgers. The caller holds the lock `reconfiguring`.
    fn register_destinations(&self, config: &Config) {
        let previous = self.0.previous_destinations.lock().clone();
        for signal in Signal::ALL {
            let mut absent = Vec::new();
            for shard in self.shards(signal) {
                // A destination that is temporarily unconfigured must also get the records of a new shard.
                // The first shard knows those destinations, and the later ones inherit them through `absent`.
                shard.log.inherit(&absent, now_ns());
                if config.storage.reroute_backlog {
                    shard.reroute(previous.as_ref(), &destinations_of(config, signal));
                }
                shard.register(config, self);
                if shard.shard == 0 {
                    absent.extend(shard.log.unconfigured().into_iter().filter(|id| Role::of(id) != Role::Sampler));
                }
            }
        }
        self.save_destinations(previous.as_ref());
    }

    pub fn schedule(&self) -> &Arc<schedule::Schedule> {
        &self.0.commits.schedule
    }

    /// Returns the records that stages have dropped since startup. They are in no WAL, but every ledger counts them.
    pub fn processed(&self) -> Processed {
        self.0.telemetry.processed_so_far()
    }

    /// Whether the signal currently has a destination or the local view.
    pub fn is_served(&self, signal: Signal) -> bool {
        self.log(signal).is_some_and(|log| log.served.load(Ordering::Relaxed))
    }

    /// Returns the first shard of a signal.
    pub fn log(&self, signal: Signal) -> Option<&SignalLog> {
        self.shards(signal).first()
    }

    /// Returns the shards of a signal, or none if it has not been served since startup.
    pub fn shards(&self, signal: Signal) -> &[SignalLog] {
        self.0.logs.get(&signal).and_then(OnceLock::get).map_or(&[], Vec::as_slice)
    }

    /// Returns the highest number of shards of any signal, which is at least 1.
    pub fn shard_count(&self) -> usize {
        self.logs().map(|l| l.shard).max().unwrap_or_default() + 1
    }

    /// Returns all shards of all signals.
    pub fn logs(&self) -> impl Iterator<Item = &SignalLog> {
        self.0.logs.values().filter_map(OnceLock::get).flatten()
    }

    pub fn telemetry(&self) -> &Telemetry {
        &self.0.telemetry
    }

    pub fn space(&self) -> &Space {
        &self.0.space
    }

    /// Whether the WAL of a signal has reached its first warning level, which retained records alone never cause.
    pub fn is_filling(&self, signal: Signal) -> bool {
        self.space().is_filled_to(signal.name(), telemetry::THRESHOLDS[0])
    }

    pub fn outlet(&self) -> &Outlet {
        &self.0.outlet
    }

    /// Sets what is called when the records of a signal are purged, or a new stage hides something in them.
    pub fn on_forget(&self, forget: Box<dyn Fn(Signal) + Send + Sync>) {
        self.0.on_forget.get_or_init(|| forget);
    }

    pub fn moved_targets(&self) -> &Arc<moved_targets::MovedTargets> {
        &self.0.moved_targets
    }

    pub fn quarantine(&self) -> &QuarantineLog {
        &self.0.quarantine
    }

    pub fn directory(&self) -> &Directory {
        &self.0.directory
    }

    /// Commits the pending frames and stops the commit threads.
    fn close(&self) {
        if let Some(indexer) = &self.0.indexer_thread {
            indexer.stop();
        }
        for l in self.logs() {
            l.committer.stop();
            l.forget_unneeded_confirmations();
            l.confirmed.save();
        }
        self.0.quarantine.stop();
        self.0.moved_targets.close();
        let is_stopping = true;
        self.save_log_ends(is_stopping);
    }
}

/// The storage directory and the shared state needed to open a WAL in it.
struct LogLocation<'a> {
    directory: &'a Directory,
    space: &'a Arc<Space>,
    telemetry: &'a Telemetry,
    commits: &'a CommitSettings,
    tail_bytes: usize,
    log_ends: &'a LogEnds,
    pinned_seq: &'a dyn Fn(&str) -> u64,
}

impl LogLocation<'_> {
    fn path(&self) -> String {
        self.directory.path().display().to_string()
    }

    fn open(&self, signal: &'static str, shard: usize, retain: Retention) -> Result<Log, StoreError> {
        let name = &wal::shard_name(signal, shard);
        let disk = self.directory.disk(name).map_err(|source| StoreError::Io { path: self.path(), source })?;
        let nonce = Box::new(|| fastrand::u64(..));
        let mut options =
            LogOptions::new(name, self.directory.node(), self.directory.epoch(), self.space.clone(), nonce);
        options.tail_bytes = self.tail_bytes;
        options.roll_age_ns = self.commits.schedule.roll_age().as_nanos() as u64;
        options.retain_ns = retain.all_ns;
        options.recent = retain.recent;
        options.known_end = self.log_ends.of(name);
        options.pinned_seq = (self.pinned_seq)(name);
        let clock = self.telemetry.clock().clone();
        options.earliest_time = Some(Box::new(move |age_ns| clock.earliest_within(age_ns)));
        let begun = std::time::Instant::now();
        let opened = Log::open_patiently(disk, options, now_ns(), telemetry::clock::sleep);
        let (log, recovery) =
            opened.map_err(|source| StoreError::Open { log: name.into(), path: self.path(), source })?;
        self.telemetry.recovered(signal, begun.elapsed());
        report_recovery(signal, name, &recovery, self.telemetry);
        Ok(log)
    }

    /// Opens the configured shards of a signal, and any others that exist on disk.
    fn open_shards(
        &self,
        signal: Signal,
        intake_shards: usize,
        retain: Retention,
    ) -> Result<Vec<SignalLog>, StoreError> {
        let wanted = if is_sharded(signal) { intake_shards } else { 1 };
        let directories = self.directory.volume().directories("");
        let directories = directories.map_err(|source| StoreError::Io { path: self.path(), source })?;
        let exists =
            |shard: &usize| is_sharded(signal) && directories.contains(&wal::shard_name(signal.name(), *shard));
        let count = (wanted..config::SHARDS_MAX.into()).rfind(exists).map_or(wanted, |last| last + 1);
        self.space.activate(signal.name(), count);
        (0..count).map(|shard| self.open_shard(signal, shard, retain)).collect()
    }

    fn open_shard(&self, signal: Signal, shard: usize, retain: Retention) -> Result<SignalLog, StoreError> {
        let log = self.open(signal.name(), shard, retain)?;
        log.check_version().map_err(|source| StoreError::Register { log: log.name().into(), source })?;
        let committer = Committer::start(signal.name(), log.clone(), self.commits.clone(), self.telemetry.clone())
            .map_err(|source| StoreError::Io { path: self.path(), source })?;
        Ok(SignalLog {
            signal,
            shard,
            confirmed: Arc::new(confirmed::Confirmed::open(self.directory.volume().disk(""), &log)),
            wal_full: Mutex::default(),
            log,
            committer,
            ledgers: ArcSwap::default(),
            configured: ArcSwap::default(),
            draining: ArcSwap::default(),
            refused_tenants: ArcSwap::default(),
            served: AtomicBool::default(),
            compresses: AtomicBool::default(),
            is_forwarded: AtomicBool::default(),
            keeps_originals: AtomicBool::default(),
            intake_pace: Default::default(),
        })
    }
}

impl SignalLog {
    pub fn is_configured(&self, id: &DestinationId) -> bool {
        self.configured.load().iter().any(|destination| destination.id() == *id)
    }

    pub fn ledgers(&self) -> Arc<Ledgers> {
        self.ledgers.load_full()
    }

    pub fn ledger(&self, id: &DestinationId) -> Option<Arc<Ledger>> {
        self.ledgers.load().get(id).cloned()
    }

    /// Forgets the confirmed frames that all destinations have passed. Returns the first frame that one still needs.
    fn forget_unneeded_confirmations(&self) -> u64 {
        let cursors = self.log.stats().destinations.into_iter().filter(|it| Role::of(&it.id) == Role::Destination);
        let first_needed = cursors.map(|it| it.cursor.seq).min().unwrap_or(u64::MAX);
        self.confirmed.keep_within(&(first_needed..u64::MAX));
        first_needed
    }

    /// Registers the destinations of `config` in the WAL, gives each a ledger, and applies their settings.
    ///
    /// Nothing is acknowledged for a new destination before its registration is synced.
    fn register(&self, config: &Config, store: &Store) {
        let wanted = destinations_of(config, self.signal);
        // The warning below is not repeated at a reload. At the start there are no ledgers, so it is given for all.
        let was_unconfigured = if self.ledgers().is_empty() { Vec::new() } else { self.log.unconfigured() };
        let was_registered: BTreeSet<_> = self.log.stats().destinations.into_iter().map(|d| d.id).collect();
        // This fails only for a WAL of a later version, which has not been opened.
        let Ok(registration) = self.log.register(&wanted, now_ns()) else { return };
        self.report_registration(&registration, store.telemetry());

        self.update_ledgers(&was_registered, config, store);
        progress::remove_unused(store, self);
        self.apply_settings(config, wanted);
        self.warn_of_unconfigured(&was_unconfigured);
    }

    /// Gives each registered destination a ledger. `was_registered` lists the destinations before the registration.
    fn update_ledgers(&self, was_registered: &BTreeSet<DestinationId>, config: &Config, store: &Store) {
        let known = self.ledgers();
        let mut ledgers = Ledgers::new();
        // A sampler has a ledger of its own kind.
        for destination in self.log.stats().destinations.into_iter().filter(|d| Role::of(&d.id) != Role::Sampler) {
            // A ledger continues unless its destination was replaced, or was removed and added again.
            let id = destination.id;
            let ledger = if let Some(ledger) = known.get(&id)
                && was_registered.contains(&id)
                && (!destination.configured
                    || **ledger.account().info() == destination_config::info_of(config, &id, self.signal))
            {
                ledger.clone()
            } else {
                Arc::new(self.new_ledger(&id, config, store))
            };
            ledgers.insert(id, ledger);
        }
        for old in known.values().filter(|old| ledgers.get(&old.id).is_none_or(|new| !Arc::ptr_eq(old, new))) {
            // A delivery loop that has not stopped in time must not move the cursor behind the new ledger's back.
            // Beginning a new reading takes that right from the loop's own.
            old.begin_reading();
        }
        self.ledgers.store(Arc::new(ledgers));
    }

    fn apply_settings(&self, config: &Config, wanted: Vec<wal::Destination>) {
        let signal = self.signal;
        self.draining.store(Arc::new(destination_config::draining(config, signal)));
        self.served.store(!wanted.is_empty(), Ordering::Relaxed);
        let is_forwarded = config.send.gateways().any(|(_, edge)| edge.signals.contains(&signal));
        self.is_forwarded.store(is_forwarded, Ordering::Relaxed);
        let needs_originals = config.send.all().any(|(_, to)| to.facts().needs_originals);
        self.keeps_originals.store(needs_originals, Ordering::Relaxed);
        self.compresses.store(is_forwarded || config.storage.compress, Ordering::Relaxed);
        self.configured.store(Arc::new(wanted));
    }

    fn warn_of_unconfigured(&self, already_reported: &[DestinationId]) {
        let signal = self.signal;
        for id in self.log.unconfigured() {
            if self.shard != 0 || Role::of(&id) == Role::Sampler || already_reported.contains(&id) {
                continue;
            }
            tracing::warn!(
                destination = %id, %signal, records = self.log.waiting(&id).items,
                "a destination is no longer configured, and its backlog is kept until the WAL fills; configure it \
                 again, or remove it with `gateway wal forget`"
            );
        }
    }

    fn new_ledger(&self, id: &DestinationId, config: &Config, store: &Store) -> Ledger {
        let telemetry = store.telemetry();
        let account = telemetry.register(destination_config::info_of(config, id, self.signal));
        let processed = telemetry.processed_so_far().remove(&self.signal).unwrap_or_default();
        let progress = ProgressFiles::new(store, &self.log, id).read().inspect_err(|error| {
            tracing::warn!(destination = %id, %error, "cannot read the progress; some records may be counted twice");
        });
        let counted = progress.unwrap_or_default().counted;
        Ledger::new(id.clone(), self.signal, &self.log, account, processed, counted, telemetry.clock())
    }

    fn report_registration(&self, registration: &wal::Registration, telemetry: &Telemetry) {
        let log = self.log.name();
        // The local view only displays records, so nothing is lost when it is switched off.
        for (destination, backlog) in registration.discarded.iter().filter(|(id, _)| Role::of(id) != Role::View) {
            let records = backlog.items;
            let bytes = backlog.bytes;
            tracing::warn!(
                %destination, log, records, bytes,
                "destination removed with `on_remove: discard`; its backlog was deleted"
            );
            telemetry.dropped(self.signal, DropRule::Discarded.name(), records);
        }
        if let Some(failed) = &registration.unsaved {
            let why = &failed.why;
            tracing::warn!(
                log,
                why,
                "failed to save the destinations; they are active and will be saved when the disk is writable"
            );
        }
    }
}

/// Logs and counts the result of a WAL's recovery.
fn report_recovery(signal: &'static str, name: &str, recovery: &wal::Recovery, telemetry: &Telemetry) {
    tracing::info!(
        log = name,
        segments = recovery.segments,
        tail_frames = recovery.tail_frames,
        state = ?recovery.state,
        "WAL recovered"
    );
    for range in &recovery.torn {
        tracing::error!(
            log = name,
            from = range.from,
            to = range.to,
            "unreadable records at the end of the WAL; they may have been acknowledged"
        );
        telemetry.damaged(signal, "torn_tail_records", range.to.saturating_sub(range.from));
    }
    for range in &recovery.damaged {
        tracing::error!(
            log = name,
            from = range.from,
            to = range.to,
            "unreadable records in the synced part of the WAL; acknowledged records are damaged"
        );
        telemetry.damaged(signal, "damaged_records", range.to.saturating_sub(range.from));
    }
    if let Some(why) = &recovery.closed {
        tracing::error!(log = name, why, "WAL intake is closed; stored records are still delivered");
    }
}

/// Metrics are not sharded because a series with several senders must stay in order. Profiles have too little volume.
fn is_sharded(signal: Signal) -> bool {
    matches!(signal, Signal::Logs | Signal::Traces)
}

/// Whether the signal has a destination or the local view.
fn serves(config: &Config, signal: Signal) -> bool {
    !destinations_of(config, signal).is_empty()
}

#[cfg(test)]
mod tests;
