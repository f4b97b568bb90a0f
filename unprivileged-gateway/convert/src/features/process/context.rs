//! The state of a pipeline of Alloy or Promtail at one of its stages, and the names that labels have there.

use super::choice::Branch;
use super::pipeline::{Field, Pipeline};
use crate::conversion::{Conversion, SourceSection};
use crate::features::log_sources::marks::JOURNAL_JOB;
use crate::graph::SourceKind;
use std::collections::{BTreeMap, BTreeSet};

/// The state of the pipeline at one of its stages.
pub(crate) struct StageContext {
    pub(crate) pipeline: Pipeline,
    /// The labels that are set at the destination, after all stages.
    pub(crate) fixed: BTreeSet<String>,
    /// Whether the old pipeline had wrapped the lines in JSON at this point, which the gateway does not do.
    pub(crate) wrapped: bool,
    /// Whether the lines are the entries of the stage `line`, whose labels have the names that they had before.
    pub(crate) has_entries: bool,
    /// The last unsupported stage that changed lines.
    pub(super) altered: Option<String>,
    /// The values that earlier stages extracted, by their names in the old pipeline.
    pub(super) extracted: BTreeMap<String, Extracted>,
    /// The names in `extracted` that are valid only inside the current `match`.
    pub(super) templated: Vec<String>,
}

impl StageContext {
    pub(crate) fn new(pipeline: Pipeline) -> StageContext {
        let (fixed, extracted, templated) = Default::default();
        StageContext { pipeline, fixed, wrapped: false, has_entries: false, altered: None, extracted, templated }
    }
}

/// What a name in the old pipeline's map of extracted values stands for.
#[derive(Clone)]
pub(super) enum Extracted {
    Field(Field),
    /// A field in another case, with the relabelling action that produces it.
    Recased(Field, &'static str),
    Constant(String),
    /// One of several constants, which the values of fields choose. `None` stands for the line.
    Chosen(Vec<Branch<Option<Field>>>, String),
    /// The text that a container runtime wrapped, which is the line.
    Line,
    /// The time that a container runtime recorded, which is the time of the line.
    RuntimeTime,
    /// The result of a template that only the lines of an earlier `match` passed.
    Conditional,
}

/// The labels that lines have when stages run, and that have the same name in both programs.
const KNOWN: [&str; 9] =
    ["namespace", "pod", "container", "app", "job", "stream", "filename", "container_runtime", "hostname"];

/// The labels of journal entries that stages see under another name.
const OF_JOURNAL: [(&str, &str); 2] = [("job", JOURNAL_JOB), ("unit", "systemd.unit")];

/// The labels that have another name in the gateway.
const RENAMED: [(&str, &str); 5] = [
    OF_JOURNAL[1],
    ("service_name", "service.name"),
    ("k8s_namespace_name", "namespace"),
    ("k8s_pod_name", "pod"),
    ("k8s_container_name", "container"),
];

/// Returns the name by which the stages of `process` refer to a label.
pub(super) fn label(conversion: &Conversion, context: &StageContext, name: &str) -> Result<String, String> {
    if context.fixed.contains(name) {
        return Err(format!("`{name}` is set at the destination, after all stages"));
    }
    let sources = &context.pipeline.sources;
    if let Some((_, ours)) = OF_JOURNAL.iter().find(|(theirs, _)| *theirs == name && sources.are_journals()) {
        return Ok((*ours).to_owned());
    }
    if name == "level" || is_label(conversion, name) {
        return Ok(name.to_owned());
    }
    match RENAMED
        .iter()
        .find(|(theirs, _)| *theirs == name)
        .filter(|_| !sources.has(SourceKind::Push) && !context.has_entries)
    {
        Some((_, ours)) => Ok((*ours).to_owned()),
        None if conversion.has_unknown_labels => Ok(name.to_owned()),
        None => Err(format!("lines do not have the label `{name}` in the gateway")),
    }
}

/// Returns whether some lines have a label of this name in the stages that are written next.
pub(crate) fn is_label(conversion: &Conversion, name: &str) -> bool {
    KNOWN.contains(&name)
        || conversion.line_labels.contains(name)
        || crate::features::kubernetes::metadata::is_log_label(&conversion.graph, name)
        || conversion.graph.sources.labelled().any(|source| source.label(name).is_some())
}

/// Reports if an expression now sees a different line than the old stage did.
pub(super) fn report_changed_line(conversion: &mut Conversion, part: SourceSection<'_>, context: &StageContext) {
    if context.wrapped {
        let fix = "check whether the expression refers to the surrounding JSON";
        conversion.changed(part, "its expression is matched against the log body, without the JSON around it", fix);
    }
    if let Some(stage) = &context.altered {
        let what =
            format!("its expression is matched against the original line, not the output of the stage `{stage}`");
        conversion.changed(part, what, "check that it still matches");
    }
}
