//! Simulates the requests of a shop: `frontend` calls `cart`, which uses a database and calls `payment`, which calls a
//! bank.
//!
//! A few cards are declined on any day. Two incidents begin shortly before the demo starts: the payments of one
//! customer fail, and a new version of `cart` runs one statement for each item.

use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue};
use opentelemetry_proto::tonic::logs::v1::{LogRecord, LogsData, ResourceLogs, ScopeLogs};
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::span::{Event, SpanKind};
use opentelemetry_proto::tonic::trace::v1::status::StatusCode;
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, ScopeSpans, Span, Status, TracesData};
use std::collections::BTreeMap;

const MS: u64 = 1_000_000;
/// How long before the start of the demo each incident begins.
const ERRORS_AGO_NS: u64 = 180_000 * MS;
const DEPLOY_AGO_NS: u64 = 120_000 * MS;
const CUSTOMERS: [&str; 6] = ["acme", "globex", "hooli", "initech", "umbrella", "wonka"];
const ITEMS: usize = 30;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Sender {
    name: &'static str,
    version: &'static str,
}

const FRONTEND: Sender = Sender { name: "frontend", version: "3.2.0" };
const PAYMENT: Sender = Sender { name: "payment", version: "2.0.1" };

pub(super) struct Shop {
    random: fastrand::Rng,
    started_at: u64,
    /// The time of the current request's next step, in Unix nanoseconds.
    now: u64,
    trace_id: Vec<u8>,
    /// The spans that have begun and not ended, the outermost first.
    open: Vec<(Sender, Span)>,
    spans: BTreeMap<Sender, Vec<Span>>,
    lines: BTreeMap<Sender, Vec<LogRecord>>,
}

impl Shop {
    /// The random generator has a fixed seed, so all runs have the same IDs.
    pub(super) fn new(started_at: u64) -> Shop {
        let random = fastrand::Rng::with_seed(97);
        let spans = BTreeMap::new();
        Shop { random, started_at, now: 0, trace_id: Vec::new(), open: Vec::new(), spans, lines: BTreeMap::new() }
    }

    /// Plays one request of a customer that begins at the time `at`.
    pub(super) fn request(&mut self, at: u64) {
        self.now = at;
        self.trace_id = self.random.u128(1..).to_be_bytes().into();
        let is_deployed = at + DEPLOY_AGO_NS >= self.started_at;
        let cart = Sender { name: "cart", version: if is_deployed { "1.5.0" } else { "1.4.0" } };
        let customer = CUSTOMERS[self.random.usize(..CUSTOMERS.len())];
        if self.random.bool() {
            self.checkout(cart, customer);
        } else {
            self.show_cart(cart, customer, is_deployed);
        }
    }

    fn show_cart(&mut self, cart: Sender, customer: &str, is_deployed: bool) {
        self.serve(FRONTEND, "GET /cart", customer);
        self.call(FRONTEND, "GET", "cart");
        self.serve(cart, "GET /items", customer);
        self.query(cart, "SELECT", "SELECT id, price FROM items WHERE cart = $1");
        for _ in 0..if is_deployed { ITEMS } else { 0 } {
            self.query(cart, "SELECT", "SELECT stars FROM reviews WHERE item = $1");
        }
        self.log(5, "DEBUG", format!("priced {ITEMS} items for {customer}"));
        self.respond_all(200);
    }

    fn checkout(&mut self, cart: Sender, customer: &str) {
        let order = self.random.u32(100_000..1_000_000);
        let has_bug = customer == "globex" && self.now + ERRORS_AGO_NS >= self.started_at;
        self.serve(FRONTEND, "POST /checkout", customer);
        self.log(9, "INFO", format!("checkout of order {order} started"));
        self.call(FRONTEND, "POST", "cart");
        self.serve(cart, "POST /orders", customer);
        self.query(cart, "INSERT", "INSERT INTO orders VALUES ($1, $2)");
        self.call(cart, "POST", "payment");
        self.serve(PAYMENT, "POST /charge", customer);
        if has_bug {
            self.raise("KeyError", "'vat_id'");
            self.log(17, "ERROR", format!("order {order} of {customer} was not charged: KeyError: 'vat_id'"));
            return self.respond_all(500);
        }
        self.call(PAYMENT, "POST", "bank.example");
        self.now += self.random.u64(20..60) * MS;
        let status = if self.random.u8(..25) == 0 { 402 } else { 200 };
        self.respond(status);
        match status {
            200 => self.log(9, "INFO", format!("order {order} of {customer} was charged")),
            _ => self.log(13, "WARN", format!("order {order}: card declined by the issuer")),
        }
        self.respond_all(status);
    }

    fn begin(&mut self, sender: Sender, name: &str, kind: SpanKind, attributes: Vec<KeyValue>) {
        let span = Span {
            trace_id: self.trace_id.clone(),
            span_id: self.random.u64(1..).to_be_bytes().into(),
            parent_span_id: self.open.last().map(|(_, parent)| parent.span_id.clone()).unwrap_or_default(),
            name: name.into(),
            kind: kind.into(),
            start_time_unix_nano: self.now,
            attributes,
            ..Span::default()
        };
        self.open.push((sender, span));
        self.now += self.random.u64(MS / 2..2 * MS);
    }

    fn serve(&mut self, sender: Sender, route: &str, customer: &str) {
        self.begin(sender, route, SpanKind::Server, vec![text("customer.id", customer)]);
    }

    fn call(&mut self, sender: Sender, method: &str, host: &str) {
        self.begin(sender, method, SpanKind::Client, vec![text("server.address", host)]);
    }

    fn query(&mut self, sender: Sender, operation: &str, statement: &str) {
        let attributes = [("db.system.name", "postgresql"), ("db.namespace", "shop"), ("db.query.text", statement)];
        self.begin(sender, operation, SpanKind::Client, attributes.map(|(key, value)| text(key, value)).into());
        self.now += 2 * MS;
        self.end();
    }

    fn raise(&mut self, name: &str, message: &str) {
        let Some((_, span)) = self.open.last_mut() else { return };
        let attributes = vec![text("exception.type", name), text("exception.message", message)];
        span.events.push(Event { time_unix_nano: self.now, name: "exception".into(), attributes, ..Event::default() });
    }

    fn log(&mut self, severity_number: i32, level: &str, line: String) {
        let Some((sender, span)) = self.open.last() else { return };
        self.lines.entry(*sender).or_default().push(LogRecord {
            time_unix_nano: self.now,
            severity_number,
            severity_text: level.into(),
            body: Some(AnyValue { value: Some(Value::StringValue(line)) }),
            trace_id: span.trace_id.clone(),
            span_id: span.span_id.clone(),
            ..LogRecord::default()
        });
    }

    /// Ends the innermost span. As in OpenTelemetry's SDKs, a status of 4xx is an error only for the client.
    fn respond(&mut self, status: i64) {
        let Some((_, span)) = self.open.last_mut() else { return };
        let has_failed = status >= if span.kind == i32::from(SpanKind::Client) { 400 } else { 500 };
        span.status = has_failed.then(|| Status { code: StatusCode::Error.into(), ..Status::default() });
        span.attributes.push(attribute("http.response.status_code", Value::IntValue(status)));
        self.now += MS / 2;
        self.end();
    }

    fn respond_all(&mut self, status: i64) {
        while !self.open.is_empty() {
            self.respond(status);
        }
    }

    fn end(&mut self) {
        let Some((sender, span)) = self.open.pop() else { return };
        self.spans.entry(sender).or_default().push(Span { end_time_unix_nano: self.now, ..span });
    }

    /// Returns the spans since the last call.
    pub(super) fn take_traces(&mut self) -> TracesData {
        let of_sender = |(sender, spans)| {
            let scope_spans = vec![ScopeSpans { spans, ..ScopeSpans::default() }];
            ResourceSpans { resource: resource(sender), scope_spans, ..ResourceSpans::default() }
        };
        TracesData { resource_spans: std::mem::take(&mut self.spans).into_iter().map(of_sender).collect() }
    }

    /// Returns the log lines since the last call.
    pub(super) fn take_logs(&mut self) -> LogsData {
        let of_sender = |(sender, log_records)| {
            let scope_logs = vec![ScopeLogs { log_records, ..ScopeLogs::default() }];
            ResourceLogs { resource: resource(sender), scope_logs, ..ResourceLogs::default() }
        };
        LogsData { resource_logs: std::mem::take(&mut self.lines).into_iter().map(of_sender).collect() }
    }
}

fn resource(Sender { name, version }: Sender) -> Option<Resource> {
    let attributes =
        vec![text("service.name", name), text("service.namespace", "demo"), text("service.version", version)];
    Some(Resource { attributes, ..Resource::default() })
}

fn text(key: &str, value: &str) -> KeyValue {
    attribute(key, Value::StringValue(value.into()))
}

fn attribute(key: &str, value: Value) -> KeyValue {
    KeyValue { key: key.into(), value: Some(AnyValue { value: Some(value) }), ..KeyValue::default() }
}
