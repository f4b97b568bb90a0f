//! What a destination is doing, in one line of words: the bottleneck first.
//!
//! Pure: made of the same [`DestinationStatus`] that the numbers of `/api/v1/status` come from, so that the web UI, `gateway top` and scripts read
//! the same sentence. A backend's error text is cut; escaping it is left to the client.

use model::signal::Signal;
use store::{AT_MOST, VIEW};
use telemetry::{Condition, DestinationState, DestinationStatus, LedgerSnapshot, Suspects};

/// A shorter wait is normal. Unit: seconds.
const BEHIND_S: f64 = 10.0;
/// Rule of samples that are dropped without a copy in quarantine because their series was rejected a moment before.
const REJECTED_AGAIN: &str = "rejected_again";
/// Longest part of a backend's answer. Unit: bytes.
const TEXT_BYTES_MAX: usize = 160;

/// `now_ms`: Unix milliseconds.
pub(super) fn summary(status: &DestinationStatus, now_ms: u64) -> String {
    let mut parts = vec![state(status, now_ms)];
    let gone = given_up(status);
    if gone > 0 {
        parts.push(format!("{} dropped permanently", counted(gone, "record")));
    }
    parts.join("; ")
}

/// Records that the destination should have got and that are no longer stored: it dropped them itself, or more waited than `at_most`.
pub(super) fn given_up(status: &DestinationStatus) -> u64 {
    let is_given_up =
        |rule: &String| rule == AT_MOST || rule == REJECTED_AGAIN || status.condition.rejections.contains_key(rule);
    let rules = status.ledgers.iter().flat_map(|ledger| &ledger.dropped);
    rules.filter(|(rule, _)| is_given_up(rule)).map(|(_, records)| records).sum()
}

fn state(status: &DestinationStatus, now_ms: u64) -> String {
    let sum = |of: &dyn Fn(&LedgerSnapshot) -> u64| status.ledgers.iter().map(of).sum::<u64>();
    let waiting = sum(&|ledger| ledger.waiting.records);
    let oldest_s = status.ledgers.iter().map(|ledger| ledger.waiting.oldest_age_s).fold(0.0, f64::max);
    let Condition { suspects, limited, failing_since_ms, .. } = &status.condition;
    let last_error = status.last_error.as_ref().map_or("no answer", |error| &error.text);
    if status.state == DestinationState::Removed {
        return match waiting {
            0 => "not configured any more, nothing waits".to_owned(),
            _ => format!(
                "not configured any more; {} held until it is configured again or forgotten",
                counted(waiting, "record")
            ),
        };
    }
    if waiting == 0 {
        let is_new = sum(&|ledger| ledger.sent) == 0 && status.info.kind != VIEW.0;
        return if is_new { "nothing to send yet" } else { "nothing waits" }.to_owned();
    }
    if let Some(Suspects { records, from, text, others_accepted: true, .. }) = suspects {
        let whose = if from.is_empty() { String::new() } else { format!(" of {}", cut(from)) };
        return format!("waits for {}{whose}: {}, others get through", counted(*records, "record"), cut(text));
    }
    let pace = pace(status);
    if let Some(since) = failing_since_ms.filter(|_| status.state == DestinationState::Retrying && limited.is_empty()) {
        let since = age(now_ms.saturating_sub(since) as f64 / 1000.0);
        return match status.condition.pace.filter(|pace| pace.records_per_s > 0.0) {
            // It took others within the last seconds.
            Some(_) => format!("{pace}; tries again: {}", cut(last_error)),
            None => format!("down for {since}: {}", cut(last_error)),
        };
    }
    let limited = match &limited[..] {
        [] => String::new(),
        [stream] => format!("; stream {} is limited", cut(stream)),
        [stream, others @ ..] => format!("; stream {} and {} more are limited", cut(stream), others.len()),
    };
    let behind =
        if oldest_s > BEHIND_S && limited.is_empty() { format!("; {} behind", age(oldest_s)) } else { String::new() };
    format!("{pace}{behind}{limited}")
}

/// "takes 106,000 lines/s, p99 435 ms"
fn pace(status: &DestinationStatus) -> String {
    let unit = match status.info.signals[..] {
        [Signal::Logs] => "lines",
        [Signal::Traces] => "spans",
        [Signal::Metrics] => "samples",
        [Signal::Profiles] => "profiles",
        _ => "records",
    };
    match status.condition.pace {
        Some(pace) => format!("takes {} {unit}/s, p99 {} ms", rounded(pace.records_per_s), rounded(pace.p99_ms)),
        None => "was sent nothing lately".to_owned(),
    }
}

/// Three significant digits, with a thousands separator.
fn rounded(number: f64) -> String {
    if number < 10.0 {
        let text = format!("{number:.1}");
        return text.strip_suffix(".0").unwrap_or(&text).to_owned();
    }
    let unit = 10f64.powi((number.log10().floor() as i32 - 2).max(0));
    apart(((number / unit).round() * unit) as u64)
}

fn apart(number: u64) -> String {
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

fn counted(number: u64, what: &str) -> String {
    format!("{} {what}{}", apart(number), if number == 1 { "" } else { "s" })
}

/// In the largest unit that gives at least 1.
fn age(seconds: f64) -> String {
    let seconds = seconds as u64;
    match seconds {
        0..60 => format!("{seconds} s"),
        60..3_600 => format!("{} min", seconds / 60),
        3_600..86_400 => format!("{} h", seconds / 3_600),
        _ => format!("{} d", seconds / 86_400),
    }
}

fn cut(text: &str) -> String {
    let line = text.lines().next().unwrap_or_default();
    match line.floor_char_boundary(TEXT_BYTES_MAX) {
        end if end < line.len() => format!("{}…", &line[..end]),
        _ => line.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use telemetry::{DestinationInfo, ExportProtocol, LastError, Pace, Rejection, Waiting};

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

    fn of(change: impl Fn(&mut DestinationStatus)) -> String {
        let mut status = status();
        change(&mut status);
        summary(&status, NOW_MS)
    }

    #[test]
    fn the_backlog_leaves_out_backends_that_are_down_or_limiting() {
        let backlog = |change: fn(&mut DestinationStatus)| {
            let mut backend = status();
            backend.ledgers[0].waiting.oldest_age_s = 42.0;
            change(&mut backend);
            telemetry::StatusSnapshot { destinations: vec![backend], ..Default::default() }.backlog_seconds()
        };
        assert_eq!(backlog(|_| {}), 42.0);
        assert_eq!(backlog(|backend| backend.state = DestinationState::Retrying), 0.0);
        assert_eq!(backlog(|backend| backend.condition.limited.push("{}".into())), 0.0);
    }

    #[test]
    fn the_bottleneck_is_named() {
        assert_eq!(of(|_| {}), "takes 106,000 lines/s, p99 435 ms");
        assert_eq!(
            of(|s| s.condition.limited = vec!["{app=\"x\"}".to_owned()]),
            "takes 106,000 lines/s, p99 435 ms; stream {app=\"x\"} is limited"
        );
        assert_eq!(
            of(|s| s.ledgers[0].waiting.oldest_age_s = 200.0),
            "takes 106,000 lines/s, p99 435 ms; 3 min behind"
        );
        let down = |s: &mut DestinationStatus| {
            s.state = DestinationState::Retrying;
            s.condition.failing_since_ms = Some(NOW_MS - 200_000);
            s.condition.pace = None;
        };
        assert_eq!(of(down), "down for 3 min: connection refused");
        let suspects = Suspects {
            records: 1,
            from: "shop/cart".to_owned(),
            text: "HTTP 500 invalid name\nsecond line".to_owned(),
            since_ms: 0,
            others_accepted: true,
        };
        assert_eq!(
            of(|s| {
                down(s);
                s.condition.suspects = Some(suspects.clone());
            }),
            "waits for 1 record of shop/cart: HTTP 500 invalid name, others get through"
        );
        assert_eq!(
            of(|s| {
                down(s);
                s.condition.suspects = Some(Suspects { others_accepted: false, ..suspects.clone() });
            }),
            "down for 3 min: connection refused",
            "nothing shows that the records are the cause"
        );
    }

    #[test]
    fn nothing_waits_is_reported_whatever_failed_before_and_lost_records_are_not_hidden() {
        let idle = |s: &mut DestinationStatus| {
            s.ledgers[0].waiting = Waiting::default();
            s.state = DestinationState::Retrying;
        };
        assert_eq!(of(idle), "nothing waits");
        assert_eq!(
            of(|s| {
                idle(s);
                s.ledgers[0].dropped = [("blocked".to_owned(), 1_200), ("intake_off".to_owned(), 5)].into();
                s.condition.rejections.insert("blocked".to_owned(), Rejection::default());
            }),
            "nothing waits; 1,200 records dropped permanently"
        );
        assert_eq!(
            of(|s| {
                idle(s);
                s.ledgers[0].dropped = [(AT_MOST.to_owned(), 1)].into();
            }),
            "nothing waits; 1 record dropped permanently"
        );
    }
}
