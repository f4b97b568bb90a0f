//! Sends single quarantined or retained records again, one request at a time.
//!
//! A request that the backend rejected is sent unchanged; a record that exceeded one of our limits is encoded with the
//! current limits. Points that cannot be translated to series, and frames for another gateway, cannot be replayed.

use crate::encoding::{Encoding, line_assembler};
use crate::sender::Sender;
use crate::transform::{EncodePosition, Part, PushBatch, RecipientFilter};
use bytes::Bytes;
use config::{Config, DestinationRef};
use model::chunk::FileLabels;
use model::chunk::join::LineAssembler;
use model::envelope::{self, FrameKind, IntakeMetadata};
use model::labels::Labels;
use model::signal::Signal;
use model::wire::{self, WireError};
use net::http::SetupError;
use retry::{Backoff, Failure, Meaning};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};
use store::Store;
use store::quarantine::Header;
use store::reader::file_lines;
use wal::{Codec, DestinationId, Epoch, Frame, PAYLOAD_BYTES_MAX};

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

/// Resends the records of one signal to a destination, using its current configuration.
pub struct ReplaySender {
    id: DestinationId,
    signal: Signal,
    sender: Sender,
    /// This is `None` for remote write, whose quarantined series are sent unchanged.
    encoding: Option<Encoding>,
    files: Arc<FileLabels>,
    assembler: LineAssembler,
}

impl ReplaySender {
    /// Fails if the destination is not configured or cannot be set up.
    pub fn new(config: &Config, store: &Store, id: &DestinationId, signal: Signal) -> Result<ReplaySender, SetupError> {
        let unknown =
            || SetupError::Other { destination: id.to_string(), why: "it is not in the configuration".into() };
        let to = config.send.find(id.as_str()).ok_or_else(unknown)?;
        let sender = match to {
            // The quarantine holds requests of protocol 1, which every receiver supports.
            DestinationRef::RemoteWrite(to) => {
                let to = config::RemoteWrite { protocol: 1, ..to.clone() };
                Sender::new(id.as_str(), DestinationRef::RemoteWrite(&to), signal)?
            }
            _ => Sender::new(id.as_str(), to, signal)?,
        };
        let (encoding, files) = (Encoding::stateless(config, store, to, signal), file_lines::labels(config));
        Ok(ReplaySender { id: id.clone(), signal, sender, encoding, files, assembler: line_assembler(config, to) })
    }

    /// Sends frames of the signal's WAL in order. Each request is retried for up to `timeout`.
    pub async fn batch(&mut self, frames: &[Frame], timeout: Duration) -> ReplayCounts {
        let mut counts = ReplayCounts::default();
        let is_retried = |failure| !matches!(failure, Failure::Refused | Failure::TooLarge);
        let ReplaySender { id, signal, sender, encoding: Some(encoding), files, assembler } = self else {
            counts.closed = Some("retained records cannot be replayed to a remote-write destination".to_owned());
            return counts;
        };
        let filter = RecipientFilter { id, signal: *signal, files };
        let mut position = EncodePosition::new(Part { frames: 0..frames.len(), streams: None }, assembler.clone());
        while let Some(round) = round(encoding, filter, frames, &mut position) {
            for rejected in round.rejected {
                counts.refused += rejected.items;
                counts.why.get_or_insert_with(|| format!("{}: {}", rejected.reason, rejected.text()));
            }
            for push in round.pushes {
                match retry_for(sender, push.body, timeout, is_retried).await {
                    Outcome::Taken => counts.taken += push.items,
                    Outcome::Refused(why) => {
                        counts.refused += push.items;
                        counts.why.get_or_insert(why);
                    }
                    Outcome::Closed(why) => {
                        counts.closed = Some(why);
                        return counts;
                    }
                }
            }
        }
        *assembler = position.into_assembler();
        counts
    }

    /// Sends one quarantined item.
    pub async fn send(&mut self, header: &Header, bytes: &Bytes) -> Outcome {
        let ReplaySender { id, signal, sender, encoding, files, assembler } = self;
        let send = async |request: Bytes| {
            retry_for(sender, request, RATE_LIMIT_WAIT, |failure| failure == Failure::Limited).await
        };
        let out = match (encoding, header.format.as_str()) {
            (None, "remote_write") => return send(bytes.clone()).await,
            (None, "series") => match snap::raw::Encoder::new().compress_vec(bytes) {
                Ok(request) => return send(request.into()).await,
                Err(e) => return Outcome::Refused(e.to_string()),
            },
            (None, _) => return Outcome::Refused("the item contains no series that can be sent".to_owned()),
            (Some(encoding), format) if format == encoding.format() => return send(bytes.clone()).await,
            (Some(encoding), _) => encoding,
        };
        let Some(frame) = frame(header, bytes) else {
            return Outcome::Refused(format!("an item in the format {:?} cannot be sent to {id}", header.format));
        };
        let filter = RecipientFilter { id, signal: *signal, files };
        let requests = match requests(out, filter, frame, assembler.new_empty()) {
            Ok(requests) => requests,
            Err(why) => return Outcome::Refused(why),
        };
        // The item's labels identify the stream that it originally belonged to.
        let stream = Some(&header.labels).filter(|labels| header.format == "otlp" && !labels.is_empty());
        for request in requests {
            let request = match (stream, out.format()) {
                (Some(labels), "loki") => match in_stream(&request, labels) {
                    Some(request) => request.into(),
                    None => return Outcome::Refused("failed to restore the item's stream labels".to_owned()),
                },
                _ => request,
            };
            match send(request).await {
                Outcome::Taken => {}
                other => return other,
            }
        }
        Outcome::Taken
    }
}

fn round(
    out: &mut Encoding,
    filter: RecipientFilter<'_>,
    frames: &[Frame],
    position: &mut EncodePosition,
) -> Option<PushBatch> {
    out.round(filter, frames, position, (&BTreeSet::new(), &|_| false))
}

/// Sends a request, and retries it for `timeout` after the failures that `is_retried` selects.
async fn retry_for(sender: &Sender, request: Bytes, timeout: Duration, is_retried: fn(Failure) -> bool) -> Outcome {
    let (begun, mut backoff, mut retries) = (Instant::now(), Backoff::default(), 0);
    loop {
        let (response, _) = sender.send(request.clone(), 0, retries).await;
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
fn frame(header: &Header, bytes: &Bytes) -> Option<Frame> {
    let with_envelope = |kind, enrichment| {
        let intake_meta = IntakeMetadata { received_at: header.at, enrichment, ..IntakeMetadata::default() };
        Bytes::from([&envelope::header(kind, &intake_meta), &bytes[..]].concat())
    };
    let payload = match (header.format.as_str(), header.signal.as_str()) {
        ("frame", _) => bytes.clone(),
        ("otlp", "logs") => with_envelope(FrameKind::OtlpLogs, Vec::new()),
        ("otlp", "traces") => with_envelope(FrameKind::OtlpTraces, Vec::new()),
        ("otlp", "metrics") => with_envelope(FrameKind::OtlpMetrics, Vec::new()),
        ("pprof", _) => {
            let labels: Labels = header.labels.parse().ok()?;
            with_envelope(
                FrameKind::Pprof,
                labels.iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
            )
        }
        _ => return None,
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
    })
}

/// Encodes a frame as requests. Fails if it is malformed or still exceeds a limit.
fn requests(
    out: &mut Encoding,
    filter: RecipientFilter<'_>,
    frame: Frame,
    assembler: LineAssembler,
) -> Result<Vec<Bytes>, String> {
    let frames = [frame];
    let mut position = EncodePosition::new(Part { frames: 0..1, streams: None }, assembler);
    let mut requests = Vec::new();
    while let Some(round) = round(out, filter, &frames, &mut position) {
        if let Some(rejected) = round.rejected.first() {
            return Err(format!("{}: {}", rejected.reason, rejected.text()));
        }
        requests.extend(round.pushes.into_iter().map(|push| push.body));
    }
    if requests.is_empty() { Err("the item contains no records that can be sent".to_owned()) } else { Ok(requests) }
}

/// Moves all entries of a Loki push into the stream `labels`. Returns `None` if the push is invalid.
fn in_stream(push: &[u8], labels: &str) -> Option<Vec<u8>> {
    let length = snap::raw::decompress_len(push).ok().filter(|length| *length <= PAYLOAD_BYTES_MAX)?;
    let mut plain = Vec::with_capacity(length + labels.len());
    let raw = snap::raw::Decoder::new().decompress_vec(push).ok()?;
    let mut rest = &raw[..];
    while !rest.is_empty() {
        let stream = bytes_of(&mut rest).ok()?;
        let start = wire::open(&mut plain, 1);
        wire::put_bytes(&mut plain, 1, labels.as_bytes());
        let mut fields = stream.1;
        while !fields.is_empty() {
            let (number, value) = bytes_of(&mut fields).ok()?;
            if number == 2 {
                wire::put_bytes(&mut plain, 2, value);
            }
        }
        wire::close(&mut plain, start);
    }
    snap::raw::Encoder::new().compress_vec(&plain).ok()
}

/// Reads the next field of a message that has only length-delimited fields.
fn bytes_of<'a>(message: &mut &'a [u8]) -> Result<(u32, &'a [u8]), WireError> {
    match wire::key(message)? {
        (number, wire::LEN) => Ok((number, wire::bytes(message)?)),
        _ => Err(WireError::Type),
    }
}
