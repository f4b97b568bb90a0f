//! What a search asks for, and how a record is compared with it.
//!
//! A record passes three tests of increasing cost: the filters of its block, its undecoded head and bytes, and the
//! whole filter of the local view. Invariant: the first test excludes only what the second would exclude too.

use super::filter::{self, Wanted};
use super::part::{Paging, SortKey};
use super::table::Block;
use super::walk::{self, Content, FAILED, Head, Sender, SenderDetails};
use crate::logs::{self, CompiledFilter};
use crate::profiles::transfer::ShownWindow;
use crate::records::{self, Encoded};
use crate::search::Search;
use crate::span::{self, HeldSpan};
use crate::value::hex;
use crate::{LogFilter, ProfileQuery, TraceQuery, View, log_line, text_search, traces};
use ::logs::record::Line;
use api::{Instance, LogLine};
use bytes::Bytes;
use model::otlp::{RequestKind, Shape};
use model::signal::Signal;
use serde_json::value::{RawValue, to_raw_value};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use store::frame_codec::DecodedFrame;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// One page of a search on one node.
#[derive(Clone)]
pub struct Request {
    pub records: Records,
    /// The Kubernetes namespace and the name of the pod. An empty string matches all.
    pub namespace: String,
    pub pod: String,
    pub paging: Paging,
    /// The name of this node.
    pub node: String,
    /// The local view, which knows the processes of senders.
    pub view: Option<View>,
}

#[derive(Clone, Debug)]
pub enum Records {
    /// `with_context` adds the other lines of the services and the time range, marked as context.
    Lines { filter: LogFilter, with_context: bool },
    /// All spans of the traces with these hexadecimal IDs or, if there are none, those that the query lists.
    Spans { query: TraceQuery, trace_ids: Vec<String>, detail: SpanDetail },
    /// The windows of profiles, for a [`super::ProfileSum`]. Only a flame graph needs their stacks.
    Windows { query: ProfileQuery, with_stacks: bool },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SpanDetail {
    Whole,
    /// A span has no attributes, resource and events.
    Brief,
}

impl Records {
    pub(super) fn start_ms(&self) -> Option<u64> {
        match self {
            Records::Lines { filter, .. } => filter.from_ms,
            Records::Spans { query, .. } => query.from_ms,
            Records::Windows { query, .. } => query.from_ms,
        }
    }

    pub(super) fn signal(&self) -> Signal {
        match self {
            Records::Lines { .. } => Signal::Logs,
            Records::Spans { .. } => Signal::Traces,
            Records::Windows { .. } => Signal::Profiles,
        }
    }
}

/// A record that may match, and that outlives the walk of its frame.
pub(super) struct Candidate {
    sender: Arc<Sender>,
    received_at: u64,
    content: Held,
}

enum Held {
    Otlp(Bytes, Shape),
    Line(Box<Line<'static>>),
    Profile(Box<DecodedFrame>),
}

impl Candidate {
    /// Also returns the values of the record's [`SortKey`].
    pub(super) fn new(
        frame: &DecodedFrame,
        sender: &Arc<Sender>,
        index: u64,
        head: &Head<'_>,
    ) -> (Candidate, [u64; 4]) {
        let (bytes, content) = match head.content {
            Content::Otlp(record, _) => (record.bytes(), Held::Otlp(walk::slice(frame, record), record.shape())),
            Content::Line(line) => {
                let owned = Line { source: line.source.clone(), record: line.record.clone().into_owned() };
                (&*line.text, Held::Line(Box::new(owned)))
            }
            Content::Profile(_) => (&*frame.raw, Held::Profile(Box::new(frame.clone()))),
        };
        let received_at = frame.intake_meta.received_at;
        let hash = xxh3_64_with_seed(bytes, sender.identity);
        // A program may write the same line twice at one time. Equal spans or profiles are always copies.
        let arrival = if matches!(sender.shared, SenderDetails::Lines(_)) { [received_at, index] } else { [0, 0] };
        (Candidate { sender: sender.clone(), received_at, content }, [head.at, arrival[0], arrival[1], hash])
    }

    /// Returns the memory that the candidate needs in addition to its frame.
    pub(super) fn bytes(&self) -> usize {
        let line = |line: &Line<'_>| size_of_val(line) + line.text.len() + line.metadata.as_bytes().len();
        size_of::<(SortKey, Candidate)>() + if let Held::Line(held) = &self.content { line(held) } else { 0 }
    }
}

/// The conditions that can be tested without decoding a record. An empty list matches all.
#[derive(Default)]
struct Coarse<'a> {
    services: &'a [String],
    levels: Vec<&'a str>,
    namespace: &'a str,
    pod: &'a str,
    /// The IDs, sorted. A list that is present and empty matches nothing.
    trace_ids: Option<Vec<[u8; 16]>>,
    duration_ns_min: u64,
    q: &'a str,
    from_ms: Option<u64>,
    to_ms: Option<u64>,
}

fn trace_ids(texts: &[String]) -> Option<Vec<[u8; 16]>> {
    let mut ids: Vec<_> = texts.iter().filter_map(|text| text_search::trace_id(text)).collect();
    ids.sort_unstable();
    texts.iter().any(|text| !text.is_empty()).then_some(ids)
}

impl<'a> Coarse<'a> {
    fn of(request: &'a Request) -> Coarse<'a> {
        let place = Coarse { namespace: &request.namespace, pod: &request.pod, ..Coarse::default() };
        match &request.records {
            Records::Lines { filter, with_context } => {
                let context =
                    Coarse { services: &filter.services, from_ms: filter.from_ms, to_ms: filter.to_ms, ..place };
                if *with_context {
                    return context;
                }
                let levels = filter.levels.iter().map(String::as_str).collect();
                Coarse { levels, trace_ids: trace_ids(std::slice::from_ref(&filter.trace_id)), q: &filter.q, ..context }
            }
            Records::Spans { query, trace_ids: ids, .. } => {
                let whole = Coarse { trace_ids: trace_ids(ids), from_ms: query.from_ms, to_ms: query.to_ms, ..place };
                if whole.trace_ids.is_some() {
                    return whole;
                }
                Coarse {
                    services: if query.service.is_empty() { &[] } else { std::slice::from_ref(&query.service) },
                    levels: query.failed.then_some(FAILED).into_iter().collect(),
                    duration_ns_min: (query.min_ms * 1e6) as u64,
                    q: &query.q,
                    ..whole
                }
            }
            Records::Windows { query, .. } => {
                let (namespace, pod) = query.pod.split_once('/').unwrap_or_default();
                Coarse { namespace, pod, from_ms: query.from_ms, to_ms: query.to_ms, ..place }
            }
        }
    }

    fn wanted(&self, search: &Search) -> Wanted {
        fn or_any<'a>(values: impl Iterator<Item = &'a str>) -> Vec<Option<&'a str>> {
            Some(values.map(Some).collect::<Vec<_>>()).filter(|values| !values.is_empty()).unwrap_or(vec![None])
        }
        /// More pairs of a service and a level would cost more reads than they save.
        const PAIRS_MAX: usize = 256;
        let mut wanted = Wanted::default();
        if let Some(ids) = &self.trace_ids {
            wanted.require_one_of(ids.iter().map(filter::FilterKey::Trace));
        }
        let services = or_any(self.services.iter().map(String::as_str));
        let levels = or_any(self.levels.iter().copied());
        if (services[0].is_some() || levels[0].is_some()) && services.len() * levels.len() <= PAIRS_MAX {
            let with_levels = |service| levels.iter().map(move |level| filter::FilterKey::Records(service, *level));
            wanted.require_one_of(services.into_iter().flat_map(with_levels));
        }
        let places = [
            (self.namespace, filter::FilterKey::Namespace(self.namespace)),
            (self.pod, filter::FilterKey::Pod(self.pod)),
        ];
        for (_, key) in places.into_iter().filter(|(name, _)| !name.is_empty()) {
            wanted.require_one_of([key]);
        }
        for term in search.stored_terms().filter(|term| term.is_ascii()) {
            wanted.require_term(term);
        }
        wanted
    }
}

/// A request that is prepared for matching many records.
pub(super) struct Matcher<'a> {
    request: &'a Request,
    coarse: Coarse<'a>,
    /// The time range in Unix nanoseconds, which a record must overlap.
    times: RangeInclusive<u64>,
    search: Search,
    has_stored_terms: bool,
    pub(super) wanted: Wanted,
    lines: Option<CompiledFilter>,
    /// The services of the pods and processes that the local view knows.
    services: BTreeMap<Instance, String>,
    /// The parts of a record that the search terms apply to, joined.
    text: Vec<u8>,
}

impl<'a> Matcher<'a> {
    pub(super) fn new(request: &'a Request) -> Matcher<'a> {
        let coarse = Coarse::of(request);
        let ns = |ms: u64| ms.saturating_mul(1_000_000);
        let search = Search::new(coarse.q);
        let view = request.view.as_ref().filter(|_| request.records.signal() == Signal::Profiles);
        Matcher {
            request,
            times: coarse.from_ms.map_or(0, ns)..=coarse.to_ms.map_or(u64::MAX, |ms| ns(ms).saturating_add(999_999)),
            wanted: coarse.wanted(&search),
            has_stored_terms: search.stored_terms().count() > 0,
            search,
            coarse,
            lines: if let Records::Lines { filter, .. } = &request.records {
                Some(CompiledFilter::new(filter))
            } else {
                None
            },
            services: view.map(|view| view.instances().into_iter().collect()).unwrap_or_default(),
            text: Vec::new(),
        }
    }

    /// Returns the part of an interval of a block in which a match may begin.
    pub(super) fn clip(&self, block: &Block, from: u64, to: u64) -> Option<(u64, u64)> {
        let from = from.max(self.times.start().saturating_sub(block.longest_ns));
        let to = to.min(*self.times.end());
        (from <= to && (block.is_damaged || block.longest_ns >= self.coarse.duration_ns_min)).then_some((from, to))
    }

    pub(super) fn may_be_in_request(&self, kind: RequestKind, raw: &[u8]) -> bool {
        let has_trace = match self.coarse.trace_ids.as_deref() {
            Some([id]) => memchr::memmem::find(raw, id).is_some(),
            _ => true,
        };
        // A span also matches the name of its service, which the request may not contain.
        has_trace && (kind != RequestKind::Logs || !self.has_stored_terms || self.search.may_be_in(raw))
    }

    pub(super) fn has_sender(&self, sender: &Sender) -> bool {
        let Coarse { services, namespace, pod, .. } = self.coarse;
        (services.is_empty() || services.iter().any(|service| **service == *sender.service))
            && (namespace.is_empty() || namespace == sender.namespace)
            && (pod.is_empty() || pod == sender.pod)
    }

    #[inline]
    pub(super) fn may_match(&mut self, sender: &Sender, head: &Head<'_>) -> bool {
        let Coarse { levels, trace_ids, duration_ns_min, .. } = &self.coarse;
        if head.end < *self.times.start()
            || head.at > *self.times.end()
            || head.end - head.at < *duration_ns_min
            || trace_ids.as_ref().is_some_and(|ids| ids.binary_search(&head.trace_id).is_err())
        {
            return false;
        }
        let parts = match (&head.content, &self.request.records) {
            (Content::Profile(window), Records::Windows { query, .. }) => return window.is_within(query),
            (Content::Profile(_), _) => return false,
            (Content::Otlp(record, _), Records::Spans { .. }) => [record.bytes(), sender.service.as_bytes(), &[]],
            (Content::Otlp(record, _), _) => [record.bytes(), &[], &[]],
            (Content::Line(line), _) => [&line.text, line.labels.as_bytes(), line.metadata.as_bytes()],
        };
        let has_terms = match parts {
            _ if !self.has_stored_terms => true,
            [only, [], []] => self.search.may_be_in(only),
            _ => {
                self.text.clear();
                for part in &parts {
                    self.text.extend(part.iter().chain(b"\n"));
                }
                self.search.may_be_in(&self.text)
            }
        };
        has_terms && (levels.is_empty() || levels.contains(&head.level()))
    }

    /// Decodes a candidate, and returns it as JSON if it matches.
    pub(super) fn shown(&self, key: SortKey, candidate: &Candidate) -> Option<Box<RawValue>> {
        match (&self.request.records, &candidate.sender.shared, &candidate.content) {
            (Records::Lines { with_context, .. }, SenderDetails::Lines(group), content) => {
                let line = match content {
                    Held::Otlp(bytes, shape) => log_line::line(&decode(bytes, *shape)?, candidate.received_at),
                    Held::Line(line) => log_line::file_line(line),
                    Held::Profile(_) => return None,
                };
                let is_context = !self.lines.as_ref()?.passes(group, &line);
                let id = || key.0.map(|rank| format!("{:016x}", self.request.paging.order.rank(rank))).concat();
                let shown = (*with_context || !is_context).then(|| logs::shown_line(group, &line, id()))?;
                to_raw_value(&LogLine { is_context, ..shown }).ok()
            }
            (Records::Spans { query, detail, .. }, SenderDetails::Spans(origin, scope), Held::Otlp(bytes, shape)) => {
                let span = span::held_span(&decode(bytes, *shape)?, scope, origin)?;
                let is_wanted = self.coarse.trace_ids.is_some() || query.lists(&span, &self.search);
                is_wanted.then(|| to_raw_value(&self.shown_span(&span, *detail)).ok())?
            }
            (Records::Windows { query, with_stacks }, _, Held::Profile(frame)) => {
                to_raw_value(&ShownWindow::new(frame, query, &self.services, *with_stacks)?).ok()
            }
            _ => None,
        }
    }

    fn shown_span(&self, span: &HeldSpan, detail: SpanDetail) -> api::Span {
        match (detail, &self.request.view) {
            (SpanDetail::Whole, Some(view)) if self.coarse.trace_ids.is_some() => view.link_span(span),
            (SpanDetail::Whole, _) => traces::shown(span),
            (SpanDetail::Brief, _) => api::Span {
                trace_id: hex(&span.trace_id),
                parent_id: span.parent_id.clone(),
                service: span.origin.service.clone(),
                name: span.name.clone(),
                start_ns: span.start.to_string(),
                end_ns: span.end.to_string(),
                status: span.status.to_owned(),
                ..api::Span::default()
            },
        }
    }
}

fn decode<M: records::Attributed>(bytes: &[u8], shape: Shape) -> Option<M> {
    Encoded::new(bytes, shape).record().ok()
}
