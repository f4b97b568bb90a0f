//! `/api/v1/status`: counters and a snapshot of the WALs as one JSON object.
//!
//! A test compares its numbers with those of `/metrics`.

use crate::summary::{dropped_by, given_up, summary};
use crate::{AdminContext, App};
use api::{
    Addresses, CommitStatus, ComponentStatus, DestinationStatus, MemoryPart, MemoryStatus, NodeStatus,
    QuarantineStatus, Readiness, Refusal, Rejection, ReloadStatus, RuleStatus, SignalDetails, SignalStatus,
    SourceStatus, StatusResponse, StorageStatus, ViewStatus,
};
use model::signal::Signal;
use telemetry::rules::{RuleCounts, RuleStats};
use telemetry::source::Source;
use telemetry::{LogStatus, StatusSnapshot, THRESHOLDS, Telemetry, memory_bytes, unix_ms};
use view::View;

pub(super) fn status(app: &App, snapshot: &StatusSnapshot) -> StatusResponse {
    let parts = &app.parts;
    let AdminContext { telemetry, node, .. } = parts;
    let reloads = parts.reloads.status();
    let now_ms = unix_ms();
    let components = telemetry.components().all();
    StatusResponse {
        now_ms,
        sampling: telemetry.sampling().all(),
        node: NodeStatus {
            name: node.name.clone(),
            id: node.id.clone(),
            version: env!("CARGO_PKG_VERSION").into(),
            started_ms: telemetry.started_ms(),
            role: node.role.into(),
        },
        ready: Readiness { ok: snapshot.ready.ok(), why: snapshot.ready.why.clone() },
        problems: telemetry.problems().list(),
        storage: storage(telemetry, snapshot),
        memory: MemoryStatus {
            budget_bytes: snapshot.memory.budget_bytes,
            used_bytes: snapshot.memory.used_bytes,
            rss_bytes: memory_bytes().0,
            parts: snapshot.memory.parts().map(|(name, bytes)| MemoryPart { name: name.into(), bytes }).into(),
        },
        signals: Signal::ALL.map(|signal| (signal.to_string(), signal_status(signal, telemetry, snapshot))).into(),
        sources: sources(parts, snapshot, &components),
        edges: telemetry.edges().peers(),
        destinations: snapshot.destinations.iter().map(|one| destination(one, now_ms)).collect(),
        incidents: parts.telemetry.incidents().services(),
        targets: crate::targets::counts(&parts.targets),
        view: parts.view.as_ref().map(view).unwrap_or_default(),
        damage: telemetry.damage_by_kind(),
        quarantine: QuarantineStatus { records: snapshot.in_quarantine },
        kubernetes: snapshot.kubernetes.clone(),
        addresses: addresses(reloads.ui_address.clone(), &components),
        config: ReloadStatus {
            loaded_ms: reloads.loaded_ms,
            refused: reloads.refused.clone(),
            needs_restart: strings(&reloads.needs_restart),
        },
        components,
        rules: telemetry.rules().into_iter().map(rule).collect(),
        outages: app.outages.list(),
        nodes: None,
        is_asking_nodes: false,
    }
}

fn rule(stats: RuleStats) -> RuleStatus {
    let RuleStats { name, signal, action, counts: RuleCounts { seen, matched, changed, failed }, failure } = stats;
    RuleStatus { name, signal: signal.to_string(), action: action.to_owned(), seen, matched, changed, failed, failure }
}

/// Fills the fields that predate the list of components. A new listener needs none.
fn addresses(ui: Option<String>, components: &[ComponentStatus]) -> Addresses {
    let urls = |source: &str| {
        let listeners = components.iter().flat_map(|component| &component.listeners);
        let urls: Vec<&str> = listeners.filter(|it| it.source == source).map(|it| it.url.as_str()).collect();
        (!urls.is_empty()).then(|| urls.join(", "))
    };
    Addresses {
        ui,
        otlp_grpc: urls("otlp/grpc"),
        otlp_http: urls("otlp/http"),
        remote_write: urls("remote_write"),
        loki: urls("loki"),
        syslog: urls("syslog"),
    }
}

fn strings(items: &[impl ToString]) -> Vec<String> {
    items.iter().map(ToString::to_string).collect()
}

fn storage(telemetry: &Telemetry, snapshot: &StatusSnapshot) -> StorageStatus {
    let commits = telemetry.commit_times();
    let measured = |ms: f64| (commits.count > 0).then_some(ms);
    StorageStatus {
        path: snapshot.storage.path.clone(),
        max_bytes: snapshot.storage.max_bytes,
        bytes: snapshot.logs.iter().map(|log| log.bytes).sum(),
        segments: snapshot.logs.iter().map(|log| log.segments).sum(),
        state: snapshot.storage.state.name().into(),
        thresholds: THRESHOLDS.into(),
        commit: CommitStatus {
            count: commits.count,
            p50_ms: measured(commits.p50_ms),
            p99_ms: measured(commits.p99_ms),
        },
    }
}

pub(super) fn log_of(snapshot: &StatusSnapshot, signal: Signal) -> Option<&LogStatus> {
    snapshot.logs.iter().find(|log| log.name == signal.name() && log.served)
}

fn signal_status(signal: Signal, telemetry: &Telemetry, snapshot: &StatusSnapshot) -> SignalStatus {
    let details = log_of(snapshot, signal).map(|log| SignalDetails {
        accepted: telemetry.accepted_items(signal),
        refused: telemetry.refused_by_reason(signal).into_iter().map(|(reason, n)| (reason.into(), n)).collect(),
        dropped: telemetry.dropped_by_rule(signal, snapshot),
        bytes: log.bytes,
        segments: log.segments,
        guarantee_bytes: log.guarantee_bytes,
        capacity_bytes: log.capacity_bytes,
        fill: log.fill,
        closed: log.closed.clone(),
    });
    SignalStatus { served: details.is_some(), details }
}

/// Lists the configured sources of the served signals, and any other source that has received records.
fn sources(parts: &AdminContext, snapshot: &StatusSnapshot, components: &[ComponentStatus]) -> Vec<SourceStatus> {
    let rows = parts.telemetry.sources().into_iter().filter(|row| {
        // A row of zeros suggests that data is expected, so a source without data is listed only if it can deliver
        // some.
        let is_configured = match row.source {
            Source::Probe => parts.probe.is_some(),
            Source::Edge => !parts.telemetry.edges().peers().is_empty(),
            Source::Scrape => !parts.targets.loop_status.watched().is_empty(),
            Source::OtlpGrpc | Source::OtlpHttp => {
                components.iter().flat_map(|component| &component.listeners).any(|it| it.source == row.source.name())
            }
            // Its first samples arrive soon after the start.
            Source::Host => false,
            // Its topics may carry only some of the signals.
            Source::Kafka => false,
            other => components.iter().flat_map(|component| &component.sources).any(|name| name == other.name()),
        };
        let listener = is_configured && row.source.can_carry(row.signal) && log_of(snapshot, row.signal).is_some();
        listener || row.accepted + row.refused > 0
    });
    rows.map(|row| SourceStatus {
        name: row.source.name().into(),
        title: row.source.title().into(),
        signal: row.signal.to_string(),
        accepted: row.accepted,
        refused: row.refused,
        bytes: row.bytes,
    })
    .collect()
}

fn destination(status: &telemetry::DestinationStatus, now_ms: u64) -> DestinationStatus {
    let condition = status.condition.clone();
    let rejection = |(reason, telemetry::Rejection { records, at_ms, text, from })| Rejection {
        reason,
        records,
        text,
        from,
        at_ms,
    };
    let refusal = |telemetry::Refusal { signals, since_ms, status, text }| Refusal {
        signals: strings(&signals),
        since_ms,
        status,
        text,
    };
    let totals = status.totals();
    let has_tried = totals.sent + totals.quarantined + totals.retries > 0 || status.last_error.is_some();
    DestinationStatus {
        kind: status.info.kind.clone(),
        name: status.info.name.clone(),
        signals: strings(&status.info.signals),
        configured: status.configured,
        url: status.info.url.clone(),
        state: status.state.name().into(),
        totals,
        last_error: status.last_error.clone(),
        next_try_ms: status.next_try_ms,
        summary: summary(status, now_ms),
        rejections: condition.rejections.into_iter().map(rejection).collect(),
        suspects: condition.suspects,
        limited: condition.limited,
        failing_tenants: condition.failing_tenants,
        given_up: given_up(status),
        dropped_by: dropped_by(status),
        refusal: condition.refusal.map(refusal),
        quarantine_full: condition.is_quarantine_full,
        has_matched_nothing: totals.unwanted > 0 && !has_tried,
    }
}

fn view(view: &View) -> ViewStatus {
    let stats = view.stats();
    ViewStatus { enabled: true, bytes: stats.bytes, max_bytes: stats.max_bytes, covers: stats.covers }
}
