//! The `set` stage sets labels or resource attributes; see [`LabelEditor::set`].

use crate::Pairs;
use crate::check::StageValidator;
use crate::label_editor::{LabelEditor, LabelStage};
use crate::name::WrittenName;

#[derive(Debug)]
pub(super) struct Set(Vec<WrittenName>);

impl Set {
    pub(super) fn new(pairs: &Pairs, check: &mut StageValidator<'_>) -> Set {
        Set(check.written_names(pairs))
    }
}

impl LabelStage for Set {
    fn concerns(&self, key: &str) -> bool {
        self.0.iter().any(|name| name.is(key))
    }

    fn edit(&self, labels: &mut LabelEditor<'_>) -> bool {
        for name in &self.0 {
            labels.set(name);
        }
        true
    }
}
