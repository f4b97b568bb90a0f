//! Sends metrics by Prometheus remote write.
//!
//! Invariant: samples of a series arrive in order, whatever the number of requests. [`mod@run`] reads the log and cuts each record into parts
//! (`model::remote_write`); [`target_queues`] allows one request in flight for each target, with any number of targets in one request. [`delivery`]
//! retries a request until all of it is settled; [`response`] classifies responses, [`rejected`] remembers rejected series, [`circuit_breaker`]
//! pauses all requests while the receiver is unavailable, [`concurrency_limit`] limits how many are in flight. [`send_intent`] persists `sent_upto`
//! *before* sending, so that a start after a crash knows what the receiver may already have. [`series_replay`] resends quarantined series.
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
