//! Tests delivery to Pyroscope, which stores the valid part of a refused push and uses one status for all invalid SDK
//! data.

use super::*;
use crate::profiles::{FakeProbe, setup};
use e2e::load::sink;
use loadgen::sink::fault::Fault;

/// Returns an uncompressed pprof CPU profile that is `age_s` seconds old.
fn pprof(age_s: i64, padding: usize) -> Vec<u8> {
    let mut kind = Vec::new();
    let mut sample = Vec::new();
    put_int(&mut kind, 1, 1);
    put_int(&mut sample, 2, 10_000_000);
    let mut profile = message(&[(1, &kind), (2, &sample), (6, b""), (6, b"cpu"), (6, "x".repeat(padding).as_bytes())]);
    put_int(&mut profile, 9, (unix_ns() - age_s * 1_000_000_000) as u64);
    put_int(&mut profile, 12, 10_000_000);
    profile
}

/// Pushes a profile as the SDKs do.
fn push(setup: &Setup, service: &str, profile: &[u8]) {
    let head = b"--b\r\ncontent-disposition: form-data; name=\"profile\"; filename=\"profile.pprof\"\r\n\r\n";
    let form = [&head[..], profile, b"\r\n--b--\r\n"].concat();
    let path = format!("/ingest?name={service}&spyName=gospy&sampleRate=100");
    let headers = [("content-type", "multipart/form-data; boundary=b")];
    let response = http::request(setup.otlp_http, "POST", &path, &headers, &form).expect("send the HTTP request");
    assert_eq!(response.status, 200, "{}", response.text());
}

/// Returns the number of profiles of a service at the sink.
fn times(sink: &Sink, service: &str) -> usize {
    let is_it = |query: &str| query.split('&').any(|pair| pair.starts_with(&format!("name={service}")));
    sink.profiles().ingested.iter().filter(|profile| is_it(&profile.query)).count()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_profile_that_pyroscope_refuses_blocks_no_other() {
    let sink = sink().await;
    let setup = setup(sink.pyroscope.expect("the sink should have this listener"));
    let gateway = setup.start();
    let bad = [pprof(7_200, 0), b"no profile".to_vec(), pprof(0, 5_000_000)];
    for (n, bad) in bad.iter().enumerate() {
        push(&setup, "bad", bad);
        let good = format!("good{n}");
        push(&setup, &good, &pprof(0, 0));
        eventually("the following valid profile arrives", PROMPT, || times(&sink, &good) == 1);
    }
    idle(&gateway, "pyroscope", "p");
    let held = quarantine(&setup);
    let texts = ["outside of ingestion window", "proto: wrong wireType", "size"];
    assert_eq!((assert_alone(&held, &texts), sink.profiles().ingested.len()), (3, 3), "{held:#?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_profile_above_the_burst_blocks_no_other() {
    let sink = sink().await;
    let setup = setup(sink.pyroscope.expect("the sink should have this listener"));
    let gateway = setup.start();
    push(&setup, "large", &pprof(0, 3_000_000));
    for n in 0..5 {
        let good = format!("good{n}");
        push(&setup, &good, &pprof(0, 0));
        eventually("the following valid profile arrives", PROMPT, || times(&sink, &good) == 1);
    }
    let row = eventually("the valid profiles are counted as sent", PROMPT, || {
        Some(gateway.destination("pyroscope", "p")).filter(|row| row.sent == 5)
    });
    assert!(row.adds_up() && row.waiting + row.quarantined == 1, "{row:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn good_profiles_of_a_refused_push_count_once() {
    let sink = sink().await;
    let setup = setup(sink.pyroscope.expect("the sink should have this listener"));
    let probe = FakeProbe::listen(&setup);
    sink.fault(Fault { status: Some(503), ..Fault::default() });
    let gateway = setup.start();
    // Simulate a program whose clock is two hours behind.
    probe.greet().windows_of_age(1..=9, |seq| if seq == 5 { 7_200 } else { 15 * (9 - seq) });
    sink.fault(Fault::default());
    idle(&gateway, "pyroscope", "p");
    let held = quarantine(&setup);
    let stored = sink.profiles();
    assert_eq!(assert_alone(&held, &["outside of ingestion window"]), 1);
    assert_eq!((stored.by_id.len(), stored.repeats()), (8, 0));
}
