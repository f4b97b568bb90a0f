//! Converts the steps between sources and destinations.
//!
//! A step moves to where it has the same effect: to the destinations, if all their data passes it; to the job, if no
//! other data does; or to `process`, which all records pass, with a condition if only some of them passed the step. If
//! no condition distinguishes those, the step is reported as lost.

use super::graph::{Component, DEBUG_OUTPUTS, is_destination, is_step};
use super::placement::{Placement, place};
use super::stages::{in_process, processed, scope, stamped};
use super::state::AlloyConversion;
use crate::features::kubernetes::{attributes, metadata};
use crate::features::process::otel;
use crate::features::process::scope::APPLIES_TO_SUBSET;
use crate::features::relabel::{self, Rule};
use crate::features::steps::put;
use crate::features::tail_sampling;
use crate::graph::{Action, Destination, DestinationKind, Signal, SourceKind};
use crate::yaml_output::{Map, Yaml};

/// The maximum number of rules that are copied to destinations and jobs in total.
const COPIES_MAX: usize = 10_000;

/// The series that a scrape adds. In Alloy they pass `prometheus.relabel`, but they do not pass `metric_relabel`.
const REPORTS: [&str; 5] = [
    "up",
    "scrape_duration_seconds",
    "scrape_samples_scraped",
    "scrape_samples_post_metric_relabeling",
    "scrape_series_added",
];

const SAMPLER: &str = "otelcol.processor.tail_sampling";

/// Returns the advice for an unsupported component.
pub(crate) fn advice(kind: &str) -> &'static str {
    match kind {
        "loki.secretfilter" | "otelcol.processor.redaction" => crate::features::process::UNHIDDEN,
        _ if kind.starts_with("otelcol.connector.") => "run it in a collector behind the gateway",
        _ if kind.starts_with("mimir.") || kind.starts_with("loki.rules.") => {
            "sync the rules from a CI pipeline, with mimirtool or lokitool"
        }
        _ if kind.starts_with("otelcol.processor.") => "do this in the application that produces the data",
        _ if kind.starts_with("loki.source.") || kind.starts_with("otelcol.receiver.") => {
            "keep it in Alloy, with the components that follow it"
        }
        _ if DEBUG_OUTPUTS.contains(&kind) => "add `local_view: {}` to see recent records in the web UI",
        _ if kind.starts_with("faro.") => "send to the backend directly, or as OTLP",
        _ => "check whether it is still needed",
    }
}

pub(super) fn convert(alloy: &mut AlloyConversion<'_>) {
    let mut copies = 0;
    for at in alloy.graph.downstream() {
        let kind = alloy.graph.components[at].kind.as_str();
        if !is_step(kind) || !alloy.graph.has_source(at) {
            continue;
        }
        let part = alloy.part(at);
        let reaches_destination = !alloy.ends(at, None).is_empty();
        alloy.done.insert(at);
        if !reaches_destination {
            alloy.conversion.unconnected(part, "its output reaches no destination");
            continue;
        }
        match kind {
            "prometheus.relabel" => relabelled(alloy, at, &mut copies),
            "loki.process" => processed(alloy, at),
            "loki.relabel" => stamped(alloy, at),
            "otelcol.exporter.loki" => as_loki(alloy, at),
            "otelcol.exporter.prometheus" => as_series(alloy, at),
            "otelcol.receiver.loki" if alloy.graph.leads_to(at, |next| next.kind == "otelcol.exporter.loki") => {
                let what = "lines that pass through OTLP and back were sent as JSON with `exporter=\"OTLP\"`, and are \
                    now sent as they are";
                alloy.conversion.lost(part, part.at, what, "remove `| json` and that label from your queries");
            }
            "otelcol.receiver.prometheus" => crate::features::scrape_job::report_otlp_form(&mut alloy.conversion, part),
            "otelcol.receiver.loki" => {
                alloy.conversion.not_needed(part, "is not needed, because its data is routed automatically")
            }
            "otelcol.processor.deltatocumulative" if ends_in_remote_write(alloy, at) => {
                crate::features::process::otel::deltas(&mut alloy.conversion, part)
            }
            // Its destinations convert it.
            SAMPLER => {}
            _ => processor(alloy, at),
        }
    }
}

/// Gives the destination of an exporter the policies of the sampler before it.
pub(super) fn put_sampling(alloy: &mut AlloyConversion<'_>, end: usize, to: &mut Destination) {
    let graph = alloy.graph;
    let leads_to_end = |at: usize| graph.reached(&[at], Some(Signal::Traces)).contains(&end);
    let is_sampler = |at: &usize| graph.components[*at].kind == SAMPLER && graph.has_source(*at) && leads_to_end(*at);
    let samplers: Vec<usize> = (0..graph.components.len()).filter(is_sampler).collect();
    let sources: Vec<usize> = graph.sources().collect();
    let is_stage = |at: usize| graph.components[at].kind.strip_prefix("otelcol.processor.").is_some_and(otel::is_known);
    let way = tail_sampling::Way {
        samplers: samplers.iter().map(|at| graph.part(*at)).collect(),
        has_bypass: samplers.iter().any(|at| graph.reached_without(*at, Signal::Traces, &sources).contains(&end)),
        has_later_steps: graph.reached(&samplers, Some(Signal::Traces)).into_iter().any(is_stage),
    };
    tail_sampling::put(&mut alloy.conversion, &way, to);
}

fn ends_in_remote_write(alloy: &AlloyConversion<'_>, step: usize) -> bool {
    alloy.ends(step, None).iter().all(|end| alloy.graph.components[*end].kind == "prometheus.remote_write")
}

/// Returns the destinations of one kind that a step leads to.
fn destinations_after(alloy: &AlloyConversion<'_>, step: usize, kind: DestinationKind) -> Placement {
    let places = alloy.ends(step, None).into_iter().flat_map(|end| &alloy.places[end]);
    Placement::Destinations(places.filter(|place| place.kind == kind).cloned().collect())
}

fn relabelled(alloy: &mut AlloyConversion<'_>, step: usize, copies: &mut usize) {
    let part = alloy.part(step);
    let rules: Vec<Yaml> = part.each("rule").filter_map(|rule| relabel::rule(&mut alloy.conversion, rule)).collect();
    alloy.conversion.finish(part, &[("max_cache_size", "is not needed")]);
    if rules.is_empty() {
        return alloy.conversion.not_needed(part, "has no effect on the records");
    }

    let placement = place(alloy, step);
    let spares_reports = part.each("rule").all(|rule| Rule::read(rule.body).is_some_and(|rule| rule.spares(&REPORTS)));
    let key = if placement.is_before(DestinationKind::RemoteWrite) {
        alloy.late.push(step);
        "write_relabel"
    } else if placement.is_after(SourceKind::is_scraped) && spares_reports {
        "metric_relabel"
    } else if placement.is_after(SourceKind::is_scraped) && scope(alloy, step, Signal::Metrics).is_err() {
        let what = format!("its rules no longer apply to `{}`, which a scrape adds after them", REPORTS.join("`, `"));
        alloy.conversion.changed(
            part,
            what,
            "check the alerts on `up`, and set the labels that they need in `relabel`",
        );
        "metric_relabel"
    } else {
        return relabelled_in_process(alloy, step, rules);
    };
    let paths = placement.paths();
    *copies += rules.len() * paths.len();
    if *copies > COPIES_MAX {
        return alloy.conversion.lost(part, part.at, "there are too many rules", "add them manually");
    }
    placement.edit(alloy, |keys| keys.extend(key, rules.clone()));
    for path in paths {
        alloy.conversion.kept(part, &format!("{path}.{key}"));
    }
}

fn relabelled_in_process(alloy: &mut AlloyConversion<'_>, step: usize, rules: Vec<Yaml>) {
    let part = alloy.part(step);
    // OTLP metrics get their series names only at the destination.
    let is_otlp = |at: &usize| alloy.graph.components[*at].kind.starts_with("otelcol.");
    let comes_here = |at: usize| alloy.graph.reached(&[at], Some(Signal::Metrics)).contains(&step);
    let has_otlp = alloy.graph.sources().filter(is_otlp).any(comes_here);
    match if has_otlp { Err(APPLIES_TO_SUBSET.to_owned()) } else { scope(alloy, step, Signal::Metrics) } {
        Ok(chosen) => {
            let stem = alloy.name(step);
            put(&mut alloy.conversion, part, &stem, Signal::Metrics, &chosen, &Action::Relabel(rules));
        }
        Err(why) => {
            let fix = "add its rules to `metricRelabelings` of the monitors, or to `metric_relabel` of the jobs that \
                they apply to";
            alloy.conversion.lost(part, part.at, why, fix);
        }
    }
}

/// Whether steps follow an `otelcol.exporter.loki`, which all OTLP logs and no other records pass.
fn needs_entries(alloy: &AlloyConversion<'_>, step: usize) -> bool {
    let graph = alloy.graph;
    let logs = Some(Signal::Logs);
    let is_edited = graph.reached(&[step], logs).iter().any(|at| *at != step && is_step(&graph.components[*at].kind));
    let (otlp, others): (Vec<usize>, Vec<usize>) = graph
        .sources()
        .filter(|at| !alloy.ends(*at, logs).is_empty())
        .partition(|at| !alloy.log_sources.contains_key(at));

    let is_end = |part: &Component| is_destination(&part.kind);
    is_edited && graph.pass_all(step, Signal::Logs, &otlp, is_end) && !graph.reached(&others, logs).contains(&step)
}

fn as_loki(alloy: &mut AlloyConversion<'_>, step: usize) {
    let part = alloy.part(step);
    alloy.conversion.finish(part, &[]);
    if needs_entries(alloy, step) {
        let stem = alloy.name(step);
        put(&mut alloy.conversion, part, &stem, Signal::Logs, &Vec::new(), &Action::Entries);
        alloy.conversion.kept(part, "line: alloy_json");
        alloy.entries_from = Some(step);
        // Senders choose further labels with hints.
        alloy.conversion.has_unknown_labels = true;
        return;
    }

    let note =
        format!("{}: keeps its JSON format for OTLP logs; without this key, the line is the record's body", part.id);
    destinations_after(alloy, step, DestinationKind::Loki).edit(alloy, |keys| {
        keys.put("line", Yaml::word("alloy_json"));
        keys.note("line", &note);
        keys.put("attribute_labels", Map::default());
    });
    alloy.conversion.kept(part, "line: alloy_json");
}

fn as_series(alloy: &mut AlloyConversion<'_>, step: usize) {
    let part = alloy.part(step);
    let defaults = [
        ("include_target_info", true),
        ("include_scope_info", false),
        ("include_scope_labels", true),
        ("add_metric_suffixes", true),
    ];
    for (name, default) in defaults {
        let entry = part.body.peek(name).map_or(part.at, |entry| entry.at);
        if alloy.conversion.flag(part, name).is_some_and(|flag| flag != default) {
            alloy.conversion.lost(
                part,
                entry,
                format!("`{name}` is always {default}"),
                "check whether your queries depend on it",
            );
        }
    }
    if alloy.conversion.flag(part, "resource_to_telemetry_conversion") == Some(true) {
        destinations_after(alloy, step, DestinationKind::RemoteWrite).edit(alloy, crate::features::otlp::promote_all);
    }
    alloy.conversion.finish(part, &[("gc_frequency", "is not needed"), ("honor_metadata", "is not needed")]);
    let what = "the name of a metric may change if it has a colon, or if its unit has a slash";
    alloy.conversion.changed(part, what, "compare the names of such metrics in the backend before you switch");
    alloy.conversion.not_needed(part, "is not needed, because its data is routed automatically");
}

fn processor(alloy: &mut AlloyConversion<'_>, step: usize) {
    let part = alloy.part(step);
    let conversion = &mut alloy.conversion;
    match alloy.graph.components[step].kind.as_str() {
        kind if otel::built_in(conversion, part, kind.trim_start_matches("otelcol.processor.")) => {}
        "otelcol.processor.k8sattributes" => {
            let to = metadata_targets(alloy, step);
            attributes::convert(&mut alloy.conversion, part, &to);
        }
        kind if kind.strip_prefix("otelcol.processor.").is_some_and(otel::is_known) => in_process(alloy, step),
        kind => conversion.lose(part, format!("`{kind}` is not supported"), advice(kind)),
    }
}

/// Returns the kinds of records that pass a step and reach a destination.
fn metadata_targets(alloy: &AlloyConversion<'_>, step: usize) -> metadata::Targets {
    let graph = alloy.graph;
    let mut to = metadata::Targets::new();
    for signal in graph.arriving(step).filter(|signal| alloy.is_used(step, *signal)) {
        for source in graph.sources().filter(|source| graph.reached(&[*source], Some(signal)).contains(&step)) {
            to.extend(match graph.components[source].kind.as_str() {
                "loki.source.file" | "loki.source.kubernetes" | "otelcol.receiver.filelog" => Some(metadata::POD_LOGS),
                kind if kind.starts_with("otelcol.receiver.") && !alloy.log_sources.contains_key(&source) => {
                    Some(metadata::otlp_target(signal))
                }
                kind => kind.starts_with("prometheus.").then_some(metadata::SCRAPES),
            });
        }
    }
    to
}
