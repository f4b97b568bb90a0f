//! Reads other YAML files as strictly as a configuration, and reports the line of every error.
//!
//! The caller adds its own findings by path ([`StrictYaml::refuse`]). Variables are not expanded.

use crate::finding::{Finding, Findings};
use crate::schema;
use crate::size_limit::SizeLimit;
use crate::source::{Layer, Source, Sources};
use crate::validate::walk_part;
use crate::yaml_tree::{Node, Value, parse};
use schemars::JsonSchema;
use serde::de::DeserializeOwned;

/// The parsed value, and its positions.
pub struct StrictYaml<T> {
    pub value: T,
    tree: Node,
    sources: Sources,
}

/// The caller's own finding about a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SemanticError {
    /// The path of the value, such as `tests.0.expect`.
    pub path: String,
    pub message: String,
    pub help: String,
}

impl<T: DeserializeOwned + JsonSchema> StrictYaml<T> {
    /// `name` is the file name for findings, and `first` is the key with which such a file begins.
    pub fn read(name: &str, text: &str, first: &str) -> Result<StrictYaml<T>, Findings> {
        let mut sources = Sources::default();
        let source = sources.add(Source::new(Layer::File, name, text));
        let mut findings = Vec::new();
        let tree = parse(text, source, &mut SizeLimit::default(), &mut findings);
        let Some(tree) = tree else { return Err(Findings::new(findings, sources)) };
        sources.mark_parsed(source);
        if !matches!(tree.value, Value::Map(_)) {
            let finding = Finding::error("", Some(tree.place), format!("the file does not begin with `{first}:`"));
            findings.push(finding.help(format!("add `{first}:` at the top, and indent the rest below it")));
            return Err(Findings::new(findings, sources));
        }
        let walked = walk_part(&tree, &schema::of::<T>(), "");
        // A path with a dot is a key of the configuration, which is never meant here.
        let no_path = |finding: Finding| Finding { hint: finding.hint.filter(|hint| !hint.contains('.')), ..finding };
        findings.extend(walked.findings.into_iter().map(no_path));
        let value = serde_json::from_value(walked.json);
        if let Err(error) = &value {
            findings.push(Finding::error("", Some(tree.place), format!("invalid file: {error}")));
        }
        match value {
            Ok(value) if findings.is_empty() => Ok(StrictYaml { value, tree, sources }),
            _ => Err(Findings::new(findings, sources)),
        }
    }
}

impl<T> StrictYaml<T> {
    /// Returns the line of a path, counted from 1.
    pub fn line(&self, path: &str) -> usize {
        self.tree.nearest(path).map_or(1, |(place, _)| place.line)
    }

    /// Converts the caller's errors to findings with their source lines.
    pub fn refuse(&self, errors: Vec<SemanticError>) -> Findings {
        let finding = |SemanticError { path, message, help }: SemanticError| {
            let place = self.tree.nearest(&path).map_or(self.tree.place, |(place, _)| place);
            Finding::error(path, Some(place), message).help(help)
        };
        Findings::new(errors.into_iter().map(finding).collect(), self.sources.clone())
    }
}
