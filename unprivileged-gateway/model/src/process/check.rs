//! Compiles stages and collects their errors with key and hint. Also holds the checks that several kinds share.

use super::field::{Conditions, Field};
use super::kinds::{self, Name};
use super::{CompiledStage, Pairs, Stage, StageSignal};
use crate::relabel::Budget;

/// The maximum total size of the names and values that one stage writes.
const WRITTEN_BYTES_MAX: usize = 4096;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StageError {
    /// The index of the stage.
    pub at: usize,
    /// The key within the stage, such as `drop.line`.
    pub path: String,
    /// The problem, phrased to follow the key: `has ...` or `is ...`.
    pub why: String,
    pub help: String,
}

pub(super) fn compile(stages: &[Stage]) -> Result<Vec<CompiledStage>, Vec<StageError>> {
    let (mut errors, mut budget) = (Vec::new(), Budget::default());
    let compiled = stages.iter().enumerate().map(|(at, stage)| {
        let mut check = StageValidator { at, stage, errors: &mut errors, budget: &mut budget };
        let selector = check.conditions("where", &stage.selector);
        CompiledStage {
            name: stage.name.clone(),
            signal: stage.signal,
            selector,
            kind: kinds::compile(&stage.action, &mut check),
        }
    });
    let compiled: Vec<CompiledStage> = compiled.collect();
    if errors.is_empty() { Ok(compiled) } else { Err(errors) }
}

pub(super) struct StageValidator<'a> {
    at: usize,
    stage: &'a Stage,
    errors: &'a mut Vec<StageError>,
    /// Bounds the size of the compiled expressions of all stages together.
    pub(super) budget: &'a mut Budget,
}

impl StageValidator<'_> {
    pub(super) fn error(&mut self, path: &str, why: impl Into<String>, help: impl Into<String>) {
        self.errors.push(StageError { at: self.at, path: path.to_owned(), why: why.into(), help: help.into() });
    }

    pub(super) fn conditions(&mut self, key: &str, pairs: &Pairs) -> Conditions {
        let mut conditions = Conditions::default();
        for (name, expression) in pairs {
            let path = format!("{key}.{name}");
            if let Some(field) = self.field(&path, name)
                && let Err(why) = conditions.add(field, expression, self.budget)
            {
                self.invalid_regex(&path, expression, &why);
            }
        }
        conditions
    }

    /// Parses a field name. Records an error and returns `None` if the stage's signal has no such field.
    pub(super) fn field(&mut self, path: &str, name: &str) -> Option<Field> {
        let (field, signal) = (Field::new(name), self.stage.signal);
        if field.is_of(signal) {
            return Some(field);
        }
        let help = match signal {
            StageSignal::Logs => "use `line`, `level`, or the name of a label or attribute",
            StageSignal::Traces => "use `name` for the span name, or the name of an attribute",
            StageSignal::Metrics => "use `name` for the metric name, or the name of a label or attribute",
        };
        self.error(path, format!("is a field that {} do not have: `{name}`", signal.name()), help);
        None
    }

    pub(super) fn invalid_regex(&mut self, path: &str, expression: &str, why: &str) {
        let excerpt: String = expression.chars().take(60).collect();
        let help = "write an RE2 expression in single quotes, such as '\\b\\d{16}\\b'";
        self.error(path, format!("cannot be used: the regex `{excerpt}` {why}"), help);
    }

    /// Validates the names that `set`, `delete` or `rename` writes.
    pub(super) fn written_names(&mut self, pairs: &Pairs) -> Vec<Name> {
        let key = self.stage.action.name();
        if pairs.is_empty() {
            self.error(key, "is empty", "specify an attribute or a label");
        }
        if pairs.iter().any(|(name, _)| name.is_empty()) {
            self.error(key, "contains an empty name", "specify an attribute or a label");
        }
        if pairs.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>() > WRITTEN_BYTES_MAX {
            self.error(key, "writes more than 4 KiB to each record", "use fewer or shorter names and values");
        }
        self.selects_whole_files();
        pairs.iter().map(|(name, value)| Name::new(name, value)).collect()
    }

    /// All lines of a file share their labels, so a stage that writes labels cannot select single lines.
    pub(super) fn selects_whole_files(&mut self) {
        let stage = self.stage;
        if stage.signal != StageSignal::Logs {
            return;
        }
        for (name, _) in stage.selector.iter().filter(|(name, _)| ["line", "level", "stream"].contains(&name.as_str()))
        {
            let why = format!(
                "cannot be used with `{}`, because all lines of a file share their labels",
                stage.action.name()
            );
            self.error(&format!("where.{name}"), why, "select by namespace, pod, container, app or another label");
        }
    }
}
