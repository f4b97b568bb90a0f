//! Shows WALs and their records to people, for the HTTP API and `gateway wal`.
//!
//! [`log_json`] describes a WAL, and [`frame_json`] the payload of a frame. Neither needs a running gateway.

pub mod frame_json;
pub mod log_json;
