//! `gateway relabel`: applies relabelling rules to a label set and shows the effect of each rule.
//!
//! It uses the gateway's own relabelling code. Default labels are not added and `__` labels are not removed, so pass
//! the labels that `/api/v1/targets` lists.

use crate::cli::{Exit, Format};
use config::{Findings, read_rules};
use metrics::relabel::Rule;
use model::labels::Labels;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::{self, Write};
use std::path::Path;

const FILE_BYTES_MAX: u64 = 4 << 20;

pub fn run(path: &Path, labels: &Labels, format: Format, out: &mut dyn Write, err: &mut dyn Write) -> io::Result<Exit> {
    let name = path.display().to_string();
    let text = match read(path) {
        Ok(text) => text,
        Err(e) => {
            writeln!(err, "error: cannot read {name}: {e}")?;
            return Ok(Exit::Config);
        }
    };
    match read_rules(&name, &text) {
        Ok((rules, compiled)) => {
            let steps = compiled.steps(labels);
            match format {
                Format::Json => writeln!(out, "{:#}", as_json(&rules, labels, &steps))?,
                Format::Text => as_text(&rules, labels, &steps, out)?,
            }
            Ok(Exit::Success)
        }
        Err(findings) => refuse(&findings, format, out, err),
    }
}

fn read(path: &Path) -> io::Result<String> {
    config::text_file::read(path, FILE_BYTES_MAX)
}

fn refuse(findings: &Findings, format: Format, out: &mut dyn Write, err: &mut dyn Write) -> io::Result<Exit> {
    match format {
        Format::Json => writeln!(out, "{:#}", findings.json())?,
        Format::Text => write!(err, "{}", findings.render())?,
    }
    Ok(Exit::Config)
}

fn as_json(rules: &[Rule], labels: &Labels, steps: &[Option<Labels>]) -> Value {
    let map = |labels: &Labels| {
        Value::from_iter(
            labels.iter().map(|(name, value)| (name.to_owned(), Value::from(value))).collect::<BTreeMap<_, _>>(),
        )
    };
    let one = |((at, rule), after): ((usize, &Rule), &Option<Labels>)| {
        let labels = after.as_ref().map(map);
        json!({"rule": at + 1, "action": rule.action.name(), "labels": labels})
    };
    let result = steps.last().map_or(Some(labels), Option::as_ref);
    json!({
        "labels": map(labels),
        "steps": rules.iter().enumerate().zip(steps).map(one).collect::<Vec<_>>(),
        "result": result.map(map),
    })
}

fn as_text(rules: &[Rule], labels: &Labels, steps: &[Option<Labels>], out: &mut dyn Write) -> io::Result<()> {
    writeln!(out, "{labels}")?;
    let mut before = labels;
    for ((at, rule), after) in rules.iter().enumerate().zip(steps) {
        writeln!(out, "\nrule {}: {}", at + 1, describe_rule(rule))?;
        let Some(after) = after else {
            writeln!(out, "  dropped\n\nresult: dropped by rule {}", at + 1)?;
            return Ok(());
        };
        let changes = changes(before, after);
        if changes.is_empty() {
            writeln!(out, "  no change")?;
        } else {
            changes.iter().try_for_each(|change| writeln!(out, "  {change}"))?;
        }
        before = after;
    }
    writeln!(out, "\nresult: {before}")
}

/// Formats a rule on one line without its default values: `replace source_labels=[a, b] target_label=c`.
fn describe_rule(rule: &Rule) -> String {
    let defaults = Rule::default();
    let mut text = rule.action.name().to_owned();
    if !rule.source_labels.is_empty() {
        text += &format!(" source_labels=[{}]", rule.source_labels.join(", "));
    }
    let texts = [
        ("separator", &rule.separator, &defaults.separator),
        ("regex", &rule.regex, &defaults.regex),
        ("target_label", &rule.target_label, &defaults.target_label),
        ("replacement", &rule.replacement, &defaults.replacement),
    ];
    for (key, value, _) in texts.into_iter().filter(|(_, value, default)| value != default) {
        text += &format!(" {key}={value:?}");
    }
    if rule.modulus > 0 {
        text += &format!(" modulus={}", rule.modulus);
    }
    text
}

/// Returns one line for each label that was added, changed or removed.
fn changes(before: &Labels, after: &Labels) -> Vec<String> {
    let one = |name: &str, value: &str| {
        let text = Labels::new([(name, value)]).to_string();
        text.trim_start_matches('{').trim_end_matches('}').to_owned()
    };
    let mut lines = Vec::new();
    for (name, value) in before.iter().filter(|(name, _)| after.get(name).is_empty()) {
        lines.push(format!("- {}", one(name, value)));
    }
    for (name, value) in after.iter().filter(|(name, value)| before.get(name) != *value) {
        let sign = if before.get(name).is_empty() { '+' } else { '~' };
        lines.push(format!("{sign} {}", one(name, value)));
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    fn result(rules: &str, labels: &str, format: Format) -> (Exit, String, String) {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("rules.yaml");
        std::fs::write(&path, rules).expect("the file is written");
        let mut out = Vec::new();
        let mut err = Vec::new();
        let labels = labels.parse().expect("the labels are valid");
        let exit = run(&path, &labels, format, &mut out, &mut err).expect("writing to a Vec cannot fail");
        let text = |bytes| String::from_utf8(bytes).expect("the output is UTF-8");
        (exit, text(out), text(err).replace(&format!("{}/", dir.path().display()), ""))
    }

    const RULES: &str = "- source_labels: [__meta_port]\n  regex: (.+)\n  replacement: ${1}/x\n  target_label: port\n\
        - { action: labeldrop, regex: tmp }\n- { source_labels: [env], regex: test, action: drop }\n\
        - { target_label: job, replacement: '' }\n";

    #[test]
    fn each_rule_shows_what_it_changed() {
        let (exit, out, err) = result(RULES, r#"{__meta_port="80", tmp="x", job="a"}"#, Format::Text);
        let expected = r#"{__meta_port="80", job="a", tmp="x"}

rule 1: replace source_labels=[__meta_port] regex="(.+)" target_label="port" replacement="${1}/x"
  + port="80/x"

rule 2: labeldrop regex="tmp"
  - tmp="x"

rule 3: drop source_labels=[env] regex="test"
  no change

rule 4: replace target_label="job" replacement=""
  - job="a"

result: {__meta_port="80", port="80/x"}
"#;
        assert_eq!((exit, out.as_str(), err.as_str()), (Exit::Success, expected, ""));
    }

    #[test]
    fn the_rule_that_drops_a_label_set_is_shown_in_text_and_json() {
        let (_, out, _) = result(RULES, r#"env="test""#, Format::Text);
        assert!(out.ends_with("  dropped\n\nresult: dropped by rule 3\n"), "{out}");
        let (_, out, _) = result(RULES, r#"env="test""#, Format::Json);
        let json: Value = serde_json::from_str(&out).expect("it is JSON");
        assert_eq!((&json["result"], &json["steps"][2]["action"]), (&Value::Null, &Value::from("drop")));
        assert_eq!(json["steps"].as_array().map(Vec::len), Some(3));
    }

    #[test]
    fn errors_are_shown_with_their_position() {
        let (exit, _, err) = result("- target_label: a\n- { regex: 'a**', target_label: b }\n", "", Format::Text);
        assert_eq!(exit, Exit::Config);
        assert!(err.contains("rules.yaml:2:3") && err.contains("after another repetition"), "{err}");
        let (_, _, err) = result("- sorce_labels: [a]\n", "", Format::Text);
        assert!(err.contains("did you mean `source_labels`?"), "{err}");
        let (_, _, err) = result("relabel_configs: []\n", "", Format::Text);
        assert!(err.contains("expected a list of relabelling rules"), "{err}");
    }
}
