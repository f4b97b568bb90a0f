//! Applies a file's parser and the stages to its records.
//!
//! Most stages that write labels give the same result for all records of a file. [`FileRules`] computes that result
//! once, and it is stored with the frame. Only a stage that depends on the record, or that concerns one of the record's
//! own fields, runs again for each record.
//!
//! A record inherits the labels of its file. A label of its own overrides the file's, and an empty one hides it.

use crate::effect::Effect;
use crate::forms::{FrameFields, LOST_FIELDS, LineEdit, LineRecord, OwnPart, STREAM};
use crate::label_editor::LabelStage;
use crate::tally::RuleTally;
use crate::{Pairs, Rule, StagePipeline, StageSignal, Tally};
use expression::Arena;
use logs::chunk::assemble::{AssemblyRules, stream_index};
use logs::chunk::split::Wrapping;
use logs::level::NO_LEVEL;
use logs::multiline::{self, Multiline};
use logs::parse::{Explanation, Failure, History, Origin, Parsed, Parser};
use logs::record::{Fields, Record};
use logs::time::Reference;
use model::aliases::is_same;
use std::borrow::Cow;
use std::cell::{OnceCell, RefCell};
use std::sync::Arc;
use xxhash_rust::xxh3::xxh3_64;

/// The file whose records are processed.
#[derive(Clone, Copy, Debug, Default)]
pub struct FileSource<'a> {
    pub frame: FrameFields<'a>,
    /// Whether its records can have labels and metadata of their own without a parser, as pushed records can.
    pub has_fields: bool,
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
    arena: RefCell<Arena>,
}

struct FileStage<'a> {
    rule: &'a Rule,
    /// The file's labels before this stage.
    labels: Pairs,
    selected: Selected,
    /// Whether the stage changes the file's labels.
    changes_file: bool,
    /// What the stage does to the records that have no field which it concerns, by [`stream_index`].
    stream_edits: [OnceCell<LineEdit>; 3],
}

/// Which records of a file the `where` of a stage selects, judged by the file's labels.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Selected {
    All,
    Nothing,
    DependsOnRecord,
}

impl<'a> FileStage<'a> {
    /// `has_fields` says that the records may have labels or fields of their own when they reach the stage.
    fn new(rule: &'a Rule, frame: FrameFields<'_>, labels: Pairs, has_fields: bool) -> FileStage<'a> {
        let all_records = LineRecord { frame, labels: &labels, own: OwnPart::Unknown { has_fields } };
        let selected = match rule.selects(&all_records) {
            Ok(true) => Selected::All,
            Ok(false) => Selected::Nothing,
            // The condition fails if it needs a field that differs between the records.
            Err(_) => Selected::DependsOnRecord,
        };
        FileStage { rule, labels, selected, changes_file: false, stream_edits: Default::default() }
    }

    /// Returns the stage's parser if it has `multiline` and selects the file. Lines are joined before any record
    /// exists, so the file's labels alone decide.
    fn joining_parser(&self, frame: FrameFields<'_>) -> Option<&'a Parser> {
        let parser = self.rule.kind.parser().filter(|parser| parser.multiline().is_some())?;
        let file = LineRecord { frame, labels: &self.labels, own: OwnPart::Absent };
        if self.rule.selects(&file) == Ok(true) { Some(parser) } else { None }
    }

    /// Whether `where` selects a record. The decision for the file holds unless the record has labels of its own.
    #[inline]
    fn selects(&self, draft: &Draft<'_>, frame: FrameFields<'_>, tally: &mut RuleTally<'_>) -> bool {
        if self.selected == Selected::DependsOnRecord || !draft.record.labels.is_empty() {
            return tally.selects(&draft.as_record(frame, &self.labels));
        }
        self.selected == Selected::All
    }

    /// Whether it may give a record labels or fields that its file does not have.
    fn may_add_fields(&self) -> bool {
        let rule = self.rule;
        match self.selected {
            Selected::Nothing => false,
            Selected::All => {
                rule.kind.makes_fields() || rule.kind.as_label_stage().is_some_and(|it| it.concerns(STREAM))
            }
            // What a stage writes to only some records becomes their own. One that cannot drop is assumed to write.
            Selected::DependsOnRecord => rule.kind.makes_fields() || !rule.can_drop() || rule.writes_labels,
        }
    }
}

/// A record while the stages work on it.
#[derive(Clone, Debug)]
pub struct Draft<'a> {
    pub record: Record<'a>,
    /// The file offset of the record, or its time if it has no file. Sampling tells equal lines apart by it.
    pub offset: u64,
    /// The time that the record had before it was parsed.
    pub reference: Reference,
    pub own_time: Option<u64>,
    /// Whether a parser has looked for the record's own time.
    pub wants_time: bool,
    /// The parsed fields that are not stored.
    pub(crate) matched: Fields<'static>,
    /// What the earlier records of its stream have shown to the first parser. The caller carries it to the next record.
    pub history: History,
    /// How the parsers have read it, if any has.
    pub explanation: Option<Explanation>,
}

impl<'a> Draft<'a> {
    #[inline]
    pub fn new(record: Record<'a>, offset: u64, received_at: u64) -> Draft<'a> {
        let reference =
            Reference { at: record.at, is_of_writing: record.stream.is_some(), ..Reference::of_receipt(received_at) };
        Draft {
            record,
            offset,
            reference,
            own_time: None,
            wants_time: false,
            matched: Fields::default(),
            history: History::default(),
            explanation: None,
        }
    }

    /// Returns the draft of a record that comes from no file, and has the time that its sender gave it.
    #[inline]
    pub fn received(record: Record<'a>, received_at: u64) -> Draft<'a> {
        let reference = Reference { at: record.at, is_of_writing: true, ..Reference::of_receipt(received_at) };
        Draft { reference, offset: record.at, ..Draft::new(record, 0, received_at) }
    }

    /// Whether no stage has given the record another time.
    pub fn has_first_time(&self) -> bool {
        self.own_time.is_none() && self.record.at == self.reference.at
    }

    /// `labels` are those of its file.
    #[inline]
    pub(crate) fn as_record<'r>(&'r self, frame: FrameFields<'r>, labels: &'r [(String, String)]) -> LineRecord<'r> {
        let at = self.own_time.unwrap_or(self.record.at);
        LineRecord { frame, labels, own: OwnPart::Line { record: &self.record, parsed: &self.matched, at } }
    }

    /// Only the first parser has a history, because the later ones read other texts.
    pub(crate) fn history_for_next_parser(&self) -> History {
        if self.explanation.is_none() { self.history } else { History::default() }
    }

    /// Returns the level that the sender or a parser has given the record, unless that is a guess.
    pub(crate) fn known_level(&self) -> Option<&'static str> {
        let is_guess = self.explanation.is_some_and(|explanation| explanation.level == Origin::Guess);
        self.record.parsed_level.filter(|level| *level != NO_LEVEL && !is_guess)
    }

    /// Takes over what a parser has read.
    #[inline]
    pub(crate) fn merge(&mut self, parser: &Parser, parsed: Parsed, history: History) {
        self.explanation = Some(match self.explanation {
            None => {
                self.history = history;
                parsed.explanation
            }
            Some(earlier) => earlier.followed_by(parsed.explanation),
        });
        let record = &mut self.record;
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
    /// Whether any stage has `multiline`.
    pub fn joins_lines(&self) -> bool {
        self.rules_of(StageSignal::Logs).any(|rule| rule.kind.parser().is_some_and(|it| it.multiline().is_some()))
    }

    /// Prepares the stages for logs for one file.
    pub fn for_file<'a>(&'a self, source: FileSource<'a>) -> FileRules<'a> {
        let mut current = source.known.to_vec();
        let mut written = Pairs::new();
        let mut stages = Vec::new();
        let mut has_fields = source.has_fields || source.parser.is_some();
        let mut joining = None;
        for rule in self.rules_of(StageSignal::Logs) {
            let mut stage = FileStage::new(rule, source.frame, current.clone(), has_fields);
            joining = joining.or(stage.joining_parser(source.frame));
            has_fields |= stage.may_add_fields();
            if stage.selected == Selected::All {
                let changes = rule.kind.labels(&current, source.frame);
                stage.changes_file = !changes.is_empty();
                overwrite(&mut current, &changes);
                overwrite(&mut written, &changes);
            }
            stages.push(stage);
        }

        // The pod's annotation outranks the stages, which outrank the source's configured parser.
        let joining = if source.is_annotated { source.parser } else { joining.or(source.parser) };
        let scope =
            ["namespace", "job"].into_iter().find_map(|name| source.known.iter().find(|(found, _)| found == name));
        // Files with neither label share the scope 0.
        let scope = scope.map_or(0, |(_, value)| xxh3_64(value.as_bytes()));
        FileRules { pipeline: self, source, stages, after: current, written, joining, scope, arena: RefCell::default() }
    }
}

/// Appends each change to the labels, and removes any earlier label with its name.
fn overwrite(labels: &mut Pairs, changes: &[(String, String)]) {
    for (name, value) in changes {
        labels.retain(|(existing, _)| existing != name);
        labels.push((name.clone(), value.clone()));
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

    pub fn multiline(&self) -> Option<&'a Multiline> {
        self.joining.and_then(Parser::multiline)
    }

    /// Whether lines are joined without a pattern of the user. Of the records that senders push, only those of syslog
    /// are joined, and on TCP also without `multiline`.
    fn joins_by_guess(&self) -> bool {
        let is_syslog = self.source.frame.source.starts_with("syslog/");
        match self.multiline() {
            Some(multiline) => {
                matches!(multiline.rule, multiline::Rule::Auto) && (is_syslog || !self.source.has_fields)
            }
            None => is_syslog,
        }
    }

    /// Returns the parser that joins lines, or else the source's. Without one, each line is a record as it is.
    pub(crate) fn joining(&self) -> Option<&'a Parser> {
        self.joining
    }

    /// Applies the parser and the stages. Returns `false` if a stage drops the record.
    #[inline]
    pub fn apply(&self, draft: &mut Draft<'_>, tally: &mut Tally) -> bool {
        if let Some(parser) = self.source.parser.filter(|parser| parser.reads_fields()) {
            let reference = Reference { is_placeholder: self.pipeline.has_placeholder_times, ..draft.reference };
            let mut history = draft.history;
            let parsed = parser.parse(&draft.record.text, reference, None, &mut history);
            if let Some(failure) = parsed.failure {
                tally.fail(parser.name(), failure);
            }
            draft.merge(parser, parsed, history);
            if self.source.is_annotated {
                self.protect_file_labels(&mut draft.record);
            }
        }
        self.apply_stages(draft, tally)
    }

    /// Applies stages that drop nothing to a stored record. The parser only lets their conditions read its fields.
    pub fn apply_to_stored<'r>(&self, record: Record<'r>) -> Record<'r> {
        let mut draft = Draft::received(record, self.source.frame.received_at);
        if let Some(parser) = self.source.parser.filter(|parser| parser.reads_fields()) {
            draft.matched = fields_of_stored(parser, &draft.record.text);
        }
        self.apply_stages(&mut draft, &mut Tally::default());
        draft.record
    }

    pub(crate) fn mark(&self) -> &Arc<[u32]> {
        &self.pipeline.mark
    }

    #[inline(always)]
    fn apply_stages(&self, draft: &mut Draft<'_>, tally: &mut Tally) -> bool {
        for (at, stage) in self.stages.iter().enumerate() {
            let labels_after = self.stages.get(at + 1).map_or(&self.after, |next| &next.labels);
            if self.apply_stage(stage, labels_after, draft, tally) == Effect::Dropped {
                return false;
            }
        }
        if !draft.record.labels.is_empty() {
            self.limit_label_values(draft, tally);
        }
        true
    }

    /// Applies one stage to a record if it selects it, and counts the effect.
    #[inline]
    fn apply_stage(
        &self,
        stage: &FileStage<'_>,
        labels_after: &Pairs,
        draft: &mut Draft<'_>,
        tally: &mut Tally,
    ) -> Effect {
        let FileStage { rule, labels, selected, changes_file, stream_edits } = stage;
        let frame = FrameFields { received_at: draft.reference.received_at, ..self.source.frame };
        let mut tally = tally.of_rule(rule);
        if !stage.selects(draft, frame, &mut tally) {
            tally.count(Effect::Unmatched, 1);
            return Effect::Unmatched;
        }

        let mut line = LineView {
            stream_edit: &stream_edits[stream_index(draft.record.stream)],
            draft,
            labels,
            labels_after,
            frame,
            parser: self.source.parser,
            arena: &mut self.arena.borrow_mut(),
            is_file_selected: *selected == Selected::All,
            tally,
        };
        let mut effect = rule.kind.line(&mut line);
        // A guess may have joined unrelated lines, which must not be dropped with the record.
        if effect == Effect::Dropped && self.joins_by_guess() {
            effect = line.drop_matching_lines();
        }

        if effect != Effect::Dropped && *changes_file {
            effect = Effect::Changed;
        }
        line.tally.count(effect, 1);
        effect
    }

    /// Keeps a field that has the name of one of the file's labels as metadata, with the suffix that Loki uses.
    fn protect_file_labels(&self, record: &mut Record<'_>) {
        let is_taken = |name: &str| {
            name == STREAM || self.source.known.iter().any(|(own, _)| is_same(own, name) || is_same(name, own))
        };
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

/// Applies a stage's changes to one record. An empty value removes a label.
/// `file_labels` are the file's labels after the stage.
fn write_labels(record: &mut Record<'_>, changes: Pairs, file_labels: &[(String, String)]) {
    // Metadata stays metadata when it is renamed. Renaming `a=1` to `b` arrives as the changes `a=` and `b=1`,
    // so only the value connects the two names.
    let removed = changes.iter().filter(|(_, value)| value.is_empty());
    let removed_metadata_values: Vec<Vec<u8>> =
        removed.filter_map(|(name, _)| Some(record.metadata.get(name.as_bytes())?.into())).collect();
    for (name, value) in &changes {
        let file_value = file_labels.iter().find(|(found, _)| found == name).map_or("", |(_, value)| value);
        let is_inherited = file_value == value;
        let name = name.as_bytes();
        let value = value.as_bytes();
        let is_metadata = record.metadata.get(name).is_some() || removed_metadata_values.iter().any(|old| old == value);
        record.labels.remove(name);
        record.metadata.remove(name);
        // The record inherits this value from its file, and needs no copy.
        if is_inherited {
            continue;
        }
        if is_metadata && !value.is_empty() {
            record.metadata.set(name, value);
        } else {
            // An empty value gets here only if the file still has the label. It is stored to hide that one.
            record.labels.set(name, value);
        }
    }
}

/// One record as a stage sees it.
pub(crate) struct LineView<'v, 'a> {
    pub(crate) draft: &'v mut Draft<'a>,
    /// The file's labels and metadata before the stage, and after it.
    pub(crate) labels: &'v [(String, String)],
    labels_after: &'v [(String, String)],
    pub(crate) frame: FrameFields<'v>,
    /// The parser of the source.
    pub(crate) parser: Option<&'v Parser>,
    pub(crate) arena: &'v mut Arena,
    /// Whether the stage has been applied to the file's labels.
    pub(crate) is_file_selected: bool,
    stream_edit: &'v OnceCell<LineEdit>,
    pub(crate) tally: RuleTally<'v>,
}

impl<'a> LineView<'_, 'a> {
    /// Returns a copy of the record to which the rule's later `redact` stages have been applied, if there are any.
    pub(crate) fn redacted(&self) -> Option<Draft<'a>> {
        let redactions = &self.tally.rule.later_redactions;
        if redactions.is_empty() {
            return None;
        }

        let LineView { labels, frame, parser, stream_edit, .. } = *self;
        let mut draft = self.draft.clone();
        let mut uncounted = Tally::default();
        for rule in redactions {
            let mut tally = uncounted.of_rule(rule);
            if tally.selects(&draft.as_record(frame, labels)) {
                let arena = &mut Arena::default();
                rule.kind.line(&mut LineView {
                    draft: &mut draft,
                    labels,
                    labels_after: labels,
                    frame,
                    parser,
                    arena,
                    is_file_selected: false,
                    stream_edit,
                    tally,
                });
            }
        }
        Some(draft)
    }

    /// Changes labels or metadata for this record. An empty value removes one.
    pub(crate) fn set_labels(&mut self, changes: Pairs) {
        if !changes.is_empty() {
            write_labels(&mut self.draft.record, changes, self.labels_after);
        }
    }

    /// Applies a stage to the record's labels and metadata, as far as its result for the file does not cover them.
    #[inline]
    pub(crate) fn edit_labels(&mut self, stage: &dyn LabelStage) -> Effect {
        let record = &self.draft.record;
        let mut keys = record.labels.iter().chain(record.metadata.iter());
        let is_plain = self.is_file_selected && !keys.any(|(key, _)| stage.concerns(key));
        drop(keys);
        let compute = || LineEdit::new(stage, self.labels, self.labels_after, record);
        let edit = if is_plain { Cow::Borrowed(self.stream_edit.get_or_init(compute)) } else { Cow::Owned(compute()) };

        let kind = &self.tally.rule.kind;
        if edit.is_dropped {
            let record = self.draft.as_record(self.frame, self.labels);
            if !kind.is_drop_undecided(self.frame, &record, &mut self.tally) {
                return Effect::Dropped;
            }
        }
        edit.apply(&mut self.draft.record);
        if edit.has_changed { Effect::Changed } else { kind.effect_without_change() }
    }

    /// Drops the record, except for the lines that the rule must spare.
    fn drop_matching_lines(&mut self) -> Effect {
        let spared = self.tally.rule.spared(&self.draft.as_record(self.frame, self.labels), &self.draft.record.text);
        let record = &mut self.draft.record;
        match spared {
            None => Effect::Dropped,
            Some(spared) if spared.text == *record.text => Effect::Unmatched,
            Some(spared) => {
                self.tally.all.fail(&self.tally.rule.name, Failure::LinesDropped);
                record.parsed_level = spared.level.or(record.level());
                record.text = spared.text.into();
                Effect::Changed
            }
        }
    }
}

/// Returns the fields that conditions see in a text which has been stored after this parser.
pub(crate) fn fields_of_stored(parser: &Parser, text: &[u8]) -> Fields<'static> {
    let mut fields = Fields::default();
    if parser.settings().line.is_some() {
        fields.set(LOST_FIELDS, b"true");
        return fields;
    }

    let Parsed { labels, metadata, matched, .. } =
        parser.parse(text, Reference::of_receipt(0), None, &mut History::default());
    for found in [labels, metadata, matched] {
        fields.extend(found);
    }
    fields
}
