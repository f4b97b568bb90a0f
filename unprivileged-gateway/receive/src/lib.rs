//! TODO

pub mod journal;
pub mod otlp;
pub mod probe;
