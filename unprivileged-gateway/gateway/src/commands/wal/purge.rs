//! `gateway wal quarantine purge`: deletes quarantined records permanently. Without `--yes` it only shows them.
//!
//! A running gateway does it itself. Otherwise the folder is locked and its quarantine is opened here.

use super::forget::StoppedStorage;
use super::{Answer, Failure, Source, quarantine_of, selection_query};
use crate::cli::Exit;
use crate::commands::text::{each, number, size, words};
use config::Config;
use serde_json::{Value, json};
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
    is_confirmed: bool,
    out: &mut dyn Write,
) -> Answer<Exit> {
    let response = match source {
        Source::Gateway(_) => {
            source.replay(&format!("quarantine/purge?confirm={is_confirmed}&{}", selection_query(selection)))?
        }
        Source::Folder(seen) => match quarantine_of(seen)? {
            Some(_) if is_confirmed => purge_stopped(config, seen, selection)?,
            Some(view) => preview_purge(&view, selection),
            None => json!({"destinations": []}),
        },
    };
    let verb = if is_confirmed { "deleted" } else { "would delete" };
    for row in each(&response["destinations"]) {
        let (destination, signal) = (words(&row["destination"], usize::MAX), words(&row["signal"], 16));
        let (records, bytes) = (number(&row["records"]), size(&row["bytes"]));
        let noun = if records == 1 { "record" } else { "records" };
        writeln!(out, "{destination}: {verb} {records} {noun} of {signal} ({bytes})")?;
    }
    if each(&response["destinations"]).next().is_none() {
        writeln!(out, "no quarantined record matches")?;
    } else if !is_confirmed {
        writeln!(out, "Nothing was deleted. Repeat the command with --yes to delete these records permanently.")?;
        return Ok(Exit::Failed);
    }
    Ok(Exit::Success)
}

fn purge_stopped(config: &Config, seen: &Inspection, selection: &Selection) -> Result<Value, Failure> {
    let storage = StoppedStorage::lock(config, &seen.logs)?;
    let log = storage.open(QUARANTINE)?;
    log.register(&[QuarantineLog::retaining_destination()], now_ns()).map_err(Failure::storage)?;
    let view = LogView::live(&log).map_err(Failure::storage)?;
    let quarantine =
        QuarantineLog::start(log.clone(), &config.node.name, config.storage.commit_window, Telemetry::new())
            .map_err(Failure::storage)?;
    let purged = quarantine.purge(&view, selection);
    quarantine.stop();
    match log.stats().closed.filter(|_| log.pending().cursors) {
        Some(why) => Err(Failure::storage(format!("the purge may not have been saved: {why}; fix that and repeat it"))),
        None => purged.map_err(Failure::storage),
    }
}
