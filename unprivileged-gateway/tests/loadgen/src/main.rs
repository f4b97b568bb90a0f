#![forbid(unsafe_code)]
//! The command line of `loadgen`. Each subcommand runs one part of a measurement as a separate process.

use clap::{Args, Parser, Subcommand};
use loadgen::certificates::CertificateAuthority;
use loadgen::link_emulation::{self, LinkConditions};
use loadgen::send_log::SendLog;
use loadgen::sink::fault::Fault;
use loadgen::sink::{self, Sink};
use loadgen::targets::script::Script;
use loadgen::targets::{self, Targets};
use loadgen::{Compression, Endpoint, Signal, in_cluster, kube, pod_logs, report, run, verify};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::sync::watch;

/// The exit code when records were lost.
const EXIT_LOST: u8 = 3;

#[derive(Parser)]
#[command(version, about = "Generates OTLP load, simulates backends and verifies delivery.")]
struct Cli {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Load-test a gateway at increasing rates, and write an HTML report, CSV and JSON. Exits with 3 if records are
    /// lost.
    Report(report::Options),
    /// Load-test the replicas of a Helm release from a pod in its namespace. Exits with 3 if records are lost. The
    /// other commands send only to loopback.
    InCluster(in_cluster::Options),
    /// Write numbered lines to pod log files, and rotate them as the kubelet does.
    PodLogs(pod_logs::Options),
    /// Simulate Loki, OTLP, Pyroscope and remote-write backends that count unique records.
    Sink(SinkArgs),
    /// Send numbered records and write the result of each request to a ledger.
    Run(RunArgs),
    /// Count lost and duplicated records by comparing a ledger with a sink's report. Exits with 3 if records are lost.
    #[command(visible_alias = "verify")]
    Judge(VerifyArgs),
    /// Simulate Prometheus targets with generated or scripted responses.
    Targets(TargetsArgs),
    /// Simulate a Kubernetes API server with objects that are loaded from files or generated.
    Kube(KubeArgs),
    /// Write a test CA (ca.pem), and NAME.pem and NAME.key, which are valid for NAME, localhost and 127.0.0.1.
    Certificates(CertificatesArgs),
    /// Forward frames between two network devices with delay, loss and reordering, and print statistics on exit.
    #[command(name = "weather", visible_alias = "emulate-link")]
    EmulateLink(LinkArgs),
}

#[derive(Args)]
struct LinkArgs {
    /// The first network device, as listed by `ip link`.
    near: String,
    /// The second network device.
    far: String,
    /// The one-way delay in milliseconds.
    #[arg(long, default_value_t = 25.0, value_parser = not_negative)]
    delay_ms: f64,
    /// The fraction of frames that are dropped, from 0 to 1.
    #[arg(long, default_value_t = 0.01, value_parser = not_negative)]
    loss: f64,
    /// The fraction of frames that get 1.5 times the delay, so that later frames overtake them.
    #[arg(long, default_value_t = 0.0, value_parser = not_negative)]
    reorder: f64,
    /// The rate limit of each direction in megabits per second. 0 means no limit.
    #[arg(long, default_value_t = 0.0, value_parser = not_negative)]
    rate_mbit: f64,
    /// The maximum time in milliseconds that a frame is queued by the rate limit.
    #[arg(long, default_value_t = 50.0, value_parser = not_negative)]
    queue_ms: f64,
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

#[derive(Args)]
struct CertificatesArgs {
    /// The directory to write to.
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    #[arg(required = true)]
    names: Vec<String>,
}

#[derive(Args)]
struct SinkArgs {
    /// Listen for Loki pushes over HTTP/1.1.
    #[arg(long, value_name = "ADDR")]
    loki: Option<SocketAddr>,
    #[arg(long, value_name = "ADDR")]
    otlp_grpc: Option<SocketAddr>,
    #[arg(long, value_name = "ADDR")]
    otlp_http: Option<SocketAddr>,
    /// Listen for Pyroscope pushes (Connect over HTTP/1.1).
    #[arg(long, value_name = "ADDR")]
    pyroscope: Option<SocketAddr>,
    /// Listen for Prometheus remote write 1.0 and 2.0, at /api/v1/write and /api/v1/push.
    #[arg(long, value_name = "ADDR")]
    remote_write: Option<SocketAddr>,
    /// How the remote-write listener treats out-of-order samples.
    #[arg(long, value_enum, default_value = "any")]
    order: sink::series::OrderingRules,
    /// Serve POST /fault, POST /settings, GET /report, GET /missing, GET /recent and POST /reset.
    #[arg(long, value_name = "ADDR")]
    control: Option<SocketAddr>,
    /// The initial fault, as JSON: {"status":503,"ratio":0.5,"delay_ms":10,"stall":true,"for_s":20,...}.
    #[arg(long, value_name = "JSON", default_value = "{}")]
    fault: String,
    /// The limits of the simulated servers, as JSON: {"loki":{"max_line_size":1024}}. {"accept_all":true} disables all.
    #[arg(long, value_name = "JSON", default_value = "{}")]
    settings: String,
    /// Keep this many records in full for GET /recent.
    #[arg(long, default_value_t = 0)]
    keep: usize,
}

#[derive(Args)]
struct RunArgs {
    /// The receiver, such as grpc://127.0.0.1:4317 or http://127.0.0.1:4318.
    #[arg(long)]
    endpoint: Endpoint,
    #[arg(long, value_enum, default_value = "logs")]
    signal: Signal,
    /// The number of records per request.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    batch: u32,
    /// The length of a log body in bytes.
    #[arg(long, default_value_t = 95)]
    body_bytes: usize,
    /// Make the four spans of each trace a request with two calls. `--batch` should then be a multiple of 4.
    #[arg(long)]
    calls: bool,
    /// Send this many records per second (open loop). Latency is measured from the time at which a request was due.
    #[arg(long, required_unless_present = "saturate", value_parser = positive)]
    rate: Option<f64>,
    /// Send the next request as soon as a response arrives (closed loop).
    #[arg(long, conflicts_with = "rate")]
    saturate: bool,
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u16).range(1..=1_024))]
    connections: u16,
    /// Connect from 127.0.0.1, 127.0.0.2 and so on, so that the gateway sees each connection as a separate sender.
    #[arg(long)]
    own_addresses: bool,
    /// Send as this many pods of `loadgen kube --sending-pods`, which take turns. Each has its own address and
    /// connection, one request in flight, and records like those of a Java agent.
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=4_000))]
    #[arg(conflicts_with_all = ["connections", "own_addresses", "in_flight", "body_bytes", "calls"])]
    pods: Option<u16>,
    /// The maximum number of concurrent requests per connection (gRPC only).
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u16).range(1..=1_024))]
    in_flight: u16,
    /// The duration of the run in seconds.
    #[arg(long, default_value_t = 10.0, value_parser = positive)]
    duration: f64,
    /// Stop after this many records.
    #[arg(long)]
    records: Option<u64>,
    #[arg(long, value_enum, default_value = "none")]
    compression: Compression,
    /// The timeout of a request in seconds.
    #[arg(long, default_value_t = 10.0, value_parser = positive)]
    timeout: f64,
    /// The sender number of the first connection. Runs against the same sink must use different numbers.
    #[arg(long, default_value_t = 1)]
    first_sender: u32,
    /// Write the ledger, which records the result of each request, to this file.
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
}

#[derive(Args)]
struct VerifyArgs {
    #[arg(long, value_name = "FILE")]
    ledger: PathBuf,
    /// The sink's report: a file saved from GET /report?runs=1, or its control port as http://127.0.0.1:PORT.
    #[arg(long)]
    report: String,
    /// Poll the report until no record is missing, or none has arrived for this many seconds.
    #[arg(long, default_value_t = 0.0, value_parser = not_negative)]
    wait: f64,
}

#[derive(Args)]
struct TargetsArgs {
    /// The port to listen on at every loopback address. 0 picks a free port.
    #[arg(long, default_value_t = 0)]
    port: u16,
    /// The number of generated targets.
    #[arg(long, default_value_t = 0)]
    count: usize,
    /// The number of series per generated target.
    #[arg(long, default_value_t = 500, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    series: u32,
    /// Send generated bodies uncompressed, even to clients that accept gzip.
    #[arg(long)]
    no_gzip: bool,
    /// Add a target that runs this script. The module `targets::script` describes the format.
    #[arg(long, value_name = "FILE")]
    script: Vec<PathBuf>,
    /// Write all targets as a `file_sd` list for the scrapers.
    #[arg(long, value_name = "FILE")]
    file_sd: Option<PathBuf>,
    /// Serve GET /report?interval_ms=10000, which shows each scraper's requests and lateness, and POST /reset.
    #[arg(long, value_name = "ADDR")]
    control: Option<SocketAddr>,
}

#[derive(Args)]
struct KubeArgs {
    /// The address of the API. It also serves POST /control/{fault,cut,forget} and GET /control/requests.
    #[arg(long, value_name = "ADDR", default_value = "127.0.0.1:0")]
    listen: SocketAddr,
    /// Load objects from a YAML or JSON file, or from a directory of such files.
    #[arg(long, value_name = "PATH")]
    objects: Vec<PathBuf>,
    /// Generate this many running pods, with one service for every ten.
    #[arg(long, default_value_t = 0)]
    pods: usize,
    /// Generate this many running pods with the loopback addresses of `loadgen run --pods`.
    #[arg(long, default_value_t = 0, conflicts_with = "pods")]
    sending_pods: u16,
    /// Install the CustomResourceDefinitions of ServiceMonitor, PodMonitor, Probe and ScrapeConfig.
    #[arg(long)]
    monitors: bool,
}

fn positive(text: &str) -> Result<f64, String> {
    not_negative(text).and_then(|v| if v > 0.0 { Ok(v) } else { Err("must be greater than 0".into()) })
}

fn not_negative(text: &str) -> Result<f64, String> {
    let value: f64 = text.parse().map_err(|e| format!("{e}"))?;
    if (0.0..=1e12).contains(&value) { Ok(value) } else { Err("must be a number from 0 to 10^12".into()) }
}

fn main() -> ExitCode {
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(e) => return failed(1, &format!("cannot start the runtime: {e}")),
    };
    match Cli::parse().verb {
        Verb::Report(options) => match runtime.block_on(report::run(&options, stopped())) {
            Ok(0) => ExitCode::SUCCESS,
            Ok(lost) => failed(EXIT_LOST, &format!("acknowledged records that did not reach the sink: {lost}")),
            Err(e) => failed(1, &format!("{e:#}")),
        },
        Verb::InCluster(options) => match in_cluster::run(&options) {
            Ok(0) => ExitCode::SUCCESS,
            Ok(lost) => failed(EXIT_LOST, &format!("records that were neither delivered nor in a backlog: {lost}")),
            Err(e) => failed(1, &format!("{e:#}")),
        },
        Verb::PodLogs(options) => match pod_logs::write(&options) {
            Ok(summary) => print_json(&summary),
            Err(e) => failed(74, &format!("{e:#}")),
        },
        Verb::Sink(args) => runtime.block_on(sink_command(args)),
        Verb::Run(args) => runtime.block_on(run_command(args)),
        Verb::Judge(args) => verify_command(&args),
        Verb::Targets(args) => runtime.block_on(targets_command(args)),
        Verb::Kube(args) => runtime.block_on(kube_command(args)),
        Verb::Certificates(args) => match certificates(&args) {
            Ok(()) => ExitCode::SUCCESS,
            Err(e) => failed(1, &format!("{}: {e}", args.directory.display())),
        },
        Verb::EmulateLink(args) => runtime.block_on(emulate_link_command(args)),
    }
}

async fn emulate_link_command(args: LinkArgs) -> ExitCode {
    let ms = |ms: f64| Duration::from_secs_f64(ms.min(1e6) / 1e3);
    let conditions = LinkConditions {
        delay: ms(args.delay_ms),
        loss: args.loss,
        reorder: args.reorder,
        rate: args.rate_mbit * 125_000.0,
        queue: ms(args.queue_ms),
        seed: args.seed,
    };
    let stop = Arc::new(AtomicBool::new(false));
    let forwarder = {
        let stop = stop.clone();
        tokio::task::spawn_blocking(move || link_emulation::forward_frames(&args.near, &args.far, conditions, &stop))
    };
    tokio::pin!(forwarder);
    let result = tokio::select! {
        result = &mut forwarder => result,
        () = stopped() => {
            stop.store(true, Relaxed);
            forwarder.await
        }
    };
    match result.map_err(std::io::Error::other).flatten() {
        Ok([forth, back]) => print_json(&serde_json::json!({ "forth": forth, "back": back })),
        Err(e) => failed(1, &e.to_string()),
    }
}

fn certificates(args: &CertificatesArgs) -> std::io::Result<()> {
    let authority = CertificateAuthority::new(&args.directory)?;
    args.names.iter().try_for_each(|name| authority.issue(name, &[name, "localhost", "127.0.0.1"]).map(drop))
}

fn failed(code: u8, why: &dyn std::fmt::Display) -> ExitCode {
    eprintln!("loadgen: {why}");
    ExitCode::from(code)
}

async fn sink_command(args: SinkArgs) -> ExitCode {
    let fault: Fault = match serde_json::from_str(&args.fault) {
        Ok(fault) => fault,
        Err(e) => return failed(2, &format!("--fault: {e}")),
    };
    let settings = match serde_json::from_str(&args.settings) {
        Ok(settings) => settings,
        Err(e) => return failed(2, &format!("--settings: {e}")),
    };
    let SinkArgs { loki, otlp_grpc, otlp_http, pyroscope, remote_write, order, control, keep, .. } = args;
    let options =
        sink::Options { loki, otlp_grpc, otlp_http, pyroscope, remote_write, order, control, keep, fault, settings };
    let sink = match Sink::start(options).await {
        Ok(sink) => sink,
        Err(e) => return failed(69, &e.to_string()),
    };
    let listeners = [
        ("loki", sink.loki),
        ("otlp/grpc", sink.otlp_grpc),
        ("otlp/http", sink.otlp_http),
        ("pyroscope", sink.pyroscope),
        ("remote_write", sink.remote_write),
        ("control", sink.control),
    ];
    for (name, at) in listeners {
        if let Some(at) = at {
            println!("{name} {at}");
        }
    }
    println!("ready");
    stopped().await;
    match serde_json::to_string(&sink.report(false)) {
        Ok(report) => println!("{report}"),
        Err(e) => return failed(1, &e.to_string()),
    }
    ExitCode::SUCCESS
}

async fn targets_command(args: TargetsArgs) -> ExitCode {
    let start_ms = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |t| t.as_millis() as i64);
    let mut scripts = Vec::new();
    for path in &args.script {
        let name = path.file_stem().unwrap_or_default().to_string_lossy();
        let read = std::fs::read_to_string(path).map_err(|e| anyhow::anyhow!("{}: {e}", path.display()));
        match read.and_then(|text| Script::read(&name, &text, start_ms)) {
            Ok(script) => scripts.push(script),
            Err(e) => return failed(2, &e),
        }
    }
    let TargetsArgs { port, count, series, no_gzip, control, file_sd, .. } = args;
    let options = targets::Options { port, count, series: series as usize, gzip: !no_gzip, scripts, control };
    let targets = match Targets::start(options).await {
        Ok(targets) => targets,
        Err(e) => return failed(69, &e.to_string()),
    };
    if let Some(path) = file_sd
        && let Err(e) = std::fs::write(&path, targets.file_sd().to_string())
    {
        return failed(74, &format!("{}: {e}", path.display()));
    }
    if let Some(at) = targets.control {
        println!("control {at}");
    }
    println!("ready");
    stopped().await;
    print_json(&targets.report(Duration::ZERO))
}

async fn kube_command(args: KubeArgs) -> ExitCode {
    let mut objects = Vec::new();
    if args.monitors {
        objects.extend(["ServiceMonitor", "PodMonitor", "Probe", "ScrapeConfig"].map(kube::generate::definition));
    }
    for path in &args.objects {
        match kube::load(path) {
            Ok(loaded) => objects.extend(loaded),
            Err(e) => return failed(2, &e),
        }
    }
    objects.extend((0..args.sending_pods.into()).map(kube::generate::sending_pod));
    objects.extend((0..args.pods).map(kube::generate::pod));
    objects.extend((0..args.pods / kube::generate::PODS_PER_SERVICE).flat_map(kube::generate::service));
    let options = kube::Options { listen: args.listen, ..kube::Options::default() };
    let api = match kube::Api::start(options).await {
        Ok(api) => api,
        Err(e) => return failed(69, &e.to_string()),
    };
    for object in objects {
        if let Err(e) = api.apply(object) {
            return failed(2, &e.to_string());
        }
    }
    println!("kubernetes {}", api.url());
    println!("ready");
    stopped().await;
    ExitCode::SUCCESS
}

async fn stopped() {
    let terminate = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::terminate());
    match terminate {
        Ok(mut terminate) => tokio::select! {
            _ = tokio::signal::ctrl_c() => {}
            _ = terminate.recv() => {}
        },
        Err(_) => drop(tokio::signal::ctrl_c().await),
    }
}

async fn run_command(args: RunArgs) -> ExitCode {
    let options = run::Options {
        endpoint: args.endpoint,
        signal: args.signal,
        batch: args.batch as usize,
        body_bytes: args.body_bytes.clamp(loadgen::payload::ID_LEN, 8 << 20),
        has_calls: args.calls,
        service: None,
        rate: args.rate,
        connections: usize::from(args.pods.unwrap_or(args.connections)),
        as_pods: args.pods.is_some(),
        own_addresses: args.own_addresses,
        in_flight: usize::from(args.in_flight),
        duration: Duration::from_secs_f64(args.duration.min(1e6)),
        records: args.records,
        compression: args.compression,
        timeout: Duration::from_secs_f64(args.timeout.min(1e6)),
        first_sender: args.first_sender,
        out: args.out,
        progress: true,
        live: None,
    };
    let (stop, stopping) = watch::channel(false);
    tokio::spawn(async move {
        stopped().await;
        eprintln!("loadgen: waiting for requests in flight; interrupt again to exit immediately");
        let _ = stop.send(true);
        stopped().await;
        std::process::exit(130);
    });
    match run::run(options, stopping).await {
        Ok(summary) => print_json(&summary),
        Err(e) => failed(74, &format!("the ledger is incomplete: {e}")),
    }
}

fn print_json<T: serde::Serialize>(value: &T) -> ExitCode {
    match serde_json::to_string_pretty(value) {
        Ok(text) => {
            println!("{text}");
            ExitCode::SUCCESS
        }
        Err(e) => failed(1, &e.to_string()),
    }
}

fn verify_command(args: &VerifyArgs) -> ExitCode {
    let ledger = match SendLog::read(&args.ledger) {
        Ok(ledger) => ledger,
        Err(e) => return failed(74, &format!("{}: {e}", args.ledger.display())),
    };
    let max_wait = Duration::from_secs_f64(args.wait.min(1e6));
    match verify::verify_until_idle(&ledger, max_wait, || verify::fetch(&args.report)) {
        Ok(verdict) => {
            let code = print_json(&verdict);
            if verdict.lost > 0 { ExitCode::from(EXIT_LOST) } else { code }
        }
        Err(e) => failed(1, &e),
    }
}
