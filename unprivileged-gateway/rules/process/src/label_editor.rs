//! The labels of one record as `set`, `rename`, `relabel` and `delete` see them, whatever its form is.
//!
//! A form ([`crate::forms`]) fills an editor with the labels and attributes that a stage concerns, lets the stage edit
//! them, and stores the changes. Only this file knows which keys a name stands for, and which layer a write goes to.
//!
//! Invariant: a name finds what a condition with that name finds.

use crate::name::WrittenName;
use expression::{Name, Reads};
use metrics::relabel::Rules;
use metrics::series::{SERIES_BYTES_MAX, SERIES_LABELS_MAX};
use model::aliases::ALIASES;
use model::metric_names;
use std::borrow::Cow;

/// A kind of stage that edits labels.
pub(crate) trait LabelStage {
    /// Whether it may read or change the label with this key. It gets no others.
    fn concerns(&self, key: &str) -> bool;

    /// Returns false if the record is dropped.
    fn edit(&self, labels: &mut LabelEditor<'_>) -> bool;

    /// Whether it sees an OTLP data point as Prometheus does: with `__name__`, and with a resource that stays as it is.
    fn edits_points_as_series(&self) -> bool {
        false
    }

    /// Returns the fields whose values decide what it does.
    fn reads(&self) -> Reads {
        Reads::default()
    }

    /// Returns the labels by which it may drop a record, or `None` if it drops none.
    fn drops_by(&self) -> Option<&[Name]> {
        None
    }

    /// Returns rules that replace [`LabelStage::edit`] for a series, which has one layer and no other names.
    fn rules_for_series(&self) -> Option<&Rules> {
        None
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Form {
    Line,
    Series,
    Otlp,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Layer {
    /// The resource, or the labels of a line or a series.
    Source,
    /// The scope, and the metadata of the sender's pod.
    Attached,
    /// The attributes or the metadata of one record.
    Own,
    /// A label that a backend makes of other fields, such as the `job` of OTLP. It can be read, but not changed.
    Derived,
}

#[derive(Clone, Debug)]
pub(crate) struct Label<'a> {
    pub(crate) layer: Layer,
    /// The key with which it was received, or `None` if the stage has added it.
    pub(crate) old_key: Option<Cow<'a, str>>,
    pub(crate) key: Cow<'a, str>,
    pub(crate) value: Cow<'a, str>,
    /// The label that Loki makes of this attribute, such as `pod` for `k8s.pod.name`.
    in_loki: Option<&'a str>,
    pub(crate) is_removed: bool,
    pub(crate) has_new_value: bool,
    /// Whether a rule has written it under its name in Loki, which is then its only name.
    has_only_short_name: bool,
}

impl<'a> Label<'a> {
    fn new(layer: Layer, key: Cow<'a, str>, value: Cow<'a, str>) -> Label<'a> {
        let [is_removed, has_new_value, has_only_short_name] = [false; 3];
        Label { layer, old_key: None, key, value, in_loki: None, is_removed, has_new_value, has_only_short_name }
    }

    pub(crate) fn has_changed(&self) -> bool {
        match &self.old_key {
            Some(old_key) => self.is_removed || self.has_new_value || *old_key != self.key,
            None => !self.is_removed,
        }
    }

    fn is_stored(&self) -> bool {
        !self.is_removed && self.layer != Layer::Derived
    }

    fn is_found_by(&self, name: &WrittenName) -> bool {
        !self.is_removed && (name.is(&self.key) || self.is_shown_as(name))
    }

    /// Whether a backend shows it under this name.
    fn is_shown_as(&self, name: &WrittenName) -> bool {
        self.in_loki == Some(&name.attribute) || name.is_label_of(&self.key)
    }

    fn set_value(&mut self, value: &str) {
        if self.value != value {
            self.value = Cow::Owned(value.to_owned());
            self.has_new_value = true;
        }
    }
}

/// Returns the names that a regular expression of `relabel` is tried on: the short one if there is any, and the key as
/// a label. `in_loki` is as in [`LabelEditor::push`].
pub(crate) fn names_of<'k>(key: &'k str, in_loki: Option<&'k str>) -> impl Iterator<Item = Cow<'k, str>> {
    let alias = ALIASES.iter().find(|(_, attribute)| *attribute == key).map(|(label, _)| *label);
    let is_plain = model::labels::is_legacy_label(key) && (!key.starts_with('_') || key.starts_with("__"));
    let label = if is_plain { Cow::Borrowed(key) } else { Cow::Owned(metric_names::label(key)) };
    in_loki.or(alias).map(Cow::Borrowed).into_iter().chain([label])
}

#[derive(Clone, Debug)]
pub(crate) struct LabelEditor<'a> {
    form: Form,
    labels: Vec<Label<'a>>,
    /// The size of the keys and values that the stage has written.
    written_bytes: usize,
}

impl<'a> LabelEditor<'a> {
    pub(crate) fn new(form: Form) -> LabelEditor<'a> {
        LabelEditor { form, labels: Vec::new(), written_bytes: 0 }
    }

    /// Adds a label that the record has. `in_loki` is the name of the label that Loki makes of it, if that differs.
    pub(crate) fn push(&mut self, layer: Layer, key: Cow<'a, str>, value: Cow<'a, str>, in_loki: Option<&'a str>) {
        let old_key = Some(key.clone());
        self.labels.push(Label { old_key, in_loki, ..Label::new(layer, key, value) });
    }

    pub(crate) fn all(&self) -> &[Label<'a>] {
        &self.labels
    }

    pub(crate) fn changed(&self) -> impl Iterator<Item = &Label<'a>> {
        self.labels.iter().filter(|label| label.has_changed() && label.layer != Layer::Derived)
    }

    /// Returns the value that a condition reads, which is empty if there is none.
    pub(crate) fn get(&self, name: &WrittenName) -> &str {
        self.position(name).map_or("", |at| &self.labels[at].value)
    }

    /// Gives every spelling of a name its value, and makes sure that the source has it.
    pub(crate) fn set(&mut self, name: &WrittenName) {
        let key = self.key_for(name);
        let mut has_name = false;
        for at in 0..self.labels.len() {
            let is_named = self.is_named(&self.labels[at], name);
            let label = &mut self.labels[at];
            if !label.is_stored() || !label.is_found_by(name) {
                continue;
            }
            // The source's value would otherwise be repeated in each record.
            if label.key == key && label.layer != Layer::Source {
                label.is_removed = true;
                continue;
            }
            label.set_value(&name.value);
            has_name |= is_named && label.layer != Layer::Own;
        }
        if !has_name {
            self.add(Layer::Source, key, &name.value);
        }
    }

    /// Writes a label as a rule of Prometheus does: where it stands if the record has it. An empty value removes it.
    pub(crate) fn write(&mut self, name: &WrittenName, value: &str) {
        self.written_bytes += name.attribute.len() + value.len();
        if !value.is_empty() && (self.written_bytes > SERIES_BYTES_MAX || self.labels.len() >= SERIES_LABELS_MAX) {
            return;
        }
        let mut is_shown = false;
        for label in self.labels.iter_mut().filter(|label| label.is_found_by(name)) {
            if value.is_empty() || label.layer == Layer::Derived {
                label.is_removed = true;
            } else {
                label.set_value(value);
                label.has_only_short_name |= label.in_loki == Some(&name.attribute);
                is_shown |= label.is_shown_as(name);
            }
        }
        if !is_shown && !value.is_empty() {
            self.add(if self.form == Form::Otlp { Layer::Own } else { Layer::Source }, &name.attribute, value);
        }
    }

    /// Removes the labels for which `is_removed` holds. It gets the key, and the name in Loki if that differs.
    pub(crate) fn remove(&mut self, is_removed: impl Fn(&str, Option<&str>) -> bool) {
        for label in &mut self.labels {
            // Rules often copy `k8s_pod_name` to `pod`, and then drop `k8s_.*`.
            let key = label.in_loki.filter(|_| label.has_only_short_name).unwrap_or(&label.key);
            label.is_removed = label.is_removed || is_removed(key, label.in_loki);
        }
    }

    /// Returns the name and the value of each label, as a backend shows them. An attribute of which Loki makes a label
    /// has its key as a second name.
    pub(crate) fn shown(&self) -> impl Iterator<Item = (impl Iterator<Item = Cow<'_, str>>, &str)> {
        // Those that a condition prefers come last.
        let mut labels: Vec<&Label<'a>> = self.labels.iter().filter(|label| !label.is_removed).rev().collect();
        labels.sort_by_key(|label| std::cmp::Reverse(self.rank_of_layer(label.layer, false)));
        labels.into_iter().map(|label| {
            let as_label = names_of(&label.key, None).last();
            (label.in_loki.map(Cow::Borrowed).into_iter().chain(as_label), &*label.value)
        })
    }

    /// Renames all pairs at once, so that two names can be swapped. A label that has a new name already is replaced.
    pub(crate) fn rename(&mut self, pairs: &[(WrittenName, WrittenName)]) {
        let mut moves: Vec<(usize, &WrittenName, String)> = Vec::new();
        for (old, new) in pairs {
            let mut found = self.positions_to_rename(old);
            found.retain(|at| moves.iter().all(|(taken, ..)| taken != at));
            if found.is_empty() {
                continue;
            }
            // Of two pairs with one new name, the later wins.
            for (at, ..) in moves.iter().filter(|(_, earlier, _)| earlier.attribute == new.attribute) {
                self.labels[*at].is_removed = true;
            }
            moves.extend(found.into_iter().map(|at| (at, new, self.new_key(at, new))));
        }

        for at in (0..self.labels.len()).filter(|at| moves.iter().all(|(moved, ..)| moved != at)) {
            let label = &self.labels[at];
            let has_new_name = |new: &WrittenName| self.is_named(label, new) || new.name.is_spelt(label.key.as_bytes());
            let replacing = moves.iter().filter(|(_, new, _)| has_new_name(new));
            let is_own = label.layer == Layer::Own;
            // One in the same layer comes first.
            let chosen = replacing.min_by_key(|(moved, ..)| (self.labels[*moved].layer == Layer::Own) != is_own);
            if let Some((moved, new, _)) = chosen {
                self.replace(at, *moved, new);
            }
        }
        for (at, _, key) in moves {
            let label = &mut self.labels[at];
            if label.layer != Layer::Derived {
                label.key = Cow::Owned(key);
            } else if !label.is_removed {
                let value = label.value.to_string();
                self.add(Layer::Source, &key, &value);
            }
        }
    }

    /// Makes way for a label that is renamed to `name`. A source and a record do not remove each other's labels. If
    /// theirs would hide the renamed one, it gets its value instead.
    fn replace(&mut self, old: usize, moved: usize, name: &WrittenName) {
        let [old_layer, moved_layer] = [old, moved].map(|at| self.labels[at].layer);
        let is_in_other_layer = (old_layer == Layer::Own) != (moved_layer == Layer::Own) && old_layer != Layer::Derived;
        if !is_in_other_layer || (self.form == Form::Line && old_layer == Layer::Own) {
            self.labels[old].is_removed = true;
            return;
        }

        let rank = |layer| self.rank_of_layer(layer, name.name.prefers_source());
        let value = self.labels[moved].value.to_string();
        if rank(old_layer) < rank(moved_layer) && !value.is_empty() {
            self.labels[old].set_value(&value);
            self.labels[moved].is_removed |= moved_layer == Layer::Own;
        }
    }

    /// Returns the label that a condition reads, and the same key in other layers, which it hides. A record's own claim
    /// of where it comes from stays behind, because it would outrank the source under the new name.
    fn positions_to_rename(&self, name: &WrittenName) -> Vec<usize> {
        let Some(read) = self.position(name) else { return Vec::new() };
        let Label { key, layer, .. } = &self.labels[read];
        let is_claim = |other: &Label<'_>| name.name.is_origin() && other.layer == Layer::Own && *layer != Layer::Own;
        let is_moved = |at: &usize| {
            let label = &self.labels[*at];
            *at == read || label.is_stored() && label.key == *key && !is_claim(label)
        };
        (0..self.labels.len()).filter(is_moved).collect()
    }

    /// A label of the source takes over the key of the one that it replaces, so that it is a label in Loki too.
    fn new_key(&self, moved: usize, name: &WrittenName) -> String {
        let is_replaced = |label: &&Label<'_>| {
            label.layer <= Layer::Attached && label.key != self.labels[moved].key && self.is_named(label, name)
        };
        match self.labels.iter().find(is_replaced) {
            Some(replaced) if self.labels[moved].layer != Layer::Own => replaced.key.to_string(),
            _ => self.key_for(name).to_owned(),
        }
    }

    fn add(&mut self, layer: Layer, key: &str, value: &str) {
        let [key, value] = [key, value].map(|text| Cow::Owned(text.to_owned()));
        self.labels.push(Label { has_new_value: true, ..Label::new(layer, key, value) });
    }

    fn key_for<'n>(&self, name: &'n WrittenName) -> &'n str {
        if self.form == Form::Series { &name.label } else { &name.attribute }
    }

    /// Whether a label is the very one that a name would add, and not only another spelling of it.
    fn is_named(&self, label: &Label<'_>, name: &WrittenName) -> bool {
        let is_alias = self.form == Form::Line && name.name.has_key(label.key.as_bytes());
        label.key == self.key_for(name) || is_alias || label.in_loki == Some(&name.attribute)
    }

    fn position(&self, name: &WrittenName) -> Option<usize> {
        let rank = |at: &usize| {
            let label = &self.labels[*at];
            let spellings = [
                name.name.is_origin() && label.in_loki.is_some(),
                label.key == name.attribute,
                name.name.has_key(label.key.as_bytes()),
                label.in_loki.is_some(),
            ];
            (!label.has_new_value, self.rank_of_layer(label.layer, name.name.prefers_source()), spellings.map(|is| !is))
        };
        (0..self.labels.len()).filter(|at| self.labels[*at].is_found_by(name)).min_by_key(rank)
    }

    /// A lower rank is read first.
    fn rank_of_layer(&self, layer: Layer, prefers_source: bool) -> u8 {
        match layer {
            Layer::Own if self.form == Form::Otlp && !prefers_source => 0,
            Layer::Source | Layer::Attached => 1,
            Layer::Own => 2,
            Layer::Derived => 3,
        }
    }
}
