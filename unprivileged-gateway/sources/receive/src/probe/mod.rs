//! The gateway's side of the probe socket: appends log bytes and stacks, and acknowledges them after the sync.
//!
//! Invariants: each stream is appended in order ([`stream_queue`]); duplicates are recognised by sequence number or
//! file offset; while the WAL is full nothing more is read. [`session`] reads, appends and acknowledges concurrently;
//! [`records`] holds the open records of files with rules; [`client`] reconnects. Both streams share a connection, so
//! 4 MiB of stacks delay the next log line.

mod append;
mod client;
mod containers;
mod coverage;
mod decode;
mod files;
mod inbox;
mod problems;
mod queued_frame;
mod records;
mod session;
mod stacks;
mod status;
mod stream_queue;
mod window_check;

#[cfg(test)]
mod tests;

pub(crate) use client::ProbeSettings;
pub use client::Setup;
pub use containers::ContainerRules;
pub use status::ProbeState;
