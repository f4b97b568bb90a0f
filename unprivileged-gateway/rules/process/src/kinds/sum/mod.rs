//! The `sum` stage replaces series and OTLP points with samples for their sums, which [`metrics::sum`] adds up.
//!
//! An input goes to the sum that has its labels except those of `without`. If its metric already has `max_series` such
//! label sets, it goes to the metric's overflow series instead. An input that would lose no label and is within the
//! limit stays as it is, and so does one that cannot be added up, such as a quantile.

mod budget;

pub use budget::Overflow;

use super::{Effect, StageKind};
use crate::StageSignal;
use crate::check::StageValidator;
use crate::forms::{FrameFields, RecordView};
use crate::lines::LineView;
use crate::otlp::GroupPass;
use crate::series::{self, SeriesView};
use crate::tally::RuleTally;
use budget::Budget;
use expression::{Arena, Fault, Field, Name, Reads, Record, Value};
use metrics::derived::OVERFLOW;
use metrics::series::Type;
use metrics::sum::{self, Kind, Part, Shape};
use model::aliases::as_attribute;
use model::edit::{EditError, FieldEdit};
use model::labels::NAME;
use model::signal::Signal;
use model::{attributes, metric_names};
use parking_lot::Mutex;
use std::collections::HashMap;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// The maximum number of families whose type is remembered.
const TYPES_MAX: usize = 100_000;
/// The maximum size of the samples that one request may give. Further inputs stay as they are.
const TAKEN_BYTES_MAX: usize = 64 << 20;
const BUCKET_LABEL: &str = "le";
const COUNTER_SUFFIXES: [&str; 4] = ["_total", "_bucket", "_count", "_sum"];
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
    budget: Mutex<Budget>,
    types: Mutex<HashMap<u64, Type>>,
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

fn hash<'a>(labels: impl Iterator<Item = Pair<'a>>) -> u64 {
    labels.map(|(name, value)| xxh3_64_with_seed(value.as_bytes(), xxh3_64(name.as_bytes()))).fold(0, u64::wrapping_add)
}

/// Where the inputs of one label set go.
struct Placement {
    is_overflow: bool,
    group: u64,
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
                check.error(&key, "is not a label that a sum can do without", "use a stage `drop` for whole series");
            }
        }
        let kept = [NAME, BUCKET_LABEL, "job", "namespace"].into_iter();
        let kept = kept.chain(settings.tenant_attributes.iter().map(String::as_str));
        Sum {
            settings: settings.clone(),
            removed: settings.without.iter().flat_map(|name| spellings(name)).collect(),
            kept_in_overflow: kept.flat_map(spellings).collect(),
            budget: Mutex::default(),
            types: Mutex::default(),
        }
    }

    fn is_removed(&self, name: &str) -> bool {
        self.removed.iter().any(|removed| removed == name)
    }

    fn keeps(&self, name: &str, is_overflow: bool) -> bool {
        !self.is_removed(name) && (!is_overflow || self.kept_in_overflow.iter().any(|kept| kept == name))
    }

    /// Returns `None` if the input stays as it is. `labels` are those that its sum may have.
    fn place<'a>(
        &self,
        metric: &str,
        labels: impl Iterator<Item = Pair<'a>> + Clone,
        loses_label: bool,
        records: u32,
        tally: &mut RuleTally<'_>,
    ) -> Option<Placement> {
        let of_set = |is_overflow| {
            labels
                .clone()
                .filter(move |(name, _)| ![NAME, BUCKET_LABEL].contains(name) && self.keeps(name, is_overflow))
        };
        let group = |is_overflow| xxh3_64_with_seed(metric.as_bytes(), hash(of_set(is_overflow)));
        let now_s = (tally.all.now / 1_000_000_000) as u32;
        let mut budget = self.budget.lock();
        let own = group(false);
        let is_overflow = !budget.admits(metric, own, self.settings.series_max, now_s);
        if is_overflow {
            budget.examine(metric, of_set(false), now_s);
            tally.all.exceed(&tally.rule.name, metric.as_bytes(), records, None);
        } else if !loses_label {
            return None;
        }
        if tally.all.summed_bytes >= TAKEN_BYTES_MAX {
            tally.fail("sum", &Fault::TooLarge);
            return None;
        }
        Some(Placement { is_overflow, group: if is_overflow { group(true) } else { own } })
    }

    fn encode<'a>(&self, labels: impl Iterator<Item = Pair<'a>>, is_overflow: bool) -> Vec<u8> {
        let mut encoded = Vec::new();
        for (name, value) in labels.filter(|(name, _)| self.keeps(name, is_overflow)) {
            attributes::put(&mut encoded, name, value);
        }
        encoded
    }

    fn complete(&self, mut shape: Shape, group: u64, frame: FrameFields<'_>, tally: &RuleTally<'_>) -> Shape {
        shape.stage = tally.rule.name.to_string();
        shape.interval_ms = self.settings.interval_ms;
        shape.source = frame.source.to_owned();
        shape.tenant = frame.sender_tenant.to_owned();
        shape.group = group;
        shape
    }

    /// Returns the name that the series of one family share, and their kind.
    fn family<'n>(&self, name: &'n str) -> (&'n str, Kind) {
        let types = self.types.lock();
        let known = |name: &str| types.get(&xxh3_64(name.as_bytes())).copied();
        let stem = COUNTER_SUFFIXES.iter().find_map(|suffix| name.strip_suffix(suffix));
        let of_histogram = stem.filter(|_| !name.ends_with("_total")).unwrap_or(name);
        match (known(name), stem.and_then(known)) {
            (Some(Type::Counter), _) | (None, Some(Type::Counter)) => (name, Kind::Counter),
            (Some(Type::Gauge | Type::Info | Type::StateSet), _) => (name, Kind::Gauge),
            (_, Some(Type::Histogram | Type::Summary)) => (of_histogram, Kind::Counter),
            (_, Some(Type::GaugeHistogram)) => (of_histogram, Kind::Gauge),
            _ if stem.is_some() => (of_histogram, self.settings.untyped.unwrap_or(Kind::Counter)),
            _ => (name, self.settings.untyped.unwrap_or(Kind::Gauge)),
        }
    }

    /// `metric` is the shape of the point's metric.
    fn point(&self, point: &RecordView<'_>, metric: &Shape, tally: &mut RuleTally<'_>) -> Option<Part> {
        let arena = Arena::default();
        let own = texts(point, Field::PointAttributes, &arena)?;
        let resource = texts(point, Field::ResourceAttributes, &arena)?;
        let is_of_tenant = |name: &str| self.settings.tenant_attributes.iter().any(|it| as_attribute(it) == name);
        let is_identity = |name: &str| IDENTITY.iter().any(|(_, attribute)| *attribute == name);
        // Without its instance, the other attributes of a process would still keep the series apart.
        let joins_instances = self.removed.iter().any(|name| is_of_instance(name));
        let stays = |name: &str| is_identity(name) || is_of_tenant(name) || !(joins_instances && is_of_instance(name));
        let of_resource = resource.iter().copied().filter(|(name, _)| stays(name));
        // Destinations select by these, and two resources could otherwise have the same series in Prometheus.
        let is_lifted = |name: &str| (name == NAMESPACE || is_of_tenant(name)) && own.iter().all(|it| it.0 != name);
        let labels = own.iter().chain(resource.iter().filter(|(name, _)| is_lifted(name))).copied();
        let all = own.iter().chain(&resource).copied();
        let loses_label = all.clone().any(|(name, _)| self.is_removed(name));
        let kept = labels.clone().chain(of_resource.clone());
        let Placement { is_overflow, group } = self.place(&metric.name, kept, loses_label, 1, tally)?;
        let mut shape = self.complete(metric.clone(), group, point.shared.frame, tally);
        shape.labels = self.encode(labels, is_overflow);
        shape.resource = self.encode(of_resource, is_overflow);
        if is_overflow {
            attributes::put(&mut shape.labels, OVERFLOW, "true");
        }
        sum::read_point(point.content, shape, xxh3_64_with_seed(point.shared.scope, hash(all)))
    }
}

/// Returns a map of attributes as texts, sorted by name.
fn texts<'a>(record: &'a dyn Record, field: Field, arena: &'a Arena) -> Option<Vec<Pair<'a>>> {
    let Value::Map(map) = record.field(field, arena).ok()? else { return Some(Vec::new()) };
    let mut texts = Vec::new();
    for (name, value) in map.pairs(arena).ok()? {
        texts.push((str::from_utf8(name).ok()?, str::from_utf8(value.to_text(arena).ok()?).ok()?));
    }
    texts.sort_unstable();
    Some(texts)
}

fn take(parts: impl IntoIterator<Item = Part>, tally: &mut RuleTally<'_>) {
    for part in parts {
        tally.all.summed_bytes += part.bytes();
        tally.all.summed.push(part);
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

    fn describe(&self, request: &[u8]) {
        let mut types = self.types.lock();
        for (name, kind) in sum::families(request).filter(|(_, kind)| *kind != Type::Unknown) {
            if types.len() >= TYPES_MAX {
                types.clear();
            }
            types.insert(xxh3_64(name.as_bytes()), kind);
        }
    }

    fn overflows(&self, stage: &str) -> Vec<Overflow> {
        self.budget.lock().overflows(stage)
    }

    fn otlp(&self, pass: GroupPass<'_, '_>) -> Result<bool, EditError> {
        let mut last = None;
        pass.records(&mut |point, tally| {
            let place = (point.metric.as_ptr(), point.data);
            last.take_if(|(known, _)| *known != place);
            let (_, metric) = last.get_or_insert_with(|| (place, sum::shape_of_metric(point.metric, point.data)));
            let metric = metric.as_ref().filter(|_| point.is_effective);
            let Some(part) = metric.and_then(|metric| self.point(point, metric, tally)) else {
                return Ok(FieldEdit::Keep);
            };
            take([part], tally);
            Ok(FieldEdit::Drop)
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
        let (metric, kind) = self.family(name);
        let loses_label = labels.iter().any(|(name, _)| self.is_removed(name));
        let samples = series::samples(series.received);
        let Some(Placement { is_overflow, group }) = self.place(metric, labels.iter(), loses_label, samples, tally)
        else {
            return Effect::Matched;
        };
        let mut shape = self.complete(Shape::default(), group, series.frame, tally);
        shape.set_kind(kind);
        shape.labels = self.encode(labels.iter(), is_overflow);
        if is_overflow {
            attributes::put(&mut shape.labels, &metric_names::label(OVERFLOW), "true");
        }
        let Some(parts) = sum::read_series(series.received, shape, hash(labels.iter())) else { return Effect::Matched };
        take(parts, tally);
        Effect::Dropped
    }
}
