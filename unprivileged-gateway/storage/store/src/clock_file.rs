//! Keeps the steady clock across restarts, in a file of `storage.path` (ADR 46).
//!
//! The wall clock *steps* when it is set to another time, and the steady clock does not follow. A *period* is the time
//! between two steps, in which the offset between the two clocks is constant.

use crate::Store;
use crate::saved_state::read_at_start;
use crate::unset_clock::{BootClock, Facts, Start, UnsetClock};
use config::Config;
use model::signal::Signal;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};
use telemetry::Telemetry;
use telemetry::steady_clock::Period;
use wal::{Directory, Durability};

const FILE: &str = "clock.json";
/// The file is written this often while records are stored, and after a step.
const SAVE_EVERY: Duration = Duration::from_secs(60);
/// Records wait for the clock only while their WAL is well below the fill level at which it refuses them.
const WAITS_BELOW_FILL: f64 = 0.75;

/// This version was written after this time, 2027-01-01. The time of its file may be earlier, as in the Nix store.
const WRITTEN_AFTER: Duration = Duration::from_secs(1_798_761_600);
/// A clock that is behind by less may have been right before.
const BEHIND_FROM: Duration = Duration::from_secs(60);

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct SavedClock {
    /// The start, the end and the offset of each period.
    periods: Vec<(u64, u64, i64)>,
    boot: Option<Boot>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    boots: Vec<BootClock>,
}

/// The kernel's ID of this boot, and the seconds since then.
#[derive(Serialize, Deserialize)]
struct Boot {
    id: String,
    seconds: f64,
}

impl Boot {
    fn read() -> Option<Boot> {
        let id = telemetry::clock::boot_id().ok()?;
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
    boots: Vec<BootClock>,
}

/// `is_simulated` says that the clocks are not those of this machine.
pub(crate) fn restore(directory: &Directory, config: &Config, telemetry: &Telemetry, is_simulated: bool) -> UnsetClock {
    let file = read_at_start(FILE, || directory.volume().disk("").read_file(FILE)).unwrap_or_default();
    let SavedClock { periods, boot, boots } = serde_json::from_slice(&file).unwrap_or_default();

    // The uptime shows how long ago the file was saved, unless the machine has rebooted.
    let elapsed = match (boot, Boot::read()) {
        (Some(then), Some(now)) if then.id.trim() == now.id && !is_simulated => {
            Duration::try_from_secs_f64(now.seconds - then.seconds).ok()
        }
        _ => None,
    };
    let saved_ns = periods.last().map_or(0, |(_, until, offset)| until.saturating_add_signed(-offset));
    let is_behind =
        Duration::from_nanos(telemetry::now_ns()) + BEHIND_FROM < built_at().max(Duration::from_nanos(saved_ns));
    let periods = periods.into_iter().map(|(from, until, offset)| Period { from, until, offset }).collect();
    telemetry.clock().restore(periods, elapsed, SAVE_EVERY);

    let boot_id = telemetry::clock::boot_id().unwrap_or_default();
    let boot_id = if is_simulated { None } else { Some(boot_id.as_str()) };
    UnsetClock::new(Start { wait: config.node.wait_for_clock, boots, boot_id, is_behind }, telemetry.clone())
}

/// Returns a Unix time before which this program did not exist.
fn built_at() -> Duration {
    let modified = std::fs::metadata("/proc/self/exe").and_then(|file| file.modified());
    modified.ok().and_then(|at| at.duration_since(UNIX_EPOCH).ok()).unwrap_or_default().max(WRITTEN_AFTER)
}

impl Store {
    pub fn unset_clock(&self) -> &Arc<UnsetClock> {
        &self.0.unset_clock
    }

    /// Notices that the clock has been set, and saves it. It may block.
    pub(crate) fn check_clock(&self) {
        let is_short = |signal: Signal| self.space().is_filled_to(signal.name(), WAITS_BELOW_FILL);
        self.unset_clock().check(|| Facts {
            is_synchronised: telemetry::kernel_clock::read().map(|clock| clock.is_kept()),
            uptime: telemetry::clock::uptime(),
            was_suspended: telemetry::clock::monotonic_uptime().is_none(),
            lacks_space: is_short(Signal::Logs) || is_short(Signal::Metrics),
        });
        self.save_clock();
    }

    /// Saves the clock if it has stepped or has been set, or if the file is old.
    fn save_clock(&self) {
        let boots = self.unset_clock().boots();
        let periods = self.telemetry().clock().periods();
        let Some(&Period { until: now_ns, offset, .. }) = periods.last() else { return };
        let frames = self.logs().map(|shard| shard.log.end().0).sum();

        let mut last = self.0.clock_file.lock();
        let has_stepped = offset != last.offset;
        let is_old = frames != last.frames && now_ns >= last.saved_ns + SAVE_EVERY.as_nanos() as u64;
        if !has_stepped && !is_old && boots == last.boots {
            return;
        }
        if has_stepped && last.saved_ns > 0 {
            let seconds = last.offset.saturating_sub(offset) / 1_000_000_000;
            tracing::warn!(seconds, "the wall clock has stepped; ages and waiting times are not affected");
        }

        let periods = periods.iter().map(|period| (period.from, period.until, period.offset)).collect();
        let bytes =
            serde_json::to_vec(&SavedClock { periods, boot: Boot::read(), boots: boots.clone() }).unwrap_or_default();
        // A lost file would forget the steps, but nothing else that is needed after a power cut.
        let has_steps = offset != 0 || has_stepped || boots.iter().any(|boot| boot.has_steps);
        let durability = if has_steps { Durability::Synced } else { Durability::Cached };
        if let Err(error) = self.directory().volume().disk("").replace_file(FILE, &bytes, durability) {
            tracing::debug!(%error, "cannot write {FILE}");
            // The marks of frames need their boot, so the next check tries again.
            if boots != last.boots {
                return;
            }
        }
        *last = ClockFile { saved_ns: now_ns, offset, frames, boots };
    }
}
