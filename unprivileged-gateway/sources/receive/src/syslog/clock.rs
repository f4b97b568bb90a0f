//! Completes the times of messages with a year and a zone, and finds those that cannot be right.

use super::message::Message;
use config::TimeSource;
use logs::time::{Reference, TimeZone, Written};

const SECOND_NS: u64 = 1_000_000_000;
const HOUR_NS: u64 = 3600 * SECOND_NS;
/// An older time comes from a clock that was never set, or has gone back. Loki would reject it by default.
const YEARLESS_AGE_NS_MAX: u64 = 7 * 24 * HOUR_NS;
const AGE_NS_MAX: u64 = 2 * 365 * 24 * HOUR_NS;
/// A device is taken to be in another zone if its time is behind by a multiple of half an hour, within this tolerance.
const ZONE_WITHIN_NS: u64 = 90 * SECOND_NS;
const ZONE_BEHIND_NS_MAX: u64 = 26 * HOUR_NS;

/// What to do with the time that a sender has written into a message.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum MessageTime {
    /// The record gets this time, in Unix nanoseconds.
    Valid(u64),
    /// The message has no time, or the settings ask for the time of receipt.
    Unused,
    /// The time cannot be right.
    Wrong,
}

pub(super) struct Clock {
    source: TimeSource,
    zone: TimeZone,
    /// The last result is cached, because most messages repeat the time of the previous one.
    last: Option<ResolvedTime>,
}

struct ResolvedTime {
    written: Written,
    receipt_second: u64,
    /// The time in Unix nanoseconds, or `None` if it cannot be right.
    at: Option<u64>,
}

impl Clock {
    pub(super) fn new(source: TimeSource, zone: TimeZone) -> Clock {
        Clock { source, zone, last: None }
    }

    /// Completes and checks the message's own time. `now` is the time of receipt.
    ///
    /// `has_right_zone` belongs to the stream. It is set by the first time that does not look like one of a zone
    /// further west, so that a backlog is not mistaken for such a zone when its age passes a full hour.
    #[inline]
    pub(super) fn time_of(&mut self, message: &Message<'_>, now: u64, has_right_zone: &mut bool) -> MessageTime {
        if self.source == TimeSource::Receipt || message.time_text.is_empty() {
            return MessageTime::Unused;
        }
        let Some(written) = message.time else { return MessageTime::Wrong };
        // The time of receipt is corrected later, but a year that was taken from it would stay.
        if !written.has_year() && telemetry::kernel_clock::is_doubted() {
            return MessageTime::Wrong;
        }
        let Some(at) = self.resolve(written, now) else { return MessageTime::Wrong };
        if !*has_right_zone && !written.has_zone() && is_behind_by_a_zone(now.saturating_sub(at)) {
            return MessageTime::Wrong;
        }
        *has_right_zone = true;
        MessageTime::Valid(at)
    }

    #[inline]
    fn resolve(&mut self, written: Written, now: u64) -> Option<u64> {
        let receipt_second = now / SECOND_NS;
        if let Some(last) = &self.last
            && last.written == written
            && last.receipt_second == receipt_second
        {
            return last.at;
        }
        let earliest = now.saturating_sub(if written.has_year() { AGE_NS_MAX } else { YEARLESS_AGE_NS_MAX });
        let at = written.resolve(Some(&self.zone), &self.zone, Reference::of_receipt(now)).filter(|at| *at >= earliest);
        self.last = Some(ResolvedTime { written, receipt_second, at });
        at
    }
}

/// Whether an age is close to 1 h, 1.5 h, 2 h and so on. For example, 59 and 91 minutes are, but 30 and 75 are not.
fn is_behind_by_a_zone(age_ns: u64) -> bool {
    let with_margin = age_ns + ZONE_WITHIN_NS;
    (HOUR_NS..=ZONE_BEHIND_NS_MAX).contains(&with_margin) && with_margin % (HOUR_NS / 2) <= 2 * ZONE_WITHIN_NS
}
