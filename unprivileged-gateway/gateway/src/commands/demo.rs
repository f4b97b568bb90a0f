//! `gateway demo`: sends the traces and logs of a simulated shop over OTLP/HTTP.
//!
//! `frontend` calls `cart`, which calls `payment`. Some payments are slow and a few fail. Each purchase produces spans
//! and log lines with the same trace ID. The random generator has a fixed seed, so all runs look alike.

use anyhow::{Context, bail};
use net::http::{ClientOptions, HttpClient, destination_settings, one_line};
use otlp_types::common::any_value::Value;
use otlp_types::common::{AnyValue, InstrumentationScope, KeyValue, Resource};
use otlp_types::logs::{LogRecord, LogsData, ResourceLogs, ScopeLogs};
use otlp_types::trace::span::SpanKind;
use otlp_types::trace::status::StatusCode;
use otlp_types::trace::{ResourceSpans, ScopeSpans, Span, Status, TracesData};
use prost::Message;
use std::time::Duration;

/// The number of purchases that are backdated over the last two minutes, so that the web UI is not empty at first.
const BACKDATED_PURCHASES: u64 = 60;
const BACKDATED_SPAN_NS: u64 = 120_000_000_000;
const PURCHASE_INTERVAL: Duration = Duration::from_millis(500);

const SERVICES: [&str; 3] = ["frontend", "cart", "payment"];

/// Sends until Ctrl-C. Fails if the endpoint is unreachable or returns an error.
pub async fn run(endpoint: &str) -> anyhow::Result<()> {
    let base = endpoint.trim_end_matches('/');
    if !base.starts_with("http://") && !base.starts_with("https://") {
        bail!("invalid --endpoint {endpoint}: expected an OTLP/HTTP URL, such as http://127.0.0.1:4318");
    }
    let client = HttpClient::new(
        destination_settings(&config::Common::default()),
        ClientOptions::with_timeout(Duration::from_secs(10)),
    );
    let mut random = fastrand::Rng::with_seed(97);
    let now = telemetry::now_ns();
    let mut history = Shop::default();
    for i in 0..BACKDATED_PURCHASES {
        history.purchase(&mut random, now - BACKDATED_SPAN_NS + i * (BACKDATED_SPAN_NS / BACKDATED_PURCHASES));
    }
    history.send(&client, base).await?;
    println!(
        "demo: sent {BACKDATED_PURCHASES} sample traces with their logs to {base}; sending two more per second until \
         Ctrl-C"
    );
    let mut ticks = tokio::time::interval(PURCHASE_INTERVAL);
    loop {
        tokio::select! {
            _ = ticks.tick() => {}
            _ = tokio::signal::ctrl_c() => return Ok(()),
        }
        let mut shop = Shop::default();
        shop.purchase(&mut random, telemetry::now_ns());
        shop.send(&client, base).await?;
    }
}

/// The unsent spans and log lines of each service.
#[derive(Default)]
struct Shop {
    spans: [Vec<Span>; 3],
    lines: [Vec<LogRecord>; 3],
}

impl Shop {
    fn purchase(&mut self, random: &mut fastrand::Rng, at: u64) {
        let trace: Vec<u8> = (0..16).map(|_| random.u8(..)).collect();
        let ids: Vec<Vec<u8>> = (0..3).map(|_| (0..8).map(|_| random.u8(..)).collect()).collect();
        let fails = random.u8(..) < 12;
        let pay_ms = if random.u8(..) < 25 { random.u64(400..900) } else { random.u64(8..60) };
        let cart_ms = pay_ms + random.u64(3..20);
        let front_ms = pay_ms + random.u64(24..40);
        let order = random.u32(10_000..99_999);
        let names = ["POST /checkout", "cart.checkout", "payment.charge"];
        let kinds = [SpanKind::Server, SpanKind::Server, SpanKind::Client];
        let starts = [at, at + 2_000_000, at + 4_000_000];
        for (i, ms) in [front_ms, cart_ms, pay_ms].into_iter().enumerate() {
            let failed = fails && i != 1;
            let status = failed.then(|| Status { code: StatusCode::Error.into(), message: "card declined".into() });
            self.spans[i].push(Span {
                trace_id: trace.clone(),
                span_id: ids[i].clone(),
                parent_span_id: if i == 0 { Vec::new() } else { ids[i - 1].clone() },
                name: names[i].into(),
                kind: kinds[i].into(),
                start_time_unix_nano: starts[i],
                end_time_unix_nano: starts[i] + ms * 1_000_000,
                attributes: vec![
                    text("shop.order", &order.to_string()),
                    number("http.response.status_code", if failed { 402 } else { 200 }),
                ],
                status,
                ..Span::default()
            });
        }
        let mut line = |service: usize, level: i32, after_ms: u64, body: String| {
            self.lines[service].push(LogRecord {
                time_unix_nano: starts[service] + after_ms * 1_000_000,
                severity_number: level,
                severity_text: match level {
                    17 => "ERROR",
                    13 => "WARN",
                    5 => "DEBUG",
                    _ => "INFO",
                }
                .into(),
                body: Some(AnyValue { value: Some(Value::StringValue(body)) }),
                attributes: vec![text("shop.order", &order.to_string())],
                trace_id: trace.clone(),
                span_id: ids[service].clone(),
                ..LogRecord::default()
            });
        };
        line(0, 9, 1, format!("checkout of order {order} started"));
        line(1, 5, 1, format!("order {order}: 3 items priced"));
        match (fails, pay_ms >= 400) {
            (true, _) => line(2, 17, pay_ms, format!("order {order}: card declined by the issuer")),
            (false, true) => line(2, 13, pay_ms, format!("order {order}: the bank took {pay_ms} ms")),
            (false, false) => line(2, 9, pay_ms, format!("order {order} charged in {pay_ms} ms")),
        }
        let done = if fails { "was not paid" } else { "is on its way" };
        line(0, if fails { 13 } else { 9 }, front_ms, format!("order {order} {done} ({front_ms} ms)"));
    }

    async fn send(&mut self, client: &HttpClient, base: &str) -> anyhow::Result<()> {
        let scope =
            || Some(InstrumentationScope { name: "shop".into(), version: "1.0.0".into(), ..Default::default() });
        let traces = TracesData {
            resource_spans: (0..3)
                .map(|i| ResourceSpans {
                    resource: resource(i),
                    scope_spans: vec![ScopeSpans {
                        scope: scope(),
                        spans: std::mem::take(&mut self.spans[i]),
                        ..Default::default()
                    }],
                    ..Default::default()
                })
                .collect(),
        };
        let logs = LogsData {
            resource_logs: (0..3)
                .map(|i| ResourceLogs {
                    resource: resource(i),
                    scope_logs: vec![ScopeLogs {
                        scope: scope(),
                        log_records: std::mem::take(&mut self.lines[i]),
                        ..Default::default()
                    }],
                    ..Default::default()
                })
                .collect(),
        };
        post(client, base, "traces", traces.encode_to_vec()).await?;
        post(client, base, "logs", logs.encode_to_vec()).await
    }
}

fn resource(service: usize) -> Option<Resource> {
    let attributes = vec![text("service.name", SERVICES[service]), text("service.namespace", "demo")];
    Some(Resource { attributes, ..Default::default() })
}

fn text(key: &str, value: &str) -> KeyValue {
    attribute(key, Value::StringValue(value.into()))
}

fn number(key: &str, value: i64) -> KeyValue {
    attribute(key, Value::IntValue(value))
}

fn attribute(key: &str, value: Value) -> KeyValue {
    KeyValue { key: key.into(), value: Some(AnyValue { value: Some(value) }), ..Default::default() }
}

async fn post(client: &HttpClient, base: &str, signal: &str, body: Vec<u8>) -> anyhow::Result<()> {
    let url = format!("{base}/v1/{signal}");
    let content_type = (http::header::CONTENT_TYPE, http::HeaderValue::from_static("application/x-protobuf"));
    let response = client
        .post(&url, [content_type].into_iter().collect(), body.into())
        .await
        .with_context(|| format!("cannot reach {url}; start a gateway with `gateway`, or set --endpoint"))?;
    match response.status {
        200..300 => Ok(()),
        404 => bail!(
            "{url} returned HTTP 404: the gateway does not accept {signal}; add `local_view` or a destination for \
             {signal} to its configuration, or check that --endpoint is its OTLP/HTTP address"
        ),
        status => bail!("{url} returned HTTP {status}: {}", one_line(&response.body)),
    }
}
