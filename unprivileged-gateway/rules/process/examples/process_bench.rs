//! Measures the cost of a `process` stage per log request, relative to validation and the copy into the WAL.
//!
//!     cargo run --release -p process --example process_bench [ROUNDS]
//!
//! The variants alternate in every round, and the ratios are computed per round. All variants use the same lines; a
//! rule that matches nothing scans every line in full.

use model::attributes::put;
use model::envelope::IntakeMetadata;
use model::otlp::{RequestKind, check};
use model::wire::put_bytes;
use process::{Action, Replacement, Selector, Stage, StagePipeline, StageSignal};
use std::hint::black_box;
use std::time::Instant;

const RECORDS: usize = 1_000;
const MAX: usize = 64 << 20;

/// Builds a request with 1,000 lines of one service. Every tenth line is a health check.
fn request() -> Vec<u8> {
    let mut scope = Vec::new();
    let mut resource = Vec::new();
    let mut request = Vec::new();
    let mut attributes = Vec::new();
    for at in 0..RECORDS {
        let path = if at % 10 == 0 { "/healthz" } else { "/cart/checkout" };
        let line = format!(
            "10.0.3.{} - - [17/Dec/2026:12:00:00 +0000] \"GET {path} HTTP/1.1\" 200 {at} \"-\" \"curl/8\"",
            at % 250
        );
        let mut body = Vec::new();
        let mut record = Vec::new();
        let mut method = Vec::new();
        put_bytes(&mut body, 1, line.as_bytes());
        put(&mut method, "http.method", "GET");
        put_bytes(&mut record, 5, &body);
        // `put` writes field 1, but a log record has its attributes in field 6.
        method[0] = 6 << 3 | 2;
        record.extend(method);
        put_bytes(&mut scope, 2, &record);
    }
    put(&mut attributes, "service.name", "shop");
    put_bytes(&mut resource, 1, &attributes);
    put_bytes(&mut resource, 2, &scope);
    put_bytes(&mut request, 1, &resource);
    request
}

fn pipeline(action: Action) -> StagePipeline {
    let stage = Stage::new("bench", StageSignal::Logs, action);
    StagePipeline::new(&[stage]).expect("the stage is valid")
}

fn line(regex: &str) -> Selector {
    Selector::of_map("drop", &[("line", regex)])
}

fn main() {
    let rounds = std::env::args().nth(1).and_then(|text| text.parse().ok()).unwrap_or(2_000_usize);
    let variants = [
        ("drop, matches nothing", Some(pipeline(Action::Drop(line("GET /metrics"))))),
        ("drop, matches a tenth", Some(pipeline(Action::Drop(line("GET /healthz"))))),
        (
            "redact, matches nothing",
            Some(pipeline(Action::Redact(
                vec![("line".to_owned(), r"\b\d{16}\b".into())],
                Replacement::Text("***".to_owned()),
            ))),
        ),
        ("no stages", None),
    ];
    let request = request();
    let mut wal = Vec::with_capacity(request.len());
    let mut times = vec![Vec::with_capacity(rounds); variants.len()];
    for _ in 0..rounds {
        for ((_, pipeline), times) in variants.iter().zip(&mut times) {
            let start = Instant::now();
            black_box(check(RequestKind::Logs, &request)).expect("the request is valid");
            let processed = pipeline
                .as_ref()
                .map(|pipeline| pipeline.otlp(StageSignal::Logs, &request, &IntakeMetadata::default(), MAX));
            let body = processed.and_then(|processed| processed.expect("the output is below the size limit").body);
            wal.clear();
            wal.extend_from_slice(body.as_deref().unwrap_or(&request));
            black_box(&wal);
            times.push(start.elapsed().as_nanos() as f64);
        }
    }
    let median = |mut all: Vec<f64>| {
        all.sort_by(f64::total_cmp);
        all[all.len() / 2]
    };
    let baseline = times.last().cloned().unwrap_or_default();
    for ((name, _), times) in variants.iter().zip(times) {
        let ratio = median(times.iter().zip(&baseline).map(|(with, without)| with / without).collect());
        println!(
            "{name}: {:.0} ns per record, {ratio:.2} times a request without stages",
            median(times) / RECORDS as f64
        );
    }
}
