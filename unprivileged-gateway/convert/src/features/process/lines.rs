//! Converts the stages of `loki.process` and of Promtail's pipelines.
//!
//! This module converts the stages that select, drop, redact and label lines, and [`fields`] those that parse them.

use super::context::{Extracted, StageContext, label, report_changed_line};
use super::fields;
use super::pipeline::{OldStage, Pipeline, stored};
use super::{percent, selector};
use crate::conversion::{Conversion, SourceSection};
use crate::features::log_sources::marks::JOURNAL_JOB;
use crate::graph::{Action, META, SourceKind, Test, Tests, exactly, within};
use crate::unit;
use crate::value::{Setting, Text, Value, as_text};
use crate::yaml_output::{Map, Yaml};

/// `stream` belongs to each line, not to the file.
const STREAM: &str = "the label `stream` is kept unless it is removed from `logs.pods.labels`";

/// Returns the stages in an Alloy block (`stage.drop { }`) or in a Promtail list (`- drop: { }`).
pub(crate) fn stages(part: SourceSection<'_>) -> Vec<(&str, &Setting)> {
    let mut found = Vec::new();
    for entry in &part.body.0 {
        match (&entry.value, entry.name.strip_prefix("stage.")) {
            (_, Some(kind)) => found.push((kind, entry)),
            (Value::List(items), None) if entry.name == "stages" => {
                entry.mark_used();
                let inner = items.iter().filter_map(|item| item.value.body());
                found.extend(inner.flat_map(|body| &body.0).map(|entry| (entry.name.as_str(), entry)));
            }
            _ => {}
        }
    }
    found
}

/// Adds one stage to the pipeline, or reports why it cannot be converted. `part` is the component that contains it.
pub(crate) fn stage(
    conversion: &mut Conversion,
    part: SourceSection<'_>,
    kind: &str,
    entry: &Setting,
    context: &mut StageContext,
) {
    entry.mark_used();
    let empty = crate::value::Body::default();
    let inner = SourceSection { at: entry.at, body: entry.body().unwrap_or(&empty), ..part };
    let old = OldStage { at: entry.at, name: format!("the stage `{kind}`"), fix: instead_of(kind) };
    context.pipeline.old = old.clone();
    let before = (context.pipeline.step_count(), conversion.report.losses_reported);
    let done = match kind {
        _ if fields::KINDS.contains(&kind) => fields::convert(conversion, inner, kind, context),
        "drop" => drop(conversion, inner, context),
        "match" => chosen(conversion, inner, context),
        "replace" => replace(conversion, inner, context),
        "static_labels" => set(conversion, inner, context),
        "labeldrop" | "label_drop" => names(conversion, inner, entry, context).map(|mut names| {
            if names.iter().any(|name| name == "stream") {
                names.retain(|name| name != "stream");
                if !remove_stream(conversion, &context.pipeline) {
                    conversion.lost(inner, inner.at, STREAM, "list only the labels that you want in that key");
                }
            }
            // A label that no line has needs no removal.
            let labels: Vec<String> = names.iter().filter_map(|name| label(conversion, context, name).ok()).collect();
            if !labels.is_empty() {
                context.pipeline.act(Action::Delete(labels));
            }
        }),
        "labelallow" | "label_keep" => names(conversion, inner, entry, context).map(|mut names| {
            if !names.iter().any(|name| name == "stream") && !remove_stream(conversion, &context.pipeline) {
                conversion.changed(inner, STREAM, "list only the labels that you want in that key");
            }
            // `relabel` also sees structured metadata, which the old stage left alone.
            names.extend(context.pipeline.metadata_names().map(str::to_owned));
            context.pipeline.act(Action::Keep(names));
        }),
        "sampling" => sample(conversion, inner, context),
        "metrics" => {
            super::line_metrics::convert(conversion, inner, context);
            Ok(())
        }
        _ => Err("it has no equivalent in the gateway".to_owned()),
    };
    if done.is_ok() {
        let counted = "is not needed, because drops are counted under the name of the stage";
        conversion.finish(inner, &[("drop_counter_reason", counted), ("pipeline_name", "is not needed")]);
    }
    if let Err(why) = done {
        inner.body.mark_all_used();
        if ["output", "pack", "multiline", "luhn", "decolorize", "truncate"].contains(&kind) {
            context.altered = Some(kind.to_owned());
        }
        old.lost(conversion, part, &why);
    }
    let is_use = ["labels", "structured_metadata", "timestamp", "output", "template"].contains(&kind);
    if is_use && before == (context.pipeline.step_count(), conversion.report.losses_reported) {
        conversion.not_needed(inner, &format!("{} was merged into the stages around it", old.name));
    }
}

/// Removes `stream` from the labels of all pods. Returns false if some lines must keep it.
fn remove_stream(conversion: &mut Conversion, pipeline: &Pipeline) -> bool {
    if !pipeline.reaches_exactly_the_pods() {
        return false;
    }
    let pods = conversion.graph.sources.entry(SourceKind::Pods);
    let Some(Yaml::List(built_in)) = pods.section.keys.get("labels") else { return false };
    if !built_in.contains(&Yaml::text("stream")) {
        return true;
    }

    // The list may not be empty, so it gets a label that the rules write anyway.
    let written =
        ["namespace", "pod", "container", "job"].into_iter().find(|name| conversion.line_labels.contains(*name));
    let Some(written) = written else { return false };
    pods.keys().put("labels", Yaml::List(vec![Yaml::text(written)]));
    true
}

/// Returns the advice for a stage that is not converted.
fn instead_of(stage: &str) -> &'static str {
    match stage {
        "drop" | "match" | "sampling" | "limit" => "filter these lines in the application that writes them",
        "pattern" => "write the pattern as the `regex` of a `parse` stage in `process`",
        "template" => "compute the value at query time with `| label_format` or `| line_format`",
        "replace" | "luhn" => super::UNHIDDEN,
        "tenant" => crate::features::tenants::FIX,
        _ if fields::KINDS.contains(&stage) => "write a `parse` section manually, or do this at query time",
        _ => "check whether it is still needed",
    }
}

fn drop(conversion: &mut Conversion, part: SourceSection<'_>, context: &mut StageContext) -> Result<(), String> {
    let limits = limits(conversion, part)?;
    let sources: Vec<String> = conversion
        .texts(part, "source")
        .iter()
        .filter_map(Text::plain)
        .flat_map(|names| names.split(',').map(str::trim).map(str::to_owned).collect::<Vec<_>>())
        .filter(|name| !name.is_empty())
        .collect();
    let expression = conversion.plain(part, "expression").filter(|text| !text.is_empty());
    let value = conversion.plain(part, "value").filter(|text| !text.is_empty());
    // The expression is unanchored, as those for `line` are.
    let regex = expression.or(value.map(|value| format!("^{}$", exactly(&value))).filter(|_| !sources.is_empty()));
    if sources.len() > 1 && regex.is_some() {
        return Err("matching several joined values is not supported".to_owned());
    }
    let mut tests = Tests::new();
    if sources.is_empty() && (regex.is_some() || limits.is_empty()) {
        report_changed_line(conversion, part, context);
        tests.push(Test::new("line", regex.clone().ok_or("it has no expression")?));
    }
    for name in &sources {
        tests.push(match fields::field(conversion, context, name)? {
            Some(field) => {
                let test = Test::new(name, regex.as_deref().map_or_else(|| ".+".to_owned(), within));
                context.pipeline.test(conversion, part, &field, test)?
            }
            None => Test::new("line", regex.clone().unwrap_or_default()),
        });
    }
    if limits.is_empty() {
        context.pipeline.act(Action::Drop(tests));
        return Ok(());
    }

    let mut keys = Map::default();
    keys.put("drop", Yaml::text(limits.join(" and ")));
    let outer = context.pipeline.chosen.len();
    context.pipeline.chosen.extend(tests);
    context.pipeline.act(Action::Ottl(keys));
    context.pipeline.chosen.truncate(outer);
    Ok(())
}

/// Returns the conditions in OTTL for `older_than` and `longer_than` of a stage `drop`.
fn limits(conversion: &mut Conversion, part: SourceSection<'_>) -> Result<Vec<String>, String> {
    let mut given = |name: &str| conversion.plain(part, name).filter(|it| !it.is_empty() && !it.starts_with('0'));
    let mut conditions = Vec::new();
    if let Some(age) = given("older_than") {
        let nanoseconds = unit::nanoseconds(&age);
        let seconds = nanoseconds.ok_or("its `older_than` is not a duration")?.div_ceil(1_000_000_000);
        conditions.push(format!("log.time < Now() - Duration(\"{seconds}s\")"));
    }
    if let Some(length) = given("longer_than") {
        let bytes = unit::bytes(&length).ok_or("its `longer_than` is not a size")?;
        conditions.push(format!("Len(log.body) > {bytes}"));
    }
    Ok(conditions)
}

fn chosen(conversion: &mut Conversion, part: SourceSection<'_>, context: &mut StageContext) -> Result<(), String> {
    let selector = conversion.plain(part, "selector").ok_or("it has no selector")?;
    let mut tests = Tests::new();
    for test in selector::read(&selector).map_err(|why| format!("its selector {why}"))? {
        if test.field == "line" {
            report_changed_line(conversion, part, context);
            tests.push(test);
        } else {
            let label = stored(&label(conversion, context, &test.field)?);
            if label[0].path == "job" && context.pipeline.sources.has(SourceKind::Journal) {
                let what = "its condition on `job` takes that label to be empty on journal entries";
                conversion.changed(part, what, format!("if it is meant for them, test `{JOURNAL_JOB}` instead"));
            }
            tests.push(context.pipeline.test(conversion, part, &label, test)?);
        }
    }
    if conversion.plain(part, "action").as_deref() == Some("drop") {
        context.pipeline.act(Action::Drop(tests));
        return Ok(());
    }
    let outer = context.pipeline.chosen.len();
    let first = context.pipeline.step_count();
    let templated = context.templated.len();
    context.pipeline.chosen.extend_from_slice(&tests);
    for (kind, entry) in stages(part) {
        stage(conversion, part, kind, entry, context);
    }
    context.pipeline.chosen.truncate(outer);
    for name in context.templated.split_off(templated) {
        context.extracted.insert(name, Extracted::Conditional);
    }
    if let Some(field) = context.pipeline.changed_between(first, &tests) {
        let what =
            format!("each of its stages tests the selector again, after an earlier one may have changed `{field}`");
        conversion.changed(part, what, "check that the selector still matches");
    }
    Ok(())
}

fn replace(conversion: &mut Conversion, part: SourceSection<'_>, context: &mut StageContext) -> Result<(), String> {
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
    report_changed_line(conversion, part, context);
    if hash {
        conversion.changed(part, "hashes differ from the previous ones, but equal values still have equal hashes", "");
    }
    let with = (!hash).then(|| format!("{before}{text}{after}"));
    context.pipeline.act(Action::Redact { field: "line".to_owned(), regex, with, hash });
    Ok(())
}

/// Returns the literal text before and after the only capture group. Alloy replaces only the group, but `redact`
/// replaces the whole match, so that text has to be part of the replacement.
fn around(regex: &str) -> Option<(String, String)> {
    let (plain, regex) = regex.strip_prefix("(?i)").map_or((true, regex), |rest| (false, rest));
    let mut sides = [String::new(), String::new()];
    let mut side = 0;
    let mut depth = 0_usize;
    let mut class = false;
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
                side = 1;
                depth += 1;
            }
            ')' => depth = depth.checked_sub(1)?,
            _ if depth > 0 => {}
            '^' if at == 0 => {}
            '$' if chars.peek().is_none() => {}
            c if META.contains(c) => return None,
            c => sides[side].push(c),
        }
    }
    let [before, after] = sides;
    // If the match ignores case, the original spelling of the text is unknown.
    let known = plain || !format!("{before}{after}").contains(char::is_alphabetic);
    (side == 1 && depth == 0 && known).then_some((before, after))
}

fn set(conversion: &mut Conversion, part: SourceSection<'_>, context: &mut StageContext) -> Result<(), String> {
    let values = part.below("values").unwrap_or(part);
    for label in &values.body.0 {
        let Some(text) = conversion.read(values, label) else { continue };
        context.pipeline.set(conversion, &label.name, text)?;
    }
    Ok(())
}

/// Returns the label names in Alloy's `values`, or in Promtail's list.
fn names(
    conversion: &mut Conversion,
    part: SourceSection<'_>,
    entry: &Setting,
    context: &StageContext,
) -> Result<Vec<String>, String> {
    let texts = match &entry.value {
        Value::List(items) => items.iter().filter_map(|item| as_text(&item.value)).collect(),
        _ => conversion.texts(part, "values"),
    };
    let names: Vec<String> = texts.iter().filter_map(Text::plain).map(str::to_owned).collect();
    match names.iter().find(|name| context.fixed.contains(*name)) {
        Some(name) => Err(format!("`{name}` is set at the destination, after all stages")),
        None if names.is_empty() => Err("it lists no labels".to_owned()),
        None => Ok(names),
    }
}

fn sample(conversion: &mut Conversion, part: SourceSection<'_>, context: &mut StageContext) -> Result<(), String> {
    let rate: f64 = conversion.plain(part, "rate").and_then(|rate| rate.parse().ok()).ok_or("it has no valid rate")?;
    let share = percent(rate * 100.0).ok_or("its rate is not between 0 and 1")?;
    context.pipeline.act(Action::Sample(share));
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
        for (regex, wanted) in &all {
            assert_eq!(shown(regex).as_deref(), *wanted, "{regex}");
        }
    }
}
