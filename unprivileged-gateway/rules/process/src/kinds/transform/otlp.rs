//! Runs a group of statements over one resource of an OTLP request, and encodes again only the messages that change.
//!
//! An item is what the statements run for, such as a span, an event or a scope. They may also change the messages that
//! enclose it, which are written back after their last item. The enrichment is the metadata of the sender's pod.
//!
//! Normally an item sees what earlier items have written to those messages. With `flatten_data`, a trial run first
//! splits the resource: if three records write `a`, `b` and `a` to it, the second gets a resource of its own.

use super::{RESULT, Transform};
use crate::effect::Effect;
use crate::forms::{GroupContext, RecordView, data_number, point_attributes, rewritten};
use crate::items::walk;
use crate::otlp::{GroupPass, filter_records};
use crate::tally::RuleTally;
use crate::{StageSignal, Tally};
use expression::{Arena, Draft, Fault, Field, Level, Map, Value};
use model::edit::{EditError, FieldEdit, all, edit, edit_each};
use model::proto::otlp::{metric_data, resource, resource_group, scope_group, span};
use model::wire::{copy_fields, put_bytes};
use std::borrow::Cow;
use std::collections::HashMap;
use std::ops::Range;
use xxhash_rust::xxh3::Xxh3;

type Edited = Result<Option<Vec<u8>>, EditError>;

/// The messages that enclose the current item. One that is owned has been changed.
#[derive(Clone, Default)]
struct Enclosing<'a> {
    resource: Cow<'a, [u8]>,
    enrichment: Cow<'a, [u8]>,
    scope: Cow<'a, [u8]>,
    /// The schema URLs are borrowed and empty unless they have been changed.
    resource_schema: Cow<'a, [u8]>,
    scope_schema: Cow<'a, [u8]>,
    /// The metric, or the span of an event. If its points or events are the items, they are removed when it changes.
    parent: Cow<'a, [u8]>,
}

struct Run<'r, 't, 'a> {
    transform: &'r Transform,
    tally: &'r mut RuleTally<'t>,
    arena: Arena,
    /// The levels as they were received.
    received: RecordView<'a>,
    /// With `flatten_data`, each item begins with these messages instead of those that earlier items have changed.
    original: Enclosing<'a>,
    enclosing: Enclosing<'a>,
    /// Limits the total size of the changed records.
    space: Space,
}

/// The bytes that edited records or copies of a resource may still take, out of `max`.
struct Space {
    left: usize,
    max: usize,
}

impl Space {
    fn new(max: usize) -> Space {
        Space { left: max, max }
    }

    fn take(&mut self, bytes: usize) -> Result<(), EditError> {
        self.left = self.left.checked_sub(bytes).ok_or(EditError::TooLarge(self.max))?;
        Ok(())
    }
}

/// The new messages after the statements have run for one item.
#[derive(Default)]
struct Changed {
    item: Option<Vec<u8>>,
    parent: Option<Vec<u8>>,
    scope: Option<Vec<u8>>,
    resource: Option<Vec<u8>>,
    enrichment: Option<Vec<u8>>,
    resource_schema: Option<Vec<u8>>,
    scope_schema: Option<Vec<u8>>,
}

pub(super) fn run(transform: &Transform, mut pass: GroupPass<'_, '_>) -> Result<bool, EditError> {
    let shared = pass.shared();
    let max = pass.max;
    let tally = &mut pass.rule_tally();

    let parts = if transform.flatten_data { split(transform, shared, tally, max)? } else { Vec::new() };
    if parts.is_empty() {
        let (content, enrichment) = run_on(transform, shared, tally, max)?;
        return Ok(pass.finish(content, enrichment));
    }

    let mut results = Vec::new();
    let mut bytes = 0;
    for part in parts {
        let (content, enrichment) = run_on(transform, GroupContext { resource_group: &part, ..shared }, tally, max)?;
        bytes += content.as_ref().unwrap_or(&part).len();
        if bytes > max {
            return Err(EditError::TooLarge(max));
        }
        results.push((content.unwrap_or(part), enrichment));
    }
    Ok(pass.finish_with_all(results))
}

/// The new content and the new enrichment of a resource, as far as they have changed.
type EditedResource = (Option<Vec<u8>>, Option<Vec<u8>>);

fn run_on(
    transform: &Transform,
    shared: GroupContext<'_>,
    tally: &mut RuleTally<'_>,
    max: usize,
) -> Result<EditedResource, EditError> {
    let content = shared.resource_group;
    let original = Enclosing {
        resource: merged(content, resource_group::RESOURCE),
        enrichment: shared.enrichment.into(),
        // The default of a `Cow` is owned, which would mean that it has changed.
        resource_schema: Cow::Borrowed(&[]),
        scope_schema: Cow::Borrowed(&[]),
        ..Enclosing::default()
    };
    let received = RecordView::new(shared, &[]);
    let enclosing = original.clone();
    let mut run =
        Run { transform, tally, arena: Arena::default(), received, original, enclosing, space: Space::new(max) };

    let edited = if transform.context == Level::Resource {
        run.visit(&[])?
    } else {
        edit_each(content, resource_group::SCOPE_GROUPS, |scope_group| Ok(run.scope_group(scope_group)?.into()))?
    };

    let Enclosing { resource, resource_schema, enrichment, .. } = run.enclosing;
    let edited = with_message(content, edited, resource_group::RESOURCE, resource);
    let edited = with_message(content, edited, resource_group::SCHEMA_URL, resource_schema);
    Ok((edited, if let Cow::Owned(new) = enrichment { Some(new) } else { None }))
}

/// Divides a resource so that the records of each part write the same to what they share. The result is empty if all
/// records do.
fn split(
    transform: &Transform,
    shared: GroupContext<'_>,
    tally: &RuleTally<'_>,
    max: usize,
) -> Result<Vec<Vec<u8>>, EditError> {
    let mut uncounted = Tally::default();
    let tally = &mut uncounted.of_rule(tally.rule);
    let mut numbers = HashMap::new();
    let mut of_records = Vec::new();

    // This is a trial run. Records whose changes have the same hash get the same part number.
    walk(shared, &mut |record| {
        let mut written = Xxh3::new();
        if transform.context == Level::Event {
            for event in all(record.content, span::EVENTS).enumerate() {
                hash_shared_changes(transform, &RecordView { event, ..*record }, tally, &mut written);
            }
        } else {
            hash_shared_changes(transform, record, tally, &mut written);
        }

        let next = numbers.len();
        of_records.push(*numbers.entry(written.digest128()).or_insert(next));
        Ok(FieldEdit::Keep)
    })?;

    let mut parts = Vec::new();
    if numbers.len() > 1 {
        divide(shared, &of_records, 0..numbers.len(), &mut parts, &mut Space::new(max))?;
    }
    Ok(parts)
}

fn hash_shared_changes(transform: &Transform, view: &RecordView<'_>, tally: &mut RuleTally<'_>, hash: &mut Xxh3) {
    if !tally.selects(view) {
        return;
    }
    let arena = Arena::default();
    let mut draft = Draft::new(view, &arena);
    transform.run(&mut draft, tally);

    let is_shared =
        |level| matches!(level, Level::Resource | Level::Scope | Level::Metric) && level < transform.context;
    for (field, value) in draft.changes().iter().filter(|(field, _)| is_shared(field.level())) {
        let mut encoded = vec![*field as u8];
        // The bytes are only hashed, so any field number will do.
        value.encode_as(1, &mut encoded);
        hash.update(&encoded);
    }
}

/// Appends one resource for each part in `numbers`. `of_records` has the number of each record's part.
/// It halves the range recursively, so that many parts do not take quadratic time.
fn divide(
    shared: GroupContext<'_>,
    of_records: &[usize],
    numbers: Range<usize>,
    parts: &mut Vec<Vec<u8>>,
    space: &mut Space,
) -> Result<(), EditError> {
    if numbers.len() == 1 {
        space.take(shared.resource_group.len())?;
        parts.push(shared.resource_group.to_vec());
        return Ok(());
    }

    let middle = numbers.start.midpoint(numbers.end);
    for half in [numbers.start..middle, middle..numbers.end] {
        let content = filter_records(shared, of_records.iter().map(|number| half.contains(number)))?;
        let own: Vec<usize> = of_records.iter().copied().filter(|number| half.contains(number)).collect();
        divide(GroupContext { resource_group: &content, ..shared }, &own, half, parts, space)?;
    }
    Ok(())
}

/// Returns a message that may occur several times, which protobuf merges.
fn merged(message: &[u8], number: u32) -> Cow<'_, [u8]> {
    match all(message, number).nth(1) {
        Some(_) => all(message, number).collect::<Vec<_>>().concat().into(),
        None => all(message, number).next().unwrap_or_default().into(),
    }
}

/// Puts `message` into the edited or original container, if it has changed.
fn with_message(original: &[u8], edited: Option<Vec<u8>>, number: u32, message: Cow<'_, [u8]>) -> Option<Vec<u8>> {
    let Cow::Owned(message) = message else { return edited };
    let container = edited.as_deref().unwrap_or(original);
    let mut out = Vec::with_capacity(container.len() + message.len());
    put_bytes(&mut out, number, &message);
    copy_fields(&mut out, container, |found| found != number);
    Some(out)
}

/// Returns a metric whose fields with points are replaced by what `change` makes of each.
fn edit_data<'m>(metric: &'m [u8], mut change: impl FnMut(u32, &'m [u8]) -> Edited) -> Edited {
    edit(metric, |number, data| {
        Ok(if point_attributes(number).is_some() { change(number, data)?.into() } else { FieldEdit::Keep })
    })
}

impl<'a> Run<'_, '_, 'a> {
    fn scope_group(&mut self, scope_group: &'a [u8]) -> Edited {
        self.received.shared.scope_group = scope_group;
        self.enclosing.scope = merged(scope_group, scope_group::SCOPE);
        self.original.scope.clone_from(&self.enclosing.scope);
        let edited = match self.transform.context {
            Level::Scope => self.visit(&[])?,
            Level::Metric | Level::Point => {
                edit_each(scope_group, scope_group::ITEMS, |metric| Ok(self.metric(metric)?.into()))?
            }
            Level::Event => edit_each(scope_group, scope_group::ITEMS, |span| Ok(self.events(span)?.into()))?,
            _ => edit_each(scope_group, scope_group::ITEMS, |record| Ok(self.visit(record)?.into()))?,
        };

        let edited = with_message(scope_group, edited, scope_group::SCOPE, std::mem::take(&mut self.enclosing.scope));
        Ok(with_message(
            scope_group,
            edited,
            scope_group::SCHEMA_URL,
            std::mem::replace(&mut self.enclosing.scope_schema, Cow::Borrowed(&[])),
        ))
    }

    fn begin_parent(&mut self, parent: &'a [u8]) {
        self.received.whole = Some(parent);
        self.enclosing.parent = parent.into();
        self.original.parent = parent.into();
    }

    fn changed_parent(&mut self) -> Option<Vec<u8>> {
        if let Cow::Owned(parent) = std::mem::take(&mut self.enclosing.parent) { Some(parent) } else { None }
    }

    fn events(&mut self, span: &'a [u8]) -> Edited {
        self.begin_parent(span);
        self.received.event.0 = 0;
        let edited = edit_each(span, span::EVENTS, |event| {
            let edited = self.visit(event)?;
            self.received.event.0 += 1;
            Ok(edited.into())
        })?;
        let Some(mut changed) = self.changed_parent() else { return Ok(edited) };
        // The changed span has no events, so they are put back.
        copy_fields(&mut changed, edited.as_deref().unwrap_or(span), |number| number == span::EVENTS);
        Ok(Some(changed))
    }

    fn metric(&mut self, metric: &'a [u8]) -> Edited {
        self.begin_parent(metric);
        self.received.data = data_number(metric).last().unwrap_or_default();
        if self.transform.context == Level::Metric {
            self.visit(&[])?;
            return Ok(self.changed_parent());
        }
        let edited = edit_data(metric, |number, data| {
            self.received.data = number;
            edit_each(data, metric_data::DATA_POINTS, |point| Ok(self.visit(point)?.into()))
        })?;
        let Some(changed) = self.changed_parent() else { return Ok(edited) };
        // The changed metric has no points, so they are put back.
        edit_data(&changed, |number, header| {
            let mut data = header.to_vec();
            for old in all(edited.as_deref().unwrap_or(metric), number) {
                copy_fields(&mut data, old, |number| number == metric_data::DATA_POINTS);
            }
            Ok(Some(data))
        })
    }

    /// Runs the statements for one item, and returns the item if they have changed it.
    /// For a resource, a scope or a metric, `item` is empty: those are read from and written to `enclosing`.
    fn visit(&mut self, item: &[u8]) -> Edited {
        let Run { transform, tally, arena, received, original, enclosing, .. } = self;
        let start = if transform.flatten_data { &*original } else { &*enclosing };
        let Enclosing { resource, enrichment, scope, .. } = start;
        let shared = GroupContext { resource, enrichment, scope, ..received.shared };
        let view = if transform.context == Level::Event {
            // The events of a span change it together, because a span is not split.
            RecordView { shared, content: &enclosing.parent, event: (received.event.0, item), ..*received }
        } else {
            RecordView { shared, content: item, metric: &start.parent, ..*received }
        };
        if !tally.selects(&view) {
            tally.count(Effect::Unmatched, 1);
            return Ok(None);
        }

        arena.reset();
        let mut draft = Draft::new(&view, arena);
        let effect = transform.run(&mut draft, tally);
        let changed = if effect == Effect::Changed {
            Changed::of(&view, &draft, transform.context)
        } else {
            Ok(Changed::default())
        };
        drop(draft);
        let changed = changed.inspect_err(|fault| tally.fail(RESULT, fault)).unwrap_or_default();
        tally.count(effect, 1);

        let new_item = changed.apply_to(enclosing);
        self.space.take(new_item.as_ref().map_or(0, Vec::len))?;
        Ok(new_item)
    }
}

impl Changed {
    /// Encodes the message of each level in which the draft has changed a field.
    fn of<'a>(view: &RecordView<'a>, draft: &Draft<'a>, context: Level) -> Result<Changed, Fault> {
        let mut changed = Changed {
            scope: changed_message(view, draft, Level::Scope)?,
            resource_schema: changed_text(draft, Field::ResourceSchemaUrl),
            scope_schema: changed_text(draft, Field::ScopeSchemaUrl),
            ..Changed::default()
        };
        match (view.shared.signal, context) {
            (_, Level::Resource | Level::Scope) => {}
            (_, Level::Metric) => changed.parent = changed_message(view, draft, Level::Metric)?,
            (StageSignal::Metrics, _) | (_, Level::Event) => {
                let parent_level = if context == Level::Event { Level::Span } else { Level::Metric };
                changed.item = changed_message(view, draft, context)?;
                let parent = changed_message(view, draft, parent_level)?;
                changed.parent = parent.map(|parent| without_items(parent, parent_level));
            }
            _ => changed.item = changed_message(view, draft, context)?,
        }
        changed.encode_resource(view, draft)?;
        Ok(changed)
    }

    /// Encodes the resource and its enrichment if they have changed. Statements see their attributes as one map.
    fn encode_resource<'a>(&mut self, view: &RecordView<'a>, draft: &Draft<'a>) -> Result<(), Fault> {
        let mut changes: Vec<_> =
            draft.changes().iter().copied().filter(|(field, _)| field.level() == Level::Resource).collect();
        if changes.is_empty() {
            return Ok(());
        }
        if !view.shared.enrichment.is_empty() {
            for (field, value) in &mut changes {
                let (Field::ResourceAttributes, Value::Map(all)) = (*field, *value) else { continue };
                let (own, enrichment) = split_enrichment(view, all, draft.arena)?;
                *value = Value::Map(own);
                self.enrichment = Some(enrichment);
            }
        }
        // The 0 stands for the type of the metric, on which no field of a resource depends.
        self.resource = Some(rewritten(view.shared.resource, 0, changes.into_iter(), draft.arena)?);
        Ok(())
    }

    /// Replaces the enclosing messages that have changed, and returns the item if that has.
    fn apply_to(self, enclosing: &mut Enclosing<'_>) -> Option<Vec<u8>> {
        let Enclosing { resource, enrichment, scope, resource_schema, scope_schema, parent } = enclosing;
        for (message, new) in [
            (parent, self.parent),
            (scope, self.scope),
            (resource, self.resource),
            (enrichment, self.enrichment),
            (resource_schema, self.resource_schema),
            (scope_schema, self.scope_schema),
        ] {
            if let Some(new) = new {
                *message = new.into();
            }
        }
        self.item
    }
}

/// Returns the new message of a level, or `None` if the draft has changed none of its fields.
fn changed_message<'a>(view: &RecordView<'a>, draft: &Draft<'a>, level: Level) -> Result<Option<Vec<u8>>, Fault> {
    let changes = draft.changes().iter().copied().filter(|(field, _)| field.level() == level);
    if changes.clone().next().is_none() {
        return Ok(None);
    }
    rewritten(view.message(level), view.data, changes, draft.arena).map(Some)
}

/// Returns the new value of a field as valid UTF-8, if the draft has changed it.
fn changed_text(draft: &Draft<'_>, wanted: Field) -> Option<Vec<u8>> {
    let (_, value) = draft.changes().iter().find(|(field, _)| *field == wanted)?;
    Some(String::from_utf8_lossy(value.to_text(draft.arena).ok()?).into_owned().into_bytes())
}

/// Removes the events of a span or the points of a metric, so that another change does not copy them again.
fn without_items(parent: Vec<u8>, level: Level) -> Vec<u8> {
    let remove = |message, number| edit_each(message, number, |_| Ok(FieldEdit::Drop));
    let edited = if level == Level::Span {
        remove(&parent, span::EVENTS)
    } else {
        edit_data(&parent, |_, data| remove(data, metric_data::DATA_POINTS))
    };
    edited.ok().flatten().unwrap_or(parent)
}

/// Returns the resource's own attributes, and the encoded metadata of its pod that the statements have left as it was.
fn split_enrichment<'a>(view: &RecordView<'a>, all: Map<'a>, arena: &'a Arena) -> Result<(Map<'a>, Vec<u8>), Fault> {
    let sent = Map::Encoded(view.shared.resource, resource::ATTRIBUTES);
    let mut unchanged = Vec::new();
    for (key, value) in Map::Encoded(view.shared.enrichment, resource::ATTRIBUTES).pairs(arena)? {
        if sent.get(key, arena)?.is_none()
            && all.get(key, arena)?.map_or(Ok(false), |new| new.is_same(*value, arena))?
        {
            unchanged.push((*key, *value));
        }
    }
    let own = all.pairs(arena)?.iter().filter(|(key, _)| unchanged.iter().all(|(found, _)| found != key));
    let own = Map::Pairs(arena.collect(own.copied().map(Ok))?);
    let mut enrichment = Vec::new();
    Map::Pairs(&unchanged).encode_as(resource::ATTRIBUTES, &mut enrichment);
    Ok((own, enrichment))
}
