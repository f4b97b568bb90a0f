//! Applies the stages to OTLP requests.
//!
//! Emptied scopes and resources are removed. A resource is split first where `set`, `delete` or `rename` applies to only some of its
//! records; their order across the halves is lost. The pod metadata in the [`ResourceAttributes`] follows its resource.

use super::attributes::{self, AttributeEdit};
use super::edit::{EditError, FieldEdit, edit, edit_each, last};
use super::field::Field;
use super::items::{EditResult, RecordView, Shared, walk};
use super::{Compiled, DropCounts, Name, StagePipeline, StageSignal, Work, add, relabel};
use crate::attributes::{ResourceAttributes, ResourceAttributesBuilder};
use crate::wire::{Fields, Value, put_bytes};
use std::borrow::Cow;
use std::collections::HashMap;

/// What a request has become.
#[derive(Debug, Default, PartialEq)]
pub struct ProcessedRequest {
    /// None: the bytes that came. Empty: nothing is left.
    pub body: Option<Vec<u8>>,
    /// What is known of its resources, if that changed too.
    pub resources: Option<ResourceAttributes>,
    pub dropped: DropCounts,
}

/// One `Resource{Logs,Spans,Metrics}` with what is known of it.
#[derive(Clone)]
struct ResourceGroup<'a> {
    content: Cow<'a, [u8]>,
    known: Cow<'a, [u8]>,
}

impl StagePipeline {
    /// Sends an `Export{Logs,Trace,Metrics}ServiceRequest` that [`crate::otlp::check`] found good through the stages of its signal.
    /// Errors: it would grow beyond `max` bytes.
    pub fn otlp(
        &self,
        over: StageSignal,
        request: &[u8],
        known: &ResourceAttributes,
        max: usize,
    ) -> Result<ProcessedRequest, EditError> {
        let mut passed = ProcessedRequest::default();
        let (mut fields, mut copied, mut resource) = (Fields(request), 0, 0);
        let mut out: Option<Vec<u8>> = None;
        // Of each resource that goes on, what is known of it.
        let mut sets: Vec<Cow<'_, [u8]>> = Vec::new();
        loop {
            let from = request.len() - fields.0.len();
            let Some(field) = fields.next() else { break };
            let (1, Value::Bytes(content)) = field? else { continue };
            let folder = ResourceGroup { content: content.into(), known: known.of(resource).into() };
            resource += 1;
            let Some(folders) = self.folder(over, &folder, &mut passed.dropped, max)? else {
                sets.push(folder.known);
                continue;
            };
            let out = out.get_or_insert_with(|| Vec::with_capacity(request.len()));
            out.extend_from_slice(request.get(copied..from).unwrap_or_default());
            copied = request.len() - fields.0.len();
            for folder in folders {
                put_bytes(out, 1, &folder.content);
                sets.push(folder.known);
            }
            if out.len() > max {
                return Err(EditError::TooLarge(max));
            }
        }
        if let Some(mut out) = out {
            out.extend_from_slice(request.get(copied..).unwrap_or_default());
            // What is left without a resource is nothing that anybody could keep.
            passed.body = Some(if sets.is_empty() { Vec::new() } else { out });
            passed.resources = (!known.is_empty()).then(|| table(&sets));
        }
        Ok(passed)
    }

    /// None: it stays as it is.
    fn folder<'a>(
        &self,
        over: StageSignal,
        folder: &ResourceGroup<'a>,
        dropped: &mut DropCounts,
        max: usize,
    ) -> Result<Option<Vec<ResourceGroup<'a>>>, EditError> {
        let mut now: Option<Vec<ResourceGroup<'a>>> = None;
        for (at, stage) in self.stages(over) {
            let mut next = Vec::new();
            let (mut fallen, mut changed) = (0, false);
            for one in now.as_deref().unwrap_or(std::slice::from_ref(folder)) {
                changed |= stage.folder(one, &mut fallen, &mut next, max)?;
            }
            add(dropped, at, fallen);
            if !changed {
                continue;
            }
            if next.iter().map(|one| one.content.len() + one.known.len()).sum::<usize>() > max {
                return Err(EditError::TooLarge(max));
            }
            let gone = next.is_empty();
            now = Some(next);
            if gone {
                break;
            }
        }
        Ok(now)
    }
}

/// The table of what is known of each resource, every set of attributes once.
fn table(sets: &[Cow<'_, [u8]>]) -> ResourceAttributes {
    let (mut writer, mut numbers) = (ResourceAttributesBuilder::default(), HashMap::new());
    for set in sets {
        let number = *numbers.entry(&**set).or_insert_with(|| writer.add(set.to_vec()));
        writer.next(number);
    }
    writer.finish()
}

impl Compiled {
    /// Puts what becomes of a folder into `out`. False: it stays as it is.
    fn folder<'a>(
        &self,
        folder: &ResourceGroup<'a>,
        fallen: &mut u32,
        out: &mut Vec<ResourceGroup<'a>>,
        max: usize,
    ) -> Result<bool, EditError> {
        let changed = match &self.work {
            Work::Drop(tests) => self.walk(folder, fallen, &mut |item| {
                Ok(if tests.pass(|field| item.get(field))? { FieldEdit::Drop } else { FieldEdit::Keep })
            })?,
            Work::Sample(below) => self.walk(folder, fallen, &mut |item| {
                Ok(if item.hash() < *below { FieldEdit::Keep } else { FieldEdit::Drop })
            })?,
            Work::Relabel(rules) => self.walk(folder, fallen, &mut |item| relabel::item(rules, item))?,
            Work::Redact(redaction) if redaction.fields.is_empty() => self.walk(folder, fallen, &mut |item| {
                edit_each(item.content, 5, |any| Ok(redaction.body(any, max)?.into())).map(FieldEdit::from)
            })?,
            Work::Redact(_) | Work::Set(_) | Work::Delete(_) | Work::Rename(_) => return self.write(folder, out, max),
        };
        match changed {
            EditResult::Same => out.push(folder.clone()),
            EditResult::Gone => return Ok(true),
            EditResult::New(content) => {
                out.push(ResourceGroup { content: content.into(), known: folder.known.clone() });
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Asks about the records that the stage is for; the others stay.
    fn walk(
        &self,
        folder: &ResourceGroup<'_>,
        fallen: &mut u32,
        ask: &mut dyn FnMut(&RecordView<'_>) -> Result<FieldEdit, EditError>,
    ) -> Result<EditResult, EditError> {
        walk(self.over, &folder.content, &folder.known, &mut |item| {
            let change = if self.selector.pass(|field| item.get(field))? { ask(item)? } else { FieldEdit::Keep };
            *fallen += u32::from(matches!(change, FieldEdit::Drop) && item.counts);
            Ok(change)
        })
    }

    /// Writes on what all records of a folder share, and so on a part of the folder if the stage is not for all of them.
    fn write<'a>(
        &self,
        folder: &ResourceGroup<'a>,
        out: &mut Vec<ResourceGroup<'a>>,
        max: usize,
    ) -> Result<bool, EditError> {
        let (mut meant, mut others) = (false, false);
        walk(self.over, &folder.content, &folder.known, &mut |item| {
            let is_meant = self.selector.is_empty() || self.selector.pass(|field| item.get(field))?;
            (meant, others) = (meant | is_meant, others | !is_meant);
            Ok(FieldEdit::Keep)
        })?;
        if !meant {
            out.push(folder.clone());
            return Ok(false);
        }
        let half = |wanted: bool| {
            walk(self.over, &folder.content, &folder.known, &mut |item| {
                let is_meant = self.selector.pass(|field| item.get(field))?;
                Ok(if is_meant == wanted { FieldEdit::Keep } else { FieldEdit::Drop })
            })
        };
        let mut mine = folder.clone();
        if others {
            if let EditResult::New(content) = half(false)? {
                out.push(ResourceGroup { content: content.into(), known: folder.known.clone() });
            }
            if let EditResult::New(content) = half(true)? {
                mine.content = content.into();
            }
        }
        let written = self.rewrite(&mine, max)?;
        let changed = written.is_some();
        out.push(written.unwrap_or(mine));
        Ok(changed || others)
    }

    /// None: there is nothing to write.
    fn rewrite<'a>(&self, folder: &ResourceGroup<'a>, max: usize) -> Result<Option<ResourceGroup<'a>>, EditError> {
        let ask = |list: List, message: &[u8]| match &self.work {
            Work::Set(names) => {
                let is_set = |name: &[u8]| names.iter().any(|new| new.attribute.as_bytes() == name);
                let same = |name: &[u8], value: &[u8]| -> Result<bool, EditError> {
                    let text = attributes::text_of(value)?;
                    Ok(names.iter().any(|new| new.attribute.as_bytes() == name && new.value.as_bytes() == &*text))
                };
                attributes::change(message, list.number, &mut |name, value| {
                    let stays = !is_set(name) || list.is_resource && same(name, value)?;
                    Ok(if stays { AttributeEdit::Keep } else { AttributeEdit::Drop })
                })
            }
            Work::Delete(names) => {
                attributes::without(message, list.number, |name| names.iter().any(|n| n.attribute.as_bytes() == name))
            }
            Work::Rename(names) => rename(message, list.number, names),
            Work::Redact(redaction) => attributes::change(message, list.number, &mut |name, value| {
                let text = attributes::text_of(value)?;
                Ok(redaction.value(&text, |field| field.is(name)).map_or(AttributeEdit::Keep, AttributeEdit::Value))
            }),
            _ => Ok(None),
        };
        let known = ask(List { number: 1, is_resource: false }, &folder.known)?;
        let mut resource_seen = false;
        let mut content = edit_each(&folder.content, 1, |resource| {
            let first = !std::mem::replace(&mut resource_seen, true);
            let new = ask(List { number: 1, is_resource: true }, resource)?;
            Ok(if first { self.complete(resource, new)?.into() } else { new.into() })
        })?;
        if !resource_seen && let Some(resource) = self.complete(&[], None)? {
            let mut whole = Vec::with_capacity(folder.content.len() + resource.len() + 4);
            put_bytes(&mut whole, 1, &resource);
            whole.extend_from_slice(&folder.content);
            content = Some(whole);
        }
        let now = content.as_deref().unwrap_or(&folder.content);
        let scopes = edit_each(now, 2, |container| {
            let scope =
                edit_each(container, 1, |scope| Ok(ask(List { number: 3, is_resource: false }, scope)?.into()))?;
            Ok(scope.into())
        })?;
        let now = scopes.as_deref().unwrap_or(now);
        let records = walk(self.over, now, &[], &mut |item| {
            let list = List { number: item.attributes, is_resource: false };
            let new = ask(list, item.content)?;
            let text = match &self.work {
                Work::Redact(redaction) => {
                    let content = new.as_deref().unwrap_or(item.content);
                    edit(content, |number, part| match (self.over, number) {
                        (StageSignal::Logs, 5) => Ok(redaction.body(part, max)?.into()),
                        (StageSignal::Traces, 5) => Ok(redaction.value(part, |field| *field == Field::Name).into()),
                        _ => Ok(FieldEdit::Keep),
                    })?
                }
                _ => None,
            };
            Ok(text.or(new).into())
        })?;
        let content = match records {
            EditResult::New(content) => Some(content),
            _ => scopes.or(content),
        };
        let content = self.metric_names(content.as_deref().unwrap_or(&folder.content))?.or(content);
        if content.is_none() && known.is_none() {
            return Ok(None);
        }
        Ok(Some(ResourceGroup {
            content: content.map_or_else(|| folder.content.clone(), Cow::Owned),
            known: known.map_or_else(|| folder.known.clone(), Cow::Owned),
        }))
    }

    /// The attributes that `set` adds to a resource which `changed` may have replaced.
    fn complete(&self, resource: &[u8], changed: Option<Vec<u8>>) -> Result<Option<Vec<u8>>, EditError> {
        let Work::Set(names) = &self.work else { return Ok(changed) };
        let mut now = Cow::Borrowed(resource);
        if let Some(changed) = changed {
            now = Cow::Owned(changed);
        }
        for Name { attribute, value, .. } in names {
            if attributes::get(&now, 1, attribute)?.is_none() {
                attributes::append(now.to_mut(), 1, attribute, value);
            }
        }
        Ok(match now {
            Cow::Owned(new) => Some(new),
            Cow::Borrowed(_) => None,
        })
    }

    /// The names of metrics are not in their points.
    fn metric_names(&self, content: &[u8]) -> Result<Option<Vec<u8>>, EditError> {
        let Work::Redact(redaction) = &self.work else { return Ok(None) };
        if self.over != StageSignal::Metrics {
            return Ok(None);
        }
        edit_each(content, 2, |scope| {
            let metrics = edit_each(scope, 2, |metric| {
                let named =
                    edit_each(metric, 1, |name| Ok(redaction.value(name, |field| *field == Field::Name).into()))?;
                Ok(named.into())
            })?;
            Ok(metrics.into())
        })
    }
}

/// A list of attributes: its number in the message around it.
#[derive(Clone, Copy)]
struct List {
    number: u8,
    is_resource: bool,
}

/// Gives attributes new names; what had such a name before gives way.
fn rename(message: &[u8], number: u8, names: &[Name]) -> Result<Option<Vec<u8>>, EditError> {
    let mut now: Option<Vec<u8>> = None;
    for Name { attribute, value: to, .. } in names {
        let message = now.as_deref().unwrap_or(message);
        if attribute == to || attributes::get(message, number, attribute)?.is_none() {
            continue;
        }
        now = attributes::change(message, number, &mut |name, _| {
            Ok(match name {
                _ if name == attribute.as_bytes() => AttributeEdit::Name(to.clone()),
                _ if name == to.as_bytes() => AttributeEdit::Drop,
                _ => AttributeEdit::Keep,
            })
        })?;
    }
    Ok(now)
}

impl<'a> Shared<'a> {
    pub(super) fn of(content: &'a [u8], known: &'a [u8]) -> Shared<'a> {
        Shared { resource: last(content, 1), known, scope: &[] }
    }
}
