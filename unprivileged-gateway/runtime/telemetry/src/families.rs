//! The `bulkhead_` metric families, built from the counters and one snapshot of the WALs.
//!
//! A test compares the names with `docs/reference/metrics.md`.

use crate::exposition::{Family, Labels};
use crate::source::Source;
use crate::{Histogram, QUARANTINE, StatusSnapshot, Telemetry, buckets};
use model::signal::Signal;
use std::collections::BTreeMap;

/// These kinds of damage are initialised to zero.
const DAMAGE_KINDS: [&str; 2] = ["damaged", "torn_tail"];

pub(super) fn own(telemetry: &Telemetry, snapshot: &StatusSnapshot) -> Vec<Family> {
    let mut families = records_in(telemetry, snapshot);
    families.extend(records_out(snapshot));
    families.extend(waiting(snapshot));
    families.extend(blocked(snapshot));
    families.extend(logs(telemetry, snapshot));
    families.extend(writes(telemetry, snapshot));
    families.extend(memory(snapshot));
    families.push(host(telemetry));
    families.push(certificates(telemetry));
    families.push(telemetry.problems().family());
    families.extend(telemetry.components().families());
    families.extend(telemetry.listeners().families());
    families.push(telemetry.kafka_lags().family());
    families.extend(telemetry.attributions().families());
    families.extend(telemetry.span_metrics().families());
    families.extend(telemetry.usage().families());
    families.extend(telemetry.probe().families());
    families.extend(telemetry.scrapes().families());
    families.extend(telemetry.edges().families());
    families.extend(telemetry.sampling().families());
    families.push(telemetry.incidents().family());
    families.extend(telemetry.fleet().families(std::time::Instant::now()));
    families.extend(crate::fleet::lost_families(&snapshot.lost, telemetry.fleet().has_nodes(), crate::unix_ms()));
    families
}

fn text(value: impl ToString) -> String {
    value.to_string()
}

fn records_in(telemetry: &Telemetry, snapshot: &StatusSnapshot) -> Vec<Family> {
    let mut accepted = Family::counter(
        "bulkhead_accepted_records",
        "Records that were synced to the WAL and acknowledged to their sender.",
    );
    for row in telemetry.sources() {
        accepted.count(vec![("signal", text(row.signal)), ("source", text(row.source.name()))], row.accepted);
    }
    let mut refused =
        Family::counter("bulkhead_refused_records", "Records that were refused, so their sender still has them.");
    // A zero lets `rate` see the first refusal, but hundreds of them for unused sources would only cost series. One
    // source always has them, so that the metric exists.
    let mut in_use = telemetry.sources();
    in_use.retain(|row| row.accepted + row.refused > 0 || (row.source, row.signal) == (Source::OtlpHttp, Signal::Logs));
    for ((source, signal, reason), count) in telemetry.0.refused.lock().iter() {
        if !in_use.iter().any(|row| (row.source, row.signal) == (*source, *signal)) {
            continue;
        }
        let labels = vec![("signal", text(signal)), ("source", text(source.name())), ("reason", (*reason).to_owned())];
        refused.count(labels, *count);
    }
    let mut dropped = Family::counter(
        "bulkhead_dropped_records",
        "Records dropped by a rule or an operator (counted per destination), or scraped samples that the WAL refused.",
    );
    for signal in Signal::ALL {
        for (rule, count) in telemetry.dropped_by_rule(signal, snapshot) {
            dropped.count(vec![("signal", text(signal)), ("rule", rule)], count);
        }
    }
    let mut processed = Family::counter(
        "bulkhead_process_dropped_records",
        "The part of `bulkhead_dropped_records_total` that was dropped by a stage of `process`.",
    );
    for (signal, stages) in &snapshot.processed {
        for (stage, count) in stages {
            processed.count(vec![("signal", text(signal)), ("rule", stage.clone())], *count);
        }
    }
    let mut unparsed = Family::counter(
        "bulkhead_log_parse_failures",
        "Log records that were kept without all that a rule of `parse` asks for. None of them is lost.",
    );
    for ((rule, reason), count) in telemetry.0.parse_failures.lock().iter() {
        unparsed.count(vec![("rule", rule.clone()), ("reason", text(reason))], *count);
    }
    let mut exceeded = Family::counter(
        "bulkhead_quota_exceeded_records",
        "Records above a `quota` of `process`, by the value of its field. A refused record counts at each attempt.",
    );
    for ((rule, value), count) in telemetry.0.quota_exceeded.lock().iter() {
        exceeded.count(vec![("rule", rule.clone()), ("value", value.clone())], *count);
    }
    vec![accepted, refused, dropped, processed, of_rules(telemetry), unparsed, exceeded]
}

fn of_rules(telemetry: &Telemetry) -> Family {
    let mut family = Family::counter(
        "bulkhead_process_records",
        "Records that a stage of `process` has `seen`, `matched`, `changed` (or dropped) and `failed` on.",
    );
    for rule in telemetry.rules() {
        let crate::rules::RuleCounts { seen, matched, changed, failed } = rule.counts;
        for (outcome, count) in [("seen", seen), ("matched", matched), ("changed", changed), ("failed", failed)] {
            family.count(
                vec![("signal", text(rule.signal)), ("rule", rule.name.clone()), ("outcome", text(outcome))],
                count,
            );
        }
    }
    family
}

fn ledger_labels(signal: Signal, destination: &str) -> Labels {
    vec![("signal", text(signal)), ("destination", destination.to_owned())]
}

fn records_out(snapshot: &StatusSnapshot) -> Vec<Family> {
    let mut accepted = Family::counter(
        "bulkhead_destination_accepted_records",
        "Records accepted for this destination. Equals sent + waiting + quarantined + dropped + damaged + unwanted.",
    );
    let mut sent = Family::counter("bulkhead_sent_records", "Records acknowledged by the destination.");
    let mut lost = Family::counter(
        "bulkhead_destination_dropped_records",
        "Records dropped for this destination, by rule. Includes those that `process` dropped for all destinations.",
    );
    let mut unaccounted = Family::counter(
        "bulkhead_destination_unaccounted_records",
        "Records for which the gateway has lost the outcome of delivery. They are also quarantined. It should be 0.",
    );
    let mut damaged = Family::counter(
        "bulkhead_destination_damaged_records",
        "Records that could not be delivered to this destination because they were damaged on disk.",
    );
    let mut unwanted = Family::counter(
        "bulkhead_destination_unwanted_records",
        "Records that the `where` of this destination does not select. They do not count as lost.",
    );
    let mut quarantined = Family::counter(
        "bulkhead_quarantined_records",
        "Records that the destination rejected permanently and that were moved to the quarantine.",
    );
    let mut rejected = Family::counter(
        "bulkhead_destination_rejected_records",
        "Records that the destination rejected. They go to the quarantine, unless that is full.",
    );
    let mut released = Family::counter(
        "bulkhead_released_records",
        "Records that the `where` of this destination held back, and that a release then added to its backlog.",
    );
    let mut retries = Family::counter("bulkhead_retries", "Requests to the destination that were retried.");
    let mut cut = Family::counter("bulkhead_cut_lines", "Log lines that were truncated to the destination's limit.");
    for destination in &snapshot.destinations {
        let name = destination.info.label();
        for (reason, rejection) in &destination.condition.rejections {
            let labels = vec![("destination", name.clone()), ("reason", reason.clone())];
            rejected.count(labels, rejection.records);
        }
        for ledger in &destination.ledgers {
            let labels = || ledger_labels(ledger.signal, &name);
            accepted.count(labels(), ledger.accepted);
            sent.count(labels(), ledger.sent);
            damaged.count(labels(), ledger.damaged);
            unaccounted.count(labels(), ledger.unaccounted);
            unwanted.count(labels(), ledger.unwanted);
            released.count(labels(), ledger.released);
            retries.count(labels(), ledger.retries);
            cut.count(labels(), ledger.cut);
            for (reason, loss) in &ledger.quarantined {
                quarantined.count([labels(), vec![("reason", reason.clone())]].concat(), loss.records);
            }
            for (rule, count) in ledger.dropped.iter().chain(&ledger.processed) {
                lost.count([labels(), vec![("rule", rule.clone())]].concat(), *count);
            }
        }
    }
    vec![accepted, sent, lost, damaged, unaccounted, unwanted, released, quarantined, rejected, retries, cut]
}

fn waiting(snapshot: &StatusSnapshot) -> Vec<Family> {
    let mut records = Family::gauge("bulkhead_waiting_records", "Records in the destination's backlog.");
    let mut bytes = Family::gauge("bulkhead_waiting_bytes", "Size of the destination's backlog in the WAL.");
    let mut oldest = Family::gauge(
        "bulkhead_oldest_waiting_seconds",
        "Age of the oldest record in the backlog, or 0 if it is empty.",
    );
    let mut allowed = Family::gauge(
        "bulkhead_allowed_delay_seconds",
        "Time for which the records of a healthy destination may wait, because of `node.max_delay` and its kind.",
    );
    let mut suspects = Family::gauge(
        "bulkhead_destination_suspect_records",
        "Records that the destination keeps failing on while it accepts others. Later records may be blocked behind \
         them.",
    );
    let mut limited = Family::gauge(
        "bulkhead_destination_limited_streams",
        "Streams that the destination currently rate-limits, up to 100.",
    );
    let mut tenants = Family::gauge(
        "bulkhead_failing_tenant_waiting_records",
        "Records that wait for a tenant on which the destination fails while it accepts others, for up to 100 tenants.",
    );
    let mut configured = Family::gauge(
        "bulkhead_destination_configured",
        "1 if the destination is configured, 0 if it was removed but is still registered in the WAL.",
    );
    for destination in &snapshot.destinations {
        let name = destination.info.label();
        configured.count(vec![("destination", name.clone())], destination.configured.into());
        let condition = &destination.condition;
        let failing = condition.suspects.as_ref().filter(|suspects| suspects.others_accepted);
        suspects.count(vec![("destination", name.clone())], failing.map_or(0, |suspects| suspects.records));
        limited.count(vec![("destination", name.clone())], condition.limited.len() as u64);
        for tenant in &condition.failing_tenants {
            tenants.count(vec![("destination", name.clone()), ("tenant", tenant.name.clone())], tenant.records);
        }
        for ledger in &destination.ledgers {
            records.count(ledger_labels(ledger.signal, &name), ledger.waiting.records);
            bytes.count(ledger_labels(ledger.signal, &name), ledger.waiting.bytes);
            oldest.real(ledger_labels(ledger.signal, &name), ledger.waiting.oldest_age_s);
            allowed.real(ledger_labels(ledger.signal, &name), destination.info.allowed_delay.as_secs_f64());
        }
    }
    let mut backlog = Family::gauge(
        "bulkhead_backlog_seconds",
        "Age of the oldest backlog record among the backends that are neither down nor rate-limiting. Intended for \
         autoscalers.",
    );
    backlog.real(vec![], snapshot.backlog_seconds());
    vec![records, bytes, oldest, allowed, backlog, suspects, limited, tenants, configured]
}

/// Exports the states that persist until an operator acts.
///
/// `/metrics` needs no credentials, so the labels contain neither the backend's error text, which may quote records,
/// nor the URL's query. The HTTP status is a value and not a label, so that an alert keeps its identity when the status
/// changes.
fn blocked(snapshot: &StatusSnapshot) -> [Family; 3] {
    let mut refused = Family::gauge(
        "bulkhead_destination_refused",
        "1 while the destination responds but refuses every request of a signal. The records stay in the WAL.",
    );
    let mut status = Family::gauge(
        "bulkhead_destination_refusal_status",
        "HTTP status with which the destination refuses all requests, or 0 if it does not or there is no HTTP status.",
    );
    let mut stopped = Family::gauge(
        "bulkhead_destination_quarantine_full",
        "1 while the destination is stopped because rejected records do not fit into the quarantine.",
    );
    for destination in snapshot.backends() {
        let name = || ("destination", destination.info.label());
        let refusal = destination.condition.refusal.as_ref();
        refused.count(vec![name()], refusal.is_some().into());
        let code = refusal.and_then(|refusal| refusal.status).unwrap_or_default();
        let url = destination.info.url.split(['?', '#']).next().unwrap_or_default();
        status.count(vec![name(), ("url", text(url))], code.into());
        stopped.count(vec![name()], destination.condition.is_quarantine_full.into());
    }
    [refused, status, stopped]
}

fn host(telemetry: &Telemetry) -> Family {
    let mut unread = Family::counter(
        "bulkhead_host_unreadable",
        "Times that a host metrics collector failed to read its data, by node-exporter collector name.",
    );
    for ((collector, reason), count) in telemetry.0.host_unread.lock().iter() {
        unread.count(vec![("collector", text(collector)), ("reason", text(reason))], *count);
    }
    unread
}

fn memory(snapshot: &StatusSnapshot) -> [Family; 2] {
    let mut parts = Family::gauge("bulkhead_memory_bytes", "Memory usage of the gateway, by purpose.");
    for (part, bytes) in snapshot.memory.parts() {
        parts.count(vec![("part", text(part))], bytes);
    }
    let mut budget = Family::gauge(
        "bulkhead_memory_budget_bytes",
        "Combined memory limit of the parts `requests`, `scrapes` and `delivery`.",
    );
    budget.count(Vec::new(), snapshot.memory.budget_bytes);
    [parts, budget]
}

fn certificates(telemetry: &Telemetry) -> Family {
    let mut expiry = Family::gauge(
        "bulkhead_certificate_expiry_timestamp_seconds",
        "Unix time at which a certificate that this gateway presents expires, by configuration section.",
    );
    for ((component, file), end) in telemetry.0.certificates.lock().iter() {
        expiry.real(vec![("component", text(component)), ("file", text(file))], *end as f64);
    }
    expiry
}

fn writes(telemetry: &Telemetry, snapshot: &StatusSnapshot) -> [Family; 2] {
    let mut syncs = Family::counter("bulkhead_wal_syncs", "Syncs of the WAL, including those that save only cursors.");
    let mut bytes = Family::counter(
        "bulkhead_wal_written_bytes",
        "Bytes that were written to the WAL, without those that the file system adds to each sync.",
    );

    let written = telemetry.0.commits.lock().written.clone();
    for log in snapshot.logs.iter().filter(|log| log.served) {
        let (count, size) = written.get(log.name).copied().unwrap_or_default();
        syncs.count(vec![("signal", log.name.to_owned())], count);
        bytes.count(vec![("signal", log.name.to_owned())], size);
    }
    [syncs, bytes]
}

fn logs(telemetry: &Telemetry, snapshot: &StatusSnapshot) -> Vec<Family> {
    let mut bytes = Family::gauge("bulkhead_wal_bytes", "Size of the WAL's segment files.");
    let mut segments = Family::gauge("bulkhead_wal_segments", "Number of segment files in the WAL.");
    let mut fill = Family::gauge(
        "bulkhead_wal_fill_ratio",
        "Used fraction of the space that is currently available to the WAL, from 0 to 1.",
    );
    let mut open = Family::gauge("bulkhead_wal_open", "1 while the WAL accepts records, 0 while it is closed.");
    for log in snapshot.logs.iter().filter(|log| log.served) {
        let labels = || vec![("signal", log.name.to_owned())];
        bytes.count(labels(), log.bytes);
        segments.count(labels(), log.segments);
        fill.real(labels(), log.fill);
        open.count(labels(), log.closed.is_none().into());
    }
    let mut commit = Family::histogram("bulkhead_wal_commit_seconds", "Duration of one write and sync of the WAL.");
    let mut histograms: BTreeMap<&'static str, Histogram> = telemetry.0.commits.lock().by_log.clone();
    for log in snapshot.logs.iter().filter(|log| log.served) {
        histograms.entry(log.name).or_insert_with(|| Histogram::new(buckets::COMMIT_S));
    }
    for (log, histogram) in histograms {
        commit.observe(vec![("signal", log.to_owned())], histogram);
    }
    let mut damage = Family::counter("bulkhead_wal_damage", "Unreadable ranges found in a WAL, by kind.");
    for log in Signal::ALL.map(Signal::name).into_iter().chain([QUARANTINE]) {
        for kind in DAMAGE_KINDS {
            damage.count(vec![("signal", log.to_owned()), ("kind", kind.to_owned())], 0);
        }
    }
    for ((log, kind), count) in telemetry.0.damaged.lock().iter() {
        damage.count(vec![("signal", (*log).to_owned()), ("kind", kind.clone())], *count);
    }
    vec![bytes, segments, fill, open, commit, damage]
}
