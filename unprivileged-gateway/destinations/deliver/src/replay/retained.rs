//! `gateway wal replay`: sends retained records of a time range ([`TimeRange`]) to one destination again, in the order
//! of their receipt.
//!
//! If the backend stays unavailable, the result has the time from which to continue. `storage.retain` limits how far
//! back a replay can go. Loki discards duplicates; Tempo and Pyroscope store them.

use crate::replay_sender::{ReplayCounts, ReplaySender};
use crate::transport::Transport;
use api::SignalReplay;
use config::{Config, DestinationKind};
use model::signal::Signal;
use net::http::SetupError;
use std::sync::Arc;
use std::time::Duration;
use store::reader::BATCH_BYTES;
use store::release::Recipient;
use store::{CannotHide, Role, Store, destinations_of};
use wal::inspect::LogView;
use wal::{DestinationId, MergedItem, MergedReader, ReadError};

/// How long a failing request is retried before the replay stops.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Why retained records cannot be replayed.
#[derive(Debug, thiserror::Error)]
pub enum ReplayError {
    /// Destinations of this kind cannot take records again.
    #[error("cannot replay records to {id}: {why}")]
    Unsupported { id: DestinationId, why: &'static str },
    #[error("{id} is not in the configuration")]
    NotConfigured { id: DestinationId },
    #[error(transparent)]
    Setup(#[from] SetupError),
    #[error("cannot read the WAL: {0}")]
    OpenWal(std::io::Error),
    #[error("cannot read the WAL: {0}")]
    ReadWal(ReadError),
    #[error(transparent)]
    Hiding(#[from] CannotHide),
}

/// A range of receive times, in Unix nanoseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimeRange {
    pub from: u64,
    pub to: u64,
}

impl TimeRange {
    fn contains(self, at: u64) -> bool {
        (self.from..self.to).contains(&at)
    }
}

/// Returns the signals that can be replayed to a destination, or the reason why there are none.
pub fn signals(config: &Config, id: &DestinationId) -> Result<Vec<Signal>, ReplayError> {
    let why = match DestinationKind::from_name(id.kind()) {
        Some(kind) => kind.facts().why_no_replay,
        None => (Role::of(id) == Role::View).then_some("the local view reads the WAL directly"),
    };
    if let Some(why) = why {
        return Err(ReplayError::Unsupported { id: id.clone(), why });
    }
    let is_sent = |signal: &Signal| destinations_of(config, *signal).iter().any(|known| known.id() == *id);
    let signals: Vec<Signal> = Signal::ALL.into_iter().filter(is_sent).collect();
    if signals.is_empty() { Err(ReplayError::NotConfigured { id: id.clone() }) } else { Ok(signals) }
}

/// Sends the retained records that were received in `range`. Fails if the sender cannot be set up or the WAL read.
pub async fn replay(
    store: &Store,
    config: &Config,
    transport: Option<&Arc<dyn Transport>>,
    id: &DestinationId,
    signal: Signal,
    range: TimeRange,
) -> Result<SignalReplay, ReplayError> {
    let mut to = ReplaySender::new(config, store, transport, id, signal)?;
    let (mut reader, held_since) = open_shards(store, signal, range.from)?;

    let mut row = SignalReplay {
        signal: signal.name().to_owned(),
        held_since_ms: held_since / 1_000_000,
        ..SignalReplay::default()
    };
    let recipient = Recipient::new(config, id);
    loop {
        let items = reader.read(BATCH_BYTES).map_err(ReplayError::ReadWal)?;
        let mut frames: Vec<_> = items.iter().map(|(_, item)| item).filter_map(MergedItem::frame).cloned().collect();
        // Frames are in order of receipt, unless the clock was set back.
        let is_past = frames.iter().all(|frame| frame.appended_at >= range.to) && !frames.is_empty();
        if items.is_empty() || is_past {
            return Ok(row);
        }

        // A foreign frame is a copy that is addressed to another destination.
        frames.retain(|frame| range.contains(frame.appended_at) && !recipient.is_foreign(frame));
        let ReplayCounts { taken, refused, why, closed } = to.batch(&frames, TIMEOUT).await?;
        row.sent += taken;
        row.refused += refused;
        row.why = row.why.or(why);
        // The destination has become unavailable within this batch, so a later replay must begin with it.
        if let Some(text) = closed {
            row.stopped_at_ms = frames.first().map(|frame| frame.appended_at / 1_000_000);
            row.why = Some(text);
            return Ok(row);
        }
    }
}

/// Returns a reader of all shards that begins with the segments of time `from`, and the time since which every shard
/// still has all its records.
fn open_shards(store: &Store, signal: Signal, from: u64) -> Result<(MergedReader, u64), ReplayError> {
    let mut readers = Vec::new();
    let mut held_since = 0;
    for shard in store.shards(signal) {
        let view = LogView::live(&shard.log).map_err(ReplayError::OpenWal)?;
        let (first, since) = start_position(&view, from);
        // A shard that was added later and has deleted nothing is complete.
        let has_deleted_frames = view.segments().next().is_some_and(|oldest| oldest.first_seq > 1);
        if shard.shard == 0 || has_deleted_frames {
            held_since = held_since.max(since);
        }
        readers.push(shard.log.reader(first));
    }
    Ok((readers.into_iter().collect(), held_since))
}

/// Returns the first sequence number of the segment that contains time `at`, and the time of the oldest segment.
fn start_position(view: &LogView, at: u64) -> (u64, u64) {
    let (oldest_seq, oldest_time) = view.segments().next().map_or((0, 0), |it| (it.first_seq, it.first_time));
    let segment = view.segments().take_while(|segment| segment.first_time <= at).last();
    (segment.map_or(oldest_seq, |segment| segment.first_seq), oldest_time)
}
