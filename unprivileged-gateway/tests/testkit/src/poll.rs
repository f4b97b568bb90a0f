//! Polls for a condition that no event signals.

use std::fmt::Debug;
use std::time::{Duration, Instant};

const INTERVAL_MIN: Duration = Duration::from_millis(1);
const INTERVAL_MAX: Duration = Duration::from_millis(20);

/// The result of one check. `true`, `Some` and `Ok` end the wait. The last `Err` is shown after a timeout.
pub trait Check {
    type Value;

    fn into_result(self) -> Result<Self::Value, String>;
}

impl Check for bool {
    type Value = ();

    fn into_result(self) -> Result<(), String> {
        self.then_some(()).into_result()
    }
}

impl<T> Check for Option<T> {
    type Value = T;

    fn into_result(self) -> Result<T, String> {
        self.ok_or_else(String::new)
    }
}

impl<T, E: Debug> Check for Result<T, E> {
    type Value = T;

    fn into_result(self) -> Result<T, String> {
        self.map_err(|state| format!("; last state: {state:#?}"))
    }
}

/// Repeats `check` until it succeeds, and returns its value. Panics with `what` after `limit`.
#[track_caller]
pub fn eventually<C: Check>(what: &str, limit: Duration, mut check: impl FnMut() -> C) -> C::Value {
    let begun = Instant::now();
    loop {
        match check().into_result() {
            Ok(value) => return value,
            Err(state) => std::thread::sleep(next_interval(what, limit, begun, &state)),
        }
    }
}

/// Like [`eventually`], but lets other tasks run between two checks. `limit` is real time even if tokio's clock is
/// paused.
#[cfg(feature = "tokio")]
pub async fn eventually_async<C: Check>(what: &str, limit: Duration, mut check: impl FnMut() -> C) -> C::Value {
    let begun = Instant::now();
    loop {
        let interval = match check().into_result() {
            Ok(value) => return value,
            Err(state) => next_interval(what, limit, begun, &state),
        };
        tokio::time::sleep(interval).await;
    }
}

/// Returns an interval that grows with the wait, so that short waits end early and long ones use little CPU.
#[track_caller]
fn next_interval(what: &str, limit: Duration, begun: Instant, state: &str) -> Duration {
    let waited = begun.elapsed();
    assert!(waited < limit, "timed out after {limit:?} waiting for: {what}{state}");
    waited.clamp(INTERVAL_MIN, INTERVAL_MAX)
}

#[test]
#[should_panic(expected = "waiting for: an empty queue; last state: 3")]
fn a_timeout_names_the_condition_and_the_last_state() {
    eventually("an empty queue", INTERVAL_MIN, || Err::<(), _>(3));
}
