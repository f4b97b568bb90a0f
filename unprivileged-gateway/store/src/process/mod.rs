//! Applies `process` to everything that is appended ([`Stages::apply`]), except frames of other gateways.
//!
//! Invariants: dropped and redacted text never reaches the disk; drops are counted only after the rest is appended; a
//! frame with an origin that is dropped entirely is stored empty, so that it is not requested again. After a restart or
//! a change of stages, the remainder of a line that spans two chunks is matched separately.

use crate::intake::{IncomingFrame, Refusal, RefusalClass, RefusalReason};
use crate::reader::file_lines;
use bytes::Bytes;
use config::Config;
use model::chunk::{FileLabels, LogFileInfo};
use model::envelope::{FileRef, FrameKind};
use model::process::lines::{ContinuedLines, FileChunk};
use model::process::{DropCounts, EditError, Hasher, StagePipeline, StageSignal};
use model::signal::Signal;
use parking_lot::Mutex;
use pods::PodIndex;
use std::borrow::Cow;
use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;
use telemetry::Telemetry;
use wal::{FileKey, PAYLOAD_BYTES_MAX};

/// The maximum size that stages may add to a request. A journal batch cannot grow by more than this.
const GROWTH_BYTES_MAX: usize = 48 << 20;
/// The space reserved for the envelope.
const ENVELOPE_BYTES: usize = 4 << 20;
/// The maximum number of files for which an unfinished line is tracked.
const OPEN_FILES_MAX: usize = 65_536;
/// Only this many bytes of a key file are read.
const KEY_BYTES_MAX: u64 = 4096;

/// The compiled `process` section.
pub struct Stages {
    pipeline: StagePipeline,
    labels: Arc<FileLabels>,
    pods: PodIndex,
    /// The unfinished line of each container or file.
    open: Mutex<HashMap<String, ContinuedLine>>,
}

/// A line that continues in the next chunk of its file, or in the next file after a rotation.
#[derive(Clone, Copy)]
struct ContinuedLine {
    file: FileKey,
    /// The expected file offset of the next chunk.
    at: u64,
    rotated: bool,
    open: ContinuedLines,
}

impl ContinuedLine {
    /// Returns the state that a chunk inherits from the previous one.
    fn inherited_by(self, file: FileKey, offset: u64) -> ContinuedLines {
        let same = file == self.file;
        let follows = if self.rotated { !same && offset == 0 } else { same && offset == self.at };
        if follows { self.open } else { ContinuedLines::default() }
    }
}

#[derive(Default)]
pub struct ProcessedFrame {
    /// The modified frame, or `None` if it is unchanged.
    pub modified: Option<IncomingFrame>,
    /// Whether every record was dropped.
    pub is_all_dropped: bool,
    dropped: DropCounts,
    continued: Option<(String, ContinuedLine)>,
}

impl Stages {
    /// Returns `None` if no stages are configured. Fails with a message if a key file cannot be read.
    pub fn new(config: &Config, pods: &PodIndex) -> Result<Option<Arc<Stages>>, String> {
        let mut stages = Vec::new();
        for stage in &config.process {
            let hasher = hasher(stage.key_file().as_deref())
                .map_err(|e| format!("cannot use the key_file of stage `{}` of `process`: {e}", stage.name))?;
            stages.extend(stage.compiled(hasher));
        }
        if stages.is_empty() {
            return Ok(None);
        }
        // Validation of the configuration has already reported these errors, with line numbers and fixes.
        let describe = |bad: Vec<model::process::StageError>| {
            bad.first().map_or_else(String::new, |bad| {
                format!("stage {} of `process`: `{}` {}", bad.at + 1, bad.path, bad.why)
            })
        };
        let pipeline = StagePipeline::new(&stages).map_err(describe)?;
        // Stages can match every label, whichever of them a stream carries.
        let labels = FileLabels { pods: Vec::new(), ..(*file_lines::labels(config)).clone() };
        Ok(Some(Arc::new(Stages { pipeline, labels: Arc::new(labels), pods: pods.clone(), open: Mutex::default() })))
    }

    /// Initialises the counter of every stage that can drop records to zero.
    pub fn announce(&self, telemetry: &Telemetry) {
        for (stage_signal, name) in self.pipeline.dropping_stages() {
            telemetry.processed(signal_of(stage_signal), name, 0);
        }
    }

    /// Applies the stages of the frame's signal. Fails if the result would be too large; a smaller frame may succeed.
    pub fn apply(&self, incoming: &IncomingFrame) -> Result<ProcessedFrame, Refusal> {
        let Some(stage_signal) = stage_signal(incoming.signal).filter(|signal| self.pipeline.is_for(*signal)) else {
            return Ok(ProcessedFrame::default());
        };
        let raw = match &incoming.body[..] {
            [only] => Cow::Borrowed(&only[..]),
            several => Cow::Owned(several.concat()),
        };
        let max = (raw.len() + GROWTH_BYTES_MAX).min(PAYLOAD_BYTES_MAX - ENVELOPE_BYTES);
        let processed = match incoming.kind {
            FrameKind::OtlpLogs | FrameKind::OtlpTraces | FrameKind::OtlpMetrics => {
                self.request(stage_signal, incoming, &raw, max)
            }
            FrameKind::Series => {
                self.pipeline.series(&raw, max).map(|passed| processed_frame(incoming, passed.body, passed.dropped))
            }
            FrameKind::LogChunk => self.lines(incoming, &raw, max),
            FrameKind::Pprof | FrameKind::Quarantined | FrameKind::PyroscopeIngest => {
                return Ok(ProcessedFrame::default());
            }
        };
        processed.map_err(refused)
    }

    /// Returns the names of the stages that dropped records of a request.
    pub fn droppers<'a>(&'a self, processed: &'a ProcessedFrame) -> impl Iterator<Item = &'a str> {
        processed.dropped.iter().map(|(stage, _)| self.pipeline.name(*stage))
    }

    fn request(
        &self,
        stage_signal: StageSignal,
        incoming: &IncomingFrame,
        raw: &[u8],
        max: usize,
    ) -> Result<ProcessedFrame, EditError> {
        let passed = self.pipeline.otlp(stage_signal, raw, &incoming.intake_meta.resources, max)?;
        let mut processed = processed_frame(incoming, passed.body, passed.dropped);
        if let (Some(modified), Some(resources)) = (&mut processed.modified, passed.resources) {
            modified.intake_meta.resources = resources;
        }
        Ok(processed)
    }

    fn lines(&self, incoming: &IncomingFrame, raw: &[u8], max: usize) -> Result<ProcessedFrame, EditError> {
        let Some(file) = &incoming.intake_meta.file else { return Ok(ProcessedFrame::default()) };
        let id = FileKey { id: file.id, generation: file.generation };
        let source = LogFileInfo::new(file, &incoming.intake_meta.enrichment);
        let (key, known) = (source.key(file), self.known(&source));
        let open =
            self.open.lock().get(&key).map(|continued| continued.inherited_by(id, file.offset)).unwrap_or_default();
        let chunk = FileChunk { raw, offset: file.offset, is_pods: source.is_pods(), known: &known, open };
        let passed = self.pipeline.lines(&chunk, max)?;
        let is_written = !passed.labels.is_empty();
        let mut processed = processed_frame(incoming, passed.body, passed.dropped);
        if processed.modified.is_some() || is_written {
            let modified =
                processed.modified.get_or_insert_with(|| with_body(incoming, incoming.body.clone(), incoming.items));
            let len = file.len.or((modified.body != incoming.body).then_some(raw.len() as u64));
            let mut labels = file.labels.clone();
            labels.retain(|(name, _)| passed.labels.iter().all(|(written, _)| written != name));
            labels.extend(passed.labels);
            modified.intake_meta.file = Some(FileRef { len, labels, ..file.clone() });
        }
        let (at, rotated) =
            (file.offset.saturating_add(file.len.unwrap_or(raw.len() as u64)), file.end.as_deref() == Some("rotated"));
        let open = match &file.end {
            None => passed.open,
            Some(_) if rotated => passed.open.after_rotation(),
            Some(_) => ContinuedLines::default(),
        };
        processed.continued = Some((key, ContinuedLine { file: id, at, rotated, open }));
        Ok(processed)
    }

    /// Returns the fields that stages can match in a file's lines: labels, metadata and the pod's labels.
    fn known(&self, source: &LogFileInfo) -> Vec<(String, String)> {
        let (mut known, metadata) = self.labels.of(source, None);
        known.extend(metadata);
        if let Some(pod) = source.pod.as_ref().and_then(|pod| self.pods.by_uid(&pod.uid)) {
            let own = pod.meta.labels.iter().map(|(name, value)| (name.to_string(), value.to_string()));
            let new: Vec<_> = own.filter(|(name, _)| !known.iter().any(|(held, _)| held == name)).collect();
            known.extend(new);
        }
        known
    }

    /// Counts the dropped records and tracks an unfinished line. Call it after the append.
    pub fn appended(&self, processed: ProcessedFrame, signal: Signal, telemetry: &Telemetry) {
        for (stage, records) in processed.dropped {
            telemetry.processed(signal, self.pipeline.name(stage), records.into());
        }
        let Some((key, continued)) = processed.continued else { return };
        let mut all = self.open.lock();
        if continued.open.is_none() {
            all.remove(&key);
        } else if all.len() < OPEN_FILES_MAX || all.contains_key(&key) {
            all.insert(key, continued);
        }
    }
}

fn stage_signal(signal: Signal) -> Option<StageSignal> {
    match signal {
        Signal::Logs => Some(StageSignal::Logs),
        Signal::Traces => Some(StageSignal::Traces),
        Signal::Metrics => Some(StageSignal::Metrics),
        Signal::Profiles => None,
    }
}

fn signal_of(stage_signal: StageSignal) -> Signal {
    match stage_signal {
        StageSignal::Logs => Signal::Logs,
        StageSignal::Traces => Signal::Traces,
        StageSignal::Metrics => Signal::Metrics,
    }
}

fn processed_frame(incoming: &IncomingFrame, body: Option<Vec<u8>>, dropped: DropCounts) -> ProcessedFrame {
    let dropped_count = dropped.iter().fold(0_u32, |sum, (_, records)| sum.saturating_add(*records));
    let is_all_dropped = body.as_ref().is_some_and(Vec::is_empty);
    let items = if is_all_dropped { 0 } else { incoming.items.saturating_sub(dropped_count) };
    let modified = body.map(|body| with_body(incoming, vec![Bytes::from(body)], items));
    ProcessedFrame { modified, is_all_dropped, dropped, continued: None }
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

fn refused(failed: EditError) -> Refusal {
    let message = format!("cannot apply `process` to this request: {failed}; send smaller requests");
    Refusal { class: RefusalClass::Invalid, reason: RefusalReason::TooLarge, message, retry_after: None }
}

/// The key prevents finding a short secret by brute force.
fn hasher(key: Option<&Path>) -> std::io::Result<Hasher> {
    let number = |digest: &[u8]| digest.first_chunk().map_or(0, |first| u64::from_be_bytes(*first));
    let Some(path) = key else {
        return Ok(Hasher(Arc::new(move |text| number(ring::digest::digest(&ring::digest::SHA256, text).as_ref()))));
    };
    let mut key = Vec::new();
    std::fs::File::open(path)
        .and_then(|file| std::io::Read::read_to_end(&mut std::io::Read::take(file, KEY_BYTES_MAX), &mut key))
        .map_err(|e| std::io::Error::new(e.kind(), format!("{}: {e}", path.display())))?;
    if key.is_empty() {
        return Err(std::io::Error::other(format!("{} is empty; write 32 random bytes into it", path.display())));
    }
    let key = ring::hmac::Key::new(ring::hmac::HMAC_SHA256, &key);
    Ok(Hasher(Arc::new(move |text| number(ring::hmac::sign(&key, text).as_ref()))))
}

#[cfg(test)]
mod tests;
