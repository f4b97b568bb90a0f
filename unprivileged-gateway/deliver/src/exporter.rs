//! The protocols of [`crate::run`]: encodes frames as pushes, and sends one push per request.
//!
//! The protocols differ in how records are packed and how a push is divided; what follows from an answer is the same for all.

use crate::dispatch::Load;
use crate::loki::{LokiExporter, StreamRates};
use crate::otlp::OtlpExporter;
use crate::pyroscope::PyroscopeExporter;
use crate::response::SendResult;
use crate::transform::{EncodePosition, Push, PushBatch, RecipientFilter};
use bytes::Bytes;
use model::divide;
use model::loki::Encoder;
use model::loki::pushed::Pushed;
use model::otlp::RequestKind;
use model::signal::Signal;
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use wal::Frame;
use xxhash_rust::xxh3::xxh3_64;

/// Most pushes of a destination at a time.
const WIDTH: usize = 4;
/// A profile is a push of its own, so there are more of them.
const PROFILES_WIDTH: usize = 8;

/// A protocol. Cheap to clone the sending half of it: [`Exporter::sender`].
pub struct Exporter {
    encoding: Encoding,
    sender: Sender,
}

enum Encoding {
    Loki(Box<Encoder>, StreamRates),
    Otlp,
    Pyroscope,
}

/// Sends requests.
#[derive(Clone)]
pub(super) enum Sender {
    Loki(Arc<LokiExporter>),
    Otlp(Arc<OtlpExporter>),
    Pyroscope(Arc<PyroscopeExporter>),
}

impl Exporter {
    pub(super) fn loki(out: LokiExporter, encoder: Encoder, shards: usize) -> Exporter {
        Exporter {
            encoding: Encoding::Loki(Box::new(encoder), StreamRates::new(shards)),
            sender: Sender::Loki(Arc::new(out)),
        }
    }

    pub(super) fn otlp(out: OtlpExporter) -> Exporter {
        Exporter { encoding: Encoding::Otlp, sender: Sender::Otlp(Arc::new(out)) }
    }

    pub(super) fn pyroscope(out: PyroscopeExporter) -> Exporter {
        Exporter { encoding: Encoding::Pyroscope, sender: Sender::Pyroscope(Arc::new(out)) }
    }

    /// The format name of a rejected request in quarantine.
    pub(super) fn format(&self) -> &'static str {
        match self.encoding {
            Encoding::Loki(..) => "loki",
            Encoding::Otlp => "otlp",
            Encoding::Pyroscope => "pyroscope",
        }
    }

    pub(super) fn width(&self) -> usize {
        if matches!(self.encoding, Encoding::Pyroscope) { PROFILES_WIDTH } else { WIDTH }
    }

    /// Largest push that the configuration allows. Unit: bytes before compression.
    pub(super) fn largest(&self) -> Option<usize> {
        match &self.sender {
            Sender::Otlp(otlp) => Some(otlp.request_bytes()),
            Sender::Loki(_) | Sender::Pyroscope(_) => None,
        }
    }

    /// The next round of a part, without the streams in `held`. None: there is no more of it.
    pub(super) fn round(
        &mut self,
        reader: RecipientFilter<'_>,
        frames: &[Frame],
        walk: &mut EncodePosition,
        held: &BTreeSet<String>,
    ) -> Option<PushBatch> {
        match (&mut self.encoding, &self.sender) {
            (Encoding::Loki(encoder, rates), _) => reader.loki(encoder, rates, frames, walk, held),
            (Encoding::Pyroscope, Sender::Pyroscope(to)) => reader.pyroscope(to.packer(), frames, walk),
            (Encoding::Otlp, _) if reader.signal == Signal::Profiles => reader.otlp_profiles(frames, walk),
            (Encoding::Otlp | Encoding::Pyroscope, _) => reader.otlp(frames, walk),
        }
    }

    /// This Loki stores no structured metadata: it is omitted from now on. False: that was already known.
    pub(super) fn leave_out_metadata(&mut self) -> bool {
        match &mut self.encoding {
            Encoding::Loki(encoder, _) => encoder.leave_out_metadata(),
            Encoding::Otlp | Encoding::Pyroscope => false,
        }
    }

    /// Bytes a second that this Loki allows one stream.
    pub(super) fn learn_stream_rate(&mut self, rate: u64) {
        if let Encoding::Loki(_, rates) = &mut self.encoding {
            rates.limit(rate);
        }
    }

    pub(super) fn sender(&self) -> Sender {
        self.sender.clone()
    }

    /// One request.
    pub(super) async fn send(&self, body: Bytes) -> SendResult {
        self.sender.send(body).await.0
    }
}

impl Sender {
    /// One request. Returns the answer, and the bytes that were sent.
    pub(super) async fn send(&self, body: Bytes) -> (SendResult, u64) {
        let bytes = body.len() as u64;
        match self {
            Sender::Loki(loki) => (loki.send(body).await, bytes),
            Sender::Otlp(otlp) => otlp.send(body).await,
            Sender::Pyroscope(pyroscope) => (pyroscope.send(body).await, bytes),
        }
    }
}

/// How a push is divided.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Form {
    Loki,
    Otlp(RequestKind),
    Whole,
}

/// A push on its way, or a part of one.
#[derive(Debug)]
pub(super) struct PushPayload {
    pub(super) push: Push,
    /// The batch that waits for it.
    pub(super) batch: u64,
    /// Frames that its records came in.
    pub(super) seqs: Range<u64>,
    pub(super) form: Form,
    /// Its entries were too far behind for their stream and go out under another label set now.
    pub(super) is_late: bool,
    /// Parts of the push that are not settled.
    parts: Arc<AtomicU32>,
    streams: Vec<u64>,
}

impl PushPayload {
    pub(super) fn new(push: Push, batch: u64, seqs: Range<u64>, signal: Signal, format: &str) -> PushPayload {
        let form = match (format, signal) {
            ("loki", _) => Form::Loki,
            ("otlp", Signal::Traces) => Form::Otlp(RequestKind::Traces),
            ("otlp", Signal::Metrics) => Form::Otlp(RequestKind::Metrics),
            ("otlp", Signal::Logs) => Form::Otlp(RequestKind::Logs),
            _ => Form::Whole,
        };
        // Metrics receivers accept the samples of a series only in order.
        let streams = match form {
            Form::Otlp(RequestKind::Metrics) => vec![0],
            _ => push.streams.iter().map(|labels| xxh3_64(labels.as_bytes())).collect(),
        };
        PushPayload { push, batch, seqs, form, is_late: false, parts: Arc::new(AtomicU32::new(1)), streams }
    }

    /// One more part of the same push, to be settled separately.
    pub(super) fn part(&self, push: model::loki::Push) -> PushPayload {
        self.parts.fetch_add(1, Ordering::Relaxed);
        let push = Push::from_loki(push, self.push.frames.clone());
        let streams = push.streams.iter().map(|labels| xxh3_64(labels.as_bytes())).collect();
        PushPayload { push, streams, parts: self.parts.clone(), seqs: self.seqs.clone(), ..*self }
    }

    /// The same under another label set.
    pub(super) fn late(self) -> PushPayload {
        PushPayload { is_late: true, ..self }
    }

    /// It is settled. True: nothing of the push is left.
    pub(super) fn settle(&self) -> bool {
        self.parts.fetch_sub(1, Ordering::Relaxed) == 1
    }

    /// The source of these records, for users: the stream's labels, or empty if unknown.
    pub(super) fn from(&self) -> String {
        match (&self.push.streams[..], self.form) {
            ([], Form::Otlp(_)) => service_of(&self.push.body),
            (streams, _) => streams.join(" "),
        }
    }
}

impl Load for PushPayload {
    fn bytes(&self) -> usize {
        self.push.raw_bytes
    }

    fn streams(&self) -> &[u64] {
        &self.streams
    }

    fn is_single(&self) -> bool {
        self.push.items <= 1 || self.form == Form::Whole
    }

    fn halves(&self) -> Option<[PushPayload; 2]> {
        let halves = match self.form {
            Form::Whole => return None,
            Form::Loki => {
                Pushed::read(&self.push.body)?.halves()?.map(|half| Push::from_loki(half, self.push.frames.clone()))
            }
            Form::Otlp(kind) => divide::halves(kind, &self.push.body)?.map(|half| Push {
                raw_bytes: half.body.len(),
                body: half.body.into(),
                items: half.items.into(),
                streams: Vec::new(),
                frames: self.push.frames.clone(),
            }),
        };
        self.parts.fetch_add(1, Ordering::Relaxed);
        let half = |push: Push| {
            let streams = match self.form {
                Form::Loki => push.streams.iter().map(|labels| xxh3_64(labels.as_bytes())).collect(),
                _ => self.streams.clone(),
            };
            PushPayload { push, streams, parts: self.parts.clone(), seqs: self.seqs.clone(), ..*self }
        };
        Some(halves.map(half))
    }
}

/// `service.name` of the first resource of an OTLP request.
fn service_of(request: &[u8]) -> String {
    use model::wire::{Fields, Value};
    let inner = |message, number| {
        Fields(message).flatten().find_map(|(n, value)| match value {
            Value::Bytes(content) if n == number => Some(content),
            _ => None,
        })
    };
    let resource = inner(request, 1).and_then(|resource| inner(resource, 1)).unwrap_or_default();
    let named = model::attributes::pairs(resource).find(|(name, _)| *name == "service.name");
    named.map_or(String::new(), |(_, value)| format!("service.name={value}"))
}
