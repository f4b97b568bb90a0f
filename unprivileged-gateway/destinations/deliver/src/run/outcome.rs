//! Gives the retry engine each response, and counts the records that it returns: sent, quarantined or dropped.
//!
//! Invariant: an item counts as sent only if a response has confirmed its request, and has not named it as rejected.
//!
//! A *control* request is one that the engine sends only to test the backend. Its records are not counted.
//!
//! A response *names* records if it says which ones it has not stored. A request is *settled* when the engine no longer
//! holds it. A *portion* is one tenant's part of a read, from which its requests were encoded.

use super::DestinationLoop;
use super::overtaking::Accepted;
use super::quarantine::Owner;
use super::report::Unreported;
use super::tenant::{Attempts, LimitedStreams, SLOW_AFTER, Tenant, TenantName};
use crate::encoder::{Named, PartialResult, Remedy};
use crate::push::{Content, Push};
use crate::response::Response;
use metrics::remote_write::ItemCounts;
use model::drop_rule::DropRule;
use net::http::Stage;
use retry::{Failure, Fate, Invalid, Meaning, Settled, Throttle, Ticket, Verdict};
use std::collections::BTreeSet;
use std::time::Duration;
use store::{Outcome, QuarantineItem};

/// The reason of records that were over the limit of their stream for too long.
const STREAM_LIMITED: &str = "stream_limited";
/// The reason of requests in which the refused records were not found, and the rule under which they may be dropped.
const UNCONFIRMED: &str = "unconfirmed";
/// Samples get this many times more of the quarantine if it is unknown whether the backend has the valid ones.
const UNKNOWN_RESPONSE_FACTOR: u64 = 10;
/// The maximum number of streams of a tenant that wait until the backend has room for them. Each is read separately.
const WAITING_STREAMS_MAX: usize = 128;
/// The destination counts as refusing after this many failed trials, because the first may have hit invalid records.
const REFUSED_AFTER_TRIALS: u32 = 4;

/// The response to a request.
pub(super) struct Exchange {
    pub(super) tenant: TenantName,
    pub(super) ticket: Ticket<Push>,
    pub(super) response: Response,
    pub(super) took: Duration,
}

/// The meaning of a response for its request.
struct Judgement {
    verdict: Verdict<Push>,
    /// The number of the request's items that the response has named, and that have been queued or rejected separately.
    named_items: u64,
}

impl DestinationLoop {
    /// Judges a response, settles the requests that it ends, and adapts the tenant's pace and concurrency.
    pub(super) fn responded(&mut self, Exchange { tenant: name, ticket, response, took }: Exchange) {
        let now = telemetry::now();
        let push = ticket.request().clone();
        let first_attempt_took = if ticket.retries() == 0 { Some(took) } else { None };
        if let Some(portion) = self.portion(&name, push.portion)
            && !ticket.is_control()
        {
            portion.busy_parts -= 1;
            portion.attempts = Attempts::Answered;
        }

        let Judgement { verdict, named_items } = self.judge(&name, &push, &response, ticket.is_control());
        let failure = if let Verdict::Failed(failed) = &verdict { Some(failed.failure) } else { None };
        if has_stored_any(&verdict) {
            self.setup.ledger.succeeded();
        }
        // A success or a lasting failure shows that the destination reads requests.
        self.outages.was_read = failure.is_none_or(|failure| !failure.is_transient());
        let error = if failure.is_some() { Some(response.text.as_str()) } else { None };
        self.note_response(&name, error, took);
        self.pace_backlog(&name, &push, failure, first_attempt_took);

        let Some(tenant) = self.tenants.get_mut(&name) else { return };
        for settled in tenant.engine.respond(ticket, verdict, now) {
            self.count_settled(&name, &settled, &response, named_items);
        }
        self.apply_rules(&name);

        self.adapt_concurrency(&name, &push, &response, failure, first_attempt_took);
        if let Some(failure) = failure {
            self.setup.ledger.account().remote.retried(push.tally());
            self.note_failure(&name, failure, response);
        }
    }

    fn count_settled(&mut self, name: &TenantName, settled: &Settled<Push>, response: &Response, named_items: u64) {
        let request = &settled.request;
        match settled.fate {
            Fate::Stored => self.stored(name, request, response, named_items),
            Fate::Rejected => self.reject(name, request, response.reason(), &response.text, request.items),
            Fate::Unconfirmed => self.unconfirmed(name, request, response),
            Fate::OverLimit => self.reject(name, request, STREAM_LIMITED, &response.text, request.items),
            Fate::Withdrawn => self.set_aside(name, request),
        }
        self.finish(name, settled);
    }

    /// Adapts the tenant's limit of concurrent requests, if it has one. `took` is `None` for a retried request.
    fn adapt_concurrency(
        &mut self,
        name: &TenantName,
        push: &Push,
        response: &Response,
        failure: Option<Failure>,
        took: Option<Duration>,
    ) {
        let Some(Tenant { engine, concurrency: Some(limit), .. }) = self.tenants.get_mut(name) else { return };
        if let Some(failure) = failure {
            if engine.is_down() || failure == Failure::Limited {
                limit.failed();
            }
        } else if let Some(took) = took
            && response.is_plain_success()
        {
            limit.succeeded(took, push.tally().items(), engine.has_queue());
        }
        engine.set_concurrency(limit.limit());
        self.setup.ledger.account().remote.parallel(limit.limit(), limit.wanted());
    }

    /// Adapts the reads of an overtaken backlog to a response. `took` is `None` for a request that was retried.
    fn pace_backlog(&mut self, name: &TenantName, push: &Push, failure: Option<Failure>, took: Option<Duration>) {
        let now = telemetry::now();
        let Some(Tenant { overtaking: Some(overtaking), engine, portions, .. }) = self.tenants.get_mut(name) else {
            return;
        };
        if let Some(failure) = failure {
            overtaking.note_failure(failure.is_transient(), now);
            return;
        }

        overtaking.note_response();
        if let Some((took, portion)) = took.zip(portions.get(&push.portion)) {
            let queued_bytes = engine.ordinary_bytes();
            overtaking.measure(Accepted { bytes: push.bytes, took, age: now - portion.given_at, queued_bytes });
        }
    }

    fn note_failure(&mut self, name: &TenantName, failure: Failure, response: Response) {
        let now = telemetry::now();
        let accepted_at = self.tenants.other_accepted_at(name);
        if self.tenants.others_work(name) || accepted_at.is_some_and(|at| now < at + 2 * SLOW_AFTER) {
            // The destination is probably not failing, so only the report about its tenants shows this error.
            self.setup.ledger.account().retried(self.setup.signal);
            return;
        }
        let Some(Tenant { engine, .. }) = self.tenants.get(name) else { return };
        if engine.is_down() {
            // The name may have moved to another address.
            self.setup.connection.reconnect();
        }
        let is_refusal = matches!(failure, Failure::Refused | Failure::TooLarge);
        let keeps_refusing = is_refusal && engine.failed_trials() >= REFUSED_AFTER_TRIALS;
        let is_refused = keeps_refusing || response.stage == Stage::Handshake;
        self.reports.failure = Some(if engine.is_down() && is_refused {
            Unreported::Refused(response.text)
        } else {
            Unreported::Failed(response.text)
        });
    }

    /// Returns the verdict for the engine. Records that the response names or leaves in doubt get their remedies here.
    fn judge(&mut self, name: &TenantName, push: &Push, response: &Response, is_control: bool) -> Judgement {
        let Some(PartialResult { named, is_any_stored }) = self.partial_result(name, push, response) else {
            let is_first_delivery = push.seqs.start >= self.first_new_frame;
            return Judgement { verdict: verdict_of(push, response, is_first_delivery), named_items: 0 };
        };
        let named_items = named.iter().map(|named| named.push.items).sum();
        let again = if is_control { Vec::new() } else { self.apply_remedies(name, named, response, is_any_stored) };
        Judgement { verdict: Verdict::PartlyStored { is_any_stored, again }, named_items }
    }

    fn partial_result(&self, name: &TenantName, push: &Push, response: &Response) -> Option<PartialResult> {
        self.tenants.get(name)?.encoder.borrow_mut().partial_result(name, push, response)
    }

    /// Quarantines the named records that have no remedy. Returns the others as pushes to send again, each with the
    /// throttle that delays it, if any.
    fn apply_remedies(
        &mut self,
        name: &TenantName,
        named: Vec<Named>,
        response: &Response,
        is_any_stored: bool,
    ) -> Vec<(Push, Option<Throttle>)> {
        let mut again = Vec::new();
        for Named { push, remedy, reason, text, .. } in named {
            let mut described = Response { message: text, ..response.clone() };
            // This makes `described.text`, which is shown to operators, from the message about these records.
            self.setup.connection.describe(&mut described);

            if matches!(remedy, Remedy::Later(_)) {
                self.report_stream_limit(name, response);
            }
            let waiting_streams = self.tenants.get(name).map_or(0, Tenant::limited_streams);
            let is_waiting = |stream: &String| self.tenants.get(name).is_some_and(|it| it.is_limited(stream));
            let has_room =
                waiting_streams + push.streams.len() <= WAITING_STREAMS_MAX || push.streams.iter().all(is_waiting);

            match remedy {
                Remedy::Later(throttle) if has_room => {
                    self.limit_streams(name, &push.streams, &described.text);
                    again.push((push, Some(throttle)));
                }
                Remedy::Later(_) => self.reject(name, &push, reason, &described.text, push.items),
                Remedy::None => self.reject(name, &push, reason, &described.text, push.items),
                Remedy::Again => again.push((push, None)),
                Remedy::Reduced => {
                    if let Some(tenant) = self.tenants.get(name)
                        && let Some(warning) = tenant.encoder.borrow_mut().reduce()
                    {
                        tracing::warn!(destination = %self.setup.id, answer = described.text, "{warning}");
                    }
                    self.tracker.count_cut(push.items);
                    again.push((push, None));
                }
                Remedy::Slower(throttle) => {
                    self.limit_streams(name, &push.streams, &described.text);
                    self.reports.failure = if is_any_stored { None } else { Some(Unreported::Failed(described.text)) };
                    again.push((push, Some(throttle)));
                }
            }
        }
        again
    }

    /// Omits streams that Loki has rate-limited from the next portions of their tenant.
    fn limit_streams(&mut self, name: &TenantName, streams: &[String], answer: &str) {
        // Omitted entries are read again as one range, which must not include a gap. The engine still paces them.
        let Some(tenant) = self.tenants.get_mut(name).filter(|it| it.first_gap().is_none()) else { return };
        let streams: BTreeSet<String> = streams.iter().filter(|stream| !tenant.is_limited(stream)).cloned().collect();
        let Some(stream) = streams.first() else { return };
        let destination = &self.setup.id;
        let signal = self.setup.signal;
        tracing::warn!(%destination, %signal, stream, answer, "stream exceeds Loki's limit; delaying its records");
        tenant.limited.push(LimitedStreams { streams: streams.into(), behind: None });
    }

    fn stored(&mut self, name: &TenantName, push: &Push, response: &Response, named_items: u64) {
        let rejected = response.rejected.min(push.items);
        if rejected > 0 {
            // OTLP does not identify the rejected records, so the whole request is kept.
            let bytes_max = if response.is_any_stored(push.items) { self.setup.unconfirmed_bytes } else { u64::MAX };
            self.reject_within(bytes_max, name, push, response.reason(), &response.text, rejected);
        } else if response.is_warning {
            self.report_warning(response);
        }
        let bytes = push.body_bytes();
        if let Some(newest_ns) = push.target_parts().iter().map(|part| part.received_at_ns).max() {
            self.setup.ledger.account().remote.sent(push.tally(), bytes, newest_ns);
        }
        self.tracker.count_bytes(Outcome::Sent, bytes);
        self.count(name, push.portion, Outcome::Sent, push.counted_items().saturating_sub(rejected + named_items));
    }

    /// Quarantines a refused request whose faulty records were not found. If the backend may have stored the others,
    /// the request is dropped once the quarantine has a certain size. A lasting limit of the backend would otherwise
    /// fill the quarantine with copies of what the backend has.
    fn unconfirmed(&mut self, name: &TenantName, push: &Push, response: &Response) {
        let (bytes_max, remark) = match response.meaning {
            Meaning::Invalid(_) if response.invalid.is_rest_stored => {
                (self.setup.unconfirmed_bytes, "; the backend has stored the valid ones of these records")
            }
            // Only requests of remote write have target parts.
            Meaning::Failed(_) if !push.target_parts().is_empty() => {
                (self.setup.unconfirmed_bytes * UNKNOWN_RESPONSE_FACTOR, "")
            }
            // All other requests are quarantined, however large the quarantine is.
            _ => (u64::MAX, ""),
        };
        let text = &format!("{}{remark}", response.text);
        self.reject_within(bytes_max, name, push, UNCONFIRMED, text, push.items);
    }

    /// Like [`Self::reject`], but the items are dropped if the quarantine has reached a size.
    fn reject_within(
        &mut self,
        bytes_max: u64,
        name: &TenantName,
        push: &Push,
        reason: &'static str,
        text: &str,
        items: u64,
    ) {
        if self.setup.store.quarantine().log().stats().bytes < bytes_max {
            return self.reject(name, push, reason, text, items);
        }

        let items = items.min(push.counted_items());
        self.setup.ledger.account().remote.failed(push.tally());
        self.setup.ledger.rejected(reason, items, text, &push.source());
        self.count(name, push.portion, Outcome::Dropped(reason), items);
    }

    /// Quarantines a request unchanged. `items` is the number of its items that count as rejected.
    pub(super) fn reject(&mut self, name: &TenantName, push: &Push, reason: &'static str, text: &str, items: u64) {
        // Remote write has counters of its own, and only its requests have target parts.
        if !push.target_parts().is_empty() {
            self.setup.ledger.account().remote.failed(push.tally());
        }
        let moved_targets = self.setup.store.moved_targets();
        if reason == "out_of_order" && moved_targets.may_be_repeats(&self.setup.id, push.seqs.end) {
            // Another member has sent newer samples of these targets since the crash.
            return self.count(
                name,
                push.portion,
                Outcome::Dropped(DropRule::RepeatedAfterCrash.name()),
                push.counted_items(),
            );
        }
        if push.content == Content::StartZeros {
            // The receiver has the series. The zeros are not records, and a replay would look like a reset.
            tracing::debug!(destination = %self.setup.id, items, error = text, "receiver rejected start-time zeros");
            return;
        }

        let (format, payload) = push.for_quarantine(self.setup.request_format);
        let item = QuarantineItem::new(&self.setup.id, self.setup.signal, push.seqs.start, reason, text, format.name());
        let item = item.with_tenant(name).with_labels(push.source()).with_payload(payload, items);
        self.quarantine(item, push.seqs.end - 1, Owner::Portion(name.clone(), push.portion));
    }

    /// Ends a push once its last part is settled.
    pub(super) fn finish(&mut self, name: &TenantName, settled: &Settled<Push>) {
        let exemplars = settled.request.omitted_exemplars;
        if exemplars > 0 {
            self.setup.ledger.account().remote.failed(ItemCounts { exemplars, ..ItemCounts::default() });
        }
        if settled.is_last {
            self.end_part(name, settled.request.portion);
        }
    }
}

fn has_stored_any(verdict: &Verdict<Push>) -> bool {
    match verdict {
        Verdict::Stored => true,
        Verdict::PartlyStored { is_any_stored, .. } => *is_any_stored,
        Verdict::Invalid(invalid) => invalid.is_rest_stored,
        Verdict::Failed(_) => false,
    }
}

fn verdict_of(push: &Push, response: &Response, is_first_delivery: bool) -> Verdict<Push> {
    match response.meaning {
        Meaning::Success if response.rejected == 0 => Verdict::Stored,
        Meaning::Success => {
            Verdict::PartlyStored { is_any_stored: response.is_any_stored(push.items), again: Vec::new() }
        }
        Meaning::Invalid(_) if is_first_delivery => {
            Verdict::Invalid(Invalid { may_be_repeat: false, ..response.invalid })
        }
        Meaning::Invalid(_) => Verdict::Invalid(response.invalid),
        Meaning::Failed(failure) => Verdict::Failed(response.failed(failure)),
    }
}
