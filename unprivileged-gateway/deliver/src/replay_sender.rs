//! Sends single quarantined or retained records again, one request at a time.
//!
//! A request that the backend rejected is sent unchanged; a record that exceeded one of our limits is encoded with the current limits.
//! Points that give no series, and frames for another gateway, cannot be replayed.

use crate::encoding::{Encoding, line_assembler};
use crate::sender::Sender;
use crate::transform::{EncodePosition, Part, PushBatch, RecipientFilter};
use bytes::Bytes;
use config::{Config, DestinationRef};
use model::chunk::FileLabels;
use model::chunk::join::LineAssembler;
use model::envelope::{self, IntakeMetadata, Kind};
use model::labels::Labels;
use model::signal::Signal;
use model::wire::{self, WireError};
use net::http::SetupError;
use retry::{Failure, Meaning};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};
use store::Store;
use store::quarantine::Header;
use store::reader::file_lines;
use store::reader::retry::Backoff;
use wal::{Codec, DestinationId, Epoch, Frame, PAYLOAD_BYTES_MAX};

/// A replay of the quarantine waits this long for a backend that limits its rate.
const RATE_LIMIT_WAIT: Duration = Duration::from_secs(30);

/// How one try ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    Taken,
    /// Still rejected, or still over a limit.
    Refused(String),
    /// The destination takes nothing at the moment.
    Closed(String),
}

/// What became of a batch. Unit: records.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplayCounts {
    pub taken: u64,
    pub refused: u64,
    /// The reason for the first rejection.
    pub why: Option<String>,
    /// It has stopped answering: the rest was not sent.
    pub closed: Option<String>,
}

/// A destination as configured now, for one signal.
pub struct ReplaySender {
    id: DestinationId,
    signal: Signal,
    sender: Sender,
    /// Remote write has none: its quarantined series are sent as they are.
    encoding: Option<Encoding>,
    files: Arc<FileLabels>,
    joiner: LineAssembler,
}

impl ReplaySender {
    /// Errors: it is not in the configuration, or cannot be set up.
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
        Ok(ReplaySender { id: id.clone(), signal, sender, encoding, files, joiner: line_assembler(config, to) })
    }

    /// Frames of the signal's log, in their order. A request is tried until it is settled, or for `timeout`.
    pub async fn batch(&mut self, frames: &[Frame], timeout: Duration) -> ReplayCounts {
        let mut given = ReplayCounts::default();
        let may_pass = |failure| !matches!(failure, Failure::Refused | Failure::TooLarge);
        let ReplaySender { id, signal, sender, encoding: Some(encoding), files, joiner } = self else {
            given.closed = Some("series do not go this way".to_owned());
            return given;
        };
        let reader = RecipientFilter { id, signal: *signal, files };
        let mut walk = EncodePosition::new(Part { frames: 0..frames.len(), streams: None }, joiner.clone());
        while let Some(round) = round(encoding, reader, frames, &mut walk) {
            for bad in round.rejected {
                given.refused += bad.items;
                given.why.get_or_insert_with(|| format!("{}: {}", bad.reason, bad.text()));
            }
            for push in round.pushes {
                match retry_for(sender, push.body, timeout, may_pass).await {
                    Outcome::Taken => given.taken += push.items,
                    Outcome::Refused(why) => {
                        given.refused += push.items;
                        given.why.get_or_insert(why);
                    }
                    Outcome::Closed(why) => {
                        given.closed = Some(why);
                        return given;
                    }
                }
            }
        }
        *joiner = walk.into_joiner();
        given
    }

    /// One piece of quarantine.
    pub async fn send(&mut self, piece: &Header, bytes: &Bytes) -> Outcome {
        let ReplaySender { id, signal, sender, encoding, files, joiner } = self;
        let send = async |request: Bytes| {
            retry_for(sender, request, RATE_LIMIT_WAIT, |failure| failure == Failure::Limited).await
        };
        let out = match (encoding, piece.format.as_str()) {
            (None, "remote_write") => return send(bytes.clone()).await,
            (None, "series") => match snap::raw::Encoder::new().compress_vec(bytes) {
                Ok(request) => return send(request.into()).await,
                Err(e) => return Outcome::Refused(e.to_string()),
            },
            (None, _) => return Outcome::Refused("it holds no series that could be sent".to_owned()),
            (Some(encoding), format) if format == encoding.format() => return send(bytes.clone()).await,
            (Some(encoding), _) => encoding,
        };
        let Some(frame) = frame(piece, bytes) else {
            return Outcome::Refused(format!("a piece of the form {:?} cannot be sent to {id}", piece.format));
        };
        let reader = RecipientFilter { id, signal: *signal, files };
        let requests = match requests(out, reader, frame, joiner.new_empty()) {
            Ok(requests) => requests,
            Err(why) => return Outcome::Refused(why),
        };
        // Its stream is known: the one that it would have been in.
        let stream = Some(&piece.labels).filter(|labels| piece.format == "otlp" && !labels.is_empty());
        for request in requests {
            let request = match (stream, out.format()) {
                (Some(labels), "loki") => match in_stream(&request, labels) {
                    Some(request) => request.into(),
                    None => return Outcome::Refused("it cannot be put into its stream".to_owned()),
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
    reader: RecipientFilter<'_>,
    frames: &[Frame],
    walk: &mut EncodePosition,
) -> Option<PushBatch> {
    out.round(reader, frames, walk, (&BTreeSet::new(), &|_| false))
}

/// Sends a request, and retries it for `timeout` after the failures that `is_retried` selects.
async fn retry_for(sender: &Sender, request: Bytes, timeout: Duration, is_retried: fn(Failure) -> bool) -> Outcome {
    let (begun, mut backoff) = (Instant::now(), Backoff::default());
    loop {
        let (response, _) = sender.send(request.clone(), 0, backoff.tries()).await;
        let pause = backoff.next(fastrand::f64(), response.retry_after);
        match response.meaning {
            _ if response.is_plain_success() => return Outcome::Taken,
            Meaning::Failed(failure) if is_retried(failure) && begun.elapsed() + pause <= timeout => {
                // The backoff gives the backend time to recover, and the guard keeps it within the timeout.
                tokio::time::sleep(pause).await;
            }
            Meaning::Failed(failure) if is_retried(failure) || failure.is_transient() => {
                return Outcome::Closed(response.text);
            }
            // The records may be the cause, so the replay continues. One such item would otherwise block all later ones.
            _ => return Outcome::Refused(response.text),
        }
    }
}

/// An item as it would be stored in its signal's log. None: its format is never stored there.
fn frame(piece: &Header, bytes: &Bytes) -> Option<Frame> {
    let lying = |kind, enrichment| {
        let intake_meta = IntakeMetadata { received_at: piece.at, enrichment, ..IntakeMetadata::default() };
        Bytes::from([&envelope::header(kind, &intake_meta), &bytes[..]].concat())
    };
    let payload = match (piece.format.as_str(), piece.signal.as_str()) {
        ("frame", _) => bytes.clone(),
        ("otlp", "logs") => lying(Kind::OtlpLogs, Vec::new()),
        ("otlp", "traces") => lying(Kind::OtlpTraces, Vec::new()),
        ("otlp", "metrics") => lying(Kind::OtlpMetrics, Vec::new()),
        ("pprof", _) => {
            let labels: Labels = piece.labels.parse().ok()?;
            lying(Kind::Pprof, labels.iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect())
        }
        _ => return None,
    };
    Some(Frame {
        seq: piece.seq,
        epoch: Epoch::default(),
        items: u32::try_from(piece.items).unwrap_or(u32::MAX),
        codec: Codec::Raw,
        raw_len: u32::try_from(payload.len()).ok()?,
        hops: 0,
        appended_at: piece.at,
        origin: None,
        done: Vec::new(),
        items_before: 0,
        hash: 0,
        payload,
    })
}

/// The requests that a frame becomes. Errors: something in it is still over a limit, or malformed; a sentence.
fn requests(
    out: &mut Encoding,
    reader: RecipientFilter<'_>,
    frame: Frame,
    joiner: LineAssembler,
) -> Result<Vec<Bytes>, String> {
    let frames = [frame];
    let mut walk = EncodePosition::new(Part { frames: 0..1, streams: None }, joiner);
    let mut requests = Vec::new();
    while let Some(round) = round(out, reader, &frames, &mut walk) {
        if let Some(bad) = round.rejected.first() {
            return Err(format!("{}: {}", bad.reason, bad.text()));
        }
        requests.extend(round.pushes.into_iter().map(|push| push.body));
    }
    if requests.is_empty() { Err("there is nothing in it that could be sent".to_owned()) } else { Ok(requests) }
}

/// A Loki push with all of its entries in the stream `labels`. None: it is no push.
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

/// The next field of a message that has only length-delimited fields.
fn bytes_of<'a>(message: &mut &'a [u8]) -> Result<(u32, &'a [u8]), WireError> {
    match wire::key(message)? {
        (number, wire::LEN) => Ok((number, wire::bytes(message)?)),
        _ => Err(WireError::Type),
    }
}
