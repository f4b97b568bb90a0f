//! `/api/v1/status`: counters and a snapshot of the WALs as one JSON object.
//!
//! A test compares its numbers with those of `/metrics`.

use crate::AdminContext;
use crate::summary::{given_up, summary};
use model::signal::Signal;
use serde::Serialize;
use serde_json::{Map, Value, json};
use telemetry::source::Source;
use telemetry::{
    Condition, DestinationStatus, DestinationTotals, LastError, LogStatus, Refusal, Rejection, StatusSnapshot,
    Suspects, THRESHOLDS, Telemetry, memory_bytes, unix_ms,
};
use view::View;

/// Builds the whole status. Times are Unix milliseconds.
pub(super) fn status(parts: &AdminContext, snapshot: &StatusSnapshot) -> Value {
    let telemetry = &parts.telemetry;
    let node = &parts.node;
    let reloads = parts.reloads.shown();
    let now_ms = unix_ms();
    json!({
        "now_ms": now_ms,
        "node": {
            "name": node.name,
            "id": node.id,
            "version": env!("CARGO_PKG_VERSION"),
            "started_ms": telemetry.started_ms(),
            "role": node.role,
        },
        "ready": { "ok": snapshot.ready.ok(), "why": snapshot.ready.why },
        "storage": storage(telemetry, snapshot),
        "memory": {
            "budget_bytes": snapshot.memory.budget_bytes,
            "used_bytes": snapshot.memory.used_bytes,
            "rss_bytes": memory_bytes().0,
            "parts": snapshot.memory.parts().map(|(name, bytes)| json!({ "name": name, "bytes": bytes })),
        },
        "signals": signals(telemetry, snapshot),
        "sources": sources(parts, snapshot),
        "edges": parts.telemetry.edges().peers(),
        "destinations": snapshot.destinations.iter().map(|one| destination(one, now_ms)).collect::<Vec<_>>(),
        "view": view(parts.view.as_ref()),
        "damage": telemetry.damage_by_kind(),
        "quarantine": { "records": snapshot.in_quarantine },
        "kubernetes": snapshot.kubernetes,
        "addresses": reloads.addresses,
        "config": {
            "loaded_ms": reloads.loaded_ms,
            "refused": reloads.refused,
            "needs_restart": reloads.needs_restart,
        },
    })
}

fn storage(telemetry: &Telemetry, snapshot: &StatusSnapshot) -> Value {
    let commits = telemetry.commit_times();
    let measured = |ms: f64| if commits.count == 0 { Value::Null } else { ms.into() };
    json!({
        "path": snapshot.storage.path,
        "max_bytes": snapshot.storage.max_bytes,
        "bytes": snapshot.logs.iter().map(|log| log.bytes).sum::<u64>(),
        "segments": snapshot.logs.iter().map(|log| log.segments).sum::<u64>(),
        "state": snapshot.storage.state.name(),
        "thresholds": THRESHOLDS,
        "commit": { "count": commits.count, "p50_ms": measured(commits.p50_ms), "p99_ms": measured(commits.p99_ms) },
    })
}

pub(super) fn log_of(snapshot: &StatusSnapshot, signal: Signal) -> Option<&LogStatus> {
    snapshot.logs.iter().find(|log| log.name == signal.name() && log.served)
}

fn signals(telemetry: &Telemetry, snapshot: &StatusSnapshot) -> Map<String, Value> {
    let signal_status = |signal: Signal| match log_of(snapshot, signal) {
        None => json!({ "served": false }),
        Some(log) => json!({
            "served": true,
            "accepted": telemetry.accepted_items(signal),
            "refused": telemetry.refused_by_reason(signal),
            "dropped": telemetry.dropped_by_rule(signal, snapshot),
            "bytes": log.bytes,
            "segments": log.segments,
            "guarantee_bytes": log.guarantee_bytes,
            "capacity_bytes": log.capacity_bytes,
            "fill": log.fill,
            "closed": log.closed,
        }),
    };
    Signal::ALL.into_iter().map(|signal| (signal.name().to_owned(), signal_status(signal))).collect()
}

/// Lists the configured sources of the served signals, and any other source that has received records.
fn sources(parts: &AdminContext, snapshot: &StatusSnapshot) -> Vec<Value> {
    let rows = parts.telemetry.sources().into_iter().filter(|row| {
        // A row of zeros suggests that data is expected, so a source without data is listed only if it can deliver
        // some.
        let is_configured = match row.source {
            Source::Probe => parts.probe.is_some(),
            Source::SelfMetrics | Source::HandOver => false,
            Source::Edge => !parts.telemetry.edges().peers().is_empty(),
            Source::Scrape => !parts.targets.loop_status.watched().is_empty(),
            Source::RemoteWrite => parts.reloads.shown().addresses.remote_write.is_some(),
            Source::OtlpGrpc | Source::OtlpHttp | Source::Journal | Source::Host => true,
        };
        let listener = is_configured && row.source.can_carry(row.signal) && log_of(snapshot, row.signal).is_some();
        listener || row.accepted + row.refused > 0
    });
    rows.map(|row| {
        json!({
            "name": row.source.name(),
            "title": row.source.title(),
            "signal": row.signal.name(),
            "accepted": row.accepted,
            "refused": row.refused,
            "bytes": row.bytes,
        })
    })
    .collect()
}

/// An element of `destinations`. It must match `DestinationStatus` in `ui/src/api/types.ts`.
#[derive(Serialize)]
struct DestinationRow<'a> {
    kind: &'a str,
    name: &'a str,
    signals: Vec<&'static str>,
    configured: bool,
    url: &'a str,
    state: &'static str,
    #[serde(flatten)]
    totals: DestinationTotals,
    last_error: Option<&'a LastError>,
    next_try_ms: Option<u64>,
    summary: String,
    rejections: Vec<Value>,
    suspects: Option<&'a Suspects>,
    limited: &'a [String],
    given_up: u64,
    refusal: Option<Value>,
    quarantine_full: bool,
}

fn destination(status: &DestinationStatus, now_ms: u64) -> DestinationRow<'_> {
    DestinationRow {
        kind: &status.info.kind,
        name: &status.info.name,
        signals: status.info.signals.iter().map(|signal| signal.name()).collect(),
        configured: status.configured,
        url: &status.info.url,
        state: status.state.name(),
        totals: status.totals(),
        last_error: status.last_error.as_ref(),
        next_try_ms: status.next_try_ms,
        summary: summary(status, now_ms),
        rejections: rejections(&status.condition),
        suspects: status.condition.suspects.as_ref(),
        limited: &status.condition.limited,
        given_up: given_up(status),
        refusal: status.condition.refusal.as_ref().map(refusal),
        quarantine_full: status.condition.is_quarantine_full,
    }
}

fn refusal(Refusal { signals, since_ms, status, text }: &Refusal) -> Value {
    let signals: Vec<&str> = signals.iter().map(|signal| signal.name()).collect();
    json!({ "signals": signals, "since_ms": since_ms, "status": status, "text": text })
}

fn rejections(condition: &Condition) -> Vec<Value> {
    let row = |(reason, rejection): (&String, &Rejection)| {
        let Rejection { records, at_ms, text, from } = rejection;
        json!({ "reason": reason, "records": records, "text": text, "from": from, "at_ms": at_ms })
    };
    condition.rejections.iter().map(row).collect()
}

fn view(view: Option<&View>) -> Value {
    let Some(view) = view else {
        return json!({ "enabled": false, "bytes": 0, "max_bytes": 0, "covers": null });
    };
    let stats = view.stats();
    json!({ "enabled": true, "bytes": stats.bytes, "max_bytes": stats.max_bytes, "covers": stats.covers })
}
