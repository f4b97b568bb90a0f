//! The clocks of the data path. It reads them only through these functions, so that a simulator can set them.

use std::time::{Instant, SystemTime, UNIX_EPOCH};

#[cfg(feature = "testing")]
thread_local! {
    static SIMULATED: std::cell::Cell<Option<(Instant, u64)>> = const { std::cell::Cell::new(None) };
}

/// Stops both clocks of this thread at a time. `unix_ns` is the time of the wall clock.
#[cfg(feature = "testing")]
pub fn simulate(now: Instant, unix_ns: u64) {
    SIMULATED.set(Some((now, unix_ns)));
}

/// Returns the time of the monotonic clock.
pub fn now() -> Instant {
    #[cfg(feature = "testing")]
    if let Some((now, _)) = SIMULATED.get() {
        return now;
    }
    Instant::now()
}

/// Blocks the thread. In a simulation it returns at once.
pub fn sleep(period: std::time::Duration) {
    #[cfg(feature = "testing")]
    if SIMULATED.get().is_some() {
        return;
    }
    std::thread::sleep(period);
}

/// Returns Unix time in nanoseconds.
pub fn now_ns() -> u64 {
    #[cfg(feature = "testing")]
    if let Some((_, unix_ns)) = SIMULATED.get() {
        return unix_ns;
    }
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_nanos() as u64)
}

/// Returns Unix time in milliseconds.
pub fn unix_ms() -> u64 {
    now_ns() / 1_000_000
}
