//! Reads the footer of an object, which says what its row groups hold and where they are.
//!
//! Only files that Bulkhead has written are read. Each row group has a checksum, so that damage is found before it is
//! decoded, and is never shown as a record.

use super::schema::{self, DURATION, GROUP, TIMESTAMP, TRACE_ID};
use model::signal::Signal;
use parquet::arrow::ArrowSchemaConverter;
use parquet::bloom_filter::Sbbf;
use parquet::file::FOOTER_SIZE;
use parquet::file::metadata::{
    ColumnChunkMetaData, FooterTail, ParquetMetaData, ParquetMetaDataReader, RowGroupMetaData,
};
use parquet::file::statistics::Statistics;
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;
use xxhash_rust::xxh64::xxh64;

pub(super) const VERSION_KEY: &str = "bulkhead.format";
pub(super) const VERSION: &str = "1";
/// The XXH3-64 of the [`needed_bytes`] of each row group, in hexadecimal.
pub(super) const CHECKSUMS_KEY: &str = "bulkhead.checksums";

/// The end of a file, which has the size of its footer.
pub(crate) const TAIL_BYTES: u64 = FOOTER_SIZE as u64;
/// No batch has enough row groups for a larger footer.
pub(super) const FOOTER_BYTES_MAX: u64 = 4 << 20;
/// A row group exceeds its usual size by at most one record, which a column and the rest may both hold.
const GROUP_BYTES_MAX: u64 = 3 * wal::PAYLOAD_BYTES_MAX as u64;
const BLOOM_BLOCK_BYTES: u64 = 32;
const BLOOM_BYTES_MAX: u64 = 1 << 20;

/// Why an object, or a part of it, is skipped.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unreadable {
    #[error("Bulkhead has not written it; move it out of the archive")]
    Foreign,
    #[error("it has the format {0:?}, which a later version has written; upgrade this gateway")]
    Version(String),
    #[error("it is damaged; restore it from a copy")]
    Damaged,
    #[error("it is in an archive tier; rehydrate it to an online tier, and then repeat the command")]
    Offline,
    #[error("it was deleted after it had been listed")]
    Deleted,
    #[error("the gateway's user may not read it; correct its permissions")]
    Forbidden,
}

pub(crate) struct Footer {
    pub(super) metadata: Arc<ParquetMetaData>,
    pub(crate) groups: Arc<[GroupSummary]>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct GroupSummary {
    /// The first and the last time at which a record begins, in Unix nanoseconds.
    pub(crate) starts: RangeInclusive<u64>,
    /// The duration of the longest span.
    pub(crate) longest_ns: u64,
    pub(crate) records: u64,
    pub(crate) bytes: Range<u64>,
    pub(super) checksum: u64,
    pub(crate) traces: BloomFilter,
}

impl Footer {
    /// Returns where the footer of a file is, given its size and its [`TAIL_BYTES`].
    pub(crate) fn locate(file_bytes: u64, tail: &[u8]) -> Result<Range<u64>, Unreadable> {
        let tail = tail.try_into().ok().and_then(|tail| FooterTail::try_new(tail).ok()).ok_or(Unreadable::Damaged)?;
        let (length, end) = (tail.metadata_length() as u64, file_bytes - TAIL_BYTES);
        if tail.is_encrypted_footer() || length > FOOTER_BYTES_MAX {
            return Err(Unreadable::Foreign);
        }
        Ok(end.checked_sub(length).filter(|_| length > 0).ok_or(Unreadable::Damaged)?..end)
    }

    pub(crate) fn decode(signal: Signal, file_bytes: u64, bytes: &[u8]) -> Result<Footer, Unreadable> {
        let metadata = ParquetMetaDataReader::decode_metadata(bytes).map_err(|_| Unreadable::Damaged)?;
        let file = metadata.file_metadata();
        let value_of = |key| {
            let found = file.key_value_metadata().into_iter().flatten().find(|pair| pair.key == key);
            found.and_then(|pair| pair.value.as_deref()).ok_or(Unreadable::Foreign)
        };
        match value_of(VERSION_KEY)? {
            VERSION => {}
            other => return Err(Unreadable::Version(other.chars().take(20).collect())),
        }
        let expected = ArrowSchemaConverter::new().convert(&schema::arrow_schema(signal));
        let paths = |schema: &parquet::schema::types::SchemaDescriptor| {
            Vec::from_iter(schema.columns().iter().map(|leaf| (leaf.path().clone(), leaf.physical_type())))
        };
        if !expected.is_ok_and(|expected| paths(&expected) == paths(file.schema_descr())) {
            return Err(Unreadable::Foreign);
        }

        let checksums = model::hex::decode(value_of(CHECKSUMS_KEY)?).map_err(|_| Unreadable::Damaged)?;
        let checksums = checksums.as_chunks().0;
        let summary = |(at, group)| summary(group, u64::from_be_bytes(*checksums.get::<usize>(at)?), file_bytes);
        let groups: Option<_> = metadata.row_groups().iter().enumerate().map(summary).collect();
        Ok(Footer { groups: groups.ok_or(Unreadable::Damaged)?, metadata: Arc::new(metadata) })
    }
}

fn leaf<'a>(group: &'a RowGroupMetaData, name: &str) -> Option<&'a ColumnChunkMetaData> {
    group.columns().iter().find(|leaf| leaf.column_path().parts() == [name])
}

fn bounds(leaf: &ColumnChunkMetaData) -> Option<RangeInclusive<u64>> {
    let Statistics::Int64(statistics) = leaf.statistics()? else { return None };
    Some(statistics.min_opt()?.cast_unsigned()..=statistics.max_opt()?.cast_unsigned())
}

fn byte_range(leaf: &ColumnChunkMetaData) -> Option<Range<u64>> {
    let start = u64::try_from(leaf.dictionary_page_offset().unwrap_or(leaf.data_page_offset())).ok()?;
    Some(start..start + u64::try_from(leaf.compressed_size()).ok()?)
}

/// Returns the bytes of the columns from which the records of a row group are restored.
pub(super) fn needed_bytes(group: &RowGroupMetaData) -> Option<Range<u64>> {
    Some(byte_range(leaf(group, TIMESTAMP)?)?.start..byte_range(group.columns().last()?)?.end)
}

/// Returns the indexes of those columns.
pub(super) fn needed_columns(signal: Signal) -> Range<usize> {
    GROUP.len()..schema::all(signal).count()
}

pub(super) fn summary(group: &RowGroupMetaData, checksum: u64, file_bytes: u64) -> Option<GroupSummary> {
    let ids = leaf(group, TRACE_ID)?;
    // The bits follow a short header, and their number is a power of two.
    let filter_bytes = u64::try_from(ids.bloom_filter_length()?).ok().filter(|bytes| *bytes > BLOOM_BLOCK_BYTES)?;
    let filter_end = u64::try_from(ids.bloom_filter_offset()?).ok()? + filter_bytes;
    let bits = filter_end - (1 << filter_bytes.ilog2())..filter_end;

    let summary = GroupSummary {
        starts: bounds(leaf(group, TIMESTAMP)?)?,
        longest_ns: leaf(group, DURATION).and_then(bounds).map_or(0, |durations| *durations.end()),
        records: group.num_rows().try_into().ok()?,
        bytes: needed_bytes(group)?,
        checksum,
        traces: BloomFilter(bits),
    };
    summary.within(file_bytes)
}

impl GroupSummary {
    /// Returns `None` unless its ranges have possible sizes, and lie in a file of this size.
    pub(super) fn within(self, file_bytes: u64) -> Option<GroupSummary> {
        let is_within = |bytes: &Range<u64>, min: u64, max: u64| {
            bytes.end <= file_bytes && (min..=max).contains(&bytes.end.saturating_sub(bytes.start))
        };
        let is_possible =
            is_within(&self.bytes, 1, GROUP_BYTES_MAX) && is_within(&self.traces.0, BLOOM_BLOCK_BYTES, BLOOM_BYTES_MAX);
        is_possible.then_some(self)
    }
}

/// The bytes of the Bloom filter of a row group's trace IDs. All bits of one ID are in one small block of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct BloomFilter(pub(super) Range<u64>);

impl BloomFilter {
    fn block_of(&self, id: &[u8; 16]) -> u64 {
        let blocks = (self.0.end - self.0.start) / BLOOM_BLOCK_BYTES;
        let hash = xxh64(model::hex::encode(id).as_bytes(), 0);
        self.0.start + (((hash >> 32) * blocks) >> 32) * BLOOM_BLOCK_BYTES
    }

    /// Returns the bytes of the file that decide about these IDs, or `None` if there are no IDs.
    pub(crate) fn bytes_for(&self, ids: &[[u8; 16]]) -> Option<Range<u64>> {
        let blocks = ids.iter().map(|id| self.block_of(id));
        Some(blocks.clone().min()?..blocks.max()? + BLOOM_BLOCK_BYTES)
    }

    /// `bytes` are those of [`BloomFilter::bytes_for`], which begin at `start`.
    pub(crate) fn may_have_any(&self, ids: &[[u8; 16]], start: u64, bytes: &[u8]) -> bool {
        ids.iter().any(|id| {
            let block = bytes.get((self.block_of(id) - start) as usize..);
            let block = block.and_then(|rest| rest.get(..BLOOM_BLOCK_BYTES as usize));
            block.is_none_or(|block| Sbbf::new(block).check(model::hex::encode(id).as_str()))
        })
    }
}
