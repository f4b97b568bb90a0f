//! Slows the senders while delivery is behind for lack of CPU time, and not because of its backend (ADR 48).
//!
//! The loop is busy if it has waited for little of the time. Time in which its thread was preempted counts as work.
//!
//! To slow the senders, the loop grants the intake a credit of bytes in proportion to those that it has read.

use super::DestinationLoop;
use std::cell::Cell;
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::time::{Duration, Instant};
use wal::Frame;

/// The loop is judged by at least this much time, and mostly by the last [`PERIOD_MAX`].
const PERIOD_MIN: Duration = Duration::from_millis(100);
const PERIOD_MAX: Duration = Duration::from_secs(2);
/// A busy loop waits for less than this share of the time.
const WAITING_SHARE_MAX: f64 = 0.4;
/// Senders are slowed while a busy loop reads records that are older than this, or needs longer for the unread ones.
const LATE_AFTER: Duration = Duration::from_secs(1);
/// The intake gets these shares of what a loop reads. The second applies once it has caught up, while it stays busy.
const SHARE_WHEN_LATE: f64 = 0.75;
const SHARE_WHEN_BUSY: f64 = 1.25;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Waiting,
    Busy,
    BusyAndLate,
}

pub(super) struct CpuShare {
    /// The start of the period in which the loop has been busy, and its waiting and its frames in that period.
    since: Instant,
    waited: Rc<Cell<Duration>>,
    frames: f64,
    last_read: Read,
    is_slowing: bool,
}

#[derive(Default)]
struct Read {
    frames: usize,
    /// The bytes for which the intake has not had credit yet.
    new_bytes: u64,
    age: Duration,
}

impl CpuShare {
    pub(super) fn new(now: Instant) -> CpuShare {
        CpuShare { since: now, waited: Rc::default(), frames: 0.0, last_read: Read::default(), is_slowing: false }
    }

    fn note(&mut self, read: Read) {
        self.frames += read.frames as f64;
        self.last_read = Read { new_bytes: read.new_bytes + self.last_read.new_bytes, ..read };
    }

    /// Judges the period, and begins a new one if the loop was not busy. Returns `None` if it is too early to say.
    fn state(&mut self, unread_frames: u64, now: Instant) -> Option<State> {
        let period = now - self.since;
        if period < PERIOD_MIN {
            return None;
        }
        if self.waited.get() >= period.mul_f64(WAITING_SHARE_MAX) {
            self.since = now;
            self.waited.set(Duration::ZERO);
            self.frames = self.last_read.frames as f64;
            return Some(State::Waiting);
        }

        // The age alone would react too late if the intake is many times faster than delivery.
        let needed_s = period.as_secs_f64() * unread_frames as f64 / self.frames.max(1.0);
        // Halving the period and its totals keeps their ratios, and gives recent work more weight.
        if period > PERIOD_MAX {
            self.since += period / 2;
            self.waited.set(self.waited.get() / 2);
            self.frames /= 2.0;
        }
        let is_late = self.last_read.age > LATE_AFTER || needed_s > LATE_AFTER.as_secs_f64();
        Some(if is_late { State::BusyAndLate } else { State::Busy })
    }
}

impl DestinationLoop {
    /// Runs until `stop` is cancelled. Unfinished records are read again after a restart.
    pub(crate) async fn run(self) {
        let waited = self.cpu_share.waited.clone();
        let mut work = pin!(self.deliver());
        let mut paused_at = telemetry::now();

        // The time between two polls is the time for which the loop has waited.
        poll_fn(|context| {
            waited.set(waited.get() + (telemetry::now() - paused_at));
            let result = work.as_mut().poll(context);
            paused_at = telemetry::now();
            result
        })
        .await;
    }

    pub(super) fn note_read(&mut self, frames: &[Frame]) {
        let age = |frame: &Frame| self.setup.store.telemetry().clock().age_of(frame.appended_at);
        let new_bytes = frames.iter().map(|frame| u64::from(frame.raw_len)).sum();
        self.cpu_share.note(Read { frames: frames.len(), new_bytes, age: frames.last().map(age).unwrap_or_default() });
        self.pace_intake();
    }

    /// Tells the intake how much it may accept. Call it after each step of work.
    pub(super) fn pace_intake(&mut self) {
        let unread_frames = self.setup.log.end().0.saturating_sub(self.main.position.seq);
        let Some(state) = self.cpu_share.state(unread_frames, telemetry::now()) else { return };
        let new_bytes = std::mem::take(&mut self.cpu_share.last_read.new_bytes);
        let pace = &self.setup.shard().intake_pace;

        let share = match state {
            State::BusyAndLate => Some(SHARE_WHEN_LATE),
            State::Busy if self.cpu_share.is_slowing => Some(SHARE_WHEN_BUSY),
            State::Busy | State::Waiting => None,
        };
        match share {
            Some(share) => pace.grant(&self.setup.id, (new_bytes as f64 * share) as u64),
            None if self.cpu_share.is_slowing => pace.release(&self.setup.id),
            None => {}
        }
        self.cpu_share.is_slowing = share.is_some();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the milliseconds after which a loop that has read ten frames slows the senders.
    fn slowed_after_ms(frames_per_s: u64, waiting_percent: u32) -> Option<u64> {
        const STEP: Duration = Duration::from_millis(100);
        let start = Instant::now();
        let mut share = CpuShare::new(start);
        share.note(Read { frames: 10, ..Read::default() });

        (100..=1_000).step_by(100).find(|ms| {
            share.waited.set(share.waited.get() + STEP * waiting_percent / 100);
            share.state(frames_per_s * ms / 1_000, start + Duration::from_millis(*ms)) == Some(State::BusyAndLate)
        })
    }

    #[test]
    fn a_fast_intake_is_slowed_before_any_record_is_old_unless_the_backend_is_the_cause() {
        assert_eq!(slowed_after_ms(80, 10), Some(400));
        assert_eq!(slowed_after_ms(5, 10), None);
        assert_eq!(slowed_after_ms(10_000, 50), None);
    }
}
