//! The outcomes of applying one rule to one record.

/// What a rule has done to one record. Each effect includes those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Effect {
    /// The rule has found nothing that it is about.
    Unmatched,
    Matched,
    Changed,
    Dropped,
}

impl Effect {
    pub(crate) fn keeping(is_kept: bool) -> Effect {
        if is_kept { Effect::Matched } else { Effect::Dropped }
    }
}
