//! Plays one seed. The members run the real store, and the world takes the place of delivery and of the network.

use super::model::Model;
use super::senders::{LINES, Pod, THREADS};
use crate::executor::START_NS;
use config::Config;
use fastrand::Rng;
use model::signal::Signal;
use serde_json::{from_value, json};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};
use store::process::Stages;
use store::{AppendResult, Storage};
use telemetry::Telemetry;
use wal::simulated_disk::Fault;
use wal::simulated_volume::SimulatedVolume;
use wal::{DestinationId, Directory, Epoch, NodeId};

const TICK_MS: u64 = 500;
const SAMPLE_EVERY_MS: u64 = 5_000;
/// Faults happen from the second to the third of these times, and the senders stop at the fourth.
const FIRST_FAULT_MS: u64 = 10_000;
const LAST_FAULT_MS: u64 = 180_000;
const LONGEST_FAULT_MS: u64 = 90_000;
const LOAD_MS: u64 = LAST_FAULT_MS + LONGEST_FAULT_MS + 60_000;
const END_MS: u64 = LOAD_MS + 40_000;
const PODS: usize = 4;
const HOUR_NS: u64 = 3_600_000_000_000;

struct Member {
    volume: SimulatedVolume,
    starts: u64,
    storage: Option<Storage>,
    /// The time of its next start. It is `u64::MAX` once it has left.
    start_ms: u64,
    /// The first frame of its metrics that the backend does not have.
    delivered_seq: u64,
}

pub(super) struct World {
    rng: Rng,
    origin: Instant,
    now_ms: u64,
    /// How far the wall clock of the members is ahead.
    ahead_ns: u64,
    members: Vec<Member>,
    pods: Vec<Pod>,
    model: Model,
    /// The settings of this seed.
    is_clustered: bool,
    joins_paths: bool,
    stores_lines: bool,
    has_deltas: bool,
    reloads: u64,
    /// Whether the disk fails during some requests.
    has_failing_writes: bool,
}

/// Runs a future of a store, whose WALs are committed whenever it waits.
fn finish<T>(storage: &Storage, work: impl Future<Output = T>) -> T {
    let mut work = std::pin::pin!(work);
    loop {
        match work.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(result) => return result,
            Poll::Pending => commit(storage),
        }
    }
}

fn commit(storage: &Storage) {
    for shard in storage.store.logs() {
        shard.committer.commit_now();
    }
}

impl World {
    pub(super) fn new(seed: u64, has_failing_writes: bool) -> World {
        let mut rng = Rng::with_seed(seed);
        let [is_clustered, joins_paths, stores_lines, has_deltas] = [(); 4].map(|()| rng.bool());
        // The members of this world do not repeat an exchange that has failed.
        let is_clustered = is_clustered && !has_failing_writes;
        let pods = (0..PODS).map(Pod::new).collect();
        let (members, model) = Default::default();
        let origin = Instant::now();
        World {
            rng,
            origin,
            now_ms: 0,
            ahead_ns: 0,
            members,
            pods,
            model,
            is_clustered,
            joins_paths,
            stores_lines,
            has_deltas,
            reloads: 0,
            has_failing_writes,
        }
    }

    fn trace(&self, what: std::fmt::Arguments<'_>) {
        if std::env::var_os("BULKHEAD_TRACE").is_some() {
            println!("{:7} {what}", self.now_ms);
        }
    }

    pub(super) fn run(mut self) -> Result<(), String> {
        for _ in 0..if self.is_clustered { self.rng.usize(2..=3) } else { 1 } {
            self.join();
        }

        let mut fault_ms = FIRST_FAULT_MS;
        while self.now_ms < END_MS {
            self.set_clocks();
            for number in 0..self.members.len() {
                if self.members[number].storage.is_none() && self.members[number].start_ms <= self.now_ms {
                    self.start(number);
                }
            }

            self.produce();
            self.send();
            if (fault_ms..LAST_FAULT_MS).contains(&self.now_ms) {
                fault_ms = self.now_ms + self.cause_fault();
            }
            self.tick();
            self.now_ms += TICK_MS;
        }
        self.model.check(THREADS * PODS as f64, START_NS / 1_000_000 + LOAD_MS - 20_000)
    }

    fn set_clocks(&self) {
        let elapsed = Duration::from_millis(self.now_ms);
        telemetry::clock::simulate(self.origin + elapsed, START_NS + self.ahead_ns + elapsed.as_nanos() as u64);
    }

    fn config(&self) -> Config {
        let temporality = if self.has_deltas { "delta" } else { "cumulative" };
        let paths =
            json!(["set(datapoint.attributes[\"path\"], \"/o/:id\") where datapoint.attributes[\"path\"] != nil"]);
        let mut stages = vec![
            json!({ "name": "paths", "signal": "metrics", "transform": paths }),
            json!({ "name": "pods", "signal": "metrics", "sum": { "without": ["pod"], "interval": "5s" } }),
            json!({ "name": "lines", "signal": "logs", "metric": { "name": LINES, "temporality": temporality } }),
            json!({ "name": format!("reload-{}", self.reloads), "signal": "logs", "drop": { "level": "debug" } }),
        ];
        stages.drain(..usize::from(!self.joins_paths));

        let signals = if self.stores_lines { json!(["metrics", "logs"]) } else { json!(["metrics"]) };
        let send = json!({ "otlp": { "all": { "endpoint": "http://backend", "signals": signals } } });
        let mut config = Config {
            process: from_value(stages.into()).unwrap(),
            send: from_value(send).unwrap(),
            ..Config::default()
        };
        config.cluster = self.is_clustered.then(|| config::Cluster { name: "c".into(), ..Default::default() });
        // The segments are small, so that they are deleted and the state is saved in between.
        config.storage.max = 256 << 10;
        config
    }

    fn configure(&self, storage: &Storage) {
        let config = self.config();
        storage.reconfigure(&config);
        storage.set_stages(Stages::new(&config, &Default::default()).unwrap());
    }

    fn join(&mut self) {
        let volume = SimulatedVolume::new(self.rng.u64(..));
        self.members.push(Member { volume, starts: 0, storage: None, start_ms: self.now_ms, delivered_seq: 0 });
    }

    fn start(&mut self, number: usize) {
        self.trace(format_args!("m{number} starts"));
        let member = &mut self.members[number];
        member.starts += 1;
        let epoch = Epoch { counter: member.starts, random: fastrand::u64(..) };
        let directory = Directory::simulated(member.volume.clone(), NodeId([number as u8 + 1; 16]), epoch);
        let storage = Storage::simulated(directory, &self.config(), Telemetry::new()).unwrap();
        self.configure(&storage);

        for (_, other) in self.running() {
            for news in other.derived.all_sum_news() {
                assert!(finish(&storage, storage.derived.receive_sums(&metrics::sum::batch_of(news))));
            }
        }
        self.members[number].storage = Some(storage);
        self.exchange(number, &self.running());
    }

    fn running(&self) -> Vec<(usize, Storage)> {
        self.members.iter().enumerate().filter_map(|(number, it)| Some((number, it.storage.clone()?))).collect()
    }

    fn produce(&mut self) {
        for (number, pod) in self.pods.iter_mut().enumerate() {
            if self.now_ms < LOAD_MS && self.now_ms % SAMPLE_EVERY_MS == (number as u64 + 1) * 2 * TICK_MS {
                // Only the first request states the types.
                pod.produce(&mut self.rng, START_NS / 1_000_000 + self.now_ms, self.now_ms <= 2 * TICK_MS);
            }
        }
    }

    /// Each pod sends some of its requests to one member. Now and then, that member crashes before it responds.
    fn send(&mut self) {
        for pod in 0..PODS {
            let Some((number, storage)) = self.rng.choice(self.running()) else { return };
            for _ in 0..if self.now_ms < self.pods[pod].offline_until_ms { 0 } else { 12 } {
                let Some(request) = self.pods[pod].queue.front() else { break };
                let Ok(AppendResult::New(receipt)) = storage.intake.append(&request.frame(), None) else { break };
                if self.is_calm() && self.rng.u16(..300) == 0 {
                    self.end(number, "crashes during a request");
                    break;
                }

                let writes_fail = self.has_failing_writes && self.is_calm() && self.rng.u16(..40) == 0;
                if writes_fail {
                    self.fail_writes(number, receipt.signal);
                }
                if finish(&storage, storage.store.wait_synced(receipt)).is_err() {
                    self.trace(format_args!("m{number} has failed to store a request"));
                    self.model.refused.extend(self.pods[pod].queue.front().map(|request| request.adds));
                    break;
                }
                self.members[number].volume.directory(receipt.signal.name()).disarm();
                self.model.acknowledged.extend(self.pods[pod].queue.pop_front().map(|request| request.adds));
            }
        }
    }

    /// Lets the write or the sync of the next commit fail, and also one step of its retry in a new segment.
    fn fail_writes(&mut self, number: usize, signal: Signal) {
        let disk = self.members[number].volume.directory(signal.name());
        let first = self.rng.u64(..2);
        disk.arm(first, Fault::Fail);
        disk.arm(first + self.rng.u64(1..4), Fault::Fail);
    }

    /// Whether a member may fail now. Limitation: only one fails at a time, and none before all are back.
    fn is_calm(&self) -> bool {
        let is_settled = |it: &Member| it.start_ms == u64::MAX || it.start_ms + 15_000 <= self.now_ms;
        (FIRST_FAULT_MS..LAST_FAULT_MS).contains(&self.now_ms)
            && (!self.is_clustered || self.members.iter().all(is_settled))
    }

    /// Returns the time until the next fault.
    fn cause_fault(&mut self) -> u64 {
        let running = self.running();
        let Some((number, storage)) = self.rng.choice(running.clone()).filter(|_| self.is_calm()) else { return 0 };
        match self.rng.u8(..6) {
            0 => self.end(number, "crashes"),
            1 => {
                self.stop(number);
                self.end(number, "stops");
            }
            2 if running.len() > 1 => {
                self.stop(number);
                self.end(number, "leaves");
                self.members[number].start_ms = u64::MAX;
                self.join();
            }
            3 => {
                self.reloads += 1;
                self.configure(&storage);
            }
            4 => {
                self.ahead_ns = HOUR_NS - self.ahead_ns;
                self.trace(format_args!("the clock is {} ns ahead", self.ahead_ns));
                self.set_clocks();
            }
            _ => {
                let lasts_ms = self.rng.u64(..LONGEST_FAULT_MS);
                let count = self.rng.usize(1..=PODS);
                self.trace(format_args!("{count} pods are offline for {lasts_ms} ms"));
                for pod in &mut self.pods[..count] {
                    pod.offline_until_ms = self.now_ms + lasts_ms;
                }
            }
        }
        self.rng.u64(..30_000)
    }

    fn stop(&mut self, number: usize) {
        let mut others = self.running();
        let Some((_, storage)) = others.extract_if(.., |(other, _)| *other == number).next() else { return };
        self.exchange(number, &others);
        finish(&storage, storage.intake.export_stage_metrics(true));
        storage.derived.save_at_stop();
        commit(&storage);
        self.deliver(number);
    }

    fn end(&mut self, number: usize, how: &str) {
        let lasts_ms = self.rng.u64(..LONGEST_FAULT_MS / 3);
        self.trace(format_args!("m{number} {how}, for {lasts_ms} ms"));
        let is_power_cut = self.rng.bool();
        let member = &mut self.members[number];
        member.storage = None;
        member.start_ms = self.now_ms + lasts_ms;
        for disk in member.volume.disks() {
            if is_power_cut { disk.power_cut() } else { disk.restart_process() }
        }
    }

    /// Sends the news of a member, and what the others among the `owners` own.
    fn exchange(&self, number: usize, owners: &[(usize, Storage)]) {
        let Some(storage) = &self.members[number].storage else { return };
        let news = storage.derived.take_sum_news();
        let others: Vec<&Storage> = owners.iter().filter(|(other, _)| *other != number).map(|(_, it)| it).collect();
        if others.is_empty() {
            return storage.derived.keep_sums();
        }
        for (other, news) in others.iter().flat_map(|other| news.iter().map(move |news| (other, news))) {
            assert!(finish(other, other.derived.receive_sums(&metrics::sum::batch_of(news.clone()))));
        }

        let owner = |group: u64| {
            let score = |at: &usize| Rng::with_seed(group ^ owners[*at].0 as u64).u64(..);
            (0..owners.len()).max_by_key(score).filter(|at| owners[*at].0 != number)
        };
        for batch in storage.derived.foreign_sums(&owner, 2_000).0 {
            let other = &owners[batch.member].1;
            assert!(finish(other, other.derived.receive_sums(&batch.bytes)));
            storage.derived.sums_were_taken(&batch);
        }
    }

    fn tick(&mut self) {
        let running = self.running();
        for (number, _) in &running {
            self.exchange(*number, &running);
        }
        for (number, storage) in &running {
            finish(storage, storage.intake.export_stage_metrics(false));
            storage.derived.save_if_due();
            store::watch::check_destinations(&storage.releases, &Config::default());
            commit(storage);
            self.deliver(*number);
        }
    }

    /// Gives the new metrics of a member to the backend, and lets its WALs delete everything.
    fn deliver(&mut self, number: usize) {
        let Member { storage: Some(storage), delivered_seq, .. } = &mut self.members[number] else { return };
        let mut reader = storage.store.log(Signal::Metrics).unwrap().log.search_reader(*delivered_seq);
        while let Some(frames) = Some(reader.read(1 << 20).unwrap().frames).filter(|frames| !frames.is_empty()) {
            for frame in frames {
                self.model.deliver(&frame);
            }
            *delivered_seq = reader.position();
        }

        let id = DestinationId::new("otlp", "all");
        for shard in storage.store.logs() {
            shard.log.advance(&id, shard.log.stats().synced_seq, shard.log.waiting(&id).items, 0);
        }
    }
}
