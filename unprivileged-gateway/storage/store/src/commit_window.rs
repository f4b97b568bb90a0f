//! Chooses the time between commits, from a small part of `storage.commit_window` to all of it.
//!
//! A sync costs as much CPU as hundreds of records, so a longer window saves CPU while requests keep arriving. Senders
//! that wait for each response send nothing meanwhile, and a longer window would only slow them. A single such
//! sender gets no window at all, because no other request can join its commit.

use std::time::Duration;

/// A group of this size is large enough to amortise its sync.
const LARGE_GROUP_BYTES: usize = 512 << 10;
/// The maximum pause between two reads. It is short because a handshake or a flow-controlled body incurs it repeatedly.
pub(super) const READ_PAUSE_MAX: Duration = Duration::from_millis(40);
/// The narrowest window is this long, but between an eighth and a quarter of the widest.
const NARROWEST_USUAL: Duration = Duration::from_millis(5);
/// The number of commits at the widest window after which the arrivals count as steady.
const STEADY_FROM: u32 = 4;
/// One window in this many is treated as not steady, so that the arrival times can be measured. They are unknown while
/// all requests are read just before a commit.
const OBSERVED_EVERY: u32 = 16;

/// A sender counts as alone after this many commits with only one request, each soon after the last response.
const ALONE_FROM: u32 = 4;
/// One in this many of its commits still has a window, which shows whether other requests arrive meanwhile.
const ALONE_OBSERVED_EVERY: u32 = 256;

/// How the requests of one commit arrived.
pub(super) struct Arrivals {
    pub(super) requests: u64,
    pub(super) bytes: usize,
    /// The time since the previous commit ended.
    pub(super) waited: Duration,
    /// The time since the last request.
    pub(super) silence: Duration,
}

#[derive(Clone, Copy)]
pub(super) struct CommitWindow {
    pub(super) max: Duration,
    min: Duration,
    pub(super) current: Duration,
    /// The number of consecutive commits at the widest window.
    widest_commits: u32,
    is_group_large: bool,
    /// The number of consecutive commits for a sender that seems to be alone.
    alone_commits: u32,
}

impl CommitWindow {
    pub(super) fn new(max: Duration) -> CommitWindow {
        let min = NARROWEST_USUAL.clamp(max / 8, max / 4);
        CommitWindow { max, min, current: min, widest_commits: 0, is_group_large: false, alone_commits: 0 }
    }

    /// Doubles the window while small requests keep arriving, and halves it otherwise.
    pub(super) fn adapt(&mut self, arrivals: &Arrivals) {
        self.is_group_large = arrivals.requests > 0 && arrivals.bytes >= LARGE_GROUP_BYTES;

        let are_still_arriving = arrivals.requests > 1 && arrivals.silence < arrivals.waited * 2 / 5;
        let wanted = if are_still_arriving && !self.is_group_large { self.current * 2 } else { self.current / 2 };
        self.current = wanted.clamp(self.min, self.max);

        let follows_response = arrivals.waited.saturating_sub(arrivals.silence) < self.min / 2;
        let is_alone = arrivals.requests == 1 && follows_response;
        self.alone_commits = if is_alone { self.alone_commits.wrapping_add(1) } else { 0 };
        if self.alone_commits >= ALONE_FROM && !self.alone_commits.is_multiple_of(ALONE_OBSERVED_EVERY) {
            self.current = Duration::ZERO;
        }

        self.widest_commits = if self.is_widest() { self.widest_commits.wrapping_add(1) } else { 0 };
    }

    /// Whether the window is at its maximum: many small requests arrive without waiting for responses.
    pub(super) fn is_widest(&self) -> bool {
        self.current == self.max && self.min < self.max
    }

    /// Whether the window has been the widest for so long that the requests of the next commit may be read together.
    pub(super) fn is_steady(&self) -> bool {
        self.widest_commits >= STEADY_FROM && !self.widest_commits.is_multiple_of(OBSERVED_EVERY)
    }

    /// Returns the time between two reads while the window is not steady. Zero forbids a pause, and `None` leaves the
    /// decision to the other WALs.
    pub(super) fn read_pause(&self) -> Option<Duration> {
        if self.is_group_large {
            Some(Duration::ZERO)
        } else if self.is_widest() {
            Some(READ_PAUSE_MAX.min(self.min))
        } else {
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_window_widens_only_while_small_requests_keep_arriving() {
        let mut window = CommitWindow::new(Duration::from_millis(20));
        let mut after_two = |requests, bytes, silent_share| {
            for _ in 0..2 {
                let waited = window.current;
                window.adapt(&Arrivals { requests, bytes, waited, silence: waited.mul_f64(silent_share) });
            }
            (window.current.as_millis(), window.read_pause().map(|pause| pause.as_millis()))
        };
        assert_eq!(after_two(1, 100, 0.0), (5, None), "one request at a time");
        assert_eq!(after_two(9, 100, 0.1), (20, Some(5)));
        assert_eq!(after_two(9, 100, 0.8), (5, None), "all senders wait for their responses");
        assert_eq!(after_two(9, 1 << 20, 0.0), (5, Some(0)));
        assert!(!CommitWindow::new(Duration::ZERO).is_widest(), "the commit thread would never sleep");
    }

    #[test]
    fn senders_that_wait_get_the_same_window_if_the_widest_is_longer() {
        let narrowest = |max| CommitWindow::new(Duration::from_millis(max)).current.as_millis();
        assert_eq!([8, 20, 35, 80].map(narrowest), [2, 5, 5, 10]);
    }

    #[test]
    fn a_single_sender_that_waits_has_no_window_until_another_one_sends() {
        let mut window = CommitWindow::new(Duration::from_millis(20));
        let mut has_window_after = |requests| {
            let silence = window.current;
            window.adapt(&Arrivals { requests, bytes: 100, waited: silence + Duration::from_micros(300), silence });
            window.current > Duration::ZERO
        };
        assert_eq!(Vec::from_iter((1..300).filter(|_| has_window_after(1))), [1, 2, 3, 256]);
        assert!(has_window_after(2) && has_window_after(1));
    }

    #[test]
    fn a_steady_window_is_interrupted_to_observe_the_arrivals() {
        let mut window = CommitWindow::new(Duration::from_millis(20));
        let mut is_steady_after = |silence| {
            window.adapt(&Arrivals { requests: 9, bytes: 100, waited: window.current, silence });
            window.is_steady()
        };
        let unsteady: Vec<u32> = (0..40).filter(|_| !is_steady_after(Duration::ZERO)).collect();
        assert_eq!(unsteady, [0, 1, 2, 3, 16, 32]);
        assert!(!is_steady_after(Duration::from_millis(15)), "the senders wait for their responses");
    }
}
