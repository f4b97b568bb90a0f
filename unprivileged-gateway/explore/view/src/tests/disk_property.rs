//! A query returns the same records with and without the index, and from one node or from three.

use super::disk_nodes::{Frame, Node, all_pages, first_page, parsed};
use super::*;
use crate::disk::{Order, Records, Request, SpanDetail};
use fastrand::Rng;
use model::envelope::{FileRef, FrameKind};

const SERVICES: [&str; 4] = ["cart", "front", "payment", "search"];
const WORDS: [&str; 6] = ["timeout", "refused", "Checkout", "größe", "id", "deadlocked"];
const MS: u64 = 1_000_000;

/// What a search must know about a line or a span.
#[derive(Clone, Debug)]
struct Fact {
    is_span: bool,
    at: u64,
    end: u64,
    service: &'static str,
    pod: String,
    is_error: bool,
    trace: u8,
    /// The text without colour codes.
    text: String,
}

struct World {
    rng: Rng,
    now: u64,
    facts: Vec<Fact>,
    /// Each frame with the nodes that hold it.
    frames: Vec<(Frame, Vec<usize>)>,
    /// The unsent bytes of each service's file, and the offset at which they begin.
    files: [(Vec<u8>, u64); SERVICES.len()],
}

impl World {
    fn new(seed: u64) -> World {
        let mut world = World {
            rng: Rng::with_seed(seed),
            now: T0,
            facts: Vec::new(),
            frames: Vec::new(),
            files: Default::default(),
        };
        for _ in 0..400 {
            world.now += world.rng.u64(1..20) * MS;
            let service = world.rng.usize(..SERVICES.len());
            match world.rng.u8(..3) {
                0 => world.write_file(service, false),
                kind => world.send(service, kind == 1),
            }
        }
        for service in 0..SERVICES.len() {
            world.write_file(service, true);
        }
        world
    }

    /// Returns a new fact, and its text as it is sent. Times are whole milliseconds, so many are equal.
    fn fact(&mut self, service: usize, is_span: bool, pod: String) -> (Fact, String) {
        let World { rng, now, facts, .. } = self;
        let at = match rng.u16(..500) {
            0 => *now - rng.u64(..100) * 3600 * SECOND,
            _ => *now - rng.u64(..30) * MS,
        };
        let word = if rng.u8(..100) == 0 { WORDS[rng.usize(..WORDS.len())] } else { "served" };
        let before = "x".repeat(rng.usize(..4));
        let after = format!(" {:0100}", facts.len());
        let colour = if !is_span && rng.bool() { "\x1b[1m" } else { "" };
        let sent = format!("{before}{}{colour}{}{after}", &word[..2], &word[2..]);
        let end = if is_span { at + rng.u64(..2) * rng.u64(..900) * MS } else { at };
        let is_error = rng.u8(..60) == 0;
        let trace = (facts.len() / 40) as u8 + 1;
        let text = format!("{before}{word}{after}");
        (Fact { is_span, at, end, service: SERVICES[service], pod, is_error, trace, text }, sent)
    }

    fn send(&mut self, service: usize, is_span: bool) {
        let pod = format!("pod-{}", self.facts.len() / 900);
        let mut lines = Vec::new();
        let mut spans = Vec::new();
        for _ in 0..self.rng.usize(1..30) {
            let (fact, text) = self.fact(service, is_span, pod.clone());
            let trace_id = vec![fact.trace; 16];
            if is_span {
                let status = Some(Status { code: if fact.is_error { 2 } else { 0 }, ..Status::default() });
                let start_time_unix_nano = fact.at;
                let end_time_unix_nano = fact.end;
                spans.push(Span {
                    trace_id,
                    name: text,
                    start_time_unix_nano,
                    end_time_unix_nano,
                    status,
                    ..Span::default()
                });
            } else {
                // A program may write the same line twice.
                for _ in 0..1 + usize::from(self.rng.u8(..50) == 0) {
                    let line = record(fact.at, if fact.is_error { 17 } else { 9 }, &text);
                    lines.push(LogRecord { trace_id: trace_id.clone(), ..line });
                    self.facts.push(fact.clone());
                }
                continue;
            }
            self.facts.push(fact);
        }
        let resource = [("service.name", SERVICES[service]), ("k8s.namespace.name", "shop"), ("k8s.pod.name", &pod)];
        let (kind, items, raw) = if is_span {
            (FrameKind::OtlpTraces, spans.len(), super::disk::spans_request(&resource, spans))
        } else {
            (FrameKind::OtlpLogs, lines.len(), request(&resource, lines))
        };
        let frame = Frame { kind, intake_meta: intake_meta(self.now), raw, items };
        let node = self.rng.usize(..3);
        let other = (node + 1) % 3;
        let nodes = if self.rng.u8(..5) == 0 { vec![node, other] } else { vec![node] };
        self.frames.push((frame, nodes));
    }

    /// Adds lines to a container's file, and sends it up to any byte, so that lines continue in later frames.
    fn write_file(&mut self, service: usize, is_last: bool) {
        let name = SERVICES[service];
        for _ in 0..self.rng.usize(1..30) {
            let (mut fact, text) = self.fact(service, false, format!("{name}-0"));
            let level = if fact.is_error { "ERROR" } else { "INFO" };
            let time = jiff::Timestamp::from_nanosecond(fact.at.into()).unwrap();
            self.files[service].0.extend(format!("{time} stdout F {level} {text}\n").bytes());
            fact.trace = 0;
            fact.text = format!("{level} {}", fact.text);
            self.facts.push(fact);
        }
        let (unsent, offset) = &mut self.files[service];
        let raw: Vec<u8> =
            unsent.drain(..if is_last { unsent.len() } else { self.rng.usize(1..=unsent.len()) }).collect();
        let path = format!("shop_{name}-0_{:032}/{name}/0.log", service);
        let file =
            Some(FileRef { root: "pods".into(), path, id: [service as u8; 16], offset: *offset, ..FileRef::default() });
        *offset += raw.len() as u64;
        let items = raw.iter().filter(|byte| **byte == b'\n').count();
        let intake_meta = IntakeMetadata { file, ..intake_meta(self.now) };
        // The node of the first file forwards it to another.
        let nodes = if service == 0 { vec![0, 1] } else { vec![service % 3] };
        self.frames.push((Frame { kind: FrameKind::LogChunk, intake_meta, raw, items }, nodes));
    }

    /// Returns a random query, and the times and texts that it must find.
    fn query(&mut self) -> (Request, Vec<(u64, String)>) {
        let rng = &mut self.rng;
        let like = self.facts[rng.usize(..self.facts.len())].clone();
        let mut pick = |one_in: u8| rng.u8(..one_in) == 0;
        let by_trace = like.trace > 0 && pick(4);
        let by_pod = pick(4);
        let by_time = pick(3);
        // The spans of a trace are returned whatever the other filters are.
        let may_filter = !(like.is_span && by_trace);
        let [by_service, by_error, by_word] = [2, 3, 2].map(|one_in| pick(one_in) && may_filter);
        let by_time = by_time || !(by_trace || by_error || by_word);
        let word = if by_word { WORDS[rng.usize(..WORDS.len())].to_lowercase() } else { String::new() };
        let from_ms = by_time.then_some(like.at / MS);
        let to_ms = by_time.then(|| like.at / MS + rng.u64(..300));
        let is_match = |fact: &&Fact| {
            fact.is_span == like.is_span
                && (!by_trace || fact.trace == like.trace)
                && (!by_pod || fact.pod == like.pod)
                && (!by_service || fact.service == like.service)
                && (!by_error || fact.is_error)
                && fact.text.to_lowercase().contains(&word)
                && from_ms.is_none_or(|from| fact.end / MS >= from)
                && to_ms.is_none_or(|to| fact.at / MS <= to)
        };
        let expected = self.facts.iter().filter(is_match).map(|fact| (fact.at, fact.text.clone())).collect();
        let when = |is_set: bool, text: &str| if is_set { text.to_owned() } else { String::new() };
        let list = |is_set: bool, text: &str| Vec::from_iter(is_set.then(|| text.to_owned()));
        let trace_id = format!("{:02x}", like.trace).repeat(16);
        let q = word;
        let place = PodFilter { pod: when(by_pod, &like.pod), ..PodFilter::default() };
        let records = if like.is_span {
            let service = when(by_service, like.service);
            let query = TraceQuery { service, q, place, failed: by_error, from_ms, to_ms, ..TraceQuery::default() };
            Records::Spans { query, trace_ids: list(by_trace, &trace_id), detail: SpanDetail::Whole }
        } else {
            let services = list(by_service, like.service);
            let levels = list(by_error, "error");
            let trace_id = when(by_trace, &trace_id);
            let filter = LogFilter { q, place, services, levels, trace_id, from_ms, to_ms, ..LogFilter::default() };
            Records::Lines { filter, with_context: false }
        };
        let order = if rng.bool() { Order::Newest } else { Order::Oldest };
        let limit = [Vec::len(&expected) / 6 + 1, 5_000][rng.usize(..2)];
        (first_page(records, order, limit), expected)
    }
}

/// Returns the times and texts of the records, in the order of the pages.
async fn found(nodes: &[Node], request: &Request) -> Vec<(u64, String)> {
    let (records, unreadable) = all_pages(nodes, request.clone()).await;
    assert_eq!(unreadable, 0);
    let text = |record: &serde_json::Value, names: [&str; 2]| {
        names.iter().find_map(|name| record[name].as_str()).unwrap().to_owned()
    };
    let pair = |record| (text(record, ["ts_ns", "start_ns"]).parse().unwrap(), text(record, ["line", "name"]));
    parsed::<serde_json::Value>(&records).iter().map(pair).collect()
}

#[tokio::test]
#[ignore = "slow"]
async fn a_query_returns_the_same_records_with_any_index_and_on_any_number_of_nodes() {
    for seed in 0..3 {
        let mut world = World::new(seed);
        let [plain, mut indexed, mut damaged] = [(); 3].map(|()| [Node::retaining()]);
        let three = [(); 3].map(|()| Node::retaining());
        for (number, (frame, holders)) in world.frames.iter().enumerate() {
            for node in &[&plain, &indexed, &damaged] {
                node[0].store(frame);
            }
            for holder in holders {
                three[*holder].store(frame);
            }
            // A search between two frames leaves tables that must be extended later.
            if number % 70 == 0 {
                let all = Records::Lines {
                    filter: LogFilter { q: "absent".into(), ..LogFilter::default() },
                    with_context: false,
                };
                found(&plain, &first_page(all, Order::Newest, 1)).await;
                three[0].index().await;
            }
        }
        for node in [&mut indexed[0], &mut damaged[0]] {
            node.index().await;
            node.restart();
        }
        assert!(damaged[0].index_files().len() >= 6, "most segments should have filters");
        for path in damaged[0].index_files() {
            let mut bytes = std::fs::read(&path).unwrap();
            let at = world.rng.usize(..bytes.len());
            if world.rng.bool() {
                bytes.truncate(at);
            } else {
                bytes[at..].fill(0);
            }
            std::fs::write(path, bytes).unwrap();
        }
        for number in 0..40 {
            let (request, mut expected) = world.query();
            let context = format!("query {number} of seed {seed}: {:?} {:?}", request.records, request.paging);
            let mut records = found(&plain, &request).await;
            for (name, nodes) in [("indexed", &indexed[..]), ("damaged", &damaged), ("three", &three)] {
                assert_eq!(found(nodes, &request).await, records, "{name}, {context}");
            }
            if request.paging.order == Order::Newest {
                records.reverse();
            }
            assert!(records.is_sorted_by_key(|(at, _)| *at), "{context}");
            for list in [&mut records, &mut expected] {
                list.sort();
            }
            assert_eq!(records, expected, "{context}");
        }
    }
}
