//! Decides for each record whether a destination wants it, and which tenant it belongs to (ADR 26).
//!
//! The decision depends only on the stored frame and the settings, so it is the same after a restart, on another
//! gateway and in a replay. A request whose records all have one target is not copied.
//!
//! Conditions have the fields of `process`, and also `source`, `sender_tenant` and `trace_percent`. A condition of
//! `where` on a field that a signal does not have, such as `level` for spans, does not apply to that signal.

use crate::condition::Test;
use crate::field::{Conditions, Field};
use crate::items::{EditResult, RecordView, walk};
use crate::lines::{file_label, record_field};
use crate::{FieldConditions, StageSignal, attributes, otlp, series};
use logs::record::{Fields, Record};
use model::attributes::ResourceAttributes;
use model::edit::{EditError, FieldEdit, all, last};
use model::envelope::IntakeMetadata;
use model::pattern::Budget;
use model::proto::otlp::request;
use model::proto::remote_write::{label, metric_metadata, time_series, write_request};
use model::signal::Signal;
use model::wire::put_bytes;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;

/// The field with the name of the record's source.
pub const SOURCE: &str = "source";
/// The field with the tenant that a listener has accepted from the sender.
pub const SENDER_TENANT: &str = "sender_tenant";
/// The field with a number from 0 to below 100 that follows from a span's trace ID, by the hash of the stage `sample`.
const TRACE_PERCENT: &str = "trace_percent";
/// With this prefix, a name refers to a label or attribute even if it has a special meaning.
const ATTRIBUTE_PREFIX: &str = "attribute.";
/// An invalid name of a tenant is shortened to this length for messages.
const INVALID_BYTES_MAX: usize = 200;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RouteSettings {
    /// The conditions that a wanted record meets.
    pub selector: FieldConditions,
    /// Conditions with the tenant that they choose. They are tried first.
    pub tenant_rules: Vec<(FieldConditions, String)>,
    /// The fields whose first value that is not empty is the tenant.
    pub tenant_fields: Vec<String>,
    /// The tenant of all other records. It is empty if the destination does not choose tenants.
    pub default_tenant: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RouteError {
    /// The key within the destination, such as `where.level`.
    pub path: String,
    /// The problem, phrased to follow the key.
    pub why: String,
    pub help: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Target {
    Unwanted,
    Tenant(String),
    /// The record is wanted, but this value of its field cannot be the name of a tenant.
    InvalidTenant(String),
    /// The record is wanted, but the destination has too many tenants to add this one. Only [`Recipients`] choose it.
    ExcessTenant(String),
}

/// Bounds the memory of a split. Each part repeats the attributes that its records share, so a request with many
/// targets can grow a thousandfold.
pub trait Recipients {
    /// Returns the target in whose part the records of `target` are put.
    fn redirect(&mut self, target: Target) -> Target;
    /// Whether the part of a target needs its records. Otherwise it has only their number.
    fn wants(&mut self, target: &Target) -> bool;
    /// Notes that a part has grown by this size.
    fn note_copy(&mut self, _bytes: usize) {}
}

/// Gives every tenant its records. All records with invalid tenants share the part of the first one.
#[derive(Default)]
pub struct AllTenants {
    first_invalid: Option<Target>,
}

impl Recipients for AllTenants {
    fn redirect(&mut self, target: Target) -> Target {
        match target {
            Target::InvalidTenant(_) => self.first_invalid.get_or_insert(target).clone(),
            _ => target,
        }
    }

    fn wants(&mut self, target: &Target) -> bool {
        *target != Target::Unwanted
    }
}

/// The values of `source` and `sender_tenant`, which all records of a frame share.
#[derive(Clone, Copy, Debug, Default)]
pub struct FrameFields<'a> {
    pub source: &'a str,
    pub sender_tenant: &'a str,
}

/// The result for a request.
#[derive(Debug, PartialEq)]
pub enum Routed {
    Whole(Target),
    Parts(BTreeMap<Target, Part>),
}

/// The records of a request that have one target. It has only their number unless the [`Recipients`] want it.
#[derive(Debug, Default, PartialEq)]
pub struct Part {
    pub body: Vec<u8>,
    pub items: u32,
    pub resources: ResourceAttributes,
}

/// The compiled settings for one signal.
#[derive(Clone, Debug)]
pub struct Route {
    selector: Conditions,
    tenant_rules: Vec<(Conditions, String)>,
    tenant_fields: Vec<Field>,
    default_tenant: String,
    /// The names of the labels and attributes that are read.
    names: Vec<String>,
    /// Whether the text, the level, the name or the trace ID of a record is read.
    reads_content: bool,
}

fn field(name: &str) -> Field {
    match (name, name.strip_prefix(ATTRIBUTE_PREFIX)) {
        (SOURCE, _) => Field::Source,
        (SENDER_TENANT, _) => Field::SenderTenant,
        (TRACE_PERCENT, _) => Field::TracePercent,
        (_, Some(name)) => Field::attribute(name),
        (_, None) => Field::new(name),
    }
}

/// Whether the records of a signal have the field with this name.
pub fn has_field(signal: Signal, name: &str) -> bool {
    let field = field(name);
    match signal {
        Signal::Logs => field.is_of(StageSignal::Logs),
        Signal::Traces => field.is_of(StageSignal::Traces),
        Signal::Metrics => field.is_of(StageSignal::Metrics),
        Signal::Profiles => !field.is_content(),
    }
}

impl Route {
    /// Compiles the settings, or returns all their errors.
    pub fn new(settings: &RouteSettings, signal: Signal) -> Result<Route, Vec<RouteError>> {
        let mut errors = Vec::new();
        let mut budget = Budget::default();
        let mut compile = |key: &str, conditions: &FieldConditions| {
            let mut tests = Vec::new();
            for (name, condition) in conditions.iter().filter(|(name, _)| has_field(signal, name)) {
                match Test::all(condition, field(name) == Field::Line, &mut budget) {
                    Ok(compiled) => tests.extend(compiled.into_iter().map(|test| (field(name), test))),
                    Err((why, help)) => errors.push(RouteError { path: format!("{key}.{name}"), why, help }),
                }
            }
            Conditions(tests)
        };
        let selector = compile("where", &settings.selector);
        let rules = settings.tenant_rules.iter().enumerate();
        let rules = rules.filter(|(_, (conditions, _))| conditions.iter().all(|(name, _)| has_field(signal, name)));
        let tenant_rules: Vec<_> = rules
            .map(|(at, (conditions, name))| (compile(&format!("tenant.rules.{at}.where"), conditions), name.clone()))
            .collect();
        let names = settings.tenant_fields.iter().filter(|name| has_field(signal, name));
        let tenant_fields: Vec<Field> = names.map(|name| field(name)).collect();
        let conditions = tenant_rules.iter().map(|(conditions, _)| conditions).chain([&selector]);
        let fields: Vec<&Field> = conditions.flat_map(Conditions::fields).chain(&tenant_fields).collect();
        let names = fields.iter().flat_map(|field| field.names()).map(str::to_owned).collect();
        let reads_content = fields.iter().any(|field| field.is_content());
        let default_tenant = settings.default_tenant.clone();
        let route = Route { selector, tenant_rules, tenant_fields, default_tenant, names, reads_content };
        if errors.is_empty() { Ok(route) } else { Err(errors) }
    }

    /// Whether two lines of a file without a parser can have different targets.
    pub fn reads_lines(&self) -> bool {
        self.reads_content || self.names.iter().any(|name| name == "stream")
    }

    pub(crate) fn target<'a, E>(
        &self,
        frame: FrameFields<'a>,
        mut get: impl FnMut(&Field) -> Result<Cow<'a, [u8]>, E>,
    ) -> Result<Target, E> {
        let mut get = |field: &Field| match field {
            Field::Source => Ok(frame.source.as_bytes().into()),
            Field::SenderTenant => Ok(frame.sender_tenant.as_bytes().into()),
            other => get(other),
        };
        if !self.selector.pass(&mut get)? {
            return Ok(Target::Unwanted);
        }
        for (conditions, name) in &self.tenant_rules {
            if conditions.pass(&mut get)? {
                return Ok(Target::Tenant(name.clone()));
            }
        }
        for field in &self.tenant_fields {
            let value = get(field)?;
            if !value.is_empty() {
                let name = String::from_utf8_lossy(&value[..value.len().min(INVALID_BYTES_MAX)]).into_owned();
                return Ok(if model::tenant::is_valid(&name) {
                    Target::Tenant(name)
                } else {
                    Target::InvalidTenant(name)
                });
            }
        }
        Ok(Target::Tenant(self.default_tenant.clone()))
    }

    fn target_of<'a>(&self, frame: FrameFields<'a>, get: impl Fn(&Field) -> &'a [u8]) -> Target {
        let Ok(target) = self.target(frame, |field| Ok::<_, Infallible>(get(field).into()));
        target
    }

    /// Returns the target of all records of a frame, if it does not depend on them.
    pub fn of_frame(&self, frame: FrameFields<'_>) -> Option<Target> {
        self.target(frame, |_| Err(())).ok()
    }

    /// Returns the target of a profile, or of the lines of a file if [`Route::reads_lines`] is false.
    pub fn of_labels(&self, frame: FrameFields<'_>, labels: &[(String, String)]) -> Target {
        self.target_of(frame, |field| file_label(labels, field).map_or("", |(_, value)| value).as_bytes())
    }

    /// Whether a file with these labels may have a wanted line.
    pub fn may_want(&self, frame: FrameFields<'_>, labels: &[(String, String)]) -> bool {
        self.selector.0.iter().all(|(field, test)| match field {
            Field::Source => test.holds(frame.source.as_bytes()),
            Field::SenderTenant => test.holds(frame.sender_tenant.as_bytes()),
            Field::Attribute { .. } if !field.is(b"stream") => {
                test.holds(file_label(labels, field).map_or("", |(_, value)| value).as_bytes())
            }
            _ => true,
        })
    }

    /// Returns the target of a log record, or `None` if that is the one of its file ([`Route::of_labels`]).
    #[inline]
    pub fn of_record(
        &self,
        frame: FrameFields<'_>,
        labels: &[(String, String)],
        record: &Record<'_>,
    ) -> Option<Target> {
        let has = |name: &String| {
            let own = record.labels.get(name.as_bytes()).or_else(|| record.metadata.get(name.as_bytes()));
            own.is_some() || record.stream.is_some() && name == "stream"
        };
        let no_fields = Fields::default();
        (self.reads_content || self.names.iter().any(has))
            .then(|| self.target_of(frame, |field| record_field(record, labels, &no_fields, field)))
    }

    /// Routes a request that [`model::otlp::check`] has accepted. Each part keeps the order of its records.
    pub fn otlp(
        &self,
        signal: StageSignal,
        frame: FrameFields<'_>,
        request: &[u8],
        intake_meta: &IntakeMetadata,
        recipients: &mut dyn Recipients,
    ) -> Result<Routed, EditError> {
        let mut groups = Vec::new();
        for (at, content) in all(request, request::RESOURCE_GROUPS).enumerate() {
            let enrichment = intake_meta.resources.of(at);
            let runs = self.runs(signal, frame, content, enrichment, recipients)?;
            groups.push(RoutedGroup { content, enrichment, runs });
        }
        let mut targets = groups.iter().flat_map(|group| &group.runs).map(|run| &run.target);
        let first = targets.next().cloned().unwrap_or(Target::Unwanted);
        if targets.all(|target| *target == first) {
            return Ok(Routed::Whole(first));
        }
        // This holds the number of each target's records, and the groups that have them.
        let mut places: BTreeMap<&Target, (u32, BTreeSet<usize>)> = BTreeMap::new();
        for (at, group) in groups.iter().enumerate() {
            for run in &group.runs {
                let (items, own_groups) = places.entry(&run.target).or_default();
                *items += run.items;
                own_groups.insert(at);
            }
        }
        let mut parts = BTreeMap::new();
        for (target, (items, own_groups)) in places {
            let mut part = Part { items, ..Part::default() };
            let mut sets = Vec::new();
            let is_wanted = recipients.wants(target);
            for group in own_groups.into_iter().filter(|_| is_wanted).map(|at| &groups[at]) {
                put_bytes(&mut part.body, request::RESOURCE_GROUPS, &only(signal, group.content, &group.runs, target)?);
                sets.push(group.enrichment.into());
            }
            if !intake_meta.resources.is_empty() {
                part.resources = otlp::table(&sets);
            }
            recipients.note_copy(part.body.len());
            parts.insert(target.clone(), part);
        }
        Ok(Routed::Parts(parts))
    }

    /// Returns the targets of the records of one resource.
    fn runs(
        &self,
        signal: StageSignal,
        frame: FrameFields<'_>,
        content: &[u8],
        enrichment: &[u8],
        recipients: &mut dyn Recipients,
    ) -> Result<Vec<Run>, EditError> {
        let mut runs: Vec<Run> = Vec::new();
        // The scope whose attributes alone have decided about the previous record.
        let mut decided_by = None;
        walk(signal, content, enrichment, &mut |record| {
            let scope = Some(record.shared.scope.as_ptr_range()).filter(|_| !self.reads_content);
            let scope = if attributes::has_any(record.content, record.attributes, &self.names)? { None } else { scope };
            let is_same = scope.is_some() && scope == decided_by;
            let target = if is_same { None } else { Some(self.target(frame, |field| record.get(field))?) };
            let target = target.map(|target| recipients.redirect(target));
            decided_by = scope;
            if let Some(target) = target.filter(|target| runs.last().is_none_or(|run| run.target != *target)) {
                runs.push(Run { target, len: 0, items: 0 });
            }
            if let Some(run) = runs.last_mut() {
                run.len += 1;
                run.items += u32::from(record.is_effective);
            }
            Ok(FieldEdit::Keep)
        })?;
        Ok(runs)
    }

    /// Routes a `prometheus.WriteRequest`. Each part gets the metadata of its own metrics.
    pub fn series(&self, frame: FrameFields<'_>, request: &[u8], recipients: &mut dyn Recipients) -> Routed {
        let mut parts: BTreeMap<Target, (Part, BTreeSet<&[u8]>)> = BTreeMap::new();
        let target_of = |series| self.target_of(frame, |field| series_field(series, field));
        let mut targets = all(request, write_request::TIMESERIES).map(target_of);
        let first = targets.next().unwrap_or_else(|| target_of(&[]));
        if targets.all(|target| target == first) {
            return Routed::Whole(recipients.redirect(first));
        }
        // Series share no labels, so their parts are no larger than the request.
        for series in all(request, write_request::TIMESERIES) {
            let target = recipients.redirect(target_of(series));
            let is_wanted = recipients.wants(&target);
            let (part, names) = parts.entry(target).or_default();
            part.items += series::samples(series);
            if is_wanted {
                put_bytes(&mut part.body, write_request::TIMESERIES, series);
                names.insert(series_field(series, &Field::Name));
            }
        }
        for family in all(request, write_request::METADATA) {
            // The series of a family have its name, or its name and a suffix.
            let name = last(family, metric_metadata::METRIC_FAMILY_NAME);
            for (part, names) in parts.values_mut() {
                if names.range(name..).next().is_some_and(|own| own.starts_with(name)) {
                    put_bytes(&mut part.body, write_request::METADATA, family);
                }
            }
        }
        Routed::Parts(parts.into_iter().map(|(target, (part, _))| (target, part)).collect())
    }
}

/// A resource of a request, with the targets of its records.
struct RoutedGroup<'a> {
    content: &'a [u8],
    enrichment: &'a [u8],
    runs: Vec<Run>,
}

/// Consecutive records with one target. `items` omits the data points that no receiver will see.
struct Run {
    target: Target,
    len: usize,
    items: u32,
}

/// Returns a resource with only the records of one target.
fn only<'a>(signal: StageSignal, content: &'a [u8], runs: &[Run], target: &Target) -> Result<Cow<'a, [u8]>, EditError> {
    if runs.len() == 1 {
        return Ok(content.into());
    }
    let mut is_kept = runs.iter().flat_map(|run| std::iter::repeat_n(run.target == *target, run.len));
    let mut keep =
        |_: &RecordView<'_>| Ok(if is_kept.next() == Some(true) { FieldEdit::Keep } else { FieldEdit::Drop });
    Ok(match walk(signal, content, &[], &mut keep)? {
        EditResult::Same => content.into(),
        EditResult::New(content) => content.into(),
        EditResult::Removed => Cow::default(),
    })
}

fn series_field<'a>(series: &'a [u8], field: &Field) -> &'a [u8] {
    let value = |name: &str| {
        all(series, time_series::LABELS)
            .find(|label| last(label, label::NAME) == name.as_bytes())
            .map(|label| last(label, label::VALUE))
    };
    field.series_names().find_map(value).unwrap_or_default()
}
