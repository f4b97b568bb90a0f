//! The traces from which the lines of an incident are made.
//!
//! The figures say which requests fail or are slow ([`Suspect`]). The asking node searches all nodes for some of those
//! and for some normal ones, and then for all spans of their traces, of which it needs only an [`Outline`].

use super::changes::STATUS_KEYS;
use super::details::shown_message;
use super::suspects::Suspect;
use crate::instance::NAME_BYTES_MAX;
use crate::span::{SpanHead, SpanResource, first_text};
use crate::value::head;
use api::{NodeKind, NodeName};
use expression::statement::normalise;
use metrics::spans::Analyzer;
use model::hex;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The spans of a trace may arrive this long after each other.
pub(super) const SETTLED_MS: u64 = 10_000;
/// The producer of a message is searched for up to this long before its consumer.
const WAIT_MS_MAX: u64 = 3_600_000;
/// The maximum number of spans that are kept. The traces beyond that are not used.
const SPANS_MAX: usize = 80_000;
/// The maximum number of traces in one search.
const SEARCHED_TRACES_MAX: usize = 400;

/// What the comparison of traces needs of a span.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Outline {
    pub(super) trace_id: String,
    pub(super) id: u64,
    pub(super) parent: u64,
    pub(super) service: String,
    /// The name of a request. Other spans have none, and neither a version nor an instance.
    pub(super) route: Option<String>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) version: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) instance: String,
    /// The start and the end, in Unix nanoseconds.
    pub(super) start: u64,
    pub(super) end: u64,
    pub(super) has_failed: bool,
    /// Whether this span handles a message. Its producer does not wait for it.
    pub(super) is_consumer: bool,
    /// What a client or producer span calls, as it names it.
    pub(super) callee: Option<NodeName>,
    /// The status of an HTTP response, or 0.
    pub(super) status: u16,
    /// Whether a client has marked a status of 4xx as a failure. Earlier versions send only this, and no `status`.
    pub(super) is_client_error: bool,
    /// The database statement without its values.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) statement: String,
    /// The type of the exception of a failed span, and the first line of its message.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) exception: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) exception_message: String,
}

impl Outline {
    pub(super) fn reference(&self) -> api::SpanReference {
        let span_id = crate::span::shown_id(self.id.to_be_bytes()).into();
        api::SpanReference { trace_id: self.trace_id.clone(), span_id }
    }

    pub(crate) fn of(span: &SpanHead<'_>, origin: &SpanResource, analyzer: &mut Analyzer) -> Outline {
        let callee = matches!(span.kind(), "client" | "producer").then(|| {
            let (name, is_database) = analyzer.callee(span.encoded);
            let kind = match span.kind() {
                "producer" => NodeKind::Queue,
                _ if is_database => NodeKind::Database,
                _ => NodeKind::External,
            };
            NodeName { kind, name }
        });
        let status = first_text(span.attributes(), &STATUS_KEYS);
        let status = status.and_then(|code| code.parse().ok()).unwrap_or(0);
        let of_resource = |keys: &[&str]| {
            let text = span.is_request().then(|| first_text(origin.attributes(), keys)).flatten();
            head(&text.unwrap_or_default(), NAME_BYTES_MAX).to_owned()
        };

        let statement = span.statement().map(|text| normalise(&text)).unwrap_or_default();
        let (exception, message) =
            if span.has_failed() { span.exception().unwrap_or_default() } else { Default::default() };

        Outline {
            statement: head(&statement, NAME_BYTES_MAX).to_owned(),
            exception: head(&exception, NAME_BYTES_MAX).to_owned(),
            exception_message: shown_message(&message).to_owned(),
            trace_id: hex::encode(span.trace_id),
            id: u64::from_be_bytes(span.span_id),
            parent: u64::from_be_bytes(span.parent_id),
            service: origin.service.to_string(),
            route: span.is_request().then(|| head(&String::from_utf8_lossy(span.name), NAME_BYTES_MAX).to_owned()),
            version: of_resource(&["service.version"]),
            instance: of_resource(&["k8s.pod.name", "service.instance.id", "host.name"]),
            start: span.start,
            end: span.end,
            has_failed: span.has_failed(),
            is_consumer: span.kind() == "consumer",
            is_client_error: callee.is_some() && span.has_failed() && status / 100 == 4,
            status,
            callee,
        }
    }

    pub(super) fn duration(&self) -> u64 {
        self.end.saturating_sub(self.start)
    }

    pub(super) fn ms(&self) -> f64 {
        self.duration() as f64 / 1e6
    }

    /// Returns the status of the response if it is one of 4xx.
    pub(super) fn client_error(&self) -> Option<u16> {
        (self.status / 100 == 4).then_some(self.status).or(self.is_client_error.then_some(400))
    }
}

/// The requests that were drawn for one suspect.
#[derive(Clone, Default)]
pub(super) struct Requests {
    pub(super) bad: Vec<Outline>,
    pub(super) normal: Vec<Outline>,
    /// Whether the search for them has not finished yet.
    pub(super) are_pending: bool,
}

/// The requests of each suspect, and the spans of their traces. The default has none.
#[derive(Clone, Default)]
pub struct Evidence {
    pub(super) requests: Vec<(Suspect, Requests)>,
    pub(super) traces: Arc<BTreeMap<String, Vec<Outline>>>,
    spans: usize,
    /// Whether a node has not responded, so that a span without children may have some.
    pub lacks_spans: bool,
}

/// The traces of one search.
pub struct WantedTraces {
    pub ids: Vec<String>,
    pub from_ms: u64,
    pub to_ms: u64,
}

fn outlines(records: &[Box<RawValue>]) -> impl Iterator<Item = Outline> {
    records.iter().filter_map(|record| serde_json::from_str(record.get()).ok())
}

impl Evidence {
    /// Adds what the searches of a suspect have found, in the order of [`Suspect::draws`].
    pub fn add_requests(&mut self, suspect: Suspect, found: &[Vec<Box<RawValue>>]) {
        self.add_outlines(suspect, found.iter().map(|records| outlines(records).collect()));
    }

    pub(super) fn add_outlines(&mut self, suspect: Suspect, found: impl Iterator<Item = Vec<Outline>>) {
        let mut requests = Requests::default();
        for (draw, found) in suspect.draws.iter().zip(found) {
            let drawn = if draw.is_bad { &mut requests.bad } else { &mut requests.normal };
            if draw.is_substitute && drawn.len() >= draw.count / 2 {
                continue;
            }

            let is_known = |span: &Outline| drawn.iter().any(|it| (&it.trace_id, it.id) == (&span.trace_id, span.id));
            let new: Vec<Outline> = found.into_iter().filter(|span| !is_known(span)).collect();
            drawn.extend(new);
        }
        self.requests.push((suspect, requests));
    }

    /// Returns this evidence for other suspects. Those that it does not have get no requests.
    pub fn reused_for(mut self, suspects: Vec<Suspect>) -> Evidence {
        let mut known: BTreeMap<String, Requests> = self.requests.drain(..).map(|it| (it.0.key(), it.1)).collect();
        for suspect in suspects {
            let requests =
                known.remove(&suspect.key()).unwrap_or(Requests { are_pending: true, ..Requests::default() });
            self.requests.push((suspect, requests));
        }
        self
    }

    /// Returns the searches for the traces of all requests. Each has traces of about the same time.
    pub fn wanted_traces(&self) -> Vec<WantedTraces> {
        let mut ranges: BTreeMap<&str, (u64, u64)> = BTreeMap::new();
        for (suspect, Requests { bad, normal, .. }) in &self.requests {
            for request in bad.iter().chain(normal) {
                // The clocks of the services may differ.
                let before_ms = if suspect.queue.is_some() { WAIT_MS_MAX } else { SETTLED_MS };
                let from_ms = (request.start / 1_000_000).saturating_sub(before_ms);
                let range = ranges.entry(&request.trace_id).or_insert((u64::MAX, 0));
                *range = (range.0.min(from_ms), range.1.max(request.end / 1_000_000 + SETTLED_MS));
            }
        }

        let mut traces: Vec<_> = ranges.into_iter().collect();
        traces.sort_by_key(|(_, range)| std::cmp::Reverse(*range));
        let search = |traces: &[(&str, (u64, u64))]| WantedTraces {
            ids: traces.iter().map(|(id, _)| (*id).to_owned()).collect(),
            from_ms: traces.iter().map(|(_, range)| range.0).min().unwrap_or(0),
            to_ms: traces.iter().map(|(_, range)| range.1).max().unwrap_or(0),
        };
        traces.chunks(SEARCHED_TRACES_MAX).map(search).collect()
    }

    /// Adds spans of those traces. Returns false if there is no room for more.
    pub fn add_spans(&mut self, records: &[Box<RawValue>]) -> bool {
        for span in outlines(records) {
            self.spans += 1;
            Arc::make_mut(&mut self.traces).entry(span.trace_id.clone()).or_default().push(span);
        }
        self.spans < SPANS_MAX
    }

    /// Forgets the traces of a search that have spans near `reached_ms`, because they were not read to their end.
    pub fn end_before(&mut self, search: &WantedTraces, reached_ms: u64) {
        for id in &search.ids {
            let is_cut =
                |spans: &Vec<Outline>| spans.iter().any(|span| span.end / 1_000_000 + SETTLED_MS >= reached_ms);
            if self.traces.get(id).is_some_and(is_cut) {
                Arc::make_mut(&mut self.traces).remove(id);
            }
        }
    }
}
