//! Inspects a running gateway's WALs ([`wal::inspect`]), and removes unconfigured destinations ([`Store::forget`]).
//!
//! WALs that are not served are shown but never changed. Verification competes with delivery for the disk.

use crate::{QuarantineLog, Store, destinations_of, log_json};
use api::{
    DroppedBacklog, ExportResponse, QuarantineItemResponse, QuarantineResponse, StorageInfo, VerifyResponse, WalStats,
    WalStatsResponse,
};
use config::Config;
use model::signal::Signal;
use std::collections::BTreeSet;
use telemetry::now_ns;
use wal::inspect::{InspectError, Inspection, LogView};
use wal::{DestinationId, Log, QUARANTINE};

/// The rule under which the records of a forgotten destination are counted as dropped.
pub const FORGET_RULE: &str = "forget";

#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    #[error(transparent)]
    Directory(#[from] InspectError),
    #[error("cannot read the {log} WAL: {source}")]
    Log { log: String, source: std::io::Error },
}

#[derive(Debug, thiserror::Error)]
pub enum ForgetError {
    #[error("{destination} is not registered in any WAL; registered destinations: {known}")]
    Unknown { destination: String, known: String },
    #[error("{destination} is still in the configuration: remove it there first, or set `on_remove: discard`")]
    Configured { destination: String },
    #[error(
        "{destination} is registered only in the {log} WAL, which this gateway has not opened; stop the gateway and \
         retry"
    )]
    NotOpen { destination: String, log: String },
    #[error("{0}")]
    Failed(String),
}

/// Returns the signal of the WAL named `log`, or `None` for the quarantine.
pub fn signal_of(log: &str) -> Option<Signal> {
    Signal::ALL.into_iter().find(|signal| signal.name() == wal::split_shard_name(log).0)
}

/// Whether the destination is configured for the WAL `log`. The operator's cursor in the quarantine always is.
pub fn is_configured(config: &Config, log: &str, id: &DestinationId) -> bool {
    match signal_of(log) {
        Some(signal) => destinations_of(config, signal).iter().any(|d| d.id() == *id),
        None => log == QUARANTINE && QuarantineLog::retaining_destination().id() == *id,
    }
}

impl Store {
    fn open_logs(&self) -> impl Iterator<Item = &Log> {
        self.logs().map(|l| &l.log).chain([self.quarantine().log()])
    }

    /// Returns every WAL in the storage directory, with those that are not served last.
    fn views(&self) -> Result<Vec<(LogView, Option<&Log>)>, ReadError> {
        let mut views = Vec::new();
        for log in self.open_logs() {
            let view = LogView::live(log).map_err(|source| ReadError::Log { log: log.name().to_owned(), source })?;
            views.push((view, Some(log)));
        }
        let seen = Inspection::of_open_directory(self.directory())?;
        let open: BTreeSet<&str> = self.open_logs().map(Log::name).collect();
        for name in seen.logs.iter().filter(|name| !open.contains(name.as_str())) {
            views.push((seen.log(name)?, None));
        }
        Ok(views)
    }

    /// Describes the size, segments and destinations of every WAL.
    pub fn wal_stats(&self) -> Result<WalStatsResponse, ReadError> {
        let mut logs = Vec::new();
        for (view, open) in self.views()? {
            let stats = open.map(Log::stats);
            let configured = |id: &DestinationId| {
                let known = stats.iter().flat_map(|s| &s.destinations).find(|d| d.id == *id);
                Some(known.is_some_and(|d| d.configured))
            };
            logs.push(WalStats {
                served: Some(stats.is_some()),
                fill: stats.as_ref().map(|stats| stats.pressure.fraction),
                damage: stats
                    .as_ref()
                    .map(|stats| stats.damage.iter().map(|(kind, n)| (kind.to_string(), *n)).collect()),
                ..log_json::stats(&view, now_ns(), &configured)
            });
        }
        Ok(WalStatsResponse { storage: self.storage_info(), max_bytes: self.space().max(), logs })
    }

    /// Verifies every record of every WAL.
    pub fn wal_verify(&self) -> Result<VerifyResponse, ReadError> {
        let logs: Vec<_> = self.views()?.iter().map(|(view, _)| log_json::verify(view)).collect();
        Ok(VerifyResponse { ok: logs.iter().all(|log| log.ok), storage: self.storage_info(), logs })
    }

    fn storage_info(&self) -> StorageInfo {
        let (path, node) = (self.directory().path().display().to_string(), self.directory().node().to_string());
        StorageInfo { path, pid: Some(std::process::id()), node: Some(node), problems: None }
    }

    pub fn quarantine_view(&self) -> Result<LogView, ReadError> {
        let source = |source| ReadError::Log { log: QUARANTINE.to_owned(), source };
        LogView::live(self.quarantine().log()).map_err(source)
    }

    /// Lists up to `limit` quarantined items older than `before`, newest first.
    pub fn quarantine_list(&self, limit: usize, before: Option<u64>) -> Result<QuarantineResponse, ReadError> {
        let mut summary = self.quarantine().summary();
        Ok(log_json::quarantine_list(&self.quarantine_view()?, &mut summary, limit, before))
    }

    /// Describes one quarantined item with its payload.
    pub fn quarantine_show(&self, id: u64) -> Result<Option<QuarantineItemResponse>, ReadError> {
        let mut summary = self.quarantine().summary();
        Ok(log_json::quarantine_show(&self.quarantine_view()?, &mut summary, id))
    }

    /// Returns one page of a WAL's frames from `from` on, or `None` if there is no such WAL.
    pub fn wal_export(&self, log: &str, from: u64) -> Result<Option<ExportResponse>, ReadError> {
        let view = self.views()?.into_iter().map(|(view, _)| view).find(|view| view.name == log);
        let start = |view: &LogView| if log == QUARANTINE { log_json::quarantine_start(view).max(from) } else { from };
        Ok(view.map(|view| log_json::export_page(&view, start(&view), log_json::PAGE_BYTES)))
    }

    /// Drops a destination's backlog from every WAL for which it is no longer configured, and syncs the change.
    pub fn forget(&self, destination: &DestinationId, config: &Config) -> Result<Vec<DroppedBacklog>, ForgetError> {
        let (mut known, mut is_still_configured, mut done) = (BTreeSet::new(), false, Vec::new());
        for log in self.open_logs() {
            for d in log.stats().destinations {
                known.insert(d.id.to_string());
                if d.id != *destination {
                    continue;
                }
                if d.configured || is_configured(config, log.name(), destination) {
                    is_still_configured = true;
                    continue;
                }
                let removed = log.forget(destination, now_ns()).map_err(|e| ForgetError::Failed(e.to_string()))?;
                done.push(DroppedBacklog { log: log.name().to_owned(), records: removed.items, bytes: removed.bytes });
            }
        }
        let destination = destination.to_string();
        match (done.is_empty(), is_still_configured) {
            (false, _) => Ok(done),
            (true, true) => Err(ForgetError::Configured { destination }),
            (true, false) => Err(self.unknown(destination, known)),
        }
    }

    fn unknown(&self, destination: String, mut known: BTreeSet<String>) -> ForgetError {
        let views = match self.views() {
            Ok(views) => views,
            Err(e) => return ForgetError::Failed(e.to_string()),
        };
        for (view, _) in views.iter().filter(|(_, open)| open.is_none()) {
            let ids: Vec<String> = view.destinations().into_iter().map(|d| d.id.to_string()).collect();
            if ids.contains(&destination) {
                return ForgetError::NotOpen { destination, log: view.name.clone() };
            }
            known.extend(ids);
        }
        ForgetError::Unknown { destination, known: listed(&known) }
    }
}

/// Joins names for an error message.
pub fn listed(names: &BTreeSet<String>) -> String {
    match names.is_empty() {
        true => "none".to_owned(),
        false => names.iter().map(String::as_str).collect::<Vec<_>>().join(", "),
    }
}
