//! Applies a file's parser and the stages to its records.
//!
//! Most stages that write labels give the same result for all records of a file. [`FileRules`] computes that result
//! once, and it is stored with the frame. Only a stage that depends on the record, or that concerns one of the record's
//! own fields, runs again for each record.
//!
//! Invariant: a name is looked up in the record's labels, the file's labels, the record's metadata and its other
//! fields, in this order. The text of a line can therefore not hide the namespace that it comes from.

use crate::field::{Conditions, Field};
use crate::{CompiledStage, Pairs, StagePipeline, StageSignal, Tally};
use logs::chunk::assemble::{AssemblyRules, stream_index};
use logs::chunk::split::Wrapping;
use logs::cri::Stream;
use logs::multiline::Multiline;
use logs::parse::{Failure, Parsed, Parser};
use logs::record::{Fields, Record};
use logs::time::Reference;
use std::borrow::Cow;
use std::cell::OnceCell;
use std::convert::Infallible;
use xxhash_rust::xxh3::xxh3_64;

/// The file whose records are processed.
#[derive(Clone, Copy, Debug)]
pub struct FileSource<'a> {
    /// Whether its lines are a container runtime's records.
    pub is_pods: bool,
    /// The labels and metadata that all its records share.
    pub known: &'a [(String, String)],
    pub parser: Option<&'a Parser>,
    /// Whether the pod's annotation has chosen the parser. Its fields then cannot replace the file's labels.
    pub is_annotated: bool,
}

/// Everything that applies to the records of one file at one time.
pub struct FileRules<'a> {
    pipeline: &'a StagePipeline,
    source: FileSource<'a>,
    stages: Vec<FileStage<'a>>,
    /// The file's labels after the last stage.
    after: Pairs,
    /// The labels that the stages set on all records; an empty value removes a label.
    written: Pairs,
    /// The parser that says how lines are joined.
    joining: Option<&'a Parser>,
    /// Identifies the namespace or the set of files, which has its own limit of label values.
    scope: u64,
}

struct FileStage<'a> {
    stage: &'a CompiledStage,
    /// The file's labels before this stage.
    labels: Pairs,
    /// Whether `where` selects the file, or `None` if that depends on the record.
    is_selected: Option<bool>,
    /// A decision of the stage that is the same for all records of a stream.
    is_stream_kept: [OnceCell<bool>; 3],
}

/// A record while the stages work on it.
#[derive(Debug)]
pub struct Draft<'a> {
    pub record: Record<'a>,
    /// The file offset of the record.
    pub offset: u64,
    /// The time that the record had before it was parsed.
    pub reference: Reference,
    pub own_time: Option<u64>,
    /// Whether a parser has looked for the record's own time.
    pub wants_time: bool,
    /// The parsed fields that are not stored.
    pub(crate) matched: Fields<'static>,
}

impl<'a> Draft<'a> {
    #[inline]
    pub fn new(record: Record<'a>, offset: u64, received_at: u64) -> Draft<'a> {
        let reference = Reference { at: record.at, is_of_writing: record.stream.is_some(), received_at };
        Draft { record, offset, reference, own_time: None, wants_time: false, matched: Fields::default() }
    }

    /// Returns the draft of a record that comes from no file, and has the time that its sender gave it.
    #[inline]
    pub fn received(record: Record<'a>, received_at: u64) -> Draft<'a> {
        let reference = Reference { at: record.at, is_of_writing: true, received_at };
        Draft { reference, offset: record.at, ..Draft::new(record, 0, received_at) }
    }

    pub(crate) fn get<'v>(&'v self, labels: &'v [(String, String)], field: &Field) -> &'v [u8] {
        record_field(&self.record, labels, &self.matched, field)
    }

    /// Takes over what a parser has read.
    #[inline]
    pub(crate) fn merge(&mut self, parser: &Parser, parsed: Parsed, tally: &mut Tally) {
        let record = &mut self.record;
        if let Some(failure) = parsed.failure {
            tally.fail(parser.name(), failure);
        }
        record.parsed_level = parsed.level.or(record.parsed_level);
        record.trace_id = parsed.trace_id.or(record.trace_id);
        record.span_id = parsed.span_id.or(record.span_id);
        if let Some(line) = parsed.line {
            // The level may stand in the part of the line that is removed.
            record.parsed_level = record.level();
            record.text = Cow::Owned(line);
        }
        self.own_time = parsed.at.or(self.own_time);
        self.wants_time |= parser.reads_time();
        record.labels.extend(parsed.labels);
        record.metadata.extend(parsed.metadata);
        self.matched.extend(parsed.matched);
    }
}

impl StagePipeline {
    /// Prepares the stages for logs for one file.
    pub fn for_file<'a>(&'a self, source: FileSource<'a>) -> FileRules<'a> {
        let mut current = source.known.to_vec();
        let mut written = Pairs::new();
        let mut stages = Vec::new();
        let mut has_fields = source.parser.is_some();
        let mut joining = None;
        for stage in self.stages(StageSignal::Logs) {
            let value = |field: &Field| file_label(&current, field).map(|(_, value)| value);
            let is_of_file = |field: &Field| {
                matches!(field, Field::Attribute { .. })
                    && !field.is(b"stream")
                    && (!has_fields || value(field).is_some())
            };
            let get = |field: &Field| Ok::<_, Infallible>(value(field).unwrap_or_default().as_bytes().into());
            let selects_file = stage.selector.pass(get) == Ok(true);
            let is_selected = stage.selector.fields().all(is_of_file).then_some(selects_file);
            let parser = stage.kind.parser();
            joining = joining.or(parser.filter(|parser| selects_file && parser.multiline().is_some()));
            has_fields |=
                is_selected != Some(false) && parser.is_some() || is_selected.is_none() && stage.writes_labels;
            stages.push(FileStage { stage, labels: current.clone(), is_selected, is_stream_kept: Default::default() });
            for (name, value) in if is_selected == Some(true) { stage.kind.labels(&current) } else { Pairs::new() } {
                for pairs in [&mut current, &mut written] {
                    pairs.retain(|(existing, _)| *existing != name);
                    pairs.push((name.clone(), value.clone()));
                }
            }
        }
        let joining = if source.is_annotated { source.parser } else { joining.or(source.parser) };
        let scope =
            ["namespace", "job"].into_iter().find_map(|name| source.known.iter().find(|(found, _)| found == name));
        let scope = scope.map_or(0, |(_, value)| xxh3_64(value.as_bytes()));
        FileRules { pipeline: self, source, stages, after: current, written, joining, scope }
    }
}

impl<'a> FileRules<'a> {
    pub fn assembly(&self) -> AssemblyRules<'a> {
        let is_pods = self.source.is_pods;
        let wrapping = match self.source.parser {
            Some(parser) if parser.settings().unwrap => Wrapping::Any { is_pods },
            _ if is_pods => Wrapping::Cri,
            _ => Wrapping::None,
        };
        AssemblyRules { wrapping, multiline: self.multiline() }
    }

    /// Returns the labels to store with a frame: `chosen`, overridden by those that the stages set on all records.
    pub fn labels_over(&self, chosen: &[(String, String)]) -> Pairs {
        let kept = chosen.iter().filter(|(name, _)| self.written.iter().all(|(written, _)| written != name));
        kept.chain(&self.written).cloned().collect()
    }

    pub(crate) fn multiline(&self) -> Option<&'a Multiline> {
        self.joining.and_then(Parser::multiline)
    }

    /// Returns the parser that joins lines, or else the source's. Without one, each line is a record as it is.
    pub(crate) fn joining(&self) -> Option<&'a Parser> {
        self.joining
    }

    /// Whether a parser may give the records a time, a stream or a text that the lines of the file do not show.
    pub(crate) fn has_parser(&self) -> bool {
        let parses = |stage: &FileStage<'_>| stage.is_selected != Some(false) && stage.stage.kind.parser().is_some();
        self.joining.is_some() || self.stages.iter().any(parses)
    }

    /// Applies the parser and the stages. Returns `false` if a stage drops the record.
    #[inline]
    pub fn apply(&self, draft: &mut Draft<'_>, tally: &mut Tally) -> bool {
        if let Some(parser) = self.source.parser.filter(|parser| parser.reads_fields()) {
            draft.merge(parser, parser.parse(&draft.record.text, draft.reference), tally);
            if self.source.is_annotated {
                self.protect_file_labels(&mut draft.record);
            }
        }
        for (at, FileStage { stage, labels, is_selected, is_stream_kept }) in self.stages.iter().enumerate() {
            let is_stream_kept = &is_stream_kept[stream_index(draft.record.stream)];
            let mut line = LineView { draft, labels, is_stream_kept, tally };
            let has_own_labels = !line.draft.record.labels.is_empty();
            if !is_selected.filter(|_| !has_own_labels).unwrap_or_else(|| line.matches(&stage.selector)) {
                continue;
            }
            if let LineEdit::Drop = stage.kind.line(&mut line) {
                tally.count_drops(&stage.name, 1);
                return false;
            }
            let record = &line.draft.record;
            let concerns_own =
                || record.labels.iter().chain(record.metadata.iter()).any(|(name, _)| stage.kind.concerns(name));
            if stage.writes_labels && (*is_selected != Some(true) || concerns_own()) {
                let changes = stage.kind.labels(&line.all_labels());
                let shared = self.stages.get(at + 1).map_or(&self.after, |next| &next.labels);
                write_labels(&mut draft.record, changes, shared);
            }
        }
        if !draft.record.labels.is_empty() {
            self.limit_label_values(draft, tally);
        }
        true
    }

    /// Keeps a field that has the name of one of the file's labels as metadata, with the suffix that Loki uses.
    fn protect_file_labels(&self, record: &mut Record<'_>) {
        let is_taken = |name: &str| name == "stream" || file_label(self.source.known, &Field::new(name)).is_some();
        let own = record.labels.iter().chain(record.metadata.iter());
        for (name, value) in owned(own.filter(|(name, _)| is_taken(name))) {
            record.labels.remove(name.as_bytes());
            record.metadata.remove(name.as_bytes());
            record.metadata.set(format!("{name}_extracted").as_bytes(), value.as_bytes());
        }
    }

    /// Turns a label into metadata if it has too many values.
    fn limit_label_values(&self, draft: &mut Draft<'_>, tally: &mut Tally) {
        let record = &mut draft.record;
        let values = &self.pipeline.label_values;
        let is_refused = |(name, value): &(&[u8], &[u8])| !values.admit(self.scope, name, value, tally.now);
        if !record.labels.pairs().any(|pair| is_refused(&pair)) {
            return;
        }
        let refused = record.labels.pairs().filter(is_refused).map(|(name, value)| (name.to_vec(), value.to_vec()));
        for (name, value) in refused.collect::<Vec<_>>() {
            record.labels.remove(&name);
            record.metadata.set(&name, &value);
            tally.fail(values.name(), Failure::LabelValues);
        }
    }
}

fn owned<'a>(pairs: impl Iterator<Item = (&'a str, &'a str)>) -> Pairs {
    pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

/// Applies a stage's changes to one record. `shared` holds the file's labels after the stage.
fn write_labels(record: &mut Record<'_>, changes: Pairs, shared: &[(String, String)]) {
    // Metadata stays metadata when it is renamed.
    let removed = changes.iter().filter(|(_, value)| value.is_empty());
    let renamed: Vec<Vec<u8>> =
        removed.filter_map(|(name, _)| Some(record.metadata.get(name.as_bytes())?.into())).collect();
    for (name, value) in &changes {
        let shared = shared.iter().find(|(found, _)| found == name).map_or("", |(_, value)| value);
        let is_shared = shared == value;
        let name = name.as_bytes();
        let value = value.as_bytes();
        let is_metadata = record.metadata.get(name).is_some() || renamed.iter().any(|old| old == value);
        record.labels.remove(name);
        record.metadata.remove(name);
        match () {
            () if is_shared => {}
            () if is_metadata && !value.is_empty() => record.metadata.set(name, value),
            () => record.labels.set(name, value),
        }
    }
}

/// Finds the name and value of a field among a file's labels.
pub(crate) fn file_label<'a>(pairs: &'a [(String, String)], field: &Field) -> Option<(&'a str, &'a str)> {
    let find =
        |name| pairs.iter().find(|(found, _)| found == name).map(|(name, value)| (name.as_str(), value.as_str()));
    field.names().find_map(find)
}

/// Returns a field of a record. `labels` are those of its file, and `matched` are its fields that are not stored.
pub(crate) fn record_field<'a>(
    record: &'a Record<'_>,
    labels: &'a [(String, String)],
    matched: &'a Fields<'_>,
    field: &Field,
) -> &'a [u8] {
    fn own<'f>(fields: &'f Fields<'_>, field: &Field) -> Option<&'f [u8]> {
        field.names().find_map(|name| fields.get(name.as_bytes()))
    }
    let stream = record.stream.filter(|_| field.is(b"stream")).map(Stream::name);
    let shared =
        || stream.or_else(|| file_label(labels, field).map(|(_, value)| value).filter(|value| !value.is_empty()));
    match field {
        Field::Line => &record.text,
        Field::Level => record.level().unwrap_or_default().as_bytes(),
        _ => {
            let label = own(&record.labels, field).or_else(|| shared().map(str::as_bytes));
            label.or_else(|| own(&record.metadata, field)).or_else(|| own(matched, field)).unwrap_or_default()
        }
    }
}

/// One record as a stage sees it.
pub(crate) struct LineView<'v, 'a> {
    pub(crate) draft: &'v mut Draft<'a>,
    /// The file's labels and metadata.
    pub(crate) labels: &'v [(String, String)],
    /// Caches a decision that is the same for all records of this stream that have no fields.
    pub(crate) is_stream_kept: &'v OnceCell<bool>,
    pub(crate) tally: &'v mut Tally,
}

impl LineView<'_, '_> {
    pub(crate) fn get(&self, field: &Field) -> &[u8] {
        self.draft.get(self.labels, field)
    }

    pub(crate) fn matches(&self, conditions: &Conditions) -> bool {
        conditions.pass(|field| Ok::<_, Infallible>(self.get(field).into())) == Ok(true)
    }

    /// Returns the labels and metadata of the record and of its file, each name once.
    pub(crate) fn all_labels(&self) -> Pairs {
        let record = &self.draft.record;
        let shared = self.labels.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let mut all = Pairs::new();
        for (name, value) in record.labels.iter().chain(record.metadata.iter()).chain(shared) {
            if all.iter().all(|(existing, _)| existing != name) {
                all.push((name.to_owned(), value.to_owned()));
            }
        }
        all
    }
}

/// The effect of one stage on one record, besides the changes that it makes.
pub(crate) enum LineEdit {
    Keep,
    Drop,
}
