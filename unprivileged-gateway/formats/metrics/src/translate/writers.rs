//! Separates resources that would get the same `job` and `instance`, and detects those that it cannot separate.
//!
//! A single resource keeps its plain `instance`, even when its program restarts. While several report at the same time,
//! each gets its qualifier ([`super::identity`]). The one that reported first keeps the plain name, so that its series
//! continue. That exception does not apply with replicas, which could disagree about the order.
//!
//! Limitation: a gateway knows only the resources that send to it. Two replicas that each see one of two resources give
//! both the plain name; [`super::TranslateOptions::identifying`] does not depend on what a gateway has seen.

use super::generations::{LabelsHash, TwoGenerationMap, Weight};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

/// A resource counts as present for this long after its last request.
const PRESENT_MS: u64 = 900_000;
/// Without start times, a resource that reports this long after the last one is treated as its next run. The value is
/// just under a minute, which is the shortest period of cron and the usual export interval of SDKs.
const NEXT_RUN_MS: i64 = 55_000;
/// An instance whose attributes change this often in a row has several writers, even if none is seen twice.
const CHANGES_MAX: u8 = 5;

/// The earliest known start time of a resource's points, and their latest time.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct PointTimes {
    pub(super) start_ms: Option<i64>,
    pub(super) last_ms: i64,
}

/// A resource's request for an `instance`.
pub(super) struct Claim {
    /// The hashes of the qualifier and of its part that survives a restart. Each is 0 if there is none.
    pub(super) qualifier: u64,
    pub(super) lasting: u64,
    pub(super) times: PointTimes,
    /// Whether the same request has a resource with the same `job` and `instance` but another qualifier.
    pub(super) has_rival: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Naming {
    Plain,
    /// The resource takes over the plain name from one that has just ended.
    Successor,
    Qualified,
}

/// The resource that has the plain name.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Holder {
    qualifier: u64,
    lasting: u64,
    last_point_ms: i64,
}

impl Holder {
    fn is_succeeded_by(self, claim: &Claim) -> bool {
        let began_later = match claim.times.start_ms {
            Some(start_ms) => start_ms >= self.last_point_ms,
            None => claim.times.last_ms >= self.last_point_ms.saturating_add(NEXT_RUN_MS),
        };
        self.qualifier != claim.qualifier && began_later && (self.lasting == claim.lasting || self.lasting == 0)
    }
}

/// The state of the resources that share one `job` and plain `instance`.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Claims {
    holder: Option<Holder>,
    /// The qualifier and the receive time of the last claim.
    last: Option<(u64, i64)>,
    /// The last time at which two resources were present together.
    shared_ms: Option<i64>,
}

impl Weight for Claims {
    fn weight(&self) -> usize {
        96
    }
}

/// The resource that last wrote to one `job` and final `instance`.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Description {
    /// The encoded labels of the resource's `target_info`.
    labels: Vec<u8>,
    /// A hash of the previous labels.
    earlier: u64,
    changed_ms: i64,
    /// The number of consecutive changes.
    changes: u8,
}

impl Weight for Description {
    fn weight(&self) -> usize {
        80 + self.labels.len()
    }
}

/// A change in the resource attributes of an instance since its last request.
pub(super) struct Change {
    /// The encoded labels of the last `target_info`.
    pub(super) labels: Vec<u8>,
    /// Whether several resources alternate, as opposed to one resource that has changed.
    pub(super) alternates: bool,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Writers {
    claims: TwoGenerationMap<Claims>,
    descriptions: TwoGenerationMap<Description>,
    #[serde(skip)]
    received_ms: i64,
    #[serde(skip)]
    generation_bytes: usize,
}

impl Writers {
    /// Advances the time to that of the next request. Each generation of each map may take `generation_bytes`.
    pub(super) fn at(&mut self, received_ms: i64, generation_bytes: usize) {
        self.received_ms = received_ms;
        self.generation_bytes = generation_bytes;
        self.claims.at(received_ms);
        self.descriptions.at(received_ms);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.claims.is_empty() && self.descriptions.is_empty()
    }

    fn is_recent(&self, at_ms: i64) -> bool {
        self.received_ms.abs_diff(at_ms) < PRESENT_MS
    }

    /// Decides how a resource is named. `key` identifies its `job` and plain `instance`.
    pub(super) fn claim(&mut self, key: LabelsHash, claim: &Claim, has_replicas: bool) -> Naming {
        let mut claims = self.claims.take(key).unwrap_or_default();
        let last = claims.last.replace((claim.qualifier, self.received_ms));
        let follows_another = last.is_some_and(|(other, at_ms)| other != claim.qualifier && self.is_recent(at_ms));
        let was_shared = claims.shared_ms.is_some_and(|at_ms| self.is_recent(at_ms));
        let is_successor = follows_another
            && !was_shared
            && !claim.has_rival
            && claims.holder.is_some_and(|holder| holder.is_succeeded_by(claim));
        let meets_another = !is_successor && (follows_another || claim.has_rival);
        if meets_another {
            claims.shared_ms = Some(self.received_ms);
        }
        let is_holder = claims.holder.is_some_and(|holder| holder.qualifier == claim.qualifier);
        let is_plain = claim.qualifier == 0 || !(was_shared || meets_another) || is_holder && !has_replicas;
        if is_plain || is_holder {
            let Claim { qualifier, lasting, times, .. } = *claim;
            claims.holder = is_plain.then_some(Holder { qualifier, lasting, last_point_ms: times.last_ms });
        }
        self.claims.put(key, claims, self.generation_bytes);
        match (is_successor, is_plain) {
            (true, _) => Naming::Successor,
            (false, true) => Naming::Plain,
            (false, false) => Naming::Qualified,
        }
    }

    /// Records the labels of a resource's `target_info`. `key` identifies its `job` and final `instance`.
    pub(super) fn describe(&mut self, key: LabelsHash, labels: &[u8], naming: Naming) -> Option<Change> {
        let known = self.descriptions.take(key);
        let mut known = known.unwrap_or_else(|| Description { labels: labels.to_vec(), ..Description::default() });
        let change = (known.labels != labels).then(|| {
            let before = std::mem::replace(&mut known.labels, labels.to_vec());
            let is_recent = self.is_recent(std::mem::replace(&mut known.changed_ms, self.received_ms));
            known.changes = if is_recent && naming != Naming::Successor { known.changes.saturating_add(1) } else { 1 };
            let has_returned = std::mem::replace(&mut known.earlier, xxh3_64(&before)) == xxh3_64(labels);
            Change { labels: before, alternates: is_recent && has_returned || known.changes >= CHANGES_MAX }
        });
        self.descriptions.put(key, known, self.generation_bytes);
        change
    }
}
