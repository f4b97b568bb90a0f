//! `gateway test`: runs unit tests for the rules of a configuration.
//!
//! Test cases are read from a file ([`test_file`]) and run through the gateway's own code ([`runner`]). Metadata that
//! senders or Kubernetes would add must be given in the file.

mod destination;
mod runner;
mod test_file;

use crate::cli::{Exit, Format};
use crate::commands::configuration;
use config::{Config, Environment, Findings, Request, StrictYaml};
use runner::{Outcome, RuleResult, TestRunner, trace_rules};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use test_file::{BY_ANY, BY_NONE, Case, ExpectedValue, TestFile, validation_errors};

const FILE_BYTES_MAX: u64 = 4 << 20;

/// An expectation that was not met.
struct Difference {
    what: String,
    wanted: String,
    found: String,
}

struct CaseResult<'a> {
    file: &'a str,
    line: usize,
    case: &'a Case,
    differences: Vec<Difference>,
    /// The effect of each rule. It is computed only for a failed case.
    explanation: Vec<RuleResult>,
}

pub fn run(
    request: &Request,
    files: &[PathBuf],
    format: Format,
    environment: &dyn Environment,
    out: &mut dyn Write,
    err: &mut dyn Write,
) -> io::Result<Exit> {
    if request.files.is_empty() {
        writeln!(err, "error: specify the configuration to test with -c FILE")?;
        return Ok(Exit::Usage);
    }
    let loaded = match config::load(request, environment) {
        Ok(loaded) => loaded,
        Err(findings) if format == Format::Text => return configuration::refuse(&findings, err),
        Err(findings) => return refuse(&[findings], format, out, err),
    };
    let mut documents = Vec::new();
    let mut refused = Vec::new();
    for path in files {
        match read(path, &loaded.config) {
            Ok(Ok(document)) => documents.push((path.display().to_string(), document)),
            Ok(Err(findings)) => refused.push(findings),
            Err(e) => {
                writeln!(err, "error: cannot read {}: {e}", path.display())?;
                return Ok(Exit::Config);
            }
        }
    }
    if !refused.is_empty() {
        return refuse(&refused, format, out, err);
    }
    let result = match documents
        .iter()
        .map(|(file, document)| run_file(&loaded.config, file, document))
        .collect::<Result<Vec<_>, _>>()
    {
        Ok(result) => result.into_iter().flatten().collect::<Vec<_>>(),
        Err(why) => {
            writeln!(err, "error: {why}")?;
            return Ok(Exit::Config);
        }
    };
    match format {
        Format::Json => writeln!(out, "{:#}", as_json(&result))?,
        Format::Text => as_text(&result, out)?,
    }
    let all_passed = result.iter().all(|result| result.differences.is_empty());
    Ok(if all_passed { Exit::Success } else { Exit::Failed })
}

fn read(path: &Path, config: &Config) -> io::Result<Result<StrictYaml<TestFile>, Findings>> {
    let text = config::text_file::read(path, FILE_BYTES_MAX)?;
    let document = StrictYaml::<TestFile>::read(&path.display().to_string(), &text, "tests");
    Ok(document.and_then(|document| match validation_errors(&document.value, config) {
        errors if errors.is_empty() => Ok(document),
        errors => Err(document.refuse(errors)),
    }))
}

fn refuse(refused: &[Findings], format: Format, out: &mut dyn Write, err: &mut dyn Write) -> io::Result<Exit> {
    match format {
        Format::Text => refused.iter().try_for_each(|findings| write!(err, "{}", findings.render()))?,
        Format::Json => {
            let one = |findings: &Findings| findings.json()["findings"].as_array().cloned().unwrap_or_default();
            let errors: usize = refused.iter().map(Findings::errors).sum();
            let all: Vec<Value> = refused.iter().flat_map(one).collect();
            writeln!(out, "{:#}", json!({ "ok": false, "errors": errors, "findings": all }))?;
        }
    }
    Ok(Exit::Config)
}

/// Runs all cases of a file. Fails if a key file of `process` cannot be read.
fn run_file<'a>(
    config: &Config,
    file: &'a str,
    document: &'a StrictYaml<TestFile>,
) -> Result<Vec<CaseResult<'a>>, String> {
    let mut runners = BTreeMap::new();
    let mut all = Vec::new();
    for (at, case) in document.value.tests.iter().enumerate() {
        let runner = match runners.entry(case.sample) {
            std::collections::btree_map::Entry::Occupied(entry) => entry.into_mut(),
            std::collections::btree_map::Entry::Vacant(entry) => entry.insert(TestRunner::new(config, case.sample)?),
        };
        let differences = compare(case, &runner.run(case));
        let explanation = if differences.is_empty() { Vec::new() } else { trace_rules(config, case)? };
        all.push(CaseResult { file, line: document.line(&format!("tests.{at}")), case, differences, explanation });
    }
    Ok(all)
}

fn compare(case: &Case, outcome: &Outcome) -> Vec<Difference> {
    let expected = &case.expect;
    let result_difference = |wanted: &str, found: &str| {
        vec![Difference { what: "result".to_owned(), wanted: wanted.to_owned(), found: found.to_owned() }]
    };
    let dropped_by = expected.dropped.as_deref().filter(|stage| *stage != BY_NONE);
    let wanted = match dropped_by {
        None => "kept".to_owned(),
        Some(BY_ANY) => "dropped".to_owned(),
        Some(stage) => format!("dropped by `{stage}`"),
    };
    let output = match (outcome, dropped_by) {
        (Outcome::Unusable(why), _) => return result_difference(&wanted, &format!("invalid: {why}")),
        (Outcome::Dropped(by), Some(stage)) if stage == BY_ANY || stage == by => return Vec::new(),
        (Outcome::Dropped(by), _) => return result_difference(&wanted, &format!("dropped by `{by}`")),
        (Outcome::Kept(_), Some(_)) => return result_difference(&wanted, "kept"),
        (Outcome::Kept(output), None) => output,
    };
    let mut differences = Vec::new();
    let mut one = |what: &str, wanted: &ExpectedValue, found: &str| {
        if !wanted.holds(found) {
            let found = if found.is_empty() { "missing".to_owned() } else { format!("{found:?}") };
            differences.push(Difference { what: what.to_owned(), wanted: wanted.shown(), found });
        }
    };
    if let Some(wanted) = &expected.line {
        one("line", wanted, &output.text);
    }
    if let Some(wanted) = &expected.name {
        one("name", wanted, &output.text);
    }
    for (key, wanted) in expected.of_log() {
        if let Some(wanted) = wanted {
            one(key, wanted, output.of_log.get(key).map_or("", String::as_str));
        }
    }
    let found = |name: &str| output.fields.get(name).map_or("", String::as_str);
    let expected_fields = expected.labels.as_ref().or(expected.attributes.as_ref());
    for (name, wanted) in expected_fields.into_iter().flatten() {
        one(name, wanted, found(name));
    }
    if let Some(expected_fields) = expected_fields.filter(|_| expected.exact.unwrap_or(expected.labels.is_some())) {
        let absent = ExpectedValue::Text(String::new());
        for name in output.fields.keys().filter(|name| !expected_fields.contains_key(*name)) {
            one(name, &absent, found(name));
        }
    }
    differences
}

fn describe_effect(before: &Outcome, now: &Outcome) -> String {
    match (before, now) {
        (_, Outcome::Dropped(_)) => "dropped it".to_owned(),
        (_, Outcome::Unusable(why)) => format!("made it invalid: {why}"),
        _ if before == now => "changed nothing".to_owned(),
        (Outcome::Kept(before), Outcome::Kept(now)) => {
            let names = before.fields.keys().chain(now.fields.keys().filter(|name| !before.fields.contains_key(*name)));
            let changed = names.filter(|name| before.fields.get(*name) != now.fields.get(*name)).map(String::as_str);
            let text = (before.text != now.text).then_some("its text");
            let others = now.of_log.iter().filter(|(key, value)| before.of_log.get(*key) != Some(value));
            let changed = changed.chain(others.map(|(key, _)| key.as_str()));
            format!("changed {}", text.into_iter().chain(changed).collect::<Vec<_>>().join(", "))
        }
        (_, Outcome::Kept(_)) => "made it valid".to_owned(),
    }
}

impl CaseResult<'_> {
    fn steps(&self) -> impl Iterator<Item = (&str, String)> {
        let pairs = self.explanation.iter().zip(self.explanation.iter().skip(1));
        pairs.map(|(before, now)| (now.rule.as_str(), describe_effect(&before.outcome, &now.outcome)))
    }
}

fn as_json(all: &[CaseResult<'_>]) -> Value {
    let difference = |one: &Difference| json!({ "what": one.what, "expected": one.wanted, "found": one.found });
    let one = |result: &CaseResult<'_>| {
        json!({
            "statements": result.explanation.iter().flat_map(|step| &step.statements).collect::<Vec<_>>(),
            "name": result.case.name,
            "file": result.file,
            "line": result.line,
            "ok": result.differences.is_empty(),
            "differences": result.differences.iter().map(difference).collect::<Vec<_>>(),
            "road": result.steps().map(|(rule, effect)| json!({ "rule": rule, "did": effect })).collect::<Vec<_>>(),
        })
    };
    let failed = all.iter().filter(|result| !result.differences.is_empty()).count();
    json!({ "ok": failed == 0, "failed": failed, "tests": all.iter().map(one).collect::<Vec<_>>() })
}

fn as_text(all: &[CaseResult<'_>], out: &mut dyn Write) -> io::Result<()> {
    let mut text = String::new();
    let failures: Vec<_> = all.iter().filter(|result| !result.differences.is_empty()).collect();
    for result in &failures {
        text += &format!("{}:{}: {}\n", result.file, result.line, result.case.name);
        for Difference { what, wanted, found } in &result.differences {
            text += &format!("  - {what}: {wanted}\n  + {what}: {found}\n");
        }
        let mut steps = result.steps().peekable();
        if steps.peek().is_none() {
            text += "  no rule changed it\n";
        }
        for ((rule, effect), now) in steps.zip(result.explanation.iter().skip(1)) {
            text += &format!("  {rule} {effect}\n");
            text.extend(now.statements.iter().map(super::parse::described));
        }
        text += "\n";
    }
    let tests = |count: usize| format!("{count} test{}", if count == 1 { "" } else { "s" });
    text += &match failures.len() {
        0 => format!("{} passed\n", tests(all.len())),
        failed => format!("{failed} of {} failed\n", tests(all.len())),
    };
    // A name may hold control characters, which must not reach the terminal.
    let plain: String = text.chars().map(|c| if c.is_control() && c != '\n' { '\u{fffd}' } else { c }).collect();
    out.write_all(plain.as_bytes())
}

#[cfg(test)]
mod tests;
