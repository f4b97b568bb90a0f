//! Tests the details of one service and the map from OTLP requests, and that each search finds what was counted.

use super::*;
use ::metrics::spans::{Analyzer, Input};
use api::{NodeKind, ServiceResponse};
use opentelemetry_proto::tonic::trace::v1::span::Event;

const CLIENT: i32 = 3;
const PRODUCER: i32 = 4;
const CONSUMER: i32 = 5;

struct System {
    view: StoredView,
    analyzer: Analyzer,
    second: u64,
}

impl System {
    fn new() -> System {
        System { view: view(), analyzer: Analyzer::for_view(1), second: 0 }
    }

    fn now(&self) -> u64 {
        T0 + self.second * SECOND
    }

    /// Adds one trace, one second after the previous one.
    fn add(&mut self, spans: Vec<(&str, Span)>) {
        let shift = self.second * SECOND;
        self.second += 1;
        let trace_id = u128::from(self.second).to_be_bytes().to_vec();
        let of = |(service, span): (&str, Span)| ResourceSpans {
            resource: Some(Resource { attributes: attributes(&[("service.name", service)]), ..Resource::default() }),
            scope_spans: vec![ScopeSpans {
                spans: vec![Span {
                    trace_id: trace_id.clone(),
                    start_time_unix_nano: span.start_time_unix_nano + shift,
                    end_time_unix_nano: span.end_time_unix_nano + shift,
                    ..span
                }],
                ..Default::default()
            }],
            ..ResourceSpans::default()
        };
        let raw = TracesData { resource_spans: spans.into_iter().map(of).collect() }.encode_to_vec();
        let now = self.now();
        let intake_meta = intake_meta(self.now());
        self.view.traces(&intake_meta, &raw);
        self.analyzer.read(&Input::new(&raw, &intake_meta), now);
        self.analyzer.expire(now);
        self.view.facts(&self.analyzer.take_facts(), now);
    }

    fn page(&self, route: &str) -> ServiceResponse {
        service_page(&self.view, "orders", route, self.now() / 1_000_000).unwrap()
    }

    fn found(&self, service: &str, q: &str) -> u64 {
        self.view.list_traces(&TraceQuery { service: service.into(), q: q.into(), ..TraceQuery::default() }).matched
    }
}

/// The numbers from which the ids of a span and of its parent are made.
struct SpanIds {
    id: u8,
    parent: u8,
}

fn named(name: &str, kind: i32, SpanIds { id, parent }: SpanIds, ms: u64, pairs: &[(&str, &str)]) -> Span {
    Span { name: name.into(), kind, attributes: attributes(pairs), ..span(0, id, parent, 0, ms) }
}

fn failed(span: Span) -> Span {
    Span { status: Some(Status { code: 2, ..Status::default() }), ..span }
}

/// Of four requests, one reads the history. From second 300 on that is slow, and the orders of one tenant fail.
fn orders(seconds: u64) -> System {
    let mut system = System::new();
    let mut random = fastrand::Rng::with_seed(1);
    for second in 0..seconds {
        let (route, sql, ms) = match second % 4 {
            0 => (
                "GET /history",
                format!("SELECT \"e\".\"id\" FROM e WHERE n = {second}"),
                20 + 900 * u64::from(second >= 300),
            ),
            _ => ("POST /orders", format!("INSERT INTO o VALUES ('{second}')"), 5),
        };
        let tenant = ["acme corp", "b", "c", "d", "e"][second as usize % 5];
        let port = random.u16(..).to_string();
        let has_failed = second >= 300 && second % 5 == 0 && second % 4 != 0;
        let status = if has_failed { "500" } else { "200" };
        let zone = ["x", "y"][random.usize(..2)];
        let pairs =
            [("http.route", route), ("tenant", tenant), ("port", &port), ("zone", zone), ("http.status_code", status)];
        let mut request = named(route, 2, SpanIds { id: 1, parent: 0 }, ms + 10, &pairs);
        let mut query = named(
            "SQL",
            CLIENT,
            SpanIds { id: 2, parent: 1 },
            ms,
            &[("db.system", "postgresql"), ("db.statement", &sql)],
        );
        if has_failed {
            let pairs = [("exception.type", "KeyError"), ("exception.message", "'vat'\nmore")];
            query.events = vec![Event { name: "exception".into(), attributes: attributes(&pairs), ..Event::default() }];
            request = failed(Span { events: query.events.clone(), ..request });
        }
        system.add(vec![("orders", request), ("orders", query)]);
    }
    system
}

#[test]
#[ignore = "slow"]
fn the_page_names_the_statement_the_exception_and_what_differs() {
    for seconds in [420, 1500] {
        let system = orders(seconds);
        let page = system.page("");
        let texts: Vec<_> = page.statements.iter().map(|row| (&*row.text, row.max_ms)).collect();
        assert_eq!(texts, [("SELECT \"e\".\"id\" FROM e WHERE n = ?", 920.0), ("INSERT INTO o VALUES (?)", 5.0)]);
        assert!(page.statements[0].p95_ms > 870.0);
        for row in &page.statements {
            assert_eq!(system.found("orders", &row.search), row.calls);
        }
        let [exception] = &page.exceptions[..] else { panic!("{:?}", page.exceptions) };
        assert_eq!(
            (&*exception.name, &*exception.message, exception.traces),
            ("KeyError", "'vat'", page.failed.requests)
        );
        assert_eq!(system.found("orders", &exception.traces_search), exception.traces);
        for (comparison, key, value) in
            [(&page.slow, "span.request", "GET /history"), (&page.failed, "tenant", "acme corp")]
        {
            let first = &comparison.differences[0];
            assert_eq!((&*first.key, &*first.value, first.requests), (key, value, comparison.requests));
            assert_eq!(system.found("orders", &first.search), first.requests + first.others);
            assert!(comparison.differences.iter().all(|row| ["span.request", "tenant"].contains(&&*row.key)));
        }
        assert_eq!(page.slow_above_ms.map(|ms| ms.round()), Some(60.0));
        let routes: Vec<_> = page.routes.iter().map(|route| (&*route.name, route.figures.change)).collect();
        assert_eq!(
            routes,
            [("POST /orders", api::ServiceChange::MoreErrors), ("GET /history", api::ServiceChange::Slower)]
        );
    }
}

#[test]
fn a_route_has_only_the_spans_below_its_requests() {
    let system = orders(420);
    let page = system.page("GET /history");
    assert_eq!((page.statements.len(), page.exceptions.len(), page.slow.requests, page.slow.others), (1, 0, 30, 75));
    assert_eq!(system.found("orders", &page.requests.search), 105);
    let now_ms = system.now() / 1_000_000;
    assert_eq!(service_page(&system.view, "orders", "GET /", now_ms).err(), Some(UnknownService::Route));
    let nearest = Some("orders".into());
    assert_eq!(service_page(&system.view, "ordres", "", now_ms).err(), Some(UnknownService::Name { nearest }));
}

#[test]
fn exceptions_are_also_found_in_attributes_and_stack_traces_of_log_records() {
    let view = view();
    let typed = LogRecord { attributes: attributes(&[("exception.type", "Timeout")]), ..record(T0, 13, "gave up") };
    let java = "request failed\njava.io.IOException: disk full\n\tat A.b(A.java:1)\nCaused by: x.InnerError: no";
    let python =
        "Traceback (most recent call last):\nKeyError: 'a'\n\nTraceback (most recent call last):\nValueError: b";
    let others =
        [(17, java), (17, java), (17, python), (9, "handled KeyError: 'a'"), (17, "Internal Server Error: /x")];
    let records = others.into_iter().map(|(level, text)| record(T0, level, text)).chain([typed]).collect();
    view.logs(&intake_meta(T0), &request(&[("service.name", "orders")], records));
    let exceptions = service_page(&view, "orders", "", T0 / 1_000_000).unwrap().exceptions;
    let rows: Vec<_> = exceptions.iter().map(|row| (&*row.name, &*row.message, row.lines)).collect();
    assert_eq!(rows, [("java.io.IOException", "disk full", 2), ("Timeout", "gave up", 1), ("ValueError", "b", 1)]);
    for row in exceptions {
        assert_eq!(query(&view, LogFilter { q: row.lines_search, ..LogFilter::default() }).matched, row.lines);
    }
}

#[test]
#[ignore = "slow"]
fn the_map_has_databases_and_queues_and_names_a_callee_that_is_down() {
    let mut system = System::new();
    let address = [("server.address", "10.0.0.7"), ("server.port", "8081")];
    let queue = [("messaging.system", "kafka"), ("messaging.destination.name", "mail")];
    for second in 0..420 {
        let root = named("POST /", 2, SpanIds { id: 1, parent: 0 }, 30, &[]);
        let call = named("POST", CLIENT, SpanIds { id: 2, parent: 1 }, 9, &address);
        let mut spans = vec![
            (
                "orders",
                named(
                    "SELECT",
                    CLIENT,
                    SpanIds { id: 4, parent: 1 },
                    2,
                    &[("db.system", "postgresql"), ("db.name", "shop")],
                ),
            ),
            ("orders", named("send", PRODUCER, SpanIds { id: 5, parent: 1 }, 1, &queue)),
            ("mailer", named("process", CONSUMER, SpanIds { id: 6, parent: 5 }, 80, &queue)),
        ];
        spans.extend(match second {
            0..240 => vec![
                ("orders", root),
                ("orders", call),
                ("billing", named("charge", 2, SpanIds { id: 3, parent: 2 }, 8, &[])),
            ],
            _ => vec![("orders", failed(root)), ("orders", failed(call))],
        });
        system.add(spans);
    }
    let now_ms = system.now() / 1_000_000;
    let map = system.view.service_counts(&crate::LiveQuery::default(), now_ms).map(now_ms, &Evidence::default());
    let mut calls: Vec<_> = map.calls.iter().map(|call| (&*call.from.name, &*call.to.name, call.to.kind)).collect();
    calls.sort();
    let service = NodeKind::Service;
    let database = NodeKind::Database;
    let queue = NodeKind::Queue;
    let expected = [
        ("mail", "mailer", service),
        ("orders", "billing", service),
        ("orders", "mail", queue),
        ("orders", "shop", database),
    ];
    assert_eq!((&calls[..], map.nodes.len()), (&expected[..], 5));
    assert!(map.calls.iter().all(|call| system.found(&call.service, &call.search) == 420));
    assert!(map.calls.iter().all(|call| (call.figures.requests_per_s - 1.0).abs() < 0.04), "{:?}", map.calls);
    let incidents = Vec::from_iter(map.causes.iter().map(|cause| (&*cause.origin.name, cause.examined)));
    assert_eq!(incidents, [("billing", 0)], "without traces, only the marked call should be an incident");
}
