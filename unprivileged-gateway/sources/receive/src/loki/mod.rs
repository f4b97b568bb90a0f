//! Receives logs through Loki's push API, as protobuf or JSON.
//!
//! A push is read and decompressed within the memory budget. [`decode`] walks it and hands its entries to [`writer`],
//! which encodes them as stored records, one frame for each label set. [`protocol`] holds the paths, headers and
//! statuses.
//!
//! Invariants: success is reported only after the sync. An invalid entry or stream does not keep the others from being
//! stored.

mod decode;
#[doc(hidden)]
pub mod fuzzing;
mod labels;
mod protocol;
mod writer;

#[cfg(test)]
mod tests;

pub use protocol::PATH;

use crate::listener::ListenerServices;
use crate::listener::auth::Authorizer;
use crate::listener::body::{RequestMemory, read_whole};
use crate::listener::call::Call;
use crate::listener::decompress::{ContentCoding, inflate};
use crate::listener::errors::RequestError;
use crate::listener::http::{Handler, Http};
use crate::listener::{self, Bound, ListenerContext};
use bytes::Bytes;
use component::{Component, PrepareError, Prepared, Role};
use config::Config;
use config::{LokiReceiver, TimeSource};
use decode::Format;
use http::{Request, Response};
use http_body_util::Full;
use hyper::body::Incoming;
use labels::LabelCache;
use metrics::relabel::RuleError;
use model::envelope::IntakeMetadata;
use model::signal::Signal;
use net::bind::BindError;
use protocol::{Endpoint, Outcome};
use std::net::IpAddr;
use std::sync::Arc;
use store::Intake;
use store::intake::FrameSink;
use store::received::ReceivedLogs;
use telemetry::now_ns;
use telemetry::source::Source;
use tokio_util::sync::CancellationToken;
use writer::{Decoded, Writer};

const SOURCE: Source = Source::Loki;
/// The memory for the streams of a usual push, beyond the size of its body.
const STREAMS_BYTES: usize = 64 << 10;

/// Why the listener cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error("{}", .0.why)]
    Relabel(RuleError),
    #[error(transparent)]
    Bind(#[from] BindError),
}

/// Opens the listener, or returns why that is impossible.
pub fn bind(config: &LokiReceiver, intake: Intake, shared: &ListenerContext) -> Result<Bound, OpenError> {
    let receiver = Receiver {
        intake,
        shared: shared.clone(),
        authorizer: Authorizer::new(&config.receiver(), &shared.refused_senders),
        labels: LabelCache::new(config.label_keys().compile("").map_err(OpenError::Relabel)?),
        drop_rule: format!("{}.relabel", LokiReceiver::SECTION).into(),
        time: config.time,
        max_request: usize::try_from(config.max_request).unwrap_or(usize::MAX),
    };
    listener::bind(&config.receiver(), shared, Http(Arc::new(receiver))).map_err(OpenError::Bind)
}

struct Receiver {
    intake: Intake,
    shared: ListenerContext,
    authorizer: Authorizer,
    labels: LabelCache,
    /// The name under which the entries that `relabel` drops are counted.
    drop_rule: Arc<str>,
    time: TimeSource,
    /// The maximum size of a push in bytes, before and after decompression.
    max_request: usize,
}

impl Handler for Receiver {
    type Body = Full<Bytes>;

    fn source(_: &str) -> Source {
        SOURCE
    }

    async fn respond(&self, _: Source, peer: IpAddr, request: Request<Incoming>) -> Response<Full<Bytes>> {
        let mut call = Call::start(&*self.shared.counters, SOURCE, Some(Signal::Logs));
        let Some(endpoint) = protocol::endpoint(&request) else { return protocol::respond_to_other(&request, &call) };
        self.push(endpoint, peer, request, &mut call).await.map(Outcome::response).unwrap_or_else(|error| {
            call.refused(&error);
            protocol::refusal(&error, self.authorizer.scheme())
        })
    }
}

impl Receiver {
    async fn push(
        &self,
        endpoint: Endpoint,
        peer: IpAddr,
        request: Request<Incoming>,
        call: &mut Call<'_>,
    ) -> Result<Outcome, RequestError> {
        let tenant = self.authorizer.admit(request.headers())?;
        if !self.intake.serves(Signal::Logs) {
            let text = "logs have no destination; configure a destination or the local view";
            return Err(RequestError::Unserved(text.into()));
        }
        let (format, body, mut memory) = self.read(endpoint, request, call).await?;
        let received_at = now_ns();
        let request_bytes = body.len() as u64;
        let decoded = self.decode(format, &body, received_at, &mut memory).await?;
        drop(body);
        memory.shrink_to(decoded.bytes as u64);

        let peer = peer.to_canonical().to_string();
        let source = SOURCE.name().to_owned();
        let intake_meta = IntakeMetadata { received_at, peer, source, tenant, ..IntakeMetadata::default() };
        let mut logs = ReceivedLogs::new(&self.intake, SOURCE, intake_meta);
        let Decoded { streams, dropped, skipped, is_repaired, .. } = decoded;
        for stream in streams {
            logs.add_stored(stream.labels, stream.parts, stream.entries);
        }
        logs.dropped(&self.drop_rule, dropped);
        let stored = logs.records();

        let intake = self.intake.clone();
        let counters = self.shared.counters.clone();
        // A disconnect cancels this future but not the append, so a separate task records the result.
        let storing = tokio::spawn(async move {
            let _memory = memory;
            logs.accept(&intake).await.map_err(|refusal| RequestError::Refused(refusal, stored))?;
            counters.accepted(SOURCE, Signal::Logs, stored, request_bytes);
            for (flaw, skipped) in &skipped {
                counters.refused(SOURCE, Some(Signal::Logs), flaw.reason(), skipped.count);
            }
            if is_repaired || !skipped.is_empty() {
                counters.repaired(SOURCE);
            }
            Ok(Outcome { stored, skipped })
        });
        storing.await.unwrap_or_else(|_| Err(RequestError::Unready("storing this push was interrupted".into())))
    }

    /// Returns the body without its content coding, and for protobuf also without the snappy inside that.
    async fn read(
        &self,
        endpoint: Endpoint,
        request: Request<Incoming>,
        call: &mut Call<'_>,
    ) -> Result<(Format, Bytes, RequestMemory), RequestError> {
        let (head, body) = request.into_parts();
        let max = self.max_request;
        let coding = protocol::content_coding(&head.headers)?;
        // `read_whole` is given no coding, because only the first bytes show what `deflate` means.
        let (mut body, mut memory) = read_whole(body, None, max, &self.shared.budget, call).await?;
        if let Some(coding) = coding
            && !body.is_empty()
        {
            body = inflate(protocol::actual_coding(coding, &body), body, max, &mut memory).await?;
        }
        let format = protocol::format(endpoint, &head.headers, &body);
        if format == Format::Protobuf && coding != Some(ContentCoding::Snappy) && !body.is_empty() {
            body = inflate(ContentCoding::Snappy, body, max, &mut memory).await.map_err(protocol::with_format_hint)?;
        }
        if format != Format::Protobuf
            && let Some(encoding) = protocol::other_encoding(&head.headers, &body)
        {
            // This covers the body and its copy in UTF-8, which is at most three times as large.
            memory.reach(4 * body.len() as u64).await?;
            body = encoding.decode_without_bom_handling(&body).0.into_owned().into();
        }
        Ok((format, body, memory))
    }

    /// Decodes a push. The capacity for the result is reserved first, and raised while it is too small.
    async fn decode(
        &self,
        format: Format,
        body: &[u8],
        received_at: u64,
        memory: &mut RequestMemory,
    ) -> Result<Decoded, RequestError> {
        // The body may take the other half.
        let max = usize::try_from(self.shared.budget.limit() / 2).unwrap_or(usize::MAX);
        let mut capacity = (body.len() + STREAMS_BYTES).min(max);
        loop {
            memory.reach((body.len() + capacity) as u64).await?;
            let mut writer = Writer::new(&self.labels, self.time, received_at, capacity);
            writer.flags_times_of_receipt = self.intake.store().unset_clock().is_enabled();
            decode::decode(format, body, &mut writer).map_err(RequestError::Malformed)?;
            match writer.finish() {
                Some(decoded) => return Ok(decoded),
                None if capacity < max => capacity = capacity.saturating_mul(3).min(max),
                None => {
                    let text = format!("the entries and their labels need more than {max} bytes; send smaller batches");
                    return Err(RequestError::TooLarge(text));
                }
            }
        }
    }
}

/// The section `receive.loki`.
#[derive(PartialEq)]
pub(crate) struct LokiSettings(LokiReceiver);

impl LokiSettings {
    pub(crate) fn of(config: &Config) -> Option<LokiSettings> {
        config.receive.loki.clone().map(LokiSettings)
    }
}

impl Component for LokiSettings {
    type Services = ListenerServices;
    const ROLE: Role = Role::Listener;

    fn name(&self) -> String {
        LokiReceiver::SECTION.to_owned()
    }

    fn sources(&self) -> Vec<Source> {
        vec![Source::Loki]
    }

    fn prepare(&self, services: &Self::Services, stop: &CancellationToken) -> Result<Prepared, PrepareError> {
        let bound = bind(&self.0, services.storage.intake.clone(), &services.context)?;
        Ok(services.serve(bound, stop, |local| local.endpoint(local.url() + PATH, "Loki push")))
    }
}
