//! Applies the stages to chunks of log files.
//!
//! A changed chunk keeps its range in the file ([`crate::envelope::FileRef::len`]); [`ProcessedLines::labels`] apply to all its lines. Partial
//! records (`P`) are matched as one line and written back as the same number of records. Where a chunk ends within a line, the decision
//! to keep or drop it holds for the rest ([`ContinuedLines`]).
//!
//! Limitation: a secret that spans two chunks is not redacted.

use super::edit::EditError;
use super::field::{Conditions, Field};
use super::{Compiled, DropCounts, Pairs, StagePipeline, StageSignal, add};
use crate::chunk::level;
use crate::cri::{self, Stream};
use std::borrow::Cow;
use std::cell::OnceCell;
use std::convert::Infallible;
use std::ops::Range;

/// Bytes of a file with their metadata.
#[derive(Clone, Copy, Debug)]
pub struct FileChunk<'a> {
    pub raw: &'a [u8],
    /// Of the first byte, in the file.
    pub offset: u64,
    /// Whether its lines are a container runtime's records.
    pub is_pods: bool,
    /// Labels and metadata of its lines.
    pub known: &'a [(String, String)],
    /// Of the piece before it.
    pub open: ContinuedLines,
}

/// The decisions for lines that continue in the next piece: the one without a newline, and that of each stream of a container.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ContinuedLines {
    raw: Option<LineDecision>,
    parts: [Option<LineDecision>; 2],
}

impl ContinuedLines {
    /// The state for the next file after a rotation: a line without its newline does not continue there.
    pub fn after_rotation(self) -> ContinuedLines {
        ContinuedLines { raw: None, ..self }
    }

    /// Nothing continues.
    pub fn is_none(&self) -> bool {
        *self == ContinuedLines::default()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LineDecision {
    Kept,
    /// By this stage.
    Dropped(usize),
}

/// The result for one piece.
#[derive(Debug, Default, PartialEq)]
pub struct ProcessedLines {
    /// None: unchanged. Empty: nothing is left.
    pub body: Option<Vec<u8>>,
    /// The labels that the stages set on all lines; an empty value removes a label.
    pub labels: Pairs,
    pub dropped: DropCounts,
    pub open: ContinuedLines,
}

/// A line of the piece: a record of a runtime, or a piece of one, or simply a line.
#[derive(Clone, Debug)]
struct Record {
    /// With its line end.
    whole: Range<usize>,
    /// The content.
    text: Range<usize>,
}

/// A range of the piece and its replacement.
type Edit = (Range<usize>, Vec<u8>);

impl StagePipeline {
    /// Sends bytes of a log file through the stages for logs. Errors: they would grow beyond `max` bytes.
    pub fn lines(&self, piece: &FileChunk<'_>, max: usize) -> Result<ProcessedLines, EditError> {
        let (views, labels) = self.labels_by_stage(piece.known);
        let mut context = LineProcessor {
            chain: self,
            piece,
            views,
            max,
            edits: Vec::new(),
            passed: ProcessedLines::default(),
            is_stream_kept: vec![Default::default(); self.stages.len()],
            grown: 0,
        };
        context.read()?;
        let LineProcessor { mut edits, mut passed, .. } = context;
        passed.labels = labels;
        if !edits.is_empty() {
            edits.sort_by_key(|(range, _)| range.start);
            let (mut out, mut copied) = (Vec::with_capacity(piece.raw.len()), 0);
            for (range, new) in edits {
                out.extend_from_slice(piece.raw.get(copied..range.start).unwrap_or_default());
                out.extend_from_slice(&new);
                copied = range.end;
            }
            out.extend_from_slice(piece.raw.get(copied..).unwrap_or_default());
            passed.body = Some(out);
        }
        Ok(passed)
    }

    /// The file's labels as each stage sees them, and the changes of all stages together.
    fn labels_by_stage(&self, known: &[(String, String)]) -> (Vec<Pairs>, Pairs) {
        let (mut now, mut written) = (known.to_vec(), Pairs::new());
        let mut views = Vec::with_capacity(self.stages.len());
        for stage in &self.stages {
            views.push(now.clone());
            if stage.signal != StageSignal::Logs {
                continue;
            }
            for (name, value) in stage.file_labels(&now) {
                for pairs in [&mut now, &mut written] {
                    pairs.retain(|(known, _)| *known != name);
                    pairs.push((name.clone(), value.clone()));
                }
            }
        }
        (views, written)
    }
}

/// The name and value of a field among a file's labels.
pub(super) fn file_label<'a>(pairs: &'a [(String, String)], field: &Field) -> Option<(&'a str, &'a str)> {
    let Field::Known { attribute, also, .. } = field else { return None };
    let names = [Some(attribute.as_str()), *also];
    let find =
        |name| pairs.iter().find(|(found, _)| found == name).map(|(name, value)| (name.as_str(), value.as_str()));
    names.into_iter().flatten().find_map(find)
}

impl Compiled {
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
    /// In the file.
    pub(super) offset: u64,
    pub(super) labels: &'a [(String, String)],
    /// Caches a decision that is the same for all lines of this stream in the chunk.
    pub(super) is_stream_kept: &'a OnceCell<bool>,
    /// The length that a replacement may have.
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
    chain: &'a StagePipeline,
    piece: &'a FileChunk<'a>,
    /// By stage: the labels and metadata of all lines.
    views: Vec<Pairs>,
    max: usize,
    edits: Vec<Edit>,
    passed: ProcessedLines,
    /// By stage, for stdout, stderr and lines without a stream.
    is_stream_kept: Vec<[OnceCell<bool>; 3]>,
    /// Bytes of the replacements.
    grown: usize,
}

impl LineProcessor<'_> {
    fn read(&mut self) -> Result<(), EditError> {
        let (raw, mut open) = (self.piece.raw, self.piece.open);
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
                // The rest of a line whose beginning is in the piece before.
                self.decide(&[Record { whole, text }], None, Some(decision))?;
                open.raw = Some(decision).filter(|_| end.is_none());
                continue;
            }
            let line = raw.get(text.clone()).unwrap_or_default();
            let record = if self.piece.is_pods { cri::parse(line) } else { None };
            let Some(record) = record else {
                let decision = self.decide(&[Record { whole, text }], None, None)?;
                open.raw = Some(decision).filter(|_| end.is_none());
                continue;
            };
            text.start = text.end - record.content.len();
            let stream = record.stream as usize;
            waiting[stream].push(Record { whole, text });
            if end.is_none() || !record.partial {
                let pieces = std::mem::take(&mut waiting[stream]);
                let decision = self.decide(&pieces, Some(record.stream), open.parts[stream].take())?;
                open.raw = Some(decision).filter(|_| end.is_none());
            }
        }
        for (stream, pieces) in [Stream::Stdout, Stream::Stderr].into_iter().zip(&waiting) {
            if !pieces.is_empty() {
                let before = open.parts[stream as usize];
                open.parts[stream as usize] = Some(self.decide(pieces, Some(stream), before)?);
            }
        }
        self.passed.open = open;
        Ok(())
    }

    /// One line, in as many pieces as it came in.
    fn decide(
        &mut self,
        pieces: &[Record],
        stream: Option<Stream>,
        before: Option<LineDecision>,
    ) -> Result<LineDecision, EditError> {
        let raw = self.piece.raw;
        let slice = |range: &Range<usize>| raw.get(range.clone()).unwrap_or_default();
        let text: Cow<'_, [u8]> = match pieces {
            [only] => Cow::Borrowed(slice(&only.text)),
            several => Cow::Owned(several.iter().flat_map(|piece| slice(&piece.text)).copied().collect()),
        };
        let offset = pieces.first().map_or(0, |piece| piece.whole.start) as u64;
        let new = match before {
            Some(LineDecision::Dropped(stage)) => Err(stage),
            _ => self.apply_stages(&text, stream, self.piece.offset.wrapping_add(offset), before.is_some())?,
        };
        match new {
            Err(stage) => {
                let ended = pieces.iter().filter(|piece| slice(&piece.whole).ends_with(b"\n")).count();
                // A piece without any line end counts as one record.
                let alone = ended == 0 && memchr::memchr(b'\n', raw).is_none();
                add(&mut self.passed.dropped, stage, u32::try_from(ended.max(alone.into())).unwrap_or(u32::MAX));
                self.edits.extend(pieces.iter().map(|piece| (piece.whole.clone(), Vec::new())));
                return Ok(LineDecision::Dropped(stage));
            }
            Ok(None) => {}
            Ok(Some(new)) => {
                self.grown += new.len();
                if self.grown > self.max {
                    return Err(EditError::TooLarge(self.max));
                }
                let mut rest = &new[..];
                for (at, piece) in pieces.iter().enumerate() {
                    let most = if at + 1 == pieces.len() { rest.len() } else { piece.text.len().min(rest.len()) };
                    let (mine, others) = rest.split_at(most);
                    self.edits.push((piece.text.clone(), mine.to_vec()));
                    rest = others;
                }
            }
        }
        Ok(LineDecision::Kept)
    }

    /// The inner `Err` is the stage that drops the line. `begun`: its beginning is already stored, so it cannot be dropped.
    fn apply_stages(
        &self,
        text: &[u8],
        stream: Option<Stream>,
        offset: u64,
        begun: bool,
    ) -> Result<Result<Option<Vec<u8>>, usize>, EditError> {
        let mut now = Cow::Borrowed(text);
        for (at, stage) in self.chain.stages(StageSignal::Logs) {
            let is_stream_kept = &self.is_stream_kept[at][stream.map_or(2, |stream| stream as usize)];
            let line = LineView { text: &now, stream, offset, labels: &self.views[at], is_stream_kept, max: self.max };
            if !line.matches(&stage.selector) {
                continue;
            }
            match stage.kind.line(&line)? {
                LineEdit::Drop if !begun => return Ok(Err(at)),
                LineEdit::Drop | LineEdit::Keep => {}
                LineEdit::Replace(new) => now = Cow::Owned(new),
            }
        }
        Ok(Ok(match now {
            Cow::Owned(new) => Some(new),
            Cow::Borrowed(_) => None,
        }))
    }
}
