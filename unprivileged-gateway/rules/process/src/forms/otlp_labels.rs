//! Lets a [`LabelStage`] edit the attributes of an OTLP record, of its scope and of its resource.
//!
//! The records of a scope that have no attribute which the stage concerns share one [`OtlpEdit`].

use super::{GroupContext, RecordView};
use crate::StageSignal;
use crate::attributes::{self, AttributeEdit};
use crate::label_editor::{Form, LabelEditor, LabelStage, Layer};
use expression::{Arena, Field, Record, Value};
use logs::loki::{JOURNAL, LabelTable};
use model::edit::{EditError, FieldEdit, last};
use model::labels::NAME;
use model::proto::otlp::{instrumentation_scope, metric, resource};
use std::borrow::Cow;
use std::collections::BTreeMap;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Change {
    Remove,
    Value(String),
    /// The value keeps its type.
    Key(String),
}

/// The changes to one list of attributes.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ListEdit {
    by_key: BTreeMap<String, Change>,
    added: Vec<(String, String)>,
}

impl ListEdit {
    pub(crate) fn is_empty(&self) -> bool {
        self.by_key.is_empty() && self.added.is_empty()
    }

    /// Changes the attributes that a message has. Returns `None` if it has none of them.
    pub(crate) fn change(&self, message: &[u8], list_field: u32) -> Result<Option<Vec<u8>>, EditError> {
        if self.by_key.is_empty() {
            return Ok(None);
        }
        attributes::change(message, list_field, &mut |key, _| {
            Ok(match self.by_key.get(&*String::from_utf8_lossy(key)) {
                None => AttributeEdit::Keep,
                Some(Change::Remove) => AttributeEdit::Drop,
                Some(Change::Value(value)) => AttributeEdit::Value(value.clone().into()),
                Some(Change::Key(key)) => AttributeEdit::Name(key.clone()),
            })
        })
    }

    /// Appends the new attributes. Returns `None` if there are none.
    pub(crate) fn add(&self, message: &[u8], list_field: u32) -> Option<Vec<u8>> {
        let mut out = (!self.added.is_empty()).then(|| message.to_vec())?;
        for (key, value) in &self.added {
            attributes::append(&mut out, list_field, key, value);
        }
        Some(out)
    }
}

/// The changes to what records share. Records with different ones need different resources.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SharedEdit {
    pub(crate) resource: ListEdit,
    /// The changes to the scope and to the metadata of the pod.
    pub(crate) attached: ListEdit,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct OtlpEdit {
    pub(crate) is_dropped: bool,
    pub(crate) shared: SharedEdit,
    own: ListEdit,
    metric_name: Option<String>,
}

/// The attributes that the records of one scope share.
pub(crate) struct SharedLabels<'a> {
    stage: &'a dyn LabelStage,
    editor: LabelEditor<'a>,
    /// Whether the resource stays as it is, and the point overrides it.
    is_series: bool,
}

impl<'a> SharedLabels<'a> {
    pub(crate) fn new(
        stage: &'a dyn LabelStage,
        shared: GroupContext<'a>,
        scope: &[u8],
    ) -> Result<SharedLabels<'a>, EditError> {
        let mut editor = LabelEditor::new(Form::Otlp);
        let lists = [
            (Layer::Source, shared.resource, resource::ATTRIBUTES, true),
            (Layer::Attached, shared.enrichment, resource::ATTRIBUTES, true),
            (Layer::Attached, scope, instrumentation_scope::ATTRIBUTES, false),
        ];
        for (layer, message, number, has_labels) in lists {
            attributes::each(message, number, &mut |key, value| {
                let key = String::from_utf8_lossy(key);
                let is_of_stream = has_labels && shared.signal == StageSignal::Logs;
                let in_loki = is_of_stream.then(|| LabelTable::label_of(shared.frame.labels, &key)).flatten();
                if stage.concerns(&key) || in_loki.is_some_and(|label| stage.concerns(label)) {
                    editor.push(layer, key.into_owned().into(), text_of(value)?, in_loki);
                }
                Ok(())
            })?;
        }
        push_derived(&mut editor, stage, shared);
        let is_series = shared.signal == StageSignal::Metrics && stage.edits_points_as_series();
        Ok(SharedLabels { stage, editor, is_series })
    }

    /// Returns the edit for a record that has nothing which the stage concerns.
    pub(crate) fn edit_of_plain_record(&self) -> OtlpEdit {
        self.edit(self.editor.clone())
    }

    /// Returns `None` if the record has nothing which the stage concerns.
    pub(crate) fn edit_of(&self, record: &RecordView<'_>) -> Result<Option<OtlpEdit>, EditError> {
        let mut editor = None;
        let mut push = |key: Cow<'_, str>, value| {
            let editor = editor.get_or_insert_with(|| self.editor.clone());
            editor.push(Layer::Own, key.into_owned().into(), value, None);
        };
        attributes::each(record.content, record.attributes(), &mut |key, value| {
            let key = String::from_utf8_lossy(key);
            if self.stage.concerns(&key) && !(self.is_series && key == NAME) {
                push(key, text_of(value)?);
            }
            Ok(())
        })?;
        if self.is_series && self.stage.concerns(NAME) {
            push(NAME.into(), String::from_utf8_lossy(last(record.metric, metric::NAME)).into_owned().into());
        }
        Ok(editor.map(|editor| self.edit(editor)))
    }

    fn edit(&self, mut editor: LabelEditor<'_>) -> OtlpEdit {
        let mut edit = OtlpEdit { is_dropped: !self.stage.edit(&mut editor), ..OtlpEdit::default() };
        for label in editor.changed() {
            let value = if label.is_removed { String::new() } else { label.value.to_string() };
            let list = match label.layer {
                Layer::Own if self.is_series && label.key == NAME => {
                    edit.metric_name = Some(value);
                    continue;
                }
                Layer::Source | Layer::Attached if self.is_series => {
                    let is_on_point = |key: &str| editor.all().iter().any(|it| it.layer == Layer::Own && it.key == key);
                    let is_added = edit.own.added.iter().any(|(key, _)| *key == label.key);
                    if !is_on_point(&label.key) && !is_added {
                        edit.own.added.push((label.key.to_string(), value));
                    }
                    continue;
                }
                Layer::Source => &mut edit.shared.resource,
                Layer::Attached => &mut edit.shared.attached,
                Layer::Own | Layer::Derived => &mut edit.own,
            };
            let change = match label.old_key.as_deref() {
                None => None,
                // This attribute marks an entry of the journal, so it loses only its value.
                Some(JOURNAL) if label.is_removed || label.key != JOURNAL => Some(Change::Value(String::new())),
                Some(_) if label.is_removed => Some(Change::Remove),
                Some(_) if label.has_new_value => Some(Change::Value(value.clone())),
                Some(_) => Some(Change::Key(label.key.to_string())),
            };
            if !label.is_removed && label.old_key.as_deref().is_none_or(|old| old == JOURNAL && label.key != JOURNAL) {
                list.added.push((label.key.to_string(), value));
            }
            list.by_key.extend(label.old_key.as_deref().map(str::to_owned).zip(change));
        }
        edit
    }
}

impl OtlpEdit {
    /// Returns the record with the changes to its own attributes.
    pub(crate) fn apply(&self, record: &RecordView<'_>) -> Result<FieldEdit, EditError> {
        let changed = self.own.change(record.content, record.attributes())?;
        let edited = self.own.add(changed.as_deref().unwrap_or(record.content), record.attributes()).or(changed);
        Ok(match &self.metric_name {
            // The other points of the metric keep its name, so this one moves to a metric with the new name.
            Some(name) => FieldEdit::Moved(name.clone(), edited.unwrap_or_else(|| record.content.to_vec())),
            None => edited.into(),
        })
    }
}

fn text_of(any_value: &[u8]) -> Result<Cow<'static, str>, EditError> {
    Ok(String::from_utf8_lossy(&attributes::text_of(any_value)?).into_owned().into())
}

/// Returns the labels that backends make of other fields of OTLP, which no stage can therefore write.
pub fn derived_labels(signal: StageSignal) -> &'static [&'static str] {
    match signal {
        StageSignal::Logs => &["job", "exporter"],
        StageSignal::Metrics => &["job", "instance"],
        StageSignal::Traces => &[],
    }
}

fn push_derived(editor: &mut LabelEditor<'_>, stage: &dyn LabelStage, shared: GroupContext<'_>) {
    for name in derived_labels(shared.signal).iter().filter(|name| stage.concerns(name)) {
        let (record, arena) = (RecordView::new(shared, &[]), Arena::default());
        let value = match *name {
            "job" => record.field(Field::Job, &arena).ok(),
            "exporter" => record.field(Field::Exporter, &arena).ok(),
            _ => record.entry(Field::ResourceAttributes, b"service.instance.id", &arena).ok().flatten(),
        };
        if let Some(Value::Text(text @ [_, ..])) = value {
            editor.push(Layer::Derived, (*name).into(), String::from_utf8_lossy(text).into_owned().into(), None);
        }
    }
}
