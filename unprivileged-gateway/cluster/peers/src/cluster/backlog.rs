//! Decides when this member reports its backlog, so that the other members know about it if this one crashes.

use super::HandOverInfo;
use ::cluster::{BacklogReport, Name};
use std::time::Duration;
use tokio::time::Instant;

/// The interval between reports. A backlog that appears or becomes empty is reported sooner.
const REPORT_EVERY: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct BacklogReporter {
    number: u64,
    /// The time of the last report, and whether it had records. If this is `None`, the next report is due.
    last: Option<(Instant, bool)>,
}

impl BacklogReporter {
    /// Makes the next report due at once, for a new member or before leaving.
    pub(super) fn expedite(&mut self) {
        self.last = None;
    }

    /// Returns the reports to send now, with this member's own first, or `None` if nothing is due.
    pub(super) fn take_due(&mut self, info: &HandOverInfo, me: &Name, incarnation: u64) -> Option<Vec<BacklogReport>> {
        let (records, bytes) = (info.backlog)();
        if self.last.is_some_and(|(at, had_records)| at.elapsed() < REPORT_EVERY && had_records == (records > 0)) {
            return None;
        }
        self.number += 1;
        self.last = Some((Instant::now(), records > 0));

        let of_member = BacklogReport { member: me.clone(), incarnation, number: self.number, records, bytes };
        let mut reports = match &info.ephemeral_disk {
            None => vec![of_member],
            // No volume remains under the member's name, so the backlog is reported under that of the disk.
            Some(disk) => {
                let of_disk = BacklogReport::of_disk(me, disk, telemetry::unix_ms(), records, bytes);
                vec![BacklogReport { records: 0, bytes: 0, ..of_member }, info.orphans.refresh_disk(of_disk)]
            }
        };
        reports.extend(info.orphans.take_relayed(reports.len()));
        Some(reports)
    }
}
