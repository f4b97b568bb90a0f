#![forbid(unsafe_code)]
//! What the codecs of all signals share, without sockets, clocks, disks or tasks.
//!
//! Codecs walk their input and write the next form directly (ADR 8); tests compare them with generated decoders.
//!
//! [`envelope`] defines the payload of a frame. [`wire`] reads and writes protobuf, [`proto`] names its fields,
//! [`edit`] changes it, and [`otlp`] validates requests. [`labels`] holds label sets, and [`pattern`] matches the
//! regular expressions of users.
//!
//! # Where to start
//!
//! The number of a protobuf field is beside `proto/mod.rs`. A field of OTLP is also listed in `otlp/schema.rs` and in
//! the crate `opentelemetry-proto`.

pub mod aliases;
pub mod any_value;
pub mod attributes;
pub mod base64;
pub mod counted;
pub mod destination;
pub mod divide;
pub mod drop_rule;
pub mod edit;
pub mod envelope;
pub mod file_roots;
pub mod foreign_quantity;
pub mod generations;
pub mod hex;
pub mod ids;
pub mod labels;
pub mod metadata_names;
pub mod metric_names;
pub mod names;
pub mod network;
pub mod otlp;
pub mod passthrough_hasher;
pub mod pattern;
pub mod pod_metadata;
pub mod proto;
pub mod quantity;
pub mod record_limit;
pub mod signal;
pub mod snappy;
pub mod tenant;
pub mod visible;
pub mod wire;

/// The error for untrusted input that cannot be parsed.
///
/// It holds the part that was being parsed, the problem, and the offset at which parsing stopped. The likely cause is a
/// faulty sender, or corruption that a checksum should have detected earlier.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{part}: {what} (at byte {at})")]
pub struct Malformed {
    pub part: &'static str,
    pub what: &'static str,
    pub at: usize,
}
