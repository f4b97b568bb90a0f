//! Implements `loadgen in-cluster`, which sends logs to a release's Service at rising rates, and measures its replicas.
//!
//! It runs in several pods, of which the first one measures. It ends at the first rate that is too high.
//!
//! The results go to standard output, and each line begins with the name of its file, because a finished Job keeps
//! only its log. The load goes only to a Service in the pod's own namespace. Limitation: the replicas count the logs
//! of all senders, so other traffic adds to the delivered records, and can hide a loss of the same size.

mod ceiling;
mod replicas;
mod senders;

use crate::http_get;
use crate::report::output::{csv, grouped};
use anyhow::{Context, bail};
use ceiling::Excess;
use replicas::{CPU, DAMAGED, MEMORY, QUARANTINED, Replicas, SENT, UNWANTED, Values, WAITING};
use senders::{Load, Senders, Totals};
use serde::Serialize;
use std::net::{SocketAddr, TcpListener, ToSocketAddrs};
use std::time::{Duration, Instant};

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
    /// The number of connections of all pods together.
    #[arg(long, default_value_t = 24, value_parser = clap::value_parser!(u16).range(1..=1_024))]
    senders: u16,
    /// The number of pods that run this command.
    #[arg(long, default_value_t = 1, requires = "first_pod", value_parser = clap::value_parser!(u16).range(1..=128))]
    pods: u16,
    /// The headless Service of the pod with the index 0, and a port on which that pod waits for the others.
    #[arg(long, value_name = "NAME:PORT", value_parser = own_service)]
    first_pod: Option<String>,
    /// The index of this pod.
    #[arg(long, default_value_t = 0)]
    index: u16,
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
    has_refusal: bool,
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
    senders: Senders,
    destination: String,
    replicas: Replicas,
    started: Instant,
}

/// The results of one rate.
struct Step {
    round: Round,
    readings: Vec<Reading>,
    /// Why the rate is too high, if it is.
    excess: Option<String>,
}

/// Starts this pod's own sender, and waits for those of the other pods.
fn gather_senders(options: &Options) -> anyhow::Result<Senders> {
    let port = options.first_pod.as_ref().and_then(|address| address.rsplit(':').next()).unwrap_or("0");
    let listener =
        TcpListener::bind(format!("[::]:{port}")).or_else(|_| TcpListener::bind(format!("0.0.0.0:{port}")))?;
    let own = format!("127.0.0.1:{}", listener.local_addr()?.port());
    let service = options.service.clone();
    std::thread::spawn(move || senders::follow(&own, &service, 0).inspect_err(|error| eprintln!("{error:#}")));
    Senders::gather(&listener, options.pods.into())
}

/// Returns the number of lost records.
pub fn run(options: &Options) -> anyhow::Result<u64> {
    if let Some(first_pod) = options.first_pod.as_ref().filter(|_| options.index > 0) {
        return senders::follow(first_pod, &options.service, options.index).map(|()| 0);
    }
    let mut test = LoadTest {
        options,
        senders: gather_senders(options)?,
        destination: String::new(),
        replicas: Replicas::default(),
        started: Instant::now(),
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
    let mut accepted = 0;
    let mut result = "No rate was too high.".to_owned();
    for (step, &rate) in options.rates.iter().enumerate() {
        let Step { round, readings, excess } = test.step(rate)?;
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
        accepted += round.accepted;
        if let Some(why) = excess {
            result = format!("The ceiling is {} records a second: at that rate, {why}.", grouped(rate.into()));
            break;
        }
    }
    println!("summary.md: \nsummary.md: {result}");

    if accepted == 0 {
        bail!("{} accepted no record; the load test needs a receiver without TLS and authentication", options.service);
    }
    if delivered == 0 && lost == 0 {
        bail!("no record was delivered to `{}`; check its backend and its `where`", test.destination);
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
        let mut reading = self.read()?;
        while reading.replicas == 0 || reading.replicas < resolve(&self.options.replicas)?.len() {
            if self.started.elapsed().as_secs() > self.options.seconds {
                bail!("cannot read /metrics of every replica of {} over plain HTTP", self.options.replicas);
            }
            reading = self.read()?;
        }
        let all = reading.values.destinations();
        match (&self.options.destination, &all[..]) {
            (_, []) => bail!("the replicas have no destination for logs; add one below `send`"),
            (Some(chosen), _) if all.contains(chosen) => Ok(chosen.clone()),
            (None, [only]) => Ok(only.clone()),
            _ => bail!("set `loadTest.destination` to one of these: {}", all.join(", ")),
        }
    }

    fn step(&mut self, rate: u32) -> anyhow::Result<Step> {
        let first = Reading { accepted: 0, has_refusal: false, ..self.read()? };
        let mut readings = vec![first.clone()];
        let Options { seconds, senders, .. } = *self.options;
        self.senders.start(Load { rate: rate.into(), seconds, connections: senders.into() })?;

        let mut excess = None;
        while self.senders.totals()?.is_sending {
            readings.push(self.read()?);
            if excess.is_none() {
                excess = ceiling::reason(&readings, rate);
            }
            if excess.is_some() {
                self.senders.stop()?;
            }
        }
        let sent = self.senders.totals()?;
        let quarter = readings.len() / 4;
        let middle = [quarter, readings.len() - 1 - quarter].map(|at| readings[at].clone());

        let deadline = Instant::now() + Duration::from_secs(seconds);
        loop {
            let last = self.read()?;
            let round = self.round(self.sample(rate, &middle[0], &middle[1]), sent, &first, &last);
            let is_handled = round.delivered + self.growth(UNWANTED, &first, &last) as u64 >= round.accepted;
            readings.push(last);
            if is_handled || Instant::now() > deadline {
                let remains = !is_handled && round.backlog_at_end > first.values.get(WAITING, &self.destination) as u64;
                let excess = excess.or_else(|| remains.then(|| Excess::Backlog(self.destination.clone())));
                let excess = excess.map(|excess| excess.describe(&readings, rate));
                return Ok(Step { round, readings, excess });
            }
        }
    }

    /// Waits for the next sample, and reads the replicas that respond.
    fn read(&mut self) -> anyhow::Result<Reading> {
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
        let Totals { accepted, has_refusal, .. } = self.senders.totals()?;
        let values = self.replicas.update(&pages, &silent);
        Ok(Reading { at_s: self.started.elapsed().as_secs_f64(), accepted, has_refusal, replicas: pages.len(), values })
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

    fn round(&self, middle: Sample, sent: Totals, first: &Reading, last: &Reading) -> Round {
        let [delivered, waiting, unwanted, quarantined, damaged] =
            [SENT, WAITING, UNWANTED, QUARANTINED, DAMAGED].map(|metric| self.growth(metric, first, last));
        let missing = sent.accepted as f64 - delivered - waiting - unwanted;
        Round {
            middle,
            accepted: sent.accepted,
            failed: sent.failed,
            delivered: delivered as u64,
            lost: missing.max(quarantined + damaged) as u64,
            backlog_at_end: last.values.get(WAITING, &self.destination) as u64,
            p99_ms: sent.p99_us as f64 / 1e3,
        }
    }
}
