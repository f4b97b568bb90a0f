//! Completes the labels of the sources of logs.
//!
//! In the old programs and in the gateway, a stream's own label overrides an external one. The gateway gives streams
//! labels that they may have lacked before, so an external label of such a name needs more than a copy.

use crate::conversion::{Conversion, SourceSection};
use crate::features::log_sources::marks::MARKER;
use crate::features::steps::put;
use crate::graph::{Action, ExternalLabels, POD_LABELS, Signal, SourceKind, Step, Tests, words};
use crate::report::ItemStatus;
use crate::source::Position;
use crate::value::Body;
use crate::yaml_output::{Map, Yaml};
use std::collections::BTreeSet;

/// The labels that streams of OTLP records may get automatically.
const OTLP_LABELS: [&str; 8] =
    ["job", "instance", "level", "exporter", "service_name", "namespace", "pod", "container"];

/// Gives [`MARKER`] to the sources that steps select by it, and adds the step that deletes it.
pub(super) fn add_markers(conversion: &mut Conversion) {
    let graph = &mut conversion.graph;
    let tests = graph.steps.all().iter().flat_map(Step::conditions).filter(|test| test.field == MARKER);
    let names: BTreeSet<String> = tests.filter_map(|test| words(&test.regex)).flatten().collect();
    if names.is_empty() {
        return;
    }
    let note = "selects these records in `process`, whose last stage deletes it";
    for source in graph.sources.iter_mut().filter(|source| source.id.kind.is_labelled()) {
        let name = source.id.source_name().to_string();
        if !names.contains(&name) {
            continue;
        }
        if source.may_write(MARKER) {
            let mut rule = Map::default();
            rule.put("target_label", Yaml::word(MARKER));
            rule.note("target_label", note);
            rule.put("replacement", Yaml::text(name));
            source.keys().extend("relabel", vec![rule.into()]);
        } else {
            source.set_label(MARKER, Yaml::text(name));
            source.keys().at(&["labels"]).note(MARKER, note);
        }
    }
    let part = SourceSection { id: "process", at: Position::default(), body: &Body::default() };
    put(conversion, part, "source-label", Signal::Logs, &Tests::new(), &Action::DeleteOfSource(vec![MARKER.into()]));
}

/// Moves or reports the external labels that built-in ones would override.
pub(super) fn resolve_external(conversion: &mut Conversion) {
    let Conversion { graph, report, .. } = conversion;
    // With a list of labels, the lines of pods have the same ones as before. So have the entries of Alloy's exporter.
    let lists_labels = graph.sources.get(&SourceKind::Pods.into()).is_some_and(|it| it.section.keys.has("labels"));
    let has_entries = graph.steps.all().iter().any(|step| matches!(step.action, Action::Entries))
        || graph.destinations.all().iter().any(|to| to.section.keys.has("attribute_labels"));
    let others: [(_, &[&str], _); 2] = [
        (SourceKind::Pods, if lists_labels { &[] } else { &POD_LABELS }, "pods"),
        (SourceKind::Otlp, if has_entries { &[] } else { &OTLP_LABELS }, "OTLP"),
    ];
    for ExternalLabels { id, at, labels } in &graph.external_labels {
        let mut report_lost = |source: &str, name: &str, fix: String| {
            let what = format!("on logs of {source}, the built-in label `{name}` overrides the external one");
            report.add(ItemStatus::Lost, *at, id, what, fix);
        };
        for (name, value) in labels.entries() {
            for (kind, built_in, source) in others {
                if built_in.contains(&name) && graph.sources.has(kind) {
                    report_lost(source, name, "rename the external label, or set it in a stage of `process`".into());
                }
            }
            let is_shared = graph.external_labels.iter().all(|other| other.labels.get(name) == Some(value));
            let is_tested = graph.steps.all().iter().flat_map(Step::conditions).any(|test| test.field == name);
            for source in graph.sources.iter_mut().filter(|source| source.id.kind.is_labelled()) {
                let is_set = name == "filename" || source.label(name).is_some() || source.may_write(name);
                if is_set || !source.id.kind.built_in_labels().contains(&name) {
                    continue;
                }
                if is_shared && !is_tested && (name == "job" || source.id.kind == SourceKind::Files) {
                    source.set_label(name, value.clone());
                } else {
                    report_lost(&format!("`{}`", source.id), name, format!("set it in `{}.labels`", source.id));
                }
            }
        }
    }
}

/// Reports the built-in labels that the lines of files did not have before.
pub(super) fn report_added(conversion: &mut Conversion) {
    for set in conversion.graph.sources.all().iter().filter(|source| source.id.kind == SourceKind::Files) {
        let job = set.id.name.as_ref().filter(|_| set.label("job").is_none()).map(|name| format!("`job=\"{name}\"`"));
        let host = set.label("hostname").is_none().then(|| "`hostname`".to_owned());
        let added: Vec<String> = job.into_iter().chain(host).collect();
        if !added.is_empty() {
            let what = format!("its lines get further labels: {}", added.join(" and "));
            let fix = "check queries that compare whole streams";
            conversion.report.add(ItemStatus::Changed, Position::default(), &set.id.to_string(), what, fix);
        }
    }
}
