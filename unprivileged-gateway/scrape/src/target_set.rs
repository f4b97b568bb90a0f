//! The targets that this node scrapes, and when each is due.
//!
//! Changes do not affect scrapes in flight. A removed target's series pass to a new target with the same labels; without one they get
//! staleness markers after a little more than two intervals. Time is an argument.

use crate::schedule::{Calendar, stroke};
use discovery::{Job, Jobs, Owner, Settings, Target};
use model::labels::Labels;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use telemetry::scrape::Tally;

/// A target that this node asks, as people may see it.
#[derive(Debug)]
pub struct Watched {
    /// Id of the job.
    pub job: Arc<str>,
    pub settings: Arc<Settings>,
    pub target: Arc<Target>,
    /// Why no target of the job is asked at all, such as too many of them.
    pub forbidden: Option<Arc<str>>,
    last: Arc<Mutex<Last>>,
}

/// What became of the last question.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Last {
    /// Unix milliseconds; none: it was not asked yet.
    pub begun_ms: Option<i64>,
    pub took: Duration,
    /// None: it answered.
    pub error: Option<Arc<str>>,
    /// Why this gateway did not get round to it since: nothing that would be said of the target.
    pub skipped: Option<Arc<str>>,
}

impl Watched {
    /// A target that nobody asks, for tests of what shows it.
    pub fn played(job: &Job, at: usize, last: Last) -> Arc<Watched> {
        let (id, settings, target) = (job.id.clone(), job.settings.clone(), job.targets[at].clone());
        Arc::new(Watched { job: id, settings, target, forbidden: None, last: Arc::new(Mutex::new(last)) })
    }

    pub fn last(&self) -> Last {
        lock(&self.last).clone()
    }

    pub(super) fn set_last(&self, last: Last) {
        *lock(&self.last) = last;
    }

    pub(super) fn set_skipped(&self, why: &str) {
        lock(&self.last).skipped = Some(why.into());
    }
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // Plain values, replaced in one step each: a panic elsewhere cannot leave them half changed.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// What is remembered of a target. None while somebody is there.
pub(super) type Notebook<M> = Arc<Mutex<Option<M>>>;

/// Something to do now.
pub(super) enum Due<M> {
    Ask {
        watched: Arc<Watched>,
        notebook: Notebook<M>,
        stroke_ms: i64,
    },
    /// Nobody goes this time: the last visit is not over.
    Busy,
    /// The target is gone; its series end with this time.
    End {
        watched: Arc<Watched>,
        memory: M,
        at_ms: i64,
    },
}

struct Post<M> {
    watched: Arc<Watched>,
    notebook: Notebook<M>,
    /// Of the calendar's entry that counts; others are old.
    due_ms: i64,
    /// Gone from the board: the time that the ends of its series will carry.
    leaves: Option<i64>,
}

struct Team {
    job: Arc<Job>,
    /// By [`Target::key`].
    members: HashMap<u64, u64>,
}

pub(super) struct Roster<M> {
    posts: HashMap<u64, Post<M>>,
    teams: BTreeMap<Arc<str>, Team>,
    /// Posts that wait for a successor, by the labels of their series.
    leaving: HashMap<Labels, u64>,
    calendar: Calendar<u64>,
    next_id: u64,
    pub(super) tally: Tally,
}

impl<M: Default> Roster<M> {
    pub(super) fn new() -> Roster<M> {
        Roster {
            posts: HashMap::new(),
            teams: BTreeMap::new(),
            leaving: HashMap::new(),
            calendar: Calendar::default(),
            next_id: 0,
            tally: Tally::default(),
        }
    }

    /// When to look at the calendar next, and the interval of the target that is due then; zero: of one that has gone.
    pub(super) fn next(&self) -> Option<(i64, Duration)> {
        let (at_ms, id) = self.calendar.next()?;
        Some((at_ms, self.posts.get(id).map_or(Duration::ZERO, |post| post.watched.target.interval)))
    }

    /// Everybody who is asked, by job and address.
    pub(super) fn watched(&self) -> Vec<Arc<Watched>> {
        let mut all: Vec<_> =
            self.posts.values().filter(|post| post.leaves.is_none()).map(|post| post.watched.clone()).collect();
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

    /// Compares the board with the roster. `owners_changed`: jobs that did not change are looked at too.
    pub(super) fn read(&mut self, jobs: &Jobs, owner: &dyn Owner, owners_changed: bool, now_ms: i64) {
        let news: Vec<&Arc<Job>> = jobs
            .values()
            .filter(|job| owners_changed || self.teams.get(&job.id).is_none_or(|team| !Arc::ptr_eq(&team.job, job)))
            .collect();
        self.tally.syncs += 1;
        for job in &news {
            let known = self.teams.get(&job.id).map(|team| &team.job);
            let other = |known: &Arc<Job>| !Arc::ptr_eq(&known.settings, &job.settings);
            self.tally.reloads += u64::from(known.is_some_and(other));
            let new = known.is_none_or(|known| !Arc::ptr_eq(known, job));
            self.tally.failed += u64::from(new && job.problem.is_some());
        }
        let gone: Vec<Arc<str>> = self.teams.keys().filter(|id| !jobs.contains_key(*id)).cloned().collect();
        // First all who leave, then all who come: a target may go from one job to another.
        for id in gone {
            let members = self.teams.remove(&id).map(|team| team.members).unwrap_or_default();
            members.into_values().for_each(|post| self.leave(post, now_ms));
        }
        let ours = |job: &Job, target: &Target| !job.settings.clustered || owner.owns(target.key);
        for job in &news {
            let Some(team) = self.teams.get_mut(&job.id) else { continue };
            let listed: HashSet<u64> = job.targets.iter().map(|target| target.key).collect();
            let stays: HashSet<u64> = job.targets.iter().filter(|t| ours(job, t)).map(|target| target.key).collect();
            let out: Vec<(u64, u64)> = team.members.extract_if(|key, _| !stays.contains(key)).collect();
            for (key, post) in out {
                match listed.contains(&key) {
                    // Another node asks it now: its series go on there.
                    true => {
                        self.posts.remove(&post);
                        self.tally.moved += 1;
                    }
                    false => self.leave(post, now_ms),
                }
            }
        }
        for job in news {
            self.staff(job, &ours, now_ms);
        }
        let shared = jobs.values().filter(|job| job.settings.clustered);
        self.tally.shared = shared.clone().map(|job| job.targets.len() as u64).sum();
        let here = shared.filter_map(|job| self.teams.get(&job.id)).map(|team| team.members.len() as u64);
        self.tally.shared_here = here.sum();
    }

    fn leave(&mut self, id: u64, now_ms: i64) {
        let Some(post) = self.posts.get_mut(&id) else { return };
        let interval = post.watched.target.interval;
        let end_ms = stroke(post.watched.target.key, interval, now_ms + 1);
        post.leaves = Some(end_ms);
        post.due_ms = end_ms.saturating_add(i64::try_from(interval.as_millis() * 11 / 10).unwrap_or(i64::MAX));
        self.calendar.put(post.due_ms, id);
        self.leaving.insert(post.watched.target.labels.clone(), id);
    }

    /// Gives every target of the job that is ours a post, with the notebook of its predecessor if there is one.
    fn staff(&mut self, job: &Arc<Job>, ours: &dyn Fn(&Job, &Target) -> bool, now_ms: i64) {
        let mut members = self.teams.remove(&job.id).map(|team| team.members).unwrap_or_default();
        let limit = job.settings.limits.targets;
        let forbidden: Option<Arc<str>> = (limit > 0 && job.targets.len() as u64 > limit).then(|| {
            format!(
                "the job has {} targets and may have {limit}: none is asked; raise its limit or narrow its selection",
                job.targets.len()
            )
            .into()
        });
        // Who leaves under one key and comes under another may now be somebody else's: then its series go on there, and must not end here.
        if !self.leaving.is_empty() {
            for target in job.targets.iter().filter(|target| !ours(job, target)) {
                if let Some(id) = self.leaving.remove(&target.labels) {
                    self.posts.remove(&id);
                    self.tally.moved += 1;
                }
            }
        }
        for target in job.targets.iter().filter(|target| ours(job, target)) {
            let known = members.get(&target.key).and_then(|id| Some((*id, self.posts.remove(id)?)));
            let heir = || {
                let id = self.leaving.remove(&target.labels)?;
                Some((id, self.posts.remove(&id)?))
            };
            let (id, before) = match known.or_else(heir) {
                Some((id, post)) => (id, Some(post)),
                None => {
                    self.next_id += 1;
                    (self.next_id, None)
                }
            };
            let watched = |last| Watched {
                job: job.id.clone(),
                settings: job.settings.clone(),
                target: target.clone(),
                forbidden: forbidden.clone(),
                last,
            };
            let interval = target.interval;
            let same_time = |post: &Post<M>| {
                post.leaves.is_none()
                    && post.watched.target.key == target.key
                    && post.watched.target.interval == interval
            };
            let post = match before {
                Some(post) if same_time(&post) => Post { watched: watched(post.watched.last.clone()).into(), ..post },
                before => {
                    let due_ms = stroke(target.key, interval, now_ms + 1);
                    self.calendar.put(due_ms, id);
                    let (notebook, last) = match before {
                        Some(post) => (post.notebook, post.watched.last.clone()),
                        None => (Arc::new(Mutex::new(Some(M::default()))), Arc::default()),
                    };
                    Post { watched: watched(last).into(), notebook, due_ms, leaves: None }
                }
            };
            self.posts.insert(id, post);
            members.insert(target.key, id);
        }
        self.teams.insert(job.id.clone(), Team { job: job.clone(), members });
    }

    /// Writes the calendar anew: the clock on the wall was set.
    pub(super) fn reset(&mut self, now_ms: i64) {
        self.calendar.clear();
        for (id, post) in &mut self.posts {
            post.due_ms = match post.leaves {
                None => stroke(post.watched.target.key, post.watched.target.interval, now_ms + 1),
                Some(_) => now_ms + i64::try_from(post.watched.target.interval.as_millis()).unwrap_or(i64::MAX),
            };
            self.calendar.put(post.due_ms, *id);
        }
    }

    /// The next thing whose time has come.
    pub(super) fn due(&mut self, now_ms: i64) -> Option<Due<M>> {
        while let Some((at_ms, id)) = self.calendar.due(now_ms) {
            let Some(post) = self.posts.get_mut(&id).filter(|post| post.due_ms == at_ms) else { continue };
            let interval = post.watched.target.interval;
            if let Some(end_ms) = post.leaves {
                let Some(memory) = lock(&post.notebook).take() else {
                    // Somebody is still there with the notebook.
                    post.due_ms = now_ms + 1000;
                    self.calendar.put(post.due_ms, id);
                    continue;
                };
                let watched = post.watched.clone();
                self.posts.remove(&id);
                if self.leaving.get(&watched.target.labels) == Some(&id) {
                    self.leaving.remove(&watched.target.labels);
                }
                return Some(Due::End { watched, memory, at_ms: end_ms });
            }
            post.due_ms = stroke(post.watched.target.key, interval, now_ms + 1);
            self.calendar.put(post.due_ms, id);
            if lock(&post.notebook).is_none() {
                return Some(Due::Busy);
            }
            return Some(Due::Ask { watched: post.watched.clone(), notebook: post.notebook.clone(), stroke_ms: at_ms });
        }
        None
    }
}
