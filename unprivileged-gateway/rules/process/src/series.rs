//! Applies the stages to the labels of series. Samples are copied unchanged.
//!
//! Limitation: series whose labels become equal conflict at the receiver.

use crate::effect::Effect;
use crate::forms::{FrameFields, SeriesLabels, SeriesRecord};
use crate::label_editor::{Form, LabelEditor, LabelStage, Layer};
use crate::secrets::otlp::Edited;
use crate::tally::RuleTally;
use crate::{StagePipeline, StageSignal, Tally};
use expression::Arena;
use metrics::scrape::NEW_SERIES;
use metrics::series::{fits_in_record, put_label};
use metrics::sum::Starts;
use model::edit::{EditError, FieldEdit, all, copy_without, edit, edit_each};
use model::envelope::{FrameKind, IntakeMetadata};
use model::labels::LabelsBuilder;
use model::proto::remote_write::{label, time_series, write_request};
use model::wire::{Fields, Value};

#[derive(Debug, Default, PartialEq)]
pub struct ProcessedSeries {
    /// The new request, or `None` if it is unchanged. It is empty if all series were dropped.
    pub body: Option<Vec<u8>>,
    pub tally: Tally,
}

impl StagePipeline {
    /// Applies the metric stages to a `prometheus.WriteRequest`. Fails if it would grow beyond `max` bytes.
    pub fn series(
        &self,
        request: &[u8],
        intake_meta: &IntakeMetadata,
        max: usize,
    ) -> Result<ProcessedSeries, EditError> {
        let mut result = ProcessedSeries { body: None, tally: Tally::of(intake_meta) };
        let mut labels = LabelsBuilder::default();
        let mut arena = Arena::default();
        let source = intake_meta.source_name(FrameKind::Series);
        let frame = self.frame_fields(&source, intake_meta);
        for rule in self.rules_of(StageSignal::Metrics) {
            rule.kind.describe(frame.sender_tenant, request);
        }

        let starts = Starts::of(request);
        let mut kept = false;
        let mut written = 0;
        let body = edit(request, |number, series| {
            if number != write_request::TIMESERIES {
                return Ok(FieldEdit::Keep);
            }
            let change = self.process_series(series, frame, &starts, &mut labels, &mut arena, &mut result.tally)?;
            kept |= !matches!(change, FieldEdit::Drop);
            written += if let FieldEdit::Put(new) = &change { new.len() } else { 0 };
            if written > max { Err(EditError::TooLarge(max)) } else { Ok(change) }
        })?;
        result.body = body.map(|body| if kept { body } else { Vec::new() });
        Ok(result)
    }

    fn process_series(
        &self,
        series: &[u8],
        frame: FrameFields<'_>,
        starts: &Starts<'_>,
        labels: &mut LabelsBuilder,
        arena: &mut Arena,
        tally: &mut Tally,
    ) -> Result<FieldEdit, EditError> {
        labels.clear();
        for label in all(series, time_series::LABELS) {
            let mut name: &[u8] = &[];
            let mut value: &[u8] = &[];
            for field in Fields(label) {
                match field? {
                    (label::NAME, Value::Bytes(bytes)) => name = bytes,
                    (label::VALUE, Value::Bytes(bytes)) => value = bytes,
                    _ => {}
                }
            }
            labels.set(&String::from_utf8_lossy(name), &String::from_utf8_lossy(value));
        }

        // The scraper's mark of a new series must be removed, even if no stage changes anything.
        let mut changed = is_new(series);
        let mut edited = None;
        let records = samples(series);
        for rule in self.rules_of(StageSignal::Metrics) {
            let series = SeriesDraft { labels, received: series, edited: &mut edited, frame, starts };
            let mut view = SeriesView { series, arena, tally: tally.of_rule(rule) };
            let is_selected = view.tally.selects(&view.series.as_record());
            let effect = if is_selected { rule.kind.series(&mut view) } else { Effect::Unmatched };
            view.tally.count(effect, records);
            if effect == Effect::Dropped {
                return Ok(FieldEdit::Drop);
            }
            changed |= effect == Effect::Changed;
        }

        let series = edited.as_deref().unwrap_or(series);
        if !changed {
            return Ok(FieldEdit::Keep);
        }
        let mut out = Vec::with_capacity(series.len() + 64);
        for (name, value) in labels.iter() {
            put_label(&mut out, name, value);
        }
        // The other fields are copied unchanged.
        copy_without(series, &[time_series::LABELS, NEW_SERIES], &mut out)?;
        Ok(FieldEdit::Put(out))
    }
}

/// Returns the number of samples and histograms in a `TimeSeries`.
pub(crate) fn samples(series: &[u8]) -> u32 {
    u32::try_from(all(series, time_series::SAMPLES).count() + all(series, time_series::HISTOGRAMS).count())
        .unwrap_or(u32::MAX)
}

/// Whether the previous scrape of its target did not have a `TimeSeries`.
pub(crate) fn is_new(series: &[u8]) -> bool {
    all(series, NEW_SERIES).next().is_some()
}

/// One series as a stage sees it.
pub(crate) struct SeriesView<'s> {
    pub(crate) series: SeriesDraft<'s>,
    pub(crate) arena: &'s mut Arena,
    pub(crate) tally: RuleTally<'s>,
}

pub(crate) struct SeriesDraft<'s> {
    pub(crate) labels: &'s mut LabelsBuilder,
    /// The `TimeSeries` as it was received, and with the changes to anything but its labels.
    pub(crate) received: &'s [u8],
    edited: &'s mut Option<Vec<u8>>,
    pub(crate) frame: FrameFields<'s>,
    pub(crate) starts: &'s Starts<'s>,
}

impl SeriesDraft<'_> {
    pub(crate) fn as_record(&self) -> SeriesRecord<'_> {
        SeriesRecord { frame: self.frame, encoded: self.received, labels: SeriesLabels::Edited(self.labels) }
    }

    /// Calls `change` with the labels and a copy of them, and undoes it if the result exceeds the limits of a series.
    pub(crate) fn edit_labels(&mut self, change: impl FnOnce(&mut LabelsBuilder, &LabelsBuilder)) -> Effect {
        let before = self.labels.clone();
        change(self.labels, &before);
        if !fits_in_record(self.labels) {
            *self.labels = before;
            return Effect::Matched;
        }
        if before == *self.labels { Effect::Matched } else { Effect::Changed }
    }

    /// Applies a stage that never drops a series to its labels.
    pub(crate) fn edit_with(&mut self, stage: &dyn LabelStage) -> Effect {
        let mut editor = LabelEditor::new(Form::Series);
        for (key, value) in self.labels.iter().filter(|(key, _)| stage.concerns(key)) {
            editor.push(Layer::Source, key.to_owned().into(), value.to_owned().into(), None);
        }
        stage.edit(&mut editor);
        if editor.changed().next().is_none() {
            return Effect::Matched;
        }
        self.edit_labels(|labels, _| {
            for old_key in editor.changed().filter_map(|label| label.old_key.as_deref()) {
                labels.remove(old_key);
            }
            for label in editor.changed().filter(|label| !label.is_removed) {
                labels.set(&label.key, &label.value);
            }
        })
    }

    /// Edits each exemplar, and returns whether one has changed. One that cannot be read is removed.
    pub(crate) fn edit_exemplars(&mut self, mut change: impl FnMut(&[u8]) -> Edited) -> bool {
        let series = self.edited.as_deref().unwrap_or(self.received);
        let edited = edit_each(series, time_series::EXEMPLARS, |exemplar| {
            Ok(change(exemplar).map_or(FieldEdit::Drop, FieldEdit::from))
        });
        let Ok(Some(edited)) = edited else { return false };
        *self.edited = Some(edited);
        true
    }
}
