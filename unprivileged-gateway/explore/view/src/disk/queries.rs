//! What a search asks for, and how a record is compared with it.
//!
//! A record passes three tests of increasing cost: the filters of its block, its head and its bytes, and the whole
//! filter. Invariant: a test excludes only what the last one would exclude too. Only a record that is shown is decoded.

use super::catalog::Storage;
use super::part::{Paging, SortKey};
use super::table::Block;
use super::walk::{Content, FAILED, Head, Sender, SenderDetails};
use crate::logs::{self, CompiledFilter};
use crate::profiles::transfer::ShownWindow;
use crate::records::Encoded;
use crate::search::Search;
use crate::search::line::OwnPart;
use crate::services::evidence::Outline;
use crate::span::{self, SpanHead};
use crate::{LogFilter, PodFilter, ProfileQuery, TraceQuery, View, log_line, text_search};
use ::logs::record::Line;
use api::{Instance, LogLine};
use bloom::{FilterKey, SectionKey, Wanted};
use expression::Record;
use metrics::spans::{Analyzer, Settings};
use model::otlp::{RequestKind, Shape};
use model::signal::Signal;
use serde_json::value::{RawValue, to_raw_value};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use store::frame_codec::DecodedFrame;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// A search on one node.
#[derive(Clone)]
pub struct Request {
    pub records: Records,
    /// Only a search for the records themselves has pages.
    pub paging: Paging,
    /// The name of this node.
    pub node: String,
    /// The local view, which knows the processes of senders and the addresses of services.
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
    /// A span is an [`Outline`].
    Outline,
}

impl Records {
    pub(super) fn has_context(&self) -> bool {
        matches!(self, Records::Lines { with_context: true, .. })
    }

    pub(super) fn start_ms(&self) -> Option<u64> {
        match self {
            Records::Lines { filter, .. } => filter.from_ms,
            Records::Spans { query, .. } => query.from_ms,
            Records::Windows { query, .. } => query.from_ms,
        }
    }

    pub fn signal(&self) -> Signal {
        match self {
            Records::Lines { .. } => Signal::Logs,
            Records::Spans { .. } => Signal::Traces,
            Records::Windows { .. } => Signal::Profiles,
        }
    }
}

/// A record that will be shown if the response has room for it, and that outlives the walk of its frame.
pub(super) struct Candidate {
    sender: Arc<Sender>,
    received_at: u64,
    content: Kept,
    is_context: bool,
}

enum Kept {
    OtlpLine(Box<[u8]>, Shape),
    FileLine(Box<Line<'static>>),
    Span(Box<[u8]>),
    Profile(Box<DecodedFrame>),
}

impl Candidate {
    pub(super) fn of(sender: &Arc<Sender>, head: &Head<'_>, is_match: bool) -> Candidate {
        let content = match head.content {
            Content::Line(OwnPart::Otlp(record, _)) => Kept::OtlpLine(record.bytes().into(), record.shape()),
            Content::Line(OwnPart::File(line)) => {
                let owned = Line { source: line.source.clone(), record: line.record.clone().into_owned() };
                Kept::FileLine(Box::new(owned))
            }
            Content::Span(span) => Kept::Span(span.encoded.into()),
            Content::Profile(_, frame) => Kept::Profile(Box::new(frame.clone())),
        };
        Candidate { sender: sender.clone(), received_at: head.received_at, content, is_context: !is_match }
    }

    /// Returns the values of the [`SortKey`] of the record with this time and this index in its frame.
    pub(super) fn key(&self, at: u64, index: u64) -> [u64; 4] {
        let bytes: &[u8] = match &self.content {
            Kept::OtlpLine(bytes, _) | Kept::Span(bytes) => bytes,
            Kept::FileLine(line) => &line.text,
            Kept::Profile(frame) => &frame.raw,
        };
        let hash = xxh3_64_with_seed(bytes, self.sender.identity);

        // A program may write the same line twice at one time. Equal spans or profiles are always copies.
        match self.sender.shared {
            SenderDetails::Lines(_) => [at, self.received_at, index, hash],
            _ => [at, 0, 0, hash],
        }
    }

    pub(super) fn bytes(&self) -> usize {
        let content = match &self.content {
            Kept::OtlpLine(bytes, _) | Kept::Span(bytes) => bytes.len(),
            Kept::FileLine(line) => size_of::<Line<'_>>() + line.text.len() + line.metadata.as_bytes().len(),
            Kept::Profile(frame) => frame.raw.len(),
        };
        size_of::<(SortKey, Candidate)>() + content
    }

    /// Decodes a line, and returns it with this ID.
    pub(super) fn line(&self, id: String) -> Option<LogLine> {
        let SenderDetails::Lines(group) = &self.sender.shared else { return None };
        let line = match &self.content {
            Kept::OtlpLine(bytes, shape) => {
                log_line::line(&Encoded::new(bytes, *shape).record().ok()?, self.received_at)
            }
            Kept::FileLine(line) => log_line::file_line(line),
            Kept::Span(_) | Kept::Profile(_) => return None,
        };
        Some(LogLine { is_context: self.is_context, ..logs::shown_line(group, &line, id) })
    }
}

/// The conditions that can be tested without decoding a record. An empty list matches all.
#[derive(Default)]
struct Coarse<'a> {
    services: &'a [String],
    levels: Vec<&'a str>,
    place: PodFilter,
    /// The IDs, sorted. A list that is present and empty matches nothing.
    trace_ids: Option<Vec<[u8; 16]>>,
    duration_ns_min: u64,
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
        match &request.records {
            Records::Lines { filter, with_context } => {
                let context = Coarse {
                    services: &filter.services,
                    from_ms: filter.from_ms,
                    to_ms: filter.to_ms,
                    place: filter.place.clone(),
                    ..Coarse::default()
                };
                if *with_context {
                    return context;
                }
                let levels = filter.levels.iter().map(String::as_str).collect();
                Coarse { levels, trace_ids: trace_ids(std::slice::from_ref(&filter.trace_id)), ..context }
            }
            Records::Spans { query, trace_ids: ids, .. } => {
                let whole = Coarse {
                    trace_ids: trace_ids(ids),
                    from_ms: query.from_ms,
                    to_ms: query.to_ms,
                    place: query.place.clone(),
                    ..Coarse::default()
                };
                if whole.trace_ids.is_some() {
                    return whole;
                }
                Coarse {
                    services: if query.service.is_empty() { &[] } else { std::slice::from_ref(&query.service) },
                    levels: query.failed.then_some(FAILED).into_iter().collect(),
                    duration_ns_min: (query.min_ms * 1e6) as u64,
                    ..whole
                }
            }
            Records::Windows { query, .. } => {
                let (namespace, pod) = query.pod.split_once('/').unwrap_or_default();
                let place = PodFilter { namespace: namespace.to_owned(), pod: pod.to_owned() };
                Coarse { place, from_ms: query.from_ms, to_ms: query.to_ms, ..Coarse::default() }
            }
        }
    }

    fn wanted(&self, search: &Search) -> Wanted {
        fn or_any<'a>(values: impl Iterator<Item = &'a str>) -> Vec<Option<&'a str>> {
            Some(values.map(Some).collect::<Vec<_>>()).filter(|values| !values.is_empty()).unwrap_or(vec![None])
        }
        /// More pairs of a service and a level would cost more reads than they save.
        const PAIRS_MAX: usize = 256;
        let mut wanted = vec![search.hint.wanted()];
        if let Some(ids) = &self.trace_ids {
            wanted.push(Wanted::Any(ids.iter().map(|id| Wanted::key(FilterKey::Trace(id))).collect()));
        }
        let services = or_any(self.services.iter().map(String::as_str));
        let levels = or_any(self.levels.iter().copied());
        if (services[0].is_some() || levels[0].is_some()) && services.len() * levels.len() <= PAIRS_MAX {
            let with_levels =
                |service| levels.iter().map(move |level| Wanted::InSection(SectionKey::new(service, *level)));
            wanted.push(Wanted::Any(services.into_iter().flat_map(with_levels).collect()));
        }
        let PodFilter { namespace, pod } = &self.place;
        let places = [(namespace, FilterKey::Namespace(namespace)), (pod, FilterKey::Pod(pod))];
        wanted.extend(places.into_iter().filter(|(name, _)| !name.is_empty()).map(|(_, key)| Wanted::key(key)));
        Wanted::All(wanted)
    }
}

/// A request that is prepared for matching many records.
pub(super) struct Matcher<'a> {
    request: &'a Request,
    coarse: Coarse<'a>,
    /// The time range in Unix nanoseconds, which a record must overlap.
    pub(super) times: RangeInclusive<u64>,
    /// The search that every returned record matches. It is empty if the context of lines or whole traces are wanted.
    search: Search,
    /// Whether the bytes of a record must have some text, and whether those of its sender may have it instead.
    needs_text: bool,
    may_share_text: bool,
    sender_has_text: bool,
    /// Whether a line must have some token, and whether its sender has one.
    needs_token: bool,
    sender_has_token: bool,
    pub(super) wanted: Wanted,
    lines: Option<CompiledFilter>,
    /// The services of the pods and processes that the local view knows.
    services: BTreeMap<Instance, String>,
    /// Names the callees of outlines.
    analyzer: Analyzer,
    /// The parts of a record that the search terms apply to, joined.
    text: Vec<u8>,
}

impl<'a> Matcher<'a> {
    pub(super) fn new(request: &'a Request, storage: &Storage) -> Matcher<'a> {
        let coarse = Coarse::of(request);
        let ns = |ms: u64| ms.saturating_mul(1_000_000);
        let signal = request.records.signal();
        let search = match &request.records {
            Records::Lines { filter, with_context: false } => Search::new(&filter.q, signal),
            Records::Spans { query, .. } if coarse.trace_ids.is_none() => Search::new(&query.q, signal),
            _ => Search::new("", signal),
        };
        let view = request.view.as_ref().filter(|_| signal == Signal::Profiles);
        let mut analyzer = Analyzer::for_view(fastrand::u64(..));
        analyzer.configure(Settings { calls: storage.calls.clone(), ..Settings::default() }, 0);
        Matcher {
            request,
            times: coarse.from_ms.map_or(0, ns)..=coarse.to_ms.map_or(u64::MAX, |ms| ns(ms).saturating_add(999_999)),
            wanted: coarse.wanted(&search),
            needs_text: search.hint.any_text(&|_, _| true),
            may_share_text: search.hint.any_text(&|_, may_be_shared| may_be_shared),
            sender_has_text: false,
            needs_token: signal == Signal::Logs && search.hint.any_token(&|_| true),
            sender_has_token: false,
            search,
            coarse,
            lines: if let Records::Lines { filter, .. } = &request.records {
                Some(CompiledFilter::new(filter))
            } else {
                None
            },
            services: view.map(|view| view.instances().into_iter().collect()).unwrap_or_default(),
            analyzer,
            text: Vec::new(),
        }
    }

    pub(super) fn trace_ids(&self) -> Option<&[[u8; 16]]> {
        self.coarse.trace_ids.as_deref()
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
        let needs_text = kind == RequestKind::Logs && self.needs_text && !self.may_share_text;
        has_trace && (!needs_text || self.search.hint.may_be_in(raw))
    }

    /// Returns whether any record of a sender may match. It must be called before those are tested.
    pub(super) fn has_sender(&mut self, sender: &Sender) -> bool {
        let Coarse { services, place, .. } = &self.coarse;
        let is_wanted = (services.is_empty() || services.iter().any(|service| **service == *sender.service))
            && place.has([&sender.namespace, &sender.pod]);
        self.sender_has_text = is_wanted
            && self.may_share_text
            && self
                .search
                .hint
                .any_text(&|needle, may_be_shared| may_be_shared && sender.any_text(&mut |text| needle.is_in(text)));
        self.sender_has_token = is_wanted
            && self.needs_token
            && self.search.hint.any_token(&|token| sender.any_text(&mut |text| token.is_in(text)));
        is_wanted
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

        if self.needs_token
            && !self.sender_has_token
            && let Content::Line(line) = head.content
            && !self.search.hint.may_have_tokens(line)
        {
            return false;
        }

        let parts: [&[u8]; 3] = match &head.content {
            Content::Span(span) => [span.encoded, sender.service.as_bytes(), &[]],
            Content::Line(OwnPart::Otlp(record, _)) => [record.bytes(), &[], &[]],
            Content::Line(OwnPart::File(line)) => [&line.text, line.labels.as_bytes(), line.metadata.as_bytes()],
            Content::Profile(..) => return true,
        };
        let has_terms = match parts {
            _ if !self.needs_text || self.sender_has_text => true,
            [only, [], []] => self.search.hint.may_be_in(only),
            _ => {
                self.text.clear();
                for part in &parts {
                    self.text.extend(part.iter().chain(b"\n"));
                }
                self.search.hint.may_be_in(&self.text)
            }
        };
        has_terms && (levels.is_empty() || levels.contains(&head.level()))
    }

    /// Applies the rest of the filter to a record that has passed [`Matcher::may_match`].
    #[inline]
    pub(super) fn matches(&self, sender: &Sender, head: &Head<'_>) -> bool {
        let passes = |test: &dyn Fn(&dyn Record) -> bool| head.with_record(sender, test).unwrap_or(false);

        match (&self.request.records, &sender.shared, &head.content) {
            (Records::Lines { with_context, .. }, SenderDetails::Lines(_), Content::Line(own)) => {
                self.lines.as_ref().is_some_and(|lines| {
                    (!with_context || lines.has_level(|| own.level()))
                        && (lines.needs_no_content()
                            || passes(&|line| lines.matches_content(line, || head.shape(sender), head.trace_id)))
                })
            }
            (Records::Spans { query, .. }, SenderDetails::Spans(..), Content::Span(span)) => {
                head.trace_id != [0; 16]
                    && (self.coarse.trace_ids.is_some()
                        || passes(&|record| query.lists(record, span, &sender.service, &self.search)))
            }
            (Records::Windows { query, .. }, _, Content::Profile(window, _)) => window.is_within(query),
            _ => false,
        }
    }

    /// Decodes a candidate, and returns it as JSON.
    pub(super) fn shown(&mut self, key: SortKey, candidate: &Candidate) -> Option<Box<RawValue>> {
        let request = self.request;
        match (&request.records, &candidate.sender.shared, &candidate.content) {
            (Records::Spans { detail, .. }, SenderDetails::Spans(origin, scope), Kept::Span(encoded)) => {
                let head = SpanHead::read(encoded).ok()?;
                let whole = || span::shown(&head, scope, origin);
                match (detail, request.view.as_ref().filter(|_| self.coarse.trace_ids.is_some())) {
                    (SpanDetail::Whole, Some(view)) => to_raw_value(&view.link_span(whole(), origin)).ok(),
                    (SpanDetail::Whole, None) => to_raw_value(&whole()).ok(),
                    (SpanDetail::Brief, _) => to_raw_value(&span::brief(&head, origin)).ok(),
                    (SpanDetail::Outline, _) => to_raw_value(&Outline::of(&head, origin, &mut self.analyzer)).ok(),
                }
            }
            (Records::Windows { query, with_stacks }, _, Kept::Profile(frame)) => {
                to_raw_value(&ShownWindow::new(frame, query, &self.services, *with_stacks)?).ok()
            }
            _ => {
                let id = key.0.map(|rank| format!("{:016x}", request.paging.order.rank(rank))).concat();
                to_raw_value(&candidate.line(id)?).ok()
            }
        }
    }
}
