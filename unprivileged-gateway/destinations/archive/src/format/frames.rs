//! Turns the rows of a row group into frames, as a WAL would hold them.
//!
//! Consecutive records that were received together share a frame. The same row group always gives the same frames.

use super::footer::{self, Footer, Unreadable};
use super::join::{Joiner, ReadValues};
use super::layout::enclose;
use super::origin::Origin;
use super::schema::{self, Column};
use bytes::{Buf, Bytes};
use model::attributes::ResourceAttributesBuilder;
use model::envelope::{self, FrameKind, IntakeMetadata};
use model::proto::otlp::{request, resource_group, scope_group};
use model::signal::Signal;
use parquet::arrow::arrow_reader::{
    ArrowReaderMetadata, ArrowReaderOptions, ParquetRecordBatchReader, ParquetRecordBatchReaderBuilder,
};
use parquet::arrow::{ArrowBinaryType, ArrowStringType, ProjectionMask};
use parquet::errors::ParquetError;
use parquet::file::reader::{ChunkReader, Length};
use wal::Frame;
use xxhash_rust::xxh3::xxh3_64;

/// A frame is closed at this size.
const FRAME_BYTES: usize = 1 << 20;
/// The number of rows that are decoded at a time.
const BATCH_ROWS: usize = 4096;

/// The frames of one row group. After an error it yields nothing more.
pub struct Frames {
    columns: &'static [Column],
    batches: Option<ParquetRecordBatchReader>,
    values: Vec<ReadValues>,
    rows: std::ops::Range<usize>,
}

impl Frames {
    /// `bytes` are those that the summary of the row group names.
    pub(crate) fn new(signal: Signal, footer: &Footer, group: usize, bytes: Bytes) -> Result<Frames, Unreadable> {
        let summary = footer.groups.get(group).filter(|summary| summary.checksum == xxh3_64(&bytes));
        let part = FilePart { start: summary.ok_or(Unreadable::Damaged)?.bytes.start, bytes };

        // Views share the values of a dictionary instead of repeating them.
        let options = ArrowReaderOptions::new()
            .with_arrow_string_type(Some(ArrowStringType::Utf8View))
            .with_arrow_binary_type(Some(ArrowBinaryType::BinaryView));
        let metadata =
            ArrowReaderMetadata::try_new(footer.metadata.clone(), options).map_err(|_| Unreadable::Damaged)?;
        let needed = ProjectionMask::roots(metadata.parquet_schema(), footer::needed_columns(signal));
        let builder = ParquetRecordBatchReaderBuilder::new_with_metadata(part, metadata);
        let batches = builder.with_row_groups(vec![group]).with_projection(needed).with_batch_size(BATCH_ROWS).build();

        let batches = Some(batches.map_err(|_| Unreadable::Damaged)?);
        Ok(Frames { columns: schema::of_record(signal), batches, values: Vec::new(), rows: 0..0 })
    }

    /// Returns false at the end of the row group.
    fn read_batch(&mut self) -> Option<bool> {
        let Some(batch) = self.batches.as_mut().and_then(Iterator::next) else { return Some(false) };
        let batch = batch.ok()?;
        self.values = batch.columns().iter().map(|array| ReadValues::of(array)).collect::<Option<_>>()?;
        self.rows = 0..batch.num_rows();
        Some(true)
    }

    /// Makes a frame of the next rows that have the same origin and time of receipt.
    fn frame(&mut self) -> Option<Frame> {
        let (of_record, [received, layouts, rests, origins]) = self.values.split_last_chunk()?;
        let first = self.rows.start;
        let (received_at, encoded_origin) = (received.number(first)?, origins.text(first)?);
        let origin = Origin::decode(encoded_origin)?;
        let (kind, intake_meta, _) = envelope::decode(origin.header).ok()?;

        let mut enrichments = ResourceAttributesBuilder::default();
        let set = enrichments.add(origin.enrichment.to_vec());
        enrichments.next(set);
        let mut out =
            envelope::header(kind, &IntakeMetadata { received_at, resources: enrichments.finish(), ..intake_meta });
        let resource_start = out.len();
        out.extend_from_slice(origin.resource[0]);
        let scope_start = out.len();
        out.extend_from_slice(origin.scope[0]);

        for row in self.rows.clone() {
            let is_same = received.number(row)? == received_at && is_same(origins.text(row)?, encoded_origin);
            if row > first && (!is_same || out.len() >= FRAME_BYTES) {
                break;
            }
            let record_start = out.len();
            let joiner = Joiner { layout: layouts.text(row)?, rest: rests.text(row)?, out: &mut out };
            if kind == FrameKind::LogRecords {
                joiner.line(of_record, row)?;
            } else {
                joiner.record(self.columns, of_record, row)?;
                enclose(&mut out, record_start, scope_group::ITEMS, 0);
            }
            self.rows.start += 1;
        }

        if kind != FrameKind::LogRecords {
            out.extend_from_slice(origin.scope[1]);
            enclose(&mut out, scope_start, resource_group::SCOPE_GROUPS, 0);
            out.extend_from_slice(origin.resource[1]);
            enclose(&mut out, resource_start, request::RESOURCE_GROUPS, 0);
        }
        Some(Frame {
            items: (self.rows.start - first) as u32,
            raw_len: out.len().try_into().ok()?,
            appended_at: received_at,
            payload: out.into(),
            ..Frame::default()
        })
    }
}

/// Values of one dictionary are equal if they are at the same place.
fn is_same(first: &[u8], second: &[u8]) -> bool {
    std::ptr::eq(first, second) || first == second
}

impl Iterator for Frames {
    type Item = Result<Frame, Unreadable>;

    fn next(&mut self) -> Option<Self::Item> {
        let has_rows = if self.rows.is_empty() { self.read_batch() } else { Some(true) };
        if has_rows == Some(false) {
            return None;
        }
        let frame = has_rows.and_then(|_| self.frame());
        if frame.is_none() {
            (self.batches, self.rows) = (None, 0..0);
        }
        Some(frame.ok_or(Unreadable::Damaged))
    }
}

/// The bytes of a file from `start` on, as far as they have been fetched.
struct FilePart {
    start: u64,
    bytes: Bytes,
}

impl FilePart {
    fn from(&self, offset: u64) -> Result<Bytes, ParquetError> {
        let skipped = offset.checked_sub(self.start).filter(|skipped| *skipped <= self.bytes.len() as u64);
        Ok(self.bytes.slice(skipped.ok_or(ParquetError::EOF("a page is outside its row group".into()))? as usize..))
    }
}

impl Length for FilePart {
    fn len(&self) -> u64 {
        self.start + self.bytes.len() as u64
    }
}

impl ChunkReader for FilePart {
    type T = bytes::buf::Reader<Bytes>;

    fn get_read(&self, start: u64) -> Result<Self::T, ParquetError> {
        Ok(self.from(start)?.reader())
    }

    fn get_bytes(&self, start: u64, length: usize) -> Result<Bytes, ParquetError> {
        self.from(start)?.get_bytes(0, length)
    }
}
