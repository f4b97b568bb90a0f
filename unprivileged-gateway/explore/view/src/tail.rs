//! Follows the lines that arrive in the view. Lines that a reader misses are counted.

use crate::log_line::{Chunk, shown_bytes};
use crate::logs::{self, CompiledFilter};
use api::LogsEvent;
use std::sync::Weak;
use tokio::sync::broadcast;

/// The maximum size of the lines that one call returns; further ones are counted as skipped.
const TAILED_BYTES_MAX: usize = 2 << 20;

/// One reader's subscription to new lines.
pub struct Tail {
    pub(super) chunks: broadcast::Receiver<Weak<Chunk>>,
    /// The number of the next line, if none is missed.
    pub(super) next: u64,
    pub(super) filter: CompiledFilter,
}

impl Tail {
    /// Waits for the next chunk and returns its matching lines, if any. Returns `None` once the view is dropped.
    pub async fn next(&mut self) -> Option<LogsEvent> {
        loop {
            match self.chunks.recv().await {
                Ok(chunk) => {
                    if let Some(chunk) = chunk.upgrade() {
                        return Some(self.take(&chunk));
                    }
                }
                // The missed lines are counted from the line number of the next chunk.
                Err(broadcast::error::RecvError::Lagged(_)) => {}
                Err(broadcast::error::RecvError::Closed) => return None,
            }
        }
    }

    fn take(&mut self, chunk: &Chunk) -> LogsEvent {
        let mut skipped = chunk.first_number.saturating_sub(self.next);
        self.next = chunk.first_number + chunk.lines.len() as u64;
        let mut lines = Vec::new();
        let mut bytes = 0;
        let passing = chunk.lines.iter().enumerate().filter(|(_, line)| self.filter.passes(&chunk.group, line));
        for (index, line) in passing {
            if bytes < TAILED_BYTES_MAX {
                bytes += shown_bytes(&chunk.group, line);
                lines.extend(logs::shown(chunk, index));
            } else {
                skipped += 1;
            }
        }
        LogsEvent { lines, skipped }
    }
}
