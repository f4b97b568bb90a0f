//! `gateway wal quarantine replay`: sends quarantined records again, oldest first and one request each.
//!
//! Accepted ones are marked as resolved, others stay. Progress is persisted every [`NOTE_EVERY`], which bounds duplicates after an
//! interruption. Ledgers do not change.

use crate::replay_sender::{Outcome, ReplaySender};
use bytes::Bytes;
use config::Config;
use model::signal::Signal;
use serde::Serialize;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use store::intake::Refusal;
use store::quarantine::{self, Header};
use store::{QuarantineLog, Store, log_json};
use wal::inspect::LogView;
use wal::{DestinationId, Frame};

/// How long sent items may stay unmarked as resolved.
const NOTE_EVERY: Duration = Duration::from_secs(1);

/// Selects the items to replay.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplayFilter {
    /// Only to this one.
    pub destination: Option<DestinationId>,
    /// Only this piece, by its number in the list.
    pub id: Option<u64>,
}

impl ReplayFilter {
    fn is_for(&self, seq: u64, piece: &Header) -> bool {
        self.id.is_none_or(|id| id == seq) && self.destination.as_ref().is_none_or(|d| d.as_str() == piece.destination)
    }
}

/// What became of a destination's pieces.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Row {
    pub destination: String,
    /// Pieces, and the records in them.
    pub sent: u64,
    pub records: u64,
    /// Pieces.
    pub refused: u64,
    /// Pieces that were not tried, or found no answer.
    pub left: u64,
    /// The reason for the first item that stays.
    pub why: Option<String>,
}

/// A destination and signal during a replay.
enum ReplayDestination {
    Open(Box<ReplaySender>),
    Closed,
}

struct Round<'a> {
    store: &'a Store,
    config: &'a Config,
    counters: BTreeMap<(String, String), ReplayDestination>,
    rows: BTreeMap<String, Row>,
}

/// Tries every selected entry once. Errors: pieces were sent and cannot be marked as delivered.
pub async fn replay(
    store: &Store,
    config: &Config,
    view: &LogView,
    request: &ReplayFilter,
) -> Result<Vec<Row>, Refusal> {
    let mut round = Round { store, config, counters: BTreeMap::new(), rows: BTreeMap::new() };
    let mut account =
        ResolvedItems { quarantine: store.quarantine(), is_first: true, sent: Vec::new(), since: Instant::now() };
    for frame in log_json::quarantined(view) {
        let Some((piece, bytes)) = quarantine::open(&frame.payload) else {
            // Written by another version, which alone can decode it.
            account.is_first = false;
            continue;
        };
        let is_taken = request.is_for(frame.seq, &piece) && round.take(&piece, &frame.payload.slice_ref(bytes)).await;
        account.note(&frame, is_taken).await?;
    }
    account.close().await?;
    if account.is_first {
        // Everything that was there at the beginning is resolved.
        store.quarantine().release_up_to(view.next_seq, 0);
    }
    Ok(round.rows.into_values().collect())
}

impl Round<'_> {
    /// True: the destination has it now.
    async fn take(&mut self, piece: &Header, bytes: &Bytes) -> bool {
        let row = self.rows.entry(piece.destination.clone()).or_default();
        row.destination.clone_from(&piece.destination);
        let counter = self.counters.entry((piece.destination.clone(), piece.signal.clone()));
        let counter = counter.or_insert_with(|| match open(self.config, self.store, piece) {
            Ok(again) => ReplayDestination::Open(Box::new(again)),
            Err(why) => {
                row.why.get_or_insert(why);
                ReplayDestination::Closed
            }
        });
        let outcome = match counter {
            ReplayDestination::Open(again) => again.send(piece, bytes).await,
            ReplayDestination::Closed => {
                row.left += 1;
                return false;
            }
        };
        match outcome {
            Outcome::Taken => {
                row.sent += 1;
                row.records += piece.items;
                return true;
            }
            Outcome::Refused(why) => {
                row.refused += 1;
                row.why.get_or_insert(why);
            }
            Outcome::Closed(why) => {
                *counter = ReplayDestination::Closed;
                row.left += 1;
                row.why.get_or_insert(why);
            }
        }
        false
    }
}

/// Errors: a sentence.
fn open(config: &Config, store: &Store, piece: &Header) -> Result<ReplaySender, String> {
    let (kind, name) = piece.destination.split_once('/').unwrap_or((&piece.destination, ""));
    let id = DestinationId::new(kind, name);
    let signal = Signal::ALL.into_iter().find(|signal| signal.name() == piece.signal);
    let signal = signal.ok_or_else(|| format!("{:?} is no signal that this version knows", piece.signal))?;
    ReplaySender::new(config, store, &id, signal).map_err(|e| e.to_string())
}

/// Tracks the resolved items.
struct ResolvedItems<'a> {
    quarantine: &'a QuarantineLog,
    /// Everything so far is resolved, so the items are released and need no marker.
    is_first: bool,
    sent: Vec<u128>,
    since: Instant,
}

impl ResolvedItems<'_> {
    async fn note(&mut self, frame: &Frame, is_taken: bool) -> Result<(), Refusal> {
        match (self.is_first, is_taken) {
            (true, true) => self.quarantine.release_up_to(frame.seq + 1, frame.items.into()),
            // This item stays; all before it are resolved.
            (true, false) => self.quarantine.release_up_to(frame.seq, 0),
            (false, true) => self.sent.push(frame.hash),
            (false, false) => {}
        }
        self.is_first &= is_taken;
        if self.since.elapsed() >= NOTE_EVERY { self.close().await } else { Ok(()) }
    }

    async fn close(&mut self) -> Result<(), Refusal> {
        if !self.sent.is_empty() {
            self.quarantine.mark_resolved(&self.sent).await?;
            self.sent.clear();
        }
        self.since = Instant::now();
        Ok(())
    }
}
