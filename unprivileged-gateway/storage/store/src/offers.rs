//! The tables of the destinations `send.prometheus`, which delivery fills and a listener shows.
//!
//! Invariant: a table is read from its file only once, after an orderly stop. After a crash it is empty, because a
//! counter that went back to a saved value would look like a reset.

use crate::Store;
use crate::saved_state::read_at_start;
use config::{Config, RemoteWrite};
use metrics::offer::Table;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use wal::Durability;

pub type SharedTable = Arc<Mutex<Table>>;

pub struct Offers {
    store: Store,
    tables: Mutex<BTreeMap<String, Offered>>,
}

struct Offered {
    table: SharedTable,
    /// The settings with which the table is being filled. There are none until they have taken effect.
    writer: Option<RemoteWrite>,
}

fn file_name(destination: &str) -> String {
    format!("offered-{destination}.bin")
}

impl Offers {
    pub(crate) fn new(store: &Store) -> Offers {
        Offers { store: store.clone(), tables: Mutex::default() }
    }

    /// Returns the table of the destination `prometheus/NAME`. The first call may block on the disk.
    pub fn table(&self, name: &str) -> SharedTable {
        let mut tables = self.tables.lock();
        let offered = tables.entry(name.to_owned()).or_insert_with(|| {
            let file = file_name(name);
            let saved = read_at_start(&file, || self.store.directory().volume().disk("").read_file(&file));
            let table = saved.and_then(|bytes| Table::decode(&bytes)).unwrap_or_default();
            Offered { table: Arc::new(Mutex::new(table)), writer: None }
        });
        offered.table.clone()
    }

    /// Forgets the tables of removed destinations, empties those whose settings have changed, and deletes the files
    /// that have been loaded. A start that fails never gets here, and so keeps the files.
    pub(crate) fn configure(&self, config: &Config) {
        self.tables.lock().retain(|name, offered| {
            let Some((_, offer)) = config.send.offers().find(|(known, _)| *known == name) else { return false };
            // The address does not affect the series.
            let writer = RemoteWrite { url: String::new(), ..offer.writer.clone() };
            let previous = offered.writer.replace(writer);
            if previous.is_none() {
                // There is usually no file.
                let _ = self.store.directory().volume().disk("").remove(&file_name(name));
            } else if previous != offered.writer {
                // The old series would stay beside those with the new labels.
                *offered.table.lock() = Table::default();
            }
            true
        });
    }

    /// Empties all tables. Each series returns with its next sample.
    pub(crate) fn clear(&self) {
        for Offered { table, .. } in self.tables.lock().values() {
            *table.lock() = Table::default();
        }
    }

    /// Writes the tables to the disk for the next start. Call it after the destinations have stopped. It blocks.
    pub fn save(&self) {
        let disk = self.store.directory().volume().disk("");
        for (name, Offered { table, .. }) in self.tables.lock().iter() {
            if let Err(error) = disk.replace_file(&file_name(name), &table.lock().encode(), Durability::Synced) {
                tracing::warn!(%error, name, "failed to save the offered series; each returns with its next sample");
            }
        }
    }
}
