//! Converts the stages of `loki.process` and of Promtail's pipelines.
//!
//! Dropping, redaction and removal of labels are converted. Extraction of fields is not supported and is reported.

use super::{Action, Tests, exactly, percent, put, selector, within};
use crate::conversion::{Conversion, SourceSection};
use crate::log_sources::instead_of;
use crate::value::{Setting, Text, Value};
use crate::yaml_output::{Map, Yaml};
use std::collections::BTreeSet;

/// The state of the pipeline at one of its stages.
#[derive(Clone, Debug, Default)]
pub(crate) struct StageContext {
    /// The prefix for the names of stages.
    pub(crate) stem: String,
    /// The conditions of the lines that reach this point.
    pub(crate) chosen: Tests,
    /// The labels that are set at the destination, after all stages.
    pub(crate) fixed: BTreeSet<String>,
    /// Whether the old pipeline had wrapped the lines in JSON at this point, which the gateway does not do.
    pub(crate) wrapped: bool,
    /// The last unsupported stage that changed lines.
    pub(crate) altered: Option<String>,
    /// Whether an earlier stage extracted fields from lines.
    pub(crate) has_extracted_fields: bool,
}

/// The labels that lines have when stages run, and that have the same name in both programs.
pub(crate) const KNOWN: [&str; 9] =
    ["namespace", "pod", "container", "app", "job", "stream", "filename", "container_runtime", "hostname"];

/// The labels that have another name in the gateway.
const RENAMED: [(&str, &str); 5] = [
    ("unit", "systemd.unit"),
    ("service_name", "service.name"),
    ("k8s_namespace_name", "namespace"),
    ("k8s_pod_name", "pod"),
    ("k8s_container_name", "container"),
];

/// `stream` belongs to each line, not to the file.
const STREAM: &str = "the label `stream` is kept unless it is removed from `logs.pods.labels`";

/// Returns the stages in an Alloy block (`stage.drop { }`) or in a Promtail list (`- drop: { }`).
pub(crate) fn stages(part: SourceSection<'_>) -> Vec<(&str, &Setting)> {
    let mut found = Vec::new();
    for entry in &part.body.0 {
        match (&entry.value, entry.name.strip_prefix("stage.")) {
            (_, Some(kind)) => found.push((kind, entry)),
            (Value::List(items), None) if entry.name == "stages" => {
                let inner = items.iter().filter_map(|item| item.value.body());
                found.extend(inner.flat_map(|body| &body.0).map(|entry| (entry.name.as_str(), entry)));
            }
            _ => {}
        }
    }
    found
}

/// Writes one stage, or reports why it cannot be converted. `part` is the component that contains the stage.
pub(crate) fn stage(
    conversion: &mut Conversion,
    part: SourceSection<'_>,
    kind: &str,
    entry: &Setting,
    pipeline: &mut StageContext,
) {
    entry.mark_used();
    let empty = crate::value::Body::default();
    let inner = SourceSection { at: entry.at, body: entry.body().unwrap_or(&empty), ..part };
    let done = match kind {
        "cri" | "docker" => Ok(()),
        "drop" => drop(conversion, inner, pipeline),
        "match" => chosen(conversion, inner, pipeline),
        "replace" => replace(conversion, inner, pipeline),
        "static_labels" => set(conversion, inner, pipeline),
        "labeldrop" | "label_drop" => names(conversion, inner, entry, pipeline).and_then(|names| {
            if names.iter().any(|name| name == "stream") {
                return Err(STREAM.to_owned());
            }
            // A label that no line has needs no removal.
            let fields: Vec<String> =
                names.iter().filter_map(|name| field(conversion, inner, pipeline, name).ok()).collect();
            if fields.is_empty() {
                Ok(())
            } else {
                write_label_stage(conversion, inner, pipeline, &Action::Delete(fields))
            }
        }),
        "labelallow" | "label_keep" => names(conversion, inner, entry, pipeline).and_then(|names| {
            if !names.iter().any(|name| name == "stream") {
                conversion.changed(inner, STREAM, "list only the labels that you want in that key");
            }
            let mut rule = Map::default();
            rule.put("action", Yaml::word("labelkeep"));
            rule.put("regex", Yaml::text(names.iter().map(|name| exactly(name)).collect::<Vec<_>>().join("|")));
            write_label_stage(conversion, inner, pipeline, &Action::Relabel(vec![rule.into()]))
        }),
        "sampling" => sample(conversion, inner, pipeline),
        _ => {
            match kind {
                "json" | "logfmt" | "regex" | "pattern" | "labels" | "eventlogmessage" => {
                    pipeline.has_extracted_fields = true
                }
                "output" | "template" | "pack" | "multiline" | "luhn" | "decolorize" | "truncate" => {
                    pipeline.altered = Some(kind.to_owned())
                }
                _ => {}
            }
            Err("it has no equivalent in the gateway".to_owned())
        }
    };
    inner.body.mark_all_read();
    if let Err(why) = done {
        conversion.lost(part, entry.at, format!("the stage `{kind}` was not converted: {why}"), instead_of(kind));
    }
}

/// Returns the name by which the stages of `process` refer to a label.
fn field(
    conversion: &mut Conversion,
    part: SourceSection<'_>,
    pipeline: &StageContext,
    label: &str,
) -> Result<String, String> {
    if pipeline.fixed.contains(label) {
        return Err(format!("`{label}` is set at the destination, after all stages"));
    }
    if label == "level" {
        conversion.changed(
            part,
            "`level` is the level that the gateway detects in a line",
            "check that it detects the same levels",
        );
        return Ok("level".to_owned());
    }
    let files = match conversion.out.get("logs") {
        Some(Yaml::Map(logs)) => logs.get("files").is_some_and(|files| has_label(files, label)),
        _ => false,
    };
    if files || KNOWN.contains(&label) || conversion.pod_metadata.is_log_label(label) {
        return Ok(label.to_owned());
    }
    if let Some((_, ours)) = RENAMED.iter().find(|(theirs, _)| *theirs == label) {
        return Ok((*ours).to_owned());
    }
    Err(if pipeline.has_extracted_fields {
        format!("`{label}` is extracted from the line, which is not supported")
    } else {
        format!("lines do not have the label `{label}` in the gateway")
    })
}

/// Whether a set of files has this label.
fn has_label(files: &Yaml, label: &str) -> bool {
    let Yaml::Map(sets) = files else { return false };
    sets.entries().any(|(_, set)| match set {
        Yaml::Map(set) => matches!(set.get("labels"), Some(Yaml::Map(labels)) if labels.has(label)),
        _ => false,
    })
}

/// Reports if an expression now sees a different line than the old stage did.
fn report_changed_line(conversion: &mut Conversion, part: SourceSection<'_>, pipeline: &StageContext) {
    if pipeline.wrapped {
        let fix = "check whether the expression refers to the surrounding JSON";
        conversion.changed(part, "its expression is matched against the log body, without the JSON around it", fix);
    }
    if let Some(stage) = &pipeline.altered {
        let what =
            format!("its expression is matched against the original line, not the output of the stage `{stage}`");
        conversion.changed(part, what, "check that it still matches");
    }
}

fn write(
    conversion: &mut Conversion,
    part: SourceSection<'_>,
    pipeline: &StageContext,
    action: &Action,
) -> Result<(), String> {
    match put(conversion, part, &pipeline.stem, "logs", &pipeline.chosen, action) {
        true => Ok(()),
        false => Err("it has too many conditions on one label".to_owned()),
    }
}

/// Writes a stage that changes labels, which all lines of a file share.
fn write_label_stage(
    conversion: &mut Conversion,
    part: SourceSection<'_>,
    pipeline: &StageContext,
    action: &Action,
) -> Result<(), String> {
    match pipeline.chosen.iter().find(|(field, _)| ["line", "level", "stream"].contains(&field.as_str())) {
        Some((field, _)) => Err(format!("labels cannot be changed for only the lines of a file that match `{field}`")),
        None => write(conversion, part, pipeline, action),
    }
}

fn drop(conversion: &mut Conversion, part: SourceSection<'_>, pipeline: &StageContext) -> Result<(), String> {
    for (name, what) in [("older_than", "age"), ("longer_than", "length")] {
        let given = conversion.plain(part, name).filter(|value| !value.is_empty() && !value.starts_with('0'));
        if given.is_some() {
            return Err(format!("lines cannot be selected by their {what}"));
        }
    }
    let sources: Vec<String> = conversion
        .texts(part, "source")
        .iter()
        .filter_map(Text::plain)
        .flat_map(|names| names.split(',').map(str::trim).map(str::to_owned).collect::<Vec<_>>())
        .filter(|name| !name.is_empty())
        .collect();
    let expression = conversion.plain(part, "expression").filter(|text| !text.is_empty());
    let value = conversion.plain(part, "value").filter(|text| !text.is_empty());
    let regex = expression.as_deref().map(within).or(value.as_deref().map(exactly));
    let tests = match (&sources[..], regex) {
        ([], _) => {
            report_changed_line(conversion, part, pipeline);
            vec![("line".to_owned(), expression.ok_or("it has no expression")?)]
        }
        (sources, None) => {
            let there = |name: &String| Ok((field(conversion, part, pipeline, name)?, ".+".to_owned()));
            sources.iter().map(there).collect::<Result<_, String>>()?
        }
        ([only], Some(regex)) => vec![(field(conversion, part, pipeline, only)?, regex)],
        _ => return Err("matching several joined values is not supported".to_owned()),
    };
    write(conversion, part, pipeline, &Action::Drop(tests))
}

fn chosen(conversion: &mut Conversion, part: SourceSection<'_>, pipeline: &mut StageContext) -> Result<(), String> {
    let selector = conversion.plain(part, "selector").ok_or("it has no selector")?;
    let mut tests = Tests::new();
    for (label, regex) in selector::read(&selector).map_err(|why| format!("its selector {why}"))? {
        let is_line = label == "line";
        tests.push((if is_line { label } else { field(conversion, part, pipeline, &label)? }, regex));
        if is_line {
            report_changed_line(conversion, part, pipeline);
        }
    }
    if conversion.plain(part, "action").as_deref() == Some("drop") {
        return write(conversion, part, pipeline, &Action::Drop(tests));
    }
    let mut inner = StageContext { chosen: [pipeline.chosen.clone(), tests].concat(), ..pipeline.clone() };
    let all = stages(part);
    let replaced = all.iter().rev().skip(1).any(|(kind, _)| *kind == "replace");
    if replaced && inner.chosen.iter().any(|(field, _)| field == "line") {
        let what = "stages after `replace` are selected by the line as it is after the replacement";
        conversion.changed(part, what, "check that the selector still matches");
    }
    for (kind, entry) in all {
        stage(conversion, part, kind, entry, &mut inner);
    }
    // A change to some lines may affect any line that reaches later stages.
    (pipeline.altered, pipeline.has_extracted_fields) = (inner.altered, inner.has_extracted_fields);
    Ok(())
}

fn replace(conversion: &mut Conversion, part: SourceSection<'_>, pipeline: &StageContext) -> Result<(), String> {
    if conversion.plain(part, "source").is_some_and(|source| !source.is_empty()) {
        return Err("it changes an extracted value instead of the line".to_owned());
    }
    let regex = conversion.plain(part, "expression").ok_or("it has no expression")?;
    let text = conversion.plain(part, "replace").unwrap_or_default();
    let (before, after) =
        around(&regex).ok_or("its expression must have exactly one capture group, with only literal text around it")?;
    let hash = text.contains("Hash") && before.is_empty() && after.is_empty();
    if text.contains("{{") && !hash {
        return Err("its replacement is a template".to_owned());
    }
    report_changed_line(conversion, part, pipeline);
    if hash {
        conversion.changed(part, "hashes differ from the previous ones, but equal values still have equal hashes", "");
    }
    let with = (!hash).then(|| format!("{before}{text}{after}"));
    write(conversion, part, pipeline, &Action::Redact { field: "line".to_owned(), regex, with, hash })
}

/// Returns the literal text before and after the only capture group. Alloy replaces only the group, but `redact`
/// replaces the whole match, so that text has to be part of the replacement.
fn around(regex: &str) -> Option<(String, String)> {
    let (plain, regex) = regex.strip_prefix("(?i)").map_or((true, regex), |rest| (false, rest));
    let mut sides = [String::new(), String::new()];
    let (mut side, mut depth, mut class) = (0, 0_usize, false);
    let mut chars = regex.char_indices().peekable();
    while let Some((at, c)) = chars.next() {
        match c {
            '\\' => {
                let (_, next) = chars.next()?;
                match depth {
                    0 if next == 'b' => {}
                    0 if next.is_alphanumeric() => return None,
                    0 => sides[side].push(next),
                    _ => {}
                }
            }
            ']' if class => class = false,
            _ if class => {}
            '[' if depth > 0 => class = true,
            '(' => {
                let captures = !regex[at..].starts_with("(?") || regex[at..].starts_with("(?P<");
                if captures == (depth > 0) || side == 1 && depth == 0 {
                    return None;
                }
                (side, depth) = (1, depth + 1);
            }
            ')' => depth = depth.checked_sub(1)?,
            _ if depth > 0 => {}
            '^' if at == 0 => {}
            '$' if chars.peek().is_none() => {}
            c if super::META.contains(c) => return None,
            c => sides[side].push(c),
        }
    }
    let [before, after] = sides;
    // If the match ignores case, the original spelling of the text is unknown.
    let known = plain || !format!("{before}{after}").contains(char::is_alphabetic);
    (side == 1 && depth == 0 && known).then_some((before, after))
}

/// Converts static labels for the lines of a selector.
fn set(conversion: &mut Conversion, part: SourceSection<'_>, pipeline: &StageContext) -> Result<(), String> {
    let values = part.below("values").unwrap_or(part);
    for label in &values.body.0 {
        let Some(text) = conversion.read(values, label) else { continue };
        if crate::value::looks_secret(&label.name) {
            return Err(format!("`{}` may be a secret and was not copied", label.name));
        }
        write_label_stage(conversion, part, pipeline, &Action::Set(label.name.clone(), text))?;
    }
    Ok(())
}

/// Returns the label names in Alloy's `values`, or in Promtail's list.
fn names(
    conversion: &mut Conversion,
    part: SourceSection<'_>,
    entry: &Setting,
    pipeline: &StageContext,
) -> Result<Vec<String>, String> {
    let texts = match &entry.value {
        Value::List(items) => items.iter().filter_map(|item| crate::conversion::as_text(&item.value)).collect(),
        _ => conversion.texts(part, "values"),
    };
    let names: Vec<String> = texts.iter().filter_map(Text::plain).map(str::to_owned).collect();
    match names.iter().find(|name| pipeline.fixed.contains(*name)) {
        Some(name) => Err(format!("`{name}` is set at the destination, after all stages")),
        None if names.is_empty() => Err("it lists no labels".to_owned()),
        None => Ok(names),
    }
}

fn sample(conversion: &mut Conversion, part: SourceSection<'_>, pipeline: &StageContext) -> Result<(), String> {
    let rate: f64 = conversion.plain(part, "rate").and_then(|rate| rate.parse().ok()).ok_or("it has no valid rate")?;
    let share = percent(rate * 100.0).ok_or("its rate is not between 0 and 1")?;
    write(conversion, part, pipeline, &Action::Sample(share))?;
    conversion.changed(part, "lines are sampled by their content instead of randomly", "");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_around_the_only_group_is_written_again() {
        let shown = |regex: &str| around(regex).map(|(before, after)| format!("{before}_{after}"));
        let all = [
            (r"(\d{16})", Some("_")),
            (r"password=(\S+)", Some("password=_")),
            (r"\bkey\.x: (?P<v>[^(;]+);", Some("key.x: _;")),
            (r"^(a|b)$", Some("_")),
            (r"(a)(b)", None),
            (r"((a)b)", None),
            (r"a+(b)", None),
            (r"(b)+", None),
            (r"\d(b)", None),
            ("ab", None),
            ("(a", None),
            ("(?i)(a)", Some("_")),
            ("(?i)key=(a)", None),
        ];
        all.iter().for_each(|(regex, wanted)| assert_eq!(shown(regex).as_deref(), *wanted, "{regex}"));
    }
}
