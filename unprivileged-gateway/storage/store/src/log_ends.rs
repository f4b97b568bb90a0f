//! Saves where each WAL ends, so that a start notices if its newest segments have been deleted.
//!
//! The file is written at a stop, and within a second after a WAL has begun a segment. It only ever states what was
//! synced, so it may be out of date but is never ahead.

use crate::Store;
use crate::saved_state::read_at_start;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use wal::{Disk, Durability, LogEnd};

const FILE: &str = "ends.json";

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
struct SavedEnd {
    segment: u64,
    next_seq: u64,
    items: u64,
}

pub(crate) struct LogEnds {
    disk: Arc<dyn Disk>,
    by_log: Mutex<BTreeMap<String, SavedEnd>>,
}

impl LogEnds {
    pub(crate) fn open(disk: Arc<dyn Disk>) -> LogEnds {
        let file = read_at_start(FILE, || disk.read_file(FILE)).unwrap_or_default();
        LogEnds { disk, by_log: Mutex::new(serde_json::from_slice(&file).unwrap_or_default()) }
    }

    pub(crate) fn of(&self, log: &str) -> Option<LogEnd> {
        let SavedEnd { segment, next_seq, items } = *self.by_log.lock().get(log)?;
        Some(LogEnd { segment, next_seq, items })
    }
}

impl Store {
    /// It blocks on the disk.
    pub(crate) fn save_log_ends(&self, is_stopping: bool) {
        let ends = &self.0.log_ends;
        let mut saved = ends.by_log.lock();
        let mut current = saved.clone();
        let mut has_rolled = false;
        for log in self.open_logs() {
            let Some(LogEnd { segment, next_seq, items }) = log.synced_end() else { continue };
            let before = current.insert(log.name().to_owned(), SavedEnd { segment, next_seq, items });
            has_rolled |= before.is_none_or(|before| before.segment != segment);
        }
        if !has_rolled && !is_stopping {
            return;
        }

        let bytes = serde_json::to_vec(&current).expect("the keys are text");
        match ends.disk.replace_file(FILE, &bytes, Durability::Cached) {
            Ok(()) => *saved = current,
            Err(error) => tracing::debug!(%error, "cannot write {FILE}, will retry"),
        }
    }
}
