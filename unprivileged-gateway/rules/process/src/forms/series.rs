//! Reads the fields of a Prometheus series, which is a metric with one data point.
//!
//! `job` and `instance` are the resource's `service.name` and `service.instance.id`, and the other labels are the
//! attributes of the point. Limitations: only the name and the labels can be changed. The type is guessed from the
//! name, and the value and the time are known only if the series has one sample.

use super::{FrameFields, SERVICE_KEYS};
use expression::{Arena, Draft, Fault, Field, Layer, Level, Map, Name, Record, Value};
use model::aliases::ALIASES;
use model::edit::{all, last};
use model::labels::{LabelsBuilder, NAME};
use model::metric_names;
use model::proto::remote_write::{label, sample, time_series};
use model::wire::{self, Fields};
use std::borrow::Cow;
use xxhash_rust::xxh3::xxh3_64;

/// The labels of the resource, with their names as attributes.
const RESOURCE: [(&str, &str); 2] = [("job", "service.name"), ("instance", "service.instance.id")];
/// The values of `metric.type` and of `metric.aggregation_temporality`.
const GAUGE: i64 = 1;
const SUM: i64 = 2;
const EXPONENTIAL_HISTOGRAM: i64 = 4;
const CUMULATIVE: i64 = 2;

pub(crate) struct SeriesRecord<'r> {
    pub(crate) frame: FrameFields<'r>,
    /// The `TimeSeries` as it was received.
    pub(crate) encoded: &'r [u8],
    pub(crate) labels: SeriesLabels<'r>,
}

#[derive(Clone, Copy)]
pub(crate) enum SeriesLabels<'r> {
    AsReceived,
    Edited(&'r LabelsBuilder),
}

fn is_of_point(label: &[u8]) -> bool {
    label != NAME.as_bytes() && RESOURCE.iter().all(|(name, _)| name.as_bytes() != label)
}

impl<'r> SeriesRecord<'r> {
    fn pairs(&self) -> impl Iterator<Item = (&'r [u8], &'r [u8])> + use<'r> {
        // One of the two is empty. Chaining them gives both cases the same type of iterator.
        let (encoded, edited) = match self.labels {
            SeriesLabels::AsReceived => (self.encoded, None),
            SeriesLabels::Edited(labels) => (&[][..], Some(labels)),
        };
        let received =
            all(encoded, time_series::LABELS).map(|pair| (last(pair, label::NAME), last(pair, label::VALUE)));
        received.chain(
            edited.into_iter().flat_map(LabelsBuilder::iter).map(|(name, value)| (name.as_bytes(), value.as_bytes())),
        )
    }

    pub(crate) fn label(&self, name: &str) -> Option<&'r [u8]> {
        self.pairs().find(|(found, _)| *found == name.as_bytes()).map(|(_, value)| value)
    }

    fn kind(&self) -> i64 {
        let name = self.label(NAME).unwrap_or_default();
        let is_counter = ["_total", "_count", "_sum", "_bucket"].iter().any(|suffix| name.ends_with(suffix.as_bytes()));
        match all(self.encoded, time_series::HISTOGRAMS).next() {
            Some(_) => EXPONENTIAL_HISTOGRAM,
            None if is_counter => SUM,
            None => GAUGE,
        }
    }

    /// Returns the bits of a field of the only sample.
    fn of_sample(&self, number: u32) -> Result<u64, Fault> {
        let mut samples = all(self.encoded, time_series::SAMPLES);
        let (Some(only), None) = (samples.next(), samples.next()) else {
            return Err(Fault::Invalid("the series does not have exactly one sample"));
        };
        Ok(match Fields(only).readable().filter(|(found, _)| *found == number).last() {
            Some((_, wire::Value::Fixed64(bits) | wire::Value::Varint(bits))) => bits,
            _ => 0,
        })
    }
}

impl Record for SeriesRecord<'_> {
    fn field<'a>(&'a self, field: Field, arena: &'a Arena) -> Result<Value<'a>, Fault> {
        self.frame.check_unconverted(field)?;
        Ok(match field {
            Field::Identity => Value::Int(xxh3_64(self.encoded) as i64),
            Field::Service => SERVICE_KEYS.iter().find_map(|key| self.label(key)).map_or(Value::Nil, Value::Text),
            Field::ResourceAttributes => {
                let pairs = RESOURCE.iter().filter_map(|(name, key)| Some((key.as_bytes(), self.label(name)?)));
                Value::Map(Map::Pairs(arena.collect(pairs.map(|(key, value)| Ok((key, Value::Text(value)))))?))
            }
            Field::PointAttributes => {
                let pairs = self.pairs().filter(|(name, _)| is_of_point(name));
                Value::Map(Map::Pairs(arena.collect(pairs.map(|(key, value)| Ok((key, Value::Text(value)))))?))
            }
            Field::MetricName => Value::Text(self.label(NAME).unwrap_or_default()),
            Field::MetricType => Value::Int(self.kind()),
            Field::Temporality if self.kind() != GAUGE => Value::Int(CUMULATIVE),
            Field::IsMonotonic if self.kind() == SUM => Value::Bool(true),
            Field::ValueDouble => Value::Double(f64::from_bits(self.of_sample(sample::VALUE)?)),
            Field::PointTime => Value::Int((self.of_sample(sample::TIMESTAMP)? as i64).saturating_mul(1_000_000)),
            Field::Temporality | Field::IsMonotonic | Field::Points => Value::Nil,
            _ if field.level() == Level::Point && field != Field::PointStart && field != Field::PointFlags => {
                Value::Nil
            }
            _ => self.frame.field(field)?,
        })
    }

    fn entry<'a>(&'a self, field: Field, key: &[u8], _: &'a Arena) -> Result<Option<Value<'a>>, Fault> {
        let key = str::from_utf8(key).unwrap_or_default();
        let value = match field {
            Field::PointAttributes => self.label(key),
            Field::ResourceAttributes => {
                // Try the short label, such as `job` for `service.name`, and then the key converted to a label name.
                let short = RESOURCE.iter().chain(&ALIASES).find(|(_, attribute)| *attribute == key);
                short.and_then(|(name, _)| self.label(name)).or_else(|| self.label(&metric_names::label(key)))
            }
            _ => None,
        };
        match value {
            Some(value) => Ok(Some(Value::Text(value))),
            None => self.frame.absent(),
        }
    }

    fn attribute<'a>(&'a self, name: &Name, layer: Layer, _: &'a Arena) -> Result<Option<Value<'a>>, Fault> {
        match layer {
            Layer::Source => Ok(name.labels().find_map(|key| self.label(key)).map(Value::Text)),
            Layer::Own => Ok(None),
            Layer::Parsed => self.frame.absent(),
        }
    }

    fn can_set(&self, field: Field) -> bool {
        matches!(field, Field::ResourceAttributes | Field::PointAttributes | Field::MetricName)
    }
}

/// Returns the labels with the changes of a draft. A further attribute of the resource becomes a label.
pub(crate) fn changed_labels(before: &LabelsBuilder, draft: &Draft<'_>) -> Result<LabelsBuilder, Fault> {
    let mut labels = before.clone();
    // A changed map replaces all labels of its level.
    if let Some(Value::Map(map)) = new_value(draft, Field::PointAttributes) {
        labels.retain(|name| !is_of_point(name.as_bytes()));
        add_attributes(&mut labels, map, draft.arena, |key| label_name(key, before))?;
    }
    if let Some(Value::Map(map)) = new_value(draft, Field::ResourceAttributes) {
        labels.retain(|name| RESOURCE.iter().all(|(own, _)| *own != name));
        add_attributes(&mut labels, map, draft.arena, |key| resource_label_name(key, before))?;
    }
    match new_value(draft, Field::MetricName) {
        Some(Value::Text([])) => return Err(Fault::Invalid("a series needs a name")),
        Some(Value::Text(name)) => labels.set(NAME, &String::from_utf8_lossy(name)),
        _ => {}
    }
    Ok(labels)
}

fn new_value<'a>(draft: &Draft<'a>, field: Field) -> Option<Value<'a>> {
    draft.changes().iter().find(|(found, _)| *found == field).map(|(_, value)| *value)
}

fn add_attributes<'a>(
    labels: &mut LabelsBuilder,
    attributes: Map<'a>,
    arena: &'a Arena,
    name_of: impl Fn(Cow<'_, str>) -> String,
) -> Result<(), Fault> {
    for (key, value) in attributes.pairs(arena)? {
        let name = name_of(String::from_utf8_lossy(key));
        labels.set(&name, &String::from_utf8_lossy(value.to_text(arena)?));
        if !metrics::series::fits_in_record(labels) {
            return Err(Fault::TooLarge);
        }
    }
    Ok(())
}

/// Converts a new key to a valid label name. An existing label keeps its name.
fn label_name(key: Cow<'_, str>, before: &LabelsBuilder) -> String {
    if before.get(&key).is_empty() { metric_names::label(&key) } else { key.into_owned() }
}

fn resource_label_name(key: Cow<'_, str>, before: &LabelsBuilder) -> String {
    match RESOURCE.iter().find(|(_, attribute)| *attribute == key) {
        Some((name, _)) => (*name).to_owned(),
        None => label_name(key, before),
    }
}
