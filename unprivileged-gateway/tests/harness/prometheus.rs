//! Runs a real Prometheus as the reference scraper or as a receiver.
//!
//! Float samples are read by remote read, which preserves every bit and every stale marker. Native histograms are read
//! from the query API, because 2.42 omits them from remote read, so their stale markers are not visible.

use crate::{Process, http, now_ms, skip};
use loadgen::sink::decode::decompress;
use loadgen::wire::{Fields, Value, messages, put_bytes, put_int};
use serde_json::Value as Json;
use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// The bits of Prometheus' stale marker.
pub const STALE: u64 = 0x7ff0_0000_0000_0002;

/// A label set, `__name__` included.
pub type Labels = BTreeMap<String, String>;

#[derive(Clone, Debug, PartialEq)]
pub enum Sample {
    /// The bits of a float value. Comparing bits makes NaN equal to itself.
    Plain(u64),
    /// A native histogram as the query API returns it.
    Histogram(Json),
}

/// Every sample of every series, by Unix milliseconds.
pub type Stored = BTreeMap<Labels, BTreeMap<i64, Sample>>;

/// Returns the path in `BULKHEAD_PROMETHEUS_BIN`, or else that of Debian's binary in `BULKHEAD_PROMETHEUS`. If neither
/// is set, prints SKIP for `scenario`.
pub fn binary(scenario: &str) -> Option<PathBuf> {
    let named = ["BULKHEAD_PROMETHEUS_BIN", "BULKHEAD_PROMETHEUS"].into_iter().filter_map(std::env::var_os);
    let path = named.map(PathBuf::from).find(|path| path != Path::new(""));
    if path.is_none() {
        skip(scenario, "BULKHEAD_PROMETHEUS is not set; `make test-slow` unpacks Debian's");
    }
    path
}

/// Returns the major and minor version of a binary.
pub fn version(binary: &Path) -> Result<(u32, u32), String> {
    let reported = Command::new(binary).arg("--version").output().map_err(|e| format!("{}: {e}", binary.display()))?;
    let reported = String::from_utf8_lossy(&reported.stdout).into_owned() + &String::from_utf8_lossy(&reported.stderr);
    let number = reported.split("version ").nth(1).unwrap_or_default();
    let mut parts = number.split('.').map_while(|part| part.parse().ok());
    parts.next().zip(parts.next()).ok_or_else(|| format!("{} prints no version: {reported}", binary.display()))
}

/// A Prometheus process that is killed when dropped.
pub struct Prometheus {
    _process: Process,
    pub at: SocketAddr,
}

impl Prometheus {
    /// Starts Prometheus with its configuration and database under `dir`, and waits until it is ready.
    pub fn start(binary: &Path, dir: &Path, config: &str, at: SocketAddr) -> Prometheus {
        let storage = format!("--storage.tsdb.path={}", dir.join("data").display());
        let features = "--enable-feature=native-histograms,exemplar-storage";
        Prometheus::run(binary, dir, config, at, &[&storage, "--web.enable-remote-write-receiver", features])
    }

    /// Starts Prometheus 3 in agent mode. It begins to scrape at once, and not after the usual five seconds.
    pub fn start_agent(binary: &Path, dir: &Path, config: &str, at: SocketAddr) -> Prometheus {
        let storage = format!("--storage.agent.path={}", dir.join("data").display());
        Prometheus::run(binary, dir, config, at, &["--agent", &storage, "--scrape.discovery-reload-interval=100ms"])
    }

    /// Starts Prometheus 3 with its OTLP receiver. It begins to scrape at once.
    pub fn start_otlp(binary: &Path, dir: &Path, config: &str, at: SocketAddr) -> Prometheus {
        let storage = format!("--storage.tsdb.path={}", dir.join("data").display());
        let features = "--enable-feature=exemplar-storage";
        let soon = "--scrape.discovery-reload-interval=100ms";
        Prometheus::run(binary, dir, config, at, &[&storage, "--web.enable-otlp-receiver", features, soon])
    }

    fn run(binary: &Path, dir: &Path, config: &str, at: SocketAddr, flags: &[&str]) -> Prometheus {
        fs::create_dir_all(dir).expect("create the directory");
        let file = dir.join("prometheus.yaml");
        fs::write(&file, config).expect("write the file");
        let mut command = Command::new(binary);
        command.arg(format!("--config.file={}", file.display()));
        command.arg(format!("--web.listen-address={at}"));
        command.args(flags);
        let mut process = Process::spawn_logged(&mut command, &dir.join("log"));
        let is_ready = || http::get(at, "/-/ready").is_ok_and(|response| response.status == 200);
        process.wait_until("Prometheus is ready", Duration::from_secs(60), is_ready);
        Prometheus { _process: process, at }
    }

    /// Returns the result of an instant query, or Prometheus' error message.
    pub fn query(&self, expression: &str) -> Result<Vec<Json>, String> {
        self.send_request(&format!("/api/v1/query?query={}", encoded(expression)))
            .map(|data| data["result"].as_array().cloned().unwrap_or_default())
    }

    /// Sends a request to the HTTP API, and returns the `data` field of the response.
    pub fn send_request(&self, path: &str) -> Result<Json, String> {
        let response = http::get(self.at, path).map_err(|e| e.to_string())?.json();
        match response["status"].as_str() {
            Some("success") => Ok(response["data"].clone()),
            _ => Err(response["error"].as_str().unwrap_or("no error text").to_owned()),
        }
    }

    /// Returns all samples of the series with this label, from 15 minutes ago to one hour ahead.
    pub fn stored(&self, label: &str, value: &str) -> Stored {
        let mut stored = self.plain(label, value);
        let histograms = self.query(&format!("{{{label}=\"{value}\"}}[15m]")).expect("query Prometheus");
        for series in &histograms {
            let labels = labels_of(&series["metric"]);
            for pair in series["histograms"].as_array().into_iter().flatten() {
                let at_ms = (pair[0].as_f64().expect("the timestamp should be a number") * 1e3).round() as i64;
                stored.entry(labels.clone()).or_default().insert(at_ms, Sample::Histogram(pair[1].clone()));
            }
        }
        stored.retain(|_, samples| !samples.is_empty());
        stored
    }

    /// Reads the float samples by remote read (`prometheus.ReadRequest`, snappy).
    fn plain(&self, label: &str, value: &str) -> Stored {
        let mut matcher = Vec::new();
        let mut query = Vec::new();
        let mut request = Vec::new();
        put_bytes(&mut matcher, 2, label.as_bytes());
        put_bytes(&mut matcher, 3, value.as_bytes());
        put_int(&mut query, 1, now_ms() - 900_000);
        put_int(&mut query, 2, now_ms() + 3_600_000);
        put_bytes(&mut query, 3, &matcher);
        put_bytes(&mut request, 1, &query);
        let body = snap::raw::Encoder::new().compress_vec(&request).expect("compress the request");
        let headers = [("content-encoding", "snappy"), ("x-prometheus-remote-read-version", "0.1.0")];
        let response = http::request(self.at, "POST", "/api/v1/read", &headers, &body).expect("send the HTTP request");
        assert_eq!(response.status, 200, "{}", response.text());
        let raw = decompress("snappy", &response.body).expect("decompress the response");
        let mut stored = Stored::new();
        for result in messages(&raw, 1).flatten() {
            for series in messages(result, 1).flatten() {
                let text = |label, number| {
                    let bytes = messages(label, number).flatten().next().unwrap_or_default();
                    String::from_utf8_lossy(bytes).into_owned()
                };
                let labels = messages(series, 1).flatten().map(|label| (text(label, 1), text(label, 2))).collect();
                let samples: &mut BTreeMap<i64, Sample> = stored.entry(labels).or_default();
                for sample in messages(series, 2).flatten() {
                    let mut bits = 0;
                    let mut at_ms = 0;
                    for field in Fields(sample).flatten() {
                        match field {
                            (1, Value::Int(value)) => bits = value,
                            (2, Value::Int(value)) => at_ms = value as i64,
                            _ => {}
                        }
                    }
                    samples.insert(at_ms, Sample::Plain(bits));
                }
            }
        }
        stored
    }

    /// Returns the exemplars of the series with this label, each with its series and without its timestamp.
    pub fn exemplars(&self, label: &str, value: &str) -> Vec<(Labels, String)> {
        let path = format!(
            "/api/v1/query_exemplars?start=0&end=99999999999&query={}",
            encoded(&format!("{{{label}=\"{value}\"}}"))
        );
        let data = self.send_request(&path).expect("query Prometheus");
        let mut all = Vec::new();
        for series in data.as_array().into_iter().flatten() {
            let labels = labels_of(&series["seriesLabels"]);
            let exemplars = series["exemplars"].as_array().into_iter().flatten();
            all.extend(exemplars.map(|e| (labels.clone(), format!("{} {}", e["labels"], e["value"]))));
        }
        all.sort();
        all
    }
}

fn labels_of(object: &Json) -> Labels {
    let pairs = object.as_object().into_iter().flatten();
    pairs.map(|(name, value)| (name.clone(), value.as_str().unwrap_or_default().to_owned())).collect()
}

/// Percent-encodes text for a URL's query.
pub fn encoded(text: &str) -> String {
    form_urlencoded::byte_serialize(text.as_bytes()).collect()
}
