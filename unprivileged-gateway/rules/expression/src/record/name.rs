//! Defines the short names, and what any other name refers to. Every rule and every search resolves names here.
//!
//! Invariant: a name that says where a record comes from is looked up at the source first, so a record cannot claim
//! another namespace than that of its pod. For a tenant, that holds for every name, and such a name is read only there.
//!
//! Pages and commands show a record with the names that it has in Loki or Prometheus. So a name also finds a key that
//! is spelt in the other way ([`is_other_spelling`]), and the names in [`DERIVED_NAMES`] find the fields behind them.

use crate::field::{SPAN_KINDS, STATUS_CODES};
use crate::{Draft, Fault, Field, Level, Type, Value, statement};
use model::aliases::ALIASES;
use model::labels::NAME;
use model::signal::Signal;
use model::signal::Signal::{Logs, Metrics, Traces};
use std::borrow::Cow;
use xxhash_rust::xxh3::xxh3_64;

/// With this prefix, a name refers to a label or an attribute even if it is a short name.
pub const ATTRIBUTE_PREFIX: &str = "attribute.";

/// The places in which a label or an attribute can be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Layer {
    /// The resource, the scope and the metadata of the pod, or the labels of a stream, a series or a profile.
    Source,
    /// The attributes or the structured metadata of one record.
    Own,
    /// The fields that a parser has read and that are not stored.
    Parsed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Meaning {
    /// Where the record comes from. It is a label or an attribute, under either of its two names.
    Origin,
    Service,
    Source,
    SenderTenant,
    Line,
    Message,
    Level,
    Name,
    TraceId,
    SpanId,
    Duration,
    Status,
    Kind,
    TracePercent,
    /// The same for a log record, which has one even without a trace ID. It has no short name.
    LinePercent,
    Field(Field),
    Instance,
    /// The name of a span that is a request.
    Request,
    /// The ID of a span's database statement.
    Statement,
}

#[derive(Debug)]
pub struct ShortName {
    pub name: &'static str,
    pub signals: &'static [Signal],
    /// Whether a label or an attribute with this name takes precedence. In other signals it means only that.
    pub yields: bool,
    pub description: &'static str,
    pub(crate) meaning: Meaning,
}

const fn fixed(
    name: &'static str,
    meaning: Meaning,
    signals: &'static [Signal],
    description: &'static str,
) -> ShortName {
    ShortName { name, signals, yields: false, description, meaning }
}

const fn yielding(name: &'static str, meaning: Meaning, signals: &'static [Signal], text: &'static str) -> ShortName {
    ShortName { yields: true, ..fixed(name, meaning, signals, text) }
}

const ALL: &[Signal] = &Signal::ALL;

pub const SHORT_NAMES: &[ShortName] = &[
    fixed("source", Meaning::Source, ALL, "The name of the source, such as `otlp` or `files/audit`."),
    fixed("sender_tenant", Meaning::SenderTenant, ALL, "The tenant that a listener has accepted from the sender."),
    yielding("service", Meaning::Service, ALL, "The service, as the web UI shows it."),
    yielding("namespace", Meaning::Origin, ALL, "The label `namespace` or the attribute `k8s.namespace.name`."),
    yielding("pod", Meaning::Origin, ALL, "The label `pod` or the attribute `k8s.pod.name`."),
    yielding("container", Meaning::Origin, ALL, "The label `container` or the attribute `k8s.container.name`."),
    yielding("node", Meaning::Origin, ALL, "The label `node` or the attribute `k8s.node.name`."),
    yielding("hostname", Meaning::Origin, ALL, "The label `hostname` or the attribute `host.name`."),
    fixed("line", Meaning::Line, &[Logs], "The text of a line, or the body of an OTLP record."),
    fixed(MESSAGE_NAME, Meaning::Message, &[Logs], "The message of a line, from which its pattern is made."),
    fixed("level", Meaning::Level, &[Logs], "The level of the record, or else the one that its text shows."),
    fixed("name", Meaning::Name, &[Traces, Metrics], "The name of the span or the metric."),
    yielding("trace_id", Meaning::TraceId, &[Logs, Traces], "The trace ID, as 32 hexadecimal digits."),
    yielding("span_id", Meaning::SpanId, &[Logs, Traces], "The span ID, as 16 hexadecimal digits."),
    yielding("duration", Meaning::Duration, &[Traces], "The duration, which is compared with one such as `250ms`."),
    yielding("status", Meaning::Status, &[Traces], "`unset`, `ok` or `error`."),
    yielding("kind", Meaning::Kind, &[Traces], "`internal`, `server`, `client`, `producer` or `consumer`."),
    fixed(
        "trace_percent",
        Meaning::TracePercent,
        &[Traces],
        "A number from 0 to below 100 that follows from the trace ID.",
    ),
];

/// The names that backends or the web UI derive from other fields. A label or an attribute takes precedence.
pub const DERIVED_NAMES: &[ShortName] = &[
    yielding("service_name", Meaning::Service, ALL, "The same as `service`."),
    yielding("service.name", Meaning::Service, &[Logs], "The same as `service`."),
    yielding("job", Meaning::Field(Field::Job), &[Logs, Metrics], "The `service.namespace/service.name` of OTLP."),
    yielding("instance", Meaning::Instance, &[Metrics], "The `service.instance.id` of OTLP."),
    yielding("exporter", Meaning::Field(Field::Exporter), &[Logs], "`OTLP` for a record that was received as OTLP."),
    yielding("scope_name", Meaning::Field(Field::ScopeName), &[Logs], "The name of the instrumentation scope."),
    yielding("scope_version", Meaning::Field(Field::ScopeVersion), &[Logs], "The version of that scope."),
    yielding("detected_level", Meaning::Field(Field::LogLevel), &[Logs], "The same as `level`."),
    yielding("severity_text", Meaning::Field(Field::SeverityText), &[Logs], "The level as the sender has written it."),
    yielding("severity_number", Meaning::Field(Field::SeverityNumber), &[Logs], "The level as a number of OTLP."),
    yielding("event_name", Meaning::Field(Field::LogEventName), &[Logs], "The event name of an OTLP record."),
    yielding(REQUEST_NAME, Meaning::Request, &[Traces], "The name of a root, server or consumer span."),
    yielding(STATEMENT_NAME, Meaning::Statement, &[Traces], "The ID of a database statement, whatever its values."),
];

pub const MESSAGE_NAME: &str = "line.message";
pub const REQUEST_NAME: &str = "span.request";
pub const STATEMENT_NAME: &str = "span.statement";
/// Loki appends this to the name of structured metadata if a label has the same name.
pub const EXTRACTED_SUFFIX: &str = "_extracted";

fn is_sign(byte: &u8) -> bool {
    byte.is_ascii() && !byte.is_ascii_alphanumeric()
}

/// Whether two names are equal except where one has `_` and the other has another sign, as `http_route` and
/// `http.route` are.
#[inline]
pub fn is_other_spelling(one: &[u8], other: &[u8]) -> bool {
    let is_same = |(a, b): (&u8, &u8)| a == b || *a == b'_' && is_sign(b) || *b == b'_' && is_sign(a);
    one.len() == other.len() && one.iter().zip(other).all(is_same)
}

/// A name as it is resolved for one signal.
#[derive(Clone, Debug)]
pub struct Name {
    /// The name of the label or attribute, and its other name if it has one.
    key: Box<str>,
    alias: Option<&'static str>,
    /// The key as the name of a Prometheus label.
    label: Box<str>,
    signal: Signal,
    pub(crate) meaning: Option<Meaning>,
    reads_attribute: bool,
    prefers_source: bool,
    /// Whether it was written with [`ATTRIBUTE_PREFIX`].
    is_explicit: bool,
    is_source_only: bool,
    reads_parsed: bool,
    /// Whether it is one of [`DERIVED_NAMES`].
    is_derived: bool,
    has_other_spellings: bool,
}

impl Name {
    /// Returns `None` if the name is that of a field which the signal does not have.
    pub fn new(name: &str, signal: Signal) -> Option<Name> {
        if let Some(key) = name.strip_prefix(ATTRIBUTE_PREFIX) {
            return Some(Name { is_explicit: true, has_other_spellings: false, ..Name::attribute(key, signal) });
        }

        let attribute = Name::attribute(name, signal);
        if let Some(derived) = DERIVED_NAMES.iter().find(|it| it.name == name && it.signals.contains(&signal)) {
            return Some(Name { meaning: Some(derived.meaning), is_derived: true, ..attribute });
        }
        match SHORT_NAMES.iter().find(|short| short.name == name && short.meaning != Meaning::Origin) {
            Some(short) if short.signals.contains(&signal) => {
                Some(Name { meaning: Some(short.meaning), reads_attribute: short.yields, ..attribute })
            }
            Some(short) if !short.yields => None,
            _ => Some(attribute),
        }
    }

    /// Returns the name of a label or an attribute, even if it is also a short name.
    pub fn attribute(key: &str, signal: Signal) -> Name {
        let alias = ALIASES.iter().find_map(|(label, attribute)| match key {
            _ if key == *label => Some(*attribute),
            _ if key == *attribute => Some(*label),
            _ => None,
        });
        let label = if key == NAME { key.to_owned() } else { model::metric_names::label(key) };
        let meaning = alias.map(|_| Meaning::Origin);
        Name {
            key: key.into(),
            alias,
            label: label.into(),
            signal,
            meaning,
            reads_attribute: true,
            prefers_source: alias.is_some(),
            is_explicit: false,
            is_source_only: false,
            reads_parsed: true,
            is_derived: false,
            has_other_spellings: key.as_bytes().iter().any(is_sign),
        }
    }

    /// Returns the same name for the choice of a tenant or a quota, in which the source outranks the record.
    pub fn preferring_source(self) -> Name {
        Name { prefers_source: true, is_source_only: self.is_origin() && !self.is_explicit, ..self }
    }

    /// Returns the name as Loki knows it. Loki has neither the other short names nor the fields that are not stored.
    pub(crate) fn in_loki(name: &str) -> Name {
        let known = Name::new(name, Logs).filter(|name| name.is_label_in_loki() || name.is_explicit);
        Name { reads_parsed: false, ..known.unwrap_or_else(|| Name::attribute(name, Logs)) }
    }

    /// Whether Loki has it as a label or as metadata, so that a query needs no parser for it.
    pub(crate) fn is_label_in_loki(&self) -> bool {
        self.is_derived || matches!(self.meaning, Some(Meaning::Origin | Meaning::TraceId | Meaning::SpanId))
    }

    /// Returns the name of the service, which no label or attribute named `service` overrides.
    pub fn service(signal: Signal) -> Name {
        Name { meaning: Some(Meaning::Service), reads_attribute: false, ..Name::attribute("service", signal) }
    }

    /// Returns the name of the number from 0 to below 100 by which records are sampled.
    pub(crate) fn percent(signal: Signal) -> Name {
        let meaning = Some(if signal == Logs { Meaning::LinePercent } else { Meaning::TracePercent });
        Name { meaning, reads_attribute: false, ..Name::attribute("", signal) }
    }

    pub(crate) fn without_attribute(self) -> Name {
        Name { reads_attribute: false, ..self }
    }

    /// Whether it has one value for all records of a resource that says where they come from.
    pub fn is_of_resource(&self) -> bool {
        self.level() == Level::Resource && !self.is_derived
    }

    pub fn prefers_source(&self) -> bool {
        self.prefers_source
    }

    /// Whether it says where a record comes from.
    pub fn is_origin(&self) -> bool {
        self.meaning == Some(Meaning::Origin)
    }

    /// Whether it is the short name `line`.
    pub fn is_line(&self) -> bool {
        self.meaning == Some(Meaning::Line)
    }

    /// Returns the names of the labels and attributes that it may refer to, in order of preference.
    #[inline]
    pub fn keys(&self) -> impl Iterator<Item = &str> + Clone {
        [self.reads_attribute.then_some(&*self.key), self.alias].into_iter().flatten()
    }

    /// Returns the same for the labels of a series.
    pub fn labels(&self) -> impl Iterator<Item = &str> + Clone {
        [Some(&*self.key), Some(&*self.label).filter(|label| **label != *self.key), self.alias].into_iter().flatten()
    }

    /// Whether it may refer to the label or attribute with this name.
    #[inline]
    pub fn has_key(&self, key: &[u8]) -> bool {
        self.keys().any(|own| own.as_bytes() == key)
    }

    /// Returns the name as it was written, without [`ATTRIBUTE_PREFIX`].
    pub fn text(&self) -> &str {
        &self.key
    }

    /// Whether a record that has none of its [`Name::keys`] in a layer should be searched for other spellings.
    #[inline]
    pub fn has_other_spellings(&self) -> bool {
        self.has_other_spellings && self.reads_attribute
    }

    #[inline]
    pub fn is_spelt(&self, key: &[u8]) -> bool {
        self.has_other_spellings() && is_other_spelling(self.key.as_bytes(), key)
    }

    /// Whether a condition with this name finds the label or attribute with this key.
    #[inline]
    pub fn finds(&self, key: &[u8]) -> bool {
        self.has_key(key) || self.is_spelt(key)
    }

    /// Whether it may be a label that a backend makes of an attribute with another name.
    pub fn may_be_label_of_backend(&self) -> bool {
        self.reads_attribute && !self.is_explicit && !self.is_origin()
    }

    /// Returns the name of the metadata that it refers to if a label hides that.
    pub fn hidden_metadata(&self) -> Option<&str> {
        self.key.strip_suffix(EXTRACTED_SUFFIX).filter(|_| self.has_other_spellings())
    }

    /// Whether its value may come from the label or attribute with this name.
    #[inline]
    pub(crate) fn may_read(&self, key: &[u8]) -> bool {
        self.finds(key) || self.hidden_metadata().is_some_and(|name| is_other_spelling(name.as_bytes(), key))
    }

    /// Returns the level of what it means besides an attribute.
    pub(crate) fn level(&self) -> Level {
        match self.meaning {
            None | Some(Meaning::Source | Meaning::SenderTenant) => Level::Frame,
            Some(Meaning::Origin | Meaning::Service | Meaning::Instance) => Level::Resource,
            Some(Meaning::Field(field)) => field.level(),
            Some(Meaning::Name) if self.signal == Metrics => Level::Metric,
            Some(_) => Level::of_records(self.signal),
        }
    }

    pub(crate) fn kind(&self) -> Type {
        match self.meaning {
            _ if self.reads_attribute => Type::Any,
            Some(Meaning::TracePercent | Meaning::LinePercent | Meaning::Line) => Type::Any,
            _ => Type::Text,
        }
    }

    /// Returns all values that it can have besides that of an attribute, if they are known.
    pub(crate) fn known_values(&self) -> Option<&'static [&'static str]> {
        match self.meaning? {
            Meaning::Level => Some(&logs::level::LEVELS),
            Meaning::Status => Some(&STATUS_CODES),
            Meaning::Kind => Some(&SPAN_KINDS),
            _ => None,
        }
    }

    /// Returns the value in the record as it was before the draft's changes, or nil.
    #[inline]
    pub fn get<'a>(&self, draft: &Draft<'a>) -> Result<Value<'a>, Fault> {
        let Draft { record, arena, .. } = *draft;
        if !self.reads_attribute {
            return self.meant(draft);
        }
        if self.prefers_source {
            let of_source = record.attribute(self, Layer::Source, arena)?.unwrap_or_default();
            let of_source = if of_source.is_blank() { self.without_key(draft)? } else { of_source };
            if !of_source.is_blank() {
                return Ok(of_source);
            }
            if self.is_source_only {
                // This fails for a record whose source is no longer known.
                return record.field(Field::Source, arena).map(|_| Value::Nil);
            }
        }
        let layers: &[Layer] = match (self.prefers_source, record.prefers_own()) {
            (true, _) => &[Layer::Own, Layer::Parsed],
            (false, true) => &[Layer::Own, Layer::Source, Layer::Parsed],
            (false, false) => &[Layer::Source, Layer::Own, Layer::Parsed],
        };
        for layer in layers {
            if *layer == Layer::Parsed && !self.reads_parsed {
                break;
            }
            if let Some(value) = record.attribute(self, *layer, arena)? {
                return Ok(value);
            }
            // A label of the pod would outrank the record's own value.
            if *layer == Layer::Source {
                self.check_absence(draft)?;
            }
        }
        self.without_key(draft)
    }

    /// Returns the value in a record that does not have the label or attribute.
    fn without_key<'a>(&self, draft: &Draft<'a>) -> Result<Value<'a>, Fault> {
        self.check_absence(draft)?;
        self.meant(draft)
    }

    #[inline]
    fn check_absence(&self, draft: &Draft<'_>) -> Result<(), Fault> {
        let may_be_of_pod = matches!(self.meaning, None | Some(Meaning::Origin | Meaning::Service));
        if may_be_of_pod { draft.check_absence(self.key.as_bytes()) } else { Ok(()) }
    }

    /// Returns the value that it has without an attribute of its name.
    fn meant<'a>(&self, draft: &Draft<'a>) -> Result<Value<'a>, Fault> {
        let field = |field| draft.record.field(field, draft.arena);
        let int = |wanted| Ok::<_, Fault>(if let Value::Int(number) = field(wanted)? { number } else { 0 });
        let named =
            |names: &[&'static str], wanted| Ok(names.get(int(wanted)? as usize).copied().unwrap_or(names[0]).into());
        let id = |of_log, of_span| {
            field(if self.signal == Logs { of_log } else { of_span })?.to_text(draft.arena).map(Value::Text)
        };
        match self.meaning {
            None | Some(Meaning::Origin) => Ok(Value::Nil),
            Some(Meaning::Service) => field(Field::Service),
            Some(Meaning::Source) => field(Field::Source),
            Some(Meaning::SenderTenant) => field(Field::SenderTenant),
            Some(Meaning::Line) => field(Field::Body),
            Some(Meaning::Message) => match logs::message::of(field(Field::Body)?.to_text(draft.arena)?) {
                Cow::Borrowed(message) => Ok(Value::Text(message)),
                Cow::Owned(message) => draft.arena.copy(&message).map(Value::Text),
            },
            Some(Meaning::Level) => field(Field::LogLevel),
            Some(Meaning::Name) => field(if self.signal == Metrics { Field::MetricName } else { Field::SpanName }),
            Some(Meaning::TraceId) => id(Field::LogTraceId, Field::TraceId),
            Some(Meaning::SpanId) => id(Field::LogSpanId, Field::SpanId),
            Some(Meaning::Duration) => {
                Ok(Value::Duration(int(Field::SpanEnd)?.saturating_sub(int(Field::SpanStart)?).max(0)))
            }
            Some(Meaning::Status) => named(&STATUS_CODES, Field::StatusCode),
            Some(Meaning::Kind) => named(&SPAN_KINDS, Field::SpanKind),
            Some(Meaning::TracePercent) => {
                let Value::Id(id) = field(Field::TraceId)? else { return Ok(Value::Nil) };
                Ok(percent(xxh3_64(id)))
            }
            Some(Meaning::Field(wanted)) => match field(wanted)? {
                Value::Int(0) => Ok(Value::Nil),
                value => Ok(value),
            },
            Some(Meaning::Instance) => {
                let instance = draft.record.entry(Field::ResourceAttributes, b"service.instance.id", draft.arena)?;
                Ok(instance.unwrap_or_default())
            }
            Some(Meaning::Request) => {
                let is_root = field(Field::ParentSpanId)?.to_text(draft.arena)?.is_empty();
                let is_entry = matches!(SPAN_KINDS.get(int(Field::SpanKind)? as usize), Some(&"server" | &"consumer"));
                if is_root || is_entry { field(Field::SpanName) } else { Ok(Value::Nil) }
            }
            Some(Meaning::Statement) => {
                let Value::Map(attributes) = field(Field::SpanAttributes)? else { return Ok(Value::Nil) };
                let name = field(Field::SpanName)?.to_text(draft.arena)?;
                let Some(text) = statement::of_span(attributes, name, draft.arena) else { return Ok(Value::Nil) };
                draft.arena.copy(statement::id(&statement::normalise(&text)).as_bytes()).map(Value::Text)
            }
            Some(Meaning::LinePercent) => match field(Field::LogTraceId)? {
                Value::Id(id) if id.iter().any(|byte| *byte != 0) => Ok(percent(xxh3_64(id))),
                _ => Ok(percent(int(Field::Identity)? as u64)),
            },
        }
    }
}

/// The hash of a trace ID is that of the stage `sample`, so that both select the same traces.
fn percent(hash: u64) -> Value<'static> {
    let millionths = ((u128::from(hash) * 1_000_000) >> 64) as u32;
    Value::Double(f64::from(millionths) / 10_000.0)
}
