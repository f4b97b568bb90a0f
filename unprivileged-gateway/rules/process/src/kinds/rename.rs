//! The `rename` stage renames attributes or labels; see [`LabelEditor::rename`].

use crate::Pairs;
use crate::check::StageValidator;
use crate::label_editor::{LabelEditor, LabelStage};
use crate::name::WrittenName;
use expression::Reads;

/// Pairs of an old name and a new one.
#[derive(Debug)]
pub(super) struct Rename(Vec<(WrittenName, WrittenName)>);

impl Rename {
    pub(super) fn new(pairs: &Pairs, check: &mut StageValidator<'_>) -> Rename {
        for (name, _) in pairs.iter().filter(|(_, to)| to.is_empty()) {
            check.error(&format!("rename.{name}"), "has no new name", "write OLD_NAME: NEW_NAME");
        }
        let signal = check.signal().signal();
        let new_names = pairs.iter().map(|(_, to)| WrittenName::new(to, "", signal));
        Rename(check.written_names(pairs).into_iter().zip(new_names).collect())
    }
}

impl LabelStage for Rename {
    fn reads(&self) -> Reads {
        Reads { names: self.0.iter().map(|(old, _)| old.name.clone()).collect(), ..Reads::default() }
    }

    fn concerns(&self, key: &str) -> bool {
        self.0.iter().any(|(old, new)| old.is(key) || new.is(key))
    }

    fn edit(&self, labels: &mut LabelEditor<'_>) -> bool {
        labels.rename(&self.0);
        true
    }
}
