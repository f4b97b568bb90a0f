//! The cost of a `process` stage per log request, compared with what the listener does anyway: validation and the copy into the WAL.
//!
//!     cargo run --release -p model --example process_bench [ROUNDS]
//!
//! Lanes take turns in every round; look at the ratios, which are taken round by round. The line is the same in all of them, so a rule that
//! matches nothing reads everything.

use model::attributes::{ResourceAttributes, put};
use model::otlp::{RequestKind, check};
use model::process::{Action, Replacement, Stage, StagePipeline, StageSignal};
use model::wire::put_bytes;
use std::hint::black_box;
use std::time::Instant;

const RECORDS: usize = 1_000;
const MAX: usize = 64 << 20;

/// A thousand lines of one service, every tenth of them a health check.
fn request() -> Vec<u8> {
    let (mut scope, mut resource, mut request, mut about) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    for at in 0..RECORDS {
        let path = if at % 10 == 0 { "/healthz" } else { "/cart/checkout" };
        let line = format!(
            "10.0.3.{} - - [17/Dec/2026:12:00:00 +0000] \"GET {path} HTTP/1.1\" 200 {at} \"-\" \"curl/8\"",
            at % 250
        );
        let (mut body, mut record, mut method) = (Vec::new(), Vec::new(), Vec::new());
        put_bytes(&mut body, 1, line.as_bytes());
        put(&mut method, "http.method", "GET");
        put_bytes(&mut record, 5, &body);
        // `put` writes it as field 1; in a record attributes are field 6.
        method[0] = 6 << 3 | 2;
        record.extend(method);
        put_bytes(&mut scope, 2, &record);
    }
    put(&mut about, "service.name", "shop");
    put_bytes(&mut resource, 1, &about);
    put_bytes(&mut resource, 2, &scope);
    put_bytes(&mut request, 1, &resource);
    request
}

fn chain(action: Action) -> StagePipeline {
    let stage = Stage { name: "bench".to_owned(), signal: StageSignal::Logs, selector: Vec::new(), action };
    StagePipeline::new(&[stage]).expect("a sound stage")
}

fn main() {
    let rounds = std::env::args().nth(1).and_then(|text| text.parse().ok()).unwrap_or(2_000_usize);
    let line = |regex: &str| vec![("line".to_owned(), regex.to_owned())];
    let lanes = [
        ("drop, matches nothing", Some(chain(Action::Drop(line("GET /metrics"))))),
        ("drop, matches a tenth", Some(chain(Action::Drop(line("GET /healthz"))))),
        (
            "redact, matches nothing",
            Some(chain(Action::Redact(line(r"\b\d{16}\b"), Replacement::Text("***".to_owned())))),
        ),
        ("no section", None),
    ];
    let request = request();
    let mut log = Vec::with_capacity(request.len());
    let mut times = vec![Vec::with_capacity(rounds); lanes.len()];
    for _ in 0..rounds {
        for ((_, chain), times) in lanes.iter().zip(&mut times) {
            let begun = Instant::now();
            black_box(check(RequestKind::Logs, &request)).expect("a sound request");
            let passed = chain
                .as_ref()
                .map(|chain| chain.otlp(StageSignal::Logs, &request, &ResourceAttributes::default(), MAX));
            let body = passed.and_then(|passed| passed.expect("it stays small").body);
            log.clear();
            log.extend_from_slice(body.as_deref().unwrap_or(&request));
            black_box(&log);
            times.push(begun.elapsed().as_nanos() as f64);
        }
    }
    let median = |mut all: Vec<f64>| {
        all.sort_by(f64::total_cmp);
        all[all.len() / 2]
    };
    let plain = times.last().cloned().unwrap_or_default();
    for ((name, _), times) in lanes.iter().zip(times) {
        let ratio = median(times.iter().zip(&plain).map(|(with, without)| with / without).collect());
        println!("{name}: {:.0} ns a record, {ratio:.2} of a request without stages", median(times) / RECORDS as f64);
    }
}
