//! Reads lists of target groups, the format of Prometheus' `file_sd_configs` and `http_sd_configs`.
//!
//! Programs and templates write these lists, so `null` or a missing value means "empty" wherever it does in Prometheus.
//! An error names the position and the key. It never quotes a value, because a response may contain a credential.

use model::labels::{Labels, is_invisible};
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::Value;
use std::collections::BTreeMap;

/// Maximum number of values in a YAML file, with each use of an alias counted.
const YAML_VALUES_MAX: usize = 4_000_000;
/// The maximum size of the labels of one list. Each target copies its group's labels, so a small list can expand a lot.
const LABEL_BYTES_MAX: usize = 128 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Syntax {
    Json,
    Yaml,
}

/// Go matches JSON keys ignoring case, and Go programs that serialise a struct without tags capitalise them.
#[derive(Deserialize)]
struct TargetGroup {
    #[serde(alias = "Targets", alias = "TARGETS")]
    targets: Option<Vec<Option<String>>>,
    #[serde(alias = "Labels", alias = "LABELS")]
    labels: Option<BTreeMap<String, Option<String>>>,
    #[serde(flatten)]
    unknown: BTreeMap<String, IgnoredAny>,
}

#[derive(Debug, Default)]
pub(crate) struct Listed {
    pub(crate) targets: Vec<Labels>,
    /// Describes the first key that is neither `targets` nor `labels`.
    pub(crate) unknown_key: Option<String>,
    /// Whether a later YAML document has groups. As in Prometheus, only the first is used.
    pub(crate) has_ignored_document: bool,
}

/// Returns the labels of each target. `origin` is the meta label that names the list's file or URL.
pub(crate) fn read(text: &str, syntax: Syntax, origin: (&str, &str)) -> Result<Listed, String> {
    let documents: Vec<Vec<Option<TargetGroup>>> =
        parse(text, syntax).map_err(|error| explain(text, syntax, &error))?;
    let mut documents = documents.into_iter();
    let groups = documents.next();
    let mut listed = Listed { has_ignored_document: documents.any(|later| !later.is_empty()), ..Listed::default() };
    let mut bytes = 0;
    for (number, group) in (1..).zip(groups.unwrap_or_default()) {
        // A YAML file that is being written may end with a dash.
        let group = group.ok_or_else(|| format!("group {number} is empty; remove it, or write `targets: []`"))?;
        if let Some(key) = group.unknown.keys().next() {
            let found = format!("group {number} has the key {}, not `targets` or `labels`", shown(key));
            if group.targets.is_none() {
                return Err(found);
            }
            listed.unknown_key.get_or_insert(found);
        }
        let labels = group.labels.unwrap_or_default();
        if labels.contains_key("") {
            return Err(format!("a label of group {number} has no name"));
        }
        let labels = labels.iter().map(|(name, value)| (name.as_str(), value.as_deref().unwrap_or_default()));
        let addresses: Vec<String> = group.targets.into_iter().flatten().map(Option::unwrap_or_default).collect();
        let targets = expand_group(&Labels::new(labels.chain([origin])), &addresses, &mut bytes);
        listed.targets.extend(targets.map_err(|e| e.to_string())?);
    }
    Ok(listed)
}

/// The labels of a list exceed [`LABEL_BYTES_MAX`].
#[derive(Debug, thiserror::Error)]
#[error("the labels of the targets total more than {} MiB; list fewer targets or labels", LABEL_BYTES_MAX >> 20)]
pub(crate) struct TooManyLabels;

/// Gives each address the labels of its group. `bytes` sums their size over the list. The error is for users.
pub(crate) fn expand_group(
    shared: &Labels,
    addresses: &[String],
    bytes: &mut usize,
) -> Result<Vec<Labels>, TooManyLabels> {
    let mut labels = shared.edit();
    let target = |address: &String| {
        labels.set("__address__", address);
        *bytes += labels.bytes();
        if *bytes > LABEL_BYTES_MAX {
            return Err(TooManyLabels);
        }
        Ok(labels.finish())
    };
    addresses.iter().map(target).collect()
}

/// A parser's own message, and its line if it knows one.
struct ParseError {
    line: Option<usize>,
    text: String,
}

/// Returns the documents that are not empty.
fn parse<T: DeserializeOwned>(text: &str, syntax: Syntax) -> Result<Vec<T>, ParseError> {
    if syntax == Syntax::Json {
        let documents = serde_json::from_str::<Option<T>>(text).map(Vec::from_iter);
        return documents.map_err(|e| ParseError { line: Some(e.line()), text: e.to_string() });
    }
    let budget = serde_saphyr::budget! {
        max_events: 2 * YAML_VALUES_MAX,
        max_nodes: YAML_VALUES_MAX,
        max_aliases: YAML_VALUES_MAX,
        max_merge_keys: YAML_VALUES_MAX,
        enforce_alias_anchor_ratio: false,
    };
    let documents =
        serde_saphyr::from_multiple_with_options(text, serde_saphyr::options! { budget: budget, with_snippet: false });
    documents.map_err(|e| ParseError {
        line: e.location().and_then(|at| usize::try_from(at.line()).ok()),
        text: e.render_with_formatter(&serde_saphyr::UserMessageFormatter),
    })
}

/// Explains why a text is not a valid list of groups.
fn explain(text: &str, syntax: Syntax, error: &ParseError) -> String {
    let name = if syntax == Syntax::Json { "JSON" } else { "YAML" };
    let place = error.line.filter(|line| *line > 0).map(|line| format!("line {line}: ")).unwrap_or_default();
    let why = match parse::<Value>(text, syntax) {
        _ if text.trim().is_empty() => return "it is empty; write `[]` for no targets".to_owned(),
        Err(error) => format!("it is not valid {name}: {}", error.text),
        Ok(values) => place + &values.first().and_then(wrong_shape).unwrap_or_else(|| "a key occurs twice".to_owned()),
    };
    // A parser often notices an odd character only on the next line.
    let near = error.line.map_or(0..0, |line| line.saturating_sub(1)..line + 1);
    let odd = (1..).zip(text.lines()).filter(|(number, _)| near.contains(number));
    match odd.filter_map(|(number, line)| Some((number, odd_character(line)?))).next() {
        Some((number, character)) => format!("line {number} has {character}; {why}"),
        None => why,
    }
}

fn wrong_shape(list: &Value) -> Option<String> {
    const GROUP: &str = r#"{"targets": ["HOST:PORT"], "labels": {"NAME": "VALUE"}}"#;
    let Value::Array(groups) = list else {
        return Some(format!("it is {}, and must be a list of groups such as [{GROUP}]", kind(list)));
    };
    (1..).zip(groups).find_map(|(number, group)| match group {
        Value::Null => None,
        Value::Object(keys) => keys.iter().find_map(|(key, value)| {
            wrong_value(&key.to_ascii_lowercase(), value).map(|why| format!("in group {number}, {why}"))
        }),
        other => Some(format!("group {number} is {}, and must be a map such as {GROUP}", kind(other))),
    })
}

fn wrong_value(key: &str, value: &Value) -> Option<String> {
    // YAML reads a number or a boolean as a string, so a list or a map is the more certain cause.
    let rank = |value: &Value| match value {
        Value::Null | Value::String(_) => None,
        other => Some(!other.is_array() && !other.is_object()),
    };
    match (key, value) {
        (_, Value::Null) => None,
        ("targets", Value::Array(targets)) => {
            let wrong = targets.iter().filter(|target| rank(target).is_some()).min_by_key(|target| rank(target))?;
            Some(format!("a target is {}, and must be a string such as \"HOST:PORT\"", kind(wrong)))
        }
        ("targets", other) => Some(format!("`targets` is {}, and must be a list such as [\"HOST:PORT\"]", kind(other))),
        ("labels", Value::Object(labels)) => {
            let wrong = labels.iter().filter(|(_, value)| rank(value).is_some());
            let (name, value) = wrong.min_by_key(|(_, value)| rank(value))?;
            Some(format!("the label {} is {}, and must be a quoted string", shown(name), kind(value)))
        }
        ("labels", other) => Some(format!("`labels` is {}, and must be a map of names to strings", kind(other))),
        _ => None,
    }
}

fn kind(value: &Value) -> &'static str {
    match value {
        Value::Null => "empty",
        Value::Bool(_) => "a boolean",
        Value::Number(_) => "a number",
        Value::String(_) => "a string",
        Value::Array(_) => "a list",
        Value::Object(_) => "a map",
    }
}

/// Quotes the beginning of a key, and names an odd character in it.
fn shown(key: &str) -> String {
    let name: String = key.chars().take(40).map(|c| if is_invisible(c) { '?' } else { c }).collect();
    odd_character(key).map_or_else(|| format!("`{name}`"), |character| format!("`{name}` with {character}"))
}

/// Names the first character that is invisible, or easily mistaken for a space, a quote or a dash.
pub(crate) fn odd_character(text: &str) -> Option<String> {
    text.chars().find_map(|c| {
        let name = match c {
            '\t' => "a tab",
            '\u{a0}' | '\u{202f}' => "a no-break space",
            '\u{2018}'..='\u{201f}' => "a typographic quote",
            '\u{2010}'..='\u{2015}' | '\u{2212}' => "a typographic dash",
            _ if is_invisible(c) => "an invisible character",
            _ => return None,
        };
        Some(format!("{name} (U+{:04X})", u32::from(c)))
    })
}

#[cfg(test)]
mod tests {
    use super::Syntax::{Json, Yaml};
    use super::*;

    fn targets(text: &str, syntax: Syntax) -> Result<String, String> {
        read(text, syntax, ("", "")).map(|listed| listed.targets.iter().map(Labels::to_string).collect())
    }

    #[test]
    fn null_and_missing_values_are_empty() {
        let one = r#"{__address__="a:1"}"#;
        let table = [
            (Yaml, "- targets: [ 'a:1' ]\n  labels:\n    site:\n    rack: ~\n    row: null\n", one),
            (Yaml, "- targets:\n  labels:\n- labels: { a: b }\n- {}\n- targets: [ a:1 ]\n", one),
            (Yaml, "---\n- targets: [ a:1 ]\n---\n", one),
            (Yaml, "- targets:\n  -\n  - a:1\n", r#"{}{__address__="a:1"}"#),
            (Yaml, "", ""),
            (Yaml, "# no hosts\n", ""),
            (Yaml, "null\n", ""),
            (Json, "null", ""),
            (Json, r#"[{"targets": null, "labels": {"a": "b"}}, {"targets": ["a:1"], "labels": null}]"#, one),
            (Json, r#"[{"Targets": ["a:1"], "Labels": {"site": null}}, {}]"#, one),
        ];
        for (syntax, text, wanted) in table {
            assert_eq!(targets(text, syntax).as_deref(), Ok(wanted), "{text}");
        }
    }

    #[test]
    fn yaml_values_keep_their_spelling() {
        let text = "- targets: [ 10.1 ]\n  labels: { a: 012, b: 1.10, c: yes, d: 'null', 5: 0x1F }\n";
        let wanted = r#"{"5"="0x1F", __address__="10.1", a="012", b="1.10", c="yes", d="null"}"#;
        assert_eq!(targets(text, Yaml).as_deref(), Ok(wanted));
    }

    #[test]
    #[ignore = "slow"]
    fn a_long_yaml_list_with_aliases_is_read() {
        let more: String = (0..60_000).map(|n| format!("- {{ targets: [ h{n} ], labels: *a }}\n")).collect();
        let listed = read(&format!("- labels: &a {{ b: c }}\n{more}"), Yaml, ("", "")).expect("the list is valid");
        assert_eq!(listed.targets.len(), 60_000);
    }

    #[test]
    fn an_error_names_the_place_and_quotes_no_value() {
        let table = [
            (Yaml, "targets: [ hunter2 ]\n", "line 1: it is a map, and must be a list of groups"),
            (Yaml, "- hunter2:9100\n", "line 1: group 1 is a string"),
            (Yaml, "- targets: []\n- targets: hunter2\n", "line 2: in group 2, `targets` is a string"),
            (Yaml, "- labels: { a: 1, b: [ hunter2 ] }\n", "in group 1, the label `b` is a list"),
            (Yaml, "- target: [ hunter2 ]\n", "group 1 has the key `target`, not `targets` or `labels`"),
            (Yaml, "- targets: [ a ]\n-\n", "group 2 is empty"),
            (Yaml, "- targets:\u{a0}[ hunter2 ]\n", "line 1 has a no-break space (U+00A0)"),
            (Yaml, "- \u{200b}targets: [ hunter2 ]\n", "`?targets` with an invisible character (U+200B)"),
            (Yaml, "- targets: [ hunter2\n", "it is not valid YAML"),
            (Json, r#"[{"targets": ["a"], "labels": {"rack": 7}}]"#, "the label `rack` is a number"),
            (Json, r#"[{"targets": "hunter2"}]"#, "`targets` is a string"),
            (Json, "[{\u{201c}targets\u{201d}: []}]", "line 1 has a typographic quote (U+201C)"),
            (Json, "<html>hunter2", "it is not valid JSON"),
            (Json, "", "it is empty"),
        ];
        for (syntax, text, wanted) in table {
            let why = targets(text, syntax).expect_err(text);
            assert!(why.contains(wanted) && !why.contains("hunter2"), "{text}: {why}");
        }
    }
}
