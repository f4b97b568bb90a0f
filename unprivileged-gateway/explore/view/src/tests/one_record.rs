//! One condition selects the same records as a search, a count, a stage and a route, whatever their source is.
//!
//! The conditions are made of the names and the values with which a search shows the records.

use super::disk::spans_request;
use super::disk_nodes::{Frame, Node, all_pages, first_page, parsed};
use super::*;
use crate::disk::{Aggregation, Order, Records, SpanDetail};
use ::logs::record::{Record, stored};
use expression::query::phrase;
use fastrand::Rng;
use model::attributes::{ResourceAttributesBuilder, put};
use model::envelope::{FileRef, FrameKind};
use model::signal::Signal;
use process::lines::{Draft, FileSource};
use process::route::{Route, RouteSettings};
use process::{Action, FrameFields, Selector, Stage, StagePipeline, StageSignal, Tally};
use std::collections::BTreeSet;
use store::reader::whole::WholeRecords;

type Pairs = Vec<(&'static str, &'static str)>;

const UID: &str = "0d1c2b3a-0000-4000-8000-00000000abcd";
const RESOURCE_KEYS: [&str; 8] =
    ["service.name", "service.namespace", "app", "job", "host.name", "k8s.namespace.name", "cloud.region", "env"];
const LABELS: [&str; 6] = ["service_name", "app", "job", "namespace", "env", "cloud_region"];
const OWN_KEYS: [&str; 4] = ["http.route", "user_id", "env", "cloud.region"];

fn some(keys: &[&'static str], random: &mut Rng) -> Pairs {
    let chosen: Vec<_> = keys.iter().filter(|_| random.bool()).collect();
    chosen.into_iter().map(|key| (*key, ["shop", "cart", "eu-west/1"][random.usize(..3)])).collect()
}

fn owned(pairs: Pairs) -> Vec<(String, String)> {
    pairs.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

/// Returns a frame with one record, whose text or name is its number.
fn frame(number: usize, signal: Signal, random: &mut Rng) -> Frame {
    let at = T0 + number as u64 * SECOND;
    let mut intake_meta = intake_meta(at);
    let own = some(&OWN_KEYS, random);
    let text = number.to_string();

    let source = if signal == Signal::Traces { 0 } else { random.usize(..7) };
    if source < 3 {
        let mut pod = Vec::new();
        put(&mut pod, ["k8s.pod.label.app.kubernetes.io/name", "k8s.node.name"][random.usize(..2)], "cart");
        let mut table = ResourceAttributesBuilder::default();
        let set = table.add(pod);
        table.next(set);
        intake_meta.resources = table.finish();

        let mut resource = some(&RESOURCE_KEYS, random);
        if source == 2 {
            intake_meta.peer = "journal".into();
            resource = vec![(::logs::loki::JOURNAL, "system"), ("systemd.unit", "shop"), ("host.name", "cart")];
        }
        if signal == Signal::Traces {
            let (trace_id, span_id) = (vec![number as u8 + 1; 16], vec![1; 8]);
            let span = Span {
                name: text,
                trace_id,
                span_id,
                start_time_unix_nano: at,
                attributes: attributes(&own),
                ..Span::default()
            };
            return Frame {
                kind: FrameKind::OtlpTraces,
                intake_meta,
                raw: spans_request(&resource, vec![span]),
                items: 1,
            };
        }

        let severity_text = ["", "Notice"][random.usize(..2)].to_owned();
        let line = LogRecord {
            attributes: attributes(&own),
            severity_text,
            event_name: "paid".into(),
            ..record(at, random.i32(0..18), &text)
        };
        let mut request = LogsData::decode(&request(&resource, vec![line])[..]).unwrap();
        request.resource_logs[0].scope_logs[0].scope.as_mut().unwrap().name = ["", "orm"][random.usize(..2)].into();
        return Frame { kind: FrameKind::OtlpLogs, intake_meta, raw: request.encode_to_vec(), items: 1 };
    }

    let (root, path) = [
        ("pods", format!("shop_cart-1_{UID}/web/0.log")),
        ("audit", "/a.log".into()),
        ("docker", "/b/c.log".into()),
        ("", String::new()),
    ][source - 3]
        .clone();
    intake_meta.source = if root.is_empty() { "loki".into() } else { String::new() };
    intake_meta.file = Some(FileRef {
        root: root.into(),
        path,
        id: [number as u8; 16],
        labels: owned(some(&LABELS, random)),
        ..FileRef::default()
    });

    let mut line = Record {
        at,
        text: text.into_bytes().into(),
        parsed_level: random.bool().then_some("warn"),
        ..Record::default()
    };
    for (name, value) in own {
        line.metadata.set(name.as_bytes(), value.as_bytes());
    }
    if random.usize(..4) == 0 {
        line.labels.set(b"service_name", b"own");
    }
    let mut raw = Vec::new();
    stored::write(&mut raw, &line);
    Frame { kind: FrameKind::LogRecords, intake_meta, raw, items: 1 }
}

fn records(signal: Signal, q: &str) -> Records {
    if signal == Signal::Logs {
        return Records::Lines { filter: LogFilter { q: q.to_owned(), ..LogFilter::default() }, with_context: false };
    }
    let query = TraceQuery { q: q.to_owned(), spans: SpanChoice::All, ..TraceQuery::default() };
    Records::Spans { query, trace_ids: Vec::new(), detail: SpanDetail::Whole }
}

/// Returns the number of each record that a search finds, with the names and the values that are shown of it.
async fn search(nodes: &[Node], signal: Signal, q: &str) -> Vec<(usize, Vec<(String, String)>)> {
    let found = all_pages(nodes, first_page(records(signal, q), Order::Oldest, 500)).await.0;

    let shown = |record: serde_json::Value| {
        let maps = ["labels", "metadata", "resource", "attributes"].map(|key| record[key].as_object().cloned());
        let text = |value: &serde_json::Value| value.as_str().unwrap().to_owned();
        let mut pairs: Vec<_> =
            maps.into_iter().flatten().rev().flatten().map(|(name, value)| (name, text(&value))).collect();
        pairs.push(("service".to_owned(), text(&record["service"])));
        (text(&record[if signal == Signal::Logs { "line" } else { "name" }]).parse().unwrap(), pairs)
    };
    parsed(&found).into_iter().map(shown).collect()
}

async fn count(node: &Node, signal: Signal, q: &str) -> usize {
    let grouping = Grouping { by: vec!["env".into()], grid: Grid::default() };
    let request = first_page(records(signal, q), Order::Oldest, 1);
    let round = node.searcher.count(node.storage.clone(), request, Aggregation::Groups(grouping.clone()), None).await;
    let groups = round.unwrap().sums.groups;
    groups.into_response(&grouping, 10, Default::default()).total.count as usize
}

/// Returns the numbers of the records that a `drop` stage removes, and of those that a destination wants.
fn by_rules(node: &Node, signal: Signal, q: &str) -> [BTreeSet<usize>; 2] {
    let selector = Selector::Text { key: "where".into(), text: q.to_owned() };
    let stage_signal = StageSignal::of(signal).unwrap();
    let pipeline = StagePipeline::new(&[Stage::new("drop", stage_signal, Action::Drop(selector.clone()))]).unwrap();
    let route = Route::new(&RouteSettings { selector, ..RouteSettings::default() }, signal).unwrap();
    let whole = WholeRecords::new(&wal::DestinationId::new("loki", "a"), &node.storage.labels, signal);

    let [mut dropped, mut wanted] = [BTreeSet::new(), BTreeSet::new()];
    let frames = node.storage.shards(signal).next().unwrap().reader(0).read(usize::MAX).unwrap().frames;
    for (number, frame) in frames.iter().enumerate() {
        let opened = whole.open(frame).unwrap();
        let frame = opened.stored();
        frame.visit(&mut |record| wanted.extend(route.wants(record.record()).then_some(number)));

        let is_dropped = if frame.kind == FrameKind::LogRecords {
            let fields = FrameFields::of(frame.source, frame.intake_meta);
            let file = FileSource { frame: fields, has_fields: true, known: frame.labels, ..FileSource::default() };
            let mut draft = Draft::received(stored::records(frame.raw).next().unwrap(), 0);
            !pipeline.for_file(file).apply(&mut draft, &mut Tally::default())
        } else {
            pipeline.otlp(stage_signal, frame.raw, frame.intake_meta, usize::MAX).unwrap().body.is_some()
        };
        dropped.extend(is_dropped.then_some(number));
    }
    [dropped, wanted]
}

#[tokio::test]
#[ignore = "slow"]
async fn a_condition_selects_the_same_records_as_a_search_a_count_a_stage_and_a_route() {
    for (seed, signal) in [(1, Signal::Logs), (2, Signal::Logs), (3, Signal::Traces)] {
        let random = &mut Rng::with_seed(seed);
        let nodes = [Node::retaining()];
        for number in 0..40 {
            nodes[0].store(&frame(number, signal, random));
        }
        let shown = search(&nodes, signal, "").await;
        assert_eq!(shown.len(), 40);

        // Each condition comes with the records that it must select.
        let mut conditions = std::collections::BTreeMap::<String, BTreeSet<usize>>::new();
        for (number, pairs) in &shown {
            // Of two values under one name, the first hides the other.
            let is_hidden = |at: usize| pairs[..at].iter().any(|(name, _)| *name == pairs[at].0);
            for (_, (name, value)) in pairs.iter().enumerate().filter(|(at, _)| !is_hidden(*at)) {
                conditions.entry(format!("{name}={}", phrase(value))).or_default().insert(*number);
            }
        }
        let terms: Vec<String> = conditions.keys().cloned().collect();
        for _ in 0..30 {
            let [a, b] = [(); 2].map(|()| &terms[random.usize(..terms.len())]);
            let forms =
                [format!("{a} OR {b}"), format!("{a} -{b}"), format!("{{{}}} | json | {b}", a.replacen('=', "!=", 1))];
            conditions.entry(forms[random.usize(..3)].clone()).or_default();
        }

        for (q, required) in conditions.iter().filter(|(q, _)| !q.contains("kubernetes.io/")) {
            let found: BTreeSet<usize> =
                search(&nodes, signal, q).await.into_iter().map(|(number, _)| number).collect();
            let missed: Vec<_> = required.difference(&found).map(|number| &shown[*number]).collect();
            assert!(missed.is_empty(), "{q} does not find {missed:?}");
            assert_eq!(count(&nodes[0], signal, q).await, found.len(), "{q}");
            assert_eq!(by_rules(&nodes[0], signal, q), [found.clone(), found], "{q}");
        }
    }
}
