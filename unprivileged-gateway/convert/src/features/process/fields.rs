//! Converts the stages of Alloy and Promtail that extract fields from a line, use such fields, or join lines.
//!
//! Limitations: an expression of `json` must be a plain path, and a `template` must be a constant, a copy, a change
//! of case or a choice among constants.

use super::choice::{self, Branch, Comparison};
use super::context::{Extracted, StageContext, label, report_changed_line};
use super::layouts;
use super::parser::groups;
use super::pipeline::{Field, ValueOrigin, stored};
use crate::conversion::{Conversion, SourceSection};
use crate::features::tenants;
use crate::graph::{Action, Format, Role, SourceKind, TenantValue, Test, within};
use crate::names::is_identifier;
use crate::value::{Text, Value};
use crate::yaml_output::{Map, Yaml};

/// The labels whose value Loki takes as the level.
const LEVEL_LABELS: [&str; 4] = ["level", "lvl", "severity", "detected_level"];

/// The functions of templates that change the case, and the relabelling actions that do the same.
const CASES: [(&str, &str); 4] =
    [("ToLower", "lowercase"), ("lower", "lowercase"), ("ToUpper", "uppercase"), ("upper", "uppercase")];

/// The result of converting a stage. The error says why it is lost.
type Done = Result<(), String>;

/// The kinds of stages that [`convert`] knows.
pub(super) const KINDS: [&str; 13] = [
    "cri",
    "docker",
    "json",
    "logfmt",
    "regex",
    "labels",
    "structured_metadata",
    "non_indexed_labels",
    "timestamp",
    "output",
    "multiline",
    "template",
    "tenant",
];

/// Converts a stage whose kind is one of [`KINDS`].
pub(super) fn convert(
    conversion: &mut Conversion,
    part: SourceSection<'_>,
    kind: &str,
    context: &mut StageContext,
) -> Done {
    match kind {
        "cri" | "docker" => unwrap(conversion, part, kind, context),
        "json" | "logfmt" | "regex" => parse(conversion, part, kind, context),
        "timestamp" => timestamp(conversion, part, context),
        "output" => output(conversion, part, context),
        "multiline" => multiline(conversion, part, context),
        "template" => template(conversion, part, context),
        "tenant" => tenant(conversion, part, context),
        _ => store(conversion, part, kind, context),
    }
}

/// Looks a name up. The old programs start their map of extracted values with the labels.
fn extracted(conversion: &Conversion, context: &StageContext, name: &str) -> Result<Extracted, String> {
    match context.extracted.get(name) {
        Some(Extracted::Conditional) => Err(format!("a template in a `match` changed `{name}` for only some lines")),
        Some(found) => Ok(found.clone()),
        None => match label(conversion, context, name) {
            Ok(label) => Ok(Extracted::Field(stored(&label))),
            Err(why) => Err(format!("no converted stage extracts `{name}`, and {why}")),
        },
    }
}

/// Returns the field that a name stands for, or `None` for the line.
pub(super) fn field(conversion: &Conversion, context: &StageContext, name: &str) -> Result<Option<Field>, String> {
    match extracted(conversion, context, name)? {
        Extracted::Field(field) => Ok(Some(field)),
        Extracted::Line => Ok(None),
        Extracted::RuntimeTime => Err(format!("`{name}` of the container runtime can only be the time")),
        _ => Err(format!("`{name}` is the result of a template, which can only become a label")),
    }
}

fn source(conversion: &mut Conversion, part: SourceSection<'_>) -> Option<String> {
    conversion.plain(part, "source").filter(|name| !name.is_empty())
}

/// Returns the entries of a map of names, in which an empty value stands for its key.
fn pairs(conversion: &mut Conversion, map: Option<SourceSection<'_>>) -> Vec<(String, String)> {
    let Some(map) = map else { return Vec::new() };
    let pair = |entry: &crate::value::Setting| {
        let value = conversion.plain(map, &entry.name).filter(|value| !value.is_empty());
        (entry.name.clone(), value.unwrap_or_else(|| entry.name.clone()))
    };
    map.body.0.iter().map(pair).collect()
}

fn unwrap(conversion: &mut Conversion, part: SourceSection<'_>, kind: &str, context: &mut StageContext) -> Done {
    let limits = ["max_partial_lines", "max_partial_line_size", "max_partial_line_size_truncate"];
    conversion.skip(part, &limits.map(|key| (key, "is not needed, because the gateway limits partial lines itself")));
    context.pipeline.unwrap()?;
    let (line, time) = if kind == "cri" { ("content", "time") } else { ("output", "timestamp") };
    context.extracted.extend([(line.to_owned(), Extracted::Line), (time.to_owned(), Extracted::RuntimeTime)]);
    Ok(())
}

fn parse(conversion: &mut Conversion, part: SourceSection<'_>, kind: &str, context: &mut StageContext) -> Done {
    let (format, names) = match kind {
        "json" => (Format::Json, pairs(conversion, part.below("expressions"))),
        "logfmt" => (Format::Logfmt, pairs(conversion, part.below("mapping"))),
        _ => {
            let regex = conversion.plain(part, "expression").ok_or("it has no expression")?;
            let names = groups(&regex).into_iter().map(|name| (name.clone(), name)).collect();
            (Format::Regex(regex), names)
        }
    };
    let name = source(conversion, part);
    let from = name.as_ref().map(|name| field(conversion, context, name)).transpose()?.flatten();
    if from.is_none() {
        if context.wrapped {
            return Err("it reads the JSON around OTLP records, which the gateway adds after all stages".to_owned());
        }
        report_changed_line(conversion, part, context);
    }
    if context.pipeline.sources.has_pods() {
        let is_runtime_format = match &format {
            Format::Regex(regex) => regex.contains("stdout|stderr"),
            _ => ["log", "stream"].iter().all(|key| names.iter().any(|(_, path)| path == key)),
        };
        if from.is_none() && is_runtime_format {
            // The gateway has decoded the line already, so the fields are known without a parser.
            for (name, path) in names {
                let value = match path.as_str() {
                    "log" | "content" | "message" | "output" => Extracted::Line,
                    "time" | "timestamp" => Extracted::RuntimeTime,
                    "stream" => Extracted::Field(stored("stream")),
                    _ => continue,
                };
                context.extracted.insert(name, value);
            }
            conversion.changed(part, "the gateway itself decodes the container runtime's format", "");
            return Ok(());
        }
        if name.as_deref() == Some("filename") {
            let what = "`filename` of a pod's line is relative to the directory of pod logs";
            conversion.changed(part, what, "check that the expression still matches");
        }
    }
    if format == Format::Logfmt {
        let what = "logfmt is also read after a syntax error in the line, and of a repeated key the first value counts \
            instead of the last";
        conversion.changed(part, what, "");
    } else if format == Format::Json {
        conversion.changed(part, "of a repeated key in JSON, the first value counts instead of the last", "");
    }
    let is_json = format == Format::Json;
    let parser = Some(context.pipeline.parse(format, from.as_ref())?);
    let are_labels = conversion.flag(part, "labels_from_groups") == Some(true);
    for (name, expression) in names {
        let Some(path) = (if is_json { json_path(&expression) } else { Some(expression) }) else {
            let what = format!("the field `{name}` is not extracted, because its expression is more than a path");
            conversion.lost(part, part.at, what, "compute it at query time");
            continue;
        };
        let mut field = match context.extracted.remove(&name) {
            Some(Extracted::Field(before)) => before,
            _ => Field::new(),
        };
        field.push(ValueOrigin { parser, path });
        context.extracted.insert(name.clone(), Extracted::Field(field));
        if are_labels {
            make_label(conversion, part, context, &name, &name)?;
        }
    }
    if conversion.flag(part, "drop_malformed") == Some(true) {
        let what = "`drop_malformed` is not supported, so a line that does not parse arrives unchanged";
        conversion.lost(part, part.at, what, "drop the lines that lack one of the fields, in a stage of `process`");
    }
    Ok(())
}

/// Translates a JMESPath expression that consists of keys and indexes, such as `a."b-c"[0]`.
fn json_path(expression: &str) -> Option<String> {
    let mut rest = expression.trim();
    let mut keys = Vec::new();
    while !rest.is_empty() {
        let (key, after) = if let Some(quoted) = rest.strip_prefix('"') {
            quoted.split_once('"').filter(|(key, _)| !key.contains('\\'))?
        } else if let Some(index) = rest.strip_prefix('[') {
            index.split_once(']').filter(|(index, _)| index.parse::<u32>().is_ok())?
        } else {
            Some(rest.split_at(rest.find(['.', '[']).unwrap_or(rest.len()))).filter(|(key, _)| is_identifier(key))?
        };
        keys.push(key);
        rest = after.strip_prefix('.').or(Some(after).filter(|after| after.is_empty() || after.starts_with('[')))?;
    }
    Some(keys.join(".")).filter(|path| !path.is_empty())
}

/// Converts `labels` and `structured_metadata`, of which each entry succeeds or fails alone.
fn store(conversion: &mut Conversion, part: SourceSection<'_>, kind: &str, context: &mut StageContext) -> Done {
    // Alloy has the entries below `values`, and Promtail directly in the stage.
    let is_nested = part.body.peek("values").is_some_and(|entry| matches!(entry.value, Value::Map(_)));
    for (name, from) in pairs(conversion, if is_nested { part.below("values") } else { Some(part) }) {
        let (what, done) = match kind {
            "labels" if name == tenants::LABEL => ("label", choose_tenant(conversion, part, context, &from)),
            "labels" => ("label", make_label(conversion, part, context, &name, &from)),
            _ => ("structured metadata", make_metadata(conversion, context, &name, &from)),
        };
        if let Err(why) = done {
            conversion.lost(part, part.at, format!("the {what} `{name}` is not set: {why}"), context.pipeline.old.fix);
        }
    }
    Ok(())
}

fn make_label(
    conversion: &mut Conversion,
    part: SourceSection<'_>,
    context: &mut StageContext,
    name: &str,
    from: &str,
) -> Done {
    let (field, case) = match extracted(conversion, context, from)? {
        Extracted::Constant(text) => return context.pipeline.set(conversion, name, Text::from(text)),
        Extracted::Chosen(branches, default) => {
            return choose_label(conversion, part, context, name, branches, default);
        }
        Extracted::Field(field) => (field, None),
        Extracted::Recased(field, action) => (field, Some(action)),
        _ => return Err(format!("`{from}` is not a field in the gateway")),
    };
    let is_label_already = field.iter().all(|origin| origin.parser.is_none() && origin.path == name);
    if !is_label_already {
        if LEVEL_LABELS.contains(&name) {
            context.pipeline.assign(&field, &Role::Level)?;
        }
        context.pipeline.assign(&field, &Role::Label(name.to_owned()))?;
        conversion.line_labels.insert(name.to_owned());
    }
    if let Some(action) = case {
        context.pipeline.act(Action::Recase(name.to_owned(), action));
    }
    Ok(())
}

/// Sets the label to the default, and then to the result of each branch that holds. The first branch comes last.
fn choose_label(
    conversion: &mut Conversion,
    part: SourceSection<'_>,
    context: &mut StageContext,
    name: &str,
    branches: Vec<Branch<Option<Field>>>,
    default: String,
) -> Done {
    let pipeline = &mut context.pipeline;
    let mut results = Vec::new();
    for Branch { comparisons, result } in branches.into_iter().rev() {
        let mut tests = Vec::new();
        for Comparison { field, regex, is_negated } in comparisons {
            let whole = regex.strip_prefix("^(?:").and_then(|rest| rest.strip_suffix(")$"));
            let whole = whole.filter(|it| !it.contains(['(', ')'])).map_or_else(|| within(&regex), str::to_owned);
            let test = match field {
                Some(field) => pipeline.test(conversion, part, &field, Test::new(name, whole))?,
                None => Test::new("line", regex),
            };
            tests.push(test.negated(is_negated));
        }
        if tests.iter().any(|test| test.field == name) {
            return Err("its template reads the label that it changes".to_owned());
        }
        results.push((tests, result));
    }
    if !default.is_empty() {
        pipeline.set(conversion, name, Text::from(default))?;
    }
    let outer = pipeline.chosen.len();
    for (tests, result) in results {
        pipeline.chosen.extend(tests);
        let done = pipeline.set(conversion, name, Text::from(result));
        pipeline.chosen.truncate(outer);
        done?;
    }
    Ok(())
}

fn make_metadata(conversion: &Conversion, context: &mut StageContext, name: &str, from: &str) -> Done {
    let field = field(conversion, context, from)?.ok_or_else(|| format!("`{from}` is not a field in the gateway"))?;
    if let Some(ValueOrigin { path, .. }) = field.iter().find(|origin| origin.parser.is_none()) {
        // Statements see the labels of pushed lines as attributes already, so they cannot move them.
        let is_pushed = [SourceKind::Push, SourceKind::Syslog, SourceKind::Kafka]
            .into_iter()
            .any(|it| conversion.graph.sources.has(it));
        if field.len() > 1 || path == "stream" || is_pushed {
            return Err(format!("`{from}` is a label, and remains one"));
        }

        // The old stage moves the label.
        let label = format!("resource.attributes[\"{path}\"]");
        let statements = [
            format!("set(log.attributes[\"{name}\"], {label}) where {label} != nil"),
            format!("delete_key(resource.attributes, \"{path}\")"),
        ];
        let mut keys = Map::default();
        keys.put("context", Yaml::word("log"));
        keys.put_list("transform", statements.map(Text::from));
        context.pipeline.act(Action::Ottl(keys));
        return Ok(());
    }
    if LEVEL_LABELS.contains(&name) {
        context.pipeline.assign(&field, &Role::Level)?;
    }
    context.pipeline.assign(&field, &Role::Metadata(name.to_owned()))
}

fn tenant(conversion: &mut Conversion, part: SourceSection<'_>, context: &mut StageContext) -> Done {
    if let Some(name) = source(conversion, part) {
        return choose_tenant(conversion, part, context, &name);
    }
    let value = match conversion.plain(part, "label").filter(|name| !name.is_empty()) {
        Some(name) => TenantValue::Label(label(conversion, context, &name)?),
        None => TenantValue::Name(conversion.text(part, "value").ok_or("it names no tenant")?),
    };
    context.pipeline.tenant(value);
    Ok(())
}

/// Makes an extracted value the tenant. A field has to be stored, because the destination decides after all stages.
fn choose_tenant(conversion: &mut Conversion, part: SourceSection<'_>, context: &mut StageContext, from: &str) -> Done {
    let value = match extracted(conversion, context, from)? {
        Extracted::Constant(text) => TenantValue::Name(Text::from(text)),
        Extracted::Field(field) if field.iter().all(|origin| origin.parser.is_some()) => {
            let name = tenants::stored_name(conversion, part);
            context.pipeline.assign(&field, &Role::Metadata(name.clone()))?;
            TenantValue::Stored(name)
        }
        Extracted::Field(field) => TenantValue::Label(field[0].path.clone()),
        _ => return Err(format!("`{from}` is not a field in the gateway")),
    };
    context.pipeline.tenant(value);
    Ok(())
}

fn timestamp(conversion: &mut Conversion, part: SourceSection<'_>, context: &mut StageContext) -> Done {
    let name = source(conversion, part).ok_or("it has no source")?;
    if matches!(context.extracted.get(&name), Some(Extracted::RuntimeTime)) {
        conversion.finish_without(
            part,
            &["format", "fallback_formats", "location", "action_on_failure"],
            "is not needed, because lines have the time of the runtime",
        );
        return Ok(());
    }
    // After a loss, the field may come from the part that was lost.
    let may_exist = conversion.report.losses_reported > 0
        || name.starts_with("__")
        || context.fixed.contains(&name)
        || context.extracted.contains_key(&name);
    if !may_exist && label(conversion, context, &name).is_err() {
        part.body.mark_all_used();
        let what = format!("the stage `timestamp` had no effect and was omitted, because no stage extracts `{name}`");
        conversion.changed(part, what, "to take the time from the lines, set `time` in `parse`");
        return Ok(());
    }
    let field = field(conversion, context, &name)?.ok_or("its source is the whole line")?;
    let mut formats = conversion.texts(part, "format");
    if formats.is_empty() {
        return Err("it has no format".to_owned());
    }
    formats.extend(conversion.texts(part, "fallback_formats"));
    let layout = |format: &Text| layouts::of_loki(format.plain().ok_or("its format contains a variable")?);
    let layouts = formats.iter().map(layout).collect::<Result<_, String>>()?;
    // Unlike the gateway, these programs assume UTC.
    let zone = match conversion.plain(part, "location").filter(|zone| !zone.is_empty()) {
        Some(zone) => Some(zone).filter(|zone| zone != "Local"),
        None => Some("UTC".to_owned()),
    };
    context.pipeline.assign(&field, &Role::Time { layouts, zone })?;
    if conversion.plain(part, "action_on_failure").as_deref() == Some("skip") {
        conversion.changed(part, "a line without a readable time follows the line before it, as with `fudge`", "");
    }
    Ok(())
}

fn output(conversion: &mut Conversion, part: SourceSection<'_>, context: &mut StageContext) -> Done {
    let name = source(conversion, part).ok_or("it has no source")?;
    let Some(field) = field(conversion, context, &name)? else { return Ok(()) };
    context.pipeline.assign(&field, &Role::Line)?;
    context.extracted.retain(|_, value| !matches!(value, Extracted::Line));
    Ok(())
}

fn multiline(conversion: &mut Conversion, part: SourceSection<'_>, context: &mut StageContext) -> Done {
    let mut out = Map::default();
    out.put("first_line", Yaml::text(conversion.plain(part, "firstline").ok_or("it has no `firstline`")?));
    conversion.put_duration(part, "max_wait_time", &mut out, "wait");
    conversion.put_number(part, "max_lines", &mut out, "max_lines");
    if out.get("max_lines").is_none_or(|lines| *lines == Yaml::word(0)) {
        out.put("max_lines", Yaml::word(128));
    }
    report_changed_line(conversion, part, context);
    context.pipeline.join(conversion, part, out)
}

fn template(conversion: &mut Conversion, part: SourceSection<'_>, context: &mut StageContext) -> Done {
    let name = source(conversion, part).ok_or("it has no source")?;
    let text = conversion.plain(part, "template").filter(|text| !text.is_empty()).ok_or("it has no template")?;
    let unsupported =
        || format!("it is not a constant, a copy, a change of case or a simple choice, so `{name}` is not changed");
    let value = if let Some((branches, default)) = choice::read(&text) {
        let comparison = |Comparison { field: from, regex, is_negated }: Comparison<&str>| {
            let field = match from {
                "Entry" => None,
                "Value" => field(conversion, context, &name)?,
                _ => field(conversion, context, from)?,
            };
            Ok(Comparison { field, regex, is_negated })
        };
        let resolved = |Branch { comparisons, result }: Branch<&str>| {
            Ok(Branch { comparisons: comparisons.into_iter().map(comparison).collect::<Result<_, String>>()?, result })
        };
        Extracted::Chosen(branches.into_iter().map(resolved).collect::<Result<_, String>>()?, default.to_owned())
    } else if text.contains("{{") {
        let inner = text.strip_prefix("{{").and_then(|rest| rest.strip_suffix("}}")).ok_or_else(unsupported)?;
        let (from, function) = match inner.trim_matches('-').split_whitespace().collect::<Vec<_>>()[..] {
            [from] => (from, None),
            [function, from] | [from, "|", function] => (from, Some(function)),
            _ => return Err(unsupported()),
        };
        let from = from.strip_prefix('.').filter(|from| is_identifier(from) && *from != "Entry");
        let from = from.map(|from| if from == "Value" { &name } else { from }).ok_or_else(unsupported)?;
        let case = function.map(|function| CASES.iter().find(|(name, _)| *name == function));
        match (extracted(conversion, context, from)?, case) {
            (value, None) => value,
            (Extracted::Field(field), Some(Some((_, action)))) => Extracted::Recased(field, action),
            _ => return Err(unsupported()),
        }
    } else {
        Extracted::Constant(text)
    };
    // Later stages could not tell the lines that passed the template from the others.
    if !context.pipeline.chosen.is_empty() {
        context.templated.push(name.clone());
    }
    context.extracted.insert(name, value);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_plain_paths_of_jmespath_are_translated() {
        let all = [
            ("ctx.region", Some("ctx.region")),
            (r#""@timestamp""#, Some("@timestamp")),
            (r#""log.level""#, Some("log.level")),
            (r#"items[0]."user-id""#, Some("items.0.user-id")),
            (r#"a."b.c""#, Some("a.b.c")),
            ("items[-1]", None),
            ("items[*].id", None),
            ("a || b", None),
            ("length(a)", None),
            (r#""a"b"#, None),
            ("", None),
        ];
        for (expression, path) in &all {
            assert_eq!(json_path(expression).as_deref(), *path, "{expression}");
        }
    }
}
