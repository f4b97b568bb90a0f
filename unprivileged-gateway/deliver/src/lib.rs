//! Delivers records from the WALs to backends, and advances each destination's cursor.
//!
//! [`run`] is the delivery loop, [`dispatch`] retries and splits pushes, [`exporter`] lists the protocols: [`loki`], [`otlp`],
//! [`pyroscope`]. [`remote_write`] has a loop of its own. [`response`] classifies answers; [`replay`] sends retained and quarantined
//! records again.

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
