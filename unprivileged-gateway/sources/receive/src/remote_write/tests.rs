//! Tests the listener on a real socket, with a fake intake.

use super::*;
use crate::listener::DRAIN;
use crate::otlp::tests::{FakeIntake, Outcome, SOON, Tally, dial, post, send, zstd};
use config::{Auth, Secret, SecretSource};
use http::{HeaderMap, Method, StatusCode};
use metrics::series::{SeriesWriter, put_label, put_sample};
use model::wire::put_bytes;
use std::net::SocketAddr;
use std::time::Duration;
use store::budget::{Budget, BudgetShare};
use testkit::eventually_async;
use tokio::io::AsyncWriteExt;

type Header = (&'static str, &'static str);

const V2: Header = ("content-type", "application/x-protobuf;proto=io.prometheus.write.v2.Request");

struct TestReceiver {
    at: SocketAddr,
    intake: FakeIntake,
    tally: Arc<Tally>,
    budget: Budget,
}

impl TestReceiver {
    fn with(config: RemoteWriteReceiver, intake: FakeIntake) -> TestReceiver {
        let tally = Arc::new(Tally::default());
        let budget = Budget::new(4 << 20);
        let config = RemoteWriteReceiver { listen: ([127, 0, 0, 1], 0).into(), max_request: 1 << 20, ..config };
        let shared = ListenerContext::new(budget.clone(), tally.clone());
        let bound = bind_to(&config, RemoteWriteState::new(|| false), intake.clone(), &shared).unwrap();
        let at = bound.addresses[0].address;
        tokio::spawn(bound.serve(Box::pin(async {
            std::future::pending::<()>().await;
            DRAIN
        })));
        TestReceiver { at, intake, tally, budget }
    }

    fn new() -> TestReceiver {
        TestReceiver::with(RemoteWriteReceiver::default(), FakeIntake::serving(&[Signal::Metrics]))
    }

    async fn write(&self, headers: &[(&str, &str)], body: Vec<u8>) -> (u16, HeaderMap, String) {
        let (status, headers, text) = send(self.at, post(PATH, headers, body)).await.unwrap();
        (status.as_u16(), headers, String::from_utf8_lossy(&text).into_owned())
    }
}

fn snappy(raw: &[u8]) -> Vec<u8> {
    snap::raw::Encoder::new().compress_vec(raw).unwrap()
}

fn v1(at_ms: i64) -> Vec<u8> {
    let mut writer = SeriesWriter::new(&[("job", "shop")]);
    writer.sample("up", &[], 1.0, at_ms);
    writer.finish()
}

/// Builds a 2.0 request. Each series is a list of symbol references and has one sample.
fn v2(symbols: &[&str], all: &[&[u8]]) -> Vec<u8> {
    let mut request = Vec::new();
    for symbol in symbols {
        put_bytes(&mut request, 4, symbol.as_bytes());
    }
    for references in all {
        let mut series = Vec::new();
        put_bytes(&mut series, 1, references);
        put_sample(&mut series, 7, 1.0);
        put_bytes(&mut request, 5, &series);
    }
    request
}

fn written(headers: &HeaderMap) -> [&str; 3] {
    let header = |what| headers[format!("x-prometheus-remote-write-{what}-written")].to_str().unwrap();
    ["samples", "histograms", "exemplars"].map(header)
}

#[tokio::test]
async fn every_usual_path_and_compression_is_accepted() -> Outcome {
    let receiver = TestReceiver::new();
    for (at_ms, path) in (0..).zip(["/api/v1/write", "/api/v1/push", "/api/v1/receive", "/api/v1/metrics/write"]) {
        let mut request = post(path, &[], snappy(&v1(at_ms)));
        request.headers_mut().remove("content-type");
        assert_eq!(send(receiver.at, request).await?.0, StatusCode::NO_CONTENT, "{path}");
    }
    assert_eq!(receiver.write(&[("content-encoding", "zstd")], zstd(&v1(9))).await.0, 204);
    let (status, headers, _) = receiver.write(&[V2], snappy(&v2(&["", "__name__", "up"], &[&[1, 2]]))).await;
    assert_eq!((status, written(&headers)), (204, ["1", "0", "0"]));
    for empty in [Vec::new(), snappy(&[])] {
        assert_eq!(receiver.write(&[], empty).await.0, 204);
    }
    let (status, _, text) = send(receiver.at, post("/api/v1/write?get_vm_proto_version=1", &[], "")).await?;
    assert_eq!((status, &text[..]), (StatusCode::OK, &b"1"[..]));
    let got = receiver.intake.got();
    assert_eq!((got.len(), *receiver.tally.accepted.lock().unwrap()), (6, 6));
    assert_eq!((got[0].source, got[0].peer.as_str(), &got[0].body[..]), (SOURCE, "127.0.0.1", &v1(0)[..]));
    Ok(())
}

#[tokio::test]
async fn a_request_that_can_never_be_stored_gets_a_4xx() -> Outcome {
    let receiver = TestReceiver::new();
    let wide = "x".repeat(10_000);
    let table: [(&[Header], Vec<u8>, u16); 9] = [
        (&[("content-type", "application/x-protobuf;proto=io.prometheus.write.v3.Request")], snappy(&v1(1)), 415),
        (&[("content-type", "application/json")], snappy(&v1(1)), 415),
        (&[("content-encoding", "br")], v1(1), 415),
        (&[("origin", "https://example.org")], snappy(&v1(1)), 403),
        (&[], b"\x05not snappy".to_vec(), 400),
        (&[], snappy(b"\x0a\x7f"), 400),
        (&[V2], snappy(&v1(1)), 400),
        (&[], snappy(&vec![0; 2 << 20]), 413),
        (&[V2], snappy(&v2(&["", "__name__", &wide], &[&[1, 2][..]; 300])), 413),
    ];
    for (row, (headers, body, expected)) in table.into_iter().enumerate() {
        assert_eq!(receiver.write(headers, body).await.0, expected, "row {row}");
    }
    let mut get = post(PATH, &[], "");
    *get.method_mut() = Method::GET;
    assert_eq!(send(receiver.at, get).await?.0, StatusCode::METHOD_NOT_ALLOWED);
    assert_eq!(send(receiver.at, post("/v1/metrics", &[], "")).await?.0, StatusCode::NOT_FOUND);
    assert!(receiver.intake.got().is_empty());
    assert_eq!((receiver.tally.refused.lock().unwrap().len(), receiver.budget.used()), (11, 0));
    // The same symbols fit if there are fewer series, although the first estimate is too small.
    assert_eq!(receiver.write(&[V2], snappy(&v2(&["", "__name__", &wide], &[&[1, 2][..]; 100]))).await.0, 204);
    Ok(())
}

#[tokio::test]
async fn a_temporary_error_gets_a_503() {
    let receiver = TestReceiver::new();
    let all_memory = receiver.budget.take(BudgetShare::Ingest, 4 << 20, Duration::ZERO).await.unwrap();
    let (status, headers, _) = receiver.write(&[], snappy(&v1(1))).await;
    assert_eq!((status, headers.contains_key("retry-after")), (503, true));
    drop(all_memory);

    let full = Refusal {
        class: RefusalClass::Exhausted,
        reason: RefusalReason::Full,
        message: "full".into(),
        retry_after: None,
    };
    receiver.intake.refuse(full);
    // A refused request does not count as stored when it comes again.
    for _ in 0..2 {
        let (status, headers, text) = receiver.write(&[], snappy(&v1(1))).await;
        assert_eq!((status, written(&headers), text.as_str()), (503, ["0"; 3], "full\n"));
    }

    let without_destination = TestReceiver::with(RemoteWriteReceiver::default(), FakeIntake::new());
    assert_eq!(without_destination.write(&[], snappy(&v1(1))).await.0, 503);
}

#[tokio::test]
async fn credentials_are_required_if_they_are_configured() {
    let auth = Auth::Bearer(SecretSource::Inline(Secret::new("token")));
    let config = RemoteWriteReceiver { auth, ..RemoteWriteReceiver::default() };
    let receiver = TestReceiver::with(config, FakeIntake::serving(&[Signal::Metrics]));
    let (status, headers, _) = receiver.write(&[("authorization", "Bearer other")], snappy(&v1(1))).await;
    assert_eq!((status, headers["www-authenticate"].as_bytes()), (401, &b"Bearer"[..]));
    assert_eq!(receiver.write(&[("authorization", "Bearer token")], snappy(&v1(1))).await.0, 204);
}

#[tokio::test]
async fn the_valid_series_beside_an_invalid_one_are_stored_and_the_error_is_reported() {
    let receiver = TestReceiver::new();
    let mut request = v1(1);
    let mut nameless = Vec::new();
    put_label(&mut nameless, "job", "shop");
    put_sample(&mut nameless, 1, 1.0);
    put_bytes(&mut request, 1, &nameless);
    // After a 400, vmagent sends the same request again with snappy in place of zstd.
    for (encoding, body) in [("zstd", zstd(&request)), ("snappy", snappy(&request))] {
        let (status, headers, text) = receiver.write(&[("content-encoding", encoding)], body).await;
        assert_eq!((status, written(&headers)), (400, ["1", "0", "0"]));
        assert_eq!(text, "1 sample was stored; 1 skipped as no_metric_name: a series has no label __name__\n");
    }
    assert_eq!(receiver.intake.got().len(), 1);
    assert_eq!(*receiver.tally.refused.lock().unwrap(), [("no_metric_name", 1)]);
}

#[tokio::test]
async fn a_request_whose_sender_gave_up_before_the_sync_is_stored_once() -> Outcome {
    let receiver = TestReceiver::new();
    receiver.intake.open(false);
    let mut first = dial(receiver.at).await?;
    let body = snappy(&v1(1));
    let head = format!("POST {PATH} HTTP/1.1\r\nhost: a\r\ncontent-length: {}\r\n\r\n", body.len());
    first.write_all(&[head.as_bytes(), &body].concat()).await?;
    receiver.intake.offers().wait_for(|offers| *offers == 1).await?;
    drop(first);
    receiver.tally.open.subscribe().wait_for(|open| *open == 0).await?;
    assert_eq!(receiver.write(&[], body.clone()).await.0, 503, "nothing is acknowledged before the sync");
    receiver.intake.open(true);
    eventually_async("the first attempt is stored", SOON, || *receiver.tally.accepted.lock().unwrap() == 1).await;
    let (status, headers, _) = receiver.write(&[], body).await;
    assert_eq!((status, written(&headers)), (204, ["1", "0", "0"]));
    assert_eq!((receiver.intake.got().len(), *receiver.tally.repeated.lock().unwrap()), (1, 1));
    Ok(())
}
