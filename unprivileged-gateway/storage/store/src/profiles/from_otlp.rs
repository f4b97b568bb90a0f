//! Converts an OTLP request to one pprof per profile, each with the dictionary entries that it uses.
//!
//! Resource attributes become profile labels; a sample's attributes and span id become sample labels. Timestamps of
//! individual samples, and attributes that are neither strings nor integers, are discarded.

use super::{ATTRIBUTES, BUILD_ID, CPU_TIME, SAMPLE_COUNT, gzip, malformed, pprof_messages as pprof};
use model::Malformed;
use model::wire::{self, Fields, NESTING_MAX};
use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue, any_value::Value};
use opentelemetry_proto::tonic::profiles::v1development as otlp;
use prost::Message;
use std::collections::{BTreeMap, HashMap, HashSet};

/// An upper bound on the memory used by a decoded message or string header.
const ENTRY_BYTES: usize = 160;
const EMPTY_STRING_INDEX: u64 = 0;

#[derive(Debug)]
pub struct LabelledProfile {
    pub labels: Vec<(String, String)>,
    pub gzip: Vec<u8>,
}

/// Limits the output, which can be much larger than the request because pprof repeats stacks that OTLP shares.
fn output_max(request: &[u8]) -> usize {
    (64 * request.len()).clamp(1 << 20, 32 << 20)
}

/// Estimates the memory needed to decode a message, without decoding it.
pub(super) fn memory_to_decode(message: &[u8]) -> usize {
    fn entries(bytes: &[u8], levels: u32) -> usize {
        let nested = |(_, value)| match value {
            wire::Value::Bytes(bytes) if levels > 0 => 1 + entries(bytes, levels - 1),
            _ => 0,
        };
        Fields(bytes).readable().map(nested).sum()
    }
    8 * message.len() + ENTRY_BYTES * entries(message, NESTING_MAX)
}

/// Returns the number of bytes to reserve before calling [`from_otlp`].
pub fn memory_to_convert(request: &[u8]) -> usize {
    memory_to_decode(request) + output_max(request)
}

/// Profiles without samples are skipped.
pub fn from_otlp(request: &[u8]) -> Result<Vec<LabelledProfile>, Malformed> {
    let data = otlp::ProfilesData::decode(request).map_err(|_| malformed("not in the format of OTLP 1.10 or later"))?;
    let dictionary = &data.dictionary.unwrap_or_default();
    let mut converted = Vec::new();
    let mut bytes_left = output_max(request);
    for resource in data.resource_profiles {
        let attributes = resource.resource.unwrap_or_default().attributes;
        let profiles = resource.scope_profiles.iter().flat_map(|scope| &scope.profiles);
        for profile in profiles.filter(|profile| !profile.samples.is_empty()) {
            let converter = Converter {
                dictionary,
                bytes_left: &mut bytes_left,
                out: pprof::Profile::default(),
                strings: HashMap::new(),
                copied: HashSet::new(),
            };
            converted.push(converter.convert(&attributes, profile)?);
        }
    }
    Ok(converted)
}

#[derive(PartialEq, Eq, Hash)]
enum DictionaryIndex {
    Mapping(i32),
    Location(i32),
    Function(i32),
}

struct Converter<'a> {
    dictionary: &'a otlp::ProfilesDictionary,
    bytes_left: &'a mut usize,
    /// An entry's id is its index in the dictionary plus one.
    out: pprof::Profile,
    strings: HashMap<String, u64>,
    copied: HashSet<DictionaryIndex>,
}

fn entry<T>(table: &[T], index: i32) -> Result<&T, Malformed> {
    table.get(index as usize).ok_or(malformed("a dictionary index is out of range"))
}

fn label_name(attribute: &str) -> String {
    let known = ATTRIBUTES.iter().find(|(_, name)| *name == attribute);
    known.map_or(attribute, |(label, _)| label).replace(|c: char| !c.is_ascii_alphanumeric(), "_")
}

impl<'a> Converter<'a> {
    fn convert(mut self, resource: &'a [KeyValue], profile: &otlp::Profile) -> Result<LabelledProfile, Malformed> {
        // pprof requires string 0 to be empty.
        self.intern("")?;
        let mut sample_type = self.type_of(profile.sample_type)?;
        let mut period_type = self.type_of(profile.period_type)?;
        let mut scale = 1;
        if period_type[0].is_empty() {
            period_type = sample_type;
        } else if (sample_type, period_type) == (SAMPLE_COUNT, CPU_TIME) {
            // OTLP counts CPU samples, whereas pprof sums their time, so each count is multiplied by the period.
            sample_type = CPU_TIME;
            scale = profile.period.max(1);
        }

        self.out.sample_types = vec![self.value_type(sample_type)?];
        self.out.period_type = self.value_type(period_type)?;
        self.out.time_ns = profile.time_unix_nano;
        self.out.duration_ns = profile.duration_nano;
        self.out.period = profile.period.max(1);
        profile.samples.iter().try_for_each(|sample| self.add_sample(sample, scale))?;
        let labels = self.labels(resource, sample_type[0])?.into_iter().collect();
        Ok(LabelledProfile {
            labels,
            gzip: gzip(&self.out.encode_to_vec()).map_err(|_| malformed("compression failed"))?,
        })
    }

    fn labels(&mut self, resource: &'a [KeyValue], sample_type: &str) -> Result<BTreeMap<String, String>, Malformed> {
        let mut labels = BTreeMap::from([("service_name".to_owned(), "unknown_service".to_owned())]);
        for attribute in resource {
            let key = if attribute.key.is_empty() { self.text(attribute.key_strindex)? } else { &attribute.key };
            let value = self.text_of(&attribute.value)?;
            self.spend(ENTRY_BYTES + key.len() + value.len())?;
            if !value.is_empty() {
                labels.insert(label_name(key), value.to_owned());
            }
        }

        let name = match sample_type {
            "cpu" => ::pprof::CPU,
            "alloc_objects" | "alloc_space" | "inuse_objects" | "inuse_space" => {
                // Pyroscope would otherwise treat the values as cumulative.
                labels.insert("__delta__".into(), "false".into());
                "memory"
            }
            other => other,
        };
        labels.insert("__name__".into(), label_name(name));
        Ok(labels)
    }

    fn add_sample(&mut self, sample: &otlp::Sample, scale: i64) -> Result<(), Malformed> {
        let stack = &entry(&self.dictionary.stack_table, sample.stack_index)?.location_indices;
        self.spend(ENTRY_BYTES + 8 * stack.len() + size_of::<pprof::Label>() * sample.attribute_indices.len())?;
        let location_ids = stack.iter().map(|index| self.location(*index)).collect::<Result<_, _>>()?;

        let labels = self.sample_labels(sample)?;

        // Without values, each timestamp counts once.
        let value = sample
            .values
            .iter()
            .copied()
            .reduce(i64::saturating_add)
            .unwrap_or(sample.timestamps_unix_nano.len() as i64);
        self.out.samples.push(pprof::Sample { location_ids, values: vec![value.saturating_mul(scale)], labels });
        Ok(())
    }

    /// Converts the attributes and the span id of a sample.
    fn sample_labels(&mut self, sample: &otlp::Sample) -> Result<Vec<pprof::Label>, Malformed> {
        let mut labels = Vec::new();
        for index in &sample.attribute_indices {
            let attribute = entry(&self.dictionary.attribute_table, *index)?;
            let number =
                if let Some(AnyValue { value: Some(Value::IntValue(number)) }) = attribute.value { number } else { 0 };
            let key = self.intern(&label_name(self.text(attribute.key_strindex)?))?;
            let text = self.intern(self.text_of(&attribute.value)?)?;
            if text != EMPTY_STRING_INDEX || number != 0 {
                labels.push(pprof::Label { key, text, number });
            }
        }
        if sample.link_index != 0
            && let Ok(span) = entry(&self.dictionary.link_table, sample.link_index)?.span_id[..].try_into()
        {
            let text = self.intern(&format!("{:016x}", u64::from_be_bytes(span)))?;
            labels.push(pprof::Label { key: self.intern("span_id")?, text, number: 0 });
        }
        Ok(labels)
    }

    fn location(&mut self, index: i32) -> Result<u64, Malformed> {
        let location = entry(&self.dictionary.location_table, index)?;
        let id = index as u64 + 1;
        if self.copied.insert(DictionaryIndex::Location(index)) {
            self.spend(ENTRY_BYTES + size_of::<pprof::Line>() * location.lines.len())?;
            let line = |line: &otlp::Line| {
                Ok(pprof::Line { function_id: self.function(line.function_index)?, line: line.line })
            };
            let lines: Vec<_> = location.lines.iter().map(line).collect::<Result<_, Malformed>>()?;
            let mapping_id =
                if location.mapping_index == 0 { 0 } else { self.mapping(location.mapping_index, !lines.is_empty())? };
            self.out.locations.push(pprof::Location { id, mapping_id, address: location.address, lines });
        }
        Ok(id)
    }

    fn function(&mut self, index: i32) -> Result<u64, Malformed> {
        let function = entry(&self.dictionary.function_table, index)?;
        let id = index as u64 + 1;
        if self.copied.insert(DictionaryIndex::Function(index)) {
            let [name, system_name, file] =
                [function.name_strindex, function.system_name_strindex, function.filename_strindex]
                    .map(|index| self.intern(self.text(index)?));
            self.out.functions.push(pprof::Function {
                id,
                name: name?,
                system_name: system_name?,
                file: file?,
                start_line: function.start_line,
            });
        }
        Ok(id)
    }

    fn mapping(&mut self, index: i32, has_functions: bool) -> Result<u64, Malformed> {
        let mapping = entry(&self.dictionary.mapping_table, index)?;
        let id = index as u64 + 1;
        if self.copied.insert(DictionaryIndex::Mapping(index)) {
            self.spend(ENTRY_BYTES + mapping.attribute_indices.len())?;
            let file = self.intern(self.text(mapping.filename_strindex)?)?;
            let mut build_id = 0;
            for index in &mapping.attribute_indices {
                let attribute = entry(&self.dictionary.attribute_table, *index)?;
                if self.text(attribute.key_strindex)? == BUILD_ID {
                    build_id = self.intern(self.text_of(&attribute.value)?)?;
                }
            }
            let start = mapping.memory_start;
            let limit = mapping.memory_limit;
            let offset = mapping.file_offset;
            self.out.mappings.push(pprof::Mapping { id, start, limit, offset, file, build_id, has_functions });
        }
        Ok(id)
    }

    fn text(&self, index: i32) -> Result<&'a str, Malformed> {
        entry(&self.dictionary.string_table, index).map(String::as_str)
    }

    /// Returns an empty string if the value is not a string.
    fn text_of(&self, value: &'a Option<AnyValue>) -> Result<&'a str, Malformed> {
        match value.as_ref().and_then(|value| value.value.as_ref()) {
            Some(Value::StringValue(text)) => Ok(text),
            Some(Value::StringValueStrindex(index)) => self.text(*index),
            _ => Ok(""),
        }
    }

    /// Returns the name and the unit of a type.
    fn type_of(&self, value_type: Option<otlp::ValueType>) -> Result<[&'a str; 2], Malformed> {
        let value_type = value_type.unwrap_or_default();
        Ok([self.text(value_type.type_strindex)?, self.text(value_type.unit_strindex)?])
    }

    fn value_type(&mut self, [name, unit]: [&str; 2]) -> Result<pprof::ValueType, Malformed> {
        Ok(pprof::ValueType { name: self.intern(name)?, unit: self.intern(unit)? })
    }

    fn intern(&mut self, text: &str) -> Result<u64, Malformed> {
        // Known strings are charged too, which bounds the CPU time.
        self.spend(text.len())?;
        let next = self.strings.len() as u64;
        let index = *self.strings.entry(text.to_owned()).or_insert(next);
        if index == next {
            self.out.strings.push(text.into());
        }
        Ok(index)
    }

    fn spend(&mut self, bytes: usize) -> Result<(), Malformed> {
        let too_large =
            malformed("as pprof the request would exceed 32 MiB or 64 times its size; send smaller batches");
        *self.bytes_left = self.bytes_left.checked_sub(bytes).ok_or(too_large)?;
        Ok(())
    }
}
