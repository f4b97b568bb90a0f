//! Scrapes discovered targets, the host and the gateway itself.
//!
//! [`scrape_loop`] scrapes the [`target_set`] according to the [`schedule`] through one [`client`]. [`metrics`] and
//! [`profiles`] append the results. [`local_scrape`] reads the [`host`] and the gateway itself. [`add_components`]
//! starts them, and [`Targets`] has their status.
//!
//! # Where to start
//!
//! - `components.rs` shows how a source becomes a component, and `scrape_loop/mod.rs` scrapes one target.
//! - `client/http1/head.rs` decides which responses are accepted. The differential test compares that with Prometheus.
//! - `target_set.rs` selects the targets that this member of a cluster owns.

pub mod client;
mod components;
mod containers;
mod denied;
pub mod host;
mod local_scrape;
mod metrics;
mod problems;
pub mod profiles;
mod sample_counts;
pub mod schedule;
pub mod scrape_loop;
pub mod self_monitoring;
mod skipped;
mod target_set;
mod targets;
mod unsynced;

pub use components::{ScrapeServices, add_components};
pub use denied::DeniedJobs;
pub use local_scrape::{LocalTarget, STALE};
pub use metrics::{MetricsScraper, how};
pub use sample_counts::SampleCounts;
pub use target_set::{ActiveTarget, LastScrape};
pub use targets::{FetchTextError, Targets};
