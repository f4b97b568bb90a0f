//! Plays a scenario: offers records, lets time pass, and gives the oracle what it needs.

mod disk_faults;
mod events;
mod load;

use crate::executor::Tasks;
use crate::member::{Member, commit_quarantine};
use crate::oracle::Oracle;
use crate::scenario::Scenario;
use crate::settings::{Destination, Protocol, Settings};
use fastrand::Rng;
use parking_lot::Mutex;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;
use store::Store;
use store::budget::BudgetShare;
use store::quarantine::{Header, Resolver, Selection, StoredItem, unresolved};

/// The backlogs must drain within this time once everything has healed. A stream has ten minutes of patience.
const DRAIN_SECONDS_MAX: u64 = 900;
/// The sender of an edge is replaced only after it has hung for 15 minutes.
const EDGE_DRAIN_SECONDS_MAX: u64 = 1_000;

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Totals {
    pub(crate) requests: u64,
    pub(crate) confirmed: u64,
    pub(crate) repeated: u64,
    pub(crate) overtaken: u64,
    pub(crate) quarantined: u64,
    pub(crate) damaged: u64,
    /// The records that failing destinations have dropped for a full WAL.
    pub(crate) given_up: u64,
    pub(crate) refused: u64,
    /// The second in which a request was last refused.
    pub(crate) last_refused_s: u64,
    pub(crate) seconds: u64,
    /// The seconds in which an intake was closed because a sync hung.
    pub(crate) hung_seconds: u64,
    /// The longest delay of a tenant that works.
    pub(crate) delay: Duration,
    /// The maximum memory that delivery has had.
    pub(crate) memory_bytes: u64,
}

impl Totals {
    pub(crate) fn add(&mut self, run: &Totals) {
        self.requests += run.requests;
        self.confirmed += run.confirmed;
        self.repeated += run.repeated;
        self.overtaken += run.overtaken;
        self.quarantined += run.quarantined;
        self.damaged += run.damaged;
        self.given_up += run.given_up;
        self.refused += run.refused;
        self.seconds += run.seconds;
        self.hung_seconds += run.hung_seconds;
        self.delay = self.delay.max(run.delay);
        self.memory_bytes = self.memory_bytes.max(run.memory_bytes);
    }
}

struct World<'a> {
    scenario: &'a Scenario,
    rng: Rng,
    tasks: Tasks,
    oracle: Arc<Mutex<Oracle>>,
    members: Vec<Member>,
    /// The settings that a member gets when it starts.
    settings: Settings,
    /// The second at which the disk of each member gets space again.
    full_until: Vec<u64>,
    /// The time of the newest record. Each has a millisecond of its own.
    newest_ms: u64,
    totals: Totals,
}

/// Returns what has happened, or the first rule that was broken.
pub(crate) fn run(scenario: &Scenario) -> Result<Totals, String> {
    if std::env::var_os("BULKHEAD_TRACE").is_some() {
        println!("{scenario:#?}");
        let _ = tracing_subscriber::fmt().with_test_writer().without_time().try_init();
    }
    fastrand::seed(scenario.seed);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    let result = catch_unwind(AssertUnwindSafe(|| runtime.block_on(async { World::new(scenario).run().await })));
    result.unwrap_or_else(|panic| Err(format!("panicked: {:?}", panic.downcast_ref::<String>())))
}

/// Returns the header, the backend and the records of an item in the quarantine.
fn read_item<'a>(oracle: &Oracle, item: &'a StoredItem) -> (&'a Header, usize, Vec<usize>) {
    let (header, bytes) = Selection::default().of(item).expect("a quarantined item should be readable");
    let is_snappy = ["loki", "remote_write"].contains(&header.format.as_str());
    let plain = if is_snappy { snap::raw::Decoder::new().decompress_vec(bytes).unwrap() } else { bytes.to_vec() };
    let backend = Destination::backend_of(&header.destination).unwrap();
    (header, backend, oracle.records_in(backend, &plain, header.format == "remote_write"))
}

impl World<'_> {
    fn new(scenario: &Scenario) -> World<'_> {
        World {
            scenario,
            rng: Rng::with_seed(scenario.seed.rotate_left(32)),
            tasks: Tasks::new(),
            oracle: Arc::new(Mutex::new(Oracle::new(scenario))),
            members: (0..scenario.members).map(|number| Member::new(number, scenario.settings.clone())).collect(),
            settings: scenario.settings.clone(),
            full_until: vec![0; scenario.members],
            newest_ms: 0,
            totals: Totals::default(),
        }
    }

    async fn run(mut self) -> Result<Totals, String> {
        let mut events = self.scenario.events.iter().peekable();
        self.note_settings();
        while self.second() < self.scenario.seconds {
            self.tick().await?;
            let end = Duration::from_secs(self.second() + 1);
            self.offer_until(end - Duration::from_millis(self.rng.clone().u64(..1_000))).await;
            while let Some((_, member, event)) = events.next_if(|(second, ..)| *second <= self.second()) {
                self.happen(*member, *event).await;
            }
            self.offer_until(end).await;
        }
        self.heal().await;
        self.outlast_outages().await?;
        let healed_at = self.second();
        let has_edge = self.settings.destinations.iter().any(|destination| destination.protocol == Protocol::Edge);
        let drain_seconds = if has_edge { EDGE_DRAIN_SECONDS_MAX } else { DRAIN_SECONDS_MAX };
        // An operator sets the records that fail aside one after the other.
        let deadline = healed_at + drain_seconds * if self.scenario.load.poison_per_mille > 0 { 4 } else { 1 };
        let is_behind = |member: &Member| member.process.as_ref().is_none_or(|process| process.has_backlog());
        while self.members.iter().any(is_behind) {
            if self.second() > deadline {
                let ledgers: Vec<_> =
                    self.members.iter().flat_map(|it| &it.process).flat_map(|it| it.ledgers()).collect();
                return Err(format!("stuck: the backlog does not drain: {ledgers:?}"));
            }
            self.tick().await?;
            self.operate(self.second() - healed_at);
            self.pass(Duration::from_secs(1)).await;
        }
        self.tick().await?;
        self.finish()
    }

    /// Waits until every disk is available, and then repeats the last reload, which an outage may have prevented.
    async fn outlast_outages(&mut self) -> Result<(), String> {
        let available_at = self.members.iter().map(|member| member.outage_until).max().unwrap_or(0);
        if available_at < self.second() {
            return Ok(());
        }
        while self.second() <= available_at {
            self.pass(Duration::from_secs(1)).await;
            self.tick().await?;
        }
        self.heal().await;
        Ok(())
    }

    fn second(&self) -> u64 {
        self.tasks.elapsed().as_secs()
    }

    fn stores(&self) -> Vec<Store> {
        self.members.iter().flat_map(|member| &member.process).map(|process| process.storage.store.clone()).collect()
    }

    /// Runs the members until `work` is finished.
    async fn drive<T>(tasks: &mut Tasks, stores: &[Store], work: impl Future<Output = T>) -> T {
        let commit = || {
            for store in stores {
                commit_quarantine(store);
            }
        };
        tasks.drive(work, commit).await
    }

    async fn pass(&mut self, period: Duration) {
        let stores = self.stores();
        World::drive(&mut self.tasks, &stores, tokio::time::sleep(period)).await;
    }

    /// Does what a gateway does once per second, and checks the rules.
    async fn tick(&mut self) -> Result<(), String> {
        for number in 0..self.members.len() {
            if self.full_until[number] <= self.second() {
                self.set_disk_full(number, false);
            }
            if self.members[number].outage_until <= self.second() {
                self.members[number].volume.set_outage(None);
            }
            if self.members[number].process.is_none() && self.members[number].returns_at <= self.second() {
                self.start(number).await;
            }
            if self.second().is_multiple_of(self.settings.max_delay_s) {
                self.commit(number);
            }
            self.check_hang(number);
            self.note_droppable_items(number);
            let Some(process) = &mut self.members[number].process else { continue };
            // This check may wait for a commit.
            if process.hung_commit.is_none() {
                store::watch::check_destinations(&process.storage.releases, &process.config);
            }
            process.supervisor.check();
            self.check(number);
        }
        let mut oracle = self.oracle.lock();
        oracle.check_progress();
        oracle.violation.take().map_or(Ok(()), Err)
    }

    fn check(&mut self, member: usize) {
        let Some(process) = &self.members[member].process else { return };
        let mut oracle = self.oracle.lock();
        oracle.check_ledgers(process.number, &process.ledgers());
        let dropped = process.storage.store.telemetry().dropped_before_delivery();
        let of_removed = dropped.iter().filter(|((_, rule), _)| rule == "not_configured");
        oracle.dropped_without_ledger(process.number, of_removed.map(|(_, records)| records).sum());
        let bytes = process.services.budget.used_by(BudgetShare::Delivery);
        self.totals.memory_bytes = self.totals.memory_bytes.max(bytes);
        // Each delivery loop may exceed its share by a few of the largest requests.
        let load = &self.scenario.load;
        let largest = (load.records_max * (load.padding_max + 400) + 1_000) as u64;
        let loops: usize = process.storage.store.logs().map(|shard| shard.ledgers().len()).sum();
        if bytes > process.config.memory.budget + loops as u64 * 8 * largest {
            oracle.violate(format!("delivery has {bytes} bytes of a budget of {}", process.config.memory.budget));
        }
    }

    /// Does what an operator would do about a destination that cannot continue by itself.
    fn operate(&mut self, seconds_since_healed: u64) {
        for store in self.stores() {
            let ledgers: Vec<_> =
                store.logs().flat_map(|shard| shard.ledgers().values().cloned().collect::<Vec<_>>()).collect();
            if ledgers.iter().any(|ledger| ledger.health().is_quarantine_full) {
                self.empty_quarantine(&store);
            }
            // Records that fail look like an outage while nothing else can be sent (ADR 24).
            if self.scenario.load.poison_per_mille > 0 && seconds_since_healed % 70 == 69 {
                for ledger in ledgers {
                    ledger.set_aside();
                }
            }
        }
    }

    /// Shows the oracle the quarantine of a member that is short of space, before the gateway shortens it.
    fn note_droppable_items(&self, member: usize) {
        let Some(store) = self.members[member].process.as_ref().map(|process| &process.storage.store) else { return };
        let mut logs = store.logs().map(|shard| shard.log.name()).chain([wal::QUARANTINE]);
        if logs.all(|log| store.space().pressure(log).fraction < 0.6) {
            return;
        }
        let Ok(view) = store.quarantine_view() else { return };
        let mut oracle = self.oracle.lock();
        for item in unresolved(&view).into_iter().flatten().map_while(Result::ok) {
            let (header, backend, ids) = read_item(&oracle, &item);
            oracle.may_leave_quarantine(backend, &header.reason, &ids);
        }
    }

    /// Gives the oracle the records in a quarantine, and purges it. Returns whether it could be read.
    fn empty_quarantine(&self, store: &Store) -> bool {
        let Ok(view) = store.quarantine_view() else { return false };
        let mut resolver = Resolver::new(store.quarantine());
        let Ok(items) = unresolved(&view) else { return false };
        for item in items {
            let Ok(item) = item else { return false };
            let mut oracle = self.oracle.lock();
            let (header, backend, ids) = read_item(&oracle, &item);
            oracle.trace(|| format!("the quarantine has {ids:?} of {}: {}", header.destination, header.reason));
            oracle.quarantined(backend, &header.reason, &ids);
            let _ = resolver.note(&item, true);
        }
        let _ = resolver.finish(&view);
        true
    }

    fn finish(mut self) -> Result<Totals, String> {
        for store in self.stores() {
            self.empty_quarantine(&store);
        }
        let mut oracle = self.oracle.lock();
        oracle.check_complete();
        for process in self.members.iter().flat_map(|member| &member.process) {
            if let Some((id, ledger)) = process.ledgers().into_iter().find(|(_, ledger)| ledger.waiting.records > 0) {
                oracle.violate(format!("the ledger of {id} has records that are in no backlog: {ledger:?}"));
            }
        }
        (self.totals.confirmed, self.totals.quarantined) = oracle.totals();
        let seconds = self.tasks.elapsed().as_secs();
        let totals = Totals {
            requests: oracle.requests,
            damaged: oracle.damaged(),
            given_up: oracle.given_up(),
            repeated: oracle.repeats,
            overtaken: oracle.overtaken,
            delay: oracle.longest_delay,
            seconds,
            ..self.totals
        };
        oracle.violation.take().map_or(Ok(totals), Err)
    }
}
