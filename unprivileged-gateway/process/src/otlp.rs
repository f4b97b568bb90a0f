//! Applies the stages to OTLP requests.
//!
//! Scopes and resources that become empty are removed. If `set`, `delete` or `rename` applies to only some records of a
//! resource, the resource is split first, and the order between the two halves is lost. The pod metadata in the
//! [`ResourceAttributes`] follows its resource.

use crate::items::{EditResult, GroupContext, RecordView, walk};
use crate::{CompiledStage, StagePipeline, StageSignal, Tally, lifted};
use model::attributes::{ResourceAttributes, ResourceAttributesBuilder};
use model::edit::{EditError, FieldEdit, edit, edit_each, last};
use model::envelope::IntakeMetadata;
use model::proto::otlp::{instrumentation_scope, request, resource, resource_group, scope_group};
use model::wire::{Fields, Value, put_bytes};
use std::borrow::Cow;
use std::collections::HashMap;

#[derive(Debug, Default, PartialEq)]
pub struct ProcessedRequest {
    /// The new request, or `None` if it is unchanged. It is empty if all records were dropped.
    pub body: Option<Vec<u8>>,
    /// The new enrichment of the resources, if that changed too.
    pub resources: Option<ResourceAttributes>,
    /// The resource attributes that `parse` has made labels.
    pub promoted: Vec<String>,
    pub tally: Tally,
}

/// One `Resource{Logs,Spans,Metrics}` with its enrichment.
#[derive(Clone)]
struct ResourceGroup<'a> {
    content: Cow<'a, [u8]>,
    enrichment: Cow<'a, [u8]>,
}

impl StagePipeline {
    /// Applies the stages of a signal to an `Export{Logs,Trace,Metrics}ServiceRequest` that [`model::otlp::check`]
    /// accepted. Fails if the request would grow beyond `max` bytes.
    pub fn otlp(
        &self,
        signal: StageSignal,
        request: &[u8],
        intake_meta: &IntakeMetadata,
        max: usize,
    ) -> Result<ProcessedRequest, EditError> {
        let mut result = ProcessedRequest::default();
        let enrichment = &intake_meta.resources;
        result.tally = Tally::of(intake_meta);
        let mut fields = Fields(request);
        let mut copied = 0;
        let mut resource = 0;
        let mut out: Option<Vec<u8>> = None;
        // This collects the enrichment of each remaining resource.
        let mut sets: Vec<Cow<'_, [u8]>> = Vec::new();
        loop {
            let from = request.len() - fields.0.len();
            let Some(field) = fields.next() else { break };
            let (request::RESOURCE_GROUPS, Value::Bytes(content)) = field? else { continue };
            let group = ResourceGroup { content: content.into(), enrichment: enrichment.of(resource).into() };
            resource += 1;
            let Some(groups) = self.group(signal, &group, &mut result, max)? else {
                sets.push(group.enrichment);
                continue;
            };
            let out = out.get_or_insert_with(|| Vec::with_capacity(request.len()));
            out.extend_from_slice(request.get(copied..from).unwrap_or_default());
            copied = request.len() - fields.0.len();
            for group in groups {
                put_bytes(out, request::RESOURCE_GROUPS, &group.content);
                sets.push(group.enrichment);
            }
            if out.len() > max {
                return Err(EditError::TooLarge(max));
            }
        }
        if let Some(mut out) = out {
            out.extend_from_slice(request.get(copied..).unwrap_or_default());
            // A request without a resource is empty.
            result.body = Some(if sets.is_empty() { Vec::new() } else { out });
            result.resources = (!enrichment.is_empty()).then(|| table(&sets));
        }
        Ok(result)
    }

    /// Applies the stages to one resource. Returns `None` if it is unchanged.
    fn group<'a>(
        &self,
        signal: StageSignal,
        group: &ResourceGroup<'a>,
        ProcessedRequest { tally, promoted, .. }: &mut ProcessedRequest,
        max: usize,
    ) -> Result<Option<Vec<ResourceGroup<'a>>>, EditError> {
        let mut current: Option<Vec<ResourceGroup<'a>>> = None;
        for stage in self.stages(signal) {
            let mut next = Vec::new();
            let mut changed = false;
            for one in current.as_deref().unwrap_or(std::slice::from_ref(group)) {
                changed |= stage.kind.otlp(GroupPass { stage, group: one, tally, out: &mut next, max })?;
            }
            if !changed {
                continue;
            }
            if next.iter().map(|one| one.content.len() + one.enrichment.len()).sum::<usize>() > max {
                return Err(EditError::TooLarge(max));
            }
            let is_empty = next.is_empty();
            current = Some(next);
            if is_empty {
                break;
            }
        }
        if !self.stages(signal).any(|stage| stage.kind.parser().is_some()) {
            return Ok(current);
        }
        let Some(groups) = current else { return Ok(None) };
        let mut finished = Vec::new();
        let mut space = max;
        for group in groups {
            let Some(split) = lifted::finish(&group.content, &self.label_values, tally, promoted, &mut space)? else {
                finished.push(group);
                continue;
            };
            let enriched =
                |content: Vec<u8>| ResourceGroup { content: content.into(), enrichment: group.enrichment.clone() };
            finished.extend(split.into_iter().map(enriched));
        }
        Ok(Some(finished))
    }
}

/// Builds the enrichment table of the resources, storing each attribute set once.
pub(crate) fn table(sets: &[Cow<'_, [u8]>]) -> ResourceAttributes {
    let mut writer = ResourceAttributesBuilder::default();
    let mut numbers = HashMap::new();
    for set in sets {
        let number = *numbers.entry(&**set).or_insert_with(|| writer.add(set.to_vec()));
        writer.next(number);
    }
    writer.finish()
}

/// One stage applied to one resource. Its methods `records` and `rewrite` return whether the resource changed.
pub(crate) struct GroupPass<'p, 'a> {
    stage: &'p CompiledStage,
    group: &'p ResourceGroup<'a>,
    tally: &'p mut Tally,
    out: &'p mut Vec<ResourceGroup<'a>>,
    /// The maximum size to which the request may grow.
    pub(crate) max: usize,
}

/// A change to attributes at every level of a resource. Each method returns the new message, if it changed.
pub(crate) trait AttributeRewrite {
    fn list(&self, list: List, message: &[u8]) -> Result<Option<Vec<u8>>, EditError>;

    /// This is called after `list`, with an empty message if the request has no `Resource`.
    fn resource(&self, _resource: &[u8]) -> Result<Option<Vec<u8>>, EditError> {
        Ok(None)
    }

    /// This is called after `list`.
    fn record(&self, _signal: StageSignal, _record: &[u8], _max: usize) -> Result<Option<Vec<u8>>, EditError> {
        Ok(None)
    }

    /// Rewrites the `Metric` that encloses data points and holds their name.
    fn metric(&self, _metric: &[u8]) -> Result<Option<Vec<u8>>, EditError> {
        Ok(None)
    }
}

#[derive(Clone, Copy)]
pub(crate) struct List {
    /// The list's field number in the enclosing message.
    pub(crate) number: u32,
    pub(crate) is_resource: bool,
}

impl<'a> GroupPass<'_, 'a> {
    /// Edits or drops each selected record.
    pub(crate) fn records(
        self,
        edit: &mut dyn FnMut(&RecordView<'_>) -> Result<FieldEdit, EditError>,
    ) -> Result<bool, EditError> {
        self.records_with_tally(&mut |record, _| edit(record))
    }

    /// Does the same as [`GroupPass::records`] for a stage that counts failures.
    pub(crate) fn records_with_tally(
        self,
        edit: &mut dyn FnMut(&RecordView<'_>, &mut Tally) -> Result<FieldEdit, EditError>,
    ) -> Result<bool, EditError> {
        let GroupPass { stage, group, tally, out, max } = self;
        let mut dropped = 0;
        let mut written = 0;
        let result = walk(stage.signal, &group.content, &group.enrichment, &mut |record| {
            let change =
                if stage.selector.pass(|field| record.get(field))? { edit(record, tally)? } else { FieldEdit::Keep };
            dropped += u32::from(matches!(change, FieldEdit::Drop) && record.is_effective);
            written += if let FieldEdit::Put(record) = &change { record.len() } else { 0 };
            if written > max { Err(EditError::TooLarge(max)) } else { Ok(change) }
        })?;
        tally.count_drops(&stage.name, dropped);
        let has_changed = !matches!(result, EditResult::Same);
        match result {
            EditResult::Same => out.push(group.clone()),
            EditResult::New(content) => {
                out.push(ResourceGroup { content: content.into(), enrichment: group.enrichment.clone() })
            }
            EditResult::Removed => {}
        }
        Ok(has_changed)
    }

    /// Rewrites attributes that records share. The resource is split first if only some of its records are selected.
    pub(crate) fn rewrite(self, rewrite: &dyn AttributeRewrite) -> Result<bool, EditError> {
        let GroupPass { stage, group, .. } = self;
        let mut has_selected = false;
        let mut has_others = false;
        walk(stage.signal, &group.content, &group.enrichment, &mut |record| {
            let is_selected = stage.selector.pass(|field| record.get(field))?;
            has_selected |= is_selected;
            has_others |= !is_selected;
            Ok(FieldEdit::Keep)
        })?;
        if !has_selected {
            self.out.push(group.clone());
            return Ok(false);
        }
        let half = |wanted: bool| {
            walk(stage.signal, &group.content, &group.enrichment, &mut |record| {
                let is_selected = stage.selector.pass(|field| record.get(field))?;
                Ok(if is_selected == wanted { FieldEdit::Keep } else { FieldEdit::Drop })
            })
        };
        let mut selected = group.clone();
        if has_others {
            if let EditResult::New(content) = half(false)? {
                self.out.push(ResourceGroup { content: content.into(), enrichment: group.enrichment.clone() });
            }
            if let EditResult::New(content) = half(true)? {
                selected.content = content.into();
            }
        }
        let has_changed = self.rewrite_levels(rewrite, &mut selected)?;
        self.out.push(selected);
        Ok(has_changed || has_others)
    }

    fn rewrite_levels(&self, rewrite: &dyn AttributeRewrite, group: &mut ResourceGroup<'a>) -> Result<bool, EditError> {
        let mut has_changed = false;
        let mut replace = |new: Option<Vec<u8>>, bytes: &mut Cow<'a, [u8]>| {
            if let Some(new) = new {
                *bytes = new.into();
                has_changed = true;
            }
        };
        let ResourceGroup { content, enrichment } = group;
        replace(rewrite.list(List { number: resource::ATTRIBUTES, is_resource: false }, enrichment)?, enrichment);
        replace(rewrite_resource(rewrite, content)?, content);
        replace(self.rewrite_scopes(rewrite, content)?, content);
        replace(self.rewrite_records(rewrite, content)?, content);
        Ok(has_changed)
    }

    fn rewrite_scopes(&self, rewrite: &dyn AttributeRewrite, content: &[u8]) -> Result<Option<Vec<u8>>, EditError> {
        let field = |number, part: &[u8]| match (number, self.stage.signal) {
            (scope_group::SCOPE, _) => {
                Ok(rewrite.list(List { number: instrumentation_scope::ATTRIBUTES, is_resource: false }, part)?.into())
            }
            (scope_group::ITEMS, StageSignal::Metrics) => Ok(rewrite.metric(part)?.into()),
            _ => Ok(FieldEdit::Keep),
        };
        edit_each(content, resource_group::SCOPE_GROUPS, |container| Ok(edit(container, field)?.into()))
    }

    fn rewrite_records(&self, rewrite: &dyn AttributeRewrite, content: &[u8]) -> Result<Option<Vec<u8>>, EditError> {
        let result = walk(self.stage.signal, content, &[], &mut |record| {
            let new = rewrite.list(List { number: record.attributes, is_resource: false }, record.content)?;
            Ok(rewrite.record(record.signal, new.as_deref().unwrap_or(record.content), self.max)?.or(new).into())
        })?;
        Ok(if let EditResult::New(content) = result { Some(content) } else { None })
    }
}

fn rewrite_resource(rewrite: &dyn AttributeRewrite, content: &[u8]) -> Result<Option<Vec<u8>>, EditError> {
    let mut has_resource = false;
    let changed = edit_each(content, resource_group::RESOURCE, |resource| {
        let new = rewrite.list(List { number: resource::ATTRIBUTES, is_resource: true }, resource)?;
        // Protobuf merges a message that occurs twice, so attributes are only added to the first one.
        if std::mem::replace(&mut has_resource, true) {
            return Ok(new.into());
        }
        Ok(rewrite.resource(new.as_deref().unwrap_or(resource))?.or(new).into())
    })?;
    if !has_resource && let Some(resource) = rewrite.resource(&[])? {
        let mut whole = Vec::with_capacity(content.len() + resource.len() + 4);
        put_bytes(&mut whole, resource_group::RESOURCE, &resource);
        whole.extend_from_slice(content);
        return Ok(Some(whole));
    }
    Ok(changed)
}

impl<'a> GroupContext<'a> {
    pub(crate) fn of(content: &'a [u8], enrichment: &'a [u8]) -> GroupContext<'a> {
        GroupContext { resource: last(content, resource_group::RESOURCE), enrichment, scope: &[] }
    }
}
