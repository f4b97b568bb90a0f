//! Delivery by Prometheus remote write: the error phrases that indicate invalid samples, and the encoding of requests.
//!
//! The samples of a series must arrive in order. [`series`] gives each target a queue and puts a series into a request
//! only once, and the retry engine keeps the order of each queue (ADR 15). [`concurrency_limit`] adapts the number of
//! requests in flight.

pub(crate) mod concurrency_limit;
pub(crate) mod offer;
mod otlp_metrics;
pub(crate) mod pushed;
pub(crate) mod series;
mod zeros;

pub use series::options;

use crate::response::Response;
use http::HeaderMap;
use metrics::remote_write::Protocol;
use retry::{ERRORS, Meaning, Override};

const OUT_OF_ORDER: Meaning = Meaning::Invalid("out_of_order");
const DUPLICATE: Meaning = Meaning::Invalid("duplicate_timestamp");
const OUT_OF_BOUNDS: Meaning = Meaning::Invalid("out_of_bounds");

/// These are the phrases of Prometheus, Mimir and Thanos. Prometheus before 2.50 sends some of them with status 500.
pub(crate) const OVERRIDES: &[Override] = &[
    Override(ERRORS, "out of order sample", OUT_OF_ORDER),
    Override(ERRORS, "too old sample", OUT_OF_ORDER),
    Override(ERRORS, "sample-out-of-order", OUT_OF_ORDER),
    Override(ERRORS, "sample-timestamp-too-old", OUT_OF_ORDER),
    Override(ERRORS, "duplicate sample for timestamp", DUPLICATE),
    Override(ERRORS, "sample-duplicate-timestamp", DUPLICATE),
    // With another status, or within a sentence, this phrase may be a proxy's or a server's own error.
    Override(400..=400, ": out of bounds", OUT_OF_BOUNDS),
    Override(409..=409, ": out of bounds", OUT_OF_BOUNDS),
    Override(ERRORS, "too far in the future", OUT_OF_BOUNDS),
    Override(ERRORS, "too-far-in-future", OUT_OF_BOUNDS),
    Override(ERRORS, "native histograms are disabled", Meaning::Invalid("native_histograms_disabled")),
    // The response names a series.
    Override(400..=400, " for series {", Meaning::Invalid("refused")),
    Override(400..=400, " series: '", Meaning::Invalid("refused")),
];

pub(crate) fn protocol(to: &config::RemoteWrite) -> Protocol {
    if to.protocol == 2 { Protocol::Two } else { Protocol::One }
}

/// Checks the written counts that protocol 2 returns. `samples` is the number of samples and histograms that were sent.
pub(crate) fn check_written(response: &mut Response, headers: &HeaderMap, samples: u64) {
    let written = ["samples", "histograms"].into_iter().filter_map(|what| {
        let value = headers.get(format!("x-prometheus-remote-write-{what}-written"))?;
        value.to_str().ok()?.trim().parse::<u64>().ok()
    });
    match written.reduce(u64::saturating_add) {
        None => response.refuse("the response lacks the remote write 2.0 headers; set `protocol: 1`"),
        Some(0) if samples > 0 => response.refuse("0 samples written; check the receiver's logs, or set `protocol: 1`"),
        Some(_) => {}
    }
}
