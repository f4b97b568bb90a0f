//! Tests the queries that lead from a symptom to its cause: patterns, the lines around a line, and lists of traces.

use super::*;
use api::LogPattern;
use std::collections::HashSet;

fn add(view: &StoredView, service: &str, severity: i32, lines: impl IntoIterator<Item = String>) {
    let records = lines.into_iter().map(|line| record(T0, severity, &line)).collect();
    view.logs(&intake_meta(T0), &request(&[("service.name", service)], records));
}

/// Returns a word without digits that differs for each number.
fn word(number: usize) -> String {
    number.to_string().bytes().map(|digit| char::from(digit - b'0' + b'a')).collect()
}

fn selected(view: &View, row: &LogPattern) -> u64 {
    query(view, LogFilter { pattern: PatternFilter::parse(&row.filter), ..LogFilter::default() }).matched
}

#[test]
#[ignore = "slow"]
fn each_pattern_is_one_row_whose_filter_selects_the_lines_that_it_counts() {
    for seed in 0..20 {
        let view = view();
        let mut random = fastrand::Rng::with_seed(seed);
        let words = ["at", "GET", "ok", "Unknown", "Foo.java:12", "7", "<*>", ""];
        let mut line =
            || (0..random.usize(..5)).map(|_| words[random.usize(..words.len())]).collect::<Vec<_>>().join(" ");
        for service in ["a", "", "a"] {
            add(&view, service, 9, (0..100).map(|_| line()));
        }
        let rows = view.patterns(&LogFilter::default()).patterns;
        let distinct: HashSet<_> = rows.iter().map(|row| (&row.service, &row.pattern)).collect();
        assert_eq!((distinct.len(), rows.iter().map(|row| row.count).sum::<u64>()), (rows.len(), 300), "seed {seed}");
        for row in &rows {
            assert_eq!(selected(&view, row), row.count, "seed {seed}: {row:?}");
        }
    }
}

#[test]
fn an_error_has_its_pattern_among_any_number_of_other_lines() {
    let view = view();
    add(&view, "billing", 17, ["card expired".to_owned()]);
    add(&view, "noisy", 17, (0..900).map(word));
    for service in ["billing", "front", "orders"] {
        add(&view, service, 9, (0..900).map(word));
    }
    add(&view, "noisy", 17, ["pool exhausted after 30 s".to_owned()]);
    let response = view.patterns(&LogFilter::default());
    for pattern in ["card expired", "pool exhausted after <*> s"] {
        assert!(response.patterns.iter().any(|row| row.pattern == pattern), "{pattern}");
    }
    assert_eq!((response.patterns.len(), response.other), (701, 2901));
}

/// Returns the patterns of one service's lines with their counts, the most frequent first.
fn patterns_of<'a>(lines: impl IntoIterator<Item = &'a str>) -> Vec<String> {
    let view = view();
    add(&view, "orders", 9, lines.into_iter().map(str::to_owned));
    let rows = view.patterns(&LogFilter::default()).patterns;
    rows.iter().map(|row| format!("{}: {}", row.count, row.pattern)).collect()
}

#[test]
fn similar_lines_are_merged_and_a_line_counts_for_the_most_specific_pattern() {
    assert_eq!(patterns_of(["served cart for ann", "served cart for bob"]), ["2: served cart for <*>"]);
    assert_eq!(patterns_of(["a b c d", "a 1 c d", "a b 1 2"]), ["2: a <*> c d", "1: a b <*> <*>"]);
}

#[test]
fn patterns_come_from_the_message_in_every_format() {
    let formats: [fn(&str) -> String; 3] = [
        |text| format!(r#"{{"level":"info","time":1,"logger":"app","pad":"{}","msg":"{text}"}}"#, "x ".repeat(900)),
        |text| format!(r#"ts=1 level=info logger=app caller=main msg="{text}" user=7"#),
        |text| format!("2026-03-01 10:00:00,000 - shop - INFO - {text}"),
    ];
    for format in formats {
        let lines = ["cache hit", "cache hit", "password changed"].map(format);
        assert_eq!(patterns_of(lines.iter().map(String::as_str)), ["2: cache hit", "1: password changed"]);
    }
}

#[test]
fn requests_differ_in_method_route_and_status_and_a_frequent_text_keeps_its_pattern() {
    let access = |request: &str, status| {
        format!(r#"10.0.0.1 - - [01/Mar/2026:10:00:00 +0000] "{request} HTTP/1.1" {status} 2 "-" "curl""#)
    };
    let requests = [("GET /items/7?a=1", 200), ("GET /items/8", 200), ("GET /items/8", 304), ("PUT /items/8", 200)];
    let lines: Vec<String> =
        requests.into_iter().chain([("GET /orders/8", 200)]).map(|it| access(it.0, it.1)).collect();
    assert_eq!(
        patterns_of(lines.iter().map(String::as_str)),
        ["2: GET /items/<*> 200", "1: GET /items/<*> 304", "1: GET /orders/<*> 200", "1: PUT /items/<*> 200"]
    );

    let rare = ["served the cart of bob", "served the cart of eve"];
    assert_eq!(
        patterns_of(["served the cart of monitor"; 50].into_iter().chain(rare)),
        ["50: served the cart of monitor", "2: served the cart of <*>"]
    );
    assert_eq!(patterns_of([rare[0], rare[1], "served the cart of ann"].repeat(50)), ["150: served the cart of <*>"]);
}

#[test]
fn lines_without_a_constant_word_take_one_place_among_the_patterns() {
    assert_eq!(patterns_of(["card expired"].into_iter().chain(["7"; 300])), ["300: <*>", "1: card expired"]);
}

#[test]
#[ignore = "slow"]
fn patterns_are_counted_exactly_until_the_texts_are_too_many() {
    let view = view();
    add(&view, "orders", 17, vec!["card expired".to_owned(); 7]);
    add(&view, "orders", 9, vec!["served".to_owned(); 21_000]);
    let response = view.patterns(&LogFilter::default());
    assert_eq!((response.sampled, response.matched, response.patterns[1].count), (false, 21_007, 7));
    add(&view, "orders", 9, (0..12_000).map(|number| format!("served the cart of {}", word(number))));
    let response = view.patterns(&LogFilter::default());
    let counts: Vec<u64> = response.patterns.iter().map(|row| row.count).collect();
    assert_eq!((response.sampled, counts), (true, vec![21_000, 12_000, 7]));
}

#[test]
fn the_lines_around_a_line_are_limited_in_number_and_size() {
    let around = |lines: usize, bytes: usize| {
        let view = view();
        for (severity, count) in [(9, lines), (17, 1), (9, lines)] {
            add(&view, "orders", severity, vec!["x".repeat(bytes); count]);
        }
        let error = query(&view, LogFilter { levels: vec!["error".into()], ..LogFilter::default() }).lines.remove(0);
        let around = view.around(LineId::parse(&error.id).unwrap(), usize::MAX).unwrap();
        (around.lines.len(), around.has_earlier, around.has_later)
    };
    assert_eq!([around(3, 1), around(600, 1)], [(7, false, false), (LINES_MAX + 1, true, true)]);
    assert!(matches!(around(200, 30_000), (250..300, true, true)));
}

#[test]
fn the_lines_around_a_line_are_those_of_its_own_stream() {
    let view = view();
    for number in 0..9 {
        add(&view, "orders", if number == 1 { 17 } else { 9 }, [format!("own {number}")]);
        add(&view, "front", 9, ["other".to_owned()]);
        let replica = request(&[("service.name", "orders"), ("k8s.pod.name", "replica")], vec![record(T0, 9, "other")]);
        view.logs(&intake_meta(T0), &replica);
    }
    let error = query(&view, LogFilter { levels: vec!["error".into()], ..LogFilter::default() }).lines.remove(0);
    let around = view.around(LineId::parse(&error.id).unwrap(), 2).unwrap();
    let lines: Vec<_> = around.lines.iter().map(|line| (&*line.line, line.is_context)).collect();
    assert_eq!(lines, [("own 0", true), ("own 1", false), ("own 2", true), ("own 3", true)]);
    assert_eq!((around.has_earlier, around.has_later), (false, true));
    assert!(view.around(LineId::parse(&"f".repeat(24)).unwrap(), 2).is_none());
}

fn add_span(view: &StoredView, service: &str, second: u64, span: Span) {
    let resource = Some(Resource { attributes: attributes(&[("service.name", service)]), ..Resource::default() });
    let scope_spans = vec![ScopeSpans { spans: vec![span], ..ScopeSpans::default() }];
    let resource_spans = vec![ResourceSpans { resource, scope_spans, ..ResourceSpans::default() }];
    let request = TracesData { resource_spans }.encode_to_vec();
    view.traces(&intake_meta(T0 + second * SECOND), &request);
}

#[test]
fn a_minus_excludes_a_whole_trace_and_a_service_is_ranked_by_its_own_span() {
    let view = view();
    for (trace, name, whole_ms, own_ms) in [(1, "GET /history", 579, 16), (2, "GET /pay", 300, 290)] {
        add_span(&view, "front", 0, Span { name: name.into(), ..span(trace, 1, 0, 0, whole_ms) });
        add_span(&view, "billing", 0, span(trace, 2, 1, 0, own_ms));
    }
    let durations = |query: TraceQuery| -> Vec<_> {
        let query = TraceQuery { order: TraceOrder::Slowest, limit: 9, ..query };
        view.list_traces(&query).traces.iter().map(|row| (row.duration_ms, row.service_ms)).collect()
    };
    assert_eq!(durations(TraceQuery { q: "-history".into(), ..TraceQuery::default() }), [(300.0, None)]);
    assert_eq!(durations(TraceQuery { q: "history service=billing".into(), ..TraceQuery::default() }), []);
    let billing = TraceQuery { service: "billing".into(), ..TraceQuery::default() };
    assert_eq!(durations(billing.clone()), [(300.0, Some(290.0)), (579.0, Some(16.0))]);
    assert_eq!(durations(TraceQuery { min_ms: 100.0, ..billing }), [(300.0, Some(290.0))]);
}

#[test]
fn the_overview_has_the_slowest_and_a_failed_trace_of_every_period() {
    let view = view();
    for trace in 1..=200 {
        let status = (trace == 3).then(|| Status { code: 2, ..Status::default() });
        add_span(&view, "front", u64::from(trace - 1), Span { status, ..span(trace, 1, 0, 0, trace.into()) });
    }
    let overview = view.list_traces(&TraceQuery { limit: 5, with_overview: true, ..TraceQuery::default() }).overview;
    let durations: Vec<f64> = overview.iter().map(|row| row.duration_ms).collect();
    assert_eq!((&durations[..7], durations.len()), (&[1.0, 3.0, 6.0, 10.0, 11.0, 16.0, 20.0][..], 61));
}
