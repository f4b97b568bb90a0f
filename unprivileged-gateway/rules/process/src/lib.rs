#![forbid(unsafe_code)]
//! The stages of `process`, which parse, drop, redact, sample and transform records before they are appended to the
//! WAL.
//!
//! Stages run in order and count what they do. An unchanged request is not copied.
//!
//! [`StagePipeline::new`] compiles the stages or returns all their errors. [`otlp`], [`lines`] and [`series`] walk the
//! three forms of records, whose fields [`forms`] reads; [`kinds`] has one file for each kind of stage, and [`stream`]
//! feeds the records of a file through them. The same bytes and stages give the same result on every node, until a
//! label has too many values or a quota is exceeded. [`route`] applies the same conditions to choose the records and
//! tenants of a destination, and [`release`] finds those that it has held back.
//!
//! Limitation: each stage walks the request again, so ten stages cost ten walks.
//!
//! # Where to start
//!
//! - Each stage has a file beside `kinds/mod.rs`, and its key in `config`. `joined.rs` decides how `drop` treats a
//!   record of several lines.
//! - `label_editor.rs` says what a name means to the stages that write labels.
//! - `route.rs` selects the records and tenants of a destination, and `release.rs` the held-back records that are sent
//!   on demand.

mod attributes;
mod check;
mod compile;
mod effect;
mod forms;
mod items;
mod joined;
mod kinds;
mod label_editor;
mod label_values;
mod lifted;
pub mod lines;
mod name;
pub mod otlp;
mod parsed_otlp;
mod point_identity;
pub mod release;
pub mod route;
pub mod sampling;
mod secrets;
pub mod series;
pub mod source_labels;
pub mod stored;
pub mod stream;
mod tally;

pub use check::{StageFinding, names_of};
pub use expression::Name;
pub use expression::functions::Template;
pub use expression::notation::{Finding, Selector, Severity};
pub use expression::{Comparison, FieldTest, Level, Quantity};
pub use forms::{FrameFields, GroupContext, LineRecord, RecordView, SERVICE_KEYS, derived_labels, service_labels};
pub use kinds::metric::MetricSettings;
pub use kinds::quota::QuotaSettings;
pub use kinds::redact::{Hasher, Replacement, Secret};
pub use kinds::sum::SumSettings;
pub use kinds::transform::StatementGroup;
pub use label_values::LABEL_VALUES_MAX;
pub use metrics::sum::Overflow;
pub use secrets::detectors::DETECTORS;
pub use secrets::names::NamePattern;
pub use tally::{Exceeded, RuleCounts, Step, StepResult, Tally};

use expression::Condition;
use kinds::StageKind;
use label_values::LabelValues;
use logs::parse::Settings;
use model::envelope::IntakeMetadata;
use model::signal::Signal;
use std::sync::Arc;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum StageSignal {
    Logs,
    Traces,
    Metrics,
}

impl StageSignal {
    pub const fn name(self) -> &'static str {
        self.signal().name()
    }

    pub const fn signal(self) -> Signal {
        match self {
            StageSignal::Logs => Signal::Logs,
            StageSignal::Traces => Signal::Traces,
            StageSignal::Metrics => Signal::Metrics,
        }
    }

    /// Returns `None` for profiles, to which no stage applies.
    pub fn of(signal: Signal) -> Option<StageSignal> {
        [StageSignal::Logs, StageSignal::Traces, StageSignal::Metrics].into_iter().find(|own| own.signal() == signal)
    }
}

pub type Pairs = Vec<(String, String)>;

/// What happens when a statement or a condition fails for a record. The failure is always counted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ErrorMode {
    /// The record stays as it was, and the failure is shown as an example.
    #[default]
    Ignore,
    /// The record stays as it was.
    Silent,
    /// A sender that gets a response is refused. The records of other sources are kept, as with `Ignore`.
    Propagate,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct CompileOptions<'a> {
    /// The names of all sources, for warnings about conditions on others.
    pub sources: Option<&'a [String]>,
    /// Whether a [`Tally`] gets a [`Step`] for each statement that runs.
    pub is_traced: bool,
    /// Whether the times that the records have on arrival are made up, so that they are no evidence against others.
    pub has_placeholder_times: bool,
    /// Whether the bodies of OTLP records have been joined by `multiline: auto`.
    pub has_joined_bodies: bool,
}

/// One stage as it is configured.
#[derive(Clone, Debug)]
pub struct Stage {
    pub name: String,
    pub signal: StageSignal,
    pub selector: Selector,
    /// The context of the paths of OTTL that name none.
    pub context: Option<Level>,
    pub error_mode: ErrorMode,
    pub action: Action,
}

impl Stage {
    /// Returns a stage for all records of a signal.
    pub fn new(name: impl Into<String>, signal: StageSignal, action: Action) -> Stage {
        Stage {
            name: name.into(),
            signal,
            selector: Selector::default(),
            context: None,
            error_mode: ErrorMode::Ignore,
            action,
        }
    }

    /// Returns each of its conditions with its key and its context.
    pub fn conditions(&self) -> Vec<(String, &Selector, Option<Level>)> {
        let mut conditions = vec![("where".to_owned(), &self.selector, self.context)];
        match &self.action {
            Action::Drop(selector) => conditions.push(("drop".to_owned(), selector, self.context)),
            Action::Transform(groups) => conditions.extend(
                groups.iter().map(|group| (format!("{}.conditions", group.key), &group.selector, group.context)),
            ),
            Action::Parse(_) | Action::Redact(..) | Action::Sample(_) | Action::Quota(_) => {}
            Action::Set(_) | Action::Delete(_) | Action::Rename(_) | Action::Relabel(_) => {}
            Action::Metric(_) | Action::Sum(_) => {}
        }

        conditions.retain(|(_, selector, _)| !selector.leaves().is_empty());
        conditions
    }

    /// Returns the part of the stage that changes records without removing any.
    pub fn without_drops(&self) -> Option<Stage> {
        use metrics::relabel::Action::{Drop, DropEqual, Keep, KeepEqual};
        let action = match &self.action {
            Action::Drop(_) | Action::Sample(_) | Action::Quota(_) | Action::Metric(_) | Action::Sum(_) => return None,
            Action::Relabel(rules) => {
                let edits = rules.iter().filter(|rule| !matches!(rule.action, Keep | Drop | KeepEqual | DropEqual));
                let edits: Vec<_> = edits.cloned().collect();
                if edits.is_empty() {
                    return None;
                }
                Action::Relabel(edits)
            }
            Action::Parse(_)
            | Action::Redact(..)
            | Action::Transform(_)
            | Action::Set(_)
            | Action::Delete(_)
            | Action::Rename(_) => self.action.clone(),
        };
        Some(Stage { action, ..self.clone() })
    }
}

#[derive(Clone, Debug)]
pub enum Action {
    /// Reads fields out of the line.
    Parse(Box<Settings>),
    Drop(Selector),
    /// Replaces the secrets in the fields with these names.
    Redact(Vec<(String, Secret)>, Replacement),
    Transform(Vec<StatementGroup>),
    Set(Pairs),
    Delete(Vec<String>),
    /// Renames each pair's first name to its second.
    Rename(Pairs),
    Relabel(Vec<metrics::relabel::Rule>),
    /// Keeps this fraction of the records, from 0 to 1.
    Sample(f64),
    /// Limits the bytes per second of each sender.
    Quota(QuotaSettings),
    /// Counts or measures the records.
    Metric(MetricSettings),
    /// Replaces series with their sums.
    Sum(SumSettings),
}

/// What a rule does with a record for which its `where` is undecided.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum InDoubt {
    /// What is unknown counts as empty.
    AsWritten,
    Selects,
    Spares,
}

impl Action {
    /// Returns what it does with a record if its `where` is unclear: a secret is hidden, and a record is kept.
    fn in_doubt(&self) -> InDoubt {
        match self {
            Action::Redact(..) | Action::Delete(_) => InDoubt::Selects,
            Action::Drop(_) | Action::Sample(_) | Action::Quota(_) => InDoubt::Spares,
            Action::Parse(_) | Action::Transform(_) | Action::Metric(_) | Action::Sum(_) => InDoubt::AsWritten,
            Action::Set(_) | Action::Rename(_) | Action::Relabel(_) => InDoubt::AsWritten,
        }
    }

    fn writes_labels(&self) -> bool {
        match self {
            Action::Set(_) | Action::Delete(_) | Action::Rename(_) | Action::Relabel(_) => true,
            Action::Parse(_) | Action::Redact(..) | Action::Transform(_) => false,
            Action::Drop(_) | Action::Sample(_) | Action::Quota(_) | Action::Metric(_) | Action::Sum(_) => false,
        }
    }

    /// Whether it shows values of records elsewhere, which must not reveal what a later stage redacts.
    fn publishes_values(&self) -> bool {
        match self {
            Action::Metric(_) | Action::Quota(_) => true,
            Action::Parse(_) | Action::Redact(..) | Action::Transform(_) => false,
            Action::Set(_) | Action::Delete(_) | Action::Rename(_) | Action::Relabel(_) => false,
            Action::Drop(_) | Action::Sample(_) | Action::Sum(_) => false,
        }
    }

    /// Returns the action's configuration key.
    pub const fn name(&self) -> &'static str {
        match self {
            Action::Parse(_) => "parse",
            Action::Drop(_) => "drop",
            Action::Redact(..) => "redact",
            Action::Transform(_) => "transform",
            Action::Set(_) => "set",
            Action::Delete(_) => "delete",
            Action::Rename(_) => "rename",
            Action::Relabel(_) => "relabel",
            Action::Sample(_) => "sample",
            Action::Quota(_) => "quota",
            Action::Metric(_) => "metric",
            Action::Sum(_) => "sum",
        }
    }
}

/// The compiled stages, in order. Building a pipeline is expensive.
#[derive(Debug)]
pub struct StagePipeline {
    rules: Vec<Rule>,
    matched_fields: Vec<String>,
    label_values: LabelValues,
    has_placeholder_times: bool,
    input: Input,
    /// See [`StagePipeline::with_mark`].
    mark: Arc<[u32]>,
}

/// What the records of a pipeline are. A `where` on something that they no longer show is undecided.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Input {
    /// Records that show all their fields.
    #[default]
    Whole,
    /// Stored records. Parsers read them again, but only so that conditions can test their fields.
    Stored,
    /// The records of a request to a backend.
    Sent,
}

impl Default for StagePipeline {
    fn default() -> StagePipeline {
        StagePipeline {
            rules: Vec::new(),
            matched_fields: Vec::new(),
            label_values: LabelValues::new(LABEL_VALUES_MAX),
            has_placeholder_times: false,
            input: Input::Whole,
            mark: Arc::default(),
        }
    }
}

/// A compiled stage, or one group of the statements of a `transform`.
#[derive(Clone, Debug)]
pub struct Rule {
    pub name: Arc<str>,
    pub signal: StageSignal,
    /// The configuration key of its action.
    pub action: &'static str,
    /// Its position among the rules of its signal.
    index: usize,
    selector: Condition,
    kind: Arc<dyn StageKind>,
    error_mode: ErrorMode,
    in_doubt: InDoubt,
    /// Whether its action edits labels.
    writes_labels: bool,
    /// See [`CompileOptions`].
    has_placeholder_times: bool,
    has_joined_bodies: bool,
    /// If it keeps something of a record, these are the later `redact` stages, which must apply to that too.
    later_redactions: Vec<Rule>,
}

impl Rule {
    pub fn can_drop(&self) -> bool {
        self.kind.can_drop()
    }

    /// Evaluates `where`. Only a rule that hides or removes something treats an unknown pod as undecided.
    #[inline]
    fn selects(&self, record: &dyn expression::Record) -> Result<bool, expression::Fault> {
        if self.in_doubt == InDoubt::AsWritten { self.selector.holds(record) } else { self.selector.decide(record) }
    }

    /// Returns the lines of a joined record that this rule must not drop with it; see [`joined`].
    fn spared(&self, record: &dyn expression::Record, text: &[u8]) -> Option<joined::Spared> {
        let holds = |condition: &Condition, line: &dyn expression::Record| condition.holds(line) == Ok(true);
        let own = self.kind.drop_condition();
        joined::spared(record, text, |line| holds(&self.selector, line) && own.is_none_or(|own| holds(own, line)))
    }
}

/// Returns the errors and the warnings of stages.
pub fn findings(stages: &[Stage], options: CompileOptions<'_>) -> Vec<StageFinding> {
    compile::compile(stages, options).1
}

impl StagePipeline {
    /// Compiles the stages, or returns all their errors.
    pub fn new(stages: &[Stage]) -> Result<StagePipeline, Vec<StageFinding>> {
        StagePipeline::with_options(stages, CompileOptions::default())
    }

    pub fn with_options(stages: &[Stage], options: CompileOptions<'_>) -> Result<StagePipeline, Vec<StageFinding>> {
        let (rules, mut errors) = compile::compile(stages, options);
        errors.retain(|error| error.finding.severity == Severity::Error);
        if !errors.is_empty() {
            return Err(errors);
        }
        let has_placeholder_times = options.has_placeholder_times;
        Ok(StagePipeline {
            rules,
            has_placeholder_times,
            matched_fields: check::matched_fields(stages),
            ..StagePipeline::default()
        })
    }

    /// Sets the maximum number of values of a label that single records get.
    pub fn with_label_values(self, max: u32) -> StagePipeline {
        StagePipeline { label_values: LabelValues::new(max), ..self }
    }

    pub fn with_input(self, input: Input) -> StagePipeline {
        StagePipeline { input, ..self }
    }

    /// Sets the numbers by which a [`stream::Batch`] tells which pipeline its records have passed.
    pub fn with_mark(self, mark: &[u32]) -> StagePipeline {
        StagePipeline { mark: mark.into(), ..self }
    }

    pub fn mark(&self) -> &[u32] {
        &self.mark
    }

    /// Returns what the records of a frame share, as far as this pipeline's [`Input`] shows it.
    #[inline]
    pub fn frame_fields<'a>(&self, source: &'a str, intake_meta: &'a IntakeMetadata) -> FrameFields<'a> {
        FrameFields {
            is_stored: self.input != Input::Whole,
            sent_as: (self.input == Input::Sent).then_some(&intake_meta.tenant),
            ..FrameFields::of(source, intake_meta)
        }
    }

    /// Returns the names that the stages for logs refer to. A source's parser has to provide those that are its fields.
    pub fn matched_fields(&self) -> &[String] {
        &self.matched_fields
    }

    /// Whether a stage for this signal may read a label or an attribute whose name passes a test.
    pub fn reads_key(&self, signal: StageSignal, test: &dyn Fn(&str) -> bool) -> bool {
        self.rules_of(signal).any(|rule| rule.selector.reads().has_any_key(test) || rule.kind.reads().has_any_key(test))
    }

    /// Whether any stage applies to this signal.
    pub fn is_for(&self, signal: StageSignal) -> bool {
        self.rules_of(signal).next().is_some()
    }

    /// Lets the stages `sum` continue with what earlier stages and other members have admitted. Call it before use.
    pub fn attach(&self, registry: &Arc<parking_lot::Mutex<metrics::sum::Registry>>) {
        for rule in &self.rules {
            rule.kind.attach(registry);
        }
    }

    /// Returns the metrics that have exceeded the `max_series` of a stage `sum`.
    pub fn overflows(&self) -> Vec<Overflow> {
        self.rules.iter().flat_map(|rule| rule.kind.overflows(&rule.name)).collect()
    }

    pub fn rules(&self) -> &[Rule] {
        &self.rules
    }

    fn rules_of(&self, signal: StageSignal) -> impl Iterator<Item = &Rule> {
        self.rules.iter().filter(move |rule| rule.signal == signal)
    }
}
