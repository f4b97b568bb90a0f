//! Exports records as JSON, one object per line, from the storage directory or page by page from a running gateway.
//!
//! Only one frame or page is in memory at a time. Unreadable ranges are reported on stderr and skipped, and the exit
//! code is then 1 so that the export is not mistaken for a complete one. A running gateway keeps deleting delivered
//! records, so its export is not a consistent snapshot.

use super::{Client, CommandError, CommandResult, Failure, SHORT_TIMEOUT, Source, preparation, unavailable};
use crate::cli::Exit;
use crate::commands::text::counted;
use api::{ExportResponse, ExportedFrame, UnreadableRange};
use config::Config;
use model::visible::Escaping;
use render::{frame_json, log_json};
use std::fs::OpenOptions;
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use store::operations::signal_of;
use store::quarantine::{Markers, Summary};
use wal::QUARANTINE;
use wal::inspect::Inspection;

/// Exported records may contain sensitive data.
const OWNER_ONLY: u32 = 0o600;

type FrameWriter<'a> = &'a mut dyn FnMut(&ExportedFrame, &mut dyn Write) -> io::Result<()>;

pub(super) fn logs(
    source: &Source,
    config: &Config,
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
    export(source, config, &wanted, output, &mut line, out, err)
}

pub(super) fn quarantine(
    source: &Source,
    config: &Config,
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
    export(source, config, &[QUARANTINE], None, &mut read_markers, &mut io::sink(), &mut io::sink())?;
    let mut line = |stored: &ExportedFrame, out: &mut dyn Write| match frame_json::quarantined(stored, usize::MAX) {
        _ if markers.read(stored.seq, &stored.payload) => Ok(()),
        Some(mut item) => {
            item.header = markers.renamed(item.id, item.header);
            line(out, &log_json::with_payload(&item))
        }
        None => line(out, &frame_json::line(stored)),
    };
    export(source, config, &[QUARANTINE], output, &mut line, out, err)
}

fn line(out: &mut dyn Write, value: &impl serde::Serialize) -> io::Result<()> {
    serde_json::to_writer(&mut *out, value).map_err(io::Error::from)?;
    out.write_all(b"\n")
}

fn export(
    source: &Source,
    config: &Config,
    wanted: &[&str],
    output: Option<&Path>,
    line: FrameWriter<'_>,
    out: &mut dyn Write,
    err: &mut dyn Write,
) -> CommandResult<Exit> {
    let mut unreadable = 0;
    if let Some(path) = output.filter(|path| *path != Path::new("-")) {
        let failed = |e| Failure(Exit::Failed, format!("cannot write {}: {e}", path.display()));
        let opened = OpenOptions::new().write(true).create(true).truncate(true).mode(OWNER_ONLY).open(path);
        let mut file = Escaping(BufWriter::new(opened.map_err(failed)?));
        match write_logs(source, config, wanted, line, &mut file, &mut unreadable, err) {
            Err(CommandError::Output(e)) => return Err(failed(e).into()),
            written => written?,
        }
    } else {
        match write_logs(source, config, wanted, line, out, &mut unreadable, err) {
            // A reader such as `head` has stopped early, but the part that it has read may be incomplete.
            Err(CommandError::Output(e)) if e.kind() == io::ErrorKind::BrokenPipe => {}
            written => written?,
        }
    }
    if unreadable > 0 {
        let ranges = counted(unreadable, "unreadable range");
        writeln!(err, "error: the export is incomplete because of {ranges}; run `gateway wal verify` for details")?;
        return Ok(Exit::Failed);
    }
    Ok(Exit::Success)
}

/// Adds the number of unreadable ranges to `unreadable`, even if it fails afterwards.
fn write_logs(
    source: &Source,
    config: &Config,
    wanted: &[&str],
    line: FrameWriter<'_>,
    out: &mut dyn Write,
    unreadable: &mut u64,
    err: &mut dyn Write,
) -> CommandResult<()> {
    for log in wanted {
        match source {
            Source::Directory(inspection) => walk(inspection, config, log, line, out, unreadable, err)?,
            Source::Gateway(client) => pages(client, log, line, out, unreadable, err)?,
        }
    }
    Ok(out.flush()?)
}

fn walk(
    inspection: &Inspection,
    config: &Config,
    log: &str,
    line: FrameWriter<'_>,
    out: &mut dyn Write,
    unreadable: &mut u64,
    err: &mut dyn Write,
) -> CommandResult<()> {
    if !inspection.logs.iter().any(|name| name == log) {
        return Ok(());
    }
    let view = inspection.log(log).map_err(Failure::storage)?;
    let mut summary = (log == QUARANTINE).then(Summary::default);
    if let Some(summary) = &mut summary {
        summary.update(&view).map_err(Failure::storage)?;
    }
    for found in log_json::export(&view, 0, &preparation(config, log)?, summary.as_ref()) {
        match found {
            Ok(frame) => line(&frame, out)?,
            Err(range) => {
                *unreadable += 1;
                report_unreadable(&range, err)?;
            }
        }
    }
    Ok(())
}

fn pages(
    client: &Client,
    log: &str,
    line: FrameWriter<'_>,
    out: &mut dyn Write,
    unreadable: &mut u64,
    err: &mut dyn Write,
) -> CommandResult<()> {
    let mut from = 0;
    loop {
        let page: ExportResponse = match client.get(&format!("wal/export/{log}?from={from}"), SHORT_TIMEOUT) {
            Ok(page) => page,
            // Not every signal has a WAL.
            Err(super::ClientError::Refused { status: 404, .. }) => return Ok(()),
            Err(e) => return Err(unavailable(e).into()),
        };
        for range in &page.unreadable {
            *unreadable += 1;
            report_unreadable(range, err)?;
        }
        page.frames.iter().try_for_each(|frame| line(frame, out))?;
        match page.next.filter(|next| *next > from) {
            Some(next) => from = next,
            None => return Ok(()),
        }
    }
}

fn report_unreadable(range: &UnreadableRange, err: &mut dyn Write) -> io::Result<()> {
    writeln!(err, "unreadable: {} {}..{}: {}", range.file, range.from, range.to, range.why)
}
