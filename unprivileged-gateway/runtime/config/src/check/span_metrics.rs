//! Validates the sections `span_metrics` and `service_graph`.

use crate::checker::Checker;
use crate::span_metrics::HistogramKind;
use crate::{Config, DerivedSeries, SpanMetrics};
use metrics::spans::{DEFAULT_DIMENSIONS, INSTANCE, NAMES_MAX};
use model::metric_names::label;
use model::signal::Signal;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::time::Duration;

pub(super) const BUCKETS_MAX: u32 = 320;
pub(super) const SERIES_MAX: u32 = 200_000;
const WAITING_MAX: u32 = 5_000_000;
/// Prometheus no longer shows a series whose last sample is five minutes old.
pub(super) const INTERVAL_MAX: Duration = Duration::from_secs(300);

pub(super) fn check(config: &Config, checker: &mut Checker<'_>) {
    if let Some(own) = &config.span_metrics {
        require_destination(config, checker, "span_metrics");
        own.check(config.cluster.as_ref().is_some_and(|cluster| cluster.enabled), checker);
    }
    if let Some(own) = &config.service_graph {
        require_destination(config, checker, "service_graph");
        own.series.check("service_graph", checker);
        checker.within("service_graph.wait", own.wait, Duration::from_secs(1), INTERVAL_MAX);
        in_range(checker, "service_graph.max_waiting", own.max_waiting, 1..=WAITING_MAX);
        let lists = [
            ("dimensions", &own.series.dimensions),
            ("peer_attributes", &own.peer_attributes),
            ("database_attributes", &own.database_attributes),
        ];
        for (key, list) in lists {
            names(checker, &format!("service_graph.{key}"), list, &mut BTreeSet::new());
        }
    }
}

impl DerivedSeries {
    fn check(&self, section: &str, checker: &mut Checker<'_>) {
        let path = |key: &str| format!("{section}.{key}");
        checker.within(&path("interval"), self.interval, Duration::from_secs(1), INTERVAL_MAX);
        checker.within(&path("expire_after"), self.expire_after, self.interval, Duration::from_secs(365 * 86_400));
        in_range(checker, &path("max_buckets"), self.max_buckets, 2..=BUCKETS_MAX);
        in_range(checker, &path("max_series"), self.max_series, 1..=SERIES_MAX);
        let buckets = path("buckets");
        if !self.buckets.is_sorted_by(|a, b| a < b) || !(1..=BUCKETS_MAX as usize).contains(&self.buckets.len()) {
            let message = format!("`{buckets}` must be 1 to {BUCKETS_MAX} durations in ascending order");
            checker.error(&buckets, message, "write a list such as `[ 10ms, 100ms, 1s ]`");
        }
        if self.histogram != HistogramKind::Explicit && self.buckets != DerivedSeries::default().buckets {
            let message = format!("`{buckets}` has no effect, because `histogram` is not `explicit`");
            checker.warning(&buckets, message, "remove one of the two keys");
        }
    }
}

impl SpanMetrics {
    fn check(&self, is_clustered: bool, checker: &mut Checker<'_>) {
        self.series.check("span_metrics", checker);
        in_range(checker, "span_metrics.max_series_per_instance", self.max_series_per_instance, 1..=SERIES_MAX);
        // `service.instance.id` is an attribute of the resource, so its own label is free.
        let is_label =
            |name: &&str| *name != "service.instance.id" && !self.exclude_dimensions.iter().any(|it| it == name);
        let mut taken = DEFAULT_DIMENSIONS.into_iter().filter(is_label).chain(["le"]).map(label).collect();
        names(checker, "span_metrics.dimensions", &self.series.dimensions, &mut taken);
        names(checker, "span_metrics.event_dimensions", &self.event_dimensions, &mut taken);
        for (at, name) in self.exclude_dimensions.iter().enumerate() {
            let path = format!("span_metrics.exclude_dimensions.{at}");
            if !DEFAULT_DIMENSIONS.contains(&name.as_str()) {
                let help = format!("use one of {}", DEFAULT_DIMENSIONS.join(", "));
                checker.error(&path, format!("`{path}` is not a default dimension"), help);
            } else if name == INSTANCE && is_clustered {
                let message = format!("without `{INSTANCE}`, the members of the cluster write to the same series");
                checker.error(&path, message, "remove it from this list, and sum over its label in queries");
            }
        }
        let is_listed = |name: &String| self.series.dimensions.contains(name) || self.event_dimensions.contains(name);
        for name in self.defaults.keys().filter(|name| !is_listed(name)) {
            let message = format!("`span_metrics.defaults` has a value for `{name}`, which is not a dimension");
            checker.error("span_metrics.defaults", message, "add it to `dimensions`, or remove its value");
        }
    }
}

pub(super) fn require_destination(config: &Config, checker: &mut Checker<'_>, section: &str) {
    // Unlike scraped series, these metrics are OTLP, which every destination of metrics accepts.
    if !config.send.all().any(|(_, to)| to.signals().contains(&Signal::Metrics)) {
        super::local_sources::require_destination(config, checker, section, Signal::Metrics);
    }
}

pub(super) fn in_range(checker: &mut Checker<'_>, path: &str, value: u32, range: RangeInclusive<u32>) {
    if !range.contains(&value) {
        let message = format!("`{path}` is {value}; it must be between {} and {}", range.start(), range.end());
        checker.error(path, message, "use a number in this range");
    }
}

/// Checks a list of attributes. `taken` holds the labels that are in use.
pub(super) fn names(checker: &mut Checker<'_>, path: &str, names: &[String], taken: &mut BTreeSet<String>) {
    if names.len() > NAMES_MAX {
        let message = format!("`{path}` has {} attributes; the maximum is {NAMES_MAX}", names.len());
        checker.error(path, message, "remove those that no query uses");
    }
    for (at, name) in names.iter().enumerate() {
        let path = format!("{path}.{at}");
        if name.contains('*') {
            let message = format!("`{path}` is a pattern, but only exact names are supported");
            checker.error(&path, message, "list each attribute");
        } else if !taken.insert(label(name)) {
            checker.error(&path, format!("`{path}` repeats the label `{}`", label(name)), "remove it from the list");
        }
    }
}
