//! Ends the delivery of records that no response has settled: when a tenant's `patience` is over, when `at_most` or
//! `max_age` applies, and when an operator sets them aside.
//!
//! Invariant: a tenant is given up only while the destination works for another one.
//!
//! Records that are given up or set aside are quarantined. `at_most` and `max_age` drop the frames below the *floor*.
//! A tenant's *patience* is the time for which it may fail before its records are given up.

use super::DestinationLoop;
use super::tenant::{SLOW_AFTER, Tenant, TenantName};
use crate::push::Push;
use model::drop_rule::DropRule;
use retry::{Engine, Request, Settled};
use std::time::{Duration, Instant};
use store::Outcome;
use store::quarantine::{SET_ASIDE, TENANT_FAILED};

/// A recovery after this long without an accepted request ends an outage of the whole destination.
const OUTAGE_FROM: Duration = Duration::from_secs(60);
/// The patience once the WAL has reached its first warning level.
const SHORT_PATIENCE: Duration = Duration::from_secs(60);
/// The same for a tenant that was already behind before a reload or a restart, which must not prolong its wait.
const RESUMED_PATIENCE: Duration = Duration::from_secs(5);

/// What the responses of all tenants have shown. An outage does not count against any tenant's patience.
#[derive(Default)]
pub(super) struct Outages {
    accepted_at: Option<Instant>,
    recovered_at: Option<Instant>,
    /// Whether the last request has reached a destination that reads it. Its records may then be why it has failed.
    pub(super) was_read: bool,
}

impl DestinationLoop {
    /// Updates a tenant's health after a response. `error` is the text of a failure.
    pub(super) fn note_response(&mut self, name: &TenantName, error: Option<&str>, took: Duration) {
        let now = telemetry::now();
        let Some(tenant) = self.tenants.get_mut(name) else { return };
        let health = &mut tenant.health;
        tenant.active_at = now;
        health.in_flight -= 1;
        health.was_slow = took >= SLOW_AFTER;
        health.waiting_since = if health.in_flight > 0 { Some(now) } else { None };

        if let Some(error) = error {
            health.has_failed = true;
            error.clone_into(&mut health.last_error);
            let failing_since = *health.failing_since.get_or_insert(now);
            self.give_up_if_patience_is_over(name, failing_since, now);
        } else {
            // If no tenant has been accepted for a long time, the whole destination was down and has now recovered.
            if health.has_failed && self.outages.accepted_at.is_none_or(|at| now >= at + OUTAGE_FROM) {
                self.outages.recovered_at = Some(now);
            }
            self.outages.accepted_at = Some(now);
            tenant.note_success(now);
        }
    }

    /// Marks the tenant's records that were read so far as given up. [`Self::apply_rules`] then quarantines them.
    fn give_up_if_patience_is_over(&mut self, name: &TenantName, failing_since: Instant, now: Instant) {
        // The patience begins anew after an outage of the whole destination.
        let since = failing_since.max(self.outages.recovered_at.unwrap_or(failing_since));
        if self.patience(name).is_some_and(|patience| now >= since + patience)
            && self.tenants.others_work(name)
            && let Some(tenant) = self.tenants.get_mut(name)
        {
            tenant.health.given_up_to = self.main.position.seq;
        }
    }

    fn patience(&self, name: &TenantName) -> Option<Duration> {
        let patience = self.roster.patience?;
        if !self.setup.store.is_filling(self.setup.signal) {
            return Some(patience);
        }
        let has_worked = self.tenants.get(name)?.health.accepted_at.is_some();
        let was_behind = !has_worked && self.saved.were_behind.contains(&**name);
        Some(patience.min(if was_behind { RESUMED_PATIENCE } else { SHORT_PATIENCE }))
    }

    pub(super) fn withdraw(
        &mut self,
        name: &TenantName,
        withdraw: impl FnOnce(&mut Engine<Push>) -> Vec<Settled<Push>>,
    ) -> Vec<Settled<Push>> {
        self.tenants.get_mut(name).map(|tenant| withdraw(&mut tenant.engine)).unwrap_or_default()
    }

    /// Removes a tenant's requests that are set aside, are given up or have expired.
    pub(super) fn apply_rules(&mut self, name: &TenantName) {
        let Some(tenant) = self.tenants.get(name) else { return };
        let given_up_to = tenant.health.given_up_to;
        // An operator's command has been waiting for a failing request, which the engine calls a suspect.
        if tenant.health.sets_aside && tenant.engine.suspect(telemetry::now()).is_some() {
            self.set_aside_failing(name);
        }

        // This position and the floor are 0 until something is given up or dropped.
        if given_up_to > 0 {
            for settled in self.withdraw(name, |engine| engine.withdraw(|push| push.seqs.start < given_up_to)) {
                self.quarantine_given_up(name, &settled.request);
                self.finish(name, &settled);
            }
        }
        let floor = self.setup.ledger.floor();
        if floor > 0 {
            for settled in self.withdraw(name, |engine| engine.withdraw(|push| push.seqs.end <= floor)) {
                let push = &settled.request;
                let outcome =
                    self.setup.backlog.expired(push.seqs.end - 1).unwrap_or(Outcome::Dropped(DropRule::AtMost.name()));
                self.setup.ledger.account().remote.failed(push.tally());
                self.count(name, push.portion, outcome, push.counted_items());
                self.finish(name, &settled);
            }
        }
    }

    fn quarantine_given_up(&mut self, name: &TenantName, push: &Push) {
        let Some(health) = self.tenants.get_mut(name).map(|tenant| &mut tenant.health) else { return };
        if !self.setup.backlog.may_give_up(push.seqs.clone()) {
            health.given_up_bytes += push.body_bytes();
        }
        // One record is kept, with which `disk_share` tests whether the destination accepts the tenant again.
        if health.has_failed && health.sample.is_none() && push.counted_items() > 0 {
            let (mut sample, _) = retry::take_record(push, push.records().len().saturating_sub(1));
            sample.detach();
            health.sample = Some(sample);
        }
        let text = format!("the tenant failed for too long while others were accepted: {}", health.last_error);
        self.reject(name, push, TENANT_FAILED, &text, push.items);
    }

    /// Applies what an operator has asked for, and the floors, to all tenants.
    pub(super) fn apply_operators_rules(&mut self) {
        // This takes the operator's pending command, so it is true only once for each.
        let sets_aside = self.setup.ledger.accepts_set_aside();
        let floor = self.setup.ledger.floor();
        let is_affected = |tenant: &Tenant| tenant.first_unfinished().is_some_and(|at| sets_aside || at < floor);
        for name in self.tenants.names_where(is_affected) {
            if sets_aside {
                self.set_aside_failing(&name);
            }
            self.apply_rules(&name);
            if let Some(tenant) = self.tenants.get_mut(&name) {
                // A resting tenant gets no records from the WAL, so the rule could not reach them.
                tenant.rests_until = None;
            }
        }
    }

    fn set_aside_failing(&mut self, name: &TenantName) {
        if let Some(tenant) = self.tenants.get_mut(name) {
            // If a failing tenant has no request in memory, the operator's command applies to its next failure.
            tenant.health.sets_aside = tenant.health.has_failed && tenant.engine.is_empty();
        }
        for settled in self.withdraw(name, Engine::withdraw_failing) {
            self.set_aside(name, &settled.request);
            self.finish(name, &settled);
        }
    }

    pub(super) fn set_aside(&mut self, name: &TenantName, push: &Push) {
        let text = "set aside by an operator because the destination kept failing on these records";
        self.reject(name, push, SET_ASIDE, text, push.items);
    }
}
