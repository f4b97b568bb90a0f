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

pub(super) enum Excess {
    Refusals,
    FullWal,
    /// This destination is too slow.
    Backlog(String),
}

/// Returns why the test must end, given the readings of the current step. The first one is from before its load.
pub(super) fn reason(readings: &[Reading], rate: u32) -> Option<Excess> {
    let (first, last) = (readings.first()?, readings.last()?);
    if last.has_refusal {
        return Some(Excess::Refusals);
    }
    if last.values.wal_fill > WAL_FILL_MAX {
        return Some(Excess::FullWal);
    }

    let recent = readings.last_chunk::<BACKLOG_READINGS>()?;
    for destination in last.values.destinations() {
        let growth =
            |reading: &Reading| reading.values.get(WAITING, &destination) - first.values.get(WAITING, &destination);
        let is_large = recent.iter().all(|reading| growth(reading) > BACKLOG_SECONDS * f64::from(rate));
        if is_large && growth(last) > growth(&recent[0]) {
            return Some(Excess::Backlog(destination));
        }
    }
    None
}

impl Excess {
    /// `readings` are all of the step, including those after its load.
    pub(super) fn describe(&self, readings: &[Reading], rate: u32) -> String {
        let destination = match self {
            Excess::Refusals => return "the replicas refused records".to_owned(),
            Excess::FullWal => return "the backlog filled the WAL of a replica to 70 %".to_owned(),
            Excess::Backlog(destination) => destination,
        };

        // A destination takes all that it can only while records wait for it.
        let waiting = |reading: &Reading| reading.values.get(WAITING, destination);
        let before = readings.first().map_or(0.0, waiting);
        let busy = Vec::from_iter(readings.iter().filter(|reading| waiting(reading) > before + f64::from(rate)));
        let [first, .., last] = busy[..] else { return format!("`{destination}` kept a backlog") };
        let delivered = last.values.sent_since(&first.values, destination) / (last.at_s - first.at_s);
        format!("`{destination}` fell behind, and took {} a second", grouped(delivered as u64))
    }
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
        Some(reason(&readings, 100)?.describe(&readings, 100))
    }

    #[test]
    fn only_a_backlog_that_keeps_growing_ends_the_test() {
        let growing = "`b` fell behind, and took 80 a second";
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
