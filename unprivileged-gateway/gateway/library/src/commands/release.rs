//! `gateway release`: makes all nodes send the held-back records of a trace, a pod, a service or a rule, or
//! makes one gateway send them from an archive.

use crate::cli::Exit;
use crate::cli::release::ReleaseArgs;
use crate::commands::archive_read::ArchiveReport;
use crate::commands::client::{Client, WithJson, encode};
use crate::commands::query::{Failure, TIMEOUT, finish};
use crate::commands::text::{counted, print, printable};
use api::{DestinationRelease, ReleaseResponse};
use config::Config;
use std::io::{self, Write};

/// Exits with 69 if a node has failed, and with 1 if the release is incomplete for another reason.
pub fn run(config: &Config, args: &ReleaseArgs, out: &mut dyn Write, err: &mut dyn Write) -> io::Result<Exit> {
    if args.archive.is_some() || args.cancel {
        return from_archive(config, args, out, err).or_else(|failure| finish(Err(failure), err));
    }
    let path = format!("release?scope={}&{}", args.scope, parameters(args));
    let response: WithJson<ReleaseResponse> = match Client::new(config).and_then(|to| to.post(&path, TIMEOUT)) {
        Ok(response) => response,
        Err(error) => return finish(Err(error.into()), err),
    };
    print(&response, args.format, |response, out| summary(response, args.dry_run, out), out)?;
    let ReleaseResponse { unreadable, is_cut, is_running, nodes, .. } = &response.body;
    if *unreadable > 0 {
        writeln!(err, "warning: skipped {} in the searched time that are damaged", counted(*unreadable, "record"))?;
    }
    if *is_cut {
        let help = if args.dry_run { "there are more records" } else { "repeat the command for the next records" };
        writeln!(err, "error: a node has reached its limit for one release; {help}")?;
    }
    if *is_running {
        writeln!(err, "error: a node is still searching, and will release what it finds")?;
    }
    let mut exit = if *is_cut || *is_running { Exit::Failed } else { Exit::Success };
    for (node, error) in nodes.iter().filter_map(|node| Some((&node.name, node.error.as_ref()?))) {
        writeln!(err, "error: records of node {} may be missing: {}", printable(node, 200), printable(error, 1_000))?;
        exit = Exit::Unavailable;
    }
    Ok(exit)
}

/// Follows the release until it ends. Exits with 1 if records may be missing.
fn from_archive(
    config: &Config,
    args: &ReleaseArgs,
    out: &mut dyn Write,
    err: &mut dyn Write,
) -> Result<Exit, Failure> {
    let path = match &args.archive {
        _ if args.cancel => "release/archive/cancel".to_owned(),
        _ if args.around.or(args.since).is_none() => {
            return Err(Failure::Other("a release from an archive needs a time range; add --around or --since".into()));
        }
        name => {
            let (name, job) = (encode(name.as_deref().unwrap_or_default()), store::release::new_job());
            format!("release/archive?archive={name}&job={job}&{}", parameters(args))
        }
    };

    let client = Client::new(config)?;
    if !args.dry_run && !args.cancel {
        writeln!(err, "note: a release outlasts this command and a restart; `gateway release --cancel` ends it")?;
    }
    let mut report = ArchiveReport::new();
    let mut response: WithJson<ReleaseResponse> = client.post(&path, TIMEOUT)?;
    let mut warned = 0;
    loop {
        let ReleaseResponse { logs, spans, is_running, archive, warnings, waits_for, .. } = &response.body;
        for warning in warnings.iter().skip(std::mem::replace(&mut warned, warnings.len())) {
            writeln!(err, "warning: {}", printable(warning, 1_000))?;
        }
        report.add(&archive.clone().unwrap_or_default(), err)?;
        if !is_running || args.cancel {
            break;
        }
        let waiting = waits_for.as_ref().map(|why| format!("; waiting, because {}", printable(why, 1_000)));
        report.progress(&format!("found {}{}", counted(logs + spans, "record"), waiting.unwrap_or_default()), err)?;

        response = client.post(&path, TIMEOUT)?;
    }

    print(&response, args.format, |response, out| print_destinations(response, args.dry_run, out), out)?;
    report.finish(err)?;
    let ReleaseResponse { logs, spans, nodes, .. } = &response.body;
    match nodes.iter().find_map(|node| node.error.as_ref()) {
        _ if args.cancel => Ok(writeln!(err, "note: cancelled the rest of the release").map(|()| Exit::Success)?),
        Some(error) => Err(Failure::Other(printable(error, 1_000))),
        None if report.has_gaps() => Err(Failure::Other("the records of the skipped objects are missing".into())),
        None if logs + spans == 0 => {
            let help = "a destination's `where` applies too, and the newest records are not archived yet";
            Ok(writeln!(err, "note: no record in the archive matches; {help}").map(|()| Exit::Success)?)
        }
        None => Ok(Exit::Success),
    }
}

fn parameters(args: &ReleaseArgs) -> String {
    let ReleaseArgs {
        trace, pod, service, rule, search, namespace, around, since, window, destination, dry_run, ..
    } = args;
    let mut path = format!("dry_run={dry_run}");
    let names = [
        ("trace_id", trace),
        ("pod", pod),
        ("service", service),
        ("rule", rule),
        ("q", search),
        ("namespace", namespace),
        ("destination", destination),
    ];
    path.extend(names.into_iter().filter_map(|(key, name)| Some(format!("&{key}={}", encode(name.as_ref()?)))));
    let window_ms = u64::try_from(window.as_millis()).unwrap_or(u64::MAX);
    let range = |at: u64| format!("&from_ms={}&to_ms={}", at.saturating_sub(window_ms), at.saturating_add(window_ms));
    path.extend(around.map(range).or(since.map(|from_ms| format!("&from_ms={from_ms}&to_ms={}", u64::MAX))));
    path
}

fn print_destinations(response: &ReleaseResponse, is_dry_run: bool, out: &mut dyn Write) -> io::Result<()> {
    let verb = if is_dry_run { "would release" } else { "released" };
    let rows = response.destinations.iter().filter(|row| row.logs + row.spans > 0);
    for DestinationRelease { destination, logs, spans } in rows {
        let numbers = [(*logs, "log line"), (*spans, "span")].into_iter().filter(|(number, _)| *number > 0);
        let records: Vec<String> = numbers.map(|(number, noun)| counted(number, noun)).collect();
        writeln!(out, "{verb} {} to {}", records.join(" and "), printable(destination, 200))?;
    }
    Ok(())
}

fn summary(response: &ReleaseResponse, is_dry_run: bool, out: &mut dyn Write) -> io::Result<()> {
    print_destinations(response, is_dry_run, out)?;
    if response.released_earlier > 0 {
        writeln!(out, "skipped {} that the destination has got already", counted(response.released_earlier, "record"))?;
    } else if response.logs + response.spans == 0 {
        writeln!(
            out,
            "no matching record is held back; it may have been sent already, or be older than storage.retain"
        )?;
    }
    let answered = response.nodes.iter().filter(|node| node.error.is_none()).count();
    writeln!(out, "searched {answered} of {}", counted(response.nodes.len() as u64, "node"))
}
