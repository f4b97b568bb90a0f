//! Converts the connectors `spanmetrics` and `servicegraph`, which have nearly the same keys in Alloy and the
//! OpenTelemetry Collector.

use crate::conversion::{Conversion, SourceSection};
use crate::graph::SourceKind;
use crate::unit;
use crate::value::Text;
use crate::yaml_output::{Map, Yaml};
use std::ops::RangeInclusive;

const SECOND: u64 = 1_000_000_000;
/// The range of `interval`, and the connectors' default.
const INTERVALS: RangeInclusive<u64> = SECOND..=300 * SECOND;
const THEIR_INTERVAL: u64 = 60 * SECOND;
/// Our defaults of `wait` and `max_waiting`. Lower values would only pair fewer calls.
const WAIT: u64 = 10 * SECOND;
const MAX_WAITING: u64 = 100_000;
/// The dimensions that span metrics always have.
const BUILT_IN: [&str; 5] = ["service.name", "span.name", "span.kind", "status.code", "collector.instance.id"];

const IRRELEVANT: [(&str, &str); 10] = [
    ("dimensions_cache_size", "is replaced by `max_series`"),
    ("resource_metrics_cache_size", "is replaced by `max_series`"),
    ("metric_timestamp_cache_size", "is not needed"),
    ("resource_metrics_key_attributes", "is not needed, because a series depends only on a service and its instance"),
    ("exemplars.max_per_data_point", "is not needed; a point has its first and its slowest span as exemplars"),
    ("cache_loop", "is not needed"),
    ("store_expiration_loop", "is not needed"),
    ("metrics_exporter", "is not needed"),
    ("debug_metrics", "is not needed"),
    ("output", "is not needed"),
];

/// Returns the section that a connector of this type becomes.
pub(crate) fn section_of(kind: &str) -> Option<SourceKind> {
    match kind {
        "spanmetrics" | "span_metrics" => Some(SourceKind::SpanMetrics),
        "servicegraph" | "service_graph" => Some(SourceKind::ServiceGraph),
        _ => None,
    }
}

/// Whether a processor of this type removes spans.
pub(crate) fn drops_spans(kind: &str) -> bool {
    matches!(kind, "filter" | "probabilistic_sampler" | "tail_sampling")
}

/// Writes `section`. `follows_drops` says that a processor removed spans before they reached the connector.
pub(crate) fn convert(conversion: &mut Conversion, part: SourceSection<'_>, section: SourceKind, follows_drops: bool) {
    if conversion.graph.sources.has(section) {
        part.body.mark_all_used();
        let what = format!("there is only one `{section}`, and an earlier connector uses it");
        return conversion.lost(part, part.at, what, format!("add its dimensions to `{section}.dimensions`"));
    }
    let mut out = Map::default();
    let interval = duration(conversion, part, "metrics_flush_interval").unwrap_or(THEIR_INTERVAL);
    let ours = interval.clamp(*INTERVALS.start(), *INTERVALS.end());
    if ours != interval {
        conversion.changed(part, format!("its metrics are written every {}", unit::print(ours)), "");
    }
    out.put("interval", Yaml::Word(unit::print(ours)));
    match section {
        SourceKind::SpanMetrics => span_metrics(conversion, part, ours, &mut out),
        _ => service_graph(conversion, part, &mut out),
    }
    if follows_drops {
        let fix = "drop unwanted series with a stage of `process` for metrics, and do not scale queries for sampling";
        conversion.changed(part, "it also counts the spans that are filtered out or not sampled", fix);
    }
    let what = "its series get the label `collector_instance_id`, and end after `expire_after` without a span";
    conversion.changed(part, what, "add up the gateways in queries");
    conversion.finish(part, &IRRELEVANT);
    conversion.add_source(part, section, out);
}

fn span_metrics(conversion: &mut Conversion, part: SourceSection<'_>, interval: u64, out: &mut Map) {
    out.put_if_set("namespace", conversion.text(part, "namespace").map(Yaml::Text));
    let excluded = conversion.texts(part, "exclude_dimensions");
    let is_excluded = |name: &&str| excluded.iter().any(|text| text.plain() == Some(name));
    let mut taken: Vec<Text> = BUILT_IN.into_iter().filter(|name| !is_excluded(name)).map(Text::from).collect();
    let mut lists: Vec<_> =
        ["dimensions", "dimension", "calls_dimensions", "calls_dimension"].map(|key| (part, key)).into();
    if let Some(histogram) = part.below("histogram") {
        lists.extend([(histogram, "dimensions"), (histogram, "dimension")]);
        put_histogram(conversion, histogram, out);
    }
    if lists[2..].iter().any(|(list, key)| list.body.peek(key).is_some()) {
        conversion.changed(
            part,
            "the calls and their durations have the same dimensions",
            "sum over the further labels",
        );
    }
    put_dimensions(conversion, &lists, &mut taken, out, "dimensions");
    if let Some(events) = part.below("events") {
        match conversion.flag(events, "enabled") {
            Some(true) => {
                let lists = [(events, "dimensions"), (events, "dimension")];
                put_dimensions(conversion, &lists, &mut taken, out, "event_dimensions");
            }
            _ => conversion.without_effect(events, "events are turned off"),
        }
    }
    out.put_list("exclude_dimensions", BUILT_IN.into_iter().filter(is_excluded).map(Text::from));
    let has_exemplars = part.below("exemplars").and_then(|exemplars| conversion.flag(exemplars, "enabled"));
    if has_exemplars == Some(false) {
        out.put("exemplars", Yaml::word(false));
    } else if has_exemplars.is_none() {
        conversion.changed(part, "its points get exemplars", "set `exemplars: false` to omit them");
    }
    if conversion.plain(part, "aggregation_temporality").is_some_and(|name| name.ends_with("DELTA")) {
        out.put("temporality", Yaml::word("delta"));
    }
    let expirations = ["metrics_expiration", "series_expiration"].map(|key| duration(conversion, part, key));
    let expiration = expirations.into_iter().flatten().filter(|time| *time > 0).min();
    out.put_if_set("expire_after", expiration.map(|time| Yaml::Word(unit::print(time.max(interval)))));
    let limit = number(conversion, part, "aggregation_cardinality_limit").filter(|limit| *limit > 0);
    out.put_if_set("max_series_per_instance", limit.map(|limit| Yaml::word(limit.min(200_000))));
    conversion.changed(
        part,
        "of the resource attributes, its series have only those of `job` and `instance`",
        "list others that queries use in `span_metrics.dimensions`",
    );
}

fn put_histogram(conversion: &mut Conversion, histogram: SourceSection<'_>, out: &mut Map) {
    conversion.put_text(histogram, "unit", out, "unit");
    if conversion.flag(histogram, "disable") == Some(true) {
        conversion.without_effect(histogram, "the histogram is turned off");
        return out.put("histogram", Yaml::word("none"));
    }
    if let Some(explicit) = histogram.below("explicit") {
        put_buckets(conversion, explicit, "buckets", out);
    } else if histogram.body.take("exponential").is_some() {
        let size = histogram.below("exponential").and_then(|inner| number(conversion, inner, "max_size"));
        put_exponential(size, out);
    }
}

fn put_exponential(size: Option<u64>, out: &mut Map) {
    out.put("histogram", Yaml::word("exponential"));
    out.put_if_set("max_buckets", size.filter(|size| *size > 0).map(|size| Yaml::word(size.clamp(2, 320))));
}

fn put_buckets(conversion: &mut Conversion, part: SourceSection<'_>, key: &str, out: &mut Map) {
    // A number without a unit is a number of nanoseconds.
    let read = |text: &Text| text.plain().and_then(|text| unit::nanoseconds(text).or_else(|| text.parse().ok()));
    let Some(mut bounds) = conversion.texts(part, key).iter().map(read).collect::<Option<Vec<u64>>>() else {
        return conversion.lost(part, part.at, format!("`{key}` could not be parsed"), "set `buckets` manually");
    };
    bounds.sort_unstable();
    bounds.dedup();
    let bounds: Vec<Yaml> = bounds.into_iter().map(|bound| Yaml::Word(unit::print(bound))).collect();
    out.put_if_set("buckets", (!bounds.is_empty()).then_some(Yaml::List(bounds)));
}

/// Writes the dimensions of several lists, except those that are `taken`, and their defaults.
fn put_dimensions(
    conversion: &mut Conversion,
    lists: &[(SourceSection<'_>, &'static str)],
    taken: &mut Vec<Text>,
    out: &mut Map,
    ours: &str,
) {
    let first = taken.len();
    let mut defaults = Map::default();
    for dimension in lists.iter().flat_map(|(list, key)| list.each(key)) {
        let name = conversion.plain(dimension, "name");
        let default = conversion.text(dimension, "default");
        let Some(name) = name.filter(|name| !taken.contains(&Text::from(name.as_str()))) else { continue };
        defaults.put_if_set(&name, default.filter(|default| !default.is_empty()).map(Yaml::Text));
        taken.push(name.into());
    }
    out.put_list(ours, taken[first..].iter().cloned());
    if !defaults.is_empty() {
        out.at(&["defaults"]).add(&defaults);
    }
}

fn service_graph(conversion: &mut Conversion, part: SourceSection<'_>, out: &mut Map) {
    out.put_list("dimensions", conversion.texts(part, "dimensions"));
    put_buckets(conversion, part, "latency_histogram_buckets", out);
    if let Some(size) = number(conversion, part, "exponential_histogram_max_size").filter(|size| *size > 0) {
        put_exponential(Some(size), out);
    }
    if let Some(store) = part.below("store") {
        let wait = duration(conversion, store, "ttl").filter(|ttl| *ttl > WAIT);
        out.put_if_set("wait", wait.map(|wait| Yaml::Word(unit::print(wait.min(*INTERVALS.end())))));
        let items = number(conversion, store, "max_items").filter(|items| *items > MAX_WAITING);
        out.put_if_set("max_waiting", items.map(|items| Yaml::word(items.min(5_000_000))));
    }
    out.put_list("peer_attributes", conversion.texts(part, "virtual_node_peer_attributes"));
    let databases = ["database_name_attributes", "database_name_attribute"].map(|key| conversion.texts(part, key));
    out.put_list("database_attributes", databases.into_iter().find(|names| !names.is_empty()).unwrap_or_default());
    conversion.put_flag(part, "virtual_node_extra_label", out, "virtual_node_label");
}

fn duration(conversion: &mut Conversion, part: SourceSection<'_>, key: &str) -> Option<u64> {
    parsed(conversion, part, key, unit::nanoseconds)
}

fn number(conversion: &mut Conversion, part: SourceSection<'_>, key: &str) -> Option<u64> {
    parsed(conversion, part, key, |text| text.parse().ok())
}

fn parsed<T>(
    conversion: &mut Conversion,
    part: SourceSection<'_>,
    key: &str,
    read: fn(&str) -> Option<T>,
) -> Option<T> {
    let value = read(&conversion.plain(part, key)?);
    if value.is_none() {
        conversion.lost(part, part.at, format!("`{key}` could not be parsed"), "the default is used instead");
    }
    value
}
