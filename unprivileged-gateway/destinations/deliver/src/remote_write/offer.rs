//! Receives the requests of a destination `send.prometheus` within the process, and adds their series to its table.

use crate::transport::Transport;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::HeaderMap;
use metrics::offer::{Limits, Skipped};
use metrics::remote_write::Protocol;
use metrics::remote_write::incoming::{Decoded, Request};
use model::signal::Signal;
use net::http::{NoReply, Reply};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use store::offers::SharedTable;
use telemetry::{Telemetry, unix_ms};

/// The rules under which samples are counted that the table has not taken.
const BEYOND_LIMIT: &str = "max_series";
const CONFLICTING: &str = "type_conflict";
const INVALID: &str = "invalid_series";
/// The maximum size of a request once its symbols are expanded.
const DECODED_BYTES_MAX: usize = 64 << 20;
/// Expired series are removed at this interval, even if the table is not scraped.
const SWEEP_EVERY_MS: u64 = 10_000;

pub(crate) struct TableWriter {
    destination: String,
    table: SharedTable,
    limits: Limits,
    telemetry: Telemetry,
    swept_ms: AtomicU64,
    has_warned: AtomicBool,
}

impl TableWriter {
    pub(crate) fn new(destination: String, table: SharedTable, limits: Limits, telemetry: Telemetry) -> TableWriter {
        TableWriter { destination, table, limits, telemetry, swept_ms: 0.into(), has_warned: false.into() }
    }

    /// Returns the number of samples and histograms that it has handled.
    fn write(&self, compressed: &[u8]) -> Result<u32, String> {
        let body = snap::raw::Decoder::new().decompress_vec(compressed).map_err(|error| error.to_string())?;
        let request = Request::open(Protocol::Two, &body).map_err(|error| error.to_string())?;
        let decoded = request.decode(request.typical_capacity()).or_else(|_| request.decode(DECODED_BYTES_MAX));
        let Decoded { body, written, skipped, .. } = decoded.map_err(|_| "the request is too large".to_owned())?;
        let now_ms = unix_ms();
        let mut table = self.table.lock();
        if now_ms.abs_diff(self.swept_ms.load(Ordering::Relaxed)) >= SWEEP_EVERY_MS {
            self.swept_ms.store(now_ms, Ordering::Relaxed);
            table.sweep(self.limits, now_ms);
        }
        let Skipped { beyond_limit, conflicting } = table.add(&body, self.limits, now_ms);
        drop(table);
        let invalid: u32 = skipped.values().map(|it| it.count).sum();
        for (rule, samples) in [(BEYOND_LIMIT, beyond_limit), (CONFLICTING, conflicting), (INVALID, invalid.into())] {
            if samples > 0 {
                self.telemetry.dropped(Signal::Metrics, &format!("prometheus_{rule}"), samples);
            }
        }
        if beyond_limit > 0 && !self.has_warned.swap(true, Ordering::Relaxed) {
            let destination = &self.destination;
            tracing::warn!(destination, "too many series are offered, so new ones are dropped; raise `max_series`");
        }
        Ok(written.items() + invalid)
    }
}

impl Transport for TableWriter {
    fn post<'a>(&'a self, _: &'a str, _: HeaderMap, body: Bytes) -> BoxFuture<'a, Result<Reply, NoReply>> {
        let reply = match self.write(&body) {
            Ok(written) => {
                let mut headers = HeaderMap::new();
                headers.insert("x-prometheus-remote-write-samples-written", written.into());
                Reply { status: 204, headers, body: Vec::new() }
            }
            Err(why) => Reply { status: 400, headers: HeaderMap::new(), body: why.into_bytes() },
        };
        Box::pin(std::future::ready(Ok(reply)))
    }
}
