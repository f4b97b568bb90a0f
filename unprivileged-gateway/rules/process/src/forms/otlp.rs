//! Reads the fields of an OTLP record in place. The metadata of the sender's pod counts as attributes of the resource.

use super::otlp_fields::{METRIC_TYPES, place};
use super::{FrameFields, SERVICE_KEYS};
use crate::StageSignal;
use expression::{Arena, Fault, Field, Layer, Level, Map, Name, Record, Type, Value};
use logs::loki::{LabelTable, severity_level};
use model::edit::{all, last};
use model::proto::otlp::{
    exponential_histogram_data_point, histogram_data_point, instrumentation_scope, log_record, metric,
    number_data_point, resource, resource_group, scope_group, span,
};
use model::wire::{self, Fields};
use xxhash_rust::xxh3::{Xxh3, xxh3_64};

/// What a group of records shares.
#[derive(Clone, Copy)]
pub struct GroupContext<'a> {
    pub(crate) signal: StageSignal,
    pub(crate) frame: FrameFields<'a>,
    /// The `Resource{Logs,Spans,Metrics}` and the `Scope{Logs,Spans,Metrics}` as they were received.
    pub(crate) resource_group: &'a [u8],
    pub(crate) scope_group: &'a [u8],
    pub(crate) resource: &'a [u8],
    /// The attributes added to the resource at receipt.
    pub(crate) enrichment: &'a [u8],
    pub(crate) scope: &'a [u8],
}

impl<'a> GroupContext<'a> {
    pub(crate) fn of(
        signal: StageSignal,
        frame: FrameFields<'a>,
        content: &'a [u8],
        enrichment: &'a [u8],
    ) -> GroupContext<'a> {
        let resource = last(content, resource_group::RESOURCE);
        GroupContext { signal, frame, resource_group: content, scope_group: &[], resource, enrichment, scope: &[] }
    }

    /// Returns a context for a reader that has found the `Resource` and the `InstrumentationScope` itself.
    pub fn of_parts(
        signal: StageSignal,
        frame: FrameFields<'a>,
        [resource, enrichment, scope]: [&'a [u8]; 3],
    ) -> GroupContext<'a> {
        GroupContext { signal, frame, resource_group: &[], scope_group: &[], resource, enrichment, scope }
    }

    pub(crate) fn within(self, scope_group: &'a [u8]) -> GroupContext<'a> {
        GroupContext { scope_group, scope: last(scope_group, scope_group::SCOPE), ..self }
    }
}

/// A log record, a span or a data point with what encloses it. The levels that a rule does not reach are empty.
#[derive(Clone, Copy)]
pub struct RecordView<'a> {
    pub(crate) content: &'a [u8],
    /// The enclosing metric of a data point.
    pub(crate) metric: &'a [u8],
    /// The number of the field in which that metric has its points, such as `metric::SUM`, or 0 if there is none.
    pub(crate) data: u32,
    /// One event of the span, with its position.
    pub(crate) event: (usize, &'a [u8]),
    /// The span or the metric with its events or points, if those have been removed from `content` or `metric`.
    pub(crate) whole: Option<&'a [u8]>,
    /// `false` if a later oneof variant of the metric replaces this point, so that no receiver will see it.
    pub(crate) is_effective: bool,
    pub(crate) shared: GroupContext<'a>,
}

/// Returns the field number of the points' attributes, if this field of `Metric` holds data points.
pub(crate) fn point_attributes(number: u32) -> Option<u32> {
    match number {
        metric::GAUGE | metric::SUM | metric::SUMMARY => Some(number_data_point::ATTRIBUTES),
        metric::HISTOGRAM => Some(histogram_data_point::ATTRIBUTES),
        metric::EXPONENTIAL_HISTOGRAM => Some(exponential_histogram_data_point::ATTRIBUTES),
        _ => None,
    }
}

/// Returns the numbers of the fields in which a metric has points. A usual one has exactly one.
pub(crate) fn data_number(metric: &[u8]) -> impl Iterator<Item = u32> {
    Fields(metric).readable().map(|(number, _)| number).filter(|number| point_attributes(*number).is_some())
}

impl<'a> RecordView<'a> {
    pub fn new(shared: GroupContext<'a>, content: &'a [u8]) -> RecordView<'a> {
        RecordView { content, metric: &[], data: 0, event: (0, &[]), whole: None, is_effective: true, shared }
    }

    /// Returns the field number of the record's attributes.
    pub(crate) fn attributes(&self) -> u32 {
        match self.shared.signal {
            StageSignal::Logs => log_record::ATTRIBUTES,
            StageSignal::Traces => span::ATTRIBUTES,
            StageSignal::Metrics => point_attributes(self.data).unwrap_or_default(),
        }
    }

    /// Returns the field number of a point's exemplars, and that of their attributes.
    pub(crate) fn exemplars(&self) -> Option<(u32, u32)> {
        place(Field::Exemplars, self.data)?.messages()
    }

    #[inline]
    pub(crate) fn message(&self, level: Level) -> &'a [u8] {
        match level {
            Level::Frame => &[],
            Level::Resource => self.shared.resource,
            Level::Scope => self.shared.scope,
            Level::Metric => self.metric,
            Level::Log | Level::Span | Level::Point => self.content,
            Level::Event => self.event.1,
        }
    }

    pub(crate) fn is_from_journal(&self) -> Result<bool, Fault> {
        let resource = Map::Encoded(self.shared.resource, resource::ATTRIBUTES);
        Ok(resource.get(logs::loki::JOURNAL.as_bytes(), &Arena::default())?.is_some())
    }

    /// Returns the sampling hash. It is the same for all spans of a trace, and for all data points of a series.
    pub(crate) fn hash(&self) -> u64 {
        match self.shared.signal {
            StageSignal::Logs => xxh3_64(self.content),
            StageSignal::Traces => xxh3_64(last(self.content, span::TRACE_ID)),
            StageSignal::Metrics => {
                let mut hash = Xxh3::new();
                let labels = all(self.content, self.attributes());
                for part in [self.shared.resource, last(self.metric, metric::NAME)].into_iter().chain(labels) {
                    hash.update(&(part.len() as u64).to_le_bytes());
                    hash.update(part);
                }
                hash.digest()
            }
        }
    }

    fn resource_maps(&self) -> [Map<'a>; 2] {
        [self.shared.resource, self.shared.enrichment].map(|message| Map::Encoded(message, resource::ATTRIBUTES))
    }

    /// Merges the pod's metadata into the resource's attributes. If both have a key, the sender's value counts.
    fn resource_attributes(&self, arena: &'a Arena) -> Result<Map<'a>, Fault> {
        let [own, enrichment] = self.resource_maps();
        if self.shared.enrichment.is_empty() {
            return Ok(own);
        }
        let own = own.pairs(arena)?;
        let added = enrichment.pairs(arena)?.iter().filter(|(key, _)| own.iter().all(|(found, _)| found != key));
        arena.collect(own.iter().chain(added).copied().map(Ok)).map(Map::Pairs)
    }

    /// Whether a backend gives the records the labels `job` and `exporter` of OTLP.
    fn has_otlp_labels(&self) -> Result<bool, Fault> {
        Ok(self.shared.frame.labels.is_empty() && !self.is_from_journal()?)
    }

    /// Returns `NAMESPACE/NAME` of the service, or only the name if either is empty.
    fn job(&self, arena: &'a Arena) -> Result<&'a [u8], Fault> {
        let text = |key| first_value([key], &self.resource_maps(), arena)?.unwrap_or_default().to_text(arena);

        match (text("service.namespace")?, text("service.name")?) {
            ([], name) | (_, name @ []) => Ok(name),
            (namespace, name) => arena.copy(&[namespace, name].join(&b'/')),
        }
    }

    /// Looks for a name in the attributes of the resource and the scope.
    fn find_in_source(&self, name: &Name, arena: &'a Arena) -> Result<Option<Value<'a>>, Fault> {
        let scope = Map::Encoded(self.shared.scope, instrumentation_scope::ATTRIBUTES);
        let [resource, enrichment] = self.resource_maps();
        let maps = if name.prefers_source() { [resource, enrichment, scope] } else { [scope, resource, enrichment] };

        // A name has at most two keys. An array sorts them without an allocation.
        let mut keys: [&str; 2] = [""; 2];
        for (slot, key) in keys.iter_mut().zip(name.keys()) {
            *slot = key;
        }
        if name.prefers_source() {
            // The name that OpenTelemetry defines comes first, because the gateway's own metadata has it.
            keys.sort_unstable_by_key(|key| !key.contains('.'));
        }
        if let Some(value) = first_value(keys.into_iter().filter(|key| !key.is_empty()), &maps, arena)? {
            return Ok(Some(value));
        }

        // The name may be that of a Loki label which is made from an attribute with another name.
        let is_label = self.shared.signal == StageSignal::Logs && name.may_be_label_of_backend();
        if is_label
            && let Some(attribute) = LabelTable::attribute_of(self.shared.frame.labels, name.text())
            && let Some(value) = first_value([attribute], &[resource, enrichment], arena)?
        {
            return Ok(Some(value));
        }
        find_other_spelling(name, &maps, arena)
    }

    /// Returns the level of the severity. Without a severity, it is detected in the body.
    fn log_level(&'a self, arena: &'a Arena) -> Result<&'static str, Fault> {
        let mut number = 0;
        let mut text: &[u8] = &[];
        for field in Fields(self.content).readable() {
            match field {
                (log_record::SEVERITY_NUMBER, wire::Value::Varint(bits)) => number = bits as i32,
                (log_record::SEVERITY_TEXT, wire::Value::Bytes(bytes)) => text = bytes,
                _ => {}
            }
        }
        if number != 0 || !text.is_empty() {
            return Ok(severity_level(number, text));
        }
        Ok(logs::level::detect(self.field(Field::Body, arena)?.to_text(arena)?).unwrap_or_default())
    }
}

/// Returns the first value that any of the keys has in the maps.
#[inline]
fn first_value<'a, 'k>(
    keys: impl IntoIterator<Item = &'k str>,
    maps: &[Map<'a>],
    arena: &'a Arena,
) -> Result<Option<Value<'a>>, Fault> {
    for key in keys {
        for map in maps {
            if let Some(value) = map.get(key.as_bytes(), arena)? {
                return Ok(Some(value));
            }
        }
    }
    Ok(None)
}

#[inline]
fn find_other_spelling<'a>(name: &Name, maps: &[Map<'a>], arena: &'a Arena) -> Result<Option<Value<'a>>, Fault> {
    if !name.has_other_spellings() {
        return Ok(None);
    }
    maps.iter().find_map(|map| map.find(|key| name.is_spelt(key), arena).transpose()).transpose()
}

/// Looks for a name in one map.
#[inline]
fn find_in_map<'a>(name: &Name, map: Map<'a>, arena: &'a Arena) -> Result<Option<Value<'a>>, Fault> {
    match first_value(name.keys(), &[map], arena)? {
        None => find_other_spelling(name, &[map], arena),
        found => Ok(found),
    }
}

impl Record for RecordView<'_> {
    fn field<'a>(&'a self, field: Field, arena: &'a Arena) -> Result<Value<'a>, Fault> {
        Ok(match field {
            Field::Identity => Value::Int(xxh3_64(self.content) as i64),
            _ if field.level() == Level::Frame => self.shared.frame.field(field)?,
            Field::ResourceAttributes => Value::Map(self.resource_attributes(arena)?),
            Field::ResourceSchemaUrl => Value::Text(last(self.shared.resource_group, resource_group::SCHEMA_URL)),
            Field::ScopeSchemaUrl => Value::Text(last(self.shared.scope_group, scope_group::SCHEMA_URL)),
            Field::Service => first_value(SERVICE_KEYS, &self.resource_maps(), arena)?.unwrap_or_default(),
            Field::Job if self.has_otlp_labels()? => Value::Text(self.job(arena)?),
            Field::Exporter if self.has_otlp_labels()? => "OTLP".into(),
            Field::LogLevel => self.log_level(arena)?.into(),
            Field::EventIndex => Value::Int(self.event.0 as i64),
            Field::MetricType => {
                Value::Int(METRIC_TYPES.iter().position(|number| *number == self.data).unwrap_or(0) as i64)
            }
            _ => {
                let Some(place) = place(field, self.data) else { return Ok(Value::Nil) };
                let message = match self.whole {
                    // Only the whole span or metric still has its list of events or points.
                    Some(whole) if field.kind() == Type::Messages && field.level() != Level::Point => whole,
                    _ => self.message(field.level()),
                };
                place.read(field, message, arena)?
            }
        })
    }

    fn entry<'a>(&'a self, field: Field, key: &[u8], arena: &'a Arena) -> Result<Option<Value<'a>>, Fault> {
        if field == Field::ResourceAttributes {
            let [own, enrichment] = self.resource_maps();
            return match own.get(key, arena)? {
                None => enrichment.get(key, arena),
                found => Ok(found),
            };
        }
        if let Value::Map(map) = self.field(field, arena)? { map.get(key, arena) } else { Ok(None) }
    }

    fn attribute<'a>(&'a self, name: &Name, layer: Layer, arena: &'a Arena) -> Result<Option<Value<'a>>, Fault> {
        match layer {
            Layer::Source => self.find_in_source(name, arena),
            Layer::Own => find_in_map(name, Map::Encoded(self.content, self.attributes()), arena),
            // `parse` keeps its fields in the private `MATCHED_FIELD`. A record that is read back from a request to a
            // backend (`sent_as`) has lost them, so `absent` reports them as unknown.
            Layer::Parsed if self.shared.signal == StageSignal::Logs && self.shared.frame.sent_as.is_none() => {
                let parsed = Map::Encoded(self.content, log_record::MATCHED_FIELD);
                let has_lost_fields = || !matches!(parsed.get(super::LOST_FIELDS, arena), Ok(None));
                match find_in_map(name, parsed, arena)? {
                    None => self.shared.frame.unparsed(name, has_lost_fields),
                    found => Ok(found),
                }
            }
            Layer::Parsed => self.shared.frame.absent(),
        }
    }

    fn prefers_own(&self) -> bool {
        true
    }

    fn may_lack(&self, key: &[u8]) -> bool {
        let has_pod = !self.shared.enrichment.is_empty();
        self.shared.frame.missing.is_some_and(|missing| missing.includes(&String::from_utf8_lossy(key), has_pod))
    }

    fn can_set(&self, field: Field) -> bool {
        // Changing a metric that has its points in several fields could change which of them count.
        field.level() != Level::Metric || data_number(self.metric).nth(1).is_none()
    }
}
