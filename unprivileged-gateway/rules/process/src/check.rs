//! Collects what is wrong with stages, and holds the checks that several kinds share.

use crate::name::WrittenName;
use crate::{Action, Pairs, Stage, StageSignal};
use expression::notation::{Compiler, Finding, Place, Selector, Severity};
use expression::{ATTRIBUTE_PREFIX, Condition, Level, Name};
use logs::parse::{ORIGINAL_LINE, Parser, Settings};
use model::pattern::Budget;
use model::signal::Signal;

/// The maximum total size of the names and values that one stage writes.
const WRITTEN_BYTES_MAX: usize = 4096;

/// An error or a warning about a stage. Its key is that within the stage, such as `drop.line`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StageFinding {
    /// The index of the stage.
    pub at: usize,
    pub finding: Finding,
}

/// Returns the fields that a parser has to provide for these stages.
pub(crate) fn matched_fields(stages: &[Stage]) -> Vec<String> {
    let mut names = Vec::new();
    for stage in stages.iter().filter(|stage| stage.signal == StageSignal::Logs) {
        names.extend(stage.selector.fields().map(|(_, name)| name));
        match &stage.action {
            Action::Drop(selector) => names.extend(selector.fields().map(|(_, name)| name)),
            Action::Parse(settings) => names.extend(settings.source.as_deref()),
            Action::Quota(settings) => names.extend(settings.per.as_deref()),
            Action::Metric(settings) => names.extend(settings.dimensions.iter().chain(&settings.value).map(|it| &**it)),
            Action::Redact(..) => names.push(ORIGINAL_LINE),
            Action::Set(_) | Action::Delete(_) | Action::Rename(_) | Action::Relabel(_) => {}
            Action::Transform(_) | Action::Sample(_) | Action::Sum(_) => {}
        }
    }
    let fields = names.into_iter().filter(|name| !["line", "level", "name"].contains(name));
    fields.map(|name| name.strip_prefix(ATTRIBUTE_PREFIX).unwrap_or(name).to_owned()).collect()
}

/// Returns the names that a condition reads.
pub fn names_of(selector: &Selector, signal: Signal, context: Option<Level>) -> Vec<Name> {
    let mut compiler = Compiler {
        signal,
        place: Place::Destination,
        context,
        sources: None,
        budget: &mut Budget::default(),
        findings: &mut Vec::new(),
    };
    compiler.condition(selector).map(|condition| condition.reads().names).unwrap_or_default()
}

pub(crate) struct StageValidator<'a> {
    at: usize,
    stages: &'a [Stage],
    pub(crate) compiler: Compiler<'a>,
    /// The parsers of the earlier stages.
    pub(crate) parsers: &'a [Parser],
}

impl<'a> StageValidator<'a> {
    /// Returns a validator for the stage with the index `at`.
    pub(crate) fn new(
        stages: &'a [Stage],
        at: usize,
        parsers: &'a [Parser],
        sources: Option<&'a [String]>,
        findings: &'a mut Vec<Finding>,
        budget: &'a mut Budget,
    ) -> StageValidator<'a> {
        let Stage { signal, context, .. } = stages[at];
        let compiler = Compiler { signal: signal.signal(), place: Place::Stage, context, sources, budget, findings };
        StageValidator { at, stages, compiler, parsers }
    }

    pub(crate) fn stage(&self) -> &'a Stage {
        &self.stages[self.at]
    }

    /// Returns the stages for the same signal before this one, and those after it.
    pub(crate) fn other_stages(&self) -> [impl Iterator<Item = &'a Stage> + use<'a>; 2] {
        let signal = self.signal();
        [&self.stages[..self.at], &self.stages[self.at + 1..]]
            .map(|stages| stages.iter().filter(move |it| it.signal == signal))
    }

    pub(crate) fn signal(&self) -> StageSignal {
        self.stage().signal
    }

    pub(crate) fn error(&mut self, key: &str, why: impl Into<String>, help: impl Into<String>) {
        self.compiler.report(Severity::Error, key, why, help);
    }

    pub(crate) fn warning(&mut self, key: &str, why: impl Into<String>, help: impl Into<String>) {
        self.compiler.report(Severity::Warning, key, why, help);
    }

    /// The result must not be used if there are errors.
    pub(crate) fn condition(&mut self, selector: &Selector) -> Condition {
        self.compiler.condition(selector).unwrap_or_default()
    }

    /// Compiles the stage's `where`, for a kind of stage that applies to whole records.
    pub(crate) fn selector_of_records(&mut self) -> Condition {
        let condition = self.condition(&self.stage().selector);
        if condition.reads().level == Level::Event {
            let help = "use a path of the span; only `drop` and `transform` can select single events";
            self.error("where", "has a path of `spanevent`, but the stage applies to whole spans", help);
        }
        condition
    }

    /// Compiles the stage's `where` so that the source outranks the record for every name. It reports nothing.
    pub(crate) fn selector_by_source(&self) -> Condition {
        let mut budget = Budget::default();
        let mut compiler =
            Compiler { place: Place::TenantRule, budget: &mut budget, findings: &mut Vec::new(), ..self.compiler };
        compiler.condition(&self.stage().selector).unwrap_or_default()
    }

    /// Compiles a parser that also provides the fields which later stages refer to.
    pub(crate) fn parser(&mut self, settings: &Settings) -> Option<Parser> {
        let matched = matched_fields(&self.stages[self.at + 1..]);
        let errors = match Parser::new(&self.stage().name, settings, &matched, self.compiler.budget) {
            Ok(parser) => {
                for warning in parser.warnings() {
                    self.warning(&format!("parse.{}", warning.path), warning.why, warning.help);
                }
                return Some(parser);
            }
            Err(errors) => errors,
        };
        for error in errors {
            self.error(&format!("parse.{}", error.path), error.why, error.help);
        }
        None
    }

    /// Checks a name in which `*` stands for any text.
    pub(crate) fn check_name_or_pattern(&mut self, key: &str, name: &str) {
        if name.contains('*') && !name.contains(char::is_alphanumeric) {
            let why = format!("has the pattern `{name:.60}`, which would match every name and so is taken literally");
            self.warning(key, why, "write a part of the name, as in `*token*`");
        } else if name.contains(".*") && !name.starts_with(|c: char| c.is_alphanumeric() || c == '*') {
            let why = format!("has `{name:.60}`, but a pattern for names is no regular expression");
            self.warning(key, why, "write `*` for any text, as in `*token*`");
        }
        self.compiler.check_plain_name(key, &name.replace('*', ""));
    }

    /// Validates the names that `set`, `delete` or `rename` writes.
    pub(crate) fn written_names(&mut self, pairs: &Pairs) -> Vec<WrittenName> {
        let key = self.stage().action.name();
        let signal = self.signal().signal();
        if pairs.is_empty() {
            self.error(key, "is empty", "specify an attribute or a label");
        }
        if pairs.iter().any(|(name, _)| name.is_empty()) {
            self.error(key, "contains an empty name", "specify an attribute or a label");
        }
        if pairs.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>() > WRITTEN_BYTES_MAX {
            self.error(key, "writes more than 4 KiB to each record", "use fewer or shorter names and values");
        }
        for (name, _) in pairs {
            match self.stage().action {
                Action::Delete(_) => self.check_name_or_pattern(key, name),
                _ => self.compiler.check_plain_name(key, name),
            }
        }
        let is_content = |name: &str| ["line", "name"].contains(&name) && Name::new(name, signal).is_some();
        for (name, _) in pairs.iter().filter(|(name, _)| is_content(name)) {
            let why = format!("changes a label or an attribute named `{name}`, and not the record's own {name}");
            let help =
                "to change that, use a stage `transform` with `set(log.body, ...)`, `span.name` or `metric.name`";
            self.warning(key, why, help);
        }
        pairs.iter().map(|(name, value)| WrittenName::new(name, value, signal)).collect()
    }

    /// Lines are joined before any stage runs, so a stage that says how cannot select single lines.
    pub(crate) fn selects_whole_files(&mut self, key: &str) {
        let selector = &self.stage().selector;
        let why = format!("cannot be used with `{key}`, because lines are joined before the stages see them");
        let help = "select by namespace, pod, container, app or another label";
        for leaf in selector.leaves() {
            match leaf {
                Selector::Field { key, name, .. } if ["line", "level", "stream"].contains(&name.as_str()) => {
                    self.error(key, &why, help)
                }
                Selector::Ottl { key, .. } | Selector::Text { key, .. } if self.reads_content(leaf) => {
                    self.error(key, &why, help)
                }
                _ => {}
            }
        }
    }

    fn reads_content(&self, selector: &Selector) -> bool {
        let mut budget = Budget::default();
        let mut compiler = Compiler { budget: &mut budget, findings: &mut Vec::new(), ..self.compiler };
        compiler.condition(selector).is_some_and(|condition| condition.reads().has_content())
    }
}
