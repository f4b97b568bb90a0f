//! Circuit breaker of one receiver.
//!
//! After a failure the waiting requests take turns as a single trial, with random pauses that grow to [`PAUSE_MAX`], so a receiver's return is
//! noticed within seconds, however long it was down. Concurrency then starts at one and grows by one with each accepted request, so that many
//! gateways do not overload it together.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use store::reader::retry::Backoff;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

/// Longest pause where the receiver names none; half of it is random.
const PAUSE_MAX: Duration = Duration::from_secs(4);
/// How often a waiting request checks whether it is still needed.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// Concurrency from which on the breaker sets no limit.
const TOGETHER_MAX: usize = 256;

pub(super) struct CircuitBreaker {
    state: Mutex<State>,
    changed: Notify,
}

struct State {
    /// End of the pause; none: the receiver is available.
    retry_at: Option<Instant>,
    is_trying: bool,
    /// The request whose trial failed last.
    last: u64,
    waiting: usize,
    backoff: Backoff,
    accepted: u64,
    in_flight: usize,
    together: usize,
}

impl Default for CircuitBreaker {
    fn default() -> CircuitBreaker {
        let state = State {
            retry_at: None,
            is_trying: false,
            last: 0,
            waiting: 0,
            backoff: Backoff::default(),
            accepted: 0,
            in_flight: 0,
            together: TOGETHER_MAX,
        };
        CircuitBreaker { state: Mutex::new(state), changed: Notify::new() }
    }
}

/// The right to send one request. Dropped without a report, it proves nothing about the receiver.
pub(super) struct Permit<'a> {
    breaker: &'a CircuitBreaker,
    /// The receiver was not available: this request is to find out whether it is, so it should be small.
    pub(super) is_trial: bool,
}

impl CircuitBreaker {
    /// Waits until `who` may send. None: `is_unwanted` has become true meanwhile.
    pub(super) async fn acquire(&self, who: u64, is_unwanted: impl Fn() -> bool) -> Option<Permit<'_>> {
        let mut place: Option<Waiting<'_>> = None;
        loop {
            // Created before the check, so that a change between check and wait is not missed.
            let changed = self.changed.notified();
            if is_unwanted() {
                return None;
            }
            let now = Instant::now();
            let until = {
                let mut state = self.lock();
                let others = state.waiting > usize::from(place.is_some());
                let (may_send, until) = match state.retry_at {
                    None => (state.in_flight < state.together, None),
                    // The request that failed last lets the others try first.
                    Some(_) if state.is_trying || state.last == who && others => (false, None),
                    Some(at) => (at <= now, Some(at)),
                };
                if may_send {
                    state.in_flight += 1;
                    state.is_trying |= until.is_some();
                    return Some(Permit { breaker: self, is_trial: until.is_some() });
                }
                until
            };
            place.get_or_insert_with(|| Waiting::new(self));
            let look = now + LOOK_EVERY;
            tokio::select! { () = changed => {} () = sleep_until(until.map_or(look, |at| at.min(look))) => {} }
        }
    }

    /// Requests accepted so far.
    pub(super) fn accepted(&self) -> u64 {
        self.lock().accepted
    }

    pub(super) fn is_open(&self) -> bool {
        self.lock().retry_at.is_some()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Permit<'_> {
    /// The receiver has answered; `is_accepted`: it has stored the request.
    pub(super) fn answered(self, is_accepted: bool) {
        let mut state = self.breaker.lock();
        (state.retry_at, state.backoff) = (None, Backoff::default());
        state.together = (state.together + 1).min(TOGETHER_MAX);
        state.accepted += u64::from(is_accepted);
    }

    /// The receiver is not available. `after`: the time that it named. Returns the pause.
    pub(super) fn failed(self, who: u64, after: Option<Duration>) -> Duration {
        let mut state = self.breaker.lock();
        let now = Instant::now();
        // Requests that were on their way together fail together: that is one failure.
        if let Some(at) = state.retry_at.filter(|_| !self.is_trial && after.is_none()) {
            return at.saturating_duration_since(now);
        }
        let jittered = state.backoff.next(fastrand::f64(), after);
        let pause =
            if after.is_some() { jittered } else { jittered.min(PAUSE_MAX.mul_f64(0.5 + fastrand::f64() / 2.0)) };
        (state.retry_at, state.last, state.together) = (Some(now + pause), who, 1);
        pause
    }
}

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        let mut state = self.breaker.lock();
        state.in_flight -= 1;
        if self.is_trial {
            state.is_trying = false;
        }
        drop(state);
        self.breaker.changed.notify_waiters();
    }
}

/// A request that waits; until it is dropped.
struct Waiting<'a>(&'a CircuitBreaker);

impl Waiting<'_> {
    fn new(breaker: &CircuitBreaker) -> Waiting<'_> {
        breaker.lock().waiting += 1;
        Waiting(breaker)
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.lock().waiting -= 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use futures_util::future::join;

    async fn permit(breaker: &CircuitBreaker, who: u64) -> Permit<'_> {
        breaker.acquire(who, || false).await.expect("it is wanted")
    }

    #[tokio::test(start_paused = true)]
    async fn one_request_tries_and_the_others_follow_it() {
        let breaker = CircuitBreaker::default();
        permit(&breaker, 1).await.failed(1, None);
        // The trial of 1 was the last that failed, so 2 is the next although it came later.
        let first = async {
            let permit = permit(&breaker, 1).await;
            (permit.is_trial, breaker.accepted())
        };
        let second = async {
            let permit = permit(&breaker, 2).await;
            let before = (permit.is_trial, breaker.accepted());
            permit.answered(true);
            before
        };
        assert_eq!(join(first, second).await, ((false, 1), (true, 0)));
        permit(&breaker, 1).await.failed(1, None);
        assert!(permit(&breaker, 1).await.is_trial, "alone it may try again");
    }

    #[tokio::test(start_paused = true)]
    async fn a_receiver_is_tried_every_few_seconds_even_after_an_hour() {
        let (breaker, begun) = (CircuitBreaker::default(), Instant::now());
        let mut pauses = Vec::new();
        while begun.elapsed() < Duration::from_secs(3_600) {
            let before = Instant::now();
            permit(&breaker, 1).await.failed(1, None);
            pauses.push(before.elapsed());
        }
        let last = &pauses[pauses.len() / 2..];
        assert!(last.iter().all(|pause| *pause < Duration::from_secs(5)), "{last:?}");
        let (short, long) = (last.iter().min(), last.iter().max());
        assert!(long.zip(short).is_some_and(|(long, short)| *long > *short + Duration::from_secs(1)), "no jitter");
        assert!(pauses.len() < 3_600, "{} trials", pauses.len());
    }

    #[tokio::test(start_paused = true)]
    async fn requests_come_back_one_by_one_and_then_more_with_each_accepted() {
        let breaker = CircuitBreaker::default();
        permit(&breaker, 1).await.failed(1, None);
        permit(&breaker, 1).await.answered(true);
        for together in 2..6 {
            let permits: Vec<Permit<'_>> =
                std::iter::from_fn(|| breaker.acquire(1, || false).now_or_never().flatten()).collect();
            assert_eq!(permits.len(), together);
            permits.into_iter().take(1).for_each(|permit| permit.answered(true));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_that_is_not_wanted_any_more_stops_waiting() {
        let breaker = CircuitBreaker::default();
        permit(&breaker, 1).await.failed(1, Some(Duration::from_secs(200)));
        let begun = Instant::now();
        let wanted_until = begun + Duration::from_secs(9);
        assert!(breaker.acquire(1, || Instant::now() > wanted_until).await.is_none());
        assert!(begun.elapsed() < Duration::from_secs(11));
    }
}
