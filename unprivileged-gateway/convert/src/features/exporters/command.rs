//! Builds the command that starts an exporter, without copying its secrets.

use super::table::Exporter;
use crate::conversion::{Conversion, SecretLocation, SourceSection};
use crate::names::is_identifier;
use crate::value::{Piece, Setting, Text, Value, as_text};

/// Returns the command for a shell, with the settings of `part` that the exporter's table has.
pub(super) fn line(conversion: &mut Conversion, part: SourceSection<'_>, exporter: &Exporter, port: usize) -> String {
    let mut words = vec![format!("{}{port}", exporter.command)];
    for (path, option) in exporter.options {
        let Some((block, entry)) = super::find(part, path) else { continue };
        entry.mark_used();
        if !option.starts_with('-') {
            words.insert(0, format!("{option}={}", secret(conversion, part, entry)));
        } else if let Some(flags) = option.strip_suffix('*') {
            let (once, flag) = flags.rsplit_once(' ').unwrap_or(("", flags));
            let values = conversion.texts(block, &entry.name);
            words.extend((!once.is_empty() && !values.is_empty()).then(|| once.to_owned()));
            words.extend(values.iter().map(|value| format!("{flag}{}", quoted(value))));
        } else if let Some(flag) = option.strip_suffix('@') {
            // The setting holds the content of a file, which may contain secrets.
            words.push(match conversion.hidden(part, entry) {
                SecretLocation::File(path) => format!("{flag}{}", quoted(&path)),
                SecretLocation::Variable(text) => format!("{flag}<(printf %s {})", quoted(&text)),
            });
        } else if option.ends_with('=') {
            let value = public(entry).map_or_else(|| secret(conversion, part, entry), |text| quoted(&text));
            words.push(format!("{option}{value}"));
        } else if conversion.flag(block, &entry.name) == Some(true) {
            words.push((*option).to_owned());
        }
    }
    words.join(" ")
}

/// Returns a value, or the values of a list with commas between them.
fn joined(value: &Value) -> Option<Text> {
    let Value::List(items) = value else { return as_text(value) };
    let texts = items.iter().map(|item| as_text(&item.value)).collect::<Option<Vec<_>>>()?;
    Some(texts.into_iter().reduce(|all, next| all.join(",".into()).join(next)).unwrap_or_default())
}

/// Returns a value that can be copied: it has no credentials or query of a URL, and a shell can expand its variables.
pub(super) fn public(entry: &Setting) -> Option<Text> {
    let is_public = |piece: &Piece| match piece {
        Piece::Words(words) => !words.contains(['@', '?']),
        Piece::Variable { name, default } => is_identifier(name) && default.is_none(),
    };
    let can_be_written = |text: &Text| text.plain().is_some() || crate::yaml_output::can_be_unquoted(text);
    joined(&entry.value).filter(|text| text.0.iter().all(is_public) && can_be_written(text))
}

/// Returns a word for a shell that expands to a secret value.
fn secret(conversion: &mut Conversion, part: SourceSection<'_>, entry: &Setting) -> String {
    let value = match &entry.value {
        Value::List(items) if items.len() == 1 => &items[0].value,
        value => value,
    };
    match conversion.hidden(part, &Setting::new(entry.name.clone(), String::new(), entry.at, value.clone())) {
        SecretLocation::Variable(text) => quoted(&text),
        SecretLocation::File(path) => format!("\"$(cat {})\"", quoted(&path)),
    }
}

/// Returns a text as one word for a shell.
fn quoted(text: &Text) -> String {
    let word = |piece: &Piece| match piece {
        Piece::Variable { name, .. } if is_identifier(name) => format!("\"${{{name}}}\""),
        Piece::Words(words) if words.chars().all(|c| c.is_ascii_alphanumeric() || "/:.,_-".contains(c)) => {
            words.clone()
        }
        Piece::Words(words) | Piece::Variable { name: words, .. } => format!("'{}'", words.replace('\'', r"'\''")),
    };
    text.0.iter().map(word).collect()
}
