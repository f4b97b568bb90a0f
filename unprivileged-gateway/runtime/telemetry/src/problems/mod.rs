//! This node's list of problems: everything that the configuration asks for, and that is not collected or delivered.
//!
//! A component reports a [`Finding`] in one of three ways:
//!
//! - If it keeps a state anyway, it derives its findings from that state whenever the list is updated
//!   ([`Problems::update`]). They end with the state.
//! - Otherwise it calls [`Problems::raise`], and the problem ends when the result is dropped. So a component that a
//!   reload removes leaves no problem behind.
//! - An event, such as a refused request, is passed to [`Problems::note`], and expires.
//!
//! Invariants: the list and its memory are bounded. Its texts have no control characters. It does not affect readiness.

mod events;
mod finding;
mod kind;
mod merge;
pub mod steady;
#[cfg(test)]
mod tests;

pub use finding::{Finding, Unit, sentence};
pub use kind::{Alert, Kind};
pub use merge::{Counted, Merged, REPORTED_BYTES_MAX, Tally, for_report};

use crate::exposition::Family;
use api::{Coverage, ProblemList};
use events::Events;
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long a loss stays on the list, so that an operator finds that of the last night.
pub const LOSS_LIFETIME: Duration = Duration::from_secs(24 * 3_600);
/// How long other events stay on the list. One that recurs every minute is listed without a break.
pub const EVENT_LIFETIME: Duration = Duration::from_secs(300);

/// A time on both clocks. Delays use the monotonic one, and the other is for display.
#[derive(Clone, Copy, Debug)]
pub struct Moment {
    pub at: Instant,
    pub unix_ms: u64,
}

impl Moment {
    pub fn now() -> Moment {
        Moment { at: crate::now(), unix_ms: crate::unix_ms() }
    }

    /// Returns its time by the wall clock of a later moment, which may have stepped since.
    fn unix_ms_at(self, later: Moment) -> u64 {
        let by_later = later.unix_ms.saturating_sub(later.at.duration_since(self.at).as_millis() as u64);
        if by_later.abs_diff(self.unix_ms) < 1_000 { self.unix_ms } else { by_later }
    }
}

/// What the components derive from their state for one update of the list.
#[derive(Debug, Default)]
pub struct Observations {
    pub findings: Vec<Finding>,
    pub coverage: Vec<Coverage>,
}

impl Observations {
    pub fn add(&mut self, finding: Finding) {
        self.findings.push(finding);
    }
}

/// The list of problems. Clones are cheap and share their state.
#[derive(Clone, Default)]
pub struct Problems(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    /// The findings that have a [`Raised`], by its number.
    raised: BTreeMap<u64, Finding>,
    raised_total: u64,
    events: Events,
    /// When each current finding was first seen, by the hash of its kind, cause and subject.
    first_seen: HashMap<u64, Moment>,
    list: ProblemList,
}

/// A problem that lasts until this is dropped.
#[must_use = "the problem ends when this is dropped"]
pub struct Raised {
    problems: Problems,
    number: u64,
}

impl Drop for Raised {
    fn drop(&mut self) {
        self.problems.0.lock().raised.remove(&self.number);
    }
}

impl Problems {
    /// A finding that replaces one with the same kind, cause and subject keeps its start.
    pub fn raise(&self, finding: Finding) -> Raised {
        let mut state = self.0.lock();
        state.raised_total += 1;
        let number = state.raised_total;
        state.raised.insert(number, finding);
        Raised { problems: self.clone(), number }
    }

    /// Lists an event for `lifetime`. The costs of the events with one cause are added. An event with a delay is listed
    /// only if it recurs for that long.
    pub fn note(&self, event: Finding, lifetime: Duration) {
        self.note_at(event, lifetime, Moment::now());
    }

    pub fn note_at(&self, event: Finding, lifetime: Duration, now: Moment) {
        self.0.lock().events.add(event, lifetime, now);
    }

    /// Makes the list anew. It omits the findings whose section `is_asked_for` denies.
    pub fn update(&self, node: &str, observed: Observations, is_asked_for: &dyn Fn(&str) -> bool, now: Moment) {
        let mut state = self.0.lock();
        let mut findings = observed.findings;
        findings.extend(state.raised.values().cloned());
        findings.extend(state.events.findings(now.at));
        findings.retain(|finding| finding.section.as_deref().is_none_or(is_asked_for));

        let seen_before = std::mem::take(&mut state.first_seen);
        let mut merged = Merged::default();
        for Finding { kind, mut problem, delay, .. } in findings {
            let key = hash_of(&(kind, &problem.cause, &problem.subject));
            let first_seen = seen_before.get(&key).copied().unwrap_or(now);
            let is_repeated = state.first_seen.insert(key, first_seen).is_some();
            if is_repeated || now.at.duration_since(first_seen.at) < delay {
                continue;
            }

            if problem.since_ms == 0 {
                problem.since_ms = first_seen.unix_ms_at(now);
            }
            if problem.node.is_empty() {
                node.clone_into(&mut problem.node);
            }
            merged.add_subject(problem);
        }

        merged.add_list(ProblemList { coverage: observed.coverage, ..ProblemList::default() });
        state.list = merged.into_list();
    }

    /// Returns the list of the last update.
    pub fn list(&self) -> ProblemList {
        self.0.lock().list.clone()
    }

    pub(crate) fn family(&self) -> Family {
        let mut family = Family::gauge("bulkhead_problems", "Entries in this node's list of problems, by kind.");
        let state = self.0.lock();
        for kind in Kind::ALL {
            let count = state.list.problems.iter().filter(|problem| problem.kind == kind.name()).count();
            family.count(vec![("kind", kind.name().to_owned())], count as u64);
        }
        family
    }
}

fn hash_of(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
