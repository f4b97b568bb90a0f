//! Opens, reconfigures and closes everything that lives in the storage directory, in the order that the parts need.
//!
//! Invariant: the derived metrics are restored before any frame is appended, and their checkpoint is read before the
//! WALs are opened, because it says which frames those must keep.

use crate::commit::CommitSettings;
use crate::containers::KnownContainers;
use crate::offers::Offers;
use crate::process::Stages;
use crate::{Derived, Intake, Releases, Store, StoreError, serves, watch};
use config::Config;
use model::signal::Signal;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use telemetry::Telemetry;
use wal::{Directory, DirectoryError};

/// How long startup waits for an exiting process to release the storage directory.
const LOCK_WAIT: Duration = Duration::from_secs(1);

/// Handles to all parts. A component should keep only those that it needs.
#[derive(Clone)]
pub struct Storage {
    pub store: Store,
    pub intake: Intake,
    pub derived: Arc<Derived>,
    pub releases: Arc<Releases>,
    /// The series that the destinations `prometheus/NAME` offer for scraping.
    pub offers: Arc<Offers>,
    pub containers: KnownContainers,
}

impl Storage {
    /// Opens the storage directory, recovers the WALs, registers the destinations and starts the commit threads.
    ///
    /// Nothing is acknowledged before the registrations are synced. On a full disk, a WAL opens with its intake closed.
    pub fn open(config: &Config, telemetry: Telemetry) -> Result<Storage, StoreError> {
        let directory = open_directory(&config.storage.path)?;
        let commits = CommitSettings::new(config.storage.commit_window, config.node.max_delay);
        let store = Store::open(directory, config, commits, telemetry)?;
        Storage::restore(&store, config).inspect_err(|_| store.close())
    }

    /// Opens storage that has no threads. The caller commits each WAL with [`crate::Committer::commit_now`].
    #[cfg(any(test, feature = "testing"))]
    pub fn simulated(directory: Directory, config: &Config, telemetry: Telemetry) -> Result<Storage, StoreError> {
        let commits =
            CommitSettings { has_threads: false, ..CommitSettings::new(Duration::ZERO, config.node.max_delay) };
        let store = Store::open(directory, config, commits, telemetry)?;
        Storage::restore(&store, config).inspect_err(|_| store.close())
    }

    fn restore(store: &Store, config: &Config) -> Result<Storage, StoreError> {
        let derived = Arc::new(Derived::open(store, config));
        let releases = Arc::new(Releases::open(store));
        let storage = Storage {
            store: store.clone(),
            intake: Intake::new(store.clone(), derived.clone(), releases.clone()),
            derived,
            releases,
            offers: Arc::new(Offers::new(store)),
            containers: KnownContainers::default(),
        };

        storage.open_signals(config)?;
        if let Some(metrics) = store.log(Signal::Metrics) {
            store.moved_targets().note_start(&metrics.log, config.node.max_delay);
        }
        let replayed = storage.derived.replay();
        replayed
            .map_err(|error| StoreError::Io { path: store.0.path.clone(), source: std::io::Error::other(error) })?;
        storage.derived.resume(store.telemetry().clock().now_ms());
        storage.reconfigure(config);
        store.check_clock();
        Ok(storage)
    }

    /// Opens the WAL of each signal that `config` serves for the first time. It accepts nothing before
    /// [`Storage::reconfigure`].
    pub fn open_signals(&self, config: &Config) -> Result<(), StoreError> {
        self.open_where(config, &|signal| serves(config, signal))
    }

    /// Opens the WALs that an earlier configuration has left on the disk, so that their backlogs can be handed over.
    pub fn open_unserved(&self, config: &Config) -> Result<(), StoreError> {
        let directories = self.store.directory().volume().directories("");
        let directories = directories.map_err(|source| StoreError::Io { path: self.store.0.path.clone(), source })?;
        self.open_where(config, &|signal| directories.iter().any(|name| name == signal.name()))?;
        self.reconfigure(config);
        Ok(())
    }

    fn open_where(&self, config: &Config, is_wanted: &dyn Fn(Signal) -> bool) -> Result<(), StoreError> {
        self.store.open_where(config, is_wanted, &|log| self.derived.pinned_seq(log))
    }

    /// Registers the destinations of `config`, whose signals must be open. The registration is synced on return unless
    /// the disk fails. The delivery loop of a removed, renamed or replaced destination must have stopped.
    pub fn reconfigure(&self, config: &Config) {
        let _guard = self.store.0.reconfiguring.lock();
        self.store.register_destinations(config);
        for shard in self.store.logs() {
            shard.log.set_retention(crate::retention::Retention::of(config, shard.signal).all_ns);
        }
        self.releases.configure(config);
        self.derived.configure(config);
        self.offers.configure(config);
        watch::limit_backlogs(&self.store, config);
        self.store.quarantine().follow_renames(config);
    }

    /// Sets the stages for new frames and for all that leave. Call it after [`Storage::reconfigure`]. It blocks on the
    /// disk if a stage hides something new, because what has been derived from earlier records may repeat that.
    pub fn set_stages(&self, stages: Arc<Stages>) {
        self.intake.set_stages(stages.clone());
        self.store.outlet().hiding.forget_new(&*self.store.directory().volume().disk(""), |signal, passed| {
            if signal == Signal::Metrics {
                self.derived.remove_hidden_sums(&stages, passed);
            }
            self.forget_derived(signal);
        });
    }

    /// Forgets the values that have been copied from the records of a signal. It blocks on the disk.
    pub(crate) fn forget_derived(&self, signal: Signal) {
        self.derived.restart_series(signal);
        self.store.telemetry().usage().forget(signal);
        self.store.telemetry().senders().forget(signal);
        if signal == Signal::Metrics {
            self.offers.clear();
        }
        for shard in self.store.shards(signal) {
            for ledger in shard.ledgers().values() {
                ledger.forget_rejected_texts();
            }
        }
        if let Some(forget) = self.store.0.on_forget.get() {
            forget(signal);
        }
    }

    /// Commits the pending frames and stops the commit threads. Call it after intake and delivery have stopped.
    pub fn close(&self) {
        self.releases.close();
        self.store.close();
    }
}

/// Opens the storage directory. It waits briefly for the lock, because a killed process takes a moment to exit, and
/// longer for a disk that fails its reads.
fn open_directory(path: &Path) -> Result<Directory, DirectoryError> {
    let begun = std::time::Instant::now();
    loop {
        match Directory::open(path, &mut || fastrand::u64(..)) {
            Err(DirectoryError::InUse { .. }) if begun.elapsed() < LOCK_WAIT => std::thread::sleep(LOCK_WAIT / 20),
            Err(DirectoryError::Unreadable { source, .. })
                if wal::may_be_temporary(&source) && begun.elapsed() < wal::DISK_WAIT =>
            {
                std::thread::sleep(crate::saved_state::READ_RETRY_DELAY);
            }
            result => return result,
        }
    }
}
