//! Polls for a condition that no event signals.
//!
//! A limit is written for an idle machine, and grows with the number of threads that compete for each CPU.
//! With `BULKHEAD_ALONE=1`, it applies as written.

use std::fmt::Debug;
use std::time::{Duration, Instant};

const INTERVAL_MIN: Duration = Duration::from_millis(1);
const INTERVAL_MAX: Duration = Duration::from_millis(20);
const SLOWDOWN_MAX: f64 = 8.0;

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
    if waited >= limit {
        let load_average = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
        let cpus = std::thread::available_parallelism().map_or(1, usize::from);
        let limit = if is_alone() { limit } else { limit.mul_f64(slowdown(&load_average, cpus)) };
        assert!(waited < limit, "timed out after {waited:.1?} waiting for: {what}{state}");
    }
    waited.clamp(INTERVAL_MIN, INTERVAL_MAX)
}

/// Returns whether the tests may assume an idle machine.
pub fn is_alone() -> bool {
    std::env::var_os("BULKHEAD_ALONE").is_some_and(|value| !value.is_empty())
}

/// Returns how many times longer work takes than on an idle machine, given the text of `/proc/loadavg`.
fn slowdown(load_average: &str, cpus: usize) -> f64 {
    let last_minute = load_average.split(' ').next().unwrap_or_default();
    (1.0 + last_minute.parse().unwrap_or(0.0) / cpus as f64).min(SLOWDOWN_MAX)
}

#[test]
fn a_limit_grows_with_the_load_up_to_a_maximum() {
    let loads = ["", "0.00 9.00 9.00 1/90 7", "6.00 0.00 0.00 7/90 7", "99.00 0.00 0.00 99/200 7"];
    assert_eq!(loads.map(|load| slowdown(load, 2)), [1.0, 1.0, 4.0, SLOWDOWN_MAX]);
}

#[test]
#[should_panic(expected = "waiting for: an empty queue; last state: 3")]
fn a_timeout_names_the_condition_and_the_last_state() {
    eventually("an empty queue", INTERVAL_MIN, || Err::<(), _>(3));
}
