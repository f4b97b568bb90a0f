//! What is between sources and destinations.
//!
//! A step is carried to a place where it means the same: to the destinations, if all they get has passed it; to the job, if nothing else does; or to
//! `process`, which everything passes that comes in, with a condition if only a part of it took that way. Where no condition distinguishes the parts,
//! the step has no place, and is reported.

use super::AlloyConversion;
use super::graph::Signal;
use super::stages::{in_process, processed, scope, stamped};
use crate::conversion::SourceSection;
use crate::process::{Action, otel, put};
use crate::relabel;
use crate::value::Text;
use crate::yaml_output::{Map, Yaml};

/// Most rules that are copied to several ends.
const COPIES_MAX: usize = 10_000;

/// Where a step's effect can be recorded.
enum Place {
    /// Every one of these gets nothing that has not passed the step.
    Destinations(Vec<Vec<String>>),
    /// Nothing but these jobs passes it.
    Jobs(Vec<Vec<String>>),
    Nowhere,
}

pub(super) fn is_step(kind: &str) -> bool {
    matches!(
        kind,
        "loki.process"
            | "loki.relabel"
            | "prometheus.relabel"
            | "otelcol.exporter.loki"
            | "otelcol.exporter.prometheus"
    ) || kind.starts_with("otelcol.processor.")
        || matches!(kind, "otelcol.receiver.loki" | "otelcol.receiver.prometheus")
}

/// What to do about a part that has no counterpart.
pub(crate) fn advice(kind: &str) -> &'static str {
    match kind {
        "loki.secretfilter" | "otelcol.processor.redaction" => crate::process::UNHIDDEN,
        _ if kind.starts_with("otelcol.connector.") => "let Tempo's metrics generator make these metrics",
        _ if kind.starts_with("prometheus.exporter.") => {
            "run that exporter separately, and list it below `scrape.static`"
        }
        _ if kind.starts_with("mimir.") || kind.starts_with("loki.rules.") => {
            "sync rules from a pipeline, with mimirtool or lokitool"
        }
        _ if kind.ends_with("tail_sampling") => {
            "keep a share of all traces (`sample` in `process`), or let a collector that waits for whole traces run behind the gateway"
        }
        _ if kind.starts_with("otelcol.processor.") => "do it where the data is made",
        _ if kind.starts_with("loki.source.") => "send these logs as OTLP, or write them to files that the probe reads",
        _ if kind.starts_with("loki.source") || kind.starts_with("faro.") => "send to the backend directly, or as OTLP",
        _ => "look whether it is still needed",
    }
}

pub(super) fn convert(moving: &mut AlloyConversion<'_>) {
    let mut copies = 0;
    for at in moving.graph.downstream() {
        let kind = moving.graph.parts[at].kind.as_str();
        if !is_step(kind) || !moving.graph.is_fed(at) {
            continue;
        }
        let part = moving.part(at);
        let leads = !moving.ends(at, None).is_empty();
        moving.done.insert(at);
        if !leads {
            part.body.tick_all();
            moving.conversion.report.add(
                crate::report::ItemStatus::Unconnected,
                part.at,
                part.id,
                "leads to no destination",
                "",
            );
            continue;
        }
        match kind {
            "prometheus.relabel" => relabelled(moving, at, &mut copies),
            "loki.process" => {
                // Sources of logs have jobs only for plain files.
                let has_files =
                    moving.jobs.keys().any(|source| moving.graph.reached(&[*source], Some(Signal::Logs)).contains(&at));
                crate::log_sources::not_unwrapped(
                    &mut moving.conversion,
                    part,
                    part.body.0.iter().filter(|_| has_files),
                );
                processed(moving, at);
            }
            "loki.relabel" => stamped(moving, at),
            "otelcol.exporter.loki" => as_loki(moving, at),
            "otelcol.exporter.prometheus" => as_series(moving, at),
            "otelcol.receiver.loki" | "otelcol.receiver.prometheus" => {
                moving.conversion.not_needed(part, "needs no counterpart: its data is routed automatically")
            }
            _ => processor(moving, at),
        }
    }
}

/// Whether everything that a destination gets must pass this step.
fn is_gate(moving: &AlloyConversion<'_>, step: usize, end: usize) -> bool {
    let before = |at: &usize| moving.graph.only_before(*at);
    // No way is longer than there are parts; one that is runs in a circle.
    std::iter::successors(Some(end), before).take(moving.graph.parts.len()).any(|at| at == step)
}

fn place(moving: &AlloyConversion<'_>, at: usize) -> Place {
    let ends = moving.ends(at, None);
    if ends.iter().all(|end| is_gate(moving, at, *end) && !moving.fed_by_modules.contains(end)) {
        let places = ends.iter().flat_map(|end| &moving.places[*end]);
        return Place::Destinations(places.map(|place| place.to_vec()).collect());
    }
    let source = moving.graph.only_before(at).filter(|source| moving.graph.only_after(*source, at));
    match source.and_then(|source| moving.jobs.get(&source)) {
        Some(jobs) => Place::Jobs(jobs.clone()),
        None => Place::Nowhere,
    }
}

fn at<'m>(moving: &'m mut AlloyConversion<'_>, path: &[String]) -> &'m mut Map {
    moving.conversion.out.at(&path.iter().map(String::as_str).collect::<Vec<_>>())
}

pub(super) const PARTIAL: &str = "it changes only a part of what the destinations get";

fn relabelled(moving: &mut AlloyConversion<'_>, step: usize, copies: &mut usize) {
    let part = moving.part(step);
    let rules: Vec<Yaml> = part.each("rule").filter_map(|rule| relabel::rule(&mut moving.conversion, rule)).collect();
    moving.conversion.finish(part, &[("max_cache_size", "needs no setting")]);
    let (key, ends) = match place(moving, step) {
        Place::Destinations(ends) if ends.iter().all(|end| end[1] == "remote_write") => ("write_relabel", ends),
        Place::Jobs(jobs) if jobs.iter().all(|job| job[0] == "scrape") => ("metric_relabel", jobs),
        _ => {
            // Names of series that come as OTLP are made at the destination only.
            let of_series = |at: &usize| moving.graph.parts[*at].kind.starts_with("otelcol.");
            let comes_here = |at: usize| moving.graph.reached(&[at], Some(Signal::Metrics)).contains(&step);
            let mixed = moving.graph.sources().filter(of_series).any(comes_here);
            let why = match scope(moving, step, Signal::Metrics) {
                _ if mixed => PARTIAL.to_owned(),
                Ok(chosen) => {
                    let stem = moving.name(step);
                    put(&mut moving.conversion, part, &stem, "metrics", &chosen, &Action::Relabel(rules));
                    return;
                }
                Err(why) => why,
            };
            let fix = "write its rules into `metricRelabelings` of the monitors or `metric_relabel` of the jobs they are meant for";
            return moving.conversion.lost(part, part.at, why, fix);
        }
    };
    if key == "write_relabel" {
        moving.late.push(step);
    }
    *copies += rules.len() * ends.len();
    if *copies > COPIES_MAX {
        return moving.conversion.lost(part, part.at, "there are too many rules", "write them by hand");
    }
    for end in &ends {
        at(moving, end).extend(key, rules.clone());
        moving.conversion.kept(part, &format!("{}.{key}", end.join(".")));
    }
}

/// Labels with a fixed value, at an end that takes them.
pub(super) fn fixed_labels(
    moving: &mut AlloyConversion<'_>,
    step: usize,
    part: SourceSection<'_>,
    labels: Vec<(String, Text)>,
) {
    if labels.is_empty() {
        return;
    }
    let (key, ends) = match place(moving, step) {
        Place::Destinations(ends) if ends.iter().all(|end| end[1] == "loki") => ("external_labels", ends),
        Place::Jobs(jobs) if jobs.iter().all(|job| job[0] == "logs") => ("labels", jobs),
        _ => {
            return moving.conversion.lost(
                part,
                part.at,
                "its fixed labels are meant for a part of the logs",
                "add them to `external_labels` if all may have them",
            );
        }
    };
    if key == "external_labels" {
        moving.fixed.extend(labels.iter().map(|(name, _)| name.clone()));
    }
    for end in &ends {
        let out = at(moving, end).at(&[key]);
        labels.iter().for_each(|(name, value)| out.put(name, Yaml::Text(value.clone())));
    }
}

fn as_loki(moving: &mut AlloyConversion<'_>, step: usize) {
    let part = moving.part(step);
    moving.conversion.finish(part, &[]);
    for end in moving.ends(step, None) {
        for place in moving.places[end].clone().into_iter().filter(|place| place[1] == "loki") {
            let out = at(moving, &place);
            out.put("line", Yaml::word("alloy_json"));
            out.note(
                "line",
                format!("{}: as it wrote OTLP logs; without this key the line is the record's body", part.id),
            );
        }
    }
    moving.conversion.kept(part, "line: alloy_json");
    let fix = "once no query needs the JSON form, remove `line: alloy_json`: the line is then what was logged, the rest is structured metadata";
    moving.conversion.changed(part, "lines keep their JSON form", fix);
}

fn as_series(moving: &mut AlloyConversion<'_>, step: usize) {
    let part = moving.part(step);
    let usual = [
        ("include_target_info", true),
        ("include_scope_info", false),
        ("include_scope_labels", true),
        ("add_metric_suffixes", true),
        ("resource_to_telemetry_conversion", false),
    ];
    for (name, usual) in usual {
        let entry = part.body.peek(name).map_or(part.at, |entry| entry.at);
        if moving.conversion.flag(part, name).is_some_and(|flag| flag != usual) {
            moving.conversion.lost(part, entry, format!("`{name}` is always {usual}"), "look whether queries need it");
        }
    }
    moving.conversion.finish(part, &[("gc_frequency", "needs no setting"), ("honor_metadata", "needs no setting")]);
    moving.conversion.not_needed(part, "needs no counterpart: its data is routed automatically");
}

fn processor(moving: &mut AlloyConversion<'_>, step: usize) {
    let part = moving.part(step);
    let conversion = &mut moving.conversion;
    match moving.graph.parts[step].kind.as_str() {
        "otelcol.processor.batch" => {
            part.body.tick_all();
            conversion.not_needed(part, "needs no counterpart: what waits is sent as one");
        }
        "otelcol.processor.memory_limiter" => {
            part.body.tick_all();
            conversion.changed(
                part,
                "memory does not grow with what waits, which is on the disk",
                "`memory.budget` limits what is held at a time",
            );
        }
        "otelcol.processor.k8sattributes" => {
            conversion.out.at(&["kubernetes"]);
            conversion.out.note("kubernetes", part.id);
            if let Some(extract) = part.below("extract") {
                let _always = extract.body.take("metadata");
                for name in ["label", "annotation"] {
                    for block in extract.each(name) {
                        block.body.tick_all();
                        conversion.lost(
                            part,
                            block.at,
                            format!("no {name} of the pod is added to records"),
                            "let the application send it as a resource attribute",
                        );
                    }
                }
                conversion.finish(extract, &[("otel_annotations", "has no counterpart")]);
            }
            let irrelevant = [
                ("pod_association", "is by pod, container or address, whichever is known"),
                ("filter", "is not needed"),
                ("auth_type", "is the service account"),
                ("passthrough", "is not needed"),
                ("exclude", "is not needed"),
                ("wait_for_metadata", "needs no setting"),
                ("wait_for_metadata_timeout", "needs no setting"),
            ];
            part.body
                .0
                .iter()
                .filter(|entry| irrelevant.iter().any(|(name, _)| *name == entry.name))
                .filter_map(|entry| entry.body())
                .for_each(crate::value::Body::tick_all);
            conversion.finish(part, &irrelevant);
            conversion.kept(part, "kubernetes");
        }
        kind if kind.strip_prefix("otelcol.processor.").is_some_and(otel::is_known) => in_process(moving, step),
        kind => {
            part.body.tick_all();
            conversion.lost(part, part.at, format!("`{kind}` has no counterpart"), advice(kind));
        }
    }
}
