//! Starts the requests that the retry engines choose, and those with metric metadata.

use super::outcome::Exchange;
use super::tenant::{Attempts, TenantName};
use super::{DestinationLoop, Done, Work};
use crate::body::Body;
use crate::connection::Attempt;
use crate::push::Push;
use metrics::remote_write::Part;
use retry::Ticket;
use std::collections::VecDeque;
use std::time::{Duration, Instant};
use store::backlog::unless_stopped;
use telemetry::{Request, now_ns};

/// The maximum number of concurrent requests with metric metadata.
const METADATA_IN_FLIGHT_MAX: usize = 4;

/// The metric metadata that is due. It is not retried, because it is sent again every minute.
#[derive(Default)]
pub(super) struct Metadata {
    waiting: VecDeque<(TenantName, Part)>,
    pub(super) in_flight: usize,
}

impl DestinationLoop {
    pub(super) fn send(&mut self, work: &mut Work) {
        loop {
            let now = telemetry::now();
            if let Some(until) = self.blocked_until(now) {
                // Announce the pause, so that the loop does not count as stalled.
                self.setup.ledger.acts_in(until - now);
                return;
            }
            let Some((name, ticket)) = self.tenants.next_request(now) else { return };

            // A control request repeats an accepted record to test the backend, so its portion does not wait for it.
            if let Some(portion) = self.portion(&name, ticket.request().portion)
                && !ticket.is_control()
            {
                portion.busy_parts += 1;
                portion.attempts = portion.attempts.max(Attempts::Sent);
            }
            self.setup.note_activity();
            work.push(Box::pin(self.exchange(name, ticket)));
        }
    }

    /// Returns the time before which `max_rate` allows no request, if that is after `now`.
    pub(super) fn blocked_until(&self, now: Instant) -> Option<Instant> {
        self.setup.rate_limit.as_ref()?.blocked_until(now)
    }

    fn exchange(&self, tenant: TenantName, ticket: Ticket<Push>) -> impl Future<Output = Done> + use<> {
        let connection = self.setup.connection.clone();
        let ledger = self.setup.ledger.clone();
        let stop = self.setup.stop.clone();
        let rate_limit = self.setup.rate_limit.clone();
        // The size on the wire is not known yet, so this charge is corrected after the request.
        let charged = ticket.request().body_bytes();
        if let Some(limit) = &rate_limit {
            limit.charge(charged, telemetry::now());
        }

        async move {
            let push = ticket.request();
            let begun = telemetry::now();
            // The first attempt forwards the sender's compressed bytes. The backend may be unable to read those, so a
            // retry passes the plain body, and leaves the compression to the connection.
            let body = match &push.original {
                Some(original) if ticket.retries() == 0 => Body::Compressed(original.clone()),
                _ => Body::Plain(push.body()),
            };
            let sending = connection.send(body, &tenant, Attempt { items: push.items, retries: ticket.retries() });
            let Some((response, bytes)) = unless_stopped(&stop, sending).await else { return Done::Nothing };
            if let Some(limit) = &rate_limit {
                limit.correct(charged, bytes);
            }

            let took = telemetry::now() - begun;
            let oldest_ns = push.target_parts().iter().map(|part| part.received_at_ns).min();
            ledger.requested(Request {
                signal: ledger.signal,
                status: response.status_number(),
                seconds: took.as_secs_f64(),
                bytes,
                items: push.items,
                age_s: oldest_ns.map(|at| Duration::from_nanos(now_ns().saturating_sub(at)).as_secs_f64()),
                shard: ledger.shard,
                last_seq: push.seqs.end - 1,
            });
            Done::Responded(Box::new(Exchange { tenant, ticket, response, took }))
        }
    }

    /// Queues the metric metadata that is due, and returns when more is.
    pub(super) fn collect_metadata(&mut self, now: Instant) -> Option<Instant> {
        if !self.metadata.waiting.is_empty() {
            return Some(now);
        }
        let mut earliest_due: Option<Instant> = None;
        for (name, tenant) in self.tenants.iter().filter(|(_, tenant)| !tenant.engine.is_down()) {
            // If one encoder never sends metadata, neither do those of the other tenants.
            let (parts, next_due) = tenant.encoder.borrow_mut().due_metadata(now)?;
            self.metadata.waiting.extend(parts.into_iter().map(|part| (name.clone(), part)));
            if let Some(at) = next_due
                && earliest_due.is_none_or(|earliest| at < earliest)
            {
                earliest_due = Some(at);
            }
        }
        earliest_due
    }

    pub(super) fn send_metadata(&mut self, work: &mut Work) {
        while self.metadata.in_flight < METADATA_IN_FLIGHT_MAX
            && let Some((tenant, part)) = self.metadata.waiting.pop_front()
        {
            self.metadata.in_flight += 1;
            let connection = self.setup.connection.clone();
            let ledger = self.setup.ledger.clone();
            let stop = self.setup.stop.clone();
            work.push(Box::pin(async move {
                let body = metrics::remote_write::body([&part].into_iter());
                // The counters of remote write: items are `entered` before sending, and `described` once accepted.
                let remote = &ledger.account().remote;
                remote.entered(part.tally);
                let sending = connection.send(Body::Plain(body.into()), &tenant, Attempt::default());
                match unless_stopped(&stop, sending).await {
                    Some((response, bytes)) if response.is_plain_success() => remote.described(part.tally, bytes),
                    Some((response, _)) => {
                        tracing::debug!(
                            destination = %ledger.id, error = response.text, "receiver did not accept metric metadata"
                        );
                        remote.failed(part.tally);
                    }
                    None => {}
                }
                Done::Described
            }));
        }
    }
}
