//! Keeps a destination that is no longer configured from filling the WAL, and so from stopping the others.
//!
//! Its backlog is kept while there is space, because it may return. After that it loses its oldest records, which are
//! counted under the rule `not_configured`. Invariant: it loses no record that a configured destination keeps on the
//! disk anyway. With `storage.reroute_backlog`, a destination that replaces it takes over its backlog instead.

use crate::ledger::{Counts, CursorStep, Outcome};
use crate::saved_state::read_at_start;
use crate::{Role, SignalLog, Store};
use config::DestinationKind;
use model::destination::DestinationClass;
use model::drop_rule::DropRule;
use model::signal::Signal;
use std::collections::BTreeSet;
use telemetry::Telemetry;
use wal::{Cursor, Destination, DestinationId, Durability};

/// The fill level of a WAL from which such a backlog is shortened, and the level to which it is shortened.
const GIVES_WAY_FROM: f64 = 0.70;
const GIVES_WAY_TO: f64 = 0.60;

/// The file that names the destinations of the last configuration, one on each line.
const CONFIGURED_FILE: &str = "configured.txt";

/// The two groups of destinations between which a backlog can move.
struct ByKind<T> {
    backends: Vec<T>,
    edges: Vec<T>,
}

impl<T> ByKind<T> {
    fn new() -> ByKind<T> {
        ByKind { backends: Vec::new(), edges: Vec::new() }
    }

    fn add(&mut self, kind: &str, destination: T) {
        match DestinationKind::class_of(kind) {
            // The view, the samplers and offered metrics are in neither group.
            None | Some(DestinationClass::Listener) => {}
            Some(DestinationClass::Gateway) => self.edges.push(destination),
            Some(DestinationClass::Backend) => self.backends.push(destination),
        }
    }
}

impl SignalLog {
    /// Moves the backlog from removed backends to a new `send.edge`, or from a removed `send.edge` to new backends.
    /// `previous` has the destinations of the configuration before, if they are known.
    pub(crate) fn reroute(&self, previous: Option<&BTreeSet<String>>, wanted: &[Destination]) {
        let mut old: Vec<DestinationId> = self.log.stats().destinations.into_iter().map(|it| it.id).collect();
        if let Some(previous) = previous {
            old.retain(|id| previous.contains(id.as_str()));
        }

        let mut removed = ByKind::new();
        for id in &old {
            if !wanted.iter().any(|destination| destination.id() == *id) {
                removed.add(id.kind(), id.clone());
            }
        }
        let mut added = ByKind::new();
        for destination in wanted {
            // A renamed destination continues its own backlog.
            if destination.was.is_none() && !old.contains(&destination.id()) {
                added.add(&destination.kind, destination.clone());
            }
        }

        self.move_backlog(&removed.backends, &added.edges);
        self.move_backlog(&removed.edges, &added.backends);
    }

    fn move_backlog(&self, from: &[DestinationId], to: &[Destination]) {
        self.log.reroute(from, to, telemetry::now_ns());

        for destination in from {
            let was_replaced = self.log.cursor(destination).is_none();
            if was_replaced && self.shard == 0 {
                let signal = self.signal;
                tracing::info!(%destination, %signal, "a replacement takes over the backlog of a removed destination");
            }
        }
    }

    /// Drops the records of the unconfigured destinations that precede `keep_from`.
    fn shorten_unconfigured(&self, keep_from: Cursor, telemetry: &Telemetry) {
        let configured = self.configured.load();
        let cursors = configured
            .iter()
            .filter(|to| Role::of_kind(&to.kind) != Role::View)
            .filter_map(|to| self.log.cursor(&to.id()));
        // Dropping beyond the slowest configured destination would free no space.
        let end = match cursors.min_by_key(|cursor| cursor.seq) {
            Some(slowest) if slowest.seq <= keep_from.seq => slowest,
            _ => keep_from,
        };

        for id in self.log.unconfigured() {
            let Some(cursor) = self.log.cursor(&id).filter(|cursor| cursor.seq < end.seq) else { continue };
            let items = end.items.saturating_sub(cursor.items);
            // A destination that came with a hand-over gets its ledger at the next reload.
            let Some(ledger) = self.ledger(&id) else {
                telemetry.dropped(self.signal, DropRule::NotConfigured.name(), items);
                let sent_upto = end.seq;
                self.log.advance(&id, end.seq, items, sent_upto);
                continue;
            };

            if ledger.account().dropped(self.signal, DropRule::NotConfigured.name()) == 0 {
                tracing::warn!(
                    destination = %id, signal = %self.signal,
                    "the WAL is filling, so the oldest records of a destination that is no longer configured are \
                     dropped; configure it again, or remove it with `gateway wal forget`"
                );
            }
            // The step counts the records as dropped, and moves the cursor past them.
            let counts = Counts::of(Outcome::Dropped(DropRule::NotConfigured.name()), items);
            let mut step = CursorStep { counts, ..Default::default() };
            step.extend(end.seq, items);
            ledger.pass(&step);
        }
    }
}

/// Returns the names that [`Store::save_destinations`] has saved, if there are any.
pub(crate) fn read_destinations(directory: &wal::Directory) -> Option<BTreeSet<String>> {
    let file = read_at_start(CONFIGURED_FILE, || directory.volume().disk("").read_file(CONFIGURED_FILE))?;
    let names: BTreeSet<String> = String::from_utf8(file).ok()?.lines().map(str::to_owned).collect();
    if names.is_empty() { None } else { Some(names) }
}

impl Store {
    /// Saves the names of the configured destinations if they differ from `previous`.
    pub(crate) fn save_destinations(&self, previous: Option<&BTreeSet<String>>) {
        let mut names = BTreeSet::new();
        for shard in self.logs() {
            names.extend(shard.configured.load().iter().map(|it| it.id().as_str().to_owned()));
        }
        if previous == Some(&names) {
            return;
        }

        // Without the file, records are sent twice at worst, so it is not synced.
        let text = Vec::from_iter(names.clone()).join("\n");
        let disk = self.directory().volume().disk("");
        if let Err(error) = disk.replace_file(CONFIGURED_FILE, text.as_bytes(), Durability::Cached) {
            // The next reload tries again.
            return tracing::debug!(%error, "cannot write {CONFIGURED_FILE}");
        }
        *self.0.previous_destinations.lock() = if names.is_empty() { None } else { Some(names) };
    }

    /// Shortens the backlogs of a signal's unconfigured destinations if its WAL is at the fill level `fill`.
    pub(crate) fn limit_unconfigured(&self, signal: Signal, fill: f64) {
        if fill < GIVES_WAY_FROM {
            return;
        }
        // A second thread would count the same records again.
        let Some(_guard) = self.0.reconfiguring.try_lock() else { return };
        // For example, a WAL that is 80 % full gets to 60 % by keeping the newest three quarters of its bytes.
        let share_to_keep = GIVES_WAY_TO / fill;
        // A WAL that a reload has just opened has no ledgers, and does not know yet what is configured.
        let registered = self.shards(signal).iter().filter(|shard| !shard.ledgers.load().is_empty());
        for shard in registered.filter(|shard| !shard.log.unconfigured().is_empty()) {
            let keep_from = shard.log.newest_segments(share_to_keep);
            shard.shorten_unconfigured(keep_from, self.telemetry());
        }
    }
}
