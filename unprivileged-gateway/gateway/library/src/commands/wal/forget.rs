//! `gateway wal forget`: removes a destination and its backlog permanently.
//!
//! A running gateway does this itself. Otherwise the storage directory is locked, each WAL gets a tombstone, and the
//! next start frees the space. That requires a configuration, which shows whether the destination is still in use.

use super::owner::AsOwner;
use super::{Failure, SHORT_TIMEOUT, Source, destination_path, unavailable, views};
use crate::cli::Exit;
use crate::commands::client::ClientError;
use api::{DroppedBacklog, ForgetResponse};
use config::{Config, Loaded};
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use store::operations::{ForgetError, is_configured, listed};
use telemetry::now_ns;
use wal::{DestinationId, Directory, DirectoryOptions, Log, LogOptions, Space};

pub(super) fn forget(
    source: Source,
    loaded: &Loaded,
    destination: &str,
    all_nodes: bool,
) -> Result<ForgetResponse, Failure> {
    let (kind, name) = destination.split_once('/').unwrap_or((destination, ""));
    match source {
        Source::Gateway(client) => {
            let query = if all_nodes { "?scope=cluster" } else { "" };
            let path = format!("wal/forget/{}{query}", destination_path(destination));
            client.post(&path, SHORT_TIMEOUT).map_err(|e| match e {
                ClientError::Refused { status: 404 | 409, message, .. } => Failure(Exit::Failed, message),
                e => unavailable(e),
            })
        }
        Source::Directory(_) if all_nodes => {
            let text = "no gateway is running here, and --all-nodes needs one to reach the other nodes";
            Err(Failure(Exit::Usage, text.to_owned()))
        }
        Source::Directory(inspection) => {
            if loaded.built_in() {
                return Err(Failure(
                    Exit::Usage,
                    format!(
                        "specify the configuration with -c; it is needed to check that {destination} is no longer in \
                         use"
                    ),
                ));
            }
            let id = DestinationId::new(kind, name);
            let logs = unconfigured(&views(&inspection)?, &id, &loaded.config)
                .map_err(|e| Failure(Exit::Failed, e.to_string()))?;
            Ok(ForgetResponse::new(destination, offline(&loaded.config, &inspection.logs, &logs, &id)?))
        }
    }
}

/// Returns the names of the WALs in which the destination is registered but no longer configured.
fn unconfigured(
    views: &[wal::inspect::LogView],
    id: &DestinationId,
    config: &Config,
) -> Result<Vec<String>, ForgetError> {
    let mut logs = Vec::new();
    let mut is_in_use = false;
    let mut known = BTreeSet::new();
    for view in views {
        let ids: Vec<DestinationId> = view.destinations().into_iter().map(|d| d.id).collect();
        match (ids.contains(id), is_configured(config, &view.name, id)) {
            (true, true) => is_in_use = true,
            (true, false) => logs.push(view.name.clone()),
            (false, _) => {}
        }
        known.extend(ids.iter().map(DestinationId::to_string));
    }
    let destination = id.to_string();
    match (logs.is_empty(), is_in_use) {
        (false, _) => Ok(logs),
        (true, true) => Err(ForgetError::Configured { destination }),
        (true, false) => Err(ForgetError::Unknown { destination, known: listed(&known) }),
    }
}

/// The storage directory of a stopped gateway. It holds the lock, so no gateway can start on the directory meanwhile.
pub(super) struct StoppedStorage {
    directory: Directory,
    space: Arc<Space>,
    _owner: Option<AsOwner>,
}

impl StoppedStorage {
    /// `logs` are the names of all WALs in the directory.
    pub(super) fn lock(config: &Config, logs: &[String]) -> Result<StoppedStorage, Failure> {
        let path = config.storage.path.as_path();
        let owner = AsOwner::enter(path)
            .map_err(|e| Failure::storage(format!("cannot act as the owner of {}: {e}", path.display())))?;
        let path = if owner.is_some() { Path::new(".") } else { path };

        // If the directory already exists on tmpfs, it was put there on purpose.
        let options = DirectoryOptions { allow_volatile: true };
        let directory = Directory::open_with(path, options, &mut || fastrand::u64(..)).map_err(Failure::storage)?;
        let names: Vec<&str> = logs.iter().map(String::as_str).collect();
        Ok(StoppedStorage { directory, space: Space::new(config.storage.max, &names), _owner: owner })
    }

    pub(super) fn open(&self, name: &str) -> Result<Log, Failure> {
        let disk = self.directory.disk(name).map_err(Failure::storage)?;
        let nonce = Box::new(|| fastrand::u64(..));
        let options = LogOptions::new(name, self.directory.node(), self.directory.epoch(), self.space.clone(), nonce);
        Log::open_patiently(disk, options, now_ns(), std::thread::sleep).map(|(log, _)| log).map_err(Failure::storage)
    }
}

fn offline(
    config: &Config,
    all: &[String],
    logs: &[String],
    id: &DestinationId,
) -> Result<Vec<DroppedBacklog>, Failure> {
    let storage = StoppedStorage::lock(config, all)?;
    let mut results = Vec::new();
    for name in logs {
        let log = storage.open(name)?;
        let dropped = log.forget(id, now_ns()).map_err(Failure::storage)?;
        results.push(DroppedBacklog { log: name.clone(), records: dropped.items, bytes: dropped.bytes });
    }
    Ok(results)
}
