//! Implements `line: alloy_json`, which produces the lines and labels of Grafana Alloy's `otelcol.exporter.loki`.
//!
//! This is a compatibility mode for existing dashboards and alerts. All data is in the line, and none in structured
//! metadata. Hints on the resource or record (`loki.attribute.labels`, `loki.resource.labels`, `loki.format`) add
//! labels and choose the format. [`encode`] handles every record, and `alloy_resource.rs` the usual ones faster.

use super::label::{Labels, label_name};
use super::label_table::{LabelTable, POD_LABELS};
use super::logfmt;
use super::resource::NESTED_LABEL_BYTES_MAX;
use super::{Limits, Options, entry};
use model::any_value::{Any, EncodeError, Pairs, int, json, json_string, map_pairs, sort_pairs, text};
use model::hex;
use model::metric_names::job;
use model::otlp;
use model::proto::otlp::{array_value, instrumentation_scope, log_record};
use model::wire::{Fields, Value};
use std::collections::BTreeMap;

pub(super) const ATTRIBUTE_LABELS: &[u8] = b"loki.attribute.labels";
const RESOURCE_LABELS: &[u8] = b"loki.resource.labels";
const TENANT: &[u8] = b"loki.tenant";
pub(super) const FORMAT: &[u8] = b"loki.format";

/// The values of labels by their unsanitised names.
pub(super) type RawLabels = BTreeMap<Vec<u8>, Vec<u8>>;

/// The entry that Alloy would push for one record.
pub(super) struct AlloyEntry {
    pub(super) labels: Labels,
    pub(super) line: Vec<u8>,
    pub(super) cut: bool,
    /// The entry's time in Unix nanoseconds.
    pub(super) timestamp: u64,
}

/// The decoded parts from which a line is built.
pub(super) struct Parts<'a> {
    pub(super) record: entry::Record<'a>,
    pub(super) body: Any<'a>,
    pub(super) attributes: Pairs<'a>,
    pub(super) resource: Pairs<'a>,
    pub(super) scope_name: &'a [u8],
    pub(super) scope_version: &'a [u8],
    pub(super) scope_attributes: Pairs<'a>,
}

/// `resource` is an enriched `Resource` without duplicates; `record` and `scope` are as received.
pub(super) fn encode(
    record: &[u8],
    resource: &[u8],
    scope: &[u8],
    received_at: u64,
    options: &Options,
) -> Result<AlloyEntry, EncodeError> {
    let record = otlp::merged_log_record(record)?;
    let scope = otlp::merged_scope(scope)?;
    let mut parts = read(&record, resource, &scope)?;
    let limits = &options.limits;
    let raw = labels(&parts, limits)?;
    let labels = stream_labels(&parts.resource, &raw, options)?;
    let format = find(&parts.resource, FORMAT).or(find(&parts.attributes, FORMAT)).unwrap_or(&[]);
    let mut format_name = Vec::new();
    text(&mut format_name, Any::parse(format)?, limits.line_bytes)?;
    keep_for_line(&mut parts.attributes, &raw);
    keep_for_line(&mut parts.resource, &raw);
    let mut line = Vec::new();
    match &format_name[..] {
        b"logfmt" => logfmt::line(&mut line, &parts, limits.line_bytes)?,
        b"raw" => text(&mut line, parts.body, limits.line_bytes)?,
        // Alloy drops a record with an unknown format. Falling back to JSON keeps it.
        _ => json_line(&mut line, &parts, limits.line_bytes)?,
    }
    let cut = entry::cut(&mut line, 0, limits.line_bytes);
    Ok(AlloyEntry { labels, line, cut, timestamp: parts.record.timestamp(received_at) })
}

/// Returns the labels of the stream, given those of [`labels`].
pub(super) fn stream_labels(resource: &Pairs, raw: &RawLabels, options: &Options) -> Result<Labels, EncodeError> {
    let mut labels = Labels::default();
    // Alloy setups copy these to attributes with the label's name and add a hint. Hints take priority.
    let listed = options.attribute_labels.as_deref().map(|listed| LabelTable::listed(listed).rows);
    for (attribute, label) in listed.as_deref().unwrap_or(&POD_LABELS) {
        let mut value = Vec::new();
        text(&mut value, Any::parse(find(resource, attribute.as_bytes()).unwrap_or(&[]))?, NESTED_LABEL_BYTES_MAX)?;
        labels.set(label, &value);
    }
    for (name, value) in raw {
        let name = label_name(&String::from_utf8_lossy(name));
        if !name.starts_with("__") {
            labels.set(&name, value);
        }
    }
    labels.add_external(&options.external_labels);
    Ok(labels)
}

#[inline]
pub(super) fn is_hint(key: &[u8]) -> bool {
    matches!(key, ATTRIBUTE_LABELS | RESOURCE_LABELS | TENANT | FORMAT)
}

/// Removes the hints and the attributes that have become labels, and sorts the others.
pub(super) fn keep_for_line(pairs: &mut Pairs, raw: &RawLabels) {
    pairs.retain(|&(key, _)| !is_hint(key) && !raw.contains_key(key));
    let bytes = 0; // The pairs are already in memory, so they are always sorted.
    sort_pairs(pairs, bytes);
}

pub(super) fn read<'a>(record: &'a [u8], resource: &'a [u8], scope: &'a [u8]) -> Result<Parts<'a>, EncodeError> {
    let mut fields = entry::Record::default();
    let mut body = None;
    let mut attributes = Vec::with_capacity(16);
    for field in Fields(record) {
        match field? {
            (log_record::BODY, _) if body.is_some() => return Err(EncodeError::DuplicateField),
            (log_record::BODY, Value::Bytes(any)) => body = Some(Any::parse(any)?),
            (log_record::ATTRIBUTES, Value::Bytes(kv)) => attributes.push(model::any_value::key_value(kv)?),
            other => fields.take(other)?,
        }
    }
    let mut scope_name: &[u8] = &[];
    let mut scope_version: &[u8] = &[];
    let mut scope_attributes = Vec::new();
    for field in Fields(scope) {
        match field? {
            (instrumentation_scope::NAME, Value::Bytes(b)) => scope_name = b,
            (instrumentation_scope::VERSION, Value::Bytes(b)) => scope_version = b,
            (instrumentation_scope::ATTRIBUTES, Value::Bytes(kv)) => {
                scope_attributes.push(model::any_value::key_value(kv)?);
            }
            _ => {}
        }
    }
    if !scope_attributes.is_empty() {
        sort_pairs(&mut scope_attributes, 0);
    }
    // A `Resource` keeps its attributes in the same field as a `KeyValueList`.
    Ok(Parts {
        record: fields,
        body: body.unwrap_or(Any::Empty),
        attributes,
        resource: map_pairs(resource)?,
        scope_name,
        scope_version,
        scope_attributes,
    })
}

/// Returns the labels by their unsanitised names. Later steps override earlier ones.
pub(super) fn labels(parts: &Parts, limits: &Limits) -> Result<RawLabels, EncodeError> {
    let mut labels = BTreeMap::from([(b"exporter".to_vec(), b"OTLP".to_vec())]);
    let string = |pairs: &Pairs, key: &[u8]| -> Result<Vec<u8>, EncodeError> {
        let mut value = Vec::new();
        text(&mut value, Any::parse(find(pairs, key).unwrap_or(&[]))?, NESTED_LABEL_BYTES_MAX)?;
        Ok(value)
    };
    let [name, namespace, instance] =
        ["service.name", "service.namespace", "service.instance.id"].map(|key| string(&parts.resource, key.as_bytes()));
    for (label, value) in [(&b"job"[..], job(&namespace?, &name?)), (b"instance", instance?)] {
        if !value.is_empty() {
            labels.insert(label.to_vec(), value);
        }
    }
    let both = [&parts.resource, &parts.attributes];
    for hint in both.iter().filter_map(|pairs| find(pairs, RESOURCE_LABELS)) {
        promote(&mut labels, hint, &parts.resource, limits)?;
    }
    for hint in both.iter().filter_map(|pairs| find(pairs, ATTRIBUTE_LABELS)) {
        promote(&mut labels, hint, &parts.attributes, limits)?;
    }
    if parts.record.number != 0 {
        let level = match find(&parts.attributes, b"level") {
            Some(_) => string(&parts.attributes, b"level")?,
            None => level_name(parts.record.number),
        };
        labels.insert(b"level".to_vec(), level);
    }
    Ok(labels)
}

/// Returns `TRACE`, `TRACE2`, ... `FATAL4`, or an empty name if OTLP does not define the number.
pub(super) fn level_name(number: i32) -> Vec<u8> {
    const NAMES: [&str; 6] = ["TRACE", "DEBUG", "INFO", "WARN", "ERROR", "FATAL"];
    let Some(index) = usize::try_from(number).ok().and_then(|n| n.checked_sub(1)) else { return Vec::new() };
    match (NAMES.get(index / 4), index % 4 + 1) {
        (Some(name), 1) => name.as_bytes().to_vec(),
        (Some(name), nth) => format!("{name}{nth}").into_bytes(),
        (None, _) => Vec::new(),
    }
}

/// Promotes the attributes that a hint lists to labels.
fn promote(labels: &mut RawLabels, hint: &[u8], pairs: &Pairs, limits: &Limits) -> Result<(), EncodeError> {
    let mut names: Vec<Vec<u8>> = Vec::new();
    match Any::parse(hint)? {
        Any::List(list) => {
            for field in Fields(list) {
                if let (array_value::VALUES, Value::Bytes(any)) = field? {
                    names.push(Vec::new());
                    text(names.last_mut().unwrap_or(&mut Vec::new()), Any::parse(any)?, limits.line_bytes)?;
                }
            }
        }
        other => {
            let mut list = Vec::new();
            text(&mut list, other, limits.line_bytes)?;
            names.extend(list.split(|&b| b == b',').map(<[u8]>::to_vec));
        }
    }
    for name in &names {
        let name = name.trim_ascii();
        if let Some(any) = lookup_path(pairs, name)? {
            let mut value = Vec::new();
            text(&mut value, any, NESTED_LABEL_BYTES_MAX)?;
            labels.insert(name.to_vec(), value);
        }
    }
    Ok(())
}

/// Returns the attribute with this name, or else follows the dotted name through nested maps.
fn lookup_path<'a>(pairs: &Pairs<'a>, name: &[u8]) -> Result<Option<Any<'a>>, EncodeError> {
    if let Some(any) = find(pairs, name) {
        return Ok(Some(Any::parse(any)?));
    }
    let mut steps = name.split(|&b| b == b'.');
    let Some(mut any) = steps.next().and_then(|step| find(pairs, step)) else { return Ok(None) };
    for step in steps {
        let Any::Map(map) = Any::parse(any)? else { return Ok(None) };
        match find(&map_pairs(map)?, step) {
            Some(inner) => any = inner,
            None => return Ok(None),
        }
    }
    Ok(Some(Any::parse(any)?))
}

/// Returns the last value with this key.
fn find<'a>(pairs: &Pairs<'a>, key: &[u8]) -> Option<&'a [u8]> {
    pairs.iter().rev().find(|p| p.0 == key).map(|p| p.1)
}

fn json_line(out: &mut Vec<u8>, parts: &Parts, max: usize) -> Result<(), EncodeError> {
    json_record(out, parts, max)?;
    json_map(out, "resources", &parts.resource, max)?;
    json_scope(out, parts, max)
}

/// Begins a member of an object. Its name must need no escape.
#[inline]
fn key(out: &mut Vec<u8>, name: &str) {
    if out.last() != Some(&b'{') {
        out.push(b',');
    }
    out.push(b'"');
    out.extend_from_slice(name.as_bytes());
    out.extend_from_slice(b"\":");
}

/// Writes the start of a line, up to the resource.
pub(super) fn json_record(out: &mut Vec<u8>, parts: &Parts, max: usize) -> Result<(), EncodeError> {
    out.push(b'{');
    if parts.body != Any::Empty {
        key(out, "body");
        json(out, parts.body, max, true)?;
    }
    for (name, id) in [("traceid", parts.record.trace_id), ("spanid", parts.record.span_id)] {
        if entry::is_set(id) {
            key(out, name);
            out.push(b'"');
            hex::append(out, id);
            out.push(b'"');
        }
    }
    if !parts.record.text.is_empty() {
        key(out, "severity");
        json_string(out, parts.record.text, true);
    }
    if parts.record.flags != 0 {
        key(out, "flags");
        int(out, i64::from(parts.record.flags));
    }
    json_map(out, "attributes", &parts.attributes, max)
}

/// Writes the end of a line, after the resource.
pub(super) fn json_scope(out: &mut Vec<u8>, parts: &Parts, max: usize) -> Result<(), EncodeError> {
    if !parts.scope_name.is_empty() {
        key(out, "instrumentation_scope");
        out.push(b'{');
        for (name, value) in [("name", parts.scope_name), ("version", parts.scope_version)] {
            if !value.is_empty() {
                key(out, name);
                json_string(out, value, true);
            }
        }
        json_map(out, "attributes", &parts.scope_attributes, max)?;
        out.push(b'}');
    }
    out.push(b'}');
    Ok(())
}

/// Writes a member whose value is an object, unless that is empty.
pub(super) fn json_map(out: &mut Vec<u8>, name: &str, pairs: &Pairs, max: usize) -> Result<(), EncodeError> {
    if pairs.is_empty() {
        return Ok(());
    }
    key(out, name);
    out.push(b'{');
    for (i, (key, any)) in pairs.iter().enumerate() {
        if out.len() > max {
            break; // The rest would be truncated.
        }
        if i > 0 {
            out.push(b',');
        }
        json_string(out, key, true);
        out.push(b':');
        json(out, Any::parse(any)?, max, true)?;
    }
    out.push(b'}');
    Ok(())
}
