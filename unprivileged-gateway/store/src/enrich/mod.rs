//! Adds pod metadata to OTLP requests ([`otlp`]), containers' logs ([`lines`]) and [`stacks`].
//!
//! Invariant: it is stored with the frame at receipt, so retries send the same bytes. Records of a pod that is not yet known get none;
//! only log lines and the first moments after a start wait for it.

pub mod lines;
mod names;
pub mod otlp;
pub mod stacks;
