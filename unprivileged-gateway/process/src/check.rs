//! Collects the errors of stages with key and hint, and holds the checks that several kinds share.

use crate::condition::{Test, invalid_regex};
use crate::field::{Conditions, Field};
use crate::name::Name;
use crate::{Action, FieldConditions, Pairs, Stage, StageSignal};
use logs::parse::{Parser, Settings};
use model::pattern::{Budget, PatternError};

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

/// Returns the names that the stages for logs read, other than `line` and `level`.
pub(crate) fn matched_fields(stages: &[Stage]) -> Vec<String> {
    let mut names = Vec::new();
    for stage in stages.iter().filter(|stage| stage.signal == StageSignal::Logs) {
        names.extend(stage.selector.iter().map(|(name, _)| name));
        match &stage.action {
            Action::Drop(conditions) => names.extend(conditions.iter().map(|(name, _)| name)),
            Action::Parse(settings) => names.extend(&settings.source),
            Action::Quota(settings) => names.extend(&settings.per),
            _ => {}
        }
    }
    names.into_iter().filter(|name| matches!(Field::new(name), Field::Attribute { .. })).cloned().collect()
}

pub(crate) struct StageValidator<'a> {
    at: usize,
    stages: &'a [Stage],
    errors: &'a mut Vec<StageError>,
    /// Bounds the size of the compiled expressions of all stages together.
    pub(crate) budget: &'a mut Budget,
}

impl<'a> StageValidator<'a> {
    /// Returns a validator for the stage with the index `at`.
    pub(crate) fn new(stages: &'a [Stage], at: usize, errors: &'a mut Vec<StageError>, budget: &'a mut Budget) -> Self {
        StageValidator { at, stages, errors, budget }
    }

    fn stage(&self) -> &'a Stage {
        &self.stages[self.at]
    }

    pub(crate) fn name(&self) -> &str {
        &self.stage().name
    }

    pub(crate) fn signal(&self) -> StageSignal {
        self.stage().signal
    }

    /// Whether an earlier stage may have copied text out of the line.
    pub(crate) fn follows_parser(&self) -> bool {
        self.stages[..self.at].iter().any(|stage| matches!(stage.action, Action::Parse(_)))
    }

    pub(crate) fn error(&mut self, path: &str, why: impl Into<String>, help: impl Into<String>) {
        self.errors.push(StageError { at: self.at, path: path.to_owned(), why: why.into(), help: help.into() });
    }

    pub(crate) fn conditions(&mut self, key: &str, conditions: &FieldConditions) -> Conditions {
        let mut tests = Vec::new();
        for (name, condition) in conditions {
            let path = format!("{key}.{name}");
            let Some(field) = self.field(&path, name) else { continue };
            match Test::all(condition, field == Field::Line, self.budget) {
                Ok(compiled) => tests.extend(compiled.into_iter().map(|test| (field.clone(), test))),
                Err((why, help)) => self.error(&path, why, help),
            }
        }
        Conditions(tests)
    }

    /// Compiles a parser that also provides the fields which later stages refer to.
    pub(crate) fn parser(&mut self, settings: &Settings) -> Option<Parser> {
        let matched = matched_fields(&self.stages[self.at + 1..]);
        let errors = match Parser::new(&self.stage().name, settings, &matched, self.budget) {
            Ok(parser) => return Some(parser),
            Err(errors) => errors,
        };
        for error in errors {
            self.error(&format!("parse.{}", error.path), error.why, error.help);
        }
        None
    }

    /// Parses a field name. Records an error and returns `None` if the stage's signal has no such field.
    pub(crate) fn field(&mut self, path: &str, name: &str) -> Option<Field> {
        let field = Field::new(name);
        let signal = self.signal();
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

    pub(crate) fn invalid_regex(&mut self, path: &str, expression: &str, why: &PatternError) {
        let (why, help) = invalid_regex(expression, why);
        self.error(path, why, help);
    }

    /// Validates the names that `set`, `delete` or `rename` writes.
    pub(crate) fn written_names(&mut self, pairs: &Pairs) -> Vec<Name> {
        let key = self.stage().action.name();
        if pairs.is_empty() {
            self.error(key, "is empty", "specify an attribute or a label");
        }
        if pairs.iter().any(|(name, _)| name.is_empty()) {
            self.error(key, "contains an empty name", "specify an attribute or a label");
        }
        if pairs.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>() > WRITTEN_BYTES_MAX {
            self.error(key, "writes more than 4 KiB to each record", "use fewer or shorter names and values");
        }
        pairs.iter().map(|(name, value)| Name::new(name, value)).collect()
    }

    /// Lines are joined before any stage runs, so a stage that says how cannot select single lines.
    pub(crate) fn selects_whole_files(&mut self, key: &str) {
        let is_of_line = |name: &&String| ["line", "level", "stream"].contains(&name.as_str());
        for name in self.stage().selector.iter().map(|(name, _)| name).filter(is_of_line) {
            let why = format!("cannot be used with `{key}`, because lines are joined before the stages see them");
            self.error(&format!("where.{name}"), why, "select by namespace, pod, container, app or another label");
        }
    }
}
