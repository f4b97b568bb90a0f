//! Implements `loadgen report`, which runs a whole load test and charts the result.
//!
//! It runs the sink on a thread of its own, starts a gateway or uses a running collector ([`system`]), measures a
//! [`round`] for each rate, and writes the [`output`] after every round, so an interrupted test keeps what it has
//! measured.

mod chart;
pub(crate) mod output;
mod round;
mod system;

use crate::sink::settings::Settings;
use crate::sink::{self, Sink};
use crate::{Compression, Endpoint};
use anyhow::Context;
use serde::Serialize;
use std::net::SocketAddr;
use std::path::PathBuf;
use system::System;

#[derive(Debug, Serialize, clap::Args)]
#[group(id = "report")]
pub struct Options {
    /// The directory for index.html, rounds.csv, samples.csv and run.json. It also holds the WAL during the test.
    #[arg(long, default_value = "load-report")]
    #[serde(skip)]
    out: PathBuf,
    /// The rates to test, in log records per second. Each gets one round.
    #[arg(long, value_delimiter = ',', default_value = "5k,10k,50k,100k,250k,500k,1M", value_parser = rate)]
    tiers: Vec<u32>,
    /// The duration in seconds of the load before each measurement.
    #[arg(long, default_value_t = 5)]
    warm_up: u16,
    /// The duration in seconds of the measured load.
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u16).range(1..))]
    steady: u16,
    /// Missing records count as lost once none has arrived for this many seconds.
    #[arg(long, default_value_t = 15)]
    drain: u16,
    /// The number of records per request. The default is that of OpenTelemetry's SDKs.
    #[arg(long, default_value_t = 512, value_parser = clap::value_parser!(u16).range(1..=10_000))]
    batch: u16,
    /// The length of a log body in bytes.
    #[arg(long, default_value_t = 95, value_parser = clap::value_parser!(u16).range(24..=4_096))]
    body_bytes: u16,
    /// The compression of the requests.
    #[arg(long, value_enum, default_value = "none")]
    compression: Compression,
    /// The value of `storage.shards` for the gateway. Each shard adds four connections from separate addresses.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=64))]
    #[arg(conflicts_with = "endpoint")]
    shards: u32,
    /// The gateway to start [default: the one in the directory of loadgen].
    #[arg(long, value_name = "FILE", conflicts_with = "endpoint")]
    #[serde(skip)]
    gateway: Option<PathBuf>,
    /// Test a running collector instead, such as grpc://127.0.0.1:4317.
    #[arg(long, requires_all = ["pid", "sink"])]
    #[serde(skip)]
    endpoint: Option<Endpoint>,
    /// The process ID of the running collector, whose CPU and memory are measured.
    #[arg(long, requires = "endpoint")]
    #[serde(skip)]
    pid: Option<u32>,
    /// The address that the running collector sends to. The sink serves /loki/api/v1/push and /otlp/v1/logs there.
    #[arg(long, value_name = "ADDR")]
    #[serde(skip)]
    sink: Option<SocketAddr>,
}

pub(crate) fn rate(text: &str) -> Result<u32, String> {
    let scaled = [(['k', 'K'], 1e3), (['m', 'M'], 1e6)]
        .into_iter()
        .find_map(|(suffix, factor)| Some((text.strip_suffix(suffix)?, factor)));
    let (number, factor) = scaled.unwrap_or((text, 1.0));
    let rate = number.parse().ok().map(|number: f64| number * factor).filter(|rate| (1.0..=1e8).contains(rate));
    rate.map(|rate| rate.round() as u32).ok_or_else(|| "write a rate from 1 to 100M, such as 2500, 50k or 1.5M".into())
}

/// Returns the number of lost records.
pub async fn run(options: &Options, interrupted: impl Future<Output = ()>) -> anyhow::Result<u64> {
    let sink_runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let result = tokio::select! {
        result = rounds(options, sink_runtime.handle()) => result,
        () = interrupted => Err(anyhow::anyhow!("interrupted; finished rounds are in {}", options.out.display())),
    };
    sink_runtime.shutdown_background();
    result
}

async fn rounds(options: &Options, sink_runtime: &tokio::runtime::Handle) -> anyhow::Result<u64> {
    let unwritable = || format!("cannot write to {}; choose another directory with --out", options.out.display());
    let scratch = std::fs::create_dir_all(&options.out)
        .and_then(|()| tempfile::tempdir_in(&options.out))
        .with_context(unwritable)?;
    let loki = Some(options.sink.unwrap_or(([127, 0, 0, 1], 0).into()));
    let settings = Settings { accept_all: true, ..Settings::default() };
    let sink = sink_runtime.spawn(Sink::start(sink::Options { loki, settings, ..sink::Options::default() })).await??;
    let system = match options.endpoint.zip(options.pid) {
        Some((endpoint, pid)) => System::running(endpoint, pid)?,
        None => System::start(options, scratch.path(), sink.loki.context("the sink has no address")?).await?,
    };
    let mut report = output::Report::new(options, system.name.clone());
    let mut test = round::LoadTest::new(options, &system, &sink, scratch.path().join("ledger.json"))?;
    for rate in &options.tiers {
        let round = test.round(*rate).await?;
        println!("{round}");
        report.rounds.push(round);
        report.samples.append(&mut test.samples);
        report.write(&options.out).with_context(unwritable)?;
    }
    println!("report: {}", options.out.join("index.html").display());
    Ok(report.rounds.iter().map(|round| round.lost).sum())
}
