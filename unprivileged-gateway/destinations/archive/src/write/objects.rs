//! The objects of one batch, one for each hour of its records.
//!
//! Memory is bounded by encoding the largest set of rows whenever all together reach [`ROW_BYTES_MAX`], by uploading
//! each full part at once, and by ending the batch when [`Objects::is_full`] says so.

use super::WriteError;
use super::plan::Plan;
use crate::bucket::{Bucket, PART_BYTES, Upload};
use crate::format::{FileWriter, Group, Record};
use crate::hour::Hour;
use model::signal::Signal;
use parquet::errors::ParquetError;
use std::collections::{BTreeMap, BTreeSet};
use store::reader::rate_limit::RateLimit;

/// The memory of the rows that are not encoded yet, and so the size of a row group before compression.
const ROW_BYTES_MAX: usize = 12 << 20;
/// The memory of what is encoded, but too small for a part.
const HELD_BYTES_MAX: usize = 12 << 20;
/// A batch ends at the first of these numbers of hours. Only one frame can take it to the second.
const HOURS_ENOUGH: usize = 256;
const HOURS_MAX: usize = 1024;

/// Where objects go.
pub(super) struct Output {
    pub(super) bucket: Bucket,
    pub(super) signal: Signal,
    /// The name of the writer, which is unique among all gateways.
    pub(super) writer: String,
    pub(super) rate_limit: Option<RateLimit>,
}

impl Output {
    /// Waits until `max_rate` allows these bytes.
    async fn take_turn(&self, bytes: usize) {
        let Some(limit) = &self.rate_limit else { return };
        tokio::time::sleep_until(limit.take_turn(bytes, telemetry::now()).into()).await;
    }
}

struct Object<'a> {
    file: FileWriter,
    upload: Upload<'a>,
    records: u64,
}

/// An object that has been committed.
pub(super) struct Committed {
    pub(super) records: u64,
    pub(super) bytes: u64,
}

pub(super) struct Objects<'a> {
    output: &'a Output,
    /// Its hours are complete if it has been saved. Otherwise they are added here.
    pub(super) plan: Plan,
    is_saved: bool,
    /// The objects of the plan that an earlier attempt has committed.
    existing: BTreeSet<Hour>,
    open: BTreeMap<Hour, Object<'a>>,
    row_bytes: usize,
    failure: Option<ParquetError>,
}

impl<'a> Objects<'a> {
    pub(super) fn new(output: &'a Output, plan: Plan) -> Objects<'a> {
        let (existing, open) = Default::default();
        Objects { output, plan, is_saved: false, existing, open, row_bytes: 0, failure: None }
    }

    /// Asks the store which objects of a saved plan it has.
    pub(super) async fn resume(output: &'a Output, plan: Plan) -> Result<Objects<'a>, WriteError> {
        let mut existing = BTreeSet::new();
        for hour in &plan.hours | &[Hour::Mixed].into() {
            if output.bucket.has(&plan.object_name(output.signal, hour)).await? {
                existing.insert(hour);
            }
        }
        Ok(Objects { is_saved: true, existing, ..Objects::new(output, plan) })
    }

    pub(super) fn is_saved(&self) -> bool {
        self.is_saved
    }

    pub(super) fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    fn hour_of(&mut self, record: &Record<'_>) -> Hour {
        let hour = Hour::of(record.at);
        let hours = &mut self.plan.hours;
        if hours.contains(&hour) || !self.is_saved && hours.len() < HOURS_MAX && hours.insert(hour) {
            return hour;
        }
        Hour::Mixed
    }

    pub(super) fn add(&mut self, group: &Group, record: &Record<'_>) {
        let hour = self.hour_of(record);
        if self.existing.contains(&hour) {
            return;
        }
        let Output { bucket, signal, writer, .. } = self.output;
        let object = self.open.entry(hour).or_insert_with(|| Object {
            file: FileWriter::new(*signal),
            upload: Upload::new(bucket, writer, self.plan.object_name(*signal, hour)),
            records: 0,
        });
        object.records += 1;
        self.row_bytes += object.file.add(group, record);

        if self.row_bytes >= ROW_BYTES_MAX
            && let Some(largest) = self.open.values_mut().max_by_key(|object| object.file.row_bytes())
        {
            self.row_bytes -= largest.file.row_bytes();
            self.failure = self.failure.take().or(largest.file.flush().err());
        }
    }

    /// Whether the batch should end, because of its memory or because an object has this size.
    pub(super) fn is_full(&self, object_bytes: u64) -> bool {
        let files = self.open.values().map(|object| &object.file);
        self.open.len() >= HOURS_ENOUGH
            || files.clone().any(|file| file.file_bytes() >= object_bytes)
            || files.map(FileWriter::held_bytes).sum::<usize>() >= HELD_BYTES_MAX
    }

    pub(super) async fn upload_parts(&mut self) -> Result<(), WriteError> {
        if let Some(error) = self.failure.take() {
            return Err(error.into());
        }
        for Object { file, upload, .. } in self.open.values_mut() {
            while let Some(part) = file.take(PART_BYTES) {
                self.output.take_turn(part.len()).await;
                upload.add_part(part).await?;
            }
        }
        Ok(())
    }

    /// Commits one object, or returns `None` if none is left. The plan must have been saved.
    pub(super) async fn commit_next(&mut self) -> Result<Option<Committed>, WriteError> {
        let Some(mut entry) = self.open.first_entry() else { return Ok(None) };
        let Object { file, upload, records } = entry.get_mut();
        let (records, bytes) = (*records, file.taken_bytes());
        let rest = file.finish()?;
        let bytes = bytes + rest.len() as u64;

        self.output.take_turn(rest.len()).await;
        upload.commit(rest).await?;
        entry.remove();
        Ok(Some(Committed { records, bytes }))
    }

    pub(super) async fn abort(&mut self) {
        for object in self.open.values_mut() {
            object.upload.abort().await;
        }
    }
}
