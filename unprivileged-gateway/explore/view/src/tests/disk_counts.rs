//! A count equals that of a plain reference, whichever nodes hold the records and whenever they have arrived.

use super::disk::spans_request;
use super::disk_nodes::{Frame, Node, first_page};
use super::*;
use crate::disk::{Aggregation, Order, Records, Round, SpanDetail, Sums};
use api::Searched;
use fastrand::Rng;
use model::envelope::{FileRef, FrameKind};
use std::collections::BTreeMap;

const MS: u64 = 1_000_000;
const MINUTES: u64 = 6;
const SERVICES: [&str; 3] = ["cart", "front", "payment"];
const CUSTOMERS: [&str; 4] = ["acme", "acme-labs", "globex", "initech"];

#[derive(Clone, Debug)]
struct Fact {
    is_span: bool,
    /// The time of a line, or the end of a span.
    at_ms: u64,
    duration_ms: u64,
    service: &'static str,
    customer: &'static str,
    status: u16,
    order: u32,
}

impl Fact {
    fn level(&self) -> &'static str {
        if self.status >= 500 { "error" } else { "info" }
    }

    /// The same fields are written as JSON, as logfmt or as attributes.
    fn line(&self, form: u8) -> LogRecord {
        let Fact { customer, status, order, .. } = self;
        let text = match form {
            0 => format!(r#"{{"msg":"served","customer":"{customer}","status":{status},"order":{order}}}"#),
            1 => format!("msg=served customer={customer} status={status} order={order}"),
            _ => "served".to_owned(),
        };
        let attributes = if form > 1 { self.attributes("status") } else { Vec::new() };
        LogRecord { attributes, ..record(self.at_ms * MS, if *status >= 500 { 17 } else { 9 }, &text) }
    }

    fn attributes(&self, status: &str) -> Vec<KeyValue> {
        attributes(&[
            ("customer", self.customer),
            (status, &self.status.to_string()),
            ("order", &self.order.to_string()),
        ])
    }

    fn span(&self, rng: &mut Rng) -> Span {
        Span {
            trace_id: rng.u128(1..).to_be_bytes().into(),
            span_id: rng.u64(1..).to_be_bytes().into(),
            name: "served".into(),
            start_time_unix_nano: (self.at_ms - self.duration_ms) * MS,
            end_time_unix_nano: self.at_ms * MS,
            attributes: self.attributes("http.response.status_code"),
            status: (self.status >= 500).then(|| Status { code: 2, ..Status::default() }),
            ..Span::default()
        }
    }
}

/// Returns random records, and the frames that carry them in the order of their times.
fn world(rng: &mut Rng) -> (Vec<Fact>, Vec<Frame>) {
    let mut facts = Vec::new();
    let mut frames = Vec::new();
    for second in (0..MINUTES * 60).step_by(2) {
        let now_ms = T0 / MS + second * 1000;
        let service = SERVICES[rng.usize(..SERVICES.len())];
        let is_span = rng.bool();
        let fact = |_| Fact {
            is_span,
            // Some records lie exactly on the border of a minute.
            at_ms: if rng.u8(..20) == 0 { now_ms / 60_000 * 60_000 - rng.u64(..2) } else { now_ms - rng.u64(..3_000) },
            duration_ms: rng.u64(1..1_500),
            service,
            customer: CUSTOMERS[rng.usize(..CUSTOMERS.len())],
            status: [200, 200, 200, 402, 500, 503][rng.usize(..6)],
            order: rng.u32(480_000..481_000),
        };
        let batch: Vec<Fact> = (0..70).map(fact).collect();
        let resource = [("service.name", service)];
        let (kind, raw) = if is_span {
            (FrameKind::OtlpTraces, spans_request(&resource, batch.iter().map(|fact| fact.span(rng)).collect()))
        } else {
            (FrameKind::OtlpLogs, request(&resource, batch.iter().map(|fact| fact.line(rng.u8(..3))).collect()))
        };
        frames.push(Frame { kind, intake_meta: intake_meta(now_ms * MS), raw, items: batch.len() });
        facts.extend(batch);
    }
    (facts, frames)
}

type Test = Box<dyn Fn(&Fact) -> bool>;

/// Returns a random search, and what it means.
fn search(rng: &mut Rng, is_span: bool, depth: u8) -> (String, Test) {
    let customer = CUSTOMERS[rng.usize(..CUSTOMERS.len())];
    let order = rng.u32(480_000..481_000);
    match rng.u8(..if depth == 0 { 7 } else { 10 }) {
        0 => (format!("customer={customer}"), Box::new(move |fact| fact.customer == customer)),
        1 => ("customer:acme*".into(), Box::new(|fact| fact.customer.starts_with("acme"))),
        2 => ("status>=500".into(), Box::new(|fact| fact.status >= 500)),
        3 => (order.to_string(), Box::new(move |fact| fact.order == order)),
        4 => ("GLOBEX".into(), Box::new(|fact| fact.customer == "globex")),
        5 => ("service:cart".into(), Box::new(|fact| fact.service == "cart")),
        6 if is_span => ("duration>1s".into(), Box::new(|fact| fact.duration_ms > 1000)),
        6 => ("level:error".into(), Box::new(|fact| fact.level() == "error")),
        operator => {
            let (left, is_left) = search(rng, is_span, depth - 1);
            let (right, is_right) = search(rng, is_span, depth - 1);
            match operator {
                7 => (format!("({left} OR {right})"), Box::new(move |fact| is_left(fact) || is_right(fact))),
                8 => (format!("({left} {right})"), Box::new(move |fact| is_left(fact) && is_right(fact))),
                _ => (format!("({left} NOT {right})"), Box::new(move |fact| is_left(fact) && !is_right(fact))),
            }
        }
    }
}

/// The failures and the columns of each group.
type Table = BTreeMap<Vec<String>, (u64, Vec<u64>)>;

/// Returns a random count, and its result. A third of them can be made from the summaries.
fn count(rng: &mut Rng, facts: &[Fact]) -> (Records, Grouping, Table) {
    let is_plain = rng.u8(..3) == 0;
    let is_span = !is_plain && rng.bool();
    let (q, matches): (String, Test) =
        if is_plain { (String::new(), Box::new(|_| true)) } else { search(rng, is_span, 2) };
    let from_ms = T0 / MS - 60_000 + rng.u64(..MINUTES * 30_000);
    let to_ms = from_ms + rng.u64(..MINUTES * 60_000);
    let grid = Grid::with_step(from_ms, to_ms, if is_plain { 120_000 } else { 7_000 }).unwrap();
    let other = if is_plain { "level" } else { "customer" };
    let by: Vec<String> = ["service", other].into_iter().filter(|_| rng.bool()).map(str::to_owned).collect();
    let mut table = Table::new();
    for fact in facts.iter().filter(|it| it.is_span == is_span && (from_ms..=to_ms).contains(&it.at_ms) && matches(it))
    {
        let value = |name: &String| match name.as_str() {
            "service" => fact.service.to_owned(),
            "level" => fact.level().to_owned(),
            _ => fact.customer.to_owned(),
        };
        let (failed, columns) = table.entry(by.iter().map(value).collect()).or_insert((0, vec![0; grid.columns]));
        *failed += u64::from(is_span && fact.status >= 500);
        columns[((fact.at_ms - grid.t0_ms) / grid.step_ms) as usize] += 1;
    }
    let [from_ms, to_ms] = [from_ms, to_ms].map(Some);
    let records = if is_span {
        let query = TraceQuery { q, from_ms, to_ms, spans: SpanChoice::All, ..TraceQuery::default() };
        Records::Spans { query, trace_ids: Vec::new(), detail: SpanDetail::Brief }
    } else {
        Records::Lines { filter: LogFilter { q, from_ms, to_ms, ..LogFilter::default() }, with_context: false }
    };
    (records, Grouping { by, grid }, table)
}

/// Adds all rounds of all nodes, as they would be sent.
async fn sums(nodes: &[Node], records: &Records, aggregation: Aggregation) -> Sums {
    let request = first_page(records.clone(), Order::Newest, 0);
    let mut sums = Sums::default();
    for node in nodes {
        let mut cursor = None;
        loop {
            let round = node.searcher.count(node.storage.clone(), request.clone(), aggregation.clone(), cursor).await;
            let round = Round::decode(&round.unwrap().encode()).unwrap();
            sums.merge(round.sums);
            cursor = round.next;
            if cursor.is_none() {
                break;
            }
        }
    }
    sums
}

/// The same records on nodes with different histories.
struct Deployments {
    one: [Node; 1],
    three: [Node; 3],
    restarted: [Node; 1],
    late: [Node; 1],
    /// No segment of this node has been searched for a text.
    with_keys: [Node; 1],
}

impl Deployments {
    async fn of(frames: &[Frame], rng: &mut Rng) -> Deployments {
        let [one, mut restarted, late, with_keys] = [(); 4].map(|()| [Node::retaining()]);
        let mut three = [(); 3].map(|()| Node::retaining());
        // A round of these nodes ends after each segment.
        for node in &mut three {
            node.searcher.round_time = Duration::ZERO;
        }
        let outage = frames.len() / 4..frames.len() / 2;
        for (number, frame) in frames.iter().enumerate() {
            for node in [&one[0], &restarted[0], &with_keys[0], &three[rng.usize(..3)]] {
                node.store(frame);
            }
            if !outage.contains(&number) {
                late[0].store(frame);
            }
        }
        for (number, frame) in (0..).zip(&frames[outage]) {
            late[0].store(&Frame { intake_meta: intake_meta(T0 + (MINUTES * 60 + number) * SECOND), ..frame.clone() });
        }
        for node in [&restarted[0], &late[0], &three[0]] {
            node.index().await;
        }
        with_keys[0].index_keys().await;
        restarted[0].restart();
        assert!(restarted[0].index_files().len() >= 6, "most segments should have an index");
        Deployments { one, three, restarted, late, with_keys }
    }

    fn all(&self) -> [(&str, &[Node]); 5] {
        [
            ("one node", &self.one),
            ("three nodes", &self.three),
            ("a restarted node", &self.restarted),
            ("a late backlog", &self.late),
            ("an index without texts", &self.with_keys),
        ]
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn every_deployment_gives_the_counts_of_a_plain_reference() {
    for seed in 0..1 {
        let rng = &mut Rng::with_seed(seed);
        let (facts, frames) = world(rng);
        let deployments = Deployments::of(&frames, rng).await;
        for number in 0..25 {
            let (records, grouping, expected) = count(rng, &facts);
            for (name, nodes) in deployments.all() {
                let groups = sums(nodes, &records, Aggregation::Groups(grouping.clone())).await.groups;
                let groups = groups.into_response(&grouping, 100, Searched::default()).groups;
                let table: Table = groups.into_iter().map(|it| (it.values, (it.failed, it.columns))).collect();
                assert_eq!(table, expected, "{name}, count {number} of seed {seed}: {records:?} {grouping:?}");
            }
        }
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn every_deployment_gives_the_same_patterns_and_services() {
    let rng = &mut Rng::with_seed(7);
    let (facts, frames) = world(rng);
    let deployments = Deployments::of(&frames, rng).await;
    let range = ServiceRange { from_ms: T0 / MS + 100_000, to_ms: T0 / MS + 290_000, ..ServiceRange::default() };
    let lines = Records::Lines { filter: LogFilter::default(), with_context: false };
    let query = TraceQuery { to_ms: Some(range.to_ms), spans: SpanChoice::All, ..TraceQuery::default() };
    let spans = Records::Spans { query, trace_ids: Vec::new(), detail: SpanDetail::Brief };
    let mut expected = BTreeMap::<String, (u64, u64)>::new();
    for fact in facts.iter().filter(|fact| fact.is_span && (range.from_ms..=range.to_ms).contains(&fact.at_ms)) {
        let (requests, errors) = expected.entry(fact.service.into()).or_default();
        *requests += 1;
        *errors += u64::from(fact.status >= 500);
    }
    let mut first = None;
    for (name, nodes) in deployments.all() {
        let grid = Grid::parts(range.from_ms, range.to_ms, TREND_POINTS);
        let patterns = sums(nodes, &lines, Aggregation::Patterns(grid)).await.patterns;
        let patterns = patterns.into_response(CoveredRange::default());
        assert_eq!(patterns.matched, facts.iter().filter(|fact| !fact.is_span).count() as u64, "{name}");
        let patterns = serde_json::to_value(patterns).unwrap();
        assert_eq!(first.get_or_insert_with(|| patterns.clone()), &patterns, "{name}");
        let services = sums(nodes, &spans, Aggregation::Services(range.clone())).await.services;
        let rows = services.list(range.to_ms, &Evidence::default()).services;
        let found: BTreeMap<_, _> = rows.into_iter().map(|row| (row.name, (row.requests, row.errors))).collect();
        assert_eq!(found, expected, "{name}");
    }
}

#[tokio::test]
async fn a_summary_follows_the_labels_of_a_reloaded_configuration() {
    let mut nodes = [Node::retaining()];
    let file = Some(FileRef { root: "app".into(), path: "out.log".into(), ..FileRef::default() });
    let intake_meta = IntakeMetadata { file, ..intake_meta(T0) };
    nodes[0].store(&Frame { kind: FrameKind::LogChunk, intake_meta, raw: b"started\n".to_vec(), items: 1 });
    let records = Records::Lines { filter: LogFilter::default(), with_context: false };
    let grouping = Grouping { by: vec!["service".into()], grid: Grid::default() };
    for job in ["shop", "store"] {
        let files = [("app".to_owned(), [("job".to_owned(), job.to_owned())].into())].into();
        nodes[0].storage.labels = Arc::new(::logs::chunk::FileLabels { files, ..Default::default() });
        let groups = sums(&nodes, &records, Aggregation::Groups(grouping.clone())).await.groups;
        assert_eq!(groups.into_response(&grouping, 100, Searched::default()).groups[0].values, [job]);
    }
}
