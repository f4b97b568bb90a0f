//! Writes the Collector's `include` and `exclude` as conditions of OTTL, and its values as literals.

use crate::conversion::{Conversion, SourceSection};
use crate::graph::Signal;
use crate::value::{Piece, Text, Value, as_text};

/// Returns the path of the attributes of a signal's records.
pub(super) fn own_attributes(signal: Signal) -> &'static str {
    match signal {
        Signal::Logs => "log.attributes",
        Signal::Traces => "span.attributes",
        _ => "datapoint.attributes",
    }
}

pub(super) fn quoted(text: &str) -> String {
    let escaped = text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n").replace('\r', "\\r");
    format!("\"{escaped}\"")
}

/// Returns `None` for a list or a map.
pub(super) fn literal(value: &Value) -> Option<Text> {
    let Value::Text(Text(pieces)) = value else { return as_text(value) };
    let piece = |piece: &Piece| match piece {
        Piece::Words(words) => {
            let words = quoted(words);
            Text::from(&words[1..words.len() - 1])
        }
        variable => Text(vec![variable.clone()]),
    };
    Some(pieces.iter().map(piece).fold(Text::from("\""), Text::join).join("\"".into()))
}

/// Returns the condition for the records that `include` selects and `exclude` does not, if the section has either. The
/// error says what is not supported.
pub(super) fn selected(
    conversion: &mut Conversion,
    part: SourceSection<'_>,
    signal: Signal,
) -> Result<Option<String>, String> {
    let mut conditions = Vec::new();
    for (name, prefix) in [("include", ""), ("exclude", "not ")] {
        let Some(block) = part.below(name) else { continue };
        let condition = matcher(conversion, block, signal);
        for entry in &block.body.0 {
            if condition.is_ok() && entry.name != "regexp" {
                entry.mark_all_used();
            }
        }
        block.body.mark_all_used();
        conditions
            .push(condition.map(|condition| format!("{prefix}({condition})")).map_err(|why| format!("`{name}` {why}")));
    }
    let conditions = conditions.into_iter().collect::<Result<Vec<_>, _>>()?;
    Ok((!conditions.is_empty()).then(|| conditions.join(" and ")))
}

fn matcher(conversion: &mut Conversion, block: SourceSection<'_>, signal: Signal) -> Result<String, String> {
    let is_strict = match conversion.plain(block, "match_type").as_deref() {
        None | Some("strict") => true,
        Some("regexp") => false,
        Some(other) => return Err(format!("has the type `{other}`, which is not supported")),
    };
    let test = |path: &str, value: &Value| {
        let literal =
            if is_strict { literal(value) } else { as_text(value).and_then(|text| literal(&Value::Text(text))) };
        let literal = literal.as_ref().and_then(Text::plain).ok_or("has a value that is not a constant")?;
        Ok::<_, String>(if is_strict { format!("{path} == {literal}") } else { format!("IsMatch({path}, {literal})") })
    };
    let mut all = Vec::new();
    for entry in block.body.0.iter().filter(|entry| !["match_type", "regexp"].contains(&entry.name.as_str())) {
        let items = match &entry.value {
            Value::List(items) => items.iter().map(|item| &item.value).collect(),
            one => vec![one],
        };
        let path = match (entry.name.as_str(), signal) {
            ("services", _) => r#"resource.attributes["service.name"]"#,
            ("span_names", Signal::Traces) => "span.name",
            ("metric_names", Signal::Metrics) => "metric.name",
            ("log_bodies" | "bodies", Signal::Logs) => "log.body",
            ("log_severity_texts" | "severity_texts", Signal::Logs) => "log.severity_text",
            ("attribute" | "attributes" | "record_attributes", _) => own_attributes(signal),
            ("resource" | "resources" | "resource_attributes", _) => "resource.attributes",
            (other, _) => return Err(format!("selects by `{other}`, which is not supported for {signal}")),
        };
        if !path.ends_with("attributes") {
            let alternatives = items.into_iter().map(|value| test(path, value)).collect::<Result<Vec<_>, _>>()?;
            all.extend((!alternatives.is_empty()).then(|| alternatives.join(" or ")));
            continue;
        }
        for pair in items {
            let setting =
                |name| Some(&pair.body()?.0.iter().find(|entry| entry.name.eq_ignore_ascii_case(name))?.value);
            let key = setting("key").and_then(as_text);
            let path = format!("{path}[{}]", quoted(key.as_ref().and_then(Text::plain).ok_or("has no key")?));
            all.push(setting("value").map_or_else(|| Ok(format!("{path} != nil")), |value| test(&path, value))?);
        }
    }
    match &all[..] {
        [] => Err("has no condition".to_owned()),
        [only] => Ok(only.clone()),
        _ => Ok(all.iter().map(|condition| format!("({condition})")).collect::<Vec<_>>().join(" and ")),
    }
}
