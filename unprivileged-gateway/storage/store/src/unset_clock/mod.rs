//! Gives the true times to the records from before this machine's clock was set (ADR 54).
//!
//! An *offset* is the steady clock less the wall clock, so it changes by the size of each step. Frames are marked with
//! the offset at their receipt, and [`correct`] shifts their times to the offset with which the boot's clock was set.
//!
//! A clock is *behind* if it shows a time before the last saved one, or before the program was built. It is *doubted*
//! while it is not set, if it is behind, the machine has just booted, or `node.wait_for_clock` is set.
//!
//! Invariants: frames are marked whenever the clock is not set. Without `node.wait_for_clock`, they wait only for a
//! clock that is behind. No frame is opened for its mark until a clock has stepped or frames wait.
//!
//! Limitation: the monotonic clock stands still in a suspension, so no step after one is corrected.

mod correct;

use model::envelope::{ClockMark, FrameKind, IntakeMetadata};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::io;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use telemetry::problems::{Finding, Kind, Raised};
use telemetry::steady_clock::STEP_NS_MIN;
use telemetry::{Telemetry, kernel_clock};
use wal::Frame;

/// After a step, the kernel is given this long to call the clock synchronised, in case another step follows.
const SET_AFTER_STEP: Duration = Duration::from_secs(30);
/// A record is stored within this time of its receipt, such as a slow scrape or a line that waits for the next one.
const STORED_WITHIN: Duration = Duration::from_secs(600);
/// An ordinary boot sets its clock sooner, and is no problem.
const PROBLEM_AFTER: Duration = Duration::from_secs(10);
/// How long records wait for a clock that is behind, and how long after a boot any clock is doubted.
const DEFAULT_WAIT: Duration = Duration::from_secs(600);
/// The number of boots whose offsets are kept for their backlogs.
const BOOTS_MAX: usize = 256;

/// What is known about the clock of one boot.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct BootClock {
    /// A random number for the marks. They mean nothing without this entry, so they must not match a new one.
    number: u64,
    kernel_id: String,
    /// The offset with which the clock was set, or else the latest one.
    offset: i64,
    /// The time of the steady clock at which it was found to be set.
    set_at: Option<u64>,
    /// The same for its last step.
    #[serde(default)]
    stepped_at: Option<u64>,
    /// Whether any of its frames may need a correction. Version 0.7 has assumed that.
    #[serde(default = "yes")]
    pub(crate) has_steps: bool,
    #[serde(default)]
    is_behind: bool,
}

fn yes() -> bool {
    true
}

/// What is known at the start of the process.
pub(crate) struct Start<'a> {
    /// The value of `node.wait_for_clock`.
    pub(crate) wait: Option<Duration>,
    /// What [`UnsetClock::boots`] has last returned.
    pub(crate) boots: Vec<BootClock>,
    /// The kernel's ID of this boot. Without one, nothing is marked.
    pub(crate) boot_id: Option<&'a str>,
    pub(crate) is_behind: bool,
}

/// What the machine says at one moment.
pub(crate) struct Facts {
    pub(crate) is_synchronised: io::Result<bool>,
    pub(crate) uptime: Duration,
    /// Waiting would make the WAL refuse records.
    pub(crate) lacks_space: bool,
    /// Whether the machine has been suspended since its boot. Its clock then counts as set.
    pub(crate) was_suspended: bool,
}

#[derive(Default)]
struct State {
    earlier: Vec<BootClock>,
    /// This is `None` if the clocks are simulated.
    current: Option<BootClock>,
    problem: Option<(String, Raised)>,
}

pub struct UnsetClock {
    wait: Option<Duration>,
    /// The time of the steady clock at the start of the process.
    started_at: u64,
    telemetry: Telemetry,
    state: Mutex<State>,
    /// These spare the lock for frames that need nothing.
    is_marking: AtomicBool,
    is_waiting: AtomicBool,
    is_doubted: AtomicBool,
    has_steps: AtomicBool,
}

impl UnsetClock {
    pub(crate) fn new(Start { wait, mut boots, boot_id, is_behind }: Start<'_>, telemetry: Telemetry) -> UnsetClock {
        let current = boot_id.map(|id| {
            boots.pop_if(|boot| boot.kernel_id == id).unwrap_or_else(|| BootClock {
                number: fastrand::u64(..),
                kernel_id: id.to_owned(),
                offset: telemetry.clock().offset_ns(),
                set_at: None,
                stepped_at: None,
                has_steps: false,
                is_behind,
            })
        });
        boots.retain(|boot| boot.has_steps);
        boots.drain(..boots.len().saturating_sub(BOOTS_MAX));

        let may_wait = |boot: &BootClock| boot.set_at.is_none() && (wait.is_some() || boot.is_behind);
        UnsetClock {
            wait,
            started_at: telemetry.clock().now_ns(),
            telemetry,
            is_marking: current.is_some().into(),
            is_waiting: current.as_ref().is_some_and(may_wait).into(),
            is_doubted: AtomicBool::default(),
            has_steps: boots.iter().chain(&current).any(|boot| boot.has_steps).into(),
            state: Mutex::new(State { earlier: boots, current, ..State::default() }),
        }
    }

    /// Whether sources should flag the lines that get the time of their receipt.
    pub fn is_enabled(&self) -> bool {
        self.is_marking.load(Relaxed)
    }

    fn set_doubted(&self, is_doubted: bool) {
        if self.is_doubted.swap(is_doubted, Relaxed) != is_doubted {
            kernel_clock::set_doubted(is_doubted);
        }
    }

    /// Makes a mark, and notes that its frame needs a correction if it is from before a step.
    fn new_mark(&self, boot: &mut BootClock, offset: i64, earlier_offset: i64) -> ClockMark {
        if [offset, earlier_offset].iter().any(|offset| offset.abs_diff(boot.offset) >= STEP_NS_MIN) {
            self.note_step(boot);
        }
        ClockMark { boot: boot.number, offset, earlier_offset, is_doubted: self.is_doubted.load(Relaxed) }
    }

    fn note_step(&self, boot: &mut BootClock) {
        boot.has_steps = true;
        self.has_steps.store(true, Relaxed);
    }

    /// Returns the state to save.
    pub(crate) fn boots(&self) -> Vec<BootClock> {
        let state = self.state.lock();
        state.earlier.iter().chain(&state.current).cloned().collect()
    }

    /// Notices that the clock has been set, or that the wait has ended. `read_facts` is not called after the former.
    pub(crate) fn check(&self, read_facts: impl FnOnce() -> Facts) {
        let state = &mut *self.state.lock();
        let Some(boot) = &mut state.current else { return };
        let clock = self.telemetry.clock();
        if let Some(set_at) = boot.set_at {
            self.is_marking.store(clock.now_ns() < set_at + STORED_WITHIN.as_nanos() as u64, Relaxed);
            return;
        }

        // A daemon steps the clock before it calls it synchronised, so the offset is read afterwards.
        let Facts { is_synchronised, uptime, was_suspended, lacks_space } = read_facts();
        let (offset, now) = (clock.offset_ns(), clock.now_ns());
        // A suspension looks like a step, although the earlier times were right.
        if !was_suspended && std::mem::replace(&mut boot.offset, offset).abs_diff(offset) >= STEP_NS_MIN {
            boot.stepped_at = Some(now);
            self.note_step(boot);
        }
        let has_stepped = boot.stepped_at.is_some_and(|at| now >= at + SET_AFTER_STEP.as_nanos() as u64);
        if has_stepped || was_suspended || matches!(is_synchronised, Ok(true)) {
            boot.set_at = Some(now);
            state.problem = None;
            self.is_waiting.store(false, Relaxed);
            self.set_doubted(false);
            if boot.has_steps || self.wait.is_some() {
                tracing::info!("the clock is set; the records of this boot are delivered with their true times");
            }
            return;
        }

        let is_expected_wrong = self.wait.is_some() || boot.is_behind;
        self.set_doubted(is_expected_wrong || uptime < DEFAULT_WAIT);
        // Many machines have the right time without a daemon.
        if !is_expected_wrong {
            return;
        }

        let (wait, waited) = match self.wait {
            Some(wait) => (wait, uptime),
            None => (DEFAULT_WAIT, Duration::from_nanos(now.saturating_sub(self.started_at))),
        };
        let is_waiting = is_synchronised.is_ok() && waited < wait && !lacks_space;
        self.is_waiting.store(is_waiting, Relaxed);
        let (text, remedy) = describe(&is_synchronised, is_waiting.then_some(wait));
        if state.problem.as_ref().is_none_or(|(known, _)| *known != text) {
            tracing::warn!("the clock: {text}");
            let finding = Finding::new(Kind::ClockUnset, "the clock", &text, remedy).after(PROBLEM_AFTER);
            state.problem = Some((text, self.telemetry.problems().raise(finding)));
        }
    }

    /// Returns the mark for a frame that is about to be stored, if its times may be wrong.
    pub(crate) fn mark(&self, kind: FrameKind, intake_meta: &IntakeMetadata) -> Option<ClockMark> {
        if !self.is_marking.load(Relaxed) || !correct::may_have_own_times(kind, intake_meta) {
            return None;
        }
        let mut state = self.state.lock();
        let boot = state.current.as_mut()?;
        let (offset, earlier_offset) = self.telemetry.clock().offsets_at(intake_meta.received_at);
        let received_at = intake_meta.received_at.saturating_add_signed(offset);
        // The first lines of a later frame may have been received before the step.
        let is_late = boot.set_at.is_some_and(|set_at| received_at > set_at) && offset != boot.offset;
        let is_right = boot.set_at.is_some() && offset == boot.offset && earlier_offset == offset;
        (!is_late && !is_right).then(|| self.new_mark(boot, offset, earlier_offset))
    }

    /// Returns the offset that the clock had when it showed `wall_ns` to a journal's entry of this boot, if that time
    /// may be wrong. `age` is the time since then on the monotonic clock.
    pub fn offset_of_entry(&self, wall_ns: u64, age: Duration) -> Option<i64> {
        let state = self.state.lock();
        let boot = state.current.as_ref()?;
        let written_at = i128::from(self.telemetry.clock().now_ns()) - age.as_nanos() as i128;
        let offset = (written_at - i128::from(wall_ns)) as i64;
        let is_right = |set_at: u64| written_at > set_at.into() || offset.abs_diff(boot.offset) < STEP_NS_MIN;
        (!boot.set_at.is_some_and(is_right)).then_some(offset)
    }

    /// Returns the mark for a frame of a journal's entries, which share a result of [`UnsetClock::offset_of_entry`].
    pub fn mark_of_entries(&self, entries_offset: i64) -> Option<ClockMark> {
        let offset = self.telemetry.clock().offset_ns();
        Some(self.new_mark(self.state.lock().current.as_mut()?, offset, entries_offset))
    }

    /// Whether the frames of this boot wait for the clock.
    pub fn is_waiting(&self) -> bool {
        self.is_waiting.load(Relaxed)
    }

    /// Returns the number of this boot while its clock is not set.
    pub(crate) fn unset_boot(&self) -> Option<u64> {
        if !self.is_marking.load(Relaxed) {
            return None;
        }
        self.state.lock().current.as_ref().filter(|boot| boot.set_at.is_none()).map(|boot| boot.number)
    }

    /// Whether a frame must not be delivered yet, because its true times are not known.
    pub(crate) fn delays(&self, frame: &Frame) -> bool {
        self.is_waiting() && correct::open_marked(frame).is_some_and(|(mark, _)| Some(mark.boot) == self.unset_boot())
    }

    /// Returns a frame with what is known of its true times and without its mark, or `None` if nothing is to be
    /// corrected.
    pub(crate) fn corrected(&self, frame: &Frame) -> Option<Frame> {
        if !self.has_steps.load(Relaxed) {
            return None;
        }
        let (mark, mut decoded) = correct::open_marked(frame)?;
        // A clock that has stepped may still be wrong.
        if mark.is_doubted && decoded.kind == FrameKind::OtlpMetrics {
            decoded.intake_meta.clock = Some(ClockMark { is_doubted: true, ..ClockMark::default() });
        }
        Some(correct::corrected(frame, decoded, mark, self.true_offset(mark)))
    }

    /// Returns `None` for a boot of another machine, or one that is forgotten.
    fn true_offset(&self, mark: ClockMark) -> Option<i64> {
        let state = self.state.lock();
        match &state.current {
            Some(boot) if boot.number == mark.boot && boot.set_at.is_none() => Some(self.telemetry.clock().offset_ns()),
            current => state.earlier.iter().chain(current).find(|it| it.number == mark.boot).map(|boot| boot.offset),
        }
    }
}

/// Returns the text and the remedy of the problem. `wait` is the longest time for which records wait.
fn describe(is_synchronised: &io::Result<bool>, wait: Option<Duration>) -> (String, &'static str) {
    if let Err(error) = is_synchronised {
        let remedy = "Allow the system calls adjtimex and clock_adjtime, which systemd's ProtectClock forbids.";
        return (format!("the kernel does not tell whether it is synchronised, so no record waits: {error}"), remedy);
    }
    let text = match wait {
        Some(wait) => format!(
            "it is not synchronised, so logs and metrics wait for their true times for up to {}",
            model::quantity::print_duration(wait)
        ),
        None => "it is not synchronised, and logs and metrics are delivered with times that may be wrong".to_owned(),
    };
    (text, "Check the time daemon and its server, as with `timedatectl timesync-status`.")
}

#[cfg(test)]
mod tests;
