//! Converts the record processing of other collectors to stages of `process`.
//!
//! The order is kept. Our expressions match whole labels, so theirs are rewritten ([`crate::graph::within`]); a step
//! without an exact equivalent is reported.

mod choice;
mod fields;
pub(crate) mod layouts;
pub(crate) mod line_metrics;
pub(crate) mod lines;
pub(crate) mod otel;
pub(crate) mod ottl;
pub(crate) mod parser;
pub(crate) mod pipeline;
pub(crate) mod scope;
mod selector;

use crate::conversion::{Conversion, SourceSection, slug};
use crate::graph::{Action, Signal, Step, Tests};

/// The fix for a redaction rule that is not converted.
pub(crate) const UNHIDDEN: &str =
    "the secrets that it redacted now reach the backends; add a `redact` stage to `process` before you switch";

/// Appends a step. Returns false if it has too many conditions on one field.
pub(crate) fn put(
    conversion: &mut Conversion,
    part: SourceSection<'_>,
    stem: &str,
    signal: Signal,
    chosen: &Tests,
    action: &Action,
) -> bool {
    let Some(mut step) = Step::new(slug(stem), part.id, signal, chosen, action.clone()) else { return false };
    if matches!(action, Action::Redact { hash: true, .. }) {
        step.key_file = Some(conversion.hash_key(part));
    }
    let is_sample = |action: &Action| matches!(action, Action::Sample(_));
    if is_sample(action) && conversion.graph.steps.of(signal, 0).any(|earlier| is_sample(&earlier.action)) {
        let what = format!(
            "stages that sample {signal} select the same records, so two of them together keep the smaller percentage"
        );
        conversion.changed(part, what, "set the second stage to the product of both percentages");
    }
    let name = conversion.graph.steps.add(step);
    conversion.kept(part, &format!("process ({name})"));
    true
}

/// Returns whether a name is valid for a label and for a group of an expression.
pub(crate) fn is_identifier(name: &str) -> bool {
    name.starts_with(|c: char| !c.is_ascii_digit()) && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
}

/// Formats a percentage for `sample`, or returns `None` if it is out of range.
pub(crate) fn percent(share: f64) -> Option<String> {
    // Ten digits exceed any program's precision, and hide the rounding error of binary fractions.
    let rounded = format!("{share:.10}");
    let short = if rounded.contains('.') { rounded.trim_end_matches('0').trim_end_matches('.') } else { &rounded };
    (0.0..=100.0).contains(&share).then(|| format!("{short}%"))
}

/// Formats tests as `a=b c!=d`.
#[cfg(test)]
pub(crate) fn shown(tests: &Tests) -> String {
    let one =
        |test: &crate::graph::Test| format!("{}{}={}", test.field, if test.is_negated { "!" } else { "" }, test.regex);
    tests.iter().map(one).collect::<Vec<_>>().join(" ")
}
