//! Measures one rate in three phases: warm-up, steady load and drain.
//!
//! Rates and latencies cover only the steady load. Its CPU time includes the drain, so that a backlog hides no work.
//! The warm-up is drained beforehand. Loss is counted over all three phases.

use super::Options;
use super::system::{System, own_busy_seconds};
use crate::Signal;
use crate::run::{self, Live};
use crate::send_log::SendLog;
use crate::sink::Sink;
use crate::summary::Summary;
use crate::verify::{self, Verification};
use serde::Serialize;
use std::fmt;
use std::io::IsTerminal;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
const CONNECTIONS: u32 = 4;
/// Enough requests are kept in flight to sustain the rate at this latency.
const LATENCY_ALLOWED_S: f64 = 0.1;
/// A backlog of up to this many seconds of load counts as normal batching.
const BACKLOG_ALLOWED_S: f64 = 2.0;

#[derive(Clone, Debug, Serialize)]
pub(super) struct Sample {
    /// The end of the sample, counted from the start of the test.
    pub(super) at_s: f64,
    pub(super) rate: u32,
    pub(super) phase: &'static str,
    pub(super) acked_per_s: f64,
    pub(super) delivered_per_s: f64,
    /// The records that are acknowledged and have not reached the sink.
    pub(super) queue: u64,
    pub(super) p50_ms: Option<f64>,
    pub(super) p90_ms: Option<f64>,
    pub(super) p99_ms: Option<f64>,
    pub(super) cores: f64,
    pub(super) resident_mib: f64,
}

#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct Round {
    pub(super) rate: u32,
    pub(super) result: &'static str,
    pub(super) acked: u64,
    pub(super) acked_per_s: f64,
    /// The records that were refused or got no response.
    pub(super) failed: u64,
    pub(super) unique_at_sink: u64,
    pub(super) lost: u64,
    pub(super) duplicated: u64,
    pub(super) queue_at_end: u64,
    pub(super) p50_ms: f64,
    pub(super) p99_ms: f64,
    pub(super) p999_ms: f64,
    pub(super) cpu_s_per_million: f64,
    pub(super) peak_mib: f64,
    /// The fraction of time in which the sender ran or waited for a CPU.
    pub(super) sender_busy: Option<f64>,
}

impl Round {
    pub(super) const SUSTAINED: &str = "sustained";

    fn classify(&self) -> &'static str {
        let rate = f64::from(self.rate);
        let is_reached = self.acked_per_s >= 0.99 * rate;
        if self.lost > 0 {
            "lost records"
        } else if self.failed > 0 {
            "failed requests"
        } else if !is_reached && self.sender_busy.is_some_and(|busy| busy > 0.9) {
            "sender-limited"
        } else if !is_reached {
            "receiver-limited"
        } else if self.queue_at_end as f64 > BACKLOG_ALLOWED_S * rate {
            "queue grows"
        } else {
            Round::SUSTAINED
        }
    }
}

impl fmt::Display for Round {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Round { rate, result, acked_per_s, p99_ms, cpu_s_per_million, peak_mib, lost, .. } = self;
        write!(
            f,
            "{rate:>9}/s {result}: {acked_per_s:.0}/s, p99 {p99_ms:.1} ms, {cpu_s_per_million:.2} CPU-s/M, \
             {peak_mib:.0} MiB, {lost} lost"
        )
    }
}

/// Totals at the last sample.
#[derive(Clone, Copy)]
struct Totals {
    at: Instant,
    acked: u64,
    delivered: u64,
    cpu_s: f64,
}

pub(super) struct LoadTest<'a> {
    options: &'a Options,
    system: &'a System,
    sink: &'a Sink,
    ledger: PathBuf,
    live: Arc<Live>,
    started: Instant,
    totals: Totals,
    next_sender: u32,
    /// The caller removes the samples after each round.
    pub(super) samples: Vec<Sample>,
}

fn ms(us: u64) -> f64 {
    us as f64 / 1e3
}

impl<'a> LoadTest<'a> {
    pub(super) fn new(
        options: &'a Options,
        system: &'a System,
        sink: &'a Sink,
        ledger: PathBuf,
    ) -> anyhow::Result<Self> {
        let totals = Totals { at: Instant::now(), acked: 0, delivered: 0, cpu_s: system.cpu_seconds()? };
        // A running collector may still deliver the records of an earlier test.
        let next_sender = fastrand::u32(..1 << 30);
        Ok(LoadTest {
            options,
            system,
            sink,
            ledger,
            live: Arc::new(Live::new()?),
            started: totals.at,
            totals,
            next_sender,
            samples: Vec::new(),
        })
    }

    pub(super) async fn round(&mut self, rate: u32) -> anyhow::Result<Round> {
        self.load(rate, "warm-up", self.options.warm_up).await?;
        let warm_up = self.drain(rate, "warm-up").await?;
        let before = self.totals;
        let busy_before = own_busy_seconds();
        let sent = self.load(rate, "steady", self.options.steady).await?;
        let sender_busy =
            own_busy_seconds().zip(busy_before).map(|(now, then)| (now - then) / before.at.elapsed().as_secs_f64());
        let queue_at_end = self.samples.last().map_or(0, |sample| sample.queue);
        let arrived = self.drain(rate, "drain").await?;
        // The sink holds a bounded number of sequence numbers.
        self.sink.reset();
        self.totals.acked = 0;
        self.totals.delivered = 0;
        let mut round = Round {
            rate,
            result: "",
            acked: sent.acked,
            acked_per_s: sent.acked as f64 / f64::from(self.options.steady),
            failed: sent.refused + sent.broken,
            unique_at_sink: arrived.unique_at_sink,
            lost: warm_up.lost + arrived.lost,
            duplicated: warm_up.duplicated + arrived.duplicated,
            queue_at_end,
            p50_ms: ms(sent.acked_latency_us.p50),
            p99_ms: ms(sent.acked_latency_us.p99),
            p999_ms: ms(sent.acked_latency_us.p999),
            cpu_s_per_million: (self.totals.cpu_s - before.cpu_s) * 1e6 / arrived.unique_at_sink as f64,
            peak_mib: self.samples.iter().map(|sample| sample.resident_mib).fold(0.0, f64::max),
            sender_busy,
        };
        round.result = round.classify();
        Ok(round)
    }

    async fn load(&mut self, rate: u32, phase: &'static str, seconds: u16) -> anyhow::Result<Summary> {
        let connections = CONNECTIONS * self.options.shards;
        let calls = f64::from(rate) * LATENCY_ALLOWED_S / f64::from(self.options.batch) / f64::from(connections);
        self.next_sender += connections;
        let options = run::Options {
            batch: self.options.batch.into(),
            body_bytes: self.options.body_bytes.into(),
            compression: self.options.compression,
            rate: Some(rate.into()),
            connections: connections as usize,
            own_addresses: self.options.shards > 1,
            in_flight: (calls as usize).clamp(4, 100),
            duration: Duration::from_secs(seconds.into()),
            first_sender: self.next_sender,
            out: Some(self.ledger.clone()),
            live: Some(self.live.clone()),
            ..run::Options::new(self.system.endpoint, Signal::Logs)
        };
        let (_never, stop) = tokio::sync::watch::channel(false);
        let sampling = async {
            for _ in 0..seconds {
                self.sample(rate, phase).await?;
            }
            anyhow::Ok(())
        };
        Ok(tokio::try_join!(async { Ok(run::run(options, stop).await?) }, sampling)?.0)
    }

    /// Waits until all records of the last load have reached the sink, or no more arrive.
    async fn drain(&mut self, rate: u32, phase: &'static str) -> anyhow::Result<Verification> {
        let ledger = SendLog::read(&self.ledger)?;
        let mut idle_samples = 0;
        loop {
            let before = self.totals.delivered;
            self.sample(rate, phase).await?;
            idle_samples = if self.totals.delivered > before { 0 } else { idle_samples + 1 };
            let report = self.sink.report(true);
            let arrived = verify::evaluate(&ledger, &report, verify::lane_of(Signal::Logs, &report))?;
            if arrived.lost == 0 || idle_samples >= self.options.drain.max(1) {
                return Ok(arrived);
            }
        }
    }

    async fn sample(&mut self, rate: u32, phase: &'static str) -> anyhow::Result<()> {
        let before = self.totals;
        sleep_until(before.at + SAMPLE_INTERVAL).await;
        let (acked, latency) = self.live.take();
        let now = Totals {
            at: Instant::now(),
            acked: before.acked + acked,
            delivered: self.sink.report(false).unique,
            cpu_s: self.system.cpu_seconds()?,
        };
        let seconds = (now.at - before.at).as_secs_f64();
        let [p50_ms, p90_ms, p99_ms] =
            [latency.p50, latency.p90, latency.p99].map(|us| (latency.calls > 0).then(|| ms(us)));
        let sample = Sample {
            at_s: (now.at - self.started).as_secs_f64(),
            rate,
            phase,
            acked_per_s: acked as f64 / seconds,
            delivered_per_s: (now.delivered - before.delivered) as f64 / seconds,
            queue: now.acked.saturating_sub(now.delivered),
            p50_ms,
            p90_ms,
            p99_ms,
            cores: (now.cpu_s - before.cpu_s) / seconds,
            resident_mib: self.system.resident_mib()?,
        };
        let end = if std::io::stderr().is_terminal() { "\x1b[K\r" } else { "\n" };
        eprint!(
            "{rate:>9}/s {phase}: {:.0}/s, queue {}, {:.2} cores{end}",
            sample.acked_per_s, sample.queue, sample.cores
        );
        self.samples.push(sample);
        self.totals = now;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missed_rate_is_attributed_to_the_sender_only_if_it_was_busy() {
        let round = |acked_per_s, busy| Round { rate: 1000, acked_per_s, sender_busy: Some(busy), ..Round::default() };
        assert_eq!(round(995.0, 1.0).classify(), "sustained");
        assert_eq!(round(900.0, 0.95).classify(), "sender-limited");
        assert_eq!(round(900.0, 0.3).classify(), "receiver-limited");
        assert_eq!(Round { queue_at_end: 5000, ..round(1000.0, 0.3) }.classify(), "queue grows");
        assert_eq!(Round { failed: 1, ..round(900.0, 1.0) }.classify(), "failed requests");
    }
}
