//! Decides when a ledger writes to the process log. It has no clock and does no I/O.
//!
//! An outage is logged when it begins, once per minute while it lasts, and when it ends. A destination that fails again
//! within a minute of its recovery is flapping. Single successes then do not end the outage, so a backend that fails
//! every other request causes one line per minute. Limitation: the recovery of a flapping destination is logged a
//! minute late, unless it follows [`LONG_FAILURE`] without any success.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The interval at which a lasting condition is logged again.
const REPEAT_EVERY: Duration = Duration::from_secs(60);
/// A success after this much uninterrupted failure is always logged as a recovery.
const LONG_FAILURE: Duration = Duration::from_secs(10);

fn is_time_to_repeat(last: Instant, now: Instant) -> bool {
    now.saturating_duration_since(last) >= REPEAT_EVERY
}

/// Growing totals by name. Each is logged at once when it is new, and then at most once a minute.
#[derive(Default)]
pub(super) struct Totals(BTreeMap<String, (Instant, u64)>);

impl Totals {
    /// Returns the increase since the last line about `name`, if another line is due.
    pub(super) fn due(&mut self, name: &str, total: u64, now: Instant) -> Option<u64> {
        let known = self.0.get(name).copied();
        let increase = total.saturating_sub(known.map_or(0, |(_, before)| before));
        if increase == 0 || known.is_some_and(|(logged_at, _)| !is_time_to_repeat(logged_at, now)) {
            return None;
        }
        self.0.insert(name.to_owned(), (now, total));
        Some(increase)
    }
}

/// A lasting condition about a subject. It is logged at once for a new subject, and then once a minute.
#[derive(Default)]
pub(super) struct Reminder(Option<(String, Instant)>);

impl Reminder {
    pub(super) fn is_due(&mut self, subject: &str, now: Instant) -> bool {
        let is_due = self.0.as_ref().is_none_or(|(known, at)| known != subject || is_time_to_repeat(*at, now));
        if is_due {
            self.0 = Some((subject.to_owned(), now));
        }
        is_due
    }
}

/// A line about an outage that is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OutageLine {
    /// The outage continues. The requests are counted since the previous line.
    Continues {
        duration: Duration,
        failed: u64,
        accepted: u64,
    },
    Recovered {
        duration: Duration,
    },
}

struct Outage {
    began: Instant,
    /// The first failure since the last success, or `None` if the last request succeeded.
    failing_since: Option<Instant>,
    failed_at: Instant,
    /// The first success after the last failure.
    accepted_at: Instant,
    logged_at: Instant,
    is_flapping: bool,
    is_refusal_logged: bool,
    failed: u64,
    accepted: u64,
}

/// Tracks the failures and successes of one destination.
#[derive(Default)]
pub(super) struct Outages {
    current: Option<Outage>,
    recovered_at: Option<Instant>,
}

impl Outages {
    /// Returns whether this failure is to be logged: it begins an outage, or is the first refusal in one.
    pub(super) fn failed(&mut self, is_refusal: bool, now: Instant) -> bool {
        let is_first = self.current.is_none();
        let outage = self.current.get_or_insert_with(|| Outage {
            began: now,
            failing_since: None,
            failed_at: now,
            accepted_at: now,
            logged_at: now,
            is_flapping: self.recovered_at.is_some_and(|at| !is_time_to_repeat(at, now)),
            is_refusal_logged: false,
            failed: 0,
            accepted: 0,
        });
        outage.failing_since.get_or_insert(now);
        outage.failed_at = now;
        outage.failed += 1;
        let is_first_refusal = is_refusal && !std::mem::replace(&mut outage.is_refusal_logged, true);
        is_first || is_first_refusal
    }

    pub(super) fn succeeded(&mut self, now: Instant) -> Option<OutageLine> {
        let outage = self.current.as_mut()?;
        outage.accepted += 1;
        let failed_for = now.saturating_duration_since(outage.failing_since.take()?);
        outage.accepted_at = now;
        if outage.is_flapping && failed_for < LONG_FAILURE { None } else { self.recover(now) }
    }

    /// Returns the reminder or the late recovery that is due. Call it periodically.
    pub(super) fn due(&mut self, has_backlog: bool, now: Instant) -> Option<OutageLine> {
        let outage = self.current.as_mut()?;
        if is_time_to_repeat(outage.failed_at, now) {
            if outage.failing_since.is_none() {
                return self.recover(now);
            }
            if !has_backlog {
                // The records were dropped or quarantined, which is logged; nothing shows that the backend recovered.
                self.current = None;
                return None;
            }
        }
        if !is_time_to_repeat(outage.logged_at, now) {
            return None;
        }
        outage.logged_at = now;
        Some(OutageLine::Continues {
            duration: now.saturating_duration_since(outage.began),
            failed: std::mem::take(&mut outage.failed),
            accepted: std::mem::take(&mut outage.accepted),
        })
    }

    fn recover(&mut self, now: Instant) -> Option<OutageLine> {
        let outage = self.current.take()?;
        self.recovered_at = Some(now);
        Some(OutageLine::Recovered { duration: outage.accepted_at.saturating_duration_since(outage.began) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn clock() -> impl Fn(u64) -> Instant {
        let start = Instant::now();
        move |seconds| start + Duration::from_secs(seconds)
    }

    /// Simulates one request per second, with the outcome given by `accepts`. Returns each log line with its second.
    fn lines(seconds: u64, accepts: impl Fn(u64) -> bool) -> Vec<String> {
        let mut outages = Outages::default();
        let at = clock();
        let mut lines = Vec::new();
        for second in 0..seconds {
            let mut line = None;
            if accepts(second) {
                line = outages.succeeded(at(second));
            } else if outages.failed(false, at(second)) {
                lines.push(format!("{second}: began"));
            }
            lines.extend(line.or_else(|| outages.due(true, at(second))).map(|line| match line {
                OutageLine::Continues { duration, failed, accepted } => {
                    format!("{second}: for {duration:?}, {failed} failed, {accepted} accepted")
                }
                OutageLine::Recovered { duration } => format!("{second}: recovered after {duration:?}"),
            }));
        }
        lines
    }

    #[test]
    fn an_outage_is_logged_at_its_beginning_once_a_minute_and_at_its_end() {
        let expected = [
            "5: began",
            "65: for 60s, 61 failed, 0 accepted",
            "125: for 120s, 60 failed, 0 accepted",
            "155: recovered after 150s",
        ];
        assert_eq!(lines(600, |second| !(5..155).contains(&second)), expected);
    }

    #[test]
    fn a_backend_that_fails_every_second_request_causes_one_line_a_minute() {
        let expected = [
            "0: began",
            "1: recovered after 1s",
            "2: began",
            "62: for 60s, 31 failed, 30 accepted",
            "122: for 120s, 30 failed, 30 accepted",
            "182: for 180s, 3 failed, 57 accepted",
            "188: recovered after 127s",
        ];
        assert_eq!(lines(600, |second| second % 2 == 1 || second > 128), expected);
    }

    #[test]
    fn each_of_several_long_outages_in_a_row_is_logged_without_delay() {
        let expected = ["0: began", "20: recovered after 20s", "25: began", "45: recovered after 20s"];
        assert_eq!(lines(50, |second| second % 25 >= 20), expected);
    }

    #[test]
    fn the_first_refusal_of_an_outage_is_logged() {
        let mut outages = Outages::default();
        let at = clock();
        let logged = [false, false, true, false, true].map(|is_refusal| outages.failed(is_refusal, at(0)));
        assert_eq!(logged, [true, false, true, false, false]);
    }

    #[test]
    fn an_outage_whose_backlog_was_dropped_ends_without_a_recovery() {
        let mut outages = Outages::default();
        let at = clock();
        outages.failed(false, at(0));
        assert!(outages.due(true, at(60)).is_some(), "a long Retry-After does not end the outage");
        assert_eq!(outages.due(false, at(120)), None);
        assert_eq!(outages.succeeded(at(9_000)), None);
    }

    #[test]
    fn a_new_reason_is_logged_immediately_and_then_once_a_minute_with_the_records_since() {
        let mut totals = Totals::default();
        let at = clock();
        assert_eq!(totals.due("refused", 3, at(0)), Some(3));
        assert_eq!(totals.due("refused", 9, at(1)), None);
        assert_eq!(totals.due("too_large", 1, at(1)), Some(1), "a new reason should be logged immediately");
        assert_eq!(totals.due("refused", 12, at(61)), Some(9));
        assert_eq!(totals.due("refused", 12, at(200)), None, "the total has not changed");
    }

    #[test]
    fn a_subject_is_logged_once_a_minute_and_another_one_immediately() {
        let mut reminder = Reminder::default();
        let at = clock();
        assert!(reminder.is_due("a", at(0)));
        assert!(!reminder.is_due("a", at(59)));
        assert!(reminder.is_due("b", at(1)));
        assert!(reminder.is_due("b", at(61)));
    }
}
