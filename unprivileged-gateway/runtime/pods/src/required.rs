//! Decides how long records wait for a pod on which a rule or a tenant depends.
//!
//! A watch can be dead without any error, so a timeout does not show that a pod does not exist. Instead the watch is
//! opened again. What it has not reported by then is [absent](Requirement::confirm), and its records wait no longer.
//!
//! Invariant: no record waits once the API has failed to respond for [`PodNeeds::limit`].

use model::pod_metadata::MetadataTarget;
use std::collections::HashMap;
use std::net::IpAddr;
use std::time::Duration;
use tokio::time::Instant;

/// A missing permission is rarely temporary, so records wait for it only this long.
const FORBIDDEN_LIMIT: Duration = Duration::from_secs(60);
const SUBJECTS_MAX: usize = 16_384;
/// A wait for a namespace or a node is over if no record has needed one for this long.
const OBJECT_WAIT_ENDS: Duration = Duration::from_secs(60);

/// The kinds of record for which a rule or a tenant reads something of the pod.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PodNeeds {
    pub targets: Vec<MetadataTarget>,
    pub limit: Duration,
}

/// What a record knows of a pod that the index does not have.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Subject {
    Uid(String),
    Address(IpAddr),
    /// The hash of the attributes by which a resource names its pod.
    Stated(u64),
}

/// The time for which records have been waiting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Waiting {
    pub duration: Duration,
    /// Whether the limit has passed, so that records are stored without their pods.
    pub has_given_up: bool,
}

#[derive(Clone, Copy)]
struct Wait {
    since: Instant,
    last_asked: Instant,
}

impl Wait {
    fn extend(wait: &mut Option<Wait>, now: Instant) -> Instant {
        let wait = wait.get_or_insert(Wait { since: now, last_asked: now });
        wait.last_asked = now;
        wait.since
    }
}

#[derive(Default)]
pub(crate) struct Requirement {
    pub(crate) needs: PodNeeds,
    /// Whether the gateway runs outside of Kubernetes, although it has the section.
    pub(crate) is_api_off: bool,
    pub(crate) is_forbidden: bool,
    pub(crate) is_listed: bool,
    /// The times at which each unknown subject was first and last asked for.
    asked: HashMap<Subject, Wait>,
    /// The subjects that were asked for before this time are absent.
    confirmed_until: Option<Instant>,
    for_pods: Option<Wait>,
    for_objects: Option<Wait>,
}

impl Requirement {
    pub(crate) fn applies_to(&self, target: MetadataTarget) -> bool {
        self.is_read(target) && !self.needs.limit.is_zero()
    }

    pub(crate) fn is_read(&self, target: MetadataTarget) -> bool {
        !self.is_api_off && self.needs.targets.contains(&target)
    }

    fn limit(&self) -> Duration {
        if self.is_forbidden { self.needs.limit.min(FORBIDDEN_LIMIT) } else { self.needs.limit }
    }

    /// Notes that a record lacks its pod, and returns whether it must wait. Without a subject it always lacks it.
    pub(crate) fn wait_for_pod(&mut self, subject: Option<Subject>, now: Instant) -> bool {
        if subject.is_some_and(|subject| self.is_absent(subject, now)) {
            return false;
        }
        now < Wait::extend(&mut self.for_pods, now) + self.limit()
    }

    /// Notes that a record lacks the namespace or the node of its pod, and returns whether it must wait.
    pub(crate) fn wait_for_object(&mut self, now: Instant) -> bool {
        self.for_objects.take_if(|wait| now > wait.last_asked + OBJECT_WAIT_ENDS);
        now < Wait::extend(&mut self.for_objects, now) + self.limit()
    }

    pub(crate) fn objects_arrived(&mut self) {
        self.for_objects = None;
    }

    fn is_absent(&mut self, subject: Subject, now: Instant) -> bool {
        if self.asked.len() >= SUBJECTS_MAX && !self.asked.contains_key(&subject) {
            let mut times: Vec<Instant> = self.asked.values().map(|wait| wait.last_asked).collect();
            let (_, &mut median, _) = times.select_nth_unstable(SUBJECTS_MAX / 2);
            self.asked.retain(|_, wait| wait.last_asked > median);
        }
        let asked = self.asked.entry(subject).or_insert(Wait { since: now, last_asked: now });
        asked.last_asked = now;
        self.confirmed_until.is_some_and(|until| asked.since <= until)
    }

    /// A pod has the address now, so it must be asked for again when that pod has ended.
    pub(crate) fn forget(&mut self, address: IpAddr) {
        self.asked.remove(&Subject::Address(address));
    }

    /// Whether a record has lacked its pod since this time.
    pub(crate) fn is_asked_since(&self, since: Instant) -> bool {
        self.for_pods.is_some_and(|wait| wait.last_asked >= since)
    }

    /// Records that the watch has reported every pod that ran before `until`.
    pub(crate) fn confirm(&mut self, until: Instant) {
        self.confirmed_until = self.confirmed_until.max(Some(until));
        self.pods_arrived();
    }

    pub(crate) fn pods_arrived(&mut self) {
        self.for_pods = None;
    }

    pub(crate) fn waiting(&self, now: Instant) -> Option<Waiting> {
        let for_objects = self.for_objects.filter(|wait| now <= wait.last_asked + OBJECT_WAIT_ENDS);
        let since = self.for_pods.into_iter().chain(for_objects).map(|wait| wait.since).min()?;
        let duration = now.saturating_duration_since(since);
        (!self.needs.targets.is_empty()).then_some(Waiting { duration, has_given_up: duration >= self.limit() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn requirement() -> Requirement {
        let needs = PodNeeds { targets: vec![MetadataTarget::PodLogs], limit: 3600 * SECOND };
        Requirement { needs, ..Requirement::default() }
    }

    #[test]
    fn only_a_watch_that_was_opened_later_shows_that_a_pod_is_absent() {
        let start = Instant::now();
        let mut required = requirement();
        let uid = |uid: &str| Some(Subject::Uid(uid.into()));
        assert!(required.wait_for_pod(uid("deleted"), start));
        assert!(required.wait_for_pod(uid("new"), start + 3 * SECOND));
        required.confirm(start + SECOND);
        assert!(!required.wait_for_pod(uid("deleted"), start + 4 * SECOND));
        assert!(required.wait_for_pod(uid("new"), start + 4 * SECOND));
    }

    #[test]
    fn the_limit_ends_a_wait_and_a_response_of_the_api_renews_it() {
        let start = Instant::now();
        let mut required = requirement();
        assert!(required.wait_for_pod(None, start) && required.wait_for_pod(None, start + 3599 * SECOND));
        assert!(!required.wait_for_pod(None, start + 3600 * SECOND));
        assert!(required.waiting(start + 3600 * SECOND).is_some_and(|waiting| waiting.has_given_up));
        required.confirm(start);
        assert!(required.wait_for_pod(None, start + 3601 * SECOND));
        required.is_forbidden = true;
        assert!(!required.wait_for_pod(None, start + 3661 * SECOND));
    }
}
