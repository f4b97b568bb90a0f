//! Compiles a list of stages, or returns the errors of all of them.

use crate::check::{StageError, StageValidator};
use crate::{Action, CompiledStage, Stage, kinds};
use model::pattern::Budget;

pub(crate) fn compile(stages: &[Stage]) -> Result<Vec<CompiledStage>, Vec<StageError>> {
    let mut errors = Vec::new();
    let mut budget = Budget::default();
    let mut compiled = Vec::new();
    for (at, stage) in stages.iter().enumerate() {
        let mut check = StageValidator::new(stages, at, &mut errors, &mut budget);
        let selector = check.conditions("where", &stage.selector);
        let writes_labels = match &stage.action {
            Action::Set(_) | Action::Delete(_) | Action::Rename(_) | Action::Relabel(_) => true,
            Action::Redact(pairs, _) => pairs.iter().any(|(name, _)| name != "line"),
            Action::Parse(_) | Action::Drop(_) | Action::Sample(_) | Action::Quota(_) => false,
        };
        let Some(kind) = kinds::compile(&stage.action, &mut check) else { continue };
        let name = stage.name.as_str().into();
        compiled.push(CompiledStage { name, signal: stage.signal, selector, kind, writes_labels });
    }
    if errors.is_empty() { Ok(compiled) } else { Err(errors) }
}
