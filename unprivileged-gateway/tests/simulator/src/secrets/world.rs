//! Runs the nodes, and lets one random thing happen each second.

use super::model::{Action, Backend, Condition, Exit, Stage, Totals};
use super::network::{CORE, Network, Outside};
use super::records::{self, Form, Record, Secret};
use crate::executor::Tasks;
use crate::hand_over::{self, Interruption};
use crate::member::commit_quarantine;
use component::{Components, STOP_TIMEOUT, Supervisor};
use config::Config;
use deliver::replay::retained::TimeRange;
use deliver::{DeliveryServices, DeliverySettings, Transport};
use fastrand::Rng;
use model::signal::Signal;
use parking_lot::Mutex;
use peers::edge::send::{EdgeServices, EdgeSettings};
use serde_json::{Value, from_value, json};
use std::sync::Arc;
use std::time::Duration;
use store::budget::Budget;
use store::history::History;
use store::process::Stages;
use store::quarantine::Selection;
use store::{Storage, Store};
use telemetry::{Telemetry, now_ns};
use view::disk::{Paging, Records, Request, SpanDetail, arrival};
use wal::simulated_volume::SimulatedVolume;
use wal::{DestinationId, Directory, Durability, Epoch, NodeId, Volume};

const EDGE: usize = 2;
const EVENTS: usize = 70;
const DRAIN_SECONDS_MAX: u64 = 300;
const SERVICES: [&str; 2] = ["shop", "payments"];
/// Any readable file can be the key of a hash.
const KEY_FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/Cargo.toml");

struct Node {
    volume: SimulatedVolume,
    starts: u64,
    stages: Vec<Stage>,
    process: Option<Process>,
}

struct Process {
    config: Config,
    storage: Storage,
    supervisor: Supervisor,
}

pub(super) struct World {
    rng: Rng,
    tasks: Tasks,
    outside: Arc<Mutex<Outside>>,
    nodes: Vec<Node>,
    /// The stage `parse` that all nodes have before the others, if any.
    parser: Option<Value>,
    is_core_reachable: bool,
    is_traced: bool,
}

impl World {
    pub(super) fn new(seed: u64) -> World {
        let mut rng = Rng::with_seed(seed);
        let new_node = |_| Node { volume: SimulatedVolume::new(seed), starts: 0, stages: Vec::new(), process: None };
        let parser = |settings: Value, service: &str| {
            let selector = json!({ "service": service });
            json!({ "name": "fields", "signal": "logs", "where": selector, "parse": settings })
        };
        let parsers = [
            None,
            Some(parser(json!("logfmt"), ".*")),
            // It replaces the line, so its fields are gone, but it reads none of these records.
            Some(parser(json!({ "format": "json", "line": "msg" }), "web")),
        ];
        World {
            parser: rng.choice(parsers).unwrap(),
            rng,
            tasks: Tasks::new(),
            outside: Arc::new(Mutex::new(Outside { is_strict: true, ..Outside::default() })),
            nodes: (0..=EDGE).map(new_node).collect(),
            is_core_reachable: true,
            is_traced: std::env::var_os("BULKHEAD_TRACE").is_some(),
        }
    }

    pub(super) async fn run(mut self) -> Result<Totals, String> {
        for node in 0..=EDGE {
            if self.rng.bool() {
                self.change_stages(node);
            }
            self.start(node).await;
        }
        for _ in 0..EVENTS {
            self.offer();
            self.happen().await;
            self.pass_second().await?;
        }

        self.outside.lock().down.clear();
        self.outside.lock().is_strict = false;
        self.set_core_reachable(true);
        let deadline = self.tasks.elapsed() + Duration::from_secs(DRAIN_SECONDS_MAX);
        while self.has_backlog() && self.tasks.elapsed() < deadline {
            self.pass_second().await?;
        }
        for member in 0..EDGE {
            self.replay_quarantine(member).await;
        }

        let model = &mut self.outside.lock().model;
        model.check_complete();
        model.violation.take().map_or(Ok(std::mem::take(&mut model.totals)), Err)
    }

    fn trace(&self, event: std::fmt::Arguments<'_>) {
        if self.is_traced {
            println!("{:?}: {event}", self.tasks.elapsed());
        }
    }

    async fn happen(&mut self) {
        let node = self.rng.usize(..=EDGE);
        let member = self.rng.usize(..EDGE);
        match self.rng.u32(..20) {
            0..4 => {
                self.change_stages(node);
                self.reload(node).await;
            }
            4..6 => self.restart(node).await,
            6..10 => self.toggle_backend(),
            10 => self.set_core_reachable(!self.is_core_reachable),
            11 => {
                let seconds = self.rng.choice([120, 30 * 86_400, -120]).unwrap();
                self.trace(format_args!("the clock steps by {seconds} s"));
                self.tasks.step_clock(seconds);
            }
            12 => self.purge(node),
            13 => self.hand_over(member).await,
            14 => self.replay_retained(member).await,
            15 => {
                self.outside.lock().is_strict = false;
                self.replay_quarantine(member).await;
                self.outside.lock().is_strict = true;
            }
            _ => self.search(node),
        }
    }

    fn process(&self, node: usize) -> &Process {
        self.nodes[node].process.as_ref().unwrap()
    }

    fn stores(&self) -> Vec<Store> {
        self.nodes.iter().flat_map(|node| &node.process).map(|process| process.storage.store.clone()).collect()
    }

    fn network(&self, node: usize, exit: Exit) -> Arc<Network> {
        Arc::new(Network { node, exit, outside: self.outside.clone() })
    }

    /// Runs the nodes until `work` is finished.
    async fn drive<T>(&mut self, work: impl Future<Output = T>) -> T {
        let stores = self.stores();
        let commit = || {
            for store in &stores {
                commit_quarantine(store);
            }
        };
        self.tasks.drive(work, commit).await
    }

    /// Advances the simulated clock, so it takes no real time.
    async fn pass_second(&mut self) -> Result<(), String> {
        self.drive(tokio::time::sleep(Duration::from_secs(1))).await;
        for Process { config, storage, supervisor } in self.nodes.iter_mut().flat_map(|node| &mut node.process) {
            store::watch::check_destinations(&storage.releases, config);
            supervisor.check();
            for shard in storage.store.logs() {
                shard.committer.commit_now();
                // Poison alone looks like an outage, until an operator sets it aside.
                for ledger in shard.ledgers().values().filter(|ledger| ledger.health().suspects.is_some()) {
                    ledger.set_aside();
                }
            }
        }
        self.outside.lock().model.violation.take().map_or(Ok(()), Err)
    }

    fn has_backlog(&self) -> bool {
        let waits = |store: &Store| {
            store.logs().flat_map(|shard| shard.log.stats().destinations).any(|it| it.waiting.items > 0)
        };
        self.stores().iter().any(waits)
    }

    fn offer(&mut self) {
        let node = self.rng.usize(..=EDGE);
        let form = self.rng.choice(Form::ALL).unwrap();
        let service_of_pod = self.rng.choice(SERVICES).unwrap();
        let first = self.outside.lock().model.next_id();
        let mut batch = Vec::new();
        for id in first..first + self.rng.usize(1..5) {
            let service = if form == Form::PodLine { service_of_pod } else { self.rng.choice(SERVICES).unwrap() };
            batch.push(Record { id, form, service, is_of_bank: self.rng.bool(), is_poison: self.rng.u8(..8) == 0 });
        }
        self.trace(format_args!("node {node} gets {batch:?}"));

        let storage = &self.process(node).storage;
        storage.intake.append(&records::frame(&batch, now_ns()), None).unwrap();
        storage.store.log(form.signal()).unwrap().committer.commit_now();
        for record in batch {
            self.outside.lock().model.accept(node, record, node != EDGE);
        }
    }

    /// Adds, edits or removes a stage, or takes over those of another node.
    fn change_stages(&mut self, node: usize) {
        let conditions = [
            Condition::Always,
            Condition::Always,
            Condition::Service("payments"),
            Condition::Source("otlp"),
            Condition::Source("pods"),
            Condition::Name,
        ];
        let stage = Stage {
            secret: self.rng.choice(Secret::ALL).unwrap(),
            action: self.rng.choice([Action::Redact, Action::Hash, Action::Delete, Action::Mistyped]).unwrap(),
            condition: self.rng.choice(conditions).unwrap(),
        };
        let others = self.nodes[self.rng.usize(..=EDGE)].stages.clone();

        let stages = &mut self.nodes[node].stages;
        let at = self.rng.usize(..stages.len().max(1));
        match self.rng.u8(..5) {
            0 => *stages = others,
            1 if !stages.is_empty() => _ = stages.remove(at),
            2 if !stages.is_empty() => stages[at] = Stage { action: Action::Hash, secret: stages[at].secret, ..stage },
            _ => stages.insert(at, stage),
        }
    }

    fn config(&self, node: usize) -> Config {
        let of_bank = json!({ "customer": "bank.*" });
        let tenant = json!({ "rules": [{ "where": of_bank, "name": "bank" }], "default": "rest" });
        let to_backends = json!({
            "loki": {
                "tenants": { "url": "http://tenants/", "tenant": tenant },
                "bank": { "url": "http://bank/", "where": of_bank },
            },
            "otlp": { "plain": {
                "endpoint": "http://plain/", "protocol": "http", "compression": "none", "signals": ["logs", "traces"],
            } },
            "remote_write": { "series": { "url": "http://series/", "tenant": tenant } },
        });
        let to_core = json!({ "edge": { "core": { "endpoint": "core:4319", "tls": { "ca_file": "unused" } } } });

        let named = |(at, stage): (usize, &Stage)| stage.section(&format!("stage{at}"), KEY_FILE);
        let stages = self.parser.iter().cloned().chain(self.nodes[node].stages.iter().enumerate().map(named));
        let mut config = Config {
            process: from_value(stages.collect()).unwrap(),
            send: from_value(if node == EDGE { to_core } else { to_backends }).unwrap(),
            ..Config::default()
        };
        config.node.name = format!("n{node}");
        config.storage = from_value(json!({ "max": "64MiB", "retain": { "logs": "90d", "traces": "90d" } })).unwrap();
        config
    }

    async fn start(&mut self, node: usize) {
        let config = self.config(node);
        let Node { volume, starts, .. } = &mut self.nodes[node];
        *starts += 1;
        let epoch = Epoch { counter: *starts, random: self.rng.u64(..) };
        let directory = Directory::simulated(volume.clone(), NodeId([node as u8 + 1; 16]), epoch);
        let telemetry = Telemetry::new();
        let storage = Storage::simulated(directory, &config, telemetry.clone()).unwrap();
        let supervisor = Supervisor::new(self.tasks.spawner(node), telemetry);
        self.nodes[node].process = Some(Process { config, storage, supervisor });
        self.reload(node).await;
        self.set_core_reachable(self.is_core_reachable);
    }

    /// Applies the stages of a node as the gateway does.
    async fn reload(&mut self, node: usize) {
        let (config, loaded) = (self.config(node), self.nodes[node].stages.clone());
        self.trace(format_args!("node {node} loads {loaded:?}"));
        let Process { storage, mut supervisor, .. } = self.nodes[node].process.take().unwrap();

        let transport = self.network(node, Exit::Delivery);
        let delivery = DeliveryServices {
            transport: Some(transport.clone()),
            ..DeliveryServices::new(storage.store.clone(), storage.offers.clone(), Budget::new(config.memory.budget))
        };
        let mut wanted = Components::default();
        wanted.add(DeliverySettings::all(&config), &delivery);
        wanted.add(EdgeSettings::all(&config), &EdgeServices { store: storage.store.clone(), transport });
        let plan = supervisor.plan(wanted).unwrap();

        let stages = Stages::new(&config, &Default::default()).unwrap();
        let outside = self.outside.clone();
        let switch = || {
            storage.reconfigure(&config);
            storage.set_stages(stages);
            outside.lock().model.load(node, &loaded);
        };
        self.drive(supervisor.apply(plan, switch)).await;
        self.nodes[node].process = Some(Process { config, storage, supervisor });
    }

    /// Stops the destinations of a node, which keeps its storage open.
    async fn stop(&mut self, node: usize) -> Storage {
        let Process { storage, mut supervisor, .. } = self.nodes[node].process.take().unwrap();
        self.set_core_reachable(self.is_core_reachable);
        self.drive(supervisor.stop_destinations(tokio::time::Instant::now() + STOP_TIMEOUT)).await;
        self.tasks.kill(node);
        storage
    }

    /// The node may crash, lose the files that say what its records have passed, and start with other stages.
    async fn restart(&mut self, node: usize) {
        let is_crash = self.rng.bool();
        self.trace(format_args!("node {node} restarts; crash: {is_crash}"));
        let volume = self.nodes[node].volume.clone();
        if is_crash {
            self.tasks.kill(node);
            self.nodes[node].process = None;
            self.set_core_reachable(self.is_core_reachable);
            for disk in volume.disks() {
                disk.power_cut();
            }
        } else {
            self.stop(node).await.close();
        }

        match self.rng.u8(..4) {
            0 => volume.disk("").replace_file("hiding.json", b"", Durability::Synced).unwrap(),
            1 => _ = volume.disk("").remove("hiding.json"),
            _ => {}
        }
        if self.rng.bool() {
            self.change_stages(node);
        }
        self.start(node).await;
    }

    async fn hand_over(&mut self, member: usize) {
        let leaving = self.stop(member).await;
        let successor = &self.process(1 - member).storage.intake;
        let histories = History::of(&leaving.releases);
        let is_complete = hand_over::transfer(&leaving.releases, successor, &mut Interruption { after_frames: 999 });
        if is_complete {
            hand_over::transfer_history(&histories, successor);
        }
        self.trace(format_args!("node {member} has handed over; complete: {is_complete}"));
        leaving.close();
        self.start(member).await;
    }

    fn toggle_backend(&mut self) {
        let backend = self.rng.choice(Backend::ALL).unwrap();
        let has_tenants = matches!(backend, Backend::Tenants | Backend::Series);
        let tenant = if has_tenants { self.rng.choice(["bank", "rest"]).unwrap() } else { "" };
        self.trace(format_args!("{backend:?} fails or returns for {tenant:?}"));
        let down = &mut self.outside.lock().down;
        if !down.remove(&(backend, tenant)) {
            down.insert((backend, tenant));
        }
    }

    fn set_core_reachable(&mut self, is_reachable: bool) {
        self.is_core_reachable = is_reachable;
        let core = self.nodes[CORE].process.as_ref().filter(|_| is_reachable);
        self.outside.lock().core = core.map(|process| process.storage.intake.clone());
    }

    fn purge(&mut self, node: usize) {
        let signal = self.rng.choice([Signal::Logs, Signal::Traces]).unwrap();
        let purged = self.process(node).storage.purge(signal, true).unwrap();
        self.trace(format_args!("node {node} purges {signal}: {purged:?}"));
        if purged.kept_records > 0 {
            return;
        }
        let disk = self.nodes[node].volume.disk(signal.name());
        for name in disk.list().unwrap() {
            self.outside.lock().model.check_purged(&name, &disk.read_file(&name).unwrap());
        }
    }

    /// Sends the retained logs again to the backend that has no route.
    async fn replay_retained(&mut self, member: usize) {
        if self.outside.lock().down.contains(&(Backend::Plain, "")) {
            return;
        }
        self.trace(format_args!("node {member} replays its logs"));
        let Process { config, storage, .. } = self.process(member);
        let (config, store) = (config.clone(), storage.store.clone());
        let transport: Arc<dyn Transport> = self.network(member, Exit::Replay);
        let (id, range) = (DestinationId::new("otlp", "plain"), TimeRange { from: 0, to: u64::MAX });
        let replay = deliver::replay::retained::replay(&store, &config, Some(&transport), &id, Signal::Logs, range);
        self.drive(replay).await.unwrap();
    }

    async fn replay_quarantine(&mut self, member: usize) {
        self.trace(format_args!("node {member} replays its quarantine"));
        let Process { config, storage, .. } = self.process(member);
        let (config, store) = (config.clone(), storage.store.clone());
        let transport: Arc<dyn Transport> = self.network(member, Exit::Quarantine);
        let (view, all) = (store.quarantine_view().unwrap(), Selection::default());
        self.drive(deliver::replay::quarantine::replay(&store, &config, Some(&transport), &view, &all)).await.unwrap();
    }

    fn search(&mut self, node: usize) {
        let Process { config, storage, .. } = self.process(node);
        let storage = view::disk::Storage::of(&storage.store, config);
        let lines = Records::Lines { filter: Default::default(), with_context: false };
        let spans = Records::Spans { query: Default::default(), trace_ids: Vec::new(), detail: SpanDetail::Whole };
        for records in [lines, spans] {
            let request = Request { records, paging: Paging::default(), node: String::new(), view: None };
            for record in arrival::page(&storage, &request, None).unwrap().records {
                self.outside.lock().model.leave(node, Exit::Search, None, record.get().as_bytes());
            }
        }
    }
}
