//! Decides which deltas are a sender's retry, for the stage `sum` and for the destinations that add deltas up.
//!
//! A delta is a retry only if its whole request has been seen before. Its times and its value cannot show that, because
//! several workers may report equal deltas of one series for the same period.
//!
//! Limitation: two senders whose requests have the same bytes, and which are not known as different pods, count as one.

use model::envelope::IntakeMetadata;
use xxhash_rust::xxh3::{xxh3_64, xxh3_128_with_seed};

/// Returns what a request has in common with its retries. Checkpoints hold the result, so it must not change.
pub fn request_id(request: &[u8], intake_meta: &IntakeMetadata) -> u128 {
    let pod = intake_meta.enrichment_of(0).fold(0, |hash, (_, value)| xxh3_64(value.as_bytes()).wrapping_add(hash));
    xxh3_128_with_seed(request, pod)
}
