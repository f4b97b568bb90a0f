//! `gateway wal replay`: sends retained records of a time range ([`TimeRange`]) to one destination again, in the order of their receipt.
//!
//! If the backend stays unavailable, the result names the time to continue from. `storage.retain` decides how far back it reaches. Loki
//! discards duplicates; Tempo and Pyroscope store them.

use crate::replay_sender::{ReplayCounts, ReplaySender};
use config::{Config, DestinationKind};
use model::signal::Signal;
use serde::Serialize;
use std::time::Duration;
use store::{Store, VIEW, destinations_of};
use wal::inspect::LogView;
use wal::{DestinationId, MergedItem, MergedReader};

/// Log bytes that make a batch.
const BATCH_BYTES: usize = 1 << 20;
/// How long a destination may give no answer before the reading ends.
const TIMEOUT: Duration = Duration::from_secs(60);

/// When records came in. Unit: unix nanoseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimeRange {
    pub from: u64,
    pub to: u64,
}

impl TimeRange {
    fn holds(self, at: u64) -> bool {
        (self.from..self.to).contains(&at)
    }
}

/// The result for one signal. Times: unix milliseconds, as in the web UI.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Row {
    pub signal: String,
    /// Records.
    pub sent: u64,
    /// Records that the backend rejected.
    pub refused: u64,
    /// The reason for the first of those.
    pub why: Option<String>,
    /// Since when the log holds everything; what was wanted of the time before may be gone.
    pub held_since_ms: u64,
    /// The backend stopped responding: records received from then on were not sent.
    pub stopped_at_ms: Option<u64>,
}

/// Signals that can be replayed to a destination. Errors: there are none, and why.
pub fn signals(config: &Config, id: &DestinationId) -> Result<Vec<Signal>, String> {
    let why = match DestinationKind::from_name(id.kind()) {
        Some(DestinationKind::RemoteWrite) => {
            Some("receivers take samples in the order of their times, and refuse old ones")
        }
        Some(DestinationKind::Edge) => Some("a core knows what it has had, and would store nothing"),
        _ if id.kind() == VIEW.0 => Some("the local view reads the log directly"),
        _ => None,
    };
    if let Some(why) = why {
        return Err(format!("{id} gets nothing a second time: {why}"));
    }
    let takes = |signal: &Signal| destinations_of(config, *signal).iter().any(|known| known.id() == *id);
    let signals: Vec<Signal> = Signal::ALL.into_iter().filter(takes).collect();
    if signals.is_empty() { Err(format!("{id} is not in the configuration")) } else { Ok(signals) }
}

/// Sends what the WAL holds of `span`. Errors: the destination cannot be sent to, or the log cannot be read; a sentence.
pub async fn replay(
    (store, config): (&Store, &Config),
    id: &DestinationId,
    signal: Signal,
    span: TimeRange,
) -> Result<Row, String> {
    let mut to = ReplaySender::new(config, store, id, signal).map_err(|e| e.to_string())?;
    let (mut readers, mut held_since) = (Vec::new(), 0);
    for shard in store.shards(signal) {
        let view = LogView::live(&shard.log).map_err(|e| format!("reading the log: {e}"))?;
        let (first, since) = begins(&view, span.from);
        // A shard that was added later, and has deleted nothing, lacks nothing.
        if shard.shard == 0 || view.segments().next().is_some_and(|oldest| oldest.first_seq > 1) {
            held_since = held_since.max(since);
        }
        readers.push(shard.log.reader(first));
    }
    let mut row = Row { signal: signal.name().to_owned(), held_since_ms: held_since / 1_000_000, ..Row::default() };
    let mut reader: MergedReader = readers.into_iter().collect();
    loop {
        let items = reader.read(BATCH_BYTES).map_err(|e| format!("reading the log: {e}"))?;
        let mut frames: Vec<_> = items.iter().map(|(_, item)| item).filter_map(MergedItem::frame).cloned().collect();
        // Frames are in order of receipt, unless the clock was set back.
        let is_past = frames.iter().all(|frame| frame.appended_at >= span.to) && !frames.is_empty();
        if items.is_empty() || is_past {
            return Ok(row);
        }
        frames.retain(|frame| span.holds(frame.appended_at));
        let ReplayCounts { taken, refused, why, closed } = to.batch(&frames, TIMEOUT).await;
        row.sent += taken;
        row.refused += refused;
        row.why = row.why.or(why);
        if let Some(text) = closed {
            row.stopped_at_ms = frames.first().map(|frame| frame.appended_at / 1_000_000);
            row.why = Some(text);
            return Ok(row);
        }
    }
}

/// Number of the first frame of the segment in which `at` falls, and since when there are any. Unit: unix nanoseconds.
fn begins(view: &LogView, at: u64) -> (u64, u64) {
    let oldest = view.segments().next().map_or((0, 0), |segment| (segment.first_seq, segment.first_time));
    let segment = view.segments().take_while(|segment| segment.first_time <= at).last();
    (segment.map_or(oldest.0, |segment| segment.first_seq), oldest.1)
}
