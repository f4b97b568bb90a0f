//! Reads the features that several programs have, such as credentials, scrape jobs and processing stages.
//!
//! A feature writes to the `Conversion`. It may use other features, but never a reader or `lower`.

pub(crate) mod access;
pub(crate) mod azure;
pub(crate) mod beside;
pub(crate) mod connectors;
pub(crate) mod count;
pub(crate) mod defaults;
pub(crate) mod exporters;
pub(crate) mod filelog;
pub(crate) mod kafka;
pub(crate) mod kubernetes;
pub(crate) mod listener;
pub(crate) mod log_files;
pub(crate) mod log_sources;
pub(crate) mod otlp;
pub(crate) mod ports;
pub(crate) mod process;
pub(crate) mod relabel;
pub(crate) mod remote_write_receiver;
pub(crate) mod scrape_job;
pub(crate) mod steps;
pub(crate) mod tail_sampling;
pub(crate) mod tenants;
