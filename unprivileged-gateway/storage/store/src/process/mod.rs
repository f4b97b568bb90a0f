//! Applies `parse` and `process` to everything that this gateway receives. The frames of edges pass only the stages
//! that hide something, through [`crate::hiding`].
//!
//! [`Stages::apply`] processes a request when it is appended. The records of files are assembled first, so their source
//! gets its rules from [`files`] and appends the result.
//!
//! Invariants: dropped and redacted text never reaches the disk; drops are counted only after the rest is appended; a
//! frame with an origin that is dropped entirely is stored empty, so that it is not requested again.

mod error;
pub mod files;
mod hash_key;
mod hiding_stages;
mod pod_needs;
mod reapply;
pub mod sample;

pub use error::{ParserError, StagesError};

use crate::enrich::relabel::ContainerRelabel;
use crate::incoming::{IncomingFrame, Refusal, RefusalClass, RefusalReason};
use crate::marks::Marks;
use bytes::Bytes;
use config::Config;
use files::FileParsers;
use hiding_stages::HidingStages;
use logs::parse::Settings;
use model::edit::EditError;
use model::envelope::FrameKind;
use model::pod_metadata::MetadataTarget;
use model::signal::Signal;
use pods::PodIndex;
use process::{Action, CompileOptions, Exceeded, Hasher, LABEL_VALUES_MAX, Stage, StagePipeline, StageSignal, Tally};
use process::{MetricSettings, Overflow, SumSettings};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use telemetry::Telemetry;
use telemetry::rules::RuleCounts;
use telemetry::source::Source;
use wal::PAYLOAD_BYTES_MAX;

/// The maximum size that stages may add to a request. A journal batch cannot grow by more than this.
pub(crate) const GROWTH_BYTES_MAX: usize = 48 << 20;
/// The space reserved for the envelope.
const ENVELOPE_BYTES: usize = 4 << 20;

/// The compiled `process` section, and the parsers of the sources of logs. The default has no rules.
#[derive(Default)]
pub struct Stages {
    pub(crate) pipeline: StagePipeline,
    /// For each journal with a parser, a pipeline of that parser and all stages. The key is the source's stored name.
    journals: BTreeMap<String, StagePipeline>,
    files: FileParsers,
    pub(crate) entries: Option<EntryStages>,
    pod_log_rules: Option<ContainerRelabel>,
    pub cpu_profile_rules: Option<ContainerRelabel>,
    /// The stages for traces that change spans without removing any.
    span_edits: StagePipeline,
    pub(crate) hiding: HidingStages,
}

#[derive(Default)]
pub struct ProcessedFrame {
    /// The modified frame, or `None` if it is unchanged.
    pub modified: Option<IncomingFrame>,
    /// Whether every record was dropped.
    pub is_all_dropped: bool,
    pub tally: Tally,
}

/// The stages on either side of the stage `line`, which turns OTLP logs into Loki entries.
pub(crate) struct EntryStages {
    pub(crate) before: StagePipeline,
    pub(crate) after: Arc<Stages>,
}

impl Stages {
    /// Fails if a key file cannot be read.
    pub fn new(config: &Config, pods: &PodIndex) -> Result<Arc<Stages>, StagesError> {
        Stages::with_options(config, pods, hash_key::configured(config)?, CompileOptions::default())
    }

    /// Returns the stages of a preview, which must not make the gateway read a file. Their hashes have a random key.
    pub fn previewed(config: &Config, options: CompileOptions<'_>) -> Result<Arc<Stages>, StagesError> {
        Stages::with_options(config, &PodIndex::default(), hash_key::random(config), options)
    }

    /// Returns stages whose tallies list the result of each statement. See [`CompileOptions`] for the flag.
    pub fn traced(config: &Config, pods: &PodIndex, has_placeholder_times: bool) -> Result<Arc<Stages>, StagesError> {
        let options = CompileOptions { is_traced: true, has_placeholder_times, ..CompileOptions::default() };
        Stages::with_options(config, pods, hash_key::configured(config)?, options)
    }

    /// `hashers` has one item for each stage.
    fn with_options(
        config: &Config,
        pods: &PodIndex,
        hashers: Vec<Hasher>,
        options: CompileOptions<'_>,
    ) -> Result<Arc<Stages>, StagesError> {
        let stages = configured_stages(config, &hashers);
        let hiding = HidingStages::new(config, hashers);
        let logs = config.logs.clone().unwrap_or_default();
        let pipeline = compile_pipeline(&stages, &logs, options)?.with_mark(hiding.marks.of(Signal::Logs));

        let trace_stages = stages.iter().filter(|stage| stage.signal == StageSignal::Traces);
        let span_stages: Vec<Stage> = trace_stages.filter_map(Stage::without_drops).collect();
        let span_edits = compile_pipeline(&span_stages, &logs, options)?;

        let entries = compile_entry_stages(config, &stages, &logs, options)?;
        let journals = compile_journal_pipelines(stages, &logs, options)?;
        let files = FileParsers::new(config, &pipeline, pods)?;

        let pod_log_rules = compile_relabel(config, pods, MetadataTarget::PodLogs)?;
        let cpu_profile_rules = compile_relabel(config, pods, MetadataTarget::Profiles)?;
        Ok(Arc::new(Stages {
            journals,
            pipeline,
            files,
            entries,
            pod_log_rules,
            cpu_profile_rules,
            span_edits,
            hiding,
        }))
    }

    pub fn overflows(&self) -> Vec<Overflow> {
        self.pipeline.overflows()
    }

    /// Initialises the counters of the rules to zero.
    pub fn announce(&self, telemetry: &Telemetry) {
        let rules = self.pipeline.rules();
        telemetry.set_rules(rules.iter().map(|rule| (&*rule.name, rule.signal.signal(), rule.action)));
        for rule in rules.iter().filter(|rule| rule.can_drop()) {
            telemetry.processed(rule.signal.signal(), &rule.name, 0);
        }
    }

    /// Applies the stages of the frame's signal, unless it holds the records of a file. Fails if the result would be
    /// too large; a smaller frame may succeed.
    pub fn apply(&self, incoming: &IncomingFrame) -> Result<ProcessedFrame, Refusal> {
        let pipeline = if incoming.source == Source::Journal {
            self.journals.get(&incoming.intake_meta.source).unwrap_or(&self.pipeline)
        } else {
            &self.pipeline
        };
        Stages::apply_pipeline(pipeline, incoming)
    }

    /// Returns a trace request with all its spans, but redacted and edited like the stored ones, or `None` if that
    /// changes nothing.
    pub(crate) fn edit_spans(&self, incoming: &IncomingFrame) -> Result<Option<IncomingFrame>, Refusal> {
        Stages::apply_pipeline(&self.span_edits, incoming).map(|processed| processed.modified)
    }

    pub(crate) fn apply_pipeline(
        pipeline: &StagePipeline,
        incoming: &IncomingFrame,
    ) -> Result<ProcessedFrame, Refusal> {
        let Some(stage_signal) = StageSignal::of(incoming.signal).filter(|signal| pipeline.is_for(*signal)) else {
            return Ok(ProcessedFrame::default());
        };

        let body = match &incoming.body[..] {
            [only] => Cow::Borrowed(&only[..]),
            several => Cow::Owned(several.concat()),
        };
        let max = (body.len() + GROWTH_BYTES_MAX).min(PAYLOAD_BYTES_MAX - ENVELOPE_BYTES);

        match incoming.kind {
            FrameKind::OtlpLogs | FrameKind::OtlpTraces | FrameKind::OtlpMetrics => {
                let output = pipeline.otlp(stage_signal, &body, &incoming.intake_meta, max).map_err(edit_refusal)?;
                let mut processed = processed_frame(incoming, output.body, output.tally);
                if let Some(IncomingFrame { intake_meta, .. }) = &mut processed.modified {
                    if let Some(resources) = output.resources {
                        intake_meta.resources = resources;
                    }
                    intake_meta.promoted.splice(..0, output.promoted);
                }
                Ok(processed)
            }
            FrameKind::Series => {
                let output = pipeline.series(&body, &incoming.intake_meta, max).map_err(edit_refusal)?;
                Ok(processed_frame(incoming, output.body, output.tally))
            }
            FrameKind::LogChunk
            | FrameKind::LogRecords
            | FrameKind::Pprof
            | FrameKind::Quarantined
            | FrameKind::Derived
            | FrameKind::PyroscopeIngest => Ok(ProcessedFrame::default()),
        }
    }
}

fn configured_stages(config: &Config, hashers: &[Hasher]) -> Vec<Stage> {
    let mut stages: Vec<Stage> = Vec::new();
    for (stage, hasher) in config.process.iter().zip(hashers) {
        stages.extend(stage.compiled(hasher.clone()));
    }

    for stage in &mut stages {
        if let Action::Metric(MetricSettings { tenant_attributes, .. })
        | Action::Sum(SumSettings { tenant_attributes, .. }) = &mut stage.action
        {
            *tenant_attributes = config.derived_tenant_attributes();
        }
    }
    stages
}

fn compile_pipeline(
    stages: &[Stage],
    logs: &config::Logs,
    options: CompileOptions<'_>,
) -> Result<StagePipeline, StagesError> {
    Ok(compile_stages(stages, options)?.with_label_values(logs.max_label_values.unwrap_or(LABEL_VALUES_MAX)))
}

/// Returns only the first error, because validation of the configuration has already reported all of them, with line
/// numbers and fixes.
fn compile_stages(stages: &[Stage], options: CompileOptions<'_>) -> Result<StagePipeline, StagesError> {
    match StagePipeline::with_options(stages, options) {
        Ok(pipeline) => Ok(pipeline),
        Err(errors) => {
            let first = errors.into_iter().next().expect("a pipeline is refused only with an error");
            Err(StagesError::Stage {
                stage: stages[first.at].name.clone(),
                key: first.finding.key,
                why: first.finding.why,
            })
        }
    }
}

/// Splits the stages at the stage `line`, if there is one.
fn compile_entry_stages(
    config: &Config,
    stages: &[Stage],
    logs: &config::Logs,
    options: CompileOptions<'_>,
) -> Result<Option<EntryStages>, StagesError> {
    let Some(at) = config.process.iter().position(|stage| stage.line.is_some()) else { return Ok(None) };
    let (before, after) = stages.split_at(config.process[..at].iter().flat_map(|stage| stage.signal.iter()).count());
    let pipeline = compile_pipeline(after, logs, options)?.with_mark(Marks::new(config).of(Signal::Logs));
    let after = Stages { pipeline, ..Stages::default() };
    Ok(Some(EntryStages { before: compile_pipeline(before, logs, options)?, after: after.into() }))
}

/// Compiles the rules that relabel the logs or the profiles of containers, if there are any.
fn compile_relabel(
    config: &Config,
    pods: &PodIndex,
    target: MetadataTarget,
) -> Result<Option<ContainerRelabel>, StagesError> {
    let Some(section) = config.container_rules().find(|it| it.target == target) else { return Ok(None) };
    let rules = ContainerRelabel::new(section, pods);
    rules.map(Some).map_err(|error| StagesError::Relabel { path: section.path, error })
}

/// Compiles a pipeline for each journal that has a parser. The parser runs before `stages`.
fn compile_journal_pipelines(
    mut stages: Vec<Stage>,
    logs: &config::Logs,
    options: CompileOptions<'_>,
) -> Result<BTreeMap<String, StagePipeline>, StagesError> {
    let mut journals = BTreeMap::new();
    for source in logs.journal_sources() {
        let Some(settings) = logs.journal_parser(source.settings) else { continue };

        // The journal's reader joins lines itself, so the parser does not.
        let multiline = settings.multiline.as_ref();
        // A rule with neither pattern is `multiline: auto`.
        let has_joined_bodies = multiline.is_some_and(|rule| rule.first_line.is_none() && rule.continuation.is_none());
        let action = Action::Parse(Box::new(Settings { multiline: None, ..settings }));
        let name = format!("{}.parse", source.path());

        stages.insert(0, Stage::new(name, StageSignal::Logs, action));
        let pipeline = compile_pipeline(&stages, logs, CompileOptions { has_joined_bodies, ..options })?;
        journals.insert(source.stored_name(), pipeline);
        stages.remove(0);
    }
    Ok(journals)
}

/// Counts what the rules did to the records of a frame.
pub(crate) fn count(tally: &Tally, signal: Signal, telemetry: &Telemetry) {
    for (stage, records) in &tally.dropped {
        telemetry.processed(signal, stage, (*records).into());
    }
    for ((rule, failure), records) in &tally.failed {
        telemetry.parse_failed(rule, failure.name(), (*records).into());
    }
    count_attempt(tally, signal, telemetry);
}

/// Updates the counters of rules and quotas. These include requests that the rules refuse.
fn count_attempt(tally: &Tally, signal: Signal, telemetry: &Telemetry) {
    for rule in &tally.rules {
        let counts = RuleCounts {
            seen: rule.seen.into(),
            matched: rule.matched.into(),
            changed: rule.changed.into(),
            failed: rule.failed.into(),
        };
        telemetry.rule_applied(&rule.rule, signal, counts, rule.example.as_deref());
    }
    for Exceeded { stage, value, records, .. } in &tally.exceeded {
        telemetry.quota_exceeded(stage, &String::from_utf8_lossy(value), (*records).into());
    }
}

/// Returns and counts the refusal of a request with `records` records that is above its quota, or for
/// which a rule with `error_mode: propagate` has failed. Only a sender that gets a response is refused, because the
/// other sources would lose the records or delay those of others.
pub(crate) fn refusal_by_rules(
    tally: &Tally,
    signal: Signal,
    source: Source,
    records: u32,
    telemetry: &Telemetry,
) -> Option<Refusal> {
    if !(source.is_listener() && source.expects_ack()) {
        return None;
    }

    if let Some(message) = tally.propagated.clone() {
        count_attempt(tally, signal, telemetry);
        return Some(Refusal {
            class: RefusalClass::Invalid,
            reason: RefusalReason::StageFailed,
            message,
            retry_after: None,
        });
    }

    let exceeded = tally.refusing(records)?;
    count_attempt(tally, signal, telemetry);
    let stage = &exceeded.stage;
    let value = String::from_utf8_lossy(&exceeded.value);
    let owner = if value.is_empty() { String::new() } else { format!(" of {value:?}") };
    let message = format!("the quota `{stage}`{owner} is exceeded; send less, or ask the operator to raise it");
    let retry_after = exceeded.retry_after;
    Some(Refusal { class: RefusalClass::Exhausted, reason: RefusalReason::Quota, message, retry_after })
}

/// `body` is `None` if the stages have changed nothing, and empty if they have dropped every record.
fn processed_frame(incoming: &IncomingFrame, body: Option<Vec<u8>>, tally: Tally) -> ProcessedFrame {
    let is_all_dropped = body.as_ref().is_some_and(Vec::is_empty);
    let items = if is_all_dropped { 0 } else { incoming.items.saturating_sub(tally.dropped_total()) };
    let modified = body.map(|body| with_body(incoming, vec![Bytes::from(body)], items));
    ProcessedFrame { modified, is_all_dropped, tally }
}

fn with_body(incoming: &IncomingFrame, body: Vec<Bytes>, items: u32) -> IncomingFrame {
    let IncomingFrame { signal, kind, source, .. } = *incoming;
    IncomingFrame {
        signal,
        kind,
        items,
        intake_meta: incoming.intake_meta.clone(),
        body,
        source,
        origin: incoming.origin.clone(),
    }
}

fn edit_refusal(error: EditError) -> Refusal {
    let message = format!("cannot apply `process` to this request: {error}; send smaller requests");
    Refusal { class: RefusalClass::Invalid, reason: RefusalReason::TooLarge, message, retry_after: None }
}

#[cfg(test)]
mod tests;
