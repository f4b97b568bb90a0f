//! The store: the WALs of each signal, and the write path into them.
//!
//! Invariant: [`Store::append_and_sync`] succeeds only after the [`commit`] thread has synced the frame. Before that,
//! the frame passes [`enrich`] and [`process`], and [`budget`] bounds its memory. A [`Ledger`] counts its outcome for
//! each destination, [`QuarantineLog`] keeps rejected records, and [`reader`] supports the delivery loops.
//! [`spans`] derives metrics from the accepted traces, and [`release`] sends records that a `where` has held back.
//!
//! Logs and traces have `storage.shards` WALs, the other signals one. Non-OTLP data goes to the first shard (ADR 23).
//!
//! While a sync hangs, pending bytes are bounded and further requests are refused.

mod append;
pub mod budget;
mod commit;
mod commit_window;
pub mod destination_config;
pub mod enrich;
mod indexer;
pub mod intake;
mod ledger;
pub mod operations;
pub mod process;
pub mod profiles;
pub mod quarantine;
mod read_pause;
pub mod reader;
pub mod received;
mod recipient;
mod relay;
pub mod release;
pub mod spans;
mod usage;
pub mod watch;

pub use append::{AppendResult, PUSH_REFUSED_FROM, Receipt, SCRAPE_SKIPPED_FROM, SubmitResult};
pub use commit::Committer;
pub use destination_config::{VIEW, destinations_of};
pub use frames::frame_codec;
pub use ledger::{AT_MOST, DropRule, Health, INTAKE_OFF, Ledger, MAX_AGE, QUARANTINE_FULL};
pub use quarantine::{QuarantineItem, QuarantineLog};
pub use relay::Relayed;
pub use watch::watch;

use crate::process::Stages;
use arc_swap::ArcSwap;
use config::Config;
use model::signal::Signal;
use read_pause::CommitEnded;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use telemetry::{Processed, Telemetry, now_ns};
use wal::{DestinationId, Directory, DirectoryError, Log, LogOptions, Space};

/// The rule under which the backlog of a destination with `on_remove: discard` is counted when it is removed.
pub const DISCARDED: &str = "discarded";

/// How long startup waits for an exiting process to release the storage directory.
const LOCK_WAIT: Duration = Duration::from_secs(1);
use wal::QUARANTINE;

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
    ledgers: ArcSwap<Ledgers>,
    /// The destinations with `intake: false`. Every new frame is marked as done for them.
    draining: ArcSwap<Vec<DestinationId>>,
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
    indexer_thread: indexer::Indexer,
    path: String,
    telemetry: Telemetry,
    /// The stages that frames pass before they are appended.
    stages: ArcSwap<Stages>,
    spans: Arc<spans::Spans>,
    releases: release::Releases,
    commit_ended: Arc<CommitEnded>,
}

/// A cheaply cloneable handle to all WALs.
#[derive(Clone)]
pub struct Store(Arc<Inner>);

impl Store {
    /// Opens the storage directory, recovers the WALs, registers the destinations and starts the commit threads.
    ///
    /// Nothing is acknowledged before the registrations are synced. On a full disk, a WAL opens with its intake closed.
    pub fn open(config: &Config, telemetry: Telemetry) -> Result<Store, StoreError> {
        let path: &Path = &config.storage.path;
        let shown = path.display().to_string();
        let directory = open_directory(path)?;
        let (served, later): (Vec<Signal>, Vec<Signal>) = Signal::ALL.into_iter().partition(|s| serves(config, *s));
        let mut names: Vec<&str> = served.iter().map(|s| s.name()).collect();
        names.push(QUARANTINE);
        let later: Vec<&str> = later.iter().map(|s| s.name()).collect();
        let space = Space::with_later(config.storage.max, &names, &later);
        let intake_shards = config.storage.shards.into();
        let commit_ended = Arc::default();
        let location = LogLocation {
            path: &shown,
            directory: &directory,
            space: &space,
            telemetry: &telemetry,
            intake_shards,
            commit_ended: &commit_ended,
        };
        let logs: BTreeMap<Signal, OnceLock<Vec<SignalLog>>> = Signal::ALL.map(|s| (s, OnceLock::new())).into();
        for signal in served {
            let _ = logs[&signal].set(location.signal(signal, config)?);
        }
        let log = location.open(QUARANTINE, 0, Duration::ZERO)?;
        log.register(&[QuarantineLog::retaining_destination()], now_ns())
            .map_err(|source| StoreError::Register { log: QUARANTINE.into(), source })?;
        let io = |source| StoreError::Io { path: shown.clone(), source };
        let quarantine = QuarantineLog::start(log, &config.node.name, config.storage.commit_window, telemetry.clone())
            .map_err(io)?;
        let open = logs.values().filter_map(OnceLock::get).flatten();
        let all = open.map(|l| l.log.clone()).chain([quarantine.log().clone()]).collect();
        let indexer_thread = indexer::Indexer::start(path.to_owned(), all).map_err(io)?;
        let stages = ArcSwap::default();
        let store = Store(Arc::new(Inner {
            directory,
            space,
            logs,
            intake_shards,
            quarantine,
            indexer_thread,
            path: shown,
            telemetry,
            stages,
            spans: Arc::new(spans::Spans::new(config)),
            releases: release::Releases::open(path),
            commit_ended,
        }));
        store.0.releases.notes.follow(&store, config);
        store.configure_spans(config);
        watch::limit_backlogs(&store, config);
        Ok(store)
    }

    /// Registers the destinations of `config` and opens the WAL of any newly served signal. The registration is synced
    /// on return unless the disk fails. The delivery loop of a removed, renamed or replaced destination must have
    /// stopped.
    pub fn reconfigure(&self, config: &Config) -> Result<(), StoreError> {
        let Inner { directory, space, logs, path, telemetry, indexer_thread, .. } = &*self.0;
        for (signal, slot) in logs {
            match slot.get() {
                Some(shards) => shards.iter().try_for_each(|shard| shard.register(config, telemetry))?,
                None if serves(config, *signal) => {
                    let location = LogLocation {
                        path,
                        directory,
                        space,
                        telemetry,
                        intake_shards: self.0.intake_shards,
                        commit_ended: &self.0.commit_ended,
                    };
                    let shards = location.signal(*signal, config)?;
                    for shard in &shards {
                        indexer_thread.add(shard.log.clone());
                    }
                    let _ = slot.set(shards);
                }
                None => {}
            }
        }
        self.0.releases.notes.follow(self, config);
        self.configure_spans(config);
        watch::limit_backlogs(self, config);
        self.quarantine().follow_renames(config);
        Ok(())
    }

    /// Sets the stages for subsequent frames; frames in progress use the previous ones.
    pub fn process(&self, stages: Arc<Stages>) {
        stages.announce(&self.0.telemetry);
        self.0.stages.store(stages);
    }

    /// Returns the current stages, for the source that assembles the records of files.
    pub fn stages(&self) -> Arc<Stages> {
        self.0.stages.load_full()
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

    pub(crate) fn telemetry(&self) -> &Telemetry {
        &self.0.telemetry
    }

    pub fn space(&self) -> &Space {
        &self.0.space
    }

    pub fn quarantine(&self) -> &QuarantineLog {
        &self.0.quarantine
    }

    pub fn directory(&self) -> &Directory {
        &self.0.directory
    }

    /// Commits the pending frames and stops the commit threads. Call it after intake and delivery have stopped.
    pub fn close(&self) {
        self.0.releases.close();
        self.0.indexer_thread.stop();
        for l in self.logs() {
            l.committer.stop();
        }
        self.0.quarantine.stop();
    }
}

/// The storage directory and the shared state needed to open a WAL in it.
struct LogLocation<'a> {
    path: &'a str,
    directory: &'a Directory,
    space: &'a Arc<Space>,
    telemetry: &'a Telemetry,
    intake_shards: usize,
    commit_ended: &'a Arc<CommitEnded>,
}

impl LogLocation<'_> {
    fn open(&self, signal: &'static str, shard: usize, retain: Duration) -> Result<Log, StoreError> {
        let name = &wal::shard_name(signal, shard);
        let disk = self.directory.disk(name).map_err(|source| StoreError::Io { path: self.path.to_owned(), source })?;
        let nonce = Box::new(|| fastrand::u64(..));
        let mut options =
            LogOptions::new(name, self.directory.node(), self.directory.epoch(), self.space.clone(), nonce);
        options.retain_ns = u64::try_from(retain.as_nanos()).unwrap_or(u64::MAX);
        let begun = std::time::Instant::now();
        let (log, recovery) = Log::open(Arc::new(disk), options, now_ns()).map_err(|source| StoreError::Open {
            log: name.into(),
            path: self.path.to_owned(),
            source,
        })?;
        self.telemetry.recovered(signal, begun.elapsed());
        report(signal, name, &recovery, self.telemetry);
        Ok(log)
    }

    /// Opens the configured shards of a signal, and any others that exist on disk.
    fn signal(&self, signal: Signal, config: &Config) -> Result<Vec<SignalLog>, StoreError> {
        let wanted = if is_sharded(signal) { self.intake_shards } else { 1 };
        let directory = |shard| self.directory.path().join(wal::shard_name(signal.name(), shard));
        let exists = |shard: &usize| is_sharded(signal) && directory(*shard).is_dir();
        let count = (wanted..config::SHARDS_MAX.into()).rfind(exists).map_or(wanted, |last| last + 1);
        self.space.activate(signal.name(), count);
        let mut shards = vec![self.shard(signal, 0, config, &[])?];
        // A destination that is temporarily unconfigured must also get the records of a new shard.
        let absent = shards[0].log.stats().destinations.into_iter().filter(|d| !d.configured);
        let absent: Vec<DestinationId> = absent.map(|d| d.id).collect();
        for shard in 1..count {
            shards.push(self.shard(signal, shard, config, &absent)?);
        }
        Ok(shards)
    }

    fn shard(
        &self,
        signal: Signal,
        shard: usize,
        config: &Config,
        absent: &[DestinationId],
    ) -> Result<SignalLog, StoreError> {
        let log = self.open(signal.name(), shard, retain(config, signal))?;
        log.inherit(absent, now_ns());
        let window = config.storage.commit_window;
        let ended = self.commit_ended.clone();
        let committer = Committer::start(signal.name(), log.clone(), window, self.telemetry.clone(), ended)
            .map_err(|source| StoreError::Io { path: self.path.to_owned(), source })?;
        let (ledgers, draining) = Default::default();
        let (wanted, compresses, is_forwarded, keeps_originals) = Default::default();
        let served = SignalLog {
            signal,
            shard,
            log,
            committer,
            ledgers,
            draining,
            served: wanted,
            compresses,
            is_forwarded,
            keeps_originals,
        };
        served.register(config, self.telemetry)?;
        Ok(served)
    }
}

impl SignalLog {
    pub fn ledgers(&self) -> Arc<Ledgers> {
        self.ledgers.load_full()
    }

    pub fn ledger(&self, id: &DestinationId) -> Option<Arc<Ledger>> {
        self.ledgers.load().get(id).cloned()
    }

    /// Nothing is acknowledged for a new destination before its registration is synced.
    fn register(&self, config: &Config, telemetry: &Telemetry) -> Result<(), StoreError> {
        let signal = self.signal;
        let wanted = destinations_of(config, self.signal);
        let before: BTreeSet<_> = self.log.stats().destinations.into_iter().map(|d| d.id).collect();
        let registration = self
            .log
            .register(&wanted, now_ns())
            .map_err(|source| StoreError::Register { log: self.log.name().into(), source })?;
        self.report_registration(&registration, telemetry);
        let known = self.ledgers();
        // A ledger continues unless its destination was replaced, or was removed and added again.
        let existing_ledger = |d: &wal::DestinationStats| {
            let ledger = known.get(&d.id).filter(|_| before.contains(&d.id))?;
            let same = || **ledger.account().info() == destination_config::info_of(config, &d.id, signal);
            (!d.configured || same()).then(|| ledger.clone())
        };
        let ledger = |d: wal::DestinationStats| {
            let ledger = existing_ledger(&d).unwrap_or_else(|| {
                let account = telemetry.register(destination_config::info_of(config, &d.id, signal));
                let before = telemetry.processed_so_far().remove(&signal).unwrap_or_default();
                Arc::new(Ledger::new(d.id.clone(), signal, &self.log, account, before))
            });
            (d.id, ledger)
        };
        self.ledgers.store(Arc::new(self.log.stats().destinations.into_iter().map(ledger).collect()));
        self.draining.store(Arc::new(destination_config::draining(config, signal)));
        self.served.store(!wanted.is_empty(), Ordering::Relaxed);
        let is_forwarded = config.send.edge.values().any(|edge| edge.signals.contains(&signal));
        self.is_forwarded.store(is_forwarded, Ordering::Relaxed);
        let is_compressed = config.send.otlp.values().any(|to| to.compression != config::Compression::None);
        self.keeps_originals.store(is_compressed, Ordering::Relaxed);
        self.compresses.store(is_forwarded || config.storage.compress, Ordering::Relaxed);
        Ok(())
    }

    fn report_registration(&self, registration: &wal::Registration, telemetry: &Telemetry) {
        let log = self.log.name();
        // The local view only displays records, so nothing is lost when it is switched off.
        for (destination, backlog) in registration.discarded.iter().filter(|(id, _)| id.kind() != VIEW.0) {
            let records = backlog.items;
            let bytes = backlog.bytes;
            tracing::warn!(
                %destination, log, records, bytes,
                "destination removed with `on_remove: discard`; its backlog was deleted"
            );
            telemetry.dropped(self.signal, DISCARDED, records);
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

/// Opens the storage directory. It waits briefly for the lock, because a killed process takes a moment to exit.
fn open_directory(path: &Path) -> Result<Directory, DirectoryError> {
    let begun = std::time::Instant::now();
    loop {
        match Directory::open(path, &mut || fastrand::u64(..)) {
            Err(DirectoryError::InUse { .. }) if begun.elapsed() < LOCK_WAIT => std::thread::sleep(LOCK_WAIT / 20),
            result => return result,
        }
    }
}

/// Logs and counts the result of a WAL's recovery.
fn report(signal: &'static str, name: &str, recovery: &wal::Recovery, telemetry: &Telemetry) {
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

/// Returns how long delivered records are retained. Without a destination, this is at least the local view's window.
fn retain(config: &Config, signal: Signal) -> Duration {
    let requested = config.storage.retain.get(&signal).copied().unwrap_or_default();
    match &config.local_view {
        Some(view) if destinations_of(config, signal).iter().all(|d| d.kind == VIEW.0) => requested.max(view.window),
        _ => requested,
    }
}
