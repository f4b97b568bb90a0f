//! The `transform` stage runs statements of OTTL. Each group of statements is a rule of its own.
//!
//! A group runs once for each item of its context, which is the innermost level that it reads or changes. As in the
//! Collector, a statement for a record that changes the resource changes it for all records that share it.
//! With `flatten_data`, the resource is split by what its records write instead.

mod otlp;

use super::{Compiled, Effect, StageKind};
use crate::check::StageValidator;
use crate::forms::{FrameFields, LineChanges, LineRecord, OwnPart, changed_labels};
use crate::lines::LineView;
use crate::otlp::GroupPass;
use crate::series::SeriesView;
use crate::tally::{RuleTally, Step, StepResult};
use crate::{ErrorMode, Pairs};
use expression::notation::Selector;
use expression::{Arena, Condition, Draft, Fault, Field, Level, Name, Reads, Statement, Value};
use model::edit::EditError;
use model::signal::Signal;
use std::sync::Arc;

/// A traced step shows at most this much of a value.
const SHOWN_BYTES_MAX: usize = 4 << 10;
/// What a failure is attributed to if the statements have succeeded, but their result cannot be stored.
const RESULT: &str = "the result of the statements";

/// Statements that share a context and a cache.
#[derive(Clone, Debug, Default)]
pub struct StatementGroup {
    /// Its key in the stage, such as `transform.1`.
    pub key: String,
    pub context: Option<Level>,
    /// The conditions that apply in addition to the stage's `where`.
    pub selector: Selector,
    /// Each statement with its key.
    pub statements: Vec<(String, String)>,
    pub error_mode: ErrorMode,
    /// Whether each record changes its own copy of the resource, the scope and the metric.
    pub flatten_data: bool,
}

#[derive(Debug)]
struct Transform {
    context: Level,
    statements: Vec<Statement>,
    /// The statements that change the resource without reading a record. They can run once for a whole file.
    of_files: Vec<Statement>,
    is_traced: bool,
    flatten_data: bool,
}

pub(super) fn compile(groups: &[StatementGroup], is_traced: bool, check: &mut StageValidator<'_>) -> Vec<Compiled> {
    if groups.iter().all(|group| group.statements.is_empty()) {
        check.error("transform", "has no statement", "write one such as `set(log.attributes[\"a\"], 1)`");
    }
    let of_stage = check.condition(&check.stage().selector);
    let mut compiled = Vec::new();
    for group in groups {
        check.compiler.context = group.context;
        let selector = Condition::all(
            [of_stage.clone(), check.condition(&group.selector)].into_iter().filter(|it| !it.selects_all()).collect(),
        );
        let mut statements = Vec::new();
        for (key, text) in &group.statements {
            let Some(statement) = check.compiler.statement(key, text) else { continue };
            if !group.flatten_data {
                check_shared_target(key, &statement, &selector, group, check);
            }
            statements.push(statement);
        }

        let context = context_of(group, &selector, &statements, check);
        let is_of_file = |statement: &&Statement| {
            statement.target_level() == Level::Resource && statement.reads().level <= Level::Resource
        };
        let of_files = statements.iter().filter(is_of_file).cloned().collect();
        let kind = Arc::new(Transform { context, statements, of_files, is_traced, flatten_data: group.flatten_data });
        compiled.push(Compiled { selector, kind, error_mode: group.error_mode });
    }
    compiled
}

/// Warns about a statement that gives all records of a resource, a scope or a metric the value of the last one.
fn check_shared_target(
    key: &str,
    statement: &Statement,
    selector: &Condition,
    group: &StatementGroup,
    check: &mut StageValidator<'_>,
) {
    let target = statement.target_level();
    let mut reads = selector.reads();
    reads.add(statement.reads());
    let read = needed_level(&reads, group, check.signal().signal());

    if matches!(target, Level::Resource | Level::Scope | Level::Metric) && read > target {
        let [target, read] = [target, read].map(Level::name);
        let why = format!("changes the `{target}` by one `{read}`, so all others that share it get that value too");
        check.warning(key, why, format!("add `flatten_data: true` to the stage, which splits the `{target}`"));
    }
}

/// Returns the innermost level that is read. A name without a path may be an attribute of the record, so it needs
/// the record's level. With an explicit context it does not, because it is looked up from that level outwards.
fn needed_level(reads: &Reads, group: &StatementGroup, signal: Signal) -> Level {
    let is_of_record =
        |name: &Name| !name.is_of_resource() && !name.has_key(b"source") && !name.has_key(b"sender_tenant");
    let reads_own = group.context.is_none() && reads.names.iter().any(is_of_record);
    reads.level.max(if reads_own { Level::of_records(signal) } else { Level::Resource })
}

/// Returns the level at which a group runs, and reports one that does not fit. An inner level compares as greater.
fn context_of(
    group: &StatementGroup,
    selector: &Condition,
    statements: &[Statement],
    check: &mut StageValidator<'_>,
) -> Level {
    let signal = check.signal().signal();
    let mut reads = selector.reads();
    for statement in statements {
        reads.add(statement.reads());
    }
    let needed = needed_level(&reads, group, signal);
    let context = group.context.unwrap_or(needed);
    if !context.is_of(signal) {
        check.error(
            &group.key,
            format!("has the context `{}`, which {signal} do not have", context.name()),
            "remove `context`",
        );
    } else if context < needed {
        let why = format!("has the context `{}`, but reads or changes fields of `{}`", context.name(), needed.name());
        check.error(&group.key, why, "remove `context`, or move those statements and conditions to another group");
    } else if context != Level::Metric && statements.iter().any(Statement::needs_whole_metric) {
        let why = "converts whole metrics, but also reads or changes their data points";
        check.error(&group.key, why, "move the conversion to a group of its own, and select it by paths of `metric`");
    }
    context
}

impl Transform {
    /// Runs all statements. One that fails changes nothing.
    fn run<'a>(&'a self, draft: &mut Draft<'a>, tally: &mut RuleTally<'_>) -> Effect {
        let mut effect = Effect::Unmatched;
        for statement in &self.statements {
            // The result says whether the statement has changed anything, and is `None` if its condition does not hold.
            let result = statement.run(draft);
            effect = effect.max(match result {
                Ok(None) => Effect::Unmatched,
                Ok(Some(true)) => Effect::Changed,
                Ok(Some(false)) | Err(_) => Effect::Matched,
            });
            if let Err(fault) = result {
                tally.fail(&statement.text, &fault);
            }
            if self.is_traced {
                tally.add_step(step(statement, result, draft));
            }
        }
        effect
    }
}

fn step(statement: &Statement, result: Result<Option<bool>, Fault>, draft: &Draft<'_>) -> Step {
    let shown = |(field, value): &(Field, Value<'_>)| {
        let text = value.to_text(draft.arena).unwrap_or(b"(too large)");
        let text = String::from_utf8_lossy(&text[..text.len().min(SHOWN_BYTES_MAX)]).into_owned();
        let path = if *field == Field::Cache {
            field.path().to_owned()
        } else {
            format!("{}.{}", field.level().name(), field.path())
        };
        (path, text)
    };
    let result = match result {
        Ok(None) => StepResult::Skipped,
        Ok(Some(_)) => StepResult::Ran,
        Err(fault) => StepResult::Failed(fault.to_string()),
    };
    Step {
        statement: statement.text.clone(),
        result,
        fields: draft.changes().iter().map(shown).collect(),
        ..Step::default()
    }
}

impl StageKind for Transform {
    fn reads(&self) -> Reads {
        let mut reads = Reads::default();
        for statement in &self.statements {
            reads.add(statement.reads());
        }
        reads
    }

    fn can_drop(&self) -> bool {
        false
    }

    fn makes_fields(&self) -> bool {
        true
    }

    fn otlp(&self, pass: GroupPass<'_, '_>) -> Result<bool, EditError> {
        otlp::run(self, pass)
    }

    fn labels(&self, labels: &[(String, String)], frame: FrameFields<'_>) -> Pairs {
        let arena = Arena::default();
        let file = LineRecord { frame, labels, own: OwnPart::Unknown { has_fields: false } };
        let mut draft = Draft::new(&file, &arena);
        for statement in &self.of_files {
            // The failure is counted when the statement runs for each line.
            let _ = statement.run(&mut draft);
        }
        LineChanges::of(&file, &draft).unwrap_or_default().labels
    }

    fn line(&self, line: &mut LineView<'_, '_>) -> Effect {
        line.arena.reset();
        let record = line.draft.as_record(line.frame, line.labels);
        let mut draft = Draft::new(&record, line.arena);
        let effect = self.run(&mut draft, &mut line.tally);
        let changes = LineChanges::of(&record, &draft);
        drop(draft);
        let changes = changes.inspect_err(|fault| line.tally.fail(RESULT, fault)).unwrap_or_default();
        if changes.at.is_some() {
            line.draft.own_time = changes.at;
            line.draft.wants_time = true;
        }
        let labels = changes.apply(&mut line.draft.record);

        // An attribute of the record must stay when the resource loses one of the same name, so it is saved before
        // `set_labels` and restored afterwards. An empty value stands for a removed label.
        let removed = labels.iter().filter(|(_, value)| value.is_empty());
        let metadata = &line.draft.record.metadata;
        let kept: Vec<(String, Vec<u8>)> =
            removed.filter_map(|(name, _)| Some((name.clone(), metadata.get(name.as_bytes())?.to_vec()))).collect();
        line.set_labels(labels);
        for (name, value) in kept {
            line.draft.record.metadata.set(name.as_bytes(), &value);
        }
        effect
    }

    fn series(&self, series: &mut SeriesView<'_>) -> Effect {
        series.arena.reset();
        let record = series.series.as_record();
        let mut draft = Draft::new(&record, series.arena);
        let effect = self.run(&mut draft, &mut series.tally);
        if effect != Effect::Changed {
            return effect;
        }
        let changed = changed_labels(series.series.labels, &draft);
        drop(draft);
        match changed {
            Ok(changed) => series.series.edit_labels(|labels, _| *labels = changed).max(Effect::Matched),
            Err(fault) => {
                series.tally.fail(RESULT, &fault);
                Effect::Matched
            }
        }
    }
}
