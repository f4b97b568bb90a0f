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
use crate::transport::Transport;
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
use std::borrow::Cow;
use std::sync::Arc;
use std::time::{Duration, Instant};
use store::Store;
use store::quarantine::{Header, ItemFormat};
use store::reader::router::{Parts, Router};
use store::{CannotHide, Outlet};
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
    outlet: Outlet,
    /// The lines of files that the last batch left unfinished. Each quarantined item gets an empty assembler instead.
    assembler: LineAssembler,
}

impl ReplaySender {
    /// Fails if the destination is not configured or cannot be set up. A `transport` replaces the network.
    pub fn new(
        config: &Config,
        store: &Store,
        transport: Option<&Arc<dyn Transport>>,
        id: &DestinationId,
        signal: Signal,
    ) -> Result<ReplaySender, SetupError> {
        let failed = |why: String| SetupError::Other { destination: id.to_string(), why };
        if id.kind().starts_with("receive.") {
            return Err(failed("the messages of a source cannot be replayed, only read again".into()));
        }
        let to = config.send.find(id.as_str()).ok_or_else(|| failed("it is not in the configuration".into()))?;
        let settings = DeliverySettings::new(config, id, to);
        let router = settings.router(signal).map_err(|error| failed(error.to_string()))?;

        let destination = kinds::of(id.as_str(), to)?;
        let Replay { encoder, connection } =
            destination.replay(EncoderContext { settings: &settings, store, signal, transport })?;
        Ok(ReplaySender {
            id: id.clone(),
            signal,
            connection,
            encoder,
            request_format: destination.request_format(),
            router,
            files: settings.files.clone(),
            outlet: store.outlet().clone(),
            assembler: DeliveryPolicy::new(destination, &settings, signal).line_assembler(&settings),
        })
    }

    /// Sends frames of the signal's WAL in order. Each request is retried for up to `timeout`.
    pub async fn batch(&mut self, frames: &[Frame], timeout: Duration) -> Result<ReplayCounts, CannotHide> {
        let mut counts = ReplayCounts::default();
        let frames = Vec::from_iter(frames.iter().map(|frame| self.outlet.with_true_times(frame).into_owned()));
        for (target, parts) in route_frames(self.router.as_ref(), &frames, &mut self.assembler) {
            match tenant_of(target) {
                Ok(_) if counts.closed.is_some() => {}
                Ok(tenant) => self.send_frames(&tenant, &self.prepare(&parts)?, timeout, &mut counts).await,
                Err(why) => counts.refuse(parts.iter().map(|frame| u64::from(frame.items)).sum(), why),
            }
        }
        Ok(counts)
    }

    /// Returns the parts of routed frames as they may leave.
    fn prepare(&self, parts: &[Frame]) -> Result<Vec<Frame>, CannotHide> {
        // They may come from any shard or from the quarantine, so their positions say nothing.
        let first_seq = 0;
        let prepare = |part| self.outlet.prepare_part(self.signal.name(), first_seq, part).map(Cow::into_owned);
        parts.iter().map(prepare).collect()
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
        // Only a destination that chooses tenants has a default one.
        let chooses_tenants = self.router.as_ref().is_some_and(|router| !router.default_tenant().is_empty());
        if chooses_tenants { &header.tenant } else { "" }
    }

    /// Returns the router for an item, unless it goes to its recorded tenant.
    fn router_of(&self, header: &Header) -> Option<&Router> {
        let lacks_tenant = |router: &Router| header.tenant.is_empty() && !router.default_tenant().is_empty();
        self.router.as_ref().filter(|router| !header.keeps_tenant || lacks_tenant(router))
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
        let (format, bytes) = match ItemFormat::from_name(&header.format) {
            None => return Err(self.cannot_send(header)),
            Some(ItemFormat::RemoteWrite) => {
                // `RemoteWrite` is `Series` compressed with Snappy, and only the plain form can be routed.
                let series = snap::raw::Decoder::new().decompress_vec(bytes).map_err(|e| e.to_string())?;
                (ItemFormat::Series, Bytes::from(series))
            }
            Some(format) => (format, bytes.clone()),
        };
        if format == ItemFormat::Frame {
            return self.requests_of_frame(header, &bytes);
        }
        self.requests_of_payload(header, format, &bytes)
    }

    /// Routes and encodes an item that is a whole frame of the WAL.
    fn requests_of_frame(&mut self, header: &Header, bytes: &Bytes) -> Result<Vec<(String, Bytes)>, String> {
        let frame = item_as_frame(header, ItemFormat::Frame, bytes).ok_or_else(|| self.cannot_send(header))?;
        // An item may come from an edge or another member, so the baseline of this directory does not hold for it.
        let frame = store::frame_codec::with_metadata(frame, |intake_meta| {
            intake_meta.hidden.get_or_insert_default();
            true
        });
        let parts = match self.router_of(header) {
            None => [(Target::Tenant(self.recorded_tenant(header).to_owned()), vec![frame])].into(),
            router => route_frames(router, &[frame], &mut self.assembler.new_empty()),
        };

        let mut requests = Vec::new();
        for (target, frames) in parts {
            let tenant = tenant_of(target)?;
            let frames = self.prepare(&frames).map_err(|error| error.to_string())?;
            for request in self.encode(header, &frames)? {
                requests.push((tenant.clone(), request));
            }
        }
        Ok(requests)
    }

    /// Routes an item that is not a whole frame, and encodes it unless it has the format of the destination's requests.
    fn requests_of_payload(
        &mut self,
        header: &Header,
        format: ItemFormat,
        bytes: &Bytes,
    ) -> Result<Vec<(String, Bytes)>, String> {
        let mut requests = Vec::new();
        for (target, part) in self.route_payload(header, format, bytes) {
            let tenant = tenant_of(target)?;
            let of_part = Header { format: format.name().to_owned(), ..header.clone() };
            let (header, part) = &self.outlet.prepare_item(&of_part, &part).map_err(|error| error.to_string())?;
            if format == self.request_format {
                requests.push((tenant, self.encoder.restore_request(part)?));
            } else {
                let frame = item_as_frame(header, format, part).ok_or_else(|| self.cannot_send(header))?;
                for request in self.encode(header, &[frame])? {
                    requests.push((tenant.clone(), request));
                }
            }
        }
        Ok(requests)
    }

    /// Divides an item by target. Without a route, or if it cannot be divided, all of it goes to its recorded tenant.
    fn route_payload(&self, header: &Header, format: ItemFormat, bytes: &Bytes) -> Vec<(Target, Bytes)> {
        let routed = self.router_of(header).and_then(|router| router.reroute(format, bytes, &header.tenant));
        let Some(mut parts) = routed else {
            return vec![(Target::Tenant(self.recorded_tenant(header).to_owned()), bytes.clone())];
        };

        // An item that has only unwanted records keeps them, so that `tenant_of` reports why it is not sent.
        if parts.len() > 1 {
            parts.remove(&Target::Unwanted);
        }
        parts.into_iter().map(|(target, part)| (target, Bytes::from(part))).collect()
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

/// Returns the frames of each tenant, without those that the destination does not want. A destination without a route
/// has one tenant with an empty name.
fn route_frames(router: Option<&Router>, frames: &[Frame], assembler: &mut LineAssembler) -> Parts {
    let Some(router) = router else { return [(Target::Tenant(String::new()), frames.to_vec())].into() };
    let mut parts = router.split(frames, assembler);
    parts.remove(&Target::Unwanted);
    parts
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
        if response.is_plain_success() {
            return Outcome::Taken;
        }

        // If the records may be the cause, they are refused, so that they do not block all later items.
        let Meaning::Failed(failure) = response.meaning else { return Outcome::Refused(response.text) };
        if !is_retried(failure) {
            return if failure.is_transient() {
                Outcome::Closed(response.text)
            } else {
                Outcome::Refused(response.text)
            };
        }
        if begun.elapsed() + pause > timeout {
            return Outcome::Closed(response.text);
        }
        // The backoff gives the backend time to recover.
        tokio::time::sleep(pause).await;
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
        (ItemFormat::Otlp | ItemFormat::Line | ItemFormat::Message, _) => return None,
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
