//! Destinations: readers of the log that put what they read somewhere else and move their cursor when it has been taken.
//!
//! [`run`] is the loop for most of them, [`remote_write`] has its own; [`loki`], [`otlp`] and [`pyroscope`] know a protocol each; `store::reader::cursor_tracker` is the cursor's arithmetic, `store::reader::retry`
//! the pauses, [`response`] what backends say, [`replay_sender`] sends what they had refused once more.

mod dispatch;
pub mod evidence;
mod exporter;
mod limited;
pub mod loki;
pub mod otlp;
pub mod pyroscope;
mod pyroscope_ingest;
pub mod raw_codec;
pub mod remote_write;
pub mod replay;
pub mod replay_sender;
pub mod response;
pub mod run;
pub mod start;
mod transform;
