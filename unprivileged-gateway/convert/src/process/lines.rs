//! Stages of `loki.process` and of Promtail's pipelines.
//!
//! Dropping, redaction and removal of labels are converted. Extraction of fields has no counterpart and is reported.

use super::{Action, Tests, exactly, percent, put, selector, within};
use crate::conversion::{Desk, Part};
use crate::log_sources::instead_of;
use crate::value::{Entry, Text, Value};
use crate::yaml_output::{Map, Yaml};
use std::collections::BTreeSet;

/// What is known at one place of the belt.
#[derive(Clone, Debug, Default)]
pub(crate) struct Belt {
    /// For the names of stages.
    pub(crate) stem: String,
    /// Which lines come here.
    pub(crate) chosen: Tests,
    /// Labels whose value is written at the destination, after every stage.
    pub(crate) fixed: BTreeSet<String>,
    /// Lines were wrapped in JSON before they came here; ours are not.
    pub(crate) wrapped: bool,
    /// The last stage that changed lines and that nothing here does.
    pub(crate) altered: Option<String>,
    /// A stage took fields out of lines.
    pub(crate) taken_out: bool,
}

/// Labels of lines that are known when stages run, as both sides call them.
pub(crate) const KNOWN: [&str; 9] =
    ["namespace", "pod", "container", "app", "job", "stream", "filename", "container_runtime", "hostname"];

/// Labels that are attributes here.
const RENAMED: [(&str, &str); 5] = [
    ("unit", "systemd.unit"),
    ("service_name", "service.name"),
    ("k8s_namespace_name", "namespace"),
    ("k8s_pod_name", "pod"),
    ("k8s_container_name", "container"),
];

/// Which output a line came from is known of each line, not of the file.
const STREAM: &str = "the label `stream` stays unless `logs.pods.labels` names others";

/// Stages below a block of Alloy (`stage.drop { }`) or in a list of Promtail (`- drop: { }`).
pub(crate) fn stages(part: Part<'_>) -> Vec<(&str, &Entry)> {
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

/// Writes one stage down, or says why it cannot be. `part`: whose stage it is.
pub(crate) fn stage(desk: &mut Desk, part: Part<'_>, kind: &str, entry: &Entry, belt: &mut Belt) {
    entry.tick();
    let empty = crate::value::Body::default();
    let inner = Part { at: entry.at, body: entry.body().unwrap_or(&empty), ..part };
    let done = match kind {
        "cri" | "docker" => Ok(()),
        "drop" => drop(desk, inner, belt),
        "match" => chosen(desk, inner, belt),
        "replace" => replace(desk, inner, belt),
        "static_labels" => set(desk, inner, belt),
        "labeldrop" | "label_drop" => names(desk, inner, entry, belt).and_then(|names| {
            if names.iter().any(|name| name == "stream") {
                return Err(STREAM.to_owned());
            }
            // A label that no line has is gone already.
            let fields: Vec<String> = names.iter().filter_map(|name| field(desk, inner, belt, name).ok()).collect();
            if fields.is_empty() { Ok(()) } else { heading(desk, inner, belt, &Action::Delete(fields)) }
        }),
        "labelallow" | "label_keep" => names(desk, inner, entry, belt).and_then(|names| {
            if !names.iter().any(|name| name == "stream") {
                desk.changed(inner, STREAM, "name all others there");
            }
            let mut rule = Map::default();
            rule.put("action", Yaml::word("labelkeep"));
            rule.put("regex", Yaml::text(names.iter().map(|name| exactly(name)).collect::<Vec<_>>().join("|")));
            heading(desk, inner, belt, &Action::Relabel(vec![rule.into()]))
        }),
        "sampling" => sample(desk, inner, belt),
        _ => {
            match kind {
                "json" | "logfmt" | "regex" | "pattern" | "labels" | "eventlogmessage" => belt.taken_out = true,
                "output" | "template" | "pack" | "multiline" | "luhn" | "decolorize" | "truncate" => {
                    belt.altered = Some(kind.to_owned())
                }
                _ => {}
            }
            Err("nothing here does that".to_owned())
        }
    };
    inner.body.tick_all();
    if let Err(why) = done {
        desk.lost(part, entry.at, format!("the stage `{kind}`: {why}"), instead_of(kind));
    }
}

/// The name of a label as stages here know it.
fn field(desk: &mut Desk, part: Part<'_>, belt: &Belt, label: &str) -> Result<String, String> {
    if belt.fixed.contains(label) {
        return Err(format!("`{label}` gets its value at the destination, after every stage"));
    }
    if label == "level" {
        desk.changed(part, "the level is the one that the gateway finds in a line", "look whether it finds the same");
        return Ok("level".to_owned());
    }
    let files = match desk.out.get("logs") {
        Some(Yaml::Map(logs)) => logs.get("files").is_some_and(|files| has_label(files, label)),
        _ => false,
    };
    if files || KNOWN.contains(&label) {
        return Ok(label.to_owned());
    }
    if let Some((_, ours)) = RENAMED.iter().find(|(theirs, _)| *theirs == label) {
        return Ok((*ours).to_owned());
    }
    Err(if belt.taken_out {
        format!("`{label}` was taken out of the line, and nothing here does that")
    } else {
        format!("no line has the label `{label}` here")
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

/// Says where a line is not what the old stage saw.
fn about_lines(desk: &mut Desk, part: Part<'_>, belt: &Belt) {
    if belt.wrapped {
        let cure = "look whether the expression means a part of the JSON around the text";
        desk.changed(part, "its expression looks at what was logged, without the JSON around it", cure);
    }
    if let Some(stage) = &belt.altered {
        let what = format!("its expression looks at the line as it was written, not as the stage `{stage}` left it");
        desk.changed(part, what, "look whether it still matches");
    }
}

fn write(desk: &mut Desk, part: Part<'_>, belt: &Belt, action: &Action) -> Result<(), String> {
    match put(desk, part, &belt.stem, "logs", &belt.chosen, action) {
        true => Ok(()),
        false => Err("it has more conditions on one label than can be said here".to_owned()),
    }
}

/// Writes on labels, which all lines of a file share.
fn heading(desk: &mut Desk, part: Part<'_>, belt: &Belt, action: &Action) -> Result<(), String> {
    match belt.chosen.iter().find(|(field, _)| ["line", "level", "stream"].contains(&field.as_str())) {
        Some((field, _)) => Err(format!("labels cannot be changed for some lines of a file, chosen by `{field}`")),
        None => write(desk, part, belt, action),
    }
}

fn drop(desk: &mut Desk, part: Part<'_>, belt: &Belt) -> Result<(), String> {
    for (name, what) in [("older_than", "age"), ("longer_than", "length")] {
        let given = desk.plain(part, name).filter(|value| !value.is_empty() && !value.starts_with('0'));
        if given.is_some() {
            return Err(format!("lines are not chosen by their {what}"));
        }
    }
    let sources: Vec<String> = desk
        .texts(part, "source")
        .iter()
        .filter_map(Text::plain)
        .flat_map(|names| names.split(',').map(str::trim).map(str::to_owned).collect::<Vec<_>>())
        .filter(|name| !name.is_empty())
        .collect();
    let expression = desk.plain(part, "expression").filter(|text| !text.is_empty());
    let value = desk.plain(part, "value").filter(|text| !text.is_empty());
    let regex = expression.as_deref().map(within).or(value.as_deref().map(exactly));
    let tests = match (&sources[..], regex) {
        ([], _) => {
            about_lines(desk, part, belt);
            vec![("line".to_owned(), expression.ok_or("it names no expression")?)]
        }
        (sources, None) => {
            let there = |name: &String| Ok((field(desk, part, belt, name)?, ".+".to_owned()));
            sources.iter().map(there).collect::<Result<_, String>>()?
        }
        ([only], Some(regex)) => vec![(field(desk, part, belt, only)?, regex)],
        _ => return Err("it joins several values before it looks at them".to_owned()),
    };
    write(desk, part, belt, &Action::Drop(tests))
}

fn chosen(desk: &mut Desk, part: Part<'_>, belt: &mut Belt) -> Result<(), String> {
    let selector = desk.plain(part, "selector").ok_or("it has no selector")?;
    let mut tests = Tests::new();
    for (label, regex) in selector::read(&selector).map_err(|why| format!("its selector {why}"))? {
        let is_line = label == "line";
        tests.push((if is_line { label } else { field(desk, part, belt, &label)? }, regex));
        if is_line {
            about_lines(desk, part, belt);
        }
    }
    if desk.plain(part, "action").as_deref() == Some("drop") {
        return write(desk, part, belt, &Action::Drop(tests));
    }
    let mut inner = Belt { chosen: [belt.chosen.clone(), tests].concat(), ..belt.clone() };
    let all = stages(part);
    let replaced = all.iter().rev().skip(1).any(|(kind, _)| *kind == "replace");
    if replaced && inner.chosen.iter().any(|(field, _)| field == "line") {
        let what = "stages behind `replace` are chosen by the line without what it replaced";
        desk.changed(part, what, "look whether the selector still fits");
    }
    for (kind, entry) in all {
        stage(desk, part, kind, entry, &mut inner);
    }
    // What was changed for some lines may have been changed for any that comes later.
    (belt.altered, belt.taken_out) = (inner.altered, inner.taken_out);
    Ok(())
}

fn replace(desk: &mut Desk, part: Part<'_>, belt: &Belt) -> Result<(), String> {
    if desk.plain(part, "source").is_some_and(|source| !source.is_empty()) {
        return Err("it changes what was taken out of the line, not the line".to_owned());
    }
    let regex = desk.plain(part, "expression").ok_or("it names no expression")?;
    let text = desk.plain(part, "replace").unwrap_or_default();
    let (before, after) = around(&regex).ok_or("more than one group, or no plain text around it, is replaced")?;
    let hash = text.contains("Hash") && before.is_empty() && after.is_empty();
    if text.contains("{{") && !hash {
        return Err("what it writes is computed".to_owned());
    }
    about_lines(desk, part, belt);
    if hash {
        desk.changed(part, "equal values have the same hash still, and another one than before", "");
    }
    let with = (!hash).then(|| format!("{before}{text}{after}"));
    write(desk, part, belt, &Action::Redact { field: "line".to_owned(), regex, with, hash })
}

/// There only the group is replaced, here everything that matched: the plain text before and behind the only group has to be written again.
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
    // Without regard to case it is not known how the text was written.
    let known = plain || !format!("{before}{after}").contains(char::is_alphabetic);
    (side == 1 && depth == 0 && known).then_some((before, after))
}

/// Labels with a fixed value for the lines of a selector.
fn set(desk: &mut Desk, part: Part<'_>, belt: &Belt) -> Result<(), String> {
    let values = part.below("values").unwrap_or(part);
    for label in &values.body.0 {
        let Some(text) = desk.read(values, label) else { continue };
        if crate::value::secretish(&label.name) {
            return Err(format!("`{}` may be a secret and was not copied", label.name));
        }
        heading(desk, part, belt, &Action::Set(label.name.clone(), text))?;
    }
    Ok(())
}

/// `values` of Alloy, or the list itself of Promtail.
fn names(desk: &mut Desk, part: Part<'_>, entry: &Entry, belt: &Belt) -> Result<Vec<String>, String> {
    let texts = match &entry.value {
        Value::List(items) => items.iter().filter_map(|item| crate::conversion::as_text(&item.value)).collect(),
        _ => desk.texts(part, "values"),
    };
    let names: Vec<String> = texts.iter().filter_map(Text::plain).map(str::to_owned).collect();
    match names.iter().find(|name| belt.fixed.contains(*name)) {
        Some(name) => Err(format!("`{name}` gets its value at the destination, after every stage")),
        None if names.is_empty() => Err("it names no label".to_owned()),
        None => Ok(names),
    }
}

fn sample(desk: &mut Desk, part: Part<'_>, belt: &Belt) -> Result<(), String> {
    let rate: f64 = desk.plain(part, "rate").and_then(|rate| rate.parse().ok()).ok_or("it names no rate")?;
    let share = percent(rate * 100.0).ok_or("its rate is no share")?;
    write(desk, part, belt, &Action::Sample(share))?;
    desk.changed(part, "which lines stay follows from what they say, not from chance", "");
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
