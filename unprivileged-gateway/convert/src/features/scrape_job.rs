//! Converts the settings that all scrape jobs share, whatever their discovery.

use crate::conversion::{Conversion, SourceSection};
use crate::features::{access, relabel};
use crate::graph::{SourceId, SourceKind};
use crate::names::looks_secret;
use crate::report::Cost;
use crate::tree::list;
use crate::unit;
use crate::value::as_text;
use crate::yaml_output::{Map, Yaml};
use config::check::{SCRAPE_INTERVAL_MAX, SCRAPE_INTERVAL_MIN};

/// Settings that are not converted and have no effect on the data.
pub(crate) const IRRELEVANT: [(&str, &str); 7] = [
    ("extra_metrics", "is not needed"),
    ("enable_compression", "is not needed, because compression is used if the target supports it"),
    ("enable_http2", "is not needed, because scrapes use HTTP/1.1, which every target supports"),
    ("scrape_protocols", "is not needed, because the format is negotiated"),
    ("scrape_fallback_protocol", "defaults to text"),
    ("enable_protobuf_negotiation", "is replaced by `native_histograms`"),
    ("honor_metadata", "is not needed"),
];

/// Converts the settings that every job has. `common` holds the defaults.
pub(crate) fn settings(conversion: &mut Conversion, part: SourceSection<'_>, common: &Map) -> Map {
    let mut out = common.clone();
    conversion.put_duration(part, "scrape_interval", &mut out, "interval");
    conversion.put_duration(part, "scrape_timeout", &mut out, "timeout");
    // Not converting histograms is what the gateway does.
    let converts = part.body.peek("convert_classic_histograms_to_nhcb");
    converts.filter(|entry| entry.value == crate::value::Value::Bool(false)).inspect(|entry| entry.mark_used());
    // Prometheus reads 0 as "not set".
    for key in ["interval", "timeout"] {
        if out.get(key) == Some(&Yaml::word("0s")) {
            out.remove(key);
            out.put_if_set(key, common.get(key).cloned());
        }
    }
    fit_times(conversion, part, &mut out);
    put_names(conversion, part, &mut out);
    for key in ["fallback_scrape_protocol", "scrape_fallback_protocol"] {
        match conversion.plain(part, key).as_deref() {
            Some("PrometheusProto") => out.put("fallback_format", Yaml::word("protobuf")),
            Some(name) if name.starts_with("OpenMetrics") => out.put("fallback_format", Yaml::word("openmetrics")),
            // Text is the default.
            _ => {}
        }
    }
    conversion.put_text(part, "metrics_path", &mut out, "path");
    conversion.put_text(part, "scheme", &mut out, "scheme");
    conversion.put_flag(part, "honor_labels", &mut out, "honor_labels");
    conversion.put_flag(part, "honor_timestamps", &mut out, "honor_timestamps");
    conversion.put_flag(part, "track_timestamps_staleness", &mut out, "track_timestamps_staleness");
    put_histograms(conversion, part, &mut out);
    put_params(conversion, part, &mut out);
    access::put_targets(conversion, part, &mut out);
    let mut limits = Map::default();
    conversion.put_size(part, "body_size_limit", &mut limits, "body");
    let counts = [
        ("sample_limit", "samples"),
        ("target_limit", "targets"),
        ("label_limit", "labels"),
        ("native_histogram_bucket_limit", "buckets"),
    ];
    for (name, ours) in &counts {
        conversion.put_number(part, name, &mut limits, ours);
    }
    for (name, ours) in [("label_name_length_limit", "label_name"), ("label_value_length_limit", "label_value")] {
        conversion.put_size(part, name, &mut limits, ours);
    }
    if !limits.is_empty() {
        out.put("limits", limits);
    }
    out
}

/// Sets `native_histograms` if the job decides on them. Otherwise `out` keeps the default of the old program.
pub(crate) fn put_histograms(conversion: &mut Conversion, part: SourceSection<'_>, out: &mut Map) {
    let native = ["scrape_native_histograms", "enable_protobuf_negotiation"].map(|name| conversion.flag(part, name));
    let classic =
        ["scrape_classic_histograms", "always_scrape_classic_histograms"].map(|name| conversion.flag(part, name));
    // Older versions of Alloy scraped native histograms whenever they were told to prefer protobuf.
    let first_protocol = list(part.body, "scrape_protocols").first().and_then(|it| as_text(&it.value));
    let prefers_protobuf = native == [None; 2] && first_protocol == Some("PrometheusProto".into());

    if native.contains(&Some(true)) || prefers_protobuf {
        out.remove("native_histograms");
        if !classic.contains(&Some(true)) {
            let what = "a histogram with native and classic buckets now also gives `_bucket`, `_sum` and `_count`";
            let fix = "if the backend is to get no more series, drop those in `write_relabel`";
            conversion.costly(Cost::Volume, part, what, fix);
        }
    } else if native.contains(&Some(false)) {
        out.put("native_histograms", Yaml::word(false));
    }
}

/// Moves `interval` into the range that the gateway accepts, which is reported as a loss, and limits `timeout` to it.
pub(crate) fn fit_times(conversion: &mut Conversion, part: SourceSection<'_>, out: &mut Map) {
    let nanoseconds = |out: &Map, key| match out.get(key)? {
        Yaml::Word(time) => unit::nanoseconds(time),
        Yaml::Text(time) => unit::nanoseconds(time.plain()?),
        _ => None,
    };
    let Some(wanted) = nanoseconds(out, "interval") else { return };
    let interval = wanted.clamp(SCRAPE_INTERVAL_MIN.as_nanos() as u64, SCRAPE_INTERVAL_MAX.as_nanos() as u64);
    if interval != wanted {
        let what =
            format!("targets are scraped every {} instead of every {}", unit::print(interval), unit::print(wanted));
        conversion.lost(part, part.at, what, "check that this interval, the closest supported one, is suitable");
    }
    out.put("interval", Yaml::Word(unit::print(interval)));
    if nanoseconds(out, "timeout").is_some_and(|timeout| timeout > interval) {
        out.put("timeout", Yaml::Word(unit::print(interval)));
    }
}

/// Sets `names` from Prometheus' two settings for metric and label names. Without either, `out` keeps what it has.
pub(crate) fn put_names(conversion: &mut Conversion, part: SourceSection<'_>, out: &mut Map) {
    let [escaping, validation] = ["metric_name_escaping_scheme", "metric_name_validation_scheme"]
        .map(|key| conversion.plain(part, key).filter(|value| !value.is_empty()));
    match escaping.or(validation).as_deref() {
        None => {}
        Some("underscores" | "legacy") => drop(out.remove("names")),
        Some("allow-utf-8" | "utf8") => out.put("names", Yaml::word("utf8")),
        Some(scheme @ ("dots" | "values")) => out.put("names", Yaml::word(scheme)),
        Some(_) => conversion.lost(part, part.at, "the scheme for metric names is unknown", "set `names` manually"),
    }
}

/// Writes the query parameters, except those that may be secrets.
pub(crate) fn put_params(conversion: &mut Conversion, part: SourceSection<'_>, out: &mut Map) {
    if let Some(params) = part.below("params") {
        for param in &params.body.0 {
            if looks_secret(&param.name) {
                param.mark_used();
                conversion.lost(
                    part,
                    param.at,
                    format!("the parameter `{}` may be a secret and was not copied", param.name),
                    "add it manually",
                );
                continue;
            }
            let values = conversion.texts(params, &param.name);
            out.at(&["params"]).put(&param.name, Yaml::List(values.into_iter().map(Yaml::Text).collect()));
        }
    }
}

/// Converts relabelling rules and appends them to the list `key`.
pub(crate) fn rules(conversion: &mut Conversion, rules: &[SourceSection<'_>], out: &mut Map, key: &str) {
    let rules: Vec<Yaml> = rules.iter().filter_map(|rule| relabel::rule(conversion, *rule)).collect();
    if !rules.is_empty() {
        out.extend(key, rules);
    }
}

/// Adds a job, and returns its ID.
pub(crate) fn add(
    conversion: &mut Conversion,
    part: SourceSection<'_>,
    kind: SourceKind,
    stem: &str,
    out: Map,
) -> SourceId {
    let id = conversion.graph.sources.free_id(kind, stem);
    conversion.graph.sources.entry(id.clone()).section.keys = out;
    conversion.kept(part, &id.to_string());
    id
}

/// Adds a source that exists only once. A second component with different settings is reported.
pub(crate) fn section(conversion: &mut Conversion, part: SourceSection<'_>, kind: SourceKind, mut out: Map) {
    fit_times(conversion, part, &mut out);
    if let Some(earlier) = conversion.graph.sources.get(&kind.into()).filter(|earlier| earlier.section.keys != out) {
        out = earlier.section.keys.clone();
        let what = format!("there is only one `{kind}`, and it uses the settings of the first component");
        conversion.changed(part, what, "check that its interval is suitable");
    }
    conversion.add_source(part, kind, out);
}

/// Returns the keys of a job below `scrape.http` that define the source of its targets.
pub(crate) fn http_discovery(conversion: &mut Conversion, part: SourceSection<'_>) -> Option<Map> {
    let mut out = Map::default();
    let mut request = Map::default();
    access::put_address(conversion, part, "url", &mut out, "url");
    if !out.has("url") {
        part.body.mark_all_used();
        conversion.lost(part, part.at, "it has no `url` that lists targets", "add a job below `scrape.http`");
        return None;
    }
    if let Some(from_url) = out.remove("basic") {
        request.at(&["auth"]).put("basic", from_url);
    }
    conversion.put_duration(part, "refresh_interval", &mut out, "refresh");
    access::put_targets(conversion, part, &mut request);
    if !request.is_empty() {
        out.put("discovery", request);
    }
    conversion.finish(part, &IRRELEVANT);
    Some(out)
}

/// Writes a label of a static target. Some labels that start with two underscores become settings of the job.
pub(crate) fn target_label(
    conversion: &mut Conversion,
    part: SourceSection<'_>,
    name: &str,
    value: Yaml,
    has_rules: bool,
    settings: &mut Map,
    labels: &mut Map,
) {
    match (name, name.strip_prefix("__param_")) {
        ("__metrics_path__", _) => settings.put("path", value),
        ("__scheme__", _) => settings.put("scheme", value),
        ("__scrape_interval__", _) => settings.put("interval", value),
        ("__scrape_timeout__", _) => settings.put("timeout", value),
        (_, Some(param)) if !looks_secret(name) => settings.at(&["params"]).put(param, Yaml::List(vec![value])),
        _ if !name.starts_with("__") => labels.put(name, value),
        (_, None) if !has_rules => {}
        _ => conversion.lost(
            part,
            part.at,
            format!("`{name}` is not set"),
            "rename the label, also in the rules that use it",
        ),
    }
}

/// Reports how scraped series differ from those that the Collector's receiver turns into OTLP.
pub(crate) fn report_otlp_form(conversion: &mut Conversion, part: SourceSection<'_>) {
    let what = "its series have another scope and no `target_info`, their resources have no `server.port` and \
        `url.scheme`, and `up` and `scrape_...` have no description and unit";
    conversion.changed(part, what, "check queries that use them");
}
