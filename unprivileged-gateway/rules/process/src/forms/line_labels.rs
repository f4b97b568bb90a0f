//! Lets a [`LabelStage`] edit the labels of a file and of its lines.
//!
//! The result for the file is stored once with the frame. A line stores only how its own result differs from that.
//! `stream` is a label of each line, because one file has lines of both stdout and stderr.

use super::line::STREAM;
use crate::Pairs;
use crate::label_editor::{Form, Label, LabelEditor, LabelStage, Layer};
use logs::record::Record;

fn value_in<'p>(pairs: &'p [(String, String)], key: &str) -> Option<&'p str> {
    pairs.iter().find(|(found, _)| found == key).map(|(_, value)| value.as_str())
}

/// Returns the changes to the labels of a file. An empty value removes a label.
pub(crate) fn edit_file_labels(stage: &dyn LabelStage, labels: &[(String, String)]) -> Pairs {
    let record = Record::default();
    let mut editor = editor_of(stage, labels, &record);
    // Whether the stage drops a record is decided for each line.
    stage.edit(&mut editor);

    let removed = editor.changed().filter(|label| label.is_removed || label.old_key.as_ref() != Some(&label.key));
    let removed = removed.filter_map(|label| Some((label.old_key.as_deref()?.to_owned(), String::new())));
    let written = editor.changed().filter(|label| !label.is_removed);
    removed.chain(written.map(|label| (label.key.to_string(), label.value.to_string()))).collect()
}

fn editor_of<'a>(stage: &dyn LabelStage, file: &'a [(String, String)], record: &'a Record<'_>) -> LabelEditor<'a> {
    let is_own = |key: &str| record.labels.get(key.as_bytes()).is_some();
    let stream = record.stream.filter(|_| value_in(file, STREAM).is_none()).map(|stream| (STREAM, stream.name()));
    let inherited = file.iter().map(|(key, value)| (key.as_str(), value.as_str())).chain(stream);
    let labels = record.labels.iter().chain(inherited.filter(|(key, _)| !is_own(key)));

    let mut editor = LabelEditor::new(Form::Line);
    let all = labels.map(|pair| (Layer::Source, pair)).chain(record.metadata.iter().map(|pair| (Layer::Own, pair)));
    for (layer, (key, value)) in all {
        if !value.is_empty() && stage.concerns(key) {
            editor.push(layer, key.into(), value.into(), None);
        }
    }
    editor
}

/// What a stage does to one line, beyond what it does to the file. `None` removes a key from the line's own fields.
#[derive(Clone, Debug, Default)]
pub(crate) struct LineEdit {
    pub(crate) is_dropped: bool,
    pub(crate) has_changed: bool,
    labels: Vec<(String, Option<String>)>,
    metadata: Vec<(String, Option<String>)>,
}

impl LineEdit {
    /// `before` and `after` are the labels of the file before and after the stage.
    pub(crate) fn new(
        stage: &dyn LabelStage,
        before: &[(String, String)],
        after: &[(String, String)],
        record: &Record<'_>,
    ) -> LineEdit {
        let mut editor = editor_of(stage, before, record);
        let is_dropped = !stage.edit(&mut editor);
        let mut edit = LineEdit { is_dropped, has_changed: editor.changed().next().is_some(), ..LineEdit::default() };

        let metadata = || editor.changed().filter(|label| label.layer == Layer::Own);
        edit.metadata.extend(metadata().filter_map(|label| Some((label.old_key.as_deref()?.to_owned(), None))));
        edit.metadata.extend(metadata().filter(|label| !label.is_removed).map(pair_of));

        let inherited = |key: &str| {
            let stream = record.stream.filter(|_| key == STREAM).map(|stream| stream.name());
            value_in(after, key).or(stream).unwrap_or_default()
        };
        let mut labels: Vec<&Label<'_>> = Vec::new();
        for label in editor.all().iter().filter(|label| label.layer == Layer::Source && !label.is_removed) {
            // Metadata that gets a new value, or is copied and removed, does not become a label with many values.
            let replaces = |old: &Label<'_>| old.is_removed && (old.key == label.key || old.value == label.value);
            if label.old_key.is_none() && inherited(&label.key) != label.value && metadata().any(replaces) {
                edit.metadata.push(pair_of(label));
            } else {
                labels.push(label);
            }
        }

        let of_file = after.iter().map(|(key, _)| key.as_str()).filter(|key| stage.concerns(key));
        let of_editor = editor.all().iter().filter(|label| label.layer == Layer::Source);
        for key in
            of_editor.flat_map(|label| [label.old_key.as_deref().unwrap_or(&label.key), &label.key]).chain(of_file)
        {
            let value = labels.iter().rfind(|label| label.key == key).map_or("", |label| &label.value);
            // An empty label of the line's own hides that of the file.
            let own = Some(value).filter(|value| *value != inherited(key));
            if own.map(str::as_bytes) != record.labels.get(key.as_bytes()) {
                edit.labels.push((key.to_owned(), own.map(str::to_owned)));
            }
        }
        edit
    }

    #[inline]
    pub(crate) fn apply(&self, record: &mut Record<'_>) {
        for (fields, changes) in [(&mut record.labels, &self.labels), (&mut record.metadata, &self.metadata)] {
            for (key, value) in changes {
                match value {
                    Some(value) => fields.set(key.as_bytes(), value.as_bytes()),
                    None => fields.remove(key.as_bytes()),
                }
            }
        }
    }
}

fn pair_of(label: &Label<'_>) -> (String, Option<String>) {
    (label.key.to_string(), Some(label.value.to_string()))
}
