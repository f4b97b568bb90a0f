//! Converts the steps that become stages of `process`.
//!
//! All records pass `process`, so a step for one branch needs a condition ([`mod@scope`]), such as the `job` of files
//! or series. Without one, a filter can become the `where` of its destinations, and any other step is reported as lost.

use super::graph::{Component, is_destination};
use super::placement::{fixed_labels, is_before_destinations};
use super::state::AlloyConversion;
use crate::conversion::{Conversion, SourceSection};
use crate::features::log_sources::Sources;
use crate::features::process::context::{StageContext, is_label};
use crate::features::process::lines::{stage, stages};
use crate::features::process::otel;
use crate::features::process::pipeline::Pipeline;
use crate::features::process::scope::{self, APPLIES_TO_SUBSET, RecordSource, Scope};
use crate::features::relabel::{self, Rule};
use crate::features::steps::put;
use crate::features::tenants;
use crate::graph::{
    Action, Branch, Choice, FILE_LABELS, JOURNAL_LABELS, POD_LABELS, Signal, SourceKind, TenantValue, Test, Tests,
};
use crate::value::{Setting, Value};
use crate::yaml_output::Yaml;
use std::collections::BTreeSet;

/// Returns the conditions that select a step's records, or none if it applies to all records of the signal. Fails if
/// the records cannot be distinguished from others, or if the stage would run too early.
pub(super) fn scope(alloy: &AlloyConversion<'_>, step: usize, signal: Signal) -> Result<Tests, String> {
    let graph = alloy.graph;
    if alloy.late.iter().any(|late| graph.reached(&[*late], Some(signal)).contains(&step)) {
        return Err("it must run after a component that was moved to the destination".to_owned());
    }
    let only_feeds_connectors = alloy.is_used(step, signal) && alloy.ends(step, Some(signal)).is_empty();
    if only_feeds_connectors && !precedes_all_connectors(alloy, step) {
        return Err(APPLIES_TO_SUBSET.to_owned());
    }
    let is_end = |part: &Component| is_destination(&part.kind);
    let carries = |at: &usize| alloy.done.contains(at) && !alloy.ends(*at, Some(signal)).is_empty();
    let sources: Vec<usize> = graph.sources().filter(carries).collect();
    if graph.pass_all(step, signal, &sources, is_end) {
        return Ok(Tests::new());
    }
    let (mine, others): (Vec<usize>, Vec<usize>) =
        sources.iter().partition(|at| graph.reached(&[**at], Some(signal)).contains(&step));
    let origins = |all: &[usize]| all.iter().map(|at| alloy.origin(*at)).collect::<Vec<_>>();
    let is_passed = graph.pass_all(step, signal, &mine, is_end);
    let tests = scope::select(&alloy.conversion, signal, &origins(&mine), &origins(&others));
    tests.filter(|_| is_passed).ok_or_else(|| APPLIES_TO_SUBSET.to_owned())
}

fn precedes_all_connectors(alloy: &AlloyConversion<'_>, step: usize) -> bool {
    let graph = alloy.graph;
    let is_connector = |part: &Component| super::graph::connector_section(&part.kind).is_some();
    let receivers: Vec<usize> = graph.sources().filter(|at| !is_connector(&graph.components[*at])).collect();
    graph.pass_all(step, Signal::Traces, &receivers, is_connector)
}

/// Returns the destinations after a step, if no record of the signal reaches them without it.
fn branch(alloy: &AlloyConversion<'_>, step: usize, signal: Signal) -> Option<Branch> {
    let graph = alloy.graph;
    let bypassing = graph.reached_without(step, signal, &graph.sources().collect::<Vec<_>>());
    let is_fed = |end: &usize| bypassing.contains(end) || alloy.fed_by_modules.contains(end);
    let is_late = alloy.late.iter().any(|late| graph.reached(&[*late], Some(signal)).contains(&step));
    // Span metrics count all spans, so a filter before them has no branch.
    let is_counted = |at: &usize| super::graph::connector_section(&graph.components[*at].kind).is_some();
    let has_branch = !is_late
        && !alloy.ends(step, Some(signal)).iter().any(is_fed)
        && !graph.reached(&[step], Some(signal)).iter().any(is_counted);
    has_branch.then(|| Branch { to: alloy.end_positions(step, signal), stage: alloy.conversion.graph.steps.count() })
}

impl AlloyConversion<'_> {
    fn origin(&self, source: usize) -> RecordSource {
        match (self.log_sources.get(&source), self.graph.components[source].kind.as_str()) {
            (Some(sources), _) => RecordSource::Lines(sources.clone()),
            _ if self.kafka_sources.contains_key(&source) => RecordSource::Kafka(self.kafka_sources[&source].clone()),
            (_, "prometheus.receive_http") => RecordSource::RemoteWrite,
            (_, kind) if kind.starts_with("prometheus.") => {
                RecordSource::Scrapes(self.job_mark(source).map(|job| job.regex))
            }
            (_, kind) if super::graph::connector_section(kind).is_some() => RecordSource::SpanMetrics,
            _ => RecordSource::Otlp,
        }
    }

    /// Returns what these components became, if all of them are sources of logs other than OTLP.
    fn sources_of(&self, components: &[usize]) -> Option<Sources> {
        let mut all = Sources::default();
        for at in components {
            all.add(self.log_sources.get(at)?);
        }
        Some(all)
    }

    /// Returns whether a component other than these has the same section.
    fn is_shared(&self, sources: &Sources, components: &[usize]) -> bool {
        self.log_sources.iter().any(|(at, other)| other.overlaps(sources) && !components.contains(at))
    }
}

/// Returns the context for converting the stages of this step.
fn context(alloy: &AlloyConversion<'_>, step: usize) -> StageContext {
    let graph = alloy.graph;
    let leads_here = |at: &usize| graph.reached(&[*at], None).contains(&step);
    let all: Vec<usize> = graph.sources().filter(|at| alloy.done.contains(at)).filter(leads_here).collect();
    let of_lines: Vec<usize> = all.iter().copied().filter(|at| alloy.log_sources.contains_key(at)).collect();
    let sources = alloy.sources_of(&of_lines).unwrap_or_default();
    let is_own =
        all == of_lines && all.iter().all(|at| graph.only_after(*at, step)) && !alloy.is_shared(&sources, &all);
    let mut context = StageContext::new(Pipeline::new(&alloy.conversion, alloy.name(step), sources, is_own));
    let wraps = |at: &usize| graph.components[*at].kind == "otelcol.exporter.loki" && graph.has_source(*at);
    let exporters: Vec<usize> = (0..graph.components.len()).filter(wraps).filter(leads_here).collect();
    context.has_entries = alloy.entries_from.is_some_and(|at| exporters.contains(&at));
    context.wrapped = exporters.iter().any(|at| Some(*at) != alloy.entries_from);
    context.fixed.clone_from(&alloy.fixed);
    context
}

pub(super) fn processed(alloy: &mut AlloyConversion<'_>, step: usize) {
    let part = alloy.part(step);
    let mut context = context(alloy, step);
    for (kind, entry) in stages(part) {
        let inner = entry.body().map(|body| SourceSection { at: entry.at, body, ..part });
        let values = inner.filter(|_| kind == "static_labels").and_then(|inner| inner.below("values"));
        // At a destination, a label would yield to a stream's own label of the same name.
        let is_new = |name: &String| {
            ![&POD_LABELS[..], &FILE_LABELS, &JOURNAL_LABELS].concat().contains(&name.as_str())
                && !is_label(&alloy.conversion, name)
                && !alloy.conversion.has_unknown_labels
                && name != tenants::LABEL
        };
        let suits_destination = |values: &SourceSection<'_>| {
            !context.pipeline.owns_files()
                && is_before_destinations(alloy, step)
                && values.body.0.iter().all(|label| is_new(&label.name))
        };
        let Some(values) = values.filter(suits_destination) else {
            stage(&mut alloy.conversion, part, kind, entry, &mut context);
            continue;
        };
        entry.mark_used();
        let read = |label: &Setting| alloy.conversion.read(values, label).map(|text| (label.name.clone(), text));
        let labels = values.body.0.iter().filter_map(read).collect();
        fixed_labels(alloy, step, values, labels);
        context.fixed.clone_from(&alloy.fixed);
    }
    alloy.conversion.finish(part, &[]);
    if context.wrapped && !stages(part).is_empty() {
        let what = "its stages see the OTLP record instead of the line and the labels of `otelcol.exporter.loki`, \
            which only some OTLP logs or also other records pass";
        alloy.conversion.lost(part, part.at, what, "send all OTLP logs, and only those, through one such exporter");
    }
    if context.pipeline.is_empty() {
        return finish(alloy, part, alloy.conversion.graph.steps.count());
    }
    let scope = scope(alloy, step, Signal::Logs);
    // The gateway does not store the JSON that `otelcol.exporter.loki` made of a record.
    context.pipeline.branch = branch(alloy, step, Signal::Logs).filter(|_| !context.wrapped);
    context.pipeline.write(&mut alloy.conversion, part, &scope);
    bind_tenants(alloy, step);
}

/// Tells the tenants that a step has chosen between which sources and destinations it lies.
fn bind_tenants(alloy: &mut AlloyConversion<'_>, step: usize) {
    if alloy.conversion.graph.tenants.choices.last().is_none_or(|choice| choice.routes.is_some()) {
        return;
    }
    let graph = alloy.graph;
    let ends = alloy.ends(step, Some(Signal::Logs));
    let mut routes = BTreeSet::new();
    for source in graph.sources().filter(|at| graph.reached(&[*at], Some(Signal::Logs)).contains(&step)) {
        let passed_by = graph.reached_without(step, Signal::Logs, &[source]);
        for end in &ends {
            let [from, to] = [source, *end].map(|at| graph.part(at));
            if passed_by.contains(end) {
                let what =
                    format!("lines of `{}` also reach `{}` without it, but now arrive only once", from.id, to.id);
                let fix = "add a second destination for the other tenant";
                alloy.conversion.lost(graph.part(step), graph.part(step).at, what, fix);
            }
            routes.insert((from.at, to.at));
        }
    }
    alloy.conversion.graph.tenants.bind(&routes);
}

/// Reports a step that produced no stage as not needed.
fn finish(alloy: &mut AlloyConversion<'_>, part: SourceSection<'_>, before: usize) {
    if alloy.conversion.graph.steps.count() == before {
        alloy.conversion.not_needed(part, "is not needed, because its data is routed automatically");
    }
}

pub(super) fn stamped(alloy: &mut AlloyConversion<'_>, step: usize) {
    let part = alloy.part(step);
    let mut labels = Vec::new();
    let mut rules = Vec::new();
    let mut written = BTreeSet::new();
    let before = alloy.conversion.graph.steps.count();
    let scope = scope(alloy, step, Signal::Logs);
    // A label at the destination would yield to one that a target or another kind of source has.
    let are_plain = !alloy.conversion.has_unknown_labels
        && alloy.conversion.graph.sources.labelled().all(|source| source.id.kind == SourceKind::Files);
    for rule in part.each("rule") {
        let value = rule.body.peek("replacement").map(|entry| &entry.value);
        let read = Rule::read(rule.body);
        if rule.body.peek("target_label").is_some_and(|entry| entry.value == Value::Text(tenants::LABEL.into())) {
            relabel::mark_read(rule);
            // The rules before it form a stage of their own, so that the choice sees their result.
            put_rules(alloy, step, &scope, std::mem::take(&mut rules));
            choose_tenant(&mut alloy.conversion, rule, read, scope.clone());
            continue;
        }
        if read.as_ref().is_some_and(|read| read.sources.iter().any(|name| name == "job")) {
            alloy.conversion.changed(
                part,
                "for the lines of a pod without `job`, a rule reads NAMESPACE/CONTAINER",
                "",
            );
        }
        match (&read, value) {
            (Some(read), Some(Value::Text(value)))
                if read.sources.is_empty()
                    && read.action == "replace"
                    && !value.plain().is_some_and(|text| text.contains('$'))
                    && ((are_plain && !is_label(&alloy.conversion, &read.target)) || scope.is_err()) =>
            {
                relabel::mark_read(rule);
                labels.push((read.target.clone(), value.clone()));
                continue;
            }
            _ => {}
        }
        let is_known = |name: &String| {
            let may_exist = alloy.conversion.has_unknown_labels && !name.starts_with("__");
            may_exist || written.contains(name) || is_label(&alloy.conversion, name)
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
        rule.body.mark_all_used();
        alloy.conversion.lost(part, rule.at, why, "set the labels at the source of the logs");
    }
    put_rules(alloy, step, &scope, rules);
    bind_tenants(alloy, step);
    alloy.conversion.line_labels.extend(written);
    fixed_labels(alloy, step, part, labels);
    alloy.conversion.finish(part, &[("max_cache_size", "is not needed")]);
    finish(alloy, part, before);
}

fn put_rules(alloy: &mut AlloyConversion<'_>, step: usize, scope: &Result<Tests, String>, rules: Vec<Yaml>) {
    if let Ok(chosen) = scope
        && !rules.is_empty()
    {
        let part = alloy.part(step);
        let stem = alloy.name(step);
        put(&mut alloy.conversion, part, &stem, Signal::Logs, chosen, &Action::Relabel(rules));
    }
}

/// Converts a rule that writes [`tenants::LABEL`]: a copy of a label, or a constant under one condition at most.
fn choose_tenant(
    conversion: &mut Conversion,
    part: SourceSection<'_>,
    rule: Option<Rule>,
    scope: Result<Tests, String>,
) {
    let is_stored = |name: &String| is_label(conversion, name) || conversion.has_unknown_labels;
    let rule = rule.filter(|rule| rule.action == "replace" && rule.sources.len() <= 1);
    let (value, chosen) = match rule.filter(|rule| rule.sources.iter().all(is_stored)) {
        Some(rule) if rule.sources.iter().any(|name| rule.copies(&[name])) => {
            (TenantValue::Label(rule.sources[0].clone()), Tests::new())
        }
        Some(Rule { sources, regex, replacement, .. }) if !replacement.is_empty() && !replacement.contains('$') => {
            (TenantValue::Name(replacement.into()), sources.into_iter().map(|name| Test::new(name, &*regex)).collect())
        }
        _ => {
            let what = "the tenant is neither a constant nor a label of the lines";
            return conversion.lost(part, part.at, what, tenants::FIX);
        }
    };
    let id = part.id.to_owned();
    let stage = conversion.graph.steps.count();
    conversion.kept(part, "tenant");
    conversion.graph.tenants.choices.push(Choice { id, at: part.at, value, chosen, scope, stage, routes: None });
}

/// Converts a processor to stages, for each signal that reaches it.
pub(super) fn in_process(alloy: &mut AlloyConversion<'_>, step: usize) {
    let part = alloy.part(step);
    let kind = alloy.graph.components[step].kind.trim_start_matches("otelcol.processor.");
    let stem = alloy.name(step);
    let signals: Vec<Signal> = alloy.graph.arriving(step).filter(|signal| alloy.is_used(step, *signal)).collect();
    if part.body.0.iter().all(|entry| entry.name == "output" || entry.name == "error_mode")
        && !kind.ends_with("detection")
    {
        alloy.conversion.not_needed(part, "has no effect on the records");
    } else {
        for signal in signals {
            let scope = scope(alloy, step, signal).map(Scope::Records);
            let scope = scope.or_else(|why| branch(alloy, step, signal).map(Scope::Branch).ok_or(why));
            otel::processor(&mut alloy.conversion, part, kind, &stem, signal, scope);
        }
    }
    otel::finish(&mut alloy.conversion, part);
}
