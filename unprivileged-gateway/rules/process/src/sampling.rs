//! Reads what tail sampling needs of the spans of a request, and copies those of the kept traces (ADR 41).
//!
//! A span without a valid trace ID has the ID 0.
//!
//! OpenTelemetry records sampling in the trace state, as in `ot=th:8;rv:9b8233f7e3a151`. A trace is kept if its
//! randomness (`rv`, or else the last 56 bits of its ID) is at least the threshold (`th`).

use crate::forms::{FrameFields, GroupContext, RecordView};
use crate::items::{EditResult, walk};
use crate::release::Candidate;
use crate::route::Part;
use crate::{StageSignal, otlp};
use expression::notation::{Compiler, Finding, Place, Selector};
use expression::{Arena, Condition, Draft, Level, Map, Name, Value as Typed};
use model::edit::{EditError, FieldEdit, all};
use model::envelope::IntakeMetadata;
use model::pattern::{Budget, Search};
use model::proto::otlp::{request, resource, resource_group, scope_group, span, status};
use model::signal::Signal;
use model::wire::{Fields, Value, copy_fields, put_bytes};
use sampling::{Needs, Summary, Threshold, TraceId};
use std::ops::RangeInclusive;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// The member of a trace state in which OpenTelemetry keeps its values, and the number of digits that they have.
const OTEL_KEY: &str = "ot";
const DIGITS: usize = 14;
const SAMPLED_FLAG: u32 = 1;
/// The empty set of tests, which have one bit each.
const NO_TESTS: u64 = 0;
/// Every trace reaches this threshold, so it is not written to the trace state.
const KEEPS_ALL: Threshold = 0;

/// A condition that a trace meets if one of its spans does.
#[derive(Clone, Debug, PartialEq)]
pub enum SpanTest {
    /// The span has one of these status codes of OTLP.
    Status(Vec<u64>),
    /// The span or its resource has this attribute.
    Attribute {
        key: String,
        value: ValueTest,
    },
    TraceState {
        key: String,
        values: Vec<String>,
    },
    IsSampled,
    /// The span meets `spans`, or one of its events meets `events`.
    Where {
        spans: Selector,
        events: Option<Selector>,
    },
}

#[derive(Clone, Debug, PartialEq)]
pub enum ValueTest {
    OneOf(Vec<String>),
    /// One of the expressions matches a part of the string. `key` is their place in the configuration.
    Matches {
        key: String,
        expressions: Vec<String>,
    },
    Between(RangeInclusive<i64>),
    Is(bool),
}

struct Compiled {
    test: SpanTest,
    searches: Vec<Search>,
    spans: Option<Condition>,
    events: Option<Condition>,
}

/// The fields of a span that are read in one pass.
#[derive(Default)]
struct Head<'a> {
    has_parent: bool,
    name: &'a [u8],
    trace_state: &'a [u8],
    start_ns: u64,
    end_ns: u64,
    status: u64,
    flags: u32,
}

pub struct Summariser {
    tests: Vec<Compiled>,
    needs: Needs,
    service: Name,
}

impl Summariser {
    /// Compiles the tests. The result is of use only if `findings` gets no error.
    pub fn new(tests: &[SpanTest], needs: Needs, findings: &mut Vec<Finding>) -> Summariser {
        let budget = &mut Budget::default();
        let signal = Signal::Traces;
        let mut compiler = Compiler { signal, place: Place::Stage, context: None, sources: None, budget, findings };
        let tests = tests.iter().map(|test| Compiled::new(test, &mut compiler)).collect();
        Summariser { tests, needs, service: Name::service(signal) }
    }

    /// Makes the summaries count bytes, although no policy may read them.
    pub fn with_bytes(self) -> Summariser {
        Summariser { needs: Needs { bytes: true, ..self.needs }, ..self }
    }

    /// Calls `add` for each run of spans of one trace, in a request that [`model::otlp::check`] has accepted.
    pub fn summarise(
        &self,
        frame: FrameFields<'_>,
        request: &[u8],
        intake_meta: &IntakeMetadata,
        add: &mut dyn FnMut(TraceId, &Summary),
    ) {
        let mut run: Option<(TraceId, Summary)> = None;
        let arena = Arena::default();
        for (at, content) in all(request, request::RESOURCE_GROUPS).enumerate() {
            let shared = GroupContext::of(StageSignal::Traces, frame, content, intake_meta.resources.of(at));
            // A test that the resource's attributes meet holds for all its spans.
            let of_resource = self.conditions(NO_TESTS, |test| {
                [shared.resource, shared.enrichment]
                    .iter()
                    .any(|it| test.has_attribute(it, resource::ATTRIBUTES, &arena))
            });
            let service = if self.needs.route { self.service_hash(shared, &arena) } else { 0 };
            for scope in all(content, resource_group::SCOPE_GROUPS) {
                let shared = shared.within(scope);
                for span in all(scope, scope_group::ITEMS) {
                    let id = trace_id(span);
                    if let Some((ended, summary)) = run.take_if(|(known, _)| *known != id) {
                        add(ended, &summary);
                    }
                    let (_, summary) = run.get_or_insert((id, Summary::default()));
                    let view = RecordView::new(shared, span);
                    summary.merge(&self.of_span(&view, summary.conditions | of_resource, service, &arena));
                }
            }
        }
        if let Some((id, summary)) = run {
            add(id, &summary);
        }
    }

    /// Returns a set with one bit for each test that holds. The tests in `known` are not evaluated again.
    #[inline]
    fn conditions(&self, known: u64, holds: impl Fn(&Compiled) -> bool) -> u64 {
        let mut bits = known;
        for (number, test) in self.tests.iter().enumerate() {
            let bit = 1 << number;
            if known & bit == 0 && holds(test) {
                bits |= bit;
            }
        }
        bits
    }

    fn service_hash(&self, shared: GroupContext<'_>, arena: &Arena) -> u64 {
        let record = RecordView::new(shared, &[]);
        let service = self.service.get(&Draft::new(&record, arena)).and_then(|value| value.to_text(arena).map(xxh3_64));
        service.unwrap_or_default()
    }

    /// `known` has the bits of the tests that already hold, and `service` is the hash of the name of the service.
    fn of_span(&self, view: &RecordView<'_>, known: u64, service: u64, arena: &Arena) -> Summary {
        let head = Head::read(view.content);
        let conditions = self.conditions(known, |test| test.holds(&head, view, arena));
        let Head { start_ns, end_ns, .. } = head;
        let route = if head.has_parent { 0 } else { Summary::ROOT };
        let mut summary = Summary { conditions, start_ns, end_ns, spans: 1, route, ..Summary::default() };
        if self.needs.bytes {
            summary.bytes = u32::try_from(view.content.len()).unwrap_or(u32::MAX);
        }
        if self.needs.route {
            // One bit marks a root span, and the others are a hash of the service and the span's name.
            summary.route |= xxh3_64_with_seed(head.name, service) as u32 & !Summary::ROOT;
        }
        if self.needs.trace_state && !head.trace_state.is_empty() {
            let state = String::from_utf8_lossy(head.trace_state);
            summary.sampling = match otel_value(&state, "rv") {
                Some(randomness) => Summary::HAS_RANDOMNESS | randomness,
                None if otel_value(&state, "th").is_some() => Summary::HAS_THRESHOLD,
                None => 0,
            };
        }
        summary
    }
}

impl Compiled {
    fn new(test: &SpanTest, compiler: &mut Compiler<'_>) -> Compiled {
        let mut compiled = Compiled { test: test.clone(), searches: Vec::new(), spans: None, events: None };
        match test {
            SpanTest::Attribute { value: ValueTest::Matches { key, expressions }, .. } => {
                for (at, expression) in expressions.iter().enumerate() {
                    match Search::new(expression, compiler.budget) {
                        Ok(search) => compiled.searches.push(search),
                        Err(why) => compiler.invalid_regex(&format!("{key}.{at}"), expression, &why),
                    }
                }
            }
            SpanTest::Where { spans, events } => {
                compiler.context = Some(Level::Span);
                compiled.spans = compiler.condition(spans);
                compiler.context = Some(Level::Event);
                compiled.events = events.as_ref().and_then(|events| compiler.condition(events));
            }
            _ => {}
        }
        compiled
    }

    /// A condition that fails for a span does not hold for it.
    #[inline]
    fn holds(&self, head: &Head<'_>, view: &RecordView<'_>, arena: &Arena) -> bool {
        match &self.test {
            SpanTest::Status(codes) => codes.contains(&head.status),
            SpanTest::Attribute { .. } => self.has_attribute(view.content, span::ATTRIBUTES, arena),
            SpanTest::TraceState { key, values } => member(&String::from_utf8_lossy(head.trace_state), key)
                .is_some_and(|own| values.iter().any(|it| it == own)),
            SpanTest::IsSampled => head.flags & SAMPLED_FLAG != 0,
            SpanTest::Where { .. } => {
                let mut events = all(view.content, span::EVENTS).enumerate().map(|event| RecordView { event, ..*view });
                self.spans.as_ref().is_some_and(|condition| condition.holds(view) == Ok(true))
                    || self.events.as_ref().is_some_and(|it| events.any(|event| it.holds(&event) == Ok(true)))
            }
        }
    }

    fn has_attribute(&self, message: &[u8], number: u32, arena: &Arena) -> bool {
        let SpanTest::Attribute { key, value: test } = &self.test else { return false };
        match (Map::Encoded(message, number).get(key.as_bytes(), arena).ok().flatten(), test) {
            (Some(Typed::Text([])), _) => false,
            (Some(Typed::Text(text)), ValueTest::OneOf(values)) => values.iter().any(|it| it.as_bytes() == text),
            (Some(Typed::Text(text)), ValueTest::Matches { .. }) => self.searches.iter().any(|it| it.is_match(text)),
            (Some(Typed::Int(number)), ValueTest::Between(range)) => range.contains(&number),
            (Some(Typed::Bool(value)), ValueTest::Is(wanted)) => value == *wanted,
            _ => false,
        }
    }
}

impl Head<'_> {
    #[inline]
    fn read(span: &[u8]) -> Head<'_> {
        let mut head = Head::default();
        for field in Fields(span).readable() {
            match field {
                (span::ATTRIBUTES, _) => {}
                (span::PARENT_SPAN_ID, Value::Bytes(id)) => head.has_parent = id.iter().any(|byte| *byte != 0),
                (span::NAME, Value::Bytes(name)) => head.name = name,
                (span::TRACE_STATE, Value::Bytes(state)) => head.trace_state = state,
                (span::START_TIME_UNIX_NANO, Value::Fixed64(at)) => head.start_ns = at,
                (span::END_TIME_UNIX_NANO, Value::Fixed64(at)) => head.end_ns = at,
                (span::FLAGS, Value::Fixed32(flags)) => head.flags = flags,
                (span::STATUS, Value::Bytes(status)) => {
                    for field in Fields(status).readable() {
                        if let (status::CODE, Value::Varint(code)) = field {
                            head.status = code;
                        }
                    }
                }
                _ => {}
            }
        }
        head
    }
}

/// The ID is usually the first field, so the rest of the span is not read.
#[inline]
fn trace_id(span: &[u8]) -> TraceId {
    all(span, span::TRACE_ID).next().and_then(|id| id.try_into().ok()).map_or(0, TraceId::from_be_bytes)
}

/// Returns the value of a key in a trace state such as `a=1,b=2`.
fn member<'a>(state: &'a str, key: &str) -> Option<&'a str> {
    state.split(',').find_map(|member| member.trim().strip_prefix(key)?.strip_prefix('='))
}

/// Returns `rv` or `th` as a number of 56 bits. A threshold omits its trailing zeros.
fn otel_value(state: &str, name: &str) -> Option<u64> {
    let digits = member(state, OTEL_KEY)?.split(';').find_map(|pair| pair.strip_prefix(name)?.strip_prefix(':'))?;
    let omitted = DIGITS.checked_sub(digits.len()).filter(|omitted| *omitted == 0 || name == "th")?;
    Some(u64::from_str_radix(digits, 16).ok()? << (4 * omitted))
}

/// Returns a span whose trace state has the threshold, or `None` if it has one that is at least as high.
fn with_threshold(span: &[u8], threshold: Threshold) -> Option<Vec<u8>> {
    let state = String::from_utf8_lossy(Head::read(span).trace_state);
    // A `Threshold` has only the upper bits of the 56 in a trace state.
    let lowest = u64::from(threshold) << (4 * DIGITS as u32 - Threshold::BITS);
    if otel_value(&state, "th").unwrap_or(0) >= lowest {
        return None;
    }

    let mut new = format!("{OTEL_KEY}=th:{}", format!("{threshold:08x}").trim_end_matches('0'));
    let has_randomness = otel_value(&state, "rv").is_some();
    if !has_randomness && let Some(randomness) = substitute_randomness(trace_id(span), lowest) {
        new += &format!(";rv:{randomness:014x}");
    }

    // Keep the other values of `ot`, and the other members of the trace state.
    let is_replaced = |pair: &str| pair.starts_with("th:") || (!has_randomness && pair.starts_with("rv:"));
    for pair in member(&state, OTEL_KEY).iter().flat_map(|pairs| pairs.split(';')).filter(|it| !is_replaced(it)) {
        new.extend([";", pair]);
    }
    for other in state.split(',').map(str::trim).filter(|it| !it.is_empty() && member(it, OTEL_KEY).is_none()) {
        new.extend([",", other]);
    }
    let mut out = Vec::with_capacity(span.len() + new.len() + 2);
    copy_fields(&mut out, span, |number| number != span::TRACE_STATE);
    put_bytes(&mut out, span::TRACE_STATE, new.as_bytes());
    Some(out)
}

/// Returns a randomness of at least `lowest`, or `None` if the trace ID already has one.
///
/// Later stages expect the randomness of a trace to be at least its threshold. If a hash or a rate has chosen a trace
/// whose ID says otherwise, it gets an explicit randomness that is evenly distributed above the threshold.
fn substitute_randomness(id: TraceId, lowest: u64) -> Option<u64> {
    const RANDOMNESS_END: u64 = 1 << (4 * DIGITS);
    if id as u64 % RANDOMNESS_END >= lowest {
        return None;
    }
    Some(lowest + xxh3_64(&id.to_be_bytes()) % (RANDOMNESS_END - lowest))
}

/// Returns the threshold of a record that is to be copied.
pub type Chooser<'a> = &'a mut dyn FnMut(TraceId, &Candidate<'_>) -> Option<Threshold>;

/// Returns the spans of a request that `choose` accepts.
pub fn select(
    frame: FrameFields<'_>,
    request: &[u8],
    intake_meta: &IntakeMetadata,
    choose: Chooser<'_>,
) -> Result<Part, EditError> {
    let mut part = Part::default();
    let mut enrichments = Vec::new();
    for (at, content) in all(request, request::RESOURCE_GROUPS).enumerate() {
        let enrichment = intake_meta.resources.of(at);
        let items_before = part.items;
        let edited = walk(GroupContext::of(StageSignal::Traces, frame, content, enrichment), &mut |record| {
            let chosen = choose(trace_id(record.content), &Candidate::otlp(record));
            if chosen.is_some() {
                part.items += 1;
            }
            Ok(match chosen {
                None => FieldEdit::Drop,
                Some(KEEPS_ALL) => FieldEdit::Keep,
                Some(threshold) => with_threshold(record.content, threshold).into(),
            })
        })?;
        if part.items > items_before {
            let content = if let EditResult::New(new) = &edited { new } else { content };
            put_bytes(&mut part.body, request::RESOURCE_GROUPS, content);
            enrichments.push(enrichment.into());
        }
    }
    if !intake_meta.resources.is_empty() {
        part.resources = otlp::enrichment_table(&enrichments);
    }
    Ok(part)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_randomness_of_a_kept_trace_is_evenly_above_its_threshold() {
        let randomness = |id: TraceId| {
            let mut span = Vec::new();
            put_bytes(&mut span, span::TRACE_ID, &id.to_be_bytes());
            let changed = with_threshold(&span, 0xc000_0000).unwrap();
            otel_value(str::from_utf8(Head::read(&changed).trace_state).unwrap(), "rv").unwrap() >> 52
        };

        for digit in 0..16 {
            let count = (1..=1_000).filter(|id| randomness(*id) == digit).count();
            assert!(if digit < 0xc { count == 0 } else { (200..300).contains(&count) }, "{digit:x}: {count}");
        }
    }

    #[test]
    fn a_threshold_only_rises_and_keeps_the_rest_of_the_trace_state() {
        for (before, after) in [
            ("", Some("ot=th:c")),
            ("a=1, ot=rv:0123456789abcd;th:8,b=2", Some("ot=th:c;rv:0123456789abcd,a=1,b=2")),
            ("ot=th:zz,other=th:f", Some("ot=th:c,other=th:f")),
            ("ot=th:c", None),
            ("ot=th:e666", None),
        ] {
            let mut span = Vec::new();
            put_bytes(&mut span, span::TRACE_ID, &[0xff; 16]);
            put_bytes(&mut span, span::TRACE_STATE, before.as_bytes());
            let changed = with_threshold(&span, 0xc000_0000);
            assert_eq!(changed.as_deref().map(|span| Head::read(span).trace_state), after.map(str::as_bytes));
        }
    }
}
