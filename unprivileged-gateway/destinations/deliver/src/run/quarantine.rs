//! Writes rejected records to the quarantine. They keep their batch unfinished until they are synced there.
//!
//! While the quarantine is full, the tenants that have such records stop, and count as troubled. Limitation: all
//! stop once the records that have no valid tenant fill a window, because those cannot be left behind.

use super::tenant::TenantName;
use super::{DestinationLoop, Done, Work};
use store::QuarantineItem;

/// The memory that an item needs besides its payload.
const ITEM_OVERHEAD_BYTES: usize = 512;

/// Who waits for an item.
pub(super) enum Owner {
    /// A tenant, and the ID of its portion, which is its share of one batch.
    Portion(TenantName, u64),
    /// The item belongs to no tenant. It stands for this number of items of the batch of `frame`.
    Batch { frame: u64, items: u64 },
}

/// What is known about an item while it is being written.
struct Pending {
    owner: Owner,
    last_frame: u64,
    bytes: usize,
}

#[derive(Default)]
pub(super) struct Rejected {
    /// The items for the next write.
    waiting: Vec<QuarantineItem>,
    /// The entries of the write in progress, and then those of `waiting`.
    pending: Vec<Pending>,
    is_writing: bool,
    unowned_bytes: usize,
}

impl Rejected {
    /// Returns the size of the items that belong to no tenant.
    pub(super) fn unowned_bytes(&self) -> usize {
        self.unowned_bytes
    }

    /// Returns the first frame of those items.
    pub(super) fn first_unowned(&self) -> Option<u64> {
        let unowned = self.pending.iter().filter(|pending| matches!(pending.owner, Owner::Batch { .. }));
        unowned.map(|pending| pending.last_frame).min()
    }
}

impl DestinationLoop {
    /// Queues an item. `last_frame` is the last frame that has any of its records.
    pub(super) fn quarantine(&mut self, mut item: QuarantineItem, last_frame: u64, owner: Owner) {
        self.setup.backlog.report_rejection(&item);
        if self.setup.backlog.may_give_up(item.seq()..last_frame + 1) {
            item.note_confirmed_elsewhere();
        }

        let bytes = item.bytes() as usize + ITEM_OVERHEAD_BYTES;
        match &owner {
            Owner::Portion(name, id) => {
                let Some(tenant) = self.tenants.get_mut(name) else { return };
                let Some(portion) = tenant.portions.get_mut(id) else { return };
                if item.seq() < self.slicer.hidden_upto.get() {
                    item.keep_tenant();
                }
                // A portion ends with its last part, so the item counts as one until `quarantined` ends it.
                portion.parts += 1;
                portion.busy_parts += 1;
                tenant.rejected_bytes += bytes;
                tenant.rejected_since.get_or_insert_with(telemetry::now);
            }
            Owner::Batch { frame, .. } => {
                self.tracker.hold(*frame);
                self.rejected.unowned_bytes += bytes;
            }
        }
        self.rejected.waiting.push(item);
        self.rejected.pending.push(Pending { owner, last_frame, bytes });
    }

    /// Starts to write the queued items, unless a write is in progress.
    pub(super) fn write_quarantine(&mut self, work: &mut Work) {
        if self.rejected.waiting.is_empty() || self.rejected.is_writing {
            return;
        }
        self.rejected.is_writing = true;
        let items = std::mem::take(&mut self.rejected.waiting);
        let last_frame = self.rejected.pending.iter().map(|pending| pending.last_frame).max().unwrap_or_default();
        let backlog = self.setup.backlog.clone();
        work.push(Box::pin(async move {
            let is_done = backlog.quarantine(&items, last_frame).await;
            // The write gives up only when the loop is stopping, so `is_writing` need not be reset.
            if is_done { Done::Quarantined(items) } else { Done::Nothing }
        }));
    }

    /// Counts the items of a finished write.
    pub(super) fn quarantined(&mut self, items: &[QuarantineItem]) {
        self.rejected.is_writing = false;
        let written: Vec<Pending> = self.rejected.pending.drain(..items.len()).collect();
        for (item, Pending { owner, last_frame, bytes }) in items.iter().zip(written) {
            let outcome = self.setup.backlog.outcome_of(item, last_frame);
            if item.is_kept() {
                self.tracker.count_bytes(outcome, item.bytes());
            }

            match owner {
                Owner::Portion(name, id) => {
                    let Some(tenant) = self.tenants.get_mut(&name) else { continue };
                    tenant.rejected_bytes -= bytes;
                    tenant.rejected_since = if tenant.rejected_bytes > 0 { Some(telemetry::now()) } else { None };
                    tenant.portions.entry(id).and_modify(|portion| portion.busy_parts -= 1);
                    self.count(&name, id, outcome, item.items);
                    self.end_part(&name, id);
                }
                Owner::Batch { frame, items } => {
                    self.rejected.unowned_bytes -= bytes;
                    self.tracker.finish(frame, outcome, items);
                    self.tracker.release(frame);
                }
            }
        }
    }
}
