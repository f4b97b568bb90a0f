//! The content of an object: records as the rows of a Parquet file, and back (ADR 58, docs/wire.md).
//!
//! ```text
//! frame -> records -> rows (split, values) -> writer -> bytes
//! frame <- frames <-  join                 <- footer <- bytes
//! ```
//!
//! Invariant: a record that is read has the bytes, the resource, the scope and the intake metadata that it had in the
//! WAL, so every encoder and every condition treats it as it would have at first.

mod footer;
mod frames;
mod join;
mod layout;
mod origin;
mod records;
mod rows;
mod schema;
mod split;
mod summary_copy;
#[cfg(test)]
mod tests;
mod values;
mod writer;

pub use footer::Unreadable;
pub(crate) use footer::{Footer, GroupSummary, TAIL_BYTES};
pub use frames::Frames;
pub(crate) use records::{Group, Record, RecordReader};
pub(crate) use summary_copy::{USUAL_COPY_BYTES, copy_bytes, decode_copy};
pub(crate) use writer::FileWriter;
