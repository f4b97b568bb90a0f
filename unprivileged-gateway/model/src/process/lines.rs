//! Applies the stages to chunks of log files.
//!
//! A changed chunk keeps its range in the file ([`crate::envelope::FileRef::len`]); [`ProcessedLines::labels`] apply to all its lines. Partial
//! records (`P`) are matched as one line and written back as the same number of records. Where a chunk ends within a line, the decision
//! to keep or drop it holds for the rest ([`ContinuedLines`]).
//!
//! Limitation: a secret that spans two chunks is not redacted.

use super::edit::EditError;
use super::field::Field;
use super::{Compiled, DropCounts, Pairs, StagePipeline, StageSignal, Work, add};
use crate::chunk::level;
use crate::cri::{self, Stream};
use crate::labels::Labels;
use crate::metric_names::label;
use std::borrow::Cow;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Bytes of a file with what is known of them.
#[derive(Clone, Copy, Debug)]
pub struct FileChunk<'a> {
    pub raw: &'a [u8],
    /// Of the first byte, in the file.
    pub offset: u64,
    /// Whether its lines are a container runtime's records.
    pub is_pods: bool,
    /// Labels of its lines, and what else is known of them.
    pub known: &'a [(String, String)],
    /// Of the piece before it.
    pub open: ContinuedLines,
}

/// What was decided of a line that goes on in the next piece: the one without a line end, and that of each output of a container.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ContinuedLines {
    raw: Option<LineDecision>,
    parts: [Option<LineDecision>; 2],
}

impl ContinuedLines {
    /// In the file that a rotation puts in the place of this one: a line without its end has none there.
    pub fn handed_on(self) -> ContinuedLines {
        ContinuedLines { raw: None, ..self }
    }

    /// Nothing goes on.
    pub fn is_none(&self) -> bool {
        *self == ContinuedLines::default()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LineDecision {
    Kept,
    /// By this stage.
    Fallen(usize),
}

/// What a piece has become.
#[derive(Debug, Default, PartialEq)]
pub struct ProcessedLines {
    /// None: the bytes that came. Empty: nothing is left.
    pub body: Option<Vec<u8>>,
    /// What the stages wrote on all lines: a name with an empty value is a label that they are not to have.
    pub labels: Pairs,
    pub dropped: DropCounts,
    pub open: ContinuedLines,
}

/// A line of the piece: a record of a runtime, or a piece of one, or simply a line.
#[derive(Clone, Debug)]
struct Record {
    /// With its line end.
    whole: Range<usize>,
    /// What it says.
    text: Range<usize>,
}

/// What to do with a stretch of the piece.
type Edit = (Range<usize>, Vec<u8>);

impl StagePipeline {
    /// Sends bytes of a log file through the stages for logs. Errors: they would grow beyond `max` bytes.
    pub fn lines(&self, piece: &FileChunk<'_>, max: usize) -> Result<ProcessedLines, EditError> {
        let (views, labels) = self.headings(piece.known);
        let mut context = LineProcessor {
            chain: self,
            piece,
            views,
            max,
            edits: Vec::new(),
            passed: ProcessedLines::default(),
            relabelled: RefCell::default(),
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

    /// What each stage sees above the lines, and what all of them wrote there.
    fn headings(&self, known: &[(String, String)]) -> (Vec<Pairs>, Pairs) {
        let (mut now, mut written) = (known.to_vec(), Pairs::new());
        let mut views = Vec::with_capacity(self.stages.len());
        for stage in &self.stages {
            views.push(now.clone());
            if stage.over != StageSignal::Logs {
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

/// A field above the lines; empty if it is not there.
fn known<'a>(pairs: &'a [(String, String)], field: &Field) -> Option<(&'a str, &'a str)> {
    let Field::Known { attribute, also, .. } = field else { return None };
    let names = [Some(attribute.as_str()), *also];
    let find =
        |name| pairs.iter().find(|(found, _)| found == name).map(|(name, value)| (name.as_str(), value.as_str()));
    names.into_iter().flatten().find_map(find)
}

impl Compiled {
    /// What this stage writes above the lines.
    fn file_labels(&self, now: &[(String, String)]) -> Pairs {
        let value = |field: &Field| Cow::Borrowed(known(now, field).map_or("", |(_, value)| value).as_bytes());
        let look = |field: &Field| Ok::<_, std::convert::Infallible>(value(field));
        let writes = match &self.work {
            Work::Redact(redaction) => !redaction.fields.is_empty(),
            work => matches!(work, Work::Set(_) | Work::Delete(_) | Work::Rename(_) | Work::Relabel(_)),
        };
        if !writes || !matches!(self.selector.pass(look), Ok(true)) {
            return Pairs::new();
        }
        let named = |name: &str| known(now, &Field::new(name)).map(|(name, value)| (name.to_owned(), value.to_owned()));
        match &self.work {
            Work::Set(names) => names
                .iter()
                .map(|new| (named(&new.attribute).map_or(new.attribute.clone(), |(name, _)| name), new.value.clone()))
                .collect(),
            Work::Delete(names) => {
                names.iter().filter_map(|name| named(&name.attribute)).map(|(name, _)| (name, String::new())).collect()
            }
            Work::Rename(names) => {
                let moved = |name: &super::Name| {
                    let (old, value) = named(&name.attribute).filter(|(_, value)| !value.is_empty())?;
                    Some([(old, String::new()), (name.value.clone(), value)])
                };
                names.iter().filter_map(moved).flatten().collect()
            }
            Work::Redact(redaction) => now
                .iter()
                .filter_map(|(name, value)| {
                    let new = redaction.value(value.as_bytes(), |field| field.is(name.as_bytes()))?;
                    Some((name.clone(), String::from_utf8_lossy(&new).into_owned()))
                })
                .collect(),
            Work::Relabel(rules) => {
                let (before, names) = labels_of(now, None);
                let mut after = before.edit();
                rules.apply(&mut after);
                let gone = before.iter().filter(|(name, _)| after.get(name).is_empty()).map(|(name, _)| (name, ""));
                let written = after.iter().filter(|(name, value)| before.get(name) != *value);
                let own = |name: &str| names.get(name).map_or(name, |name| name).to_owned();
                written.chain(gone).map(|(name, value)| (own(name), value.to_owned())).collect()
            }
            Work::Drop(_) | Work::Sample(_) => Pairs::new(),
        }
    }
}

/// Known things as labels, and what each was called before.
fn labels_of(known: &[(String, String)], stream: Option<Stream>) -> (Labels, BTreeMap<String, &str>) {
    let names = known.iter().map(|(name, _)| (label(name), name.as_str())).collect();
    let mut labels = Labels::default().edit();
    known.iter().for_each(|(name, value)| labels.set(&label(name), value));
    stream.iter().for_each(|stream| labels.set("stream", stream.name()));
    (labels.finish(), names)
}

struct LineProcessor<'a> {
    chain: &'a StagePipeline,
    piece: &'a FileChunk<'a>,
    /// By stage: what is known of all lines.
    views: Vec<Pairs>,
    max: usize,
    edits: Vec<Edit>,
    passed: ProcessedLines,
    /// By stage and output: whether relabelling keeps its lines. It sees nothing of the line itself.
    relabelled: RefCell<BTreeMap<(usize, Option<Stream>), bool>>,
    /// Bytes of what was put in.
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
            if let Some(fate) = open.raw {
                // The rest of a line whose beginning lies in the piece before.
                self.decide(&[Record { whole, text }], None, Some(fate))?;
                open.raw = Some(fate).filter(|_| end.is_none());
                continue;
            }
            let line = raw.get(text.clone()).unwrap_or_default();
            let record = if self.piece.is_pods { cri::parse(line) } else { None };
            let Some(record) = record else {
                let fate = self.decide(&[Record { whole, text }], None, None)?;
                open.raw = Some(fate).filter(|_| end.is_none());
                continue;
            };
            text.start = text.end - record.content.len();
            let stream = record.stream as usize;
            waiting[stream].push(Record { whole, text });
            if end.is_none() || !record.partial {
                let pieces = std::mem::take(&mut waiting[stream]);
                let fate = self.decide(&pieces, Some(record.stream), open.parts[stream].take())?;
                open.raw = Some(fate).filter(|_| end.is_none());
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
        let place = pieces.first().map_or(0, |piece| piece.whole.start) as u64;
        let new = match before {
            Some(LineDecision::Fallen(stage)) => Err(stage),
            _ => self.through(&text, stream, self.piece.offset.wrapping_add(place), before.is_some())?,
        };
        match new {
            Err(stage) => {
                let ended = pieces.iter().filter(|piece| slice(&piece.whole).ends_with(b"\n")).count();
                // A piece without any line end counts as one record.
                let alone = ended == 0 && memchr::memchr(b'\n', raw).is_none();
                add(&mut self.passed.dropped, stage, u32::try_from(ended.max(alone.into())).unwrap_or(u32::MAX));
                self.edits.extend(pieces.iter().map(|piece| (piece.whole.clone(), Vec::new())));
                return Ok(LineDecision::Fallen(stage));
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

    /// `Err`: it falls, by this stage. `begun`: the line's beginning is written down, so it can only be blacked out.
    fn through(
        &self,
        text: &[u8],
        stream: Option<Stream>,
        place: u64,
        begun: bool,
    ) -> Result<Result<Option<Vec<u8>>, usize>, EditError> {
        let mut now = Cow::Borrowed(text);
        for (at, stage) in self.chain.stages(StageSignal::Logs) {
            let view = self.views.get(at).map_or(&[][..], Vec::as_slice);
            let new = {
                let get = |field: &Field| {
                    Ok::<_, EditError>(Cow::Borrowed(match field {
                        Field::Line => &now[..],
                        Field::Level => level::detect(&now).unwrap_or_default().as_bytes(),
                        field if field.is(b"stream") => stream.map_or("", Stream::name).as_bytes(),
                        field => known(view, field).map_or("", |(_, value)| value).as_bytes(),
                    }))
                };
                let falls = match &stage.work {
                    _ if !stage.selector.pass(get)? => continue,
                    Work::Drop(tests) => !begun && tests.pass(get)?,
                    Work::Sample(below) => !begun && xxh3_64_with_seed(&now, place) >= *below,
                    Work::Relabel(rules) => {
                        let judge = || rules.apply(&mut labels_of(view, stream).0.edit());
                        !begun && !*self.relabelled.borrow_mut().entry((at, stream)).or_insert_with(judge)
                    }
                    _ => false,
                };
                if falls {
                    return Ok(Err(at));
                }
                match &stage.work {
                    Work::Redact(redaction) => redaction.line(&now, self.max)?,
                    _ => None,
                }
            };
            if let Some(new) = new {
                now = Cow::Owned(new);
            }
        }
        Ok(Ok(match now {
            Cow::Owned(new) => Some(new),
            Cow::Borrowed(_) => None,
        }))
    }
}
