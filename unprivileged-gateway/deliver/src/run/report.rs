//! Reports to the ledger the records and tenants that the destination fails on, and the settled records of unfinished
//! batches.

use super::{Deferred, DestinationLoop, TenantState};
use crate::push::Push;
use retry::Tenant;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use telemetry::{FailingTenant, Suspects, unix_ms};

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
        let now = Instant::now();
        let ledger = self.setup.ledger.clone();
        let has_failed = self.failure.is_some();
        if let Some(failure) = self.failure.take() {
            let pause = send_at.map_or(Duration::ZERO, |at| at.saturating_duration_since(now));
            match failure {
                Unreported::Failed(text) => ledger.failed(text, pause),
                Unreported::Refused(text) => ledger.refused(text, pause),
            }
        }
        let has_deferred = self.deferred().next().is_some();
        let is_done = |tenant: &Tenant<Push, TenantState>| {
            tenant.engine.is_empty() && tenant.state.open.is_none() && !tenant.is_behind()
        };
        let is_settled = is_idle && !has_deferred && self.tenants.iter().all(|(_, tenant)| is_done(tenant));
        if is_settled {
            ledger.idle();
        }
        let is_delayed = has_deferred || self.tenants.first_omitted().is_some();
        match self.reported_at {
            None if !has_failed && !is_delayed => return None,
            Some(at) if now < at + REPORT_EVERY && !is_settled => return Some(at + REPORT_EVERY),
            _ => {}
        }
        let since_ms = |since: Instant| unix_ms().saturating_sub(now.duration_since(since).as_millis() as u64);
        let mut failing_tenants = Vec::new();
        let mut suspects = Vec::new();
        for (name, tenant) in self.tenants.iter() {
            let text = &tenant.state.last_error;
            if let Some(since) = tenant.failing_since().filter(|_| !is_done(tenant) && self.tenants.others_work(name)) {
                let records = tenant.state.omitted + tenant.engine.requests().map(|push| push.items).sum::<u64>();
                failing_tenants.push(FailingTenant {
                    name: name.to_string(),
                    records,
                    text: text.clone(),
                    since_ms: since_ms(since),
                });
            }
            suspects.extend(tenant.engine.suspect(now));
        }
        let suspect = suspects.into_iter().min_by_key(|suspect| (!suspect.others_accepted, suspect.since));
        let suspects = suspect.map(|suspect| Suspects {
            records: suspect.request.items,
            from: suspect.request.source(),
            text: ledger.health().last_error.map_or(String::new(), |error| error.text),
            since_ms: since_ms(suspect.since),
            others_accepted: suspect.others_accepted,
        });
        self.reported_at = (suspects.is_some() || is_delayed || !failing_tenants.is_empty()).then_some(now);
        ledger.suspects(suspects);
        ledger.failing_tenants(failing_tenants);
        ledger.limited(self.deferred().flat_map(|deferred| deferred.streams.iter().cloned()).collect());
        self.count_settled();
        self.save_progress();
        self.reported_at.map(|at| at + REPORT_EVERY)
    }

    fn deferred(&self) -> impl Iterator<Item = &Deferred> {
        self.tenants.iter().flat_map(|(_, tenant)| &tenant.state.deferred)
    }

    /// Counts the settled records of unfinished batches, so that one failing record does not keep the others of its
    /// batch from counting as sent.
    fn count_settled(&mut self) {
        // The engine does not hold all unfinished records of these batches.
        let open = self.tenants.iter().filter_map(|(_, tenant)| Some(tenant.state.open.as_ref()?.batch));
        let unknown_from = self.deferred().filter_map(Deferred::first_batch).chain(open).min().unwrap_or(u64::MAX);
        let mut unfinished: BTreeMap<u64, u64> = BTreeMap::new();
        let held = self.tenants.iter().flat_map(|(_, tenant)| tenant.engine.requests());
        for push in held.filter(|push| push.batch < unknown_from) {
            *unfinished.entry(push.batch).or_default() += push.items;
        }
        for (batch, records) in unfinished {
            self.tracker.set_unfinished(batch, records + self.quarantining.get(&batch).copied().unwrap_or_default());
        }
    }
}
