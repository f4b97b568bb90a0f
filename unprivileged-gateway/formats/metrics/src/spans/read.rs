//! Reads the few fields of spans and resources that are counted, in place.
//!
//! The attributes of interest are numbered in [`Names`], and [`Attributes`] finds all of them in one pass. Values are
//! compared as text, an empty one counts as missing, and a long one is truncated.

use crate::derived::{SpanId, cut};
use model::any_value::{Any, key_value};
use model::edit::all;
use model::envelope::IntakeMetadata;
use model::otlp::EARLIEST_NS;
use model::proto::otlp::{resource, resource_spans, scope_spans, span, status, traces_data};
use model::wire::{Fields, Value};
use std::sync::Arc;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// This covers the five lists of the settings and the built-in names.
const SLOTS: usize = 128;

/// The number of a name in [`Names`].
pub(super) type Slot = u8;
pub(super) const SERVICE_NAME: Slot = 0;
pub(super) const SERVICE_NAMESPACE: Slot = 1;
pub(super) const SERVICE_INSTANCE: Slot = 2;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Kind {
    #[default]
    Unspecified,
    Internal,
    Server,
    Client,
    Producer,
    Consumer,
}

impl Kind {
    pub(super) fn of(number: u64) -> Kind {
        match number {
            1 => Kind::Internal,
            2 => Kind::Server,
            3 => Kind::Client,
            4 => Kind::Producer,
            5 => Kind::Consumer,
            _ => Kind::Unspecified,
        }
    }

    /// Whether such a span is the first half of a call.
    pub(super) fn is_caller(self) -> bool {
        matches!(self, Kind::Client | Kind::Producer)
    }

    pub(super) fn is_messaging(self) -> bool {
        matches!(self, Kind::Producer | Kind::Consumer)
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Status {
    #[default]
    Unset,
    Ok,
    Error,
}

#[derive(Default)]
pub(super) struct Span<'a> {
    pub(super) id: SpanId,
    /// This is all zeros for a root span.
    pub(super) parent: [u8; 8],
    pub(super) name: &'a [u8],
    pub(super) kind: Kind,
    pub(super) status: Status,
    pub(super) duration_ns: u64,
    end: u64,
    trace_state: &'a [u8],
    /// The fields of the span from its first attribute on, and from its first event on.
    pub(super) attributes: &'a [u8],
    events: &'a [u8],
}

impl<'a> Span<'a> {
    #[inline]
    pub(super) fn read(content: &'a [u8]) -> Span<'a> {
        let mut span = Span::default();
        let mut fields = Fields(content);
        let mut start = 0u64;
        let mut end = 0u64;
        loop {
            let rest = fields.0;
            let Some(Ok(field)) = fields.next() else { break };
            match field {
                (span::TRACE_ID, Value::Bytes(id)) => span.id.trace = id.try_into().unwrap_or_default(),
                (span::SPAN_ID, Value::Bytes(id)) => span.id.span = id.try_into().unwrap_or_default(),
                (span::TRACE_STATE, Value::Bytes(state)) => span.trace_state = state,
                (span::PARENT_SPAN_ID, Value::Bytes(id)) => span.parent = id.try_into().unwrap_or_default(),
                (span::NAME, Value::Bytes(name)) => span.name = cut(name),
                (span::KIND, Value::Varint(kind)) => span.kind = Kind::of(kind),
                (span::START_TIME_UNIX_NANO, Value::Fixed64(at)) => start = at,
                (span::END_TIME_UNIX_NANO, Value::Fixed64(at)) => end = at,
                (span::ATTRIBUTES, _) if span.attributes.is_empty() => {
                    span.attributes = rest;
                    fields.skip_repeats(span::ATTRIBUTES);
                }
                (span::EVENTS, _) if span.events.is_empty() => span.events = rest,
                (span::STATUS, Value::Bytes(status)) => {
                    for field in Fields(status) {
                        match field {
                            Ok((status::CODE, Value::Varint(1))) => span.status = Status::Ok,
                            Ok((status::CODE, Value::Varint(2))) => span.status = Status::Error,
                            _ => {}
                        }
                    }
                }
                _ => {}
            }
        }
        // A start that is missing, or in another unit, would give a duration of decades.
        let has_start = start > 0 && (start >= EARLIEST_NS || end < EARLIEST_NS);
        span.duration_ns = if has_start { end.saturating_sub(start) } else { 0 };
        span.end = end;
        span
    }

    /// Returns the time at which the span counts. That is its end, unless the end is missing or still to come.
    pub(super) fn ended_at(&self, received_at: u64) -> u64 {
        if self.end >= EARLIEST_NS { self.end.min(received_at) } else { received_at }
    }

    pub(super) fn events(&self) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        all(self.events, span::EVENTS)
    }

    /// Returns the number of spans that this one stands for, if the sender has sampled and recorded its threshold in
    /// the trace state (`ot=th:...`). The span's ID decides whether a fraction is rounded up.
    pub(super) fn weight(&self) -> u64 {
        /// A threshold has up to 14 hex digits, and trailing zeros are omitted.
        const DIGITS: usize = 14;
        const RANGE: u64 = 1 << (4 * DIGITS);
        if self.trace_state.is_empty() {
            return 1;
        }
        let kept = || {
            let own = str::from_utf8(self.trace_state).ok()?.split(',').find_map(|it| it.trim().strip_prefix("ot="))?;
            let digits = own.split(';').find_map(|it| it.strip_prefix("th:"))?;
            let shift = 4 * DIGITS.checked_sub(digits.len())?;
            Some(RANGE - (u64::from_str_radix(digits, 16).ok()? << shift))
        };
        kept().map_or(1, |kept| RANGE / kept + u64::from(xxh3_64_with_seed(&self.id.span, 0) % kept < RANGE % kept))
    }
}

/// Returns each `ResourceSpans` of a request.
pub(super) fn resources(request: &[u8]) -> impl Iterator<Item = &[u8]> {
    all(request, traces_data::RESOURCE_SPANS)
}

/// Returns each `Span` of a `ResourceSpans`.
#[inline]
pub(super) fn spans(resource: &[u8]) -> impl Iterator<Item = &[u8]> {
    all(resource, resource_spans::SCOPE_SPANS).flat_map(|scope| all(scope, scope_spans::SPANS))
}

/// The attributes to look for.
pub(super) struct Names {
    names: Vec<String>,
    /// For each length modulo 32, the set of slots whose names have it. Most attributes are skipped by their length.
    by_length: [u128; 32],
}

impl Default for Names {
    fn default() -> Names {
        let mut names = Names { names: Vec::new(), by_length: [0; 32] };
        names.add_all(["service.name", "service.namespace", "service.instance.id"]);
        names
    }
}

impl Names {
    /// Returns the slots of these names. Names beyond [`SLOTS`] are ignored, which valid settings cannot cause.
    pub(super) fn add_all(&mut self, names: impl IntoIterator<Item = impl AsRef<str>>) -> Vec<Slot> {
        names.into_iter().filter_map(|name| self.add(name.as_ref())).collect()
    }

    fn add(&mut self, name: &str) -> Option<Slot> {
        self.find(name.as_bytes()).or_else(|| {
            let slot = Some(self.names.len()).filter(|slot| *slot < SLOTS)?;
            self.names.push(name.to_owned());
            self.by_length[name.len() % 32] |= 1 << slot;
            Some(slot as Slot)
        })
    }

    #[inline]
    pub(super) fn find(&self, name: &[u8]) -> Option<Slot> {
        let mut candidates = self.by_length[name.len() % 32];
        while candidates != 0 {
            let slot = candidates.trailing_zeros() as usize;
            if self.names[slot].as_bytes() == name {
                return Some(slot as Slot);
            }
            candidates &= candidates - 1;
        }
        None
    }
}

/// The values of the [`Names`] in one span, event or resource. It is reused, so that only its mask is reset.
pub(super) struct Attributes<'a> {
    found: u128,
    values: [Any<'a>; SLOTS],
}

impl Default for Attributes<'_> {
    fn default() -> Self {
        Attributes { found: 0, values: [Any::Empty; SLOTS] }
    }
}

impl<'a> Attributes<'a> {
    /// Replaces the values with those in the fields `number` of `message`.
    pub(super) fn read(&mut self, message: &'a [u8], number: u32, names: &Names) {
        self.found = 0;
        self.add(message, number, names);
    }

    fn add(&mut self, message: &'a [u8], number: u32, names: &Names) {
        for (name, value) in all(message, number).filter_map(|pair| key_value(pair).ok()) {
            if let Some(slot) = names.find(name) {
                self.set(slot, Any::parse(value).unwrap_or(Any::Empty));
            }
        }
    }

    /// The first value of an attribute is kept.
    fn set(&mut self, slot: Slot, value: Any<'a>) {
        if self.get(slot).is_none() && !matches!(value, Any::Empty | Any::Text([])) {
            self.found |= 1 << slot;
            self.values[usize::from(slot)] = value;
        }
    }

    /// Whether none of the names was found.
    pub(super) fn is_empty(&self) -> bool {
        self.found == 0
    }

    #[inline]
    pub(super) fn get(&self, slot: Slot) -> Option<Any<'a>> {
        (self.found >> slot & 1 == 1).then(|| self.values[usize::from(slot)])
    }

    /// Returns the value if it is a string, and otherwise an empty slice.
    pub(super) fn text(&self, slot: Slot) -> &'a [u8] {
        if let Some(Any::Text(text)) = self.get(slot) { cut(text) } else { &[] }
    }

    /// Returns the first string among these attributes, or an empty slice.
    pub(super) fn first_text(&self, slots: &[Slot]) -> &'a [u8] {
        slots.iter().map(|slot| self.text(*slot)).find(|text| !text.is_empty()).unwrap_or_default()
    }
}

/// What the spans of one resource share.
#[derive(Default)]
pub(super) struct Resource<'a> {
    pub(super) tenant: &'a str,
    /// This is empty if the resource has no `service.name`.
    pub(super) service: Arc<str>,
    /// The hashes of the tenant, and of the tenant with the service.
    pub(super) tenant_hash: u64,
    pub(super) service_hash: u64,
    /// The resource's own attributes, and those that the gateway has added.
    pub(super) attributes: Attributes<'a>,
}

impl<'a> Resource<'a> {
    pub(super) fn read(
        &mut self,
        content: &'a [u8],
        intake_meta: &'a IntakeMetadata,
        index: usize,
        names: &Names,
        seed: u64,
    ) {
        self.attributes.found = 0;
        for resource in all(content, resource_spans::RESOURCE) {
            self.attributes.add(resource, resource::ATTRIBUTES, names);
        }
        self.attributes.add(intake_meta.resources.of(index), resource::ATTRIBUTES, names);
        let service = self.attributes.text(SERVICE_NAME);
        if self.service.as_bytes() != service {
            self.service = String::from_utf8_lossy(service).into();
        }
        self.tenant = &intake_meta.tenant;
        self.tenant_hash = xxh3_64_with_seed(self.tenant.as_bytes(), seed);
        self.service_hash = xxh3_64_with_seed(self.service.as_bytes(), self.tenant_hash);
    }
}
