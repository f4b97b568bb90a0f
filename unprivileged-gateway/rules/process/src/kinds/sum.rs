//! The `sum` stage replaces series and OTLP points with samples for their sums, which [`metrics::sum`] adds up.
//!
//! An input goes to the sum that has its labels except those of `without`. If its metric already has `max_series` such
//! label sets, it goes to the metric's overflow series instead. An input that would lose no label and is within the
//! limit stays as it is, and so does one that cannot be added up, such as a quantile.
//!
//! An input is identified as it was received, because earlier stages may make the labels of several inputs equal.
//!
//! A [`Part`] is what an input adds to a sum, and a [`Shape`] describes that sum. A group is the hash of a metric's
//! name and one label set, which all series of a classic histogram share.

use super::{Effect, StageKind};
use crate::StageSignal;
use crate::check::StageValidator;
use crate::forms::{FrameFields, RecordView};
use crate::lines::LineView;
use crate::otlp::GroupPass;
use crate::point_identity::{point_identity, texts};
use crate::series::{self, SeriesView};
use crate::tally::{RuleTally, Tally};
use expression::{Arena, Fault, Field, Name, Reads};
use metrics::derived::OVERFLOW;
use metrics::series::Type;
use metrics::sum::{self, Admission, COUNTER_SUFFIXES, Kind, Overflow, Part, Registry, Shape, hash_labels};
use model::aliases::as_attribute;
use model::edit::{EditError, FieldEdit, all, last};
use model::labels::NAME;
use model::proto::remote_write::{label, time_series};
use model::signal::Signal;
use model::{attributes, metric_names};
use parking_lot::Mutex;
use std::sync::{Arc, OnceLock};
use xxhash_rust::xxh3::xxh3_64_with_seed;

const MEMORY_IS_FULL: &str = "the memory of the sums is used up; raise `memory.state`";
const NOT_SUMMABLE: &str = "a value is not finite, has too many buckets, or is more than 10 minutes in the future";
/// The maximum size of the samples that one request may give. Further inputs stay as they are.
const TAKEN_BYTES_MAX: usize = 64 << 20;
const BUCKET_LABEL: &str = "le";
/// The labels of Prometheus that are attributes of the resource in OTLP.
const IDENTITY: [(&str, &str); 3] =
    [("job", "service.name"), ("job", "service.namespace"), ("instance", "service.instance.id")];
const NAMESPACE: &str = "k8s.namespace.name";

/// The starts of the names of the resource attributes that describe one instance of a service.
const OF_INSTANCE: [&str; 11] = [
    "service.instance.",
    "k8s.pod.",
    "k8s.node.",
    "k8s.replicaset.",
    "k8s.container.restart_count",
    "container.",
    "host.",
    "os.",
    "process.",
    "faas.instance",
    "telemetry.",
];

/// The sum to which an input goes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Target {
    /// The sum of the input's own label set.
    Own,
    /// The overflow series of its metric.
    Overflow,
}

/// The evidence that a counter has just begun.
#[derive(Default)]
struct CounterStart {
    /// Whether the series is new since the previous scrape.
    has_appeared: bool,
    /// Its start time, or 0 if that is unknown.
    start_ms: u64,
}

type Pair<'a> = (&'a str, &'a str);

#[derive(Clone, Debug, PartialEq)]
pub struct SumSettings {
    pub without: Vec<String>,
    pub series_max: u32,
    pub interval_ms: u64,
    /// The kind of the series whose type no metadata states. Without one, their names decide.
    pub untyped: Option<Kind>,
    /// The attributes by which destinations choose tenants. An overflow series keeps them.
    pub tenant_attributes: Vec<String>,
}

#[derive(Debug)]
pub(super) struct Sum {
    settings: SumSettings,
    /// The names of `without`, and those that an overflow series keeps, in all their spellings.
    removed: Vec<String>,
    kept_in_overflow: Vec<String>,
    /// A stage that has not been given the gateway's registry has its own.
    registry: OnceLock<Arc<Mutex<Registry>>>,
}

/// Returns the names that a label has in series and in OTLP.
fn spellings(name: &str) -> Vec<String> {
    let own = Name::attribute(name, Signal::Metrics);
    let of_identity = IDENTITY.iter().filter(|(label, attribute)| name == *label || name == *attribute);
    let of_identity = of_identity.flat_map(|(label, attribute)| [*label, *attribute]);
    own.labels().chain(of_identity).flat_map(|name| [name.to_owned(), metric_names::label(name)]).collect()
}

fn is_of_instance(attribute: &str) -> bool {
    OF_INSTANCE.iter().any(|start| attribute.starts_with(start))
}

/// Two tenants may send the same series.
fn of_tenant(identity: u64, frame: FrameFields<'_>) -> u64 {
    if frame.sender_tenant.is_empty() { identity } else { xxh3_64_with_seed(frame.sender_tenant.as_bytes(), identity) }
}

fn series_identity(received: &[u8]) -> u64 {
    let text = |pair, field| str::from_utf8(last(pair, field)).unwrap_or_default();
    hash_labels(all(received, time_series::LABELS).map(|pair| (text(pair, label::NAME), text(pair, label::VALUE))))
}

/// One series or data point.
struct Input<'a> {
    /// The name that the series of one classic histogram share.
    metric: &'a str,
    /// A hash that tells it from the other inputs of its sum.
    identity: u64,
    records: u32,
    loses_label: bool,
    /// `read(target, group)` returns what it adds to that sum, or `None` if it cannot be added up.
    read: &'a dyn Fn(Target, u64) -> Option<Vec<Part>>,
    start: &'a dyn Fn() -> CounterStart,
}

impl Input<'_> {
    /// Gives the overflow series a stale marker for this input, whose label set may have been refused before.
    /// A gauge would otherwise count there too, until it expires.
    fn leave_overflow(&self, overflow_group: u64, tally: &mut RuleTally<'_>) {
        let parts = (self.read)(Target::Overflow, overflow_group).unwrap_or_default();
        for mut part in parts.into_iter().filter(|part| part.kind() == Kind::Gauge) {
            part.end_input();
            tally.all.add_to_sums(part);
        }
    }
}

impl Sum {
    pub(super) fn new(settings: &SumSettings, check: &mut StageValidator<'_>) -> Sum {
        if check.signal() != StageSignal::Metrics {
            check.error("sum", "applies only to metrics", "use a stage `metric` to count logs or spans");
        }
        for (at, name) in settings.without.iter().enumerate() {
            let key = format!("sum.without.{at}");
            check.compiler.check_plain_name(&key, name);
            if [NAME, BUCKET_LABEL, ""].contains(&name.as_str()) {
                let why =
                    "cannot be removed, because `sum` needs `__name__` and `le` to tell metrics and buckets apart";
                check.error(&key, why, "use a stage `drop` for whole series");
            }
        }
        let kept = [NAME, BUCKET_LABEL, "job", "namespace"].into_iter();
        let kept = kept.chain(settings.tenant_attributes.iter().map(String::as_str));
        Sum {
            settings: settings.clone(),
            removed: settings.without.iter().flat_map(|name| spellings(name)).collect(),
            kept_in_overflow: kept.flat_map(spellings).collect(),
            registry: OnceLock::new(),
        }
    }

    fn is_removed(&self, name: &str) -> bool {
        self.removed.iter().any(|removed| removed == name)
    }

    fn keeps(&self, name: &str, target: Target) -> bool {
        !self.is_removed(name) && (target == Target::Own || self.kept_in_overflow.iter().any(|kept| kept == name))
    }

    fn registry(&self) -> parking_lot::MutexGuard<'_, Registry> {
        self.registry.get_or_init(Arc::default).lock()
    }

    /// Passes an input to its sum. Returns false if it stays as it is. `labels` are those that its sum may have.
    fn take<'a>(
        &self,
        input: &Input<'_>,
        labels: impl Iterator<Item = Pair<'a>> + Clone,
        tally: &mut RuleTally<'_>,
    ) -> bool {
        let stage = &tally.rule.name;
        let own_group = self.group(input.metric, labels.clone(), Target::Own);
        let admission = self.registry().admit_label_set(stage, input.metric, own_group, self.settings.series_max);

        if admission == Admission::Refused {
            // Note the refused labels for the report of `overflows`.
            let refused = labels.clone().filter(|(name, _)| self.is_in_label_set(name, Target::Own));
            self.registry().examine(stage, input.metric, refused);
            tally.all.count_exceeded(stage, input.metric.as_bytes(), input.records, None);
            let overflow_group = self.group(input.metric, labels, Target::Overflow);
            return self.add_to_sum(input, Target::Overflow, overflow_group, tally);
        }
        if admission == Admission::New {
            input.leave_overflow(self.group(input.metric, labels, Target::Overflow), tally);
        }
        if !input.loses_label {
            return false;
        }
        self.add_to_sum(input, Target::Own, own_group, tally)
    }

    fn is_in_label_set(&self, name: &str, target: Target) -> bool {
        ![NAME, BUCKET_LABEL].contains(&name) && self.keeps(name, target)
    }

    fn group<'a>(&self, metric: &str, labels: impl Iterator<Item = Pair<'a>>, target: Target) -> u64 {
        let label_set = labels.filter(|(name, _)| self.is_in_label_set(name, target));
        xxh3_64_with_seed(metric.as_bytes(), hash_labels(label_set))
    }

    /// Returns false, and counts a failure, if the input cannot be added up.
    fn add_to_sum(&self, input: &Input<'_>, target: Target, group: u64, tally: &mut RuleTally<'_>) -> bool {
        match self.admit(input, target, group, tally) {
            Ok(parts) => {
                for part in parts {
                    tally.all.add_to_sums(part);
                }
                true
            }
            Err(why) => {
                tally.fail("sum", &why);
                false
            }
        }
    }

    /// Registers an input and returns its samples, or the reason why it cannot be added up.
    fn admit(&self, input: &Input<'_>, target: Target, group: u64, tally: &RuleTally<'_>) -> Result<Vec<Part>, Fault> {
        if tally.all.summed_bytes >= TAKEN_BYTES_MAX {
            return Err(Fault::TooLarge);
        }
        let mut parts = (input.read)(target, group).ok_or(Fault::Invalid(NOT_SUMMABLE))?;
        for part in &mut parts {
            // This notes the time of receipt in milliseconds, and fails if a sample is too far ahead of it.
            if !part.receive_at(tally.all.now / 1_000_000) {
                return Err(Fault::Invalid(NOT_SUMMABLE));
            }
        }

        let admission = self.registry().admit_input(input.identity, parts.iter().any(Part::has_value));
        match (admission, parts.first_mut()) {
            (Admission::Refused, _) => return Err(Fault::Invalid(MEMORY_IS_FULL)),
            (Admission::New, Some(first)) if first.kind() == Kind::Counter => {
                // A new counter counts from zero only if there is evidence that it has just begun.
                let CounterStart { has_appeared, start_ms } = (input.start)();
                first.begin_input(has_appeared, start_ms);
            }
            _ => {}
        }
        Ok(parts)
    }

    fn encode<'a>(&self, labels: impl Iterator<Item = Pair<'a>>, target: Target) -> Vec<u8> {
        let mut encoded = Vec::new();
        for (name, value) in labels.filter(|(name, _)| self.keeps(name, target)) {
            attributes::put(&mut encoded, name, value);
        }
        encoded
    }

    fn complete(&self, mut shape: Shape, group: u64, frame: FrameFields<'_>, stage: &str) -> Shape {
        shape.stage = stage.to_owned();
        shape.interval_ms = self.settings.interval_ms;
        shape.source = frame.source.to_owned();
        shape.tenant = frame.sender_tenant.to_owned();
        shape.group = group;
        shape
    }

    /// Returns the kind of a series, if metadata has stated it.
    fn stated_kind(&self, tenant: &str, name: &str) -> Option<Kind> {
        let registry = self.registry();
        let stem = COUNTER_SUFFIXES.iter().find_map(|suffix| name.strip_suffix(suffix));
        match (registry.type_of(tenant, name), stem.and_then(|stem| registry.type_of(tenant, stem))) {
            (Some(Type::Counter), _) | (None, Some(Type::Counter)) => Some(Kind::Counter),
            (Some(Type::Gauge | Type::Info | Type::StateSet), _) => Some(Kind::Gauge),
            (_, Some(Type::Histogram | Type::Summary)) => Some(Kind::Counter),
            (_, Some(Type::GaugeHistogram)) => Some(Kind::Gauge),
            _ => None,
        }
    }

    fn guessed_kind(&self, name: &str) -> Kind {
        let has_suffix = COUNTER_SUFFIXES.iter().any(|suffix| name.ends_with(suffix));
        self.settings.untyped.unwrap_or(if has_suffix { Kind::Counter } else { Kind::Gauge })
    }

    fn chooses_tenant(&self, attribute: &str) -> bool {
        self.settings.tenant_attributes.iter().any(|name| as_attribute(name) == attribute)
    }

    /// Whether a sum over several instances may keep this attribute of the resource. `without` still applies to it.
    fn stays_without_instance(&self, attribute: &str) -> bool {
        let is_job_or_instance = IDENTITY.iter().any(|(_, name)| *name == attribute);
        is_job_or_instance || self.chooses_tenant(attribute) || !is_of_instance(attribute)
    }

    /// Whether an attribute of the resource also becomes a label of the point. The namespace and the tenant do, because
    /// destinations select by them, and two resources could otherwise have the same series in Prometheus.
    fn becomes_label(&self, attribute: &str, of_point: &[Pair<'_>]) -> bool {
        (attribute == NAMESPACE || self.chooses_tenant(attribute))
            && of_point.iter().all(|(name, _)| *name != attribute)
    }

    /// Returns whether the point was taken, or `None` if it cannot be read. `metric` is the shape of its metric.
    fn take_point(&self, point: &RecordView<'_>, metric: &Shape, tally: &mut RuleTally<'_>) -> Option<bool> {
        let arena = Arena::default();
        let own = texts(point, Field::PointAttributes, &arena)?;
        let resource = texts(point, Field::ResourceAttributes, &arena)?;

        // Without its instance, the other attributes of a process would still keep the series apart.
        let joins_instances = self.removed.iter().any(|name| is_of_instance(name));
        let of_resource =
            resource.iter().copied().filter(|(name, _)| !joins_instances || self.stays_without_instance(name));
        let labels = own.iter().chain(resource.iter().filter(|(name, _)| self.becomes_label(name, &own))).copied();

        let all = own.iter().chain(&resource).copied();
        let loses_label = all.clone().any(|(name, _)| self.is_removed(name));
        let identity = of_tenant(point_identity(point, || Some(hash_labels(all)))?, point.shared.frame);

        tally.all.points_seen += 1;
        let Tally { request_id, points_seen, now, .. } = *tally.all;
        let stage = &tally.rule.name;
        let read = &|target: Target, group: u64| {
            let mut shape = self.complete(metric.clone(), group, point.shared.frame, stage);
            shape.labels = self.encode(labels.clone(), target);
            shape.resource = self.encode(of_resource.clone(), target);
            if target == Target::Overflow {
                attributes::put(&mut shape.labels, OVERFLOW, "true");
            }
            let mut part = sum::read_point(point.content, shape, identity)?;
            if part.kind() == Kind::Delta {
                // The ID keeps a delta from being added twice if the sender retries the request.
                part.identify_delta(request_id, points_seen, now);
            }
            Some(vec![part])
        };
        // A point is not scraped and carries its own start time, so `start` has nothing to add.
        let input =
            Input { metric: &metric.name, identity, records: 1, loses_label, read, start: &CounterStart::default };
        Some(self.take(&input, labels.clone().chain(of_resource.clone()), tally))
    }
}

impl StageKind for Sum {
    fn can_drop(&self) -> bool {
        true
    }

    fn reads(&self) -> Reads {
        let mut reads = Reads::default();
        for name in &self.settings.without {
            reads.add_name(&Name::attribute(name, Signal::Metrics));
        }
        reads
    }

    fn attach(&self, registry: &Arc<Mutex<Registry>>) {
        self.registry.get_or_init(|| registry.clone());
    }

    fn describe(&self, tenant: &str, request: &[u8]) {
        self.registry().describe(tenant, request);
    }

    fn overflows(&self, stage: &str) -> Vec<Overflow> {
        self.registry().overflows(stage)
    }

    fn otlp(&self, pass: GroupPass<'_, '_>) -> Result<bool, EditError> {
        // The points of a metric share its shape, which is read again only if the metric's address or type changes.
        let mut current_metric = None;
        let mut current_shape: Option<Shape> = None;
        pass.records(&mut |point, tally| {
            let metric = Some((point.metric.as_ptr(), point.data));
            if metric != current_metric {
                current_metric = metric;
                current_shape = sum::shape_of_metric(point.metric, point.data);
            }
            let Some(shape) = &current_shape else { return Ok(FieldEdit::Keep) };
            // No receiver will see a point that a later field of its metric replaces.
            if !point.is_effective {
                return Ok(FieldEdit::Keep);
            }
            let is_taken = self.take_point(point, shape, tally) == Some(true);
            Ok(if is_taken { FieldEdit::Drop } else { FieldEdit::Keep })
        })
    }

    fn line(&self, _: &mut LineView<'_, '_>) -> Effect {
        Effect::Unmatched
    }

    fn series(&self, SeriesView { series, tally, .. }: &mut SeriesView<'_>) -> Effect {
        let labels = &*series.labels;
        let name = labels.get(NAME);
        if !labels.get("quantile").is_empty() || name.ends_with("_created") {
            return Effect::Matched;
        }

        let identity = of_tenant(series_identity(series.received), series.frame);
        let stage = &tally.rule.name;
        let read = &|target: Target, group: u64| {
            let mut shape = self.complete(Shape::default(), group, series.frame, stage);
            let stated = self.stated_kind(series.frame.sender_tenant, name);
            shape.set_kind(stated.unwrap_or_else(|| self.guessed_kind(name)));
            shape.is_guessed = stated.is_none();
            shape.labels = self.encode(labels.iter(), target);
            if target == Target::Overflow {
                attributes::put(&mut shape.labels, &metric_names::label(OVERFLOW), "true");
            }
            sum::read_series(series.received, shape, identity)
        };

        // The metric must not depend on the type, which may be unknown on some members.
        let stem = ["_bucket", "_count", "_sum"].iter().find_map(|suffix| name.strip_suffix(suffix));
        let input = Input {
            metric: stem.unwrap_or(name),
            identity,
            records: series::samples(series.received),
            loses_label: labels.iter().any(|(name, _)| self.is_removed(name)),
            read,
            start: &|| CounterStart {
                has_appeared: series::is_new(series.received),
                start_ms: series.starts.of_series(series.received),
            },
        };
        if self.take(&input, labels.iter(), tally) { Effect::Dropped } else { Effect::Matched }
    }
}
