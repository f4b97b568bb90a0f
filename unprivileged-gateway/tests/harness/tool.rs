//! Senders of other languages, unpacked under `target/tools` when first needed.
//!
//! Each is installed once per list of versions: a stamp file holds the list that was installed. Limitation: needs the registries the first time;
//! without them the scenario is skipped and reports it.

use crate::{free_port, http, tools, wait_for, workspace};
use std::fs;
use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

static INSTALLING: Mutex<()> = Mutex::new(());

fn senders() -> PathBuf {
    workspace().join("unprivileged-gateway/tests/senders")
}

/// Runs to its end. Errors: a message with the end of stderr.
fn call(command: &mut Command) -> Result<Output, String> {
    let shown = format!("{command:?}");
    let output = command.output().map_err(|e| format!("{shown}: {e}"))?;
    if output.status.success() {
        return Ok(output);
    }
    let reported = String::from_utf8_lossy(&output.stderr);
    Err(format!("{shown}: {}: {}", output.status, reported.trim().lines().last().unwrap_or("")))
}

/// True when `list` is what is installed in `folder`.
fn installed(folder: &Path, list: &str) -> bool {
    fs::read_to_string(folder.join("installed")).is_ok_and(|l| l == list)
}

fn stamp(folder: &Path, list: &str) -> Result<(), String> {
    fs::write(folder.join("installed"), list).map_err(|e| e.to_string())
}

/// The interpreter of an environment with everything in `requirements.txt`.
fn interpreter() -> Result<PathBuf, String> {
    let venv = tools().join("venv");
    let requirements = senders().join("python/requirements.txt");
    let list = fs::read_to_string(&requirements).map_err(|e| e.to_string())?;
    // Scenarios run side by side, and only one may install.
    let _one = INSTALLING.lock().unwrap_or_else(PoisonError::into_inner);
    if !installed(&venv, &list) {
        call(Command::new("python3").args(["-m", "venv", "--clear"]).arg(&venv))?;
        let pip = venv.join("bin/pip");
        call(Command::new(pip).args(["install", "-q", "--disable-pip-version-check", "-r"]).arg(&requirements))?;
        stamp(&venv, &list)?;
    }
    Ok(venv.join("bin/python"))
}

/// The Python SDK: what it reports it sent.
pub fn python(protocol: &str, endpoint: &str, count: usize) -> Result<serde_json::Value, String> {
    let args = [protocol.to_owned(), endpoint.to_owned(), count.to_string()];
    let mut command = Command::new(interpreter()?);
    sent(call(command.arg(senders().join("python/send.py")).args(args)).unwrap_or_else(|e| panic!("{e}")))
}

/// The same SDK's metrics, as `delta` or `cumulative`: queries of Prometheus, and what they must give.
pub fn python_metrics(form: &str, endpoint: &str, steps: usize) -> Result<serde_json::Value, String> {
    let mut command = Command::new(interpreter()?);
    let script = senders().join("python/metrics.py");
    sent(call(command.arg(script).args([form, endpoint, &steps.to_string()])).unwrap_or_else(|e| panic!("{e}")))
}

/// A process that serves `/metrics` and has printed its port; killed when dropped.
pub struct Served {
    child: Child,
    pub at: SocketAddr,
}

impl Served {
    fn start(command: &mut Command) -> Result<Served, String> {
        let shown = format!("{command:?}");
        let child = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn();
        let mut served = Served { child: child.map_err(|e| format!("{shown}: {e}"))?, at: ([127, 0, 0, 1], 0).into() };
        let mut line = String::new();
        if let Some(reported) = served.child.stdout.take() {
            BufReader::new(reported).read_line(&mut line).map_err(|e| format!("{shown}: {e}"))?;
        }
        served.at.set_port(line.trim().parse().map_err(|_| format!("{shown} printed no port but `{}`", line.trim()))?);
        Ok(served)
    }
}

impl Drop for Served {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// A target made with Prometheus' Python client.
pub fn python_target() -> Result<Served, String> {
    Served::start(Command::new(interpreter()?).arg(senders().join("python/target.py")))
}

/// Debian's node-exporter, named by `BULKHEAD_NODE_EXPORTER`.
pub fn node_exporter() -> Result<Served, String> {
    let binary = std::env::var_os("BULKHEAD_NODE_EXPORTER").ok_or("BULKHEAD_NODE_EXPORTER is not set")?;
    let at = SocketAddr::from(([127, 0, 0, 1], free_port()));
    let mut command = Command::new(binary);
    let child = command.arg(format!("--web.listen-address={at}")).stdout(Stdio::null()).stderr(Stdio::null()).spawn();
    let served = Served { child: child.map_err(|e| e.to_string())?, at };
    wait_for("node-exporter answers", Duration::from_secs(10), || http::get(at, "/metrics").ok());
    Ok(served)
}

/// A target made with client_golang, native histograms over protobuf among what it serves.
pub fn go_target() -> Result<Served, String> {
    let binary = tools().join("go/target");
    let _one = INSTALLING.lock().unwrap_or_else(PoisonError::into_inner);
    // Go looks itself whether anything has changed.
    let build = ["build", "-buildvcs=false", "-o"];
    call(Command::new("go").current_dir(senders().join("go")).args(build).arg(&binary).arg("."))?;
    Served::start(&mut Command::new(binary))
}

/// The JavaScript SDK: what it reports it sent.
pub fn javascript(form: &str, endpoint: &str, count: usize) -> Result<serde_json::Value, String> {
    let (node, here) = (tools().join("node"), senders().join("js"));
    let list = fs::read_to_string(here.join("package-lock.json")).map_err(|e| e.to_string())?;
    fs::create_dir_all(&node).map_err(|e| e.to_string())?;
    for file in ["package.json", "package-lock.json", "send.mjs"] {
        fs::copy(here.join(file), node.join(file)).map_err(|e| e.to_string())?;
    }
    if !installed(&node, &list) {
        call(Command::new("npm").args(["ci", "--no-audit", "--no-fund", "--ignore-scripts"]).current_dir(&node))?;
        stamp(&node, &list)?;
    }
    let args = ["send.mjs".to_owned(), form.to_owned(), endpoint.to_owned(), count.to_string()];
    sent(call(Command::new("node").args(args).current_dir(&node)).unwrap_or_else(|e| panic!("{e}")))
}

fn sent(output: Output) -> Result<serde_json::Value, String> {
    serde_json::from_slice(&output.stdout).map_err(|e| format!("what the sender printed is not JSON: {e}"))
}
