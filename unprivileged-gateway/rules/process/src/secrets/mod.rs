//! Finds secrets and fields within texts and OTLP messages, and replaces or removes them. `redact` and `delete` use it.

pub(crate) mod detectors;
pub(crate) mod edits;
pub(crate) mod otlp;
pub(crate) mod places;
pub(crate) mod readable;
