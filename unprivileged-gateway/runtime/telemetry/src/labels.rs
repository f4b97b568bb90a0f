//! Builds the label sets that the families under Alloy's names share.

use crate::exposition::Labels;

pub(super) fn component(id: &str) -> Labels {
    vec![("component_id", id.to_owned()), ("component_path", "/".to_owned())]
}

pub(super) fn with(labels: Labels, more: &[(&'static str, &str)]) -> Labels {
    labels.into_iter().chain(more.iter().map(|(name, value)| (*name, (*value).to_owned()))).collect()
}
