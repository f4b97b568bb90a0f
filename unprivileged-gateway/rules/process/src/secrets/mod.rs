//! Finds secrets and fields within texts and OTLP messages, and replaces or removes them. `redact` and `delete` use it.

mod addresses;
pub(crate) mod detectors;
pub(crate) mod edits;
mod issuers;
mod longest;
pub(crate) mod names;
pub(crate) mod otlp;
pub(crate) mod places;
mod printed;
pub(crate) mod readable;
