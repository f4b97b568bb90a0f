#![forbid(unsafe_code)]
//! The messages of OTLP as Rust types, for the code that decodes or builds whole records.
//!
//! The crate `opentelemetry-proto` has the same types, but it would bring the OpenTelemetry SDK into the build. The
//! tests use it as the reference. An export request has the same encoding as [`logs::LogsData`],
//! [`trace::TracesData`], [`metrics::MetricsData`] or [`profiles::ProfilesData`].
//!
//! Logs, traces and metrics serialise as OTLP/JSON. Limitations: fields with default values are written too, and a
//! double that is not finite becomes `null` everywhere but in a summary's quantiles.

pub mod common;
mod json;
pub mod logs;
pub mod metrics;
pub mod profiles;
pub mod trace;
