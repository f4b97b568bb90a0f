//! Implements Prometheus' three escaping schemes for metric and label names.
//!
//! Escaping never changes a legacy name, so it is idempotent.

use crate::labels::{LabelsBuilder, NAME, is_legacy, is_legacy_char, is_legacy_pair};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::fmt::Write;

/// The escaping scheme for metric and label names such as `http.server.duration`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub enum Names {
    #[default]
    Underscores,
    Utf8,
    Dots,
    Values,
}

impl Names {
    /// Returns the value of the parameter `escaping` in a media type.
    pub const fn parameter(self) -> &'static str {
        match self {
            Names::Underscores => "underscores",
            Names::Utf8 => "allow-utf-8",
            Names::Dots => "dots",
            Names::Values => "values",
        }
    }

    pub fn metric(self, name: &str) -> Cow<'_, str> {
        self.escape(name, true)
    }

    pub fn label(self, name: &str) -> Cow<'_, str> {
        self.escape(name, false)
    }

    fn escape(self, name: &str, is_metric: bool) -> Cow<'_, str> {
        if self == Names::Utf8 || is_legacy(name, is_metric) {
            return Cow::Borrowed(name);
        }
        let mut escaped = String::from(if self == Names::Values { "U__" } else { "" });
        for (at, c) in name.char_indices() {
            match (self, c) {
                (Names::Dots | Names::Values, '_') => escaped.push_str("__"),
                _ if is_legacy_char(at, c, is_metric) => escaped.push(c),
                (Names::Dots, '.') => escaped.push_str("_dot_"),
                (Names::Dots, _) => escaped.push_str("__"),
                (Names::Values, _) => _ = write!(escaped, "_{:x}_", u32::from(c)),
                (Names::Underscores | Names::Utf8, _) => escaped.push('_'),
            }
        }
        Cow::Owned(escaped)
    }

    /// Escapes all names of a series or target. The values of labels that get the same name are joined by `;`.
    pub fn escape_all(self, labels: &mut LabelsBuilder) {
        if self == Names::Utf8 || labels.iter().all(|(name, value)| is_legacy_pair(name, value)) {
            return;
        }
        let before = std::mem::take(labels);
        let mut escaped: Vec<_> = before.iter().map(|(name, value)| (self.label(name), value)).collect();
        escaped.sort_by(|a, b| a.0.cmp(&b.0));
        for same in escaped.chunk_by(|a, b| a.0 == b.0) {
            let name = &same[0].0;
            let value = same.iter().map(|(_, value)| *value).collect::<Vec<_>>().join(";");
            labels.set(name, &if name == NAME { self.metric(&value) } else { Cow::Borrowed(&*value) });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::labels::Labels;

    #[test]
    fn each_scheme_gives_the_names_of_prometheus_and_keeps_legacy_names() {
        let table = [
            ("http.server_x:y", ["http_server_x:y", "http_dot_server__x:y", "U__http_2e_server__x:y"]),
            ("1ü-9", ["___9", "______9", "U___31__fc__2d_9"]),
            ("ok_1:a", ["ok_1:a"; 3]),
        ];
        for (name, escaped) in table {
            assert_eq!([Names::Underscores, Names::Dots, Names::Values].map(|names| names.metric(name)), escaped);
            assert_eq!(Names::Utf8.metric(name), name);
        }
        assert_eq!(Names::Underscores.label("a:b"), "a_b");
    }

    #[test]
    fn labels_that_get_the_same_name_are_joined() {
        let mut labels = Labels::new([(NAME, "a.b"), ("c.d", "1"), ("c_d", "2"), ("e", "f.g")]).edit();
        Names::Underscores.escape_all(&mut labels);
        assert_eq!(labels.finish(), Labels::new([(NAME, "a_b"), ("c_d", "1;2"), ("e", "f.g")]));
    }
}
