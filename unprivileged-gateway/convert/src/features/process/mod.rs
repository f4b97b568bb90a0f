//! Converts the record processing of other collectors to stages of `process`.
//!
//! The order is kept. Our expressions match whole labels, so theirs are rewritten ([`crate::graph::within`]); a step
//! without an exact equivalent is reported.

mod choice;
pub(crate) mod context;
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

/// The fix for a redaction rule that is not converted.
pub(crate) const UNHIDDEN: &str =
    "the secrets that it redacted now reach the backends; add a `redact` stage to `process` before you switch";

/// Formats a percentage for `sample`, or returns `None` if it is out of range.
pub(crate) fn percent(share: f64) -> Option<String> {
    // Ten digits exceed any program's precision, and hide the rounding error of binary fractions.
    let rounded = format!("{share:.10}");
    let short = if rounded.contains('.') { rounded.trim_end_matches('0').trim_end_matches('.') } else { &rounded };
    (0.0..=100.0).contains(&share).then(|| format!("{short}%"))
}

/// Formats tests as `a=b c!=d`.
#[cfg(test)]
pub(crate) fn shown(tests: &crate::graph::Tests) -> String {
    let one =
        |test: &crate::graph::Test| format!("{}{}={}", test.field, if test.is_negated { "!" } else { "" }, test.regex);
    tests.iter().map(one).collect::<Vec<_>>().join(" ")
}
