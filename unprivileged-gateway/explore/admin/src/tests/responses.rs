//! Tests of the admin server's responses: status, metrics, health, web UI, errors and queries.

use super::*;
use crate::guard::CSP;
use api::{
    ForgetResponse, QuarantineItem, QuarantineItemResponse, QuarantineResponse, VerifyResponse, WalStatsResponse,
};
use model::envelope::IntakeMetadata;
use opentelemetry_proto::tonic::collector::logs::v1::ExportLogsServiceRequest;
use opentelemetry_proto::tonic::logs::v1::{LogRecord, ResourceLogs, ScopeLogs};
use prost::Message as _;
use std::collections::BTreeSet;
use telemetry::Format;

pub(super) fn request(severities: &[i32]) -> Vec<u8> {
    use opentelemetry_proto::tonic::common::v1::AnyValue;
    use opentelemetry_proto::tonic::common::v1::any_value::Value;
    let body = |i: usize| Some(AnyValue { value: Some(Value::StringValue(format!("line {i}"))) });
    let records = severities.iter().enumerate();
    let log_records = records
        .map(|(i, severity)| LogRecord { severity_number: *severity, body: body(i), ..LogRecord::default() })
        .collect();
    let scope_logs = vec![ScopeLogs { log_records, ..ScopeLogs::default() }];
    ExportLogsServiceRequest { resource_logs: vec![ResourceLogs { scope_logs, ..ResourceLogs::default() }] }
        .encode_to_vec()
}

pub(super) fn intake_meta() -> IntakeMetadata {
    IntakeMetadata { received_at: unix_ms() * 1_000_000, ..IntakeMetadata::default() }
}

/// Returns the value of the series whose line starts with `series`.
fn metric(text: &str, series: &str) -> f64 {
    let line = text.lines().find(|line| line.starts_with(series)).unwrap_or_else(|| panic!("no {series}"));
    line.rsplit(' ').next().unwrap().parse().unwrap()
}

#[tokio::test]
async fn status_and_metrics_show_the_same_numbers_and_the_ledger_adds_up() {
    let fixture = fixture().await;
    let status = fixture.get("/api/v1/status").await.json();
    let metrics = fixture.send_request("GET /metrics", &[]).await.text();
    let destination = &status["destinations"][0];
    let at = |key: &str| destination.pointer(key).unwrap().as_u64().unwrap() as f64;
    let of = |name: &str| metric(&metrics, &format!("{name}{{signal=\"logs\",destination=\"loki/logs\""));
    let pairs = [
        ("/accepted", "bulkhead_destination_accepted_records_total"),
        ("/sent", "bulkhead_sent_records_total"),
        ("/waiting/records", "bulkhead_waiting_records"),
        ("/waiting/bytes", "bulkhead_waiting_bytes"),
        ("/quarantined", "bulkhead_quarantined_records_total"),
        ("/damaged", "bulkhead_destination_damaged_records_total"),
        ("/retries", "bulkhead_retries_total"),
    ];
    for (key, name) in pairs {
        assert_eq!(at(key), of(name), "{key}");
    }
    let sum = ["/sent", "/waiting/records", "/quarantined", "/dropped", "/damaged"].map(at).iter().sum::<f64>();
    assert_eq!(at("/accepted"), sum);
    let logs = &status["signals"]["logs"];
    assert_eq!(
        logs["accepted"].as_f64().unwrap(),
        metric(&metrics, "bulkhead_accepted_records_total{signal=\"logs\",source=\"otlp/grpc\"}")
    );
    let refused = "bulkhead_refused_records_total{signal=\"logs\",source=\"otlp/http\",reason=\"full\"}";
    assert_eq!(logs["refused"]["full"].as_f64().unwrap(), metric(&metrics, refused));
    assert_eq!(logs["bytes"].as_f64().unwrap(), metric(&metrics, "bulkhead_wal_bytes{signal=\"logs\"}"));
    assert!(metric(&metrics, "bulkhead_memory_bytes{part=\"program\"}") > 1e6);
    assert_eq!(status["signals"]["traces"], serde_json::json!({ "served": false }));
    assert_eq!(status["storage"]["commit"]["p99_ms"], serde_json::Value::Null);
}

#[tokio::test]
async fn metrics_follow_the_accept_header() {
    let fixture = fixture().await;
    let classic = fixture.send_request("GET /metrics", &[]).await;
    assert_eq!(classic.header("content-type"), Some(Format::Classic.content_type()));
    let open = fixture.send_request("GET /metrics", &["Accept: application/openmetrics-text;version=1.0.0"]).await;
    assert_eq!(open.header("content-type"), Some(Format::OpenMetrics.content_type()));
    assert!(open.text().ends_with("# EOF\n"));
    let accept = "Accept: application/vnd.google.protobuf;proto=io.prometheus.client.MetricFamily;encoding=delimited";
    let protobuf = fixture.send_request("GET /metrics", &[accept]).await;
    assert_eq!(protobuf.header("content-type"), Some(Format::Protobuf.content_type()));
    let zipped = fixture.send_request("GET /metrics", &["Accept-Encoding: deflate, gzip;q=1.0"]).await;
    assert_eq!(zipped.header("content-encoding"), Some("gzip"));
    let mut text = String::new();
    std::io::Read::read_to_string(&mut flate2::read::GzDecoder::new(zipped.body.as_slice()), &mut text).unwrap();
    assert_eq!(metric(&text, "bulkhead_sent_records_total"), 7.0);
    assert_eq!(
        fixture.send_request("GET /metrics", &["Accept-Encoding: gzip;q=0"]).await.header("content-encoding"),
        None
    );
}

#[tokio::test]
async fn ready_and_healthy_give_the_reason_of_a_failure() {
    let fixture = fixture().await;
    let send_request = async |path: &str| {
        let reply = fixture.send_request(&format!("GET {path}"), &[]).await;
        (reply.status, reply.text())
    };
    assert_eq!(send_request("/-/ready").await, (200, "ready\n".to_owned()));
    assert_eq!(send_request("/-/live").await.0, 200);
    fixture.fake.why.lock().unwrap().push("draining".to_owned());
    assert_eq!(send_request("/-/ready").await, (503, "not ready: draining\n".to_owned()));
    *fixture.fake.closed.lock().unwrap() = Some("the disk failed twice".to_owned());
    let (status, text) = send_request("/-/healthy").await;
    assert_eq!((status, text.as_str()), (500, "unhealthy: logs WAL (the disk failed twice)\n"));
    assert_eq!(send_request("/-/live").await.0, 200, "a closed WAL must not fail the liveness check");
}

#[tokio::test]
async fn every_response_has_the_security_and_cache_headers() {
    let fixture = fixture().await;
    for path in ["/", "/api/v1/status", "/metrics", "/nothing", "/api/nothing"] {
        let reply = fixture.get(path).await;
        assert_eq!(reply.header("content-security-policy"), Some(CSP), "{path}");
        assert_eq!(reply.header("x-content-type-options"), Some("nosniff"), "{path}");
        assert_eq!(reply.header("referrer-policy"), Some("no-referrer"), "{path}");
        assert!(reply.header("cache-control").is_some(), "{path}");
    }
    assert!(!CSP.contains("unsafe") && !CSP.contains("http") && !CSP.contains('*'));
}

#[tokio::test]
async fn the_assets_of_the_web_ui_exist_and_are_cached() {
    let fixture = fixture().await;
    let index = fixture.get("/").await;
    assert_eq!((index.status, index.header("cache-control")), (200, Some("no-cache")));
    assert!(index.header("etag").is_some());
    let html = index.text();
    let names: Vec<&str> = html.split('"').filter(|part| part.starts_with("assets/")).collect();
    for name in &names {
        let reply = fixture.get(&format!("/{name}")).await;
        assert_eq!(
            (reply.status, reply.header("cache-control")),
            (200, Some("private, max-age=31536000, immutable")),
            "{name}"
        );
        let etag = format!("If-None-Match: {}", reply.header("etag").unwrap());
        let again =
            fixture.send_request(&format!("GET /{name}"), &[&etag, &format!("Authorization: Bearer {TOKEN}")]).await;
        assert_eq!((again.status, again.body.len()), (304, 0), "{name}");
    }
    assert_eq!(fixture.get("/assets/../../Cargo.toml").await.status, 404);
}

#[tokio::test]
async fn errors_of_the_api_are_json_and_methods_are_distinguished() {
    let fixture = fixture().await;
    let key = format!("Authorization: Bearer {TOKEN}");
    for path in
        ["/api", "/api/", "/api/v1", "/api/v1/nothing", "/api/v2/status", "/api/v1/wal", "/api/v1/wal/quarantine/x"]
    {
        let reply = fixture.get(path).await;
        assert_eq!(reply.status, 404, "{path}");
        assert!(reply.json()["error"].is_string(), "{path}");
    }
    let reply = fixture.send_request("DELETE /api/v1/status", &[&key]).await;
    assert_eq!((reply.status, reply.header("allow")), (405, Some("GET,HEAD")));
    assert!(reply.json()["error"].is_string());
    assert_eq!(fixture.send_request("GET /api/v1/wal/verify", &[&key]).await.status, 405);
    assert_eq!(fixture.send_request("POST /-/ready", &["Content-Length: 0"]).await.status, 405);
    assert_eq!(fixture.send_request("PUT /", &[&key, "Content-Length: 0"]).await.status, 405);
    for path in ["/", "/metrics", "/api/v1/status", "/-/live"] {
        let reply = fixture.send_request(&format!("HEAD {path}"), &[&key]).await;
        assert_eq!((reply.status, reply.body.len()), (200, 0), "{path}");
    }
}

#[tokio::test]
async fn logs_and_traces_are_searched_over_http() {
    let fixture = fixture().await;
    let empty = fixture.get("/api/v1/logs").await.json();
    assert_eq!((empty["total"].as_u64(), empty["lines"].as_array().map(Vec::len)), (Some(0), Some(0)));
    let stored = stored::Stored::behind(&fixture.view);
    stored.add(Signal::Logs, 3, request(&[9, 17, 13])).await;
    let response = fixture.get("/api/v1/logs?level=error,warn&q=LINE&limit=1").await.json();
    assert_eq!((response["matched"].as_u64(), response["lines"][0]["line"].as_str()), (Some(2), Some("line 2")));
    let before = response["lines"][0]["id"].as_str().unwrap();
    let older = fixture.get(&format!("/api/v1/logs?level=error,warn&before={before}")).await.json();
    assert_eq!(older["lines"][0]["line"], "line 1");
    assert_eq!(fixture.get("/api/v1/logs?label.exporter=OTLP").await.json()["matched"], 3);
    for bad in [
        "logs?before=x",
        "logs?limit=-1",
        "logs?from_ms=now",
        "traces?sort=x",
        "traces?status=ok",
        "history?window_s=x",
    ] {
        let reply = fixture.get(&format!("/api/v1/{bad}")).await;
        assert_eq!(reply.status, 400, "{bad}");
        assert!(reply.json()["error"].is_string());
    }
    assert_eq!(fixture.get("/api/v1/traces").await.json()["total"], 0);
    assert_eq!(fixture.get(&format!("/api/v1/traces/{}", "0a".repeat(16))).await.status, 404);
}

#[tokio::test]
async fn no_query_string_panics_or_hangs() {
    let fixture = fixture().await;
    let stored = stored::Stored::behind(&fixture.view);
    stored.add(Signal::Logs, 2, request(&[9, 17])).await;
    let mut random = fastrand::Rng::with_seed(5);
    let keys =
        ["q", "level", "limit", "from_ms", "to_ms", "before", "label.x", "trace_id", "min_ms", "sort", "window_s"];
    let fragments = [
        "=",
        "&",
        "%",
        "%ff",
        "%00",
        "18446744073709551615",
        "-1",
        "1e999",
        "NaN",
        "%E2%82%AC",
        "abc",
        ",",
        "+",
        "inf",
    ];
    for path in ["logs", "traces", "history", "traces/x", "wal/quarantine"] {
        for _ in 0..60 {
            let query: String = (0..random.usize(..8))
                .map(|_| {
                    format!(
                        "{}={}{}",
                        keys[random.usize(..11)],
                        fragments[random.usize(..14)],
                        fragments[random.usize(..14)]
                    )
                })
                .collect::<Vec<_>>()
                .join("&");
            let reply = fixture.get(&format!("/api/v1/{path}?{query}")).await;
            assert!(matches!(reply.status, 200 | 400 | 404), "{path}?{query}: {}", reply.text());
        }
    }
}

#[tokio::test]
async fn the_router_has_the_paths_and_methods_of_the_openapi_document() {
    let document = std::fs::read(concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/openapi.json")).unwrap();
    let document: serde_json::Value = serde_json::from_slice(&document).unwrap();
    let paths = document["paths"].as_object().unwrap();
    let routed: BTreeSet<&str> = routes().into_iter().map(|(path, _)| path).collect();
    assert_eq!(routed, paths.keys().map(String::as_str).collect(), "update api/src/openapi/routes.rs");
    let fixture = fixture().await;
    let key = format!("Authorization: Bearer {TOKEN}");
    for (path, methods) in paths {
        // No route accepts PATCH, so the response lists the methods that the path does accept.
        let reply = fixture.send_request(&format!("PATCH {}", path.replace(['{', '}'], "")), &[&key]).await;
        let allowed = reply.header("allow").unwrap().to_lowercase();
        let allowed: BTreeSet<&str> = allowed.split(',').filter(|method| *method != "head").collect();
        assert_eq!(allowed, methods.as_object().unwrap().keys().map(String::as_str).collect(), "{path}");
    }
}

/// Holds one quarantined item, and records the arguments of `quarantine` and `forget`.
struct FakeWalAdmin(Mutex<Vec<String>>);

impl WalAdmin for FakeWalAdmin {
    fn stats(&self) -> Result<WalStatsResponse, ApiError> {
        Ok(WalStatsResponse::default())
    }
    fn quarantine(&self, limit: usize, before: Option<u64>) -> Result<QuarantineResponse, ApiError> {
        self.0.lock().unwrap().push(format!("{limit} before {before:?}"));
        Ok(QuarantineResponse::default())
    }
    fn quarantined(&self, id: u64) -> Result<QuarantineItemResponse, ApiError> {
        let item = QuarantineItem { id, ..Default::default() };
        if id == 7 {
            Ok(QuarantineItemResponse { item, ..Default::default() })
        } else {
            Err(ApiError::missing("no such record"))
        }
    }
    fn forget(&self, kind: &str, name: &str) -> Result<ForgetResponse, ApiError> {
        self.0.lock().unwrap().push(format!("{kind}/{name}"));
        Ok(ForgetResponse { records: 3, ..Default::default() })
    }
    fn verify(&self) -> Result<VerifyResponse, ApiError> {
        panic!("a bug in the handler")
    }
}

#[tokio::test]
async fn wal_routes_call_the_service_and_a_panic_fails_only_one_request() {
    let service = Arc::new(FakeWalAdmin(Mutex::default()));
    let fixture = fixture_with(Http::default(), service.clone()).await;
    assert_eq!(fixture.get("/api/v1/wal/stats").await.status, 200);
    assert_eq!(fixture.get("/api/v1/wal/quarantine?limit=9999999&before=12").await.status, 200);
    assert_eq!(fixture.get("/api/v1/wal/quarantine/7").await.json()["id"], 7);
    assert_eq!(fixture.get("/api/v1/wal/quarantine/8").await.status, 404);
    let key = format!("Authorization: Bearer {TOKEN}");
    let post = async |path: &str| {
        fixture.send_request(&format!("POST /api/v1/wal/{path}"), &[&key, "Content-Length: 0"]).await
    };
    assert_eq!(post("forget/loki/old%20logs").await.json()["records"], 3);
    assert_eq!(*service.0.lock().unwrap(), ["1000 before Some(12)", "loki/old logs"]);
    let reply = post("verify").await;
    assert_eq!(reply.status, 500);
    assert!(reply.json()["error"].is_string());
    assert_eq!(fixture.send_request("GET /-/live", &[]).await.status, 200);
}

#[tokio::test]
async fn the_configuration_is_shown() {
    assert_eq!(fixture().await.get("/api/v1/config").await.json()["yaml"], "node: {}\n");
}

#[tokio::test]
async fn series_and_their_points_have_the_format_that_the_web_ui_expects() {
    let fixture = fixture().await;
    let now = unix_ms() as i64;
    for (seq, (at_ms, value)) in [(now - 2000, 10.0), (now - 1000, 14.0), (now, 3.0)].into_iter().enumerate() {
        let mut writer = metrics::series::SeriesWriter::new(&[("job", "host"), ("instance", "n1")]);
        writer.family("node_cpu_seconds_total", metrics::series::Type::Counter, "Seconds the CPUs spent.");
        writer.sample("node_cpu_seconds_total", &[("cpu", "0")], value, at_ms);
        fixture.view.series(seq as u64 + 1, &intake_meta(), &writer.finish()).unwrap();
    }
    let names = fixture.get("/api/v1/series?q=cpu&limit=10").await.json();
    assert!(names["covers"]["to_ms"].as_u64() > Some(0) && names["covers"]["evicted"] == 0);
    let row = serde_json::json!({
        "name": "node_cpu_seconds_total", "type": "counter", "help": "Seconds the CPUs spent.", "series": 1,
        "labels": { "cpu": ["0"], "instance": ["n1"], "job": ["host"] },
    });
    assert_eq!((names["total"].as_u64(), &names["names"]), (Some(1), &serde_json::json!([row])));
    let query = "query=node_cpu_seconds_total%7Bcpu%3D~%220%7C1%22%7D";
    let points = fixture.get(&format!("/api/v1/query_range?{query}&max_points=300")).await.json();
    let labels = serde_json::json!({ "cpu": "0", "instance": "n1", "job": "host" });
    let expected = [[now - 2000, 10], [now - 1000, 14], [now, 3]].map(|[at, value]| (at, value as f64));
    assert_eq!(points["series"], serde_json::json!([{ "labels": labels, "points": expected }]));
    let head = ["name", "type", "rate", "step_ms", "cut"].map(|key| points[key].to_string()).join(" ");
    assert_eq!(head, "\"node_cpu_seconds_total\" \"counter\" false 1000 0");
    let rates = fixture.get(&format!("/api/v1/query_range?{query}&rate=1&from_ms={}", now - 1500)).await.json();
    assert_eq!(rates["series"][0]["points"], serde_json::json!([[now - 1000, 4.0], [now, 3.0]]));
    for bad in ["query=", "query=rate(x[5m])", "query=x&rate=yes", "query=x%7Ba%3D~%22(%22%7D", "query=x&from_ms=y"] {
        let refused = fixture.get(&format!("/api/v1/query_range?{bad}")).await;
        assert_eq!(refused.status, 400, "{bad}: {}", refused.text());
    }
    assert_eq!(fixture.send_request("GET /api/v1/series", &[]).await.status, 401);
}
