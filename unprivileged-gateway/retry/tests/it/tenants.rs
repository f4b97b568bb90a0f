//! Simulates one destination with many tenants, routes, faults of single tenants, outages and restarts.
//!
//! The checks: no record reaches a wrong tenant or is unwanted, each tenant gets its records in order, the saved
//! progress never passes a record that is not settled, memory is bounded, and a healthy tenant is never delayed.

use crate::request::{Item, Request};
use fastrand::Rng;
use retry::{Failed, Failure, Fate, Options, Order, Placed, Progress, Tenants, Ticket, Verdict};
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::time::{Duration, Instant};

const TICK: Duration = Duration::from_millis(250);
const WINDOW_BYTES: usize = 20_000;
const RECORD_BYTES: usize = 500;
const RECORDS_PER_FRAME: usize = 4;
const HANG: Duration = Duration::from_secs(10);
/// A hanging tenant is recognised after a second, and may fill the shared memory until then.
const DELAY_MAX: Duration = Duration::from_secs(3);

impl Placed for Request {
    fn positions(&self) -> Range<u64> {
        self.frame as u64..self.frame as u64 + 1
    }
}

/// The requests of a tenant that its engine has no capacity for yet.
#[derive(Default)]
struct Unsent(VecDeque<Request>);

impl retry::Encoder for Unsent {
    fn is_encoding(&self) -> bool {
        !self.0.is_empty()
    }

    fn first_unsent(&self) -> Option<u64> {
        self.0.front().map(|request| request.frame as u64)
    }
}

#[derive(Clone, Debug)]
struct Fault {
    /// The tenant that fails, or `None` for an outage of the destination.
    tenant: Option<u64>,
    seconds: Range<u64>,
    failure: Failure,
    hangs: bool,
}

#[derive(Clone, Debug)]
struct Scenario {
    seed: u64,
    tenants: u64,
    /// The time during which records arrive.
    seconds: u64,
    faults: Vec<Fault>,
    restarts_at_s: Vec<u64>,
    patience: Duration,
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum RecordFate {
    Unwanted,
    Waiting,
    Stored,
    Quarantined,
}

#[derive(Default, Debug)]
struct Totals {
    stored: usize,
    repeated: usize,
    quarantined: usize,
    frames_read_again: u64,
}

struct World {
    scenario: Scenario,
    rng: Rng,
    start: Instant,
    elapsed: Duration,
    /// The source of an item is its tenant.
    wal: Vec<Vec<Item>>,
    states: Vec<RecordFate>,
    newest_stored: BTreeMap<u64, usize>,
    tenants: Tenants<Request, Unsent>,
    saved: Progress,
    in_flight: Vec<(Duration, retry::TenantName, Ticket<Request>)>,
    totals: Totals,
}

fn new_tenants(patience: Duration, cursor: u64, saved: Progress) -> Tenants<Request, Unsent> {
    let options = Options {
        order: Order::Strict,
        is_idempotent: false,
        concurrency: 4,
        request_bytes: usize::MAX,
        window_bytes: WINDOW_BYTES,
        lead_bytes: u64::MAX / 4,
        patience: Duration::from_secs(180),
    };
    Tenants::new(options, Some(patience), cursor, saved, cursor)
}

impl World {
    fn run(scenario: Scenario) -> Totals {
        let mut world = World {
            rng: Rng::with_seed(scenario.seed),
            tenants: new_tenants(scenario.patience, 0, Progress::default()),
            scenario,
            start: Instant::now(),
            elapsed: Duration::ZERO,
            wal: Vec::new(),
            states: Vec::new(),
            newest_stored: BTreeMap::new(),
            saved: Progress::default(),
            in_flight: Vec::new(),
            totals: Totals::default(),
        };
        while world.elapsed.as_secs() < world.scenario.seconds || world.states.contains(&RecordFate::Waiting) {
            assert!(world.elapsed.as_secs() < world.scenario.seconds + 60, "not drained: {:?}", world.scenario);
            world.tick();
        }
        world.totals
    }

    fn tick(&mut self) {
        self.elapsed += TICK;
        let second = self.elapsed.as_secs();
        let is_whole_second = self.elapsed.subsec_nanos() == 0;
        if second < self.scenario.seconds {
            self.append();
        }
        if is_whole_second && self.scenario.restarts_at_s.contains(&second) {
            self.restart();
        }
        while self.read() | self.read_again() | self.exchange() {}
        if is_whole_second {
            self.saved = self.tenants.progress();
            self.check_progress();
        }
        let held: usize = self.tenants.iter().flat_map(|(_, it)| it.engine.requests()).map(|it| it.items.len()).sum();
        assert!(held * RECORD_BYTES <= 17 * WINDOW_BYTES, "too much is held: {:?}", self.scenario);
    }

    /// Tenant 0 has a quarter of all records, so it exceeds its window within seconds if it fails.
    fn append(&mut self) {
        let item = |_| {
            let tenant = if self.rng.u8(..4) == 0 { 0 } else { self.rng.u64(..self.scenario.tenants) };
            self.states.push(if self.rng.u8(..5) == 0 { RecordFate::Unwanted } else { RecordFate::Waiting });
            let id = self.states.len() - 1;
            let arrival = self.elapsed;
            Item { id, source: tenant, stream: tenant, queue: 1, bytes: RECORD_BYTES, arrival, is_poison: false }
        };
        let items = (0..RECORDS_PER_FRAME).map(item).collect();
        self.wal.push(items);
    }

    /// The cursor is where the slowest tenant is. Requests in flight are lost, and so is the last second's progress.
    fn restart(&mut self) {
        let cursor = self.saved.behind.values().copied().min().unwrap_or(self.saved.upto);
        self.tenants = new_tenants(self.scenario.patience, cursor, self.saved.clone());
        self.in_flight.clear();
    }

    fn route(&self, frame: u64) -> BTreeMap<String, Vec<Item>> {
        let mut split = BTreeMap::<String, Vec<Item>>::new();
        for item in self.wal[frame as usize].iter().filter(|item| self.states[item.id] != RecordFate::Unwanted) {
            split.entry(item.source.to_string()).or_default().push(*item);
        }
        split
    }

    fn give(&mut self, name: &str, frame: u64, items: Vec<Item>) {
        let tenant = self.tenants.get_mut(name).expect("the tenant is known");
        if frame >= tenant.settled_upto && !items.is_empty() {
            tenant.state.0.push_back(Request::new(frame as usize, items));
        }
    }

    fn read(&mut self) -> bool {
        let frame = self.tenants.read_upto();
        let now = self.start + self.elapsed;
        if frame == self.wal.len() as u64 || !self.tenants.can_read(now) {
            return false;
        }
        for (name, items) in self.route(frame) {
            self.tenants.add(&name, Unsent::default, now).expect("there is space for the tenant");
            if self.tenants.admit(&name, now) {
                self.give(&name, frame, items);
            }
        }
        self.tenants.advance(frame + 1);
        true
    }

    fn read_again(&mut self) -> bool {
        let Some(catch_up) = self.tenants.catch_up(self.start + self.elapsed) else { return false };
        let frame = catch_up.positions.start;
        let mut split = self.route(frame);
        for name in catch_up.tenants {
            self.give(&name, frame, split.remove(&*name).unwrap_or_default());
            self.tenants.caught_up(&name, frame + 1);
        }
        self.totals.frames_read_again += 1;
        true
    }

    fn fault(&self, tenant: u64) -> Option<&Fault> {
        let applies = |fault: &&Fault| fault.tenant.is_none_or(|own| own == tenant);
        self.scenario.faults.iter().filter(applies).find(|fault| fault.seconds.contains(&self.elapsed.as_secs()))
    }

    fn exchange(&mut self) -> bool {
        let now = self.start + self.elapsed;
        let mut given_up = Vec::new();
        let mut has_changed = false;
        for (_, tenant) in self.tenants.iter_mut() {
            while let Some(request) = tenant.state.0.pop_front_if(|_| tenant.engine.has_capacity()) {
                tenant.engine.push(request, now);
                has_changed = true;
            }
            let upto = tenant.given_up_to;
            given_up.extend(tenant.engine.withdraw(|request| request.positions().start < upto));
        }
        has_changed |= !given_up.is_empty();
        for item in given_up.iter().flat_map(|settled| settled.request.items.iter()) {
            self.quarantine(item);
        }
        while let Ok((name, ticket)) = self.tenants.next(now) {
            let hangs = self.fault(ticket.request().items[0].source).is_some_and(|fault| fault.hangs);
            self.in_flight.push((self.elapsed + if hangs { HANG } else { Duration::ZERO }, name, ticket));
        }
        for (_, name, ticket) in self.in_flight.extract_if(.., |(due, ..)| *due <= self.elapsed).collect::<Vec<_>>() {
            let tenant: u64 = name.parse().expect("the name is a number");
            assert!(ticket.request().items.iter().all(|item| item.source == tenant), "a record has a wrong tenant");
            let failed = |fault: &Fault| Failed { failure: fault.failure, retry_after: None, response: 1 };
            let verdict = self.fault(tenant).map(failed).map_or(Verdict::Stored, Verdict::Failed);
            for settled in self.tenants.respond(&name, ticket, verdict, false, now) {
                assert_eq!(settled.fate, Fate::Stored, "{:?}", self.scenario);
                for item in settled.request.items.iter() {
                    self.store(item);
                }
            }
            has_changed = true;
        }
        has_changed
    }

    fn store(&mut self, item: &Item) {
        if std::mem::replace(&mut self.states[item.id], RecordFate::Stored) == RecordFate::Stored {
            return self.totals.repeated += 1;
        }
        self.totals.stored += 1;
        let newest = self.newest_stored.insert(item.source, item.id);
        assert!(newest < Some(item.id), "record {} is out of order: {:?}", item.id, self.scenario);
        let is_healthy = self.scenario.faults.iter().all(|fault| fault.tenant.is_some_and(|own| own != item.source));
        let delay = self.elapsed - item.arrival;
        assert!(!is_healthy || delay <= DELAY_MAX, "record {} waited {delay:?}: {:?}", item.id, self.scenario);
    }

    fn quarantine(&mut self, item: &Item) {
        let own = self.scenario.faults.iter().filter(|fault| fault.tenant == Some(item.source));
        let has_failed = own.map(|fault| fault.seconds.start).any(|since| self.elapsed.as_secs() >= since);
        assert!(has_failed, "a tenant without a fault of its own was given up: {:?}", self.scenario);
        self.totals.quarantined += 1;
        self.states[item.id] = RecordFate::Quarantined;
    }

    fn check_progress(&self) {
        for (id, _) in self.states.iter().enumerate().filter(|(_, state)| **state == RecordFate::Waiting) {
            let frame = id / RECORDS_PER_FRAME;
            let tenant = self.wal[frame][id % RECORDS_PER_FRAME].source.to_string();
            let position = self.saved.behind.get(&tenant).copied().unwrap_or(self.saved.upto);
            assert!(position <= frame as u64, "the progress has passed record {id}: {:?}", self.scenario);
        }
    }
}

fn limited(tenant: Option<u64>, seconds: Range<u64>) -> Fault {
    Fault { tenant, seconds, failure: Failure::Limited, hangs: false }
}

fn scenario(tenants: u64, seconds: u64, fault: Fault) -> Scenario {
    let patience = Duration::from_secs(3_600);
    Scenario { seed: 1, tenants, seconds, faults: vec![fault], restarts_at_s: Vec::new(), patience }
}

#[test]
fn one_of_200_tenants_is_limited_for_ten_minutes_and_a_restart_repeats_little() {
    let totals = World::run(Scenario { restarts_at_s: vec![400], ..scenario(200, 620, limited(Some(0), 10..610)) });
    assert!(totals.stored > 7_000 && totals.quarantined == 0 && totals.frames_read_again > 2_000, "{totals:?}");
    assert!(totals.repeated <= 16, "only the records of the last second may be repeated: {totals:?}");
}

#[test]
fn tenants_share_the_second_read_after_an_outage_and_none_is_given_up() {
    let outage = scenario(8, 400, limited(None, 10..390));
    let totals = World::run(Scenario { patience: Duration::from_secs(60), ..outage });
    assert_eq!(totals.quarantined, 0);
    // There are 1,600 frames. The tenants notice the recovery up to five seconds apart, so some read for themselves.
    assert!(totals.frames_read_again < 8 * 1_600 * 3 / 4, "{totals:?}");
}

#[test]
fn a_tenant_is_given_up_after_its_patience_and_only_until_it_recovers() {
    let failing = scenario(5, 200, limited(Some(0), 10..100));
    let totals = World::run(Scenario { patience: Duration::from_secs(60), ..failing });
    // The tenant has about five wanted records per second.
    assert!((350..=520).contains(&totals.quarantined), "{totals:?}");
}

#[test]
fn no_mix_of_tenants_faults_and_restarts_breaks_a_rule() {
    for seed in 0..150 {
        let mut rng = Rng::with_seed(seed);
        let tenants = rng.u64(2..30);
        let seconds = 90;
        let fault = |_| {
            let from = rng.u64(..60);
            let hangs = rng.u8(..3) == 0;
            let failures = [Failure::Limited, Failure::Unavailable, Failure::Refused, Failure::ServerError];
            let failure = if hangs { Failure::Unavailable } else { failures[rng.usize(..failures.len())] };
            let tenant = Some(rng.u64(..3)).filter(|_| rng.u8(..8) > 0);
            Fault { tenant, seconds: from..rng.u64(from..=seconds), failure, hangs }
        };
        let faults = (0..1 + seed % 3).map(fault).collect();
        let restarts_at_s = (0..rng.u8(..3)).map(|_| rng.u64(..seconds)).collect();
        let totals = World::run(Scenario {
            seed,
            tenants,
            seconds,
            faults,
            restarts_at_s,
            patience: Duration::from_secs(3_600),
        });
        assert_eq!(totals.quarantined, 0, "seed {seed}");
    }
}
