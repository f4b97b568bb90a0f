//! Keeps the steady clock across restarts, in a file of `storage.path` (ADR 46).
//!
//! The wall clock *steps* when it is set to another time, and the steady clock does not follow. A *period* is the time
//! between two steps, in which the offset between the two clocks is constant.

use crate::Store;
use crate::saved_state::read_at_start;
use serde::{Deserialize, Serialize};
use std::time::Duration;
use telemetry::SteadyClock;
use telemetry::steady_clock::Period;
use wal::{Directory, Durability};

const FILE: &str = "clock.json";
/// The file is written this often while records are stored, and after a step.
const SAVE_EVERY: Duration = Duration::from_secs(60);

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct SavedClock {
    /// The start, the end and the offset of each period.
    periods: Vec<(u64, u64, i64)>,
    boot: Option<Boot>,
}

/// The kernel's ID of this boot, and the seconds since then.
#[derive(Serialize, Deserialize)]
struct Boot {
    id: String,
    seconds: f64,
}

impl Boot {
    fn read() -> Option<Boot> {
        let id = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
        let seconds = std::fs::read_to_string("/proc/uptime").ok()?.split(' ').next()?.parse().ok()?;
        Some(Boot { id, seconds })
    }
}

/// What has been written last.
#[derive(Default)]
pub(crate) struct ClockFile {
    saved_ns: u64,
    offset: i64,
    frames: u64,
}

/// `is_simulated` says that the clocks are not those of this machine.
pub(crate) fn restore(directory: &Directory, clock: &SteadyClock, is_simulated: bool) {
    let file = read_at_start(FILE, || directory.volume().disk("").read_file(FILE)).unwrap_or_default();
    let SavedClock { periods, boot } = serde_json::from_slice(&file).unwrap_or_default();

    // The uptime shows how long ago the file was saved, unless the machine has rebooted.
    let elapsed = match (boot, Boot::read()) {
        (Some(then), Some(now)) if then.id == now.id && !is_simulated => {
            Duration::try_from_secs_f64(now.seconds - then.seconds).ok()
        }
        _ => None,
    };
    let periods = periods.into_iter().map(|(from, until, offset)| Period { from, until, offset }).collect();
    clock.restore(periods, elapsed, SAVE_EVERY);
}

impl Store {
    /// Saves the clock if it has stepped or if the file is old. It may block.
    pub(crate) fn save_clock(&self) {
        let periods = self.telemetry().clock().periods();
        let Some(&Period { until: now_ns, offset, .. }) = periods.last() else { return };
        let frames = self.logs().map(|shard| shard.log.end().0).sum();

        let mut last = self.0.clock_file.lock();
        let has_stepped = offset != last.offset;
        let is_old = frames != last.frames && now_ns >= last.saved_ns + SAVE_EVERY.as_nanos() as u64;
        if !has_stepped && !is_old {
            return;
        }
        if has_stepped && last.saved_ns > 0 {
            let seconds = last.offset.saturating_sub(offset) / 1_000_000_000;
            tracing::warn!(seconds, "the wall clock has stepped; ages and waiting times are not affected");
        }

        let periods = periods.iter().map(|period| (period.from, period.until, period.offset)).collect();
        let bytes = serde_json::to_vec(&SavedClock { periods, boot: Boot::read() }).unwrap_or_default();
        // A lost file would forget the steps, but nothing else.
        let durability = if offset == 0 && !has_stepped { Durability::Cached } else { Durability::Synced };
        if let Err(error) = self.directory().volume().disk("").replace_file(FILE, &bytes, durability) {
            tracing::debug!(%error, "cannot write {FILE}");
        }
        *last = ClockFile { saved_ns: now_ns, offset, frames };
    }
}
