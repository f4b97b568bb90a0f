//! Creates notices for the unsupported fields of operator objects.
//!
//! Every field that [`super::spec`] does not read ends up in [`Ignored`], so a field of a later operator gets a notice
//! too. A notice names the field and never shows its value.

use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;

/// Maximum number of notices for one part of an object, and maximum length of a name in them.
const FIELDS_MAX: usize = 20;
const NAME_CHARS_MAX: usize = 64;

/// The fields of an object that were not deserialised.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(transparent)]
pub struct Ignored(BTreeMap<String, Value>);

impl Ignored {
    /// Returns a notice for each field whose value would change something. `parent` is the prefix of their names.
    pub(crate) fn notices<'a>(&'a self, parent: &'a str) -> impl Iterator<Item = String> + 'a {
        let fields = self.0.iter().filter(|(name, value)| has_effect(name, value)).take(FIELDS_MAX);
        fields.map(move |(name, _)| {
            let shown: String = name.chars().take(NAME_CHARS_MAX).flat_map(char::escape_default).collect();
            format!("`{parent}{shown}` is ignored{}", consequence(name))
        })
    }
}

/// Whether a value asks for anything other than the gateway's fixed behaviour.
fn has_effect(name: &str, value: &Value) -> bool {
    match (name, value) {
        // Both mechanisms select the same objects.
        ("selectorMechanism", _) => false,
        ("enableCompression", value) => *value == false,
        (_, Value::Null | Value::Bool(false)) => false,
        (_, Value::String(text)) => !text.is_empty() && text != "0",
        (_, Value::Number(number)) => number.as_f64() != Some(0.0),
        (_, Value::Array(items)) => !items.is_empty(),
        (_, Value::Object(fields)) => !fields.is_empty(),
        (_, Value::Bool(true)) => true,
    }
}

fn consequence(name: &str) -> &'static str {
    match name {
        "scrapeClass" => ": classes belong to a Prometheus object, so copy their settings into this one",
        "convertClassicHistogramsToNHCB" => ": classic histograms are sent unconverted",
        "nativeHistogramMinBucketFactor" => ": use `nativeHistogramBucketLimit`",
        "enableHttp2" | "enableHTTP2" => ": HTTP/1.1 is used",
        "enableCompression" => ": gzip is always accepted",
        name if name.ends_with("SDConfigs") => ": its targets are not scraped",
        _ => "",
    }
}
