//! Scrapes discovered targets, the host and the gateway itself.
//!
//! [`scrape_loop`] scrapes the [`target_set`] according to the [`schedule`] through one [`client`]. [`metrics`] and
//! [`profiles`] append the results. [`local_scrape`] reads the [`host`] and the gateway itself. [`Parts`] holds the
//! crate's dependencies, and [`Targets`] its status.

pub mod client;
mod denied;
pub mod host;
mod local_scrape;
mod metrics;
pub mod profiles;
pub mod schedule;
pub mod scrape_loop;
pub mod self_monitoring;
mod skipped;
mod start;
mod target_set;
mod unsynced;

pub use denied::DeniedJobs;
pub use local_scrape::{LocalTarget, STALE};
pub use metrics::{MetricsScraper, how};
pub use start::{FetchTextError, Parts, Targets, files, http, listed, run_scrape_loop, start_local_scrapes};
pub use target_set::{ActiveTarget, LastScrape};
