//! Runs senders and targets written in other languages, and installs them under `target/tools` on first use.
//!
//! A stamp file records the installed versions, so each list is installed only once. The first use needs the package
//! registries. An `Err` means that a program or a package is unavailable, and lets the test print SKIP. An error in our
//! own files panics.

use crate::{Process, free_address, http, local, tools, workspace};
use std::fs;
use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::time::Duration;

/// Waits until no other test installs anything. Each test has a process of its own.
fn lock_tools() -> fs::File {
    fs::create_dir_all(tools()).expect("create the directory");
    let directory = fs::File::open(tools()).expect("open the directory");
    directory.lock().expect("lock the directory");
    directory
}

fn senders() -> PathBuf {
    workspace().join("unprivileged-gateway/tests/senders")
}

/// Runs a command to completion. The error contains the last line of its standard error.
fn call(command: &mut Command) -> Result<Output, String> {
    let shown = format!("{command:?}");
    let output = command.output().map_err(|e| format!("{shown}: {e}"))?;
    if output.status.success() {
        return Ok(output);
    }
    let reported = String::from_utf8_lossy(&output.stderr);
    Err(format!("{shown}: {}: {}", output.status, reported.trim().lines().last().unwrap_or("")))
}

/// Returns whether `list` is the list of versions installed in `dir`.
fn installed(dir: &Path, list: &str) -> bool {
    fs::read_to_string(dir.join("installed")).is_ok_and(|l| l == list)
}

fn stamp(dir: &Path, list: &str) -> Result<(), String> {
    fs::write(dir.join("installed"), list).map_err(|e| e.to_string())
}

/// Returns the interpreter of a virtual environment that has everything in `requirements.txt`.
fn interpreter() -> Result<PathBuf, String> {
    let venv = tools().join("venv");
    let requirements = senders().join("python/requirements.txt");
    let list = fs::read_to_string(&requirements).expect("read the requirements");
    let _one = lock_tools();
    if !installed(&venv, &list) {
        call(Command::new("python3").args(["-m", "venv", "--clear"]).arg(&venv))?;
        let pip = venv.join("bin/pip");
        call(Command::new(pip).args(["install", "-q", "--disable-pip-version-check", "-r"]).arg(&requirements))?;
        stamp(&venv, &list)?;
    }
    Ok(venv.join("bin/python"))
}

/// Sends records with the Python SDK, and returns the sender's report of them.
pub fn python(protocol: &str, endpoint: &str, count: usize) -> Result<serde_json::Value, String> {
    let args = [protocol.to_owned(), endpoint.to_owned(), count.to_string()];
    let mut command = Command::new(interpreter()?);
    Ok(report_of(command.arg(senders().join("python/send.py")).args(args)))
}

/// Sends `delta` or `cumulative` metrics with the Python SDK, and returns Prometheus queries with their expected
/// values.
pub fn python_metrics(form: &str, endpoint: &str, steps: usize) -> Result<serde_json::Value, String> {
    let mut command = Command::new(interpreter()?);
    let script = senders().join("python/metrics.py");
    Ok(report_of(command.arg(script).args([form, endpoint, &steps.to_string()])))
}

/// A process that serves `/metrics`. It is killed when dropped.
pub struct Served {
    _process: Process,
    pub at: SocketAddr,
}

impl Served {
    fn start(command: &mut Command) -> Served {
        let mut process = Process::spawn(command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null()))
            .expect("start the target");

        let stdout = process.child.stdout.take().expect("stdout should be piped");
        let mut line = String::new();
        BufReader::new(stdout).read_line(&mut line).expect("read the target's output");
        let port = line.trim().parse().unwrap_or_else(|_| panic!("{command:?} printed {line:?} instead of a port"));
        Served { _process: process, at: local(port) }
    }
}

/// Starts a target that uses Prometheus' Python client.
pub fn python_target() -> Result<Served, String> {
    Ok(Served::start(Command::new(interpreter()?).arg(senders().join("python/target.py"))))
}

/// Starts Debian's node-exporter from the path in `BULKHEAD_NODE_EXPORTER`.
pub fn node_exporter() -> Result<Served, String> {
    let binary = std::env::var_os("BULKHEAD_NODE_EXPORTER").ok_or("BULKHEAD_NODE_EXPORTER is not set")?;
    let at = free_address();
    let mut command = Command::new(binary);
    command.arg(format!("--web.listen-address={at}")).stdout(Stdio::null()).stderr(Stdio::null());
    let mut process = Process::spawn(&mut command).expect("start node-exporter");
    process.wait_until("node-exporter responds", Duration::from_secs(10), || http::get(at, "/metrics"));
    Ok(Served { _process: process, at })
}

/// Starts a target that uses client_golang and also serves native histograms over protobuf.
pub fn go_target() -> Result<Served, String> {
    let binary = tools().join("go/target");
    let _one = lock_tools();
    // No stamp file is needed, because Go detects changes itself.
    let source = senders().join("go");
    call(Command::new("go").current_dir(&source).args(["mod", "download"]))?;

    let build = ["build", "-buildvcs=false", "-o"];
    call(Command::new("go").current_dir(&source).args(build).arg(&binary).arg(".")).expect("compile the target");
    Ok(Served::start(&mut Command::new(binary)))
}

/// Sends records with the JavaScript SDK, and returns the sender's report of them.
pub fn javascript(form: &str, endpoint: &str, count: usize) -> Result<serde_json::Value, String> {
    let node = tools().join("node");
    let here = senders().join("js");
    let list = fs::read_to_string(here.join("package-lock.json")).expect("read the lock file");
    let _one = lock_tools();
    fs::create_dir_all(&node).expect("create the directory");
    for file in ["package.json", "package-lock.json", "send.mjs"] {
        fs::copy(here.join(file), node.join(file)).expect("copy the sender");
    }
    if !installed(&node, &list) {
        call(Command::new("npm").args(["ci", "--no-audit", "--no-fund", "--ignore-scripts"]).current_dir(&node))?;
        stamp(&node, &list)?;
    }
    let args = ["send.mjs".to_owned(), form.to_owned(), endpoint.to_owned(), count.to_string()];
    Ok(report_of(Command::new("node").args(args).current_dir(&node)))
}

/// Runs one of our senders, and returns its report.
fn report_of(sender: &mut Command) -> serde_json::Value {
    let output = call(sender).expect("the sender should succeed");
    serde_json::from_slice(&output.stdout).expect("the sender's output should be JSON")
}
