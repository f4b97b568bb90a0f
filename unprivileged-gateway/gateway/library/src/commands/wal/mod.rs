//! `gateway wal`: inspects the WALs through the running gateway if one has locked the storage directory, and directly
//! otherwise.
//!
//! Only `forget` and `purge` write to the directory. A gateway that listens on another address than the configured one
//! cannot be queried, although its lock is detected.

mod export;
mod forget;
mod output;
mod owner;
mod purge;
#[cfg(test)]
mod tests;

use crate::cli::{Exit, QuarantineCommand, WalCommand};
use crate::commands::client::{Client, ClientError, WithJson, encode};
use crate::commands::missing_nodes::print_missing;
use crate::commands::text::print;
use crate::streams;
use api::{
    NodeAnswer, QuarantineItemResponse, QuarantineReplayResponse, QuarantineResponse, ReplayResponse, StorageInfo,
    VerifyResponse, WalStatsResponse,
};
use config::{Config, Loaded};
use model::visible::Escaping;
use render::log_json;
use serde::de::DeserializeOwned;
use std::fmt::Display;
use std::io::{self, BufWriter, Write};
use std::process::ExitCode;
use std::time::Duration;
use store::operations::is_configured;
use store::quarantine::{Selection, Summary};
use telemetry::now_ns;
use wal::inspect::{InspectError, Inspection, LockHolder, LogView, holder};
use wal::{DestinationId, QUARANTINE};

/// The maximum number of rows of `wal quarantine list`, which is also the API's limit.
const ROWS_MAX: usize = 1_000;
const ALL_NODES: &str = "scope=cluster";
/// Timeout for reading the counters or a page of an export.
const SHORT_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout for reading every record of a large backlog.
const LONG_TIMEOUT: Duration = Duration::from_secs(3600);

/// An exit code and the error message to print.
pub(crate) struct Failure(Exit, String);

impl Failure {
    fn storage(e: impl Display) -> Failure {
        Failure(Exit::Storage, e.to_string())
    }
}

enum CommandError {
    Failed(Failure),
    Output(io::Error),
}

impl From<Failure> for CommandError {
    fn from(failure: Failure) -> CommandError {
        CommandError::Failed(failure)
    }
}

impl From<io::Error> for CommandError {
    fn from(error: io::Error) -> CommandError {
        CommandError::Output(error)
    }
}

type CommandResult<T> = Result<T, CommandError>;

/// Runs a command. The output goes to stdout, and errors go to stderr.
pub fn run(loaded: &Loaded, command: &WalCommand) -> ExitCode {
    let is_export =
        matches!(command, WalCommand::Export { .. } | WalCommand::Quarantine(QuarantineCommand::Export { .. }));
    // An export can take hours, so a closed pipe ends it.
    let out: &mut dyn Write = if is_export { &mut io::stdout().lock() } else { &mut streams::unescaped_stdout() };
    run_with_output(loaded, command, &mut Escaping(BufWriter::new(out)), &mut streams::stderr()).into()
}

pub fn run_with_output(loaded: &Loaded, command: &WalCommand, out: &mut dyn Write, err: &mut dyn Write) -> Exit {
    let result = perform(loaded, command, out, err).and_then(|exit| Ok(streams::flush(out).map(|()| exit)?));
    match result {
        Ok(exit) => exit,
        Err(CommandError::Output(e)) => {
            let _ = writeln!(err, "error: cannot write the output: {e}");
            Exit::Failed
        }
        Err(CommandError::Failed(Failure(exit, text))) => {
            let _ = writeln!(err, "error: {text}");
            exit
        }
    }
}

fn perform(loaded: &Loaded, command: &WalCommand, out: &mut dyn Write, err: &mut dyn Write) -> CommandResult<Exit> {
    let source = Source::find(loaded)?;
    let exit = match command {
        WalCommand::Stats { format } => {
            let response = source.stats(loaded)?;
            print(&response, *format, output::stats, out)?;
            Exit::Success
        }
        WalCommand::Verify { format } => {
            let response = source.verify()?;
            print(&response, *format, output::verified, out)?;
            if response.body.ok { Exit::Success } else { Exit::Failed }
        }
        WalCommand::Export { signal, output } => {
            export::logs(&source, &loaded.config, signal.as_deref(), output.as_deref(), out, err)?
        }
        WalCommand::Forget { destination, all_nodes } => {
            let response = forget::forget(source, loaded, destination, *all_nodes)?;
            output::forgotten(&response, out)?;
            let is_unknown = response.logs.is_empty();
            let has_failed = response.nodes.iter().any(|node| node.error.is_some());
            return Ok(if is_unknown || has_failed { Exit::Failed } else { Exit::Success });
        }
        WalCommand::Purge { signal, all_nodes, yes } => {
            let scope = if *all_nodes { "cluster" } else { "node" };
            let response: api::SignalPurgeResponse =
                source.post(&format!("purge?signal={signal}&scope={scope}&confirm={yes}"))?;
            output::signal_purged(&response, out)?;
            if loaded.config.send.all().any(|(_, to)| to.facts().archive.is_some()) {
                writeln!(err, "note: a purge changes no archive; only a stage `redact` hides what is read of one")?;
            }
            let is_incomplete = |node: &api::NodePurge| node.error.is_some() || *yes && node.purged.kept_records > 0;
            return Ok(if response.nodes.iter().any(is_incomplete) { Exit::Failed } else { Exit::Success });
        }
        WalCommand::SetAside { destination } => {
            let response = source.post(&format!("set-aside/{}", destination_path(destination)))?;
            output::set_aside(&response, out)?;
            return Ok(Exit::Success);
        }
        WalCommand::Replay { destination, since, until, signal } => {
            replay(&source, destination, *since, *until, signal.as_deref(), out)?
        }
        WalCommand::Quarantine(QuarantineCommand::List { format, all_nodes }) => {
            let response = source.quarantine(&loaded.config, *all_nodes)?;
            print(&response, *format, output::quarantine, out)?;
            report_missing(&response.body.nodes, err)?
        }
        WalCommand::Quarantine(QuarantineCommand::Show { id }) => {
            output::quarantine_item(&source.quarantine_item(&loaded.config, *id)?, out)?;
            Exit::Success
        }
        WalCommand::Quarantine(QuarantineCommand::Export { output }) => {
            export::quarantine(&source, &loaded.config, output.as_deref(), out, err)?
        }
        WalCommand::Quarantine(QuarantineCommand::Replay { destination, id, all_nodes }) => {
            replay_quarantine(&source, &selection(destination.as_deref(), *id), *all_nodes, out)?
        }
        WalCommand::Quarantine(QuarantineCommand::Purge { destination, id, all_nodes, yes }) => {
            purge::purge(&source, &loaded.config, &selection(destination.as_deref(), *id), *all_nodes, *yes, out)?
        }
    };
    if let Source::Directory(inspection) = &source
        && let Err(e) = inspection.still_free()
    {
        writeln!(
            err,
            "warning: a process locked the storage directory while it was being read, so the output may be \
             inconsistent: {e}"
        )?;
    }
    Ok(exit)
}

fn replay(
    source: &Source,
    destination: &str,
    since: Option<Duration>,
    until: Option<Duration>,
    signal: Option<&str>,
    out: &mut dyn Write,
) -> CommandResult<Exit> {
    let ago = |name, ago: Option<Duration>| {
        ago.map(|ago| format!("{name}={}", (now_ns() / 1_000_000).saturating_sub(ago.as_millis() as u64)))
    };
    let signal = signal.map(|signal| format!("signal={signal}"));
    let query: Vec<String> = [ago("from", since), ago("to", until), signal].into_iter().flatten().collect();
    let response: ReplayResponse =
        source.post(&format!("replay/{}?{}", destination_path(destination), query.join("&")))?;
    output::replayed_retained(&response, out)?;
    let is_incomplete = response.signals.iter().any(|row| row.refused > 0 || row.stopped_at_ms.is_some());
    Ok(if is_incomplete { Exit::Failed } else { Exit::Success })
}

/// Encodes `KIND/NAME` as two segments of a path.
fn destination_path(destination: &str) -> String {
    let (kind, name) = destination.split_once('/').unwrap_or((destination, ""));
    format!("{}/{}", encode(kind), encode(name))
}

fn selection(destination: Option<&str>, id: Option<u64>) -> Selection {
    let parts = destination.map(|text| text.split_once('/').unwrap_or((text, "")));
    Selection { destination: parts.map(|(kind, name)| DestinationId::new(kind, name)), id }
}

/// Names the nodes that have not responded, and fails if there are any.
fn report_missing(nodes: &[NodeAnswer], out: &mut dyn Write) -> io::Result<Exit> {
    print_missing(nodes, out)?;
    Ok(if nodes.iter().any(|node| node.error.is_some()) { Exit::Failed } else { Exit::Success })
}

fn selection_query(Selection { destination, id }: &Selection, all_nodes: bool) -> String {
    let destination = destination.as_ref().map(|name| format!("destination={}", encode(name.as_str())));
    let parts = [destination, id.map(|id| format!("id={id}")), all_nodes.then(|| ALL_NODES.to_owned())];
    Vec::from_iter(parts.into_iter().flatten()).join("&")
}

fn replay_quarantine(
    source: &Source,
    selection: &Selection,
    all_nodes: bool,
    out: &mut dyn Write,
) -> CommandResult<Exit> {
    let response: QuarantineReplayResponse =
        source.post(&format!("quarantine/replay?{}", selection_query(selection, all_nodes)))?;
    output::replayed(&response, out)?;
    let exit = report_missing(&response.nodes, out)?;
    let is_incomplete = response.destinations.iter().any(|row| row.refused > 0 || row.left > 0);
    Ok(if is_incomplete { Exit::Failed } else { exit })
}

/// Where the WALs are read from.
enum Source {
    Directory(Inspection),
    Gateway(Client),
}

impl Source {
    /// Checks the lock, and verifies that the gateway that responds is the process that holds it.
    fn find(loaded: &Loaded) -> Result<Source, Failure> {
        let config = &loaded.config;
        let path = &config.storage.path;
        let pid = match holder(path) {
            Ok(LockHolder::NoObserver) => {
                return Inspection::open(path).map(Source::Directory).map_err(Failure::storage);
            }
            Ok(LockHolder::Process(pid)) => pid,
            // The directory belongs to another user, but that user's gateway may still respond.
            Err(e @ InspectError::Unreadable { .. }) => {
                let response = Client::new(config).and_then(|client| Ok((remote_stats(&client)?.body, client)));
                return match response {
                    Ok((stats, client)) if stats.storage.path == path.display().to_string() => {
                        Ok(Source::Gateway(client))
                    }
                    _ => Err(Failure::storage(e)),
                };
            }
            Err(e) => return Err(Failure::storage(e)),
        };
        let name = pid.map_or("a process".to_owned(), |pid| format!("process {pid}"));
        let locked_error = |detail: &dyn Display| {
            Failure(Exit::Unavailable, format!("{} is locked by {name}: {detail}", path.display()))
        };
        let client = Client::new(config).map_err(|e| locked_error(&e))?;
        let storage = match remote_stats(&client) {
            Ok(stats) => stats.body.storage,
            // The gateway has a fault of its own, such as a disk that fails.
            Err(error @ ClientError::Refused { status: 500.., .. }) => return Err(unavailable(error)),
            Err(error) => return Err(locked_error(&error)),
        };
        if pid.is_some() && storage.pid != pid {
            let other = if storage.path.is_empty() { "another directory" } else { &storage.path };
            let address = client.address();
            return Err(locked_error(&format!(
                "the gateway at {address} uses {other} instead; pass the configuration of the locking process with \
                 -c, or its address with --http"
            )));
        }
        Ok(Source::Gateway(client))
    }

    fn stats(&self, loaded: &Loaded) -> Result<WithJson<WalStatsResponse>, Failure> {
        let inspection = match self {
            Source::Gateway(client) => return remote_stats(client).map_err(unavailable),
            Source::Directory(inspection) => inspection,
        };
        let mut logs = Vec::new();
        for view in views(inspection)? {
            let configured = |id: &_| (!loaded.built_in()).then(|| is_configured(&loaded.config, &view.name, id));
            logs.push(log_json::stats(&view, now_ns(), &configured));
        }
        Ok(WithJson::new(WalStatsResponse {
            storage: storage_info(inspection),
            max_bytes: loaded.config.storage.max,
            logs,
        }))
    }

    fn log_names(&self) -> Result<Vec<String>, Failure> {
        let stats = match self {
            Source::Gateway(client) => remote_stats(client).map_err(unavailable)?.body,
            Source::Directory(inspection) => return Ok(inspection.logs.clone()),
        };
        Ok(stats.logs.into_iter().map(|log| log.name).collect())
    }

    fn verify(&self) -> Result<WithJson<VerifyResponse>, Failure> {
        let inspection = match self {
            Source::Gateway(client) => return client.post("wal/verify", LONG_TIMEOUT).map_err(unavailable),
            Source::Directory(inspection) => inspection,
        };
        let logs: Vec<_> = views(inspection)?.iter().map(log_json::verify).collect();
        let ok = inspection.problems.is_empty() && logs.iter().all(|log| log.ok);
        Ok(WithJson::new(VerifyResponse { ok, storage: storage_info(inspection), logs }))
    }

    fn quarantine(&self, config: &Config, all_nodes: bool) -> Result<WithJson<QuarantineResponse>, Failure> {
        match self {
            Source::Gateway(client) => {
                let scope = if all_nodes { ALL_NODES } else { "" };
                client.get(&format!("wal/quarantine?limit={ROWS_MAX}&{scope}"), LONG_TIMEOUT).map_err(unavailable)
            }
            Source::Directory(_) if all_nodes => Err(not_running()),
            Source::Directory(inspection) => {
                let prepare = preparation(config, QUARANTINE)?;
                let list = |view| log_json::quarantine_list(&view, &mut Summary::default(), ROWS_MAX, None, &prepare);
                let listed = quarantine_of(inspection)?.map(list).transpose().map_err(Failure::storage)?;
                Ok(WithJson::new(listed.unwrap_or_default()))
            }
        }
    }

    /// Sends a request that needs a running gateway, because only that has destinations.
    fn post<T: DeserializeOwned>(&self, path: &str) -> Result<T, Failure> {
        let Source::Gateway(client) = self else { return Err(not_running()) };
        client.post(&format!("wal/{path}"), LONG_TIMEOUT).map_err(|e| match e {
            ClientError::Refused { status: 404 | 409 | 503, message, .. } => Failure(Exit::Failed, message),
            e => unavailable(e),
        })
    }

    fn quarantine_item(&self, config: &Config, id: u64) -> Result<QuarantineItemResponse, Failure> {
        let missing = || Failure(Exit::Failed, format!("no quarantined item has the ID {id}"));
        match self {
            Source::Gateway(client) => client.get(&format!("wal/quarantine/{id}"), LONG_TIMEOUT).map_err(|e| match e {
                ClientError::Refused { status: 404, .. } => missing(),
                e => unavailable(e),
            }),
            Source::Directory(inspection) => {
                let view = quarantine_of(inspection)?.ok_or_else(missing)?;
                let item =
                    log_json::quarantine_show(&view, &mut Summary::default(), id, &preparation(config, QUARANTINE)?);
                item.map_err(Failure::storage)?.ok_or_else(missing)
            }
        }
    }
}

/// Returns what prepares the frames of a stopped gateway's WAL, with the stages of `config`.
fn preparation(config: &Config, log: &str) -> Result<impl Fn(&wal::Frame) -> io::Result<wal::Frame>, Failure> {
    let outlet = store::Outlet::of_stopped(config).map_err(|error| Failure(Exit::Failed, error.to_string()))?;
    Ok(move |frame: &wal::Frame| outlet.prepare_for_export(log, frame))
}

fn unavailable(e: ClientError) -> Failure {
    Failure(Exit::Unavailable, e.to_string())
}

fn not_running() -> Failure {
    let text = "this command needs a running gateway, and none is using the storage directory; start it and retry";
    Failure(Exit::Unavailable, text.to_owned())
}

fn views(inspection: &Inspection) -> Result<Vec<LogView>, Failure> {
    inspection.logs.iter().map(|name| inspection.log(name).map_err(Failure::storage)).collect()
}

fn quarantine_of(inspection: &Inspection) -> Result<Option<LogView>, Failure> {
    if inspection.logs.iter().any(|name| name == QUARANTINE) {
        inspection.log(QUARANTINE).map(Some).map_err(Failure::storage)
    } else {
        Ok(None)
    }
}

fn remote_stats(client: &Client) -> Result<WithJson<WalStatsResponse>, ClientError> {
    client.get("wal/stats", SHORT_TIMEOUT)
}

fn storage_info(inspection: &Inspection) -> StorageInfo {
    let path = inspection.path.display().to_string();
    let node = inspection.node.map(|node| node.to_string());
    StorageInfo { path, pid: None, node, problems: Some(inspection.problems.clone()) }
}
