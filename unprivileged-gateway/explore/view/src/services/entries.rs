//! Decides which marks are incidents.
//!
//! A mark needs more evidence than chance gives to any track in any period, and requests must suffer at an entry that
//! leads to it. An *entry* is a service whose requests do not all come from other known services, such as a frontend
//! or the consumer of a queue. Only the figures are used, because the gauge of incidents reads no traces.

use super::Snapshot;
use super::baseline::Mark;
use super::chance::EVIDENCE_MIN;
use super::periods::POINTS;
use super::service::Readings;
use super::track::Track;
use crate::counts::Counts;
use api::Symptom;
use std::collections::BTreeSet;

/// The probability with which chance may give an incident, in all periods of all tracks together.
const CHANCE_MAX: f64 = 0.015;
/// Other services make all requests of a service if they make this share. Some calls are counted late, or are lost.
const CALLED_SHARE_MIN: f64 = 0.8;
/// An entry must have this many bad requests for each bad record, since a request can make several calls.
const FELT_SHARE_MIN: f64 = 0.25;
/// A mean delay is felt from this share of the entry's median duration on.
const FELT_DELAY_MIN: f64 = 0.25;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Verdict {
    /// The mark may be chance, and is listed only as a part of another one.
    #[default]
    Unproven,
    /// No request at an entry suffers, so only the page of the service lists it.
    Internal,
    Incident,
}

impl Readings<'_> {
    pub(super) fn marks_of_requests(&self) -> impl Iterator<Item = &Mark> {
        self.routes.iter().flat_map(|(_, reading)| &reading.marks).chain(&self.requests.marks)
    }

    /// Returns the marks of its requests that overlap another mark.
    fn marks_during(&self, mark: &Mark) -> impl Iterator<Item = &Mark> {
        let overlaps = |own: &Mark| own.since_ms < mark.until_ms && mark.since_ms < own.until_ms;
        self.marks_of_requests().filter(move |own| own.evidence >= EVIDENCE_MIN && overlaps(own))
    }

    /// Whether most bad requests of one of its marks come from outside, as on a public route of an internal service.
    fn has_outside_requests_in(&self, own: &Mark, callers: &[(&str, &Track)]) -> bool {
        let periods = self.clock.covered(own.since_ms..own.until_ms);
        let requests = self.service.requests.sum(periods.clone());
        let calls = callers.iter().fold(Counts::default(), |sum, (_, calls)| sum.merge(&calls.sum(periods.clone())));
        let outside = requests.records.saturating_sub(calls.records);
        let unseen_by_callers = requests.bad(own.slow_above_ms).saturating_sub(calls.bad(own.slow_above_ms));
        2 * outside.min(unseen_by_callers) > own.bad
    }

    /// Whether its requests from outside suffer from a mark of its own, or of a service that it calls.
    fn suffers_as_entry(&self, mark: &Mark, callers: &[(&str, &Track)]) -> bool {
        let calls: f64 = callers.iter().map(|(_, calls)| calls.records()).sum();
        if calls >= CALLED_SHARE_MIN * self.service.requests.records() {
            return self.marks_during(mark).any(|own| self.has_outside_requests_in(own, callers));
        }
        if self.marks_during(mark).next().is_some() {
            return true;
        }

        // The requests that reach a rarely used service can be too few to mark the entry.
        let requests = self.service.requests.sum(self.clock.covered(mark.since_ms..mark.until_ms));
        let felt_from = FELT_SHARE_MIN * mark.bad.min(requests.records).max(1) as f64;
        if mark.symptom == Symptom::Errors {
            return requests.failures as f64 - self.requests.usual_failure_share * requests.records as f64 >= felt_from;
        }
        let felt_from_ms = FELT_DELAY_MIN * requests.percentile_ms(50).unwrap_or(f64::MAX);
        mark.mean_ms - mark.usual_mean_ms >= felt_from_ms
            && requests.bad(Some(mark.extra() / mark.bad as f64)) as f64 >= felt_from
    }
}

impl Snapshot<'_> {
    /// Judges a mark of the requests or the calls of a service.
    pub(super) fn verdict(&self, service: &str, mark: &Mark) -> Verdict {
        if mark.evidence < (self.tracks as f64 * POINTS as f64 / CHANCE_MAX).ln() {
            return Verdict::Unproven;
        }

        let mut seen = BTreeSet::new();
        let mut waiting = vec![service];
        while let Some(name) = waiting.pop() {
            let Some(service) = self.service(name).filter(|_| seen.insert(name)) else { continue };
            let callers = self.callers.get(name).map_or(&[][..], Vec::as_slice);
            if service.suffers_as_entry(mark, callers) {
                return Verdict::Incident;
            }
            waiting.extend(callers.iter().map(|(caller, _)| caller));
        }
        Verdict::Internal
    }
}
