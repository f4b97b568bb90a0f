//! Sends each profile to Pyroscope as unchanged gzipped pprof, in its own request (`push.v1.PusherService/Push`).
//!
//! A profile's id is derived from its position in the WAL, so a retry has the same id. Profiles whose size or labels
//! Pyroscope would reject are quarantined without being sent.
//!
//! Limitation: Pyroscope ignores the id, so a profile that arrives twice counts twice. Delivery is at least once.

mod ingest;
mod packer;

use crate::body::Body;
use crate::connection::{Attempt, Connection};
use crate::destination::{ConnectContext, Destination, EncoderContext, Encoders};
use crate::encoder::Encoder;
use crate::http_connection;
use crate::http_protocol::{HttpProtocol, HttpRequest};
use crate::push::Push;
use crate::response::known::Backend;
use crate::transform::{EncodePosition, PushBatch, RecipientFilter, SpecialStreams};
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue};
use model::envelope::FrameKind;
use model::labels::Labels;
use net::http::{NoReply, SetupError};
use packer::{LimitViolation, Packer};
use std::collections::BTreeMap;
use std::sync::Arc;
use store::QuarantineItem;
use store::frame_codec::{self, DecodedFrame};
use store::quarantine::ItemFormat;
use wal::Frame;

impl Destination for config::Pyroscope {
    fn request_format(&self) -> ItemFormat {
        ItemFormat::Pyroscope
    }

    fn encoders(&self, context: EncoderContext<'_>) -> Result<Encoders, SetupError> {
        Ok(Encoders::Shared(Box::new(Packer::new(self, context.store.directory().node()))))
    }

    fn connect(&self, context: ConnectContext<'_>) -> Result<Arc<dyn Connection>, SetupError> {
        let api = PushApi { base_url: self.url.clone(), external_labels: self.external_labels.clone() };
        http_connection::connect(context, context.to.url(), Box::new(api))
    }
}

/// The settings are needed for profiles that go to `/ingest`.
#[derive(Default)]
pub(crate) struct PushApi {
    base_url: String,
    external_labels: BTreeMap<String, String>,
}

impl HttpProtocol for PushApi {
    fn request(&self, body: Body, _: Attempt) -> Result<HttpRequest, NoReply> {
        let Some(ingested) = ingest::decode(body.bytes()) else {
            let request = HttpRequest::new("application/proto", body.bytes().clone());
            return Ok(request.with_header("connect-protocol-version", "1"));
        };

        let url = ingest::url(&self.base_url, &ingested.query, &self.external_labels).map_err(NoReply::not_sent)?;
        let mut headers = HeaderMap::new();
        if let Ok(content_type) = HeaderValue::from_bytes(ingested.content_type.as_bytes()) {
            headers.insert(CONTENT_TYPE, content_type);
        }
        Ok(HttpRequest { url: Some(url.into()), headers, body: ingested.body })
    }

    fn backends(&self) -> &'static [Backend] {
        &[Backend::Pyroscope]
    }

    fn error_message(&self, body: &[u8]) -> Option<String> {
        packer::error_message(body)
    }
}

impl Encoder for Packer {
    /// Each profile is a push of its own. Pyroscope stores the valid profiles of a push even when it rejects the push,
    /// so a retry would duplicate them.
    fn round(
        &mut self,
        filter: RecipientFilter<'_>,
        frames: &[Frame],
        position: &mut EncodePosition,
        _: SpecialStreams<'_>,
    ) -> Option<PushBatch> {
        let mut out = PushBatch::default();
        for frame in frames[position.take_rest()?].iter().filter(|frame| !frame.is_done(filter.id)) {
            match frame_codec::open(frame) {
                Ok(decoded) if decoded.kind == FrameKind::Pprof => self.encode_pprof(filter, frame, decoded, &mut out),
                Ok(DecodedFrame { kind: FrameKind::PyroscopeIngest, intake_meta, raw }) => {
                    let body = ingest::encode(&intake_meta.enrichment, &raw);
                    let application = ingest::application(&intake_meta.enrichment).unwrap_or_default();
                    out.pushes.push(Push::whole(body, raw.len(), application, frame));
                }
                Ok(_) => out.rejected.push(filter.malformed(frame, "the frame is not a profile")),
                Err(e) => out.rejected.push(filter.malformed(frame, &e.to_string())),
            }
        }
        Some(out)
    }
}

impl Packer {
    /// Adds the push for a profile to `out`, or rejects the profile if it exceeds a limit.
    fn encode_pprof(&self, filter: RecipientFilter<'_>, frame: &Frame, decoded: DecodedFrame, out: &mut PushBatch) {
        let DecodedFrame { intake_meta, raw, .. } = decoded;
        let labels = self.labels(&intake_meta.enrichment);
        let shown = Labels::new(labels.iter().map(|(name, value)| (*name, *value))).to_string();
        if let Err(LimitViolation { reason, detail }) = self.evaluate(&labels, &raw) {
            let item = QuarantineItem::new(filter.id, filter.signal, frame.seq, reason, &detail, "pprof");
            out.rejected.push(item.with_labels(shown).with_payload(raw, u64::from(frame.items)));
            return;
        }

        let mut request = Vec::new();
        self.put(&mut request, frame, &labels, &raw);
        out.pushes.push(Push::whole(request, Packer::length(&raw), shown, frame));
    }
}
