//! Checks what the traces show against the figures, which cover all requests and calls and not only the drawn ones.

use super::super::Snapshot;
use super::super::service::since_ms;
use super::super::track::Reading;
use super::compare::{Change, Finding, Place};
use api::{NodeName, Symptom};

/// Another caller shows that a callee works if it would have had this many failures at the same share.
const EXPECTED_FAILURES_MIN: f64 = 8.0;
/// A time that the figures do not mark must be this multiple of the usual one.
const GROWN_FROM: f64 = 2.0;

impl Snapshot<'_> {
    fn calls_of(&self, caller: &str, callee: &NodeName) -> Option<&Reading> {
        self.service(caller)?.calls.iter().find(|(node, _)| *node == callee).map(|(_, calls)| calls)
    }

    pub(super) fn has_mark(&self, caller: &str, callee: &NodeName, symptom: Symptom) -> bool {
        self.calls_of(caller, callee).is_some_and(|calls| since_ms(calls, symptom).is_some())
    }

    /// Whether the other callers of a node do not have the failures that one caller has.
    pub(super) fn is_reached_by_others(&self, caller: &str, callee: &NodeName) -> bool {
        let Some(own) = self.calls_of(caller, callee) else { return false };
        let others = self.services.iter().filter(|service| service.name != caller);
        let others = others.filter_map(|service| self.calls_of(service.name, callee));

        let (calls, failures) = others.fold((0, 0), |sum, it| (sum.0 + it.counts.records, sum.1 + it.counts.failures));
        let expected = own.counts.failed_share() * calls as f64;
        expected >= EXPECTED_FAILURES_MIN && failures as f64 <= expected / 4.0
    }

    /// Whether the figures agree with a difference. Everyday failures and delays are among the drawn traces too, and
    /// tail sampling favours them. The figures may miss a short delay, so that is credible if most traces have it.
    pub(super) fn confirms(&self, finding: &Finding<'_>, symptom: Symptom, is_in_most: bool) -> bool {
        let Place { service, change } = &finding.place;
        let is_marked = |symptom| self.service(service).is_some_and(|it| it.since_ms(symptom).is_some());
        let has_grown = finding.usual > 0.0 && finding.value >= GROWN_FROM * finding.usual;
        let can_be_failure = symptom == Symptom::Errors || is_in_most;

        match change {
            Change::Fails => can_be_failure && is_marked(Symptom::Errors),
            Change::CallsFail(callee) | Change::CallsLost(callee) => {
                can_be_failure && self.has_mark(service, callee, Symptom::Errors)
            }
            Change::CallTime(callee) => is_in_most && has_grown || self.has_mark(service, callee, Symptom::Delay),
            Change::OwnTime => has_grown || is_marked(Symptom::Delay),
            Change::Stall => is_in_most,
            _ => true,
        }
    }
}
