//! Runs one case through the real stages, discovery, scrape parser and remote-write encoder.
//!
//! [`TestRunner::run`] returns the outcome. [`trace_rules`] repeats the run with one more rule each time, to show which
//! rule changed what. Each record is run alone, so effects that depend on other records do not appear, such as scrape
//! limits or two series that collide.

use super::destination::withheld_by;
use super::test_file::{Case, Log, METRIC_RELABEL, Output, RELABEL, Sample, Span, WRITE_RELABEL, trace_id};
use api::SampleStep;
use config::{Config, ScrapeSettings, Stage};
use deliver::remote_write;
use discovery::{Job, dry_run};
use logs::cri::{self, Stream};
use logs::file::LogFileInfo;
use logs::loki::severity_level;
use logs::record::Line;
use metrics::remote_write::{Encoder, Protocol, SplitOptions, body};
use metrics::scrape::{Format, ScrapeTime, TargetCache};
use metrics::series::{Part, SeriesWriter, parts};
use model::envelope::{FrameKind, IntakeMetadata};
use model::hex;
use model::labels::Labels;
use model::signal::Signal;
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue};
use opentelemetry_proto::tonic::logs::v1::{LogRecord, LogsData, ResourceLogs, ScopeLogs};
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::{self as trace, ResourceSpans, ScopeSpans, TracesData};
use pods::PodIndex;
use prost::Message;
use scrape::how;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};
use store::intake::IncomingFrame;
use store::process::{Stages, sample};
use store::reader::file_lines;
use store::received::ReceivedLogs;
use telemetry::source::Source;

/// The timestamp of every record. It is fixed because the sampling of log records depends on all their bytes.
const AT_MS: i64 = 1_767_225_600_000;
const AT_TEXT: &str = "2026-01-01T00:00:00Z";
/// The time of receipt. It is the present, because a line's own time may not be later.
static RECEIVED_AT: LazyLock<u64> = LazyLock::new(telemetry::now_ns);

type Texts = BTreeMap<String, String>;

/// The result after all rules.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Kept(RecordOutput),
    /// Holds the name of the stage that dropped the record.
    Dropped(String),
    /// The gateway cannot process the input. Holds the reason.
    Unusable(String),
}

/// A record as its destination receives it, or a target or series as it is scraped or sent. Empty values are omitted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct RecordOutput {
    /// The line of a log record, or the name of a span.
    pub(super) text: String,
    /// The labels, or the record's attributes merged over those of its resource.
    pub(super) fields: Texts,
    /// The other values of a log record, by their keys in `expect`.
    pub(super) of_log: Texts,
}

/// A configuration that is prepared for cases with one `sample` setting.
pub(super) struct TestRunner<'a> {
    config: &'a Config,
    stages: Arc<Stages>,
    /// The results of the statements in the last run.
    steps: RefCell<Vec<SampleStep>>,
}

impl<'a> TestRunner<'a> {
    /// Fails if a key file of `process` cannot be read.
    pub(super) fn new(config: &'a Config, sample: Sample) -> Result<TestRunner<'a>, String> {
        let with_fixed_sampling = |stage: &Stage| {
            let mut stage = stage.clone();
            if stage.share().is_some_and(|share| share > 0.0 && share < 1.0) {
                match sample {
                    Sample::Keep => stage.sample = Some("100%".to_owned()),
                    Sample::Drop => stage.sample = Some("0%".to_owned()),
                    Sample::Real => {}
                }
            }
            stage
        };
        let process = config.process.iter().map(with_fixed_sampling).collect();
        let stages = Stages::traced(&Config { process, ..config.clone() }, &PodIndex::default(), true)
            .map_err(|error| error.to_string())?;
        Ok(TestRunner { config, stages, steps: RefCell::default() })
    }

    pub(super) fn run(&self, case: &Case) -> Outcome {
        self.steps.take();
        let result = match case {
            Case { log: Some(log), .. } if log.pod.is_some() || log.file.is_some() => self.lines(case, log),
            Case { log: Some(log), .. } => self.log(case, log),
            Case { span: Some(span), .. } => self.span(case, span),
            Case { series: Some(series), .. } => self.series(case, series),
            Case { target: Some(target), .. } => self.target(case, target).map(|job| target_output(&job)),
            _ => Err(Outcome::Unusable("the test has no input".to_owned())),
        };
        match result {
            Ok(mut output) => {
                output.fields.retain(|_, value| !value.is_empty());
                Outcome::Kept(output)
            }
            Err(outcome) => outcome,
        }
    }

    /// Applies `process`, as the store does before it appends, and then the rules of the destination.
    fn process(&self, case: &Case, frame: IncomingFrame) -> Result<IncomingFrame, Outcome> {
        let processed = self.stages.apply(&frame).map_err(|refusal| Outcome::Unusable(refusal.message))?;
        self.steps.replace(processed.tally.steps.iter().map(sample::step).collect());
        if processed.is_all_dropped {
            let stage = processed.tally.dropped.first().map(|(stage, _)| stage.to_string());
            return Err(Outcome::Dropped(stage.unwrap_or_default()));
        }
        let frame = processed.modified.unwrap_or(frame);
        self.route(case, &frame)?;
        Ok(frame)
    }

    fn route(&self, case: &Case, frame: &IncomingFrame) -> Result<(), Outcome> {
        withheld_by(self.config, case, frame).map_or(Ok(()), |key| Err(Outcome::Dropped(key.to_owned())))
    }

    fn log(&self, case: &Case, log: &Log) -> Result<RecordOutput, Outcome> {
        let record = LogRecord {
            time_unix_nano: AT_MS as u64 * 1_000_000,
            severity_text: log.level.clone().unwrap_or_default(),
            body: Some(any(&log.line)),
            attributes: attributes(&log.attributes),
            ..LogRecord::default()
        };
        let scope = ScopeLogs { log_records: vec![record], ..ScopeLogs::default() };
        let resource = Resource { attributes: attributes(&log.resource), ..Resource::default() };
        let all = ResourceLogs { resource: Some(resource), scope_logs: vec![scope], ..ResourceLogs::default() };
        let request = LogsData { resource_logs: vec![all] };
        let frame = incoming_frame(Signal::Logs, FrameKind::OtlpLogs, request.encode_to_vec());
        if let Some(entries) = self.stages.entries_of(&frame) {
            return self.entry(case, entries.map_err(|refusal| Outcome::Unusable(refusal.message))?);
        }

        let frame = self.process(case, frame)?;
        let request: LogsData = decoded(&frame)?;
        let mut output = RecordOutput::default();
        for all in request.resource_logs {
            output.add(all.resource.map(|resource| resource.attributes));
            for record in all.scope_logs.into_iter().flat_map(|scope| scope.log_records) {
                let has_level = record.severity_number != 0 || !record.severity_text.is_empty();
                let level = has_level.then(|| severity_level(record.severity_number, record.severity_text.as_bytes()));
                output.of_log = log_values(level, record.time_unix_nano, [&record.trace_id, &record.span_id], 1);
                output.text = text(record.body);
                output.add(Some(record.attributes));
            }
        }
        Ok(output)
    }

    /// Returns the entry that the stage `line` has made of an OTLP record.
    fn entry(&self, case: &Case, entries: ReceivedLogs) -> Result<RecordOutput, Outcome> {
        let (mut frames, tally) = entries.into_parts();
        self.steps.replace(tally.steps.iter().map(sample::step).collect());
        let dropped = || Outcome::Dropped(tally.dropped.first().map(|(it, _)| it.to_string()).unwrap_or_default());
        let frame = frames.pop_front().ok_or_else(dropped)?;
        self.route(case, &frame)?;

        let body = frame.body.concat();
        let record = logs::record::stored::records(&body).next().ok_or_else(dropped)?;
        let source = LogFileInfo::new(&frame.intake_meta.file.unwrap_or_default(), &[]);
        Ok(self.line_output(&Line { source: Arc::new(source), record }, 1))
    }

    fn span(&self, case: &Case, span: &Span) -> Result<RecordOutput, Outcome> {
        let one = trace::Span {
            trace_id: span.trace_id.as_deref().and_then(trace_id).unwrap_or_else(|| vec![1; 16]),
            span_id: vec![1; 8],
            name: span.name.clone(),
            attributes: attributes(&span.attributes),
            ..trace::Span::default()
        };
        let scope = ScopeSpans { spans: vec![one], ..ScopeSpans::default() };
        let resource = Resource { attributes: attributes(&span.resource), ..Resource::default() };
        let all = ResourceSpans { resource: Some(resource), scope_spans: vec![scope], ..ResourceSpans::default() };
        let request = TracesData { resource_spans: vec![all] };
        let frame =
            self.process(case, incoming_frame(Signal::Traces, FrameKind::OtlpTraces, request.encode_to_vec()))?;
        let request: TracesData = decoded(&frame)?;
        let mut output = RecordOutput::default();
        for all in request.resource_spans {
            output.add(all.resource.map(|resource| resource.attributes));
            for span in all.scope_spans.into_iter().flat_map(|scope| scope.spans) {
                output.text = span.name;
                output.add(Some(span.attributes));
            }
        }
        Ok(output)
    }

    /// Runs the lines of a container or a file, in the form in which the probe sends them. Returns the first record.
    fn lines(&self, case: &Case, log: &Log) -> Result<RecordOutput, Outcome> {
        let stream = if log.stream == Output::Stderr { Stream::Stderr } else { Stream::Stdout };
        let file =
            log.pod.as_ref().or(log.file.as_ref()).and_then(|source| sample::file_of(source)).unwrap_or_default();
        let prefix = if log.pod.is_some() { format!("{AT_TEXT} {} F ", stream.name()) } else { String::new() };
        let lines = log.line.strip_suffix('\n').unwrap_or(&log.line).split('\n');
        let text: String = lines.flat_map(|line| [&prefix, line, "\n"]).collect();
        let mut source = LogFileInfo::new(&file, &Vec::from_iter(log.attributes.clone()));
        if let Some(labels) = source.pod.as_ref().and_then(|pod| self.stages.relabel_file(pod, || source.clone())) {
            source.written = labels.map_err(|rule| Outcome::Dropped(rule.to_owned()))?;
        }
        let (source, traced) = self.stages.trace(&source, text.as_bytes(), *RECEIVED_AT);
        self.steps.replace(traced.iter().take(1).flat_map(|one| &one.tally.steps).map(sample::step).collect());
        let dropped_by = traced.iter().find_map(|one| Some(one.tally.dropped.first()?.0.to_string()));
        let kept: Vec<_> =
            traced.into_iter().filter(|one| one.tally.dropped.is_empty()).flat_map(|one| one.records).collect();
        let count = kept.len();
        let Some(record) = kept.into_iter().next() else {
            return Err(Outcome::Dropped(dropped_by.unwrap_or_default()));
        };
        let mut body = Vec::new();
        logs::record::stored::write(&mut body, &record);
        let mut frame = incoming_frame(Signal::Logs, FrameKind::LogRecords, body);
        let (file, enrichment) = source.to_reference();
        frame.intake_meta = IntakeMetadata { file: Some(file), enrichment, ..frame.intake_meta };
        self.route(case, &frame)?;
        Ok(self.line_output(&Line { source: Arc::new(source), record }, count))
    }

    /// `count` is the number of records, of which `line` is the first.
    fn line_output(&self, line: &Line<'_>, count: usize) -> RecordOutput {
        let (labels, metadata) = file_lines::labels(self.config).of_line(line);
        let own = line.metadata.iter().map(|(name, value)| (name.to_owned(), value.to_owned()));
        let trace_id = line.trace_id.map(Vec::from);
        let span_id = line.span_id.map(Vec::from);
        RecordOutput {
            text: String::from_utf8_lossy(&line.text).into_owned(),
            fields: metadata.into_iter().chain(own).chain(labels).collect(),
            of_log: log_values(
                line.level(),
                line.at,
                [&trace_id.unwrap_or_default(), &span_id.unwrap_or_default()],
                count,
            ),
        }
    }

    /// Returns the job with only this target, or an outcome if the target is dropped or invalid.
    fn target(&self, case: &Case, target: &Texts) -> Result<Arc<Job>, Outcome> {
        let scrape = self.config.scrape.clone().unwrap_or_default();
        let id = case.scrape.as_deref().unwrap_or_default();
        let job = match dry_run::job_of(&scrape, id, labels(target)) {
            Some(Ok(job)) => job,
            Some(Err(bad)) => return Err(Outcome::Unusable(bad.to_string())),
            None => return Err(Outcome::Unusable(format!("unknown scrape job `{id}`"))),
        };
        match (&job.targets[..], &job.problem) {
            ([], Some(problem)) => Err(Outcome::Unusable(problem.clone())),
            ([], None) => Err(Outcome::Dropped(RELABEL.to_owned())),
            _ => Ok(job),
        }
    }

    /// Applies the target's labels, `metric_relabel`, `process` and the destination's rules to a series.
    fn series(&self, case: &Case, series: &Texts) -> Result<RecordOutput, Outcome> {
        let mut series = labels(series);
        if case.scrape.is_some() {
            series = self.scraped(case, &series)?;
        }
        let mut request = SeriesWriter::new(&[]);
        request.series(&series.iter().collect::<Vec<_>>(), 1.0, AT_MS);
        let frame = self.process(case, incoming_frame(Signal::Metrics, FrameKind::Series, request.finish()))?;
        let record = frame.body.concat();
        let Some(name) = case.remote_write() else { return first_series(&record).map(label_output) };
        let Some(to) = self.config.send.remote_write.get(name) else {
            return Err(Outcome::Unusable(format!("unknown destination `{name}`")));
        };
        let mut options = remote_write::options(to).map_err(|bad| Outcome::Unusable(bad.to_string()))?;
        // Both protocols produce the same labels, and `first_series` decodes only version 1.
        options.protocol = Protocol::One;
        let unreadable = |e: &dyn std::fmt::Display| Outcome::Unusable(e.to_string());
        let split = Encoder::new(options).split(&record, SplitOptions::default()).map_err(|e| unreadable(&e))?;
        if split.parts.is_empty() {
            return Err(Outcome::Dropped(WRITE_RELABEL.to_owned()));
        }
        let sent = snap::raw::Decoder::new().decompress_vec(&body(split.parts.iter())).map_err(|e| unreadable(&e))?;
        first_series(&sent).map(label_output)
    }

    /// Returns the labels that result from scraping a response with only this series.
    fn scraped(&self, case: &Case, series: &Labels) -> Result<Labels, Outcome> {
        // Without a target in the test, a placeholder is used and its labels are ignored.
        let placeholder = Texts::from([("__address__".to_owned(), "localhost:1".to_owned())]);
        let (job, target) = match &case.target {
            Some(target) => {
                let job = self.target(case, target)?;
                let labels = job.targets.first().map(|target| target.labels.clone()).unwrap_or_default();
                (job, labels)
            }
            None => {
                let mut config = self.config.clone();
                if let Some(job) = job_settings(&mut config, case) {
                    job.relabel.clear();
                }
                let bare = TestRunner { config: &config, stages: Arc::default(), steps: RefCell::default() };
                (bare.target(case, &placeholder)?, Labels::default())
            }
        };
        let quoted =
            |text: &str| format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n"));
        let mut parts = vec![quoted(series.get(model::labels::NAME))];
        let others = series.iter().filter(|(name, _)| *name != model::labels::NAME);
        parts.extend(others.map(|(name, value)| format!("{}={}", quoted(name), quoted(value))));
        let text = format!("{{{}}} 1\n", parts.join(","));
        let mut record = Vec::new();
        let stamp = ScrapeTime { at_ms: AT_MS, ..ScrapeTime::default() };
        let read = TargetCache::default().scraped(
            &how(&job.settings, false),
            &target,
            text.as_bytes(),
            Format::Text,
            stamp,
            &mut record,
        );
        match read {
            Err(failure) => Err(Outcome::Unusable(failure.text)),
            Ok(sums) if sums.kept == 0 => Err(Outcome::Dropped(METRIC_RELABEL.to_owned())),
            // The synthetic series of the scrape, such as `up`, follow the scraped one.
            Ok(_) => first_series(&record),
        }
    }
}

fn log_values(level: Option<&str>, at: u64, ids: [&[u8]; 2], records: usize) -> Texts {
    let [trace_id, span_id] = ids.map(hex::encode);
    let values = [
        ("level", level.unwrap_or_default().to_owned()),
        ("time", cri::time_text(at).to_string()),
        ("trace_id", trace_id),
        ("span_id", span_id),
        ("records", records.to_string()),
    ];
    values.into_iter().map(|(key, value)| (key.to_owned(), value)).collect()
}

fn incoming_frame(signal: Signal, kind: FrameKind, body: Vec<u8>) -> IncomingFrame {
    let intake_meta = IntakeMetadata { received_at: *RECEIVED_AT, ..IntakeMetadata::default() };
    IncomingFrame {
        signal,
        kind,
        items: 1,
        intake_meta,
        body: vec![body.into()],
        source: Source::OtlpHttp,
        origin: None,
    }
}

fn decoded<M: Message + Default>(frame: &IncomingFrame) -> Result<M, Outcome> {
    M::decode(&*frame.body.concat()).map_err(|e| Outcome::Unusable(format!("cannot decode the processed record: {e}")))
}

impl RecordOutput {
    fn add(&mut self, attributes: Option<Vec<KeyValue>>) {
        let pairs = attributes.into_iter().flatten().map(|pair| (pair.key, text(pair.value)));
        self.fields.extend(pairs);
    }
}

fn any(text: &str) -> AnyValue {
    AnyValue { value: Some(Value::StringValue(text.to_owned())) }
}

/// All test values are strings, and no stage changes their type.
fn text(value: Option<AnyValue>) -> String {
    match value.and_then(|any| any.value) {
        Some(Value::StringValue(text)) => text,
        _ => String::new(),
    }
}

fn attributes(texts: &Texts) -> Vec<KeyValue> {
    let pair = |(key, value): (&String, &String)| KeyValue {
        key: key.clone(),
        value: Some(any(value)),
        ..KeyValue::default()
    };
    texts.iter().map(pair).collect()
}

fn labels(texts: &Texts) -> Labels {
    Labels::new(texts.iter().map(|(name, value)| (name.as_str(), value.as_str())))
}

fn label_output(labels: Labels) -> RecordOutput {
    let fields = labels.iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    RecordOutput { fields, ..RecordOutput::default() }
}

fn target_output(job: &Job) -> RecordOutput {
    job.targets.first().map(|target| label_output(target.labels.clone())).unwrap_or_default()
}

/// Returns the labels of the first series in a request.
fn first_series(request: &[u8]) -> Result<Labels, Outcome> {
    let series = parts(request).find_map(|part| match part {
        Ok(Part::Series(series)) => Some(Ok(Labels::new(series.labels.iter().copied()))),
        Ok(Part::Family(_)) => None,
        Err(e) => Some(Err(Outcome::Unusable(e.to_string()))),
    });
    series.unwrap_or_else(|| Err(Outcome::Unusable("the request contains no series".to_owned())))
}

fn job_settings<'a>(config: &'a mut Config, case: &Case) -> Option<&'a mut ScrapeSettings> {
    let wanted = case.scrape.as_ref()?.split_once('/')?;
    config
        .scrape
        .as_mut()?
        .jobs_mut()
        .find(|(section, name, _)| (*section, name.as_str()) == wanted)
        .map(|(.., job)| job)
}

/// A rule or stage, and the outcome after it.
pub(super) struct RuleResult {
    pub(super) rule: String,
    pub(super) outcome: Outcome,
    pub(super) statements: Vec<SampleStep>,
}

/// Runs a case without any rules, then adds one rule at a time in the order in which they apply. After the first run,
/// only rules that changed the outcome or have statements are reported.
pub(super) fn trace_rules(config: &Config, case: &Case) -> Result<Vec<RuleResult>, String> {
    let mut partial = config.clone();
    let mut relabel = Vec::new();
    let mut metric_relabel = Vec::new();
    if let Some(job) = job_settings(&mut partial, case) {
        relabel = std::mem::take(&mut job.relabel);
        metric_relabel = std::mem::take(&mut job.metric_relabel);
    }
    let process = std::mem::take(&mut partial.process);
    let to = case.remote_write().and_then(|name| partial.send.remote_write.get_mut(name));
    let (external, write_relabel) = to
        .map(|to| (std::mem::take(&mut to.external_labels), std::mem::take(&mut to.write_relabel)))
        .unwrap_or_default();
    let mut steps = vec![RuleResult {
        rule: String::new(),
        outcome: TestRunner::new(&partial, case.sample)?.run(case),
        statements: Vec::new(),
    }];
    let mut shown_statements = 0;
    let mut record_step = |rule: String, partial: &Config| -> Result<(), String> {
        let runner = TestRunner::new(partial, case.sample)?;
        let outcome = runner.run(case);
        let all = runner.steps.take();
        let statements = all.get(shown_statements..).unwrap_or_default().to_vec();
        shown_statements = all.len();
        if !statements.is_empty() || steps.last().is_none_or(|before| before.outcome != outcome) {
            steps.push(RuleResult { rule, outcome, statements });
        }
        Ok(())
    };
    let section = case.scrape.as_deref().unwrap_or_default().replace('/', ".");
    if case.target.is_some() {
        for (at, rule) in relabel.into_iter().enumerate() {
            if let Some(job) = job_settings(&mut partial, case) {
                job.relabel.push(rule.clone());
            }
            record_step(format!("rule {} of scrape.{section}.relabel", at + 1), &partial)?;
        }
    }
    for (at, rule) in metric_relabel.into_iter().enumerate().filter(|_| case.series.is_some()) {
        if let Some(job) = job_settings(&mut partial, case) {
            job.metric_relabel.push(rule.clone());
        }
        record_step(format!("rule {} of scrape.{section}.metric_relabel", at + 1), &partial)?;
    }
    for stage in process.into_iter().filter(|stage| case.passes(stage)) {
        let name = format!("stage `{}` of process", stage.name);
        partial.process.push(stage);
        record_step(name, &partial)?;
    }
    let Some(name) = case.remote_write() else { return Ok(steps) };
    if let Some(to) = partial.send.remote_write.get_mut(name) {
        to.external_labels = external;
        record_step(format!("send.remote_write.{name}.external_labels"), &partial)?;
    }
    for (at, rule) in write_relabel.into_iter().enumerate() {
        if let Some(to) = partial.send.remote_write.get_mut(name) {
            to.write_relabel.push(rule.clone());
        }
        record_step(format!("rule {} of send.remote_write.{name}.write_relabel", at + 1), &partial)?;
    }
    Ok(steps)
}
