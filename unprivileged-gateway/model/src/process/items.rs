//! The records of one resource, one after the other.
//!
//! Log records and spans are children of their scope, data points of a metric. Of a repeated resource, scope or data field the last
//! counts.

use super::StageSignal;
use super::attributes::{get, text_of};
use super::edit::{EditError, FieldEdit, all, edit, edit_each, last};
use super::field::Field;
use crate::loki::severity::level;
use crate::wire::{Fields, Value, put_bytes};
use std::borrow::Cow;
use xxhash_rust::xxh3::{Xxh3, xxh3_64};

/// What records have in common.
#[derive(Clone, Copy)]
pub(super) struct Shared<'a> {
    pub(super) resource: &'a [u8],
    /// The attributes added to the resource at receipt.
    pub(super) known: &'a [u8],
    pub(super) scope: &'a [u8],
}

/// A log record, a span or a data point.
pub(super) struct RecordView<'a> {
    pub(super) signal: StageSignal,
    pub(super) content: &'a [u8],
    /// The field number of its attributes.
    pub(super) attributes: u8,
    /// Of a data point: its metric.
    pub(super) metric: &'a [u8],
    /// False: a later variant of its metric takes its place, and no receiver will see it.
    pub(super) counts: bool,
    pub(super) shared: Shared<'a>,
}

/// A message after its walk.
pub(super) enum EditResult {
    Same,
    New(Vec<u8>),
    /// The last record in it has been dropped.
    Gone,
}

impl<'a> RecordView<'a> {
    pub(super) fn get(&self, field: &Field) -> Result<Cow<'a, [u8]>, EditError> {
        Ok(match field {
            Field::Line => return body(self.content),
            Field::Name if self.signal == StageSignal::Metrics => last(self.metric, 1).into(),
            Field::Name => last(self.content, 5).into(),
            Field::Level => severity(self.content)?.as_bytes().into(),
            Field::Known { attribute, also, .. } => {
                for name in [Some(attribute.as_str()), *also].into_iter().flatten() {
                    if let Some(value) = self.attribute(name)? {
                        return Ok(value);
                    }
                }
                Cow::Borrowed(&[])
            }
        })
    }

    /// The record's own, else its scope's, else its resource's, else that of the enrichment.
    fn attribute(&self, name: &str) -> Result<Option<Cow<'a, [u8]>>, EditError> {
        let Shared { resource, known, scope } = self.shared;
        for (message, number) in [(self.content, self.attributes), (scope, 3), (resource, 1), (known, 1)] {
            if let Some(value) = get(message, number, name)? {
                return Ok(Some(value));
            }
        }
        Ok(None)
    }

    /// Of spans: the same for all of a trace. Of data points: the same for all of a series. Of a log record: its own.
    pub(super) fn hash(&self) -> u64 {
        match self.signal {
            StageSignal::Logs => xxh3_64(self.content),
            StageSignal::Traces => xxh3_64(last(self.content, 1)),
            StageSignal::Metrics => {
                let mut hash = Xxh3::new();
                let labels = all(self.content, self.attributes);
                for part in [self.shared.resource, last(self.metric, 1)].into_iter().chain(labels) {
                    hash.update(&(part.len() as u64).to_le_bytes());
                    hash.update(part);
                }
                hash.digest()
            }
        }
    }
}

/// The text of a log record. A body that occurs several times is merged.
fn body(record: &[u8]) -> Result<Cow<'_, [u8]>, EditError> {
    let mut parts = all(record, 5);
    match (parts.next(), parts.next()) {
        (None, _) => Ok(Cow::Borrowed(&[])),
        (Some(only), None) => text_of(only),
        _ => {
            let whole: Vec<u8> = all(record, 5).flatten().copied().collect();
            text_of(&whole).map(|text| Cow::Owned(text.into_owned()))
        }
    }
}

/// Empty: the record does not have it.
fn severity(record: &[u8]) -> Result<&'static str, EditError> {
    let (mut number, mut text): (i32, &[u8]) = (0, &[]);
    for field in Fields(record) {
        match field? {
            (2, Value::Varint(value)) => number = value as i32,
            (3, Value::Bytes(value)) => text = value,
            _ => {}
        }
    }
    Ok(if number == 0 && text.is_empty() { "" } else { level(number, text) })
}

type Visitor<'f> = &'f mut dyn FnMut(&RecordView<'_>) -> Result<FieldEdit, EditError>;

/// Calls the visitor for every record of a `Resource{Logs,Spans,Metrics}`. Messages that become empty are removed.
pub(super) fn walk(
    signal: StageSignal,
    content: &[u8],
    known: &[u8],
    visit: Visitor<'_>,
) -> Result<EditResult, EditError> {
    let shared = Shared::of(content, known);
    inside(content, 2, &mut |scope| {
        let shared = Shared { scope: last(scope, 1), ..shared };
        inside(scope, 2, &mut |record| {
            if signal == StageSignal::Metrics {
                return metric(record, shared, visit);
            }
            let attributes = if signal == StageSignal::Logs { 6 } else { 9 };
            visit(&RecordView { signal, content: record, attributes, metric: &[], counts: true, shared })
        })
        .map(change)
    })
}

fn change(edited: EditResult) -> FieldEdit {
    match edited {
        EditResult::Same => FieldEdit::Keep,
        EditResult::New(new) => FieldEdit::Put(new),
        EditResult::Gone => FieldEdit::Drop,
    }
}

/// Calls the visitor for the fields with this number; the message is removed with the last of them.
fn inside(
    message: &[u8],
    wanted: u8,
    visit: &mut dyn FnMut(&[u8]) -> Result<FieldEdit, EditError>,
) -> Result<EditResult, EditError> {
    let (mut kept, mut gone) = (false, false);
    let new = edit(message, |number, part| {
        if number != wanted {
            return Ok(FieldEdit::Keep);
        }
        let change = visit(part)?;
        let is_dropped = matches!(change, FieldEdit::Drop);
        (kept, gone) = (kept | !is_dropped, gone | is_dropped);
        Ok(change)
    })?;
    Ok(match new {
        _ if gone && !kept => EditResult::Gone,
        Some(new) => EditResult::New(new),
        None => EditResult::Same,
    })
}

/// For a `Metric` field that holds data points: the field number of their attributes.
fn points(number: u8) -> Option<u8> {
    match number {
        5 | 7 | 11 => Some(7),
        9 => Some(9),
        10 => Some(1),
        _ => None,
    }
}

fn metric(metric: &[u8], shared: Shared<'_>, visit: Visitor<'_>) -> Result<FieldEdit, EditError> {
    // The last variant decides the metric's kind, together with the run of the same variant before it.
    let (mut chosen, mut run) = (0, 0);
    let requested = Fields(metric).filter_map(|field| match field {
        Ok((number @ 1..16, Value::Bytes(data))) => Some((number as u8, data)),
        _ => None,
    });
    for (at, (number, data)) in requested.enumerate() {
        if points(number).is_some() && number != chosen && all(data, 1).next().is_some() {
            (chosen, run) = (number, at);
        }
    }
    let (mut at, mut kept, mut gone) = (0, false, false);
    let mut moved: Vec<(u8, String, Vec<u8>)> = Vec::new();
    let new = edit(metric, |number, data| {
        let counts = number == chosen && at >= run;
        at += 1;
        let Some(attributes) = points(number) else { return Ok(FieldEdit::Keep) };
        let edited = inside(data, 1, &mut |point| {
            let item = RecordView { signal: StageSignal::Metrics, content: point, attributes, metric, counts, shared };
            Ok(match visit(&item)? {
                FieldEdit::Moved(name, point) => {
                    if counts {
                        moved.push((number, name, point));
                    }
                    FieldEdit::Drop
                }
                change => {
                    let is_dropped = matches!(change, FieldEdit::Drop);
                    (kept, gone) = (kept | counts & !is_dropped, gone | counts & is_dropped);
                    change
                }
            })
        })?;
        Ok(change(edited))
    })?;
    if !moved.is_empty() {
        return renamed(metric, new.filter(|_| kept), moved);
    }
    Ok(if gone && !kept { FieldEdit::Drop } else { new.into() })
}

/// The rest of a metric, and one further metric for each new name of its points.
fn renamed(
    metric: &[u8],
    left: Option<Vec<u8>>,
    mut moved: Vec<(u8, String, Vec<u8>)>,
) -> Result<FieldEdit, EditError> {
    let mut out = Vec::with_capacity(2 * metric.len());
    left.iter().for_each(|left| put_bytes(&mut out, 2, left));
    moved.sort_by(|a, b| (a.0, &a.1).cmp(&(b.0, &b.1)));
    for same in moved.chunk_by(|a, b| (a.0, &a.1) == (b.0, &b.1)) {
        let [(number, name, _), ..] = same else { continue };
        let data = all(metric, *number).last().unwrap_or_default();
        let mut data = edit_each(data, 1, |_| Ok(FieldEdit::Drop))?.unwrap_or_default();
        same.iter().for_each(|(.., point)| put_bytes(&mut data, 1, point));
        let mut one = Vec::with_capacity(metric.len());
        put_bytes(&mut one, 1, name.as_bytes());
        let rest =
            edit(metric, |n, _| Ok(if n == 1 || points(n).is_some() { FieldEdit::Drop } else { FieldEdit::Keep }))?;
        one.extend_from_slice(&rest.unwrap_or_default());
        put_bytes(&mut one, *number, &data);
        put_bytes(&mut out, 2, &one);
    }
    Ok(FieldEdit::Fields(out))
}
