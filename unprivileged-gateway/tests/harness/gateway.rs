//! Runs the gateway as an operator does: a configuration file, a process, and its admin port.
//!
//! [`Setup`] writes `gateway.yaml` and can be changed between starts. [`Gateway`] is one run of the process, and kills
//! it when dropped.

use crate::{Process, Scratch, binary, free_address, http};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;
use std::fmt::Write as _;
use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Command, ExitStatus, Output};
use std::time::{Duration, Instant};

/// The readiness timeout of tests that do not measure startup time. It allows for debug builds on shared machines.
pub const READY_MAX: Duration = Duration::from_secs(20);

/// The contents of `gateway.yaml`.
pub struct Setup {
    /// The value of `node.name`.
    pub name: String,
    pub scratch: Scratch,
    pub storage: PathBuf,
    pub storage_max: String,
    /// Additional keys of `storage`, in YAML flow style.
    pub storage_more: String,
    pub shards: usize,
    pub http: SocketAddr,
    pub grpc: SocketAddr,
    pub otlp_http: SocketAddr,
    pub loki: Vec<(String, SocketAddr, String)>,
    pub otlp: Vec<(String, SocketAddr, String)>,
    /// Additional keys of `receive.otlp`, in YAML flow style.
    pub otlp_more: String,
    /// Additional entries below `receive` and `send`, in YAML flow style, such as `edge: { ... }`.
    pub receive: String,
    pub send: String,
    /// Lines that are appended to the file unchanged.
    pub extra: String,
}

impl Default for Setup {
    fn default() -> Self {
        let scratch = Scratch::default();
        Setup {
            name: "e2e".into(),
            storage: scratch.path().join("wal"),
            storage_max: "1GiB".into(),
            storage_more: String::new(),
            shards: 1,
            http: free_address(),
            grpc: free_address(),
            otlp_http: free_address(),
            loki: Vec::new(),
            otlp: Vec::new(),
            otlp_more: String::new(),
            receive: String::new(),
            send: String::new(),
            extra: String::new(),
            scratch,
        }
    }
}

impl Setup {
    /// Adds a Loki destination. `more` holds additional keys in YAML flow style, such as `was: old`.
    pub fn loki(mut self, name: &str, at: Option<SocketAddr>, more: &str) -> Setup {
        self.loki.push((name.into(), at.expect("the sink should have this listener"), more.into()));
        self
    }

    /// Adds an OTLP destination. `more` holds additional keys, such as `signals` and `protocol`.
    pub fn otlp(mut self, name: &str, at: Option<SocketAddr>, more: &str) -> Setup {
        self.otlp.push((name.into(), at.expect("the sink should have this listener"), more.into()));
        self
    }

    pub fn yaml(&self) -> String {
        let mut y = String::new();
        let Setup { http, grpc, otlp_http, storage_max, .. } = self;
        let _ = writeln!(y, "node: {{ name: {} }}", self.name);
        let shards = if self.shards > 1 { format!(", shards: {}", self.shards) } else { String::new() };
        let tail = |more: &str| if more.is_empty() { String::new() } else { format!(", {more}") };
        let more = tail(&self.storage_more);
        let _ = writeln!(y, "storage: {{ path: {}, max: {storage_max}{shards}{more} }}", self.storage.display());
        let _ = writeln!(y, "http: {{ listen: \"{http}\", auth: none }}");
        let more = tail(&self.otlp_more);
        let _ = writeln!(y, "receive:\n  otlp: {{ grpc: \"{grpc}\", http: \"{otlp_http}\"{more} }}");
        if !self.receive.is_empty() {
            let _ = writeln!(y, "  {}", self.receive);
        }
        if !self.loki.is_empty() || !self.otlp.is_empty() || !self.send.is_empty() {
            y.push_str("send:\n");
        }
        if !self.send.is_empty() {
            let _ = writeln!(y, "  {}", self.send);
        }
        if !self.loki.is_empty() {
            y.push_str("  loki:\n");
        }
        for (name, at, more) in &self.loki {
            let _ = writeln!(y, "    {name}: {{ url: \"http://{at}/loki/api/v1/push\"{} }}", tail(more));
        }
        if !self.otlp.is_empty() {
            y.push_str("  otlp:\n");
        }
        for (name, at, more) in &self.otlp {
            let _ = writeln!(y, "    {name}: {{ endpoint: \"{at}\", tls: off{} }}", tail(more));
        }
        y.push_str(&self.extra);
        y
    }

    pub fn write(&self) -> PathBuf {
        let path = self.scratch.path().join("gateway.yaml");
        fs::write(&path, self.yaml()).expect("write the file");
        path
    }

    /// Writes the configuration and returns the command line, which a test can wrap in another command.
    pub fn command(&self) -> Vec<String> {
        let gateway = binary("gateway").display().to_string();
        vec![gateway, "run".into(), "-c".into(), self.write().display().to_string()]
    }

    /// Writes the configuration and runs a command such as `gateway wal stats` with it.
    pub fn run(&self, words: &[&str]) -> Output {
        Command::new(binary("gateway")).args(words).arg("-c").arg(self.write()).output().expect("run the command")
    }

    /// Like [`Setup::run`], but asserts success and returns the standard output.
    pub fn run_ok(&self, words: &[&str]) -> String {
        let output = self.run(words);
        assert!(output.status.success(), "{words:?}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).expect("the output should be UTF-8")
    }

    pub fn stderr_path(&self) -> PathBuf {
        self.scratch.path().join("gateway.log")
    }

    pub fn spawn(&self, command: &[String]) -> Gateway {
        let process = Process::spawn_logged(Command::new(&command[0]).args(&command[1..]), &self.stderr_path());
        Gateway { pid: process.child.id(), process, http: self.http, begun: Instant::now() }
    }

    /// Starts the gateway and waits until it is ready.
    pub fn start(&self) -> Gateway {
        let mut gateway = self.spawn(&self.command());
        gateway.wait_ready(READY_MAX);
        gateway
    }

    /// Returns the sum of a metric's samples whose labels contain this text, or `None` if there are none or the request
    /// fails.
    pub fn metric(&self, name: &str, labels: &str) -> Option<f64> {
        let text = http::get(self.http, "/metrics").ok()?.text();
        let is_it = |line: &&str| line.strip_prefix(name).is_some_and(|rest| rest.starts_with(['{', ' ']));
        let found = text.lines().filter(is_it).filter(|line| line.contains(labels));
        found.filter_map(|line| line.rsplit(' ').next()?.parse().ok()).reduce(|sum: f64, value: f64| sum + value)
    }

    /// Starts a gateway that is expected to fail, and returns its exit code and standard error.
    pub fn start_expecting_failure(&self) -> (Option<i32>, String) {
        let _ = fs::remove_file(self.stderr_path());
        let mut gateway = self.spawn(&self.command());
        let status = gateway.wait_exit(Duration::from_secs(10));
        (status.code(), fs::read_to_string(self.stderr_path()).unwrap_or_default())
    }
}

pub struct Gateway {
    process: Process,
    /// The gateway's PID. Under a tracer, the test sets it to the traced process.
    pub pid: u32,
    http: SocketAddr,
    begun: Instant,
}

impl Gateway {
    /// Waits until `/-/ready` returns 200, and returns the time since the start.
    pub fn wait_ready(&mut self, limit: Duration) -> Duration {
        let is_ready = || http::get(self.http, "/-/ready").is_ok_and(|response| response.status == 200);
        self.process.wait_until("the gateway is ready", limit, is_ready);
        self.begun.elapsed()
    }

    pub fn ready(&self) -> bool {
        http::get(self.http, "/-/ready").is_ok_and(|a| a.status == 200)
    }

    pub fn alive(&mut self) -> bool {
        self.process.exit_status().is_none()
    }

    pub fn signal(&self, signal: Signal) {
        kill(Pid::from_raw(self.pid as i32), signal).expect("send the signal");
    }

    /// Sends SIGKILL and waits for the exit.
    pub fn kill(mut self) {
        self.signal(Signal::SIGKILL);
        let _ = self.process.child.wait();
    }

    /// Sends SIGTERM, and returns the exit status and the time until the exit.
    pub fn terminate(mut self) -> (ExitStatus, Duration) {
        let begun = Instant::now();
        self.signal(Signal::SIGTERM);
        let status = self.wait_exit(Duration::from_secs(15));
        (status, begun.elapsed())
    }

    pub fn wait_exit(&mut self, limit: Duration) -> ExitStatus {
        self.process.wait_exit(limit)
    }

    /// Returns the response of `/api/v1/status`.
    pub fn status(&self) -> Value {
        let response = http::get(self.http, "/api/v1/status").expect("send the HTTP request");
        assert_eq!(response.status, 200, "{}", response.text());
        response.json()
    }

    /// Returns the ledger of one destination.
    pub fn destination(&self, kind: &str, name: &str) -> Destination {
        let status = self.status();
        let all = status["destinations"].as_array().cloned().unwrap_or_default();
        let found = all.iter().find(|d| d["kind"] == kind && d["name"] == name);
        Destination::read(found.unwrap_or_else(|| panic!("no {kind}/{name} in {status:#}")))
    }

    /// Returns the CPU time that the process has used. Unlike the elapsed time, it hardly depends on other tests.
    pub fn cpu_time(&self) -> Duration {
        const TICK: Duration = Duration::from_millis(10);

        let stat = fs::read_to_string(format!("/proc/{}/stat", self.pid)).expect("read /proc/PID/stat");
        let (_, after_name) = stat.rsplit_once(") ").expect("the name of the process is in parentheses");
        let user_and_system = after_name.split(' ').skip(11).take(2);
        user_and_system.map(|ticks| TICK * ticks.parse::<u32>().expect("parse the number of ticks")).sum()
    }

    /// Returns the current and peak resident memory in bytes.
    pub fn memory(&self) -> (u64, u64) {
        self.memory_fields(["VmRSS:", "VmHWM:"]).into()
    }

    /// Returns the current and peak resident memory without mapped code, whose size depends on the build profile and
    /// the page cache.
    pub fn data_memory(&self) -> (u64, u64) {
        let [resident, peak, code] = self.memory_fields(["VmRSS:", "VmHWM:", "RssFile:"]);
        (resident - code, peak - code)
    }

    fn memory_fields<const N: usize>(&self, names: [&str; N]) -> [u64; N] {
        let status = fs::read_to_string(format!("/proc/{}/status", self.pid)).expect("read /proc/PID/status");
        names.map(|name| {
            let line = status.lines().find(|l| l.starts_with(name)).unwrap_or("");
            line.split_whitespace().nth(1).and_then(|v| v.parse::<u64>().ok()).unwrap_or(0) << 10
        })
    }
}

impl Drop for Gateway {
    fn drop(&mut self) {
        if self.pid != self.process.child.id() && self.alive() {
            let _ = kill(Pid::from_raw(self.pid as i32), Signal::SIGKILL);
        }
    }
}

/// A row of the ledger.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Destination {
    pub configured: bool,
    pub accepted: u64,
    pub sent: u64,
    pub waiting: u64,
    pub quarantined: u64,
    pub dropped: u64,
    pub damaged: u64,
    pub unwanted: u64,
    pub last_error: String,
}

impl Destination {
    fn read(row: &Value) -> Destination {
        let number = |v: &Value| v.as_u64().unwrap_or_else(|| panic!("not a number in {row:#}"));
        Destination {
            configured: row["configured"] == true,
            accepted: number(&row["accepted"]),
            sent: number(&row["sent"]),
            waiting: number(&row["waiting"]["records"]),
            quarantined: number(&row["quarantined"]),
            dropped: number(&row["dropped"]),
            damaged: number(&row["damaged"]),
            unwanted: row["unwanted"].as_u64().unwrap_or_default(),
            last_error: row["last_error"]["text"].as_str().unwrap_or("").to_owned(),
        }
    }

    /// Returns whether every accepted record is accounted for.
    pub fn adds_up(&self) -> bool {
        self.accepted == self.sent + self.waiting + self.quarantined + self.dropped + self.damaged + self.unwanted
    }
}
