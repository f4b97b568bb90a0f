//! Iterates over the records of one resource.
//!
//! Log records and spans are children of their scope, and data points are children of a metric. If a resource, scope or
//! data field occurs several times, the last one is used.

use crate::StageSignal;
use crate::forms::{GroupContext, RecordView, point_attributes};
use model::edit::{EditError, FieldEdit, all, edit, edit_each};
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

/// Returns the field number of a metric's type, and the index of the first field whose points a receiver will see.
///
/// The type is a oneof, so the last variant counts. It is merged with occurrences of that variant directly before it.
/// A variant without points is ignored. The number is 0, which no field has, if the metric has no points.
fn effective_variant(metric: &[u8]) -> (u32, usize) {
    let mut chosen = 0;
    let mut first_index = 0;
    // Count the same fields that `edit` visits, so that the index is valid in `walk_points`.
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
            first_index = at;
        }
    }
    (chosen, first_index)
}

/// Calls the visitor for every data point of a metric. Only the effective points, which a receiver will see, decide
/// whether the metric stays, and only they can move to a metric with another name.
fn walk_points(metric: &[u8], shared: GroupContext<'_>, visit: Visitor<'_>) -> Result<FieldEdit, EditError> {
    let (chosen, first_index) = effective_variant(metric);
    let mut at = 0;
    let mut outcomes = Outcomes::default();
    let mut moved = Vec::new();

    let new = edit(metric, |number, data| {
        let is_effective = number == chosen && at >= first_index;
        at += 1;
        if point_attributes(number).is_none() {
            return Ok(FieldEdit::Keep);
        }
        let edited = walk_children(data, metric_data::DATA_POINTS, &mut |point| {
            let item = RecordView { metric, data: number, is_effective, ..RecordView::new(shared, point) };
            let change = visit(&item)?;
            if let FieldEdit::Moved(name, point) = change {
                if is_effective {
                    moved.push(MovedPoint { number, name, point });
                }
                return Ok(FieldEdit::Drop);
            }
            if is_effective {
                outcomes.note(&change);
            }
            Ok(change)
        })?;
        Ok(to_field_edit(edited))
    })?;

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
        let data = all(metric, *number).last().unwrap_or_default();
        let mut data = edit_each(data, metric_data::DATA_POINTS, |_| Ok(FieldEdit::Drop))?.unwrap_or_default();
        for MovedPoint { point, .. } in same {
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
