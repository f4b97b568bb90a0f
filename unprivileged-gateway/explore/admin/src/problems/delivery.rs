//! Reports the WALs that refuse records, and the destinations that do not get theirs.

use model::destination::DestinationClass;
use model::drop_rule::DropRule;
use std::time::Duration;
use store::quarantine::Causes;
use telemetry::problems::{Finding, Kind, Observations, Unit};
use telemetry::{Condition, DestinationState, DestinationStatus, LogStatus, QUARANTINE, StatusSnapshot};

/// A shorter failure is an ordinary retry. An edge needs longer to find another member of its core, whose
/// addresses a cluster's DNS caches for 30 s.
const DOWN_AFTER_MS: u64 = 10_000;
const CORE_DOWN_AFTER_MS: u64 = 60_000;
/// A backlog that is older than this and the allowed delay is not just waiting for its batch.
const BEHIND_AFTER: Duration = Duration::from_secs(30);
/// The backlog of a restart or a hand-over is old, but is normally delivered within this time.
const CATCHING_UP: Duration = Duration::from_secs(10);
/// New items of the quarantine are counted within this time.
const COUNTING: Duration = Duration::from_secs(4);
/// A WAL is at risk if it will refuse records within this time.
const FULL_SOON_S: f64 = 600.0;

pub(super) fn observe(snapshot: &StatusSnapshot, now_ms: u64, observed: &mut Observations) {
    for log in snapshot.logs.iter().filter(|log| log.served) {
        observed.findings.extend(of_wal(log, snapshot));
    }
    for destination in snapshot.backends() {
        let waiting = destination.totals().waiting.records;
        if waiting > 0 {
            observed.findings.extend(of_destination(destination, waiting, now_ms));
        }
    }
}

fn of_wal(log: &LogStatus, snapshot: &StatusSnapshot) -> Option<Finding> {
    let subject = format!("the {} WAL in {}", log.name, snapshot.storage.path);
    if let Some(why) = &log.closed {
        let text = format!("it is closed, so new records are refused: {why}");
        let remedy = "Free up or repair the disk. The WAL reopens by itself, and its records are still delivered.";
        return Some(Finding::new(Kind::WalClosed, subject, text, remedy).caused_by("closed"));
    }
    if log.name == QUARANTINE {
        return None;
    }

    let remedy = "Restore the destination that has a backlog, or give it more room on the disk and in `storage.max`.";
    let percent = log.fill * 100.0;
    if log.fill >= store::PUSH_REFUSED_FROM {
        let text = format!("it is {percent:.0} % full, so new records are refused");
        return Some(Finding::new(Kind::WalFull, subject, text, remedy));
    }

    let free_bytes = (store::PUSH_REFUSED_FROM - log.fill) * log.capacity_bytes as f64;
    let seconds = free_bytes / stalled_bytes_per_s(log, snapshot);
    if seconds >= FULL_SOON_S || seconds.is_nan() {
        return None;
    }
    let text =
        format!("it is {percent:.0} % full, and will refuse new records in about {:.0} min", (seconds / 60.0).ceil());
    Some(Finding::new(Kind::WalFilling, subject, text, remedy))
}

/// Returns the mean rate at which the backlog of a destination that accepts nothing has grown.
fn stalled_bytes_per_s(log: &LogStatus, snapshot: &StatusSnapshot) -> f64 {
    let is_stalled = |to: &&DestinationStatus| !matches!(to.state, DestinationState::Ok | DestinationState::Idle);
    let ledgers = snapshot.backends().filter(is_stalled).flat_map(|to| &to.ledgers);
    let backlogs = ledgers.filter(|ledger| ledger.signal.name() == log.name);
    // A backlog that is being shortened no longer grows, and its drops are a problem of their own.
    let backlogs =
        backlogs.filter(|ledger| !ledger.dropped.contains_key(DropRule::WalFull.name())).map(|ledger| ledger.waiting);
    let lasting = backlogs.filter(|waiting| waiting.oldest_age_s * 1e3 >= DOWN_AFTER_MS as f64);
    lasting.map(|waiting| waiting.bytes as f64 / waiting.oldest_age_s).fold(0.0, f64::max)
}

/// Returns why a destination has a backlog, unless that is normal.
fn of_destination(to: &DestinationStatus, waiting: u64, now_ms: u64) -> Vec<Finding> {
    if let Some(finding) = needs_operator(to) {
        return vec![finding.costing(waiting, Unit::RecordsWaiting)];
    }
    let partial = partial_failures(to);
    if !partial.is_empty() {
        return partial;
    }
    let finding = outage(to, now_ms).or_else(|| lag(to));
    finding.map(|finding| finding.costing(waiting, Unit::RecordsWaiting)).into_iter().collect()
}

fn needs_operator(to: &DestinationStatus) -> Option<Finding> {
    let name = to.info.label();
    if to.state == DestinationState::Removed {
        let remedy = format!("Configure it again, or run `gateway wal forget {name}`.");
        return Some(Finding::new(
            Kind::DestinationRemoved,
            name,
            "it is no longer configured, but has a backlog",
            remedy,
        ));
    }
    if to.condition.is_quarantine_full {
        let remedy = "Fix the cause of the rejections, and then run `gateway wal quarantine replay`.";
        return Some(Finding::new(
            Kind::QuarantineFull,
            name,
            "it has stopped, because the quarantine is full",
            remedy,
        ));
    }

    let refusal = to.condition.refusal.as_ref()?;
    let signals: Vec<&str> = refusal.signals.iter().map(|signal| signal.name()).collect();
    let what = if signals.len() < to.info.signals.len() { signals.join(" and ") } else { "requests".to_owned() };
    let text = format!("it refuses all {what}: {}", refusal.text);
    let remedy = "Check its URL, credentials and TLS settings. Its records stay in the WAL.";
    Some(Finding::new(Kind::DestinationRefuses, name, text, remedy).since(refusal.since_ms))
}

/// Returns the tenants and the records on which a destination fails while it accepts others.
fn partial_failures(to: &DestinationStatus) -> Vec<Finding> {
    let name = to.info.label();
    let mut findings = Vec::new();
    for tenant in &to.condition.failing_tenants {
        let subject = format!("the tenant {} of {name}", tenant.name);
        let text = format!("its requests fail while others are accepted: {}", tenant.text);
        let remedy = "Repair the tenant at the backend. Its records stay in the WAL.";
        let finding = Finding::new(Kind::TenantFailing, subject, text, remedy).caused_by(&name).since(tenant.since_ms);
        findings.push(finding.costing(tenant.records, Unit::RecordsWaiting));
    }

    if let Some(suspects) = to.condition.suspects.as_ref().filter(|suspects| suspects.others_accepted) {
        let text = format!("it fails on records{} while it accepts others: {}", from(&suspects.from), suspects.text);
        let remedy = format!("To quarantine them, run `gateway wal set-aside {name}`.");
        let finding = Finding::new(Kind::RecordsFailing, name, text, remedy).since(suspects.since_ms);
        findings.push(finding.costing(suspects.records, Unit::RecordsWaiting));
    }
    findings
}

fn outage(to: &DestinationStatus, now_ms: u64) -> Option<Finding> {
    let Condition { failing_since_ms, limited, .. } = &to.condition;
    let since_ms = (*failing_since_ms)?;
    let (after_ms, remedy) = match to.info.class {
        DestinationClass::Gateway => {
            (CORE_DOWN_AFTER_MS, "Check the core and the network to it. The records stay in the WAL.")
        }
        _ => (DOWN_AFTER_MS, "Restore the backend, or correct its URL. Its records stay in the WAL."),
    };
    if to.state != DestinationState::Retrying || !limited.is_empty() || now_ms.saturating_sub(since_ms) < after_ms {
        return None;
    }

    let error = to.last_error.as_ref().map_or("no response", |error| &error.text);
    if to.condition.is_disk_unreadable {
        let remedy = "Check the disk of `storage.path`. Delivery continues when it can be read.";
        return Some(Finding::new(Kind::DestinationDown, to.info.label(), error, remedy).since(since_ms));
    }
    Some(Finding::new(Kind::DestinationDown, to.info.label(), format!("it is down: {error}"), remedy).since(since_ms))
}

fn lag(to: &DestinationStatus) -> Option<Finding> {
    let oldest_s = to.totals().waiting.oldest_age_s;
    if oldest_s < (BEHIND_AFTER + to.info.allowed_delay).as_secs_f64() {
        return None;
    }

    let mut text = format!("delivery is {} behind", crate::summary::age(oldest_s));
    let mut remedy = "If that does not shrink, give the backend or this gateway more resources.";
    if let Some(stream) = to.condition.limited.first() {
        text += &format!(", because the backend limits streams such as {stream}");
        remedy = "Raise the backend's limit, or send less to those streams.";
    }
    Some(Finding::new(Kind::DestinationBehind, to.info.label(), text, remedy).after(CATCHING_UP))
}

/// Adds one finding for each destination and reason.
pub(super) fn observe_quarantine(snapshot: &StatusSnapshot, causes: Causes, observed: &mut Observations) {
    const REPLAY: &str = "Fix the cause and run `gateway wal quarantine replay --all-nodes`, or purge the records.";
    const PURGE: &str = "Look at them with `gateway wal quarantine list`, and then purge them.";
    if causes.is_empty() {
        let finding = Finding::new(Kind::RecordsQuarantined, "the quarantine", "it has not been counted yet", REPLAY);
        observed.add(finding.costing(snapshot.in_quarantine, Unit::RecordsWaiting).after(COUNTING));
    }

    for ((name, reason), (records, since_ns)) in causes {
        let to = snapshot.backends().find(|to| to.info.label() == name);
        let (text, remedy) = match to.and_then(|to| to.condition.rejections.get(&reason)) {
            Some(newest) => {
                // The backend's text may be long, and is cut.
                let (quoted, advice) = crate::summary::split_advice(&newest.text);
                (format!("it has rejected records{}{advice}: {quoted}", from(&newest.from)), REPLAY)
            }
            None if name.starts_with("receive.") => (format!("it has got unreadable messages ({reason})"), PURGE),
            None => (format!("it has rejected records ({reason})"), REPLAY),
        };
        let finding = Finding::new(Kind::RecordsQuarantined, &name, text, remedy).caused_by(format!("{name} {reason}"));
        observed.add(finding.since(since_ns / 1_000_000).costing(records, Unit::RecordsWaiting));
    }
}

fn from(source: &str) -> String {
    if source.is_empty() { String::new() } else { format!(" from {source}") }
}
