//! Relabelling rules as they are in Prometheus' own files, so that they can be pasted.

use crate::finding::{Finding, Findings};
use crate::schema;
use crate::size_limit::SizeLimit;
use crate::source::{Layer, Source, Sources};
use crate::unit::FreeText;
use crate::validate::walk_part;
use crate::yaml_tree::{Value, parse_value};
use model::relabel::{Action, Rule, Rules};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// One relabelling rule; the keys, their meaning and their defaults are Prometheus'.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Relabel {
    /// Labels whose values are read, joined by `separator`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub source_labels: Vec<String>,
    /// What is between the values.
    #[schemars(with = "FreeText")]
    pub separator: String,
    /// RE2 expression that must match the whole text.
    #[schemars(with = "FreeText")]
    pub regex: String,
    /// For `hashmod`: the hash is taken modulo this.
    pub modulus: u32,
    /// Label that is written.
    #[schemars(with = "FreeText")]
    pub target_label: String,
    /// What is written; `$1` is the first group of `regex`.
    #[schemars(with = "FreeText")]
    pub replacement: String,
    /// What the rule does.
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
    /// The rule in the form of `model::relabel`.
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

/// Reads a file that holds a list of rules, or returns all its mistakes. `name`: the file's, for findings.
pub fn read_rules(name: &str, text: &str) -> Result<(Vec<Rule>, Rules), Findings> {
    let mut sources = Sources::default();
    let source = sources.add(Source::new(Layer::File, name, text));
    let mut findings = Vec::new();
    let tree = parse_value(text, source, &mut SizeLimit::default(), &mut findings);
    sources.understand(source);
    let Some(tree) = tree else { return Err(Findings::new(findings, sources)) };
    if !matches!(tree.value, Value::List(_)) {
        let finding = Finding::error("", Some(tree.place), "this is no list of relabelling rules");
        let help = "write the rules as below `relabel_configs`, each with a dash: `- source_labels: [job]`";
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
