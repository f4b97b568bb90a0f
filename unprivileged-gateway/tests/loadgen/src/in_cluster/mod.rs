//! Implements `loadgen in-cluster`, which sends logs to a release's Service at rising rates, and measures its replicas.
//!
//! The results go to standard output, and each line begins with the name of its file, because a finished Job keeps
//! only its log. The load goes only to a Service in the pod's own namespace. Limitation: the replicas count the logs
//! of all senders, so other traffic adds to the delivered records, and can hide a loss of the same size.

mod replicas;

use crate::report::output::{csv, grouped};
use crate::run::{self, Live};
use crate::summary::Summary;
use crate::{Endpoint, Protocol, Signal, http_get};
use anyhow::{Context, bail};
use replicas::{CPU, DAMAGED, MEMORY, QUARANTINED, Replicas, SENT, UNWANTED, Values, WAITING};
use serde::Serialize;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::runtime::Runtime;

/// The `service.name` by which queries and rules find the records.
const SERVICE_NAME: &str = "bulkhead-load-test";
const SAMPLE_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Debug, clap::Args)]
#[group(id = "in-cluster")]
pub struct Options {
    /// The release's Service for OTLP over gRPC. The variable POD_NAMESPACE names its namespace.
    #[arg(long, value_name = "NAME:PORT", value_parser = own_service)]
    service: String,
    /// The headless Service of the replicas, with the port of their metrics.
    #[arg(long, value_name = "NAME:PORT", value_parser = own_service)]
    replicas: String,
    /// The destination to measure, such as loki/default. It is needed if several destinations get logs.
    #[arg(long)]
    destination: Option<String>,
    /// The rates to test, in log records per second.
    #[arg(long, required = true, value_delimiter = ',', value_parser = crate::report::rate)]
    rates: Vec<u32>,
    /// The duration of each step in seconds. The backlog then gets as long again to be delivered.
    #[arg(long, default_value_t = 120, value_parser = clap::value_parser!(u64).range(10..=86_400))]
    seconds: u64,
    /// The number of connections. Each step opens new ones, which also reach new replicas.
    #[arg(long, default_value_t = 24, value_parser = clap::value_parser!(u16).range(1..=1_024))]
    senders: u16,
}

fn own_service(text: &str) -> Result<String, String> {
    let namespace = std::env::var("POD_NAMESPACE").map_err(|_| "POD_NAMESPACE is not set; use the chart's Job")?;
    match text.split_once(':') {
        Some((name, port)) if !name.contains('.') => Ok(format!("{name}.{namespace}.svc:{port}")),
        _ => Err("write the name of a Service in this namespace and its port, such as bulkhead:4317".to_owned()),
    }
}

fn resolve(service: &str) -> anyhow::Result<Vec<SocketAddr>> {
    let mut all = Vec::from_iter(service.to_socket_addrs().with_context(|| format!("cannot resolve {service}"))?);
    // A replica with addresses of both families must count once.
    if all.iter().any(SocketAddr::is_ipv4) {
        all.retain(SocketAddr::is_ipv4);
    }
    Ok(all)
}

/// The state of all replicas at one time. The counters are totals.
#[derive(Clone)]
struct Reading {
    at_s: f64,
    accepted: u64,
    replicas: usize,
    values: Values,
}

/// The rates between two readings, and the state at the second.
#[derive(Serialize)]
struct Sample {
    at_s: f64,
    rate: u32,
    accepted_per_s: f64,
    delivered_per_s: f64,
    backlog: u64,
    cores: f64,
    resident_mib: f64,
    replicas: usize,
}

#[derive(Serialize)]
struct Round {
    /// The middle half of the step.
    #[serde(flatten)]
    middle: Sample,
    accepted: u64,
    /// The records that were refused or got no response. They are not sent again.
    failed: u64,
    delivered: u64,
    lost: u64,
    backlog_at_end: u64,
    p99_ms: f64,
}

struct LoadTest<'a> {
    options: &'a Options,
    runtime: Runtime,
    destination: String,
    replicas: Replicas,
    live: Arc<Live>,
    started: Instant,
    accepted: u64,
}

/// Returns the number of lost records.
pub fn run(options: &Options) -> anyhow::Result<u64> {
    let mut test = LoadTest {
        options,
        runtime: Runtime::new()?,
        destination: String::new(),
        replicas: Replicas::default(),
        live: Arc::new(Live::new()?),
        started: Instant::now(),
        accepted: 0,
    };
    test.destination = test.choose_destination()?;
    println!("summary.md: Logs to `{}`, for {} s at each rate.\nsummary.md: ", test.destination, options.seconds);
    println!(
        "summary.md: | rate | accepted/s | delivered/s | accepted | delivered | failed | lost | backlog | MiB \
         | replicas | cores |\nsummary.md: |{}",
        "--:|".repeat(11)
    );

    let mut lost = 0;
    let mut delivered = 0;
    for (step, &rate) in options.rates.iter().enumerate() {
        let (round, readings) = test.step(step, rate)?;
        let samples: Vec<Sample> = readings.windows(2).map(|pair| test.sample(rate, &pair[0], &pair[1])).collect();
        for (file, table) in [("samples.csv", csv(&samples)?), ("rounds.csv", csv(&[&round])?)] {
            // Only the first step prints the header.
            for line in table.lines().skip(usize::from(step > 0)) {
                println!("{file}: {line}");
            }
        }
        println!("summary.md: {}", round.row());
        lost += round.lost;
        delivered += round.delivered;
    }
    if test.accepted == 0 {
        bail!("{} accepted no record; the load test needs a receiver without TLS and authentication", options.service);
    }
    if delivered == 0 && lost == 0 {
        bail!("no record was delivered to `{}`; check its backend and its `match`", test.destination);
    }
    Ok(lost)
}

impl Round {
    fn row(&self) -> String {
        let Round { middle, accepted, delivered, failed, lost, .. } = self;
        let counts = [
            middle.rate.into(),
            middle.accepted_per_s as u64,
            middle.delivered_per_s as u64,
            *accepted,
            *delivered,
            *failed,
            *lost,
            middle.backlog,
            middle.resident_mib as u64,
            middle.replicas as u64,
        ];
        format!("| {} | {:.2} |", counts.map(grouped).join(" | "), middle.cores)
    }
}

impl LoadTest<'_> {
    fn choose_destination(&mut self) -> anyhow::Result<String> {
        // A NetworkPolicy can take a moment to admit a new pod.
        let mut reading = self.read();
        while reading.replicas == 0 || reading.replicas < resolve(&self.options.replicas)?.len() {
            if self.started.elapsed().as_secs() > self.options.seconds {
                bail!("cannot read /metrics of every replica of {} over plain HTTP", self.options.replicas);
            }
            reading = self.read();
        }
        let all = reading.values.destinations();
        match (&self.options.destination, &all[..]) {
            (_, []) => bail!("the replicas have no destination for logs; add one below `send`"),
            (Some(chosen), _) if all.contains(chosen) => Ok(chosen.clone()),
            (None, [only]) => Ok(only.clone()),
            _ => bail!("set `loadTest.destination` to one of these: {}", all.join(", ")),
        }
    }

    fn step(&mut self, step: usize, rate: u32) -> anyhow::Result<(Round, Vec<Reading>)> {
        let address = *resolve(&self.options.service)?.first().context("the Service has no address")?;
        let duration = Duration::from_secs(self.options.seconds);
        let connections = usize::from(self.options.senders);
        let load = run::Options {
            batch: 500,
            service: Some(SERVICE_NAME),
            rate: Some(rate.into()),
            connections,
            in_flight: 16,
            duration,
            first_sender: (step * connections) as u32,
            live: Some(self.live.clone()),
            ..run::Options::new(Endpoint { protocol: Protocol::Grpc, address }, Signal::Logs)
        };

        let first = self.read();
        let mut readings = vec![first.clone()];
        let sending = self.runtime.spawn(run::run(load, tokio::sync::watch::channel(false).1));
        while !sending.is_finished() {
            readings.push(self.read());
        }
        let sent = self.runtime.block_on(sending)??;
        let quarter = readings.len() / 4;
        let (from, to) = (readings[quarter].clone(), readings[readings.len() - 1 - quarter].clone());

        let deadline = Instant::now() + duration;
        loop {
            let last = self.read();
            let round = self.round(self.sample(rate, &from, &to), &sent, &first, &last);
            let handled = round.delivered + self.growth(UNWANTED, &first, &last) as u64;
            readings.push(last);
            if handled >= round.accepted || Instant::now() > deadline {
                return Ok((round, readings));
            }
        }
    }

    /// Waits for the next sample, and reads the replicas that respond.
    fn read(&mut self) -> Reading {
        std::thread::sleep(SAMPLE_INTERVAL);
        let mut pages = Vec::new();
        let mut silent = Vec::new();
        for address in resolve(&self.options.replicas).unwrap_or_default() {
            match http_get(address, "/metrics") {
                Ok(page) => pages.push((address, String::from_utf8_lossy(&page).into_owned())),
                Err(error) => {
                    eprintln!("cannot read the metrics of the replica at {address}: {error}");
                    silent.push(address);
                }
            }
        }
        self.accepted += self.live.take().0;
        let values = self.replicas.update(&pages, &silent);
        Reading { at_s: self.started.elapsed().as_secs_f64(), accepted: self.accepted, replicas: pages.len(), values }
    }

    fn growth(&self, metric: &'static str, from: &Reading, to: &Reading) -> f64 {
        to.values.get(metric, &self.destination) - from.values.get(metric, &self.destination)
    }

    fn sample(&self, rate: u32, from: &Reading, to: &Reading) -> Sample {
        let seconds = to.at_s - from.at_s;
        Sample {
            at_s: to.at_s,
            rate,
            accepted_per_s: (to.accepted - from.accepted) as f64 / seconds,
            delivered_per_s: self.growth(SENT, from, to) / seconds,
            backlog: to.values.get(WAITING, &self.destination) as u64,
            cores: (to.values.get(CPU, "") - from.values.get(CPU, "")) / seconds,
            resident_mib: to.values.get(MEMORY, "") / f64::from(1 << 20),
            replicas: to.replicas,
        }
    }

    fn round(&self, middle: Sample, sent: &Summary, first: &Reading, last: &Reading) -> Round {
        let [delivered, waiting, unwanted, quarantined, damaged] =
            [SENT, WAITING, UNWANTED, QUARANTINED, DAMAGED].map(|metric| self.growth(metric, first, last));
        let missing = sent.acked as f64 - delivered - waiting - unwanted;
        Round {
            middle,
            accepted: sent.acked,
            failed: sent.refused + sent.broken,
            delivered: delivered as u64,
            lost: missing.max(quarantined + damaged) as u64,
            backlog_at_end: last.values.get(WAITING, &self.destination) as u64,
            p99_ms: sent.acked_latency_us.p99 as f64 / 1e3,
        }
    }
}
