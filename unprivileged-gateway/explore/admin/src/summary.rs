//! Describes the state of a destination in one line, with the bottleneck first.
//!
//! The line is computed from the same [`DestinationStatus`] as the numbers of `/api/v1/status`, so the web UI, `gateway
//! top` and scripts all show the same text. A backend's error text is truncated, and the client must escape it.

use api::DroppedByRule;
use model::drop_rule::DropRule;
use model::signal::Signal;
use std::collections::BTreeMap;
use store::Role;
use telemetry::{
    Condition, DestinationState, DestinationStatus, FailingTenant, Refusal, Rejection, Suspects, is_recent,
};

/// A backlog that is younger than this is normal and is not mentioned.
const BEHIND_S: f64 = 10.0;
/// How long the line names the source of rejected records.
const REJECTION_SHOWN_MS: u64 = 60_000;
/// The maximum length of a backend's error text, which begins with the status and the request URL.
const TEXT_BYTES_MAX: usize = 320;

pub(super) fn summary(status: &DestinationStatus, now_ms: u64) -> String {
    let mut parts = vec![state(status, now_ms)];
    parts.extend(rejection(status, now_ms));
    let dropped = given_up(status);
    if dropped > 0 {
        parts.push(format!("{} dropped permanently", counted(dropped, "record")));
    }
    parts.join("; ")
}

/// Counts the records that were dropped by `at_most`, `max_age`, a full WAL or a full quarantine.
pub(super) fn given_up(status: &DestinationStatus) -> u64 {
    dropped_by(status).iter().filter(|dropped| dropped.is_loss).map(|dropped| dropped.records).sum()
}

pub(super) fn dropped_by(status: &DestinationStatus) -> Vec<DroppedByRule> {
    let mut sums: BTreeMap<(&String, bool), u64> = BTreeMap::new();
    for ledger in &status.ledgers {
        let is_loss = |rule: &str| {
            [
                DropRule::AtMost.name(),
                DropRule::MaxAge.name(),
                DropRule::WalFull.name(),
                DropRule::QuarantineFull.name(),
            ]
            .contains(&rule)
        };
        let own = ledger.dropped.iter().map(|(rule, records)| ((rule, is_loss(rule)), records));
        let stages = ledger.processed.iter().map(|(stage, records)| ((stage, false), records));
        for (key, n) in own.chain(stages).filter(|(_, records)| **records > 0) {
            *sums.entry(key).or_default() += n;
        }
    }
    sums.into_iter().map(|((rule, is_loss), records)| DroppedByRule { rule: rule.clone(), records, is_loss }).collect()
}

fn newest_rejection(condition: &Condition) -> Option<&Rejection> {
    condition.rejections.values().max_by_key(|rejection| rejection.at_ms)
}

/// Names the source of the newest rejected records, unless the state already names a source or a refusal.
fn rejection(status: &DestinationStatus, now_ms: u64) -> Option<String> {
    let Condition { suspects, refusal, is_quarantine_full, .. } = &status.condition;
    let Rejection { at_ms, text, from, .. } = newest_rejection(&status.condition)?;
    let is_explained = refusal.is_some() || suspects.as_ref().is_some_and(|suspects| suspects.others_accepted);
    let is_shown = *is_quarantine_full || !is_explained && now_ms.saturating_sub(*at_ms) < REJECTION_SHOWN_MS;
    is_shown.then(|| format!("rejected records{}: {}", from_source(from), truncate(text)))
}

fn from_source(from: &str) -> String {
    if from.is_empty() { String::new() } else { format!(" from {}", truncate(from)) }
}

fn state(status: &DestinationStatus, now_ms: u64) -> String {
    let totals = status.totals();
    let waiting = totals.waiting.records;
    let oldest_s = totals.waiting.oldest_age_s;
    let Condition { suspects, limited, failing_since_ms, accepted_at_ms, refusal, .. } = &status.condition;
    let last_error = status.last_error.as_ref().map_or("no response", |error| &error.text);
    let time_since = |since_ms: u64| age(now_ms.saturating_sub(since_ms) as f64 / 1000.0);
    if status.state == DestinationState::Removed {
        return match waiting {
            0 => "no longer configured; no backlog".to_owned(),
            _ => format!(
                "no longer configured; {} kept until it is configured again or removed with `gateway wal forget`",
                counted(waiting, "record")
            ),
        };
    }
    if waiting == 0 {
        let has_finished_any = totals.sent + totals.quarantined + totals.dropped + totals.damaged + totals.unwanted > 0;
        let is_new = !has_finished_any
            && status.condition.rejections.is_empty()
            && Role::of_kind(&status.info.kind) != Role::View;
        return if is_new { "nothing to send yet" } else { "no backlog" }.to_owned();
    }
    if status.condition.is_quarantine_full {
        return "stopped because the quarantine is full".to_owned();
    }
    if let Some(Refusal { signals, since_ms, text, .. }) = refusal {
        // A signal without a backlog sends no requests, so only earlier deliveries show that it is accepted.
        let accepts_others = status.ledgers.iter().any(|ledger| !signals.contains(&ledger.signal) && ledger.sent > 0);
        let names: Vec<&str> = signals.iter().map(|signal| signal.name()).collect();
        let what = if accepts_others { format!("all {}", names.join(" and ")) } else { "all requests".to_owned() };
        return format!("has refused {what} for {}: {}", time_since(*since_ms), truncate(text));
    }
    if let [FailingTenant { name, records, text, since_ms }, others @ ..] = &status.condition.failing_tenants[..] {
        let others = if others.is_empty() { String::new() } else { format!(" (and {} more)", others.len()) };
        let records = counted(*records, "record");
        let age = time_since(*since_ms);
        return format!(
            "tenant {name}{others} has failed for {age} while others are accepted, and {records} wait: {}",
            truncate(text)
        );
    }
    if let Some(Suspects { records, from, text, others_accepted: true, .. }) = suspects {
        return format!(
            "retrying {}{} while others are accepted: {}",
            counted(*records, "record"),
            from_source(from),
            truncate(text)
        );
    }
    let throughput = throughput(status);
    if let Some(since) = failing_since_ms.filter(|_| status.state == DestinationState::Retrying && limited.is_empty()) {
        // A rejection also shows that the backend is up.
        let responded_at_ms = (*accepted_at_ms).max(newest_rejection(&status.condition).map(|newest| newest.at_ms));
        if responded_at_ms.is_some_and(|at_ms| is_recent(at_ms, now_ms)) {
            return format!("{throughput}; retrying: {}", truncate(last_error));
        }
        return format!("down for {}: {}", time_since(since), truncate(last_error));
    }
    let limited = match &limited[..] {
        [] => String::new(),
        [stream] => format!("; stream {} is at a limit", truncate(stream)),
        [stream, others @ ..] => format!("; stream {} and {} more are at a limit", truncate(stream), others.len()),
    };
    let behind =
        if oldest_s > BEHIND_S && limited.is_empty() { format!("; {} behind", age(oldest_s)) } else { String::new() };
    format!("{throughput}{behind}{limited}")
}

/// Formats the throughput and latency, such as "accepts 106,000 lines/s, p99 435 ms".
fn throughput(status: &DestinationStatus) -> String {
    let unit = match status.info.signals[..] {
        [Signal::Logs] => "lines",
        [Signal::Traces] => "spans",
        [Signal::Metrics] => "samples",
        [Signal::Profiles] => "profiles",
        _ => "records",
    };
    match status.condition.pace {
        Some(pace) => format!("accepts {} {unit}/s, p99 {} ms", rounded(pace.records_per_s), rounded(pace.p99_ms)),
        None => "no recent requests".to_owned(),
    }
}

/// Rounds to three significant digits and adds thousands separators.
fn rounded(number: f64) -> String {
    if number < 10.0 {
        let text = format!("{number:.1}");
        return text.strip_suffix(".0").unwrap_or(&text).to_owned();
    }
    let unit = 10f64.powi((number.log10().floor() as i32 - 2).max(0));
    with_separators(((number / unit).round() * unit) as u64)
}

fn with_separators(number: u64) -> String {
    let digits = number.to_string();
    let mut out = String::new();
    for (i, digit) in digits.chars().enumerate() {
        if i > 0 && (digits.len() - i).is_multiple_of(3) {
            out.push(',');
        }
        out.push(digit);
    }
    out
}

pub(crate) fn counted(number: u64, what: &str) -> String {
    format!("{} {what}{}", with_separators(number), if number == 1 { "" } else { "s" })
}

/// Formats a duration in the largest unit that gives a value of at least 1.
pub(super) fn age(seconds: f64) -> String {
    model::quantity::print_age(seconds, 1)
}

/// Separates a backend's text from the advice that the gateway has appended to it, if any.
pub(super) fn split_advice(text: &str) -> (&str, &str) {
    text.split_at(text.rfind(" (to end this, ").unwrap_or(text.len()))
}

/// Shortens a backend's text, but not the advice after it.
fn truncate(text: &str) -> String {
    let line = text.lines().next().unwrap_or_default();
    let (quoted, advice) = split_advice(line);
    match quoted.floor_char_boundary(TEXT_BYTES_MAX) {
        end if end < quoted.len() => format!("{}…{advice}", &quoted[..end]),
        _ => line.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use telemetry::{DestinationInfo, ExportProtocol, LastError, LedgerSnapshot, Pace, RecordsAndBytes, Waiting};

    const NOW_MS: u64 = 10_000_000;

    fn status() -> DestinationStatus {
        let waiting = Waiting { records: 7, bytes: 900, oldest_age_s: 0.2 };
        let info = DestinationInfo {
            kind: "loki".to_owned(),
            name: "logs".to_owned(),
            wire: ExportProtocol::LokiPush,
            signals: vec![Signal::Logs],
            url: String::new(),
            host: String::new(),
            tenant: String::new(),
            ..DestinationInfo::default()
        };
        DestinationStatus {
            info: Arc::new(info),
            configured: true,
            state: DestinationState::Ok,
            last_error: Some(LastError { at_ms: NOW_MS, text: "connection refused".to_owned() }),
            next_try_ms: None,
            ledgers: vec![LedgerSnapshot { sent: 5, waiting, ..LedgerSnapshot::new(Signal::Logs) }],
            condition: Condition {
                pace: Some(Pace { records_per_s: 106_049.0, p99_ms: 434.6 }),
                ..Condition::default()
            },
        }
    }

    fn summary_with(change: impl Fn(&mut DestinationStatus)) -> String {
        let mut status = status();
        change(&mut status);
        summary(&status, NOW_MS)
    }

    #[test]
    fn the_backlog_excludes_backends_that_are_down_or_limiting() {
        let backlog = |change: fn(&mut DestinationStatus)| {
            let mut backend = status();
            backend.ledgers[0].waiting.oldest_age_s = 42.0;
            change(&mut backend);
            telemetry::StatusSnapshot { destinations: vec![backend], ..Default::default() }.backlog_seconds()
        };
        assert_eq!(backlog(|_| {}), 42.0);
        assert_eq!(backlog(|backend| backend.state = DestinationState::Retrying), 0.0);
        assert_eq!(backlog(|backend| backend.state = DestinationState::Refused), 0.0);
        assert_eq!(backlog(|backend| backend.condition.limited.push("{}".into())), 0.0);
    }

    #[test]
    fn the_bottleneck_is_named() {
        assert_eq!(summary_with(|_| {}), "accepts 106,000 lines/s, p99 435 ms");
        assert_eq!(
            summary_with(|s| s.condition.limited = vec!["{app=\"x\"}".to_owned()]),
            "accepts 106,000 lines/s, p99 435 ms; stream {app=\"x\"} is at a limit"
        );
        assert_eq!(
            summary_with(|s| s.ledgers[0].waiting.oldest_age_s = 200.0),
            "accepts 106,000 lines/s, p99 435 ms; 3 min behind"
        );
        let down = |s: &mut DestinationStatus| {
            s.state = DestinationState::Retrying;
            s.condition.failing_since_ms = Some(NOW_MS - 200_000);
            s.condition.pace = None;
        };
        assert_eq!(summary_with(down), "down for 3 min: connection refused");
        let suspects = Suspects {
            records: 1,
            from: "shop/cart".to_owned(),
            text: "HTTP 500 invalid name\nsecond line".to_owned(),
            since_ms: 0,
            others_accepted: true,
        };
        assert_eq!(
            summary_with(|s| {
                down(s);
                s.condition.suspects = Some(suspects.clone());
            }),
            "retrying 1 record from shop/cart while others are accepted: HTTP 500 invalid name"
        );
        assert_eq!(
            summary_with(|s| {
                down(s);
                s.condition.suspects = Some(Suspects { others_accepted: false, ..suspects.clone() });
            }),
            "down for 3 min: connection refused",
            "nothing shows that the records are the cause"
        );
    }

    #[test]
    fn a_refusal_is_named_with_its_whole_cause_and_with_its_signals_if_others_are_accepted() {
        let text = format!("HTTP 400 from http://{}/push: No required SSL certificate was sent", "a".repeat(150));
        let refused = |s: &mut DestinationStatus| {
            s.state = DestinationState::Refused;
            s.condition.refusal = Some(Refusal::new(Signal::Logs, NOW_MS - 200_000, text.clone()));
        };
        assert_eq!(summary_with(refused), format!("has refused all requests for 3 min: {text}"));
        assert_eq!(
            summary_with(|s| {
                refused(s);
                s.ledgers.push(LedgerSnapshot { sent: 1, ..LedgerSnapshot::new(Signal::Traces) });
            }),
            format!("has refused all logs for 3 min: {text}")
        );
    }

    #[test]
    fn a_program_whose_records_are_rejected_is_named_and_the_destination_is_neither_down_nor_new() {
        let rejected = |s: &mut DestinationStatus, ago_ms: u64| {
            let text = "HTTP 500".to_owned();
            let from = "shop/cart".to_owned();
            s.condition.rejections.insert("x".into(), Rejection { records: 1, at_ms: NOW_MS - ago_ms, text, from });
            s.ledgers[0].quarantined.insert("x".into(), RecordsAndBytes { records: 1, bytes: 9 });
            s.ledgers[0].sent = 0;
            s.state = DestinationState::Retrying;
            s.condition.failing_since_ms = Some(NOW_MS - 30_000);
            s.condition.pace = Some(Pace { records_per_s: 0.0, p99_ms: 2.0 });
        };
        assert_eq!(
            summary_with(|s| rejected(s, 1_000)),
            "accepts 0 lines/s, p99 2 ms; retrying: connection refused; rejected records from shop/cart: HTTP 500"
        );
        assert_eq!(summary_with(|s| rejected(s, 90_000)), "down for 30 s: connection refused");
        assert_eq!(
            summary_with(|s| {
                rejected(s, 1_000);
                s.ledgers[0].waiting = Waiting::default();
            }),
            "no backlog; rejected records from shop/cart: HTTP 500"
        );
        assert_eq!(
            summary_with(|s| {
                rejected(s, 90_000);
                s.state = DestinationState::Stopped;
                s.condition.is_quarantine_full = true;
            }),
            "stopped because the quarantine is full; rejected records from shop/cart: HTTP 500"
        );
    }

    #[test]
    fn an_empty_backlog_is_reported_despite_earlier_failures_and_dropped_records_are_shown() {
        let idle = |s: &mut DestinationStatus| {
            s.ledgers[0].waiting = Waiting::default();
            s.state = DestinationState::Retrying;
        };
        assert_eq!(summary_with(idle), "no backlog");
        assert_eq!(
            summary_with(|s| {
                idle(s);
                s.ledgers[0].dropped =
                    [(DropRule::MaxAge.name(), 1_000), (DropRule::QuarantineFull.name(), 200), ("intake_off", 5)]
                        .map(|(rule, records)| (rule.to_owned(), records))
                        .into();
            }),
            "no backlog; 1,200 records dropped permanently"
        );
        assert_eq!(
            summary_with(|s| {
                idle(s);
                s.ledgers[0].dropped = [(DropRule::AtMost.name().to_owned(), 1)].into();
            }),
            "no backlog; 1 record dropped permanently"
        );
    }
}
