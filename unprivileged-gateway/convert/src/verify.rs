//! Loads the result as the gateway would, so that a file which it refuses is never reported as complete.
//!
//! Limitation: the values of variables are unknown here, so a setting that has one is not checked.

use crate::report::{ItemStatus, Report};
use crate::yaml_output::Map;
use config::{FakeEnvironment, Finding, Request, Severity};

/// More errors than this usually have one cause.
const ERRORS_MAX: usize = 20;

/// Reports each error in a configuration as a loss. `name` is its place in the result.
pub(crate) fn verify(configuration: &Map, name: &str, report: &mut Report) {
    if configuration.is_empty() {
        return;
    }
    let mut text = String::new();
    configuration.write(0, &mut text);
    let environment = FakeEnvironment {
        variables: [("HOME", "/home"), ("K8S_NODE_NAME", "node")]
            .map(|(name, value)| (name.into(), value.into()))
            .into(),
        host_name: Some("host".to_owned()),
        ..FakeEnvironment::default()
    };
    let texts = [(name.to_owned(), text)];
    let Err(findings) = config::load_with_texts(&Request::default(), &texts, &environment) else { return };
    let lines: Vec<&str> = texts[0].1.lines().collect();
    let has_variable = |finding: &Finding| {
        let line = finding.place.and_then(|place| lines.get(place.line.checked_sub(1)?));
        line.is_some_and(|line| line.contains("${"))
    };
    let errors = findings.iter().filter(|finding| finding.severity == Severity::Error && !has_variable(finding));
    for error in errors.take(ERRORS_MAX) {
        let what = format!("the gateway refuses the result: {}", error.message);
        report.add(ItemStatus::Lost, Default::default(), name, what, error.help.clone().unwrap_or_default());
    }
}
