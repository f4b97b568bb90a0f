//! `gateway wal quarantine replay`: sends quarantined records again, oldest first and one request each.
//!
//! Accepted items are resolved, and the others stay in the quarantine. Ledgers do not change.

use crate::replay_sender::{Outcome, ReplaySender};
use crate::transport::Transport;
use api::DestinationReplay;
use bytes::Bytes;
use config::Config;
use model::signal::Signal;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use store::Store;
use store::intake::Refusal;
use store::quarantine::{Header, Resolver, Selection, unresolved};
use wal::DestinationId;
use wal::inspect::LogView;

/// A destination and signal during a replay.
enum ReplayDestination {
    Ready {
        sender: Box<ReplaySender>,
        /// These get no further items. The name is empty for a destination that chooses no tenant.
        unavailable_tenants: BTreeSet<String>,
    },
    SetupFailed,
}

struct Replay<'a> {
    store: &'a Store,
    config: &'a Config,
    transport: Option<&'a Arc<dyn Transport>>,
    destinations: BTreeMap<(String, String), ReplayDestination>,
    rows: BTreeMap<String, DestinationReplay>,
}

/// Sends every selected item once. It blocks on the disk, and fails if an item cannot be read, or delivered
/// ones cannot be marked as resolved.
pub async fn replay(
    store: &Store,
    config: &Config,
    transport: Option<&Arc<dyn Transport>>,
    view: &LogView,
    selection: &Selection,
) -> Result<Vec<DestinationReplay>, Refusal> {
    let mut state = Replay { store, config, transport, destinations: BTreeMap::new(), rows: BTreeMap::new() };
    let mut resolver = Resolver::new(store.quarantine());
    for item in unresolved(view)? {
        let item = match item {
            Ok(item) => item,
            Err(error) => return resolver.save().and(Err(error)),
        };
        let is_accepted = match selection.of(&item) {
            Some((header, bytes)) => state.send_item(header, bytes).await,
            None => false,
        };
        resolver.note(&item, is_accepted)?;
    }
    resolver.finish(view)?;
    Ok(state.rows.into_values().collect())
}

impl Replay<'_> {
    /// Returns whether the destination accepted the item.
    async fn send_item(&mut self, header: &Header, bytes: &Bytes) -> bool {
        let row = self.rows.entry(header.destination.clone()).or_default();
        row.destination.clone_from(&header.destination);
        let destination = self.destinations.entry((header.destination.clone(), header.signal.clone()));
        let destination = destination.or_insert_with(|| match open(self.config, self.store, self.transport, header) {
            Ok(sender) => ReplayDestination::Ready { sender: Box::new(sender), unavailable_tenants: BTreeSet::new() },
            Err(why) => {
                row.why.get_or_insert(why);
                ReplayDestination::SetupFailed
            }
        });

        let ReplayDestination::Ready { sender, unavailable_tenants } = destination else {
            row.left += 1;
            return false;
        };
        if unavailable_tenants.contains(&header.tenant) {
            row.left += 1;
            return false;
        }

        match sender.send(header, bytes).await {
            Outcome::Taken => {
                row.sent += 1;
                row.records += header.items;
                return true;
            }
            Outcome::Refused(why) => {
                row.refused += 1;
                row.why.get_or_insert(why);
            }
            Outcome::Closed(why) => {
                unavailable_tenants.insert(header.tenant.clone());
                row.left += 1;
                row.why.get_or_insert(why);
            }
        }
        false
    }
}

fn open(
    config: &Config,
    store: &Store,
    transport: Option<&Arc<dyn Transport>>,
    header: &Header,
) -> Result<ReplaySender, String> {
    let (kind, name) = header.destination.split_once('/').unwrap_or((&header.destination, ""));
    let id = DestinationId::new(kind, name);
    let signal = Signal::ALL.into_iter().find(|signal| signal.name() == header.signal);
    let signal = signal.ok_or_else(|| format!("unknown signal {:?}", header.signal))?;
    ReplaySender::new(config, store, transport, &id, signal).map_err(|e| e.to_string())
}
