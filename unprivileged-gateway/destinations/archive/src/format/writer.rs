//! Encodes rows as a Parquet file, whose bytes can be taken while it grows.
//!
//! Columns are encoded one after the other and a few rows at a time, so that only one compressor exists at once.

use super::footer::{self, CHECKSUMS_KEY, VERSION, VERSION_KEY};
use super::records::{Group, Record};
use super::rows::{OrderedColumn, Rows};
use super::schema::{self, Column, DURATION, Kind, TIMESTAMP, TRACE_ID};
use super::summary_copy;
use arrow_schema::SchemaRef;
use bytes::Bytes;
use model::signal::Signal;
use parquet::arrow::ArrowWriter;
use parquet::arrow::arrow_writer::{ArrowRowGroupWriterFactory, ArrowWriterOptions, compute_leaves};
use parquet::basic::{Compression, Encoding, ZstdLevel};
use parquet::errors::{ParquetError, Result};
use parquet::file::metadata::KeyValue;
use parquet::file::properties::{EnabledStatistics, WriterProperties, WriterPropertiesBuilder};
use parquet::file::writer::SerializedFileWriter;
use parquet::schema::types::ColumnPath;
use xxhash_rust::xxh3::xxh3_64;

/// Up to level 5, a higher one makes lines and IDs larger, because it takes short matches within random digits.
const ZSTD_LEVEL: i32 = 1;
/// The values of different keys alternate in one column, which a deeper search shrinks by a quarter.
const ATTRIBUTES_ZSTD_LEVEL: i32 = 7;
/// The number of rows that are converted to Arrow at a time.
const SLICE_ROWS: usize = 1024;
/// A search for one trace reads this share of the row groups in vain.
const FALSE_POSITIVES: f64 = 0.002;
/// More traces do not fit into a row group. A filter is shrunk to the number that it has.
const TRACES_MAX: u64 = 100_000;
/// The memory that Parquet's writer keeps for each row group until it writes the footer, roughly.
const GROUP_METADATA_BYTES: usize = 24 << 10;

pub(crate) struct FileWriter {
    signal: Signal,
    rows: Rows,
    /// It is made with the first row group, because a batch may have many small objects.
    file: Option<File>,
}

struct File {
    schema: SchemaRef,
    writer: SerializedFileWriter<Vec<u8>>,
    columns: ArrowRowGroupWriterFactory,
    checksums: Vec<u8>,
}

impl FileWriter {
    pub(crate) fn new(signal: Signal) -> FileWriter {
        FileWriter { signal, rows: Rows::new(signal), file: None }
    }

    /// Returns by how much [`FileWriter::row_bytes`] has grown.
    #[inline]
    pub(crate) fn add(&mut self, group: &Group, record: &Record<'_>) -> usize {
        let before = self.rows.bytes;
        self.rows.add(group, record);
        self.rows.bytes - before
    }

    /// Returns the memory of the rows that are not encoded yet.
    pub(crate) fn row_bytes(&self) -> usize {
        self.rows.bytes
    }

    /// Returns the size of the file so far, including the bytes that have been taken.
    pub(crate) fn file_bytes(&self) -> u64 {
        self.file.as_ref().map_or(0, |file| file.writer.bytes_written() as u64)
    }

    pub(crate) fn taken_bytes(&self) -> u64 {
        self.file.as_ref().map_or(0, |file| (file.writer.bytes_written() - file.writer.inner().len()) as u64)
    }

    /// Returns the memory of all that is encoded and has not been taken.
    pub(crate) fn held_bytes(&self) -> usize {
        let Some(File { writer, .. }) = &self.file else { return 0 };
        writer.inner().len() + writer.flushed_row_groups().len() * GROUP_METADATA_BYTES
    }

    /// Takes exactly this many bytes from the start of the file, if it has them.
    pub(crate) fn take(&mut self, bytes: usize) -> Option<Bytes> {
        let encoded = self.file.as_mut()?.writer.inner_mut();
        let rest = encoded.get(bytes..)?.to_vec();
        encoded.truncate(bytes);
        Some(std::mem::replace(encoded, rest).into())
    }

    /// Encodes the rows as a row group.
    pub(crate) fn flush(&mut self) -> Result<()> {
        if self.rows.bytes == 0 {
            return Ok(());
        }
        let file = match &mut self.file {
            Some(file) => file,
            None => self.file.insert(File::new(self.signal)?),
        };
        file.write_group(std::mem::replace(&mut self.rows, Rows::new(self.signal)))
    }

    /// Returns the bytes of the file that have not been taken.
    pub(crate) fn finish(&mut self) -> Result<Bytes> {
        self.flush()?;
        let File { mut writer, checksums, .. } =
            self.file.take().ok_or(ParquetError::General("it has no rows".into()))?;
        let file_bytes = writer.bytes_written() as u64;
        let groups = writer.flushed_row_groups().iter().zip(checksums.as_chunks().0);
        let summaries: Option<Vec<_>> =
            groups.map(|(group, checksum)| footer::summary(group, u64::from_be_bytes(*checksum), file_bytes)).collect();
        if let Some(summaries) = summaries {
            writer.write_all(&summary_copy::encode(&summaries))?;
        }

        writer.append_key_value_metadata(KeyValue::new(VERSION_KEY.into(), VERSION.to_owned()));
        writer.append_key_value_metadata(KeyValue::new(CHECKSUMS_KEY.into(), model::hex::encode(checksums)));
        Ok(writer.into_inner()?.into())
    }
}

impl File {
    fn new(signal: Signal) -> Result<File> {
        let schema = SchemaRef::new(schema::arrow_schema(signal));
        // Arrow's own copy of the schema would double the footer of a small file, which every search reads.
        let options = ArrowWriterOptions::new().with_properties(properties(signal)?).with_skip_arrow_metadata(true);
        let writer = ArrowWriter::try_new_with_options(Vec::new(), schema.clone(), options)?;
        let (writer, columns) = writer.into_serialized_writer()?;
        Ok(File { schema, writer, columns, checksums: Vec::new() })
    }

    fn write_group(&mut self, rows: Rows) -> Result<()> {
        let order = rows.order();
        let mut leaves = self.columns.create_column_writers(self.writer.flushed_row_groups().len())?.into_iter();
        let mut group = self.writer.next_row_group()?;
        for (OrderedColumn { values, rows }, field) in rows.into_columns(&order).zip(self.schema.fields()) {
            let mut writers = Vec::new();
            for slice in rows.chunks(SLICE_ROWS) {
                let parts = compute_leaves(field, &values.array(field.data_type(), slice)?)?;
                writers.extend(leaves.by_ref().take(parts.len() - writers.len()));
                for (writer, part) in writers.iter_mut().zip(&parts) {
                    writer.write(part)?;
                }
            }
            for writer in writers {
                writer.close()?.append_to_row_group(&mut group)?;
            }
        }
        let metadata = group.close()?;
        self.writer.flush()?;

        let needed = footer::needed_bytes(&metadata).ok_or(ParquetError::General("it has no columns".into()))?;
        let encoded = self.writer.inner();
        let taken = self.writer.bytes_written() - encoded.len();
        self.checksums
            .extend(xxh3_64(&encoded[needed.start as usize - taken..needed.end as usize - taken]).to_be_bytes());
        Ok(())
    }
}

fn properties(signal: Signal) -> Result<WriterProperties> {
    let mut builder = WriterProperties::builder()
        .set_created_by("Bulkhead".into())
        .set_compression(Compression::ZSTD(ZstdLevel::try_new(ZSTD_LEVEL)?))
        .set_statistics_enabled(EnabledStatistics::None)
        .set_offset_index_disabled(true)
        // Without its dictionary, a shared column would repeat its large values in every row.
        .set_dictionary_page_size_limit(i32::MAX as usize)
        .set_data_page_row_count_limit(usize::MAX)
        .set_column_bloom_filter_fpp(TRACE_ID.into(), FALSE_POSITIVES)
        .set_column_bloom_filter_max_ndv(TRACE_ID.into(), TRACES_MAX);
    for name in [TIMESTAMP, DURATION, "ServiceName", "Tenant", "SeverityNumber"] {
        builder = builder.set_column_statistics_enabled(name.into(), EnabledStatistics::Chunk);
    }
    let of_attributes = Compression::ZSTD(ZstdLevel::try_new(ATTRIBUTES_ZSTD_LEVEL)?);
    for column in schema::all(signal) {
        if matches!(column.kind, Kind::Attributes) {
            let values = [column.name, "key_value", "value"].map(str::to_owned);
            builder = builder.set_column_compression(ColumnPath::new(values.into()), of_attributes);
        }
        builder = with_encoding(builder, &[], column);
    }
    Ok(builder.build())
}

fn with_encoding(builder: WriterPropertiesBuilder, parents: &[&str], column: &Column) -> WriterPropertiesBuilder {
    let path = [parents, &[column.name]].concat();
    let (below, encoding): (&[&str], _) = match column.kind {
        Kind::Start | Kind::Time | Kind::After => (&[], Some(Encoding::DELTA_BINARY_PACKED)),
        Kind::Id | Kind::Text | Kind::Value | Kind::Bytes => (&[], Some(Encoding::DELTA_LENGTH_BYTE_ARRAY)),
        Kind::Attributes | Kind::SharedAttributes => (&["key_value"], None),
        Kind::Messages(_) => (&["list", "element"], None),
        Kind::Level | Kind::Flags | Kind::Name(_) | Kind::Label | Kind::SharedBytes => (&[], None),
    };
    let Some(encoding) = encoding else {
        let parents = [&path, below].concat();
        return column.kind.children().iter().fold(builder, |builder, child| with_encoding(builder, &parents, child));
    };

    let path = ColumnPath::new(path.into_iter().map(str::to_owned).collect());
    builder.set_column_dictionary_enabled(path.clone(), false).set_column_encoding(path, encoding)
}
