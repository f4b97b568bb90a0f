//! `gateway support`: collects the running gateway's state ([`ENDPOINTS`]) in one archive.
//!
//! Known secrets are masked in every file. The archive contains no records, but it does contain names of hosts, pods
//! and files.

use crate::cli::Exit;
use crate::commands::client::{Client, ClientError};
use crate::commands::problems;
use api::{ProblemsResponse, ProcessLogResponse};
use config::{Findings, Loaded, SecretMask};
use flate2::Compression;
use flate2::write::GzEncoder;
use serde::Deserialize;
use serde_json::Value;
use std::fs::{File, OpenOptions};
use std::io::{self, IsTerminal, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Computing the statistics of a large WAL takes a while.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The file name in the archive, the path on the admin port, and a description.
const ENDPOINTS: [(&str, &str, &str); 10] = [
    ("problems.txt", "/api/v1/problems", "what is not collected or delivered, on all nodes"),
    ("status.json", "/api/v1/status", "signals, destinations, storage, memory, the last failed reload"),
    ("targets.json", "/api/v1/targets", "scrape targets and their last results"),
    ("metrics.txt", "/metrics", "the gateway's metrics"),
    ("wal.json", "/api/v1/wal/stats", "segments and cursors of each WAL"),
    ("quarantine.json", "/api/v1/wal/quarantine", "quarantined items, without their payloads"),
    ("cluster.json", "/api/v0/web/cluster", "cluster members and their shares of the targets"),
    ("probe.json", "/api/v1/probe", "the probe's status"),
    ("history.json", "/api/v1/history", "the data of the overview charts"),
    ("log.txt", "/api/v1/log", "the latest lines of the process log"),
];

const ACTIVE_CONFIGURATION: (&str, &str, &str) =
    ("config-active.json", "/api/v1/config", "the configuration with which the gateway runs, with secrets masked");

struct ArchiveEntry {
    name: &'static str,
    about: &'static str,
    text: String,
}

/// Writes the archive and lists its contents, to `err` if the archive goes to standard output. Without a running
/// gateway, the archive holds only the configuration and the exit code is 69. If the configuration has `errors`,
/// `loaded` has only its settings for reaching the gateway.
pub fn run(
    loaded: &Loaded,
    errors: Option<&Findings>,
    output: Option<&Path>,
    out: &mut dyn Write,
    err: &mut dyn Write,
) -> io::Result<Exit> {
    let client = Client::new(&loaded.config);
    let send_request = |path: &str| {
        client.as_ref().map_err(ClientError::to_string)?.get_text(path, TIMEOUT).map_err(|e| e.to_string())
    };
    let mut documents =
        vec![ArchiveEntry { name: "about.txt", about: "version and system information", text: about() }];
    documents.extend(configuration(loaded, errors));
    let secrets = secrets(loaded);
    for document in &mut documents {
        document.text = secrets.apply(&document.text);
    }
    let mut first_error = None;
    for (name, path, about) in errors.map(|_| ACTIVE_CONFIGURATION).into_iter().chain(ENDPOINTS) {
        let text = match send_request(path) {
            Ok(text) => readable(name, &text, &secrets),
            Err(why) => {
                let text = secrets.apply(&format!("request for {path} failed: {why}\n"));
                first_error.get_or_insert(why);
                text
            }
        };
        documents.push(ArchiveEntry { name, about, text });
    }

    let path = output.map_or_else(|| PathBuf::from(format!("bulkhead-support-{}.tar.gz", timestamp())), Path::to_owned);
    let standard_output = standard_output_at(&path);
    let is_piped = standard_output.is_some();
    let shown = if is_piped { "standard output".to_owned() } else { path.display().to_string() };
    if standard_output.as_ref().is_some_and(File::is_terminal) {
        writeln!(err, "error: {shown} is a terminal; redirect it to a file, and run `kubectl exec` without -t")?;
        return Ok(Exit::Failed);
    }
    let create = || OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&path);
    if let Err(e) = standard_output.map_or_else(create, Ok).and_then(|file| write(file, &documents)) {
        let remedy =
            if is_piped { "" } else { "; choose another file with -o, or write to standard output with `-o -`" };
        writeln!(err, "error: cannot write to {shown}: {e}{remedy}")?;
        return Ok(Exit::Failed);
    }
    let list: &mut dyn Write = if is_piped { &mut *err } else { &mut *out };
    writeln!(list, "{shown} contains:")?;
    for ArchiveEntry { name, about, text } in &documents {
        writeln!(list, "  {name:18} {:>9} bytes  {about}", text.len())?;
    }
    writeln!(
        list,
        "Configured secrets are masked, but names of hosts, pods and files are not. Review the archive before sharing \
         it."
    )?;
    if errors.is_some() {
        writeln!(err, "warning: the configuration has errors, so only the secrets that the gateway knows are masked")?;
    }
    match first_error {
        None => Ok(Exit::Success),
        Some(why) => {
            writeln!(err, "error: the archive is incomplete: {why}")?;
            Ok(Exit::Unavailable)
        }
    }
}

/// A file with errors is left out, because its secrets cannot be told from its other text. So are the messages, which
/// quote that text.
fn configuration(loaded: &Loaded, errors: Option<&Findings>) -> Vec<ArchiveEntry> {
    if let Some(errors) = errors {
        let about = "where the configuration has errors";
        return vec![ArchiveEntry { name: "config-errors.txt", about, text: errors.places() }];
    }
    vec![
        ArchiveEntry { name: "config.yaml", about: "the configuration, with secrets masked", text: loaded.yaml() },
        ArchiveEntry { name: "config-origin.txt", about: "where each value comes from", text: loaded.explained_text() },
    ]
}

/// Masks the secrets in a response, indents JSON, and turns the process log and the problems into text.
fn readable(name: &str, text: &str, secrets: &SecretMask) -> String {
    match serde_json::from_str::<Value>(text) {
        Ok(value) if name == "log.txt" => {
            secrets.apply(&ProcessLogResponse::deserialize(&value).unwrap_or_default().lines)
        }
        Ok(value) if name == "problems.txt" => match ProblemsResponse::deserialize(&value) {
            Ok(response) => secrets.apply(&problems::with_details(&response, usize::MAX)),
            Err(_) => secrets.apply(text),
        },
        Ok(mut value) => {
            mask_strings(&mut value, secrets);
            format!("{value:#}\n")
        }
        Err(_) => secrets.apply(text),
    }
}

/// Masks only string values, so that the document remains valid JSON with the same fields.
fn mask_strings(value: &mut Value, secrets: &SecretMask) {
    match value {
        Value::String(text) => *text = secrets.apply(text),
        Value::Array(items) => {
            for item in items.iter_mut() {
                mask_strings(item, secrets);
            }
        }
        Value::Object(fields) => {
            for field in fields.values_mut() {
                mask_strings(field, secrets);
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

fn secrets(loaded: &Loaded) -> SecretMask {
    let mut secrets = loaded.config.secret_mask();
    if let Ok(token) = std::fs::read_to_string(loaded.config.storage.path.join(admin::TOKEN_FILE)) {
        secrets.add(token.trim());
    }
    secrets
}

fn about() -> String {
    let read = |path: &str| std::fs::read_to_string(path).unwrap_or_default().trim().to_owned();
    let system = read("/etc/os-release");
    let system =
        system.lines().find_map(|line| line.strip_prefix("PRETTY_NAME=")).unwrap_or("unknown").trim_matches('"');
    let cpus = std::thread::available_parallelism().map_or(0, usize::from);
    format!(
        "gateway {}\nsystem {system}\nkernel {}\ncpus {cpus}\ncreated {}\n",
        env!("CARGO_PKG_VERSION"),
        read("/proc/sys/kernel/osrelease"),
        timestamp()
    )
}

fn timestamp() -> String {
    jiff::Timestamp::now().strftime("%Y%m%dT%H%M%SZ").to_string()
}

/// Returns standard output if `path` is `-` or another name for it, such as `/dev/stdout`.
fn standard_output_at(path: &Path) -> Option<File> {
    let output = File::from(io::stdout().as_fd().try_clone_to_owned().ok()?);
    let identity = |metadata: io::Result<std::fs::Metadata>| metadata.ok().map(|file| (file.dev(), file.ino()));
    let is_same = identity(path.metadata()).is_some_and(|named| Some(named) == identity(output.metadata()));
    (path == Path::new("-") || is_same).then_some(output)
}

fn write(file: File, documents: &[ArchiveEntry]) -> io::Result<()> {
    let mut archive = tar::Builder::new(GzEncoder::new(file, Compression::default()));
    for ArchiveEntry { name, text, .. } in documents {
        let mut header = tar::Header::new_gnu();
        header.set_size(text.len() as u64);
        header.set_mode(0o600);
        header.set_mtime(telemetry::now_ns() / 1_000_000_000);
        archive.append_data(&mut header, format!("bulkhead-support/{name}"), text.as_bytes())?;
    }
    let file = archive.into_inner()?.finish()?;
    // A pipe or a device cannot be synced.
    if file.metadata()?.is_file() { file.sync_all() } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_masked_in_plain_and_json_escaped_form() {
        let mut secrets = SecretMask::default();
        secrets.add("pass\"word\\1");
        secrets.add("1234");
        let json = serde_json::json!({ "count": 1234, "text": "a pass\"word\\1 b 1234" }).to_string();
        let masked: Value = serde_json::from_str(&readable("status.json", &json, &secrets)).expect("JSON");
        assert_eq!(masked, serde_json::json!({ "count": 1234, "text": "a (secret) b (secret)" }));
        assert!(readable("metrics.txt", &format!("# {json}"), &secrets).ends_with("\"a (secret) b (secret)\"}"));
    }
}
