#![forbid(unsafe_code)]
//! The cost of turning a scraped body into a record: MB/s on one core compared with a naive baseline, and memory a series.
//!
//!     scrape-rate [ROUNDS [BODY]]        prints one line of JSON
//!
//! Both make the same series of the same body (that is checked first), and take turns in every round. Processor time is counted, so that a busy
//! machine matters less. The first scrape of a target is measured separately: it parses fully and fills the cache. Limitation: one body, hot in the
//! CPU cache.

mod naive;

use model::labels::Labels;
use model::scrape::{Format, REPORT, ScrapeOptions, ScrapeTime, TargetCache};
use model::series::{Part, parts};
use naive::Naive;
use std::collections::BTreeSet;
use std::hint::black_box;
use std::process::ExitCode;

/// A node-exporter's, with eight processors and made-up values.
const BODY: &str = include_str!("../../node-exporter.txt");
/// As many as a monitor in Kubernetes gives its targets.
const TARGET: [(&str, &str); 7] = [
    ("container", "node-exporter"),
    ("endpoint", "metrics"),
    ("instance", "10.42.3.17:9100"),
    ("job", "node-exporter"),
    ("namespace", "monitoring"),
    ("pod", "node-exporter-x7k2p"),
    ("service", "node-exporter"),
];
/// Scrapes of a round whose series are known, and others: some 50 ms each, since the kernel counts by ticks of up to 4 ms.
const KNOWN_SCRAPES: usize = 500;
const OTHER_SCRAPES: usize = 40;
const FIRST_MS: i64 = 1_700_000_000_000;
/// Series of all targets whose memory is measured.
const REMEMBERED: usize = 1_000_000;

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
    let mut words = std::env::args().skip(1);
    let rounds: usize = words.next().map_or(Ok(31), |word| word.parse()).map_err(|e| format!("ROUNDS: {e}"))?;
    let body = match words.next() {
        Some(path) => std::fs::read_to_string(&path).map_err(|e| format!("{path}: {e}"))?,
        None => BODY.to_owned(),
    };
    let (target, how) = (Labels::new(TARGET), ScrapeOptions::default());
    let (mut memory, mut naive, mut out, mut at_ms) = (TargetCache::new(1), Naive::default(), Vec::new(), FIRST_MS);
    let mut ours = |memory: &mut TargetCache, out: &mut Vec<u8>| {
        at_ms += 1;
        out.clear();
        let stamp = ScrapeTime { at_ms, ..ScrapeTime::default() };
        memory.scraped(&how, &target, body.as_bytes(), Format::Text, stamp, out).map_err(|e| e.to_string())
    };
    let sums = ours(&mut memory, &mut out)?;
    let twin = naive.scraped(&TARGET, &body, at_ms_of(&out)?)?;
    if series(&out)? != series(&twin)? {
        return Err("the two do not make the same series".to_owned());
    }
    let (mut rates, mut ratios) = ([const { Vec::new() }; 3], Vec::new());
    for _ in 0..rounds {
        let lane = |scrapes: usize, work: &mut dyn FnMut() -> Result<(), String>| {
            let start = processor_ns()?;
            for _ in 0..scrapes {
                work()?;
            }
            // Bytes a nanosecond are GB/s.
            Ok::<f64, String>(1e3 * (scrapes * body.len()) as f64 / (processor_ns()? - start).max(1) as f64)
        };
        let known = lane(KNOWN_SCRAPES, &mut || ours(&mut memory, &mut out).map(drop))?;
        let fresh = lane(OTHER_SCRAPES, &mut || ours(&mut TargetCache::new(1), &mut out).map(drop))?;
        let twin = lane(OTHER_SCRAPES, &mut || {
            naive.scraped(&TARGET, black_box(&body), FIRST_MS).map(|raw| drop(black_box(raw)))
        })?;
        ratios.push(known / twin);
        rates.iter_mut().zip([known, fresh, twin]).for_each(|(rates, rate)| rates.push(rate));
    }
    let [known, fresh, twin] = rates.map(median);
    let each = memory.bytes() as f64 / memory.series() as f64;
    let million = remember(&how, &target, &body, sums.scraped as usize)?;
    Ok(format!(
        "{{\"body_bytes\": {}, \"series\": {}, \"known_mb_s\": {known:.0}, \"first_mb_s\": {fresh:.0}, \"twin_mb_s\": {twin:.0}, \
         \"ratio\": {:.2}, \"bytes_a_series\": {each:.1}, \"mib_a_million\": {million:.0}}}",
        body.len(),
        sums.scraped,
        median(ratios)
    ))
}

/// Resident memory that a million series take, spread over targets with this body. Unit: MiB.
fn remember(how: &ScrapeOptions, target: &Labels, body: &str, series: usize) -> Result<f64, String> {
    let before = resident()?;
    let (mut memories, mut out) = (Vec::new(), Vec::new());
    for _ in 0..REMEMBERED / series {
        let mut memory = TargetCache::new(1);
        for at_ms in [FIRST_MS, FIRST_MS + 1] {
            out.clear();
            let stamp = ScrapeTime { at_ms, ..ScrapeTime::default() };
            memory.scraped(how, target, body.as_bytes(), Format::Text, stamp, &mut out).map_err(|e| e.to_string())?;
        }
        memories.push(memory);
    }
    let after = resident()?;
    drop(black_box(memories));
    Ok(after - before)
}

/// Resident memory of this process. Unit: MiB.
fn resident() -> Result<f64, String> {
    let status = std::fs::read_to_string("/proc/self/status").map_err(|e| e.to_string())?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).ok_or("no VmRSS in /proc/self/status")?;
    let kib: f64 = line.trim_end_matches("kB").trim().parse().map_err(|e| format!("VmRSS: {e}"))?;
    Ok(kib / 1024.0)
}

/// Time that this thread has had a processor.
fn processor_ns() -> Result<u64, String> {
    let text = std::fs::read_to_string("/proc/thread-self/schedstat").map_err(|e| format!("schedstat: {e}"))?;
    text.split(' ').next().and_then(|word| word.parse().ok()).ok_or(format!("schedstat: what is {text:?}?"))
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values.get(values.len() / 2).copied().unwrap_or_default()
}

/// Labels and values of a record, without the series that only ours has.
fn series(raw: &[u8]) -> Result<BTreeSet<String>, String> {
    let mut rows = BTreeSet::new();
    for part in parts(raw) {
        if let Part::Series(series) = part.map_err(|e| e.to_string())?
            && !REPORT.contains(&series.name())
        {
            // The baseline does not know how bounds are written in OpenMetrics.
            let labels = series.labels.iter().filter(|(name, _)| !["quantile", "le"].contains(name));
            rows.insert(format!("{:?} {:?}", labels.collect::<Vec<_>>(), series.samples));
        }
    }
    Ok(rows)
}

fn at_ms_of(raw: &[u8]) -> Result<i64, String> {
    for part in parts(raw) {
        if let Part::Series(series) = part.map_err(|e| e.to_string())? {
            return series.samples.first().map(|(at_ms, _)| *at_ms).ok_or("a series without a sample".to_owned());
        }
    }
    Err("an empty record".to_owned())
}
