//! Parses, completes and prints stream labels, and normalises the names of structured metadata, as Loki does.
//!
//! Only the syntax of a push is supported, which is `name="value"` pairs with Go's short escapes.

use crate::sink::go_format::quote;
use std::borrow::Cow;
use std::fmt;

/// The labels from which Loki derives a missing `service_name`, in the order of `discover_service_name`.
const SERVICE: [&str; 13] = [
    "service",
    "app",
    "application",
    "app_name",
    "name",
    "app_kubernetes_io_name",
    "container",
    "container_name",
    "k8s_container_name",
    "component",
    "workload",
    "job",
    "k8s_job_name",
];

/// Names and values, sorted by name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Labels(pub(super) Vec<(String, String)>);

impl Labels {
    pub(super) fn parse(text: &str) -> Option<Labels> {
        let mut rest = text.strip_prefix('{')?.strip_suffix('}')?.trim();
        let mut labels = Vec::new();
        while !rest.is_empty() {
            let (name, after) = rest.split_once('=')?;
            let (value, after) = unquote(after.trim_start())?;
            let name = name.trim();
            let is_name = |i: usize, b: u8| b == b'_' || b.is_ascii_alphabetic() || i > 0 && b.is_ascii_digit();
            if name.is_empty() || !name.bytes().enumerate().all(|(i, b)| is_name(i, b)) {
                return None;
            }
            labels.push((name.to_owned(), value));
            let after = after.trim_start();
            rest = match after.strip_prefix(',') {
                Some(more) => more.trim_start(),
                None if after.is_empty() => after,
                None => return None,
            };
        }
        labels.sort();
        Some(Labels(labels))
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(n, _)| n == name).map(|(_, value)| value.as_str())
    }

    /// Adds `service_name` if it is missing, as Loki does.
    pub(super) fn with_service_name(mut self) -> Labels {
        if self.get("service_name").is_none() {
            let found = SERVICE.iter().find_map(|name| self.get(name).filter(|value| !value.is_empty()));
            let value = found.unwrap_or("unknown_service").to_owned();
            self.0.push(("service_name".into(), value));
            self.0.sort();
        }
        self
    }
}

impl fmt::Display for Labels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("{")?;
        for (i, (name, value)) in self.0.iter().enumerate() {
            let comma = if i > 0 { ", " } else { "" };
            write!(f, "{comma}{name}={}", quote(value))?;
        }
        f.write_str("}")
    }
}

/// Parses the quoted value at the start of `text`, and returns it with the rest.
fn unquote(text: &str) -> Option<(String, &str)> {
    let mut value = String::new();
    let mut chars = text.strip_prefix('"')?.char_indices();
    while let Some((at, c)) = chars.next() {
        match c {
            '"' => return Some((value, &text[at + 2..])),
            '\\' => value.push(match chars.next()?.1 {
                'n' => '\n',
                'r' => '\r',
                't' => '\t',
                c @ ('"' | '\\') => c,
                'x' => {
                    let digits = [chars.next()?.1, chars.next()?.1];
                    digits.iter().try_fold(0, |v, d| Some(v << 4 | d.to_digit(16)?)).and_then(char::from_u32)?
                }
                _ => return None,
            }),
            c => value.push(c),
        }
    }
    None
}

/// Normalises a metadata or attribute name as Loki does. Fails with Loki's message if no valid character remains.
pub(super) fn normalize(name: &str) -> Result<Cow<'_, str>, String> {
    let keeps = |b: u8| b.is_ascii_alphanumeric();
    let is_plain = |pair: &[u8]| keeps(pair[0]) || pair[0] == b'_' && keeps(pair[1]);
    let bytes = name.as_bytes();
    if let [first, .., last] = bytes
        && first.is_ascii_alphabetic()
        && keeps(*last)
        && bytes.windows(2).all(is_plain)
    {
        return Ok(Cow::Borrowed(name));
    }
    if name.is_empty() {
        return Err("label name is empty".into());
    }
    let reserved = name.strip_prefix("__").and_then(|rest| rest.strip_suffix("__"));
    let mut out = String::with_capacity(name.len() + 4);
    for c in reserved.unwrap_or(name).chars() {
        if c.is_ascii_alphanumeric() {
            out.push(c);
        } else if out.ends_with('_') {
        } else {
            out.push('_');
        }
    }
    if reserved.is_some() {
        out = format!("__{out}__");
    }
    if out.starts_with(|c: char| c.is_ascii_digit()) {
        out.insert_str(0, "key_");
    }
    if out.bytes().all(|b| b == b'_') {
        Err(format!("normalization for label name {} resulted in invalid name {}", quote(name), quote(&out)))
    } else {
        Ok(Cow::Owned(out))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_are_read_completed_and_printed_in_order() {
        let printed = |text: &str| Labels::parse(text).map(|labels| labels.with_service_name().to_string());
        assert_eq!(
            printed(r#"{job="b", exporter="OTLP"}"#).as_deref(),
            Some(r#"{exporter="OTLP", job="b", service_name="b"}"#)
        );
        assert_eq!(
            printed(r#"{ a = "1\"\\\n" ,}"#).as_deref(),
            Some(r#"{a="1\"\\\n", service_name="unknown_service"}"#)
        );
        assert_eq!(printed("{}").as_deref(), Some(r#"{service_name="unknown_service"}"#));
        for wrong in ["", "{", "{a}", "{a=1}", r#"{a="1}"#, r#"{1="1"}"#, r#"{a="1" b="2"}"#, r#"{a.b="1"}"#] {
            assert_eq!(printed(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn names_are_normalised_and_need_a_letter_or_digit() {
        let written = |name| normalize(name).map(Cow::into_owned);
        for (name, expected) in [
            ("trace_id", "trace_id"),
            ("1a", "key_1a"),
            ("a b", "a_b"),
            ("é1", "_1"),
            ("a__b", "a_b"),
            ("a_", "a_"),
            ("user.имя", "user_"),
            ("__name__", "__name__"),
            ("x", "x"),
        ] {
            assert_eq!(written(name).as_deref(), Ok(expected), "{name}");
        }
        assert_eq!(written(""), Err("label name is empty".into()));
        for name in ["é", "日本", "_", "__", "-", "ключ"] {
            let expected = format!("normalization for label name \"{name}\" resulted in invalid name \"_\"");
            assert_eq!(written(name), Err(expected));
        }
    }
}
