//! `gateway wal quarantine replay`: sends quarantined records again, oldest first and one request each.
//!
//! Accepted ones are resolved, and the others stay. Ledgers do not change.

use crate::replay_sender::{Outcome, ReplaySender};
use bytes::Bytes;
use config::Config;
use model::signal::Signal;
use serde::Serialize;
use std::collections::BTreeMap;
use store::Store;
use store::intake::Refusal;
use store::quarantine::{Header, Resolver, Selection, unresolved};
use wal::DestinationId;
use wal::inspect::LogView;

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

/// Tries every selected entry once. It blocks on the disk. Errors: pieces were sent and cannot be marked as delivered.
pub async fn replay(
    store: &Store,
    config: &Config,
    view: &LogView,
    selection: &Selection,
) -> Result<Vec<Row>, Refusal> {
    let mut round = Round { store, config, counters: BTreeMap::new(), rows: BTreeMap::new() };
    let mut resolver = Resolver::new(store.quarantine());
    for item in unresolved(view) {
        let is_taken = match selection.of(&item) {
            Some((piece, bytes)) => round.take(piece, bytes).await,
            None => false,
        };
        resolver.note(&item, is_taken)?;
    }
    resolver.finish(view)?;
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
