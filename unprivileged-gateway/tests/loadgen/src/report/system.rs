//! Starts the process under test, and reads its CPU time and memory from `/proc`.

use crate::{Endpoint, Protocol};
use anyhow::{Context, ensure};
use std::fs::{self, File};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

const START_TIMEOUT: Duration = Duration::from_secs(60);
const START_POLL: Duration = Duration::from_millis(20);
/// `USER_HZ`, which is part of the Linux ABI.
const TICKS_PER_SECOND: f64 = 100.0;

pub(super) struct System {
    pub(super) name: String,
    pub(super) endpoint: Endpoint,
    pid: u32,
    /// The child is killed on drop.
    child: Option<Child>,
}

impl System {
    pub(super) fn running(endpoint: Endpoint, pid: u32) -> anyhow::Result<System> {
        let name =
            fs::read_to_string(format!("/proc/{pid}/comm")).with_context(|| format!("--pid {pid}: no such process"))?;
        TcpStream::connect(endpoint.address)
            .with_context(|| format!("cannot connect to {endpoint}; start the collector first"))?;
        Ok(System { name: name.trim().into(), endpoint, pid, child: None })
    }

    /// Starts a gateway with default settings and one destination.
    pub(super) async fn start(options: &super::Options, directory: &Path, loki: SocketAddr) -> anyhow::Result<System> {
        let program = options.gateway.clone().unwrap_or(std::env::current_exe()?.with_file_name("gateway"));
        let version = Command::new(&program).arg("--version").output();
        let version = version
            .with_context(|| format!("cannot run {}; give the gateway's path with --gateway", program.display()))?;
        let address = TcpListener::bind("127.0.0.1:0")?.local_addr()?;
        let config = directory.join("gateway.yaml");
        let log = directory.join("gateway.log");
        let mut settings = serde_json::json!({
            "storage": { "path": std::path::absolute(directory.join("storage"))? },
            "http": { "listen": "127.0.0.1:0" },
            "receive": { "otlp": { "grpc": address, "http": "off" } },
            "send": { "loki": { "sink": { "url": format!("http://{loki}/loki/api/v1/push") } } },
        });
        // The key is omitted by default, because earlier versions do not know it.
        if options.shards > 1 {
            settings["storage"]["shards"] = options.shards.into();
        }
        fs::write(&config, settings.to_string())?;
        // Environment variables could point it at the storage or the probe of a production gateway.
        let child = Command::new(&program)
            .env_clear()
            .args(["run", "-c"])
            .arg(config)
            .stdout(Stdio::null())
            .stderr(File::create(&log)?)
            .spawn()?;
        let name = String::from_utf8_lossy(&version.stdout).trim().into();
        let system = System {
            name,
            endpoint: Endpoint { protocol: Protocol::Grpc, address },
            pid: child.id(),
            child: Some(child),
        };
        let started = Instant::now();
        while TcpStream::connect(address).is_err() {
            let may_start = system.resident_mib().is_ok() && started.elapsed() < START_TIMEOUT;
            ensure!(may_start, "{} did not start: {}", program.display(), fs::read_to_string(&log)?);
            tokio::time::sleep(START_POLL).await;
        }
        Ok(system)
    }

    fn read(&self, file: &str, number: impl Fn(&str) -> Option<f64>) -> anyhow::Result<f64> {
        let text = fs::read_to_string(format!("/proc/{}/{file}", self.pid)).unwrap_or_default();
        number(&text).with_context(|| format!("{} (process {}) has exited", self.name, self.pid))
    }

    pub(super) fn cpu_seconds(&self) -> anyhow::Result<f64> {
        self.read("stat", |stat| Some(sum(stat.rsplit_once(')')?.1, 11..13)? / TICKS_PER_SECOND))
    }

    pub(super) fn resident_mib(&self) -> anyhow::Result<f64> {
        self.read("status", |status| Some(sum(status.split_once("VmRSS:")?.1, 0..1)? / 1024.0))
    }
}

impl Drop for System {
    fn drop(&mut self) {
        if let Some(child) = &mut self.child {
            let _ = child.kill().and_then(|()| child.wait());
        }
    }
}

/// Returns the time for which this thread has run or waited for a CPU.
pub(super) fn own_busy_seconds() -> Option<f64> {
    Some(sum(&fs::read_to_string("/proc/thread-self/schedstat").ok()?, 0..2)? / 1e9)
}

fn sum(text: &str, fields: std::ops::Range<usize>) -> Option<f64> {
    text.split_whitespace().take(fields.end).skip(fields.start).map(|field| field.parse::<f64>().ok()).sum()
}
