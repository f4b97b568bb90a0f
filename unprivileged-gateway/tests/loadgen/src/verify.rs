//! Compares the sender's ledger with the sink's report.
//!
//! A record is lost if it was acknowledged and is missing. Records that are present although they were refused or got
//! no response are counted separately, and the latter are allowed. An overflow of the sink's sets is an error.

use crate::send_log::SendLog;
use crate::sequence_set::{common, count, without};
use crate::sink::record::{RecordKind, Report};
use crate::{Signal, http_get};
use anyhow::{Context, anyhow};
use serde::Serialize;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The maximum number of runs of lost numbers that are reported.
const RUNS_LISTED: usize = 20;
const POLL_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Clone, Debug, Default, Serialize, PartialEq, Eq)]
pub struct Verification {
    pub acked: u64,
    pub refused: u64,
    pub broken: u64,
    pub unique_at_sink: u64,
    pub lost: u64,
    pub duplicated: u64,
    pub stored_though_refused: u64,
    pub stored_in_the_dark: u64,
    /// The first runs of lost numbers, each as sender, start and exclusive end.
    pub lost_runs: Vec<(u32, u64, u64)>,
}

/// Returns the kind of record to verify. Logs are taken from Loki's listener, unless only OTLP has received any.
pub fn lane_of(signal: Signal, report: &Report) -> RecordKind {
    let has_loki = report.senders.iter().any(|s| s.lane == RecordKind::Loki);
    match signal {
        Signal::Traces => RecordKind::OtlpTraces,
        Signal::Logs if has_loki || !report.senders.iter().any(|s| s.lane == RecordKind::OtlpLogs) => RecordKind::Loki,
        Signal::Logs => RecordKind::OtlpLogs,
    }
}

/// Fails if the report has no runs, or has untracked numbers.
pub fn evaluate(ledger: &SendLog, report: &Report, lane: RecordKind) -> anyhow::Result<Verification> {
    if report.untracked > 0 {
        return Err(anyhow!(
            "cannot verify, because the sink reached its memory limit (untracked records: {})",
            report.untracked
        ));
    }
    let mut present: BTreeMap<u32, &[(u64, u64)]> = BTreeMap::new();
    let mut verdict = Verification::default();
    for sender in report.senders.iter().filter(|s| s.lane == lane) {
        let runs = sender.runs.as_deref().context("the report has no runs; request /report?runs=1")?;
        present.insert(sender.sender, runs);
        let ours = [&ledger.acked, &ledger.refused, &ledger.broken].iter().any(|r| r.contains_key(&sender.sender));
        if ours {
            verdict.unique_at_sink += sender.unique;
            verdict.duplicated += sender.duplicates;
        }
    }
    let at_sink = |sender: &u32| present.get(sender).copied().unwrap_or(&[]);
    for (sender, runs) in &ledger.acked {
        let lost = without(runs, at_sink(sender));
        verdict.acked += count(runs);
        verdict.lost += count(&lost);
        let remaining = RUNS_LISTED - verdict.lost_runs.len();
        verdict.lost_runs.extend(lost.iter().take(remaining).map(|r| (*sender, r.0, r.1)));
    }
    for (sender, runs) in &ledger.refused {
        verdict.refused += count(runs);
        verdict.stored_though_refused += count(&common(runs, at_sink(sender)));
    }
    for (sender, runs) in &ledger.broken {
        verdict.broken += count(runs);
        verdict.stored_in_the_dark += count(&common(runs, at_sink(sender)));
    }
    Ok(verdict)
}

/// Polls until no record is missing, or the sink has received nothing new for `max_wait`.
pub fn verify_until_idle(
    ledger: &SendLog,
    max_wait: Duration,
    mut report: impl FnMut() -> anyhow::Result<Report>,
) -> anyhow::Result<Verification> {
    let mut seen = None;
    let mut since = Instant::now();
    loop {
        let now = report()?;
        let verdict = evaluate(ledger, &now, lane_of(ledger.signal.unwrap_or(Signal::Logs), &now))?;
        if verdict.lost == 0 || (seen == Some(now.unique) && since.elapsed() >= max_wait) {
            return Ok(verdict);
        }
        if seen != Some(now.unique) {
            seen = Some(now.unique);
            since = Instant::now();
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Reads a report from a file, or from a control port (`http://127.0.0.1:PORT`).
pub fn fetch(from: &str) -> anyhow::Result<Report> {
    let text = match from.strip_prefix("http://") {
        Some(rest) => {
            let address = rest.split('/').next().unwrap_or("");
            let address = address.parse().map_err(|e| anyhow!("{from}: {e}"))?;
            http_get(address, "/report?runs=1").map_err(|e| anyhow!("{from}: {e}"))?
        }
        None => std::fs::read(from).map_err(|e| anyhow!("{from}: {e}"))?,
    };
    serde_json::from_slice(&text).map_err(|e| anyhow!("{from}: invalid sink report: {e}"))
}
