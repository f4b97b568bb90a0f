//! Tests of searches of the WAL: what the index saves, damage, copies and limits.

use super::disk_nodes::{Frame, Node, all_pages, first_page, parsed};
use super::*;
use crate::disk::{Order, Records, Request, SpanDetail, Stopped, TraceSummaries};
use model::envelope::{FileRef, FrameKind};
use model::signal::Signal;
use store::release::Selection;

pub(super) fn spans_request(resource: &[(&str, &str)], spans: Vec<Span>) -> Vec<u8> {
    let resource = Some(Resource { attributes: attributes(resource), ..Resource::default() });
    let scope_spans = vec![ScopeSpans { spans, ..ScopeSpans::default() }];
    let resource_spans = vec![ResourceSpans { resource, scope_spans, ..ResourceSpans::default() }];
    TracesData { resource_spans }.encode_to_vec()
}

fn frame(received_at: u64, service: &str, records: Vec<LogRecord>) -> Frame {
    let items = records.len();
    let raw = request(&[("service.name", service), ("k8s.pod.name", service)], records);
    Frame { kind: FrameKind::OtlpLogs, intake_meta: intake_meta(received_at), raw, items }
}

/// Stores 300 requests of 10 lines, one every 100 ms. Only the 100th has a failure, and it has a service of its own.
fn fill(node: &Node) {
    for number in 0..300 {
        let at = T0 + number * SECOND / 10;
        let line = |index| match number {
            100 => LogRecord { trace_id: vec![7; 16], ..record(at + index, 17, "Deadlocked order=480100") },
            _ => record(at + index, 9, &format!("served {number:0100}")),
        };
        node.store(&frame(at, if number == 100 { "bank" } else { "shop" }, (0..10).map(line).collect()));
    }
}

fn lines(filter: LogFilter) -> Request {
    first_page(Records::Lines { filter, with_context: false }, Order::Newest, 500)
}

/// Damages the first frame of the first segment.
fn damage_first_frame(node: &Node) {
    let segment = &node.storage.logs[0].1.segments()[0];
    let name = format!("{:016x}.seg", segment.number);
    let at = memchr::memmem::find(&node.disks[0].content(&name).unwrap(), b"served").unwrap();
    assert!(node.disks[0].flip(&name, at, 0));
}

#[tokio::test]
async fn a_block_that_the_index_excludes_is_not_read() {
    let node = [Node::retaining()];
    fill(&node[0]);
    node[0].index().await;
    // The index does not know of this damage, so only a search that reads the block reports it.
    damage_first_frame(&node[0]);
    let none = LogFilter::default;
    for request in [
        lines(LogFilter { q: "deadlock".into(), ..none() }),
        lines(LogFilter { levels: vec!["error".into()], ..none() }),
        lines(LogFilter { services: vec!["bank".into()], ..none() }),
        lines(LogFilter { trace_id: "07".repeat(16), ..none() }),
        lines(LogFilter { from_ms: Some(T0 / 1_000_000 + 10_000), to_ms: Some(T0 / 1_000_000 + 10_000), ..none() }),
        lines(LogFilter { place: PodFilter { pod: "bank".into(), ..PodFilter::default() }, ..none() }),
        lines(LogFilter { q: "480100".into(), ..none() }),
        lines(LogFilter { q: "order=480100 OR 9f86d081-884c-7d65-9a2f-eaa0c55ad015".into(), ..none() }),
    ] {
        let (records, unreadable) = all_pages(&node, request.clone()).await;
        assert_eq!((records.len(), unreadable), (10, 0), "{:?}", request.records);
    }
    let (records, unreadable) = all_pages(&node, lines(none())).await;
    assert_eq!((records.len(), unreadable), (2_990, 10));
}

#[tokio::test]
async fn the_keys_stay_in_use_if_the_texts_cannot_be_written() {
    let node = [Node::retaining()];
    fill(&node[0]);
    node[0].searcher.update_index_at(node[0].storage.clone(), telemetry::now_ns()).await.unwrap();
    for file in node[0].index_files() {
        std::fs::create_dir(file.with_added_extension("new")).unwrap();
    }
    node[0].index().await;

    damage_first_frame(&node[0]);
    let of_trace = all_pages(&node, lines(LogFilter { trace_id: "07".repeat(16), ..Default::default() })).await;
    let of_text = all_pages(&node, lines(LogFilter { q: "480100".into(), ..Default::default() })).await;
    assert_eq!([of_trace, of_text].map(|(records, unreadable)| (records.len(), unreadable)), [(10, 0), (10, 10)]);
}

#[tokio::test]
async fn texts_are_indexed_only_some_seconds_after_a_search_for_one() {
    let node = [Node::retaining()];
    fill(&node[0]);
    let update_in = |seconds: u64| {
        node[0].searcher.update_index_at(node[0].storage.clone(), telemetry::now_ns() + seconds * SECOND)
    };
    let index_bytes = || node[0].index_files().iter().map(|file| file.metadata().unwrap().len()).sum::<u64>();
    update_in(0).await.unwrap();
    let of_keys = index_bytes();

    // Keys need no texts, so neither this search nor the time adds any.
    assert_eq!(
        all_pages(&node, lines(LogFilter { trace_id: "07".repeat(16), ..Default::default() })).await.0.len(),
        10
    );
    update_in(3600).await.unwrap();
    assert!(of_keys > 0 && index_bytes() == of_keys);

    let searched_at = telemetry::now_ns();
    for q in ["deadlock", "480100"] {
        assert_eq!(all_pages(&node, lines(LogFilter { q: q.into(), ..Default::default() })).await.0.len(), 10);
    }
    node[0].searcher.update_index_at(node[0].storage.clone(), searched_at + 2 * SECOND).await.unwrap();
    assert_eq!(index_bytes(), of_keys);
    update_in(3600).await.unwrap();

    // The index does not know of this damage, so only a search that reads the block reports it.
    damage_first_frame(&node[0]);
    let (records, unreadable) = all_pages(&node, lines(LogFilter { q: "480100".into(), ..Default::default() })).await;
    assert_eq!((records.len(), unreadable), (10, 0));
}

#[tokio::test]
async fn a_number_is_found_in_every_form_without_an_index() {
    let node = [Node::retaining()];
    let with = |value| LogRecord { attributes: vec![typed("order", value)], ..record(T0, 9, "paid") };
    let list = opentelemetry_proto::tonic::common::v1::ArrayValue {
        values: vec![AnyValue { value: Some(Any::IntValue(480_100)) }],
    };
    let matching = vec![
        record(T0, 9, "order 480100"),
        record(T0, 9, "order 480\x1b[1m100"),
        with(Any::IntValue(480_100)),
        with(Any::IntValue(-480_100)),
        with(Any::DoubleValue(480_100.5)),
        with(Any::ArrayValue(list)),
    ];
    node[0].store(&frame(T0, "shop", matching));
    node[0].store(&frame(T0, "shop", vec![record(T0, 9, "order 1480100"), with(Any::IntValue(480_101))]));
    node[0].store(&frame(T0, "480100", vec![record(T0, 9, "in its sender")]));

    for (q, found) in [("480100", 6), ("pod=480100", 1)] {
        assert_eq!(
            all_pages(&node, lines(LogFilter { q: q.into(), ..Default::default() })).await.0.len(),
            found,
            "{q}"
        );
    }
}

#[tokio::test]
async fn of_a_block_only_the_sections_with_the_service_and_the_level_are_read() {
    let node = [Node::retaining()];
    fill(&node[0]);
    node[0].index().await;
    for segment in node[0].storage.logs[0].1.segments() {
        let name = format!("{:016x}.seg", segment.number);
        for number in [98, 102] {
            let text = format!("served {number:0100}");
            if let Some(at) = memchr::memmem::find(&node[0].disks[0].content(&name).unwrap(), text.as_bytes()) {
                assert!(node[0].disks[0].flip(&name, at, 0));
            }
        }
    }
    let (records, unreadable) = all_pages(&node, lines(LogFilter { q: "deadlock".into(), ..Default::default() })).await;
    assert!(records.len() == 10 && unreadable > 0, "a damaged frame should be in the same block");
    let errors = LogFilter { levels: vec!["error".into()], ..Default::default() };
    let (records, unreadable) = all_pages(&node, lines(errors)).await;
    assert_eq!((records.len(), unreadable), (10, 0));
}

#[tokio::test]
async fn a_release_reads_only_the_blocks_that_may_have_its_records() {
    let node = Node::retaining();
    fill(&node);
    let mention = format!("retrying trace={}", "ab12".repeat(8));
    let mentioned_in = node.store(&frame(T0 + 30 * SECOND, "shop", vec![record(T0, 9, &mention)]));
    fill(&node);
    node.index().await;
    let bank = node.storage.logs[0].1.segments()[0].seqs.start + 100;
    let all = Selection::default();
    for (selection, seq) in [
        (Selection { trace_id: Some([7; 16]), ..all.clone() }, bank),
        (Selection { trace_id: store::release::trace_id(&"ab12".repeat(8)), ..all.clone() }, mentioned_in),
        (Selection { pod: "bank".into(), time: T0 + 10 * SECOND..=T0 + 11 * SECOND, ..all.clone() }, bank),
    ] {
        let search = node.searcher.for_release(node.storage.clone(), selection.clone());
        let log = node.storage.logs[0].1.clone();
        let ranges = tokio::task::spawn_blocking(move || search(Signal::Logs, &log)).await.unwrap().unwrap();
        let seqs: Vec<u64> = ranges.into_iter().flat_map(|range| range.seqs).collect();
        assert!(seqs.contains(&seq) && seqs.len() < 150, "{selection:?}: {seqs:?}");
    }
}

#[tokio::test]
async fn damage_that_the_index_has_seen_is_reported_once_by_every_search() {
    let node = [Node::retaining()];
    fill(&node[0]);
    damage_first_frame(&node[0]);
    node[0].index().await;
    for (q, order, found) in [("deadlock", Order::Newest, 10), ("", Order::Oldest, 2_990)] {
        let records = Records::Lines { filter: LogFilter { q: q.into(), ..LogFilter::default() }, with_context: false };
        let (records, unreadable) =
            all_pages(&node, first_page(records, order, if q.is_empty() { 45 } else { 5 })).await;
        assert_eq!((records.len(), unreadable), (found, 10));
    }
}

#[tokio::test]
async fn the_index_is_small_and_follows_the_segments() {
    let node = Node::new(100 * SECOND);
    fill(&node);
    node.index().await;
    let log = &node.storage.logs[0].1;
    let files = node.index_files();
    assert_eq!(files.len(), log.segments().len() - 1);
    let bytes: u64 = files.iter().map(|file| file.metadata().unwrap().len()).sum();
    assert!(bytes * 100 < log.stats().bytes * 5, "{bytes} of {}", log.stats().bytes);

    std::fs::write(&files[0], "damaged").unwrap();
    let node = [node];
    assert_eq!(all_pages(&node, lines(LogFilter { q: "deadlock".into(), ..LogFilter::default() })).await.0.len(), 10);
    node[0].index().await;
    assert!(files[0].metadata().unwrap().len() > 1_000, "a damaged file should be rebuilt");

    for seconds in [1_000, 1_100, 1_200] {
        node[0].store(&frame(T0 + seconds * SECOND, "shop", vec![record(0, 9, "later")]));
    }
    node[0].index().await;
    assert_eq!(node[0].index_files(), Vec::<std::path::PathBuf>::new());
    let part = node[0].searcher.search(node[0].storage.clone(), lines(LogFilter::default())).await.unwrap();
    let searched = part.into_page(Order::Newest).searched;
    assert!(
        searched.deleted_before_ms > Some(T0 / 1_000_000)
            && searched.nodes[0].held_since_ms == searched.deleted_before_ms
    );
}

#[tokio::test]
async fn an_index_that_follows_the_wal_reads_no_frame_from_the_disk_and_equals_a_rebuilt_one() {
    let [followed, damaged] = [(); 2].map(|()| Node::with_memory(1_000 * SECOND, 1 << 20));
    let mut passes = [&followed, &damaged].map(Node::pass_of_logs);
    for number in 0..300 {
        for (node, pass) in [&followed, &damaged].into_iter().zip(&mut passes) {
            node.store_and_pass(&served(number), pass);
        }
        if number == 0 {
            damage_first_frame(&damaged);
        }
    }
    for pass in &mut passes {
        pass.finish_sealed();
    }
    damaged.index_keys().await;
    // A block with damage would be read by every search.
    let absent = lines(LogFilter { trace_id: "07".repeat(16), ..LogFilter::default() });
    assert_eq!(all_pages(&[damaged], absent).await.1, 0);

    assert_equals_rebuilt_index(followed).await;
}

fn served(number: u64) -> Frame {
    let at = T0 + number * SECOND / 10;
    frame(at, "shop", (0..10).map(|index| record(at + index, 9, &format!("served {number:0100}"))).collect())
}

async fn assert_equals_rebuilt_index(mut node: Node) {
    let contents = |node: &Node| -> std::collections::BTreeSet<Vec<u8>> {
        node.index_files().iter().map(|path| std::fs::read(path).unwrap()).collect()
    };
    let written = contents(&node);

    std::fs::remove_dir_all(&node.storage.directory).unwrap();
    node.restart();
    node.index_keys().await;
    assert!(written.len() >= 3 && written == contents(&node));
}

#[tokio::test]
async fn segments_of_which_the_pass_has_missed_frames_are_indexed_from_the_disk() {
    let node = Node::retaining();
    node.store(&served(0));
    let mut pass = node.pass_of_logs();
    for number in 1..400 {
        if number == 150 {
            node.store(&served(number));
            pass.skip(0);
        } else {
            node.store_and_pass(&served(number), &mut pass);
        }
    }
    pass.finish_sealed();
    let followed = node.index_files().len();

    node.index_keys().await;
    assert_eq!(node.index_files().len(), followed + 2);
    assert_equals_rebuilt_index(node).await;
}

#[tokio::test]
async fn an_index_is_corrected_if_the_pass_has_missed_the_beginning_of_a_line() {
    let node = Node::retaining();
    let chunk = |offset, text: &str| {
        let file = FileRef { root: "app".into(), path: "out.log".into(), offset, ..FileRef::default() };
        let intake_meta = IntakeMetadata { file: Some(file), ..intake_meta(T0) };
        Frame { kind: FrameKind::LogChunk, intake_meta, raw: text.into(), items: 1 }
    };
    node.store(&chunk(0, "the first half, "));

    let mut pass = node.pass_of_logs();
    for number in 0..400 {
        let frame = if number == 150 { chunk(16, "and the second\n") } else { served(number / 100) };
        node.store_and_pass(&frame, &mut pass);
    }
    pass.finish_sealed();

    node.index_keys().await;
    assert_equals_rebuilt_index(node).await;
}

#[tokio::test]
async fn a_wal_that_retains_nothing_is_not_indexed() {
    let node = Node::new(0);
    fill(&node);
    node.index().await;
    assert_eq!(node.index_files(), Vec::<std::path::PathBuf>::new());
}

#[tokio::test]
async fn a_request_that_was_retried_to_another_node_is_shown_once_and_in_its_order() {
    let nodes = [Node::retaining(), Node::retaining()];
    let texts = ["first", "again", "again", "last"];
    for (retry, node) in (0..).zip(&nodes) {
        node.store(&frame(T0 + retry, "shop", vec![record(T0 - 1, 9, "earlier")]));
        node.store(&frame(T0 + retry, "shop", texts.map(|text| record(T0, 9, text)).into()));
    }
    nodes[1].store(&frame(T0 + 5, "other pod", vec![record(T0 - 1, 9, "earlier")]));
    let records = Records::Lines { filter: LogFilter::default(), with_context: false };
    let found: Vec<LogLine> = parsed(&all_pages(&nodes, first_page(records, Order::Oldest, 4)).await.0);
    let found: Vec<&str> = found.iter().map(|line| &*line.line).collect();
    assert_eq!(found, ["earlier", "earlier", "first", "again", "again", "last"]);
}

#[tokio::test]
async fn a_released_copy_is_not_shown() {
    let node = [Node::retaining()];
    let mut frame = frame(T0, "shop", vec![record(T0, 5, "held back")]);
    node[0].store(&frame);
    frame.intake_meta = IntakeMetadata { released: Some("loki/main".into()), ..intake_meta(T0 + 1) };
    node[0].store(&frame);
    assert_eq!(all_pages(&node, lines(LogFilter::default())).await.0.len(), 1);
}

#[tokio::test]
async fn a_page_of_long_lines_is_limited_by_its_size() {
    let node = Node::retaining();
    node.store(&frame(T0, "shop", (0..200).map(|index| record(T0 + index, 9, &"x".repeat(30_000))).collect()));
    let mut request = lines(LogFilter::default());
    // On a busy machine, a page can reach its time limit while it is still empty.
    let page = loop {
        let page = node.searcher.search(node.storage.clone(), request.clone()).await.unwrap().into_page(Order::Newest);
        if !page.records.is_empty() || !page.searched.has_more {
            break page;
        }
        request.paging.cursor = page.next.parse().unwrap();
    };
    assert!((60..70).contains(&page.records.len()) && page.searched.has_more, "{}", page.records.len());
}

#[tokio::test]
async fn a_summary_counts_the_spans_of_all_nodes() {
    let nodes = [Node::retaining(), Node::retaining()];
    let failed = Span { status: Some(Status { code: 2, ..Status::default() }), ..span(1, 2, 1, 3, 7) };
    let root = Span { name: "GET /".into(), ..span(1, 1, 0, 0, 10) };
    for (node, service, spans) in [(0, "front", vec![root, span(2, 1, 0, 0, 5)]), (1, "bank", vec![failed])] {
        let items = spans.len();
        let raw = spans_request(&[("service.name", service)], spans);
        nodes[node].store(&Frame { kind: FrameKind::OtlpTraces, intake_meta: intake_meta(T0), raw, items });
    }
    let search =
        |query, trace_ids| first_page(Records::Spans { query, trace_ids, detail: SpanDetail::Brief }, Order::Oldest, 9);
    let (matches, _) =
        all_pages(&nodes, search(TraceQuery { failed: true, ..TraceQuery::default() }, Vec::new())).await;
    let mut summaries = TraceSummaries::new(&matches, "bank");
    let ids = summaries.trace_ids().into_iter().map(str::to_owned).collect();
    summaries.add(&all_pages(&nodes, search(TraceQuery::default(), ids)).await.0);
    let [trace] = &summaries.finish()[..] else { panic!("one trace has failed") };
    assert_eq!((&*trace.service, &*trace.name, trace.spans, trace.errors), ("front", "GET /", 2, 1));
    assert_eq!((trace.duration_ms, trace.service_ms, trace.services.len()), (10.0, Some(4.0), 2));
}

#[tokio::test]
async fn work_stops_when_nobody_waits_for_it_and_has_a_low_priority() {
    let searcher = crate::disk::Searcher::default();
    let (report, mut reports) = tokio::sync::mpsc::unbounded_channel();
    let work = searcher.run(move |turn| -> Result<(), Stopped> {
        report.send(rustix::process::getpriority_process(None).unwrap()).unwrap();
        loop {
            turn.pass()?;
        }
    });
    tokio::select! {
        _ = work => panic!("the work should not end by itself"),
        nice = reports.recv() => assert!(nice >= Some(10)),
    }
    let end = tokio::time::timeout(Duration::from_secs(30), reports.recv()).await;
    assert_eq!(end, Ok(None), "the thread should end");
}

#[tokio::test]
async fn a_word_is_found_beyond_the_part_of_a_text_that_is_shown() {
    let long = |bytes: usize| format!("{} Caused by Starvation", "at x.y(Z.java) ".repeat(bytes / 15));
    let traced =
        LogRecord { attributes: attributes(&[("exception.stacktrace", &long(9_000))]), ..record(T0, 17, "failed") };
    let frame = frame(T0, "shop", vec![traced, record(T0, 17, &long(40_000)), record(T0, 9, "other")]);
    let node = [Node::retaining()];
    node[0].store(&frame);
    let view = view();
    view.logs(&frame.intake_meta, &frame.raw);
    let filter = LogFilter { q: "starvation".into(), ..LogFilter::default() };
    assert_eq!((all_pages(&node, lines(filter.clone())).await.0.len(), query(&view, filter).matched), (2, 2));
}
