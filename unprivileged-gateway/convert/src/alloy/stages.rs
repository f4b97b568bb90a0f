//! Converts the steps that become stages of `process`.
//!
//! All records pass `process`, so a step for one branch needs a condition ([`scope`]), which is the `stream` of
//! container lines or the `job` of series. Without one, the step is reported as lost.

use super::AlloyConversion;
use super::graph::Signal;
use super::processors::{APPLIES_TO_SUBSET, fixed_labels};
use crate::conversion::SourceSection;
use crate::process::lines::{KNOWN, StageContext, stage, stages};
use crate::process::{Action, Tests, exactly, otel, put};
use crate::relabel::{self, Rule};
use crate::value::{Body, Value};
use crate::yaml_output::Yaml;
use std::collections::BTreeSet;

/// Returns the conditions that select a step's records, or none if it applies to all records of the signal. Fails if
/// the records cannot be distinguished from others, or if the stage would run too early.
pub(super) fn scope(alloy: &AlloyConversion<'_>, step: usize, signal: Signal) -> Result<Tests, String> {
    let graph = alloy.graph;
    if alloy.late.iter().any(|late| graph.reached(&[*late], Some(signal)).contains(&step)) {
        return Err("it must run after a component that was moved to the destination".to_owned());
    }
    let is_end = |part: &super::Component| super::destinations::is_destination(&part.kind);
    let carries = |at: &usize| alloy.done.contains(at) && !alloy.ends(*at, Some(signal)).is_empty();
    let sources: Vec<usize> = graph.sources().filter(carries).collect();
    if graph.pass_all(step, signal, &sources, is_end) {
        return Ok(Tests::new());
    }
    let (mine, others): (Vec<usize>, Vec<usize>) =
        sources.iter().partition(|at| graph.reached(&[**at], Some(signal)).contains(&step));
    let all = graph.pass_all(step, signal, &mine, is_end);
    let is = |at: &usize, kinds: &[&str]| kinds.iter().any(|kind| graph.components[*at].kind.starts_with(kind));
    // OTLP records lack the labels that every line of a file and every scraped series have.
    let without = match signal {
        Signal::Logs => Some(("filename", &["loki.source.file", "loki.source.kubernetes"][..])),
        Signal::Metrics => Some(("instance", &["prometheus."][..])),
        _ => None,
    };
    if let Some((label, others_are)) = without
        && all
        && mine.iter().all(|at| is(at, &["otelcol.receiver.otlp"]))
        && others.iter().all(|at| is(at, others_are))
    {
        return Ok(vec![(label.to_owned(), String::new())]);
    }
    let named = |at: &usize| alloy.mark(*at);
    let marks: Option<BTreeSet<(String, String)>> = mine.iter().map(named).collect();
    let theirs: BTreeSet<(String, String)> = others.iter().filter_map(named).collect();
    // A monitor's job is unknown here, but it is the name of a service and so cannot contain a dot.
    let is_sure = theirs.len() == others.len() || signal == Signal::Logs;
    let apart = |marks: &BTreeSet<(String, String)>| {
        marks.is_disjoint(&theirs) && (is_sure || marks.iter().all(|(_, value)| value.contains('.')))
    };
    match marks.filter(|marks| all && apart(marks)) {
        Some(marks) => {
            let fields: BTreeSet<&String> = marks.iter().map(|(field, _)| field).collect();
            let [field] = fields.into_iter().collect::<Vec<_>>()[..] else { return Err(APPLIES_TO_SUBSET.to_owned()) };
            let values: Vec<&str> = marks.iter().map(|(_, value)| value.as_str()).collect();
            Ok(vec![(field.clone(), values.join("|"))])
        }
        None => Err(APPLIES_TO_SUBSET.to_owned()),
    }
}

impl AlloyConversion<'_> {
    /// Returns a field and an expression that match only the records of one source.
    fn mark(&self, source: usize) -> Option<(String, String)> {
        let part = &self.graph.components[source];
        let jobs = self.jobs.get(&source);
        match part.kind.as_str() {
            "prometheus.scrape" => {
                let [job] = &jobs?[..] else { return None };
                let Yaml::Map(job) = self.conversion.out.find(job)? else { return None };
                let Some(Yaml::Map(labels)) = job.get("labels") else { return None };
                let Some(Yaml::Text(name)) = labels.get("job") else { return None };
                // Labels of a target's series may override the job's, and rules may change them.
                let is_sure = !["relabel", "metric_relabel"].iter().any(|rules| renames(job.get(rules)))
                    && !job.has("honor_labels");
                is_sure.then(|| Some(("job".to_owned(), exactly(name.plain()?))))?
            }
            // Only lines of containers have a `stream`.
            "loki.source.file" | "loki.source.kubernetes" if jobs.is_none() => {
                Some(("stream".to_owned(), "stdout|stderr".to_owned()))
            }
            _ => None,
        }
    }
}

/// Whether a rule may change the label `job`.
fn renames(rules: Option<&Yaml>) -> bool {
    let Some(Yaml::List(rules)) = rules else { return false };
    rules.iter().any(|rule| {
        let Yaml::Map(rule) = rule else { return true };
        let text = |key: &str| match rule.get(key) {
            Some(Yaml::Text(text)) => text.plain().unwrap_or("job").to_owned(),
            _ => String::new(),
        };
        text("target_label") == "job" || text("action").starts_with("label")
    })
}

/// Returns the context for converting the stages of this step.
fn pipeline(alloy: &AlloyConversion<'_>, step: usize, chosen: Tests) -> StageContext {
    let wraps = |at: &usize| alloy.graph.components[*at].kind == "otelcol.exporter.loki";
    let mut wrappers = (0..alloy.graph.components.len()).filter(wraps);
    let wrapped = wrappers.any(|at| alloy.graph.has_source(at) && alloy.graph.reached(&[at], None).contains(&step));
    StageContext { stem: alloy.name(step), chosen, fixed: alloy.fixed.clone(), wrapped, ..StageContext::default() }
}

pub(super) fn processed(alloy: &mut AlloyConversion<'_>, step: usize) {
    let part = alloy.part(step);
    let (before, scope) = (alloy.conversion.stage_count(), scope(alloy, step, Signal::Logs));
    let mut pipeline = pipeline(alloy, step, scope.clone().unwrap_or_default());
    for (kind, entry) in stages(part) {
        match (&scope, entry.body()) {
            (_, Some(body)) if kind == "static_labels" => {
                entry.mark_used();
                let mut labels = Vec::new();
                let inner = SourceSection { at: entry.at, body, ..part };
                if let Some(values) = inner.below("values") {
                    for label in &values.body.0 {
                        labels.extend(alloy.conversion.read(values, label).map(|text| (label.name.clone(), text)));
                    }
                }
                fixed_labels(alloy, step, inner, labels);
                pipeline.fixed.clone_from(&alloy.fixed);
            }
            (Err(why), Some(body)) if !matches!(kind, "cri" | "docker") => {
                entry.mark_used();
                body.mark_all_read();
                let what = format!("the stage `{kind}` was not converted: {why}");
                alloy.conversion.lost(part, entry.at, what, crate::log_sources::instead_of(kind));
            }
            _ => stage(&mut alloy.conversion, part, kind, entry, &mut pipeline),
        }
    }
    alloy.conversion.finish(part, &[]);
    finish(alloy, part, before);
}

/// Reports a step that produced no stage as not needed.
fn finish(alloy: &mut AlloyConversion<'_>, part: SourceSection<'_>, before: usize) {
    if alloy.conversion.stage_count() == before {
        alloy.conversion.not_needed(part, "is not needed, because its data is routed automatically");
    }
}

pub(super) fn stamped(alloy: &mut AlloyConversion<'_>, step: usize) {
    let part = alloy.part(step);
    let (mut labels, mut rules, mut written) = (Vec::new(), Vec::new(), BTreeSet::new());
    let (before, scope) = (alloy.conversion.stage_count(), scope(alloy, step, Signal::Logs));
    for rule in part.each("rule") {
        let value = rule.body.peek("replacement").map(|entry| &entry.value);
        let read = Rule::read(rule.body);
        match (&read, value) {
            (Some(read), Some(Value::Text(value)))
                if read.sources.is_empty()
                    && read.action == "replace"
                    && !value.plain().is_some_and(|text| text.contains('$')) =>
            {
                rule.body.mark_all_read();
                labels.push((read.target.clone(), value.clone()));
                continue;
            }
            _ => {}
        }
        let is_known = |name: &String| {
            KNOWN.contains(&name.as_str()) || written.contains(name) || alloy.conversion.pod_metadata.is_log_label(name)
        };
        let why = match (&scope, read) {
            (Err(why), _) => why.clone(),
            (_, None) => "a rule contains computed values".to_owned(),
            (_, Some(read)) => match read.sources.iter().find(|name| !is_known(name)) {
                Some(name) => format!("a rule reads the label `{name}`, which lines do not have in the gateway"),
                None => {
                    written.insert(read.target);
                    rules.extend(relabel::rule(&mut alloy.conversion, rule));
                    continue;
                }
            },
        };
        rule.body.mark_all_read();
        alloy.conversion.lost(part, rule.at, why, "set the labels at the source of the logs");
    }
    if let Ok(chosen) = scope
        && !rules.is_empty()
    {
        let stem = alloy.name(step);
        put(&mut alloy.conversion, part, &stem, "logs", &chosen, &Action::Relabel(rules));
    }
    fixed_labels(alloy, step, part, labels);
    alloy.conversion.finish(part, &[("max_cache_size", "is not needed")]);
    finish(alloy, part, before);
}

/// Resource attributes that become labels of log streams automatically.
const LABELLED: [&str; 8] = [
    "service.name",
    "service.namespace",
    "service.instance.id",
    "k8s.namespace.name",
    "k8s.pod.name",
    "k8s.container.name",
    "namespace",
    "pod",
];

/// Converts a processor to stages, for each signal that reaches it.
pub(super) fn in_process(alloy: &mut AlloyConversion<'_>, step: usize) {
    let part = alloy.part(step);
    let kind = alloy.graph.components[step].kind.trim_start_matches("otelcol.processor.");
    if let Some(hints) = hints(alloy, part) {
        let rest = SourceSection { body: &hints, ..part };
        return for_each_signal(alloy, step, rest, kind);
    }
    for_each_signal(alloy, step, part, kind);
}

fn for_each_signal(alloy: &mut AlloyConversion<'_>, step: usize, part: SourceSection<'_>, kind: &str) {
    let stem = alloy.name(step);
    let signals: Vec<Signal> =
        alloy.graph.arriving(step).filter(|signal| !alloy.ends(step, Some(*signal)).is_empty()).collect();
    let acts = part.body.0.iter().any(|entry| entry.name != "output" && entry.name != "error_mode");
    for signal in signals.into_iter().filter(|signal| acts && otel::is_for(part, kind, signal.word())) {
        match scope(alloy, step, signal) {
            Ok(chosen) => otel::processor(&mut alloy.conversion, part, kind, &stem, signal.word(), &chosen),
            Err(why) => {
                let what = format!("it was not converted for {}, because {why}", signal.word());
                alloy.conversion.lost(
                    part,
                    part.at,
                    what,
                    "add a stage to `process` with a `where` that selects these records",
                );
            }
        }
    }
    part.body.mark_all_read();
}

/// Reports the attributes that select Alloy's stream labels. If there are any, returns the other settings.
fn hints(alloy: &mut AlloyConversion<'_>, part: SourceSection<'_>) -> Option<Body> {
    let (mut rest, mut found) = (Vec::new(), false);
    for entry in &part.body.0 {
        let text = |name: &str| match entry.body().and_then(|action| action.peek(name)).map(|entry| &entry.value) {
            Some(Value::Text(text)) => text.plain().unwrap_or_default().to_owned(),
            _ => String::new(),
        };
        let (key, value) = (text("key"), text("value"));
        if entry.name != "action" || !key.starts_with("loki.") {
            rest.push(entry.clone());
            continue;
        }
        found = true;
        if key == "loki.resource.labels" && value.split(',').all(|name| LABELLED.contains(&name.trim())) {
            alloy.conversion.changed(
                part,
                "streams automatically get the labels `service_name`, `namespace`, `pod`, `container` and `job`",
                "check whether queries use a label such as `k8s_pod_name`",
            );
        } else {
            let fix = "query them as structured metadata: `{...} | name=\"value\"`";
            alloy.conversion.lost(
                part,
                entry.at,
                format!("`{key}` is not supported, so other attributes do not become stream labels"),
                fix,
            );
        }
    }
    part.body.mark_all_read();
    found.then_some(Body(rest))
}
