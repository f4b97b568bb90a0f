#![forbid(unsafe_code)]
//! Pure codecs: bytes in, bytes out. No socket, no clock, no disk, no task.
//!
//! Codecs walk their input and write the next form directly (ADR 8); tests compare them with generated decoders.
//!
//! [`envelope`] is the payload of a frame, [`wire`] reads protobuf, [`labels`] holds label sets. Inputs: [`otlp`], [`exposition`],
//! [`scrape`], [`chunk`]. Changes: [`process`], [`relabel`], [`translate`]. Outputs: [`loki`], [`remote_write`], [`pprof`].

pub mod ansi;
pub mod attributes;
pub mod base64;
pub mod chunk;
pub mod cri;
pub mod divide;
pub mod envelope;
pub mod exposition;
pub mod ids;
pub mod labels;
pub mod loki;
pub mod metric_names;
pub mod node_report;
pub mod otlp;
pub mod pprof;
pub mod process;
pub mod quantity;
pub mod relabel;
pub mod remote_write;
pub mod scrape;
pub mod series;
pub mod signal;
mod snappy;
pub mod translate;
pub mod wire;

/// Why foreign bytes could not be read. Nothing was changed and nothing was kept: the sender still holds them.
///
/// Shape: the kind of thing that was being read, what is wrong with it, and the byte (counted from the start of what was
/// handed in) where reading stopped. Likely culprit: the sender, or damage that a checksum above should have caught.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{part}: {what} (at byte {at})")]
pub struct Malformed {
    pub part: &'static str,
    pub what: &'static str,
    pub at: usize,
}
