//! Appends a step to the graph, and reports the stage of `process` that it becomes.

use crate::conversion::{Conversion, SourceSection, slug};
use crate::graph::{Action, Signal, Step, Tests};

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
