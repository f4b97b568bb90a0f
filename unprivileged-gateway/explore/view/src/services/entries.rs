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
use api::Symptom;
use std::collections::BTreeSet;

/// The probability with which chance may give an incident, in all periods of all tracks together.
const CHANCE_MAX: f64 = 0.015;
/// A service is no entry if other services make this share of its requests. Some calls are counted late, or are lost.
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

    /// Whether its requests suffer from a mark of its own, or of a service that it calls.
    fn suffers_from(&self, mark: &Mark) -> bool {
        let is_at_once = |own: &Mark| own.since_ms < mark.until_ms && mark.since_ms < own.until_ms;
        if self.marks_of_requests().any(|own| own.evidence >= EVIDENCE_MIN && is_at_once(own)) {
            return true;
        }

        // The requests that reach a rarely used service can be too few to mark the entry.
        let requests = self.service.requests.sum(self.clock.covered(mark.since_ms..mark.until_ms));
        let delay_ms = (mark.symptom == Symptom::Delay).then(|| mark.extra() / mark.bad as f64);
        let felt_from_ms = FELT_DELAY_MIN * requests.percentile_ms(50).unwrap_or(f64::MAX);
        (delay_ms.is_none() || mark.mean_ms - mark.usual_mean_ms >= felt_from_ms)
            && requests.bad(delay_ms) as f64 >= FELT_SHARE_MIN * mark.bad.min(requests.records).max(1) as f64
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
            let calls: f64 = callers.iter().map(|(_, calls)| calls.records()).sum();
            if calls < CALLED_SHARE_MIN * service.service.requests.records() && service.suffers_from(mark) {
                return Verdict::Incident;
            }
            waiting.extend(callers.iter().map(|(caller, _)| caller));
        }
        Verdict::Internal
    }
}
