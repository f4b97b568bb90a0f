//! `gateway top`: shows the problems and the live rates of the running gateway.
//!
//! Rates are computed from two samples ([`StatusDelta`]) with the gateway's own clock, so a late response does not
//! distort them. Traces, metrics and profiles arrive in batches, so their rates come from the gateway's [`History`].

mod history;
mod nodes;
mod rules;
mod screen;

use crate::cli::{Exit, RefreshOptions};
use crate::commands::client::{Client, ClientError};
use crate::commands::problems;
use crate::commands::text::{Alignment, age, counted, printable, size, table, wrapped};
use api::{DestinationStatus, SignalDetails, StatusResponse};
use config::Config;
use history::History;
use screen::{Screen, WaitResult};
use std::io::{self, IsTerminal, Write};
use std::sync::mpsc;
use std::time::Duration;

/// It leaves time for a node that does not respond.
const TIMEOUT: Duration = Duration::from_secs(20);

type StatusResult = Result<(StatusResponse, History), ClientError>;

pub(super) fn status_path(is_local: bool) -> &'static str {
    if is_local { "status" } else { "status?scope=cluster" }
}

/// Refreshes until `count` is reached or the user quits. Exits with 69 if the gateway is unreachable.
pub fn run(config: &Config, refresh: RefreshOptions, out: &mut dyn Write, err: &mut dyn Write) -> io::Result<Exit> {
    let client = match Client::new(config) {
        Ok(client) => client,
        Err(error) => return error.report(err),
    };
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(e) => {
            writeln!(err, "error: failed to start the async runtime: {e}")?;
            return Ok(Exit::Failed);
        }
    };
    // Requests block, so they run on their own thread and do not delay key presses.
    let (send_request, requested) = mpsc::channel::<()>();
    let (notify, mut responses) = tokio::sync::mpsc::channel::<StatusResult>(1);
    std::thread::spawn(move || {
        let fetch = || Ok((client.get(status_path(refresh.is_local), TIMEOUT)?, History::fetch(&client, TIMEOUT)));
        while requested.recv().is_ok() && notify.blocking_send(fetch()).is_ok() {}
    });
    let is_screen = io::stdout().is_terminal();
    let mut screen = runtime.block_on(async { Screen::open(is_screen) })?;
    let mut before: Option<StatusResponse> = None;
    let mut now: Option<StatusResponse> = None;
    let mut shown = 0;
    let mut document = String::new();
    loop {
        let _ = send_request.send(());
        let mut last_error = None;
        let mut history = History::default();
        match runtime.block_on(screen.wait_for(responses.recv())) {
            WaitResult::Done(Some(Ok((status, recent)))) => {
                before = now.replace(status);
                history = recent;
            }
            // On a terminal, wait for the gateway to restart. A script gets an error instead.
            WaitResult::Done(Some(Err(e))) if is_screen && now.is_some() => last_error = Some(e),
            WaitResult::Done(Some(Err(e))) => {
                drop(screen);
                return e.report(err);
            }
            WaitResult::Done(None) | WaitResult::Ended => break,
        }
        if let Some(now) = now.as_ref().filter(|_| is_screen || before.is_some()) {
            let (width, height) = screen.size().unwrap_or((usize::MAX, usize::MAX));
            document = StatusDelta { before: before.as_ref().filter(|_| last_error.is_none()), now, history }
                .document(width)?;
            if let Some(error) = last_error {
                document = wrapped("", &printable(&format!("error: {error}"), usize::MAX), width) + &document;
            }
            screen.draw(&document, height, out)?;
            // The first table has no rates yet, so it does not count.
            shown += u64::from(before.is_some());
        }
        if refresh.count.is_some_and(|count| shown >= count) {
            break;
        }
        let pause = async { tokio::time::sleep(refresh.interval).await };
        if matches!(runtime.block_on(screen.wait_for(pause)), WaitResult::Ended) {
            break;
        }
    }
    drop(screen);
    if is_screen {
        // Keep the last table visible after leaving the alternate screen.
        out.write_all(document.as_bytes())?;
    }
    Ok(Exit::Success)
}

/// Two consecutive responses of `/api/v1/status`.
struct StatusDelta<'a> {
    before: Option<&'a StatusResponse>,
    now: &'a StatusResponse,
    history: History,
}

impl StatusDelta<'_> {
    /// Returns a counter's increase per second, or `None` if there is no comparable sample, for example after a
    /// restart.
    fn rate(&self, of: impl Fn(&StatusResponse) -> u64) -> Option<f64> {
        let before = self.before.filter(|before| before.node.started_ms == self.now.node.started_ms)?;
        let ms = self.now.now_ms.checked_sub(before.now_ms).filter(|ms| *ms > 0)?;
        Some(of(self.now).checked_sub(of(before))? as f64 * 1000.0 / ms as f64)
    }

    fn time_since(&self, at_ms: u64) -> String {
        age((self.now.now_ms.saturating_sub(at_ms) / 1000) as f64)
    }

    fn document(&self, width: usize) -> io::Result<String> {
        let mut out = Vec::new();
        let now = self.now;

        let readiness = match now.ready.why.first() {
            Some(why) => format!("not ready: {}", printable(why, usize::MAX)),
            None => "ready".to_owned(),
        };
        let head = format!(
            "{}, version {}, up {}; {} of {} on disk; {readiness}",
            printable(&now.node.name, 64),
            printable(&now.node.version, 32),
            self.time_since(now.node.started_ms),
            size(now.storage.bytes),
            size(now.storage.max_bytes),
        );
        write!(out, "{}", wrapped("", &head, width))?;
        let nodes = now.nodes.as_ref().map_or(1, |all| all.count);
        writeln!(out, "{}", problems::brief(&now.problems, nodes, now.now_ms, width))?;

        self.signals(&mut out)?;
        writeln!(out)?;
        self.destinations(width, &mut out)?;
        now.nodes.iter().try_for_each(|all| nodes::write(all, &mut out))?;
        rules::write(now, &mut out)?;
        let text = String::from_utf8_lossy(&out);
        let cut = |line: &str| line.chars().take(width).chain(['\n']).collect::<String>();
        Ok(text.lines().map(cut).collect())
    }

    fn signals(&self, out: &mut Vec<u8>) -> io::Result<()> {
        let row = |name: &str| {
            let signal = served(self.now, name)?;
            let rate =
                |of: fn(&SignalDetails) -> u64| per_second(self.rate(|status| served(status, name).map_or(0, of)));
            Some(vec![
                name.to_owned(),
                match self.history.rate(&format!("in.{name}"), &[name]) {
                    None => rate(|signal| signal.accepted),
                    mean => per_second(mean),
                },
                rate(|signal| signal.refused.values().sum()),
                rate(|signal| signal.dropped.values().sum()),
                size(signal.bytes),
                format!("{:.0} %", signal.fill * 100.0),
            ])
        };
        let rows: Vec<_> = model::signal::Signal::ALL.into_iter().filter_map(|signal| row(signal.name())).collect();
        let right = Alignment::Right;
        let headers = [
            ("SIGNAL", Alignment::Left),
            ("IN/S", right),
            ("REFUSED/S", right),
            ("DROPPED/S", right),
            ("SIZE", right),
            ("FULL", right),
        ];
        table(&headers, &rows, out)
    }

    /// Details that do not fit into their column are wrapped below the table, because the cause is at their end.
    fn destinations(&self, width: usize, out: &mut Vec<u8>) -> io::Result<()> {
        let row = |to: &DestinationStatus| {
            let sent = |status: &StatusResponse| {
                let same = status.destinations.iter().find(|one| one.kind == to.kind && one.name == to.name);
                same.map_or(0, |one| one.totals.sent)
            };
            let waiting = to.totals.waiting;
            let is_refused = to.state == "retrying" && to.refusal.is_some();
            // During an outage, the mean would still show what was sent before it.
            let mean = self.history.rate(&format!("out.{}/{}", to.kind, to.name), &to.signals);
            vec![
                label(to),
                printable(if is_refused { "refused" } else { &to.state }, 16),
                per_second(mean.filter(|_| to.state != "retrying").or(self.rate(sent))),
                waiting.records.to_string(),
                size(waiting.bytes),
                age(waiting.oldest_age_s),
                self.details(to),
            ]
        };
        let rows: Vec<_> = self.now.destinations.iter().map(row).collect();
        let left = Alignment::Left;
        let right = Alignment::Right;
        let headers = [
            ("DESTINATION", left),
            ("STATE", left),
            ("SENT/S", right),
            ("WAITING", right),
            ("SIZE", right),
            ("OLDEST", right),
            ("DETAILS", left),
        ];
        let mut whole = Vec::new();
        table(&headers, &rows, &mut whole)?;
        if String::from_utf8_lossy(&whole).lines().all(|line| line.chars().count() <= width) {
            return out.write_all(&whole);
        }

        table(&headers[..headers.len() - 1], &rows, out)?;
        for to in &self.now.destinations {
            write!(out, "{}", wrapped("", &format!("{}: {}", label(to), self.details(to)), width))?;
        }
        Ok(())
    }

    fn details(&self, to: &DestinationStatus) -> String {
        let mut details = to.summary.clone();
        if to.has_matched_nothing {
            details += &format!("; its `where` has matched none of {}", counted(to.totals.unwanted, "record"));
        }
        printable(&details, usize::MAX)
    }
}

fn served<'a>(status: &'a StatusResponse, signal: &str) -> Option<&'a SignalDetails> {
    status.signals.get(signal).filter(|signal| signal.served)?.details.as_ref()
}

fn label(destination: &DestinationStatus) -> String {
    format!("{}/{}", printable(&destination.kind, 32), printable(&destination.name, 64))
}

/// Formats a rate with a constant width, so that the columns do not shift.
fn per_second(rate: Option<f64>) -> String {
    match rate {
        None => format!("{:>9}", "-"),
        Some(rate) if rate > 0.0 && rate < 9.95 => format!("{rate:>9.1}"),
        Some(rate) => format!("{rate:>9.0}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use telemetry::problems::{Finding, Kind};

    /// Parses a status that lacks some fields and has unknown ones, as that of another version does.
    fn status(now_ms: u64, started_ms: u64, accepted: u64, sent: u64) -> StatusResponse {
        let status = json!({
            "unknown_field": { "a": 1 },
            "now_ms": now_ms,
            "node": { "name": "n1", "version": "0.1.0", "started_ms": started_ms },
            "ready": { "ok": true, "why": [] },
            "storage": { "state": "unknown_state", "bytes": 1 << 20, "max_bytes": 8_u64 << 30 },
            "signals": {
                "logs": { "served": true, "accepted": accepted, "refused": { "full": accepted / 100 },
                    "dropped": { "noise": 1, "other": accepted / 10 }, "bytes": 2048, "fill": 0.126 },
                "traces": { "served": false },
            },
            "destinations": [{
                "kind": "loki", "name": "logs", "state": "retrying", "sent": sent,
                "waiting": { "records": 7, "bytes": 1536, "oldest_age_s": 61.5 },
                "summary": "5 s ago: 503\u{1b}[2J from 127.0.0.1:3100",
            }],
        });
        serde_json::from_value(status).expect("the status should be accepted")
    }

    fn delta<'a>(before: Option<&'a StatusResponse>, now: &'a StatusResponse) -> StatusDelta<'a> {
        StatusDelta { before, now, history: History::default() }
    }

    #[test]
    fn a_rate_is_the_difference_between_two_samples() {
        let before = status(100_000, 10_000, 1000, 10);
        let now = status(102_000, 10_000, 3000, 11);
        let document = delta(Some(&before), &now).document(usize::MAX).expect("writing to a Vec cannot fail");
        let expected = "\
n1, version 0.1.0, up 1 min 32 s; 1.0 MiB of 8.0 GiB on disk; ready
No problems.

SIGNAL       IN/S  REFUSED/S  DROPPED/S     SIZE  FULL
logs         1000         10        100  2.0 KiB  13 %

DESTINATION  STATE        SENT/S  WAITING     SIZE     OLDEST  DETAILS
loki/logs    retrying        0.5        7  1.5 KiB  1 min 1 s  5 s ago: 503 [2J from 127.0.0.1:3100
";
        assert_eq!(document, expected);
        let narrow = delta(Some(&before), &now).document(20).expect("writing to a Vec cannot fail");
        assert!(narrow.lines().all(|line| line.chars().count() <= 20), "{narrow}");
    }

    #[test]
    fn the_problems_come_first_and_no_error_is_cut_on_a_narrow_terminal() {
        let error = "http://loki.example:3100/loki/api/v1/push: cannot connect to the address: connection refused";
        let mut now = status(102_000, 10_000, 3000, 11);
        now.destinations[0].summary = format!("down for 7 min: {error}");
        let finding = Finding::new(Kind::DestinationDown, "loki/logs", error, "Restore it.").since(97_000);
        now.problems.problems = vec![finding.problem];

        let document = delta(None, &now).document(80).expect("writing to a Vec cannot fail");
        let joined = document.replace("\n  ", " ");
        assert!(document.lines().all(|line| line.chars().count() <= 80), "{document}");
        assert!(
            joined.contains(&format!("1 problem.\n! loki/logs: {error} (for 5 s). Restore it.\n\nSIGNAL")),
            "{joined}"
        );
        assert!(joined.contains(&format!("\nloki/logs: down for 7 min: {error}\n")), "{joined}");
    }

    #[test]
    fn after_a_restart_there_is_no_rate_until_the_next_sample() {
        let before = status(100_000, 10_000, 1000, 10);
        let now = status(102_000, 101_000, 3000, 11);
        assert_eq!(delta(Some(&before), &now).rate(|status| status.now_ms), None);
        assert_eq!(delta(None, &now).rate(|status| status.now_ms), None);
        assert_eq!(delta(Some(&now), &now).rate(|_| 1), None, "no time has passed");
    }
}
