//! Accounts for the response to a push: its records are sent, dropped, quarantined or retried.

use super::{DestinationLoop, SET_ASIDE, WARN_EVERY};
use crate::dispatch::{Piece, Reply, Settled};
use crate::exporter::{Form, PushPayload};
use crate::response::{SendResult, failure};
use model::loki::push_response::{
    NO_METADATA, Rejected, STREAM_LIMIT, STREAM_RATE, TOO_FAR_BEHIND, rejected, stream_rate,
};
use model::loki::pushed::{Change, Pushed};
use net::http::one_line;
use std::time::{Duration, Instant};
use store::reader::cursor_tracker::Counts;
use store::{AT_MOST, QuarantineItem};
use xxhash_rust::xxh3::xxh3_64;

/// Rule under which records are counted that the destination accepted and discarded.
const BLOCKED: &str = "blocked_by_destination";

/// Label of entries that were too far behind the others of their stream; its value is the name of this gateway's node.
const LATE: &str = "late";

impl DestinationLoop {
    pub(super) fn answered(&mut self, piece: Piece<PushPayload>, answer: SendResult) {
        let (reply, reason, text) = match &answer {
            SendResult::Stored { .. }
            | SendResult::Discarded { .. }
            | SendResult::PartlyStored { .. }
            | SendResult::RetryStreams { .. } => (Reply::Accepted, "", String::new()),
            SendResult::TooLarge { text } => (Reply::TooLarge, "too_large", text.clone()),
            SendResult::Refused { reason, text, .. } => (Reply::Rejected, *reason, text.clone()),
            SendResult::Retry { status, after, text } => {
                let kind: String = text.chars().filter(|c| !c.is_numeric()).collect();
                let failure = failure(*status, text);
                let reply = Reply::Failed { failure, after: *after, text: xxh3_64(kind.as_bytes()) };
                (reply, "server_error", text.clone())
            }
        };
        match self.dispatcher.answered(piece, reply, Instant::now(), fastrand::f64()) {
            Settled::Accepted(outgoing) => {
                self.setup.ledger.succeeded();
                self.accepted(outgoing, answer);
            }
            Settled::Rejected(outgoing) => self.reject(outgoing, reason, &text),
            Settled::Waits => {}
        }
        if matches!(reply, Reply::Failed { .. }) {
            let now = Instant::now();
            let pause = self.dispatcher.wakes(now).map_or(Duration::ZERO, |at| at.duration_since(now));
            if self.warned.is_none_or(|at| now.duration_since(at) >= WARN_EVERY) {
                self.warned = Some(now);
                let (destination, signal) = (&self.setup.id, self.setup.signal);
                tracing::warn!(%destination, %signal, error = text, "push failed, will retry");
            }
            self.setup.ledger.failed(text, pause);
        }
    }

    /// The destination has stored all or part of the push.
    pub(crate) fn accepted(&mut self, outgoing: PushPayload, answer: SendResult) {
        let batch = outgoing.batch;
        let (id, signal, seq) = (&self.setup.id, self.setup.signal, outgoing.seqs.start);
        match answer {
            SendResult::Stored { rejected, text } if rejected > 0 => {
                let items = rejected.min(outgoing.push.items);
                let item = QuarantineItem::new(id, signal, seq, "partly_stored", &text, self.setup.out.format())
                    .with_labels(outgoing.from())
                    .with_payload(outgoing.push.body.clone(), items);
                self.put_aside(item, batch);
            }
            SendResult::Discarded { text } => {
                self.setup.ledger.rejected(BLOCKED, outgoing.push.items, &text, &outgoing.from());
                self.tracker.count(batch, Counts::dropped(BLOCKED, outgoing.push.items));
            }
            SendResult::PartlyStored { reported, text } | SendResult::RetryStreams { reported, text, .. } => {
                self.partly_stored(&outgoing, &reported, &text);
            }
            _ => {}
        }
        self.tracker.count(batch, Counts::sent(outgoing.push.bytes()));
        self.settle(&outgoing);
    }

    /// Loki has stored the entries that its answer does not name.
    fn partly_stored(&mut self, outgoing: &PushPayload, reported: &str, text: &str) {
        let push = (outgoing.form == Form::Loki).then(|| Pushed::read(&outgoing.push.body)).flatten();
        let Some(push) = push else {
            return self.aside_of(outgoing, "partly_stored", text, outgoing.push.body.clone(), outgoing.push.items);
        };
        for Rejected { reason, text, entries } in rejected(&push, reported) {
            // Loki writes a line for each entry.
            let text = one_line(text.lines().next().unwrap_or_default().as_bytes());
            let select = |change: Change<'_>| push.select(change, |number| entries.contains(&number));
            let again = match reason {
                TOO_FAR_BEHIND if !outgoing.is_late => {
                    let node = self.setup.node.clone();
                    select(Change { label: Some((LATE, &node)), ..Change::default() })
                        .map(|push| outgoing.part(push).late())
                }
                NO_METADATA => {
                    if self.setup.out.leave_out_metadata() {
                        let destination = &self.setup.id;
                        tracing::warn!(%destination, answer = text, "this Loki stores no structured metadata: attributes of log records are left out from now on; allow it there, or set `line: alloy_json` here to keep them in the line");
                    }
                    self.tracker.count(outgoing.batch, Counts { cut: entries.len() as u64, ..Counts::default() });
                    select(Change { without_metadata: true, ..Change::default() }).map(|push| outgoing.part(push))
                }
                STREAM_RATE | STREAM_LIMIT => {
                    if let Some(rate) = stream_rate(reported) {
                        self.setup.out.learn_stream_rate(rate);
                    }
                    if let Some(push) = select(Change::default()) {
                        let part = outgoing.part(push);
                        self.limit(part, stream_rate(reported), &text);
                    }
                    continue;
                }
                _ => None,
            };
            match again {
                Some(outgoing) => self.dispatcher.push(outgoing),
                None => {
                    if let Some(push) = select(Change::default()) {
                        let part = outgoing.part(push);
                        self.reject(part, reason, &format!("HTTP 400: {text}"));
                    }
                }
            }
        }
    }

    /// A push goes to quarantine as it is.
    pub(crate) fn reject(&mut self, outgoing: PushPayload, reason: &'static str, text: &str) {
        self.aside_of(&outgoing, reason, text, outgoing.push.body.clone(), outgoing.push.items);
        self.settle(&outgoing);
    }

    fn aside_of(
        &mut self,
        outgoing: &PushPayload,
        reason: &'static str,
        text: &str,
        payload: bytes::Bytes,
        items: u64,
    ) {
        let item = QuarantineItem::new(
            &self.setup.id,
            self.setup.signal,
            outgoing.seqs.start,
            reason,
            text,
            self.setup.out.format(),
        )
        .with_labels(outgoing.from())
        .with_payload(payload, items);
        self.put_aside(item, outgoing.batch);
    }

    /// One part of a push is done with.
    pub(super) fn settle(&mut self, outgoing: &PushPayload) {
        if outgoing.settle() {
            self.tracker.finish(outgoing.batch, Counts::default());
        }
    }

    /// Removes failing records that an operator has set aside, and records over the destination's `at_most`.
    pub(super) fn give_up(&mut self) {
        if !self.dispatcher.is_retrying() && self.setup.ledger.takes_set_aside() {
            for outgoing in self.dispatcher.remove(|_, failures| failures.tries() > 0) {
                self.reject(outgoing, SET_ASIDE, "set aside by an operator while the destination failed on it");
            }
        }
        let floor = self.setup.ledger.floor();
        for outgoing in self.dispatcher.remove(|outgoing, _| outgoing.seqs.end <= floor) {
            self.tracker.count(outgoing.batch, Counts::dropped(AT_MOST, outgoing.push.items));
            self.settle(&outgoing);
        }
    }
}
