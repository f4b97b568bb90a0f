//! Converts a stored pprof to OTLP, with one profile per sample type. OTLP requires entry 0 of each table to be empty.

use super::from_otlp::memory_to_decode;
use super::{ATTRIBUTES, BUILD_ID, CPU_TIME, SAMPLE_COUNT, inflate, malformed, pprof_messages as pprof};
use model::Malformed;
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue};
use opentelemetry_proto::tonic::profiles::v1development as otlp;
use opentelemetry_proto::tonic::resource::v1::Resource;
use prost::Message;
use std::collections::HashMap;

const DECODED_BYTES_MAX: usize = 128 << 20;
const SAMPLE_TYPES_MAX: usize = 16;
/// Only longer values are sent as string table references, which not every receiver understands.
const ATTRIBUTE_BYTES_MAX: usize = 256;

pub fn to_otlp(labels: &[(String, String)], gzip: &[u8]) -> Result<Vec<u8>, Malformed> {
    let bytes = inflate(gzip)?;
    if memory_to_decode(&bytes) > DECODED_BYTES_MAX {
        return Err(malformed("converting it to OTLP would take more than 128 MiB"));
    }
    let source = pprof::Profile::decode(&*bytes).map_err(|_| malformed("invalid pprof data"))?;
    if source.sample_types.len() > SAMPLE_TYPES_MAX {
        return Err(malformed("more than 16 sample types"));
    }

    let mut dictionary = Dictionary::of(&source);
    let cpu = source.sample_types.iter().position(|value_type| dictionary.names(value_type) == CPU_TIME);
    // Go's CPU profiles hold the same samples as a count and as time.
    let columns = (0..source.sample_types.len()).filter(|column| cpu.is_none_or(|cpu| cpu == *column));
    let profiles = columns.map(|column| dictionary.profile(&source, column)).collect();

    let attribute = |(name, value): &(String, String)| KeyValue {
        key: attribute_name(name).unwrap_or(name).to_owned(),
        value: Some(AnyValue { value: Some(Value::StringValue(value.clone())) }),
        ..KeyValue::default()
    };
    let attributes = labels.iter().filter(|(name, _)| !name.starts_with("__")).map(attribute).collect();
    let resource = otlp::ResourceProfiles {
        resource: Some(Resource { attributes, ..Resource::default() }),
        scope_profiles: vec![otlp::ScopeProfiles { profiles, ..Default::default() }],
        ..Default::default()
    };
    Ok(otlp::ProfilesData { resource_profiles: vec![resource], dictionary: Some(dictionary.tables) }.encode_to_vec())
}

fn attribute_name(label: &str) -> Option<&'static str> {
    ATTRIBUTES.iter().find(|(name, _)| *name == label).map(|(_, attribute)| *attribute)
}

fn table<T: Default>(entries: impl IntoIterator<Item = T>) -> Vec<T> {
    std::iter::once(T::default()).chain(entries).collect()
}

/// Maps a pprof id to its index in a [`table`].
struct Indices(HashMap<u64, i32>);

impl Indices {
    fn of(ids: impl Iterator<Item = u64>) -> Indices {
        Indices(ids.zip(1..).collect())
    }

    /// An unknown id gets the index of the empty entry.
    fn index_of(&self, id: u64) -> i32 {
        self.0.get(&id).copied().unwrap_or(0)
    }
}

fn convert_line(line: &pprof::Line, functions: &Indices) -> otlp::Line {
    otlp::Line { function_index: functions.index_of(line.function_id), line: line.line, column: 0 }
}

/// Strings keep their indices, and sample N has stack N + 1.
#[derive(Default)]
struct Dictionary {
    tables: otlp::ProfilesDictionary,
    /// The index in the attribute table for the key, text and number of each pprof label.
    attributes: HashMap<(u64, u64, i64), i32>,
    added_strings: HashMap<&'static str, i32>,
}

impl Dictionary {
    fn of(source: &pprof::Profile) -> Dictionary {
        let mappings = Indices::of(source.mappings.iter().map(|mapping| mapping.id));
        let functions = Indices::of(source.functions.iter().map(|function| function.id));
        let locations = Indices::of(source.locations.iter().map(|location| location.id));

        let tables = otlp::ProfilesDictionary {
            string_table: source.strings.iter().map(|text| String::from_utf8_lossy(text).into_owned()).collect(),
            function_table: table(source.functions.iter().map(|function| otlp::Function {
                name_strindex: function.name as i32,
                system_name_strindex: function.system_name as i32,
                filename_strindex: function.file as i32,
                start_line: function.start_line,
            })),
            location_table: table(source.locations.iter().map(|location| otlp::Location {
                mapping_index: mappings.index_of(location.mapping_id),
                address: location.address,
                lines: location.lines.iter().map(|line| convert_line(line, &functions)).collect(),
                attribute_indices: Vec::new(),
            })),
            stack_table: table(source.samples.iter().map(|sample| otlp::Stack {
                location_indices: sample.location_ids.iter().map(|id| locations.index_of(*id)).collect(),
            })),
            mapping_table: table([]),
            link_table: table([]),
            attribute_table: table([]),
        };
        let mut dictionary = Dictionary { tables, ..Dictionary::default() };
        for mapping in &source.mappings {
            dictionary.add_mapping(mapping);
        }
        dictionary
    }

    fn add_mapping(&mut self, mapping: &pprof::Mapping) {
        let build_id = pprof::Label { key: self.string(BUILD_ID) as u64, text: mapping.build_id, number: 0 };
        let attribute_indices = if mapping.build_id == 0 { Vec::new() } else { vec![self.attribute(&build_id)] };
        self.tables.mapping_table.push(otlp::Mapping {
            memory_start: mapping.start,
            memory_limit: mapping.limit,
            file_offset: mapping.offset,
            filename_strindex: mapping.file as i32,
            attribute_indices,
        });
    }

    /// Converts the values of the sample type with the index `column`.
    fn profile(&mut self, source: &pprof::Profile, column: usize) -> otlp::Profile {
        let value_type =
            |of: &pprof::ValueType| otlp::ValueType { type_strindex: of.name as i32, unit_strindex: of.unit as i32 };
        let value = |sample: &pprof::Sample| sample.values.get(column).copied().unwrap_or(0);

        // CPU time becomes a number of samples if each value is a whole number of periods.
        let is_countable = self.names(&source.sample_types[column]) == CPU_TIME
            && self.names(&source.period_type) == CPU_TIME
            && source.samples.iter().all(|sample| value(sample).checked_rem(source.period) == Some(0));
        let (sample_type, unit) = if is_countable {
            let [type_strindex, unit_strindex] = SAMPLE_COUNT.map(|text| self.string(text));
            (otlp::ValueType { type_strindex, unit_strindex }, source.period)
        } else {
            (value_type(&source.sample_types[column]), 1)
        };

        let mut samples = Vec::new();
        for (sample, stack_index) in source.samples.iter().zip(1..).filter(|(sample, _)| value(sample) != 0) {
            let attribute_indices = sample.labels.iter().map(|label| self.attribute(label)).collect();
            let values = vec![value(sample) / unit];
            samples.push(otlp::Sample { stack_index, attribute_indices, values, ..Default::default() });
        }
        otlp::Profile {
            sample_type: Some(sample_type),
            samples,
            time_unix_nano: source.time_ns,
            duration_nano: source.duration_ns,
            period_type: Some(value_type(&source.period_type)),
            period: source.period,
            ..Default::default()
        }
    }

    fn attribute(&mut self, label: &pprof::Label) -> i32 {
        let next = self.tables.attribute_table.len() as i32;
        let index = *self.attributes.entry((label.key, label.text, label.number)).or_insert(next);
        if index == next {
            let key_strindex = attribute_name(self.text(label.key)).map_or(label.key as i32, |name| self.string(name));
            let value = match self.text(label.text) {
                "" => Value::IntValue(label.number),
                text if text.len() > ATTRIBUTE_BYTES_MAX => Value::StringValueStrindex(label.text as i32),
                text => Value::StringValue(text.to_owned()),
            };
            self.tables.attribute_table.push(otlp::KeyValueAndUnit {
                key_strindex,
                value: Some(AnyValue { value: Some(value) }),
                unit_strindex: 0,
            });
        }
        index
    }

    fn string(&mut self, text: &'static str) -> i32 {
        *self.added_strings.entry(text).or_insert_with(|| {
            self.tables.string_table.push(text.to_owned());
            self.tables.string_table.len() as i32 - 1
        })
    }

    fn text(&self, index: u64) -> &str {
        self.tables.string_table.get(index as usize).map_or("", String::as_str)
    }

    fn names(&self, value_type: &pprof::ValueType) -> [&str; 2] {
        [self.text(value_type.name), self.text(value_type.unit)]
    }
}
