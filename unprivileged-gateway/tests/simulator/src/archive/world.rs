//! Runs the members, lets one random thing happen each second, and counts the records in the archive at the end.

use super::objects::{Objects, Totals};
use crate::executor::{START_NS, Tasks};
use crate::hand_over::{self, Interruption};
use crate::member::commit_quarantine;
use crate::records::{self, Form, Record, find_markers};
use archive::{ArchiveServices, ArchiveSettings, Query, Reader};
use component::{Components, STOP_TIMEOUT, Supervisor};
use config::Config;
use fastrand::Rng;
use model::signal::Signal;
use object_store::ObjectStoreExt;
use object_store::path::Path;
use serde_json::{Value, from_value, json};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use store::{Storage, Store};
use telemetry::{Telemetry, now_ns};
use wal::simulated_volume::SimulatedVolume;
use wal::{DestinationId, Directory, Epoch, NodeId};

const MEMBERS: usize = 2;
const EVENTS: usize = 80;
const DRAIN_SECONDS_MAX: u64 = 600;
const LEAVE_TIME: Duration = Duration::from_secs(20);
const HOUR_MS: u64 = 3_600_000;
/// Every route selects the teams below this one.
const SOMETIMES_SELECTED: u32 = 2;
const NEVER_SELECTED: u32 = 3;

struct Member {
    volume: SimulatedVolume,
    starts: u64,
    archive: Value,
    file: File,
    process: Option<Process>,
}

/// The log of a container, which is read up to any byte.
#[derive(Default)]
struct File {
    offset: u64,
    unread: String,
}

struct Process {
    config: Config,
    storage: Storage,
    supervisor: Supervisor,
}

pub(super) struct World {
    rng: Rng,
    tasks: Tasks,
    objects: Arc<Objects>,
    members: Vec<Member>,
    /// The team of each acknowledged record.
    teams: Vec<u32>,
    has_route: bool,
    /// The objects whose records may also be in another one.
    excused: BTreeSet<Path>,
    is_traced: bool,
}

impl World {
    pub(super) fn new(seed: u64) -> World {
        let mut rng = Rng::with_seed(seed);
        let new_member = |_| {
            let (starts, archive, file, process) = Default::default();
            Member { volume: SimulatedVolume::new(seed), starts, archive, file, process }
        };
        World {
            has_route: rng.bool(),
            rng,
            tasks: Tasks::new(),
            objects: Arc::new(Objects::new(seed)),
            members: (0..MEMBERS).map(new_member).collect(),
            teams: Vec::new(),
            excused: BTreeSet::new(),
            is_traced: std::env::var_os("BULKHEAD_TRACE").is_some(),
        }
    }

    pub(super) async fn run(mut self) -> Result<Totals, String> {
        for member in 0..MEMBERS {
            self.change_settings(member);
            self.start(member).await;
        }
        for _ in 0..EVENTS {
            self.offer();
            self.happen().await;
            self.pass_second().await;
        }

        for member in 0..MEMBERS {
            self.read_file(member, usize::MAX);
        }
        self.objects.state.lock().is_down = false;
        self.objects.state.lock().has_faults = false;
        let deadline = self.tasks.elapsed() + Duration::from_secs(DRAIN_SECONDS_MAX);
        while self.has_backlog() {
            if self.tasks.elapsed() > deadline {
                return Err("the backlog is not written".into());
            }
            self.pass_second().await;
        }
        self.objects.create_late_objects().await;
        self.check_ledgers()?;
        self.check_archive().await?;
        Ok(std::mem::take(&mut self.objects.state.lock().totals))
    }

    fn trace(&self, event: std::fmt::Arguments<'_>) {
        if self.is_traced {
            println!("{:?}: {event}", self.tasks.elapsed());
        }
    }

    async fn happen(&mut self) {
        let member = self.rng.usize(..MEMBERS);
        let is_down = self.objects.state.lock().is_down;
        match self.rng.u32(..30) {
            0..3 => {
                self.change_settings(member);
                self.reload(member).await;
            }
            3..7 => self.restart(member).await,
            7..9 => self.hand_over(member).await,
            9 => self.set_down(true),
            10..15 if is_down => self.set_down(false),
            15 => {
                let seconds = self.rng.choice([120, 30 * 86_400, -120, -86_400]).unwrap();
                self.trace(format_args!("the clock steps by {seconds} s"));
                self.tasks.step_clock(seconds);
            }
            16 => _ = self.tasks.panic_one(member, self.rng.usize(..)),
            17..23 => self.objects.create_late_objects().await,
            _ => {}
        }
    }

    fn set_down(&self, is_down: bool) {
        self.trace(format_args!("the store is down: {is_down}"));
        self.objects.state.lock().is_down = is_down;
    }

    fn storage(&self, member: usize) -> &Storage {
        &self.members[member].process.as_ref().unwrap().storage
    }

    fn stores(&self) -> Vec<Store> {
        self.members.iter().flat_map(|member| &member.process).map(|process| process.storage.store.clone()).collect()
    }

    fn services(&self, storage: &Storage) -> ArchiveServices {
        ArchiveServices { store: storage.store.clone(), objects: Some(self.objects.clone()) }
    }

    /// Runs the members until `work` is finished.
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
    async fn pass_second(&mut self) {
        self.drive(tokio::time::sleep(Duration::from_secs(1))).await;
        for Process { config, storage, supervisor } in self.members.iter_mut().flat_map(|member| &mut member.process) {
            store::watch::check_destinations(&storage.releases, config);
            supervisor.check();
            for shard in storage.store.logs() {
                shard.committer.commit_now();
            }
        }
    }

    fn has_backlog(&self) -> bool {
        let waits = |store: &Store| {
            store.logs().flat_map(|shard| shard.log.stats().destinations).any(|it| it.waiting.items > 0)
        };
        self.stores().iter().any(waits)
    }

    fn new_record(&mut self, form: Form, team: u32) -> Record {
        let at_ms = START_NS / 1_000_000 - self.rng.choice([0, 0, 0, HOUR_MS, 50 * HOUR_MS]).unwrap();
        self.teams.push(team);
        Record { id: self.teams.len() - 1, form, team, sender: 0, program: 0, is_poison: false, at_ms }
    }

    fn offer(&mut self) {
        let member = self.rng.usize(..MEMBERS);
        let form = self.rng.choice([Form::OtlpLogs, Form::FileLines, Form::Spans]).unwrap();
        let mut batch = Vec::new();
        for _ in 0..self.rng.usize(1..5) {
            let team = if form == Form::FileLines { member as u32 } else { self.rng.u32(..=NEVER_SELECTED) };
            batch.push(self.new_record(form, team));
        }
        self.trace(format_args!("member {member} gets {form:?} {}..{}", batch[0].id, self.teams.len()));

        if form != Form::FileLines {
            return self.append(member, &records::frame(&batch, 10, now_ns()));
        }
        for record in &batch {
            self.members[member].file.unread += &records::file_line(record, 10, self.rng.usize(1..4));
        }
        let all = self.members[member].file.unread.len();
        let bytes = if self.rng.bool() { all } else { self.rng.usize(1..all) };
        self.read_file(member, bytes);
    }

    /// Appends about this many bytes. A line may be closed at the end of a chunk, so no marker is cut.
    fn read_file(&mut self, member: usize, bytes: usize) {
        let File { offset, unread } = &mut self.members[member].file;
        let read = &unread[..bytes.min(unread.len())];
        let end = read.rfind('#').filter(|start| !read[*start..].contains('@')).unwrap_or(read.len());
        if end == 0 {
            return;
        }
        let chunk = records::file_chunk(member as u32, 0, *offset, &unread[..end], now_ns());
        *offset += end as u64;
        unread.drain(..end);
        self.append(member, &chunk);
    }

    fn append(&self, member: usize, frame: &store::intake::IncomingFrame) {
        let storage = self.storage(member);
        storage.intake.append(frame, None).unwrap();
        storage.store.log(frame.signal).unwrap().committer.commit_now();
    }

    fn change_settings(&mut self, member: usize) {
        let mut archive = json!({ "url": "s3://simulated", "close_after": format!("{}s", self.rng.u8(1..6)) });
        if self.has_route {
            archive["where"] = json!({ "namespace": self.rng.choice(["t0|t1", "t0|t1|t2"]) });
        }
        if self.rng.bool() {
            archive["tenant"] = json!({ "rules": [{ "where": { "namespace": "t0" }, "name": "a" }], "default": "b" });
        }
        self.members[member].archive = archive;
    }

    fn config(&self, member: usize) -> Config {
        let send = from_value(json!({ "archive": { "year": self.members[member].archive } })).unwrap();
        let mut config = Config { send, storage: from_value(json!({ "max": "64MiB" })).unwrap(), ..Config::default() };
        config.node.name = format!("n{member}");
        config
    }

    fn node_id(member: usize) -> NodeId {
        NodeId([member as u8 + 1; 16])
    }

    async fn start(&mut self, member: usize) {
        let config = self.config(member);
        let Member { volume, starts, .. } = &mut self.members[member];
        *starts += 1;
        let epoch = Epoch { counter: *starts, random: self.rng.u64(..) };
        let directory = Directory::simulated(volume.clone(), World::node_id(member), epoch);
        let telemetry = Telemetry::new();
        let storage = Storage::simulated(directory, &config, telemetry.clone()).unwrap();
        let supervisor = Supervisor::new(self.tasks.spawner(member), telemetry);
        self.members[member].process = Some(Process { config, storage, supervisor });
        self.reload(member).await;
    }

    async fn reload(&mut self, member: usize) {
        let config = self.config(member);
        self.trace(format_args!("member {member} loads {}", self.members[member].archive));
        let Process { storage, mut supervisor, .. } = self.members[member].process.take().unwrap();
        let mut wanted = Components::default();
        wanted.add(ArchiveSettings::all(&config), &self.services(&storage));
        let plan = supervisor.plan(wanted).unwrap();
        self.drive(supervisor.apply(plan, || storage.reconfigure(&config))).await;
        self.members[member].process = Some(Process { config, storage, supervisor });
    }

    /// Stops the destinations of a member, which keeps its storage open.
    async fn stop(&mut self, member: usize) -> Storage {
        let Process { storage, mut supervisor, .. } = self.members[member].process.take().unwrap();
        self.drive(supervisor.stop_destinations(tokio::time::Instant::now() + STOP_TIMEOUT)).await;
        self.tasks.kill(member);
        storage
    }

    async fn restart(&mut self, member: usize) {
        // A crash at this point finds a cursor that has moved and is not synced.
        let pause = Duration::from_millis(self.rng.u64(..1_000));
        // The clock is simulated, so this takes no real time.
        self.drive(tokio::time::sleep(pause)).await;
        let is_crash = self.rng.u8(..4) > 0;
        self.trace(format_args!("member {member} restarts; crash: {is_crash}"));
        if is_crash {
            self.tasks.kill(member);
            self.members[member].process = None;
            for disk in self.members[member].volume.disks() {
                disk.power_cut();
            }
        } else {
            self.stop(member).await.close();
        }
        if self.rng.bool() {
            self.change_settings(member);
        }
        self.start(member).await;
    }

    /// The member leaves as it does at a scale-down, and returns with its disk.
    async fn hand_over(&mut self, member: usize) {
        self.trace(format_args!("member {member} leaves"));
        let leaving = self.stop(member).await;
        let (config, services) = (self.config(member), self.services(&leaving));
        let had_faults = std::mem::take(&mut self.objects.state.lock().has_faults);
        let deadline = tokio::time::Instant::now() + LEAVE_TIME;
        self.drive(archive::finish(&config, &services, deadline.into_std())).await;
        self.objects.state.lock().has_faults = had_faults;
        if self.objects.state.lock().is_down {
            self.excuse_last_objects(member, &leaving.store);
        }

        let successor = &self.storage(1 - member).intake;
        assert!(hand_over::transfer(&leaving.releases, successor, &mut Interruption { after_frames: usize::MAX }));
        leaving.close();
        self.start(member).await;
    }

    /// Excuses the batch in which the cursor stands, and the later ones. An open line can hold it in an earlier batch.
    fn excuse_last_objects(&mut self, member: usize, store: &Store) {
        let attempted = &self.objects.state.lock().attempted;
        for shard in store.logs() {
            let Some(cursor) = shard.log.cursor(&DestinationId::new("archive", "year")) else { continue };
            let writer = format!("{}-{}-", &World::node_id(member).to_string()[..8], shard.log.name());
            let first_seq = |path: &Path| path.filename()?.strip_prefix(&writer)?[..12].parse::<u64>().ok();
            let oldest = attempted.iter().filter_map(first_seq).filter(|seq| *seq <= cursor.seq).max();
            let is_excused = |path: &&Path| first_seq(path).is_some_and(|seq| seq >= oldest.unwrap_or(0));
            self.excused.extend(attempted.iter().filter(is_excused).cloned());
        }
    }

    fn check_ledgers(&self) -> Result<(), String> {
        for store in self.stores() {
            for shard in store.logs() {
                for ledger in shard.ledgers().values() {
                    let it = ledger.snapshot(store.shards(shard.signal), &Default::default());
                    if it.unaccounted + it.damaged > 0 || !it.quarantined.is_empty() {
                        return Err(format!("records are missing in the ledger: {it:?}"));
                    }
                }
            }
        }
        Ok(())
    }

    async fn check_archive(&self) -> Result<(), String> {
        for (id, (count, team)) in self.count_records().await.into_iter().zip(&self.teams).enumerate() {
            let is_wanted = !self.has_route || *team < SOMETIMES_SELECTED;
            if is_wanted && count == 0 || self.has_route && *team == NEVER_SELECTED && count > 0 {
                return Err(format!("the archive has record {id} of team {team} {count} times"));
            }
        }
        for path in &self.excused {
            self.objects.stored.delete(path).await.unwrap();
        }
        match self.count_records().await.iter().position(|count| *count > 1) {
            Some(id) => Err(format!("the archive has record {id} twice")),
            None => Ok(()),
        }
    }

    async fn count_records(&self) -> Vec<u32> {
        let config = self.config(0);
        let reader = Reader::of_objects(archive::find(&config, "year").unwrap().1, self.objects.stored.clone());
        let mut counts = vec![0; self.teams.len()];
        for signal in [Signal::Logs, Signal::Traces] {
            let (times, starts) = (0..=u64::MAX, 0..=u64::MAX);
            let mut scan = reader.scan(Query { signal, times, starts, trace_ids: None, is_newest_first: false });
            while let Some((_, groups)) = scan.next_hour().await.unwrap() {
                for group in groups {
                    let frames = scan.frames(&group).await.unwrap().expect("an object is unreadable");
                    for id in frames.flat_map(|frame| find_markers(&frame.unwrap().payload)) {
                        counts[id] += 1;
                    }
                }
            }
        }
        counts
    }
}
