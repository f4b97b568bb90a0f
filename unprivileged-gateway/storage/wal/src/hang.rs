//! Notices a commit that does not return, as on a frozen file system or a disk that is detached.
//!
//! Every write to a WAL happens under one lock. [`crate::Log::check_for_hang`] watches that lock from another thread.
//! While one holder has had it for [`HANG_AFTER`], the intake counts as closed. It opens when the holder lets go. The
//! other WALs on the disk close too, because their next commits would hang in the same way.
//!
//! Limitation: frames that were appended before the intake has closed keep waiting for their sync.

use parking_lot::{Mutex, MutexGuard};
use std::ops::{Deref, DerefMut};
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::{Duration, Instant};

/// A commit may need three syncs, and on a disk that is only slow each of them may take several seconds.
pub const HANG_AFTER: Duration = Duration::from_secs(30);

/// A mutex whose state can be watched without taking it.
pub(crate) struct WatchedMutex<T> {
    value: Mutex<T>,
    /// It is incremented when the lock is taken and when it is released, so an odd number identifies one holder.
    turn: AtomicU64,
    /// The last turn that was found to hang.
    hung_turn: AtomicU64,
    /// The turn of the last check, and the time at which it was first seen.
    seen: Mutex<Option<(u64, Instant)>>,
    /// Whether another WAL on the same disk hangs.
    pub(crate) does_neighbour_hang: AtomicBool,
}

pub(crate) struct WatchedGuard<'a, T> {
    value: MutexGuard<'a, T>,
    turn: &'a AtomicU64,
}

fn is_held(turn: u64) -> bool {
    !turn.is_multiple_of(2)
}

impl<T> WatchedMutex<T> {
    pub(crate) fn new(value: T) -> WatchedMutex<T> {
        let (turn, hung_turn, seen, does_neighbour_hang) = Default::default();
        WatchedMutex { value: Mutex::new(value), turn, hung_turn, seen, does_neighbour_hang }
    }

    pub(crate) fn lock(&self) -> WatchedGuard<'_, T> {
        let value = self.value.lock();
        self.turn.fetch_add(1, SeqCst);
        WatchedGuard { value, turn: &self.turn }
    }

    /// Notes a holder that earlier calls have seen for [`HANG_AFTER`], and logs the start and the end of its hang.
    pub(crate) fn check(&self, log: &str, now: Instant) {
        let turn = self.turn.load(SeqCst);
        let mut seen = self.seen.lock();
        let Some((_, since)) = seen.filter(|(seen_turn, _)| *seen_turn == turn) else {
            if is_held(self.hung_turn.swap(0, SeqCst)) {
                tracing::warn!(log, "the disk responds again");
            }
            *seen = Some((turn, now));
            return;
        };

        if !is_held(turn) || now.saturating_duration_since(since) < HANG_AFTER {
            return;
        }
        if self.hung_turn.swap(turn, SeqCst) != turn
            && let Some(why) = self.hang_reason()
        {
            tracing::error!(log, why, "intake is closed");
        }
    }

    pub(crate) fn is_free_within(&self, timeout: Duration) -> bool {
        self.value.try_lock_for(timeout).is_some()
    }

    pub(crate) fn does_holder_hang(&self) -> bool {
        let hung_turn = self.hung_turn.load(SeqCst);
        is_held(hung_turn) && hung_turn == self.turn.load(SeqCst)
    }

    /// Returns why the intake is closed, if the holder of this lock or of a neighbour's hangs.
    pub(crate) fn hang_reason(&self) -> Option<String> {
        if !self.does_holder_hang() && !self.does_neighbour_hang.load(SeqCst) {
            return None;
        }
        Some(format!("the disk has not finished a write or sync for over {} s", HANG_AFTER.as_secs()))
    }
}

impl<T> Drop for WatchedGuard<'_, T> {
    fn drop(&mut self) {
        self.turn.fetch_add(1, SeqCst);
    }
}

impl<T> Deref for WatchedGuard<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

impl<T> DerefMut for WatchedGuard<'_, T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.value
    }
}
