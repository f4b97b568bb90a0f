//! Loads the result as the gateway would, so that a file which it refuses is never reported as complete.
//!
//! Limitation: the values of variables are unknown here, so a section that has one is not checked.

use crate::graph::Graph;
use crate::report::{ItemStatus, Report};
use crate::yaml_output::{Map, Yaml};
use config::{FakeEnvironment, Finding, Request, Severity};

/// More errors than this usually have one cause.
const ERRORS_MAX: usize = 20;

/// Returns the configuration for a completed graph, and reports each error in it as a loss. `name` is its place in the
/// result.
pub(crate) fn verified(graph: &Graph, name: &str, report: &mut Report) -> Map {
    let configuration = super::document(graph);
    verify(&configuration, name, report);
    configuration
}

fn verify(configuration: &Map, name: &str, report: &mut Report) {
    if configuration.is_empty() {
        return;
    }
    let mut text = String::new();
    configuration.write(0, &mut text);
    // A variable that is not set would end the check before the other sections are reached.
    let placeholders = required_variables(&text).map(|name| (name, "value"));
    let variables = placeholders.chain([("HOME", "/home"), ("K8S_NODE_NAME", "node")]);
    let environment = FakeEnvironment {
        variables: variables.map(|(name, value)| (name.into(), value.into())).collect(),
        host_name: Some("host".to_owned()),
        ..FakeEnvironment::default()
    };
    let texts = [(name.to_owned(), text)];
    let Err(findings) = config::load_with_texts(&Request::default(), &texts, &environment) else { return };
    let has_variable = |finding: &Finding| section_of(configuration, &finding.path).is_some_and(Yaml::has_variable);
    let errors = findings.iter().filter(|finding| finding.severity == Severity::Error && !has_variable(finding));
    for error in errors.take(ERRORS_MAX) {
        let what = format!("the gateway refuses the result: {}", error.message);
        report.add(ItemStatus::Lost, Default::default(), name, what, error.help.clone().unwrap_or_default());
    }
}

/// Returns the names of the variables in a text that have no default.
fn required_variables(text: &str) -> impl Iterator<Item = &str> {
    text.split("${").skip(1).filter_map(|reference| {
        let (name, rest) = reference.split_at(reference.find(['}', ':'])?);
        (!rest.starts_with(":-")).then_some(name)
    })
}

/// Returns the innermost map on a path, such as the destination of a key. An error may depend on any key of it.
fn section_of<'a>(configuration: &'a Map, path: &str) -> Option<&'a Yaml> {
    let mut keys = path.split('.');
    let mut section = configuration.get(keys.next()?)?;
    let mut value = section;
    // An error about a whole map may be caused by a key beside it.
    keys.next_back();
    for key in keys {
        let next = match value {
            Yaml::Map(map) => map.get(key),
            Yaml::List(items) => key.parse().ok().and_then(|at: usize| items.get(at)),
            _ => None,
        };
        let Some(next) = next else { break };
        value = next;
        section = if next.map().is_some() { next } else { section };
    }
    Some(section)
}
