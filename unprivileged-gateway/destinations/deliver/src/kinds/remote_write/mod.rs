//! Delivery by Prometheus remote write: the encoding of requests, and the headers that confirm them.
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
use crate::response::known::Backend;
use config::RemoteWrite;
use http::HeaderMap;
use http::header::CONTENT_ENCODING;
use metrics::remote_write::Protocol;
use metrics::translate::TranslateOptions;
use model::envelope::FrameKind;
use model::signal::Signal;
use net::http::{NoReply, Reply, SetupError};
use replay::ReplayEncoder;
use retry::Order;
use series::SeriesEncoder;
use std::sync::Arc;
use store::quarantine::ItemFormat;

impl Destination for RemoteWrite {
    fn request_format(&self) -> ItemFormat {
        ItemFormat::Series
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
        let open = open_encoder(self, context)?;
        Ok(Encoders::PerTenant { directory: "sums", changed_by: FrameKind::OtlpMetrics, open })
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
    let is_member = context.settings.gateways > 1;
    // The ID belongs to the storage directory, as the sums do.
    let member = is_member.then(|| context.store.directory().node().to_string());
    let translation = TranslateOptions { member, ..context.settings.translation.clone() };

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

    fn backends(&self) -> &'static [Backend] {
        &[Backend::Mimir, Backend::Prometheus]
    }

    /// In protocol 2, the headers confirm the request.
    fn read_success(&self, response: &mut Response, reply: &Reply, items: u64) -> bool {
        if *self == Protocol::One {
            return false;
        }

        check_written(response, &reply.headers, items);
        true
    }

    fn has_stored_some(&self, reply: &Reply) -> bool {
        *self == Protocol::Two && written(&reply.headers).is_some_and(|samples| samples > 0)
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

/// Returns the number of samples and histograms that a receiver of protocol 2 says it has written.
fn written(headers: &HeaderMap) -> Option<u64> {
    let written = ["samples", "histograms"].into_iter().filter_map(|what| {
        let value = headers.get(format!("x-prometheus-remote-write-{what}-written"))?;
        value.to_str().ok()?.trim().parse::<u64>().ok()
    });
    written.reduce(u64::saturating_add)
}

/// `samples` is the number of samples and histograms that were sent.
fn check_written(response: &mut Response, headers: &HeaderMap, samples: u64) {
    match written(headers) {
        None => response.refuse("the response lacks the remote write 2.0 headers; set `protocol: 1`"),
        Some(0) if samples > 0 => response.refuse("0 samples written; check the receiver's logs, or set `protocol: 1`"),
        Some(_) => {}
    }
}
