//! Delivers series to the table from which a Prometheus scrapes them (`send.prometheus`).
//!
//! The series are encoded as for remote write 2, so both kinds translate and relabel alike.

use super::remote_write;
use crate::body::Body;
use crate::connection::{Attempt, CheckError, Checked, Connection};
use crate::destination::{ConnectContext, DeliveryPolicy, Destination, EncoderContext, Encoders, Replay};
use crate::response::Response;
use futures_util::future::BoxFuture;
use metrics::offer::{Limits, Skipped};
use metrics::remote_write::Protocol;
use metrics::remote_write::incoming::{Decoded, Request};
use model::envelope::FrameKind;
use model::signal::Signal;
use net::http::SetupError;
use retry::Failure;
use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use store::offers::SharedTable;
use store::quarantine::ItemFormat;
use telemetry::Telemetry;

/// The rules under which samples are counted that the table has not taken.
const BEYOND_LIMIT: &str = "max_series";
const CONFLICTING: &str = "type_conflict";
const INVALID: &str = "invalid_series";
/// The maximum size of a request once its symbols are expanded.
const DECODED_BYTES_MAX: usize = 64 << 20;
/// Expired series are removed at this interval, even if the table is not scraped.
const SWEEP_EVERY_MS: u64 = 10_000;

impl Destination for config::Offer {
    fn request_format(&self) -> ItemFormat {
        self.writer.request_format()
    }

    fn adjust_policy(&self, policy: &mut DeliveryPolicy, signal: Signal) {
        self.writer.adjust_policy(policy, signal);
    }

    fn encoders(&self, context: EncoderContext<'_>) -> Result<Encoders, SetupError> {
        let open = remote_write::open_encoder(&self.writer, context)?;
        Ok(Encoders::PerTenant { directory: "offered-sums", changed_by: FrameKind::OtlpMetrics, open })
    }

    fn connect(&self, context: ConnectContext<'_>) -> Result<Arc<dyn Connection>, SetupError> {
        let (_, name) = context.id.split_once('/').unwrap_or_default();
        Ok(Arc::new(TableWriter {
            destination: context.id.to_owned(),
            url: context.to.url(),
            table: context.offers.map(|offers| offers.table(name)).unwrap_or_default(),
            limits: self.settings.limits(),
            telemetry: context.store.map_or_else(Telemetry::new, |store| store.telemetry().clone()),
            swept_ms: AtomicU64::new(0),
            has_warned: AtomicBool::new(false),
        }))
    }

    fn replay(&self, context: EncoderContext<'_>) -> Result<Replay, SetupError> {
        Err(context.error("it shows only the newest samples; purge them"))
    }
}

struct TableWriter {
    destination: String,
    url: String,
    table: SharedTable,
    limits: Limits,
    telemetry: Telemetry,
    swept_ms: AtomicU64,
    has_warned: AtomicBool,
}

impl TableWriter {
    fn write(&self, compressed: &[u8]) -> Result<(), String> {
        let body = snap::raw::Decoder::new().decompress_vec(compressed).map_err(|error| error.to_string())?;
        let request = Request::open(Protocol::Two, &body).map_err(|error| error.to_string())?;
        let decoded = request.decode(request.typical_capacity()).or_else(|_| request.decode(DECODED_BYTES_MAX));
        let Decoded { body, skipped, .. } = decoded.map_err(|_| "the request is too large".to_owned())?;

        let now_ms = self.telemetry.clock().now_ms();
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
        Ok(())
    }
}

impl Connection for TableWriter {
    fn send<'a>(&'a self, body: Body, _: &'a str, _: Attempt) -> BoxFuture<'a, (Response, u64)> {
        Box::pin(async move {
            let response = match self.write(body.bytes()) {
                Ok(()) => Response::stored(),
                Err(why) => Response::failure(Failure::Refused, &why),
            };
            (response, body.bytes().len() as u64)
        })
    }

    fn check(&self) -> BoxFuture<'_, Result<Checked, CheckError>> {
        Box::pin(ready(Ok(Checked::Local(format!("the metrics will be offered at {}", self.url)))))
    }
}
