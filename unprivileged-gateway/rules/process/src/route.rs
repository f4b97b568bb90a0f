//! Decides for each record whether a destination wants it, and which tenant it belongs to (ADR 26).
//!
//! The decision depends only on the stored frame and the settings, so it is the same after a restart, on another
//! gateway and in a replay. A request whose records all have one target is not copied.
//!
//! Conditions are those of `process`. One of `where` on a field that a signal does not have, such as `level` for spans,
//! does not apply to that signal. A record for which `where` fails is wanted, and a rule that fails does not match.

use crate::forms::{FrameFields, GroupContext, LineRecord, OwnPart, SeriesLabels, SeriesRecord, WholeFrame};
use crate::items::walk;
use crate::{StageSignal, attributes, otlp, series};
use expression::notation::{Compiler, Finding, Place, Selector, Severity};
use expression::{Arena, Condition, Draft, Fault, Level, Name, Reads, Record};
use model::attributes::ResourceAttributes;
use model::edit::{EditError, FieldEdit, all, last};
use model::envelope::IntakeMetadata;
use model::labels::NAME;
use model::metric_names::label;
use model::pattern::Budget;
use model::pod_metadata::NAMESPACE_ATTRIBUTE;
use model::proto::otlp::request;
use model::proto::remote_write::{metric_metadata, write_request};
use model::signal::Signal;
use model::wire::put_bytes;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

/// The field with the tenant that a listener has accepted from the sender.
pub const SENDER_TENANT: &str = "sender_tenant";
const STREAM: &[u8] = b"stream";
/// An invalid name of a tenant is shortened to this length for messages.
const INVALID_BYTES_MAX: usize = 200;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RouteSettings {
    /// The conditions that a wanted record meets.
    pub selector: Selector,
    /// The rules for the records that are not wanted although they meet them.
    pub held_back: Vec<HeldBack>,
    /// Conditions with the tenant that they choose. They are tried first.
    pub tenant_rules: Vec<(Selector, String)>,
    /// The fields whose first value that is not empty is the tenant.
    pub tenant_fields: Vec<String>,
    /// The tenant of all other records. It is empty if the destination does not choose tenants.
    pub default_tenant: String,
    /// The tenant of the records whose tenant depends on a pod that was unknown, or on what a pod has wrongly stated
    /// about itself.
    pub undecided_tenant: String,
}

/// One rule of `hold_back`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeldBack {
    pub signal: Signal,
    pub selector: Selector,
    /// The millionths of the selected records that are sent all the same.
    pub sent_millionths: u32,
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
    selector: Condition,
    tenant_rules: Vec<(Condition, String)>,
    tenant_fields: Vec<Name>,
    default_tenant: String,
    undecided_tenant: String,
    reads: Reads,
}

/// What [`Route::tenant`] does if a field that it needs is unknown.
#[derive(Clone, Copy, PartialEq, Eq)]
enum IfUnknown {
    /// Returns `None`.
    GiveUp,
    /// Skips the rule or the field.
    Skip,
    /// Chooses the undecided tenant.
    Decide,
}

/// Whether the records of a signal have the field with this name.
pub fn has_field(signal: Signal, name: &str) -> bool {
    Name::new(name, signal).is_some()
}

/// Whether a condition of a destination says anything about the records of a signal, or has an error.
pub fn applies_to(signal: Signal, selector: &Selector) -> bool {
    let (route, findings) =
        Route::compile(&RouteSettings { selector: selector.clone(), ..RouteSettings::default() }, signal, None);
    !route.selector.selects_all() || !findings.is_empty()
}

impl HeldBack {
    fn compile(&self, compiler: &mut Compiler<'_>) -> Option<Condition> {
        let mut conditions = vec![compiler.condition(&self.selector)?];
        if self.sent_millionths > 0 {
            let percent = f64::from(self.sent_millionths) / 10_000.0;
            conditions.push(Condition::is_outside_sample(self.signal, percent));
        }
        Some(Condition::all(conditions))
    }
}

impl Route {
    /// Compiles the settings, or returns all their errors.
    pub fn new(settings: &RouteSettings, signal: Signal) -> Result<Route, Vec<Finding>> {
        let (route, mut errors) = Route::compile(settings, signal, None);
        errors.retain(|finding| finding.severity == Severity::Error);
        if errors.is_empty() { Ok(route) } else { Err(errors) }
    }

    /// Returns the errors and the warnings. `sources` are the names of all sources, if they are known.
    pub fn findings(settings: &RouteSettings, signal: Signal, sources: Option<&[String]>) -> Vec<Finding> {
        Route::compile(settings, signal, sources).1
    }

    fn compile(settings: &RouteSettings, signal: Signal, sources: Option<&[String]>) -> (Route, Vec<Finding>) {
        let mut findings = Vec::new();
        let budget = &mut Budget::default();
        let mut compiler =
            Compiler { signal, place: Place::Destination, context: None, sources, budget, findings: &mut findings };
        let mut selector = compiler.condition(&settings.selector).unwrap_or_default();

        // A rule of `hold_back` is compiled like a stage that drops.
        compiler.place = Place::Stage;
        let rules = settings.held_back.iter().filter(|rule| rule.signal == signal);
        let held_back: Vec<Condition> = rules.filter_map(|rule| rule.compile(&mut compiler)).collect();
        if !held_back.is_empty() {
            selector = Condition::all(vec![selector, Condition::any(held_back).negated()]);
        }

        compiler.place = Place::TenantRule;
        let rules = settings.tenant_rules.iter();
        let tenant_rules: Vec<_> =
            rules.filter_map(|(selector, name)| Some((compiler.condition(selector)?, name.clone()))).collect();
        let tenant_fields: Vec<Name> =
            settings.tenant_fields.iter().filter_map(|name| compiler.name("tenant.from", name)).collect();

        let mut reads = selector.reads();
        for (condition, _) in &tenant_rules {
            reads.add(condition.reads());
        }
        for name in &tenant_fields {
            reads.add_name(name);
        }
        if reads.level == Level::Event {
            let why = "has a path of `spanevent`, but a destination gets whole spans";
            compiler.report(
                Severity::Error,
                "where",
                why,
                "use a path of the span, or remove events with a `drop` stage",
            );
        }
        (
            Route {
                selector,
                tenant_rules,
                tenant_fields,
                default_tenant: settings.default_tenant.clone(),
                undecided_tenant: settings.undecided_tenant.clone(),
                reads,
            },
            findings,
        )
    }

    /// Returns the labels and attributes that are read by name to choose a tenant.
    pub fn tenant_keys(&self) -> Vec<String> {
        let of_rules = self.tenant_rules.iter().flat_map(|(condition, _)| condition.reads().names);
        let names: Vec<Name> = of_rules.chain(self.tenant_fields.iter().cloned()).collect();
        names.iter().flat_map(Name::keys).map(str::to_owned).collect()
    }

    /// Whether it may read a label or an attribute whose name passes a test.
    pub fn reads_key(&self, test: &dyn Fn(&str) -> bool) -> bool {
        self.reads.has_any_key(test)
    }

    /// Whether two lines of a file without a parser can have different targets.
    pub fn reads_lines(&self) -> bool {
        self.reads.has_content() || self.reads.has_key(STREAM)
    }

    /// Returns the target of a record.
    pub(crate) fn target(&self, frame: FrameFields<'_>, record: &dyn Record) -> Target {
        if !self.wants(record) {
            return Target::Unwanted;
        }
        let undecided = self.undecided_tenant.as_str();
        let (tenant, fallback) = match frame.sent_as {
            // A record that is read back from a request to a backend may have lost the fields that choose its tenant.
            Some(tenant) if !tenant.is_empty() && !self.default_tenant.is_empty() => {
                (self.tenant(record, IfUnknown::GiveUp), tenant)
            }
            Some(_) => (self.tenant(record, IfUnknown::Skip), undecided),
            None if frame.disputed.is_some_and(|name| self.chooses_tenant_by(name)) => {
                (self.tenant(&WholeFrame(frame), IfUnknown::GiveUp), undecided)
            }
            None => (self.tenant(record, IfUnknown::Decide), undecided),
        };
        tenant.unwrap_or_else(|| Target::Tenant(fallback.to_owned()))
    }

    #[cold]
    fn chooses_tenant_by(&self, disputed: &str) -> bool {
        let is_disputed = |key: &String| disputed == NAMESPACE_ATTRIBUTE || label(key) == label(disputed);
        self.tenant_keys().iter().any(is_disputed)
    }

    /// Chooses a tenant by the rules, then by the fields, and else the default one.
    fn tenant(&self, record: &dyn Record, if_unknown: IfUnknown) -> Option<Target> {
        let gives_up = if_unknown == IfUnknown::GiveUp;
        let arena = Arena::default();
        // In a strict draft, the metadata of an unknown pod reads as `Fault::Unknown` instead of as empty.
        let is_strict = if_unknown == IfUnknown::Decide;
        let draft = if is_strict { Draft::strict(record, &arena) } else { Draft::new(record, &arena) };

        for (condition, name) in &self.tenant_rules {
            match condition.holds_in(&draft) {
                Ok(true) => return Some(Target::Tenant(name.clone())),
                Err(Fault::Unknown) if gives_up => return None,
                Err(Fault::Unknown) if is_strict => return Some(Target::Tenant(self.undecided_tenant.clone())),
                _ => {}
            }
        }
        for field in &self.tenant_fields {
            match field.get(&draft).and_then(|value| value.to_text(&arena)) {
                Ok(value) if !value.is_empty() => return Some(tenant_named(value)),
                Err(Fault::Unknown) if gives_up => return None,
                Err(Fault::Unknown) if is_strict => return Some(Target::Tenant(self.undecided_tenant.clone())),
                _ => {}
            }
        }
        Some(Target::Tenant(self.default_tenant.clone()))
    }

    /// Returns the tenant of a record that the destination wants.
    pub fn wanted_by(&self, record: &dyn Record) -> Option<String> {
        if !self.wants(record) {
            return None;
        }
        match self.tenant(record, IfUnknown::Decide)? {
            Target::Tenant(name) | Target::InvalidTenant(name) | Target::ExcessTenant(name) => Some(name),
            Target::Unwanted => None,
        }
    }

    /// Whether the destination wants a record, for any tenant.
    pub fn wants(&self, record: &dyn Record) -> bool {
        self.selector.holds(record) != Ok(false)
    }

    /// Returns the target of all records of a frame, if it does not depend on them.
    pub fn of_frame(&self, frame: FrameFields<'_>) -> Option<Target> {
        match self.selector.holds(&WholeFrame(frame)) {
            Ok(true) => self.tenant(&WholeFrame(frame), IfUnknown::GiveUp),
            Ok(false) => Some(Target::Unwanted),
            Err(_) => None,
        }
    }

    /// Returns the target of a profile, or of the lines of a file if [`Route::reads_lines`] is false.
    pub fn of_labels(&self, frame: FrameFields<'_>, labels: &[(String, String)]) -> Target {
        self.target(frame, &LineRecord { frame, labels, own: OwnPart::Absent })
    }

    /// Whether a file with these labels may have a wanted line.
    pub fn may_want(&self, frame: FrameFields<'_>, labels: &[(String, String)]) -> bool {
        self.selector.holds(&LineRecord { frame, labels, own: OwnPart::Unknown { has_fields: false } }) != Ok(false)
    }

    /// Returns the target of a log record, or `None` if that is the one of its file ([`Route::of_labels`]).
    #[inline]
    pub fn of_record(
        &self,
        frame: FrameFields<'_>,
        labels: &[(String, String)],
        record: &logs::record::Record<'_>,
    ) -> Option<Target> {
        if frame.sent_as.is_none() && !self.reads_own_part(record) {
            return None;
        }
        Some(self.target(frame, &LineRecord::of(frame, labels, record)))
    }

    /// Whether the route may read something that a record has and its file has not.
    #[inline]
    fn reads_own_part(&self, record: &logs::record::Record<'_>) -> bool {
        let reads = &self.reads;
        let reads_names = !reads.names.is_empty();
        let reads_labels = reads_names || reads.level >= Level::Resource;
        reads.has_content()
            || (record.stream.is_some() && reads.has_key(STREAM))
            || (reads_labels && !record.labels.is_empty())
            || (reads_names && record.metadata.pairs().any(|(key, _)| reads.has_key(key)))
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
            let shared = GroupContext::of(signal, frame, content, intake_meta.resources.of(at));
            groups.push(RoutedGroup { shared, runs: self.runs(shared, recipients)? });
        }
        let mut targets = groups.iter().flat_map(|group| &group.runs).map(|run| &run.target);
        let first = targets.next().cloned().unwrap_or(Target::Unwanted);
        if targets.all(|target| *target == first) {
            return Ok(Routed::Whole(first));
        }
        split_by_target(&groups, intake_meta, recipients).map(Routed::Parts)
    }

    /// Returns the targets of the records of one resource.
    fn runs(&self, shared: GroupContext<'_>, recipients: &mut dyn Recipients) -> Result<Vec<Run>, EditError> {
        let mut runs: Vec<Run> = Vec::new();
        // The records of a scope share a target, except for those that have something of their own which the route
        // reads. This is the address of the previous record's scope, unless that record was such an exception.
        let mut previous_scope = None;
        walk(shared, &mut |record| {
            let depends_on_record =
                attributes::has_any(record.content, record.attributes(), &self.reads)? || self.reads.has_content();
            let scope = Some(record.shared.scope_group.as_ptr_range());
            let has_previous_target = !depends_on_record && scope == previous_scope;
            if !has_previous_target {
                let target = recipients.redirect(self.target(shared.frame, record));
                if runs.last().is_none_or(|run| run.target != target) {
                    runs.push(Run { target, len: 0, items: 0 });
                }
            }
            previous_scope = if depends_on_record { None } else { scope };

            if let Some(run) = runs.last_mut() {
                run.len += 1;
                if record.is_effective {
                    run.items += 1;
                }
            }
            Ok(FieldEdit::Keep)
        })?;
        Ok(runs)
    }

    /// Routes a `prometheus.WriteRequest`. Each part gets the metadata of its own metrics.
    pub fn series<'a>(&self, frame: FrameFields<'a>, request: &'a [u8], recipients: &mut dyn Recipients) -> Routed {
        let record = |encoded| SeriesRecord { frame, encoded, labels: SeriesLabels::AsReceived };
        let target_of = |series| self.target(frame, &record(series));
        let mut targets = all(request, write_request::TIMESERIES).map(target_of);
        let first = targets.next().unwrap_or_else(|| target_of(&[]));
        if targets.all(|target| target == first) {
            return Routed::Whole(recipients.redirect(first));
        }

        // Series share no labels, so their parts are no larger than the request.
        let mut parts: BTreeMap<Target, SeriesPart<'_>> = BTreeMap::new();
        for series in all(request, write_request::TIMESERIES) {
            let target = recipients.redirect(target_of(series));
            let is_wanted = recipients.wants(&target);
            let SeriesPart { part, names } = parts.entry(target).or_default();
            part.items += series::samples(series);
            if is_wanted {
                put_bytes(&mut part.body, write_request::TIMESERIES, series);
                names.insert(record(series).label(NAME).unwrap_or_default());
            }
        }

        for family in all(request, write_request::METADATA) {
            // The series of a family have its name, or its name and a suffix.
            let name = last(family, metric_metadata::METRIC_FAMILY_NAME);
            for SeriesPart { part, names } in parts.values_mut() {
                if names.range(name..).next().is_some_and(|own| own.starts_with(name)) {
                    put_bytes(&mut part.body, write_request::METADATA, family);
                }
            }
        }
        Routed::Parts(parts.into_iter().map(|(target, SeriesPart { part, .. })| (target, part)).collect())
    }
}

/// A part of a `WriteRequest`, with the names of its metrics.
#[derive(Default)]
struct SeriesPart<'a> {
    part: Part,
    names: BTreeSet<&'a [u8]>,
}

/// Returns the target for the value of a field that names the tenant.
fn tenant_named(value: &[u8]) -> Target {
    let name = String::from_utf8_lossy(&value[..value.len().min(INVALID_BYTES_MAX)]).into_owned();
    if model::tenant::is_valid(&name) { Target::Tenant(name) } else { Target::InvalidTenant(name) }
}

/// Builds the part of each target from the resources of an OTLP request.
fn split_by_target(
    groups: &[RoutedGroup<'_>],
    intake_meta: &IntakeMetadata,
    recipients: &mut dyn Recipients,
) -> Result<BTreeMap<Target, Part>, EditError> {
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
        let mut enrichments = Vec::new();
        if recipients.wants(target) {
            for group in own_groups.into_iter().map(|at| &groups[at]) {
                put_bytes(&mut part.body, request::RESOURCE_GROUPS, &group.only(target)?);
                enrichments.push(group.shared.enrichment.into());
            }
        }
        if !intake_meta.resources.is_empty() {
            part.resources = otlp::enrichment_table(&enrichments);
        }
        recipients.note_copy(part.body.len());
        parts.insert(target.clone(), part);
    }
    Ok(parts)
}

/// A resource of a request, with the targets of its records.
struct RoutedGroup<'a> {
    shared: GroupContext<'a>,
    runs: Vec<Run>,
}

/// Consecutive records with one target. `items` omits the data points that no receiver will see.
struct Run {
    target: Target,
    len: usize,
    items: u32,
}

impl<'a> RoutedGroup<'a> {
    /// Returns the resource with only the records of one target.
    fn only(&self, target: &Target) -> Result<Cow<'a, [u8]>, EditError> {
        if self.runs.len() == 1 {
            return Ok(self.shared.resource_group.into());
        }
        otlp::filter_records(
            self.shared,
            self.runs.iter().flat_map(|run| std::iter::repeat_n(run.target == *target, run.len)),
        )
    }
}
