//! Tests whether chance explains the failed or the slow records of a time. Marks and incidents all use this test.
//!
//! Its result, the *evidence*, is the logarithm of a likelihood ratio, so chance gives an evidence of `e` about once in
//! `exp(e)` times. Chance includes three things that healthy systems do:
//!
//! - Each record is bad as often as before. A short baseline allows more, because both shares are estimated.
//! - The odds of a bad record, and all durations, drift by up to a factor of two.
//! - All records of a few seconds are bad together, as in a pause of the garbage collector.

use crate::counts::Counts;
use api::Symptom;

/// Chance gives this much evidence once in a thousand periods.
pub(super) const EVIDENCE_MIN: f64 = 7.0;
/// A value has changed if it is more than this multiple of the usual one.
pub(super) const CHANGED_ABOVE: f64 = 2.0;
/// A smaller increase is no slowdown, because short durations double with any load on the machine.
const INCREASE_MS_MIN: f64 = 5.0;
/// Each is tried as the usual duration, because a slowdown may hit all records or only a few. The median is not, since
/// it jumps when a route has two kinds of request.
const PERCENTILES: [u64; 4] = [75, 90, 99, 100];
/// A higher share of failed requests is never usual, even if they have failed from the start.
const USUAL_FAILURES_MAX: Tally = Tally { bad: 200.0, good: 800.0 };
/// One period in seven is taken to have a burst, and one burst in seven to last for more than seven seconds.
const BURST_EVIDENCE: f64 = 2.0;
const BURST_MEAN_MS: f64 = 3_500.0;

#[derive(Clone, Copy, Default)]
struct Tally {
    bad: f64,
    good: f64,
}

impl Tally {
    /// Counts the records above a duration, or else the failures.
    fn of(counts: &Counts, slow_above_ms: Option<f64>) -> Tally {
        let bad = counts.bad(slow_above_ms);
        Tally { bad: bad as f64, good: counts.records.saturating_sub(bad) as f64 }
    }

    fn share(self) -> f64 {
        self.bad / (self.bad + self.good)
    }

    /// Returns the logarithm of the probability of these records, if each is bad with the probability `share`.
    fn likelihood(self, share: f64) -> f64 {
        self.bad * share.max(f64::MIN_POSITIVE).ln() + self.good * (1.0 - share).max(f64::MIN_POSITIVE).ln()
    }
}

/// How many more of some records are bad than chance allows.
#[derive(Clone, Copy, Default)]
pub(super) struct Excess {
    /// This is 0 unless more are bad.
    pub(super) evidence: f64,
    /// The duration above which a record is bad, or `None` if the failed ones are.
    pub(super) slow_above_ms: Option<f64>,
    found: Tally,
    allowed: Tally,
}

impl Excess {
    pub(super) fn of(symptom: Symptom, counts: &Counts, usual: &Counts) -> Excess {
        if symptom == Symptom::Errors {
            let mut usual = Tally::of(usual, None);
            // Any share of log lines may usually be errors.
            if counts.has_durations() && usual.bad >= USUAL_FAILURES_MAX.share() * (usual.bad + usual.good) {
                usual = USUAL_FAILURES_MAX;
            }
            return Excess::new(counts, None, usual);
        }

        let mut largest = Excess::default();
        for usual_ms in PERCENTILES.into_iter().filter_map(|percent| usual.percentile_ms(percent)) {
            let slow_above_ms = (CHANGED_ABOVE * usual_ms).max(usual_ms + INCREASE_MS_MIN);
            let excess = Excess::new(counts, Some(slow_above_ms), Tally::of(usual, Some(usual_ms)));
            if excess.evidence > largest.evidence {
                largest = excess;
            }
        }
        largest
    }

    fn new(counts: &Counts, slow_above_ms: Option<f64>, usual: Tally) -> Excess {
        let found = Tally::of(counts, slow_above_ms);
        // The added half keeps a bad record possible after none has been seen.
        let allowed = Tally { bad: CHANGED_ABOVE * (usual.bad + 0.5), ..usual };
        let mut evidence = 0.0;
        if found.share() > allowed.share() {
            let both = Tally { bad: found.bad + allowed.bad, good: found.good + allowed.good };
            evidence = found.likelihood(found.share()) + allowed.likelihood(allowed.share());
            evidence -= both.likelihood(both.share());
        }
        Excess { evidence, slow_above_ms, found, allowed }
    }

    /// Returns the evidence that remains if the records, which span `length_ms`, may have met one burst.
    pub(super) fn evidence_beyond_burst(&self, length_ms: u64) -> f64 {
        let burst_ms = (self.found.share() - self.allowed.share()) * length_ms as f64;
        self.evidence.min(BURST_EVIDENCE + burst_ms / BURST_MEAN_MS).max(0.0)
    }

    /// Returns the evidence that later records are as good as usual again. It is negative if they are still bad.
    pub(super) fn evidence_of_recovery(&self, later: &Counts) -> f64 {
        let later = Tally::of(later, self.slow_above_ms);
        let bad_share = Tally { good: self.found.good + 0.5, ..self.found }.share();
        later.likelihood(self.allowed.share()) - later.likelihood(bad_share)
    }
}
