//! Validates the stages `metric` and `sum`.

use super::span_metrics::{BUCKETS_MAX, INTERVAL_MAX, SERIES_MAX, in_range, names, require_destination};
use crate::checker::Checker;
use crate::derived_stages::{MetricType, max_series};
use crate::{Config, Stage, StageMetric, StageSum};
use metrics::derived::{INSTANCE, OVERFLOW};
use model::metric_names::label;
use std::time::Duration;

const INTERVAL_MIN: Duration = Duration::from_secs(1);
/// A sum is written some seconds late, and Prometheus no longer shows a series after five minutes.
const SUM_INTERVAL_MAX: Duration = Duration::from_secs(240);
const NAME_BYTES_MAX: usize = 255;

pub(super) fn check(config: &Config, at: usize, stage: &Stage, checker: &mut Checker<'_>) {
    if let Some(metric) = &stage.metric {
        let path = format!("process.{at}.metric");
        require_destination(config, checker, &path);
        check_metric(&path, metric, checker);
        let mut earlier = config.process[..at].iter().filter_map(|stage| stage.metric.as_ref());
        if earlier.any(|other| label(&other.name) == label(&metric.name)) {
            let message = format!("two stages write the metric `{}`", metric.name);
            checker.error(&format!("{path}.name"), message, "rename one, or use one stage with `dimensions`");
        }
    }
    if let Some(sum) = &stage.sum {
        check_sum(&format!("process.{at}.sum"), sum, checker);
    }
}

fn check_metric(path: &str, metric: &StageMetric, checker: &mut Checker<'_>) {
    let at = |key: &str| format!("{path}.{key}");
    let name = &metric.name;
    let is_plain = name.chars().all(|c| c.is_ascii_alphanumeric() || "_.:-/".contains(c));
    if !name.starts_with(|c: char| c.is_ascii_alphabetic()) || !is_plain || name.len() > NAME_BYTES_MAX {
        let message = format!("`{path}.name` is not the name of a metric");
        checker.error(&at("name"), message, "use letters, digits, `_` and `.`, as in `nginx_requests`");
    }
    match (metric.kind, &metric.value) {
        (MetricType::Counter, Some(_)) => {
            let message = format!("`{path}.value` has no effect, because a counter only counts records");
            checker.error(&at("value"), message, "add `type: sum` or `type: histogram`");
        }
        (MetricType::Counter, None) | (_, Some(_)) => {}
        (_, None) => checker.error(path, format!("`{path}` has no `value`"), "name the field that holds the number"),
    }
    if metric.kind == MetricType::Counter && metric.unit.is_some() {
        checker.error(&at("unit"), format!("`{path}.unit` has no effect on a counter"), "remove the key");
    }
    let is_valid = |bounds: Vec<f64>| bounds.len() <= BUCKETS_MAX as usize && bounds.is_sorted_by(|a, b| a < b);
    if metric.kind != MetricType::Histogram && !metric.buckets.is_empty() {
        checker.error(&at("buckets"), format!("`{path}.buckets` has no effect"), "write `type: histogram`");
    } else if !metric.bounds().is_some_and(is_valid) {
        let message = format!("`{path}.buckets` must be at most {BUCKETS_MAX} numbers or durations in ascending order");
        checker.error(&at("buckets"), message, "write a list such as `[ 10ms, 100ms, 1s ]`");
    }
    let mut taken = [INSTANCE, OVERFLOW, "le", "job"].map(label).into();
    names(checker, &at("dimensions"), &metric.dimensions, &mut taken);
    checker.within(&at("interval"), metric.interval, INTERVAL_MIN, INTERVAL_MAX);
    checker.within(&at("expire_after"), metric.expire_after, metric.interval, Duration::from_secs(365 * 86_400));
    in_range(checker, &at("max_series"), metric.max_series, 1..=SERIES_MAX);
}

fn check_sum(path: &str, sum: &StageSum, checker: &mut Checker<'_>) {
    let budget = format!("{path}.max_series");
    if sum.without.is_empty() && sum.max_series == max_series() && !checker.is_written(&budget) {
        checker.error(path, format!("`{path}` has neither `without` nor `max_series`"), "add one of them");
    }
    in_range(checker, &budget, sum.max_series, 1..=SERIES_MAX);
    checker.within(&format!("{path}.interval"), sum.interval, INTERVAL_MIN, SUM_INTERVAL_MAX);
}
