//! Applies the stages to OTLP requests.
//!
//! Scopes and resources that become empty are removed. If a stage changes what records share, but selects only some of
//! them, the resource is split first, and the order between the two halves is lost. The pod metadata in the
//! [`ResourceAttributes`] follows its resource, and is called its enrichment.
//!
//! The shared levels are what encloses a record: its resource with the enrichment, its scope, and a point's metric.

use crate::effect::Effect;
use crate::forms::{FrameFields, GroupContext, OtlpEdit, RecordView, SharedEdit, SharedLabels};
use crate::items::{EditResult, walk};
use crate::label_editor::LabelStage;
use crate::parsed_otlp::with_parsed;
use crate::point_identity::{forget_identity, identify_point};
use crate::secrets::otlp::Edited;
use crate::tally::RuleTally;
use crate::{Rule, StagePipeline, StageSignal, Tally, lifted};
use logs::level::NO_LEVEL;
use logs::parse::{Failure, Parsed};
use model::attributes::{ResourceAttributes, ResourceAttributesBuilder};
use model::edit::{EditError, FieldEdit, edit, edit_each, last};
use model::envelope::{FrameKind, IntakeMetadata};
use model::proto::otlp::{
    any_value, instrumentation_scope, log_record, request, resource, resource_group, scope_group,
};
use model::wire::{Fields, Value, put_bytes};
use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap};
use std::ops::Range;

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

impl<'a> ResourceGroup<'a> {
    /// Returns a resource with other content and the same enrichment.
    fn with_content(&self, content: Vec<u8>) -> ResourceGroup<'a> {
        ResourceGroup { content: content.into(), enrichment: self.enrichment.clone() }
    }
}

/// A request whose resources are replaced from first to last. Nothing is copied before the first replacement.
struct RequestEditor<'a> {
    original: &'a [u8],
    /// The new form of `original[..edited_up_to]`.
    edited: Option<Vec<u8>>,
    edited_up_to: usize,
}

impl RequestEditor<'_> {
    /// Puts `groups` in place of a range of the original. Fails if the edited part then exceeds `max` bytes.
    fn replace(&mut self, range: Range<usize>, groups: &[ResourceGroup<'_>], max: usize) -> Result<(), EditError> {
        let edited = self.edited.get_or_insert_with(|| Vec::with_capacity(self.original.len()));
        edited.extend_from_slice(self.original.get(self.edited_up_to..range.start).unwrap_or_default());
        self.edited_up_to = range.end;
        for group in groups {
            put_bytes(edited, request::RESOURCE_GROUPS, &group.content);
        }
        if edited.len() > max { Err(EditError::TooLarge(max)) } else { Ok(()) }
    }

    /// Returns the new request, or `None` if nothing was replaced.
    fn finish(self) -> Option<Vec<u8>> {
        let mut edited = self.edited?;
        edited.extend_from_slice(self.original.get(self.edited_up_to..).unwrap_or_default());
        Some(edited)
    }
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
        if signal == StageSignal::Metrics {
            result.tally.request_id = metrics::retried::request_id(request, intake_meta);
        }
        // All OTLP signals have the same source name, so any of their frame kinds will do.
        let source = intake_meta.source_name(FrameKind::OtlpLogs);
        let frame = self.frame_fields(&source, intake_meta);

        let mut editor = RequestEditor { original: request, edited: None, edited_up_to: 0 };
        let mut fields = Fields(request);
        let mut resource = 0;
        // This collects the enrichment of each remaining resource.
        let mut enrichments: Vec<Cow<'_, [u8]>> = Vec::new();
        loop {
            let field_start = request.len() - fields.0.len();
            let Some(field) = fields.next() else { break };
            let field_end = request.len() - fields.0.len();
            let (request::RESOURCE_GROUPS, Value::Bytes(content)) = field? else { continue };
            let group = ResourceGroup { content: content.into(), enrichment: enrichment.of(resource).into() };
            resource += 1;
            match self.apply_to_resource(signal, frame, &group, &mut result, max)? {
                None => enrichments.push(group.enrichment),
                Some(groups) => {
                    editor.replace(field_start..field_end, &groups, max)?;
                    enrichments.extend(groups.into_iter().map(|group| group.enrichment));
                }
            }
        }

        if let Some(out) = editor.finish() {
            // A request without a resource is empty.
            result.body = Some(if enrichments.is_empty() { Vec::new() } else { out });
            if !enrichment.is_empty() {
                result.resources = Some(enrichment_table(&enrichments));
            }
        }
        Ok(result)
    }

    /// Applies the stages to one resource. Returns `None` if it is unchanged.
    fn apply_to_resource<'a>(
        &self,
        signal: StageSignal,
        frame: FrameFields<'_>,
        group: &ResourceGroup<'a>,
        ProcessedRequest { tally, promoted, .. }: &mut ProcessedRequest,
        max: usize,
    ) -> Result<Option<Vec<ResourceGroup<'a>>>, EditError> {
        // `sum` identifies a point as it was received. If other stages run first, each point carries its identity.
        let sums_later = self.rules_of(signal).next().is_some_and(|first| first.action != "sum")
            && self.rules_of(signal).any(|rule| rule.action == "sum");
        if sums_later {
            let identified = vec![edit_points(frame, group, identify_point)?];
            let groups = self.run_rules(signal, frame, group, Some(identified), tally, max)?;
            return without_identities(frame, group, &groups.unwrap_or_default());
        }

        let Some(groups) = self.run_rules(signal, frame, group, None, tally, max)? else { return Ok(None) };
        if !self.rules_of(signal).any(|rule| rule.kind.parser().is_some()) {
            return Ok(Some(groups));
        }
        self.move_labels_to_resources(groups, tally, promoted, max).map(Some)
    }

    /// Applies each rule to the result of the one before. `current` has the resources that `group` has become so far.
    /// Like the result, it is `None` while `group` is unchanged.
    fn run_rules<'a>(
        &self,
        signal: StageSignal,
        frame: FrameFields<'_>,
        group: &ResourceGroup<'a>,
        mut current: Option<Vec<ResourceGroup<'a>>>,
        tally: &mut Tally,
        max: usize,
    ) -> Result<Option<Vec<ResourceGroup<'a>>>, EditError> {
        for rule in self.rules_of(signal) {
            let mut next = Vec::new();
            let mut changed = false;
            for one in current.as_deref().unwrap_or(std::slice::from_ref(group)) {
                changed |= rule.kind.otlp(GroupPass { rule, frame, group: one, tally, out: &mut next, max })?;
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
        Ok(current)
    }

    /// Moves the labels that `parse` has made from the records to their resources, which may split those.
    fn move_labels_to_resources<'a>(
        &self,
        groups: Vec<ResourceGroup<'a>>,
        tally: &mut Tally,
        promoted: &mut Vec<String>,
        max: usize,
    ) -> Result<Vec<ResourceGroup<'a>>, EditError> {
        let mut finished = Vec::new();
        let mut space = max;
        for group in groups {
            let Some(split) = lifted::split_by_labels(&group.content, &self.label_values, tally, promoted, &mut space)?
            else {
                finished.push(group);
                continue;
            };
            finished.extend(split.into_iter().map(|content| group.with_content(content)));
        }
        Ok(finished)
    }
}

/// Removes the identities that the points have carried for `sum`. Returns `None` if the result equals `received`.
fn without_identities<'a>(
    frame: FrameFields<'_>,
    received: &ResourceGroup<'a>,
    groups: &[ResourceGroup<'a>],
) -> Result<Option<Vec<ResourceGroup<'a>>>, EditError> {
    let mut restored = Vec::new();
    for group in groups {
        restored.push(edit_points(frame, group, forget_identity)?);
    }
    let is_same =
        matches!(&restored[..], [one] if one.content == received.content && one.enrichment == received.enrichment);
    Ok(if is_same { None } else { Some(restored) })
}

/// Returns a resource of metrics after an edit of each data point.
fn edit_points<'a>(
    frame: FrameFields<'_>,
    group: &ResourceGroup<'a>,
    mut edit: fn(&RecordView<'_>) -> Result<FieldEdit, EditError>,
) -> Result<ResourceGroup<'a>, EditError> {
    let shared = GroupContext::of(StageSignal::Metrics, frame, &group.content, &group.enrichment);
    Ok(match walk(shared, &mut edit)? {
        EditResult::New(content) => group.with_content(content),
        EditResult::Same | EditResult::Removed => group.clone(),
    })
}

/// Builds the enrichment table of the resources, storing each attribute set once.
pub(crate) fn enrichment_table(enrichments: &[Cow<'_, [u8]>]) -> ResourceAttributes {
    let mut writer = ResourceAttributesBuilder::default();
    let mut numbers = HashMap::new();
    for set in enrichments {
        let number = *numbers.entry(&**set).or_insert_with(|| writer.add(set.to_vec()));
        writer.next(number);
    }
    writer.finish()
}

/// One rule applied to one resource. The methods that consume it return whether the resource has changed.
pub(crate) struct GroupPass<'p, 'a> {
    rule: &'p Rule,
    frame: FrameFields<'p>,
    group: &'p ResourceGroup<'a>,
    tally: &'p mut Tally,
    /// Receives what the resource becomes, even if it is unchanged. It gets nothing if all records are dropped.
    out: &'p mut Vec<ResourceGroup<'a>>,
    /// The maximum size to which the request may grow.
    pub(crate) max: usize,
}

/// A change to attributes at every level of a resource. Each method returns the new message, if it changed.
pub(crate) trait AttributeRewrite {
    fn list(&self, list: List, message: &[u8]) -> Edited;

    /// This is called after `list`, with an empty message if the request has no `Resource`.
    fn resource(&self, _resource: &[u8]) -> Edited {
        Ok(None)
    }

    fn record(&self, view: &RecordView<'_>, _tally: &mut RuleTally<'_>) -> Edited {
        self.list(List { number: view.attributes(), is_resource: false }, view.content)
    }

    /// Rewrites the `Metric` that encloses data points and holds their name.
    fn metric(&self, _metric: &[u8]) -> Edited {
        Ok(None)
    }
}

#[derive(Clone, Copy)]
pub(crate) struct List {
    /// The list's field number in the enclosing message.
    pub(crate) number: u32,
    /// Whether the list is that of the `Resource` in the request, where `set` puts its values.
    pub(crate) is_resource: bool,
}

type RecordEditor<'e> = &'e mut dyn FnMut(&RecordView<'_>, &mut RuleTally<'_>) -> Result<FieldEdit, EditError>;

impl<'p, 'a> GroupPass<'p, 'a> {
    pub(crate) fn shared(&self) -> GroupContext<'p> {
        GroupContext::of(self.rule.signal, self.frame, &self.group.content, &self.group.enrichment)
    }

    pub(crate) fn rule_tally(&mut self) -> RuleTally<'_> {
        self.tally.of_rule(self.rule)
    }

    /// Replaces the parts of the resource that have changed.
    pub(crate) fn finish(self, content: Option<Vec<u8>>, enrichment: Option<Vec<u8>>) -> bool {
        let has_changed = content.is_some() || enrichment.is_some();
        let content = content.map_or_else(|| self.group.content.clone(), Cow::Owned);
        let enrichment = enrichment.map_or_else(|| self.group.enrichment.clone(), Cow::Owned);
        self.out.push(ResourceGroup { content, enrichment });
        has_changed
    }

    /// Edits or drops each selected record.
    pub(crate) fn records(mut self, edit: RecordEditor<'_>) -> Result<bool, EditError> {
        let effect_if_kept = self.rule.kind.effect_without_change();
        let edited =
            self.edit_records(self.shared(), &mut |record, tally| tally.selects(record), effect_if_kept, edit)?;
        Ok(match edited {
            EditResult::Same => self.finish(None, None),
            EditResult::New(content) => self.finish(Some(content), None),
            EditResult::Removed => true,
        })
    }

    /// Visits each selected record as the rule's later `redact` stages will leave it, and changes none.
    pub(crate) fn redacted_records(
        mut self,
        visit: &mut dyn FnMut(&RecordView<'_>, &mut RuleTally<'_>),
    ) -> Result<bool, EditError> {
        let GroupPass { rule, frame, .. } = self;
        if rule.later_redactions.is_empty() {
            return self.records(&mut |record, tally| {
                visit(record, tally);
                Ok(FieldEdit::Keep)
            });
        }

        let selected = self.count_and_copy_selected()?;
        let groups = self.apply_later_redactions(selected)?;

        let tally = &mut self.rule_tally();
        for group in &groups {
            walk(GroupContext::of(rule.signal, frame, &group.content, &group.enrichment), &mut |record| {
                visit(record, tally);
                Ok(FieldEdit::Keep)
            })?;
        }
        Ok(self.finish(None, None))
    }

    /// Counts each record, and returns a copy of the resource with only the selected ones, unless that leaves none.
    fn count_and_copy_selected(&mut self) -> Result<Vec<ResourceGroup<'a>>, EditError> {
        let shared = self.shared();
        let tally = &mut self.rule_tally();
        let selected = walk(shared, &mut |record| {
            let is_selected = tally.selects(record);
            tally.count(if is_selected { Effect::Matched } else { Effect::Unmatched }, 1);
            Ok(if is_selected { FieldEdit::Keep } else { FieldEdit::Drop })
        })?;
        Ok(match selected {
            EditResult::Same => vec![self.group.clone()],
            EditResult::New(content) => vec![self.group.with_content(content)],
            EditResult::Removed => Vec::new(),
        })
    }

    /// Nothing is counted here, because those stages still run on the request itself. They may split a resource.
    fn apply_later_redactions(&self, mut groups: Vec<ResourceGroup<'a>>) -> Result<Vec<ResourceGroup<'a>>, EditError> {
        let GroupPass { frame, max, .. } = *self;
        let uncounted = &mut Tally::default();
        for rule in &self.rule.later_redactions {
            let mut out = Vec::new();
            for group in &groups {
                rule.kind.otlp(GroupPass { rule, frame, group, tally: uncounted, out: &mut out, max })?;
            }
            groups = out;
        }

        Ok(groups)
    }

    /// Replaces the resource with several. Each has its content, and its enrichment if that has changed.
    pub(crate) fn finish_with_all(self, parts: Vec<(Vec<u8>, Option<Vec<u8>>)>) -> bool {
        for (content, enrichment) in parts {
            let enrichment = enrichment.map_or_else(|| self.group.enrichment.clone(), Cow::Owned);
            self.out.push(ResourceGroup { content: content.into(), enrichment });
        }
        true
    }

    /// Edits the selected records, and counts all. `effect_if_kept` is counted for a selected one that `edit` keeps.
    fn edit_records(
        &mut self,
        shared: GroupContext<'_>,
        is_selected: &mut dyn FnMut(&RecordView<'_>, &mut RuleTally<'_>) -> bool,
        effect_if_kept: Effect,
        edit: RecordEditor<'_>,
    ) -> Result<EditResult, EditError> {
        let max = self.max;
        let tally = &mut self.rule_tally();
        let mut written = 0;
        walk(shared, &mut |record| {
            // A point that a later oneof variant of its metric replaces reaches no receiver, so it counts as 0.
            let records = u32::from(record.is_effective);
            if !is_selected(record, tally) {
                tally.count(Effect::Unmatched, records);
                return Ok(FieldEdit::Keep);
            }

            let change = match edit(record, tally)? {
                FieldEdit::Drop if tally.rule.has_joined_bodies => without_matching_lines(tally, record),
                change => change,
            };
            let effect = match &change {
                FieldEdit::Keep => effect_if_kept,
                FieldEdit::Drop => Effect::Dropped,
                _ => Effect::Changed,
            };
            tally.count(effect, records);

            if let FieldEdit::Put(record) = &change {
                written += record.len();
            }
            if written > max { Err(EditError::TooLarge(max)) } else { Ok(change) }
        })
    }

    /// Applies a stage to the attributes of the selected records and of the levels that they share. The resource is
    /// split if that gives different results for those levels.
    pub(crate) fn edit_labels(mut self, stage: &dyn LabelStage) -> Result<bool, EditError> {
        let (shared, max) = (self.shared(), self.max);
        let mut results = SharedResults::default();
        let mut of_scope: Option<ScopeEdit<'_>> = None;
        let mut written = 0;
        let tally = &mut self.tally.of_rule(self.rule);
        let edited = walk(shared, &mut |record| {
            let records = u32::from(record.is_effective);
            if !tally.selects(record) {
                tally.count(Effect::Unmatched, records);
                results.of_records.push(UNCHANGED);
                return Ok(FieldEdit::Keep);
            }
            let scope = match of_scope.take().filter(|known| known.scope == record.shared.scope) {
                Some(known) => of_scope.insert(known),
                None => of_scope.insert(ScopeEdit::new(stage, shared, record.shared.scope)?),
            };
            let own_edit = scope.labels.edit_of(record)?;
            let edit = own_edit.as_ref().unwrap_or(&scope.of_plain_records);

            let change = if !edit.is_dropped {
                edit.apply(record)?
            } else if tally.rule.kind.is_drop_undecided(shared.frame, record, tally) {
                FieldEdit::Keep
            } else if tally.rule.has_joined_bodies {
                without_matching_lines(tally, record)
            } else {
                FieldEdit::Drop
            };
            if matches!(change, FieldEdit::Drop) {
                tally.count(Effect::Dropped, records);
                return Ok(change);
            }
            let result = match &own_edit {
                _ if edit.is_dropped => UNCHANGED,
                Some(own) => results.number_of(&own.shared),
                None => *scope.plain_result.get_or_insert_with(|| results.number_of(&edit.shared)),
            };
            results.of_records.push(result);

            let has_changed = result != UNCHANGED || !matches!(change, FieldEdit::Keep);
            tally.count(if has_changed { Effect::Changed } else { Effect::Matched }, records);
            if let FieldEdit::Put(record) | FieldEdit::Moved(_, record) = &change {
                written += record.len();
            }
            if written + results.bytes(shared) > max { Err(EditError::TooLarge(max)) } else { Ok(change) }
        })?;

        let content = match edited {
            EditResult::Removed => return Ok(true),
            EditResult::Same => None,
            EditResult::New(content) => Some(content),
        };
        if results.numbers.is_empty() {
            return Ok(self.finish(content, None));
        }
        let edits: BTreeMap<usize, &SharedEdit> =
            results.numbers.iter().map(|(edit, number)| (*number, edit)).collect();
        self.split_by_results(content.as_deref().unwrap_or(shared.resource_group), &results.of_records, &edits)?;
        Ok(true)
    }

    /// Outputs one resource for each of the `results` of its records. It halves them, so that many results take few
    /// walks.
    fn split_by_results(
        &mut self,
        content: &[u8],
        results: &[usize],
        edits: &BTreeMap<usize, &SharedEdit>,
    ) -> Result<(), EditError> {
        let (Some(&first), Some(&last)) = (results.iter().min(), results.iter().max()) else { return Ok(()) };
        if first == last {
            let edited = edits.get(&first).map(|edit| self.rewrite_shared(*edit, content)).transpose()?.flatten();
            self.out.push(edited.unwrap_or_else(|| self.group.with_content(content.to_vec())));
            return Ok(());
        }
        let middle = first.midpoint(last);
        for is_lower in [true, false] {
            let is_in_half = |result: &usize| (*result <= middle) == is_lower;
            let whole = GroupContext { resource_group: content, ..self.shared() };
            let half = filter_records(whole, results.iter().map(is_in_half))?;
            self.split_by_results(&half, &Vec::from_iter(results.iter().copied().filter(is_in_half)), edits)?;
        }
        Ok(())
    }

    /// Rewrites the selected records, and the levels that they share.
    ///
    /// If `redact` changes a resource attribute and selects `a` of the records `a` and `b`, the output is the old
    /// resource with `b`, and then the changed one with `a`. Nothing is split if the shared levels stay as they are.
    pub(crate) fn rewrite(mut self, rewrite: &dyn AttributeRewrite) -> Result<bool, EditError> {
        let shared = self.shared();
        let original = shared.resource_group;
        let selected = self.selection(shared)?;

        // Rewrite the shared levels first: if they change, even a selected record that keeps its bytes has changed.
        let with_new_shared = if selected.contains(&true) { self.rewrite_shared(rewrite, original)? } else { None };
        let Some(with_new_shared) = with_new_shared else {
            let effect_if_kept = self.rule.kind.effect_without_change();
            let with_new_records = self.rewrite_records(shared, rewrite, &selected, effect_if_kept)?;
            return Ok(self.finish(with_new_records, None));
        };

        let mut with_new_records = self.rewrite_records(shared, rewrite, &selected, Effect::Changed)?;
        if selected.contains(&false) {
            let whole = GroupContext { resource_group: with_new_records.as_deref().unwrap_or(original), ..shared };
            with_new_records = Some(self.split_off_unselected(whole, &selected)?);
        }
        let with_both = match with_new_records {
            None => with_new_shared,
            // `with_new_shared` has the original records, so the shared levels are rewritten again around the new ones.
            Some(content) => {
                self.rewrite_shared(rewrite, &content)?.unwrap_or_else(|| self.group.with_content(content))
            }
        };
        self.out.push(with_both);
        Ok(true)
    }

    /// Returns for each record whether the rule's `where` selects it.
    fn selection(&mut self, shared: GroupContext<'_>) -> Result<Vec<bool>, EditError> {
        let mut selected = Vec::new();
        let tally = &mut self.rule_tally();
        walk(shared, &mut |record| {
            selected.push(tally.selects(record));
            Ok(FieldEdit::Keep)
        })?;
        Ok(selected)
    }

    /// Returns the original resource with its selected records rewritten, if that changes any.
    fn rewrite_records(
        &mut self,
        shared: GroupContext<'_>,
        rewrite: &dyn AttributeRewrite,
        selected: &[bool],
        effect_if_kept: Effect,
    ) -> Edited {
        let mut rest = selected.iter();
        let edited =
            self.edit_records(shared, &mut |_, _| rest.next() == Some(&true), effect_if_kept, &mut |record, tally| {
                Ok(rewrite.record(record, tally)?.into())
            })?;
        Ok(if let EditResult::New(content) = edited { Some(content) } else { None })
    }

    /// Outputs the records that are not selected as a resource of their own, which keeps the old shared levels.
    /// Returns the resource with only the selected records.
    fn split_off_unselected(&mut self, whole: GroupContext<'_>, selected: &[bool]) -> Result<Vec<u8>, EditError> {
        let others = filter_records(whole, selected.iter().map(|is_selected| !is_selected))?.into_owned();
        self.out.push(self.group.with_content(others));
        Ok(filter_records(whole, selected.iter().copied())?.into_owned())
    }

    /// Returns a form of the resource with the levels above its records rewritten, if that changes any.
    fn rewrite_shared(
        &self,
        rewrite: &dyn AttributeRewrite,
        content: &[u8],
    ) -> Result<Option<ResourceGroup<'a>>, EditError> {
        // The enrichment is encoded like a `Resource`, but is not the request's own.
        let enrichment =
            rewrite.list(List { number: resource::ATTRIBUTES, is_resource: false }, &self.group.enrichment)?;
        let with_resource = rewrite_resource(rewrite, content)?;
        let edited = self.rewrite_scopes(rewrite, with_resource.as_deref().unwrap_or(content))?.or(with_resource);
        if edited.is_none() && enrichment.is_none() {
            return Ok(None);
        }
        let enrichment = enrichment.map_or_else(|| self.group.enrichment.clone(), Cow::Owned);
        Ok(Some(ResourceGroup { content: edited.unwrap_or_else(|| content.to_vec()).into(), enrichment }))
    }

    fn rewrite_scopes(&self, rewrite: &dyn AttributeRewrite, content: &[u8]) -> Edited {
        let field = |number, part: &[u8]| match (number, self.rule.signal) {
            (scope_group::SCOPE, _) => {
                Ok(rewrite.list(List { number: instrumentation_scope::ATTRIBUTES, is_resource: false }, part)?.into())
            }
            (scope_group::ITEMS, StageSignal::Metrics) => Ok(rewrite.metric(part)?.into()),
            _ => Ok(FieldEdit::Keep),
        };
        edit_each(content, resource_group::SCOPE_GROUPS, |container| Ok(edit(container, field)?.into()))
    }
}

/// The result of the records whose shared levels stay as they are.
const UNCHANGED: usize = 0;

/// Numbers the different changes that a stage makes to the shared levels of one resource, from 1.
#[derive(Default)]
struct SharedResults {
    numbers: BTreeMap<SharedEdit, usize>,
    /// The result of each record that is kept.
    of_records: Vec<usize>,
}

impl SharedResults {
    fn number_of(&mut self, edit: &SharedEdit) -> usize {
        if edit.resource.is_empty() && edit.attached.is_empty() {
            return UNCHANGED;
        }
        if let Some(number) = self.numbers.get(edit) {
            return *number;
        }
        self.numbers.insert(edit.clone(), self.numbers.len() + 1);
        self.numbers.len()
    }

    /// Returns about the size of the copies of the resource.
    fn bytes(&self, shared: GroupContext<'_>) -> usize {
        self.numbers.len().saturating_sub(1) * (shared.resource.len() + shared.enrichment.len())
    }
}

/// What a stage makes of the attributes that the records of one scope share.
struct ScopeEdit<'a> {
    scope: Vec<u8>,
    labels: SharedLabels<'a>,
    of_plain_records: OtlpEdit,
    plain_result: Option<usize>,
}

impl<'a> ScopeEdit<'a> {
    fn new(stage: &'a dyn LabelStage, shared: GroupContext<'a>, scope: &[u8]) -> Result<ScopeEdit<'a>, EditError> {
        let labels = SharedLabels::new(stage, shared, scope)?;
        Ok(ScopeEdit {
            scope: scope.to_vec(),
            of_plain_records: labels.edit_of_plain_record(),
            labels,
            plain_result: None,
        })
    }
}

impl AttributeRewrite for SharedEdit {
    fn list(&self, list: List, message: &[u8]) -> Edited {
        if list.is_resource { &self.resource } else { &self.attached }.change(message, list.number)
    }

    fn resource(&self, resource: &[u8]) -> Edited {
        Ok(self.resource.add(resource, resource::ATTRIBUTES))
    }
}

/// Drops a log record, except for the lines that the rule must spare.
fn without_matching_lines(tally: &mut RuleTally<'_>, record: &RecordView<'_>) -> FieldEdit {
    let text = last(last(record.content, log_record::BODY), any_value::STRING_VALUE);
    match tally.rule.spared(record, text) {
        None => FieldEdit::Drop,
        Some(spared) if spared.text == text => FieldEdit::Keep,
        Some(spared) => {
            tally.all.fail(&tally.rule.name, Failure::LinesDropped);
            let level = spared.level.filter(|level| *level != NO_LEVEL);
            let parsed = Parsed { line: Some(spared.text), level, ..Parsed::default() };
            with_parsed(record.content, &parsed).map_or(FieldEdit::Keep, FieldEdit::Put)
        }
    }
}

/// Returns a resource with only some of its records. `is_kept` has a value for each.
pub(crate) fn filter_records(
    shared: GroupContext<'_>,
    mut is_kept: impl Iterator<Item = bool>,
) -> Result<Cow<'_, [u8]>, EditError> {
    Ok(match walk(shared, &mut |_| Ok(if is_kept.next() == Some(true) { FieldEdit::Keep } else { FieldEdit::Drop }))? {
        EditResult::Same => shared.resource_group.into(),
        EditResult::New(content) => content.into(),
        EditResult::Removed => Cow::default(),
    })
}

fn rewrite_resource(rewrite: &dyn AttributeRewrite, content: &[u8]) -> Edited {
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
