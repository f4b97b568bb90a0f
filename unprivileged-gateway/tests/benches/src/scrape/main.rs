#![forbid(unsafe_code)]
//! Measures the cost of turning a scraped body into a record: MB/s on one core against a naive baseline, and memory per
//! series.
//!
//!     scrape-rate [ROUNDS [BODY]]        prints one line of JSON
//!
//! Both must produce the same series from the same body, which is checked first, and they alternate in every round. CPU
//! time is measured, so that a busy machine matters less. The first scrape of a target is measured separately, because
//! it parses everything and fills the cache. There is only one body, so it is hot in the CPU cache.

mod naive;

use metrics::scrape::{Format, REPORT, ScrapeOptions, ScrapeTime, TargetCache};
use metrics::series::{Part, parts};
use model::labels::Labels;
use naive::Naive;
use std::collections::BTreeSet;
use std::hint::black_box;
use std::process::ExitCode;

/// The response of a node-exporter with eight CPUs and synthetic values.
const BODY: &str = include_str!("../../node-exporter.txt");
/// The labels that a Kubernetes monitor typically gives a target.
const TARGET: [(&str, &str); 7] = [
    ("container", "node-exporter"),
    ("endpoint", "metrics"),
    ("instance", "10.42.3.17:9100"),
    ("job", "node-exporter"),
    ("namespace", "monitoring"),
    ("pod", "node-exporter-x7k2p"),
    ("service", "node-exporter"),
];
/// The number of scrapes per round with cached series, and without. Each set takes about 50 ms, since the kernel
/// accounts CPU time in ticks of up to 4 ms.
const KNOWN_SCRAPES: usize = 500;
const OTHER_SCRAPES: usize = 40;
const FIRST_MS: i64 = 1_700_000_000_000;
/// The total number of series whose memory is measured.
const MEMORY_TEST_SERIES: usize = 1_000_000;

fn main() -> ExitCode {
    match measure() {
        Ok(line) => {
            println!("{line}");
            ExitCode::SUCCESS
        }
        Err(why) => {
            eprintln!("scrape-rate: {why}");
            ExitCode::FAILURE
        }
    }
}

fn measure() -> Result<String, String> {
    let mut args = std::env::args().skip(1);
    let rounds: usize = args.next().map_or(Ok(31), |arg| arg.parse()).map_err(|e| format!("ROUNDS: {e}"))?;
    let body = match args.next() {
        Some(path) => std::fs::read_to_string(&path).map_err(|e| format!("{path}: {e}"))?,
        None => BODY.to_owned(),
    };
    let target = Labels::new(TARGET);
    let options = ScrapeOptions::default();
    let mut cache = TargetCache::new(1);
    let mut naive = Naive::default();
    let mut out = Vec::new();
    let mut at_ms = FIRST_MS;
    let mut ours = |cache: &mut TargetCache, out: &mut Vec<u8>| {
        at_ms += 1;
        out.clear();
        let stamp = ScrapeTime { at_ms, ..ScrapeTime::default() };
        cache.scraped(&options, &target, body.as_bytes(), Format::Text, stamp, out).map_err(|e| e.to_string())
    };
    let sums = ours(&mut cache, &mut out)?;
    let twin = naive.scraped(&TARGET, &body, at_ms_of(&out)?)?;
    if series(&out)? != series(&twin)? {
        return Err("the baseline and the product produce different series".to_owned());
    }
    let mut rates = [const { Vec::new() }; 3];
    let mut ratios = Vec::new();
    for _ in 0..rounds {
        let measure_rate = |scrapes: usize, work: &mut dyn FnMut() -> Result<(), String>| {
            let start = cpu_ns()?;
            for _ in 0..scrapes {
                work()?;
            }
            // Bytes per nanosecond equal GB/s.
            Ok::<f64, String>(1e3 * (scrapes * body.len()) as f64 / (cpu_ns()? - start).max(1) as f64)
        };
        let known = measure_rate(KNOWN_SCRAPES, &mut || ours(&mut cache, &mut out).map(drop))?;
        let fresh = measure_rate(OTHER_SCRAPES, &mut || ours(&mut TargetCache::new(1), &mut out).map(drop))?;
        let twin = measure_rate(OTHER_SCRAPES, &mut || {
            naive.scraped(&TARGET, black_box(&body), FIRST_MS).map(|raw| drop(black_box(raw)))
        })?;
        ratios.push(known / twin);
        for (rates, rate) in rates.iter_mut().zip([known, fresh, twin]) {
            rates.push(rate);
        }
    }
    let [known, fresh, twin] = rates.map(median);
    let each = cache.bytes() as f64 / cache.series() as f64;
    let million = mib_per_million_series(&options, &target, &body, sums.scraped as usize)?;
    Ok(format!(
        "{{\"body_bytes\": {}, \"series\": {}, \"known_mb_s\": {known:.0}, \"first_mb_s\": {fresh:.0}, \"twin_mb_s\": \
         {twin:.0}, \"ratio\": {:.2}, \"bytes_a_series\": {each:.1}, \"mib_a_million\": {million:.0}}}",
        body.len(),
        sums.scraped,
        median(ratios)
    ))
}

/// Returns the resident memory in MiB of a million series, spread over targets with this body.
fn mib_per_million_series(options: &ScrapeOptions, target: &Labels, body: &str, series: usize) -> Result<f64, String> {
    let before = resident_mib()?;
    let mut caches = Vec::new();
    let mut out = Vec::new();
    for _ in 0..MEMORY_TEST_SERIES / series {
        let mut cache = TargetCache::new(1);
        for at_ms in [FIRST_MS, FIRST_MS + 1] {
            out.clear();
            let stamp = ScrapeTime { at_ms, ..ScrapeTime::default() };
            cache
                .scraped(options, target, body.as_bytes(), Format::Text, stamp, &mut out)
                .map_err(|e| e.to_string())?;
        }
        caches.push(cache);
    }
    let after = resident_mib()?;
    drop(black_box(caches));
    Ok(after - before)
}

fn resident_mib() -> Result<f64, String> {
    let status = std::fs::read_to_string("/proc/self/status").map_err(|e| e.to_string())?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).ok_or("no VmRSS in /proc/self/status")?;
    let kib: f64 = line.trim_end_matches("kB").trim().parse().map_err(|e| format!("VmRSS: {e}"))?;
    Ok(kib / 1024.0)
}

/// Returns the CPU time of this thread.
fn cpu_ns() -> Result<u64, String> {
    let text = std::fs::read_to_string("/proc/thread-self/schedstat").map_err(|e| format!("schedstat: {e}"))?;
    text.split(' ').next().and_then(|field| field.parse().ok()).ok_or(format!("cannot parse schedstat: {text:?}"))
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values.get(values.len() / 2).copied().unwrap_or_default()
}

/// Returns the labels and values of a record, without the report series, which the baseline does not produce.
fn series(raw: &[u8]) -> Result<BTreeSet<String>, String> {
    let mut rows = BTreeSet::new();
    for part in parts(raw) {
        if let Part::Series(series) = part.map_err(|e| e.to_string())?
            && !REPORT.contains(&series.name())
        {
            // The baseline does not normalise bounds as OpenMetrics requires.
            let labels = series.labels.iter().filter(|(name, _)| !["quantile", "le"].contains(name));
            rows.insert(format!("{:?} {:?}", labels.collect::<Vec<_>>(), series.samples));
        }
    }
    Ok(rows)
}

fn at_ms_of(raw: &[u8]) -> Result<i64, String> {
    for part in parts(raw) {
        if let Part::Series(series) = part.map_err(|e| e.to_string())? {
            return series.samples.first().map(|(at_ms, _)| *at_ms).ok_or("a series has no sample".to_owned());
        }
    }
    Err("the record is empty".to_owned())
}
