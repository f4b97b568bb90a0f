//! The formats of stored frames that both `store` and `render` need.
//!
//! [`frame_codec`] compresses and decodes the payloads of a signal's WAL, and [`quarantine`] encodes and reads the
//! items of the quarantine. Nothing here appends to a WAL, or needs a runtime or a clock.

pub mod frame_codec;
pub mod quarantine;
