//! Decides whether a rate is more than the replicas or their backends can take.
//!
//! Every destination of logs counts, because the backlog of any of them fills the WAL that other senders need.

use super::Reading;
use super::replicas::WAITING;
use crate::report::output::grouped;

/// A backlog lasts if it has more than this many seconds of the rate in this many readings in a row, and has grown.
const BACKLOG_SECONDS: f64 = 3.0;
const BACKLOG_READINGS: usize = 5;
/// The rest of a WAL is left to the other senders. Delivered records that are retained fill it only to 60 %.
const WAL_FILL_MAX: f64 = 0.7;

/// Returns why the test must end, given the readings of the current step. The first one is from before its load.
pub(super) fn reason(readings: &[Reading], rate: u32) -> Option<String> {
    let (first, last) = (readings.first()?, readings.last()?);
    if last.has_refusal {
        return Some("the replicas refused records".to_owned());
    }
    if last.values.wal_fill > WAL_FILL_MAX {
        return Some("the backlog filled the WAL of a replica to 70 %".to_owned());
    }

    let recent = readings.last_chunk::<BACKLOG_READINGS>()?;
    for destination in last.values.destinations() {
        let growth =
            |reading: &Reading| reading.values.get(WAITING, &destination) - first.values.get(WAITING, &destination);
        let is_large = recent.iter().all(|reading| growth(reading) > BACKLOG_SECONDS * f64::from(rate));
        if is_large && growth(last) > growth(&recent[0]) {
            let delivered = last.values.sent_since(&recent[0].values, &destination) / (last.at_s - recent[0].at_s);
            let delivered = grouped(delivered as u64);
            return Some(format!("the backlog of `{destination}` kept growing, while it took {delivered} a second"));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::super::replicas::{Replicas, SENT, WAL_FILL};
    use super::*;

    /// Returns the reason for a step of 100 records a second, in which the second destination has these backlogs.
    fn reason_for(backlogs: &[u32], fill: f64) -> Option<String> {
        let mut readings = Vec::new();
        for (at, backlog) in backlogs.iter().enumerate() {
            let page = format!(
                "{SENT}{{destination=\"a\"}} 0\n{SENT}{{destination=\"b\"}} {}\n\
                 {WAITING}{{destination=\"b\"}} {backlog}\n{WAL_FILL}{{signal=\"logs\"}} {fill}\n",
                at * 80
            );
            let pages = [1, 2].map(|port| (([127, 0, 0, 1], port).into(), page.clone()));
            let values = Replicas::default().update(&pages, &[]);
            readings.push(Reading { at_s: 2.0 * at as f64, accepted: 0, has_refusal: false, replicas: 2, values });
        }
        reason(&readings, 100)
    }

    #[test]
    fn only_a_backlog_that_keeps_growing_ends_the_test() {
        let growing = "the backlog of `b` kept growing, while it took 80 a second";
        assert_eq!(reason_for(&[0, 160, 200, 240, 280, 320], 0.1).as_deref(), Some(growing));
        assert_eq!(reason_for(&[0, 100, 200, 240, 280, 320], 0.1), None);
        assert_eq!(reason_for(&[0, 500, 450, 400, 350, 300], 0.1), None);
        assert_eq!(reason_for(&[900, 910, 920, 930, 940, 950], 0.1), None);
    }

    #[test]
    fn the_fullest_wal_counts_and_not_the_sum_of_all() {
        assert_eq!(reason_for(&[0, 0], 0.6), None);
        assert!(reason_for(&[0, 0], 0.8).is_some());
    }
}
