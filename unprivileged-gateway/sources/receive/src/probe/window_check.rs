//! Detects when the length of the probe's windows differs from the configured one.
//!
//! A probe's last window is short, so a window is compared only if the next one begins at its end.

use std::time::Duration;

/// The tolerance for the length of a window. Closing a window takes time on a busy machine.
const SLACK: Duration = Duration::from_secs(2);

/// The start and end of the newest window on a connection, in Unix nanoseconds.
#[derive(Default)]
pub(super) struct WindowCheck {
    last: Option<(u64, u64)>,
}

impl WindowCheck {
    /// Records a window, which arrives once for each group of processes. Returns the length of the previous window if
    /// that was complete and differs from `expected`.
    pub(super) fn unexpected_length(&mut self, from_ns: u64, to_ns: u64, expected: Duration) -> Option<Duration> {
        let (last_from_ns, last_to_ns) = self.last.replace((from_ns, to_ns))?;
        if (last_from_ns, last_to_ns) == (from_ns, to_ns) {
            return None;
        }
        let length = Duration::from_nanos(last_to_ns.saturating_sub(last_from_ns));
        let was_complete = Duration::from_nanos(from_ns.abs_diff(last_to_ns)) < SLACK;
        if was_complete && length.abs_diff(expected) > SLACK { Some(length) } else { None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const S: u64 = 1_000_000_000;
    const EXPECTED: Duration = Duration::from_secs(15);

    #[test]
    fn a_window_is_checked_once_the_next_begins_where_it_ended() {
        let mut lengths = WindowCheck::default();
        let seen = [(0, 30), (0, 30), (30, 60), (30, 60), (60, 90)];
        let reported =
            seen.map(|(from, to)| lengths.unexpected_length(from * S, to * S, EXPECTED).map(|l| l.as_secs()));
        assert_eq!(reported, [None, None, Some(30), None, Some(30)]);
    }

    #[test]
    fn an_expected_length_or_a_last_window_is_not_logged() {
        let mut lengths = WindowCheck::default();
        // The windows last 15 s and 16 s. Then the probe exits after 3 s and restarts 40 s later.
        for (from, to) in [(0, 15), (15, 31), (31, 34), (74, 89), (89, 104)] {
            assert_eq!(lengths.unexpected_length(from * S, to * S, EXPECTED), None, "{from} to {to}");
        }
    }
}
