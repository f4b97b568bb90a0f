//! The clocks of the data path. It reads them only through these functions, so that a simulator can set them.

use nix::time::ClockId;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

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
pub fn sleep(period: Duration) {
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

/// Returns the time since the boot.
pub fn uptime() -> Duration {
    ClockId::CLOCK_BOOTTIME.now().map_or(Duration::MAX, Duration::from)
}

/// Returns the time since the boot on the monotonic clock of the journal, or `None` if the machine has been suspended,
/// during which that clock stands still.
pub fn monotonic_uptime() -> Option<Duration> {
    let uptime = uptime();
    let monotonic = Duration::from(ClockId::CLOCK_MONOTONIC.now().ok()?);
    (uptime.saturating_sub(monotonic) < Duration::from_secs(1)).then_some(monotonic)
}

/// Returns the kernel's ID of this boot, which is a UUID.
pub fn boot_id() -> std::io::Result<String> {
    Ok(std::fs::read_to_string("/proc/sys/kernel/random/boot_id")?.trim().to_owned())
}

/// Returns Unix time in milliseconds.
pub fn unix_ms() -> u64 {
    now_ns() / 1_000_000
}
