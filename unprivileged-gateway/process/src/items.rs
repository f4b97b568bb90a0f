//! Iterates over the records of one resource.
//!
//! Log records and spans are children of their scope, and data points are children of a metric. If a resource, scope or
//! data field occurs several times, the last one is used.

use crate::StageSignal;
use crate::attributes::{get, text_of};
use crate::field::Field;
use logs::loki::severity_level as level;
use model::edit::{EditError, FieldEdit, all, edit, edit_each, last};
use model::proto::otlp::{
    exponential_histogram_data_point, histogram_data_point, instrumentation_scope, log_record, metric, metric_data,
    number_data_point, resource, resource_group, scope_group, scope_metrics, span,
};
use model::wire::{Fields, Value, put_bytes};
use std::borrow::Cow;
use xxhash_rust::xxh3::{Xxh3, xxh3_64};

/// The resource and scope that a group of records shares.
#[derive(Clone, Copy)]
pub(crate) struct GroupContext<'a> {
    pub(crate) resource: &'a [u8],
    /// The attributes added to the resource at receipt.
    pub(crate) enrichment: &'a [u8],
    pub(crate) scope: &'a [u8],
}

/// A log record, a span or a data point.
pub(crate) struct RecordView<'a> {
    pub(crate) signal: StageSignal,
    pub(crate) content: &'a [u8],
    /// The field number of its attributes.
    pub(crate) attributes: u32,
    /// The enclosing metric of a data point. It is empty for other records.
    pub(crate) metric: &'a [u8],
    /// `false` if a later oneof variant of the metric replaces this point, so that no receiver will see it.
    pub(crate) is_effective: bool,
    pub(crate) shared: GroupContext<'a>,
}

/// The result of walking a message.
pub(crate) enum EditResult {
    Same,
    New(Vec<u8>),
    /// All records in the message were dropped.
    Removed,
}

impl<'a> RecordView<'a> {
    pub(crate) fn get(&self, field: &Field) -> Result<Cow<'a, [u8]>, EditError> {
        Ok(match field {
            Field::Line => return body(self.content),
            Field::Name if self.signal == StageSignal::Metrics => last(self.metric, metric::NAME).into(),
            Field::Name => last(self.content, span::NAME).into(),
            Field::Level => severity(self.content)?.as_bytes().into(),
            Field::Source | Field::SenderTenant => Cow::default(),
            Field::TracePercent => percent(self.hash()).into(),
            Field::Attribute { attribute, .. } => {
                for name in field.names() {
                    if let Some(value) = self.attribute(name)? {
                        return Ok(value);
                    }
                }
                let is_log = self.signal == StageSignal::Logs;
                if is_log {
                    get(self.content, log_record::MATCHED_FIELD, attribute)?.unwrap_or_default()
                } else {
                    Cow::default()
                }
            }
        })
    }

    pub(crate) fn is_from_journal(&self) -> Result<bool, EditError> {
        Ok(get(self.shared.resource, resource::ATTRIBUTES, logs::loki::JOURNAL)?.is_some())
    }

    /// Looks up an attribute in the record, its scope, its resource and the enrichment, in that order.
    fn attribute(&self, name: &str) -> Result<Option<Cow<'a, [u8]>>, EditError> {
        let GroupContext { resource, enrichment, scope } = self.shared;
        for (message, number) in [
            (self.content, self.attributes),
            (scope, instrumentation_scope::ATTRIBUTES),
            (resource, resource::ATTRIBUTES),
            (enrichment, resource::ATTRIBUTES),
        ] {
            if let Some(value) = get(message, number, name)? {
                return Ok(Some(value));
            }
        }
        Ok(None)
    }

    /// Returns the sampling hash. It is the same for all spans of a trace, and for all data points of a series.
    pub(crate) fn hash(&self) -> u64 {
        match self.signal {
            StageSignal::Logs => xxh3_64(self.content),
            StageSignal::Traces => xxh3_64(last(self.content, span::TRACE_ID)),
            StageSignal::Metrics => {
                let mut hash = Xxh3::new();
                let labels = all(self.content, self.attributes);
                for part in [self.shared.resource, last(self.metric, metric::NAME)].into_iter().chain(labels) {
                    hash.update(&(part.len() as u64).to_le_bytes());
                    hash.update(part);
                }
                hash.digest()
            }
        }
    }
}

/// Returns the position of a hash among all hashes as text, from `00.0000` to `99.9999`.
fn percent(hash: u64) -> Vec<u8> {
    let millionths = ((u128::from(hash) * 1_000_000) >> 64) as u32;
    let digit = |unit: u32| b'0' + (millionths / unit % 10) as u8;
    vec![digit(100_000), digit(10_000), b'.', digit(1_000), digit(100), digit(10), digit(1)]
}

/// Returns the text of a log record's body. A body that occurs several times is merged.
fn body(record: &[u8]) -> Result<Cow<'_, [u8]>, EditError> {
    let mut parts = all(record, log_record::BODY);
    match (parts.next(), parts.next()) {
        (None, _) => Ok(Cow::Borrowed(&[])),
        (Some(only), None) => text_of(only),
        _ => {
            let whole: Vec<u8> = all(record, log_record::BODY).flatten().copied().collect();
            text_of(&whole).map(|text| Cow::Owned(text.into_owned()))
        }
    }
}

/// Returns the record's level, or an empty string if it has no severity.
fn severity(record: &[u8]) -> Result<&'static str, EditError> {
    let mut number: i32 = 0;
    let mut text: &[u8] = &[];
    for field in Fields(record) {
        match field? {
            (log_record::SEVERITY_NUMBER, Value::Varint(value)) => number = value as i32,
            (log_record::SEVERITY_TEXT, Value::Bytes(value)) => text = value,
            _ => {}
        }
    }
    Ok(if number == 0 && text.is_empty() { "" } else { level(number, text) })
}

type Visitor<'f> = &'f mut dyn FnMut(&RecordView<'_>) -> Result<FieldEdit, EditError>;

/// Calls the visitor for every record of a `Resource{Logs,Spans,Metrics}`. Messages that become empty are removed.
pub(crate) fn walk(
    signal: StageSignal,
    content: &[u8],
    enrichment: &[u8],
    visit: Visitor<'_>,
) -> Result<EditResult, EditError> {
    let shared = GroupContext::of(content, enrichment);
    walk_children(content, resource_group::SCOPE_GROUPS, &mut |scope| {
        let shared = GroupContext { scope: last(scope, scope_group::SCOPE), ..shared };
        walk_children(scope, scope_group::ITEMS, &mut |record| {
            if signal == StageSignal::Metrics {
                return metric(record, shared, visit);
            }
            let attributes = if signal == StageSignal::Logs { log_record::ATTRIBUTES } else { span::ATTRIBUTES };
            visit(&RecordView { signal, content: record, attributes, metric: &[], is_effective: true, shared })
        })
        .map(change)
    })
}

fn change(edited: EditResult) -> FieldEdit {
    match edited {
        EditResult::Same => FieldEdit::Keep,
        EditResult::New(new) => FieldEdit::Put(new),
        EditResult::Removed => FieldEdit::Drop,
    }
}

/// Calls the visitor for the fields with this number. The message is removed if all of them are dropped.
fn walk_children(
    message: &[u8],
    wanted: u32,
    visit: &mut dyn FnMut(&[u8]) -> Result<FieldEdit, EditError>,
) -> Result<EditResult, EditError> {
    let mut kept = false;
    let mut dropped = false;
    let new = edit(message, |number, part| {
        if number != wanted {
            return Ok(FieldEdit::Keep);
        }
        let change = visit(part)?;
        let is_dropped = matches!(change, FieldEdit::Drop);
        kept |= !is_dropped;
        dropped |= is_dropped;
        Ok(change)
    })?;
    Ok(match new {
        _ if dropped && !kept => EditResult::Removed,
        Some(new) => EditResult::New(new),
        None => EditResult::Same,
    })
}

/// Returns the field number of the points' attributes, if this field of `Metric` holds data points.
fn point_attributes(number: u32) -> Option<u32> {
    match number {
        metric::GAUGE | metric::SUM | metric::SUMMARY => Some(number_data_point::ATTRIBUTES),
        metric::HISTOGRAM => Some(histogram_data_point::ATTRIBUTES),
        metric::EXPONENTIAL_HISTOGRAM => Some(exponential_histogram_data_point::ATTRIBUTES),
        _ => None,
    }
}

fn metric(metric: &[u8], shared: GroupContext<'_>, visit: Visitor<'_>) -> Result<FieldEdit, EditError> {
    // The last variant determines the metric's type. It is merged with occurrences of that variant directly before it.
    let mut chosen = 0;
    let mut run = 0;
    let fields = Fields(metric).filter_map(|field| match field {
        Ok((number @ 1..16, Value::Bytes(data))) => Some((number, data)),
        _ => None,
    });
    for (at, (number, data)) in fields.enumerate() {
        if point_attributes(number).is_some()
            && number != chosen
            && all(data, metric_data::DATA_POINTS).next().is_some()
        {
            chosen = number;
            run = at;
        }
    }
    let mut at = 0;
    let mut kept = false;
    let mut dropped = false;
    let mut moved: Vec<(u32, String, Vec<u8>)> = Vec::new();
    let new = edit(metric, |number, data| {
        let is_effective = number == chosen && at >= run;
        at += 1;
        let Some(attributes) = point_attributes(number) else { return Ok(FieldEdit::Keep) };
        let edited = walk_children(data, metric_data::DATA_POINTS, &mut |point| {
            let item =
                RecordView { signal: StageSignal::Metrics, content: point, attributes, metric, is_effective, shared };
            Ok(match visit(&item)? {
                FieldEdit::Moved(name, point) => {
                    if is_effective {
                        moved.push((number, name, point));
                    }
                    FieldEdit::Drop
                }
                change => {
                    let is_dropped = matches!(change, FieldEdit::Drop);
                    kept |= is_effective & !is_dropped;
                    dropped |= is_effective & is_dropped;
                    change
                }
            })
        })?;
        Ok(change(edited))
    })?;
    if !moved.is_empty() {
        return renamed(metric, new.filter(|_| kept), moved);
    }
    Ok(if dropped && !kept { FieldEdit::Drop } else { new.into() })
}

/// Returns the remainder of a metric, and an additional metric for each new name of its points.
fn renamed(
    metric: &[u8],
    remainder: Option<Vec<u8>>,
    mut moved: Vec<(u32, String, Vec<u8>)>,
) -> Result<FieldEdit, EditError> {
    let mut out = Vec::with_capacity(2 * metric.len());
    if let Some(remainder) = &remainder {
        put_bytes(&mut out, scope_metrics::METRICS, remainder);
    }
    moved.sort_by(|a, b| (a.0, &a.1).cmp(&(b.0, &b.1)));
    for same in moved.chunk_by(|a, b| (a.0, &a.1) == (b.0, &b.1)) {
        let [(number, name, _), ..] = same else { continue };
        let data = all(metric, *number).last().unwrap_or_default();
        let mut data = edit_each(data, metric_data::DATA_POINTS, |_| Ok(FieldEdit::Drop))?.unwrap_or_default();
        for (.., point) in same {
            put_bytes(&mut data, metric_data::DATA_POINTS, point);
        }
        let mut new_metric = Vec::with_capacity(metric.len());
        put_bytes(&mut new_metric, metric::NAME, name.as_bytes());
        let rest = edit(metric, |n, _| {
            Ok(if n == metric::NAME || point_attributes(n).is_some() { FieldEdit::Drop } else { FieldEdit::Keep })
        })?;
        new_metric.extend_from_slice(&rest.unwrap_or_default());
        put_bytes(&mut new_metric, *number, &data);
        put_bytes(&mut out, scope_metrics::METRICS, &new_metric);
    }
    Ok(FieldEdit::Fields(out))
}
