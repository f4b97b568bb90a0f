//! Metrics out, by Prometheus remote write.
//!
//! Samples of a series arrive in order, whatever the number of requests. [`mod@run`] reads the log and has each record cut into parts
//! (`model::remote_write`), [`target_queues`] gives out what may go next: one request in flight for each target, any number of targets in one
//! request. [`delivery`] retries a request until all of it is settled; [`response`] reads the answers, [`rejected`] remembers the series that were
//! rejected, [`circuit_breaker`] holds all requests back while the receiver is not available, [`concurrency_limit`] limits how many are sent
//! concurrently. [`send_intent`] writes into the log how far will be sent *before* it is sent, so that a start after a crash knows what the receiver
//! may have already. [`series_replay`] serves an operator who empties quarantine.
//!
//! This is not the loop of the other destinations ([`crate::run`]), whose batches are barriers: a target that must wait would hold all. Limitation:
//! what is read ahead is in memory, compressed; see [`run::AHEAD_BYTES`].

mod circuit_breaker;
mod concurrency_limit;
mod delivery;
mod delta_to_cumulative;
mod rejected;
mod response;
mod run;
mod send_intent;
mod series;
mod series_replay;
mod target_queues;

pub use run::{SenderContext, Setup, run};
pub use series::options;
pub use series_replay::SeriesReplay;
