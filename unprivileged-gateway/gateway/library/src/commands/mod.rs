//! The commands of `gateway` other than `run`, one module each.
//!
//! [`client`] queries a running gateway, and [`text`] formats tables.

mod archive_read;
pub mod client;
pub mod cluster;
pub mod configuration;
pub mod convert;
pub mod demo;
pub mod diff;
pub mod edges;
pub mod join;
pub mod leave;
pub mod locate;
pub mod log_level;
mod missing_nodes;
pub mod parse;
pub mod preflight;
pub mod problems;
pub mod query;
pub mod relabel;
pub mod release;
pub mod reload;
pub mod sampling;
pub mod support;
pub mod targets;
pub mod test;
pub mod text;
pub mod top;
pub mod wal;
pub mod why;
