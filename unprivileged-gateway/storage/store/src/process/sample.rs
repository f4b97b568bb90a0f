//! Shows what the rules make of a sample of a log file, for `gateway parse`, `gateway test` and the web UI.
//!
//! The sample passes through the same code as the bytes of the probe. Nothing is stored or counted.

use super::Stages;
use super::StagesError;
use crate::reader::file_lines;
use api::{SampleRecord, SampleResponse, SampleStep};
use config::{Config, Parse};
use logs::chunk::FileLabels;
use logs::chunk::assemble::Times;
use logs::cri;
use logs::file::{LogFileInfo, PodLogPath};
use logs::parse::{Explanation, Origin};
use logs::record::Line;
use model::envelope::FileRef;
use model::file_roots::PODS;
use model::hex;
use process::stream::{RecordStream, Traced};
use process::{Step, StepResult, Tally};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A placeholder for the pod UID in the path of a container's log file.
const UID: &str = "00000000-0000-4000-8000-000000000000";
/// The name of the set of files to which a sample belongs if no source is given.
const ANY_FILES: &str = "sample";

/// Returns the file of a source: the name of a set of files, `pods`, or a container as `NAMESPACE/POD/CONTAINER`.
pub fn file_of(source: &str) -> Option<FileRef> {
    let (root, path) = match source.split('/').collect::<Vec<_>>()[..] {
        [PODS] => return file_of("default/sample/sample"),
        [files] => (files, String::new()),
        [namespace, pod, container] => (PODS, format!("{namespace}_{pod}_{UID}/{container}/0.log")),
        _ => return None,
    };
    let is_valid = root != PODS || PodLogPath::parse(&path).is_some();
    is_valid.then(|| FileRef { root: root.to_owned(), path, ..FileRef::default() })
}

impl Stages {
    /// Runs a whole file through its rules. Returns the file with the labels that stages have set, and its records.
    pub fn trace(&self, source: &LogFileInfo, mut text: &[u8], received_at: u64) -> (LogFileInfo, Vec<Traced>) {
        let context = self.for_file(source);
        let rules = context.rules();
        let mut stream = RecordStream::traced();
        while !text.is_empty() {
            let consumed = stream.push(&rules, text, text.len() as u64, Times { received_at, clock: 0 });
            text = &text[consumed as usize..];
            // The output is discarded, because the trace has the records too.
            stream.take();
        }
        stream.flush(&rules);
        (LogFileInfo { written: rules.labels_over(&source.written), ..source.clone() }, stream.into_trace())
    }
}

/// A sample and the rules that it is tried with.
pub struct Sample<'a> {
    pub text: &'a [u8],
    /// See [`file_of`]. Without a source, `logs.parse` applies.
    pub source: Option<&'a str>,
    /// Settings of `parse` that replace those of the source.
    pub parse: Option<&'a str>,
}

/// Why the records of a sample cannot be shown.
#[derive(Debug, thiserror::Error)]
pub enum SampleError {
    /// `file_sets` holds the names of the configured sets of files.
    #[error("unknown source `{name}`; use {}`pods`, or a container as NAMESPACE/POD/CONTAINER", choices(file_sets))]
    UnknownSource { name: String, file_sets: Vec<String> },
    /// The text of [`Sample::parse`] cannot be read.
    #[error("{why}")]
    Settings { why: String },
    #[error(transparent)]
    Stages(#[from] StagesError),
}

fn choices(names: &[String]) -> String {
    names.iter().map(|name| format!("`{name}`, ")).collect()
}

/// Returns the records of a sample, or an error if its source or its settings are invalid.
///
/// Hashes are computed without their key, because the caller could otherwise test guesses of redacted values.
pub fn records(config: &Config, sample: &Sample<'_>, now: u64) -> Result<SampleResponse, SampleError> {
    let mut config = config.clone();
    let logs = config.logs.get_or_insert_default();
    let file = configured_file(logs, sample.source)?;

    if let Some(text) = sample.parse {
        logs.remove_source_parsers();
        logs.parse = Some(Parse::read(text).map_err(|why| SampleError::Settings { why })?);
    }

    let wrapped = if file.root == PODS { as_container_log(sample.text, now) } else { None };
    let options =
        process::CompileOptions { is_traced: true, has_placeholder_times: wrapped.is_some(), ..Default::default() };
    let stages = Stages::previewed(&config, options)?;
    let text = wrapped.unwrap_or_else(|| sample.text.to_vec());
    let (source, mut traced) = stages.trace(&LogFileInfo::new(&file, &[]), &text, now);

    let source = Arc::new(source);
    let labels = file_lines::labels(&config);
    let mut records = Vec::new();
    let mut newlines = (0..text.len()).filter(|at| text[*at] == b'\n').peekable();
    let mut line_number = 1;
    traced.sort_by_key(|one| one.start);
    for Traced { start, records: parts, tally, explanation } in traced {
        while newlines.next_if(|at| (*at as u64) < start).is_some() {
            line_number += 1;
        }
        for record in parts {
            let line = Line { source: source.clone(), record };
            // A record without a time gets `now`, plus at most one nanosecond for each byte of the sample.
            let has_own_time = line.at.abs_diff(now) > text.len() as u64;
            records.push(describe(&line, line_number, has_own_time, &labels, &tally, explanation));
        }
    }
    Ok(SampleResponse { records })
}

/// Like [`file_of`], but a set of files that is named must be configured.
fn configured_file(logs: &config::Logs, source: Option<&str>) -> Result<FileRef, SampleError> {
    let name = source.unwrap_or(ANY_FILES);
    match file_of(name) {
        Some(file) if file.root == PODS || source.is_none() || logs.files.contains_key(name) => Ok(file),
        _ => Err(SampleError::UnknownSource { name: name.to_owned(), file_sets: logs.files.keys().cloned().collect() }),
    }
}

/// `tally` says what the stages have done to the record, and `explanation` how a parser has read it.
fn describe(
    line: &Line<'_>,
    line_number: u64,
    has_own_time: bool,
    labels: &FileLabels,
    tally: &Tally,
    explanation: Option<Explanation>,
) -> SampleRecord {
    let (stream_labels, metadata) = labels.of_line(line);
    let line_metadata = line.metadata.iter().map(|(name, value)| (name.to_owned(), value.to_owned()));
    let origins = explanation.unwrap_or_default();
    let unparsed_time = match (line.stream, has_own_time) {
        (Some(_), _) => "the runtime",
        (None, true) => "the record before",
        (None, false) => "the moment of reading",
    };

    SampleRecord {
        line_number,
        time: cri::time_text(line.at).to_string(),
        has_own_time,
        format: explanation.map(|explanation| explanation.shape.name().to_owned()),
        time_from: origin(origins.time).unwrap_or_else(|| unparsed_time.to_owned()),
        level_from: line.level().map(|_| origin(origins.level).unwrap_or_else(|| "the text".to_owned())),
        level: line.level().map(str::to_owned),
        trace_id: line.trace_id.map(hex::encode),
        span_id: line.span_id.map(hex::encode),
        labels: without_filename(stream_labels).collect(),
        metadata: without_filename(metadata).chain(line_metadata).collect::<BTreeMap<_, _>>(),
        line: String::from_utf8_lossy(&line.text).into_owned(),
        dropped_by: tally.dropped.first().map(|(stage, _)| stage.to_string()),
        failures: failures(tally),
        steps: tally.steps.iter().map(step).collect(),
    }
}

/// Omits the path, because that of a sample is made up.
fn without_filename(pairs: Vec<(String, String)>) -> impl Iterator<Item = (String, String)> {
    pairs.into_iter().filter(|(name, _)| name != "filename")
}

fn origin(origin: Origin) -> Option<String> {
    Some(match origin {
        Origin::Absent => return None,
        Origin::Setting => "the settings".to_owned(),
        Origin::Format => "the format".to_owned(),
        Origin::Key(key) => format!("the key `{key}`"),
        Origin::Guess => "the text".to_owned(),
    })
}

/// Describes each rule that has failed.
pub fn failures(tally: &Tally) -> Vec<String> {
    let of_parsers = tally.failed.iter().map(|((rule, failure), _)| format!("{rule}: {}", failure.text()));
    let others = tally.rules.iter().filter(|counts| tally.failed.iter().all(|((rule, _), _)| *rule != counts.rule));
    of_parsers
        .chain(others.filter_map(|counts| Some(format!("{}: {}", counts.rule, counts.example.as_ref()?))))
        .collect()
}

pub fn step(step: &Step) -> SampleStep {
    SampleStep {
        rule: step.rule.to_string(),
        statement: step.statement.clone(),
        has_run: step.result == StepResult::Ran,
        failure: if let StepResult::Failed(why) = &step.result { Some(why.clone()) } else { None },
        fields: step.fields.iter().cloned().collect(),
    }
}

/// Wraps the output of `kubectl logs` as a runtime does. Returns `None` for a runtime's own file.
fn as_container_log(text: &[u8], now: u64) -> Option<Vec<u8>> {
    let first = text.split(|byte| *byte == b'\n').next().unwrap_or_default();
    if cri::parse(first).is_some_and(|record| record.at.is_some()) || first.starts_with(br#"{"log":""#) {
        return None;
    }
    let prefix = format!("{} stdout F ", cri::time_text(now));
    let lines = text.split_inclusive(|byte| *byte == b'\n');
    Some(lines.flat_map(|line| [prefix.as_bytes(), line]).flatten().copied().collect())
}
