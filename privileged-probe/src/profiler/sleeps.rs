//! Measures off-CPU time by pairing the stack of a thread that goes to sleep with the time at which it runs again.
//!
//! A sleep that spans several windows is split among them, so a hung thread is visible while it hangs. The stacks of
//! sleeping threads use at most [`BYTES_MAX`].

use super::window::Window;
use ebpf_abi::{SampleHeader, WakeUp};
use std::collections::HashMap;
use std::time::Duration;

/// An off-CPU window counts time in units of 0.1 ms.
pub(super) const COUNTS_PER_SECOND: u32 = 10_000;
const COUNT_NS: u64 = 1_000_000_000 / COUNTS_PER_SECOND as u64;
const BYTES_MAX: usize = 4 << 20;

#[derive(Debug)]
struct Sleep {
    header: SampleHeader,
    frames: Box<[u8]>,
    /// The CLOCK_MONOTONIC time in nanoseconds up to which the sleep has been counted.
    charged_until: u64,
}

#[derive(Debug, Default)]
pub(super) struct Sleeps {
    /// Shorter sleeps are ignored.
    pub(super) threshold: Duration,
    /// The start of the newest sleep. All earlier wake-ups have been processed.
    read_until_ns: u64,
    by_thread: HashMap<u32, Sleep>,
    bytes: usize,
    window: Window,
    /// The number of sleeps that exceeded the memory limit or whose end is unknown.
    pub(super) lost: u64,
}

impl Sleep {
    fn bytes(&self) -> usize {
        size_of::<Sleep>() + self.frames.len()
    }

    fn charge(&mut self, now_ns: u64, threshold: Duration, window: &mut Window) {
        let ns = now_ns.saturating_sub(self.charged_until).saturating_mul(self.header.sleeps.into());
        let count = u32::try_from(ns.saturating_add(COUNT_NS / 2) / COUNT_NS).unwrap_or(u32::MAX);
        if count > 0 && Duration::from_nanos(now_ns - self.header.time_ns) >= threshold {
            window.add(&self.header, &self.frames, count);
            self.charged_until = now_ns;
        }
    }
}

impl Sleeps {
    pub(super) fn begin(&mut self, header: SampleHeader, frames: &[u8]) {
        self.read_until_ns = header.time_ns;
        let sleep = Sleep { header, frames: frames.into(), charged_until: header.time_ns };
        if self.bytes + sleep.bytes() > BYTES_MAX {
            self.lost += 1;
            return;
        }
        self.bytes += sleep.bytes();
        self.bytes -= self.by_thread.insert(header.tid, sleep).map_or(0, |earlier| earlier.bytes());
    }

    pub(super) fn end(&mut self, woken: WakeUp) {
        if let Some(mut sleep) = self.by_thread.remove(&woken.tid) {
            self.bytes -= sleep.bytes();
            sleep.charge(woken.time_ns, self.threshold, &mut self.window);
        }
    }

    /// Discards all open sleeps, because after a lost wake-up any of their threads may be running.
    pub(super) fn forget_sleeping(&mut self) {
        self.lost += self.by_thread.drain().count() as u64;
        self.bytes = 0;
    }

    pub(super) fn take_window(&mut self) -> Window {
        for sleep in self.by_thread.values_mut() {
            sleep.charge(self.read_until_ns, self.threshold, &mut self.window);
        }
        self.lost += self.window.dropped;
        std::mem::take(&mut self.window)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000_000;

    fn counts(window: Window) -> Vec<(u32, u32)> {
        window.stacks().map(|stack| (stack.process_key.0, stack.count)).collect()
    }

    #[test]
    fn a_sleep_is_weighted_and_split_among_windows_unless_it_is_short() {
        let mut sleeps = Sleeps { threshold: Duration::from_millis(5), ..Sleeps::default() };
        for tid in [1, 2] {
            sleeps.begin(SampleHeader { tgid: tid, tid, sleeps: 4, ..SampleHeader::default() }, &[]);
        }
        sleeps.end(WakeUp { tid: 2, time_ns: 4 * MS });
        sleeps.read_until_ns = 10 * MS;
        assert_eq!(counts(sleeps.take_window()), [(1, 400)]);
        sleeps.end(WakeUp { tid: 1, time_ns: 11 * MS });
        assert_eq!(counts(sleeps.take_window()), [(1, 40)]);
        assert_eq!((sleeps.bytes, sleeps.lost), (0, 0));
    }
}
