//! Writes the result files of a load test. The HTML report has no scripts and loads no resources.

use super::Options;
use super::chart::{Chart, Line, short};
use super::round::{Round, Sample};
use serde::Serialize;
use serde_json::Value;
use std::path::Path;
use std::{fmt, fs};

const CHARTS: [(&str, &[Line]); 5] = [
    (
        "Records per second",
        &[("acknowledged", |s| Some(s.acked_per_s)), ("unique at the sink", |s| Some(s.delivered_per_s))],
    ),
    ("Latency, ms", &[("p50", |s| s.p50_ms), ("p90", |s| s.p90_ms), ("p99", |s| s.p99_ms)]),
    ("CPU", &[("cores", |s| Some(s.cores))]),
    ("Memory", &[("resident MiB", |s| Some(s.resident_mib))]),
    ("Queue", &[("records acknowledged and not delivered", |s| Some(s.queue as f64))]),
];

type Column = (&'static str, fn(&Round) -> String);

const COLUMNS: [Column; 11] = [
    ("Offered/s", |r| grouped(r.rate.into())),
    ("Result", |r| r.result.into()),
    ("Acknowledged/s", |r| grouped(r.acked_per_s as u64)),
    ("Unique at the sink", |r| grouped(r.unique_at_sink)),
    ("Lost", |r| grouped(r.lost)),
    ("Duplicated", |r| grouped(r.duplicated)),
    ("Failed", |r| grouped(r.failed)),
    ("p50 ms", |r| format!("{:.1}", r.p50_ms)),
    ("p99 ms", |r| format!("{:.1}", r.p99_ms)),
    ("CPU-s per million", |r| format!("{:.2}", r.cpu_s_per_million)),
    ("Peak MiB", |r| format!("{:.0}", r.peak_mib)),
];

#[derive(Serialize)]
pub(super) struct Report<'a> {
    system: String,
    machine: String,
    started: String,
    options: &'a Options,
    pub(super) rounds: Vec<Round>,
    pub(super) samples: Vec<Sample>,
}

impl Report<'_> {
    pub(super) fn new(options: &Options, system: String) -> Report<'_> {
        let started = format!("{:.0}", jiff::Timestamp::now());
        Report { system, machine: machine(), started, options, rounds: Vec::new(), samples: Vec::new() }
    }

    pub(super) fn write(&self, directory: &Path) -> anyhow::Result<()> {
        fs::write(directory.join("run.json"), serde_json::to_string_pretty(self)?)?;
        fs::write(directory.join("rounds.csv"), csv(&self.rounds)?)?;
        fs::write(directory.join("samples.csv"), csv(&self.samples)?)?;
        Ok(fs::write(directory.join("index.html"), self.to_string())?)
    }
}

fn machine() -> String {
    let read = |path| fs::read_to_string(path).unwrap_or_default();
    let cpus = read("/proc/cpuinfo");
    let model = cpus.lines().find_map(|line| line.strip_prefix("model name\t: ")).unwrap_or(std::env::consts::ARCH);
    let cores = std::thread::available_parallelism().map_or(0, usize::from);
    format!("{model}, {cores} cores, Linux {}", read("/proc/sys/kernel/osrelease").trim())
}

/// The cells are numbers and fixed words, so none needs quotes.
pub(crate) fn csv(rows: &[impl Serialize]) -> serde_json::Result<String> {
    let rows: Vec<serde_json::Map<String, Value>> = serde_json::from_value(serde_json::to_value(rows)?)?;
    let cell = |value: &Value| match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        Value::Number(number) if number.is_f64() => format!("{:.3}", number.as_f64().unwrap_or_default()),
        other => other.to_string(),
    };
    let header = rows.first().map(|row| row.keys().cloned().collect::<Vec<_>>());
    let lines = header.into_iter().chain(rows.iter().map(|row| row.values().map(cell).collect()));
    Ok(lines.map(|cells| cells.join(",") + "\n").collect())
}

pub(crate) fn grouped(number: u64) -> String {
    if number < 1000 { number.to_string() } else { format!("{},{:03}", grouped(number / 1000), number % 1000) }
}

impl fmt::Display for Report<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [system, machine] =
            [&self.system, &self.machine].map(|text| text.replace('&', "&amp;").replace('<', "&lt;"));
        let best = self.rounds.iter().filter(|round| round.result == Round::SUSTAINED).map(|round| round.rate).max();
        let mut table: String = COLUMNS.iter().map(|(name, _)| format!("<th>{name}")).collect();
        for round in &self.rounds {
            table += if round.result == Round::SUSTAINED { "<tr>" } else { "<tr class='missed'>" };
            table.extend(COLUMNS.iter().map(|(_, cell)| format!("<td>{}", cell(round))));
        }
        write!(
            f,
            include_str!("page.html"),
            style = include_str!("page.css"),
            system = system,
            machine = machine,
            started = self.started,
            sustained = best.map_or("No rate".into(), |rate| format!("{} logs/s", short(rate.into()))),
            lost = grouped(self.rounds.iter().map(|round| round.lost).sum()),
            batch = self.options.batch,
            body_bytes = self.options.body_bytes,
            compression = format!("{:?}", self.options.compression).to_lowercase(),
            steady = self.options.steady,
            table = table,
            charts = CHARTS.map(|(title, lines)| Chart { title, lines, samples: &self.samples }.to_string()).concat(),
        )
    }
}
