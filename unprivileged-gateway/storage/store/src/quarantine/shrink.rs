//! Drops the oldest rejected records when newer ones or a backlog need their space (ADR 56).
//!
//! Invariant: an item stays if it [must be kept](Header::must_be_kept), or its destination has not asked for
//! `drop_oldest`. Nothing is dropped while a replay or a purge runs.

use super::purge::Totals;
use super::resolve::unresolved_with;
use super::{Header, QuarantineLog, Resolver, Selection};
use crate::incoming::Refusal;
use config::{Config, OnQuarantineFull};
use model::drop_rule::DropRule;
use model::signal::Signal;
use std::time::Duration;
use wal::inspect::LogView;
use wal::{QUARANTINE, Space};

/// The fill level of the quarantine from which it is shortened, and the level to which it is.
const SHRINKS_FROM: f64 = 0.85;
const SHRINKS_TO: f64 = 0.75;
/// The same for a signal's WAL, which then gets the shared space that the quarantine has taken.
const CROWDED_FROM: f64 = 0.70;
const CROWDED_TO: f64 = 0.65;
/// The pause after a pass through all items that has not freed enough.
const PAUSE: Duration = Duration::from_secs(60);

/// Returns the size to which the items of the quarantine must shrink, if any.
fn size_needed(space: &Space) -> Option<u64> {
    let used = |log: &str| space.pressure(log).fraction * space.capacity(log) as f64;
    let mut size = f64::INFINITY;
    if space.pressure(QUARANTINE).fraction >= SHRINKS_FROM {
        size = space.capacity(QUARANTINE) as f64 * SHRINKS_TO;
    }
    for log in Signal::ALL.map(Signal::name).into_iter().filter(|log| space.is_filled_to(log, CROWDED_FROM)) {
        let missing = used(log) / CROWDED_TO - space.capacity(log) as f64;
        // A segment stays on the disk for a while after its items have been dropped.
        let lingering = space.segment_bytes(QUARANTINE) as f64;
        size = size.min((used(QUARANTINE) - missing - lingering).max(space.guarantee(QUARANTINE) as f64));
    }
    size.is_finite().then_some(size as u64)
}

fn may_drop(config: &Config, header: &Header) -> bool {
    let setting = config.send.find(&header.destination).map(|to| to.common().on_quarantine_full);
    setting.unwrap_or_default() == OnQuarantineFull::DropOldest && !header.must_be_kept()
}

impl QuarantineLog {
    /// Drops the oldest items if their space is needed. It blocks on the disk.
    pub(crate) fn shrink(&self, space: &Space, config: &Config) {
        let Some(size) = size_needed(space) else { return };
        let excess = self.excess_over(size);
        if excess == 0 || self.cannot_shrink() {
            return;
        }
        let Some(_resolving) = self.0.resolving.try_lock() else { return };

        let dropped_bytes = self.drop_oldest(config, excess).unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot free space in the quarantine, will retry");
            0
        });
        if dropped_bytes < excess {
            *self.0.shrinks_again_at.lock() = Some(telemetry::now() + PAUSE);
        }
    }

    /// Returns the size of the items that must go for the rest to take `size` on the disk. Small items take much more
    /// than their own size, and the segments of those that were last dropped may not have been deleted yet.
    fn excess_over(&self, size: u64) -> u64 {
        let id = QuarantineLog::retaining_destination().id();
        let first_seq = self.log().cursor(&id).map_or(0, |cursor| cursor.seq);
        let needed = self.log().segments().into_iter().filter(|segment| segment.seqs.end > first_seq);
        let on_disk: u64 = needed.map(|segment| segment.offsets.end).sum();
        (self.log().waiting(&id).bytes as f64 * (1.0 - size as f64 / on_disk as f64)) as u64
    }

    /// Whether waiting would free no space.
    pub(crate) fn cannot_shrink(&self) -> bool {
        self.0.shrinks_again_at.lock().is_some_and(|at| telemetry::now() < at)
    }

    /// Drops at least `bytes` if it can, and returns the size of what it has dropped.
    fn drop_oldest(&self, config: &Config, bytes: u64) -> Result<u64, Refusal> {
        let view = LogView::live(self.log()).map_err(super::resolve::read_failed)?;
        // The summary has the markers, which saves a pass through all items.
        let mut summary = self.summary();
        summary.update(&view).map_err(super::resolve::read_failed)?;
        let markers = summary.markers().clone();
        drop(summary);

        let mut resolver = Resolver::new(self);
        let mut unsaved = Totals::default();
        let mut dropped_bytes = 0;
        let mut needs_compaction = false;
        let mut has_kept_any = false;
        for item in unresolved_with(&view, markers) {
            let item = item?;
            let dropped = Selection::default().of(&item).filter(|(header, _)| may_drop(config, header));
            if let Some((header, payload)) = dropped {
                unsaved.add(header, payload.len());
                dropped_bytes += item.stored_bytes();
                needs_compaction |= has_kept_any;
            } else {
                has_kept_any = true;
            }
            if resolver.note(&item, dropped.is_some())? {
                self.report_dropped(std::mem::take(&mut unsaved), DropRule::QuarantineFull);
            }
            if dropped_bytes >= bytes {
                break;
            }
        }

        if needs_compaction {
            resolver.finish(&view)?;
        } else {
            resolver.save()?;
        }
        self.report_dropped(unsaved, DropRule::QuarantineFull);
        self.request_sync();
        Ok(dropped_bytes)
    }
}
