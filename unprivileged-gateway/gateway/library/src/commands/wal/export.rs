//! Exports records as JSON, one object per line, from the storage directory or page by page from a running gateway.
//!
//! Only one frame or page is in memory at a time. Unreadable ranges are reported on stderr and skipped, and the exit
//! code is then 1 so that the export is not mistaken for a complete one. A running gateway keeps deleting delivered
//! records, so its export is not a consistent snapshot.

use super::{Client, CommandResult, Failure, SHORT_TIMEOUT, Source, unavailable};
use crate::cli::Exit;
use crate::commands::text::counted;
use api::{ExportResponse, ExportedFrame, UnreadableRange};
use model::visible::Escaping;
use render::{frame_json, log_json};
use std::fs::OpenOptions;
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use store::operations::signal_of;
use store::quarantine::{Markers, quarantine_start};
use wal::QUARANTINE;
use wal::inspect::{Entry, Found, Inspection, LocatedRecord};

/// Exported records may contain sensitive data.
const OWNER_ONLY: u32 = 0o600;

type FrameWriter<'a> = &'a mut dyn FnMut(&ExportedFrame, &mut dyn Write) -> io::Result<()>;

pub(super) fn logs(
    source: &Source,
    signal: Option<&str>,
    output: Option<&Path>,
    out: &mut dyn Write,
    err: &mut dyn Write,
) -> CommandResult<Exit> {
    let names = source.log_names()?;
    let is_wanted = |log: &&str| signal_of(log).is_some_and(|of| signal.is_none_or(|wanted| wanted == of.name()));
    let mut wanted: Vec<&str> = names.iter().map(String::as_str).filter(is_wanted).collect();
    wanted.sort_by_cached_key(|log| signal_of(log));
    let mut line = |stored: &ExportedFrame, out: &mut dyn Write| line(out, &frame_json::line(stored));
    export(source, &wanted, output, &mut line, out, err)
}

pub(super) fn quarantine(
    source: &Source,
    output: Option<&Path>,
    out: &mut dyn Write,
    err: &mut dyn Write,
) -> CommandResult<Exit> {
    // A marker is written after the items that it changes, so the WAL is read twice.
    let mut markers = Markers::default();
    let mut read_markers = |stored: &ExportedFrame, _: &mut dyn Write| {
        markers.read(stored.seq, &stored.payload);
        Ok(())
    };
    export(source, &[QUARANTINE], None, &mut read_markers, &mut io::sink(), &mut io::sink())?;
    let mut line = |stored: &ExportedFrame, out: &mut dyn Write| match frame_json::quarantined(stored, usize::MAX) {
        _ if markers.read(stored.seq, &stored.payload) || markers.is_resolved(frame_json::hash(stored)) => Ok(()),
        Some(mut item) => {
            item.header = markers.renamed(item.id, item.header);
            line(out, &log_json::with_payload(&item))
        }
        None => line(out, &frame_json::line(stored)),
    };
    export(source, &[QUARANTINE], output, &mut line, out, err)
}

fn line(out: &mut dyn Write, value: &impl serde::Serialize) -> io::Result<()> {
    serde_json::to_writer(&mut *out, value).map_err(io::Error::from)?;
    out.write_all(b"\n")
}

fn export(
    source: &Source,
    wanted: &[&str],
    output: Option<&Path>,
    line: FrameWriter<'_>,
    out: &mut dyn Write,
    err: &mut dyn Write,
) -> CommandResult<Exit> {
    let mut file = match output.filter(|path| *path != Path::new("-")) {
        None => None,
        Some(path) => {
            let opened = OpenOptions::new().write(true).create(true).truncate(true).mode(OWNER_ONLY).open(path);
            let failed = |e| Failure(Exit::Failed, format!("cannot write {}: {e}", path.display()));
            Some(Escaping(BufWriter::new(opened.map_err(failed)?)))
        }
    };
    let out: &mut dyn Write = match &mut file {
        Some(file) => file,
        None => out,
    };
    let mut unreadable = 0;
    for log in wanted {
        unreadable += match source {
            Source::Directory(inspection) => walk(inspection, log, line, out, err)?,
            Source::Gateway(client) => pages(client, log, line, out, err)?,
        };
    }
    out.flush()?;
    if unreadable > 0 {
        let ranges = counted(unreadable, "unreadable range");
        writeln!(err, "error: the export is incomplete because of {ranges}; run `gateway wal verify` for details")?;
        return Ok(Exit::Failed);
    }
    Ok(Exit::Success)
}

/// Returns the number of unreadable ranges.
fn walk(
    inspection: &Inspection,
    log: &str,
    line: FrameWriter<'_>,
    out: &mut dyn Write,
    err: &mut dyn Write,
) -> CommandResult<u64> {
    if !inspection.logs.iter().any(|name| name == log) {
        return Ok(0);
    }
    let view = inspection.log(log).map_err(Failure::storage)?;
    let from = if log == QUARANTINE { quarantine_start(&view) } else { 0 };
    let mut unreadable = 0;
    for found in view.walk(from) {
        match found {
            Found::Unreadable(range) => {
                unreadable += 1;
                report_unreadable(&log_json::unreadable(log, &range), err)?;
            }
            Found::Record(LocatedRecord { entry: Entry::Frame(frame), .. }) => {
                line(&frame_json::exported(log, *frame), out)?
            }
            Found::Record(_) => {}
        }
    }
    Ok(unreadable)
}

fn pages(
    client: &Client,
    log: &str,
    line: FrameWriter<'_>,
    out: &mut dyn Write,
    err: &mut dyn Write,
) -> CommandResult<u64> {
    let mut from = 0;
    let mut unreadable = 0;
    loop {
        let page: ExportResponse = match client.get(&format!("wal/export/{log}?from={from}"), SHORT_TIMEOUT) {
            Ok(page) => page,
            // Not every signal has a WAL.
            Err(super::ClientError::Refused { status: 404, .. }) => return Ok(unreadable),
            Err(e) => return Err(unavailable(e).into()),
        };
        for range in &page.unreadable {
            unreadable += 1;
            report_unreadable(range, err)?;
        }
        page.frames.iter().try_for_each(|frame| line(frame, out))?;
        match page.next.filter(|next| *next > from) {
            Some(next) => from = next,
            None => return Ok(unreadable),
        }
    }
}

fn report_unreadable(range: &UnreadableRange, err: &mut dyn Write) -> io::Result<()> {
    writeln!(err, "unreadable: {} {}..{}: {}", range.file, range.from, range.to, range.why)
}
