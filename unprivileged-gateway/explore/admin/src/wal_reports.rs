//! Describes the WALs of the running store for `/api/v1/wal/*`.
//!
//! Everything here only reads, and blocks on the disk. Verification competes with delivery for the disk.

use api::{
    ExportResponse, QuarantineItemResponse, QuarantineResponse, StorageInfo, VerifyResponse, WalStats, WalStatsResponse,
};
use render::log_json;
use store::Store;
use store::operations::ReadError;
use telemetry::now_ns;
use wal::{DestinationId, Log, QUARANTINE};

/// Describes the size, segments and destinations of every WAL.
pub(super) fn stats(store: &Store) -> Result<WalStatsResponse, ReadError> {
    let mut logs = Vec::new();
    for (view, open) in store.views()? {
        let stats = open.map(Log::stats);
        let configured = |id: &DestinationId| {
            let known = stats.iter().flat_map(|s| &s.destinations).find(|d| d.id == *id);
            Some(known.is_some_and(|d| d.configured))
        };
        logs.push(WalStats {
            served: Some(stats.is_some()),
            fill: stats.as_ref().map(|stats| stats.pressure.fraction),
            damage: stats.as_ref().map(|stats| stats.damage.iter().map(|(kind, n)| (kind.to_string(), *n)).collect()),
            ..log_json::stats(&view, now_ns(), &configured)
        });
    }
    Ok(WalStatsResponse { storage: storage_info(store), max_bytes: store.space().max(), logs })
}

/// Verifies every record of every WAL.
pub(super) fn verify(store: &Store) -> Result<VerifyResponse, ReadError> {
    let logs: Vec<_> = store.views()?.iter().map(|(view, _)| log_json::verify(view)).collect();
    Ok(VerifyResponse { ok: logs.iter().all(|log| log.ok), storage: storage_info(store), logs })
}

/// Lists up to `limit` quarantined items older than `before`, newest first.
pub(super) fn quarantine_list(
    store: &Store,
    limit: usize,
    before: Option<u64>,
) -> Result<QuarantineResponse, ReadError> {
    let mut summary = store.quarantine().summary();
    let prepare = |frame: &_| store.outlet().prepare_for_export(QUARANTINE, frame);
    log_json::quarantine_list(&store.quarantine_view()?, &mut summary, limit, before, &prepare)
        .map_err(ReadError::of_quarantine)
}

/// Describes one quarantined item with its payload.
pub(super) fn quarantine_show(store: &Store, id: u64) -> Result<Option<QuarantineItemResponse>, ReadError> {
    let mut summary = store.quarantine().summary();
    let prepare = |frame: &_| store.outlet().prepare_for_export(QUARANTINE, frame);
    log_json::quarantine_show(&store.quarantine_view()?, &mut summary, id, &prepare).map_err(ReadError::of_quarantine)
}

/// Returns one page of a WAL's frames from `from` on, or `None` if there is no such WAL.
pub(super) fn export(store: &Store, log: &str, from: u64) -> Result<Option<ExportResponse>, ReadError> {
    let Some((view, _)) = store.views()?.into_iter().find(|(view, _)| view.name == log) else { return Ok(None) };
    let mut summary = (log == QUARANTINE).then(|| store.quarantine().summary());
    if let Some(summary) = &mut summary {
        summary.update(&view).map_err(ReadError::of_quarantine)?;
    }
    let prepare = |frame: &_| store.outlet().prepare_for_export(log, frame);
    let frames = log_json::export(&view, from, &prepare, summary.as_deref());
    Ok(Some(log_json::export_page(frames, log_json::PAGE_BYTES)))
}

fn storage_info(store: &Store) -> StorageInfo {
    let path = store.directory().path().display().to_string();
    let node = store.directory().node().to_string();
    StorageInfo { path, pid: Some(std::process::id()), node: Some(node), problems: None }
}
