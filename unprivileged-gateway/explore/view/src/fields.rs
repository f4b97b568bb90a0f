//! Lists the fields of some lines or spans with their most frequent values, under the names that a search has for them.
//!
//! Limitation: a field that none of those records has is not listed, however many others have it.

use crate::instance::NAME_BYTES_MAX;
use api::{FieldValue, FieldValues, LogLine};
use expression::query::{Query, field_term};
use model::signal::Signal;
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Map, Value};
use std::cmp::Reverse;
use std::collections::BTreeMap;

const FIELDS_MAX: usize = 300;
const VALUES_SHOWN: usize = 20;
/// These fields repeat the service, the level or the time of a line.
const REPEATED: [&str; 6] =
    ["service_name", "service.name", "detected_level", "severity_number", "severity_text", "observed_timestamp"];

#[derive(Default)]
pub struct Fields {
    pub examined: u64,
    /// The number of records with each value of each field. A long value counts as the empty one.
    counts: BTreeMap<String, BTreeMap<String, u64>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Span {
    service: String,
    name: String,
    kind: String,
    status: String,
    attributes: Map<String, Value>,
    resource: Option<Map<String, Value>>,
}

/// In a search, a label or an attribute hides a field of the text that has the same name.
fn of_line(line: LogLine) -> BTreeMap<String, String> {
    let mut fields = BTreeMap::new();
    logs::parse::visit_fields(line.line.as_bytes(), &mut |path, value| {
        if fields.len() < FIELDS_MAX && !(value.is_object() || value.is_array() || value.is_null()) {
            let [name, value] = [path, &value.text()].map(|bytes| String::from_utf8_lossy(bytes).into_owned());
            fields.entry(name).or_insert(value);
        }
    });

    fields.extend(line.labels.into_iter().chain(line.metadata));
    fields.extend([("service".to_owned(), line.service), ("level".to_owned(), line.level)]);
    fields
}

fn of_span(Span { service, name, kind, status, attributes, resource }: Span) -> BTreeMap<String, String> {
    let text = |(key, value)| match value {
        Value::String(text) => Some((key, text)),
        Value::Bool(_) | Value::Number(_) => Some((key, value.to_string())),
        _ => None,
    };
    let own = [("service", service), ("name", name), ("kind", kind), ("status", status)];
    let attributes = resource.into_iter().flatten().chain(attributes).filter_map(text);
    own.into_iter().map(|(key, value)| (key.to_owned(), value)).chain(attributes).collect()
}

impl Fields {
    /// Adds a record of a search for lines or for spans.
    pub fn add(&mut self, record: &RawValue, signal: Signal) {
        let fields = match signal {
            Signal::Logs => serde_json::from_str(record.get()).map(of_line),
            _ => serde_json::from_str(record.get()).map(of_span),
        };
        self.examined += 1;

        for (name, value) in fields.unwrap_or_default() {
            let has_room = self.counts.len() < FIELDS_MAX || self.counts.contains_key(&name);
            if has_room && !value.is_empty() && name.len() <= NAME_BYTES_MAX && !REPEATED.contains(&&*name) {
                let value = if value.len() <= NAME_BYTES_MAX { value } else { String::new() };
                *self.counts.entry(name).or_default().entry(value).or_default() += 1;
            }
        }
    }

    /// Returns the field that a search for `wrong` has probably meant.
    pub fn nearest(&self, wrong: &str) -> Option<&str> {
        let names = self.counts.keys().map(String::as_str).filter(|name| *name != wrong);
        let has_last_part = |name: &&str| {
            name.rsplit('.').next().is_some_and(|last| config::nearest(wrong, [last].into_iter()).is_some())
        };
        config::nearest(wrong, names.clone()).or_else(|| names.clone().find(has_last_part))
    }

    pub fn list(self) -> Vec<FieldValues> {
        let examined = self.examined;
        let listed = |(name, counts): (String, BTreeMap<String, u64>)| {
            let (records, distinct) = (counts.values().sum(), counts.len() as u64);
            let mut counts: Vec<(String, u64)> = counts.into_iter().filter(|(value, _)| !value.is_empty()).collect();
            counts.sort_by_key(|(_, records)| Reverse(*records));
            let value =
                |(value, records): (String, u64)| FieldValue { term: field_term(&name, &value), value, records };
            let values = counts.into_iter().take(VALUES_SHOWN).map(value).collect();
            FieldValues { name, records, distinct, values }
        };

        let mut fields: Vec<FieldValues> = self.counts.into_iter().map(listed).collect();
        fields.sort_by_key(|field| {
            let is_constant = field.distinct == 1 && field.records == examined;
            let is_unique = 2 * field.distinct > field.records;
            (is_constant, is_unique, Reverse(field.records))
        });
        fields
    }
}

/// Returns the names of the fields that a search tests.
pub fn named_in(search: &str, signal: Signal) -> Vec<String> {
    let mut names = Query::new(search, signal).keys;
    names.sort();
    names.dedup();
    names
}

/// Returns a search in which another field takes the place of `wrong`.
pub fn respelled(search: &str, wrong: &str, right: &str) -> String {
    let is_in_name = |c: char| c.is_alphanumeric() || "_.".contains(c);
    let is_name = |at: &usize| {
        !search[..*at].ends_with(is_in_name)
            && search[at + wrong.len()..].trim_start().starts_with(['=', ':', '<', '>', '!'])
    };

    let mut respelled = search.to_owned();
    for at in search.rmatch_indices(wrong).map(|(at, _)| at).filter(is_name) {
        respelled.replace_range(at..at + wrong.len(), right);
    }
    respelled
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn fields() -> Fields {
        let mut fields = Fields::default();
        for number in 0..10 {
            let text = json!({ "id": number, "res": { "statusCode": if number < 7 { 200 } else { 404 } } }).to_string();
            let line = json!({ "service": "web", "level": "info", "line": text, "labels": { "service_name": "web" } });
            fields.add(&serde_json::value::to_raw_value(&line).unwrap(), Signal::Logs);
        }
        fields
    }

    #[test]
    fn fields_that_tell_records_apart_come_first() {
        let listed = fields().list();
        let names: Vec<&str> = listed.iter().map(|field| &*field.name).collect();
        assert_eq!(names, ["res.statusCode", "id", "level", "service"]);

        let values: Vec<_> = listed[0].values.iter().map(|it| (&*it.term, it.records)).collect();
        assert_eq!(values, [("res.statusCode=200", 7), ("res.statusCode=404", 3)]);
    }

    #[test]
    fn a_field_is_found_by_its_last_part_or_despite_a_typing_error() {
        let fields = fields();
        assert_eq!(fields.nearest("statusCode"), Some("res.statusCode"));
        assert_eq!(fields.nearest("res.statsuCode"), Some("res.statusCode"));
        assert_eq!(fields.nearest("customer"), None);
        assert_eq!(respelled("a.id=1 id>2 \"id\" -id:3", "id", "x.id"), "a.id=1 x.id>2 \"id\" -x.id:3");
    }
}
