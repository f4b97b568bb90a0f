//! Inspects a running gateway's WALs ([`wal::inspect`]), and removes unconfigured destinations ([`Store::forget`]).
//!
//! WALs that are not served are shown but never changed.

use crate::{QuarantineLog, Store, destinations_of};
use api::DroppedBacklog;
use config::Config;
use model::signal::Signal;
use std::collections::BTreeSet;
use telemetry::now_ns;
use wal::inspect::{InspectError, Inspection, LogView};
use wal::{DestinationId, Log, QUARANTINE};

#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    #[error(transparent)]
    Directory(#[from] InspectError),
    #[error("cannot read the {log} WAL: {source}")]
    Log { log: String, source: std::io::Error },
}

impl ReadError {
    pub fn of_quarantine(source: std::io::Error) -> ReadError {
        ReadError::Log { log: QUARANTINE.to_owned(), source }
    }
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
    pub(crate) fn open_logs(&self) -> impl Iterator<Item = &Log> {
        self.logs().map(|l| &l.log).chain([self.quarantine().log()])
    }

    /// Returns every WAL in the storage directory, with those that are not served last. An open WAL comes with its
    /// handle.
    pub fn views(&self) -> Result<Vec<(LogView, Option<&Log>)>, ReadError> {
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

    pub fn quarantine_view(&self) -> Result<LogView, ReadError> {
        LogView::live(self.quarantine().log()).map_err(ReadError::of_quarantine)
    }

    /// Drops a destination's backlog from every WAL for which it is no longer configured, and syncs the change.
    pub fn forget(&self, destination: &DestinationId, config: &Config) -> Result<Vec<DroppedBacklog>, ForgetError> {
        let mut known = BTreeSet::new();
        let mut is_still_configured = false;
        let mut done = Vec::new();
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
    if names.is_empty() { "none".to_owned() } else { names.iter().map(String::as_str).collect::<Vec<_>>().join(", ") }
}
