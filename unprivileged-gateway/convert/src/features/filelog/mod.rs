//! Converts the `filelog` receiver of the OpenTelemetry Collector, which Alloy has as `otelcol.receiver.filelog`.
//!
//! Its files become one set below `logs.files`, or the logs of pods. The condition that selects a receiver's lines
//! depends on all other sources, so [`files`] is called for every receiver before [`pipeline`] is.

mod expression;
mod operators;

use crate::conversion::{Conversion, SourceSection};
use crate::features::log_files;
use crate::features::log_sources::Sources;
use crate::features::process::pipeline::{OldStage, Pipeline};
use crate::graph::{FileSelection, SourceKind};
use crate::pod_sources::Reader;
use crate::value::Text;
use crate::yaml_output::{Map, Yaml};

/// The receiver's names in the Collector.
pub(crate) const KINDS: [&str; 2] = ["filelog", "file_log"];

const IRRELEVANT: [(&str, &str); 15] = [
    ("include_file_path", "is replaced by the label `filename`"),
    ("include_file_name", "is replaced by the label `filename`"),
    ("include_file_path_resolved", "is replaced by the label `filename`"),
    ("include_file_name_resolved", "is replaced by the label `filename`"),
    ("preserve_leading_whitespaces", "is always enabled"),
    ("preserve_trailing_whitespaces", "is always enabled"),
    ("storage", "is not needed"),
    ("poll_interval", "is not needed"),
    ("fingerprint_size", "is not needed"),
    ("initial_buffer_size", "is not needed"),
    ("max_concurrent_files", "is not needed"),
    ("force_flush_period", "is not needed"),
    ("max_log_size", "is replaced by the line limit of each destination"),
    ("retry_on_failure", "is not needed, because the backlog is on disk"),
    ("debug_metrics", "is not needed"),
];

const DIFFERENCES: [&str; 3] = [
    "its records have no scope and no observed time, and those without a time get the time of reading",
    "`log.file.path` moves to the resource, as does `log.iostream`, and `log.file.name` and `logtag` are omitted",
    "its resources also get `service.name` and `host.name`, or `k8s.node.name` for a pod",
];

/// Converts the settings that select files. `stem` names their set.
pub(crate) fn files(conversion: &mut Conversion, part: SourceSection<'_>, stem: &str) -> Sources {
    let mut patterns = |name: &str| {
        let texts = conversion.texts(part, name);
        let plain: Vec<String> = texts.iter().filter_map(Text::plain).map(str::to_owned).collect();
        if plain.len() < texts.len() {
            let what = format!("a pattern in `{name}` contains a variable, which is not supported there");
            conversion.lost(part, part.at, what, "add it to the probe's flags manually");
        }
        plain
    };
    let include = patterns("include");
    let exclude = patterns("exclude");
    let from_end = conversion.plain(part, "start_at").as_deref() != Some("beginning");
    let max_age = log_files::max_age(conversion, part, "exclude_older_than");
    for what in DIFFERENCES {
        conversion.changed(part, what, "");
    }
    let selection = FileSelection { include, exclude, from_end, max_age };
    log_files::add(conversion, part, part.at, selection, Map::default(), stem, Reader::Collector)
}

/// Converts what the receiver does to its lines. `is_own` says that no other receiver reads the same sources.
pub(crate) fn pipeline(
    conversion: &mut Conversion,
    part: SourceSection<'_>,
    stem: String,
    sources: Sources,
    is_own: bool,
) -> Pipeline {
    let mut pipeline = Pipeline::new(conversion, stem, sources, is_own);
    let old = |at, name: &str| OldStage { at, name: format!("`{name}`"), fix: "add it to gateway.yaml manually" };
    if let Some(multiline) = part.below("multiline") {
        pipeline.old = old(multiline.at, "multiline");
        if let Err(why) = join(conversion, part, multiline, &mut pipeline) {
            multiline.body.mark_all_used();
            pipeline.old.lost(conversion, part, &why);
        }
    }
    for name in ["attributes", "resource"] {
        let Some(map) = part.below(name) else { continue };
        for entry in &map.body.0 {
            pipeline.old = old(entry.at, name);
            let Some(value) = conversion.read(map, entry) else { continue };
            if let Err(why) = pipeline.set(conversion, &entry.name, value) {
                pipeline.old.lost(conversion, part, &why);
            }
        }
    }
    operators::convert(conversion, part, &mut pipeline);
    let is_preserved = |name: &str| {
        let value = part.body.peek(name).and_then(|entry| crate::value::as_text(&entry.value));
        value.is_some_and(|value| value.plain().and_then(crate::yaml_input::flag) == Some(true))
    };
    let is_trimmed = !["preserve_leading_whitespaces", "preserve_trailing_whitespaces"].into_iter().all(is_preserved);
    if is_trimmed && pipeline.sources.has(SourceKind::Files) {
        conversion.changed(part, "spaces at the start and the end of a line are kept", "");
    }
    conversion.finish(part, &IRRELEVANT);
    pipeline
}

fn join(
    conversion: &mut Conversion,
    receiver: SourceSection<'_>,
    part: SourceSection<'_>,
    pipeline: &mut Pipeline,
) -> Result<(), String> {
    let regex = conversion.plain(part, "line_start_pattern").filter(|regex| !regex.is_empty());
    let regex = regex.ok_or("a record can be recognised by its first line, but not by its last")?;
    if pipeline.sources.has_pods() {
        return Err("its pattern matches the container runtime's format, which the gateway decodes first".to_owned());
    }
    if !regex.starts_with('^') {
        conversion.changed(part, "a record starts at the beginning of the line that contains the pattern", "");
    }
    if conversion.flag(part, "omit_pattern") == Some(true) {
        let fix = "remove it with a `redact` stage in `process`";
        conversion.lost(part, part.at, "`omit_pattern` is not supported, so records keep the matched text", fix);
    }
    let mut out = Map::default();
    out.put("first_line", Yaml::text(regex));
    out.put("wait", Yaml::word("500ms"));
    out.put("max_bytes", Yaml::word("1MiB"));
    conversion.put_duration(receiver, "force_flush_period", &mut out, "wait");
    conversion.put_size(receiver, "max_log_size", &mut out, "max_bytes");
    join_with_limits(conversion, part, out, pipeline)
}

/// Joins lines, and reports the limits that the Collector did not have. There, 0 means no limit.
fn join_with_limits(
    conversion: &mut Conversion,
    part: SourceSection<'_>,
    mut settings: Map,
    pipeline: &mut Pipeline,
) -> Result<(), String> {
    let mut defaults = Vec::new();
    for (key, zero, default) in [("wait", "0s", "3s"), ("max_lines", "0", "1000"), ("max_bytes", "0B", "256KiB")] {
        if settings.get(key).is_none_or(|value| *value == Yaml::word(zero)) {
            settings.remove(key);
            defaults.push(format!("`{key}: {default}`"));
        }
    }
    pipeline.join(conversion, part, settings)?;
    if !defaults.is_empty() {
        let what = format!("joining lines is limited by {}", defaults.join(" and "));
        conversion.changed(part, what, "raise the limit in `multiline` if records are larger");
    }
    Ok(())
}
