//! Converts the other programs' use of the Kubernetes API: target discovery and pod metadata.

pub(crate) mod attributes;
pub(crate) mod compare;
pub(crate) mod discovery;
pub(crate) mod metadata;
pub(crate) mod pod_selection;
pub(crate) mod pods;
mod selectors;
