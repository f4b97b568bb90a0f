//! Applies the stages to the labels of scraped series; samples are copied.
//!
//! Limitation: series whose labels become equal conflict at the receiver.

use super::edit::{EditError, FieldEdit, all, edit};
use super::field::Field;
use super::{Compiled, DropCounts, StagePipeline, StageSignal, Work, add};
use crate::labels::{LabelsBuilder, NAME};
use crate::series::{LABEL_BYTES_MAX, LABELS_MAX, put_label};
use crate::wire::{Fields, Value};
use std::borrow::Cow;
use xxhash_rust::xxh3::xxh3_64;

/// What a request of remote write has become.
#[derive(Debug, Default, PartialEq)]
pub struct ProcessedSeries {
    /// None: the bytes that came. Empty: nothing is left.
    pub body: Option<Vec<u8>>,
    pub dropped: DropCounts,
}

impl StagePipeline {
    /// Sends the series of a `prometheus.WriteRequest` through the stages for metrics. Errors: it would grow beyond `max` bytes.
    pub fn series(&self, request: &[u8], max: usize) -> Result<ProcessedSeries, EditError> {
        let mut passed = ProcessedSeries::default();
        let mut labels = LabelsBuilder::default();
        let (mut kept, mut written) = (false, 0);
        let body = edit(request, |number, series| {
            if number != 1 {
                return Ok(FieldEdit::Keep);
            }
            let change = self.one(series, &mut labels, &mut passed.dropped)?;
            kept |= !matches!(change, FieldEdit::Drop);
            written += if let FieldEdit::Put(new) = &change { new.len() } else { 0 };
            if written > max { Err(EditError::TooLarge(max)) } else { Ok(change) }
        })?;
        passed.body = body.map(|body| if kept { body } else { Vec::new() });
        Ok(passed)
    }

    fn one(&self, series: &[u8], labels: &mut LabelsBuilder, dropped: &mut DropCounts) -> Result<FieldEdit, EditError> {
        labels.clear();
        for label in all(series, 1) {
            let (mut name, mut value): (&[u8], &[u8]) = (&[], &[]);
            for field in Fields(label) {
                match field? {
                    (1, Value::Bytes(bytes)) => name = bytes,
                    (2, Value::Bytes(bytes)) => value = bytes,
                    _ => {}
                }
            }
            labels.set(&String::from_utf8_lossy(name), &String::from_utf8_lossy(value));
        }
        let mut changed = false;
        for (at, stage) in self.stages(StageSignal::Metrics) {
            match stage.series(labels) {
                None => {
                    let samples = all(series, 2).count() + all(series, 4).count();
                    add(dropped, at, u32::try_from(samples).unwrap_or(u32::MAX));
                    return Ok(FieldEdit::Drop);
                }
                Some(wrote) => changed |= wrote,
            }
        }
        if !changed {
            return Ok(FieldEdit::Keep);
        }
        let mut out = Vec::with_capacity(series.len() + 64);
        labels.iter().for_each(|(name, value)| put_label(&mut out, name, value));
        // Everything but the labels, as it lies.
        let rest = edit(series, |number, _| Ok(if number == 1 { FieldEdit::Drop } else { FieldEdit::Keep }))?;
        out.extend_from_slice(rest.as_deref().unwrap_or(series));
        Ok(FieldEdit::Put(out))
    }
}

/// The value of a field among labels.
fn get<'a>(labels: &'a LabelsBuilder, field: &Field) -> Cow<'a, [u8]> {
    let value = match field {
        Field::Line | Field::Level => "",
        Field::Name => labels.get(NAME),
        Field::Known { .. } => label_of(labels, field).map_or("", |(_, value)| value),
    };
    Cow::Borrowed(value.as_bytes())
}

/// The label that a field means, if the series has one.
fn label_of<'a>(labels: &'a LabelsBuilder, field: &Field) -> Option<(&'a str, &'a str)> {
    let Field::Known { attribute, label, also } = field else { return None };
    let names = [Some(attribute.as_str()), Some(label.as_str()), *also];
    names.into_iter().flatten().find_map(|name| labels.iter().find(|(found, _)| *found == name))
}

impl Compiled {
    /// None: the series falls. Else whether its labels changed.
    fn series(&self, labels: &mut LabelsBuilder) -> Option<bool> {
        let look = |field: &Field| Ok::<_, std::convert::Infallible>(get(labels, field));
        if !self.selector.is_empty() && !matches!(self.selector.pass(look), Ok(true)) {
            return Some(false);
        }
        match &self.work {
            Work::Drop(tests) => return if matches!(tests.pass(look), Ok(true)) { None } else { Some(false) },
            Work::Sample(below) => return if hash(labels) < *below { Some(false) } else { None },
            _ => {}
        }
        let before = labels.clone();
        match &self.work {
            Work::Set(names) => names.iter().for_each(|name| labels.set(&name.label, &name.value)),
            Work::Delete(names) => names.iter().for_each(|name| labels.remove(&name.label)),
            Work::Rename(names) => {
                for name in names {
                    let value = labels.get(&name.label).to_owned();
                    if !value.is_empty() {
                        labels.remove(&name.label);
                        labels.set(&name.value_label, &value);
                    }
                }
            }
            Work::Relabel(rules) => {
                if !rules.apply(labels) {
                    return None;
                }
            }
            Work::Redact(redaction) => {
                let secret = |name: &str, value: &str| {
                    redaction.value(value.as_bytes(), |field| match field {
                        Field::Name => name == NAME,
                        _ => label_of(&before, field).is_some_and(|(found, _)| found == name),
                    })
                };
                for (name, value) in before.iter() {
                    if let Some(new) = secret(name, value) {
                        labels.set(name, &String::from_utf8_lossy(&new));
                    }
                }
            }
            Work::Drop(_) | Work::Sample(_) => {}
        }
        // What no receiver would read is not written.
        let sound = labels.len() <= LABELS_MAX && labels.iter().all(|(n, v)| n.len() + v.len() <= LABEL_BYTES_MAX);
        if !sound {
            *labels = before;
            return Some(false);
        }
        Some(before != *labels)
    }
}

fn hash(labels: &LabelsBuilder) -> u64 {
    let text: Vec<u8> = labels
        .iter()
        .flat_map(|(name, value)| [name.as_bytes(), &[0xff], value.as_bytes(), &[0xff]])
        .flatten()
        .copied()
        .collect();
    xxh3_64(&text)
}
