//! Decides whether this member is healthy enough to own targets.
//!
//! A member whose scrape loop is two intervals and at least 5 s behind leaves the ring, and returns once it has kept up
//! for a while. A completely stalled process is detected by the other members.

use std::time::Duration;
use tokio::time::Instant;

/// How long the loop must keep up before the member rejoins the ring.
const RECOVERY_TIME: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(super) struct Watchdog {
    /// The time at which the loop was last found to be behind.
    last: Option<Instant>,
}

impl Watchdog {
    /// Records whether the scrape loop is `behind`. Returns true if this member must not own targets.
    pub(super) fn update(&mut self, now: Instant, behind: bool) -> bool {
        if behind {
            if self.last.is_none() {
                tracing::error!(
                    "the scrape loop is two intervals behind; reassigning this gateway's targets to the other members"
                );
            }
            self.last = Some(now);
        } else if self.last.is_some_and(|last| now - last >= RECOVERY_TIME) {
            tracing::info!("the scrape loop has caught up; resuming this gateway's share of the targets");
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
        let mut watchdog = Watchdog::default();
        let start = Instant::now();
        let mut update = |seconds, behind| watchdog.update(start + Duration::from_secs(seconds), behind);
        assert_eq!([update(0, false), update(1, true), update(2, false), update(29, true)], [false, true, true, true]);
        assert_eq!(
            [update(31, false), update(58, false), update(59, false), update(60, false)],
            [true, true, false, false]
        );
    }
}
