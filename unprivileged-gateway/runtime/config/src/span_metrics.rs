//! Settings of the sections `span_metrics` and `service_graph`.

use crate::Config;
use crate::unit::{self, DurationText, FreeText};
use metrics::spans::{self, CallSettings};
use model::signal::Signal;
use process::route::Route;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The default buckets of the OpenTelemetry Collector's connectors.
const BUCKETS_MS: [u64; 16] = [2, 4, 6, 8, 10, 50, 100, 200, 400, 800, 1000, 1400, 2000, 5000, 10_000, 15_000];

/// The kind of the duration histogram.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub enum HistogramKind {
    Explicit,
    Exponential,
    None,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub enum Temporality {
    Cumulative,
    Delta,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub enum DurationUnit {
    Ms,
    S,
}

/// The keys that both sections have.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct DerivedSeries {
    /// How often the metrics are written, from 1s to 5m.
    #[serde(with = "unit::duration")]
    #[schemars(with = "DurationText")]
    pub interval: Duration,
    /// The attributes of a span or its resource that become labels, at most 20.
    pub dimensions: Vec<String>,
    /// The histogram of durations. `explicit` has `buckets`, and `exponential` becomes a native histogram.
    pub histogram: HistogramKind,
    /// The ascending upper bounds of an explicit histogram.
    #[serde(with = "unit::duration_list")]
    #[schemars(with = "Vec<DurationText>")]
    pub buckets: Vec<Duration>,
    /// The maximum number of buckets of an exponential histogram, from 2 to 320.
    pub max_buckets: u32,
    /// Attach the first and the slowest stored span of each interval to each series.
    pub exemplars: bool,
    /// With `delta`, each point holds only the spans of its interval, which some OTLP backends require.
    pub temporality: Temporality,
    /// How long a series is still written after its last span.
    #[serde(with = "unit::duration")]
    #[schemars(with = "DurationText")]
    pub expire_after: Duration,
    /// The maximum number of label sets, at most 200,000. Further ones are counted in series that have the label
    /// `otel_metric_overflow`.
    pub max_series: u32,
}

impl Default for DerivedSeries {
    fn default() -> DerivedSeries {
        DerivedSeries {
            interval: Duration::from_secs(15),
            dimensions: Vec::new(),
            histogram: HistogramKind::Explicit,
            buckets: BUCKETS_MS.map(Duration::from_millis).into(),
            max_buckets: 160,
            exemplars: true,
            temporality: Temporality::Cumulative,
            expire_after: Duration::from_secs(900),
            max_series: 20_000,
        }
    }
}

/// Metrics of the number and duration of spans.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct SpanMetrics {
    /// The prefix of the metric names, which may be empty.
    #[schemars(with = "FreeText")]
    pub namespace: String,
    /// The unit of durations.
    pub unit: DurationUnit,
    #[serde(flatten)]
    pub series: DerivedSeries,
    /// The value of each dimension for spans that lack it. Without one, the label is omitted.
    pub defaults: BTreeMap<String, String>,
    /// The default dimensions to omit: `service.name`, `span.name`, `span.kind`, `status.code`, `service.instance.id`
    /// or `collector.instance.id`.
    pub exclude_dimensions: Vec<String>,
    /// Count span events too, by these further attributes, such as `exception.type`.
    pub event_dimensions: Vec<String>,
    /// The maximum number of label sets of one instance of a service, so that it cannot use up `max_series`.
    pub max_series_per_instance: u32,
}

impl Default for SpanMetrics {
    fn default() -> SpanMetrics {
        SpanMetrics {
            namespace: "traces.span.metrics".into(),
            unit: DurationUnit::Ms,
            series: DerivedSeries::default(),
            defaults: BTreeMap::new(),
            exclude_dimensions: Vec::new(),
            event_dimensions: Vec::new(),
            max_series_per_instance: 2000,
        }
    }
}

/// Metrics of the calls between services.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ServiceGraph {
    #[serde(flatten)]
    pub series: DerivedSeries,
    /// How long a span waits for the other half of its call, from 1s to 5m.
    #[serde(with = "unit::duration")]
    #[schemars(with = "DurationText")]
    pub wait: Duration,
    /// The maximum number of waiting spans, at most 5,000,000. Each needs about 200 bytes.
    pub max_waiting: u32,
    /// The attributes of a client span that name a callee without spans. If it has none, its address is used.
    pub peer_attributes: Vec<String>,
    /// The attributes that mark a client span as a request to a database. The first one that it has names the database.
    pub database_attributes: Vec<String>,
    /// Add the label `virtual_node`, which is `client` or `server` if that side has no span.
    pub virtual_node_label: bool,
}

impl Default for ServiceGraph {
    fn default() -> ServiceGraph {
        let CallSettings { wait_ns, waiting_max, peer_attributes, database_attributes, .. } = CallSettings::default();
        ServiceGraph {
            series: DerivedSeries::default(),
            wait: Duration::from_nanos(wait_ns),
            max_waiting: waiting_max as u32,
            peer_attributes,
            database_attributes,
            virtual_node_label: false,
        }
    }
}

fn nanoseconds(duration: &Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

impl DerivedSeries {
    fn settings(&self, instance: &str) -> spans::SeriesSettings {
        spans::SeriesSettings {
            instance: instance.to_owned(),
            histogram: match self.histogram {
                HistogramKind::Explicit => {
                    spans::Histogram::Explicit(self.buckets.iter().map(|bound| nanoseconds(bound) as f64).collect())
                }
                HistogramKind::Exponential => spans::Histogram::Exponential(self.max_buckets as usize),
                HistogramKind::None => spans::Histogram::Off,
            },
            has_exemplars: self.exemplars,
            is_delta: self.temporality == Temporality::Delta,
            expire_ns: nanoseconds(&self.expire_after),
            series_max: self.max_series as usize,
        }
    }
}

impl Config {
    /// Returns the attributes by which destinations choose the tenants of metrics, except those that every series has.
    pub(crate) fn tenant_attributes(&self) -> Vec<String> {
        let of_metrics = self.send.all().filter(|(_, to)| to.signals().contains(&Signal::Metrics));
        let routes = of_metrics.filter_map(|(_, to)| Route::new(&to.routing().route()?, Signal::Metrics).ok());
        let mut keys: BTreeSet<String> = routes.flat_map(|route| route.tenant_keys()).collect();
        keys.retain(|key| !["service.name", "service.namespace", "service.instance.id"].contains(&key.as_str()));
        keys.into_iter().collect()
    }

    /// Returns the settings of span metrics and the service graph. `instance` identifies this gateway in their series.
    pub fn span_settings(&self, instance: &str) -> spans::Settings {
        let span_metrics = self.span_metrics.as_ref().map(|own| {
            let default = |name: &String| (name.clone(), own.defaults.get(name).cloned().unwrap_or_default());
            spans::SpanMetricsSettings {
                series: own.series.settings(instance),
                series_per_resource_max: own.max_series_per_instance as usize,
                namespace: own.namespace.clone(),
                is_in_seconds: own.unit == DurationUnit::S,
                dimensions: own.series.dimensions.iter().map(default).collect(),
                excluded: own.exclude_dimensions.clone(),
                event_dimensions: own.event_dimensions.iter().map(default).collect(),
                tenant_attributes: self.tenant_attributes(),
            }
        });
        let own = self.service_graph.clone().unwrap_or_default();
        let graph = spans::GraphSettings {
            series: own.series.settings(instance),
            has_virtual_node_label: own.virtual_node_label,
        };
        let calls = CallSettings {
            wait_ns: nanoseconds(&own.wait),
            waiting_max: own.max_waiting as usize,
            dimensions: own.series.dimensions,
            peer_attributes: own.peer_attributes,
            database_attributes: own.database_attributes,
        };
        spans::Settings { span_metrics, graph: self.service_graph.is_some().then_some(graph), calls }
    }
}
