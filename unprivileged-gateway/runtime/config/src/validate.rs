//! Validates a YAML tree against the schema and reports all errors.
//!
//! A wrong or missing value is replaced by a placeholder and its path is remembered, so later checks run and do not
//! repeat the finding. The caller must discard the result if there was an error.

use crate::conditions::OPERATORS;
use crate::finding::{BoundedFindings, Finding, Severity};
use crate::mask::{may_hold_credential, safe_key, word_of};
use crate::schema::{self, Field, Form, Schema, list_of};
use crate::suggest::nearest;
use crate::yaml_tree::join;
use crate::yaml_tree::{Entry, Node, Scalar, Value};
use model::quantity::InvalidQuantity;
use serde_json::{Map, Value as Json};
use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of characters of a value that a message quotes.
const QUOTED_MAX: usize = 60;
/// The maximum number of invalid paths that are remembered. Each of them stems from an error.
const INVALID_PATHS_MAX: usize = 2_000;

/// The result of a validation.
pub(super) struct Validated {
    /// The validated tree, which can always be deserialised into the types.
    pub(super) json: Json,
    pub(super) invalid_paths: BTreeSet<String>,
    pub(super) findings: Vec<Finding>,
}

/// Walks a tree that is a single section; `path` is its name in findings.
pub(super) fn walk_part(node: &Node, shape: &Schema, path: &str) -> Validated {
    let mut walk = Walk { partial: false, invalid_paths: BTreeSet::new(), findings: BoundedFindings::default() };
    let json = walk.visit(node, shape, path);
    Validated { json, invalid_paths: walk.invalid_paths, findings: walk.findings.all }
}

/// Walks the whole tree. `partial` means that a text could not be read, so a missing key may be in that text.
pub(super) fn walk(node: &Node, partial: bool) -> Validated {
    let tainted = if partial { BTreeSet::from([String::new()]) } else { BTreeSet::new() };
    let mut walk = Walk { partial, invalid_paths: tainted, findings: BoundedFindings::default() };
    let json = walk.visit(node, schema::root(), "");
    Validated { json, invalid_paths: walk.invalid_paths, findings: walk.findings.all }
}

struct Walk {
    partial: bool,
    invalid_paths: BTreeSet<String>,
    findings: BoundedFindings,
}

/// Whether a map of names begins with a setting of its members, as `loki: { url: ... }` does.
pub(super) fn lacks_name(entries: &[Entry], member: &Schema) -> bool {
    let (Some(first), Schema::Struct { fields, .. }) = (entries.first(), member) else { return false };
    fields.contains_key(&first.key) && matches!(first.node.value, Value::Scalar(_) | Value::List(_))
}

impl Walk {
    /// Returns false once more values are invalid than are reported. The rest is then skipped, and no later check runs.
    fn should_continue(&mut self) -> bool {
        let is_done = self.findings.is_full(Severity::Error) || self.invalid_paths.len() > INVALID_PATHS_MAX;
        if is_done {
            self.invalid_paths.insert(String::new());
        }
        !is_done
    }

    fn visit(&mut self, node: &Node, shape: &Schema, path: &str) -> Json {
        match (&node.value, shape) {
            (Value::Unusable, _) => return self.placeholder(shape, path),
            (Value::Scalar(_), Schema::Either { scalar, .. }) => return self.visit(node, scalar, path),
            (Value::Map(_), Schema::Either { map, .. }) if !matches!(**map, Schema::List(_)) => {
                return self.visit(node, map, path);
            }
            (Value::List(_), Schema::Either { map, .. }) if matches!(**map, Schema::List(_)) => {
                return self.visit(node, map, path);
            }
            (Value::Scalar(_), Schema::Conditions(_)) => return self.visit(node, &Schema::Text(Form::Any), path),
            (Value::List(items), Schema::Conditions(_)) if items.is_empty() => {
                let finding = Finding::error(path, Some(node.place), format!("`{}` is an empty list", safe_key(path)));
                self.findings.push(finding.help("add a condition, or remove the key"));
            }
            (Value::List(_), Schema::Conditions(_)) => {
                return self.visit(node, &Schema::List(Box::new(shape.clone())), path);
            }
            (Value::Map(entries), Schema::Conditions(of_field)) => {
                let one = |entry: &Entry| {
                    let shape = shape_of_condition(entry, shape, of_field);
                    self.should_continue()
                        .then(|| (entry.key.clone(), self.visit(&entry.node, shape, &join(path, &entry.key))))
                };
                return Json::Object(entries.iter().map_while(one).collect());
            }
            (Value::Map(entries), Schema::Struct { fields, one_of }) => {
                return self.visit_struct(node, entries, fields, one_of, path);
            }
            (Value::Map(entries), Schema::Map(inner)) if lacks_name(entries, inner) => {
                let path = safe_key(path);
                let finding = Finding::error(
                    &path,
                    Some(entries[0].key_place),
                    format!("`{path}` needs a name above its settings"),
                );
                let section = path.rsplit('.').next().unwrap_or_default();
                self.findings.push(finding.help(format!("choose any name, as in `{section}: {{ main: {{ ... }} }}`")));
            }
            (Value::Map(entries), Schema::Map(inner)) => {
                let one = |entry: &Entry| {
                    self.should_continue()
                        .then(|| (entry.key.clone(), self.visit(&entry.node, inner, &join(path, &entry.key))))
                };
                return Json::Object(entries.iter().map_while(one).collect());
            }
            (Value::List(items), Schema::List(inner)) => {
                let one = |(at, item): (usize, &Node)| {
                    self.should_continue().then(|| self.visit(item, inner, &join(path, &at.to_string())))
                };
                return Json::Array(items.iter().enumerate().map_while(one).collect());
            }
            (
                Value::Scalar(scalar),
                Schema::Text(_) | Schema::Enum(_) | Schema::Integer(_) | Schema::Number(_) | Schema::Bool,
            ) => match validate_scalar(scalar, shape, &safe_key(path)) {
                Ok(json) => return json,
                Err(wrong) => self.findings.push(Finding { path: path.to_owned(), place: Some(node.place), ..*wrong }),
            },
            _ => self.findings.push(wrong_kind(node, shape, &safe_key(path))),
        }
        self.placeholder(shape, path)
    }

    fn visit_struct(
        &mut self,
        node: &Node,
        entries: &[Entry],
        fields: &BTreeMap<String, Field>,
        one_of: &[(bool, Vec<String>)],
        path: &str,
    ) -> Json {
        let mut map = Map::new();
        for entry in entries {
            let at = join(path, &entry.key);
            match fields.get(&entry.key) {
                Some(field) => {
                    map.insert(entry.key.clone(), self.visit(&entry.node, &field.shape, &at));
                }
                None if !self.should_continue() => {}
                None => {
                    let near = nearest(&entry.key, fields.keys().map(String::as_str));
                    // The key that was probably meant gets no second finding.
                    self.invalid_paths.extend(near.map(|word| join(path, word)));
                    self.findings.push(unknown_key(entry, near, fields, path));
                }
            }
        }
        for (key, field) in fields.iter().filter(|(_, field)| field.required) {
            if map.contains_key(key) {
                continue;
            }
            if !self.partial && !self.invalid_paths.contains(&join(path, key)) {
                self.findings.push(missing_key(node, key, &field.shape, &safe_key(path)));
            }
            map.insert(key.clone(), self.placeholder(&field.shape, &join(path, key)));
        }
        for (exactly, keys) in one_of {
            self.one_of(node, *exactly, keys, path, &mut map);
        }
        Json::Object(map)
    }

    fn one_of(&mut self, node: &Node, exactly: bool, keys: &[String], path: &str, map: &mut Map<String, Json>) {
        let given: Vec<&Entry> = keys.iter().filter_map(|key| node.entry(key)).collect();
        if given.is_empty() && exactly {
            let meant = keys.iter().any(|key| self.invalid_paths.contains(&join(path, key)));
            let place = Some(node.place);
            let message = format!("`{}` needs one of {}", safe_key(path), list_of(keys.iter()));
            if !meant && !self.partial {
                self.findings.push(Finding::error(path, place, message).help(format!("add `{}: PATH`", keys[0])));
            }
            map.insert(keys[0].clone(), self.placeholder(&Schema::Text(Form::Path), &join(path, &keys[0])));
        }
        for extra in given.iter().skip(1) {
            let message = format!("`{}` and `{}` are mutually exclusive", given[0].key, extra.key);
            let finding = Finding::error(join(path, &extra.key), Some(extra.key_place), message);
            self.findings.push(finding.help("remove one of them"));
            map.remove(&extra.key);
        }
    }

    /// Returns a value of the right type, so that the rest can be checked, and marks its path as tainted.
    fn placeholder(&mut self, shape: &Schema, path: &str) -> Json {
        self.invalid_paths.insert(path.to_owned());
        match shape {
            Schema::Struct { fields, one_of } => {
                let first_of = |(exactly, keys): &(bool, Vec<String>)| exactly.then(|| keys[0].clone());
                let needed: Vec<String> = one_of.iter().filter_map(first_of).collect();
                let wanted = |(key, field): &(&String, &Field)| field.required || needed.contains(*key);
                let one =
                    |(key, field): (&String, &Field)| (key.clone(), self.placeholder(&field.shape, &join(path, key)));
                Json::Object(fields.iter().filter(wanted).map(one).collect())
            }
            Schema::Map(_) | Schema::Conditions(_) => Json::Object(Map::new()),
            Schema::List(_) => Json::Array(Vec::new()),
            Schema::Enum(words) => Json::String(words.first().cloned().unwrap_or_default()),
            Schema::Integer(_) | Schema::Number(_) => Json::from(1),
            Schema::Bool => Json::Bool(true),
            Schema::Either { scalar, .. } => self.placeholder(scalar, path),
            Schema::Text(form) => Json::from(match form {
                Form::Size => "64MiB",
                Form::Duration => "1s",
                Form::Address | Form::AddressOrOff => "127.0.0.1:0",
                Form::Url | Form::Endpoint => "http://127.0.0.1:1/",
                Form::Path | Form::PathOrEmpty | Form::Any | Form::Free | Form::Secret => "stand-in",
            }),
        }
    }
}

/// `any`, `all` and `not` hold further conditions. With the condition of a field, they are the name of one.
pub(super) fn shape_of_condition<'s>(entry: &Entry, nested: &'s Schema, of_field: &'s Schema) -> &'s Schema {
    let is_comparison = |inner: &Entry| {
        let Schema::Either { map, .. } = of_field else { return false };
        let is_key = matches!(&**map, Schema::Struct { fields, .. } if fields.contains_key(&inner.key));
        is_key && matches!(inner.node.value, Value::Scalar(_))
    };
    let is_nested = match &entry.node.value {
        Value::Map(entries) => !entries.iter().all(is_comparison),
        value => matches!(value, Value::List(_)),
    };
    if is_nested && OPERATORS.contains(&entry.key.as_str()) { nested } else { of_field }
}

/// Validates one scalar against its shape. The caller adds the path and position to the finding.
fn validate_scalar(scalar: &Scalar, shape: &Schema, path: &str) -> Result<Json, Box<Finding>> {
    let wrong = |message: String| Finding::error("", None, message);
    let text = scalar.text.as_str();
    let mismatch = |what: &str| wrong(format!("`{path}` must be {what}, not {}", quote(scalar, shape)));
    match shape {
        Schema::Text(form) => validate_text(scalar, *form, path),
        Schema::Enum(words) if words.iter().any(|word| word == text) => Ok(Json::from(text)),
        Schema::Enum(words) => {
            let near = nearest(text, words.iter().map(String::as_str));
            // A word that resembles no known one may be a token that was meant for `auth`.
            if near.is_none() && path.ends_with("auth") {
                return invalid(wrong(format!("`{path}` must be {}, or a map with a credential", shape.describe())));
            }
            invalid(mismatch(&shape.describe()).hint(near.map(|word| format!("did you mean `{word}`?"))))
        }
        Schema::Integer(max) => match text.parse::<u64>() {
            Ok(number) if number <= *max && (text == "0" || !text.starts_with(['0', '+'])) => Ok(Json::from(number)),
            _ => invalid(mismatch(&shape.describe())),
        },
        Schema::Number(minimum) => match text.parse::<f64>() {
            Ok(number) if (*minimum..=f64::MAX).contains(&number) => Ok(Json::from(number)),
            _ => invalid(mismatch(&shape.describe())),
        },
        Schema::Bool => match text {
            "true" => Ok(Json::Bool(true)),
            "false" => Ok(Json::Bool(false)),
            other => {
                let near = match other.to_ascii_lowercase().as_str() {
                    "yes" | "on" | "true" | "1" => Some("did you mean `true`?".to_owned()),
                    "no" | "off" | "false" | "0" => Some("did you mean `false`?".to_owned()),
                    _ => None,
                };
                invalid(mismatch(&shape.describe()).hint(near))
            }
        },
        _ => invalid(mismatch(&shape.describe())),
    }
}

fn validate_text(scalar: &Scalar, form: Form, path: &str) -> Result<Json, Box<Finding>> {
    let text = scalar.text.as_str();
    let shape = Schema::Text(form);
    let mismatch =
        || Finding::error("", None, format!("`{path}` must be {}, not {}", form.describe(), quote(scalar, &shape)));
    let quantity = |result: Result<(), InvalidQuantity>, near: Option<String>| match result {
        Ok(()) => Ok(Json::from(text)),
        Err(InvalidQuantity::NoUnit) => {
            let message = format!("`{path}` has no unit: {}", quote(scalar, &shape));
            invalid(Finding::error("", None, message).help(format!("use {}", form.describe())))
        }
        Err(InvalidQuantity::TooLarge) => {
            let message = format!("`{path}` is too large: {}", quote(scalar, &shape));
            invalid(Finding::error("", None, message).help("use a smaller number"))
        }
        Err(InvalidQuantity::Malformed) => invalid(mismatch().hint(near.map(|near| format!("did you mean `{near}`?")))),
    };
    let visible = !scalar.expanded;
    match form {
        Form::Size => quantity(
            model::quantity::parse_size(text).map(|_| ()),
            model::quantity::suggest_size(text).filter(|_| visible),
        ),
        Form::Duration => quantity(
            model::quantity::parse_duration(text).map(|_| ()),
            model::quantity::suggest_duration(text).filter(|_| visible),
        ),
        Form::AddressOrOff if text == "off" => Ok(Json::from(text)),
        Form::Address | Form::AddressOrOff => match model::quantity::parse_address(text) {
            Some(_) => Ok(Json::from(text)),
            None => {
                let near = model::quantity::near_address(text).filter(|_| visible);
                invalid(mismatch().hint(near.map(|near| format!("did you mean `{near}`?"))))
            }
        },
        Form::PathOrEmpty | Form::Free => Ok(Json::from(text)),
        _ if text.is_empty() => {
            let message = format!("`{path}` is empty");
            invalid(Finding::error("", None, message).help(format!("use {}, or remove the key", form.describe())))
        }
        Form::Any | Form::Path | Form::Secret | Form::Url | Form::Endpoint => Ok(Json::from(text)),
    }
}

/// Boxes the finding, because it is large and most scalars are valid.
fn invalid(finding: Finding) -> Result<Json, Box<Finding>> {
    Err(Box::new(finding))
}

/// Returns the value as a message may show it. Secrets, values of variables and URLs with credentials are not quoted.
fn quote(scalar: &Scalar, shape: &Schema) -> String {
    if shape.is_credential() {
        return "this value".to_owned();
    }
    if scalar.expanded {
        return "the value of the variable".to_owned();
    }
    if may_hold_credential(&scalar.text) {
        return "this value".to_owned();
    }
    let short: String = scalar.text.chars().take(QUOTED_MAX).collect();
    let more = if short.len() < scalar.text.len() { "..." } else { "" };
    format!("`{short}{more}`")
}

fn wrong_kind(node: &Node, shape: &Schema, path: &str) -> Finding {
    let name = if path.is_empty() { "the configuration".to_owned() } else { format!("`{path}`") };
    if matches!(node.value, Value::Null | Value::Removed) {
        let key = path.rsplit('.').next().unwrap_or_default();
        let help = match shape {
            Schema::Struct { .. } | Schema::Map(_) => {
                format!("write `{key}: {{}}` for its defaults, or remove the line; check the indentation below it")
            }
            _ => format!("set it to {}, or remove the line", shape.describe()),
        };
        return Finding::error(path, Some(node.place), format!("{name} has no value")).help(help);
    }
    let found = match &node.value {
        Value::Map(_) => "a map",
        Value::List(_) => "a list",
        Value::Scalar(_) => "a string",
        Value::Null | Value::Removed | Value::Unusable => "an empty value",
    };
    Finding::error(path, Some(node.place), format!("{name} must be {}, not {found}", shape.describe()))
}

fn missing_key(node: &Node, key: &str, shape: &Schema, path: &str) -> Finding {
    let example = match shape {
        Schema::Text(Form::Url) if path.starts_with("send.loki.") && key == "url" => {
            "http://HOST:3100/loki/api/v1/push"
        }
        Schema::Text(Form::Url) => "https://HOST/PATH",
        Schema::Text(Form::Endpoint) => "HOST:4317",
        Schema::Text(Form::Path) => "PATH",
        _ => "...",
    };
    let message = format!("`{path}` has no `{key}`");
    Finding::error(path, Some(node.place), message).help(format!("add `{key}: {example}` below `{path}`"))
}

fn unknown_key(entry: &Entry, near: Option<&str>, fields: &BTreeMap<String, Field>, path: &str) -> Finding {
    let full = join(path, &entry.key);
    let place = if path.is_empty() { "at the top level".to_owned() } else { format!("in {path}") };
    let elsewhere = || {
        let ends = format!(".{}", entry.key);
        let mut paths: Vec<String> = schema::paths().into_iter().filter(|known| known.ends_with(&ends)).collect();
        // If the key is valid at many paths, those just below the top level are the most likely.
        if paths.len() > 2 && path.is_empty() {
            paths.retain(|known| known.matches('.').count() == 1);
        }
        (paths.len() <= 2 && !paths.is_empty()).then(|| format!("did you mean `{}`?", paths.join("` or `")))
    };
    let is_of_probe = path.starts_with("logs.") && ["start_at", "max_age", "exclude", "paths"].contains(&&*entry.key);
    let of_probe = is_of_probe
        .then(|| "the probe chooses the files; set this in its configuration, or see `probe --help`".to_owned());
    let hint = of_probe.or_else(|| near.map(|word| format!("did you mean `{word}`?"))).or_else(elsewhere);
    let known = list_of(fields.keys());
    let finding =
        Finding::error(full, Some(entry.key_place), format!("unknown key `{}` {place}", safe_key(&entry.key)));
    if word_of(&entry.key).len() < entry.key.len() {
        return finding.help("write `key: value`, with a colon and a space after the key");
    }
    finding.hint(hint).help(format!("valid keys here: {known}"))
}
