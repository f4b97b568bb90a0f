//! Counts what the rules did to the records of a request or a file. The caller reports it once the rest is stored.

use logs::parse::Failure;
use model::envelope::IntakeMetadata;
use std::sync::Arc;
use std::time::Duration;

/// The maximum number of values that one tally lists as above their quota. Further ones are added to the last.
const EXCEEDED_MAX: usize = 64;
const VALUE_BYTES_MAX: usize = 128;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    /// The number of records that each stage dropped.
    pub dropped: Vec<(Arc<str>, u32)>,
    /// The number of records that did not get all that a rule asks for.
    pub failed: Vec<((Arc<str>, Failure), u32)>,
    pub exceeded: Vec<Exceeded>,
    /// The quotas that refuse senders, and that some record was within.
    admitted: Vec<Arc<str>>,
    /// The receive time of the records in Unix nanoseconds.
    pub(crate) now: u64,
    pub(crate) sender_tenant: Option<Arc<str>>,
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
        let sender_tenant = Some(intake_meta.tenant.as_str()).filter(|name| !name.is_empty()).map(Arc::from);
        Tally { now: intake_meta.received_at, sender_tenant, ..Tally::default() }
    }

    /// Returns the quota for which a request of `records` records is refused. That requires all its records to be above
    /// the quota, so that no other sender is affected.
    pub fn refusing(&self, records: u32) -> Option<&Exceeded> {
        let kept = records.saturating_sub(self.dropped_total());
        self.exceeded.iter().filter(|one| one.retry_after.is_some() && !self.admitted.contains(&one.stage)).find(
            |one| {
                self.exceeded.iter().filter(|other| other.stage == one.stage).map(|other| other.records).sum::<u32>()
                    >= kept
            },
        )
    }

    pub(crate) fn admit(&mut self, stage: &Arc<str>) {
        if !self.admitted.contains(stage) {
            self.admitted.push(stage.clone());
        }
    }

    pub(crate) fn exceed(&mut self, stage: &Arc<str>, value: &[u8], records: u32, retry_after: Option<Duration>) {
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

    /// Returns the counts and resets them.
    pub fn take(&mut self) -> Tally {
        std::mem::replace(self, Tally { now: self.now, sender_tenant: self.sender_tenant.clone(), ..Tally::default() })
    }
}
