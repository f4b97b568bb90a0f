//! Delivers logs through Loki's push API.
//!
//! [`encode`] makes the pushes, and [`rejections`] handles the entries that Loki rejects. [`stream_rates`] orders the
//! streams of a push so that Loki reports them (ADR 34).

mod encode;
mod new_streams;
mod rejections;
mod restore;
mod stream_rates;

pub(crate) use encode::LokiEncoders;
pub(crate) use rejections::named_entries;
pub(crate) use stream_rates::StreamRates;

use crate::body::Body;
use crate::connection::{Attempt, Connection};
use crate::destination::{ConnectContext, DeliveryPolicy, Destination, EncoderContext, Encoders};
use crate::encoder::{Encoder, Named, PartialResult, Remedy};
use crate::http_connection;
use crate::http_protocol::{EMPTY_SNAPPY, HttpProtocol, HttpRequest, PROTOBUF};
use crate::push::{PLANNED_BYTES, Push};
use crate::response::Response;
use crate::response::known::Backend;
use crate::transform::{EncodePosition, PushBatch, RecipientFilter, SpecialStreams};
use bytes::Bytes;
use http::header::CONTENT_ENCODING;
use logs::chunk::FileLabels;
use logs::loki::push_response::{STREAM_LIMIT, STREAM_RATE};
use model::signal::Signal;
use net::http::{NoReply, SetupError};
use retry::Order;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use store::quarantine::{Header, ItemFormat};
use wal::Frame;

/// Loki accepts entries that are up to an hour behind the newest one of their stream. Half of that leaves a margin.
const ORDER: Order = Order::Within(Duration::from_secs(1_800));

impl Destination for config::Loki {
    fn request_format(&self) -> ItemFormat {
        ItemFormat::Loki
    }

    fn adjust_policy(&self, policy: &mut DeliveryPolicy, _: Signal) {
        policy.retry.order = ORDER;
        policy.retry.patience = self.limits.stream_patience;
        policy.line_bytes = self.limits.line as usize;
    }

    fn encoders(&self, context: EncoderContext<'_>) -> Result<Encoders, SetupError> {
        let EncoderContext { settings, store, signal, .. } = context;
        let cores = std::thread::available_parallelism().map_or(1, usize::from);

        Ok(Encoders::Shared(Box::new(PushEncoder {
            encoders: LokiEncoders::new(encoder(self, settings.files.clone()), cores),
            rates: StreamRates::new(store.shards(signal).len() * settings.gateways),
            node: settings.node.clone(),
            blocked_tenants: BTreeSet::new(),
        })))
    }

    fn connect(&self, context: ConnectContext<'_>) -> Result<Arc<dyn Connection>, SetupError> {
        http_connection::connect(context, self.url.clone(), Box::new(PushApi))
    }
}

pub(crate) struct PushApi;

impl HttpProtocol for PushApi {
    fn request(&self, body: Body, _: Attempt) -> Result<HttpRequest, NoReply> {
        Ok(HttpRequest::new(PROTOBUF, body.bytes().clone()).with_header(CONTENT_ENCODING, "snappy"))
    }

    fn backends(&self) -> &'static [Backend] {
        &[Backend::Loki]
    }

    fn empty_body(&self) -> &'static [u8] {
        EMPTY_SNAPPY
    }

    fn url_advice(&self) -> String {
        "the scheme and the path, which for Loki is /loki/api/v1/push".to_owned()
    }
}

struct PushEncoder {
    encoders: LokiEncoders,
    rates: StreamRates,
    node: String,
    /// The tenants whose ingestion Loki has reported as blocked, and for which no push has succeeded since.
    blocked_tenants: BTreeSet<String>,
}

impl PushEncoder {
    fn note_blocking(&mut self, tenant: &str, response: &Response) {
        if rejections::is_blocked(response) {
            self.blocked_tenants.insert(tenant.to_owned());
        } else if response.is_plain_success() {
            self.blocked_tenants.remove(tenant);
        }
    }

    /// Remembers what a response shows about the limits of a tenant, and about the streams that Loki has.
    fn note_limits(&mut self, tenant: &str, push: &Push, not_stored: &[Named]) {
        let (tenant_hash, now) = (crate::push::source_of(tenant), telemetry::now());
        if not_stored.is_empty() {
            self.rates.new_streams.note_accepted(tenant_hash, &push.streams, now);
        }
        for entries in not_stored {
            if entries.reason == STREAM_LIMIT {
                self.rates.new_streams.note_refused(tenant_hash, &entries.push.streams, now);
            }
            if entries.reason == STREAM_RATE
                && let Remedy::Slower(throttle) = &entries.remedy
            {
                self.rates.set_limit(tenant, throttle.bytes_per_s);
            }
        }
    }
}

impl Encoder for PushEncoder {
    fn round(
        &mut self,
        filter: RecipientFilter<'_>,
        frames: &[Frame],
        position: &mut EncodePosition,
        special: SpecialStreams<'_>,
    ) -> Option<PushBatch> {
        filter.loki(&mut self.encoders, &mut self.rates, frames, position, special)
    }

    /// Returns the entries that Loki has not stored, or may not have. `None` means that the response applies to the
    /// whole push.
    fn partial_result(&mut self, tenant: &str, push: &Push, response: &Response) -> Option<PartialResult> {
        self.note_blocking(tenant, response);

        let mut not_stored = named_entries(push, response, &self.node).unwrap_or_default();
        if not_stored.is_empty() && !response.is_plain_success() {
            return None;
        }
        // If a push of a blocked tenant has an invalid entry, Loki reports only that one, although it stores none.
        if self.blocked_tenants.contains(tenant)
            && let Some(others) = rejections::other_entries(push, &not_stored)
        {
            not_stored.push(others);
        }

        let is_any_stored = not_stored.iter().map(|entries| entries.push.items).sum::<u64>() < push.items;
        self.note_limits(tenant, push, &not_stored);

        // Loki reports limits only for the last stream, so it may have dropped entries of others even in a success.
        if let Some(doubtful) = rejections::unconfirmed_entries(push, &not_stored, self.rates.knows_limit(tenant)) {
            not_stored.push(doubtful);
        }
        if not_stored.is_empty() { None } else { Some(PartialResult { named: not_stored, is_any_stored }) }
    }

    fn names_records(&self, push: &Push, response: &Response) -> bool {
        named_entries(push, response, &self.node).is_some()
    }

    fn reduce(&mut self) -> Option<&'static str> {
        const WARNING: &str = "Loki does not accept structured metadata, so log attributes are omitted from now on; \
            enable it in Loki, or set `line: alloy_json` to keep them in the line";
        if self.encoders.omit_metadata() { Some(WARNING) } else { None }
    }

    fn restore_labels(&self, item: &Header, request: Bytes) -> Result<Bytes, String> {
        // The encoder quarantines a record that exceeds a limit as OTLP, together with the labels of its stream.
        if item.format != "otlp" || item.labels.is_empty() {
            return Ok(request);
        }

        let moved = restore::in_stream(&request, &item.labels).ok_or("failed to restore the item's stream labels")?;
        Ok(moved.into())
    }
}

pub(crate) fn encoder(config: &config::Loki, files: Arc<FileLabels>) -> logs::loki::Encoder {
    let mut encoder = logs::loki::Encoder::new(config.encoder_options(files));
    encoder.set_push_bytes(PLANNED_BYTES);
    encoder
}
