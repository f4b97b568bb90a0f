//! The targets that this node scrapes, and when each is due.
//!
//! Changes do not affect scrapes in flight. A removed target's series pass to a new target with the same labels.
//! Without one, they get staleness markers with the time of the next tick, which are written a little more than an
//! interval later. The module never reads a clock.

use crate::schedule::{DueQueue, first_slot, last_tick, millis, next_slot};
use discovery::{Job, Jobs, Settings, Target, TargetOwnership};
use model::labels::Labels;
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;
use telemetry::scrape::DiscoveryCounts;

/// The maximum time between the timestamp of a removed target's staleness markers and their writing. Receivers reject
/// samples that are much older.
const MARKER_DELAY_MAX_MS: i64 = 300_000;

/// A target that this node scrapes, with its status for users.
#[derive(Debug)]
pub struct ActiveTarget {
    /// The ID of the job.
    pub job: Arc<str>,
    pub settings: Arc<Settings>,
    pub target: Arc<Target>,
    /// Why no target of the job is scraped at all, such as too many of them.
    pub forbidden: Option<Arc<str>>,
    last: Arc<Mutex<LastScrape>>,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct LastScrape {
    /// The start of the scrape in Unix milliseconds, or `None` if the target has not been scraped yet.
    pub begun_ms: Option<i64>,
    pub took: Duration,
    /// This is `None` if the scrape succeeded.
    pub error: Option<Arc<str>>,
    /// The start of the first of the consecutive failed scrapes.
    pub down_since_ms: Option<i64>,
    /// Why this gateway has skipped a later scrape. This is not a fault of the target.
    pub skipped: Option<Arc<str>>,
    /// The warning about the skipped samples of a successful scrape.
    pub warning: Option<Arc<str>>,
    /// The WAL has refused every scrape since this one.
    pub is_outdated: bool,
    pub samples: crate::SampleCounts,
}

impl ActiveTarget {
    /// Creates a target without a loop, for tests.
    pub fn fake(job: &Job, at: usize, last: LastScrape) -> Arc<ActiveTarget> {
        let id = job.id.clone();
        let settings = job.settings.clone();
        let target = job.targets[at].clone();
        Arc::new(ActiveTarget { job: id, settings, target, forbidden: None, last: Arc::new(Mutex::new(last)) })
    }

    pub fn last(&self) -> LastScrape {
        self.last.lock().clone()
    }

    pub(super) fn set_last(&self, last: LastScrape) {
        *self.last.lock() = last;
    }

    /// `is_lost` is true if the target was scraped but none of its samples were stored.
    pub(super) fn set_skipped(&self, why: &str, is_lost: bool) {
        let mut last = self.last.lock();
        last.skipped = Some(why.into());
        last.is_outdated |= is_lost;
    }
}

/// A target's state between scrapes. A scrape holds the lock.
pub(super) type SavedState<M> = Arc<tokio::sync::Mutex<M>>;

pub(super) enum DueAction<M> {
    Request {
        watched: Arc<ActiveTarget>,
        state: SavedState<M>,
        tick_ms: i64,
        /// The earlier ticks that passed while the loop did not run.
        skipped: u64,
    },
    /// The target was removed, and its series get staleness markers with this time.
    End { watched: Arc<ActiveTarget>, state: SavedState<M>, at_ms: i64 },
}

struct ScheduledTarget<M> {
    watched: Arc<ActiveTarget>,
    state: SavedState<M>,
    /// The time of the target's valid queue entry. Its other entries are outdated.
    due_ms: i64,
    /// The timestamp of the staleness markers. It is set once the target has left the registry.
    removed_at: Option<i64>,
}

struct JobTargets {
    job: Arc<Job>,
    /// The IDs of the job's targets by [`Target::key`].
    members: HashMap<u64, u64>,
}

pub(super) struct TargetSet<M> {
    by_id: HashMap<u64, ScheduledTarget<M>>,
    by_job: BTreeMap<Arc<str>, JobTargets>,
    /// Removed targets that wait for a successor, by the labels of their series.
    leaving: HashMap<Labels, u64>,
    queue: DueQueue<u64>,
    next_id: u64,
    pub(super) tally: DiscoveryCounts,
}

impl<M: Default> TargetSet<M> {
    pub(super) fn new() -> TargetSet<M> {
        TargetSet {
            by_id: HashMap::new(),
            by_job: BTreeMap::new(),
            leaving: HashMap::new(),
            queue: DueQueue::default(),
            next_id: 0,
            tally: DiscoveryCounts::default(),
        }
    }

    /// Returns when the next entry is due and the interval of its target, which is zero if the target was removed.
    pub(super) fn next(&self) -> Option<(i64, Duration)> {
        let (at_ms, id) = self.queue.next()?;
        Some((at_ms, self.by_id.get(id).map_or(Duration::ZERO, |entry| entry.watched.target.interval)))
    }

    /// Returns all active targets, sorted by job and address.
    pub(super) fn watched(&self) -> Vec<Arc<ActiveTarget>> {
        let mut all: Vec<_> =
            self.by_id.values().filter(|entry| entry.removed_at.is_none()).map(|entry| entry.watched.clone()).collect();
        all.sort_unstable_by(|a, b| {
            (&a.job, &a.target.address, &a.target.path, a.target.key).cmp(&(
                &b.job,
                &b.target.address,
                &b.target.path,
                b.target.key,
            ))
        });
        all
    }

    /// Compares the published jobs with the current targets. With `owners_changed`, unchanged jobs are checked too.
    pub(super) fn read(&mut self, jobs: &Jobs, owner: &dyn TargetOwnership, owners_changed: bool, now_ms: i64) {
        let changed_jobs: Vec<&Arc<Job>> = jobs
            .values()
            .filter(|job| {
                owners_changed || self.by_job.get(&job.id).is_none_or(|job_targets| !Arc::ptr_eq(&job_targets.job, job))
            })
            .collect();
        self.tally.syncs += 1;
        for job in &changed_jobs {
            let known = self.by_job.get(&job.id).map(|job_targets| &job_targets.job);
            let other = |known: &Arc<Job>| !Arc::ptr_eq(&known.settings, &job.settings);
            self.tally.reloads += u64::from(known.is_some_and(other));
            let new = known.is_none_or(|known| !Arc::ptr_eq(known, job));
            self.tally.failed += u64::from(new && job.problem.is_some());
        }
        let removed: Vec<Arc<str>> = self.by_job.keys().filter(|id| !jobs.contains_key(*id)).cloned().collect();
        // Removals come before additions, because a target may move from one job to another.
        for id in removed {
            let members = self.by_job.remove(&id).map(|job_targets| job_targets.members).unwrap_or_default();
            for entry in members.into_values() {
                self.mark_removed(entry, now_ms);
            }
        }
        let ours = |job: &Job, target: &Target| !job.shares(target) || owner.owns(target.key);
        for job in &changed_jobs {
            let Some(job_targets) = self.by_job.get_mut(&job.id) else { continue };
            let listed: HashSet<u64> = job.targets.iter().map(|target| target.key).collect();
            let stays: HashSet<u64> = job.targets.iter().filter(|t| ours(job, t)).map(|target| target.key).collect();
            let out: Vec<(u64, u64)> = job_targets.members.extract_if(|key, _| !stays.contains(key)).collect();
            for (key, entry) in out {
                if listed.contains(&key) {
                    // Another node scrapes the target now and continues its series.
                    self.by_id.remove(&entry);
                    self.tally.moved += 1;
                } else {
                    self.mark_removed(entry, now_ms);
                }
            }
        }
        for job in changed_jobs {
            self.add_targets(job, &ours, now_ms);
        }
        let shared = jobs.values().filter(|job| job.settings.clustered);
        self.tally.shared = shared.clone().map(|job| job.targets.len() as u64).sum();
        let here =
            shared.filter_map(|job| self.by_job.get(&job.id)).map(|job_targets| job_targets.members.len() as u64);
        self.tally.shared_here = here.sum();
    }

    fn mark_removed(&mut self, id: u64, now_ms: i64) {
        let Some(entry) = self.by_id.get_mut(&id) else { return };
        let interval = entry.watched.target.interval;
        let end_ms = next_slot(entry.watched.target.key, interval, now_ms + 1);
        entry.removed_at = Some(end_ms);
        entry.due_ms = end_ms.saturating_add((millis(interval).saturating_mul(11) / 10).min(MARKER_DELAY_MAX_MS));
        self.queue.put(entry.due_ms, id);
        self.leaving.insert(entry.watched.target.labels.clone(), id);
    }

    /// Gives every owned target of the job an entry, with the state of its predecessor if there is one.
    fn add_targets(&mut self, job: &Arc<Job>, ours: &dyn Fn(&Job, &Target) -> bool, now_ms: i64) {
        let mut members = self.by_job.remove(&job.id).map(|job_targets| job_targets.members).unwrap_or_default();
        let limit = job.settings.limits.targets;
        let forbidden: Option<Arc<str>> = (limit > 0 && job.targets.len() as u64 > limit).then(|| {
            format!(
                "the job has {} targets but its limit is {limit}, so none is scraped; raise the limit or narrow its \
                 selection",
                job.targets.len()
            )
            .into()
        });
        // A target whose key changes may now have another owner. Its series then continue there and must not end here.
        if !self.leaving.is_empty() {
            for target in job.targets.iter().filter(|target| !ours(job, target)) {
                if let Some(id) = self.leaving.remove(&target.labels) {
                    self.by_id.remove(&id);
                    self.tally.moved += 1;
                }
            }
        }
        for target in job.targets.iter().filter(|target| ours(job, target)) {
            let known = members.get(&target.key).and_then(|id| Some((*id, self.by_id.remove(id)?)));
            let successor = || {
                let id = self.leaving.remove(&target.labels)?;
                Some((id, self.by_id.remove(&id)?))
            };
            let (id, before) = match known.or_else(successor) {
                Some((id, entry)) => (id, Some(entry)),
                None => {
                    self.next_id += 1;
                    (self.next_id, None)
                }
            };
            let watched = |last| ActiveTarget {
                job: job.id.clone(),
                settings: job.settings.clone(),
                target: target.clone(),
                forbidden: forbidden.clone(),
                last,
            };
            let interval = target.interval;
            let same_time = |entry: &ScheduledTarget<M>| {
                entry.removed_at.is_none()
                    && entry.watched.target.key == target.key
                    && entry.watched.target.interval == interval
            };
            let entry = match before {
                Some(entry) if same_time(&entry) => {
                    ScheduledTarget { watched: watched(entry.watched.last.clone()).into(), ..entry }
                }
                before => {
                    let due_ms = match before {
                        Some(_) => next_slot(target.key, interval, now_ms + 1),
                        None => first_slot(target.key, interval, now_ms),
                    };
                    self.queue.put(due_ms, id);
                    let (state, last) = match before {
                        Some(entry) => (entry.state, entry.watched.last.clone()),
                        None => (Arc::default(), Arc::default()),
                    };
                    ScheduledTarget { watched: watched(last).into(), state, due_ms, removed_at: None }
                }
            };
            self.by_id.insert(id, entry);
            members.insert(target.key, id);
        }
        self.by_job.insert(job.id.clone(), JobTargets { job: job.clone(), members });
    }

    /// Adjusts the schedule after the wall clock was stepped by `step_ms`. Everything stays due at the same real time,
    /// so no scrape is lost. The scrape after that is at its usual offset again.
    pub(super) fn shift(&mut self, step_ms: i64) {
        self.queue.clear();
        for (id, entry) in &mut self.by_id {
            entry.due_ms = entry.due_ms.saturating_add(step_ms);
            entry.removed_at = entry.removed_at.map(|at_ms| at_ms.saturating_add(step_ms));
            self.queue.put(entry.due_ms, *id);
        }
    }

    /// Removes and returns the next action that is due.
    pub(super) fn due(&mut self, now_ms: i64) -> Option<DueAction<M>> {
        while let Some((at_ms, id)) = self.queue.due(now_ms) {
            let Some(entry) = self.by_id.get_mut(&id).filter(|entry| entry.due_ms == at_ms) else { continue };
            let watched = entry.watched.clone();
            let state = entry.state.clone();
            if let Some(end_ms) = entry.removed_at {
                self.by_id.remove(&id);
                if self.leaving.get(&watched.target.labels) == Some(&id) {
                    self.leaving.remove(&watched.target.labels);
                }
                return Some(DueAction::End { watched, state, at_ms: end_ms });
            }
            entry.due_ms = next_slot(watched.target.key, watched.target.interval, now_ms + 1);
            self.queue.put(entry.due_ms, id);
            let (tick_ms, skipped) = last_tick(at_ms, watched.target.interval, now_ms);
            return Some(DueAction::Request { watched, state, tick_ms, skipped });
        }
        None
    }
}
