//! The problems that consist of events, such as refused requests or dropped records. Each ends some time after its last
//! event.
//!
//! Invariant: memory is bounded whatever strangers send, and the events of one kind never displace those of another.
//! Limitation: beyond [`SUBJECTS_MAX`] subjects of a kind, the counts are too low.

use super::finding::EXAMPLES_MAX;
use super::{Finding, Kind, Moment, hash_of};
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::time::{Duration, Instant};

const CAUSES_MAX: usize = 32;
const SUBJECTS_MAX: usize = 14_000;

#[derive(Default)]
pub(super) struct Events(BTreeMap<Kind, BTreeMap<String, Series>>);

/// The events of one kind and cause.
struct Series {
    /// The latest event, with the cost of all of them.
    latest: Finding,
    first: Moment,
    last_at: Instant,
    lifetime: Duration,
    /// The time of the last event of each subject, by its hash.
    subjects: HashMap<u64, Instant>,
    /// The latest subjects, newest first.
    named: VecDeque<(String, Instant)>,
}

impl Events {
    pub(super) fn add(&mut self, mut event: Finding, lifetime: Duration, now: Moment) {
        let of_kind = self.0.entry(event.kind).or_default();
        let cause = event.problem.cause.clone();
        if of_kind.len() >= CAUSES_MAX && !of_kind.contains_key(&cause) {
            let oldest = of_kind.iter().min_by_key(|(_, series)| series.last_at).map(|(cause, _)| cause.clone());
            of_kind.remove(&oldest.unwrap_or_default());
        }
        let has_room = of_kind.values().map(|series| series.subjects.len()).sum::<usize>() < SUBJECTS_MAX;

        let mut series = match of_kind.remove(&cause) {
            Some(mut series) if !series.has_ended(now.at) => {
                super::merge::add_cost(&mut event.problem.cost, series.latest.problem.cost.take());
                Series { latest: event, last_at: now.at, lifetime, ..series }
            }
            _ => Series::new(event, lifetime, now),
        };
        series.add_latest_subject(has_room);
        of_kind.insert(cause, series);
    }

    /// Forgets what has expired, and returns the series whose events have gone on for at least their delay.
    pub(super) fn findings(&mut self, now: Instant) -> Vec<Finding> {
        let mut findings = Vec::new();
        for of_kind in self.0.values_mut() {
            of_kind.retain(|_, series| !series.has_ended(now));
            for series in of_kind.values_mut() {
                series.forget_old_subjects(now);
                if series.last_at.duration_since(series.first.at) >= series.latest.delay {
                    findings.push(series.finding());
                }
            }
        }
        findings
    }
}

impl Series {
    fn new(latest: Finding, lifetime: Duration, now: Moment) -> Series {
        Series { latest, first: now, last_at: now.at, lifetime, subjects: HashMap::new(), named: VecDeque::new() }
    }

    fn has_ended(&self, now: Instant) -> bool {
        now.duration_since(self.last_at) >= self.lifetime
    }

    fn add_latest_subject(&mut self, has_room: bool) {
        let subject = &self.latest.problem.subject;
        let key = hash_of(subject);
        if has_room || self.subjects.contains_key(&key) {
            self.subjects.insert(key, self.last_at);
        }

        self.named.retain(|(name, _)| name != subject);
        self.named.truncate(EXAMPLES_MAX);
        self.named.push_front((subject.clone(), self.last_at));
    }

    fn forget_old_subjects(&mut self, now: Instant) {
        let lifetime = self.lifetime;
        self.named.retain(|(_, at)| now.duration_since(*at) < lifetime);
        self.subjects.retain(|_, at| now.duration_since(*at) < lifetime);
        self.subjects.shrink_to(2 * self.subjects.len());
    }

    fn finding(&self) -> Finding {
        let examples: Vec<String> = self.named.iter().skip(1).map(|(name, _)| name.clone()).collect();
        let count = self.subjects.len().max(self.named.len()) as u64;
        self.latest.clone().among(count, &examples).since(self.first.unix_ms).after(Duration::ZERO)
    }
}
