//! Applies the stages to the labels of series. Samples are copied unchanged.
//!
//! Limitation: series whose labels become equal conflict at the receiver.

use crate::field::{Conditions, Field};
use crate::{StagePipeline, StageSignal, Tally};
use metrics::series::{fits_in_record, put_label};
use model::edit::{EditError, FieldEdit, all, edit};
use model::envelope::IntakeMetadata;
use model::labels::LabelsBuilder;
use model::proto::remote_write::{label, time_series, write_request};
use model::wire::{Fields, Value};
use std::borrow::Cow;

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
        let mut kept = false;
        let mut written = 0;
        let body = edit(request, |number, series| {
            if number != write_request::TIMESERIES {
                return Ok(FieldEdit::Keep);
            }
            let change = self.process_series(series, &mut labels, &mut result.tally)?;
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
        labels: &mut LabelsBuilder,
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
        let mut changed = false;
        for stage in self.stages(StageSignal::Metrics) {
            if !series_matches(labels, &stage.selector) {
                continue;
            }
            match stage.kind.series(labels, &mut SeriesInfo { encoded: series, tally }) {
                SeriesEdit::Drop => {
                    tally.count_drops(&stage.name, samples(series));
                    return Ok(FieldEdit::Drop);
                }
                SeriesEdit::Changed => changed = true,
                SeriesEdit::Keep => {}
            }
        }
        if !changed {
            return Ok(FieldEdit::Keep);
        }
        let mut out = Vec::with_capacity(series.len() + 64);
        for (name, value) in labels.iter() {
            put_label(&mut out, name, value);
        }
        // All fields except the labels are copied unchanged.
        let rest = edit(series, |number, _| {
            Ok(if number == time_series::LABELS { FieldEdit::Drop } else { FieldEdit::Keep })
        })?;
        out.extend_from_slice(rest.as_deref().unwrap_or(series));
        Ok(FieldEdit::Put(out))
    }
}

/// Returns the number of samples and histograms in a `TimeSeries`.
pub(crate) fn samples(series: &[u8]) -> u32 {
    u32::try_from(all(series, time_series::SAMPLES).count() + all(series, time_series::HISTOGRAMS).count())
        .unwrap_or(u32::MAX)
}

pub(crate) fn get<'a>(labels: &'a LabelsBuilder, field: &Field) -> Cow<'a, [u8]> {
    label_of(labels, field).map_or("", |(_, value)| value).as_bytes().into()
}

/// Returns the label that a field refers to, if the series has it.
pub(crate) fn label_of<'a>(labels: &'a LabelsBuilder, field: &Field) -> Option<(&'a str, &'a str)> {
    field.series_names().find_map(|name| labels.iter().find(|(found, _)| *found == name))
}

/// What a stage knows about a series besides its labels.
pub(crate) struct SeriesInfo<'a> {
    /// The `TimeSeries` as it was received.
    pub(crate) encoded: &'a [u8],
    pub(crate) tally: &'a mut Tally,
}

/// The effect of one stage on one series.
pub(crate) enum SeriesEdit {
    Keep,
    Changed,
    Drop,
}

pub(crate) fn series_matches(labels: &LabelsBuilder, conditions: &Conditions) -> bool {
    conditions.pass(|field| Ok::<_, std::convert::Infallible>(get(labels, field))) == Ok(true)
}

/// Calls `change` with the labels and a copy of them, and undoes it if the result exceeds the limits of a series.
pub(crate) fn edit_labels(
    labels: &mut LabelsBuilder,
    change: impl FnOnce(&mut LabelsBuilder, &LabelsBuilder),
) -> SeriesEdit {
    let before = labels.clone();
    change(labels, &before);
    if !fits_in_record(labels) {
        *labels = before;
        return SeriesEdit::Keep;
    }
    if before == *labels { SeriesEdit::Keep } else { SeriesEdit::Changed }
}
