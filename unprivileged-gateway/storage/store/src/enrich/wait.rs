//! Lets a request wait for the watch while its pod may be one that is starting.
//!
//! The kubelet reports a pod's address and its containers' ids about a second after they have begun to run. A request
//! waits for at most [`pods::WAIT_MAX`], and the pod index decides how often an address may do so. Waiting requests
//! keep their memory, so together they may hold only a small part of the budget.
//!
//! If a rule depends on the pod, the pod is *required*: the request may wait longer, and is refused while the API
//! server cannot say who has sent it.
//!
//! The caller's `work` looks up the pod of each resource with a [`PodFinder`]. It runs again for each attempt. The
//! finder then answers three questions:
//!
//! - `is_complete`: does every resource have its pod, or is it known to have none? This is the outcome of a wait.
//! - `may_find_more`: could a pod or container that is starting supply what is missing? This causes the ordinary wait.
//! - `may_lack_pod`: could a failing watch have missed a pod? This matters only if the pod is required.

use super::sender::{PodFinder, Sender};
use crate::incoming::{Refusal, RefusalReason, unavailable};
use model::pod_metadata::MetadataTarget;
use pods::{PodIndex, Subject};
use std::time::Duration;
use telemetry::attribution::{PodWait, RequestAttribution};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep_until, timeout_at};

/// Waiting requests may hold the memory budget divided by this number.
const BUDGET_DIVISOR: u64 = 8;
/// A small request counts as this many bytes, for its task and its connection.
const REQUEST_BYTES_MIN: usize = 8 << 10;
/// In a busy cluster the index changes all the time. A request is examined again at most this often.
const RETRY_INTERVAL: Duration = Duration::from_millis(25);

/// A working watch is opened again within this time. Senders usually give up after 10 s.
const REQUIRED_WAIT_MAX: Duration = Duration::from_secs(5);
const REQUIRED_RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// Finds the pods of the requests of one receiver.
pub struct Attributor {
    pods: PodIndex,
    /// Each permit is one byte of a waiting request.
    waiting_bytes: Semaphore,
}

impl Attributor {
    pub fn new(pods: PodIndex, budget_bytes: u64) -> Attributor {
        let bytes = u32::try_from(budget_bytes / BUDGET_DIVISOR).unwrap_or(u32::MAX);
        Attributor { pods, waiting_bytes: Semaphore::new((bytes as usize).min(Semaphore::MAX_PERMITS)) }
    }

    pub fn pods(&self) -> &PodIndex {
        &self.pods
    }

    /// Like [`Attributor::attribute`], but fails if a rule for these records depends on a pod that is still unknown.
    pub async fn attribute_for<T>(
        &self,
        target: MetadataTarget,
        sender: Sender,
        bytes: usize,
        work: impl Fn(&mut PodFinder<'_>) -> T,
    ) -> Result<Option<(T, RequestAttribution)>, Refusal> {
        if self.lacks_pod_list() || self.pods.is_required(target) {
            // The wait is boxed to keep the future of an ordinary request small.
            return Box::pin(self.wait_until_known(target, sender, bytes, &work)).await.map(Some);
        }
        Ok(self.attribute(sender, bytes, work).await)
    }

    /// Whether rules need the first list of pods, and no watch is working that could deliver it.
    ///
    /// The gateway is then not ready, but can still get requests, since the Service learns that through the same API
    /// server. It refuses them, so that a retry can reach a replica that knows the pods.
    fn lacks_pod_list(&self) -> bool {
        !self.pods.is_watched() && self.pods.must_wait_for_list()
    }

    /// Repeats `work` until the rules need not wait for any pod, namespace or node. Refuses the request if that takes
    /// too long, the watch fails, or there is no memory to wait.
    async fn wait_until_known<T>(
        &self,
        target: MetadataTarget,
        sender: Sender,
        bytes: usize,
        work: &impl Fn(&mut PodFinder<'_>) -> T,
    ) -> Result<(T, RequestAttribution), Refusal> {
        let pods = &self.pods;
        pods.listed().await;
        let since = Instant::now();
        let is_required = true;
        let (mut result, mut finder) = PodFinder::run(pods, sender, None, is_required, work);
        let must_wait = self.ask_for_missing(target, sender, &mut finder);
        if !must_wait {
            // The request still gets the ordinary short wait for a starting pod.
            if finder.may_find_more() {
                return Ok(self.wait_for_starting_pod(sender, bytes, result, finder, work).await);
            }
            return Ok((result, finder.counts));
        }

        let Ok(_permit) = self.waiting_bytes.try_acquire_many(weight(bytes)) else { return Err(unknown_pod()) };
        while pods.is_watched() && since.elapsed() < REQUIRED_WAIT_MAX {
            tokio::time::sleep(REQUIRED_RETRY_INTERVAL).await;
            // Only one result is in memory at a time.
            drop((finder, result));
            (result, finder) = PodFinder::run(pods, sender, Some(since), is_required, work);
            let must_wait = self.ask_for_missing(target, sender, &mut finder);
            if !must_wait {
                finder.counts.wait = Some(outcome_of_wait(&finder));
                return Ok((result, finder.counts));
            }
        }
        Err(unknown_pod())
    }

    /// Takes the unknown pods out of `finder`, and asks the index for them. Returns whether the request must wait,
    /// because a rule lacks a pod, a namespace or a node that the API may still report.
    fn ask_for_missing(&self, target: MetadataTarget, sender: Sender, finder: &mut PodFinder<'_>) -> bool {
        let pods = &self.pods;
        let unknown = std::mem::take(&mut finder.unknown);
        let mut lacks_pod = false;
        if finder.may_lack_pod() {
            // The loop does not stop early: each subject is asked for, so that one watch covers all of them.
            for subject in unknown.into_iter().chain([Subject::Address(sender.address)]) {
                lacks_pod |= pods.must_wait_for(subject);
            }
        }
        let lacks_object = finder.found.iter().flatten().any(|pod| pods.must_wait_for_objects(target, Some(pod)));
        let lacks_list = self.lacks_pod_list();
        lacks_pod || lacks_object || lacks_list
    }

    /// Runs `work` on a request of `bytes` bytes, and repeats it while the watch may still report a missing pod.
    ///
    /// Without Kubernetes the result is `None`, for the cost of two atomic loads.
    pub async fn attribute<T>(
        &self,
        sender: Sender,
        bytes: usize,
        work: impl Fn(&mut PodFinder<'_>) -> T,
    ) -> Option<(T, RequestAttribution)> {
        let pods = &self.pods;
        pods.listed().await;
        if !pods.has_source() {
            return None;
        }
        let is_required = false;
        let (result, finder) = PodFinder::run(pods, sender, None, is_required, &work);
        if !finder.may_find_more() {
            return Some((result, finder.counts));
        }
        // The wait is boxed to keep the future of an ordinary request small.
        Some(Box::pin(self.wait_for_starting_pod(sender, bytes, result, finder, &work)).await)
    }

    /// Repeats `work` while a starting pod may be reported. `result` and `finder` are those of the first attempt, which
    /// stands if the request may not wait. It never refuses a request.
    async fn wait_for_starting_pod<'a, T>(
        &'a self,
        sender: Sender,
        bytes: usize,
        mut result: T,
        mut finder: PodFinder<'a>,
        work: &impl Fn(&mut PodFinder<'_>) -> T,
    ) -> (T, RequestAttribution) {
        let pods = &self.pods;
        let since = Instant::now();
        let Some(until) = pods.begin_wait(sender.address) else { return (result, finder.counts) };
        let Ok(_permit) = self.waiting_bytes.try_acquire_many(weight(bytes)) else {
            finder.counts.wait = Some(PodWait::NoMemory);
            return (result, finder.counts);
        };

        // The flag only makes the finder collect pods for `ask_for_missing`, which a required pod has passed by now.
        let is_required = false;
        let mut changes = pods.changes();
        loop {
            let now = Instant::now();
            (result, finder) = PodFinder::run(pods, sender, Some(since), is_required, work);
            if !finder.may_find_more() || !pods.is_watched() || now >= until {
                break;
            }
            let _ = timeout_at(until, changes.changed()).await;
            sleep_until(until.min(now + RETRY_INTERVAL)).await;
        }

        // `end_wait` lets the address wait again. A contested address was a pod's until a moment ago, so a new pod may
        // soon report it, and that pod's first request must be allowed to wait.
        if finder.is_complete() || finder.is_contested() {
            pods.end_wait(sender.address);
        }
        finder.counts.wait = Some(outcome_of_wait(&finder));
        (result, finder.counts)
    }
}

fn unknown_pod() -> Refusal {
    let message = "a rule depends on the sender's pod, which the Kubernetes API has not reported yet; retry";
    unavailable(RefusalReason::UnknownPod, message.to_owned())
}

fn outcome_of_wait(finder: &PodFinder<'_>) -> PodWait {
    if finder.is_complete() { PodWait::Found } else { PodWait::NotFound }
}

fn weight(request_bytes: usize) -> u32 {
    u32::try_from(request_bytes.max(REQUEST_BYTES_MIN)).unwrap_or(u32::MAX)
}
