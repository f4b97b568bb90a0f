//! The `relabel` stage applies Prometheus relabelling, also to records that have attributes instead of labels.
//!
//! Attributes are presented as labels, and changes are written back under the attribute names. A resource attribute is
//! never changed; it is overridden on the record.

use super::{Effect, StageKind};
use crate::attributes::{self, AttributeEdit, each};
use crate::check::StageValidator;
use crate::forms::{FrameFields, RecordView};
use crate::lines::LineView;
use crate::otlp::GroupPass;
use crate::series::SeriesView;
use crate::tally::RuleTally;
use crate::{Pairs, StageSignal};
use expression::{Arena, Draft, Fault, Name, Reads, Record};
use logs::cri::Stream;
use metrics::relabel::{Rule, Rules};
use model::edit::{EditError, FieldEdit, last};
use model::labels::{Labels, LabelsBuilder, NAME};
use model::metric_names::label;
use model::proto::otlp::{instrumentation_scope, metric, resource};
use std::collections::BTreeMap;

#[derive(Debug)]
pub(super) struct Relabel {
    rules: Rules,
    /// The labels that the rules read.
    sources: Vec<Name>,
}

impl Relabel {
    pub(super) fn new(rules: &[Rule], check: &mut StageValidator<'_>) -> Relabel {
        let sources = rules.iter().flat_map(|rule| &rule.source_labels);
        let sources = sources.map(|label| Name::attribute(label, check.signal().signal())).collect();
        let compiled = Rules::new(rules).unwrap_or_else(|error| {
            let help = "the keys and their meaning are those of Prometheus' relabel_configs";
            check.error(&format!("relabel.{}", error.at), format!("cannot be used: {}", error.why), help);
            Rules::default()
        });
        Relabel { rules: compiled, sources }
    }

    /// Whether a record that the rules drop must be kept, because they read a label that its unknown pod might have
    /// supplied. Such records are counted. In a strict draft, reading such a label is an error.
    fn is_undecided(&self, frame: FrameFields<'_>, record: &dyn Record, tally: &mut RuleTally<'_>) -> bool {
        let arena = Arena::default();
        let draft = Draft::strict(record, &arena);

        let is_undecided = frame.lacks_pod() && self.sources.iter().any(|name| name.get(&draft).is_err());
        if is_undecided {
            tally.undecided("relabel", &Fault::Unknown);
        }
        is_undecided
    }
}

impl StageKind for Relabel {
    fn reads(&self) -> Reads {
        let resource_keys = self.sources.iter().map(|name| Some(name.text().to_owned())).collect();
        Reads { resource_keys, ..Reads::default() }
    }

    fn can_drop(&self) -> bool {
        true
    }

    fn otlp(&self, pass: GroupPass<'_, '_>) -> Result<bool, EditError> {
        pass.records(&mut |record, tally| match relabel_record(&self.rules, record)? {
            FieldEdit::Drop if self.is_undecided(record.shared.frame, record, tally) => Ok(FieldEdit::Keep),
            edit => Ok(edit),
        })
    }

    fn labels(&self, labels: &[(String, String)], _: FrameFields<'_>) -> Pairs {
        let (before, names) = labels_of(labels, None);
        let mut after = before.edit();
        // Whether the rules drop a record is ignored here, because `line` decides that.
        self.rules.apply(&mut after);
        let removed = before.iter().filter(|(name, _)| after.get(name).is_empty()).map(|(name, _)| (name, ""));
        let written = after.iter().filter(|(name, value)| before.get(name) != *value);
        let original = |name: &str| names.get(name).map_or(name, |name| name).to_owned();
        written.chain(removed).map(|(name, value)| (original(name), value.to_owned())).collect()
    }

    fn concerns(&self, _: &str) -> bool {
        true
    }

    fn line(&self, line: &mut LineView<'_, '_>) -> Effect {
        let record = &line.draft.record;
        let decide = || self.rules.apply(&mut labels_of(&line.all_labels(), record.stream).0.edit());
        // Records without fields of their own have the same labels, so the decision is made once for their stream.
        let is_plain = record.labels.is_empty() && record.metadata.is_empty();
        let is_kept = if is_plain { *line.is_stream_kept.get_or_init(decide) } else { decide() };

        let record = line.draft.as_record(line.frame, line.labels);
        Effect::keeping(is_kept || self.is_undecided(line.frame, &record, &mut line.tally))
    }

    fn series(&self, series: &mut SeriesView<'_>) -> Effect {
        let mut is_kept = true;
        let change = series.series.edit_labels(|labels, _| is_kept = self.rules.apply(labels));
        if is_kept { change } else { Effect::Dropped }
    }
}

/// Converts a file's labels and metadata to Prometheus labels, and returns the original name of each.
fn labels_of(pairs: &[(String, String)], stream: Option<Stream>) -> (Labels, BTreeMap<String, &str>) {
    let names = pairs.iter().map(|(name, _)| (label(name), name.as_str())).collect();
    let mut labels = Labels::default().edit();
    for (name, value) in pairs {
        labels.set(&label(name), value);
    }
    if let Some(stream) = &stream {
        labels.set("stream", stream.name());
    }
    (labels.finish(), names)
}

fn relabel_record(rules: &Rules, record: &RecordView<'_>) -> Result<FieldEdit, EditError> {
    let (mut labels, attribute_names) = labels_of_record(record)?;
    let before = labels.clone();
    if !rules.apply(&mut labels) {
        return Ok(FieldEdit::Drop);
    }

    // Write the changed labels back as attributes. An empty value stands for a removed label.
    let removed = before.iter().filter(|(name, _)| labels.get(name).is_empty()).map(|(name, _)| (name, ""));
    let written = labels.iter().filter(|(name, value)| before.get(name) != *value);
    let mut edited: Option<Vec<u8>> = None;
    for (name, value) in written.chain(removed) {
        if name == NAME && record.shared.signal == StageSignal::Metrics {
            continue;
        }
        let attribute = attribute_names.get(name).map_or(name.as_bytes(), Vec::as_slice);
        let key = String::from_utf8_lossy(attribute);
        let content = edited.as_deref().unwrap_or(record.content);
        let is_on_record = attributes::get(content, record.attributes(), &key)?.is_some();
        let had_value = !before.get(name).is_empty();
        if is_on_record {
            edited = replace_attribute(content, record.attributes(), attribute, value)?;
        } else if !value.is_empty() || had_value {
            // The attribute is new, or overrides one of the resource or the scope.
            let mut content = content.to_vec();
            attributes::append(&mut content, record.attributes(), &key, value);
            edited = Some(content);
        }
    }

    // The other points of the metric keep its name, so this one moves to a metric with the new name.
    let metric_name = labels.get(NAME);
    if record.shared.signal == StageSignal::Metrics && metric_name != before.get(NAME) {
        return Ok(FieldEdit::Moved(metric_name.to_owned(), edited.unwrap_or_else(|| record.content.to_vec())));
    }
    Ok(edited.into())
}

/// Maps each label to the name of the attribute from which it was made.
type AttributeNames = BTreeMap<String, Vec<u8>>;

/// Presents the attributes of a record, of its scope and of its resource as Prometheus labels.
fn labels_of_record(record: &RecordView<'_>) -> Result<(LabelsBuilder, AttributeNames), EditError> {
    let mut labels = LabelsBuilder::default();
    let mut names = AttributeNames::new();
    let shared = record.shared;
    // A later list overrides the earlier ones.
    let lists = [
        (shared.enrichment, resource::ATTRIBUTES),
        (shared.resource, resource::ATTRIBUTES),
        (shared.scope, instrumentation_scope::ATTRIBUTES),
        (record.content, record.attributes()),
    ];
    for (message, number) in lists {
        each(message, number, &mut |name, value| {
            let as_label = label(&String::from_utf8_lossy(name));
            labels.set(&as_label, &String::from_utf8_lossy(value));
            names.insert(as_label, name.to_vec());
        })?;
    }
    if record.shared.signal == StageSignal::Metrics {
        labels.set(NAME, &String::from_utf8_lossy(last(record.metric, metric::NAME)));
    }
    Ok((labels, names))
}

/// Gives an existing attribute a new value, or removes it if that is empty.
fn replace_attribute(
    record: &[u8],
    list_field: u32,
    attribute: &[u8],
    value: &str,
) -> Result<Option<Vec<u8>>, EditError> {
    attributes::change(record, list_field, &mut |key, _| {
        if key != attribute {
            return Ok(AttributeEdit::Keep);
        }
        Ok(if value.is_empty() { AttributeEdit::Drop } else { AttributeEdit::Value(value.as_bytes().to_vec()) })
    })
}
