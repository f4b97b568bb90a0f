//! The `delete` stage removes labels, attributes at every level, and the fields of a line that have these names.
//!
//! A label that says where a record comes from is deleted without the field of the line that has the same name. Any
//! other name that a sender has chosen may be that of a secret, and is deleted everywhere.
//!
//! A name also matches in another case or spelling, unless an earlier stage has written the key under that name.
//! Another spelling has a different sign in place of `_`, so `db_password` also deletes `db.password`.
//!
//! A [`Place`] is where a field is written within a text. Its member is the key together with the value.

use super::{Effect, StageKind};
use crate::attributes::AttributeEdit;
use crate::check::StageValidator;
use crate::forms::{FrameFields, RecordView, file_label, service_labels};
use crate::lines::LineView;
use crate::name::WrittenName;
use crate::otlp::{AttributeRewrite, GroupPass, List};
use crate::secrets::edits::Edits;
use crate::secrets::otlp::{Edited, Role, ValueEditor, edit_pairs, edit_record};
use crate::secrets::places::{FieldName, Parsers, Place, Syntax, is_of_structured_data};
use crate::series::SeriesView;
use crate::tally::RuleTally;
use crate::{Action, Pairs, StageSignal};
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
    /// Each name in two forms: one to compare with keys, and one to search for within texts.
    names: Vec<(WrittenName, FieldName)>,
    /// The keys that are deleted only by their exact name or by a wildcard.
    spared: Vec<String>,
    /// The parsers of the earlier stages.
    parsers: Vec<Parser>,
}

/// Removes the named fields from one record.
struct Removal<'r> {
    delete: &'r Delete,
    parsers: Parsers<'r>,
    /// Whether a name is that of a label which says where the record comes from.
    is_origin_label: &'r dyn Fn(&WrittenName) -> bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum FieldUse {
    /// The fields are labels or metadata.
    Stored,
    /// They are parsed fields that only later stages see.
    ForStages,
}

impl Delete {
    pub(super) fn new(names: &[String], check: &mut StageValidator<'_>) -> Delete {
        let written = check.written_names(&names.iter().map(|name| (name.clone(), String::new())).collect());
        let parsers = if check.signal() == StageSignal::Logs { check.parsers.to_vec() } else { Vec::new() };
        Delete {
            names: written.into_iter().zip(names.iter().map(|name| FieldName::new(name))).collect(),
            spared: spared_keys(check),
            parsers,
        }
    }

    /// The name of a metric is deleted only by its exact spelling.
    fn deletes_series_label(&self, key: &[u8]) -> bool {
        let is_named = self.names.iter().any(|(name, _)| name.label.as_bytes() == key || name.name.has_key(key));
        is_named || (key != NAME.as_bytes() && self.deletes_key(key))
    }

    fn deletes_key(&self, key: &[u8]) -> bool {
        let is_spared = || self.spared.iter().any(|spared| spared.as_bytes() == key);

        self.names.iter().any(|(name, FieldName { pattern, .. })| {
            name.name.has_key(key)
                || is_of_structured_data(key, &name.attribute)
                || pattern.matches(key) && (pattern.has_wildcard() || !is_spared())
        })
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
        let is_within = |name: &[u8]| path.strip_prefix(name).is_some_and(|rest| rest.starts_with(b"."));
        let is_last = |name: &[u8]| path.strip_suffix(name).is_some_and(|parent| parent.ends_with(b"."));
        let mut names = self.delete.names.iter().map(|(name, _)| name.attribute.as_bytes());
        names.any(|name| is_within(name) || is_last(name))
    }

    /// Whether a parser stores one of the fields under this other name.
    fn is_copy(&self, key: &[u8]) -> bool {
        self.parsers.of_source.into_iter().chain(self.parsers.of_stages).map(Parser::settings).any(|settings| {
            let mut kept = settings.labels.iter().chain(&settings.metadata).filter(|(name, _)| name.as_bytes() == key);
            let is_deleted =
                |field: &String| self.delete.deletes_key(field.as_bytes()) || self.is_nested(field.as_bytes());
            kept.any(|(_, field)| is_deleted(field)) || settings.keeps_all && self.is_nested(key)
        })
    }

    /// Removes the copies that a parser has made, and returns whether there were any.
    fn edit_fields(&mut self, fields: &mut Fields<'_>, field_use: FieldUse) -> bool {
        let mut changed = Vec::new();
        for (name, value) in fields.pairs() {
            let role = if name.starts_with(ORIGINAL_LINE.as_bytes()) { Role::Line } else { Role::Copy(name) };
            // A stored field with the name itself is left to `StageKind::labels`, since the file may have it too.
            let is_removed =
                if self.delete.deletes_key(name) { field_use == FieldUse::ForStages } else { self.is_copy(name) };
            let new = if is_removed { Some(Vec::new()) } else { self.text(role, value) };
            if let Some(new) = new {
                changed.push((name.to_vec(), new));
            }
        }
        for (name, value) in &changed {
            if value.is_empty() { fields.remove(name) } else { fields.set(name, value) }
        }
        !changed.is_empty()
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
        for (name, in_texts) in &self.delete.names {
            let found = in_texts.places(text, parsers).into_iter().filter(|place| !is_in_message(place, is_json));
            let mut found = found.peekable();
            if found.peek().is_some() && !(self.is_origin_label)(name) {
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

fn names_origin(name: &WrittenName) -> bool {
    name.name.is_origin() || service_labels("loki").contains(&name.attribute.as_str())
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
    fn can_drop(&self) -> bool {
        false
    }

    fn effect_without_change(&self) -> Effect {
        Effect::Unmatched
    }

    fn otlp(&self, pass: GroupPass<'_, '_>) -> Result<bool, EditError> {
        pass.rewrite(self)
    }

    fn labels(&self, labels: &[(String, String)], _: FrameFields<'_>) -> Pairs {
        let deleted = labels.iter().filter(|(name, _)| self.concerns(name));
        deleted.map(|(name, _)| (name.clone(), String::new())).collect()
    }

    fn concerns(&self, name: &str) -> bool {
        self.deletes_key(name.as_bytes())
    }

    fn line(&self, line: &mut LineView<'_, '_>) -> Effect {
        // All labels of a file say where it comes from. In a Loki push the sender chooses them, so only known ones do.
        let is_pushed = line.frame.source == "loki";
        let is_origin_label =
            &|name: &WrittenName| (!is_pushed || names_origin(name)) && file_label(line.labels, &name.name).is_some();
        let mut removal = Removal {
            delete: self,
            parsers: Parsers { of_source: line.parser, of_stages: &self.parsers },
            is_origin_label,
        };

        let draft = &mut *line.draft;
        let mut has_changed = false;
        if let Some(text) = removal.text(Role::Line, &draft.record.text) {
            draft.record.text = text.into();
            has_changed = true;
        }
        for fields in [&mut draft.record.labels, &mut draft.record.metadata] {
            has_changed |= removal.edit_fields(fields, FieldUse::Stored);
        }
        removal.edit_fields(&mut draft.matched, FieldUse::ForStages);
        if has_changed { Effect::Changed } else { Effect::Unmatched }
    }

    fn series(&self, SeriesView { series, .. }: &mut SeriesView<'_>) -> Effect {
        let is_deleted = |key: &[u8]| self.deletes_series_label(key);
        let has_changed_exemplar = series.edit_exemplars(|exemplar| {
            edit_each(exemplar, exemplar::LABELS, |one| {
                Ok(if is_deleted(last(one, label::NAME)) { FieldEdit::Drop } else { FieldEdit::Keep })
            })
        });
        let effect = series.edit_labels(|labels, _| labels.retain(|name| !is_deleted(name.as_bytes())));
        if has_changed_exemplar || effect == Effect::Changed { Effect::Changed } else { Effect::Unmatched }
    }
}

impl AttributeRewrite for Delete {
    fn list(&self, list: List, message: &[u8]) -> Edited {
        let removal = &mut Removal { delete: self, parsers: Parsers::default(), is_origin_label: &|_| false };
        edit_pairs(message, list.number, Some(Role::Other), removal)
    }

    fn record(&self, view: &RecordView<'_>, _: &mut RuleTally<'_>) -> Edited {
        let is_origin_label = &|name: &WrittenName| {
            names_origin(name) && matches!(view.attribute(&name.name, Layer::Source, &Arena::default()), Ok(Some(_)))
        };
        let removal = &mut Removal {
            delete: self,
            parsers: Parsers { of_source: None, of_stages: &self.parsers },
            is_origin_label,
        };
        let has_copies = !self.parsers.is_empty();
        edit_record(view, view.content, has_copies, removal)
    }
}
