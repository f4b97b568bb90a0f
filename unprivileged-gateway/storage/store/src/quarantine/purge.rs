//! `gateway wal quarantine purge`: deletes quarantined items permanently, and counts them as dropped.

use super::{Header, QuarantineLog, Resolver, Selection, unresolved};
use crate::incoming::Refusal;
use api::{PurgeResponse, PurgedItems};
use model::drop_rule::DropRule;
use model::signal::Signal;
use std::collections::BTreeMap;
use wal::inspect::LogView;

/// Items, records and bytes, by destination and signal.
#[derive(Default)]
pub(super) struct Totals(BTreeMap<(String, String), [u64; 3]>);

impl Totals {
    pub(super) fn add(&mut self, header: &Header, bytes: usize) {
        let [items, records, size] = self.0.entry((header.destination.clone(), header.signal.clone())).or_default();
        *items += 1;
        *records += header.items;
        *size += bytes as u64;
    }

    fn response(self, purged: bool) -> PurgeResponse {
        let row = |((destination, signal), [items, records, bytes]): (_, [u64; 3])| PurgedItems {
            destination,
            signal,
            items,
            records,
            bytes,
        };
        PurgeResponse { purged, destinations: self.0.into_iter().map(row).collect(), nodes: Vec::new() }
    }
}

/// Describes what [`QuarantineLog::purge`] would delete.
pub fn preview_purge(view: &LogView, selection: &Selection) -> Result<PurgeResponse, Refusal> {
    let mut totals = Totals::default();
    for item in unresolved(view)? {
        if let Some((header, bytes)) = selection.of(&item?) {
            totals.add(header, bytes.len());
        }
    }
    Ok(totals.response(false))
}

impl QuarantineLog {
    /// Deletes the selected items of `view` and describes them. Items deleted before an error are still counted.
    pub fn purge(&self, view: &LogView, selection: &Selection) -> Result<PurgeResponse, Refusal> {
        let mut resolver = Resolver::new(self);
        let mut all = Totals::default();
        let mut unsaved = Totals::default();
        for item in unresolved(view)? {
            // The items since the last save stay, and have not been counted.
            let item = item?;
            let selected = selection.of(&item);
            if let Some((header, bytes)) = selected {
                all.add(header, bytes.len());
                unsaved.add(header, bytes.len());
            }
            if resolver.note(&item, selected.is_some())? {
                self.report_dropped(std::mem::take(&mut unsaved), DropRule::Purged);
            }
        }
        resolver.finish(view)?;
        self.report_dropped(unsaved, DropRule::Purged);
        Ok(all.response(true))
    }

    pub(super) fn report_dropped(&self, totals: Totals, rule: DropRule) {
        let message = match rule {
            DropRule::Purged => "records deleted by `wal quarantine purge`",
            _ => "the oldest rejected records are dropped, because their space is needed",
        };
        for ((destination, signal), [_, records, bytes]) in totals.0 {
            tracing::warn!(destination, signal, records, bytes, "{message}");
            if let Some(signal) = Signal::ALL.into_iter().find(|known| known.name() == signal) {
                self.0.telemetry.dropped(signal, rule.name(), records);
            }
        }
    }
}
