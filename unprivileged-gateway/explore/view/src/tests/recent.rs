//! Tests which lines and spans are recent, and that following and counting them needs no copy in memory.

use super::disk_nodes::{Frame, Node};
use super::stored_view::request_frame;
use super::*;
use crate::disk::Pass;
use model::envelope::{FileRef, FrameKind};
use model::signal::Signal;
use wal::{LogOptions, RecentFrames};

fn all_lines(view: &View) -> LogsResponse {
    view.search(&LogQuery { limit: LINES_MAX, ..LogQuery::default() })
}

/// Stores requests of ten numbered lines, one each second, which have about 3 kB each.
fn add_requests(view: &StoredView, numbers: std::ops::Range<u64>) {
    for number in numbers {
        let at = T0 + number * SECOND;
        let records = (0..10).map(|index| record(at, 9, &format!("{number} {index} {}", "x".repeat(300)))).collect();
        view.logs(&intake_meta(at), &request(&[("service.name", "shop")], records));
    }
}

fn add_chunk(view: &StoredView, second: u64, offset: u64, text: &str) {
    let file = Some(FileRef { root: "app".into(), path: "out.log".into(), offset, ..FileRef::default() });
    let intake_meta = IntakeMetadata { file, ..intake_meta(T0 + second * SECOND) };
    assert!(view.store(&Frame { kind: FrameKind::LogChunk, intake_meta, raw: text.into(), items: 1 }));
}

#[test]
fn the_newest_lines_are_shown_up_to_half_of_max_and_take_no_memory() {
    let view = StoredView::new(200_000);
    add_requests(&view, 0..200);

    let stats = view.stats();
    let response = all_lines(&view);
    assert_eq!((stats.bytes, stats.lines + stats.lines_evicted), (0, 2000));
    assert!((270..=330).contains(&stats.lines), "{stats:?}");
    assert_eq!((response.lines.len() as u64, response.covers.evicted), (stats.lines, stats.lines_evicted));
    assert!(response.lines[0].line.starts_with("199 9 "));
    assert_eq!(format!("{}000000", response.covers.from_ms), response.lines.last().unwrap().ts_ns);

    view.expire(T0 + 3600 * SECOND);
    let empty = view.stats();
    assert_eq!((empty.lines, empty.covers, all_lines(&view).total), (0, None, 0));
    assert_eq!(empty.lines_evicted, stats.lines_evicted, "expiry should not count as eviction");
}

#[test]
fn a_wal_without_retention_keeps_the_recent_lines_and_little_more() {
    let recent = RecentFrames { age_ns: 900 * SECOND, bytes: 1 << 20 };
    let view = StoredView::on(Node::with(&|options| LogOptions { recent, ..options }), 1 << 20);
    add_requests(&view, 0..800);

    let stored = view.node.storage.logs[0].1.stats().bytes;
    assert!((1 << 20..3 << 19).contains(&stored), "{stored} bytes");
    assert!((1_450..1_700).contains(&all_lines(&view).total));
}

#[test]
fn lines_that_the_wal_has_deleted_are_not_claimed_to_be_covered() {
    let view = StoredView::on(Node::new(0), 64 << 20);
    add_requests(&view, 0..200);

    let response = all_lines(&view);
    assert!(response.covers.evicted > 0 && response.covers.evicted + response.total == 2000);
    assert_eq!(format!("{}000000", response.covers.from_ms), response.lines.last().unwrap().ts_ns);
}

#[test]
fn logs_cannot_push_traces_out_and_tiny_spans_are_limited_in_number() {
    let view = StoredView::new(51_200);
    for trace in 1..=200 {
        view.traces(&intake_meta(T0), &spans(vec![span(trace, 1, 0, 0, 10)]));
    }
    add_requests(&view, 0..50);

    let listed = view.list_traces(&TraceQuery::default());
    assert_eq!((listed.total, listed.covers.evicted, view.stats().traces_seen), (100, 100, 200));
}

#[test]
fn a_request_larger_than_the_view_is_shown_until_the_next_one_arrives() {
    let view = StoredView::new(4096);
    view.logs(&intake_meta(T0), &request(&[], vec![record(T0, 9, &"x".repeat(10_000))]));
    assert_eq!(all_lines(&view).total, 1);

    view.logs(&intake_meta(T0), &request(&[], vec![record(T0, 9, "next")]));
    assert_eq!(texts(&all_lines(&view)), ["next"]);
}

#[test]
fn an_invalid_request_hides_no_other() {
    let view = shop();
    assert!(!view.store(&request_frame(FrameKind::OtlpLogs, &intake_meta(T0), &[0xff; 40])));
    assert!(!view.store(&request_frame(FrameKind::OtlpTraces, &intake_meta(T0), &[0x0a, 0x7f])));
    add_requests(&view, 2..3);
    assert_eq!((all_lines(&view).total, view.list_traces(&TraceQuery::default()).total), (15, 0));
}

#[tokio::test]
async fn a_line_that_began_before_the_window_or_the_tail_is_whole() {
    let view = StoredView::new(2);
    add_chunk(&view, 0, 0, "first\nsec");
    let mut tail = view.tail(LogFilter::default());
    add_chunk(&view, 1, 9, "ond\nthi");

    assert_eq!(texts(&all_lines(&view)), ["second"]);
    let event = tail.next().await.unwrap();
    assert_eq!((event.lines, event.skipped), (all_lines(&view).lines, 0));
}

#[tokio::test]
async fn a_tail_gets_each_new_matching_line_once_and_counts_what_it_missed() {
    let view = StoredView::new(2 * 256 * 20);
    let add_pair = || view.logs(&intake_meta(T0), &request(&[], vec![record(T0, 9, "fine"), record(T0, 17, "bad")]));
    add_pair();
    let mut tail = view.tail(LogFilter { levels: vec!["error".to_owned()], ..LogFilter::default() });

    // The view has room for ten pairs.
    for (pairs, lines, skipped) in [(1, 1, 0), (10, 10, 0), (13, 10, 6), (1, 1, 0)] {
        for _ in 0..pairs {
            add_pair();
        }
        let event = tail.next().await.unwrap();
        assert_eq!((event.lines.len(), event.skipped), (lines, skipped), "after {pairs} pairs");
        assert!(event.lines.iter().all(|line| line.line == "bad") && event.lines.is_sorted_by_key(|line| &line.id));
    }
}

#[tokio::test]
async fn the_lines_of_several_shards_are_listed_paged_and_followed_in_order_of_arrival() {
    let nodes = [Node::retaining(), Node::retaining()];
    let mut storage = nodes[0].storage.clone();
    storage.logs = nodes.iter().map(|node| node.storage.logs[0].clone()).collect();
    let view = View::new(64 << 20, Duration::from_secs(900));
    view.read_from(storage);
    let mut pass = Pass::new(&view.0.storage.lock().clone(), Signal::Logs, Some(view.clone()), &nodes[0].searcher);
    let mut tail = view.tail(LogFilter::default());

    for (number, shard) in (0..).zip([1, 0, 0, 1, 1, 0]) {
        let at = T0 + number * SECOND / 2;
        let raw = request(&[], vec![record(at, 9, &number.to_string())]);
        let seq = nodes[shard].store(&request_frame(FrameKind::OtlpLogs, &intake_meta(at), &raw));
        assert!(pass.add(shard, &nodes[shard].storage.logs[0].1.reader(seq).read(1).unwrap().frames[0], true));
    }

    let first = view.search(&LogQuery { limit: 4, ..LogQuery::default() });
    let before = LineId::parse(&first.lines[3].id);
    let second = view.search(&LogQuery { limit: 4, before, ..LogQuery::default() });
    assert_eq!([texts(&first), texts(&second)].concat(), ["5", "4", "3", "2", "1", "0"]);

    let followed: Vec<_> = tail.next().await.unwrap().lines.into_iter().map(|line| line.line).collect();
    assert_eq!(followed, ["0", "1", "2", "3", "4", "5"]);
}

#[test]
fn a_frame_that_the_view_has_not_taken_is_not_shown() {
    let view = StoredView::new(64 << 20);
    let with_text = |text| request(&[], vec![record(T0, 9, text)]);
    view.logs(&intake_meta(T0), &with_text("before"));
    view.node.store(&request_frame(FrameKind::OtlpLogs, &intake_meta(T0), &with_text("skipped")));
    view.logs(&intake_meta(T0), &with_text("after"));
    assert_eq!(texts(&all_lines(&view)), ["after", "before"]);
}

#[tokio::test]
async fn lines_that_are_damaged_later_are_counted() {
    let view = StoredView::new(64 << 20);
    let mut tail = view.tail(LogFilter::default());
    for text in ["first", "damaged", "last"] {
        view.logs(&intake_meta(T0), &request(&[], vec![record(T0, 9, text)]));
    }
    let name = format!("{:016x}.seg", view.node.storage.logs[0].1.segments()[0].number);
    let at = memchr::memmem::find(&view.node.disks[0].content(&name).unwrap(), b"damaged").unwrap();
    assert!(view.node.disks[0].flip(&name, at, 0));

    let response = all_lines(&view);
    assert_eq!((texts(&response), response.covers.evicted), (vec!["last", "first"], 1));
    assert_eq!(tail.next().await.unwrap().skipped, 1);
}

#[test]
fn the_figures_count_every_line_and_every_error() {
    let view = view();
    let at = |ms: u64| T0 + ms * 1_000_000;
    let records = (0..3000).map(|ms| record(at(ms), if ms % 100 == 57 { 17 } else { 9 }, "served")).collect();
    view.logs(&intake_meta(at(3000)), &request(&[("service.name", "shop")], records));

    let summary = service_page(&view, "shop", "", at(3000) / 1_000_000).unwrap().summary;
    assert_eq!(summary.error_trend.iter().sum::<u64>(), 30);
    assert_eq!((summary.lines_per_s / summary.error_lines_per_s).round(), 100.0);
}

#[test]
fn the_lines_of_a_service_name_its_pods_and_its_processes_on_this_host() {
    let view = view();
    let send = |peer: &str, service, resource: &[(&str, &str)]| {
        let resource = [&[("service.name", service)], resource].concat();
        let intake_meta = IntakeMetadata { peer: peer.to_owned(), ..intake_meta(T0) };
        view.logs(&intake_meta, &request(&resource, vec![record(T0, 9, "served")]));
    };
    send("10.0.0.1", "shop", &[("k8s.namespace.name", "web"), ("k8s.pod.name", "shop-0")]);
    send("10.0.0.1", "bank", &[("process.pid", "7")]);
    assert_eq!(view.instances_of("shop"), [api::Instance::Pod { namespace: "web".into(), pod: "shop-0".into() }]);
    assert_eq!(view.instances_of("bank"), []);

    send("127.0.0.1", "bank", &[("process.pid", "7")]);
    assert_eq!(view.instances_of("bank"), [api::Instance::Process { pid: 7 }]);
}

#[test]
fn hidden_traces_of_the_gateway_do_not_count_as_stored() {
    let view = StoredView::new(1 << 20);
    let mut own = TracesData::decode(&*spans(vec![span(1, 1, 0, 0, 10)])).unwrap();
    own.resource_spans[0].resource.as_mut().unwrap().attributes =
        attributes(&[("service.name", telemetry::OWN_SERVICE)]);
    view.own_traces(&own.encode_to_vec(), 1, T0);
    let total = |without_own| view.list_traces(&TraceQuery { without_own, ..TraceQuery::default() }).total;
    assert_eq!([total(false), total(true)], [1, 0]);
}

#[test]
fn own_spans_are_listed_only_in_the_range_that_has_all_other_spans() {
    let view = StoredView::new(2 * 256 * 64);
    view.own_traces(&spans(vec![span(201, 1, 0, 0, 10)]), 1, T0);
    assert_eq!(ids(&view.list_traces(&TraceQuery { limit: 9, ..TraceQuery::default() })), ["c9"]);

    for trace in 1..=100 {
        view.traces(&intake_meta(T0 + u64::from(trace) * SECOND), &spans(vec![span(trace, 1, 0, 0, 10)]));
    }
    let listed = view.list_traces(&TraceQuery::default());
    assert_eq!((listed.total, listed.covers.from_ms), (64, (T0 + 37 * SECOND) / 1_000_000));
    assert_eq!(view.stats().traces_seen, 101);
}
