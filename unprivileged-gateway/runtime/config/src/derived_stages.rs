//! Settings of the stages `metric` and `sum`, which make new series of the records that they select.

use crate::Config;
use crate::conditions::Bound;
use crate::span_metrics::Temporality;
use crate::unit::{self, DurationText, FreeText};
use metrics::derived::{Histogram, Instrument, InstrumentSettings, SeriesSettings};
use metrics::sum::Kind;
use model::aliases::is_same;
use process::{MetricSettings, Quantity, SumSettings};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The default buckets of Prometheus' client libraries, in seconds.
const BUCKETS_S: [f64; 11] = [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0];
const EXPONENTIAL_BUCKETS_MAX: usize = 160;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
pub enum MetricType {
    #[default]
    Counter,
    Sum,
    Histogram,
    ExponentialHistogram,
}

/// A metric of the log records or spans that a stage selects.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct StageMetric {
    /// The name of the metric. In Prometheus it gets its unit as a suffix, and `_total` unless it is a histogram.
    pub name: String,
    /// `counter` counts the records, and `sum` adds up their `value`. The other two are histograms of that value.
    #[serde(default, rename = "type")]
    pub kind: MetricType,
    /// The field that holds a number or a duration. Records without it are skipped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    /// The fields that become labels, at most 20.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub dimensions: Vec<String>,
    /// The ascending upper bounds of a `histogram`, as numbers or durations. Defaults to eleven from 5ms to 10s.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub buckets: Vec<Bound>,
    /// The unit of the value, such as `s` or `By`. Durations are in seconds, unless it is `ms`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unit: Option<String>,
    /// The help text of the metric.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[schemars(with = "FreeText")]
    pub description: String,
    /// How often the metric is written, from 1s to 5m.
    #[serde(default = "metric_interval", with = "unit::duration")]
    #[schemars(with = "DurationText", extend("default" = "15s"))]
    pub interval: Duration,
    /// How long a series is still written after its last record. While `max_series` is reached, it is at most 15m.
    #[serde(default = "expire_after", with = "unit::duration")]
    #[schemars(with = "DurationText", extend("default" = "24h"))]
    pub expire_after: Duration,
    /// The maximum number of label sets, at most 200,000. Further ones are counted in series that have the label
    /// `otel_metric_overflow`.
    #[serde(default = "max_series")]
    pub max_series: u32,
    /// With `delta`, each point holds only the records of its interval, which some OTLP backends require.
    #[serde(default = "cumulative")]
    pub temporality: Temporality,
}

/// The type of series that have no metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub enum Untyped {
    Counter,
    Gauge,
}

/// The sums that replace the series which a stage selects.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct StageSum {
    /// The labels or attributes to remove. Series that then have the same labels are added up.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub without: Vec<String>,
    /// The maximum number of label sets of each metric, at most 200,000. Further ones are added up in a series that has
    /// the label `otel_metric_overflow`.
    #[serde(default = "max_series")]
    pub max_series: u32,
    /// How often the sums are written, from 1s to 4m. It should be a multiple of the interval of the inputs.
    #[serde(default = "sum_interval", with = "unit::duration")]
    #[schemars(with = "DurationText", extend("default" = "1m"))]
    pub interval: Duration,
    /// The type of series without metadata. If not set, those whose names end in `_total`, `_bucket`, `_count` or
    /// `_sum` are counters, and the others are gauges.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub untyped: Option<Untyped>,
}

fn metric_interval() -> Duration {
    Duration::from_secs(15)
}

fn sum_interval() -> Duration {
    Duration::from_secs(60)
}

fn expire_after() -> Duration {
    Duration::from_secs(86_400)
}

pub(crate) fn max_series() -> u32 {
    20_000
}

fn cumulative() -> Temporality {
    Temporality::Cumulative
}

impl StageMetric {
    fn units_per_second(&self) -> f64 {
        if self.unit.as_deref() == Some("ms") { 1e3 } else { 1.0 }
    }

    /// Returns the bounds in the metric's unit, or `None` if one is neither a number nor a duration.
    pub(crate) fn bounds(&self) -> Option<Vec<f64>> {
        // The product is rounded, so that 70ms becomes 70 and not 70.00000000000001.
        let of_seconds = |seconds: f64| (seconds * 1e9).round() / (1e9 / self.units_per_second());
        if self.buckets.is_empty() {
            return Some(BUCKETS_S.map(of_seconds).into());
        }
        let in_unit = |it: Quantity| if it.is_duration { of_seconds(it.value) } else { it.value };
        self.buckets.iter().map(|bound| Quantity::read(&bound.clone().into_text()).map(in_unit)).collect()
    }

    pub(crate) fn of_stage(&self) -> MetricSettings {
        MetricSettings {
            value: self.value.clone(),
            units_per_second: self.units_per_second(),
            tenant_attributes: Vec::new(),
            dimensions: self.dimensions.clone(),
        }
    }

    fn instrument(&self, instance: &str, tenant_attributes: Vec<String>) -> InstrumentSettings {
        let (instrument, histogram) = match self.kind {
            MetricType::Counter => (Instrument::Counter, Histogram::Off),
            MetricType::Sum => (Instrument::Sum, Histogram::Off),
            MetricType::Histogram => (Instrument::Histogram, Histogram::Explicit(self.bounds().unwrap_or_default())),
            MetricType::ExponentialHistogram => {
                (Instrument::Histogram, Histogram::Exponential(EXPONENTIAL_BUCKETS_MAX))
            }
        };
        let series = SeriesSettings {
            instance: instance.to_owned(),
            histogram,
            has_exemplars: false,
            is_delta: self.temporality == Temporality::Delta,
            expire_ns: self.expire_after.as_nanos().try_into().unwrap_or(u64::MAX),
            series_max: self.max_series as usize,
        };
        InstrumentSettings {
            name: self.name.clone(),
            description: self.description.clone(),
            unit: self.unit.clone().unwrap_or_default(),
            instrument,
            series,
            tenant_attributes,
            dimensions: self.dimensions.clone(),
        }
    }
}

impl StageSum {
    pub(crate) fn of_stage(&self) -> SumSettings {
        SumSettings {
            without: self.without.clone(),
            series_max: self.max_series,
            interval_ms: self.interval.as_millis() as u64,
            untyped: self.untyped.map(|it| if it == Untyped::Counter { Kind::Counter } else { Kind::Gauge }),
            tenant_attributes: Vec::new(),
        }
    }
}

impl Config {
    /// Returns the attributes by which the tenants of derived series are chosen, each under one of its names.
    pub fn derived_tenant_attributes(&self) -> Vec<String> {
        let all = self.tenant_attributes();
        let has_other_name = |key: &String| all.iter().any(|other| other != key && is_same(key, other));
        all.iter().filter(|key| !has_other_name(key)).cloned().collect()
    }

    /// Returns each stage `metric` with the settings of its series. `instance` identifies this gateway in them.
    pub fn instruments(&self, instance: &str) -> Vec<(String, InstrumentSettings)> {
        let stages = self.process.iter().filter_map(|stage| Some((&stage.name, stage.metric.as_ref()?)));
        stages.map(|(name, it)| (name.clone(), it.instrument(instance, self.derived_tenant_attributes()))).collect()
    }
}
