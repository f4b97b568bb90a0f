#![forbid(unsafe_code)]
//! The codecs of metrics, without sockets, clocks, disks or tasks.
//!
//! [`series`] is the stored form of samples. [`scrape`] writes it from an [`exposition`] and applies [`relabel`], and
//! [`remote_write`] reads and writes the protocol. [`translate`] converts between OTLP metrics and series.
//! [`spans`] derives metrics from traces on the engine of [`derived`], and [`sum`] adds up series.
//! [`page`] writes the text formats for scrapers.
//!
//! # Where to start
//!
//! `translate/mod.rs` turns OTLP metrics into series and back. `spans/mod.rs` computes span metrics, `derived/mod.rs`
//! metrics from logs, and `sum/mod.rs` sums of series.

pub mod derived;
pub mod exposition;
pub mod offer;
pub mod page;
pub mod relabel;
pub mod remote_write;
pub mod retried;
pub mod scrape;
pub mod series;
pub mod spans;
pub mod sum;
pub mod translate;
