//! The frames in which a WAL holds the input and the steps of derived metrics, and how they are read again.
//!
//! Such a frame has no records. It is marked like a copy for a destination that does not exist, so every other reader
//! skips it.
//!
//! An *input* is what one request adds to the metrics. A *step* is any other change of their state, such as an export.
//! Inputs and steps may lie in different WALs, so a step stores [`Positions`], by which a replay restores their order.

use crate::reader::BATCH_BYTES;
use crate::saved_state::READ_RETRY_DELAY;
use crate::{frame_codec, recipient};
use bytes::Bytes;
use metrics::derived::StoredMeasurements;
use metrics::sum::Change;
use model::envelope::{self, FrameKind, IntakeMetadata};
use prost::Message;
use std::collections::BTreeMap;
use std::time::Duration;
use wal::{Codec, Frame, Log, ReadBatch, ReadError, Reader};

const ADDRESSEE: &str = "derived";
/// A start waits this long for a read, which is enough for a bad sector to be given up.
const READ_WAIT: Duration = wal::GIVE_UP_AFTER.saturating_add(Duration::from_secs(10));

/// For each WAL by its name, the first sequence number that a checkpoint or an export does not include.
pub(super) type Positions = BTreeMap<String, u64>;

/// The content of one frame. The tags must not change.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Entry {
    #[prost(message, optional, tag = "1")]
    pub(super) sums: Option<Change>,
    /// The values for each stage `metric`.
    #[prost(btree_map = "string, message", tag = "2")]
    pub(super) measured: BTreeMap<String, StoredMeasurements>,
    /// The stages `metric` that have exported their points.
    #[prost(string, repeated, tag = "3")]
    pub(super) exported: Vec<String>,
    /// How far the inputs had been counted at the time of `exported` or `span_step`.
    #[prost(btree_map = "string, uint64", tag = "4")]
    pub(super) positions: Positions,
    /// The time of the wall clock in nanoseconds.
    #[prost(uint64, tag = "5")]
    pub(super) at: u64,
    #[prost(message, optional, tag = "6")]
    pub(super) spans: Option<SpanInput>,
    /// A step of span metrics.
    #[prost(message, optional, tag = "7")]
    pub(super) span_step: Option<SpanStep>,
}

/// A request that span metrics or the service graph count.
#[derive(Clone, PartialEq, Message)]
pub(super) struct SpanInput {
    /// The payload of a frame with the spans. It is stored empty if the preceding frame has all of them.
    #[prost(bytes = "bytes", tag = "1")]
    pub(super) payload: Bytes,
    /// Whether another gateway has counted the spans in span metrics.
    #[prost(bool, tag = "2")]
    pub(super) is_in_span_metrics: bool,
    /// Whether another gateway has counted them in the service graph.
    #[prost(bool, tag = "3")]
    pub(super) is_in_graph: bool,
    /// Whether the WAL lacks some of the spans, so that none can be an exemplar.
    #[prost(bool, tag = "4")]
    pub(super) has_dropped: bool,
}

/// What has happened to span metrics and the service graph, other than a request.
#[derive(Clone, PartialEq, Message)]
pub(super) struct SpanStep {
    /// A batch of halves from another member. A *half* is the client span or the server span of a call.
    #[prost(bytes = "vec", tag = "1")]
    pub(super) received: Vec<u8>,
    /// The hashes of the traces whose halves have gone to other members, in ascending order.
    #[prost(fixed64, repeated, tag = "2")]
    pub(super) sent_traces: Vec<u64>,
    /// Whether the halves whose time is up are resolved.
    #[prost(bool, tag = "3")]
    pub(super) expires: bool,
    /// Whether all waiting halves are resolved, even those that have time left.
    #[prost(bool, tag = "4")]
    pub(super) expires_all: bool,
    #[prost(bool, tag = "5")]
    pub(super) exports_span_metrics: bool,
    #[prost(bool, tag = "6")]
    pub(super) exports_graph: bool,
    /// Whether the points of all earlier exports are in the WAL, so that a replay must not write them again.
    #[prost(bool, tag = "7")]
    pub(super) has_written: bool,
}

/// Appends a message as its length and one LZ4 block. A length of 0 says that it is not compressed.
pub(super) fn pack(message: &impl Message, out: &mut Vec<u8>) {
    let encoded = message.encode_to_vec();
    let block = frame_codec::compress(FrameKind::Derived, true, &[&encoded]);
    let length = if block.is_some() { encoded.len() as u32 } else { 0 };
    out.extend(length.to_le_bytes());
    out.extend(block.unwrap_or(encoded));
}

pub(super) fn unpack<M: Message + Default>(packed: &Bytes) -> Option<M> {
    let (length, rest) = packed.split_first_chunk()?;
    let length = u32::from_le_bytes(*length);
    let codec = if length == 0 { Codec::Raw } else { Codec::Lz4 };
    M::decode(frame_codec::payload(codec, length, &packed.slice_ref(rest)).ok()?).ok()
}

impl Entry {
    pub(super) fn of_sums(change: Change) -> Entry {
        Entry { sums: Some(change), ..Entry::default() }
    }

    /// Returns the payload of its frame.
    pub(super) fn payload(&self) -> Vec<u8> {
        // `released` names the only destination that may get the frame.
        let intake_meta = IntakeMetadata { released: Some(ADDRESSEE.to_owned()), ..IntakeMetadata::default() };
        let mut payload = envelope::header(FrameKind::Derived, &intake_meta);
        pack(self, &mut payload);
        payload
    }

    /// A frame with an origin has come with another member's backlog, and that member has counted it.
    fn of_frame(frame: &Frame) -> Option<Entry> {
        if frame.origin.is_some() || recipient::addressee(frame.codec, &frame.payload) != Some(ADDRESSEE) {
            return None;
        }
        unpack(&frame_codec::open(frame).ok()?.raw)
    }
}

/// Reads the entries of one WAL in order.
pub(super) struct Entries {
    log: Log,
    reader: Reader,
    /// The frames that have been read, with the next one last.
    ahead: Vec<Frame>,
    previous: Option<Frame>,
}

impl Entries {
    /// Starts at the WAL's position in `from`. Returns `None` if it has none.
    pub(super) fn new(log: &Log, from: &Positions) -> Option<Entries> {
        let reader = log.search_reader(*from.get(log.name())?);
        Some(Entries { log: log.clone(), reader, ahead: Vec::new(), previous: None })
    }

    /// Returns the limit for [`Entries::next_before`] that stops at these positions. Without any, it never stops.
    pub(super) fn end_seq(&self, until: Option<&Positions>) -> u64 {
        match until {
            Some(positions) => positions.get(self.log.name()).copied().unwrap_or(0),
            None => u64::MAX,
        }
    }

    /// Returns the next entry if its sequence number is below `until`.
    pub(super) fn next_before(&mut self, until: u64) -> Result<Option<Entry>, ReadError> {
        loop {
            let Some(frame) = self.next_frame(until)? else { return Ok(None) };
            let entry = Entry::of_frame(&frame);
            let seq = frame.seq;
            let previous = self.previous.replace(frame);
            let Some(mut entry) = entry else { continue };

            // An empty payload stands for the spans of the frame directly before, which damage may have removed.
            if let (Some(spans), Some(previous)) = (&mut entry.spans, previous)
                && previous.seq + 1 == seq
                && spans.payload.is_empty()
            {
                spans.payload = frame_codec::raw_payload(&previous);
            }
            return Ok(Some(entry));
        }
    }

    fn next_frame(&mut self, until: u64) -> Result<Option<Frame>, ReadError> {
        while self.ahead.is_empty() {
            let batch = self.read_patiently()?;
            if batch.frames.is_empty() && batch.skipped.is_empty() {
                return Ok(None);
            }
            self.ahead.extend(batch.frames.into_iter().rev());
        }
        Ok(self.ahead.pop_if(|frame| frame.seq < until))
    }

    /// The periodic check that gives up bad sectors does not run during a start, so this does its work.
    fn read_patiently(&mut self) -> Result<ReadBatch, ReadError> {
        let mut waited = Duration::ZERO;
        loop {
            match self.reader.read(BATCH_BYTES) {
                Err(error) if waited < READ_WAIT && wal::may_be_temporary(&error.source) => {
                    if waited.is_zero() {
                        tracing::warn!(%error, "cannot restore the derived metrics; the start waits for the disk");
                    }
                }
                result => return result,
            }
            telemetry::clock::sleep(READ_RETRY_DELAY);
            self.log.retry_failed_reads(READ_RETRY_DELAY);
            waited += READ_RETRY_DELAY;
        }
    }
}
