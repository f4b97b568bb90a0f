//! Serves `/api/v1/wal/*` from the running store. One replay or purge runs at a time.

use crate::{ApiError, WalAdmin, wal_reports};
use api::{
    DestinationReplay, ExportResponse, ForgetResponse, PurgeResponse, QuarantineItemResponse, QuarantineReplayResponse,
    QuarantineResponse, ReplayResponse, SetAsideRecords, SetAsideResponse, VerifyResponse, WalStatsResponse,
};
use arc_swap::ArcSwap;
use config::Config;
use deliver::replay::quarantine::replay;
use deliver::replay::retained::{self, TimeRange};
use http::StatusCode;
use model::drop_rule::DropRule;
use model::signal::Signal;
use std::sync::Arc;
use store::operations::{ForgetError, ReadError, listed, signal_of};
use store::process::Stages;
use store::quarantine::{Selection, preview_purge};
use store::{Releases, Storage, Store};
use telemetry::{Suspects, Telemetry};
use wal::DestinationId;
use wal::inspect::LogView;

fn failed(e: ReadError) -> ApiError {
    ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, e.to_string())
}

pub struct StoreAdmin {
    storage: Storage,
    config: Arc<ArcSwap<Config>>,
    telemetry: Telemetry,
}

impl StoreAdmin {
    pub fn new(storage: Storage, config: Arc<ArcSwap<Config>>, telemetry: Telemetry) -> StoreAdmin {
        StoreAdmin { storage, config, telemetry }
    }

    /// Applies pending renames first, because a request may arrive before the store has applied `was` to the
    /// quarantine.
    fn renamed_quarantine(&self, config: &Config) -> Result<LogView, ApiError> {
        self.storage.store.quarantine().follow_renames(config);
        self.storage.store.quarantine_view().map_err(|e| ApiError::new(StatusCode::SERVICE_UNAVAILABLE, e.to_string()))
    }

    /// Allows one replay or purge at a time, because two concurrent replays would send every item twice.
    fn lock_replay(&self) -> Result<parking_lot::MutexGuard<'_, ()>, ApiError> {
        let busy = "a replay or a purge is in progress; wait until it has finished";
        self.storage.store.quarantine().lock_for_resolving().ok_or_else(|| ApiError::new(StatusCode::CONFLICT, busy))
    }
}

impl WalAdmin for StoreAdmin {
    fn releases(&self) -> Result<Arc<Releases>, ApiError> {
        Ok(self.storage.releases.clone())
    }

    fn stages(&self) -> Result<Arc<Stages>, ApiError> {
        Ok(self.storage.intake.stages())
    }

    fn store(&self) -> Result<(Store, Arc<Config>), ApiError> {
        Ok((self.storage.store.clone(), self.config.load_full()))
    }

    fn stats(&self) -> Result<WalStatsResponse, ApiError> {
        wal_reports::stats(&self.storage.store).map_err(failed)
    }

    fn quarantine(&self, limit: usize, before: Option<u64>) -> Result<QuarantineResponse, ApiError> {
        wal_reports::quarantine_list(&self.storage.store, limit, before).map_err(failed)
    }

    fn quarantined(&self, id: u64) -> Result<QuarantineItemResponse, ApiError> {
        let item = wal_reports::quarantine_show(&self.storage.store, id).map_err(failed)?;
        item.ok_or_else(|| ApiError::missing(format!("no quarantined item has the ID {id}")))
    }

    fn purge_signal(&self, signal: Signal, is_confirmed: bool) -> Result<api::PurgedRecords, ApiError> {
        let _replaying = self.lock_replay()?;
        let purged = self.storage.purge(signal, is_confirmed);
        let purged = purged.map_err(|error| ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))?;
        if is_confirmed {
            tracing::warn!(%signal, records = purged.records, "delivered records deleted by `wal purge`");
        }
        Ok(purged)
    }

    fn forget(&self, kind: &str, name: &str) -> Result<ForgetResponse, ApiError> {
        let id = DestinationId::new(kind, name);
        let dropped = self.storage.store.forget(&id, &self.config.load()).map_err(|e| {
            let status = match e {
                ForgetError::Unknown { .. } => StatusCode::NOT_FOUND,
                ForgetError::Configured { .. } | ForgetError::NotOpen { .. } => StatusCode::CONFLICT,
                ForgetError::Failed(_) => StatusCode::INTERNAL_SERVER_ERROR,
            };
            ApiError::new(status, e.to_string())
        })?;
        for backlog in &dropped {
            tracing::warn!(
                destination = %id, log = backlog.log, records = backlog.records,
                "destination removed by `wal forget`; its backlog was deleted"
            );
            if let Some(signal) = signal_of(&backlog.log) {
                self.telemetry.dropped(signal, DropRule::Forget.name(), backlog.records);
            }
        }
        Ok(ForgetResponse::new(id.as_str(), dropped))
    }

    fn set_aside(&self, destination: &DestinationId) -> Result<SetAsideResponse, ApiError> {
        let ledgers: Vec<_> = self.storage.store.logs().filter_map(|log| log.ledger(destination)).collect();
        if ledgers.is_empty() {
            let known = self
                .storage
                .store
                .logs()
                .flat_map(|log| log.ledgers().keys().map(DestinationId::to_string).collect::<Vec<_>>());
            let known = listed(&known.collect());
            return Err(ApiError::missing(format!("unknown destination {destination}; known destinations: {known}")));
        }
        let mut rows = Vec::new();
        for ledger in ledgers {
            let Some(suspects) = ledger.health().suspects else { continue };
            ledger.set_aside();
            let signal = ledger.signal;
            let Suspects { records, from, text, .. } = suspects;
            tracing::warn!(
                %destination,
                %signal,
                records,
                from,
                error = text,
                "records set aside by `wal set-aside`; they will be quarantined"
            );
            rows.push(SetAsideRecords { signal: signal.to_string(), records, from, text });
        }
        if rows.is_empty() {
            let text = format!("{destination} is not blocked by individual records, so there is nothing to set aside");
            return Err(ApiError::new(StatusCode::CONFLICT, text));
        }
        Ok(SetAsideResponse { destination: destination.to_string(), set_aside: rows })
    }

    fn replay(
        &self,
        destination: &DestinationId,
        only_signal: Option<Signal>,
        range: TimeRange,
    ) -> Result<ReplayResponse, ApiError> {
        let _guard = self.lock_replay()?;
        let config = self.config.load_full();
        let mut rows = Vec::new();
        for signal in retained::signals(&config, destination).map_err(|e| ApiError::missing(e.to_string()))? {
            if only_signal.is_some_and(|only_signal| only_signal != signal) || self.storage.store.log(signal).is_none()
            {
                continue;
            }
            let task = retained::replay(&self.storage.store, &config, None, destination, signal, range);
            let row = tokio::runtime::Handle::current().block_on(task);
            let row = row.map_err(|e| ApiError::new(StatusCode::SERVICE_UNAVAILABLE, e.to_string()))?;
            tracing::info!(%destination, %signal, sent = row.sent, refused = row.refused, "replayed retained records");
            rows.push(row);
        }
        Ok(ReplayResponse { destination: destination.to_string(), signals: rows })
    }

    fn replay_quarantine(&self, selection: &Selection) -> Result<QuarantineReplayResponse, ApiError> {
        let _guard = self.lock_replay()?;
        let config = self.config.load_full();
        let view = self.renamed_quarantine(&config)?;
        let task = replay(&self.storage.store, &config, None, &view, selection);
        let rows = tokio::runtime::Handle::current().block_on(task).map_err(|e| {
            let text = format!("{e}; items that were sent but not yet marked as delivered will be sent again");
            ApiError::new(StatusCode::SERVICE_UNAVAILABLE, text)
        })?;
        for DestinationReplay { destination, sent, records, refused, left, .. } in &rows {
            tracing::info!(destination, sent, records, refused, left, "replayed quarantined items");
        }
        Ok(QuarantineReplayResponse { destinations: rows, nodes: Vec::new() })
    }

    fn purge_quarantine(&self, selection: &Selection, is_confirmed: bool) -> Result<PurgeResponse, ApiError> {
        let _guard = self.lock_replay()?;
        let view = self.renamed_quarantine(&self.config.load_full())?;
        if !is_confirmed {
            return preview_purge(&view, selection)
                .map_err(|e| ApiError::new(StatusCode::SERVICE_UNAVAILABLE, e.to_string()));
        }
        let purged = self.storage.store.quarantine().purge(&view, selection);
        purged.map_err(|e| ApiError::new(StatusCode::SERVICE_UNAVAILABLE, format!("the purge is incomplete: {e}")))
    }

    fn verify(&self) -> Result<VerifyResponse, ApiError> {
        wal_reports::verify(&self.storage.store).map_err(failed)
    }

    fn export(&self, log: &str, from: u64) -> Result<ExportResponse, ApiError> {
        let page = wal_reports::export(&self.storage.store, log, from).map_err(failed)?;
        page.ok_or_else(|| ApiError::missing(format!("the storage directory has no WAL named {log}")))
    }
}
