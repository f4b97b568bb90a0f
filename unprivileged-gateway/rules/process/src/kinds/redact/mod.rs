//! The `redact` stage replaces secrets with a text or a hash.
//!
//! Invariants: a secret that a rule names is replaced wherever it stands in the record, and a text that cannot be
//! redacted is replaced as a whole. Limitation: the keys of attributes are not redacted.
//!
//! This file passes each value of a record to a [`Hiding`]. If that finds a secret, a second pass hides its copies.

mod hiding;
mod rules;

pub use rules::{Hasher, Replacement, Secret};

use super::{Effect, StageKind};
use crate::Pairs;
use crate::StageSignal;
use crate::attributes::{AttributeEdit, any_text, text_of};
use crate::check::StageValidator;
use crate::forms::{FrameFields, RecordView};
use crate::lines::LineView;
use crate::otlp::{AttributeRewrite, GroupPass, List};
use crate::secrets::otlp::{Edited, Editing, Role, ValueEditor, edit_pairs, edit_record, edit_text};
use crate::secrets::places::Parsers;
use crate::series::SeriesView;
use crate::tally::RuleTally;
use hiding::Hiding;
use logs::parse::{ORIGINAL_LINE, Parser};
use logs::record::Fields;
use model::any_value::Any;
use model::edit::{EditError, FieldEdit, edit, edit_each};
use model::labels::NAME;
use model::proto::otlp::{instrumentation_scope, log_record, metric};
use model::proto::remote_write::{exemplar, label};
use rules::Rules;
use std::collections::BTreeMap;

#[derive(Debug)]
pub(super) struct Redaction {
    rules: Rules,
    /// The parsers of the earlier stages.
    parsers: Vec<Parser>,
}

impl Redaction {
    pub(super) fn new(secrets: &[(String, Secret)], with: &Replacement, check: &mut StageValidator<'_>) -> Redaction {
        let parsers = if check.signal() == StageSignal::Logs { check.parsers.to_vec() } else { Vec::new() };
        Redaction { rules: Rules::new(secrets, with, check), parsers }
    }

    /// Starts the redaction of one record. `of_source` is the parser of a line's source, and `None` for anything else.
    fn hiding<'r>(&'r self, of_source: Option<&'r Parser>) -> Hiding<'r> {
        Hiding::new(&self.rules, Parsers { of_source, of_stages: &self.parsers })
    }

    /// An expression for `line` may match the JSON form of a structured body and none of its strings. The body then
    /// becomes that JSON.
    fn body_as_json(&self, record: &[u8], hiding: &mut Hiding<'_>) -> Edited {
        edit_each(record, log_record::BODY, |body| {
            if matches!(Any::parse(body), Ok(Any::Text(_))) {
                return Ok(FieldEdit::Keep);
            }
            Ok(hiding.whole_line(&text_of(body)?).map(|json| any_text(&json)).into())
        })
    }
}

/// Returns the new value of a label or of a pair of metadata.
fn edit_pair(editor: &mut dyn ValueEditor, name: &[u8], value: &[u8], role: Role<'_>) -> Option<Vec<u8>> {
    if editor.names(name, name)
        && let AttributeEdit::Value(new) = editor.named(name, name, value)
    {
        return Some(new);
    }
    editor.text(role, value)
}

/// Returns whether a value has changed.
fn edit_fields(fields: &mut Fields<'_>, editor: &mut dyn ValueEditor) -> bool {
    let mut changed = Vec::new();
    for (name, value) in fields.pairs() {
        let role = if name.starts_with(ORIGINAL_LINE.as_bytes()) { Role::Line } else { Role::Copy(name) };
        if let Some(new) = edit_pair(editor, name, value, role) {
            changed.push((name.to_vec(), new));
        }
    }
    for (name, value) in &changed {
        fields.set(name, value);
    }
    !changed.is_empty()
}

fn edit_exemplar(exemplar: &[u8], editor: &mut dyn ValueEditor) -> Edited {
    edit_each(exemplar, exemplar::LABELS, |one| {
        let name = model::edit::last(one, label::NAME);
        Ok(edit_each(one, label::VALUE, |value| Ok(edit_pair(editor, name, value, Role::Other).into()))?.into())
    })
}

impl StageKind for Redaction {
    fn can_drop(&self) -> bool {
        false
    }

    fn effect_without_change(&self) -> Effect {
        Effect::Unmatched
    }

    fn otlp(&self, pass: GroupPass<'_, '_>) -> Result<bool, EditError> {
        if self.rules.are_for_lines() {
            return pass.records(&mut |record, tally| Ok(self.record(record, tally)?.into()));
        }
        pass.rewrite(self)
    }

    fn labels(&self, labels: &[(String, String)], _: FrameFields<'_>) -> Pairs {
        let mut hiding = self.hiding(None);
        let redacted = |(name, value): &(String, String)| {
            let new = edit_pair(&mut hiding, name.as_bytes(), value.as_bytes(), Role::Other)?;
            Some((name.clone(), String::from_utf8_lossy(&new).into_owned()))
        };
        labels.iter().filter_map(redacted).collect()
    }

    fn line(&self, line: &mut LineView<'_, '_>) -> Effect {
        let mut hiding = self.hiding(line.parser);
        let mut has_changed = false;
        loop {
            let draft = &mut *line.draft;
            if let Some(text) = hiding.text(Role::Line, &draft.record.text) {
                draft.record.text = text.into();
                has_changed = true;
            }
            for fields in [&mut draft.record.labels, &mut draft.record.metadata] {
                has_changed |= edit_fields(fields, &mut hiding);
            }
            // Later stages can read these parsed fields. They are not stored, so they do not count as a change.
            edit_fields(&mut draft.matched, &mut hiding);
            if !hiding.begin_second_pass() {
                break;
            }
        }
        hiding.report(&mut line.tally);

        // If `where` selects single lines, the file's labels are not redacted, so this line overrides them.
        if !line.is_file_selected && !self.rules.are_for_lines() {
            let mut labels = self.labels(line.labels, line.frame);
            labels.retain(|(name, _)| line.draft.record.labels.get(name.as_bytes()).is_none());
            has_changed |= !labels.is_empty();
            line.set_labels(labels);
        }
        if has_changed { Effect::Changed } else { Effect::Unmatched }
    }

    fn series(&self, series: &mut SeriesView<'_>) -> Effect {
        let mut hiding = self.hiding(None);
        let mut has_changed_exemplar = false;
        let mut changed: BTreeMap<String, Vec<u8>> = BTreeMap::new();
        loop {
            has_changed_exemplar |= series.series.edit_exemplars(|exemplar| edit_exemplar(exemplar, &mut hiding));
            for (name, value) in series.series.labels.iter() {
                let role = if name == NAME { Role::Name } else { Role::Other };
                let value = changed.get(name).map_or(value.as_bytes(), Vec::as_slice);
                if let Some(new) = edit_pair(&mut hiding, name.as_bytes(), value, role) {
                    changed.insert(name.to_owned(), new);
                }
            }
            if !hiding.begin_second_pass() {
                break;
            }
        }
        hiding.report(&mut series.tally);
        for (name, value) in &changed {
            let effect = series.series.edit_labels(|labels, _| labels.set(name, &String::from_utf8_lossy(value)));
            if effect != Effect::Changed {
                // The replacement has made the series too large. Remove the label, so that the secret does not stay.
                series.series.edit_labels(|labels, _| labels.set(name, ""));
            }
        }
        if has_changed_exemplar || !changed.is_empty() { Effect::Changed } else { Effect::Unmatched }
    }
}

impl AttributeRewrite for Redaction {
    fn list(&self, list: List, message: &[u8]) -> Edited {
        let hiding = &mut self.hiding(None);
        let mut message =
            Editing::new(message).then(|message| edit_pairs(message, list.number, Some(Role::Other), hiding))?;
        if list.number == instrumentation_scope::ATTRIBUTES {
            for number in [instrumentation_scope::NAME, instrumentation_scope::VERSION] {
                message = message.then(|scope| edit_text(scope, number, Role::Other, hiding))?;
            }
        }
        Ok(message.finish())
    }

    fn record(&self, view: &RecordView<'_>, tally: &mut RuleTally<'_>) -> Edited {
        let hiding = &mut self.hiding(None);
        let has_copies = !self.parsers.is_empty();
        let mut record = Editing::new(view.content).then(|record| edit_record(view, record, has_copies, hiding))?;
        if view.shared.signal == StageSignal::Logs {
            record = record.then(|record| self.body_as_json(record, hiding))?;
        }
        if hiding.begin_second_pass() {
            record = record.then(|record| edit_record(view, record, has_copies, hiding))?;
        }
        hiding.report(tally);
        Ok(record.finish())
    }

    fn metric(&self, metric: &[u8]) -> Edited {
        let hiding = &mut self.hiding(None);
        let edited = edit(metric, |number, text| {
            let role = match number {
                metric::NAME => Role::Name,
                metric::DESCRIPTION | metric::UNIT => Role::Other,
                _ => return Ok(FieldEdit::Keep),
            };
            Ok(hiding.text(role, text).map(|text| String::from_utf8_lossy(&text).into_owned().into_bytes()).into())
        })?;
        Ok(edit_pairs(edited.as_deref().unwrap_or(metric), metric::METADATA, Some(Role::Other), hiding)?.or(edited))
    }
}
