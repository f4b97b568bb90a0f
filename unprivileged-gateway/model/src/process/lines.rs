//! Applies the stages to chunks of log files.
//!
//! A changed chunk keeps its range in the file ([`crate::envelope::FileRef::len`]), and [`ProcessedLines::labels`]
//! apply to all its lines. Partial CRI records (`P`) are matched as one line and written back as the same number of
//! records. If a chunk ends within a line, the decision to keep or drop it also applies to the rest
//! ([`ContinuedLines`]).
//!
//! Limitation: a secret that spans two chunks is not redacted.

use super::edit::EditError;
use super::field::{Conditions, Field};
use super::{CompiledStage, DropCounts, Pairs, StagePipeline, StageSignal, add};
use crate::chunk::level;
use crate::cri::{self, Stream};
use std::borrow::Cow;
use std::cell::OnceCell;
use std::convert::Infallible;
use std::ops::Range;

#[derive(Clone, Copy, Debug)]
pub struct FileChunk<'a> {
    pub raw: &'a [u8],
    /// The file offset of the first byte.
    pub offset: u64,
    /// Whether its lines are a container runtime's records.
    pub is_pods: bool,
    /// The labels and metadata of the chunk's lines.
    pub known: &'a [(String, String)],
    /// The decisions carried over from the previous chunk.
    pub open: ContinuedLines,
}

/// The decisions for lines that continue in the next chunk: an unterminated line, and a partial line per CRI stream.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ContinuedLines {
    raw: Option<LineDecision>,
    parts: [Option<LineDecision>; 2],
}

impl ContinuedLines {
    /// Returns the state for the next file after a rotation, in which an unterminated line does not continue.
    pub fn after_rotation(self) -> ContinuedLines {
        ContinuedLines { raw: None, ..self }
    }

    /// Whether no line continues.
    pub fn is_none(&self) -> bool {
        *self == ContinuedLines::default()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LineDecision {
    Kept,
    /// The stage with this index dropped the line.
    Dropped(usize),
}

#[derive(Debug, Default, PartialEq)]
pub struct ProcessedLines {
    /// The new content, or `None` if it is unchanged. It is empty if all lines were dropped.
    pub body: Option<Vec<u8>>,
    /// The labels that the stages set on all lines; an empty value removes a label.
    pub labels: Pairs,
    pub dropped: DropCounts,
    pub open: ContinuedLines,
}

/// One physical line of the chunk: a full or partial CRI record, or a plain line.
#[derive(Clone, Debug)]
struct Record {
    /// The range including the line ending.
    whole: Range<usize>,
    /// The range of the content.
    text: Range<usize>,
}

/// A range of the chunk and its replacement.
type Edit = (Range<usize>, Vec<u8>);

impl StagePipeline {
    /// Applies the stages for logs to a chunk. Fails if the replacements would exceed `max` bytes.
    pub fn lines(&self, chunk: &FileChunk<'_>, max: usize) -> Result<ProcessedLines, EditError> {
        let (views, labels) = self.labels_by_stage(chunk.known);
        let mut context = LineProcessor {
            pipeline: self,
            chunk,
            views,
            max,
            edits: Vec::new(),
            result: ProcessedLines::default(),
            is_stream_kept: vec![Default::default(); self.stages.len()],
            replaced_bytes: 0,
        };
        context.read()?;
        let LineProcessor { mut edits, mut result, .. } = context;
        result.labels = labels;
        if !edits.is_empty() {
            edits.sort_by_key(|(range, _)| range.start);
            let (mut out, mut copied) = (Vec::with_capacity(chunk.raw.len()), 0);
            for (range, new) in edits {
                out.extend_from_slice(chunk.raw.get(copied..range.start).unwrap_or_default());
                out.extend_from_slice(&new);
                copied = range.end;
            }
            out.extend_from_slice(chunk.raw.get(copied..).unwrap_or_default());
            result.body = Some(out);
        }
        Ok(result)
    }

    /// Returns the file's labels as each stage sees them, and the combined changes of all stages.
    fn labels_by_stage(&self, labels: &[(String, String)]) -> (Vec<Pairs>, Pairs) {
        let (mut current, mut written) = (labels.to_vec(), Pairs::new());
        let mut views = Vec::with_capacity(self.stages.len());
        for stage in &self.stages {
            views.push(current.clone());
            if stage.signal != StageSignal::Logs {
                continue;
            }
            for (name, value) in stage.file_labels(&current) {
                for pairs in [&mut current, &mut written] {
                    pairs.retain(|(existing, _)| *existing != name);
                    pairs.push((name.clone(), value.clone()));
                }
            }
        }
        (views, written)
    }
}

/// Finds the name and value of a field among a file's labels.
pub(super) fn file_label<'a>(pairs: &'a [(String, String)], field: &Field) -> Option<(&'a str, &'a str)> {
    let Field::Attribute { attribute, alias, .. } = field else { return None };
    let names = [Some(attribute.as_str()), *alias];
    let find =
        |name| pairs.iter().find(|(found, _)| found == name).map(|(name, value)| (name.as_str(), value.as_str()));
    names.into_iter().flatten().find_map(find)
}

impl CompiledStage {
    fn file_labels(&self, labels: &[(String, String)]) -> Pairs {
        let value = |field: &Field| file_label(labels, field).map_or("", |(_, value)| value).as_bytes();
        let is_selected = self.selector.pass(|field| Ok::<_, Infallible>(value(field).into())) == Ok(true);
        if is_selected { self.kind.file_labels(labels) } else { Pairs::new() }
    }
}

/// One line as a stage sees it.
pub(super) struct LineView<'a> {
    pub(super) text: &'a [u8],
    pub(super) stream: Option<Stream>,
    /// The file offset of the line.
    pub(super) offset: u64,
    pub(super) labels: &'a [(String, String)],
    /// Caches a decision that is the same for all lines of this stream in the chunk.
    pub(super) is_stream_kept: &'a OnceCell<bool>,
    /// The maximum length of a replacement.
    pub(super) max: usize,
}

impl LineView<'_> {
    pub(super) fn matches(&self, conditions: &Conditions) -> bool {
        let value = |field: &Field| match field {
            Field::Line => self.text,
            Field::Level => level::detect(self.text).unwrap_or_default().as_bytes(),
            field if field.is(b"stream") => self.stream.map_or("", Stream::name).as_bytes(),
            field => file_label(self.labels, field).map_or("", |(_, value)| value).as_bytes(),
        };
        conditions.pass(|field| Ok::<_, Infallible>(value(field).into())) == Ok(true)
    }
}

/// The effect of one stage on one line.
pub(super) enum LineEdit {
    Keep,
    Replace(Vec<u8>),
    Drop,
}

struct LineProcessor<'a> {
    pipeline: &'a StagePipeline,
    chunk: &'a FileChunk<'a>,
    /// The labels and metadata that each stage sees.
    views: Vec<Pairs>,
    max: usize,
    edits: Vec<Edit>,
    result: ProcessedLines,
    /// The cached decisions of each stage for stdout, stderr and lines without a stream.
    is_stream_kept: Vec<[OnceCell<bool>; 3]>,
    /// The total size of the replacements.
    replaced_bytes: usize,
}

impl LineProcessor<'_> {
    fn read(&mut self) -> Result<(), EditError> {
        let (raw, mut open) = (self.chunk.raw, self.chunk.open);
        let mut waiting: [Vec<Record>; 2] = Default::default();
        let mut at = 0;
        while at < raw.len() {
            let rest = raw.get(at..).unwrap_or_default();
            let end = memchr::memchr(b'\n', rest);
            let whole = at..at + end.map_or(rest.len(), |end| end + 1);
            at = whole.end;
            let mut text = whole.start..whole.end - usize::from(end.is_some());
            if end.is_some() && raw.get(text.clone()).is_some_and(|text| text.ends_with(b"\r")) {
                text.end -= 1;
            }
            if let Some(decision) = open.raw {
                // This is the rest of a line that began in the previous chunk.
                self.decide(&[Record { whole, text }], None, Some(decision))?;
                open.raw = Some(decision).filter(|_| end.is_none());
                continue;
            }
            let line = raw.get(text.clone()).unwrap_or_default();
            let record = if self.chunk.is_pods { cri::parse(line) } else { None };
            let Some(record) = record else {
                let decision = self.decide(&[Record { whole, text }], None, None)?;
                open.raw = Some(decision).filter(|_| end.is_none());
                continue;
            };
            text.start = text.end - record.content.len();
            let stream = record.stream as usize;
            waiting[stream].push(Record { whole, text });
            if end.is_none() || !record.partial {
                let records = std::mem::take(&mut waiting[stream]);
                let decision = self.decide(&records, Some(record.stream), open.parts[stream].take())?;
                open.raw = Some(decision).filter(|_| end.is_none());
            }
        }
        for (stream, records) in [Stream::Stdout, Stream::Stderr].into_iter().zip(&waiting) {
            if !records.is_empty() {
                let before = open.parts[stream as usize];
                open.parts[stream as usize] = Some(self.decide(records, Some(stream), before)?);
            }
        }
        self.result.open = open;
        Ok(())
    }

    /// Applies the stages to one logical line, which consists of one or more records.
    fn decide(
        &mut self,
        records: &[Record],
        stream: Option<Stream>,
        before: Option<LineDecision>,
    ) -> Result<LineDecision, EditError> {
        let raw = self.chunk.raw;
        let slice = |range: &Range<usize>| raw.get(range.clone()).unwrap_or_default();
        let text: Cow<'_, [u8]> = match records {
            [only] => Cow::Borrowed(slice(&only.text)),
            several => Cow::Owned(several.iter().flat_map(|record| slice(&record.text)).copied().collect()),
        };
        let offset = records.first().map_or(0, |record| record.whole.start) as u64;
        let new = match before {
            Some(LineDecision::Dropped(stage)) => Err(stage),
            _ => self.apply_stages(&text, stream, self.chunk.offset.wrapping_add(offset), before.is_some())?,
        };
        match new {
            Err(stage) => {
                let ended = records.iter().filter(|record| slice(&record.whole).ends_with(b"\n")).count();
                // A chunk without any line ending counts as one record.
                let alone = ended == 0 && memchr::memchr(b'\n', raw).is_none();
                add(&mut self.result.dropped, stage, u32::try_from(ended.max(alone.into())).unwrap_or(u32::MAX));
                self.edits.extend(records.iter().map(|record| (record.whole.clone(), Vec::new())));
                return Ok(LineDecision::Dropped(stage));
            }
            Ok(None) => {}
            Ok(Some(new)) => {
                self.replaced_bytes += new.len();
                if self.replaced_bytes > self.max {
                    return Err(EditError::TooLarge(self.max));
                }
                let mut rest = &new[..];
                for (at, record) in records.iter().enumerate() {
                    let length = if at + 1 == records.len() { rest.len() } else { record.text.len().min(rest.len()) };
                    let (head, tail) = rest.split_at(length);
                    self.edits.push((record.text.clone(), head.to_vec()));
                    rest = tail;
                }
            }
        }
        Ok(LineDecision::Kept)
    }

    /// The inner `Err` is the stage that drops the line. A `begun` line is partly stored and cannot be dropped.
    fn apply_stages(
        &self,
        text: &[u8],
        stream: Option<Stream>,
        offset: u64,
        begun: bool,
    ) -> Result<Result<Option<Vec<u8>>, usize>, EditError> {
        let mut current = Cow::Borrowed(text);
        for (at, stage) in self.pipeline.stages(StageSignal::Logs) {
            let is_stream_kept = &self.is_stream_kept[at][stream.map_or(2, |stream| stream as usize)];
            let line =
                LineView { text: &current, stream, offset, labels: &self.views[at], is_stream_kept, max: self.max };
            if !line.matches(&stage.selector) {
                continue;
            }
            match stage.kind.line(&line)? {
                LineEdit::Drop if !begun => return Ok(Err(at)),
                LineEdit::Drop | LineEdit::Keep => {}
                LineEdit::Replace(new) => current = Cow::Owned(new),
            }
        }
        Ok(Ok(match current {
            Cow::Owned(new) => Some(new),
            Cow::Borrowed(_) => None,
        }))
    }
}
