//! The objects of the Prometheus operator, as their authors wrote them.
//!
//! These types are only parsed and cached; [`crate::monitor`] turns them into jobs. An invalid `spec` is kept as an
//! error within its object, so that it does not affect the others.

mod ignored;
pub(crate) mod probe;
pub(crate) mod scrape_config;
pub mod spec;

pub use probe::{Probe, ProbeSpec};
pub use scrape_config::{ScrapeConfig, ScrapeConfigSpec};
pub use spec::{PodMonitor, ServiceMonitor};
