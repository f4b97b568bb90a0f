//! The collector of findings that all validation rules share, and the rules for names and connections.

pub(crate) mod connection;
pub(crate) mod names;

use crate::finding::{BoundedFindings, Finding};
use crate::source::{Layer, Sources};
use crate::yaml_tree::Node;
use model::quantity::{print_duration, print_size};
use std::collections::BTreeSet;
use std::time::Duration;

/// Collects findings and adds the source position of each path.
pub(crate) struct Checker<'a> {
    tree: &'a Node,
    tainted: &'a BTreeSet<String>,
    sources: &'a Sources,
    findings: BoundedFindings,
}

impl<'a> Checker<'a> {
    pub(crate) fn new(tree: &'a Node, tainted: &'a BTreeSet<String>, sources: &'a Sources) -> Checker<'a> {
        Checker { tree, tainted, sources, findings: BoundedFindings::default() }
    }

    pub(crate) fn into_findings(self) -> Vec<Finding> {
        self.findings.all
    }

    pub(crate) fn is_tainted(&self, path: &str) -> bool {
        let below = |stem: &String| {
            stem.is_empty()
                || path == stem
                || path.strip_prefix(stem.as_str()).is_some_and(|rest| rest.starts_with('.'))
        };
        self.tainted.iter().any(below)
    }

    /// Returns whether a value below this path is a placeholder for an invalid one.
    pub(crate) fn has_tainted_part(&self, path: &str) -> bool {
        self.tainted.iter().any(|part| part.strip_prefix(path).is_some_and(|rest| rest.starts_with('.')))
    }

    fn push(&mut self, finding: Finding) {
        if !self.findings.is_full(finding.severity) && !self.is_tainted(&finding.path) {
            let place = self.tree.nearest(&finding.path).map(|(place, _)| place);
            self.findings.push(Finding { place, ..finding });
        }
    }

    pub(crate) fn error(&mut self, path: &str, message: String, help: impl Into<String>) {
        self.push(Finding::error(path, None, message).help(help));
    }

    pub(crate) fn warning(&mut self, path: &str, message: String, help: impl Into<String>) {
        self.push(Finding::warning(path, None, message).help(help));
    }

    /// Returns whether the user set this path, in any layer.
    pub(crate) fn is_written(&self, path: &str) -> bool {
        let place = self.tree.nearest(path).filter(|(_, exact)| *exact);
        place.is_some_and(|(place, _)| self.sources.layer_of(place) > Layer::Default)
    }

    /// Returns whether the value at this path is written literally, and does not come from a variable.
    pub(crate) fn is_inline(&self, path: &str) -> bool {
        self.is_written(path) && !self.tree.is_expanded(path)
    }

    /// Warns about a secret that is written in the configuration itself.
    pub(crate) fn inline_secret(&mut self, path: &str, file_form: &str) {
        if self.is_inline(path) {
            let help = format!("move it to a file and use `{file_form}`");
            self.warning(path, format!("`{path}` is a secret that is stored inline in the configuration"), help);
        }
    }

    pub(crate) fn at_least(&mut self, path: &str, value: u64, min: u64) {
        if value < min {
            let message = format!("`{path}` is {}; the minimum is {}", print_size(value), print_size(min));
            self.error(path, message, format!("set it to {} or more", print_size(min)));
        }
    }

    pub(crate) fn within(&mut self, path: &str, value: Duration, min: Duration, max: Duration) {
        if value < min || value > max {
            let value = print_duration(value);
            let min = print_duration(min);
            let max = print_duration(max);
            let message = format!("`{path}` is {value}; it must be between {min} and {max}");
            self.error(path, message, "use a duration in this range");
        }
    }
}
