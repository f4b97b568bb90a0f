//! The shapes that a configuration is validated against, derived from the JSON schema of its types.
//!
//! The types, the published schema, the checks and the suggestions therefore cannot disagree. Limitation: only the
//! subset of JSON schema that our own types produce is supported. A test fails when a new type needs more.

use crate::{AzureAd, Config, Credential};
use schemars::JsonSchema;
use schemars::generate::SchemaSettings;
use serde_json::{Map, Value as Json};
use std::collections::BTreeMap;
use std::sync::LazyLock;

/// The maximum number of keys in a struct that counts as a credential.
const CREDENTIAL_KEYS_MAX: usize = 4;

/// The values that are allowed at one key.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Schema {
    /// A map with fixed keys. `one_of` lists groups of keys of which exactly one (`true`) or at most one (`false`) may
    /// be set.
    Struct {
        fields: BTreeMap<String, Field>,
        one_of: Vec<(bool, Vec<String>)>,
    },
    /// A map with arbitrary keys, whose values all have one shape.
    Map(Box<Schema>),
    List(Box<Schema>),
    Text(Form),
    /// One of these words.
    Enum(Vec<String>),
    /// An unsigned integer up to this maximum.
    Integer(u64),
    /// A finite number from this minimum on.
    Number(f64),
    Bool,
    /// The value of `where`. This is the shape of the condition on one field.
    Conditions(Box<Schema>),
    /// A scalar or else a map or a list, such as `auth: none` and `auth: { ... }`.
    Either {
        scalar: Box<Schema>,
        map: Box<Schema>,
    },
}

/// One known key.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Field {
    pub(super) shape: Schema,
    pub(super) required: bool,
}

/// The required form of a text, from the schema's `format`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Form {
    /// Any text that is not empty.
    Any,
    Free,
    Size,
    Duration,
    Address,
    AddressOrOff,
    Path,
    PathOrEmpty,
    Secret,
    Url,
    Endpoint,
}

impl Schema {
    /// Returns whether any value here, valid or not, may be a secret. This holds for credentials and maps of them, but
    /// not for whole destinations.
    pub(super) fn is_credential(&self) -> bool {
        match self {
            Schema::Text(form) => *form == Form::Secret,
            Schema::Struct { fields, .. } => {
                let small = fields.len() <= CREDENTIAL_KEYS_MAX || fields.contains_key("client_secret");
                small && fields.values().any(|field| field.shape.is_credential())
            }
            Schema::Map(inner) | Schema::List(inner) => {
                matches!(**inner, Schema::Either { .. }) && inner.is_credential()
            }
            Schema::Either { scalar, map } => scalar.is_credential() || map.is_credential(),
            Schema::Enum(_) | Schema::Integer(_) | Schema::Number(_) | Schema::Bool | Schema::Conditions(_) => false,
        }
    }

    /// Describes the expected form, for error messages.
    pub(super) fn describe(&self) -> String {
        match self {
            Schema::Struct { fields, .. } => format!("a map with the keys {}", list_of(fields.keys())),
            Schema::Map(_) => "a map of names to values".to_owned(),
            Schema::Conditions(_) => {
                "a map of fields to conditions, a condition in OTTL, or a list of these".to_owned()
            }
            Schema::List(_) => "a list".to_owned(),
            Schema::Text(form) => form.describe().to_owned(),
            Schema::Enum(words) => format!("one of {}", list_of(words.iter())),
            Schema::Integer(_) => "a non-negative integer".to_owned(),
            Schema::Number(_) => "a number, such as 0.5".to_owned(),
            Schema::Bool => "true or false".to_owned(),
            Schema::Either { scalar, map } => format!("{}, or {}", scalar.describe(), map.describe()),
        }
    }
}

/// Joins the words with commas.
pub(super) fn list_of<'a>(words: impl Iterator<Item = &'a String>) -> String {
    let words: Vec<&str> = words.map(String::as_str).collect();
    words.join(", ")
}

impl Form {
    pub(super) const fn describe(self) -> &'static str {
        match self {
            Form::Any | Form::Free => "a string",
            Form::Size => "a size with a unit, such as 64MiB",
            Form::Duration => "a duration with a unit, such as 30s or 1h30m",
            Form::Address => "an address and port, such as 127.0.0.1:4317",
            Form::AddressOrOff => "an address and port, such as 127.0.0.1:4317, or off",
            Form::Path | Form::PathOrEmpty => "a path",
            Form::Secret => "a secret string",
            Form::Url => "an http:// or https:// URL",
            Form::Endpoint => "host:port, or an http:// or https:// URL",
        }
    }
}

/// Returns the shape of a whole configuration, which is built once.
pub(super) fn root() -> &'static Schema {
    static ROOT: LazyLock<Schema> = LazyLock::new(of::<Config>);
    &ROOT
}

/// Returns the shape of a part of the configuration that is read on its own.
pub(super) fn of<T: JsonSchema>() -> Schema {
    let settings = SchemaSettings::draft2020_12().with(|settings| settings.inline_subschemas = true);
    let schema = settings.into_generator().into_root_schema_for::<T>();
    shape_of(&schema.to_value()).unwrap_or(Schema::Struct { fields: BTreeMap::new(), one_of: Vec::new() })
}

/// Returns `None` for an unsupported part of JSON schema, which makes `every_type_has_a_supported_schema` fail.
fn shape_of(schema: &Json) -> Option<Schema> {
    if schema["format"] == "conditions" {
        return Some(Schema::Conditions(Box::new(shape_of(&schema["anyOf"][0]["additionalProperties"])?)));
    }
    if let Some(options) = schema.get("anyOf").and_then(Json::as_array) {
        return either_of(options);
    }
    match type_of(schema)? {
        "object" => match (schema.get("properties"), schema.get("additionalProperties")) {
            (Some(Json::Object(properties)), _) => struct_of(schema, properties),
            (_, Some(value)) => Some(Schema::Map(Box::new(shape_of(value)?))),
            _ => None,
        },
        "array" => Some(Schema::List(Box::new(shape_of(schema.get("items")?)?))),
        "string" => match schema.get("enum").and_then(Json::as_array) {
            Some(words) => Some(Schema::Enum(words.iter().filter_map(Json::as_str).map(str::to_owned).collect())),
            None => Some(Schema::Text(form_of(schema.get("format").and_then(Json::as_str))?)),
        },
        "integer" => match schema.get("format")?.as_str()? {
            "uint16" => Some(Schema::Integer(u16::MAX.into())),
            "uint32" => Some(Schema::Integer(u32::MAX.into())),
            "uint64" => Some(Schema::Integer(u64::MAX)),
            _ => None,
        },
        "number" => Some(Schema::Number(schema["minimum"].as_f64().unwrap_or(f64::MIN))),
        "boolean" => Some(Schema::Bool),
        _ => None,
    }
}

/// Returns the type, ignoring whether it is nullable.
fn type_of(schema: &Json) -> Option<&str> {
    match schema.get("type")? {
        Json::String(name) => Some(name),
        Json::Array(names) => names.iter().filter_map(Json::as_str).find(|name| *name != "null"),
        _ => None,
    }
}

fn either_of(options: &[Json]) -> Option<Schema> {
    let options: Vec<&Json> = options.iter().filter(|option| type_of(option) != Some("null")).collect();
    match options[..] {
        [only] => shape_of(only),
        [scalar, map] => Some(Schema::Either { scalar: Box::new(shape_of(scalar)?), map: Box::new(shape_of(map)?) }),
        _ => None,
    }
}

fn struct_of(schema: &Json, properties: &Map<String, Json>) -> Option<Schema> {
    let required = schema.get("required").and_then(Json::as_array);
    let is_required = |key: &str| required.is_some_and(|keys| keys.iter().any(|word| word == key));
    let mut fields = BTreeMap::new();
    for (key, value) in properties {
        fields.insert(key.clone(), Field { shape: shape_of(value)?, required: is_required(key) });
    }
    // These credentials are mutually exclusive. A client, which is recognised by its `azuread`, may have none.
    let groups = [
        (true, &["password_file", "password"][..]),
        (true, &["client_secret_file", "client_secret"][..]),
        (false, &AzureAd::IDENTITY_KEYS[..]),
        if fields.contains_key("azuread") {
            (false, &Credential::KEYS[..])
        } else if fields.contains_key("tenant_tokens") {
            (true, &["bearer_file", "bearer", "basic", "tenant_tokens"][..])
        } else {
            (true, &["bearer_file", "bearer", "basic"][..])
        },
    ];
    let present = |keys: &[&str]| keys.iter().all(|key| fields.contains_key(*key));
    let owned = |keys: &[&str]| keys.iter().map(|key| (*key).to_owned()).collect();
    let one_of =
        groups.iter().filter(|(_, keys)| present(keys)).map(|(exactly, keys)| (*exactly, owned(keys))).collect();
    Some(Schema::Struct { fields, one_of })
}

fn form_of(format: Option<&str>) -> Option<Form> {
    Some(match format {
        None => Form::Any,
        Some("free") => Form::Free,
        Some("size") => Form::Size,
        Some("duration") => Form::Duration,
        Some("address") => Form::Address,
        Some("address-or-off") => Form::AddressOrOff,
        Some("path") => Form::Path,
        Some("path-or-empty") => Form::PathOrEmpty,
        Some("secret") => Form::Secret,
        Some("url") => Form::Url,
        Some("endpoint") => Form::Endpoint,
        Some(_) => return None,
    })
}

/// Returns the path of every struct key, for suggestions across levels. `NAME` stands for a user-defined name.
pub(super) fn paths() -> Vec<String> {
    fn collect(shape: &Schema, at: &str, out: &mut Vec<String>) {
        match shape {
            Schema::Struct { fields, .. } => {
                for (key, field) in fields {
                    let path = if at.is_empty() { key.clone() } else { format!("{at}.{key}") };
                    out.push(path.clone());
                    collect(&field.shape, &path, out);
                }
            }
            Schema::Map(inner) | Schema::Conditions(inner) => collect(inner, &format!("{at}.NAME"), out),
            Schema::Either { map, .. } => collect(map, at, out),
            _ => {}
        }
    }
    let mut out = Vec::new();
    collect(root(), "", &mut out);
    out
}

/// Returns whether the key occurs anywhere in the schema.
pub(super) fn is_known_key(key: &str) -> bool {
    harmless_by_key().contains_key(key)
}

/// Returns whether the key's value is a non-secret scalar wherever the key occurs in the schema.
pub(super) fn is_harmless_key(key: &str) -> bool {
    harmless_by_key().get(key) == Some(&true)
}

fn harmless_by_key() -> &'static BTreeMap<String, bool> {
    static HARMLESS: LazyLock<BTreeMap<String, bool>> = LazyLock::new(|| {
        fn collect(shape: &Schema, out: &mut BTreeMap<String, bool>) {
            match shape {
                Schema::Struct { fields, .. } => {
                    for (key, field) in fields {
                        let scalar = matches!(
                            field.shape,
                            Schema::Text(_) | Schema::Enum(_) | Schema::Integer(_) | Schema::Number(_) | Schema::Bool
                        );
                        let word_or_map = matches!(field.shape, Schema::Either { .. } | Schema::Struct { .. });
                        let harmless = (scalar || word_or_map) && !field.shape.is_credential();
                        // `scrape.http` holds jobs and no scalar, so it does not affect other keys named `http`.
                        let holds_jobs = matches!(&field.shape, Schema::Map(job)
                            if matches!(&**job, Schema::Struct { fields, .. } if fields.contains_key("relabel")));
                        if !holds_jobs {
                            out.entry(key.clone()).and_modify(|all| *all &= harmless).or_insert(harmless);
                        }
                        collect(&field.shape, out);
                    }
                }
                Schema::Map(inner) | Schema::List(inner) | Schema::Conditions(inner) => collect(inner, out),
                Schema::Either { map, .. } => collect(map, out),
                _ => {}
            }
        }
        let mut out = BTreeMap::new();
        collect(root(), &mut out);
        out
    });
    &HARMLESS
}

/// Returns the schema for editors and Helm, as printed by `gateway config schema` and stored in
/// `docs/config.schema.json`.
pub fn published() -> Json {
    let mut schema = SchemaSettings::draft2020_12().into_generator().into_root_schema_for::<Config>().to_value();
    tidy(&mut schema);
    schema
}

/// Makes the schema reject nulls and unknown keys, as validation does, and removes machine-dependent defaults.
fn tidy(schema: &mut Json) {
    match schema {
        Json::Object(map) => {
            if let Some(Json::Array(types)) = map.get_mut("type") {
                types.retain(|name| name != "null");
                if let [only] = &types[..] {
                    let only = only.clone();
                    map.insert("type".to_owned(), only);
                }
            }
            if let Some(Json::Array(options)) = map.get_mut("anyOf") {
                options.retain(|option| type_of(option) != Some("null"));
                if options.len() == 1
                    && let Json::Object(only) = options.remove(0)
                {
                    map.remove("anyOf");
                    for (key, value) in only {
                        map.entry(key).or_insert(value);
                    }
                }
            }
            if map.get("default").is_some_and(|value| value.is_null() || value == "" || value.is_object()) {
                map.remove("default");
            }
            if map.get("properties").is_some_and(Json::is_object) {
                map.insert("additionalProperties".to_owned(), Json::Bool(false));
            }
            for (key, value) in map {
                match value {
                    // These keys are the names of settings, one of which is `default`.
                    Json::Object(settings) if key == "properties" => {
                        for setting in settings.values_mut() {
                            tidy(setting);
                        }
                    }
                    value => tidy(value),
                }
            }
        }
        Json::Array(items) => {
            for item in items.iter_mut() {
                tidy(item);
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_type_has_a_supported_schema() {
        let known = paths();
        for path in ["http.listen", "receive.otlp.auth.basic.password_file", "send.loki.NAME.limits.stream_patience"] {
            assert!(known.iter().any(|known| known == path), "{path} is missing from {known:?}");
        }
    }

    #[test]
    fn every_secret_has_a_file_form() {
        let known = paths();
        for path in known.iter().filter(|path| path.ends_with(".password") || path.ends_with(".bearer")) {
            assert!(known.contains(&format!("{path}_file")), "{path} has no file form");
        }
    }
}
