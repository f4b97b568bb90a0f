//! Follows the lines that arrive in the view. Lines that a reader misses are counted.

use crate::log_line::{Chunk, shown_bytes};
use crate::logs::{self, CompiledFilter, ShownLine};
use std::sync::Weak;
use tokio::sync::broadcast;

/// The maximum size of the lines that one call returns; further ones are counted as skipped.
const TAILED_BYTES_MAX: usize = 2 << 20;

/// New lines as they come, for one reader.
pub struct Tail {
    pub(super) chunks: broadcast::Receiver<Weak<Chunk>>,
    /// Number of the line that comes next, if none is missed.
    pub(super) next: u64,
    pub(super) filter: CompiledFilter,
}

/// The lines since the last call.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Tailed {
    /// Oldest first.
    pub lines: Vec<ShownLine>,
    /// Lines that the reader was too slow for, whether they would have passed the filter or not.
    pub skipped: u64,
}

impl Tail {
    /// Waits for the next chunk; its matching lines may be none. `None`: the view is gone.
    pub async fn next(&mut self) -> Option<Tailed> {
        loop {
            match self.chunks.recv().await {
                Ok(chunk) => {
                    if let Some(chunk) = chunk.upgrade() {
                        return Some(self.take(&chunk));
                    }
                }
                // What was missed shows in the number of the next chunk.
                Err(broadcast::error::RecvError::Lagged(_)) => {}
                Err(broadcast::error::RecvError::Closed) => return None,
            }
        }
    }

    fn take(&mut self, chunk: &Chunk) -> Tailed {
        let mut skipped = chunk.first_number.saturating_sub(self.next);
        self.next = chunk.first_number + chunk.lines.len() as u64;
        let (mut lines, mut bytes) = (Vec::new(), 0);
        let passing = chunk.lines.iter().enumerate().filter(|(_, line)| self.filter.passes(&chunk.group, line));
        for (place, line) in passing {
            if bytes < TAILED_BYTES_MAX {
                bytes += shown_bytes(&chunk.group, line);
                lines.extend(logs::shown(chunk, place));
            } else {
                skipped += 1;
            }
        }
        Tailed { lines, skipped }
    }
}
