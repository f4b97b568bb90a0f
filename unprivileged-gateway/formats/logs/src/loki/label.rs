//! Renders label sets and sanitises names for Loki.
//!
//! A stream's labels are text, such as `{exporter="OTLP", job="shop/cart"}`, with sorted names and values quoted as in
//! Go. Equal sets must have equal text, because it identifies the stream in lookups and in Loki's responses.

use super::{LimitViolation, Limits};
use std::collections::BTreeMap;
use unicode_properties::{GeneralCategoryGroup, UnicodeGeneralCategory};

/// A label set before rendering, with sorted, unique names and no empty values.
#[derive(Default)]
pub(super) struct Labels(BTreeMap<String, String>);

impl Labels {
    pub(super) fn set(&mut self, name: &str, value: &[u8]) {
        if !value.is_empty() {
            self.0.insert(name.to_owned(), String::from_utf8_lossy(value).into_owned());
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn into_pairs(self) -> Vec<(String, String)> {
        self.0.into_iter().collect()
    }

    /// Adds the destination's labels; those of the entry override them.
    pub(super) fn add_external(&mut self, external: &[(String, String)]) {
        for (name, value) in external {
            let name = label_name(name);
            // Loki's clients treat labels that start with two underscores as internal, and omit them.
            if !value.is_empty() && !name.starts_with("__") {
                self.0.entry(name).or_insert_with(|| value.clone());
            }
        }
    }

    /// Returns the rendered labels and the first limit that they violate.
    pub(super) fn finish(self, limits: &Limits) -> (String, Option<LimitViolation>) {
        let violation = self.violation(limits);
        let mut text = String::from("{");
        for (name, value) in &self.0 {
            if text.len() > 1 {
                text.push_str(", ");
            }
            text.push_str(name);
            text.push('=');
            quote(&mut text, value);
        }
        text.push('}');
        (text, violation)
    }

    fn violation(&self, limits: &Limits) -> Option<LimitViolation> {
        // Loki adds this label if it is missing, and therefore does not count it.
        let counted = self.0.keys().filter(|name| *name != "service_name").count();
        if counted > limits.label_names {
            let detail = format!("{counted} labels, the limit is {}", limits.label_names);
            return Some(LimitViolation { reason: "max_label_names_per_series", detail });
        }
        self.0.iter().find_map(|(name, value)| {
            let (reason, bytes, limit) = if name.len() > limits.label_name_bytes {
                ("label_name_too_long", name.len(), limits.label_name_bytes)
            } else if value.len() > limits.label_value_bytes {
                ("label_value_too_long", value.len(), limits.label_value_bytes)
            } else {
                return None;
            };
            let start = name.get(..name.floor_char_boundary(64)).unwrap_or("");
            Some(LimitViolation { reason, detail: format!("label {start}: {bytes} bytes, the limit is {limit}") })
        })
    }
}

/// Sanitises a label name as Alloy does. Invalid characters become `_`. A leading digit gets the prefix `key_`, and a
/// single leading `_` gets the prefix `key`.
pub(super) fn label_name(name: &str) -> String {
    let clean: String = name.chars().map(|c| if c.is_ascii_alphanumeric() { c } else { '_' }).collect();
    match clean.as_bytes() {
        [b'0'..=b'9', ..] => format!("key_{clean}"),
        [b'_', b'_', ..] => clean,
        [b'_', ..] => format!("key{clean}"),
        [] => "key_".to_owned(),
        _ => clean,
    }
}

/// Quotes like Go's `strconv.Quote`, which keeps printable characters and escapes the rest.
fn quote(out: &mut String, value: &str) {
    // Writing to a string cannot fail.
    let _ = model::labels::quote(value, is_printable, out);
}

/// Whether a character is a letter, mark, number, punctuation or symbol.
fn is_printable(c: char) -> bool {
    !matches!(c.general_category_group(), GeneralCategoryGroup::Separator | GeneralCategoryGroup::Other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_quoted_as_go_quotes() {
        let table = [
            ("plain", r#""plain""#),
            ("a\"b\\c", r#""a\"b\\c""#),
            ("\u{7}\u{8}\u{c}\n\r\t\u{b}", r#""\a\b\f\n\r\t\v""#),
            ("\0\u{1f}\u{7f}", r#""\x00\x1f\x7f""#),
            ("é 日本 e\u{301}", "\"é 日本 e\u{301}\""),
            ("\u{80}\u{a0}\u{200b}\u{feff}\u{2028}", r#""\u0080\u00a0\u200b\ufeff\u2028""#),
            ("\u{1f600}\u{e0001}\u{10ffff}", "\"\u{1f600}\\U000e0001\\U0010ffff\""),
            ("'", "\"'\""),
        ];
        for (value, expected) in table {
            let mut out = String::new();
            quote(&mut out, value);
            assert_eq!(out, expected, "{value:?}");
        }
    }

    #[test]
    fn label_names_are_cleaned_as_alloy_cleans_them() {
        let table = [
            ("app", "app"),
            ("k8s.pod-name", "k8s_pod_name"),
            ("0abc", "key_0abc"),
            ("_a", "key_a"),
            ("__a", "__a"),
            ("é", "key_"),
            ("", "key_"),
        ];
        for (name, expected) in table {
            assert_eq!(label_name(name), expected, "{name:?}");
        }
    }

    #[test]
    fn labels_are_counted_as_loki_counts_them() {
        let mut labels = Labels::default();
        for name in ["a", "b", "service_name"] {
            labels.set(name, b"x");
        }
        let limits = |label_names| Limits { label_names, ..Limits::default() };
        assert_eq!(labels.violation(&limits(2)), None);
        assert!(labels.violation(&limits(1)).is_some());
    }

    #[test]
    fn entry_labels_override_external_ones_and_internal_ones_are_omitted() {
        let mut labels = Labels::default();
        labels.set("job", b"a");
        labels.set("empty", b"");
        let external = [("job", "b"), ("cluster", "c1"), ("__tenant_id__", "t"), ("none", "")];
        labels.add_external(&external.map(|(n, v)| (n.to_owned(), v.to_owned())));
        assert_eq!(labels.finish(&Limits::default()), (r#"{cluster="c1", job="a"}"#.to_owned(), None));
    }
}
