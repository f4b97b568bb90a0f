//! Sends single quarantined or retained records again, with one attempt each.
//!
//! A request that the backend rejected is sent unchanged; a record that exceeded one of our limits is encoded with the current limits.
//! Points that give no series, and frames for another gateway, cannot be replayed.

use crate::exporter::Exporter;
use crate::remote_write::SeriesReplay as SeriesAgain;
use crate::response::SendResult;
use crate::start::protocol;
use crate::transform::{EncodePosition, Part, RecipientFilter};
use bytes::Bytes;
use config::Config;
use model::chunk::FileLabels;
use model::chunk::join::LineAssembler;
use model::envelope::{self, IntakeMetadata, Kind};
use model::labels::Labels;
use model::signal::Signal;
use model::wire::{self, WireError};
use net::http::SetupError;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};
use store::Store;
use store::quarantine::Header;
use store::reader::file_lines;
use store::reader::retry::Backoff;
use wal::{Codec, DestinationId, Epoch, Frame, PAYLOAD_BYTES_MAX};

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
    way: ReplayTransport,
}

enum ReplayTransport {
    Out { out: Exporter, files: Arc<FileLabels>, joiner: LineAssembler },
    Series(Box<SeriesAgain>),
}

impl ReplaySender {
    /// Errors: it is not in the configuration, or cannot be set up.
    pub fn new(config: &Config, store: &Store, id: &DestinationId, signal: Signal) -> Result<ReplaySender, SetupError> {
        let (kind, name) = id.as_str().split_once('/').unwrap_or((id.as_str(), ""));
        let way = match config.send.remote_write.get(name).filter(|_| kind == "remote_write") {
            Some(to) => ReplayTransport::Series(Box::new(SeriesAgain::new(id, to)?)),
            None => {
                let (out, _, line_bytes) = protocol(config, store, kind, name, signal)?;
                ReplayTransport::Out {
                    out,
                    files: file_lines::labels(config),
                    joiner: file_lines::joiner(config, line_bytes),
                }
            }
        };
        Ok(ReplaySender { id: id.clone(), signal, way })
    }

    /// Frames of the signal's log, in their order. A request is tried until it is settled, or for `timeout`.
    pub async fn batch(&mut self, frames: &[Frame], timeout: Duration) -> ReplayCounts {
        let mut given = ReplayCounts::default();
        let ReplayTransport::Out { out, files, joiner } = &mut self.way else {
            given.closed = Some("series do not go this way".to_owned());
            return given;
        };
        let reader = RecipientFilter { id: &self.id, signal: self.signal, files };
        let mut walk = EncodePosition::new(Part { frames: 0..frames.len(), streams: None }, joiner.clone());
        while let Some(round) = out.round(reader, frames, &mut walk, &BTreeSet::new()) {
            for bad in round.rejected {
                given.refused += bad.items;
                given.why.get_or_insert_with(|| format!("{}: {}", bad.reason, bad.text()));
            }
            for push in round.pushes {
                match retry_for(out, push.body, timeout).await {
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
        let (out, files, joiner) = match (&mut self.way, piece.format.as_str()) {
            (ReplayTransport::Series(to), "series") => return outcome(to.send(bytes).await),
            (ReplayTransport::Series(_), _) => {
                return Outcome::Refused("it holds no series that could be sent".to_owned());
            }
            (ReplayTransport::Out { out, files, joiner }, _) => (out, files, joiner),
        };
        if piece.format == out.format() {
            return outcome(out.send(bytes.clone()).await);
        }
        let Some(frame) = frame(piece, bytes) else {
            return Outcome::Refused(format!("a piece of the form {:?} cannot be sent to {}", piece.format, self.id));
        };
        let reader = RecipientFilter { id: &self.id, signal: self.signal, files };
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
            match outcome(out.send(request).await) {
                Outcome::Taken => {}
                other => return other,
            }
        }
        Outcome::Taken
    }
}

async fn retry_for(out: &mut Exporter, request: Bytes, timeout: Duration) -> Outcome {
    let (begun, mut backoff) = (Instant::now(), Backoff::default());
    loop {
        let answer = out.send(request.clone()).await;
        let after = match &answer {
            SendResult::Retry { after, .. } | SendResult::RetryStreams { after, .. } => *after,
            _ => return outcome(answer),
        };
        let pause = backoff.next(fastrand::f64(), after);
        if begun.elapsed() + pause > timeout {
            return outcome(answer);
        }
        // The pause that the backend requested, or exponential backoff.
        tokio::time::sleep(pause).await;
    }
}

fn outcome(answer: SendResult) -> Outcome {
    match answer {
        SendResult::Stored { rejected: 0, .. } => Outcome::Taken,
        SendResult::Stored { text, .. }
        | SendResult::Discarded { text }
        | SendResult::PartlyStored { text, .. }
        | SendResult::TooLarge { text }
        | SendResult::Refused { text, .. } => Outcome::Refused(text),
        SendResult::Retry { text, .. } | SendResult::RetryStreams { text, .. } => Outcome::Closed(text),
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
    out: &mut Exporter,
    reader: RecipientFilter<'_>,
    frame: Frame,
    joiner: LineAssembler,
) -> Result<Vec<Bytes>, String> {
    let frames = [frame];
    let mut walk = EncodePosition::new(Part { frames: 0..1, streams: None }, joiner);
    let mut requests = Vec::new();
    while let Some(round) = out.round(reader, &frames, &mut walk, &BTreeSet::new()) {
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
