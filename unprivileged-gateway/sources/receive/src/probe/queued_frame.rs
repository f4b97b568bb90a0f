//! A frame of the probe that waits in a [`super::stream_queue`], and the totals and gaps that its append yields.
//!
//! A *window* holds the stacks of one profiling interval, and is stored as one or more *pieces*. A *receipt* identifies
//! an append to the WAL, so that its sync can be awaited.

use super::files::{ChunkContext, LogFile};
use super::stacks::WindowOrigin;
use bytes::Bytes;
use ipc::Closed;
use std::collections::VecDeque;
use std::sync::Arc;
use store::Receipt;
use telemetry::source::Source;

/// A frame that is not yet appended to the WAL.
pub(super) enum QueuedFrame {
    Bytes {
        seq: u64,
        file: Arc<LogFile>,
        offset: u64,
        bytes: Bytes,
        has_more: bool,
        chunk_context: ChunkContext,
    },
    /// The end of a file. It has no sequence number.
    Close {
        file: Arc<LogFile>,
        closed: Closed,
        chunk_context: ChunkContext,
    },
    /// The frames of records that have waited long enough. They are in [`super::records::OpenRecords`].
    Expired,
    /// The pieces of a window that are not yet appended, in order. An unreadable window has none, and only its number
    /// is recorded in the WAL.
    Window {
        seq: u64,
        start: [u8; 16],
        origin: Box<WindowOrigin>,
        pieces: VecDeque<store::intake::IncomingFrame>,
        unreadable: bool,
    },
}

impl QueuedFrame {
    pub(super) fn seq(&self) -> Option<u64> {
        match self {
            QueuedFrame::Bytes { seq, .. } | QueuedFrame::Window { seq, .. } => Some(*seq),
            QueuedFrame::Close { .. } | QueuedFrame::Expired => None,
        }
    }

    /// Returns the size of the data that is not yet appended.
    pub(super) fn bytes(&self) -> u64 {
        match self {
            QueuedFrame::Bytes { bytes, .. } => bytes.len() as u64,
            QueuedFrame::Close { .. } | QueuedFrame::Expired => 0,
            QueuedFrame::Window { pieces, .. } => {
                pieces.iter().flat_map(|piece| &piece.body).map(|part| part.len() as u64).sum()
            }
        }
    }

    pub(super) fn source(&self) -> Source {
        if let QueuedFrame::Bytes { file, .. } = self { file.source() } else { Source::Probe }
    }

    /// Returns the number of records, for the refusal counter.
    pub(super) fn items(&self) -> u64 {
        match self {
            QueuedFrame::Bytes { bytes, .. } => bytes.iter().filter(|b| **b == b'\n').count().max(1) as u64,
            QueuedFrame::Close { .. } | QueuedFrame::Expired => 0,
            QueuedFrame::Window { pieces, .. } => pieces.len() as u64,
        }
    }
}

/// The records and bytes of one frame that are already appended, and the last receipt.
#[derive(Clone, Copy, Default)]
pub(super) struct AppendedTotals {
    pub(super) receipt: Option<Receipt>,
    pub(super) probe: SourceTotals,
    pub(super) docker: SourceTotals,
}

#[derive(Clone, Copy, Default)]
pub(super) struct SourceTotals {
    pub(super) records: u64,
    pub(super) bytes: u64,
}

/// The description and size of a permanently lost part of a stream.
pub(super) struct Gap {
    pub(super) what: String,
    pub(super) amount: u64,
}
