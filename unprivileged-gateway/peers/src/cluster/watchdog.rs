//! Whether this member is fit to own targets.
//!
//! A member whose scrape loop is two intervals and at least 5 s behind leaves the ring, and returns once it has kept up for a while. A
//! wholly stalled process is detected by the other members.

use std::time::Duration;
use tokio::time::Instant;

/// How long the loop must keep up before the member comes back.
const CALM: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(super) struct Watchdog {
    /// When the loop was last found behind.
    last: Option<Instant>,
}

impl Watchdog {
    /// `behind`: the loop over the targets is too late now. True: this member should own nothing.
    pub(super) fn look(&mut self, now: Instant, behind: bool) -> bool {
        if behind {
            if self.last.is_none() {
                tracing::error!(
                    "the loop over the scrape targets lags two intervals: this gateway leaves its share to the others"
                );
            }
            self.last = Some(now);
        } else if self.last.is_some_and(|last| now - last >= CALM) {
            tracing::info!("the loop over the scrape targets keeps up again: this gateway takes its share back");
            self.last = None;
        }
        self.last.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_member_stays_out_until_it_kept_up_for_a_while() {
        let (mut watchdog, start) = (Watchdog::default(), Instant::now());
        let mut look = |seconds, behind| watchdog.look(start + Duration::from_secs(seconds), behind);
        assert_eq!([look(0, false), look(1, true), look(2, false), look(29, true)], [false, true, true, true]);
        assert_eq!([look(31, false), look(58, false), look(59, false), look(60, false)], [true, true, false, false]);
    }
}
