//! Reads the configuration of another program into the [`crate::graph`].
//!
//! [`wrapped`] and [`input`] find the configuration in the given files. Each program then has a reader, which uses
//! [`crate::features`] for what several programs configure alike. A reader may build on another one, as [`agent`] does
//! on [`prometheus`] and [`promtail`], but never in a cycle.

pub(crate) mod agent;
pub(crate) mod alloy;
pub(crate) mod input;
pub(crate) mod otelcol;
pub(crate) mod prometheus;
pub(crate) mod promtail;
pub(crate) mod wrapped;
