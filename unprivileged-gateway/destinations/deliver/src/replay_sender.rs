//! Sends single quarantined or retained records again, one request at a time.
//!
//! A request that the backend rejected is only routed again; a record that exceeded one of our limits is encoded with
//! the current limits. Points that cannot be translated to series, and frames for another gateway, cannot be replayed.
//!
//! [`ReplaySender::batch`] sends retained frames, and [`ReplaySender::send`] one *item* of the quarantine. To *route*
//! records is to choose their tenants, and to omit those that the destination's `where` does not select.

use crate::connection::{Attempt, Connection};
use crate::destination::{DeliveryPolicy, EncoderContext, Replay};
use crate::encoder::Encoder;
use crate::kinds;
use crate::settings::DeliverySettings;
use crate::transform::{EncodePosition, Part, RecipientFilter, SpecialStreams};
use bytes::Bytes;
use config::Config;
use logs::chunk::FileLabels;
use logs::chunk::join::LineAssembler;
use model::envelope::{self, FrameKind, IntakeMetadata};
use model::labels::Labels;
use model::signal::Signal;
use net::http::SetupError;
use process::route::Target;
use retry::{Backoff, Failure, Meaning};
use std::sync::Arc;
use std::time::{Duration, Instant};
use store::Store;
use store::quarantine::{Header, ItemFormat};
use store::reader::router::{Parts, Router};
use wal::{Codec, DestinationId, Epoch, Frame};

/// A replay of the quarantine waits this long for a backend that limits its rate.
const RATE_LIMIT_WAIT: Duration = Duration::from_secs(30);

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    Taken,
    /// The request was rejected again, or still exceeds a limit.
    Refused(String),
    /// The destination is currently unavailable.
    Closed(String),
}

/// The number of a batch's records with each outcome.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplayCounts {
    pub taken: u64,
    pub refused: u64,
    /// The reason for the first rejection.
    pub why: Option<String>,
    /// The error, if the destination became unavailable and the rest of the batch was not sent.
    pub closed: Option<String>,
}

impl ReplayCounts {
    fn refuse(&mut self, records: u64, why: String) {
        self.refused += records;
        self.why.get_or_insert(why);
    }
}

/// Resends the records of one signal to a destination, using its current configuration.
pub struct ReplaySender {
    id: DestinationId,
    signal: Signal,
    connection: Arc<dyn Connection>,
    encoder: Box<dyn Encoder>,
    request_format: ItemFormat,
    router: Option<Router>,
    files: Arc<FileLabels>,
    assembler: LineAssembler,
}

impl ReplaySender {
    /// Fails if the destination is not configured or cannot be set up.
    pub fn new(config: &Config, store: &Store, id: &DestinationId, signal: Signal) -> Result<ReplaySender, SetupError> {
        let failed = |why: String| SetupError::Other { destination: id.to_string(), why };
        let to = config.send.find(id.as_str()).ok_or_else(|| failed("it is not in the configuration".into()))?;
        let settings = DeliverySettings::new(config, id, to);
        let router = settings.router(signal).map_err(|error| failed(error.to_string()))?;

        let destination = kinds::of(id.as_str(), to)?;
        let Replay { encoder, connection } =
            destination.replay(EncoderContext { settings: &settings, store, signal })?;
        Ok(ReplaySender {
            id: id.clone(),
            signal,
            connection,
            encoder,
            request_format: destination.request_format(),
            router,
            files: settings.files.clone(),
            assembler: DeliveryPolicy::new(destination, &settings, signal).line_assembler(&settings),
        })
    }

    /// Returns the frames of each tenant, without those that the destination does not want. A destination without a
    /// route has one tenant with an empty name.
    fn split(&mut self, frames: &[Frame]) -> Parts {
        let Some(router) = &self.router else { return [(Target::Tenant(String::new()), frames.to_vec())].into() };
        let mut split = router.split(frames, &mut self.assembler);
        split.remove(&Target::Unwanted);
        split
    }

    /// Sends frames of the signal's WAL in order. Each request is retried for up to `timeout`.
    pub async fn batch(&mut self, frames: &[Frame], timeout: Duration) -> ReplayCounts {
        let mut counts = ReplayCounts::default();
        for (target, frames) in self.split(frames) {
            match tenant_of(target) {
                Ok(tenant) if counts.closed.is_none() => self.send_frames(&tenant, &frames, timeout, &mut counts).await,
                Ok(_) => {}
                Err(why) => counts.refuse(frames.iter().map(|frame| u64::from(frame.items)).sum(), why),
            }
        }
        counts
    }

    async fn send_frames(&mut self, tenant: &str, frames: &[Frame], timeout: Duration, counts: &mut ReplayCounts) {
        let is_retried = |failure| !matches!(failure, Failure::Refused | Failure::TooLarge);
        let ReplaySender { id, signal, connection, encoder, files, assembler, router, .. } = self;
        let filter = RecipientFilter { id, signal: *signal, files };
        // A router has assembled the lines of files already. Without one, the encoder continues the unfinished lines.
        let lines = if router.is_some() { assembler.new_empty() } else { assembler.clone() };
        let mut position = EncodePosition::new(Part { frames: 0..frames.len(), streams: None }, lines);
        while let Some(round) = encoder.round(filter, frames, &mut position, SpecialStreams::NONE) {
            for rejected in round.rejected {
                counts.refuse(rejected.items, format!("{}: {}", rejected.reason, rejected.text()));
            }
            for push in round.pushes {
                match retry_for(connection.as_ref(), push.body, tenant, timeout, is_retried).await {
                    Outcome::Taken => counts.taken += push.items,
                    Outcome::Refused(why) => counts.refuse(push.items, why),
                    Outcome::Closed(why) => {
                        counts.closed = Some(why);
                        return;
                    }
                }
            }
        }
        if router.is_none() {
            *assembler = position.into_assembler();
        }
    }

    /// Returns the tenant that was quarantined with an item. It is empty if the destination no longer chooses one.
    fn recorded_tenant<'a>(&self, header: &'a Header) -> &'a str {
        let chooses_tenants = self.router.as_ref().is_some_and(|router| !router.default_tenant().is_empty());
        if chooses_tenants { &header.tenant } else { "" }
    }

    /// Sends one quarantined item.
    pub async fn send(&mut self, header: &Header, bytes: &Bytes) -> Outcome {
        let requests = match self.requests_of(header, bytes) {
            Ok(requests) => requests,
            Err(why) => return Outcome::Refused(why),
        };
        if requests.is_empty() {
            return Outcome::Refused("the item contains no records that can be sent".into());
        }

        let is_retried = |failure| failure == Failure::Limited;
        for (tenant, request) in requests {
            match retry_for(self.connection.as_ref(), request, &tenant, RATE_LIMIT_WAIT, is_retried).await {
                Outcome::Taken => {}
                other => return other,
            }
        }
        Outcome::Taken
    }

    /// Returns the requests for a quarantined item, each with its tenant.
    fn requests_of(&mut self, header: &Header, bytes: &Bytes) -> Result<Vec<(String, Bytes)>, String> {
        let mut format = ItemFormat::from_name(&header.format).ok_or_else(|| self.cannot_send(header))?;
        let mut bytes = bytes.clone();
        // `RemoteWrite` is `Series` compressed with Snappy, and only the plain form can be routed.
        if format == ItemFormat::RemoteWrite {
            bytes = snap::raw::Decoder::new().decompress_vec(&bytes).map_err(|e| e.to_string())?.into();
            format = ItemFormat::Series;
        }

        let routed = self.router.as_ref().and_then(|router| router.reroute(format, &bytes, &header.tenant));
        let Some(mut parts) = routed else {
            // There is no route, or the item cannot be split as a request, so all of it is one part.
            let tenant = self.recorded_tenant(header).to_owned();
            return self.requests_of_part(header, format, &bytes, tenant);
        };

        // An item that has only unwanted records keeps them, so that `tenant_of` reports why it is not sent.
        if parts.len() > 1 {
            parts.remove(&Target::Unwanted);
        }
        let mut requests = Vec::new();
        for (target, part) in parts {
            let tenant = tenant_of(target)?;
            requests.extend(self.requests_of_part(header, format, &part.into(), tenant)?);
        }
        Ok(requests)
    }

    /// Returns the requests for the part of an item that belongs to `tenant`.
    ///
    /// A part in the format of the destination's requests is only restored. Any other is encoded as a frame. If it was
    /// quarantined as a whole frame, it has all that is needed to route it again, and `tenant` is ignored.
    fn requests_of_part(
        &mut self,
        header: &Header,
        format: ItemFormat,
        bytes: &Bytes,
        tenant: String,
    ) -> Result<Vec<(String, Bytes)>, String> {
        if format == self.request_format {
            return Ok(vec![(tenant, self.encoder.restore_request(bytes)?)]);
        }

        let frames = vec![item_as_frame(header, format, bytes).ok_or_else(|| self.cannot_send(header))?];
        // Items are independent, so an unfinished line of the previous one must not continue in this one.
        self.assembler = self.assembler.new_empty();
        let frames_by_tenant = match format {
            ItemFormat::Frame => self.split(&frames),
            _ => Parts::from([(Target::Tenant(tenant), frames)]),
        };
        self.encode_for_tenants(header, frames_by_tenant)
    }

    fn encode_for_tenants(&mut self, header: &Header, frames_by_tenant: Parts) -> Result<Vec<(String, Bytes)>, String> {
        let mut requests = Vec::new();
        for (target, frames) in frames_by_tenant {
            let tenant = tenant_of(target)?;
            requests.extend(self.encode(header, &frames)?.into_iter().map(|request| (tenant.clone(), request)));
        }
        Ok(requests)
    }

    fn cannot_send(&self, header: &Header) -> String {
        format!("an item in the format {:?} cannot be sent to {}", header.format, self.id)
    }

    /// Encodes the frames of a quarantined item. Fails if one is malformed or still exceeds a limit.
    fn encode(&mut self, header: &Header, frames: &[Frame]) -> Result<Vec<Bytes>, String> {
        let ReplaySender { id, signal, encoder, files, assembler, .. } = self;
        let filter = RecipientFilter { id, signal: *signal, files };
        let mut position = EncodePosition::new(Part { frames: 0..frames.len(), streams: None }, assembler.new_empty());
        let mut requests = Vec::new();
        while let Some(round) = encoder.round(filter, frames, &mut position, SpecialStreams::NONE) {
            if let Some(rejected) = round.rejected.first() {
                return Err(format!("{}: {}", rejected.reason, rejected.text()));
            }
            for push in round.pushes {
                requests.push(encoder.restore_labels(header, push.body)?);
            }
        }
        Ok(requests)
    }
}

fn tenant_of(target: Target) -> Result<String, String> {
    match target {
        Target::Tenant(name) | Target::ExcessTenant(name) => Ok(name),
        Target::InvalidTenant(name) => Err(format!("the tenant {name:?} is not {}", model::tenant::SYNTAX)),
        Target::Unwanted => Err("the destination's `where` does not select these records".to_owned()),
    }
}

/// Sends a request, and retries it for `timeout` after the failures that `is_retried` selects.
async fn retry_for(
    connection: &dyn Connection,
    request: Bytes,
    tenant: &str,
    timeout: Duration,
    is_retried: fn(Failure) -> bool,
) -> Outcome {
    let begun = Instant::now();
    let mut backoff = Backoff::default();
    let mut retries = 0;
    loop {
        let (response, _) = connection.send(request.clone().into(), tenant, Attempt { items: 0, retries }).await;
        retries += 1;
        let pause = backoff.jittered(fastrand::f64(), response.retry_after);
        match response.meaning {
            _ if response.is_plain_success() => return Outcome::Taken,
            Meaning::Failed(failure) if is_retried(failure) && begun.elapsed() + pause <= timeout => {
                // The backoff gives the backend time to recover, and the guard keeps it within the timeout.
                tokio::time::sleep(pause).await;
            }
            Meaning::Failed(failure) if is_retried(failure) || failure.is_transient() => {
                return Outcome::Closed(response.text);
            }
            // The records may be the cause, so the replay continues instead of blocking all later items.
            _ => return Outcome::Refused(response.text),
        }
    }
}

/// Converts an item to a frame of its signal's WAL. Returns `None` if the WAL never stores that format.
fn item_as_frame(header: &Header, format: ItemFormat, bytes: &Bytes) -> Option<Frame> {
    let with_envelope = |kind, enrichment| {
        let intake_meta = IntakeMetadata { received_at: header.at, enrichment, ..IntakeMetadata::default() };
        Bytes::from([&envelope::header(kind, &intake_meta), &bytes[..]].concat())
    };
    let payload = match (format, header.signal.as_str()) {
        (ItemFormat::Frame, _) => bytes.clone(),
        (ItemFormat::Otlp, "logs") => with_envelope(FrameKind::OtlpLogs, Vec::new()),
        (ItemFormat::Otlp, "traces") => with_envelope(FrameKind::OtlpTraces, Vec::new()),
        (ItemFormat::Otlp, "metrics") => with_envelope(FrameKind::OtlpMetrics, Vec::new()),
        (ItemFormat::Pprof, _) => {
            let labels: Labels = header.labels.parse().ok()?;
            with_envelope(
                FrameKind::Pprof,
                labels.iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
            )
        }
        (ItemFormat::Otlp | ItemFormat::Line, _) => return None,
        // These are requests that only their own kind of destination takes.
        (ItemFormat::Loki | ItemFormat::Pyroscope | ItemFormat::RemoteWrite | ItemFormat::Series, _) => return None,
    };
    Some(Frame {
        seq: header.seq,
        epoch: Epoch::default(),
        items: u32::try_from(header.items).unwrap_or(u32::MAX),
        codec: Codec::Raw,
        raw_len: u32::try_from(payload.len()).ok()?,
        hops: 0,
        appended_at: header.at,
        origin: None,
        done: Vec::new(),
        items_before: 0,
        hash: 0,
        payload,
        original: None,
        location: None,
    })
}
