//! Reports to the ledger the records that the destination fails on, and the settled records of unfinished batches.

use super::DestinationLoop;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use telemetry::{Suspects, unix_ms};

const REPORT_EVERY: Duration = Duration::from_secs(1);

/// A failure that is not in the ledger yet, with its text.
pub(super) enum Unreported {
    Failed(String),
    /// The destination refuses everything.
    Refused(String),
}

impl DestinationLoop {
    /// Returns when to report again. `send_at` is the time of the next attempt, if the engine waits for one.
    pub(super) fn report(&mut self, send_at: Option<Instant>, is_idle: bool) -> Option<Instant> {
        let (now, ledger) = (Instant::now(), self.setup.ledger.clone());
        let has_failed = self.failure.is_some();
        if let Some(failure) = self.failure.take() {
            let pause = send_at.map_or(Duration::ZERO, |at| at.saturating_duration_since(now));
            match failure {
                Unreported::Failed(text) => ledger.failed(text, pause),
                Unreported::Refused(text) => ledger.refused(text, pause),
            }
        }
        let is_settled = is_idle && self.engine.is_empty() && self.deferred.is_empty() && self.open.is_none();
        if is_settled {
            ledger.idle();
        }
        match self.reported_at {
            None if !has_failed && self.deferred.is_empty() => return None,
            Some(at) if now < at + REPORT_EVERY && !is_settled => return Some(at + REPORT_EVERY),
            _ => {}
        }
        let suspects = self.engine.suspect(now).map(|suspect| Suspects {
            records: suspect.request.items,
            from: suspect.request.source(),
            text: ledger.health().last_error.map_or(String::new(), |error| error.text),
            since_ms: unix_ms().saturating_sub(now.duration_since(suspect.since).as_millis() as u64),
            others_accepted: suspect.others_accepted,
        });
        self.reported_at = (suspects.is_some() || !self.deferred.is_empty()).then_some(now);
        ledger.suspects(suspects);
        ledger.limited(self.deferred.iter().flat_map(|deferred| deferred.streams.iter().cloned()).collect());
        self.count_settled();
        self.reported_at.map(|at| at + REPORT_EVERY)
    }

    /// Counts the settled records of unfinished batches, so that one failing record does not keep the others of its
    /// batch from counting as sent.
    fn count_settled(&mut self) {
        // The engine does not hold all unfinished records of these batches.
        let deferred = self.deferred.iter().filter_map(|deferred| deferred.first_batch());
        let unknown_from = deferred.chain(self.open.as_ref().map(|open| open.batch)).min().unwrap_or(u64::MAX);
        let mut unfinished: BTreeMap<u64, u64> = BTreeMap::new();
        for push in self.engine.requests().filter(|push| push.batch < unknown_from) {
            *unfinished.entry(push.batch).or_default() += push.items;
        }
        for (batch, records) in unfinished {
            self.tracker.set_unfinished(batch, records + self.quarantining.get(&batch).copied().unwrap_or_default());
        }
    }
}
