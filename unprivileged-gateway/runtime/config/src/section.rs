//! Reads a single section of a configuration, with schema validation and variable expansion.
//!
//! Limitation: checks that look at several sections do not run.

use crate::expand::expand;
use crate::finding::{Finding, Findings};
use crate::schema;
use crate::size_limit::SizeLimit;
use crate::source::{Layer, Source, Sources};
use crate::validate::walk_part;
use crate::yaml_tree::parse;
use schemars::JsonSchema;
use serde::de::DeserializeOwned;

/// Returns the section at the first of these paths that exists, or its default. `name` is the file name for findings.
pub fn read_section<T: DeserializeOwned + Default + JsonSchema>(
    name: &str,
    text: &str,
    paths: &[&str],
    variable: &dyn Fn(&str) -> Option<String>,
) -> Result<T, Findings> {
    let mut sources = Sources::default();
    let source = sources.add(Source::new(Layer::File, name, text));
    let mut findings = Vec::new();
    let mut size = SizeLimit::default();
    let tree = parse(text, source, &mut size, &mut findings);
    let Some(tree) = tree else { return Err(Findings::new(findings, sources)) };
    sources.mark_parsed(source);
    let at = |path: &&&str| {
        let below = |node, key| crate::yaml_tree::Node::entry(node, key).map(|entry| &entry.node);
        path.split('.').try_fold(&tree, below)
    };
    let Some((path, node)) = paths.iter().find_map(|path| Some((path, at(&path)?))) else {
        return if findings.is_empty() { Ok(T::default()) } else { Err(Findings::new(findings, sources)) };
    };
    let mut node = node.clone();
    expand(&mut node, variable, &mut size, &mut findings);
    let walked = walk_part(&node, &schema::of::<T>(), path);
    findings.extend(walked.findings);
    let section = serde_json::from_value(walked.json);
    if let Err(error) = &section {
        findings.push(Finding::error(*path, Some(node.place), format!("invalid section: {error}")));
    }
    let findings = Findings::new(findings, sources);
    section.ok().filter(|_| findings.errors() == 0).ok_or(findings)
}
