//! Converts relabelling rules, whose keys are the same in all programs.

use crate::conversion::{Conversion, SourceSection};
use crate::value::{Body, Piece, Text, Value, as_text};
use crate::yaml_output::{Map, Yaml};
use model::pattern::{Budget, Pattern};

/// Converts one rule for `relabel`, `metric_relabel` or `write_relabel`. Returns `None` after reporting a part of it
/// that cannot be converted.
pub(crate) fn rule(conversion: &mut Conversion, part: SourceSection<'_>) -> Option<Yaml> {
    let mut out = Map::default();
    let losses = conversion.report.losses_reported;
    let sources = conversion.texts(part, "source_labels");
    let is_node = matches!(&sources[..], [name] if name.opening().ends_with("_node_name"));
    if !sources.is_empty() {
        out.put("source_labels", Yaml::List(sources.into_iter().map(Yaml::Text).collect()));
    }
    for key in ["separator", "regex", "target_label", "replacement"] {
        if let Some(text) = conversion.text(part, key) {
            let text = if is_node && key == "regex" { with_node_name(conversion, part, text) } else { text };
            out.put(key, Yaml::Text(text));
        }
    }
    conversion.put_number(part, "modulus", &mut out, "modulus");
    if let Some(action) = conversion.plain(part, "action") {
        out.put("action", Yaml::text(action.to_ascii_lowercase()));
    }
    conversion.finish(part, &[]);
    (conversion.report.losses_reported == losses).then_some(out.into())
}

/// Replaces HOSTNAME in a text that is compared with the name of a node. Grafana's charts set that variable to the
/// node's name, but in the gateway's pod it is the name of the pod, which would match nothing.
pub(crate) fn with_node_name(conversion: &mut Conversion, part: SourceSection<'_>, mut text: Text) -> Text {
    for piece in &mut text.0 {
        if let Piece::Variable { name, .. } = piece
            && name == "HOSTNAME"
        {
            *piece = Piece::Variable { name: "K8S_NODE_NAME".to_owned(), default: None };
            let fix = "the chart sets this variable; without the chart, set it from `spec.nodeName`";
            conversion.changed(part, "the name of the node comes from K8S_NODE_NAME instead of HOSTNAME", fix);
        }
    }
    text
}

/// Returns a `replace` rule. Without a `source` it sets a constant, and without a `replacement` it copies.
pub(crate) fn replace(source: Option<&str>, target: &str, replacement: Option<Yaml>) -> Map {
    let mut out = Map::default();
    out.put_list("source_labels", source.map(Text::from));
    out.put("target_label", Yaml::text(target));
    out.put_if_set("replacement", replacement);
    out
}

/// Returns a rule that keeps or drops what matches `regex`.
pub(crate) fn filter(keeps: bool, sources: &[&str], regex: impl Into<Text>) -> Yaml {
    let mut out = Map::default();
    out.put_list("source_labels", sources.iter().copied().map(Text::from));
    out.put("regex", Yaml::text(regex));
    out.put("action", Yaml::text(if keeps { "keep" } else { "drop" }));
    out.into()
}

/// Marks the keys that [`Rule`] has as read.
pub(crate) fn mark_read(rule: SourceSection<'_>) {
    for key in ["source_labels", "separator", "regex", "target_label", "replacement", "action", "modulus"] {
        rule.body.take(key);
    }
}

/// A rule without computed values and with its defaults filled in, so that it can be compared with known patterns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Rule {
    pub(crate) sources: Vec<String>,
    pub(crate) separator: String,
    pub(crate) regex: String,
    pub(crate) target: String,
    pub(crate) replacement: String,
    pub(crate) action: String,
}

/// Stands for an expression or a replacement that contains variables. It equals no pattern that is looked for.
pub(crate) const COMPUTED: &str = "\0";

impl Rule {
    pub(crate) fn read(body: &Body) -> Option<Rule> {
        Rule::outline(body).filter(|rule| rule.regex != COMPUTED && rule.replacement != COMPUTED)
    }

    /// Works like [`Rule::read`], but the expression and the replacement may be [`COMPUTED`].
    pub(crate) fn outline(body: &Body) -> Option<Rule> {
        let plain = |value: &Value| as_text(value)?.plain().map(str::to_owned);
        let text = |name: &str, default: &str| body.peek(name).map_or(Some(default.to_owned()), |it| plain(&it.value));
        let computed = |name: &str, default: &str| text(name, default).unwrap_or_else(|| COMPUTED.to_owned());
        let sources = match body.peek("source_labels").map(|entry| &entry.value) {
            None => Vec::new(),
            Some(Value::List(items)) => items.iter().map(|item| plain(&item.value)).collect::<Option<_>>()?,
            Some(_) => return None,
        };
        Some(Rule {
            sources,
            separator: text("separator", ";")?,
            regex: computed("regex", "(.*)"),
            target: text("target_label", "")?,
            replacement: computed("replacement", "$1"),
            action: text("action", "replace")?.to_ascii_lowercase(),
        })
    }

    /// Returns whether it is known to leave the series with these names as they are, whatever their labels.
    pub(crate) fn spares(&self, names: &[&str]) -> bool {
        let Ok(pattern) = Pattern::new(&self.regex, &mut Budget::default()) else { return false };
        match self.action.as_str() {
            _ if self.sources != ["__name__"] => false,
            "keep" => names.iter().all(|name| pattern.is_match(name)),
            "drop" | "replace" => !names.iter().any(|name| pattern.is_match(name)),
            _ => false,
        }
    }

    /// Whether it copies the whole values of these labels.
    pub(crate) fn copies(&self, sources: &[&str]) -> bool {
        let whole = matches!(self.regex.as_str(), "(.*)" | "(.+)" | ".*" | ".+" | "(.*);(.*)" | "(.+);(.+)");
        let takes = matches!(self.replacement.as_str(), "$1" | "${1}" | "$0" | "$1/$2" | "${1}/${2}");
        self.action == "replace" && self.sources == sources && whole && takes
    }
}
