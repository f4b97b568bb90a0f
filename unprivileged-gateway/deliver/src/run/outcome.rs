//! Gives the retry engine each response, and accounts for the records that it returns: sent, quarantined or dropped.

use super::report::Unreported;
use super::{DestinationLoop, Done, TenantState, Work};
use crate::encoding::Encoding;
use crate::loki;
use crate::push::{Content, Form, Push};
use crate::response::Response;
use config::OnQuarantineFull;
use logs::loki::push_response::STREAM_RATE;
use net::http::Stage;
use retry::{Failure, Fate, Meaning, Settled, Tenant, TenantName, Ticket, Verdict};
use std::time::{Duration, Instant};
use store::reader::cursor_tracker::Counts;
use store::reader::keep_all;
use store::{QUARANTINE_FULL, QuarantineItem};
use telemetry::THRESHOLDS;

/// The reason of records that were over the limit of their stream for too long.
const STREAM_LIMITED: &str = "stream_limited";
/// The reason of records whose tenant failed for too long.
const TENANT_FAILED: &str = "tenant_failed";
/// The destination counts as refusing after this many failed trials, because the first may have hit invalid records.
const REFUSED_AFTER_TRIALS: u32 = 4;
/// Series in quarantine are compressed from this size on, because a backlog of them would otherwise grow tenfold.
const COMPRESS_FROM_BYTES: usize = 1 << 10;

/// Records that are queued for the quarantine.
pub(super) struct Rejected {
    item: QuarantineItem,
    batch: u64,
    last_seq: u64,
}

/// The response to a request.
pub(super) struct Exchange {
    pub(super) tenant: TenantName,
    pub(super) ticket: Ticket<Push>,
    pub(super) response: Response,
    pub(super) took: Duration,
}

impl DestinationLoop {
    pub(super) fn responded(&mut self, Exchange { tenant: name, ticket, response, took }: Exchange) {
        let push = ticket.request().clone();
        let is_first_attempt = ticket.retries() == 0;
        let named = self.named_entries(&name, &push, &response, ticket.is_control());
        let verdict = named.unwrap_or_else(|| match response.meaning {
            Meaning::Success if response.rejected == 0 => Verdict::Stored,
            Meaning::Success => {
                Verdict::PartlyStored { is_any_stored: response.rejected < push.items, again: Vec::new() }
            }
            Meaning::Invalid(_) => Verdict::Invalid,
            Meaning::Failed(failure) => Verdict::Failed(response.failed(failure)),
        });
        let failure = if let Verdict::Failed(failed) = &verdict { Some(failed.failure) } else { None };
        if matches!(verdict, Verdict::Stored | Verdict::PartlyStored { is_any_stored: true, .. }) {
            self.setup.ledger.succeeded();
        }
        let fill = self
            .setup
            .tenants
            .as_ref()
            .map(|tenants| tenants.store.space().pressure(self.setup.signal.name()).fraction);
        let is_wal_filling = fill.is_some_and(|fill| fill >= THRESHOLDS[0]);
        for settled in self.tenants.respond(&name, ticket, verdict, is_wal_filling, Instant::now()) {
            let request = &settled.request;
            match settled.fate {
                Fate::Stored => self.stored(&name, request, &response),
                Fate::Rejected => self.reject(&name, request, response.reason(), &response.text, request.items),
                Fate::OverLimit => self.reject(&name, request, STREAM_LIMITED, &response.text, request.items),
                Fate::Withdrawn => self.set_aside(&name, request),
            }
            self.finish(&settled);
        }
        let fails_alone = failure.is_some() && self.tenants.seems_to_fail_alone(&name, Instant::now());
        let Some(Tenant { engine, state, .. }) = self.tenants.get_mut(&name) else { return };
        let is_down = engine.is_down();
        if let Some(limit) = &mut state.concurrency {
            match failure {
                Some(failure) if is_down || failure == Failure::Limited => limit.failed(),
                None if is_first_attempt && response.is_plain_success() => {
                    limit.succeeded(took, push.tally().items(), engine.has_queue());
                }
                _ => {}
            }
            engine.set_concurrency(limit.limit());
            self.setup.ledger.account().remote.parallel(limit.limit(), limit.wanted());
        }
        let Some(failure) = failure else { return };
        self.setup.ledger.account().remote.retried(push.tally());
        state.last_error.clone_from(&response.text);
        if fails_alone {
            // The destination is not failing, so only the report about its tenants shows this error.
            self.reported_at.get_or_insert_with(Instant::now);
            return self.setup.ledger.account().retried(self.setup.signal);
        }
        if is_down {
            // The name may have moved to another address.
            self.setup.sender.reconnect();
        }
        let is_refusal = matches!(failure, Failure::Refused | Failure::TooLarge);
        let is_refused =
            is_refusal && engine.failed_trials() >= REFUSED_AFTER_TRIALS || response.stage == Stage::Handshake;
        self.failure = Some(if is_down && is_refused {
            Unreported::Refused(response.text)
        } else {
            Unreported::Failed(response.text)
        });
    }

    /// Handles the entries that Loki's response names or leaves unconfirmed. Returns `None` if there are none.
    fn named_entries(
        &mut self,
        name: &str,
        push: &Push,
        response: &Response,
        is_control: bool,
    ) -> Option<Verdict<Push>> {
        let Encoding::Loki(encoder, rates) = &mut self.setup.encoding else { return None };
        let named = loki::named_entries(push, response, &self.setup.node);
        let mut named = named.or_else(|| response.is_plain_success().then(Vec::new))?;
        let is_any_stored = named.iter().map(|named| named.push.items).sum::<u64>() < push.items;
        for named in &named {
            if let (loki::Remedy::Slower(throttle), STREAM_RATE) = (&named.remedy, named.reason) {
                rates.set_limit(name, throttle.bytes_per_s);
            }
        }
        named.extend(loki::unconfirmed_entries(push, &named, rates.knows_limit(name)));
        if named.is_empty() {
            return None;
        }
        let mask = self.setup.sender.mask();
        let mut again = Vec::new();
        let mut limited = Vec::new();
        let mut rejected = Vec::new();
        for loki::Named { push, remedy, reason, text, .. } in named.into_iter().filter(|_| !is_control) {
            let mut described = Response { message: text, ..response.clone() };
            described.describe(self.setup.sender.url(), &mask);
            match remedy {
                loki::Remedy::None => rejected.push((push, reason, described.text)),
                loki::Remedy::OtherStream => again.push((push, None)),
                loki::Remedy::WithoutMetadata => {
                    if encoder.omit_metadata() {
                        let destination = &self.setup.id;
                        let answer = described.text;
                        tracing::warn!(
                            %destination,
                            answer,
                            "Loki does not accept structured metadata, so log attributes are omitted from now on; \
                             enable it in Loki, or set `line: alloy_json` to keep them in the line"
                        );
                    }
                    self.tracker.count(push.batch, Counts { cut: push.items, ..Counts::default() });
                    again.push((push, None));
                }
                loki::Remedy::Slower(throttle) => {
                    limited.push((push.streams.clone(), described.text));
                    again.push((push, Some(throttle)));
                }
            }
        }
        for (push, reason, text) in &rejected {
            self.reject(name, push, reason, text, push.items);
        }
        for (streams, text) in limited {
            self.defer(name, &streams, &text);
            self.failure = (!is_any_stored).then_some(Unreported::Failed(text));
        }
        Some(Verdict::PartlyStored { is_any_stored, again })
    }

    fn stored(&mut self, name: &str, push: &Push, response: &Response) {
        if response.rejected > 0 {
            // OTLP does not identify the rejected records, so the whole request is kept.
            self.reject(name, push, response.reason(), &response.text, response.rejected.min(push.items));
        }
        let mut bytes = push.body.len() as u64;
        if let Some(newest_ns) = push.target_parts().iter().map(|part| part.received_at_ns).max() {
            bytes = push.bytes as u64;
            self.setup.ledger.account().remote.sent(push.tally(), bytes, newest_ns);
        }
        self.tracker.count(push.batch, Counts::sent(bytes));
    }

    /// Quarantines a request unchanged. `items` is the number of records that count as rejected.
    pub(super) fn reject(&mut self, tenant: &str, push: &Push, reason: &'static str, text: &str, items: u64) {
        let mut format = self.setup.encoding.format();
        let mut payload = push.body.clone();
        if let Form::Series(protocol, parts) = &push.form {
            self.setup.ledger.account().remote.failed(push.tally());
            if push.content == Content::StartZeros {
                // The receiver has the series. The zeros are not records, and a replay would look like a reset.
                tracing::debug!(
                    destination = %self.setup.id, items, error = text, "receiver rejected start-time zeros"
                );
                return;
            }
            payload = parts.iter().flat_map(|entry| entry.part.plain(*protocol)).collect();
            if payload.len() >= COMPRESS_FROM_BYTES
                && let Ok(compressed) = snap::raw::Encoder::new().compress_vec(&payload)
            {
                format = "remote_write";
                payload = compressed.into();
            }
        }
        let item = QuarantineItem::new(&self.setup.id, self.setup.signal, push.seqs.start, reason, text, format);
        let item = item.with_tenant(tenant).with_labels(push.source());
        self.quarantine(item.with_payload(payload, items), push.batch, push.seqs.end - 1);
    }

    fn set_aside(&mut self, tenant: &str, push: &Push) {
        self.reject(
            tenant,
            push,
            "set_aside",
            "set aside by an operator because the destination kept failing on these records",
            push.items,
        );
    }

    /// Queues records for the quarantine. Their batch waits until they are synced there.
    pub(super) fn quarantine(&mut self, item: QuarantineItem, batch: u64, last_seq: u64) {
        self.setup.ledger.rejected(item.reason, item.items, item.text(), item.labels());
        self.tracker.hold(batch);
        *self.quarantining.entry(batch).or_default() += item.items;
        self.rejected.push(Rejected { item, batch, last_seq });
    }

    /// Releases a push's batch once its last part is settled.
    pub(super) fn finish(&mut self, settled: &Settled<Push>) {
        if settled.is_last {
            self.tracker.finish(settled.request.batch, Counts::default());
        }
    }

    /// Collects the requests that `withdraw` takes from the engine of each tenant.
    pub(super) fn withdraw(
        &mut self,
        withdraw: impl Fn(&mut Tenant<Push, TenantState>) -> Vec<Settled<Push>>,
    ) -> Vec<(TenantName, Settled<Push>)> {
        let all = self.tenants.iter_mut();
        all.flat_map(|(name, tenant)| withdraw(tenant).into_iter().map(|settled| (name.clone(), settled))).collect()
    }

    /// Removes the failing records that an operator has set aside, those of tenants whose `patience` has ended, and the
    /// records below `at_most` and `max_age`.
    pub(super) fn apply_operators_rules(&mut self) {
        let ledger = self.setup.ledger.clone();
        let failing = |tenant: &mut Tenant<Push, TenantState>| tenant.engine.withdraw_failing();
        for (name, settled) in if ledger.accepts_set_aside() { self.withdraw(failing) } else { Vec::new() } {
            self.set_aside(&name, &settled.request);
            self.finish(&settled);
        }
        let given_up = |tenant: &mut Tenant<Push, TenantState>| {
            let upto = tenant.given_up_to;
            if upto > 0 { tenant.engine.withdraw(|push| push.seqs.start < upto) } else { Vec::new() }
        };
        for (name, settled) in self.withdraw(given_up) {
            let error = self.tenants.get_mut(&name).map(|tenant| tenant.state.last_error.clone()).unwrap_or_default();
            let text = format!("the tenant failed for too long while others were accepted: {error}");
            self.reject(&name, &settled.request, TENANT_FAILED, &text, settled.request.items);
            self.finish(&settled);
        }
        let floor = ledger.floor();
        let expired = |tenant: &mut Tenant<Push, TenantState>| tenant.engine.withdraw(|push| push.seqs.end <= floor);
        for (_, settled) in if floor > 0 { self.withdraw(expired) } else { Vec::new() } {
            let push = &settled.request;
            let rule = ledger.drop_rule(push.seqs.end - 1).unwrap_or(store::AT_MOST);
            ledger.account().remote.failed(push.tally());
            self.tracker.count(push.batch, Counts::dropped(rule, push.items));
            self.finish(&settled);
        }
    }

    /// Starts to write the queued records to the quarantine, unless a write is in progress.
    pub(super) fn write_quarantine(&mut self, work: &mut Work) {
        if self.rejected.is_empty() || self.is_writing_quarantine {
            return;
        }
        let rejected = std::mem::take(&mut self.rejected);
        self.is_writing_quarantine = true;
        let (items, positions): (Vec<_>, Vec<_>) =
            rejected.into_iter().map(|entry| (entry.item, (entry.batch, entry.last_seq))).unzip();
        let quarantine = self.setup.quarantine.clone();
        let ledger = self.setup.ledger.clone();
        let stop = self.setup.stop.clone();
        let may_drop = self.setup.on_quarantine_full == OnQuarantineFull::Drop;
        work.push(Box::pin(async move {
            let may_drop = || may_drop || positions.iter().all(|(_, last_seq)| *last_seq < ledger.floor());
            if !keep_all(&quarantine, &ledger, &stop, &items, may_drop).await {
                return Done::Nothing;
            }
            let count = |(item, (batch, last_seq)): (&QuarantineItem, &(u64, u64))| {
                if item.is_kept() {
                    (*batch, Counts::quarantined(item.reason, item.items, item.bytes()))
                } else {
                    (*batch, Counts::dropped(ledger.drop_rule(*last_seq).unwrap_or(QUARANTINE_FULL), item.items))
                }
            };
            Done::Quarantined(items.iter().zip(&positions).map(count).collect())
        }));
    }

    pub(super) fn quarantined(&mut self, counts: Vec<(u64, Counts)>) {
        for (batch, counts) in counts {
            self.tracker.finish(batch, counts);
        }
        self.is_writing_quarantine = false;
        self.quarantining.clear();
        for entry in &self.rejected {
            *self.quarantining.entry(entry.batch).or_default() += entry.item.items;
        }
    }
}
