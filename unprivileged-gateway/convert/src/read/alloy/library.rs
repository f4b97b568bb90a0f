//! The functions of Alloy's standard library, as far as their results are known without running Alloy.
//!
//! Environment variables stay variables where `gateway.yaml` can express the result. Any other result, and one that
//! would be larger than [`RESULT_BYTES_MAX`], becomes [`Value::Opaque`].

use super::evaluate::{field, is_spliced};
use crate::source::Position;
use crate::value::{Body, Node, Piece, Setting, Text, Value, as_text};
use crate::yaml_input;
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};

/// The limit for the functions whose result can be much larger than their arguments.
const RESULT_BYTES_MAX: usize = 4 << 20;
/// The memory of a value, apart from its text.
pub(super) const VALUE_BYTES: usize = 128;
/// The characters that Go's `url.QueryEscape` encodes. It writes a space as `+`.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~').remove(b' ');

/// Calls a function, under its old or its new name.
pub(super) fn call(name: &str, at: Position, arguments: Vec<Node>) -> Value {
    let namespaces = ["sys.", "convert.", "array.", "encoding.", "string.", "file."];
    let short = namespaces.iter().find_map(|namespace| name.strip_prefix(namespace)).unwrap_or(name);
    let result = match short {
        // It only changes whether the value is secret.
        "nonsensitive" => arguments.into_iter().next().map(|only| only.value),
        "concat" => Some(Value::List(arguments.into_iter().flat_map(spliced).collect())),
        "coalesce" => coalesce(&arguments),
        "join" => joined(&arguments),
        "format" => formatted(arguments),
        "combine_maps" => combined(&arguments),
        "group_by" => grouped(&arguments),
        "to_json" => arguments.first().and_then(|only| json(&only.value)).map(|json| text(json.to_string())),
        _ => arguments.iter().map(plain).collect::<Option<Vec<_>>>().and_then(|texts| of_texts(short, at, &texts)),
    };
    result.unwrap_or_else(|| Value::Opaque(format!("the function `{name}`")))
}

/// Calls a function whose arguments are all literal strings.
fn of_texts(name: &str, at: Position, arguments: &[&str]) -> Option<Value> {
    let fits = |count: usize, each: usize| count.saturating_mul(each) <= RESULT_BYTES_MAX;
    Some(match (name, arguments) {
        ("env", [name]) if is_variable(name) => Value::Text(Text::variable((*name).to_owned())),
        ("to_lower", [all]) => text(all.to_lowercase()),
        ("to_upper", [all]) => text(all.to_uppercase()),
        ("trim_space", [all]) => text(all.trim()),
        ("trim", [all, set]) if fits(all.len(), set.len()) => text(all.trim_matches(|c| set.contains(c))),
        ("trim_prefix", [all, prefix]) => text(all.strip_prefix(prefix).unwrap_or(all)),
        ("trim_suffix", [all, suffix]) => text(all.strip_suffix(suffix).unwrap_or(all)),
        ("replace", [all, old, new]) if fits(all.matches(old).count(), new.len()) => text(all.replace(old, new)),
        ("split", [all, between]) if fits(all.matches(between).count(), VALUE_BYTES) => {
            let parts = all.split(between).filter(|part| !between.is_empty() || !part.is_empty());
            Value::List(parts.map(|part| Node { at, value: text(part) }).collect())
        }
        ("path_join", parts) => text(path_join(parts)),
        ("to_base64", [all]) => text(STANDARD.encode(all)),
        ("to_URLbase64", [all]) => text(URL_SAFE.encode(all)),
        ("from_base64" | "base64_decode", [all]) => text(String::from_utf8(STANDARD.decode(all).ok()?).ok()?),
        ("from_URLbase64", [all]) => text(String::from_utf8(URL_SAFE.decode(all).ok()?).ok()?),
        ("url_encode", [all]) => text(utf8_percent_encode(all, ESCAPED).to_string().replace(' ', "+")),
        ("url_decode", [all]) => text(&*percent_decode_str(&all.replace('+', " ")).decode_utf8().ok()?),
        ("from_json" | "json_decode" | "from_yaml" | "yaml_decode", [all]) => decoded(all, at)?,
        ("json_path", [all, path]) => Value::List(selected(Node { at, value: decoded(all, at)? }, path)?),
        _ => return None,
    })
}

fn text(words: impl Into<Text>) -> Value {
    Value::Text(words.into())
}

fn spliced(argument: Node) -> Vec<Node> {
    match argument.value {
        Value::List(items) => items,
        _ => vec![argument],
    }
}

fn is_variable(name: &str) -> bool {
    name.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
        && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
}

fn plain(node: &Node) -> Option<&str> {
    match &node.value {
        Value::Text(text) => text.plain(),
        _ => None,
    }
}

/// Returns the first value that is not empty, zero or false, or else the last. A variable followed by a string becomes
/// a variable with a default.
fn coalesce(arguments: &[Node]) -> Option<Value> {
    let mut rest = arguments.iter().filter(|node| match &node.value {
        Value::Null => false,
        Value::Bool(flag) => *flag,
        Value::Number(number) => *number != 0.0,
        Value::Text(text) => !text.is_empty(),
        Value::List(items) => !items.is_empty(),
        Value::Map(body) => !body.0.is_empty(),
        Value::Reference(_) | Value::Opaque(_) => true,
    });
    let Some(first) = rest.next() else { return arguments.last().map(|last| last.value.clone()) };
    let next = rest.next();
    let may_be_empty = match &first.value {
        Value::Text(Text(pieces)) => {
            if let [Piece::Variable { name, default: None }] = pieces.as_slice() {
                // Alloy's chart always sets HOSTNAME, and the gateway knows it everywhere.
                if name == "HOSTNAME" && next.is_some_and(|next| plain(next).is_none()) {
                    return Some(first.value.clone());
                }
                let default = next.map_or(Some(Text::default()), |next| as_text(&next.value))?;
                let default = default.plain().filter(|text| !text.contains(['}', '$']))?.to_owned();
                return Some(text(Text(vec![Piece::Variable { name: name.clone(), default: Some(default) }])));
            }
            pieces.iter().all(|piece| match piece {
                Piece::Variable { default, .. } => default.as_ref().is_none_or(String::is_empty),
                Piece::Words(words) => words.is_empty(),
            })
        }
        Value::List(items) => items.iter().all(|item| is_spliced(&item.value)),
        value => matches!(value, Value::Reference(_) | Value::Opaque(_)),
    };
    (!may_be_empty || next.is_none()).then(|| first.value.clone())
}

fn joined(arguments: &[Node]) -> Option<Value> {
    let [Node { value: Value::List(items), .. }, between] = arguments else { return None };
    let between = plain(between).filter(|between| between.len().saturating_mul(items.len()) <= RESULT_BYTES_MAX)?;
    let mut out = Text::default();
    for (at, item) in items.iter().enumerate() {
        let Value::Text(text) = &item.value else { return None };
        out = if at > 0 { out.join(Text::from(between)) } else { out }.join(text.clone());
    }
    Some(Value::Text(out))
}

/// Formats with `%s`, `%v`, `%d`, `%t` and `%q`. Each argument is used once.
fn formatted(arguments: Vec<Node>) -> Option<Value> {
    let mut arguments = arguments.into_iter();
    let first = arguments.next()?;
    let mut parts = plain(&first)?.split('%');
    let mut out = Text::from(parts.next()?);
    while let Some(part) = parts.next() {
        if part.is_empty() {
            out = out.join(Text::from(format!("%{}", parts.next()?)));
            continue;
        }
        let rest = part.strip_prefix(['s', 'v', 'd', 't', 'q'])?;
        let mut text = as_text(&arguments.next()?.value)?;
        if part.starts_with('q') {
            text = match text.plain() {
                Some(plain) => Text::from(serde_json::Value::from(plain).to_string()),
                None => Text::from("\"").join(text).join(Text::from("\"")),
            };
        }
        out = out.join(text).join(Text::from(rest));
    }
    arguments.next().is_none().then_some(Value::Text(out))
}

/// Joins the parts that are not empty, and removes `.` and `..`, as Go does.
fn path_join(parts: &[&str]) -> String {
    let joined = parts.iter().copied().filter(|part| !part.is_empty()).collect::<Vec<_>>().join("/");
    let mut path = PathBuf::new();
    for part in Path::new(&joined).components().filter(|part| *part != Component::CurDir) {
        if part != Component::ParentDir || path.file_name().is_none() || !path.pop() {
            path.push(part);
        }
    }
    path.display().to_string()
}

/// Decodes YAML or JSON. Everything in the result has the position of the call.
fn decoded(text: &str, at: Position) -> Option<Value> {
    fn place(value: &mut Value, at: Position) {
        let inner: Vec<_> = match value {
            Value::List(items) => items.iter_mut().map(|item| (&mut item.at, &mut item.value)).collect(),
            Value::Map(body) => body.0.iter_mut().map(|entry| (&mut entry.at, &mut entry.value)).collect(),
            _ => Vec::new(),
        };
        for (position, value) in inner {
            *position = at;
            place(value, at);
        }
    }
    // Unlike Helm, Alloy reads `yes` and `no` as strings.
    let scalar = |text: &str, plain: bool| match yaml_input::typed(text, plain) {
        Value::Bool(flag) if !text.eq_ignore_ascii_case(&flag.to_string()) => yaml_input::bare(text, plain),
        value => value,
    };
    let mut value = yaml_input::documents(text, at.file, scalar).ok()?.into_iter().next()?.value;
    place(&mut value, at);
    Some(value)
}

/// Follows a JSONPath of keys, indexes and `[*]`.
fn selected(root: Node, path: &str) -> Option<Vec<Node>> {
    let steps = path.trim_start_matches('$').split(['.', '[', ']']).filter(|step| !step.is_empty());
    let mut found = vec![root];
    for step in steps {
        if path.contains("..") || step != "*" && !step.chars().all(|c| c.is_alphanumeric() || c == '_') {
            return None;
        }
        let below = |node: Node| match node.value {
            Value::List(items) if step == "*" => items,
            Value::Map(body) if step == "*" => {
                body.0.into_iter().map(|entry| Node { at: entry.at, value: entry.value }).collect()
            }
            value => match field(value, step.to_owned()) {
                Value::Null | Value::Opaque(_) => Vec::new(),
                value => vec![Node { at: node.at, value }],
            },
        };
        found = found.into_iter().flat_map(below).collect();
    }
    Some(found)
}

fn json(value: &Value) -> Option<serde_json::Value> {
    Some(match value {
        Value::Null => serde_json::Value::Null,
        Value::Bool(flag) => (*flag).into(),
        Value::Number(number) => number.to_string().parse().ok()?,
        Value::Text(text) => text.plain()?.into(),
        Value::List(items) => items.iter().map(|item| json(&item.value)).collect::<Option<_>>()?,
        Value::Map(body) => {
            let entries = body.0.iter().map(|entry| Some((&entry.name, json(&entry.value)?)));
            entries.collect::<Option<BTreeMap<_, _>>>()?.into_iter().collect()
        }
        Value::Reference(_) | Value::Opaque(_) => return None,
    })
}

/// Returns the items of a list of objects that contain no variables or references.
fn objects(list: &Node) -> Option<Vec<(Position, &Body)>> {
    let Value::List(items) = &list.value else { return None };
    json(&list.value).and(items.iter().map(|item| Some((item.at, item.value.body()?))).collect())
}

/// Merges each object of one list with each of another that has the same values for the given keys.
fn combined(arguments: &[Node]) -> Option<Value> {
    let [left, right, Node { value: Value::List(keys), .. }] = arguments else { return None };
    if size(&left.value).saturating_mul(size(&right.value)) / VALUE_BYTES > RESULT_BYTES_MAX {
        return None;
    }
    let keys = keys.iter().map(plain).collect::<Option<Vec<_>>>()?;
    let right = objects(right)?;
    let mut out = Vec::new();
    for (at, one) in objects(left)? {
        for (_, other) in &right {
            let agree = |key: &&str| one.peek(key).zip(other.peek(key)).is_some_and(|(a, b)| a.value == b.value);
            if keys.iter().all(agree) {
                let own = one.0.iter().filter(|entry| other.peek(&entry.name).is_none());
                out.push(Node { at, value: Value::Map(Body(own.chain(&other.0).cloned().collect())) });
            }
        }
    }
    Some(Value::List(out))
}

/// Groups objects by the value of a key.
fn grouped(arguments: &[Node]) -> Option<Value> {
    let [list, key, Node { value: Value::Bool(drops_others), at }] = arguments else { return None };
    let key = plain(key).filter(|key| key.len() <= VALUE_BYTES)?;
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for (at, object) in objects(list)? {
        let name = match object.peek(key) {
            Some(entry) => as_text(&entry.value)?.plain()?.to_owned(),
            None if *drops_others => continue,
            None => String::new(),
        };
        groups.entry(name).or_default().push(Node { at, value: Value::Map(object.clone()) });
    }
    let group = |(name, items): (String, Vec<Node>)| {
        let entries = [(key, text(name)), ("items", Value::List(items))];
        let entries = entries.map(|(key, value)| Setting::new(key.to_owned(), String::new(), *at, value));
        Node { at: *at, value: Value::Map(Body(entries.into())) }
    };
    Some(Value::List(groups.into_iter().map(group).collect()))
}

/// Estimates the memory of a value.
pub(super) fn size(value: &Value) -> usize {
    let piece = |piece: &Piece| match piece {
        Piece::Words(words) => words.len(),
        Piece::Variable { name, default } => VALUE_BYTES + name.len() + default.as_ref().map_or(0, String::len),
    };
    VALUE_BYTES
        + match value {
            Value::Text(text) => text.0.iter().map(piece).sum(),
            Value::List(items) => items.iter().map(|item| size(&item.value)).sum(),
            Value::Map(body) => body.0.iter().map(|entry| entry.name.len() + size(&entry.value)).sum(),
            Value::Reference(path) => path.iter().map(|name| size_of::<String>() + name.len()).sum(),
            Value::Opaque(why) => why.len(),
            Value::Null | Value::Bool(_) | Value::Number(_) => 0,
        }
}
