//! Reads the configuration of another program into the [`crate::graph`].
//!
//! [`wrapped`] and [`input`] find the configuration in the given files. Each program then has a reader, which uses
//! [`features`] for what several programs configure alike.

pub(crate) mod agent;
pub(crate) mod alloy;
pub(crate) mod features;
pub(crate) mod input;
pub(crate) mod otelcol;
pub(crate) mod prometheus;
pub(crate) mod promtail;
pub(crate) mod wrapped;
pub(crate) mod yaml_input;
