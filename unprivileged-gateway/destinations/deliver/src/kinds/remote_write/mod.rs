//! Delivery by Prometheus remote write: the error phrases that indicate invalid samples, and the encoding of requests.
//!
//! The samples of a series must arrive in order. [`series`] gives each target a queue and puts a series into a request
//! only once, and the retry engine keeps the order of each queue (ADR 15).

mod otlp_metrics;
pub(crate) mod pushed;
mod replay;
pub(crate) mod series;
mod zeros;

pub use series::options;

use crate::body::Body;
use crate::connection::{Attempt, Connection};
use crate::destination::{ConnectContext, DeliveryPolicy, Destination, EncoderContext, Encoders, OpenEncoder, Replay};
use crate::http_connection;
use crate::http_protocol::{EMPTY_SNAPPY, HttpProtocol, HttpRequest, PROTOBUF};
use crate::response::Response;
use config::RemoteWrite;
use http::HeaderMap;
use http::header::CONTENT_ENCODING;
use metrics::remote_write::Protocol;
use model::signal::Signal;
use net::http::{NoReply, Reply, SetupError};
use replay::ReplayEncoder;
use retry::{ERRORS, Meaning, Order, Override};
use series::SeriesEncoder;
use std::sync::Arc;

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

impl Destination for RemoteWrite {
    fn request_format(&self) -> &'static str {
        "series"
    }

    fn adjust_policy(&self, policy: &mut DeliveryPolicy, _: Signal) {
        policy.retry.order = Order::Strict;
        policy.retry.is_idempotent = true;
        // The window is smaller because these requests are kept compressed.
        policy.retry.window_bytes = 4 << 20;
        policy.retry.patience = self.limits.patience;
        policy.adaptive = Some(self.limits);
    }

    fn encoders(&self, context: EncoderContext<'_>) -> Result<Encoders, SetupError> {
        Ok(Encoders::PerTenant { directory: "sums", open: open_encoder(self, context)? })
    }

    fn connect(&self, context: ConnectContext<'_>) -> Result<Arc<dyn Connection>, SetupError> {
        http_connection::connect(context, self.url.clone(), Box::new(protocol(self)))
    }

    /// The quarantine holds requests of protocol 1, which every receiver supports.
    fn replay(&self, context: EncoderContext<'_>) -> Result<Replay, SetupError> {
        let to = RemoteWrite { protocol: 1, ..self.clone() };
        let encoder = ReplayEncoder::new(options(&to).map_err(|error| context.error(error))?);
        Ok(Replay { encoder: Box::new(encoder), connection: to.connect(context.for_connection())? })
    }
}

pub(super) fn open_encoder(to: &RemoteWrite, context: EncoderContext<'_>) -> Result<OpenEncoder, SetupError> {
    let options = options(to).map_err(|error| context.error(format!("write_relabel: {error}")))?;
    let translation = context.settings.translation.clone();

    Ok(Box::new(move |place, ledger| {
        Box::new(SeriesEncoder::new(options.clone(), translation.clone(), place, ledger.clone()))
    }))
}

impl HttpProtocol for Protocol {
    fn request(&self, body: Body, attempt: Attempt) -> Result<HttpRequest, NoReply> {
        let (content_type, version) = match self {
            Protocol::One => (PROTOBUF, "0.1.0"),
            Protocol::Two => ("application/x-protobuf;proto=io.prometheus.write.v2.Request", "2.0.0"),
        };
        let mut request = HttpRequest::new(content_type, body.bytes().clone())
            .with_header(CONTENT_ENCODING, "snappy")
            .with_header("x-prometheus-remote-write-version", version);

        // Receivers count retries by this header.
        if attempt.retries > 0 {
            request.headers.insert("retry-attempt", attempt.retries.into());
        }
        Ok(request)
    }

    fn overrides(&self) -> Vec<Override> {
        OVERRIDES.to_vec()
    }

    /// In protocol 2, the headers confirm the request.
    fn read_success(&self, response: &mut Response, reply: &Reply, items: u64) -> bool {
        if *self == Protocol::One {
            return false;
        }

        check_written(response, &reply.headers, items);
        true
    }

    fn empty_body(&self) -> &'static [u8] {
        EMPTY_SNAPPY
    }

    fn url_advice(&self) -> String {
        "the scheme and the path, which for Prometheus is /api/v1/write".to_owned()
    }
}

fn protocol(to: &RemoteWrite) -> Protocol {
    if to.protocol == 2 { Protocol::Two } else { Protocol::One }
}

/// Checks the written counts that protocol 2 returns. `samples` is the number of samples and histograms that were sent.
fn check_written(response: &mut Response, headers: &HeaderMap, samples: u64) {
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
