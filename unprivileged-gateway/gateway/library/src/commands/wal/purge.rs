//! `gateway wal quarantine purge`: deletes quarantined records permanently. Without `--yes` it only shows them.
//!
//! A running gateway does this itself. Otherwise the command locks the storage directory and opens the quarantine.

use super::forget::StoppedStorage;
use super::{CommandResult, Failure, Source, quarantine_of, report_missing, selection_query};
use crate::cli::Exit;
use crate::commands::text::{counted, printable, size};
use api::PurgeResponse;
use config::Config;
use std::io::Write;
use store::QuarantineLog;
use store::quarantine::{Selection, preview_purge};
use telemetry::{Telemetry, now_ns};
use wal::QUARANTINE;
use wal::inspect::{Inspection, LogView};

pub(super) fn purge(
    source: &Source,
    config: &Config,
    selection: &Selection,
    all_nodes: bool,
    is_confirmed: bool,
    out: &mut dyn Write,
) -> CommandResult<Exit> {
    let response = match source {
        Source::Directory(inspection) if !all_nodes => match quarantine_of(inspection)? {
            Some(_) if is_confirmed => purge_stopped(config, inspection, selection)?,
            Some(view) => preview_purge(&view, selection).map_err(Failure::storage)?,
            None => PurgeResponse::default(),
        },
        _ => source
            .post(&format!("quarantine/purge?confirm={is_confirmed}&{}", selection_query(selection, all_nodes)))?,
    };
    let verb = if is_confirmed { "deleted" } else { "would delete" };
    for row in &response.destinations {
        let destination = printable(&row.destination, usize::MAX);
        let signal = printable(&row.signal, 16);
        writeln!(out, "{destination}: {verb} {} of {signal} ({})", counted(row.records, "record"), size(row.bytes))?;
    }
    let exit = report_missing(&response.nodes, out)?;
    if response.destinations.is_empty() {
        writeln!(out, "no quarantined record matches")?;
    } else if !is_confirmed {
        writeln!(out, "Nothing was deleted. Repeat the command with --yes to delete these records permanently.")?;
        return Ok(Exit::Failed);
    }
    Ok(exit)
}

fn purge_stopped(config: &Config, inspection: &Inspection, selection: &Selection) -> Result<PurgeResponse, Failure> {
    let storage = StoppedStorage::lock(config, &inspection.logs)?;
    let log = storage.open(QUARANTINE)?;
    log.register(&[QuarantineLog::retaining_destination()], now_ns()).map_err(Failure::storage)?;
    let view = LogView::live(&log).map_err(Failure::storage)?;
    let quarantine =
        QuarantineLog::start(log.clone(), &config.node.name, config.storage.commit_window, Telemetry::new())
            .map_err(Failure::storage)?;
    let purged = quarantine.purge(&view, selection);
    quarantine.stop();
    match log.stats().closed.filter(|_| log.pending().cursors) {
        Some(why) => Err(Failure::storage(format!(
            "the purge may not have been saved: {why}; fix the cause and repeat the command"
        ))),
        None => purged.map_err(Failure::storage),
    }
}
