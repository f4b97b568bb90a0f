//! The lines that a ledger writes to the process log: outages, refusals, rejected and dropped records.
//!
//! All of them are warnings, so that a log level that shows the start of a condition also shows its end.
//! [`super::log_schedule`] limits their rate.

use super::log_schedule::{OutageLine, Outages, Reminder, Totals};
use super::{Health, Ledger};
use model::drop_rule::DropRule;
use std::time::Instant;
use telemetry::{ExportProtocol, Rejection, Suspects};

/// The rules that delete undelivered records, each with its message.
const DROP_MESSAGES: [(&str, &str); 4] = [
    (DropRule::AtMost.name(), "backlog exceeds `at_most`; dropping the oldest records"),
    (DropRule::MaxAge.name(), "backlog is older than `max_age`; dropping the oldest records"),
    (DropRule::WalFull.name(), "backlog fills the WAL; dropping the oldest records that another backend has confirmed"),
    (DropRule::QuarantineFull.name(), "quarantine is full; dropping rejected records"),
];

const OUT_OF_ORDER_HINT: &str = "the receiver needs an out-of-order window that covers the age of these samples \
    (Prometheus: storage.tsdb.out_of_order_time_window); set it, then run `gateway wal quarantine replay`";

/// The conditions that have already been logged.
#[derive(Default)]
pub(super) struct Announced {
    outages: Outages,
    rejected: Totals,
    dropped: Totals,
    suspects: Reminder,
    quarantine_full: Reminder,
    /// Whether the quarantine was last logged as full.
    is_quarantine_full: bool,
}

impl Ledger {
    /// Writes the log lines that are due. Call it periodically.
    pub fn announce(&self, now: Instant) {
        let health = self.health();
        self.announce_rejections(&health, now);
        self.announce_drops(now);
        self.announce_quarantine(health.is_quarantine_full, now);

        let destination = &self.id;
        let signal = self.signal;
        let suspects = health.suspects.as_ref().filter(|suspects| suspects.others_accepted);
        if let Some(Suspects { records, text, from, .. }) = suspects
            && self.announced.lock().suspects.is_due(from, now)
        {
            tracing::warn!(
                %destination, %signal, records, from, error = text,
                "destination keeps failing on some records while it accepts others; \
                 run `gateway wal set-aside {destination}` to quarantine them"
            );
        }

        let has_backlog = self.backlog().records > 0;
        let line = self.announced.lock().outages.due(has_backlog, now);
        // The lines above already report these two conditions, and name their cause.
        let is_explained = suspects.is_some() || health.is_quarantine_full;
        if let Some(line) = line.filter(|line| !is_explained || matches!(line, OutageLine::Recovered { .. })) {
            self.log_outage(line);
        }
    }

    pub(super) fn announce_failure(&self, text: &str, is_refusal: bool) {
        if !self.announced.lock().outages.failed(is_refusal, telemetry::now()) {
            return;
        }
        let destination = &self.id;
        let signal = self.signal;
        let shard = self.shard;
        if is_refusal {
            tracing::warn!(
                %destination, %signal, shard, error = text,
                "destination refuses everything, will retry; check its URL, credentials and TLS settings"
            );
        } else {
            tracing::warn!(%destination, %signal, shard, error = text, "push failed, will retry");
        }
    }

    pub(super) fn announce_success(&self) {
        let line = self.announced.lock().outages.succeeded(telemetry::now());
        if let Some(line) = line {
            self.log_outage(line);
        }
    }

    fn log_outage(&self, line: OutageLine) {
        let destination = &self.id;
        let signal = self.signal;
        let shard = self.shard;
        let backlog = self.backlog();
        let backlog_records = backlog.records;
        let backlog_bytes = backlog.bytes;
        match line {
            OutageLine::Recovered { duration } => tracing::warn!(
                %destination, %signal, shard, duration_s = duration.as_secs(), backlog_records, backlog_bytes,
                "destination has recovered and accepts requests again"
            ),
            OutageLine::Continues { duration, failed, accepted } => {
                let health = self.health();
                let last_error = health.last_error.unwrap_or_default().text;
                let (message, error) = if accepted > 0 {
                    ("destination fails some requests", last_error)
                } else if let Some(refusal) = health.refusal {
                    ("destination still refuses everything", refusal.text)
                } else {
                    ("destination is still down", last_error)
                };
                tracing::warn!(
                    %destination, %signal, shard, duration_s = duration.as_secs(), backlog_records, backlog_bytes,
                    failed_requests = failed, accepted_requests = accepted, error, "{message}"
                );
            }
        }
    }

    pub(super) fn announce_rejections(&self, health: &Health, now: Instant) {
        let destination = &self.id;
        let signal = self.signal;
        let is_remote_write = self.account.info().wire == ExportProtocol::RemoteWrite;
        for (reason, Rejection { records: total, text, from, .. }) in &health.rejections {
            let Some(records) = self.announced.lock().rejected.due(reason, *total, now) else { continue };
            // Without a window, Prometheus calls a sample that is older than its head block "out of bounds".
            let is_late = reason == "out_of_order" || reason == "out_of_bounds" && !text.contains("future");
            let hint = (is_remote_write && is_late).then_some(OUT_OF_ORDER_HINT);
            tracing::warn!(
                %destination, %signal, reason, records, total, from, error = text, hint, "destination rejected records"
            );
        }
    }

    fn announce_drops(&self, now: Instant) {
        // The shards share these counters, so only one of them logs.
        if self.shard != 0 {
            return;
        }
        let destination = &self.id;
        let signal = self.signal;
        for (rule, message) in DROP_MESSAGES {
            let total = self.account.dropped(signal, rule);
            if let Some(records) = self.announced.lock().dropped.due(rule, total, now) {
                tracing::warn!(%destination, %signal, rule, records, total, "{message}");
            }
        }
    }

    /// A replay frees space gradually, so the state may change often. Sampling it here limits the number of lines.
    fn announce_quarantine(&self, is_full: bool, now: Instant) {
        let mut announced = self.announced.lock();
        // A full quarantine is logged once per minute, and its end only if it was last logged as full.
        let is_due = if is_full { announced.quarantine_full.is_due("", now) } else { announced.is_quarantine_full };
        if !is_due {
            return;
        }
        announced.is_quarantine_full = is_full;
        drop(announced);

        let destination = &self.id;
        let signal = self.signal;
        let shard = self.shard;
        let backlog = self.backlog();
        let message = if is_full {
            "destination has stopped because the quarantine is full; fix the cause of the rejections, then run \
             `gateway wal quarantine replay`"
        } else {
            "destination no longer waits for space in the quarantine"
        };
        tracing::warn!(
            %destination, %signal, shard, backlog_records = backlog.records, backlog_bytes = backlog.bytes, "{message}"
        );
    }
}
