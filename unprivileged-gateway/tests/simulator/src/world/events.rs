//! Starts, reloads, stops and harms the members.

use super::World;
use crate::hand_over::{self, Interruption};
use crate::member::{Member, Process};
use crate::oracle::{self, Setback};
use crate::scenario::{Change, Event};
use crate::settings::{Destination, Protocol, Settings};
use component::STOP_TIMEOUT;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use store::hand_over::Agreement;
use wal::simulated_disk::Fault;

/// The time until the supervisor has noticed and replaced a thread that hangs.
const HANG_NOTICED_AFTER: Duration = Duration::from_secs(90);

impl World<'_> {
    pub(super) async fn happen(&mut self, member: usize, event: Event) {
        self.oracle.lock().trace(|| format!("EVENT for member {member}: {event:?}"));
        if self.members[member].process.is_none() {
            return;
        }
        self.end_hangs();
        match event {
            Event::SyncHangs { seconds } => self.hang_sync(member, seconds),
            Event::Reload(backend, change) => {
                self.change(backend, change);
                self.reload_all().await;
            }
            Event::Restart(backend, change) => {
                self.stop(member).await;
                self.end(member);
                self.change(backend, change);
                self.reload_all().await;
            }
            Event::Replace(backend, change) => self.replace(member, backend, change).await,
            Event::Leave { frames } => {
                self.stop(member).await;
                self.hand_over(member, frames);
                self.end(member);
            }
            Event::Crash | Event::PowerCut => self.crash(member, event == Event::PowerCut),
            Event::Shards(shards) => {
                self.settings.shards = shards;
                self.stop(member).await;
                self.end(member);
            }
            Event::FullDisk { seconds } => {
                self.disk_fails();
                self.full_until[member] = self.second() + seconds;
                self.set_disk_full(member, true);
            }
            Event::DiskError => {
                self.disk_fails();
                let disks = self.members[member].volume.disks();
                disks[self.rng.usize(..disks.len())].arm(self.rng.u64(..6), Fault::Fail);
            }
            Event::DiskOutage { outage, seconds } => self.begin_outage(member, outage, seconds),
            Event::ReadErrors => self.fail_some_reads(member),
            Event::BadSector => self.break_sector(member),
            Event::Replay => {
                let store = self.members[member].process.as_ref().unwrap().storage.store.clone();
                self.empty_quarantine(&store);
            }
            Event::Damage => self.damage(member),
            Event::Panic => self.panic(member).await,
            Event::Hang { seconds } => {
                self.tasks.block_one(member, self.rng.usize(..), Duration::from_secs(seconds));
                let mut oracle = self.oracle.lock();
                oracle.excuse_delays_for(HANG_NOTICED_AFTER);
                oracle.setback(Setback::Crash);
                oracle.all_have_failed();
            }
            Event::FailedReload(backend) => self.fail_reload(member, backend),
        }
    }

    fn change(&mut self, backend: usize, change: Change) {
        let mut oracle = self.oracle.lock();
        // `was` bridges one rename, so every member must have had the name before it.
        let own = |member: &Member| member.settings.destinations[backend].clone();
        let destination = &mut self.settings.destinations[backend];
        let is_everywhere = self.members.iter().all(|member| own(member) == *destination && member.process.is_some());
        match change {
            Change::Timeout => destination.timeout_s += 1,
            Change::Rename => destination.generation += u32::from(is_everywhere && destination.is_configured),
            Change::Rule(team) => destination.ruled_team = team,
            Change::Exclude(team) => destination.excluded_team = team,
            Change::Tenancy(_) if destination.protocol == Protocol::Edge => {}
            Change::Tenancy(tenancy) => destination.tenancy = tenancy,
            Change::TogglePath => destination.has_wrong_path ^= true,
            Change::ToggleConfigured => destination.is_configured ^= true,
        }
        oracle.may_reset_sums |= !matches!(change, Change::Timeout | Change::Rename | Change::TogglePath);
    }

    pub(super) fn note_settings(&self) {
        self.oracle.lock().configured(self.members.iter().map(|member| &member.settings));
    }

    async fn reload_all(&mut self) {
        for member in 0..self.members.len() {
            self.reload(member).await;
        }
    }

    /// Applies the current settings to a member that runs, as the gateway does. The number of shards needs a restart.
    async fn reload(&mut self, member: usize) {
        self.commit(member);
        self.check(member);
        let stores = self.stores();
        let settings = Settings { shards: self.members[member].settings.shards, ..self.settings.clone() };
        let Some(mut process) = self.members[member].process.take() else { return };
        let config = settings.config(member);
        if process.storage.open_signals(&config).is_ok() {
            let plan = process.plan(&config, settings.tenants_max).unwrap();
            let oracle = self.oracle.clone();
            let before = std::mem::replace(&mut self.members[member].settings, settings);
            oracle.lock().configured(self.members.iter().map(|member| &member.settings).chain([&before]));
            let Process { storage, number, supervisor, .. } = &mut process;
            let switch = || {
                oracle.lock().check_ledgers(*number, &crate::member::ledgers(&storage.store));
                storage.reconfigure(&config);
                oracle.lock().ledgers_restarted(*number, &crate::member::ledgers(&storage.store));
            };
            World::drive(&mut self.tasks, &stores, supervisor.apply(plan, switch)).await;
            process.config = config;
            self.note_settings();
        }
        self.members[member].process = Some(process);
    }

    /// A reload that cannot start a destination must leave the old one running.
    fn fail_reload(&mut self, member: usize, backend: usize) {
        let mut settings = self.members[member].settings.clone();
        let Some(process) = self.members[member].process.as_ref() else { return };
        settings.destinations[backend].timeout_s += 100;
        process.is_exhausted.store(true, Relaxed);
        let is_refused = process.plan(&settings.config(member), settings.tenants_max).is_err();
        process.is_exhausted.store(false, Relaxed);
        if !is_refused && settings.destinations[backend].is_configured {
            self.oracle.lock().violate("a reload has succeeded although a destination cannot start".into());
        }
    }

    pub(super) async fn start(&mut self, member: usize) {
        self.members[member].settings = self.settings.clone();
        self.note_settings();
        self.oracle.lock().trace(|| format!("member {member} starts"));
        // A disk that fails can prevent the first start.
        let Ok(process) = self.members[member].open(&self.tasks, &self.oracle) else { return };
        let interrupted_at = self.members[member].interrupted_at.take();
        let successor = self.members[member].successor.take().and_then(|it| self.members[it].process.as_ref());
        if let Some(successor) = successor {
            hand_over::reconcile(&process.storage.releases, &successor.storage.intake);
            self.oracle.lock().handed_over(process.number, &process.ledgers());
        } else if let Some(at) = interrupted_at {
            self.oracle.lock().note_unreconciled(at);
        }
        self.members[member].process = Some(process);
        self.reload(member).await;
    }

    async fn stop(&mut self, member: usize) {
        self.commit(member);
        let stores = self.stores();
        let Some(process) = &mut self.members[member].process else { return };
        let stopping = process.supervisor.stop_destinations(tokio::time::Instant::now() + STOP_TIMEOUT);
        World::drive(&mut self.tasks, &stores, stopping).await;
        self.check(member);
    }

    /// Ends the process of a member that has stopped.
    fn end(&mut self, member: usize) {
        if let Some(process) = &self.members[member].process {
            process.storage.close();
        }
        self.kill(member);
    }

    fn kill(&mut self, member: usize) {
        self.tasks.kill(member);
        let down_for = self.rng.u64(..8);
        self.members[member].process = None;
        self.members[member].returns_at = self.second() + down_for;
        self.oracle.lock().excuse_delays_for(Duration::from_secs(down_for + 2));
    }

    fn crash(&mut self, member: usize, is_power_cut: bool) {
        self.check(member);
        self.kill(member);
        for disk in self.members[member].volume.disks() {
            if is_power_cut { disk.power_cut() } else { disk.restart_process() }
        }
        self.oracle.lock().setback(if is_power_cut { Setback::ToCursor } else { Setback::Crash });
    }

    /// Hands the backlog of a stopped member to another one. Returns that member if it has taken all that it can.
    fn hand_over(&mut self, member: usize, frames: usize) -> Option<usize> {
        let runs = |other: &usize| *other != member && self.members[*other].process.is_some();
        let successor = (0..self.members.len()).find(runs)?;
        let [leaving, taking] = [member, successor].map(|number| self.members[number].process.as_ref().unwrap());
        leaving.storage.open_unserved(&leaving.config).ok()?;
        hand_over::reconcile(&leaving.storage.releases, &taking.storage.intake);
        let is_complete = hand_over::transfer(
            &leaving.storage.releases,
            &taking.storage.intake,
            &mut Interruption { after_frames: frames },
        );
        let mut oracle = self.oracle.lock();
        oracle.trace(|| format!("member {member} hands over to {successor}; complete: {is_complete}"));
        oracle.handed_over(leaving.number, &leaving.ledgers());
        oracle.setback(Setback::ToCursor);
        oracle.may_reset_sums = true;
        drop(oracle);
        self.members[member].interrupted_at = (!is_complete).then(oracle::now);
        self.commit(successor);
        self.members[member].successor = Some(successor);
        is_complete.then_some(successor)
    }

    /// Replaces a member whose disk is ephemeral, after the others have got the changed settings.
    async fn replace(&mut self, member: usize, backend: usize, change: Change) {
        self.change(backend, change);
        for other in (0..self.members.len()).filter(|other| *other != member) {
            self.reload(other).await;
        }
        self.stop(member).await;
        let store = self.members[member].process.as_ref().unwrap().storage.store.clone();
        let successor = self.hand_over(member, usize::MAX).filter(|_| self.empty_quarantine(&store));
        self.end(member);
        let Some(successor) = successor else { return };
        let offers = self.members[successor].process.as_ref().unwrap().storage.store.offers();
        for id in Agreement::new(&store, &offers).left_behind(&store) {
            let backend = Destination::backend_of(id.as_str()).unwrap();
            if self.members[successor].settings.destinations[backend].is_configured {
                self.oracle.lock().violate(format!("the backlog of {id} was refused, although the successor has it"));
            }
            self.oracle.lock().abandon(backend);
        }
        let returns_at = self.members[member].returns_at;
        self.members[member] = Member::new(member, self.settings.clone());
        self.members[member].returns_at = returns_at;
        for other in &mut self.members {
            other.successor.take_if(|successor| *successor == member);
        }
    }

    async fn panic(&mut self, member: usize) {
        self.check(member);
        if !self.tasks.panic_one(member, self.rng.usize(..)) {
            return;
        }
        let Some(process) = &mut self.members[member].process else { return };
        process.supervisor.check();
        let mut oracle = self.oracle.lock();
        if process.storage.store.telemetry().components().all().iter().all(|component| component.problem.is_none()) {
            oracle.violate("all components are healthy after a panic".into());
        }
        oracle.setback(Setback::Crash);
        oracle.excuse_delays_for(Duration::from_secs(30));
    }

    /// Ends all faults but outages of disks, and gives every member all destinations with their right addresses.
    pub(super) async fn heal(&mut self) {
        self.oracle.lock().trace(|| "EVENT: everything heals".into());
        self.end_hangs();
        for destination in &mut self.settings.destinations {
            destination.has_wrong_path = false;
            destination.is_configured = true;
        }
        for member in 0..self.members.len() {
            self.full_until[member] = 0;
            self.set_disk_full(member, false);
            for disk in self.members[member].volume.disks() {
                disk.disarm();
            }
        }
        self.reload_all().await;
    }
}
