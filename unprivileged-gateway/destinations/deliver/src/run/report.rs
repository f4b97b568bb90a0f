//! Tells the ledger about the records and tenants that the destination fails on.
//!
//! A *suspect* is a request that keeps failing, so that its records may be the cause.

use super::DestinationLoop;
use super::tenant::Tenant;
use crate::response::Response;
use std::time::{Duration, Instant};
use telemetry::problems::{EVENT_LIFETIME, Finding, Kind, sentence};
use telemetry::{FailingTenant, Suspects, unix_ms};

/// The minimum interval between two lines of the process log about the warnings of a backend.
const WARN_EVERY: Duration = Duration::from_secs(60);

/// A failure that is not in the ledger yet, with its text.
pub(super) enum Unreported {
    Failed(String),
    /// The destination refuses everything.
    Refused(String),
}

#[derive(Default)]
pub(super) struct Reports {
    pub(super) failure: Option<Unreported>,
    /// Whether the last report had anything that a later one must take back.
    pub(super) has_problems: bool,
    warned_at: Option<Instant>,
}

impl DestinationLoop {
    /// Reports the last failure and the next attempt. Returns whether there was a failure.
    pub(super) fn report_failure(&mut self) -> bool {
        let ledger = &self.setup.ledger;
        let pause = self.tenants.wake_at().map_or(Duration::ZERO, |at| at.saturating_duration_since(telemetry::now()));
        if !pause.is_zero() {
            ledger.acts_in(pause);
        }
        let Some(failure) = self.reports.failure.take() else { return false };
        match failure {
            Unreported::Failed(text) => ledger.failed(text, pause),
            Unreported::Refused(text) => ledger.refused(text, pause),
        }
        true
    }

    /// Reports the text with which a backend has accepted a request.
    pub(super) fn report_warning(&mut self, response: &Response) {
        let (destination, signal, now) = (&self.setup.id, self.setup.signal, telemetry::now());
        if self.reports.warned_at.is_none_or(|at| now >= at + WARN_EVERY) {
            self.reports.warned_at = Some(now);
            tracing::warn!(%destination, %signal, answer = response.text, "destination accepted records, and warns");
        }
        let text = format!("it has accepted {signal} with a warning: {}", response.text);
        self.note_problem(Kind::DestinationWarns, &text, response);
    }

    pub(super) fn report_stream_limit(&self, tenant: &str, response: &Response) {
        let whose =
            if tenant.is_empty() { "its limit".to_owned() } else { format!("the limit of the tenant {tenant}") };
        let text = format!("it has reached {whose} of streams, so the lines of new ones wait or go to quarantine");
        self.note_problem(Kind::StreamLimit, &text, response);
    }

    fn note_problem(&self, kind: Kind, text: &str, response: &Response) {
        let cure = response.known.map(|known| known.cure).filter(|cure| !cure.is_empty());
        let remedy = sentence(cure.unwrap_or("look the text up in the backend's manual"));
        let finding = Finding::new(kind, self.setup.id.as_str(), text, remedy);
        self.setup.store.telemetry().problems().note(finding, EVENT_LIFETIME);
    }

    /// Returns the tenants that fail while others work, and that have a backlog or whose senders are refused.
    fn failing_tenants(&mut self, now: Instant) -> Vec<FailingTenant> {
        let mut failing_tenants = Vec::new();
        for name in self.tenants.names_where(|tenant| tenant.health.failing_since.is_some()) {
            let fails_alone = self.tenants.others_work(&name);
            let Some(tenant @ Tenant { health, engine, omitted, .. }) = self.tenants.get(&name) else { continue };
            if fails_alone && (!tenant.is_finished() || self.disk_shares.refused.contains(&*name)) {
                failing_tenants.push(FailingTenant {
                    name: name.to_string(),
                    records: omitted.records + engine.requests().map(|push| push.items).sum::<u64>(),
                    text: health.last_error.clone(),
                    since_ms: to_unix_ms(health.failing_since.unwrap_or(now), now),
                });
            }
        }
        failing_tenants
    }

    pub(super) fn report_problems(&mut self, now: Instant) {
        let failing_tenants = self.failing_tenants(now);

        let ledger = &self.setup.ledger;
        let suspects = self.tenants.iter().filter_map(|(_, tenant)| tenant.engine.suspect(now));
        // The oldest suspect is reported, preferring one that has failed while other requests were accepted.
        let suspect = suspects.min_by_key(|suspect| (!suspect.others_accepted, suspect.since));
        let suspects = suspect.map(|suspect| Suspects {
            records: suspect.request.items,
            from: suspect.request.source(),
            text: ledger.health().last_error.map_or(String::new(), |error| error.text),
            since_ms: to_unix_ms(suspect.since, now),
            others_accepted: suspect.others_accepted,
        });

        let limited = self.tenants.iter().flat_map(|(_, tenant)| &tenant.limited);
        let limited: Vec<String> = limited.flat_map(|limited| limited.streams.iter().cloned()).collect();

        self.reports.has_problems = suspects.is_some() || !failing_tenants.is_empty() || !limited.is_empty();
        ledger.suspects(suspects);
        ledger.failing_tenants(failing_tenants);
        ledger.limited(limited);
    }
}

fn to_unix_ms(time: Instant, now: Instant) -> u64 {
    unix_ms().saturating_sub(now.duration_since(time).as_millis() as u64)
}
