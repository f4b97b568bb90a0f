//! One gateway: its disk, and its process while it runs.

use crate::backend::Network;
use crate::executor::Tasks;
use crate::hung_commit::HungCommit;
use crate::oracle::Oracle;
use crate::settings::Settings;
use component::{Components, Plan, StartError, Supervisor};
use config::Config;
use deliver::{DeliveryServices, DeliverySettings};
use parking_lot::Mutex;
use peers::edge::send::{EdgeServices, EdgeSettings};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;
use store::budget::Budget;
use store::{Receipt, Storage, Store, StoreError};
use telemetry::{LedgerSnapshot, Telemetry};
use wal::simulated_volume::SimulatedVolume;
use wal::{DestinationId, Directory, Epoch, NodeId};

pub(crate) struct Member {
    pub(crate) number: usize,
    pub(crate) volume: SimulatedVolume,
    node: NodeId,
    starts: u64,
    /// The settings of the running process, or of the last one.
    pub(crate) settings: Settings,
    pub(crate) process: Option<Process>,
    /// A member that is down starts again at this second.
    pub(crate) returns_at: u64,
    /// The second at which an outage of its disk ends.
    pub(crate) outage_until: u64,
    /// The member to which it has begun to hand over, until it has asked that member what it has got.
    pub(crate) successor: Option<usize>,
    /// The time of that hand-over, if it was interrupted.
    pub(crate) interrupted_at: Option<Duration>,
}

pub(crate) struct Process {
    pub(crate) number: usize,
    pub(crate) config: Config,
    pub(crate) storage: Storage,
    pub(crate) services: DeliveryServices,
    edge_services: EdgeServices,
    pub(crate) supervisor: Supervisor,
    pub(crate) is_exhausted: Arc<AtomicBool>,
    /// The frames that wait for their sync, each with its records.
    pub(crate) unsynced: Vec<(Receipt, Vec<usize>)>,
    pub(crate) hung_commit: Option<HungCommit>,
    /// The generation and the length of each team's file.
    pub(crate) files: BTreeMap<u32, (u32, u64)>,
}

impl Member {
    pub(crate) fn new(number: usize, settings: Settings) -> Member {
        let volume = SimulatedVolume::new(fastrand::u64(..));
        let node = NodeId(fastrand::u128(..).to_le_bytes());
        Member {
            number,
            volume,
            node,
            starts: 0,
            settings,
            process: None,
            returns_at: 0,
            outage_until: 0,
            successor: None,
            interrupted_at: None,
        }
    }

    /// Opens the store. No destination runs before the first reload.
    pub(crate) fn open(&mut self, tasks: &Tasks, oracle: &Arc<Mutex<Oracle>>) -> Result<Process, StoreError> {
        self.starts += 1;
        let config = self.settings.config(self.number);
        let epoch = Epoch { counter: self.starts, random: fastrand::u64(..) };
        let directory = Directory::simulated(self.volume.clone(), self.node, epoch);
        let telemetry = Telemetry::new();
        let storage = Storage::simulated(directory, &config, telemetry.clone())?;
        let number = oracle.lock().begin_process();
        let transport = Arc::new(Network { process: number, oracle: oracle.clone() });
        let budget = Budget::new(config.memory.budget);
        let spawner = tasks.spawner(self.number);
        Ok(Process {
            number,
            config,
            edge_services: EdgeServices { store: storage.store.clone(), transport: transport.clone() },
            services: DeliveryServices {
                store: storage.store.clone(),
                offers: storage.offers.clone(),
                budget,
                transport: Some(transport),
            },
            storage,
            is_exhausted: spawner.is_exhausted.clone(),
            supervisor: Supervisor::new(spawner, telemetry),
            unsynced: Vec::new(),
            hung_commit: None,
            files: BTreeMap::new(),
        })
    }
}

impl Process {
    pub(crate) fn plan(&self, config: &Config, tenants_max: usize) -> Result<Plan, StartError> {
        let with_limit = |mut settings: DeliverySettings| {
            settings.tenants_max = tenants_max;
            settings
        };
        let mut wanted = Components::default();
        wanted.add(DeliverySettings::all(config).map(with_limit), &self.services);
        wanted.add(EdgeSettings::all(config), &self.edge_services);
        self.supervisor.plan(wanted)
    }

    pub(crate) fn commit(&self) {
        let hung = self.hung_commit.as_ref().map(|commit| commit.log.name());
        for shard in self.storage.store.logs().filter(|shard| Some(shard.log.name()) != hung) {
            shard.committer.commit_now();
        }
        self.storage.store.quarantine().committer().commit_now();
    }

    pub(crate) fn ledgers(&self) -> Vec<(DestinationId, LedgerSnapshot)> {
        ledgers(&self.storage.store)
    }

    /// Whether any WAL has records beyond a cursor.
    pub(crate) fn has_backlog(&self) -> bool {
        self.storage.store.logs().flat_map(|shard| shard.log.stats().destinations).any(|it| it.waiting.items > 0)
    }
}

/// Commits the quarantine if delivery is waiting for that.
pub(crate) fn commit_quarantine(store: &Store) {
    if store.quarantine().log().pending().frames > 0 {
        store.quarantine().committer().commit_now();
    }
}

/// Returns the ledger of each destination and signal, as `/metrics` shows it.
pub(crate) fn ledgers(store: &Store) -> Vec<(DestinationId, LedgerSnapshot)> {
    let mut all = Vec::new();
    for first in store.logs().filter(|shard| shard.shard == 0) {
        for (id, ledger) in first.ledgers().iter() {
            all.push((id.clone(), ledger.snapshot(store.shards(first.signal), &BTreeMap::new())));
        }
    }
    all
}
