//! Counts what the rules did to the records of a request or a file. The caller reports it once the rest is stored.

use crate::InDoubt;
use crate::effect::Effect;
use crate::{ErrorMode, Rule};
use expression::{Condition, Fault, Record};
use logs::parse::Failure;
use metrics::derived::Measurements;
use metrics::sum::Part;
use model::envelope::IntakeMetadata;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

/// The maximum number of values that one tally lists as above their quota. Further ones are added to the last.
const EXCEEDED_MAX: usize = 64;
const VALUE_BYTES_MAX: usize = 128;
/// The maximum number of steps that one tally keeps.
const STEPS_MAX: usize = 1_000;

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Tally {
    /// The number of records that each stage dropped.
    pub dropped: Vec<(Arc<str>, u32)>,
    /// The number of records that did not get all that a rule asks for.
    pub failed: Vec<((Arc<str>, Failure), u32)>,
    pub exceeded: Vec<Exceeded>,
    pub rules: Vec<RuleCounts>,
    /// The first failure of a rule whose mode is [`ErrorMode::Propagate`].
    pub propagated: Option<String>,
    pub steps: Vec<Step>,
    /// The values of each stage `metric`.
    pub measured: Vec<(Arc<str>, Measurements)>,
    /// The samples that the stages `sum` have taken, and their size.
    pub summed: Vec<Part>,
    pub(crate) summed_bytes: usize,
    /// The [`metrics::retried::request_id`] of OTLP metrics, and the number of points that stages `sum` have seen.
    pub(crate) request_id: u128,
    pub(crate) points_seen: u64,
    /// The quotas that refuse senders, and that some record was within.
    admitted: Vec<Arc<str>>,
    /// The receive time of the records in Unix nanoseconds.
    pub(crate) now: u64,
}

/// The numbers of records that one rule has worked on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RuleCounts {
    pub rule: Arc<str>,
    pub seen: u32,
    pub matched: u32,
    /// This includes the records that it has dropped.
    pub changed: u32,
    pub failed: u32,
    /// What has failed, and why. It quotes the configuration, but no record.
    pub example: Option<String>,
}

/// The result of one statement for one record.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Step {
    pub rule: Arc<str>,
    pub statement: String,
    pub result: StepResult,
    /// The path and the value of each field that the statements of the rule have changed so far.
    pub fields: Vec<(String, String)>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum StepResult {
    /// The condition of the statement does not hold.
    #[default]
    Skipped,
    Ran,
    Failed(String),
}

/// The records that were above the quota of one value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Exceeded {
    pub stage: Arc<str>,
    pub value: Vec<u8>,
    pub records: u32,
    /// If the stage refuses senders, this is the time after which the value is within its quota again.
    pub retry_after: Option<Duration>,
}

impl Tally {
    /// Returns an empty tally for the records of a request.
    pub fn of(intake_meta: &IntakeMetadata) -> Tally {
        Tally { now: intake_meta.received_at, ..Tally::default() }
    }

    /// Returns the quota for which a request of `records` records is refused. That requires all its records to be above
    /// the quota, so that no other sender is affected.
    pub fn refusing(&self, records: u32) -> Option<&Exceeded> {
        let kept = records.saturating_sub(self.dropped_total());
        self.exceeded.iter().find(|one| {
            one.retry_after.is_some() && !self.admitted.contains(&one.stage) && self.records_above(&one.stage) >= kept
        })
    }

    fn records_above(&self, quota: &Arc<str>) -> u32 {
        self.exceeded.iter().filter(|one| one.stage == *quota).map(|one| one.records).sum()
    }

    pub(crate) fn add_to_sums(&mut self, part: Part) {
        self.summed_bytes += part.bytes();
        self.summed.push(part);
    }

    pub(crate) fn note_within_quota(&mut self, stage: &Arc<str>) {
        if !self.admitted.contains(stage) {
            self.admitted.push(stage.clone());
        }
    }

    pub(crate) fn count_exceeded(
        &mut self,
        stage: &Arc<str>,
        value: &[u8],
        records: u32,
        retry_after: Option<Duration>,
    ) {
        let value = &value[..value.len().min(VALUE_BYTES_MAX)];
        let is_full = self.exceeded.len() >= EXCEEDED_MAX;
        match self.exceeded.iter_mut().rfind(|one| one.stage == *stage && (one.value == value || is_full)) {
            Some(one) => one.records = one.records.saturating_add(records),
            None => self.exceeded.push(Exceeded { stage: stage.clone(), value: value.to_vec(), records, retry_after }),
        }
    }

    pub fn dropped_total(&self) -> u32 {
        self.dropped.iter().fold(0, |sum, (_, records)| sum.saturating_add(*records))
    }

    pub fn fail(&mut self, rule: &Arc<str>, failure: Failure) {
        match self.failed.iter_mut().find(|((name, reason), _)| name == rule && *reason == failure) {
            Some((_, sum)) => *sum = sum.saturating_add(1),
            None => self.failed.push(((rule.clone(), failure), 1)),
        }
    }

    pub fn count_drops(&mut self, stage: &Arc<str>, records: u32) {
        match self.dropped.iter_mut().find(|(name, _)| name == stage) {
            Some((_, sum)) => *sum = sum.saturating_add(records),
            None if records > 0 => self.dropped.push((stage.clone(), records)),
            None => {}
        }
    }

    #[inline]
    pub(crate) fn of_rule<'t>(&'t mut self, rule: &'t Rule) -> RuleTally<'t> {
        let is_own = |counts: &RuleCounts| Arc::ptr_eq(&counts.rule, &rule.name);
        // The position differs from the rule's index only if the rules were reloaded meanwhile.
        let at = if self.rules.get(rule.index).is_some_and(is_own) {
            rule.index
        } else if let Some(at) = self.rules.iter().position(is_own) {
            at
        } else {
            self.rules.push(RuleCounts { rule: rule.name.clone(), ..RuleCounts::default() });
            self.rules.len() - 1
        };
        RuleTally { rule, all: self, at, has_failed: false }
    }

    /// Returns the counts and resets them.
    pub fn take(&mut self) -> Tally {
        std::mem::replace(self, Tally { now: self.now, ..Tally::default() })
    }
}

/// Counts for one rule.
pub(crate) struct RuleTally<'t> {
    pub(crate) rule: &'t Rule,
    pub(crate) all: &'t mut Tally,
    /// The position of the rule's counts in `all.rules`.
    at: usize,
    /// Whether a failure was counted for the current record.
    has_failed: bool,
}

impl RuleTally<'_> {
    /// Begins a record, and returns whether the rule's `where` selects it.
    #[inline]
    pub(crate) fn selects(&mut self, record: &dyn Record) -> bool {
        self.has_failed = false;
        let result = self.rule.selects(record).inspect_err(|fault| self.undecided("where", fault));
        result.unwrap_or(self.rule.in_doubt == InDoubt::Selects)
    }

    /// A condition that fails is counted under `key`, and does not hold.
    #[inline]
    pub(crate) fn holds(&mut self, key: &str, condition: &Condition, record: &dyn Record) -> bool {
        condition.decide(record).inspect_err(|fault| self.undecided(key, fault)).unwrap_or(false)
    }

    /// An unknown pod is no fault of the sender, so it is counted apart and refuses no request.
    #[cold]
    pub(crate) fn undecided(&mut self, key: &str, fault: &Fault) {
        match fault {
            Fault::Unknown => self.all.fail(&self.rule.name, Failure::PodUnknown),
            _ => self.fail(key, fault),
        }
    }

    /// Counts the effect on the current record, and ends it. For a series, `records` is the number of its samples.
    #[inline]
    pub(crate) fn count(&mut self, effect: Effect, records: u32) {
        let RuleCounts { seen, matched, changed, .. } = &mut self.all.rules[self.at];
        // Effects are ordered, so a changed record also counts as matched and as seen.
        for (sum, from) in [(seen, Effect::Unmatched), (matched, Effect::Matched), (changed, Effect::Changed)] {
            *sum = sum.saturating_add(if effect >= from { records } else { 0 });
        }
        if effect == Effect::Dropped {
            self.all.count_drops(&self.rule.name, records);
        }
        self.has_failed = false;
    }

    /// Counts the current record as failed. `what` is a statement or a key of the stage.
    #[cold]
    pub(crate) fn fail(&mut self, what: &str, why: &dyn Display) {
        let counts = &mut self.all.rules[self.at];
        if !self.has_failed {
            counts.failed = counts.failed.saturating_add(1);
        }
        self.has_failed = true;
        if self.rule.error_mode != ErrorMode::Silent {
            let example = counts.example.get_or_insert_with(|| format!("{what:.300}: {why}"));
            if self.rule.error_mode == ErrorMode::Propagate {
                self.all.propagated.get_or_insert_with(|| format!("stage `{}` failed in {example}", self.rule.name));
            }
        }
    }

    /// Counts a record that a `parse` stage could not read.
    pub(crate) fn fail_to_parse(&mut self, failure: Failure) {
        self.all.fail(&self.rule.name, failure);
        self.fail("parse", &failure.text());
    }

    #[inline]
    pub(crate) fn measure(&mut self, key: &[u8], value: f64) {
        let Tally { measured, now, .. } = &mut *self.all;
        let at = measured.iter().position(|(name, _)| Arc::ptr_eq(name, &self.rule.name)).unwrap_or_else(|| {
            measured.push((self.rule.name.clone(), Measurements::default()));
            measured.len() - 1
        });
        measured[at].1.add(key, value, *now);
    }

    pub(crate) fn add_step(&mut self, step: Step) {
        if self.all.steps.len() < STEPS_MAX {
            self.all.steps.push(Step { rule: self.rule.name.clone(), ..step });
        }
    }
}
