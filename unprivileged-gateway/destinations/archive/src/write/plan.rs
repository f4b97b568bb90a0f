//! The *plan* of a batch: which frames its objects hold, and what they are named.
//!
//! It is synced before the first object is committed. Whatever happens then, the next attempt takes the same frames
//! under the same rules, and writes only the objects that do not exist. Each plan has a random name, so an object with
//! that name has its records and no others. A lost plan therefore repeats records, and never loses one.

use crate::hour::Hour;
use config::Routing;
use model::signal::Signal;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use store::reader::progress::SourceLabels;
use wal::{Log, ReadError};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Plan {
    /// The name of each object in its directory, without the extension.
    pub(super) stem: String,
    /// The records that end before this frame were written earlier, although the cursor may not have been synced.
    pub(super) from: u64,
    pub(super) end: u64,
    /// The number and the hash of the last frame.
    pub(super) last_frame: (u64, u64),
    /// The hours that have an object. The records of others belong to [`Hour::Mixed`].
    pub(super) hours: BTreeSet<Hour>,
    pub(super) routing: Routing,
    pub(super) labels: SourceLabels,
}

impl Plan {
    pub(super) fn object_name(&self, signal: Signal, hour: Hour) -> String {
        format!("{}/{}.parquet", hour.directory(signal), self.stem)
    }

    /// Returns false if the end of the WAL was lost, so that other frames have or will get the numbers of its own.
    pub(super) fn is_of(&self, log: &Log) -> Result<bool, ReadError> {
        let (seq, hash) = self.last_frame;
        let found = log.search_reader(seq).read(1)?.frames.into_iter().find(|frame| frame.seq == seq);
        Ok(self.end <= log.end().0 && found.is_none_or(|frame| frame.hash as u64 == hash))
    }
}
