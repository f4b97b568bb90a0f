//! Keeps the last 15 minutes of the web UI's charts in memory, with one sample per second.

use crate::status::log_of;
use api::HistoryResponse;
use model::signal::Signal;
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use telemetry::{StatusSnapshot, Telemetry};

pub(super) const SAMPLES_MAX: usize = 900;
/// A longer pause between two samples is a gap.
const PAUSE_S_MAX: u64 = 11;
/// The maximum number of destinations that are charted.
const SERIES_MAX: usize = 64;
/// The series of a source is named `from.SIGNAL.SOURCE`, and begins with its first record.
const SOURCE_PREFIX: &str = "from.";
/// Values are rounded to three decimals to keep the response short.
const DECIMALS: f64 = 1000.0;

/// The counter values at one moment, from which the next sample's rates are computed.
#[derive(Clone, Debug, Default)]
struct Totals {
    at_ms: u64,
    by_series: BTreeMap<Arc<str>, u64>,
}

struct Sample {
    /// The time in Unix seconds.
    at_s: u64,
    values: BTreeMap<Arc<str>, f64>,
}

#[derive(Default)]
struct SampleBuffer {
    samples: VecDeque<Sample>,
    last: Option<Totals>,
}

#[derive(Default)]
pub(super) struct History(Mutex<SampleBuffer>);

impl History {
    /// Records one sample. It replaces an earlier sample of the same second.
    pub(super) fn sample(&self, now_ms: u64, telemetry: &Telemetry, snapshot: &StatusSnapshot) {
        let totals = Totals { at_ms: now_ms, by_series: totals(telemetry, snapshot) };
        let mut buffer = self.0.lock();
        let mut values = gauges(telemetry, snapshot);
        if let Some(last) = &buffer.last {
            values.extend(rates(last, &totals));
        }
        buffer.last = Some(totals);
        let at_s = now_ms / 1000;
        while buffer.samples.back().is_some_and(|newest| newest.at_s >= at_s) {
            buffer.samples.pop_back();
        }
        if buffer.samples.len() == SAMPLES_MAX {
            buffer.samples.pop_front();
        }
        buffer.samples.push_back(Sample { at_s, values });
    }

    /// Repeats the newest sample for the seconds since the one before it, in which an idle gateway has taken none.
    pub(super) fn fill_pause(&self) {
        let samples = &mut self.0.lock().samples;
        let Some(newest) = samples.pop_back() else { return };
        let before_s = samples.back().map_or(newest.at_s, |before| before.at_s);

        let pause = (before_s + 1).max(newest.at_s.saturating_sub(PAUSE_S_MAX))..newest.at_s;
        samples.extend(pause.map(|at_s| Sample { at_s, values: newest.values.clone() }));
        samples.push_back(newest);
        samples.drain(..samples.len().saturating_sub(SAMPLES_MAX));
    }

    /// Returns the last `window_s` seconds up to the newest sample, but at most [`SAMPLES_MAX`].
    pub(super) fn window(&self, window_s: u64) -> HistoryResponse {
        let buffer = self.0.lock();
        let (Some(oldest), Some(newest)) = (buffer.samples.front(), buffer.samples.back()) else {
            return HistoryResponse { step_s: 1, t0_ms: 0, series: BTreeMap::new() };
        };
        let width = window_s.clamp(1, SAMPLES_MAX as u64).min(newest.at_s - oldest.at_s + 1);
        let first = newest.at_s + 1 - width;
        let mut series: BTreeMap<Arc<str>, Vec<Option<f64>>> = BTreeMap::new();
        for sample in buffer.samples.iter().filter(|sample| sample.at_s >= first) {
            for (name, value) in &sample.values {
                let column = series.entry(name.clone()).or_insert_with(|| vec![None; width as usize]);
                if let Some(slot) = column.get_mut((sample.at_s - first) as usize) {
                    *slot = Some((value * DECIMALS).round() / DECIMALS);
                }
            }
        }
        HistoryResponse { step_s: 1, t0_ms: first * 1000, series }
    }
}

/// Returns the counters, which are charted as rates per second.
fn totals(telemetry: &Telemetry, snapshot: &StatusSnapshot) -> BTreeMap<Arc<str>, u64> {
    let mut totals: BTreeMap<Arc<str>, u64> = BTreeMap::new();
    let mut refused = 0;
    for signal in Signal::ALL {
        refused += telemetry.refused_by_reason(signal).values().sum::<u64>();
        if log_of(snapshot, signal).is_some() {
            totals.insert(format!("in.{signal}").into(), telemetry.accepted_items(signal));
        }
    }
    totals.insert("refused".into(), refused);
    for row in telemetry.sources().into_iter().filter(|row| row.accepted > 0) {
        totals.insert(format!("{SOURCE_PREFIX}{}.{}", row.signal, row.source.name()).into(), row.accepted);
    }
    let (samples, lost) = telemetry.probe().samples();
    totals.insert("probe.samples".into(), samples);
    totals.insert("probe.lost".into(), lost);
    for destination in snapshot.destinations.iter().take(SERIES_MAX) {
        let sent = destination.ledgers.iter().map(|ledger| ledger.sent).sum();
        totals.insert(format!("out.{}", destination.info.label()).into(), sent);
    }
    totals
}

/// Returns the gauges, which are charted unchanged.
fn gauges(telemetry: &Telemetry, snapshot: &StatusSnapshot) -> BTreeMap<Arc<str>, f64> {
    let wal: u64 = snapshot.logs.iter().map(|log| log.bytes).sum();
    BTreeMap::from([
        ("waiting_bytes".into(), waiting_bytes(snapshot) as f64),
        ("wal_bytes".into(), wal as f64),
        ("commit_p99_ms".into(), telemetry.commit_times().p99_ms),
    ])
}

/// Returns the size of the backlog. Destinations share the bytes of a WAL, so each WAL counts once, with its slowest
/// destination. The local view is excluded.
fn waiting_bytes(snapshot: &StatusSnapshot) -> u64 {
    let backends = || {
        snapshot
            .destinations
            .iter()
            .filter(|destination| store::Role::of_kind(&destination.info.kind) != store::Role::View)
    };
    let slowest = |signal: Signal| {
        let ledgers = backends().flat_map(|destination| &destination.ledgers);
        ledgers.filter(|ledger| ledger.signal == signal).map(|ledger| ledger.waiting.bytes).max().unwrap_or(0)
    };
    Signal::ALL.into_iter().map(slowest).sum()
}

fn rates(last: &Totals, now: &Totals) -> BTreeMap<Arc<str>, f64> {
    let seconds = now.at_ms.saturating_sub(last.at_ms) as f64 / 1000.0;
    let rate = |(name, total): (&Arc<str>, &u64)| {
        // Any other new series has no rate until its second sample.
        let before = last.by_series.get(name).or(name.starts_with(SOURCE_PREFIX).then_some(&0))?;
        (seconds > 0.0).then(|| (name.clone(), total.saturating_sub(*before) as f64 / seconds))
    };
    now.by_series.iter().filter_map(rate).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use telemetry::LogStatus;
    use telemetry::source::Source;

    fn snapshot() -> StatusSnapshot {
        let log = LogStatus { name: "logs", served: true, bytes: 7, ..LogStatus::default() };
        StatusSnapshot { logs: vec![log], ..StatusSnapshot::default() }
    }

    #[test]
    fn rates_are_per_second_and_missing_seconds_are_null() {
        let history = History::default();
        let telemetry = Telemetry::new();
        for (at_ms, add) in [(10_000, 0), (11_000, 50), (12_500, 30), (15_000, 100)] {
            telemetry.accepted(Source::OtlpGrpc, Signal::Logs, add, 0);
            history.sample(at_ms, &telemetry, &snapshot());
        }
        let response = history.window(900);
        assert_eq!(response.t0_ms, 10_000);
        let rates = &response.series["in.logs"];
        assert_eq!(rates, &[None, Some(50.0), Some(20.0), None, None, Some(40.0)]);
        assert_eq!(&response.series["from.logs.otlp/grpc"], rates);
        assert_eq!(response.series["wal_bytes"][0], Some(7.0));
        assert_eq!(history.window(2).t0_ms, 14_000);
        assert_eq!(history.window(0).series["wal_bytes"], [Some(7.0)]);
    }

    #[test]
    #[ignore = "slow"]
    fn the_history_is_bounded_and_handles_a_clock_that_steps_back() {
        let history = History::default();
        let telemetry = Telemetry::new();
        for second in 0..2000 {
            history.sample(second * 1000, &telemetry, &snapshot());
        }
        assert_eq!(history.window(u64::MAX).series["wal_bytes"].len(), SAMPLES_MAX);
        history.sample(1500 * 1000, &telemetry, &snapshot());
        let response = history.window(u64::MAX);
        assert_eq!(response.t0_ms + response.series["wal_bytes"].len() as u64 * 1000, 1501 * 1000);
    }
}
