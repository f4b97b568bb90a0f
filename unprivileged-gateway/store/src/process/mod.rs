//! Applies `process` to everything that is appended ([`Stages::apply`]), except frames of other gateways.
//!
//! Invariants: dropped and redacted text never reaches the disk; drops are counted only once the rest is appended; a numbered piece
//! that is dropped whole leaves an empty frame, so it is not requested again. After a restart or a change of stages, the rest of a line
//! that spans two chunks is matched alone.

use crate::intake::{IncomingFrame, Refusal, RefusalClass};
use crate::reader::file_lines;
use bytes::Bytes;
use config::Config;
use model::chunk::{FileLabels, LogFileInfo};
use model::envelope::{FileRef, Kind};
use model::process::lines::{ContinuedLines, FileChunk};
use model::process::{DropCounts, EditError, Hasher, StagePipeline, StageSignal};
use model::signal::Signal;
use pods::PodIndex;
use std::borrow::Cow;
use std::collections::HashMap;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use telemetry::Telemetry;
use wal::{FileKey, PAYLOAD_BYTES_MAX};

/// What stages may put into a request beyond its size. No batch of the journal can grow beyond it. Unit: bytes.
const GROWN_BYTES: usize = 48 << 20;
/// Space reserved for the envelope. Unit: bytes.
const ENVELOPE_BYTES: usize = 4 << 20;
/// Files with an open line that are remembered.
const OPEN_FILES_MAX: usize = 65_536;
/// Bytes of a key that are read.
const KEY_BYTES_MAX: u64 = 4096;

/// The compiled section `process`.
pub struct Stages {
    chain: StagePipeline,
    labels: Arc<FileLabels>,
    pods: PodIndex,
    /// By container or file: what is being written there at the moment.
    open: Mutex<HashMap<String, ContinuedLine>>,
}

/// A line that continues in the next piece of its file, or in the file that a rotation puts in its place.
#[derive(Clone, Copy)]
struct ContinuedLine {
    file: FileKey,
    /// Where in the file the next byte should come from.
    at: u64,
    rotated: bool,
    open: ContinuedLines,
}

impl ContinuedLine {
    /// The state that a chunk inherits from the previous one.
    fn behind(self, file: FileKey, offset: u64) -> ContinuedLines {
        let same = file == self.file;
        let follows = if self.rotated { !same && offset == 0 } else { same && offset == self.at };
        if follows { self.open } else { ContinuedLines::default() }
    }
}

/// The result of applying the stages to a frame.
#[derive(Default)]
pub struct ProcessedFrame {
    /// None: the frame is unchanged.
    pub offered: Option<IncomingFrame>,
    /// Nothing is left of it.
    pub is_gone: bool,
    dropped: DropCounts,
    going: Option<(String, ContinuedLine)>,
}

impl Stages {
    /// None: the configuration has none. Errors: a key that cannot be read, as a sentence.
    pub fn new(config: &Config, pods: &PodIndex) -> Result<Option<Arc<Stages>>, String> {
        let mut stages = Vec::new();
        for stage in &config.process {
            let hasher = hasher(stage.key_file().as_deref())
                .map_err(|e| format!("the key of stage `{}` of `process` cannot be used: {e}", stage.name))?;
            stages.extend(stage.compiled(hasher));
        }
        if stages.is_empty() {
            return Ok(None);
        }
        // `check` has reported all of it already, with lines and fixes.
        let emit = |bad: Vec<model::process::StageError>| {
            bad.first().map_or_else(String::new, |bad| {
                format!("stage {} of `process`: `{}` {}", bad.at + 1, bad.path, bad.why)
            })
        };
        let chain = StagePipeline::new(&stages).map_err(emit)?;
        // Stages can match every label, whichever of them a stream carries.
        let labels = FileLabels { pods: Vec::new(), ..(*file_lines::labels(config)).clone() };
        Ok(Some(Arc::new(Stages { chain, labels: Arc::new(labels), pods: pods.clone(), open: Mutex::default() })))
    }

    /// Every rule that may drop something appears at zero.
    pub fn announce(&self, telemetry: &Telemetry) {
        for (over, name) in self.chain.dropping_stages() {
            telemetry.processed(signal_of(over), name, 0);
        }
    }

    /// Passes a frame through the stages of its signal. Errors: they would make it too large; a smaller piece may pass.
    pub fn apply(&self, offered: &IncomingFrame) -> Result<ProcessedFrame, Refusal> {
        let Some(over) = over(offered.signal).filter(|over| self.chain.is_for(*over)) else {
            return Ok(ProcessedFrame::default());
        };
        let raw = match &offered.body[..] {
            [only] => Cow::Borrowed(&only[..]),
            several => Cow::Owned(several.concat()),
        };
        let max = (raw.len() + GROWN_BYTES).min(PAYLOAD_BYTES_MAX - ENVELOPE_BYTES);
        let worked = match offered.kind {
            Kind::OtlpLogs | Kind::OtlpTraces | Kind::OtlpMetrics => self.request(over, offered, &raw, max),
            Kind::Series => self.chain.series(&raw, max).map(|passed| worked(offered, passed.body, passed.dropped)),
            Kind::LogChunk => self.lines(offered, &raw, max),
            Kind::Pprof | Kind::Quarantined | Kind::PyroscopeIngest => return Ok(ProcessedFrame::default()),
        };
        worked.map_err(refused)
    }

    /// Names of the stages that dropped records of a request.
    pub fn droppers<'a>(&'a self, worked: &'a ProcessedFrame) -> impl Iterator<Item = &'a str> {
        worked.dropped.iter().map(|(stage, _)| self.chain.name(*stage))
    }

    fn request(
        &self,
        over: StageSignal,
        offered: &IncomingFrame,
        raw: &[u8],
        max: usize,
    ) -> Result<ProcessedFrame, EditError> {
        let passed = self.chain.otlp(over, raw, &offered.intake_meta.resources, max)?;
        let mut worked = worked(offered, passed.body, passed.dropped);
        if let (Some(now), Some(resources)) = (&mut worked.offered, passed.resources) {
            now.intake_meta.resources = resources;
        }
        Ok(worked)
    }

    fn lines(&self, offered: &IncomingFrame, raw: &[u8], max: usize) -> Result<ProcessedFrame, EditError> {
        let Some(file) = &offered.intake_meta.file else { return Ok(ProcessedFrame::default()) };
        let id = FileKey { id: file.id, generation: file.generation };
        let source = LogFileInfo::new(file, &offered.intake_meta.enrichment);
        let (key, known) = (source.key(file), self.known(&source));
        let open = self.open().get(&key).map(|going| going.behind(id, file.offset)).unwrap_or_default();
        let piece = FileChunk { raw, offset: file.offset, is_pods: source.is_pods(), known: &known, open };
        let passed = self.chain.lines(&piece, max)?;
        let is_written = !passed.labels.is_empty();
        let mut worked = worked(offered, passed.body, passed.dropped);
        if worked.offered.is_some() || is_written {
            let now = worked.offered.get_or_insert_with(|| again(offered, offered.body.clone(), offered.items));
            let len = file.len.or((now.body != offered.body).then_some(raw.len() as u64));
            let mut labels = file.labels.clone();
            labels.retain(|(name, _)| passed.labels.iter().all(|(written, _)| written != name));
            labels.extend(passed.labels);
            now.intake_meta.file = Some(FileRef { len, labels, ..file.clone() });
        }
        let (at, rotated) =
            (file.offset.saturating_add(file.len.unwrap_or(raw.len() as u64)), file.end.as_deref() == Some("rotated"));
        let open = match &file.end {
            None => passed.open,
            Some(_) if rotated => passed.open.after_rotation(),
            Some(_) => ContinuedLines::default(),
        };
        worked.going = Some((key, ContinuedLine { file: id, at, rotated, open }));
        Ok(worked)
    }

    /// The fields of lines that stages can match: their labels, what else is known of them, and their pod's own labels.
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

    /// Call after the append: counts the dropped records and remembers an open line.
    pub fn appended(&self, worked: ProcessedFrame, signal: Signal, telemetry: &Telemetry) {
        for (stage, records) in worked.dropped {
            telemetry.processed(signal, self.chain.name(stage), records.into());
        }
        let Some((key, going)) = worked.going else { return };
        let mut all = self.open();
        if going.open.is_none() {
            all.remove(&key);
        } else if all.len() < OPEN_FILES_MAX || all.contains_key(&key) {
            all.insert(key, going);
        }
    }

    fn open(&self) -> std::sync::MutexGuard<'_, HashMap<String, ContinuedLine>> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn over(signal: Signal) -> Option<StageSignal> {
    match signal {
        Signal::Logs => Some(StageSignal::Logs),
        Signal::Traces => Some(StageSignal::Traces),
        Signal::Metrics => Some(StageSignal::Metrics),
        Signal::Profiles => None,
    }
}

fn signal_of(over: StageSignal) -> Signal {
    match over {
        StageSignal::Logs => Signal::Logs,
        StageSignal::Traces => Signal::Traces,
        StageSignal::Metrics => Signal::Metrics,
    }
}

fn worked(offered: &IncomingFrame, body: Option<Vec<u8>>, dropped: DropCounts) -> ProcessedFrame {
    let dropped_count = dropped.iter().fold(0_u32, |sum, (_, records)| sum.saturating_add(*records));
    let is_gone = body.as_ref().is_some_and(Vec::is_empty);
    let items = if is_gone { 0 } else { offered.items.saturating_sub(dropped_count) };
    let offered = body.map(|body| again(offered, vec![Bytes::from(body)], items));
    ProcessedFrame { offered, is_gone, dropped, going: None }
}

fn again(offered: &IncomingFrame, body: Vec<Bytes>, items: u32) -> IncomingFrame {
    let IncomingFrame { signal, kind, source, .. } = *offered;
    IncomingFrame {
        signal,
        kind,
        items,
        intake_meta: offered.intake_meta.clone(),
        body,
        source,
        origin: offered.origin.clone(),
    }
}

fn refused(failed: EditError) -> Refusal {
    let message = format!("this request cannot pass `process`: {failed}; send less per request");
    Refusal { class: RefusalClass::Invalid, reason: "too_large", message, retry_after: None }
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
