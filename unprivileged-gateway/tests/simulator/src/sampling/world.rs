//! Plays one seed: sends the spans, causes the faults, and compares what has arrived with the oracle.

use super::network::{Network, Shared};
use super::traces::{self, Holder, Span, WAIT_MS};
use crate::executor::Tasks;
use crate::hand_over::{self, Interruption};
use component::{Components, STOP_TIMEOUT, Supervisor};
use config::Config;
use deliver::{DeliveryServices, DeliverySettings, SamplerSettings};
use fastrand::Rng;
use model::signal::Signal;
use parking_lot::Mutex;
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use store::budget::Budget;
use store::history::History;
use store::{AppendResult, Storage};
use telemetry::{Telemetry, now_ns};
use tokio::time::{Instant, sleep};
use wal::simulated_disk::Outage;
use wal::simulated_volume::SimulatedVolume;
use wal::{Directory, Epoch, NodeId};

const TICK_MS: u64 = 250;
const LOAD_MS: u64 = 60_000;
/// The last late span is sent within this time after the load, and is then decided.
const TAIL_MS: u64 = 16 * WAIT_MS;
/// A member gets spans from this time after its start on, when it has met the others.
const READY_MS: u64 = 1_000;
const MEMBERS_MAX: usize = 5;

#[derive(Debug, Default)]
pub(super) struct Totals {
    pub(super) selected: u64,
    not_selected: u64,
    /// The traces that have arrived although no policy selects them.
    pub(super) unjudged: u64,
    repeated_spans: u64,
    faults: u64,
}

impl Totals {
    pub(super) fn add(&mut self, run: &Totals) {
        self.selected += run.selected;
        self.not_selected += run.not_selected;
        self.unjudged += run.unjudged;
        self.repeated_spans += run.repeated_spans;
        self.faults += run.faults;
    }
}

struct Member {
    volume: SimulatedVolume,
    starts: u64,
    process: Option<(Storage, Supervisor)>,
    /// The time of its next start, or of the last one while it runs. It is `u64::MAX` once it has left.
    start_ms: u64,
    /// The time until which its disk cannot be read.
    unreadable_until_ms: u64,
}

pub(super) struct World {
    rng: Rng,
    tasks: Tasks,
    shared: Arc<Mutex<Shared>>,
    members: Vec<Member>,
    spans: Vec<Span>,
    shards: u16,
    /// Whether faults are short, and come one at a time. The decisions must then be exact.
    is_gentle: bool,
    /// Whether members only leave in order and are replaced, each within the patience after the last.
    is_roll_out: bool,
    healed_ms: u64,
    totals: Totals,
}

impl World {
    pub(super) fn new(seed: u64) -> World {
        let mut rng = Rng::with_seed(seed);
        let mut spans = Vec::new();
        for (trace, now_ms) in (3 * READY_MS..LOAD_MS).step_by(300).enumerate() {
            spans.extend(traces::random_trace(&mut rng, trace, now_ms));
        }
        spans.sort_by_key(|span| span.sent_ms);
        let (shared, members, totals) = Default::default();
        let shards = rng.u16(1..=2);
        let is_roll_out = seed % 4 == 3;
        let is_gentle = is_roll_out || rng.u8(..3) == 0;
        World { rng, tasks: Tasks::new(), shared, members, spans, shards, is_gentle, is_roll_out, healed_ms: 0, totals }
    }

    fn now_ms(&self) -> u64 {
        self.tasks.elapsed().as_millis() as u64
    }

    fn trace(&self, what: std::fmt::Arguments<'_>) {
        if std::env::var_os("BULKHEAD_TRACE").is_some() {
            println!("{:7} {what}", self.now_ms());
        }
    }

    pub(super) async fn run(mut self) -> Result<Totals, String> {
        for _ in 0..self.rng.usize(if self.is_roll_out { 3..=4 } else { 1..=4 }) {
            self.join();
        }
        let mut sent = 0;
        let mut fault_ms = self.rng.u64(4 * READY_MS..20_000);
        while self.now_ms() < LOAD_MS + TAIL_MS || self.has_backlog() {
            let now_ms = self.now_ms();
            if now_ms > LOAD_MS + TAIL_MS + 300_000 {
                return Err("stuck: spans stay undecided or unsent".into());
            }
            for number in 0..self.members.len() {
                if self.members[number].unreadable_until_ms <= now_ms {
                    self.members[number].unreadable_until_ms = 0;
                    self.members[number].volume.set_outage(None);
                }
                let Member { process, start_ms, starts, .. } = &self.members[number];
                // A new member that cannot reach the cluster is never ready.
                let is_apart = self.stores().next().is_none() || !self.shared.lock().cut_off.is_empty();
                let must_wait = *starts == 0 && now_ms > READY_MS && is_apart;
                if process.is_none() && *start_ms <= now_ms && !must_wait {
                    self.start(number).await;
                }
            }
            if now_ms >= self.healed_ms {
                let mut shared = self.shared.lock();
                (shared.cut_off, shared.loss, shared.is_backend_down) = Default::default();
            }
            if (fault_ms..LOAD_MS + 5 * WAIT_MS).contains(&now_ms) {
                self.cause_fault().await;
                fault_ms = now_ms
                    + self.rng.u64(match (self.is_roll_out, self.is_gentle) {
                        (true, _) => 7_000..10_000,
                        (false, true) => 20_000..25_000,
                        (false, false) => 0..20_000,
                    });
            }
            let due = self.spans.partition_point(|span| span.sent_ms <= self.now_ms());
            self.send(std::mem::replace(&mut sent, due)..due);
            self.tasks.drive(sleep(Duration::from_millis(TICK_MS)), || ()).await;
            self.commit();
        }
        self.check()
    }

    fn stores(&self) -> impl Iterator<Item = (usize, &Storage)> {
        self.members.iter().enumerate().filter_map(|(number, it)| Some((number, &it.process.as_ref()?.0)))
    }

    fn commit(&self) {
        for shard in self.stores().flat_map(|(_, storage)| storage.store.logs()) {
            shard.committer.commit_now();
        }
    }

    fn has_backlog(&self) -> bool {
        let destinations = self.stores().flat_map(|(_, it)| it.store.logs()).flat_map(|it| it.log.stats().destinations);
        destinations.into_iter().any(|it| it.waiting.items > 0)
    }

    fn join(&mut self) {
        let volume = SimulatedVolume::new(self.rng.u64(..));
        self.members.push(Member { volume, starts: 0, process: None, start_ms: 0, unreadable_until_ms: 0 });
    }

    async fn start(&mut self, number: usize) {
        self.trace(format_args!("m{number} starts"));
        let tempo = json!({
            "endpoint": "http://tempo", "protocol": "http", "compression": "none", "signals": ["traces"],
            "tail_sampling": traces::settings(),
        });
        let mut config = Config {
            send: serde_json::from_value(json!({ "otlp": { "tempo": tempo } })).unwrap(),
            ..Config::default()
        };
        config.node.name = format!("m{number}");
        config.storage.max = 64 << 20;
        config.storage.shards = self.shards;
        config.storage.retain.insert(Signal::Traces, Duration::from_secs(3_600));
        // With so little memory for the newest frames, the sampler reads from the disk.
        let budget = Budget::new(std::mem::replace(&mut config.memory.budget, 8 << 10));
        let now_ms = self.now_ms();
        let member = &mut self.members[number];
        member.starts += 1;
        member.start_ms = now_ms;
        let epoch = Epoch { counter: member.starts, random: fastrand::u64(..) };
        let directory = Directory::simulated(member.volume.clone(), NodeId([number as u8 + 1; 16]), epoch);
        let Ok(storage) = Storage::simulated(directory, &config, Telemetry::new()) else { return };
        if !self.is_gentle && self.rng.u8(..4) == 0 {
            self.fail_reads(number);
        }
        let network = || Network { member: number, shared: self.shared.clone(), seen: Mutex::default() };
        storage.releases.samplers().set_peers(Box::new(network()));
        self.shared.lock().running.insert(number, storage.releases.samplers().clone());
        let services = DeliveryServices {
            store: storage.store.clone(),
            offers: storage.offers.clone(),
            budget,
            transport: Some(Arc::new(network())),
        };
        let mut wanted = Components::default();
        wanted.add(DeliverySettings::all(&config), &services);
        wanted.add(SamplerSettings::all(&config), &storage.releases);
        let mut supervisor = Supervisor::new(self.tasks.spawner(number), storage.store.telemetry().clone());
        let plan = supervisor.plan(wanted).unwrap();
        self.tasks.drive(supervisor.apply(plan, || ()), || ()).await;
        self.members[number].process = Some((storage, supervisor));
    }

    /// Gives each span to a random member that is ready. A span for which there is none is never acknowledged.
    fn send(&mut self, due: std::ops::Range<usize>) {
        let now_ms = self.now_ms();
        let ready = self.stores().filter(|(number, _)| self.members[*number].start_ms + READY_MS <= now_ms);
        let ready: Vec<(usize, Storage)> = ready.map(|(number, storage)| (number, storage.clone())).collect();
        let receivers: Vec<usize> = due.clone().map(|_| self.rng.usize(..ready.len().max(1))).collect();
        for (at, (number, storage)) in ready.iter().enumerate() {
            let ids = due.clone().zip(&receivers).filter(|(_, receiver)| **receiver == at).map(|(id, _)| id);
            let ids: Vec<usize> = ids.collect();
            let spans: Vec<(usize, &Span)> = ids.iter().map(|id| (*id, &self.spans[*id])).collect();
            if !spans.is_empty() {
                self.trace(format_args!("m{number} gets {spans:?}"));
                assert!(matches!(
                    storage.intake.append(&traces::frame(&spans, now_ns()), None),
                    Ok(AppendResult::New(_))
                ));
            }
            for id in ids {
                self.spans[id].holder = Some(Holder { member: *number, since_ms: now_ms });
            }
        }
        self.commit();
    }

    async fn cause_fault(&mut self) {
        let running: Vec<usize> = self.stores().map(|(number, _)| number).collect();
        let Some(number) = self.rng.choice(running.iter().copied()) else { return };
        let lasts_ms = self.rng.u64(..if self.is_gentle { 4_000 } else { 30_000 });
        let is_whole = self.shared.lock().cut_off.is_empty();
        self.totals.faults += 1;
        if !self.is_gentle && self.rng.u8(..4) == 0 {
            self.fail_reads(number);
        }
        match if self.is_roll_out { 4 } else { self.rng.u8(..9) } {
            // A member that is down could not tell a step forward from the time that has passed.
            8 if self.members.iter().all(|member| member.process.is_some() || member.start_ms == u64::MAX) => {
                let seconds = *self.rng.choice(&[-3_600, -20, 20, 86_400]).unwrap();
                self.trace(format_args!("the clock steps by {seconds} s"));
                self.tasks.step_clock(seconds);
                for (_, storage) in self.stores() {
                    store::watch::check_destinations(&storage.releases, &Config::default());
                }
            }
            kind @ 0..=2 => {
                self.trace(format_args!("m{number} ends in the way {kind} for {lasts_ms} ms"));
                if kind == 0 {
                    self.stop(number).await;
                }
                self.end(number, kind == 2);
                self.members[number].start_ms = self.now_ms() + lasts_ms;
            }
            3 if self.members.len() < MEMBERS_MAX && is_whole => self.join(),
            // A hand-over needs a network that mostly works, and a disk that does.
            4 if self.shared.lock().loss <= 20 && self.members[number].unreadable_until_ms == 0 => {
                self.leave(number, &running).await
            }
            kind => {
                self.healed_ms = self.now_ms() + lasts_ms;
                let mut shared = self.shared.lock();
                match kind {
                    5 => shared.loss = if self.is_gentle { 20 } else { self.rng.u8(..80) },
                    6 => shared.is_backend_down = true,
                    _ => shared.cut_off = (0..self.members.len()).filter(|_| self.rng.bool()).collect(),
                }
                self.trace(format_args!("for {lasts_ms} ms: loss {}, cut off {:?}", shared.loss, shared.cut_off));
            }
        }
    }

    fn fail_reads(&mut self, number: usize) {
        let lasts_ms = self.rng.u64(1..10_000);
        self.trace(format_args!("m{number} cannot read its disk for {lasts_ms} ms"));
        self.members[number].unreadable_until_ms = self.now_ms() + lasts_ms;
        self.members[number].volume.set_outage(Some(Outage::Reads));
    }

    async fn stop(&mut self, number: usize) {
        let Some((storage, supervisor)) = &mut self.members[number].process else { return };
        let commit = || {
            for shard in storage.store.logs().filter(|it| it.log.pending().frames > 0) {
                shard.committer.commit_now();
            }
        };
        self.tasks.drive(supervisor.stop_destinations(Instant::now() + STOP_TIMEOUT), commit).await;
        self.commit();
    }

    fn end(&mut self, number: usize, is_power_cut: bool) {
        self.tasks.kill(number);
        self.shared.lock().running.remove(&number);
        self.members[number].process = None;
        for disk in self.members[number].volume.disks() {
            if is_power_cut { disk.power_cut() } else { disk.restart_process() }
        }
    }

    async fn leave(&mut self, number: usize, running: &[usize]) {
        let reachable =
            running.iter().filter(|other| **other != number && self.shared.lock().connects(number, **other));
        let Some(successor) = self.rng.choice(reachable.copied().collect::<Vec<_>>()) else { return };
        // In a roll-out with a surge, the new member starts just before the old one stops.
        let is_replaced = self.is_roll_out && self.rng.bool();
        if is_replaced {
            self.join();
            self.start(self.members.len() - 1).await;
            let pause = sleep(Duration::from_millis(self.rng.u64(..300)));
            self.tasks.drive(pause, || ()).await;
        }

        self.trace(format_args!("m{number} leaves to m{successor}"));
        self.stop(number).await;
        let holder = Holder { member: successor, since_ms: self.now_ms() };
        for span in &mut self.spans {
            span.hand_over(number, holder);
        }

        let [leaving, successor] = [number, successor].map(|it| self.members[it].process.as_ref().unwrap().0.clone());
        let histories = History::of(&leaving.releases);
        assert!(hand_over::transfer(
            &leaving.releases,
            &successor.intake,
            &mut Interruption { after_frames: usize::MAX }
        ));
        let announced = tokio::time::timeout(Duration::from_secs(1), leaving.releases.samplers().announce_departure());
        let _ = self.tasks.drive(announced, || ()).await;
        hand_over::transfer_history(&histories, &successor.intake);
        self.end(number, false);
        self.members[number].start_ms = u64::MAX;
        if !is_replaced && (self.is_roll_out || self.rng.bool()) && self.shared.lock().cut_off.is_empty() {
            self.join();
            let start_ms = self.now_ms() + self.rng.u64(3_000..6_000);
            self.members.last_mut().unwrap().start_ms = start_ms;
        }
    }

    fn check(mut self) -> Result<Totals, String> {
        let arrived = std::mem::take(&mut self.shared.lock().arrived);
        let mut spans: Vec<(usize, &Span)> =
            self.spans.iter().enumerate().filter(|(_, it)| it.holder.is_some()).collect();
        spans.sort_by_key(|(_, span)| span.trace);
        for trace in spans.chunk_by(|(_, a), (_, b)| a.trace == b.trace) {
            let count = trace.iter().filter(|(id, _)| arrived.contains_key(id)).count();
            let is_selected = traces::is_selected(&trace.iter().map(|(_, span)| *span).collect::<Vec<_>>());
            let is_overdue = trace.iter().any(|(_, span)| span.is_overdue());
            let fault = match count {
                0 if is_selected => "is missing",
                0 => "",
                _ if count < trace.len() => "is partial",
                _ if self.is_gentle && !is_selected && !is_overdue => "has arrived without a policy",
                _ if self.is_roll_out && trace.iter().any(|(id, _)| arrived[id] > 1) => "has arrived twice",
                _ => "",
            };
            if !fault.is_empty() {
                let counts: Vec<_> = trace.iter().map(|(id, _)| arrived.get(id)).collect();
                return Err(format!("a trace {fault}: {counts:?} of {trace:?}"));
            }
            self.totals.selected += u64::from(is_selected);
            self.totals.not_selected += u64::from(!is_selected);
            self.totals.unjudged += u64::from(!is_selected && count > 0);
        }
        self.totals.repeated_spans = arrived.values().map(|count| u64::from(count - 1)).sum();
        Ok(self.totals)
    }
}
