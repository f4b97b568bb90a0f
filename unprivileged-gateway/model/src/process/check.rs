//! Whether stages make sense, before anything passes through them: each mistake with its place and its fix.

use super::field::{Conditions, Field};
use super::redact::Redaction;
use super::{Action, Compiled, Name, Pairs, Replacement, Stage, StageSignal, Work};
use crate::relabel::{Budget, Pattern, Rules, Search};

/// What is put in the place of a match may be so long. Unit: bytes.
const REPLACEMENT_BYTES_MAX: usize = 32;
/// Names and values that one stage writes. Unit: bytes.
const WRITTEN_BYTES_MAX: usize = 4096;

/// A mistake in a stage.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StageError {
    /// Which stage; counts from 0.
    pub at: usize,
    /// Below the stage, such as `drop.line`.
    pub path: String,
    /// A sentence without its subject: `has ...`, `is ...`.
    pub why: String,
    pub help: String,
}

pub(super) fn compile(stages: &[Stage]) -> Result<Vec<Compiled>, Vec<StageError>> {
    let mut judge = StageValidator { at: 0, bad: Vec::new(), budget: Budget::default() };
    let compiled = stages.iter().enumerate().map(|(at, stage)| {
        judge.at = at;
        judge.stage(stage)
    });
    let compiled: Vec<Compiled> = compiled.collect();
    if judge.bad.is_empty() { Ok(compiled) } else { Err(judge.bad) }
}

struct StageValidator {
    at: usize,
    bad: Vec<StageError>,
    budget: Budget,
}

impl StageValidator {
    fn bad(&mut self, path: &str, why: impl Into<String>, help: impl Into<String>) {
        self.bad.push(StageError { at: self.at, path: path.to_owned(), why: why.into(), help: help.into() });
    }

    fn stage(&mut self, stage: &Stage) -> Compiled {
        let chosen = self.tests(stage.over, "where", &stage.selector);
        let work = match &stage.action {
            Action::Drop(pairs) => Work::Drop(self.tests(stage.over, "drop", pairs)),
            Action::Redact(pairs, with) => Work::Redact(self.redaction(stage.over, pairs, with)),
            Action::Set(pairs) => Work::Set(self.written("set", pairs)),
            Action::Delete(names) => {
                let pairs: Pairs = names.iter().map(|name| (name.clone(), String::new())).collect();
                Work::Delete(self.written("delete", &pairs))
            }
            Action::Rename(pairs) => {
                for (name, _) in pairs.iter().filter(|(_, to)| to.is_empty()) {
                    self.bad(&format!("rename.{name}"), "has no new name", "write the new name behind the old one");
                }
                Work::Rename(self.written("rename", pairs))
            }
            Action::Relabel(rules) => match Rules::new(rules) {
                Ok(rules) => Work::Relabel(rules),
                Err(bad) => {
                    let help = "the keys and their meaning are those of Prometheus' relabel_configs";
                    self.bad(&format!("relabel.{}", bad.at), format!("cannot be used: {}", bad.why), help);
                    Work::Relabel(Rules::default())
                }
            },
            Action::Sample(share) => {
                if !(0.0..=1.0).contains(share) {
                    self.bad("sample", "is no share of a whole", "write a percentage from 0% to 100%");
                }
                // The largest number is no share below 1, so that 100% keeps everything.
                Work::Sample(if *share >= 1.0 { u64::MAX } else { (share * u64::MAX as f64) as u64 })
            }
        };
        self.shared(stage);
        Compiled { name: stage.name.clone(), over: stage.over, selector: chosen, work }
    }

    fn tests(&mut self, over: StageSignal, key: &str, pairs: &Pairs) -> Conditions {
        let mut tests = Conditions::default();
        if pairs.is_empty() && key != "where" {
            self.bad(
                key,
                "names no field: it would be for every record",
                "write FIELD: REGEX, such as `line: healthz`",
            );
        }
        for (name, expression) in pairs {
            let field = Field::new(name);
            let path = format!("{key}.{name}");
            if !field.is_of(over) {
                self.foreign(over, &path, name);
            } else if let Err(why) = tests.add(field, expression, &mut self.budget) {
                self.expression(&path, expression, &why);
            }
        }
        tests
    }

    fn foreign(&mut self, over: StageSignal, path: &str, name: &str) {
        let help = match over {
            StageSignal::Logs => "use `line`, `level`, or the name of a label or attribute",
            StageSignal::Traces => "use `name` (the span's), or the name of an attribute",
            StageSignal::Metrics => "use `name` (the metric's), or the name of a label or attribute",
        };
        self.bad(path, format!("is a field that {} do not have: `{name}`", over.name()), help);
    }

    fn expression(&mut self, path: &str, expression: &str, why: &str) {
        let excerpt: String = expression.chars().take(60).collect();
        let help = "write an RE2 expression, between single quotes: '\\b\\d{16}\\b'";
        self.bad(path, format!("cannot be used: the regex `{excerpt}` {why}"), help);
    }

    fn redaction(&mut self, over: StageSignal, pairs: &Pairs, with: &Replacement) -> Redaction {
        let (mut lines, mut fields) = (Vec::new(), Vec::new());
        if pairs.is_empty() {
            self.bad("redact", "names no field", "write FIELD: REGEX, such as `line: '\\d{16}'`");
        }
        if let Replacement::Text(text) = with
            && (text.len() > REPLACEMENT_BYTES_MAX || text.contains(['\n', '\r']))
        {
            self.bad("redact.with", "is longer than 32 bytes, or more than one line", "write a word, such as `***`");
        }
        for (name, expression) in pairs {
            let path = format!("redact.{name}");
            let field = Field::new(name);
            if !field.is_of(over) {
                self.foreign(over, &path, name);
                continue;
            }
            let compiled = match field {
                Field::Level => {
                    self.bad(&path, "is no text that could hold a secret", "name `line` or an attribute");
                    continue;
                }
                Field::Line => Search::new(expression, &mut self.budget).map(|search| lines.push(search)),
                field => Pattern::new(expression, &mut self.budget).map(|pattern| fields.push((field, pattern))),
            };
            if let Err(why) = compiled {
                self.expression(&path, expression, &why);
            }
        }
        Redaction { lines, fields, with: with.clone() }
    }

    fn written(&mut self, key: &str, pairs: &Pairs) -> Vec<Name> {
        if pairs.is_empty() {
            self.bad(key, "names nothing", "name an attribute or a label");
        }
        if pairs.iter().any(|(name, _)| name.is_empty()) {
            self.bad(key, "holds an empty name", "name an attribute or a label");
        }
        if pairs.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>() > WRITTEN_BYTES_MAX {
            self.bad(key, "writes more than 4 KiB on each record", "write less");
        }
        pairs.iter().map(|(name, value)| Name::new(name, value)).collect()
    }

    /// Lines of a file have one heading for all of them, so what writes on it cannot be for some.
    fn shared(&mut self, stage: &Stage) {
        let writes = match &stage.action {
            Action::Set(_) | Action::Delete(_) | Action::Rename(_) => true,
            Action::Redact(pairs, _) => pairs.iter().any(|(name, _)| name != "line"),
            _ => false,
        };
        if stage.over != StageSignal::Logs || !writes {
            return;
        }
        for (name, _) in stage.selector.iter().filter(|(name, _)| ["line", "level", "stream"].contains(&name.as_str()))
        {
            let why =
                format!("cannot choose where `{}` writes on what lines of a file have in common", stage.action.name());
            self.bad(&format!("where.{name}"), why, "choose by namespace, pod, container, app or another label");
        }
    }
}
