//! Relabelling rules in the syntax of Prometheus, so that they can be copied from its configuration.

use crate::finding::{Finding, Findings};
use crate::schema;
use crate::size_limit::SizeLimit;
use crate::source::{Layer, Source, Sources};
use crate::unit::FreeText;
use crate::validate::walk_part;
use crate::yaml_tree::{Value, parse_value};
use metrics::relabel::{Action, Rule, Rules};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A relabelling rule. The keys, their meaning and their defaults are the same as in Prometheus.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Relabel {
    /// The labels whose values are joined with `separator` and matched against `regex`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub source_labels: Vec<String>,
    /// The separator between the values of `source_labels`.
    #[schemars(with = "FreeText")]
    pub separator: String,
    /// An RE2 expression that must match the whole joined value.
    #[schemars(with = "FreeText")]
    pub regex: String,
    /// The modulus that the `hashmod` action applies to the hash of the joined value.
    pub modulus: u32,
    /// The label to which the result is written.
    #[schemars(with = "FreeText")]
    pub target_label: String,
    /// The value to write if `regex` matches. `$1` refers to its first capture group.
    #[schemars(with = "FreeText")]
    pub replacement: String,
    /// The action to perform.
    pub action: RelabelAction,
}

/// The actions of relabelling.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub enum RelabelAction {
    #[default]
    Replace,
    Keep,
    Drop,
    KeepEqual,
    DropEqual,
    HashMod,
    LabelMap,
    LabelDrop,
    LabelKeep,
    Lowercase,
    Uppercase,
}

impl Default for Relabel {
    fn default() -> Relabel {
        let rule = Rule::default();
        Relabel {
            source_labels: rule.source_labels,
            separator: rule.separator,
            regex: rule.regex,
            modulus: 0,
            target_label: rule.target_label,
            replacement: rule.replacement,
            action: RelabelAction::Replace,
        }
    }
}

impl Relabel {
    /// Converts the rule for `metrics::relabel`.
    pub fn rule(&self) -> Rule {
        Rule {
            source_labels: self.source_labels.clone(),
            separator: self.separator.clone(),
            regex: self.regex.clone(),
            modulus: self.modulus.into(),
            target_label: self.target_label.clone(),
            replacement: self.replacement.clone(),
            action: match self.action {
                RelabelAction::Replace => Action::Replace,
                RelabelAction::Keep => Action::Keep,
                RelabelAction::Drop => Action::Drop,
                RelabelAction::KeepEqual => Action::KeepEqual,
                RelabelAction::DropEqual => Action::DropEqual,
                RelabelAction::HashMod => Action::HashMod,
                RelabelAction::LabelMap => Action::LabelMap,
                RelabelAction::LabelDrop => Action::LabelDrop,
                RelabelAction::LabelKeep => Action::LabelKeep,
                RelabelAction::Lowercase => Action::Lowercase,
                RelabelAction::Uppercase => Action::Uppercase,
            },
        }
    }
}

/// Reads a file that contains a list of rules, or returns all its errors. `name` is the file name for findings.
pub fn read_rules(name: &str, text: &str) -> Result<(Vec<Rule>, Rules), Findings> {
    let mut sources = Sources::default();
    let source = sources.add(Source::new(Layer::File, name, text));
    let mut findings = Vec::new();
    let tree = parse_value(text, source, &mut SizeLimit::default(), &mut findings);
    let Some(tree) = tree else { return Err(Findings::new(findings, sources)) };
    sources.mark_parsed(source);
    if !matches!(tree.value, Value::List(_)) {
        let finding = Finding::error("", Some(tree.place), "expected a list of relabelling rules");
        let help =
            "write the rules as in `relabel_configs`, each starting with a dash, such as `- source_labels: [job]`";
        return Err(Findings::new(vec![finding.help(help)], sources));
    }
    let walked = walk_part(&tree, &schema::of::<Vec<Relabel>>(), "rules");
    findings.extend(walked.findings);
    let rules: Vec<Relabel> = serde_json::from_value(walked.json).unwrap_or_default();
    let rules: Vec<Rule> = rules.iter().map(Relabel::rule).collect();
    if findings.is_empty() {
        match Rules::new(&rules) {
            Ok(compiled) => return Ok((rules, compiled)),
            Err(bad) => {
                let place = tree.nearest(&bad.at.to_string()).map(|(place, _)| place);
                findings.push(Finding::error(format!("rules.{}", bad.at), place, bad.to_string()));
            }
        }
    }
    Err(Findings::new(findings, sources))
}
