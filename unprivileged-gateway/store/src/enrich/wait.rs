//! Lets a request wait for the watch while its pod may be one that is starting.
//!
//! The kubelet reports a pod's address and its containers' ids about a second after they have begun to run. A request
//! waits for at most [`pods::WAIT_MAX`], and the pod index decides how often an address may do so. Waiting requests
//! keep their memory, so together they may hold only a small part of the budget.

use super::sender::{PodFinder, Sender};
use pods::PodIndex;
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
        let (result, finder) = PodFinder::run(pods, sender, None, &work);
        if !finder.may_find_more() {
            return Some((result, finder.counts));
        }
        // The wait is boxed to keep the future of an ordinary request small.
        Some(Box::pin(self.wait(sender, bytes, result, finder, &work)).await)
    }

    async fn wait<'a, T>(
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
        let weight = u32::try_from(bytes.max(REQUEST_BYTES_MIN)).unwrap_or(u32::MAX);
        let Ok(_permit) = self.waiting_bytes.try_acquire_many(weight) else {
            finder.counts.wait = Some(PodWait::NoMemory);
            return (result, finder.counts);
        };
        let mut changes = pods.changes();
        loop {
            let now = Instant::now();
            (result, finder) = PodFinder::run(pods, sender, Some(since), work);
            if !finder.may_find_more() || !pods.is_watched() || now >= until {
                break;
            }
            let _ = timeout_at(until, changes.changed()).await;
            sleep_until(until.min(now + RETRY_INTERVAL)).await;
        }
        // A new pod may soon report a contested address, and its first request must be allowed to wait again.
        if finder.is_complete() || finder.is_contested() {
            pods.end_wait(sender.address);
        }
        finder.counts.wait = Some(if finder.is_complete() { PodWait::Found } else { PodWait::NotFound });
        (result, finder.counts)
    }
}
