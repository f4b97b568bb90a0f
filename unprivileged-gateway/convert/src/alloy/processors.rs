//! Converts the steps between sources and destinations.
//!
//! A step moves to where it has the same effect: to the destinations, if all their data passes it; to the job, if no
//! other data does; or to `process`, which all records pass, with a condition if only some of them passed the step. If
//! no condition distinguishes those, the step is reported as lost.

use super::AlloyConversion;
use super::graph::{Signal, is_step};
use super::stages::{in_process, processed, scope, stamped};
use crate::conversion::SourceSection;
use crate::kubernetes::{attributes, metadata};
use crate::process::scope::APPLIES_TO_SUBSET;
use crate::process::{Action, otel, put};
use crate::value::Text;
use crate::yaml_output::{Map, Yaml};
use crate::{relabel, tail_sampling};

/// The maximum number of rules that are copied to destinations and jobs in total.
const COPIES_MAX: usize = 10_000;

const SAMPLER: &str = "otelcol.processor.tail_sampling";

/// Where a step can be moved without changing its effect.
enum Placement {
    /// All data of these destinations passes the step.
    Destinations(Vec<Vec<String>>),
    /// Only these jobs pass it.
    Jobs(Vec<Vec<String>>),
    Nowhere,
}

/// Returns the advice for an unsupported component.
pub(crate) fn advice(kind: &str) -> &'static str {
    match kind {
        "loki.secretfilter" | "otelcol.processor.redaction" => crate::process::UNHIDDEN,
        _ if kind.starts_with("otelcol.connector.") => "run it in a collector behind the gateway",
        _ if kind.starts_with("mimir.") || kind.starts_with("loki.rules.") => {
            "sync the rules from a CI pipeline, with mimirtool or lokitool"
        }
        _ if kind.starts_with("otelcol.processor.") => "do this in the application that produces the data",
        _ if kind.starts_with("loki.source.") || kind.starts_with("otelcol.receiver.") => {
            "keep it in Alloy, with the components that follow it"
        }
        _ if super::DEBUG_OUTPUTS.contains(&kind) => "add `local_view: {}` to see recent records in the web UI",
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
            "otelcol.receiver.loki" | "otelcol.receiver.prometheus" => {
                alloy.conversion.not_needed(part, "is not needed, because its data is routed automatically")
            }
            "otelcol.processor.deltatocumulative" if ends_in_remote_write(alloy, at) => {
                crate::process::otel::deltas(&mut alloy.conversion, part)
            }
            // Its destinations convert it.
            SAMPLER => {}
            _ => processor(alloy, at),
        }
    }
}

/// Gives the destination of an exporter the policies of the sampler before it.
pub(super) fn put_sampling(alloy: &mut AlloyConversion<'_>, end: usize, out: &mut Map) {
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
    tail_sampling::put(&mut alloy.conversion, &way, &alloy.places[end][0].join("."), out);
}

fn ends_in_remote_write(alloy: &AlloyConversion<'_>, step: usize) -> bool {
    alloy.ends(step, None).iter().all(|end| alloy.graph.components[*end].kind == "prometheus.remote_write")
}

/// Returns whether all data of a destination must pass this step.
fn is_gate(alloy: &AlloyConversion<'_>, step: usize, end: usize) -> bool {
    let before = |at: &usize| alloy.graph.only_before(*at);
    // A path longer than the number of components is a cycle.
    std::iter::successors(Some(end), before).take(alloy.graph.components.len()).any(|at| at == step)
}

fn place(alloy: &AlloyConversion<'_>, at: usize) -> Placement {
    let ends = alloy.ends(at, None);
    if ends.iter().all(|end| is_gate(alloy, at, *end) && !alloy.fed_by_modules.contains(end)) {
        let places = ends.iter().flat_map(|end| &alloy.places[*end]);
        return Placement::Destinations(places.map(|place| place.to_vec()).collect());
    }
    let source = alloy.graph.only_before(at).filter(|source| alloy.graph.only_after(*source, at));
    // The built-in jobs have no rules.
    let source = source.filter(|source| alloy.built_in_jobs.iter().all(|(at, _)| at != source));
    match source.and_then(|source| alloy.jobs.get(&source)) {
        Some(jobs) => Placement::Jobs(jobs.clone()),
        None => Placement::Nowhere,
    }
}

fn at<'m>(alloy: &'m mut AlloyConversion<'_>, path: &[String]) -> &'m mut Map {
    alloy.conversion.out.at(&path.iter().map(String::as_str).collect::<Vec<_>>())
}

fn relabelled(alloy: &mut AlloyConversion<'_>, step: usize, copies: &mut usize) {
    let part = alloy.part(step);
    let rules: Vec<Yaml> = part.each("rule").filter_map(|rule| relabel::rule(&mut alloy.conversion, rule)).collect();
    alloy.conversion.finish(part, &[("max_cache_size", "is not needed")]);
    let (key, ends) = match place(alloy, step) {
        Placement::Destinations(ends) if ends.iter().all(|end| end[1] == "remote_write") => ("write_relabel", ends),
        Placement::Jobs(jobs) if jobs.iter().all(|job| job[0] == "scrape") => ("metric_relabel", jobs),
        _ => {
            // OTLP metrics get their series names only at the destination.
            let of_series = |at: &usize| alloy.graph.components[*at].kind.starts_with("otelcol.");
            let comes_here = |at: usize| alloy.graph.reached(&[at], Some(Signal::Metrics)).contains(&step);
            let mixed = alloy.graph.sources().filter(of_series).any(comes_here);
            let why = match scope(alloy, step, Signal::Metrics) {
                _ if mixed => APPLIES_TO_SUBSET.to_owned(),
                Ok(chosen) => {
                    let stem = alloy.name(step);
                    put(&mut alloy.conversion, part, &stem, "metrics", &chosen, &Action::Relabel(rules));
                    return;
                }
                Err(why) => why,
            };
            let fix = "add its rules to `metricRelabelings` of the monitors, or to `metric_relabel` of the jobs that \
                they apply to";
            return alloy.conversion.lost(part, part.at, why, fix);
        }
    };
    if key == "write_relabel" {
        alloy.late.push(step);
    }
    *copies += rules.len() * ends.len();
    if *copies > COPIES_MAX {
        return alloy.conversion.lost(part, part.at, "there are too many rules", "add them manually");
    }
    for end in &ends {
        at(alloy, end).extend(key, rules.clone());
        alloy.conversion.kept(part, &format!("{}.{key}", end.join(".")));
    }
}

/// Returns whether the step is followed only by Loki destinations that get no other logs.
pub(super) fn is_before_destinations(alloy: &AlloyConversion<'_>, step: usize) -> bool {
    matches!(place(alloy, step), Placement::Destinations(ends) if ends.iter().all(|end| end[1] == "loki"))
}

/// Writes static labels to the Loki destinations or file sets that the step applies to.
pub(super) fn fixed_labels(
    alloy: &mut AlloyConversion<'_>,
    step: usize,
    part: SourceSection<'_>,
    labels: Vec<(String, Text)>,
) {
    if labels.is_empty() {
        return;
    }
    let (key, ends) = match place(alloy, step) {
        Placement::Destinations(ends) if ends.iter().all(|end| end[1] == "loki") => ("external_labels", ends),
        Placement::Jobs(jobs) if jobs.iter().all(|job| job[0] == "logs") => ("labels", jobs),
        _ => {
            return alloy.conversion.lost(
                part,
                part.at,
                "its static labels apply to only some of the logs",
                "add them to `external_labels` if all logs may have them",
            );
        }
    };
    if key == "external_labels" {
        alloy.fixed.extend(labels.iter().map(|(name, _)| name.clone()));
    }
    for end in &ends {
        let out = at(alloy, end).at(&[key]);
        for (name, value) in &labels {
            out.put(name, Yaml::Text(value.clone()));
        }
    }
}

fn as_loki(alloy: &mut AlloyConversion<'_>, step: usize) {
    let part = alloy.part(step);
    alloy.conversion.finish(part, &[]);
    for end in alloy.ends(step, None) {
        for place in alloy.places[end].clone().into_iter().filter(|place| place[1] == "loki") {
            let out = at(alloy, &place);
            out.put("line", Yaml::word("alloy_json"));
            out.note(
                "line",
                format!(
                    "{}: keeps its JSON format for OTLP logs; without this key, the line is the record's body",
                    part.id
                ),
            );
        }
    }
    alloy.conversion.kept(part, "line: alloy_json");
    let fix = "remove `line: alloy_json` when no query needs the JSON format; the line is then the body, and other \
        fields become structured metadata";
    alloy.conversion.changed(part, "lines keep their JSON format", fix);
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
        let places: Vec<_> = alloy.ends(step, None).into_iter().flat_map(|end| alloy.places[end].clone()).collect();
        for place in places.iter().filter(|place| place[1] == "remote_write") {
            crate::otlp::promote_all(at(alloy, place));
        }
    }
    alloy.conversion.finish(part, &[("gc_frequency", "is not needed"), ("honor_metadata", "is not needed")]);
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
    for signal in graph.arriving(step).filter(|signal| !alloy.ends(step, Some(*signal)).is_empty()) {
        for source in graph.sources().filter(|source| graph.reached(&[*source], Some(signal)).contains(&step)) {
            to.extend(match graph.components[source].kind.as_str() {
                "loki.source.file" | "loki.source.kubernetes" | "otelcol.receiver.filelog" => Some(metadata::POD_LOGS),
                kind if kind.starts_with("otelcol.receiver.") && !alloy.log_sources.contains_key(&source) => {
                    Some(metadata::otlp_target(signal.word()))
                }
                kind => kind.starts_with("prometheus.").then_some(metadata::SCRAPES),
            });
        }
    }
    to
}
