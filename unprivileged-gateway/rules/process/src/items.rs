//! Iterates over the records of one resource.
//!
//! Log records and spans are children of their scope, and data points are children of a metric. If a resource or scope
//! occurs several times, the last one is used. [`count_overridden`] has the rule for the data of a metric.

use crate::StageSignal;
use crate::forms::{GroupContext, RecordView, point_attributes};
use model::edit::{EditError, FieldEdit, all, copy_without, edit};
use model::proto::otlp::{metric, metric_data, resource_group, scope_group, scope_metrics};
use model::wire::{Fields, Value, put_bytes};

/// The result of walking a message.
pub(crate) enum EditResult {
    Same,
    New(Vec<u8>),
    /// All records in the message were dropped.
    Removed,
}

/// What the visitor has done to the children of a message.
#[derive(Default)]
struct Outcomes {
    any_kept: bool,
    any_dropped: bool,
}

impl Outcomes {
    fn note(&mut self, change: &FieldEdit) {
        if matches!(change, FieldEdit::Drop) {
            self.any_dropped = true;
        } else {
            self.any_kept = true;
        }
    }

    /// This is false for a message that had no children.
    fn are_all_dropped(&self) -> bool {
        self.any_dropped && !self.any_kept
    }
}

type Visitor<'f> = &'f mut dyn FnMut(&RecordView<'_>) -> Result<FieldEdit, EditError>;

/// Calls the visitor for every record of a `Resource{Logs,Spans,Metrics}`. Messages that become empty are removed.
pub(crate) fn walk(shared: GroupContext<'_>, visit: Visitor<'_>) -> Result<EditResult, EditError> {
    walk_children(shared.resource_group, resource_group::SCOPE_GROUPS, &mut |scope| {
        let shared = shared.within(scope);
        let edited = walk_children(scope, scope_group::ITEMS, &mut |record| match shared.signal {
            StageSignal::Metrics => walk_points(record, shared, visit),
            StageSignal::Logs | StageSignal::Traces => visit(&RecordView::new(shared, record)),
        });
        edited.map(to_field_edit)
    })
}

fn to_field_edit(edited: EditResult) -> FieldEdit {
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
    let mut outcomes = Outcomes::default();
    let new = edit(message, |number, part| {
        if number != wanted {
            return Ok(FieldEdit::Keep);
        }
        let change = visit(part)?;
        outcomes.note(&change);
        Ok(change)
    })?;
    Ok(match new {
        _ if outcomes.are_all_dropped() => EditResult::Removed,
        Some(new) => EditResult::New(new),
        None => EditResult::Same,
    })
}

/// A data point that the visitor has moved to a metric with another name.
struct MovedPoint {
    /// The field number of the metric's type, such as that of a gauge.
    number: u32,
    name: String,
    point: Vec<u8>,
}

/// Whether this field of a metric is a *data field*: a gauge, a sum or another variant that holds points.
fn is_data_field(number: u32) -> bool {
    point_attributes(number).is_some()
}

/// Returns the number and the content of each data field of a metric.
fn data_fields(metric: &[u8]) -> impl Iterator<Item = (u32, &[u8])> {
    Fields(metric).filter_map(|field| match field {
        Ok((number, Value::Bytes(data))) if is_data_field(number) => Some((number, data)),
        _ => None,
    })
}

fn has_points(data: &[u8]) -> bool {
    all(data, metric_data::DATA_POINTS).next().is_some()
}

/// Returns how many data fields at the start of a metric are overridden, so that a receiver will not see their points.
///
/// The data is a oneof, so the last variant counts. It is merged with occurrences of that variant directly before it.
/// For example, the first two of "sum, gauge, sum, sum" are overridden. A field without points overrides nothing.
fn count_overridden(metric: &[u8]) -> usize {
    let mut variant = None;
    let mut overridden = 0;
    for (index, (number, data)) in data_fields(metric).enumerate() {
        if variant != Some(number) && has_points(data) {
            variant = Some(number);
            overridden = index;
        }
    }
    overridden
}

/// What the visitor has done to the effective points of a metric.
#[derive(Default)]
struct PointChanges {
    outcomes: Outcomes,
    moved: Vec<MovedPoint>,
}

impl PointChanges {
    /// Notes the change of a point in the data field `number`, and returns the edit for that field.
    fn note(&mut self, change: FieldEdit, number: u32, is_effective: bool) -> FieldEdit {
        if let FieldEdit::Moved(name, point) = change {
            if is_effective {
                self.moved.push(MovedPoint { number, name, point });
            }
            return FieldEdit::Drop;
        }
        if is_effective {
            self.outcomes.note(&change);
        }
        change
    }
}

/// Calls the visitor for every data point of a metric. Only the effective points, which a receiver will see, decide
/// whether the metric stays, and only they can move to a metric with another name.
fn walk_points(metric: &[u8], shared: GroupContext<'_>, visit: Visitor<'_>) -> Result<FieldEdit, EditError> {
    let overridden = count_overridden(metric);
    let mut data_fields_seen = 0;
    let mut changes = PointChanges::default();

    let new = edit(metric, |number, data| {
        if !is_data_field(number) {
            return Ok(FieldEdit::Keep);
        }
        data_fields_seen += 1;
        let is_effective = data_fields_seen > overridden;
        let edited = walk_children(data, metric_data::DATA_POINTS, &mut |point| {
            let item = RecordView { metric, data: number, is_effective, ..RecordView::new(shared, point) };
            let change = visit(&item)?;
            Ok(changes.note(change, number, is_effective))
        })?;
        Ok(to_field_edit(edited))
    })?;

    let PointChanges { outcomes, moved } = changes;
    if !moved.is_empty() {
        let remainder = if outcomes.any_kept { new } else { None };
        return renamed(metric, remainder, moved);
    }
    Ok(if outcomes.are_all_dropped() { FieldEdit::Drop } else { new.into() })
}

/// Returns the remainder of a metric, and an additional metric for each new name of its points.
fn renamed(metric: &[u8], remainder: Option<Vec<u8>>, mut moved: Vec<MovedPoint>) -> Result<FieldEdit, EditError> {
    let mut out = Vec::with_capacity(2 * metric.len());
    if let Some(remainder) = &remainder {
        put_bytes(&mut out, scope_metrics::METRICS, remainder);
    }

    moved.sort_by(|a, b| (a.number, &a.name).cmp(&(b.number, &b.name)));
    for same in moved.chunk_by(|a, b| a.number == b.number && a.name == b.name) {
        let [MovedPoint { number, name, .. }, ..] = same else { continue };
        let mut data = data_without_points(metric, *number)?;
        for MovedPoint { point, .. } in same {
            put_bytes(&mut data, metric_data::DATA_POINTS, point);
        }

        let mut new_metric = metric_without_data(metric, name)?;
        put_bytes(&mut new_metric, *number, &data);
        put_bytes(&mut out, scope_metrics::METRICS, &new_metric);
    }
    Ok(FieldEdit::Fields(out))
}

/// Returns a copy of a metric with a new name and no data field.
fn metric_without_data(metric: &[u8], name: &str) -> Result<Vec<u8>, EditError> {
    let mut out = Vec::with_capacity(metric.len());
    put_bytes(&mut out, metric::NAME, name.as_bytes());
    let rest = edit(metric, |number, _| {
        Ok(if number == metric::NAME || is_data_field(number) { FieldEdit::Drop } else { FieldEdit::Keep })
    })?;
    out.extend_from_slice(rest.as_deref().unwrap_or(metric));
    Ok(out)
}

/// Returns what the data field `number` has besides its points, such as the temporality. Its occurrences are merged.
fn data_without_points(metric: &[u8], number: u32) -> Result<Vec<u8>, EditError> {
    let mut out = Vec::new();
    for (variant, data) in data_fields(metric) {
        if variant == number {
            copy_without(data, &[metric_data::DATA_POINTS], &mut out)?;
        } else if has_points(data) {
            // Another variant overrides the occurrences before it.
            out.clear();
        }
    }
    Ok(out)
}

#[cfg(test)]
mod tests {
    use super::*;
    use opentelemetry_proto::tonic::metrics::v1::metric::Data;
    use opentelemetry_proto::tonic::metrics::v1::{NumberDataPoint, ScopeMetrics, Sum};
    use prost::Message;

    #[test]
    fn a_renamed_sum_keeps_the_temporality_of_any_of_its_occurrences() {
        let points = Sum { data_points: vec![NumberDataPoint::default()], ..Sum::default() };
        let settings = Sum { aggregation_temporality: 2, is_monotonic: true, ..Sum::default() };
        let whole = Sum { data_points: points.data_points.clone(), ..settings.clone() };
        let empty = Sum::default();

        for occurrences in [[&points, &settings], [&settings, &points], [&whole, &empty]] {
            let mut original = Vec::new();
            for sum in occurrences {
                put_bytes(&mut original, metric::SUM, &sum.encode_to_vec());
            }
            let moved = vec![MovedPoint { number: metric::SUM, name: "new".to_owned(), point: Vec::new() }];
            let Ok(FieldEdit::Fields(fields)) = renamed(&original, None, moved) else { panic!("no new metric") };
            let scope = ScopeMetrics::decode(fields.as_slice()).unwrap();
            assert_eq!(scope.metrics[0].data, Some(Data::Sum(whole.clone())));
        }
    }
}
