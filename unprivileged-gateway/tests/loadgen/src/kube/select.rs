//! Parses and evaluates the label and field selectors of a query.

use anyhow::anyhow;
use serde_json::Value;

/// One requirement on a label or a field.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Requirement {
    Is(String, String),
    IsNot(String, String),
    In(String, Vec<String>),
    NotIn(String, Vec<String>),
    Exists(String),
    Absent(String),
}

/// Matches an object that meets all requirements. An empty selector matches everything.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Selector {
    labels: Vec<Requirement>,
    fields: Vec<Requirement>,
}

impl Selector {
    /// `labels` and `fields` are the decoded values of `labelSelector` and `fieldSelector`.
    pub fn parse(labels: &str, fields: &str) -> anyhow::Result<Selector> {
        let parse =
            |text: &str| split(text).into_iter().map(parse_requirement).collect::<anyhow::Result<Vec<Requirement>>>();
        Ok(Selector { labels: parse(labels)?, fields: parse(fields)? })
    }

    pub fn matches(&self, object: &Value) -> bool {
        let label = |name: &str| object["metadata"]["labels"].get(name).and_then(Value::as_str);
        let field = |path: &str| {
            let found = path.split('.').try_fold(object, |at, key| at.get(key));
            // A field that is not set is the empty string, as on the real server.
            Some(found.and_then(Value::as_str).unwrap_or_default())
        };
        self.labels.iter().all(|requirement| holds(requirement, &label))
            && self.fields.iter().all(|requirement| holds(requirement, &field))
    }
}

fn holds<'a>(requirement: &Requirement, value: &dyn Fn(&str) -> Option<&'a str>) -> bool {
    match requirement {
        Requirement::Is(name, wanted) => value(name) == Some(wanted),
        Requirement::IsNot(name, wanted) => value(name) != Some(wanted),
        Requirement::In(name, set) => value(name).is_some_and(|value| set.iter().any(|one| one == value)),
        Requirement::NotIn(name, set) => !value(name).is_some_and(|value| set.iter().any(|one| one == value)),
        Requirement::Exists(name) => value(name).is_some(),
        Requirement::Absent(name) => value(name).is_none(),
    }
}

/// Splits at commas that are not inside parentheses.
fn split(text: &str) -> Vec<&str> {
    let mut depth = 0_i32;
    let mut from = 0;
    let mut parts = Vec::new();
    for (at, c) in text.char_indices() {
        match c {
            '(' => depth += 1,
            ')' => depth -= 1,
            ',' if depth == 0 => {
                parts.push(&text[from..at]);
                from = at + 1;
            }
            _ => {}
        }
    }
    parts.push(&text[from..]);
    parts.into_iter().map(str::trim).filter(|part| !part.is_empty()).collect()
}

fn parse_requirement(text: &str) -> anyhow::Result<Requirement> {
    let own = |text: &str| text.trim().to_owned();
    let set = |rest: &str| -> anyhow::Result<Vec<String>> {
        let inner = rest.trim().strip_prefix('(').and_then(|rest| rest.strip_suffix(')'));
        Ok(inner
            .ok_or_else(|| anyhow!("`{text}`: a set must be enclosed in parentheses"))?
            .split(',')
            .map(own)
            .collect())
    };
    if let Some((name, rest)) = text.split_once(" notin ") {
        return Ok(Requirement::NotIn(own(name), set(rest)?));
    }
    if let Some((name, rest)) = text.split_once(" in ") {
        return Ok(Requirement::In(own(name), set(rest)?));
    }
    if let Some((name, value)) = text.split_once("!=") {
        return Ok(Requirement::IsNot(own(name), own(value)));
    }
    if let Some((name, value)) = text.split_once('=') {
        return Ok(Requirement::Is(own(name), own(value.trim_start_matches('='))));
    }
    Ok(match text.strip_prefix('!') {
        Some(name) => Requirement::Absent(own(name)),
        None => Requirement::Exists(own(text)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn selectors_match_as_on_the_real_server() {
        let pod = json!({
            "metadata": { "name": "p", "labels": { "app": "web", "tier": "" } }, "spec": { "nodeName": "n1" },
        });
        let cases = [
            ("", "", true),
            ("app=web", "", true),
            ("app==web,tier", "", true),
            ("app!=web", "", false),
            ("other!=web", "", true),
            ("app in (web, api),!other", "", true),
            ("app notin (web,api)", "", false),
            ("other notin (web)", "", true),
            ("other", "", false),
            ("", "spec.nodeName=n1", true),
            ("", "spec.nodeName=n2", false),
            ("", "spec.nodeName!=n2,metadata.name=p", true),
            ("", "spec.hostname=", true),
        ];
        for (labels, fields, expected) in cases {
            let selector = Selector::parse(labels, fields).unwrap();
            assert_eq!(selector.matches(&pod), expected, "labels `{labels}`, fields `{fields}`");
        }
        assert!(Selector::parse("app in web", "").is_err());
    }
}
