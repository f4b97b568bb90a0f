//! The `delete` stage removes labels, attributes at every level, and the fields of a line that have these names.
//!
//! A label that says where a record comes from is deleted without the field of the line that has the same name. Any
//! other name that a sender has chosen may be that of a secret, and is deleted everywhere.
//!
//! A name also matches in another case or spelling, unless an earlier stage has written the key under that name.
//! Another spelling has a different sign in place of `_`, so `db_password` also deletes `db.password`.
//!
//! A copy is a field that a parser has stored under another name: if the label `user` is read from the field `email`,
//! deleting `email` also deletes `user`.
//!
//! A record takes two steps: the fields are cut out of its texts and the copies are removed, and then its labels are.
//!
//! A [`Place`] is where a field is written within a text. Its member is the key together with the value.

use super::{Effect, StageKind};
use crate::attributes::AttributeEdit;
use crate::check::StageValidator;
use crate::forms::{RecordView, SharedEdit, SharedLabels, file_label, service_labels};
use crate::label_editor::{LabelEditor, LabelStage};
use crate::lines::LineView;
use crate::name::WrittenName;
use crate::otlp::{AttributeRewrite, GroupPass, List};
use crate::secrets::edits::Edits;
use crate::secrets::otlp::{Edited, Editing, Role, ValueEditor, edit_pairs, edit_record};
use crate::secrets::places::{FieldName, Parsers, Place, Syntax, is_of_structured_data};
use crate::series::SeriesView;
use crate::tally::RuleTally;
use crate::{Action, StageSignal};
use expression::{Arena, Layer, Record};
use logs::parse::{ORIGINAL_LINE, Parser};
use logs::record::Fields;
use model::aliases::ALIASES;
use model::edit::{EditError, FieldEdit, edit_each, last};
use model::labels::NAME;
use model::proto::remote_write::{exemplar, label};
use std::ops::Range;

#[derive(Debug)]
pub(super) struct Delete {
    names: Vec<DeletedName>,
    /// The keys that are deleted only by their exact name or by a wildcard.
    spared: Vec<String>,
    /// The parsers of the earlier stages.
    parsers: Vec<Parser>,
}

/// One configured name.
#[derive(Debug)]
struct DeletedName {
    /// Its exact forms: `attribute` is the name as configured, `label` is that made valid for Prometheus, and `name`
    /// also knows its alias, such as `k8s.namespace.name` for `namespace`.
    exact: WrittenName,
    /// Its `pattern` accepts other cases, other spellings and wildcards. It also finds the name within texts.
    loose: FieldName,
}

/// Removes the named fields from one record.
struct Removal<'r> {
    delete: &'r Delete,
    parsers: Parsers<'r>,
    origin: Origin<'r>,
}

/// Holds the labels that say where a record comes from. Their names stay within texts: deleting a file's label `pod`
/// leaves `pod=db-0` in its lines.
#[derive(Clone, Copy)]
enum Origin<'r> {
    /// All labels of a file count.
    File(&'r [(String, String)]),
    /// Here and in OTLP the sender chooses the labels, so only well-known names count.
    LokiPush(&'r [(String, String)]),
    Otlp(&'r RecordView<'r>),
    /// The attributes of a resource or a scope are edited without a record.
    NoRecord,
}

impl Origin<'_> {
    fn has_label(self, label: &WrittenName) -> bool {
        match self {
            Origin::File(labels) => file_label(labels, &label.name).is_some(),
            Origin::LokiPush(labels) => is_well_known_origin(label) && file_label(labels, &label.name).is_some(),
            Origin::Otlp(view) => {
                is_well_known_origin(label)
                    && matches!(view.attribute(&label.name, Layer::Source, &Arena::default()), Ok(Some(_)))
            }
            Origin::NoRecord => false,
        }
    }
}

fn is_well_known_origin(name: &WrittenName) -> bool {
    name.name.is_origin() || service_labels("loki").contains(&name.attribute.as_str())
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum FieldUse {
    /// The fields are labels or metadata.
    Stored,
    /// They are parsed fields that only later stages see.
    ForStages,
}

enum FieldChange {
    Remove,
    Replace(Vec<u8>),
}

impl Delete {
    pub(super) fn new(names: &[String], check: &mut StageValidator<'_>) -> Delete {
        let written = check.written_names(&names.iter().map(|name| (name.clone(), String::new())).collect());
        let parsers = if check.signal() == StageSignal::Logs { check.parsers.to_vec() } else { Vec::new() };
        let names =
            written.into_iter().zip(names).map(|(exact, name)| DeletedName { exact, loose: FieldName::new(name) });
        Delete { names: names.collect(), spared: spared_keys(check), parsers }
    }

    fn deletes_key(&self, key: &[u8]) -> bool {
        for DeletedName { exact, loose } in &self.names {
            // A parameter of syslog's structured data is stored as `sd_ID_NAME`.
            if exact.name.has_key(key) || is_of_structured_data(key, &exact.attribute) {
                return true;
            }
            if loose.pattern.matches(key) && (loose.pattern.has_wildcard() || !self.is_spared(key)) {
                return true;
            }
        }
        false
    }

    fn is_spared(&self, key: &[u8]) -> bool {
        self.spared.iter().any(|spared| spared.as_bytes() == key)
    }
}

/// Returns the keys that say where a record comes from, and those that earlier stages may have written.
fn spared_keys(check: &StageValidator<'_>) -> Vec<String> {
    let mut keys: Vec<&str> = ALIASES.iter().map(|(label, _)| *label).chain(["service.name"]).collect();

    let [earlier, _] = check.other_stages();
    for stage in earlier {
        match &stage.action {
            Action::Set(pairs) => keys.extend(pairs.iter().map(|(name, _)| name.as_str())),
            Action::Rename(pairs) => keys.extend(pairs.iter().map(|(_, name)| name.as_str())),
            Action::Transform(groups) => {
                let statements = groups.iter().flat_map(|group| &group.statements);
                // Any text between double quotes may be a key, as in `attributes["user"]`.
                keys.extend(statements.flat_map(|(_, text)| text.split('"').skip(1).step_by(2)));
            }
            _ => {}
        }
    }
    keys.into_iter().map(str::to_owned).collect()
}

impl Removal<'_> {
    /// Whether a path such as `user.password` leads to one of the fields, or into it.
    fn is_nested(&self, path: &[u8]) -> bool {
        self.delete.names.iter().any(|deleted| {
            let name = deleted.exact.attribute.as_bytes();
            let leads_into_field = path.strip_prefix(name).is_some_and(|rest| rest.starts_with(b"."));
            leads_into_field || path.strip_suffix(name).is_some_and(|parent| parent.ends_with(b"."))
        })
    }

    /// Whether a parser stores one of the fields under this other name.
    fn is_copy(&self, key: &[u8]) -> bool {
        for parser in self.parsers.of_source.into_iter().chain(self.parsers.of_stages) {
            let settings = parser.settings();
            for (stored_as, read_from) in settings.labels.iter().chain(&settings.metadata) {
                let path = read_from.as_bytes();
                if stored_as.as_bytes() == key && (self.delete.deletes_key(path) || self.is_nested(path)) {
                    return true;
                }
            }

            // Such a parser stores every field under its path.
            if settings.keeps_all && self.is_nested(key) {
                return true;
            }
        }
        false
    }

    /// Applies [`Removal::change_for`] to each field, and returns whether any has changed.
    fn edit_fields(&mut self, fields: &mut Fields<'_>, field_use: FieldUse) -> bool {
        let mut changes = Vec::new();
        for (key, value) in fields.pairs() {
            if let Some(change) = self.change_for(key, value, field_use) {
                changes.push((key.to_vec(), change));
            }
        }

        for (key, change) in &changes {
            match change {
                FieldChange::Remove => fields.remove(key),
                FieldChange::Replace(value) => fields.set(key, value),
            }
        }
        !changes.is_empty()
    }

    /// Decides about one label, pair of metadata or parsed field of a line. Returns `None` to change nothing here.
    fn change_for(&mut self, key: &[u8], value: &[u8], field_use: FieldUse) -> Option<FieldChange> {
        if self.delete.deletes_key(key) {
            return match field_use {
                FieldUse::ForStages => Some(FieldChange::Remove),
                // The second step removes this field, together with the file's label of the same name.
                FieldUse::Stored => self.change_within_value(key, value),
            };
        }
        if self.is_copy(key) {
            return Some(FieldChange::Remove);
        }
        self.change_within_value(key, value)
    }

    /// Cuts the deleted fields out of a value that is JSON or the original line.
    fn change_within_value(&mut self, key: &[u8], value: &[u8]) -> Option<FieldChange> {
        let role = if key.starts_with(ORIGINAL_LINE.as_bytes()) { Role::Line } else { Role::Copy(key) };
        let remainder = self.text(role, value)?;
        Some(if remainder.is_empty() { FieldChange::Remove } else { FieldChange::Replace(remainder) })
    }

    /// Returns a text without the fields, if it has any.
    fn without_fields(&self, text: &[u8], is_json: bool, parsers: Parsers<'_>) -> Option<Vec<u8>> {
        let has_fields = is_json || !parsers.is_empty() || logs::parse::begins_as_logfmt(text);
        if !has_fields {
            return None;
        }

        let mut places = self.places_to_remove(text, is_json, parsers);
        merge_neighbours(&mut places, text);

        let mut edits = Edits::default();
        for place in &places {
            if edits.add(with_separator(text, place), Vec::new()).is_err() {
                // There are too many fields to remove one by one, so the whole text goes.
                return Some(Vec::new());
            }
        }
        edits.apply(text)
    }

    fn places_to_remove(&self, text: &[u8], is_json: bool, parsers: Parsers<'_>) -> Vec<Place> {
        let mut places: Vec<Place> = Vec::new();
        for DeletedName { exact, loose } in &self.delete.names {
            let found = loose.places(text, parsers).into_iter().filter(|place| !is_in_message(place, is_json));
            let mut found = found.peekable();
            if found.peek().is_some() && !self.origin.has_label(exact) {
                places.extend(found);
            }
        }
        places
    }
}

/// Sorts the places and merges adjacent ones, so that only one of the separators around them is removed.
fn merge_neighbours(places: &mut Vec<Place>, text: &[u8]) {
    places.sort_by_key(|place| place.member.start);
    places.dedup_by(|later, earlier| {
        // This is `None` if the two overlap.
        let between = text.get(earlier.member.end..later.member.start).map(<[u8]>::trim_ascii);
        let is_adjacent = matches!(between, None | Some(b"" | b","));
        if is_adjacent {
            earlier.member.end = earlier.member.end.max(later.member.end);
        }
        is_adjacent
    });
}

/// Whether a place is in the free text of a message, which `delete` leaves alone, rather than a field of the line.
fn is_in_message(place: &Place, is_json: bool) -> bool {
    match place.syntax {
        Syntax::Pair { is_in_string } => is_in_string || is_json,
        Syntax::Printed | Syntax::Longest { .. } => true,
        Syntax::Json { .. } | Syntax::Bare => false,
    }
}

/// Returns the place of a member with the separator after it, or else with the one before it.
fn with_separator(text: &[u8], place: &Place) -> Range<usize> {
    let Range { start, end } = place.member;
    let separator: &[u8] = match place.syntax {
        Syntax::Json { .. } => b",",
        Syntax::Pair { .. } if text[..start].ends_with(b"?") || text[..start].ends_with(b"&") => b"&",
        Syntax::Pair { .. } => b" ",
        Syntax::Bare | Syntax::Printed | Syntax::Longest { .. } => return start..end,
    };
    let is_json = separator == b",";
    let after = if is_json { text[end..].trim_ascii_start() } else { &text[end..] };
    let before = if is_json { text[..start].trim_ascii_end() } else { &text[..start] };
    match (after.strip_prefix(separator), before.strip_suffix(separator)) {
        (Some(rest), _) if is_json => start..text.len() - rest.trim_ascii_start().len(),
        (Some(rest), _) => start..text.len() - rest.len(),
        (None, Some(before)) => before.len()..end,
        (None, None) => start..end,
    }
}

impl ValueEditor for Removal<'_> {
    fn names(&self, path: &[u8], key: &[u8]) -> bool {
        self.delete.deletes_key(path) || self.delete.deletes_key(key) || self.is_copy(path)
    }

    fn named(&mut self, _: &[u8], _: &[u8], _: &[u8]) -> AttributeEdit {
        AttributeEdit::Drop
    }

    fn text(&mut self, role: Role<'_>, text: &[u8]) -> Option<Vec<u8>> {
        match role {
            Role::Line => self.without_fields(text, text.trim_ascii_start().starts_with(b"{"), self.parsers),
            // A parser keeps an array as JSON, and a span may have the body of a request.
            Role::Copy(_) | Role::Other if matches!(text, [b'{' | b'[', ..]) => {
                let is_json = true;
                self.without_fields(text, is_json, Parsers::default())
            }
            _ => None,
        }
    }
}

impl StageKind for Delete {
    fn as_label_stage(&self) -> Option<&dyn LabelStage> {
        Some(self)
    }

    fn can_drop(&self) -> bool {
        false
    }

    fn effect_without_change(&self) -> Effect {
        Effect::Unmatched
    }

    fn otlp(&self, pass: GroupPass<'_, '_>) -> Result<bool, EditError> {
        // The removal of fields finds an attribute by its key, but not by the label that Loki makes of it.
        let labels = SharedLabels::new(self, pass.shared(), &[])?.edit_of_plain_record().shared;
        pass.rewrite(&OtlpRemoval { delete: self, labels })
    }

    fn line(&self, line: &mut LineView<'_, '_>) -> Effect {
        let origin =
            if line.frame.source == "loki" { Origin::LokiPush(line.labels) } else { Origin::File(line.labels) };
        let mut removal =
            Removal { delete: self, parsers: Parsers { of_source: line.parser, of_stages: &self.parsers }, origin };

        let draft = &mut *line.draft;
        let mut has_changed = false;
        if let Some(text) = removal.text(Role::Line, &draft.record.text) {
            draft.record.text = text.into();
            has_changed = true;
        }
        for fields in [&mut draft.record.labels, &mut draft.record.metadata] {
            has_changed |= removal.edit_fields(fields, FieldUse::Stored);
        }
        // These fields are not stored, so they do not count as a change.
        removal.edit_fields(&mut draft.matched, FieldUse::ForStages);
        line.edit_labels(self).max(if has_changed { Effect::Changed } else { Effect::Unmatched })
    }

    fn series(&self, SeriesView { series, .. }: &mut SeriesView<'_>) -> Effect {
        let is_deleted = |key: &[u8]| self.concerns(&String::from_utf8_lossy(key));
        let has_changed_exemplar = series.edit_exemplars(|exemplar| {
            edit_each(exemplar, exemplar::LABELS, |one| {
                Ok(if is_deleted(last(one, label::NAME)) { FieldEdit::Drop } else { FieldEdit::Keep })
            })
        });
        let effect = series.edit_with(self);
        if has_changed_exemplar || effect == Effect::Changed { Effect::Changed } else { Effect::Unmatched }
    }
}

impl LabelStage for Delete {
    /// The name of a metric is deleted only by its exact spelling.
    fn concerns(&self, key: &str) -> bool {
        self.names.iter().any(|name| name.exact.label == key) || key != NAME && self.deletes_key(key.as_bytes())
    }

    fn edit(&self, labels: &mut LabelEditor<'_>) -> bool {
        // The editor has only the labels that the stage concerns.
        labels.remove(|_, _| true);
        true
    }
}

/// Removes the labels of one resource, and then the fields within its attributes and records.
struct OtlpRemoval<'r> {
    delete: &'r Delete,
    labels: SharedEdit,
}

impl AttributeRewrite for OtlpRemoval<'_> {
    fn list(&self, list: List, message: &[u8]) -> Edited {
        // A stored record has the labels that a parser has copied in its resource.
        let parsers = Parsers { of_source: None, of_stages: &self.delete.parsers };
        let removal = &mut Removal { delete: self.delete, parsers, origin: Origin::NoRecord };
        let message = Editing::new(message).then(|message| self.labels.list(list, message))?;
        Ok(message.then(|message| edit_pairs(message, list.number, Some(Role::Other), removal))?.finish())
    }

    fn record(&self, view: &RecordView<'_>, _: &mut RuleTally<'_>) -> Edited {
        let (delete, origin) = (self.delete, Origin::Otlp(view));
        let removal = &mut Removal { delete, parsers: Parsers { of_source: None, of_stages: &delete.parsers }, origin };
        let has_copies = !delete.parsers.is_empty();
        edit_record(view, view.content, has_copies, removal)
    }
}
